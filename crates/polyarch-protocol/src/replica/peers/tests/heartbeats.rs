use polyarch_model::api::event::Event;

use super::{LINK, Node, heartbeat, set};
use crate::replica::fixture::{at, dot};
use crate::replica::peers::heartbeats::Heard;
use crate::replica::peers::queries::Queries;
use crate::replication::peer::{ClockReply, PeerMessage};

fn sent_at(node: &mut Node, ms: u64) -> Vec<PeerMessage> {
    node.gossiper(|gossiper| gossiper.send_due(at(ms))).sent.into_iter().map(|(_, message)| message).collect()
}

#[test]
fn a_new_link_gets_a_heartbeat_at_once_and_later_changes_share_one() {
    let mut node = Node::linked();
    assert!(matches!(sent_at(&mut node, 0)[..], [PeerMessage::Heartbeat(_)]));
    assert_eq!(sent_at(&mut node, 999), []);
    assert!(matches!(sent_at(&mut node, 1_000)[..], [PeerMessage::HeartbeatDelta(_)]));

    node.durable.applied = set(&[dot(2)]);
    node.fixture.peers.note_durable(dot(2), Default::default());
    assert_eq!(sent_at(&mut node, 1_099), []);
    let sent = sent_at(&mut node, 1_100);
    assert!(matches!(&sent[..], [PeerMessage::HeartbeatDelta(delta)] if delta.advanced == set(&[dot(2)])));
}

#[test]
fn only_a_heartbeat_with_an_unplanned_origin_needs_a_feed() {
    let mut node = Node::linked();
    let first = node.hear(heartbeat(&[dot(3)], None), at(5)).result;
    assert_eq!(first, Heard { is_news: true, needs_feed: true, is_caught_up: false });
    assert_eq!(node.fixture.peers.lag_since_ms(dot(3).origin), Some(5));
    node.feeder(|feeder| feeder.replan(at(5)));

    node.durable.applied = set(&[dot(3)]);
    let advanced = node.hear(heartbeat(&[dot(4)], None), at(6)).result;
    assert_eq!(advanced, Heard { is_news: true, needs_feed: false, is_caught_up: true });
    assert!(!node.hear(heartbeat(&[dot(4)], None), at(7)).result.is_news);
}

#[test]
fn loading_ends_with_what_a_member_had_when_it_first_sent_a_digest() {
    let mut node = Node::linked();
    node.fixture.peers.loading.begin();
    let of_loading_peer = node.hear(heartbeat(&[], None), at(0));
    assert!(!of_loading_peer.result.is_caught_up);
    assert_eq!(of_loading_peer.sent, [(LINK, PeerMessage::Heartbeat(heartbeat(&[], None)))]);
    assert!(!node.hear(heartbeat(&[dot(3)], Some(1)), at(1)).result.is_caught_up);
    node.durable.applied = set(&[dot(3)]);
    assert!(node.hear(heartbeat(&[dot(9)], Some(2)), at(2)).result.is_caught_up);
    assert!(!node.fixture.peers.loading.is_active());
}

#[test]
fn a_clock_raises_one_alarm_and_only_if_the_delay_cannot_explain_it() {
    let mut node = Node::linked();
    let probed = node.gossiper(|gossiper| gossiper.check_clock(LINK, 0, at(1_000)));
    assert_eq!(probed.sent, [(LINK, PeerMessage::ClockProbe(1_000))]);
    let mut reply = |probe, clock_ms, now_ms| {
        node.gossiper(|gossiper| gossiper.take_clock_reply(LINK, ClockReply { probe, clock_ms }, at(now_ms))).events
    };
    assert_eq!(reply(1_000, 1_000, 5_000), []);
    assert_eq!(reply(6_000, 9_000, 6_100), [Event::ClockOffset { server_id: 2, offset_ms: 2_950 }]);
    assert_eq!(reply(7_000, 10_000, 7_100), []);
}

#[test]
fn a_member_whose_progress_is_unknown_is_not_taken_to_have_anything() {
    let mut node = Node::linked();
    node.hear(heartbeat(&[dot(3)], None), at(0));
    let own = set(&[dot(2)]);
    let queries = Queries {
        state: &node.fixture.peers,
        server_id: 1,
        catalog: &node.fixture.catalog,
        staged: &own,
        durable: &own,
    };
    assert_eq!(queries.applied_of(2).as_deref(), Some(&set(&[dot(3)])));
    assert_eq!(queries.applied_of(3), None);
    assert!(!queries.all_members_have(&own));
    assert!(!queries.has_all_that_is_known());
}
