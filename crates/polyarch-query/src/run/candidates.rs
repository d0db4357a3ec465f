//! The records that a query examines, in the order of their keys: those that an index proposes, or else all.
//!
//! A page of records shares the bytes of the state store and the memtable. Only the records that a slice leaves
//! unexamined are copied, so a waiting query keeps none of the store's memory.

use std::collections::VecDeque;
use std::ops::Bound;

use bytes::Bytes;
use polyarch_model::api::Refusal;
use polyarch_model::api::response_size::PAGE_BYTES;
use polyarch_model::model::keyspace::RecordKey;
use polyarch_model::scan::ScanBudget;
use polyarch_model::stored::StoredRecord;

use crate::plan::Plan;
use crate::selection::Selection;
use crate::source::Source;

/// The most records that a scan reads at a time.
const SCANNED_MAX: usize = 256;
/// The most keys that are taken from an index at a time.
const PROPOSED_MAX: usize = 16_384;

/// A key, and its record if a scan has read that.
pub(crate) type Candidate = (Bytes, Option<StoredRecord>);

/// One pass over the candidates.
pub(crate) struct Candidates {
    /// For [`Plan::keys`].
    window: Option<Vec<u8>>,
    is_reverse: bool,
    /// The keys that are not returned yet.
    next: VecDeque<Candidate>,
    /// The last key that was added to them.
    after: Option<Bytes>,
    has_more: bool,
    /// How many are added the next time.
    batch: usize,
    /// How many records were read by scans.
    scanned: usize,
}

impl Candidates {
    /// `expected`: how many the caller will probably need.
    pub(crate) fn new(window: Option<Vec<u8>>, after: Option<Bytes>, is_reverse: bool, expected: usize) -> Self {
        Self {
            window,
            is_reverse,
            next: VecDeque::new(),
            after,
            has_more: true,
            batch: expected.clamp(1, PROPOSED_MAX),
            scanned: 0,
        }
    }

    /// Whether all are known to have been returned.
    pub(crate) fn is_exhausted(&self) -> bool {
        self.next.is_empty() && !self.has_more
    }

    /// How many records were scanned, if all of them were returned.
    pub(crate) fn scanned(&self) -> Option<usize> {
        self.next.is_empty().then_some(self.scanned)
    }

    /// Releases the store's memory before a pause.
    pub(crate) fn detach(&mut self) {
        self.next.iter_mut().map_while(|(_, record)| record.as_mut()).for_each(StoredRecord::detach);
    }

    pub(crate) fn next(
        &mut self,
        source: &dyn Source,
        selection: &Selection,
        plan: Option<&Plan>,
    ) -> Result<Option<Candidate>, Refusal> {
        if self.next.is_empty() && self.has_more {
            match plan {
                Some(plan) => {
                    let position = (self.after.as_deref(), self.is_reverse);
                    let window = selection.order.split(self.window.as_deref().unwrap_or_default());
                    let keys = plan.keys(&window, &selection.range, position, self.batch);
                    self.has_more = keys.len() == self.batch;
                    self.after = keys.last().cloned();
                    self.next.extend(keys.into_iter().map(|key| (key, None)));
                }
                None => {
                    let records = self.scan(source, selection, self.batch.min(SCANNED_MAX))?;
                    self.next.extend(records.into_iter().map(|(key, record)| (key.key_bytes(), Some(record))));
                }
            }
            self.batch = (4 * self.batch).min(PROPOSED_MAX);
        }
        Ok(self.next.pop_front())
    }

    /// Reads from the first prefix that has records left. No other key is read.
    pub(crate) fn scan(
        &mut self,
        source: &dyn Source,
        selection: &Selection,
        limit: usize,
    ) -> Result<Vec<(RecordKey, StoredRecord)>, Refusal> {
        debug_assert!(self.next.is_empty() && self.has_more);
        let range = &selection.range;
        let budget = ScanBudget::new(limit, PAGE_BYTES);
        let mut prefixes = range.prefixes.iter();
        while let Some(prefix) = if self.is_reverse { prefixes.next_back() } else { prefixes.next() } {
            let page = if self.is_reverse {
                source.scan_back(prefix, self.after.iter().chain(&range.end).min().map(|key| &key[..]), budget)?
            } else if let Some(after) = self.after.as_ref().filter(|after| **after >= range.start) {
                source.scan(prefix, Bound::Excluded(after), budget)?
            } else {
                source.scan(prefix, Bound::Included(&range.start), budget)?
            };
            let len = page.records.len();
            let is_last = !page.is_full() && prefixes.len() == 0;
            let mut records = page.records;
            debug_assert!(
                records.is_sorted_by_key(|(key, _)| !range.contains(key.key())),
                "a page leaves the range once"
            );
            records.truncate(records.partition_point(|(key, _)| range.contains(key.key())));
            if len > 0 {
                self.has_more = records.len() == len && !is_last;
                self.after = records.last().map(|(key, _)| key.key_bytes());
                self.scanned += records.len();
                return Ok(records);
            }
        }
        self.has_more = false;
        Ok(Vec::new())
    }
}
