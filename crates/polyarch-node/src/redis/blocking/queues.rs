//! The order in which blocked commands make their attempts, without I/O or a clock.
//!
//! **Architecture Invariant:** if a key has changed since an attempt found it empty, its first waiter is awake.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Excluded, Unbounded};
use std::task::{Poll, Waker};

use bytes::Bytes;
use polyarch_model::api::redis::DatabaseId;

/// The type that a blocking command waits for. Each has its own queue, so that a waiter for another type hides no change.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Awaited {
    List,
    SortedSet,
    /// A change wakes all readers of a stream.
    Stream,
    /// The consumers of a group take entries as others take the elements of a list.
    Group(Bytes),
}

/// The waiters of a node. Their ids give the order of arrival.
#[derive(Default)]
pub(super) struct Queues {
    waiters: BTreeMap<u64, Waiter>,
    by_key: BTreeMap<DatabaseId, BTreeMap<Bytes, Queue>>,
    last_id: u64,
}

type Queue = BTreeSet<(Awaited, u64)>;

struct Waiter {
    database: DatabaseId,
    keys: Vec<Bytes>,
    awaited: Awaited,
    client: String,
    /// Whether it must start another attempt.
    is_due: bool,
    is_attempting: bool,
    /// Whether one of its attempts has found nothing.
    has_blocked: bool,
    /// Whether it is a follower of another waiter.
    is_following: bool,
    /// New waiters whose first attempt would take the element for which this one was woken.
    followers: Vec<u64>,
    waker: Option<Waker>,
}

impl Queues {
    /// Adds a waiter before its first attempt.
    pub(super) fn join(&mut self, database: DatabaseId, keys: Vec<Bytes>, awaited: Awaited, client: &str) -> u64 {
        self.last_id += 1;
        let id = self.last_id;
        for key in &keys {
            self.by_key.entry(database).or_default().entry(key.clone()).or_default().insert((awaited.clone(), id));
        }
        let waiter = Waiter {
            database,
            keys,
            awaited,
            client: client.to_owned(),
            is_due: true,
            is_attempting: false,
            has_blocked: false,
            is_following: false,
            followers: Vec::new(),
            waker: None,
        };
        self.waiters.insert(id, waiter);
        self.follow_or_release(id);
        id
    }

    /// Starts an attempt if it is the waiter's turn.
    pub(super) fn poll_turn(&mut self, id: u64, waker: &Waker) -> Poll<()> {
        let waiter = self.waiter(id);
        if !waiter.is_attempting && (!waiter.is_due || waiter.is_following) {
            waiter.waker = Some(waker.clone());
            return Poll::Pending;
        }
        waiter.is_due = false;
        waiter.is_attempting = true;
        Poll::Ready(())
    }

    /// Ends an attempt that found nothing.
    pub(super) fn miss(&mut self, id: u64) {
        let waiter = self.waiter(id);
        waiter.is_attempting = false;
        waiter.has_blocked = true;
        for follower in std::mem::take(&mut waiter.followers) {
            self.release(follower);
        }
    }

    /// Removes a waiter. If it was awake, its keys may have elements for the next ones.
    pub(super) fn leave(&mut self, id: u64) {
        let Some(waiter) = self.waiters.remove(&id) else { return };
        let queues = self.by_key.entry(waiter.database).or_default();
        for key in &waiter.keys {
            let Some(queue) = queues.get_mut(key) else { continue };
            queue.remove(&(waiter.awaited.clone(), id));
            if waiter.is_awake()
                && waiter.awaited != Awaited::Stream
                && let Some(next) = in_line(queue, &waiter.awaited).next().filter(|next| *next > id)
            {
                self.waiters.entry(next).and_modify(Waiter::wake);
            }
            if queue.is_empty() {
                queues.remove(key);
            }
        }
        if queues.is_empty() {
            self.by_key.remove(&waiter.database);
        }
        waiter.followers.into_iter().for_each(|follower| self.follow_or_release(follower));
    }

    /// The databases that have waiters.
    pub(super) fn databases(&self) -> Vec<DatabaseId> {
        self.by_key.keys().copied().collect()
    }

    /// Handles a change of a key.
    pub(super) fn wake(&mut self, database: DatabaseId, key: &[u8]) {
        let Some(queue) = self.by_key.get(&database).and_then(|queues| queues.get(key)) else { return };
        for id in first_served(queue) {
            self.waiters.entry(id).and_modify(Waiter::wake);
        }
    }

    /// Handles a change that may concern any key. The first waiter of one key can be behind others at another.
    pub(super) fn wake_every_key(&mut self) {
        let ids: BTreeSet<u64> = self.by_key.values().flat_map(BTreeMap::values).flat_map(first_served).collect();
        for id in ids {
            let waiter = self.waiter(id);
            let was_awake = waiter.is_awake();
            waiter.wake();
            if !was_awake {
                self.follow_or_release(id);
            }
        }
    }

    pub(super) fn wake_clients(&mut self, is_affected: impl Fn(&str) -> bool) {
        self.waiters.values_mut().filter(|waiter| is_affected(&waiter.client)).for_each(Waiter::wake);
    }

    /// Only waiters that have blocked are followed. Otherwise the pops from a long list could not share a sync.
    fn follow_or_release(&mut self, id: u64) {
        let Some(waiter) = self.waiters.get(&id).filter(|waiter| waiter.awaited != Awaited::Stream) else { return };
        let first_of = |key: &Bytes| in_line(&self.by_key[&waiter.database][key], &waiter.awaited).next();
        let is_woken = |first: &u64| *first != id && self.waiters[first].has_blocked && self.waiters[first].is_awake();
        let Some(leader) = waiter.keys.iter().filter_map(first_of).find(is_woken) else { return self.release(id) };
        self.waiter(id).is_following = true;
        self.waiter(leader).followers.push(id);
    }

    fn release(&mut self, id: u64) {
        if let Some(waiter) = self.waiters.get_mut(&id) {
            waiter.is_following = false;
            waiter.wake();
        }
    }

    fn waiter(&mut self, id: u64) -> &mut Waiter {
        self.waiters.get_mut(&id).expect("a waiter exists until it leaves")
    }
}

impl Waiter {
    fn is_awake(&self) -> bool {
        self.is_due || self.is_attempting
    }

    fn wake(&mut self) {
        self.is_due = true;
        if let Some(waker) = self.waker.take() {
            waker.wake();
        }
    }
}

fn in_line<'a>(queue: &'a Queue, awaited: &Awaited) -> impl Iterator<Item = u64> + use<'a> {
    queue.range((awaited.clone(), 0)..=(awaited.clone(), u64::MAX)).map(|(_, id)| *id)
}

/// All readers of a stream, and the first waiter of each other line.
fn first_served(queue: &Queue) -> impl Iterator<Item = u64> {
    let next = |(awaited, id): &&(Awaited, u64)| {
        let last = if *awaited == Awaited::Stream { *id } else { u64::MAX };
        queue.range((Excluded((awaited.clone(), last)), Unbounded)).next()
    };
    std::iter::successors(queue.first(), next).map(|(_, id)| *id)
}
