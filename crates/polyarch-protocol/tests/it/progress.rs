//! Cluster-wide progress of members, and what is sent on links of version 1.

use std::borrow::Cow;

use polyarch_crdt::{AppliedSet, Dot, Origin};
use polyarch_model::cluster::bases::BasedSet;
use polyarch_model::cluster::catalog::MemberChange;
use polyarch_protocol::MemberProgress;
use polyarch_protocol::peer::PeerMessage;

use crate::support::{Cluster, Node};

const FAR: Origin = Origin::new(31, 9);

fn progress_sent(node: &Node) -> usize {
    node.sent.iter().filter(|(_, message)| matches!(message, PeerMessage::Progress(_))).count()
}

/// Nodes in a line, each with a link to the next.
fn line(nodes: u32) -> Cluster {
    let mut cluster = Cluster::of(nodes);
    for at in 1..nodes as usize {
        cluster.link(at - 1, at);
    }
    cluster
}

fn far(seq: u64) -> AppliedSet {
    [Dot::new(FAR, seq)].into_iter().collect()
}

fn entry(server_id: u32, version: u64, applied: &AppliedSet) -> MemberProgress {
    MemberProgress { server_id, boot_id: 1, version, applied: BasedSet::from(applied) }
}

fn applied_of(node: &Node, server_id: u32) -> Option<AppliedSet> {
    node.replica.applied_of(server_id).map(Cow::into_owned)
}

#[test]
fn every_member_learns_the_progress_of_members_that_it_has_no_link_to() {
    let mut cluster = line(5);
    cluster.link(4, 0);
    cluster.nodes[2].put("k", "1").expect("it is writable");
    let written = cluster.nodes[2].applied();
    cluster.run_ms(100);
    assert!(!cluster.nodes[0].replica.all_members_have(&written), "it has not been told yet");
    cluster.run_ms(10_000);
    cluster.assert_equal();
    for node in &cluster.nodes {
        assert!(node.replica.all_members_have(&node.applied()), "{}", node.config.server_id);
        assert!(!node.replica.all_members_have(&far(1)));
        assert_eq!(applied_of(node, 3), Some(node.applied()));
        assert_eq!(applied_of(node, 9), None);
    }
}

#[test]
fn an_idle_cluster_sends_no_progress_and_a_busy_one_little() {
    let mut cluster = line(4);
    cluster.run_ms(11_000);
    cluster.nodes.iter_mut().for_each(Node::forget);
    cluster.run_ms(30_000);
    assert_eq!(cluster.nodes.iter().map(progress_sent).sum::<usize>(), 0);
    for i in 0..100 {
        cluster.nodes[i % 4].put("k", &i.to_string()).expect("it is writable");
        cluster.run_ms(200);
    }
    // In 20 s at most 5 entries of each of 4 members, each over 3 links.
    let sent: usize = cluster.nodes.iter().map(progress_sent).sum();
    assert!((4..=60).contains(&sent), "{sent}");
}

#[test]
fn a_member_linked_to_all_sends_progress_rarely_and_soon_after_it_loses_a_link() {
    let mut cluster = line(3);
    cluster.link(2, 0);
    cluster.run_ms(11_000);
    cluster.nodes.iter_mut().for_each(Node::forget);
    for i in 0..60 {
        cluster.nodes[i % 3].put("k", &i.to_string()).expect("it is writable");
        cluster.run_ms(200);
    }
    assert_eq!(cluster.nodes.iter().map(progress_sent).sum::<usize>(), 0);
    assert!(cluster.nodes[2].replica.all_members_have(&cluster.nodes[0].applied()), "by heartbeats");
    cluster.unlink_between(0, 2);
    cluster.nodes[0].put("k", "over 2").expect("it is writable");
    let written = cluster.nodes[0].applied();
    cluster.run_ms(6_000);
    assert!(cluster.nodes[2].replica.all_members_have(&written));
}

#[test]
fn a_member_that_is_down_keeps_the_log_until_it_is_back_or_removed() {
    let mut cluster = line(3);
    cluster.run_ms(11_000);
    cluster.unlink_between(1, 2);
    cluster.nodes[0].put("k", "1").expect("it is writable");
    let written = cluster.nodes[0].applied();
    cluster.run_ms(11_000);
    assert!(!cluster.nodes[0].replica.all_members_have(&written));
    // A new process of the member, whose first entries are older than the known entry of its predecessor.
    cluster.nodes[2].crash();
    cluster.link(1, 2);
    cluster.run_ms(11_000);
    assert!(cluster.nodes[0].replica.all_members_have(&written));

    cluster.unlink_between(1, 2);
    cluster.nodes[0].put("k", "2").expect("it is writable");
    cluster.run_ms(11_000);
    let written = cluster.nodes[0].applied();
    assert!(!cluster.nodes[0].replica.all_members_have(&written));
    cluster.nodes[0].change_member(3, MemberChange::Remove { force: true }).expect("it may be removed");
    cluster.run_ms(11_000);
    assert!(cluster.nodes[0].replica.all_members_have(&written), "of a removed member nothing is asked");
    assert_eq!(applied_of(&cluster.nodes[0], 3), None);
}

#[test]
fn progress_advances_after_a_member_has_restarted_together_with_its_neighbours() {
    for order in [[0, 1, 2], [2, 1, 0], [1, 0, 2], [1, 2, 0]] {
        let mut cluster = line(4);
        for _ in 0..5 {
            cluster.nodes[0].put("k", "before").expect("it is writable");
            cluster.run_ms(6_000);
        }
        cluster.unlink_all();
        cluster.nodes[1..].iter_mut().for_each(Node::crash);
        for at in order {
            cluster.link(at, at + 1);
            cluster.run_ms(100);
        }
        cluster.nodes[0].put("k", "after").expect("it is writable");
        let written = cluster.nodes[0].applied();
        cluster.run_ms(11_000);
        assert!(cluster.nodes[0].replica.all_members_have(&written), "{order:?}");
    }
}

#[test]
fn a_new_link_becomes_known_after_a_member_has_restarted_together_with_its_neighbours() {
    let mut cluster = line(5);
    for _ in 0..5 {
        cluster.unlink_between(3, 4);
        cluster.run_ms(200);
        cluster.link(3, 4);
        cluster.run_ms(200);
    }
    cluster.unlink_between(3, 4);
    cluster.run_ms(200);
    cluster.unlink_all();
    cluster.nodes[1..].iter_mut().for_each(Node::crash);
    for at in (0..4).rev() {
        cluster.link(at, at + 1);
        cluster.run_ms(100);
    }
    cluster.run_ms(1_000);
    assert!(cluster.nodes[0].replica.reachable_servers().contains(&5));
}

#[test]
fn the_progress_of_a_linked_member_comes_from_its_heartbeat() {
    let mut cluster = Cluster::of(2);
    let node = &mut cluster.nodes[0];
    node.meet(100, 2);
    node.receive(100, PeerMessage::Progress(vec![entry(2, 900, &far(9))]));
    assert_eq!(applied_of(node, 2), Some(far(9)));
    node.receive_applied(100, &[Dot::new(FAR, 4)]);
    assert_eq!(applied_of(node, 2), Some(far(4)), "its disk may have been set back");
}

#[test]
fn invalid_progress_closes_the_link_and_is_ignored() {
    let many: AppliedSet =
        (0..=MemberProgress::ORIGINS_MAX as u32).map(|epoch| Dot::new(Origin::new(9, epoch + 1), 1)).collect();
    for hostile in [entry(3, 0, &far(1)), entry(3, u64::MAX, &far(1)), entry(3, 1, &many)] {
        let mut cluster = Cluster::of(2);
        let node = &mut cluster.nodes[0];
        node.meet(100, 2);
        let closed = node.closed.len();
        node.receive(100, PeerMessage::Progress(vec![hostile]));
        assert_eq!(node.closed.len(), closed + 1);
        assert_eq!(applied_of(node, 3), None);
    }
}

#[test]
fn a_restarted_member_knows_whether_it_has_caught_up() {
    let mut cluster = Cluster::connected(3);
    let state = |cluster: &Cluster| {
        let replica = &cluster.nodes[2].replica;
        (replica.is_missing_a_member(), replica.is_behind_a_member())
    };
    cluster.crash(2);
    cluster.nodes[0].put("k", "missed").expect("it is writable");
    cluster.settle();
    assert_eq!(state(&cluster), (true, false));
    cluster.nodes[2].syncs = false;
    cluster.link(1, 2);
    assert_eq!(state(&cluster), (true, true), "readers see only what is synced");
    cluster.nodes[2].syncs = true;
    cluster.settle();
    assert_eq!(state(&cluster), (true, false), "a mesh needs a link to each member");
    cluster.link(0, 2);
    assert_eq!(state(&cluster), (false, false));
}
