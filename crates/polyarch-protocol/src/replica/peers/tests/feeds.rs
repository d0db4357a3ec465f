use bytes::Bytes;
use polyarch_crdt::{Dot, FieldPath, Hlc, Origin};
use polyarch_model::api::Refusal;
use polyarch_model::api::event::{Event, LostEpoch};
use polyarch_model::model::chain::ChainHead;
use polyarch_model::model::write_set::{Change, Dependencies, Effect, WriteSet};

use super::{Decided, LINK, Node, heartbeat, set};
use crate::replica::Output;
use crate::replica::fixture::{at, dot, keyspace_id};
use crate::replica::peers::arrivals::{Arrival, Order};
use crate::replication::peer::{PeerMessage, Refuse, RefuseReason, Subscribe};

/// A write set of member 3.
fn third(seq: u64) -> Dot {
    Dot::new(Origin::new(3, 1), seq)
}

fn write_set(dot: Dot, dependencies: &[Dot]) -> WriteSet {
    let applied = set(dependencies);
    let dependencies =
        if dot.seq == 1 { Dependencies::Whole { predecessor: None, applied } } else { Dependencies::Changed(applied) };
    let change = Change {
        keyspace: keyspace_id("a"),
        key: Bytes::from_static(b"key"),
        field: FieldPath::opaque(),
        supersedes: Vec::new(),
        effect: Effect::Put(Bytes::from_static(b"value")),
    };
    WriteSet { dot, hlc: Hlc::default(), dependencies, changes: vec![change] }
}

/// The subscription to the origins of these write sets, from their beginning.
fn subscribe(subscription: u64, dots: &[Dot]) -> PeerMessage {
    let origins = dots.iter().map(|dot| (dot.origin, ChainHead::NONE)).collect();
    PeerMessage::Subscribe(Subscribe { subscription, origins })
}

impl Node {
    /// Subscribed to member 2, which has these write sets.
    fn fed(dots: &[Dot]) -> Self {
        let mut node = Self::linked();
        node.hear(heartbeat(dots, None), at(0));
        assert_eq!(node.feeder(|feeder| feeder.replan(at(0))).sent, [(LINK, subscribe(1, dots))]);
        node
    }

    fn decode(&mut self, bytes: &Bytes) -> Arrival {
        self.feeder(|feeder| feeder.decode(LINK, bytes)).result
    }

    fn order(&mut self, dot: Dot, dependencies: &[Dot]) -> Order {
        let write_set = write_set(dot, dependencies);
        let bytes = write_set.encode();
        self.feeder(|feeder| feeder.order(LINK, write_set, bytes, at(0))).result
    }

    fn refuse(&mut self, subscription: u64, reason: RefuseReason) -> Decided<()> {
        let refuse = Refuse { subscription, origin: dot(1).origin, reason };
        self.feeder(|feeder| feeder.refused(LINK, &refuse, at(0)))
    }

    fn fetches_at(&mut self, ms: u64) -> bool {
        let decided = self.feeder(|feeder| feeder.fetch_when_unfed(true, at(ms)));
        matches!(decided.others[..], [Output::FetchSnapshot(LINK)])
    }
}

#[test]
fn a_feed_stays_until_the_disk_is_full_and_resumes_with_space() {
    let mut node = Node::fed(&[dot(3)]);
    assert_eq!(node.feeder(|feeder| feeder.replan(at(1))).sent, []);
    node.is_too_full = true;
    assert_eq!(node.feeder(|feeder| feeder.replan(at(2))).sent, [(LINK, subscribe(2, &[]))]);
    node.is_too_full = false;
    assert_eq!(node.feeder(|feeder| feeder.replan(at(3))).sent, [(LINK, subscribe(3, &[dot(3)]))]);
    assert!(!node.fixture.peers.begin_group(LINK, 1, &[], at(4)).unwrap().is_current);
    assert!(node.fixture.peers.begin_group(LINK, 3, &[], at(4)).unwrap().is_current);
}

#[test]
fn only_a_write_set_that_is_new_and_was_asked_for_is_decoded() {
    let mut node = Node::fed(&[dot(3)]);
    let bytes = write_set(dot(1), &[]).encode();
    assert!(matches!(node.decode(&bytes), Arrival::New { lost_from: None, .. }));
    assert!(matches!(node.decode(&[&bytes[..], &[0]].concat().into()), Arrival::Poisoned(of, _) if of == dot(1)));
    assert!(matches!(node.decode(&Bytes::new()), Arrival::Unreadable(_)));
    assert!(matches!(node.decode(&write_set(third(1), &[]).encode()), Arrival::Skipped));
    node.frontier.heads.extend(dot(1), &bytes);
    assert!(matches!(node.decode(&bytes), Arrival::Skipped));
    assert_eq!(node.counters.skipped, 2);
}

#[test]
fn a_write_set_waits_for_its_dependency_and_a_full_buffer_withholds_credit() {
    let mut node = Node::fed(&[dot(3), third(1)]);
    node.fixture.config.limits.feed_waiting_bytes_max = 1;
    assert!(matches!(node.order(dot(1), &[third(1)]), Order::Waits));
    assert!(matches!(node.order(dot(3), &[]), Order::Gap));
    assert!(node.feeder(|feeder| feeder.finish_group(LINK)).others.is_empty());
    assert!(node.fixture.peers.pop_due(&set(&[])).is_none());

    assert!(matches!(node.order(third(1), &[]), Order::Due(..)));
    assert_eq!(node.fixture.peers.pop_due(&set(&[third(1)])).unwrap().write_set.dot, dot(1));
    let credits = node.feeder(|feeder| feeder.finish_group(LINK)).others;
    assert!(matches!(credits[..], [Output::GroupTaken(LINK), Output::GroupTaken(LINK)]));
}

#[test]
fn a_quarantine_spreads_to_dependent_origins_and_a_retry_of_either_ends_both() {
    let mut node = Node::fed(&[dot(3), third(1)]);
    node.order(dot(1), &[third(1)]);
    let poisoned = node.feeder(|feeder| feeder.poison(third(1), "unreadable".to_owned(), at(1)));
    assert!(matches!(poisoned.events[..], [Event::Poisoned { .. }, Event::Poisoned { .. }]));
    assert_eq!(poisoned.sent, [(LINK, subscribe(2, &[]))]);
    assert_eq!(node.fixture.peers.decode_if_due(&write_set(third(1), &[]).encode(), &set(&[])), None);

    let origin = dot(1).origin;
    let retried = node.feeder(|feeder| feeder.retry(Some(origin), at(2)));
    assert_eq!(retried.result, Ok(vec![origin, third(1).origin]));
    assert_eq!(retried.sent, [(LINK, subscribe(3, &[dot(3), third(1)]))]);
    assert_eq!(node.feeder(|feeder| feeder.retry(Some(origin), at(3))).result, Err(Refusal::NotPaused(origin)));
}

#[test]
fn a_fork_stays_quarantined_when_its_write_set_arrives_but_a_poisoned_origin_does_not() {
    let mut node = Node::fed(&[dot(3), third(1)]);
    assert_eq!(node.refuse(1, RefuseReason::Fork(dot(1))).events, [Event::Fork { dot: dot(1), server_id: 2 }]);
    node.feeder(|feeder| feeder.poison(third(1), "unreadable".to_owned(), at(1)));
    node.frontier.heads.extend(dot(1), b"one");
    node.frontier.heads.extend(third(1), b"other");
    node.feeder(|feeder| feeder.replan(at(2)));
    assert_eq!(node.fixture.peers.pause_alarms(), [Event::Fork { dot: dot(1), server_id: 2 }]);
}

#[test]
fn a_snapshot_is_fetched_when_no_log_has_an_origin_and_retried_ever_later() {
    let mut node = Node::fed(&[dot(3)]);
    assert_eq!(node.refuse(0, RefuseReason::LogRemoved).events, [], "an earlier subscription");
    assert_eq!(
        node.refuse(1, RefuseReason::LogRemoved).events,
        [Event::NotFed { origin: dot(1).origin, server_id: 2 }]
    );
    assert!(!node.fetches_at(0));
    assert!(node.fetches_at(250));
    assert!(!node.fetches_at(500));
    assert!(node.fixture.peers.carries_snapshot(LINK));
    for (failed_ms, retry_ms) in [(1_000, 3_000), (3_000, 7_000)] {
        assert!(node.fixture.peers.snapshots.fail(String::new(), 1_000, at(failed_ms)).is_some());
        assert!(!node.fetches_at(retry_ms - 1));
        assert!(node.fetches_at(retry_ms));
    }
    assert_eq!(node.fixture.peers.snapshots.finish(), Some(2));
    assert!(!node.fixture.peers.snapshots.is_expected());
}

#[test]
fn a_lost_epoch_raises_one_alarm_and_is_regained_after_a_quiet_time() {
    let mut node = Node::linked();
    let origin = Origin::new(1, 1);
    let own = |seq| set(&[Dot::new(origin, seq), dot(9)]);
    let alarm = Event::OwnWritesLost { from: 2, epochs: vec![LostEpoch { origin, had: 0, peer_has: 3 }] };
    assert_eq!(node.feeder(|feeder| feeder.note_losses(2, &own(3), at(0))).events, [alarm]);
    assert_eq!(node.feeder(|feeder| feeder.note_losses(3, &own(5), at(1))).events, []);

    let lost = &mut node.fixture.peers.lost_writes;
    assert_eq!(lost.note_regained(&own(3), 100, at(1_000)), None);
    assert_eq!(lost.note_regained(&own(5), 100, at(2_000)), None);
    assert_eq!(
        lost.note_regained(&own(5), 100, at(2_500)),
        Some(Event::OwnWritesRegained { write_sets: 5, epochs: 1 })
    );
    assert_eq!(lost.note_regained(&own(5), 100, at(9_000)), None);
    assert_eq!(lost.validate(), Ok(()));
}
