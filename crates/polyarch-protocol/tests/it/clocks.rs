//! Wrong wall clocks: which nodes raise alarms, and that no HLC timestamp is issued twice.

use polyarch_crdt::{Dot, Hlc, Origin};
use polyarch_model::api::event::Event;
use polyarch_protocol::peer::{ClockReply, PeerMessage};
use polyarch_protocol::{Input, LinkId};
use proptest::prelude::*;

use crate::support::{Cluster, Node, foreign, heartbeat};

const HOUR_MS: u64 = 3_600_000;

/// The first of `n` members, with a simulated link to each other member.
fn among(n: u32) -> Node {
    let mut node = Cluster::of(n).nodes.remove(0);
    (2..=n).for_each(|server_id| node.meet(u64::from(server_id) + 900, server_id));
    node
}

/// Member `server_id` reports a clock that is `behind_ms` behind this node's.
fn receive_clock(node: &mut Node, server_id: u32, behind_ms: u64) {
    node.receive_clock(u64::from(server_id) + 900, node.now.wall_ms - behind_ms);
}

/// A node with link 2, whose round trip the transport estimates at 200 ms.
fn linked() -> Node {
    let mut node = Node::founded(1);
    node.link_up(2, 2, true);
    node.hello(2, 2, 2);
    node.replica.set_round_trip(LinkId(2), 200);
    node
}

/// A peer whose clock is `offset_ms` ahead sends a heartbeat and replies to the probe that follows, if any. Its
/// messages take `delay_ms`, the probe 100 ms. Returns whether there was a probe.
fn exchange(node: &mut Node, offset_ms: i64, delay_ms: u64) -> bool {
    let read_and_delay = |node: &mut Node| {
        let clock_ms = node.now.wall_ms.saturating_add_signed(offset_ms);
        node.run_ms(delay_ms);
        clock_ms
    };
    node.run_ms(1_000);
    let clock_ms = read_and_delay(node);
    node.receive(2, PeerMessage::Heartbeat(heartbeat(&[], clock_ms)));
    let probe = node.unposted().into_iter().find_map(|(_, message)| match message {
        PeerMessage::ClockProbe(probe) => Some(probe),
        _ => None,
    });
    let Some(probe) = probe else { return false };
    node.run_ms(100);
    let clock_ms = read_and_delay(node);
    node.receive(2, PeerMessage::ClockReply(ClockReply { probe, clock_ms }));
    true
}

#[test]
fn delayed_heartbeats_and_replies_raise_no_clock_alarm() {
    let mut node = linked();
    for delay_ms in [60_000, 100, 900, 0, 60_000, 2_000, 100] {
        exchange(&mut node, 0, delay_ms);
    }
    assert_eq!(node.count(|e| matches!(e, Event::ClockOffset { .. })), 0);
}

#[test]
fn a_real_offset_is_an_alarm_until_the_clock_is_set_right() {
    for offset_ms in [700, -700] {
        let mut node = linked();
        for (offset_ms, alarms) in [(0, &[][..]), (offset_ms, &["clock-offset"]), (0, &[])] {
            exchange(&mut node, offset_ms, 100);
            assert_eq!(node.alarms(), alarms, "at {offset_ms} ms");
        }
        let raised: Vec<_> = node.events.iter().filter(|e| matches!(e, Event::ClockOffset { .. })).collect();
        assert_eq!(raised, [&Event::ClockOffset { server_id: 2, offset_ms }]);
    }
}

#[test]
fn a_steady_clock_is_probed_rarely() {
    let mut node = linked();
    assert_eq!((0..40).filter(|_| exchange(&mut node, 0, 100)).count(), 2);
}

#[test]
fn a_probe_is_answered_with_its_number_and_the_wall_clock() {
    let mut node = linked();
    node.receive(2, PeerMessage::ClockProbe(7));
    let reply = PeerMessage::ClockReply(ClockReply { probe: 7, clock_ms: node.now.wall_ms });
    assert!(node.sent.contains(&(LinkId(2), reply)));
}

#[test]
fn a_node_whose_clock_jumps_far_ahead_of_a_majority_raises_an_alarm_until_it_is_corrected() {
    let mut node = among(5);
    receive_clock(&mut node, 2, 0);
    node.advance(100);
    node.now.wall_ms += 2 * HOUR_MS;
    for server_id in [2, 3] {
        receive_clock(&mut node, server_id, 2 * HOUR_MS);
    }
    receive_clock(&mut node, 4, HOUR_MS);
    assert!(!node.replica.is_clock_ahead(), "two of five are no majority, and an hour is not beyond an hour");
    receive_clock(&mut node, 4, HOUR_MS + 1);
    receive_clock(&mut node, 2, 2 * HOUR_MS);
    assert!(node.events.contains(&Event::ClockAhead { ahead_ms: HOUR_MS + 1, of: vec![2, 3, 4] }));
    node.put("k", "2").expect("a site keeps writing");
    assert_eq!(node.count(|e| matches!(e, Event::ClockAhead { .. })), 1);
    receive_clock(&mut node, 3, 0);
    assert!(!node.replica.is_clock_ahead(), "the clock was set right");
    assert_eq!(node.count(|e| matches!(e, Event::ClockRight)), 1);
}

#[test]
fn unlinked_members_count_as_correct_and_removed_members_do_not_count() {
    let mut node = among(3);
    receive_clock(&mut node, 2, 2 * HOUR_MS);
    assert!(!node.replica.is_clock_ahead(), "nothing is known of 3");
    receive_clock(&mut node, 3, 2 * HOUR_MS);
    assert!(node.replica.is_clock_ahead());
    node.handle(Input::LinkDown(LinkId(903)));
    node.run_ms(100);
    assert!(!node.replica.is_clock_ahead(), "nothing is known of 3 any more");
}

#[test]
fn a_member_whose_clock_is_behind_accepts_writes() {
    let mut node = among(3);
    node.now.wall_ms -= 4 * HOUR_MS;
    for link in [902, 903] {
        node.receive_clock(link, node.now.wall_ms + 4 * HOUR_MS);
    }
    node.put("k", "1").expect("its stamps are behind, and lose");
}

#[test]
fn a_process_continues_from_its_predecessors_timestamps_and_reports_that_they_are_ahead() {
    let mut node = Node::founded(1);
    node.now.wall_ms += 3 * HOUR_MS;
    node.put("k", "1").expect("it is writable");
    let ahead = node.last_own().hlc;
    node.now.wall_ms -= 3 * HOUR_MS;
    node.crash();
    node.forget();
    node.settle();
    assert_eq!(node.count(|e| matches!(e, Event::OwnStampsAhead { hlc, .. } if *hlc == ahead)), 1);
    node.put("k", "2").expect("it is writable");
    assert!(node.last_own().hlc > ahead);
}

#[test]
fn an_absurd_timestamp_of_another_server_hides_neither_own_nor_plausible_timestamps() {
    let mut node = Node::founded(1);
    let origin = |server_id| Origin::new(server_id, 9);
    node.meet(1, 11);
    node.receive_applied(1, &[Dot::new(origin(11), 1), Dot::new(origin(12), 1)]);
    let mut absurd = foreign(Dot::new(origin(11), 1), &[], "x");
    absurd.hlc = Hlc::new(node.now.wall_ms + 1_000 * HOUR_MS, 0);
    let mut near = foreign(Dot::new(origin(12), 1), &[], "x");
    near.hlc = Hlc::new(node.now.wall_ms + 1_000, 0);
    node.feed(1, &[absurd, near.clone()]);
    node.crash();
    node.put("k", "1").expect("it is writable");
    let own = node.last_own().hlc;
    assert!(own > near.hlc && own.millis() < node.now.wall_ms + 2_000, "{own}");
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, failure_persistence: None, ..ProptestConfig::default() })]
    /// Clocks that stop, jump and oscillate, by milliseconds and by hours, with restarts in between.
    #[test]
    fn no_timestamp_of_one_server_is_issued_twice(
        steps in prop::collection::vec((prop_oneof![Just(0_i64), -5..5_i64, -20_000_000..20_000_000_i64], any::<bool>()), 1..20)
    ) {
        let mut node = Node::founded(1);
        let mut last = node.last_own().hlc;
        for (jump_ms, restarts) in steps {
            node.now.wall_ms = node.now.wall_ms.saturating_add_signed(jump_ms);
            if restarts {
                node.crash();
            }
            node.put("k", "v").expect("it is writable");
            let stamp = node.last_own().hlc;
            prop_assert!(stamp > last, "{stamp} after {last}");
            last = stamp;
        }
    }
}
