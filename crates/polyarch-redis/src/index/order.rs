//! A sorted set of byte strings that are also found by rank.

use std::ops::Range;
use std::sync::LazyLock;

use bytes::Bytes;
use indexset::BTreeSet;
use smallvec::SmallVec;

use super::Key;

/// A new tree allocates a full node. A clone of an empty one grows as needed, and most collections are small.
static EMPTY: LazyLock<BTreeSet<Key>> = LazyLock::new(|| BTreeSet::with_maximum_node_size(512));

#[derive(Debug, Clone)]
pub(crate) struct Order(BTreeSet<Key>);

impl Default for Order {
    fn default() -> Self {
        Self(EMPTY.clone())
    }
}

impl PartialEq for Order {
    fn eq(&self, other: &Self) -> bool {
        self.0.iter().eq(other.0.iter()) && self.fingerprints().eq(other.fingerprints())
    }
}

impl Order {
    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }

    /// The number of keys below `key`.
    pub(crate) fn rank(&self, key: &[u8]) -> usize {
        self.0.rank(key)
    }

    /// The number of keys up to and including `key`.
    pub(crate) fn rank_after(&self, key: &[u8]) -> usize {
        self.rank(key) + usize::from(self.0.contains(key))
    }

    /// The ranks of the keys with a prefix.
    pub(crate) fn with_prefix(&self, prefix: &[u8]) -> Range<usize> {
        self.rank(prefix)..self.rank_after_prefix(prefix)
    }

    pub(crate) fn last_with_prefix(&self, prefix: &[u8]) -> Option<&Key> {
        let rank = self.rank_after_prefix(prefix).checked_sub(1)?;
        self.key(rank).filter(|key| key.starts_with(prefix))
    }

    /// The number of keys that are below a prefix or have it.
    fn rank_after_prefix(&self, prefix: &[u8]) -> usize {
        let Some(last) = prefix.iter().rposition(|byte| *byte != u8::MAX) else { return self.len() };
        let mut next = SmallVec::<u8, 64>::from(&prefix[..=last]);
        next[last] += 1;
        // Most streams have no groups, so their entries are last.
        if self.0.last().is_none_or(|greatest| greatest[..] < next[..]) { self.len() } else { self.rank(&next) }
    }

    pub(crate) fn get(&self, rank: usize) -> Option<Bytes> {
        self.key(rank).map(|key| Bytes::copy_from_slice(key))
    }

    pub(crate) fn key(&self, rank: usize) -> Option<&Key> {
        if rank >= self.len() {
            return None;
        }
        self.0.get_index(rank)
    }

    /// In the order of the keys.
    pub(crate) fn fingerprints(&self) -> impl DoubleEndedIterator<Item = u32> {
        self.0.iter().map(|key| key.fingerprint)
    }

    pub(super) fn find(&self, key: &[u8]) -> Option<&Key> {
        self.0.get(key)
    }

    pub(super) fn insert(&mut self, key: Key) -> bool {
        self.0.insert(key)
    }

    pub(super) fn remove(&mut self, key: &[u8]) -> bool {
        self.0.remove(key)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranks_follow_a_sorted_vector_across_splits_and_removals_of_nodes() {
        let mut order = Order::default();
        let mut model = Vec::new();
        // Each key is inserted in the first half, and removed in the second.
        for step in 0..6_000_u32 {
            let key = (step * 7 % 3_000).to_be_bytes();
            match model.binary_search(&key) {
                Ok(rank) => assert!(order.remove(&model.remove(rank))),
                Err(rank) => {
                    model.insert(rank, key);
                    assert!(order.insert(Key::new(&key, 0)));
                }
            }
            let rank = model.partition_point(|other| *other < key);
            assert_eq!(order.rank(&key), rank);
            assert_eq!(order.find(&key).is_some(), model.get(rank) == Some(&key));
            assert_eq!(order.get(rank).as_deref(), model.get(rank).map(|key| &key[..]));
            assert_eq!(order.with_prefix(&key), rank..order.rank_after(&key));
            let last = model.iter().rfind(|other| other[..3] == key[..3]);
            assert_eq!(order.last_with_prefix(&key[..3]).map(|key| &key[..]), last.map(|key| &key[..]));
        }
        assert_eq!(order.len(), 0);
    }
}
