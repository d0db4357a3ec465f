//! Indexes: the elements of collections in memory, without their values.
//!
//! Records cannot answer a length or a rank cheaply, and a scan passes over deleted records. An index is a by-product of
//! the first scan of a collection, and later commands read exact keys. It is never stored, sent or digested.
//!
//! A transaction changes an index as it runs, and marks each record that it has changed as *stale*. So does a committed
//! write set. [`Indexes::refresh`] reads those records again, which also undoes a discarded transaction. After a
//! committed one, [`Indexes::confirm`] saves the reads.
//!
//! Records are also read again after a certified transaction, and for a collection with a horizon. An index is valid
//! for one horizon, and is built again for another.
//!
//! # Construction
//!
//! An index covers the elements up to the last one that was read. The first scan reads at least 128. Beyond 512
//! records, all requests share 32,768 records per tick. A request that needs more is discarded and runs again, and the
//! index keeps its progress. Those repeats end once the request has read 65,536 records, or has run eight times in a
//! certified database.
//!
//! # Reads
//!
//! A read of the published state moves to the driver if it needs a length, a rank or the type of a collection, or if it
//! passes over many deleted counters. The read moves back if it exceeds the driver's limit.

mod collection;
mod key;
mod order;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use bytes::Bytes;
use polyarch_crdt::Record;

use crate::records::draft::Draft;
use crate::records::horizon::Horizon;
use crate::{CollectionType, Source};
pub(crate) use collection::{By, Coverage, Index};
pub(crate) use key::{Key, fingerprint};
pub(crate) use order::Order;

/// An index that was used within this many ticks is not evicted.
const IN_USE_TICKS: u64 = 10;
/// The same for the few largest indexes, which take seconds to build again.
const LARGE_IN_USE_TICKS: u64 = 6_000;
const LARGE_KEPT_MAX: usize = 4;

/// The indexes of one keyspace.
#[derive(Debug, Clone)]
pub struct Indexes {
    /// By the common prefix of the record keys of the elements.
    by_prefix: BTreeMap<Bytes, Index>,
    stale: BTreeSet<Bytes>,
    /// Whether an index can differ from a stale record even if the transaction is committed.
    needs_reads: bool,
    bytes: usize,
    index_bytes_max: usize,
    tick: u64,
}

impl Default for Indexes {
    fn default() -> Self {
        Self::new(usize::MAX)
    }
}

impl Indexes {
    /// An empty cache. An index can exceed `index_bytes_max` only if commands need its ranks.
    pub fn new(index_bytes_max: usize) -> Self {
        Self {
            by_prefix: BTreeMap::new(),
            stale: BTreeSet::new(),
            needs_reads: false,
            bytes: 0,
            index_bytes_max,
            tick: 0,
        }
    }

    /// An estimate of the memory in use.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Marks a record as stale, if an index covers it.
    pub fn note_change(&mut self, record_key: &Bytes) {
        if index_of(&mut self.by_prefix, record_key).is_some() {
            self.stale.insert(record_key.clone());
            self.needs_reads = true;
        }
    }

    /// Replaces [`Indexes::note_change`] for a write set that has all changes of one complete transaction, and no others.
    /// The transaction must have run on these indexes. [`Indexes::refresh`] must still follow.
    pub fn confirm(&mut self) {
        if !self.needs_reads && !self.stale.is_empty() {
            self.stale.clear();
        }
    }

    /// Reads the stale records again. Call it after each transaction and each write set. If `read` returns `None`, all
    /// indexes are dropped.
    pub fn refresh(&mut self, mut read: impl FnMut(&[u8]) -> Option<Record>) {
        while let Some(record_key) = self.stale.pop_first() {
            match read(&record_key) {
                Some(record) => _ = self.set_stored(&record_key, &Draft::read_only(record)),
                None => *self = Self::new(self.index_bytes_max),
            }
        }
        self.needs_reads = false;
    }

    /// Advances the time, and evicts the least recently used indexes down to `bytes_max`. Those in use stay.
    pub fn tick(&mut self, bytes_max: usize) {
        self.tick += 1;
        if self.bytes <= bytes_max || !self.tick.is_multiple_of(IN_USE_TICKS) {
            return;
        }
        let idle = self.by_prefix.iter().filter(|(_, index)| index.used_tick + IN_USE_TICKS < self.tick);
        let mut idle: Vec<(u64, Bytes)> = idle.map(|(prefix, index)| (index.used_tick, prefix.clone())).collect();
        idle.sort_by_key(|(used_tick, _)| Reverse(*used_tick));
        let mut kept = Vec::new();
        idle.retain(|(used_tick, prefix)| {
            let index = &self.by_prefix[prefix];
            let is_large = index.is_ranked && index.bytes > self.index_bytes_max / LARGE_KEPT_MAX;
            let is_kept = is_large && kept.len() < LARGE_KEPT_MAX && used_tick + LARGE_IN_USE_TICKS >= self.tick;
            kept.extend(is_kept.then_some(index.bytes));
            !is_kept
        });
        // They must not displace all others.
        let bytes_max = bytes_max.saturating_add(kept.iter().sum());
        for (_, prefix) in idle.into_iter().rev() {
            if self.bytes <= bytes_max {
                return;
            }
            self.remove(&prefix);
        }
    }

    /// Checks what must hold between transactions.
    ///
    /// # Errors
    /// The rule that is broken.
    pub fn validate(&self) -> Result<(), &'static str> {
        if self.stale.is_empty() { Ok(()) } else { Err("an index was not refreshed") }
    }

    /// Whether each index equals a scan of the records. This reads all indexed collections.
    ///
    /// # Errors
    /// If the source fails.
    pub fn agree_with<S: Source>(&self, mut source: S) -> Result<bool, S::Error> {
        for (prefix, index) in &self.by_prefix {
            let mut scanned = Index::new(index.of, index.horizon.clone(), index.coverage.clone());
            let mut after = None;
            loop {
                let page = source.scan(prefix, after.as_deref(), usize::from(u16::MAX))?;
                for (record_key, record) in page.records {
                    scanned.set(&record_key[prefix.len()..], &Draft::read_only(record));
                    after = Some(record_key);
                }
                if !page.has_more {
                    break;
                }
            }
            let differs = |by| scanned.order(by) != index.order(by);
            if differs(By::Element) || differs(By::SortKey) || (scanned.has_hidden && !index.has_hidden) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Creates a collection's index if necessary, and marks it as used. Returns whether it replaced one that had another
    /// horizon.
    pub(crate) fn open(&mut self, prefix: &Bytes, of: CollectionType, horizon: Option<&Horizon>) -> bool {
        let mut coverage = Coverage::Nothing;
        if let Some(index) = self.by_prefix.get_mut(prefix) {
            if index.order(By::Element).len() == 0 && !index.has_hidden {
                index.horizon = horizon.cloned();
            }
            if index.bytes > self.index_bytes_max && !index.is_ranked && index.order(By::Element).len() > 0 {
                coverage = Coverage::Abandoned;
            } else if index.horizon.as_ref() == horizon {
                index.used_tick = self.tick;
                return false;
            }
        }
        let is_replaced = self.remove(prefix).is_some_and(|old| old.horizon.as_ref() != horizon);
        let mut index = Index::new(of, horizon.cloned(), coverage);
        index.used_tick = self.tick;
        self.bytes += index.bytes;
        self.by_prefix.insert(prefix.clone(), index);
        is_replaced
    }

    /// Opens an index only if it already has the ranks of all elements under this horizon, and returns whether it has.
    pub(crate) fn open_if_ranked(&mut self, prefix: &[u8], horizon: Option<&Horizon>) -> bool {
        let Some(index) = self.by_prefix.get_mut(prefix) else { return false };
        index.used_tick = self.tick;
        index.is_ranked && index.coverage == Coverage::All && index.horizon.as_ref() == horizon
    }

    /// An index that this transaction has opened.
    pub(crate) fn opened(&mut self, prefix: &[u8]) -> &mut Index {
        self.by_prefix.get_mut(prefix).expect("indexes are evicted only between transactions")
    }

    /// Applies a stored record. Returns the index of its collection, if there is one.
    pub(crate) fn set_stored(&mut self, record_key: &[u8], draft: &Draft) -> Option<&Index> {
        let (prefix_len, index) = index_of(&mut self.by_prefix, record_key)?;
        self.bytes -= index.bytes;
        index.set(&record_key[prefix_len..], draft);
        self.bytes += index.bytes;
        Some(index)
    }

    /// Applies a record that a transaction has changed.
    pub(crate) fn set_uncommitted(&mut self, record_key: &Bytes, draft: &Draft) {
        let Some(index) = self.set_stored(record_key, draft) else { return };
        // A horizon can hide a value once that has its timestamp.
        let is_final = index.horizon.is_none() && draft.has_final_value();
        self.needs_reads |= !is_final;
        self.stale.insert(record_key.clone());
    }

    fn remove(&mut self, prefix: &[u8]) -> Option<Index> {
        let index = self.by_prefix.remove(prefix)?;
        self.bytes -= index.bytes;
        Some(index)
    }
}

/// The index of a record, with the length of its prefix. No prefix extends another, so only the nearest can match.
fn index_of<'a>(by_prefix: &'a mut BTreeMap<Bytes, Index>, record_key: &[u8]) -> Option<(usize, &'a mut Index)> {
    let mut earlier = by_prefix.range_mut::<[u8], _>((Bound::Unbounded, Bound::Included(record_key)));
    let (prefix, index) = earlier.next_back()?;
    record_key.starts_with(prefix).then_some((prefix.len(), index))
}
