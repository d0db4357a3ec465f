//! The keys that a client must receive.

use std::collections::BTreeMap;

use bytes::Bytes;

/// The memory that each collection of a follower's keys may use.
pub(super) const KEYS_BYTES_MAX: usize = 2 << 20;

/// The approximate memory use of a key in a collection.
pub(super) fn memory_bytes(key: &[u8]) -> usize {
    key.len() + 64
}

/// Why a key is read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Cause {
    /// The listing has found its record. If the key is absent, the client need not receive it.
    Listed,
    /// It was written, or a deadline has passed.
    Changed,
}

/// The keys that wait to be read.
#[derive(Debug, Default)]
pub(super) struct ChangedKeys {
    keys: BTreeMap<Bytes, Cause>,
    bytes: usize,
}

impl ChangedKeys {
    pub(super) fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }

    /// Whether the caller must stop looking for more keys.
    pub(super) fn is_full(&self) -> bool {
        self.bytes > KEYS_BYTES_MAX
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn contains(&self, key: &Bytes) -> bool {
        self.keys.contains_key(key)
    }

    pub(super) fn insert(&mut self, key: Bytes, cause: Cause) {
        let bytes = memory_bytes(&key);
        let held = self.keys.entry(key).or_insert_with(|| {
            self.bytes += bytes;
            cause
        });
        *held = cause.max(*held);
    }

    /// Removes the first key.
    pub(super) fn pop(&mut self) -> Option<(Bytes, Cause)> {
        self.keys.pop_first().inspect(|(key, _)| self.bytes -= memory_bytes(key))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_counts_once_and_a_listing_does_not_hide_its_change() {
        let mut keys = ChangedKeys::default();
        for _ in 0..KEYS_BYTES_MAX / memory_bytes(b"b") {
            keys.insert("b".into(), Cause::Changed);
            keys.insert("b".into(), Cause::Listed);
        }
        keys.insert("a".into(), Cause::Listed);
        assert!(!keys.is_full());
        assert_eq!(keys.pop(), Some(("a".into(), Cause::Listed)));
        assert_eq!(keys.pop(), Some(("b".into(), Cause::Changed)));
        assert_eq!((keys.pop(), keys.bytes), (None, 0));
    }
}
