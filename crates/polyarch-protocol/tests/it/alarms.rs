//! Active alarms: each lasts as long as its cause, with the text that was logged.

use polyarch_crdt::{Dot, Origin};
use polyarch_protocol::Input;
use polyarch_protocol::peer::{Heartbeat, PeerMessage, Refuse, RefuseReason};

use crate::support::{Cluster, Node, foreign, heartbeat};

#[track_caller]
fn assert_alarms(node: &Node, names: &[&str]) {
    assert_eq!(node.alarms(), names);
    for alarm in node.replica.alarms(node.now) {
        assert!(alarm.is_alarm() && node.events.contains(&alarm), "{alarm} is not what was told: {:?}", node.events);
    }
}

#[test]
fn a_full_disk_is_an_alarm_until_there_is_space_and_a_failed_disk_permanently() {
    let mut node = Node::founded(1);
    assert_alarms(&node, &[]);
    node.replica.storage_mut().is_full = true;
    node.put("k", "1").expect_err("there is no room");
    assert_alarms(&node, &["disk-full"]);
    node.replica.storage_mut().is_full = false;
    node.run_ms(100);
    assert_alarms(&node, &[]);
    node.handle(Input::StorageFailed("gone".to_owned()));
    node.settle();
    node.run_ms(100);
    assert_alarms(&node, &["storage-failed"]);
}

#[test]
fn a_quarantined_feed_is_an_alarm_until_it_resumes() {
    let [one, two] = [11, 12].map(|server_id| Dot::new(Origin::new(server_id, 9), 1));
    let mut node = Node::founded(1);
    node.meet(1, 11);
    node.receive_applied(1, &[one, two]);
    let mut poison = foreign(one, &[], "x").encode().to_vec();
    poison.push(0);
    node.feed_bytes(1, vec![poison.into()]);
    assert_alarms(&node, &["poisoned"]);
    let subscription = node.subscription(1).expect("it subscribed").subscription;
    let refuse = Refuse { subscription, origin: two.origin, reason: RefuseReason::Fork(two) };
    node.receive(1, PeerMessage::Refuse(refuse));
    assert_alarms(&node, &["poisoned", "fork"]);
    node.retry(None).expect("both are stopped");
    assert_alarms(&node, &[]);
}

#[test]
fn a_different_digest_or_clock_is_an_alarm_until_it_is_equal_again() {
    let mut node = Cluster::of(2).nodes.remove(0);
    node.meet(902, 2);
    let applied: Vec<Dot> = node.applied().iter().collect();
    let digest = node.replica.frontier().digest.total();
    let mut hear = |digest: u128, ahead_ms: u64| {
        let beat = heartbeat(&applied, node.now.wall_ms + ahead_ms);
        node.receive(902, PeerMessage::Heartbeat(Heartbeat { digest: Some(digest), ..beat }));
        node.receive_clock(902, node.now.wall_ms + ahead_ms);
        node.alarms()
    };
    assert_eq!(hear(digest ^ 1, 0), ["digest-mismatch"]);
    assert_eq!(hear(digest ^ 1, 700), ["digest-mismatch", "clock-offset"]);
    assert_eq!(hear(digest, 700), ["clock-offset"]);
    assert!(hear(digest, 0).is_empty());
}

#[test]
fn a_server_that_is_missing_its_own_writes_has_an_alarm() {
    let mut node = Node::founded(1);
    node.meet(1, 2);
    node.receive_applied(1, &[Dot::new(Origin::new(1, 77), 5)]);
    assert_alarms(&node, &["own-writes-lost"]);
}
