//! Levels, and the data and members of older releases.

use polyarch_model::cluster::level::Level;
use polyarch_model::cluster::schema::level_key;
use polyarch_model::model::write_set::WriteSet;
use polyarch_protocol::peer::{OUTDATED_PEER, PeerVersion, UPGRADE_FINISHED};
use polyarch_protocol::{Input, LinkId};

use crate::support::Node;

fn level(node: &Node) -> Level {
    node.replica.catalog().schema().level()
}

/// The founder of a cluster that has the level of the previous release.
fn unfinished() -> Node {
    let mut node = Node::new(1);
    node.handle(Input::Found(crate::support::key(), Level::FLOOR));
    node.settle();
    node
}

#[test]
fn a_new_cluster_begins_at_the_newest_level() {
    assert_eq!(level(&Node::founded(1)), Level::NEWEST);
}

#[test]
fn a_node_that_loads_a_lower_level_writes_the_floor_once_and_before_its_first_write() {
    let mut founding = unfinished().last_own();
    founding.changes.retain(|change| change.key != level_key());

    let mut node = Node::new(2);
    node.meet(1, 1);
    node.receive_applied(1, &[founding.dot]);
    assert!(node.applied().is_empty(), "an empty node writes nothing");
    let founded = founding.dot;
    node.feed(1, &[founding]);
    node.receive_applied(1, &[founded]);
    assert_eq!(level(&node), Level::FLOOR);
    let log = node.replica.storage().log_bytes();
    let first_own = WriteSet::decode(&log[1]).expect("it was just written");
    assert_eq!(first_own.changes.iter().map(|change| change.key.clone()).collect::<Vec<_>>(), [level_key()]);

    node.run_ms(2_000);
    let before = node.applied();
    node.restart();
    node.tick();
    assert_eq!((level(&node), node.applied()), (Level::FLOOR, before));
}

#[test]
fn the_link_of_an_outdated_member_is_closed_with_the_release_that_it_needs() {
    let mut node = unfinished();
    node.link_up_of(7, 2, false, PeerVersion::Outdated);
    assert_eq!(node.closed, [(LinkId(7), OUTDATED_PEER.to_owned())]);
    assert_eq!(node.sent, []);
    assert_eq!(node.count(|event| event.to_string().contains("0.9 or later")), 1);
}

#[test]
fn a_finished_upgrade_closes_and_rejects_the_links_of_members_and_sites_of_the_previous_release() {
    let mut node = unfinished();
    node.replica.note_restricted(4, Vec::new());
    node.replica.note_restricted(5, Vec::new());
    for (server_id, version) in
        [(2, PeerVersion::V9), (3, PeerVersion::V10), (4, PeerVersion::V9), (5, PeerVersion::V10)]
    {
        node.link_up_of(server_id.into(), server_id, false, version);
    }
    assert_eq!(node.closed, []);

    node.handle(Input::RaiseLevel(Level::NEWEST));
    node.settle();
    node.link_up_of(12, 2, false, PeerVersion::V9);
    node.link_up_of(14, 4, false, PeerVersion::V9);
    assert_eq!(node.closed, [2, 4, 12, 14].map(|link| (LinkId(link), UPGRADE_FINISHED.to_owned())));
}
