use bytes::Bytes;
use polyarch_crdt::{FieldPath, Hlc, Sibling};
use polyarch_model::api::event::Event;
use polyarch_model::model::digest::Digest;
use polyarch_model::model::keyspace::RecordKey;
use polyarch_model::replication::digest_diff::{BucketKeys, KeyHash, PeerDigest};

use super::{Decided, LINK, Node, heartbeat, set};
use crate::replica::Output;
use crate::replica::fixture::{at, dot, keyspace_id};
use crate::replication::peer::PeerMessage;

fn check(node: &mut Node, digest: u128, ms: u64) -> Decided<()> {
    node.comparer(|comparer| comparer.check_digest(LINK, &heartbeat(&[], Some(digest)), at(ms)))
}

#[test]
fn only_digests_of_equal_applied_sets_are_compared_and_ever_more_rarely() {
    let mut node = Node::linked();
    let ours = node.frontier.digest.total();
    let theirs = ours ^ 1;
    let ahead = heartbeat(&[dot(1)], Some(theirs));
    assert_eq!(node.comparer(|comparer| comparer.check_digest(LINK, &ahead, at(0))).events, []);

    assert_eq!(check(&mut node, theirs, 0).events, [Event::DigestMismatch { server_id: 2, ours, theirs }]);
    for (ms, digests_sent) in [(999, 0), (1_000, 1), (2_999, 0), (3_000, 1)] {
        let decided = check(&mut node, theirs, ms);
        assert_eq!(decided.sent.len(), digests_sent, "at {ms}");
        assert_eq!(decided.events, []);
    }
    assert_eq!(check(&mut node, ours, 3_001).events, [Event::DigestsEqual { server_id: 2 }]);
    assert_eq!(node.fixture.peers.differences.alarms(&node.fixture.catalog), []);
}

#[test]
fn a_difference_is_narrowed_to_its_bucket_and_then_to_its_key() {
    let mut node = Node::linked();
    let key = RecordKey::new(keyspace_id("a"), b"key");
    let mut digest = Digest::default();
    digest.add(&key, &FieldPath::opaque(), &Sibling { dot: dot(1), hlc: Hlc::default(), value: Bytes::new() });
    let hash = digest.total();
    let buckets = vec![Digest::bucket_of(&key) as u16];

    let decided = node.comparer(|comparer| comparer.take_digest(LINK, 2, &PeerDigest { applied: set(&[]), digest }));
    assert_eq!(decided.events[1..], [Event::BucketsDiffer { server_id: 2, buckets: buckets.clone() }]);
    assert!(matches!(&decided.others[..], [Output::ScanBuckets(wanted)] if wanted.buckets == buckets));

    let ours = BucketKeys { applied: set(&[]), buckets, keys: Vec::new(), cut_short: false };
    let scanned = node.comparer(|comparer| comparer.take_scanned(Some(ours.clone())));
    assert_eq!(scanned.sent, [(LINK, PeerMessage::BucketKeys(Box::new(ours.clone())))]);

    let theirs = BucketKeys { keys: vec![KeyHash { key, hash }], ..ours };
    let compared = node.comparer(|comparer| comparer.take_keys(2, theirs.clone()));
    assert!(matches!(&compared.events[..], [Event::KeysDiffer { keys, count: 1, .. }] if keys[0].key == "key"));
    assert_eq!(node.comparer(|comparer| comparer.take_keys(2, theirs)).events, []);
}
