//! Two members with equal applied-sets and different records find the differing keys and log them.

use polyarch_model::api::event::Event;
use polyarch_model::model::digest::Digest;
use polyarch_model::replication::digest_diff::HeldBy;
use polyarch_model::storage::{Records, Storage};
use polyarch_protocol::peer::PeerMessage;

use crate::support::{Cluster, Node};

/// The differences that a node has logged.
#[derive(Debug, Default, PartialEq, Eq)]
struct Reported {
    mismatches: usize,
    /// Each alarm about buckets.
    buckets: Vec<Vec<u16>>,
    /// Each alarm about keys: the listed keys, and their total number.
    keys: Vec<(Vec<(String, HeldBy)>, u64)>,
    /// Buckets in which a node's own records do not match its digest.
    own: Vec<Vec<u16>>,
    equal: usize,
}

fn reported(node: &Node) -> Reported {
    let mut reported = Reported::default();
    for event in &node.events {
        match event {
            Event::DigestMismatch { .. } => reported.mismatches += 1,
            Event::BucketsDiffer { buckets, .. } => reported.buckets.push(buckets.clone()),
            Event::KeysDiffer { keys, count, .. } => {
                let name = |key: &[u8]| String::from_utf8_lossy(key).into_owned();
                let keys = keys.iter().map(|k| (format!("{}/{}", k.keyspace, name(&k.key)), k.held_by));
                reported.keys.push((keys.collect(), *count));
            }
            Event::RecordsAltered { buckets } => reported.own.push(buckets.clone()),
            Event::DigestsEqual { .. } => reported.equal += 1,
            _ => {}
        }
    }
    reported
}

/// Two linked nodes that are equal, with keys `m/k0` to `m/k9`.
fn pair() -> Cluster {
    let mut cluster = Cluster::of(2);
    (0..10).for_each(|i| _ = cluster.nodes[0].put(&format!("m/k{i}"), "v").expect("it takes writes"));
    cluster.link(0, 1);
    cluster.run_ms(3_000);
    cluster.assert_equal();
    cluster.nodes.iter_mut().for_each(Node::forget);
    cluster
}

/// Removes keys from a stopped node, as a bug would. With `with_digest`, they are also removed from its digest.
fn lose(cluster: &mut Cluster, at: usize, keys: &[&str], with_digest: bool) {
    cluster.unlink_all();
    let node = &mut cluster.nodes[at];
    let places: Vec<_> = keys.iter().map(|key| node.place(key).expect("the keyspace is known")).collect();
    let (mut storage, mut frontier) = node.replica.storage().crash();
    for place in places {
        let record = storage.record(&place).expect("it is in memory");
        if with_digest {
            for field in record.fields() {
                field.siblings().iter().for_each(|sibling| frontier.digest.remove(&place, field.path(), sibling));
            }
        }
        *storage.record_mut(&place).expect("it is in memory") = Default::default();
    }
    node.reopen(storage, frontier);
    cluster.nodes.iter_mut().for_each(Node::forget);
}

fn buckets_of(node: &Node, keys: &[&str]) -> Vec<u16> {
    let bucket = |key: &&str| Digest::bucket_of(&node.place(key).expect("the keyspace is known")) as u16;
    let mut buckets: Vec<u16> = keys.iter().map(bucket).collect();
    buckets.sort_unstable();
    buckets
}

fn named(keys: &[&str], held_by: HeldBy) -> (Vec<(String, HeldBy)>, u64) {
    (keys.iter().map(|key| ((*key).to_owned(), held_by)).collect(), keys.len() as u64)
}

#[test]
fn both_members_log_the_buckets_and_keys_once_and_log_when_they_are_equal_again() {
    let mut cluster = pair();
    let lost = ["m/k3", "m/k7"];
    lose(&mut cluster, 1, &lost, true);
    cluster.link(0, 1);
    cluster.run_ms(200_000);
    let buckets = buckets_of(&cluster.nodes[0], &lost);
    for (at, held_by) in [(0, HeldBy::Here), (1, HeldBy::There)] {
        let expected = Reported {
            mismatches: 1,
            buckets: vec![buckets.clone()],
            keys: vec![named(&lost, held_by)],
            ..Reported::default()
        };
        assert_eq!(reported(&cluster.nodes[at]), expected, "at {at}");
    }
    let digests_sent = |node: &Node| node.sent.iter().filter(|(_, m)| matches!(m, PeerMessage::Digest(_))).count();
    assert!(digests_sent(&cluster.nodes[0]) <= 12, "each minute in the long run: {}", digests_sent(&cluster.nodes[0]));

    // Each write replaces what the other still has.
    lost.iter().for_each(|key| _ = cluster.nodes[0].put(key, "new").expect("it takes writes"));
    cluster.run_ms(5_000);
    cluster.assert_equal();
    assert_eq!(cluster.nodes.iter().map(|node| reported(node).equal).collect::<Vec<_>>(), [1, 1]);
}

#[test]
fn a_difference_in_another_bucket_is_logged_again_and_a_lost_link_repeats_nothing() {
    let mut cluster = pair();
    lose(&mut cluster, 1, &["m/k3"], true);
    cluster.link(0, 1);
    cluster.run_ms(3_000);
    lose(&mut cluster, 1, &["m/k3", "m/k5"], true);
    cluster.link(0, 1);
    cluster.run_ms(3_000);
    let all = reported(&cluster.nodes[0]);
    // Removed from the state that the log produces: `k3` once more, and `k5`.
    assert_eq!(all.buckets, [buckets_of(&cluster.nodes[0], &["m/k3", "m/k5"])]);
    assert_eq!((all.mismatches, all.keys), (0, vec![named(&["m/k3", "m/k5"], HeldBy::Here)]));
    cluster.unlink_all();
    cluster.nodes.iter_mut().for_each(Node::forget);
    cluster.link(0, 1);
    cluster.run_ms(3_000);
    assert_eq!(reported(&cluster.nodes[0]), Reported::default());
    // A new process has logged nothing yet, and receives the keys from the member that has.
    lose(&mut cluster, 1, &["m/k3", "m/k5"], true);
    cluster.link(0, 1);
    cluster.run_ms(3_000);
    assert_eq!(reported(&cluster.nodes[1]).keys, [named(&["m/k3", "m/k5"], HeldBy::There)]);
    assert_eq!(reported(&cluster.nodes[0]), Reported::default());
}

#[test]
fn a_record_lost_without_its_digest_is_detected_by_the_node_itself_once_it_is_overwritten() {
    let mut cluster = pair();
    lose(&mut cluster, 1, &["m/k3"], false);
    cluster.link(0, 1);
    cluster.run_ms(3_000);
    assert_eq!(reported(&cluster.nodes[0]), Reported::default(), "a digest that is kept up does not see it");
    cluster.nodes[0].put("m/k3", "new").expect("it takes writes");
    cluster.run_ms(5_000);
    let buckets = buckets_of(&cluster.nodes[0], &["m/k3"]);
    let [one, other] = [reported(&cluster.nodes[0]), reported(&cluster.nodes[1])];
    assert_eq!((one.mismatches, &one.buckets, &one.own), (1, &vec![buckets.clone()], &Vec::new()));
    assert_eq!((other.mismatches, &other.own), (1, &vec![buckets]));
    assert_eq!([one.keys, other.keys], [vec![(Vec::new(), 0)], vec![(Vec::new(), 0)]], "the records are the same");
}

#[test]
fn records_that_change_during_the_scan_are_read_again_later() {
    let mut cluster = pair();
    lose(&mut cluster, 1, &["m/k3"], true);
    cluster.nodes[1].scans = false;
    cluster.link(0, 1);
    cluster.run_ms(10_000);
    for node in &cluster.nodes {
        assert_eq!((reported(node).mismatches, reported(node).buckets.len(), reported(node).keys.len()), (1, 1, 0));
    }
    cluster.nodes[1].scans = true;
    cluster.run_ms(20_000);
    assert_eq!(reported(&cluster.nodes[0]).keys, [named(&["m/k3"], HeldBy::Here)]);
    assert_eq!(reported(&cluster.nodes[1]).keys, [named(&["m/k3"], HeldBy::There)]);
}

#[test]
fn of_many_keys_a_few_are_named_and_all_are_counted() {
    let mut cluster = pair();
    let keys: Vec<String> = (0..10).map(|i| format!("m/k{i}")).collect();
    let keys: Vec<&str> = keys.iter().map(String::as_str).collect();
    lose(&mut cluster, 0, &keys, true);
    cluster.link(0, 1);
    cluster.run_ms(3_000);
    let [(named, count)] = &reported(&cluster.nodes[1]).keys[..] else { panic!("one key is reported") };
    assert_eq!((named.len(), *count), (8, 10));
}
