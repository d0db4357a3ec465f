//! A full disk: what is rejected, what is deferred, and what continues.

use polyarch_crdt::{Dot, Origin};
use polyarch_model::api::event::Event;
use polyarch_model::api::{Refusal, Supersede};
use polyarch_model::model::write_set::Dependencies;
use polyarch_model::storage::ReserveUse;

use crate::support::{Node, change, foreign};

const OTHER: Origin = Origin::new(2, 9);

fn full() -> Refusal {
    Refusal::DiskFull { reason: "no space".to_owned() }
}

fn set_full(node: &mut Node, is_full: bool) {
    node.replica.storage_mut().is_full = is_full;
}

fn reported(node: &Node) -> (usize, usize) {
    (
        node.count(|event| matches!(event, Event::DiskFull { .. })),
        node.count(|event| matches!(event, Event::DiskHasRoom)),
    )
}

/// A node that is fed on link 1 by member 2, which has `write_sets` write sets.
fn fed(write_sets: u64) -> Node {
    let mut node = Node::founded(1);
    node.meet(1, 2);
    node.receive_applied(1, &[Dot::new(OTHER, write_sets)]);
    node
}

#[test]
fn a_write_on_a_full_disk_is_rejected_and_uses_no_seq_of_the_epoch() {
    let mut node = fed(2);
    let before = node.put("k", "1").expect("it is writable").dot.expect("it wrote");
    node.feed(1, &[foreign(Dot::new(OTHER, 1), &[], "x")]);
    set_full(&mut node, true);
    assert_eq!(node.put("k", "2"), Err(full()));
    assert_eq!(node.put("k", "2"), Err(full()));
    assert_eq!(node.status().writes_refused, Some(full().to_string()));
    assert_eq!(node.shown("k"), ["1"]);

    set_full(&mut node, false);
    assert_eq!(node.put("k", "2"), Err(full()), "until a tick finds room");
    node.run_ms(100);
    let after = node.put("k", "2").expect("there is room").dot.expect("it wrote");
    assert_eq!(after, Dot::new(before.origin, before.seq + 1));
    let seen = [Dot::new(OTHER, 1)].into_iter().collect();
    assert_eq!(node.last_own().dependencies, Dependencies::Changed(seen));
    assert_eq!((reported(&node), node.status().writes_refused), ((1, 1), None));
}

#[test]
fn the_first_write_of_an_epoch_may_find_the_disk_full() {
    let mut node = fed(1);
    node.crash();
    set_full(&mut node, true);
    assert_eq!(node.put("k", "1"), Err(full()));
    set_full(&mut node, false);
    node.run_ms(100);
    let before = node.applied();
    node.put("k", "1").expect("there is room");
    let own = node.last_own();
    assert_eq!(own.dot.seq, 1);
    assert!(matches!(own.dependencies, Dependencies::Whole { applied, .. } if applied == before));
}

#[test]
fn a_peers_write_sets_are_neither_applied_nor_lost_while_the_disk_is_full() {
    let mut node = fed(3);
    node.feed(1, &[foreign(Dot::new(OTHER, 1), &[], "x")]);
    set_full(&mut node, true);
    let (taken, heartbeats) = (node.taken.clone(), node.heartbeats_sent(1).len());
    let rest = [foreign(Dot::new(OTHER, 2), &[], "y"), foreign(Dot::new(OTHER, 3), &[], "z")];
    node.feed(1, &rest);
    assert_eq!(node.fed_on(1), [], "it is fed no more");
    assert_eq!(node.applied().seq(OTHER), 1);
    assert!(
        node.taken[&polyarch_protocol::LinkId(1)] > taken[&polyarch_protocol::LinkId(1)],
        "the link is not held up"
    );
    node.run_ms(3_000);
    assert_eq!((node.fed_on(1), reported(&node)), (Vec::new(), (1, 0)));
    assert!(node.heartbeats_sent(1).len() > heartbeats + 1, "it goes on saying what it has");
    assert_eq!(node.closed, [], "and keeps its links");

    set_full(&mut node, false);
    node.run_ms(100);
    let subscription = node.subscription(1).expect("it asks again");
    assert_eq!(subscription.origins.iter().map(|(origin, head)| (*origin, head.seq)).collect::<Vec<_>>(), [(OTHER, 1)]);
    node.feed(1, &rest);
    assert_eq!((node.applied().seq(OTHER), reported(&node)), (3, (1, 1)));
}

#[test]
fn write_sets_that_waited_for_another_origin_are_requested_again() {
    let (awaited, waiting) = (Dot::new(Origin::new(3, 9), 1), Dot::new(OTHER, 1));
    let mut node = fed(1);
    node.receive_applied(1, &[waiting, awaited]);
    let write_sets = [foreign(waiting, &[awaited], "x"), foreign(awaited, &[], "y")];
    node.feed(1, &write_sets[..1]);
    set_full(&mut node, true);
    node.feed(1, &write_sets[1..]);
    assert_eq!((node.applied().includes(awaited), reported(&node)), (false, (1, 0)));
    set_full(&mut node, false);
    node.run_ms(100);
    assert_eq!(node.fed_on(1).len(), 2);
    node.feed(1, &write_sets);
    assert!(node.applied().includes(waiting) && node.applied().includes(awaited));
}

#[test]
fn previously_staged_writes_are_synced_and_acknowledged() {
    let mut node = Node::founded(1);
    node.syncs = false;
    let changes = vec![change("k", Some("1"), Supersede::Held)];
    let waiting = node.ask(|tag| polyarch_protocol::Input::Edit(tag, changes, None));
    set_full(&mut node, true);
    node.syncs = true;
    assert_eq!(node.put("k", "2"), Err(full()));
    assert!(node.written(waiting).is_ok());
}

#[test]
fn the_reserve_takes_replicated_write_sets_and_deletes_but_no_new_data() {
    let mut node = fed(2);
    node.put("k", "1").expect("it is writable");
    node.put("l", "1").expect("it is writable");
    node.replica.storage_mut().reserve_for = vec![ReserveUse::Replication, ReserveUse::Deletes];
    set_full(&mut node, true);
    assert_eq!(node.put("k", "2"), Err(full()));
    node.run_ms(100);
    node.feed(1, &[foreign(Dot::new(OTHER, 1), &[], "x")]);
    assert_eq!(node.applied().seq(OTHER), 1);
    assert_eq!(node.put("k", "2"), Err(full()));
    node.write(vec![change("k", None, Supersede::Held)]).expect("a delete fits");

    node.replica.storage_mut().reserve_for = vec![ReserveUse::Deletes];
    node.feed(1, &[foreign(Dot::new(OTHER, 2), &[], "y")]);
    node.run_ms(100);
    assert_eq!((node.applied().seq(OTHER), node.fed_on(1)), (1, Vec::new()));
    node.write(vec![change("l", None, Supersede::Held)]).expect("a delete still fits");
    assert!(node.shown("k").is_empty() && node.shown("l").is_empty());
    assert_eq!((reported(&node), node.status().writes_refused), ((1, 0), Some(full().to_string())));
}

#[test]
fn a_delete_that_is_the_first_to_find_the_disk_full_uses_the_reserve() {
    let mut node = Node::founded(1);
    node.put("k", "1").expect("it is writable");
    node.replica.storage_mut().reserve_for = vec![ReserveUse::Replication, ReserveUse::Deletes];
    set_full(&mut node, true);
    node.write(vec![change("k", None, Supersede::Held)]).expect("a delete fits");
    assert!(node.shown("k").is_empty());
    assert_eq!(node.put("k", "2"), Err(full()));
    assert_eq!(reported(&node), (1, 0));
}
