//! Feeds over links on which a group takes longer than `feed_stall_ms` to arrive.

use polyarch_crdt::{Dot, Origin};
use polyarch_protocol::peer::{PeerMessage, Refuse, RefuseReason};
use polyarch_protocol::{Input, LinkId};

use crate::support::{Cluster, Node, foreign};

const STALL_MS: u64 = 1_000;
const TWO: Origin = Origin::new(2, 9);
const THREE: Origin = Origin::new(3, 9);

/// A node that is subscribed on link 2 to a peer with nine write sets.
fn behind() -> Node {
    let mut node = Node::founded(1);
    node.meet(2, 2);
    node.receive_applied(2, &[Dot::new(TWO, 9)]);
    assert_eq!(node.subscribes_sent(2), 1);
    node
}

/// Bytes of one group arrive on a link for `ms` milliseconds.
fn trickle(node: &mut Node, link: u64, ms: u64) {
    for _ in 0..ms / 100 {
        node.handle(Input::FeedProgress(LinkId(link)));
        node.run_ms(100);
    }
}

/// The time until the next subscription on link 2, in units of `feed_stall_ms`.
fn stalls_until_restart(node: &mut Node) -> u64 {
    let (before, since_ms) = (node.subscribes_sent(2), node.now.mono_ms);
    while node.subscribes_sent(2) == before {
        node.run_ms(100);
        assert!(node.now.mono_ms - since_ms < 100 * STALL_MS, "a silent feed is restarted");
    }
    (node.now.mono_ms - since_ms + STALL_MS / 2) / STALL_MS
}

#[test]
fn a_group_that_arrives_slowly_is_not_requested_again() {
    let mut node = behind();
    node.meet(3, 3);
    node.receive_applied(3, &[Dot::new(TWO, 9)]);
    for seq in 1..=2 {
        trickle(&mut node, 2, 30 * STALL_MS);
        node.feed(2, &[foreign(Dot::new(TWO, seq), &[], "x")]);
    }
    assert_eq!(node.applied().seq(TWO), 2);
    assert_eq!((node.subscribes_sent(2), node.subscribes_sent(3)), (1, 0));
}

#[test]
fn a_silent_link_is_bypassed_but_stays_open() {
    for deaf in [0, 1] {
        let mut cluster = Cluster::of(3);
        let spokes = [cluster.link(0, 1), cluster.link(0, 2)];
        cluster.nodes[0].set_topology("star:1").expect("it serves all");
        cluster.run_ms(2_000);

        cluster.nodes[deaf].replica.set_silent(spokes[0], true);
        cluster.live_ms(1_000);
        let with_detour = cluster.linked();
        assert_eq!(with_detour.len(), 3);
        cluster.live_ms(10_000);
        assert_eq!(cluster.linked(), with_detour);

        cluster.nodes[deaf].replica.set_silent(spokes[0], false);
        cluster.live_ms(5_000);
        assert_eq!(cluster.linked(), spokes);
    }
}

#[test]
fn a_group_that_stops_arriving_is_requested_again() {
    let mut node = behind();
    trickle(&mut node, 2, 5 * STALL_MS);
    assert!(stalls_until_restart(&mut node) <= 2);
}

#[test]
fn a_fruitless_restart_doubles_the_timeout_and_a_group_resets_it() {
    let mut node = behind();
    let timeouts: Vec<u64> = (0..7).map(|_| stalls_until_restart(&mut node)).collect();
    assert_eq!(timeouts, [1, 2, 4, 8, 16, 32, 32]);
    node.feed(2, &[foreign(Dot::new(TWO, 1), &[], "x")]);
    assert_eq!(stalls_until_restart(&mut node), 1);
}

#[test]
fn the_timeout_is_at_least_twenty_round_trips() {
    let mut node = behind();
    node.replica.set_round_trip(LinkId(2), 700);
    assert_eq!(stalls_until_restart(&mut node), 14);
}

#[test]
fn write_sets_that_wait_for_a_slowly_delivering_origin_move_no_feed() {
    let mut node = behind();
    let has = [Dot::new(TWO, 9), Dot::new(THREE, 1)];
    node.meet(3, 3);
    node.receive_applied(3, &has);
    node.receive_applied(2, &has);
    node.feed(3, &[foreign(Dot::new(THREE, 1), &[Dot::new(TWO, 9)], "x")]);
    for seq in 1..=9 {
        trickle(&mut node, 2, 3 * STALL_MS);
        node.feed(2, &[foreign(Dot::new(TWO, seq), &[], "x")]);
    }
    assert_eq!(node.applied().seq(THREE), 1);
    assert_eq!((node.subscribes_sent(2), node.subscribes_sent(3)), (1, 1));
}

/// Link 3 delivers a write set that depends on `TWO`, and refuses to feed that origin.
fn wait_for_a_refused_origin(node: &mut Node) {
    node.meet(3, 3);
    node.receive_applied(3, &[Dot::new(TWO, 9), Dot::new(THREE, 1)]);
    let subscription = node.subscription(3).expect("it subscribed").subscription;
    node.receive(3, PeerMessage::Refuse(Refuse { subscription, origin: TWO, reason: RefuseReason::LogRemoved }));
    node.feed(3, &[foreign(Dot::new(THREE, 1), &[Dot::new(TWO, 9)], "x")]);
}

#[test]
fn write_sets_that_wait_for_an_origin_that_their_link_refused_are_not_requested_again() {
    let mut node = Node::founded(1);
    wait_for_a_refused_origin(&mut node);
    node.meet(2, 2);
    node.receive_applied(2, &[Dot::new(TWO, 9)]);
    trickle(&mut node, 2, 20 * STALL_MS);
    assert_eq!((node.subscribes_sent(2), node.subscribes_sent(3)), (1, 1));
}

#[test]
fn write_sets_that_wait_for_a_snapshot_are_not_requested_again() {
    let mut node = Node::founded(1);
    wait_for_a_refused_origin(&mut node);
    node.run_ms(100 * STALL_MS);
    let four = Origin::new(4, 9);
    node.receive_applied(3, &[Dot::new(TWO, 9), Dot::new(THREE, 1), Dot::new(four, 1)]);
    assert_eq!((node.replica.fetches_snapshot_from(), node.subscribes_sent(3)), (Some(3), 1));
    node.handle(Input::SnapshotFailed("the donor gave up".to_owned()));
    node.run_ms(STALL_MS);
    assert!(node.fed_on(3).contains(&four), "the change waited only for the transfer");
}

#[test]
fn a_peer_that_refused_an_origin_is_not_tried_again_after_each_group_from_another() {
    let mut node = behind();
    node.meet(3, 3);
    node.receive_applied(3, &[Dot::new(TWO, 9)]);
    node.receive(2, PeerMessage::Refuse(Refuse { subscription: 1, origin: TWO, reason: RefuseReason::LogRemoved }));
    for seq in 1..=8 {
        node.run_ms(500);
        node.feed(3, &[foreign(Dot::new(TWO, seq), &[], "x")]);
    }
    assert_eq!((node.applied().seq(TWO), node.subscribes_sent(2), node.subscribes_sent(3)), (8, 1, 1));
}

#[test]
fn a_subscription_change_waits_for_the_end_of_the_group() {
    let mut node = behind();
    trickle(&mut node, 2, STALL_MS);
    node.receive_applied(2, &[Dot::new(TWO, 9), Dot::new(THREE, 1)]);
    trickle(&mut node, 2, 5 * STALL_MS);
    assert_eq!(node.fed_on(2), [TWO]);
    node.feed(2, &[foreign(Dot::new(TWO, 1), &[], "x")]);
    let subscription = node.subscription(2).expect("it subscribed");
    let heads: Vec<_> = subscription.origins.iter().map(|(origin, head)| (*origin, head.seq)).collect();
    assert_eq!(heads, [(TWO, 1), (THREE, 0)], "the new subscription begins after the group");
}
