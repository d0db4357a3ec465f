//! Digests of a node's records, in total and per bucket.
//!
//! The hash of a sibling is XXH3-128 over the record key, the field and the value, each after its length (8 bytes).
//! They are followed by the dot's server id (4), epoch (4) and seq (8), and the timestamp's milliseconds (8) and
//! counter (2). All numbers are little-endian. The bucket of a record is the XXH3-64 of its record key, modulo 4,096.

use std::fmt;

use polyarch_crdt::{FieldPath, Record, Sibling};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::{Xxh3, xxh3_64, xxh3_128};

use crate::limits::wire::DIGEST_BUCKETS;
use crate::model::keyspace::RecordKey;

/// Formats a number of digest buckets, as in `4,093 of 4,096 buckets`.
pub fn of_all_buckets(count: usize) -> String {
    let grouped = |number: usize| match number {
        0..1_000 => number.to_string(),
        _ => format!("{},{:03}", number / 1_000, number % 1_000),
    };
    format!("{} of {} buckets", grouped(count), grouped(DIGEST_BUCKETS))
}

/// A fingerprint of all live siblings, updated with each write.
///
/// Each key falls in one of 4,096 buckets. A bucket is the wrapping 128-bit sum of the XXH3-128 hashes of its live
/// siblings. Sums do not depend on order, so nodes that applied the same write sets in different orders have equal
/// digests. **Equal applied-sets imply equal digests.**
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Digest {
    buckets: Vec<u128>,
    total: u128,
}

impl Default for Digest {
    fn default() -> Self {
        Self { buckets: vec![0; DIGEST_BUCKETS], total: 0 }
    }
}

impl Digest {
    /// The bucket that a key falls in.
    pub fn bucket_of(key: &RecordKey) -> usize {
        (xxh3_64(key.as_bytes()) % DIGEST_BUCKETS as u64) as usize
    }

    /// Adds a sibling that became live.
    pub fn add(&mut self, key: &RecordKey, field: &FieldPath, sibling: &Sibling) {
        let (bucket, hash) = (Self::bucket_of(key), hash(key, field, sibling));
        self.buckets[bucket] = self.buckets[bucket].wrapping_add(hash);
        self.total = self.total.wrapping_add(hash);
    }

    /// Adds all siblings of a record.
    pub(crate) fn add_record(&mut self, key: &RecordKey, record: &Record) {
        let bucket = Self::bucket_of(key);
        let hash = record_hash(key, record);
        self.buckets[bucket] = self.buckets[bucket].wrapping_add(hash);
        self.total = self.total.wrapping_add(hash);
    }

    /// Removes a sibling that is no longer live.
    pub fn remove(&mut self, key: &RecordKey, field: &FieldPath, sibling: &Sibling) {
        let (bucket, hash) = (Self::bucket_of(key), hash(key, field, sibling));
        self.buckets[bucket] = self.buckets[bucket].wrapping_sub(hash);
        self.total = self.total.wrapping_sub(hash);
    }

    /// The sum over all buckets, which heartbeats carry.
    pub fn total(&self) -> u128 {
        self.total
    }

    /// The sum of each bucket.
    pub fn buckets(&self) -> &[u128] {
        &self.buckets
    }

    /// The buckets in which the two differ.
    pub fn differing(&self, other: &Digest) -> Vec<usize> {
        (0..DIGEST_BUCKETS).filter(|&at| self.buckets.get(at) != other.buckets.get(at)).collect()
    }

    /// Whether the sums are consistent. A digest read from disk may not be.
    pub fn is_consistent(&self) -> bool {
        self.buckets.len() == DIGEST_BUCKETS
            && self.buckets.iter().fold(0u128, |sum, b| sum.wrapping_add(*b)) == self.total
    }
}

/// What a record adds to its bucket.
pub fn record_hash(key: &RecordKey, record: &Record) -> u128 {
    let siblings = record.fields().iter().flat_map(|field| field.siblings().iter().map(move |s| (field.path(), s)));
    siblings.fold(0, |sum, (path, sibling)| sum.wrapping_add(hash(key, path, sibling)))
}

/// A digest in a message: its buckets, 16 bytes each, little endian. The total follows from them.
pub(crate) mod packed {
    use bytes::Bytes;
    use serde::de::Error;
    use serde::{Deserialize, Deserializer, Serializer};

    use super::{DIGEST_BUCKETS, Digest};

    const BUCKET_BYTES: usize = size_of::<u128>();

    pub(crate) fn serialize<S: Serializer>(digest: &Digest, serializer: S) -> Result<S::Ok, S::Error> {
        // Not byte by byte: a client may request many digests together, and other clients wait for the encoding thread.
        let buckets: Vec<[u8; BUCKET_BYTES]> = digest.buckets.iter().map(|bucket| bucket.to_le_bytes()).collect();
        serializer.serialize_bytes(buckets.as_flattened())
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Digest, D::Error> {
        let bytes = Bytes::deserialize(deserializer)?;
        if bytes.len() != DIGEST_BUCKETS * BUCKET_BYTES {
            return Err(D::Error::custom("wrong number of digest buckets"));
        }
        let (chunks, _) = bytes.as_chunks::<BUCKET_BYTES>();
        let buckets: Vec<u128> = chunks.iter().map(|chunk| u128::from_le_bytes(*chunk)).collect();
        let total = buckets.iter().fold(0u128, |sum, bucket| sum.wrapping_add(*bucket));
        Ok(Digest { buckets, total })
    }
}

impl fmt::Debug for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Digest({:032x})", self.total)
    }
}

/// Up to this many bytes are gathered and hashed in one call, which is faster than setting up a hasher.
const GATHERED_BYTES_MAX: usize = 256;

fn hash(key: &RecordKey, field: &FieldPath, sibling: &Sibling) -> u128 {
    let (mut gathered, mut len) = ([0; GATHERED_BYTES_MAX], 0);
    for_each_part(key, field, sibling, |part| {
        if let Some(space) = gathered.get_mut(len..len + part.len()) {
            space.copy_from_slice(part);
        }
        len += part.len();
    });
    gathered.get(..len).map_or_else(|| hash_in_parts(key, field, sibling), xxh3_128)
}

fn hash_in_parts(key: &RecordKey, field: &FieldPath, sibling: &Sibling) -> u128 {
    let mut hasher = Xxh3::new();
    for_each_part(key, field, sibling, |part| hasher.update(part));
    hasher.digest128()
}

/// Visits the parts of a sibling that are hashed.
fn for_each_part(key: &RecordKey, field: &FieldPath, sibling: &Sibling, mut take: impl FnMut(&[u8])) {
    let origin = sibling.dot.origin;
    for part in [key.as_bytes(), field.as_str().as_bytes(), &sibling.value] {
        take(&(part.len() as u64).to_le_bytes());
        take(part);
    }
    take(&origin.server_id.to_le_bytes());
    take(&origin.epoch.to_le_bytes());
    take(&sibling.dot.seq.to_le_bytes());
    take(&sibling.hlc.millis().to_le_bytes());
    take(&sibling.hlc.counter().to_le_bytes());
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use polyarch_crdt::{Dot, Hlc, Origin};

    use super::*;
    use crate::model::keyspace::KeyspaceId;

    fn sibling(seq: u64) -> Sibling {
        Sibling { dot: Dot::new(Origin::new(1, 1), seq), hlc: Hlc::new(seq, 0), value: Bytes::from_static(b"v") }
    }

    #[test]
    fn a_digest_whose_sums_do_not_match_is_not_consistent() {
        let (key, path) = (RecordKey::new(KeyspaceId::SYSTEM, b"k"), FieldPath::opaque());
        let mut digest = Digest::default();
        digest.add(&key, &path, &sibling(1));
        digest.add(&key, &path, &sibling(2));
        digest.remove(&key, &path, &sibling(1));
        assert!(digest.is_consistent());
        assert_eq!(digest.differing(&Digest::default()), [Digest::bucket_of(&key)]);
        assert!(!Digest { total: digest.total ^ 1, ..digest.clone() }.is_consistent());
        // One more, which adds nothing to the sum.
        digest.buckets.push(0);
        assert!(!digest.is_consistent());
    }

    #[test]
    fn a_sibling_has_the_same_hash_gathered_and_in_parts() {
        let (key, path) = (RecordKey::new(KeyspaceId::SYSTEM, b"k"), FieldPath::from("/a"));
        for len in 0..2 * GATHERED_BYTES_MAX {
            let sibling = Sibling { value: vec![7; len].into(), ..sibling(3) };
            assert_eq!(hash(&key, &path, &sibling), hash_in_parts(&key, &path, &sibling));
        }
    }

    #[test]
    fn bucket_counts_are_formatted_readably() {
        assert_eq!(of_all_buckets(7), "7 of 4,096 buckets");
        assert_eq!(of_all_buckets(1_005), "1,005 of 4,096 buckets");
    }
}
