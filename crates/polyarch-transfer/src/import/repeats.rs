//! The detection of keys that a file repeats.

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};

use crate::json::input::InputRecord;

/// The number of keys that are remembered. They take about 70 MiB.
pub(super) const KEYS_REMEMBERED_MAX: usize = 3_000_000;

/// The record that counts if a file has different ones with the same key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Repeated {
    /// The later records are ignored.
    First,
    /// Each record overwrites the earlier ones, so the import must replace values.
    Last,
}

/// Hashes of the keys and values that the file has had so far.
#[derive(Default)]
pub(super) struct EarlierRecords {
    hasher: RandomState,
    values: HashMap<u64, u64>,
}

impl EarlierRecords {
    /// Starts again if the limit is reached, and returns whether it was.
    pub(super) fn clear_if_full(&mut self) -> bool {
        let is_full = self.values.len() == KEYS_REMEMBERED_MAX;
        if is_full {
            self.values.clear();
        }
        is_full
    }

    /// Whether the earlier record with this key has the same values; `None` if there is no such record.
    pub(super) fn has_equal(&mut self, record: &InputRecord, replaces: bool) -> Option<bool> {
        let key = self.hasher.hash_one(&record.key);
        let values = self.hasher.hash_one(record.values.iter().map(|value| &value.value).collect::<Vec<_>>());
        let earlier = self.values.get(&key).copied();
        if replaces || earlier.is_none() {
            self.values.insert(key, values);
        }
        earlier.map(|earlier| earlier == values)
    }
}
