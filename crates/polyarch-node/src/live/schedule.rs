//! The times at which deadlines change the reads of keys.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use polyarch_crdt::expiry::NEVER;

use super::changed::{KEYS_BYTES_MAX, memory_bytes};

/// The next deadline of each key, in Unix milliseconds. If there are too many, it has only the earliest.
#[derive(Debug)]
pub(super) struct Schedule {
    by_key: BTreeMap<Bytes, u64>,
    by_time: BTreeSet<(u64, Bytes)>,
    bytes: usize,
    /// Deadlines from this time on may be missing.
    horizon_ms: u64,
}

impl Schedule {
    pub(super) fn new() -> Self {
        Self { by_key: BTreeMap::new(), by_time: BTreeSet::new(), bytes: 0, horizon_ms: NEVER }
    }

    /// Whether it has all deadlines up to this time.
    pub(super) fn covers(&self, now_ms: u64) -> bool {
        now_ms < self.horizon_ms
    }

    /// When the next key may be due, or [`NEVER`].
    pub(super) fn next_ms(&self) -> u64 {
        self.by_time.first().map_or(self.horizon_ms, |(deadline_ms, _)| *deadline_ms)
    }

    /// Replaces the deadline of a key. [`NEVER`] removes it.
    pub(super) fn set(&mut self, key: &Bytes, deadline_ms: u64) {
        self.remove(key);
        if self.covers(deadline_ms) {
            self.by_key.insert(key.clone(), deadline_ms);
            self.by_time.insert((deadline_ms, key.clone()));
            self.bytes += memory_bytes(key);
        }
        while self.bytes > KEYS_BYTES_MAX
            && let Some((last_ms, last)) = self.by_time.last().cloned()
        {
            self.horizon_ms = last_ms;
            self.remove(&last);
        }
    }

    /// Removes a key whose deadline has passed.
    pub(super) fn pop_due(&mut self, now_ms: u64) -> Option<Bytes> {
        let (_, key) = self.by_time.first().filter(|(deadline_ms, _)| *deadline_ms <= now_ms)?.clone();
        self.remove(&key);
        Some(key)
    }

    fn remove(&mut self, key: &Bytes) {
        if let Some(deadline_ms) = self.by_key.remove(key) {
            self.by_time.remove(&(deadline_ms, key.clone()));
            self.bytes -= memory_bytes(key);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_is_due_once_at_its_latest_deadline() {
        let mut schedule = Schedule::new();
        for (key, deadline_ms) in [("a", 10), ("a", 30), ("b", 20), ("b", NEVER)] {
            schedule.set(&key.into(), deadline_ms);
        }
        assert_eq!((schedule.next_ms(), schedule.pop_due(29)), (30, None));
        assert_eq!(schedule.pop_due(30), Some("a".into()));
        assert_eq!((schedule.next_ms(), schedule.bytes), (NEVER, 0));
    }

    #[test]
    fn a_full_schedule_has_every_deadline_before_its_horizon() {
        let key = |deadline_ms: u64| Bytes::from(vec![deadline_ms as u8; KEYS_BYTES_MAX / 4]);
        let mut schedule = Schedule::new();
        for deadline_ms in [5, 1, 6, 3, 2, 4, 7] {
            schedule.set(&key(deadline_ms), deadline_ms);
        }
        assert!(schedule.covers(3) && !schedule.covers(4));
        let due: Vec<u8> = std::iter::from_fn(|| schedule.pop_due(9)).map(|key| key[0]).collect();
        assert_eq!((due, schedule.next_ms()), (vec![1, 2, 3], 4));
    }
}
