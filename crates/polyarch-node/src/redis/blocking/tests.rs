use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Wake, Waker};

use bytes::Bytes;
use polyarch_model::api::redis::DatabaseId;
use proptest::prelude::*;
use proptest::test_runner::TestRunner;

use super::queues::{Awaited, Queues};

const KEYS: [&str; 3] = ["a", "b", "c"];
static TYPES: [Awaited; 5] = [Awaited::List, Awaited::SortedSet, Awaited::Stream, group("g"), group("h")];

const fn group(name: &'static str) -> Awaited {
    Awaited::Group(Bytes::from_static(name.as_bytes()))
}

fn index(awaited: &Awaited) -> usize {
    TYPES.iter().position(|one| one == awaited).unwrap()
}

struct Woken(AtomicBool);

impl Wake for Woken {
    fn wake(self: Arc<Self>) {
        self.0.store(true, Ordering::Relaxed);
    }
}

#[derive(Clone, Copy, PartialEq)]
enum Phase {
    Waiting,
    Sent,
    Missed,
    Served,
}

struct Client {
    id: u64,
    keys: Vec<usize>,
    awaited: Awaited,
    phase: Phase,
    woken: Arc<Woken>,
}

/// Clients that run only when they are woken, and the number of elements of each key and type.
#[derive(Default)]
struct Model {
    queues: Queues,
    clients: Vec<Client>,
    elements: [[usize; 5]; 3],
    attempts: usize,
    served: Vec<u64>,
}

impl Model {
    fn join(&mut self, keys: &[usize], awaited: Awaited) {
        let names = keys.iter().map(|key| Bytes::from(KEYS[*key])).collect();
        let id = self.queues.join(DatabaseId::default(), names, awaited.clone(), "client");
        let woken = Arc::new(Woken(AtomicBool::new(true)));
        self.clients.push(Client { id, keys: keys.to_vec(), awaited, phase: Phase::Waiting, woken });
    }

    fn push(&mut self, key: usize, awaited: &Awaited, count: usize) {
        self.elements[key][index(awaited)] += count;
        self.queues.wake(DatabaseId::default(), KEYS[key].as_bytes());
    }

    fn leave(&mut self, at: usize) {
        self.queues.leave(self.clients.remove(at).id);
    }

    /// Returns whether the client had anything to do.
    fn step(&mut self, at: usize) -> bool {
        let client = &mut self.clients[at];
        match client.phase {
            Phase::Waiting if !client.woken.0.swap(false, Ordering::Relaxed) => return false,
            Phase::Waiting => {
                if self.queues.poll_turn(client.id, &Waker::from(client.woken.clone())).is_ready() {
                    client.phase = Phase::Sent;
                }
            }
            Phase::Sent => {
                self.attempts += 1;
                client.phase = Phase::Missed;
                if let Some(key) = client.keys.iter().find(|key| self.elements[**key][index(&client.awaited)] > 0) {
                    self.elements[*key][index(&client.awaited)] -= usize::from(client.awaited != Awaited::Stream);
                    self.served.push(client.id);
                    client.phase = Phase::Served;
                }
            }
            Phase::Missed => {
                self.queues.miss(client.id);
                client.phase = Phase::Waiting;
                client.woken.wake_by_ref();
            }
            Phase::Served => self.leave(at),
        }
        true
    }

    /// The newest client is always the fastest.
    fn settle(&mut self) {
        let is_at_rest = (0..10_000).any(|_| !(0..self.clients.len()).rev().any(|at| self.step(at)));
        assert!(is_at_rest, "the waiters wake each other without end");
    }
}

#[test]
fn at_rest_no_waiter_is_blocked_on_a_non_empty_key() {
    let steps = prop::collection::vec((0..15_u8, 0..3_usize, 0..5_usize, 0..60_usize), 0..80);
    let run = |steps: Vec<(u8, usize, usize, usize)>| {
        let mut model = Model::default();
        for (action, key, awaited, number) in steps {
            match (action, number.checked_rem(model.clients.len())) {
                (0..3, _) | (_, None) => model.join(&[key, number % 3], TYPES[awaited].clone()),
                (3, _) => model.push(key, &TYPES[awaited], number % 4),
                (4, Some(at)) => model.leave(at),
                (5, _) => model.settle(),
                (6, _) => {
                    model.elements[key][awaited] += number % 4;
                    model.queues.wake_every_key();
                }
                (_, Some(at)) => _ = model.step(at),
            }
        }
        model.settle();
        for client in &model.clients {
            prop_assert!(client.keys.iter().all(|key| model.elements[*key][index(&client.awaited)] == 0));
        }
        (0..model.clients.len()).for_each(|_| model.leave(0));
        prop_assert!(model.queues.databases().is_empty());
        Ok(())
    };
    let config = ProptestConfig { cases: 3_000, failure_persistence: None, ..ProptestConfig::default() };
    TestRunner::new_with_rng(config, TestRunner::deterministic().new_rng()).run(&steps, run).unwrap();
}

#[test]
fn waiters_are_served_in_order_and_a_new_one_does_not_overtake_them() {
    let mut model = Model::default();
    (0..3).for_each(|_| model.join(&[0], Awaited::List));
    model.settle();
    model.push(0, &Awaited::List, 4);
    model.join(&[1, 0], Awaited::List);
    model.settle();
    assert_eq!(model.served, [1, 2, 3, 4]);
}

#[test]
fn first_attempts_do_not_wait_for_each_other() {
    let mut model = Model::default();
    for at in 0..3 {
        model.join(&[0], Awaited::List);
        model.step(at);
    }
    assert!(model.clients.iter().all(|client| client.phase == Phase::Sent));
}

#[test]
fn an_entry_wakes_each_group_instead_of_each_consumer() {
    let mut model = Model::default();
    (0..100).for_each(|_| ["g", "h"].into_iter().for_each(|name| model.join(&[0], group(name))));
    model.settle();
    model.attempts = 0;
    model.push(0, &group("g"), 1);
    model.push(0, &group("h"), 2);
    model.settle();
    model.served.sort_unstable();
    assert_eq!((model.served, model.attempts), (vec![1, 2, 4], 5));
}

#[test]
fn a_change_of_every_key_keeps_the_order() {
    let mut model = Model::default();
    [&[0][..], &[1, 0], &[0], &[0]].into_iter().for_each(|keys| model.join(keys, Awaited::List));
    model.settle();
    model.elements[0][index(&Awaited::List)] = 3;
    model.queues.wake_every_key();
    model.settle();
    assert_eq!(model.served, [1, 2, 3]);
}
