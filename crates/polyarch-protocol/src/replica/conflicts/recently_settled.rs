//! Recently resolved conflicts, kept so that a reused context does not resolve a conflict twice.

use polyarch_crdt::{Dot, FieldPath};
use polyarch_model::model::keyspace::RecordKey;

/// The most conflicts that are remembered. An evicted conflict is listed once more if a context refers to it again.
const CONFLICTS_MAX: usize = 4_096;

/// A direct-mapped cache of conflict hashes: a later hash replaces the earlier one in its slot.
#[derive(Debug, Default)]
pub(super) struct RecentlySettled {
    /// Empty until the first conflict.
    slots: Vec<u128>,
}

impl RecentlySettled {
    pub(super) fn insert(&mut self, key: &RecordKey, field: &FieldPath, dots: &[Dot]) {
        let hash = hash(key, field, dots);
        self.slots.resize(CONFLICTS_MAX, 0);
        self.slots[hash as usize % CONFLICTS_MAX] = hash;
    }

    pub(super) fn contains(&self, key: &RecordKey, field: &FieldPath, dots: &[Dot]) -> bool {
        let hash = hash(key, field, dots);
        self.slots.get(hash as usize % CONFLICTS_MAX) == Some(&hash)
    }
}

fn hash(key: &RecordKey, field: &FieldPath, dots: &[Dot]) -> u128 {
    let mut bytes = Vec::with_capacity(256);
    polyarch_crdt::append_encoded(&(key.as_bytes(), field, dots), &mut bytes);
    u128::from_le_bytes(*blake3::hash(&bytes).as_bytes().first_chunk().expect("a BLAKE3 hash has 32 bytes"))
}
