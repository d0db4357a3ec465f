//! The keys that a client's copy of filtered live state has.

use std::collections::BTreeSet;

use bytes::Bytes;

use super::changed::{KEYS_BYTES_MAX, memory_bytes};

/// With them, the change of a document that did not match before and does not match now needs no message.
#[derive(Debug, Default)]
pub(super) struct SentKeys {
    /// `None` if the copy may have any key: it is not filtered, was resumed from a cursor, or is too large.
    keys: Option<BTreeSet<Bytes>>,
    bytes: usize,
}

impl SentKeys {
    /// Those of an empty copy.
    pub(super) fn none() -> Self {
        Self { keys: Some(BTreeSet::new()), bytes: 0 }
    }

    pub(super) fn insert(&mut self, key: &Bytes) {
        if self.keys.as_mut().is_some_and(|keys| keys.insert(key.clone())) {
            self.bytes += memory_bytes(key);
        }
        if self.bytes > KEYS_BYTES_MAX {
            *self = Self::default();
        }
    }

    /// Returns whether the copy may have had the key.
    pub(super) fn remove(&mut self, key: &Bytes) -> bool {
        let Some(keys) = &mut self.keys else { return true };
        let was_sent = keys.remove(key);
        self.bytes -= if was_sent { memory_bytes(key) } else { 0 };
        was_sent
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_is_gone_once_and_any_key_may_be_in_a_copy_that_is_too_large() {
        let mut sent = SentKeys::none();
        sent.insert(&"a".into());
        assert_eq!(["a", "a", "b"].map(|key| sent.remove(&key.into())), [true, false, false]);
        sent.insert(&vec![0; KEYS_BYTES_MAX].into());
        assert!(sent.remove(&"b".into()));
    }
}
