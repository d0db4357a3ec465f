//! Data and members of releases before the previous one.

use polyarch_model::cluster::schema::level_key;
use polyarch_protocol::peer::{OUTDATED_PEER, PeerVersion};
use polyarch_protocol::{Input, Level, LinkId, WriteSet};

use crate::support::Node;

fn level(node: &Node) -> Level {
    node.replica.catalog().schema().level()
}

#[test]
fn a_new_cluster_begins_at_the_floor() {
    assert_eq!(level(&Node::founded(1)), Level::FLOOR);
}

#[test]
fn a_node_that_loads_a_lower_level_writes_the_floor_once_and_before_its_first_write() {
    let mut founder = Node::new(1);
    founder.handle(Input::Found(crate::support::key()));
    founder.settle();
    let mut founding = founder.last_own();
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
    let mut node = Node::founded(1);
    node.link_up_of(7, 2, false, PeerVersion::Outdated);
    assert_eq!(node.closed, [(LinkId(7), OUTDATED_PEER.to_owned())]);
    assert_eq!(node.sent, []);
    assert_eq!(node.count(|event| event.to_string().contains("0.9 or later")), 1);
}
