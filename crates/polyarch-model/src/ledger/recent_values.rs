//! A cache of recently overwritten values, for the conflict ledger.
//!
//! It holds the last 128 to 256 replaced values, or fewer if they exceed 1 MiB. It turns itself off while more than
//! 4,096 values per second are replaced without a conflict. While 16 MiB of pending entries wait for one publication,
//! new entries refer to cached values by GTID instead of copying them.

use std::iter::successors;
use std::mem;

use bytes::Bytes;
use polyarch_crdt::{Dot, FieldPath, Hlc, Sibling, SiblingRef};

use crate::model::keyspace::RecordKey;

/// The cache holds at least this many values, unless they reach the byte limit, and at most twice as much. It is small
/// so that its memory is still in the CPU cache when it is reused. Older values are in the log.
const VALUES_MIN: usize = 128;
const BYTES_MIN: usize = 1 << 20;
/// The number of hash chains in each half, chosen so that most are empty.
const CHAINS: usize = 8 * VALUES_MIN;
const _: () = assert!(VALUES_MIN <= u8::MAX as usize, "a place in a chain is a byte");
/// A longer value is not copied.
const COPIED_BYTES_MAX: usize = 512;
/// The cache turns off, or stays off, when this many values are overwritten without a conflict within this time.
const CONFLICT_FREE_VALUES: usize = 4_096;
const CONFLICT_FREE_MS: u64 = 1_000;

/// The most recently overwritten values, in memory. A write that resolves a conflict with one of them may be in flight.
///
/// Every write pays for the cache, even without conflicts. Short values are therefore copied into one buffer and
/// evicted in bulk. (Rejected: a queue of the values themselves. Their memory is freed late, and is cold when it is
/// allocated again.)
///
/// The cache turns itself off while thousands of values per second are overwritten without a conflict: at that rate an
/// entry is evicted within 60 ms, and the log still has the value. The next conflict turns it back on.
#[derive(Debug, Default)]
pub(crate) struct RecentValues {
    newer: Half,
    older: Half,
    /// The number of values overwritten without a conflict, and the HLC time at which that count began.
    conflict_free_values: usize,
    conflict_free_since_ms: u64,
    is_off: bool,
}

/// Values in the order in which they were replaced.
#[derive(Debug)]
struct Half {
    /// For each result of [`chain_of`], the index of the chain's last entry.
    chains: [Option<u8>; CHAINS],
    entries: Vec<Entry>,
    /// Each entry's key, field and, if it is short, value.
    copied: Vec<u8>,
    long: Vec<Bytes>,
    long_bytes: usize,
}

impl Default for Half {
    fn default() -> Self {
        Self { chains: [None; CHAINS], entries: Vec::new(), copied: Vec::new(), long: Vec::new(), long_bytes: 0 }
    }
}

/// A value's dot and HLC timestamp, and the location of its bytes in its [`Half`].
#[derive(Debug)]
struct Entry {
    dot: Dot,
    hlc: Hlc,
    /// The previous entry in the chain.
    before: Option<u8>,
    /// The start offsets of the key, the field and the value in the copied bytes, and the end offset.
    offsets: [u32; 4],
    long: Option<u32>,
}

impl RecentValues {
    /// Counts a change with this HLC timestamp that overwrote `values` values. This may turn the cache off or on.
    pub(crate) fn count(&mut self, hlc: Hlc, values: usize, is_of_a_conflict: bool) {
        let is_busy = hlc.millis().abs_diff(self.conflict_free_since_ms) < CONFLICT_FREE_MS;
        self.conflict_free_values += values;
        if is_of_a_conflict || !is_busy || self.conflict_free_values >= CONFLICT_FREE_VALUES {
            self.is_off = is_busy && !is_of_a_conflict;
            (self.conflict_free_values, self.conflict_free_since_ms) = (0, hlc.millis());
        }
    }

    /// Stores a value that a change superseded, unless the cache is off.
    pub(crate) fn remember(&mut self, key: &RecordKey, field: &FieldPath, value: &Sibling) {
        if self.is_off {
            return;
        }
        if self.newer.is_full() {
            mem::swap(&mut self.newer, &mut self.older);
            self.newer.clear();
        }
        self.newer.push(key, field, value);
    }

    /// The value that the write set `dot` put in a field, if it is cached.
    pub(crate) fn find(&self, dot: Dot, key: &RecordKey, field: &FieldPath) -> Option<SiblingRef<'_>> {
        self.newer.find(dot, key, field).or_else(|| self.older.find(dot, key, field))
    }
}

impl Half {
    fn is_full(&self) -> bool {
        self.entries.len() >= VALUES_MIN || self.copied.len() + self.long_bytes >= BYTES_MIN
    }

    fn push(&mut self, key: &RecordKey, field: &FieldPath, Sibling { dot, hlc, value }: &Sibling) {
        let long = (value.len() > COPIED_BYTES_MAX).then_some(self.long.len() as u32);
        if long.is_some() {
            self.long_bytes += value.len();
            self.long.push(value.clone());
        }
        // A half is full long before 4 GiB.
        let start = self.copied.len() as u32;
        let mut copy = |part: &[u8]| {
            self.copied.extend_from_slice(part);
            self.copied.len() as u32
        };
        let short = if long.is_some() { &[] } else { &value[..] };
        let offsets = [start, copy(key.as_bytes()), copy(field.as_str().as_bytes()), copy(short)];
        let before = self.chains[chain_of(*dot)].replace(self.entries.len() as u8);
        self.entries.push(Entry { dot: *dot, hlc: *hlc, before, offsets, long });
    }

    fn find(&self, dot: Dot, key: &RecordKey, field: &FieldPath) -> Option<SiblingRef<'_>> {
        let entry = |at: Option<u8>| at.map(|at| &self.entries[usize::from(at)]);
        let chain = successors(entry(self.chains[chain_of(dot)]), |last| entry(last.before));
        // One write set may have had values in several records.
        chain.filter(|entry| entry.dot == dot).find_map(|Entry { hlc, offsets, long, .. }| {
            let part = |at: usize| &self.copied[offsets[at] as usize..offsets[at + 1] as usize];
            let value = long.map_or(part(2), |at| &self.long[at as usize]);
            let is_it = part(0) == key.as_bytes() && part(1) == field.as_str().as_bytes();
            is_it.then_some(SiblingRef { dot, hlc: *hlc, value })
        })
    }

    fn clear(&mut self) {
        self.chains.fill(None);
        self.entries.clear();
        self.copied.clear();
        self.long.clear();
        self.long_bytes = 0;
    }
}

/// Consecutive dots get different chains, and epochs are random.
fn chain_of(dot: Dot) -> usize {
    dot.seq.wrapping_add(dot.origin.epoch.into()) as usize % CHAINS
}

#[cfg(test)]
mod tests {
    use polyarch_crdt::Origin;

    use super::*;
    use crate::model::keyspace::KeyspaceId;

    fn key(key: &str) -> RecordKey {
        RecordKey::new(KeyspaceId::SYSTEM, key.as_bytes())
    }

    fn value(seq: usize, len: usize) -> Sibling {
        let (dot, hlc) = (Dot::new(Origin::new(1, 1), seq as u64), Hlc::new(seq as u64, 0));
        Sibling { dot, hlc, value: vec![seq as u8; len].into() }
    }

    #[test]
    fn the_last_values_are_cached_and_no_more_than_twice_as_many() {
        for (len, kept) in [(0, VALUES_MIN), (100, VALUES_MIN), (COPIED_BYTES_MAX + 1, VALUES_MIN), (BYTES_MIN / 4, 4)]
        {
            let (mut replaced, key, field) = (RecentValues::default(), key("k"), FieldPath::opaque());
            for seq in 1..5 * kept {
                replaced.remember(&key, &field, &value(seq, len));
                let oldest = value(seq.saturating_sub(kept).max(1), len);
                assert_eq!(replaced.find(oldest.dot, &key, &field), Some((&oldest).into()));
                assert_eq!(replaced.find(value(seq.saturating_sub(2 * kept), 0).dot, &key, &field), None);
            }
        }
    }

    #[test]
    fn the_cache_is_off_only_during_many_changes_without_a_conflict() {
        let (mut replaced, mut now_us) = (RecentValues::default(), 0);
        let mut wanted_of_last = |per_s: u64, conflict_every: u64| {
            let wanted = (1..=3 * per_s).map(|number| {
                now_us += 1_000_000 / per_s;
                replaced.count(Hlc::new(now_us / 1_000, 0), 1, number.is_multiple_of(conflict_every));
                !replaced.is_off
            });
            wanted.collect::<Vec<_>>()[2 * per_s as usize..].iter().filter(|is_wanted| **is_wanted).count()
        };
        assert_eq!(wanted_of_last(4_000, u64::MAX), 4_000);
        assert_eq!(wanted_of_last(5_000, u64::MAX), 0);
        assert_eq!(wanted_of_last(50_000, 4_000), 50_000);
        assert_eq!(wanted_of_last(50_000, u64::MAX), 0);
        assert_eq!(wanted_of_last(10, u64::MAX), 10);
    }

    #[test]
    fn many_new_keys_do_not_turn_the_cache_off() {
        let (mut replaced, key, field) = (RecentValues::default(), key("k"), FieldPath::opaque());
        (0..3 * CONFLICT_FREE_VALUES).for_each(|_| replaced.count(Hlc::new(5_000, 0), 0, false));
        replaced.remember(&key, &field, &value(1, 9));
        assert!(replaced.find(value(1, 9).dot, &key, &field).is_some());
    }

    #[test]
    fn values_of_one_chain_are_distinguished_by_their_dots() {
        let (mut replaced, key, field) = (RecentValues::default(), key("k"), FieldPath::opaque());
        let values = [1, 1 + CHAINS, 1 + 2 * CHAINS].map(|seq| value(seq, seq));
        values[..2].iter().for_each(|value| replaced.remember(&key, &field, value));
        let found = values.each_ref().map(|value| replaced.find(value.dot, &key, &field));
        assert_eq!(found, [Some((&values[0]).into()), Some((&values[1]).into()), None]);
    }

    #[test]
    fn values_of_one_write_set_are_distinguished_by_key_and_field() {
        let entries = [("a", "/b", 1), ("a/b", "", 2), ("a", "", 3)];
        let mut replaced = RecentValues::default();
        entries.iter().for_each(|(of, field, len)| replaced.remember(&key(of), &(*field).into(), &value(1, *len)));
        let found = |of, field: &str| replaced.find(value(1, 0).dot, &key(of), &field.into()).map(Sibling::from);
        entries.iter().for_each(|(of, field, len)| assert_eq!(found(of, field), Some(value(1, *len))));
        assert_eq!(found("b", ""), None);
    }
}
