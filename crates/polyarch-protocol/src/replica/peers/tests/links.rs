use polyarch_model::api::Refusal;
use polyarch_model::api::event::Event;

use super::{LINK, Node, heartbeat};
use crate::replica::fixture::at;
use crate::replication::LinkId;
use crate::replication::peer::{PeerMessage, Twin};

#[test]
fn a_link_is_established_by_a_hello_and_carries_calls_until_it_ends() {
    let mut node = Node::new();
    assert_eq!(node.open(LINK, 2, at(0)).sent, [(LINK, node.hello(1, 1))]);
    assert!(!node.fixture.peers.is_established(LINK));
    assert_eq!(node.linker(|linker| linker.admit(LINK, 7, at(0))).events, [Event::Linked { server_id: 2 }]);
    assert!(node.fixture.peers.update_distances());
    assert_eq!(node.fixture.peers.route_to(1, 2), Some(LINK));

    let ended = node.linker(|linker| linker.end_session(LINK));
    assert!(ended.result);
    assert_eq!(ended.events, [Event::Unlinked { server_id: 2 }]);
    assert_eq!(node.fixture.peers.route_to(1, 2), None);
    assert!(!node.linker(|linker| linker.end_session(LINK)).result);
}

#[test]
fn a_link_is_closed_unless_it_begins_with_the_hello_of_its_certificate() {
    let mut node = Node::new();
    for message in [node.hello(3, 7), PeerMessage::Heartbeat(heartbeat(&[], None))] {
        node.open(LINK, 2, at(0));
        let decided = node.receive(LINK, message);
        assert_eq!(decided.result, None);
        assert_eq!(decided.closed, [LINK]);
    }
}

#[test]
fn a_member_that_sends_an_unknown_message_is_suspended_for_a_while() {
    let mut node = Node::new();
    node.open(LINK, 2, at(0));
    let decided = node.linker(|linker| linker.close_unreadable(LINK, "an unknown variant", at(0)));
    assert!(matches!(decided.events[..], [Event::Unreadable { server_id: 2, .. }]));
    assert_eq!(node.open(LINK, 2, at(9_999)).closed, [LINK]);
    assert_eq!(node.open(LINK, 2, at(10_000)).sent, [(LINK, node.hello(1, 1))]);
}

#[test]
fn a_restarted_member_replaces_its_link_and_a_returning_process_is_a_duplicate() {
    let mut node = Node::linked();
    let restarted = node.link(LinkId(3), 2, 8);
    assert_eq!(restarted.closed, [LINK]);
    assert_eq!(restarted.events, []);

    let returned = node.link(LinkId(4), 2, 7);
    let addresses = vec!["host-3".to_owned(), "host-4".to_owned()];
    let twin = PeerMessage::Twin(Twin { addresses: addresses.clone() });
    assert_eq!(returned.sent[..2], [(LinkId(3), twin.clone()), (LinkId(4), twin)]);
    assert_eq!(returned.closed, [LinkId(3)], "the first turn is that of the returning process");
    assert_eq!(returned.events, [Event::Twin { server_id: 2, addresses }]);
    let waiting = node.link(LinkId(5), 2, 8);
    assert_eq!((waiting.closed, waiting.events), (vec![LinkId(5)], Vec::new()));
}

#[test]
fn a_report_of_a_duplicate_is_bounded_raises_one_alarm_and_expires() {
    let mut node = Node::linked();
    let report = PeerMessage::Twin(Twin { addresses: vec!["x".repeat(1_000); 9] });
    let addresses = vec!["x".repeat(256); 4];
    assert_eq!(node.receive(LINK, report.clone()).events, [Event::Twin { server_id: 1, addresses }]);
    assert_eq!(node.receive(LINK, report).events, []);
    node.linker(|linker| linker.tick(at(14_999)));
    assert!(node.fixture.peers.own_twins().is_some());
    node.linker(|linker| linker.tick(at(15_000)));
    assert_eq!(node.fixture.peers.own_twins(), None);
}

#[test]
fn a_cut_member_is_neither_linked_nor_dialled_until_it_is_healed() {
    let mut node = Node::linked();
    for server_id in [1, 9] {
        assert_eq!(node.linker(|linker| linker.cut(server_id)).result, Err(Refusal::UnknownMember(server_id)));
    }
    assert_eq!(node.linker(|linker| linker.cut(2)).closed, [LINK]);
    assert_eq!(node.linker(|linker| linker.refuse_cut(LINK, 2)).closed, [LINK]);
    node.linker(|linker| linker.plan(at(0)));
    assert!(!node.fixture.peers.dial.contains(&2));
    assert_eq!(node.linker(|linker| linker.heal(2)).result, Ok(()));
    assert!(!node.linker(|linker| linker.refuse_cut(LINK, 2)).result);
}
