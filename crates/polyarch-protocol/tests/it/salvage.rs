//! Write sets that a repair recovered from the node's own disk are applied once they are due, whatever else is missing.
//! Also the driver's queries about other members.

use std::collections::BTreeSet;

use bytes::Bytes;
use polyarch_crdt::{Dot, Origin};
use polyarch_model::cluster::catalog::{MemberChange, MemberStatus};
use polyarch_model::model::write_set::WriteSet;
use polyarch_protocol::{Input, LinkId};

use crate::support::{Cluster, Node, foreign};

const ONE: Origin = Origin::new(11, 9);
const TWO: Origin = Origin::new(12, 9);

fn dot(origin: Origin, seq: u64) -> Dot {
    Dot::new(origin, seq)
}

fn salvage(node: &mut Node, found: &[WriteSet]) {
    node.handle(Input::Salvaged(found.iter().map(WriteSet::encode).collect()));
    node.settle();
}

fn seqs(node: &Node) -> [u64; 2] {
    [ONE, TWO].map(|origin| node.applied().seq(origin))
}

#[test]
fn a_salvaged_write_set_is_applied_when_it_is_due() {
    let mut node = Node::founded(1);
    let found = [
        foreign(dot(ONE, 1), &[], "1"),
        foreign(dot(ONE, 2), &[dot(TWO, 1)], "2"),
        foreign(dot(ONE, 3), &[], "3"),
        foreign(dot(TWO, 1), &[], "1"),
    ];
    salvage(&mut node, &found[1..3]);
    assert_eq!(seqs(&node), [0, 0], "the first is missing");
    salvage(&mut node, &found);
    assert_eq!(seqs(&node), [1, 1], "the second came before what it depends on");
    salvage(&mut node, &found);
    assert_eq!(seqs(&node), [3, 1]);
    let received = node.status().counters.received;
    salvage(&mut node, &found);
    assert_eq!((seqs(&node), node.status().counters.received), ([3, 1], received), "it has them already");
}

#[test]
fn an_unreadable_salvaged_write_set_blocks_no_other() {
    let mut node = Node::founded(1);
    let found = vec![Bytes::from_static(b"W\x09of the future"), foreign(dot(ONE, 1), &[], "1").encode()];
    node.handle(Input::Salvaged(found));
    assert_eq!(seqs(&node), [1, 0]);
}

#[test]
fn write_sets_that_wait_on_a_link_are_applied_after_their_salvaged_dependencies() {
    let mut node = Node::founded(1);
    node.meet(1, 11);
    node.receive_applied(1, &[dot(ONE, 1), dot(TWO, 1)]);
    node.feed(1, &[foreign(dot(ONE, 1), &[dot(TWO, 1)], "waits")]);
    assert_eq!(seqs(&node), [0, 0]);
    salvage(&mut node, &[foreign(dot(TWO, 1), &[], "found")]);
    assert_eq!(seqs(&node), [1, 1]);
}

#[test]
fn a_quarantined_origin_is_not_applied_from_a_salvage_either() {
    let mut node = Node::founded(1);
    node.meet(1, 11);
    node.receive_applied(1, &[dot(ONE, 1), dot(TWO, 1)]);
    let mut poison = foreign(dot(ONE, 1), &[], "x").encode().to_vec();
    poison.push(0);
    node.feed_bytes(1, vec![poison.into()]);
    let found = [foreign(dot(ONE, 1), &[], "1"), foreign(dot(TWO, 1), &[], "1")];
    salvage(&mut node, &found);
    assert_eq!(seqs(&node), [0, 1]);
    node.retry(Some(ONE)).expect("it is stopped");
    salvage(&mut node, &found);
    assert_eq!(seqs(&node), [1, 1]);
}

#[test]
fn a_salvage_is_not_applied_on_a_full_disk_and_is_applied_completely_later() {
    let mut node = Node::founded(1);
    let found = [foreign(dot(ONE, 1), &[], "1"), foreign(dot(ONE, 2), &[], "2")];
    node.replica.storage_mut().is_full = true;
    salvage(&mut node, &found);
    assert_eq!((seqs(&node), node.replica.is_full()), ([0, 0], true));
    node.replica.storage_mut().is_full = false;
    salvage(&mut node, &found);
    assert_eq!(seqs(&node), [0, 0], "until a tick finds room");
    node.run_ms(100);
    salvage(&mut node, &found);
    assert_eq!(seqs(&node), [2, 0]);
}

#[test]
fn a_drained_member_hands_over_only_once_no_salvage_waits() {
    let mut cluster = Cluster::of(3);
    let node = &mut cluster.nodes[0];
    node.replica.set_salvage_waits(true);
    node.change_member(1, MemberChange::Drain).expect("it is active");
    node.meet(902, 3);
    let all: Vec<Dot> = node.applied().iter().collect();
    node.receive_applied(902, &all);
    assert_eq!(node.sees(1), MemberStatus::Draining);
    node.replica.set_salvage_waits(false);
    node.receive_applied(902, &all);
    assert_eq!(node.sees(1), MemberStatus::Down);
}

#[test]
fn whether_others_could_bring_more_is_known_from_linked_members_alone() {
    assert!(!Node::new(1).replica.has_all_that_is_known(), "it has yet to hear from others");
    assert!(Node::founded(1).replica.has_all_that_is_known(), "it is alone");
    let mut cluster = Cluster::of(3);
    let node = &mut cluster.nodes[0];
    assert!(!node.replica.has_all_that_is_known(), "nobody is linked");
    let all: Vec<Dot> = node.applied().iter().collect();
    node.meet(902, 2);
    node.receive_applied(902, &all);
    assert!(node.replica.has_all_that_is_known());
    node.meet(903, 3);
    node.receive_applied(903, &[&all[..], &[dot(ONE, 1)]].concat());
    assert!(!node.replica.has_all_that_is_known(), "one has more");
}

#[test]
fn configured_addresses_are_dialled_while_a_member_is_unreachable_and_not_cut_off() {
    assert!(Node::new(1).replica.wants_seeds() && Node::founded(1).replica.wants_seeds(), "no other is known");
    let mut cluster = Cluster::of(3);
    assert!(cluster.nodes[0].replica.wants_seeds());
    cluster.link(0, 1);
    assert!(cluster.nodes[0].replica.wants_seeds(), "3 is out of sight");
    cluster.link(1, 2);
    cluster.run_ms(100);
    assert_eq!(cluster.nodes[0].replica.reachable_servers(), BTreeSet::from([1, 2, 3]));
    assert!(!cluster.nodes[0].replica.wants_seeds(), "2 leads to 3");
    cluster.unlink_between(1, 2);
    cluster.run_ms(200);
    assert!(cluster.nodes[0].replica.wants_seeds());
    cluster.nodes[0].ask(|tag| Input::CutLink(tag, 3));
    assert!(!cluster.nodes[0].replica.wants_seeds(), "an operator wants it so");
}

#[test]
fn a_link_is_established_from_the_hello_to_its_loss() {
    let mut node = Node::founded(1);
    let link = LinkId(5);
    assert!(!node.replica.is_established(link));
    node.link_up(5, 2, true);
    assert!(!node.replica.is_established(link), "it is connected");
    node.hello(5, 2, 2);
    assert!(node.replica.is_established(link));
    node.handle(Input::LinkDown(link));
    assert!(!node.replica.is_established(link));
    assert!(!node.replica.has_failed());
    node.handle(Input::StorageFailed("I/O error".to_owned()));
    assert!(node.replica.has_failed());
}
