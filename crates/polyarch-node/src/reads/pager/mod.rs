//! The reads for one page of a scan, in either order. They skip and extend [gaps](crate::view::gaps).
//!
//! A page without absent records takes one read. Any other takes growing reads until it is full. If a write changes the part
//! that was read before, the page ends there, so a forward page still shows each write set completely or not at all.

#[cfg(test)]
mod tests;

use std::ops::{Bound, Range};

use polyarch_model::api::Refusal;
use polyarch_model::api::response_size::PAGE_BYTES;
use polyarch_model::model::keyspace::RecordKey;
use polyarch_store::state::{ScanBudget, ScanRange, StateError, StoredPage, StoredRecord};

use crate::view::gaps::{Cut, Probe, PublishedKey, Side};

/// The most reads for one page.
const READS_MAX: usize = 128;
/// The records of the read after a gap, which the next gap may follow closely.
const READ_RECORDS_MIN: usize = 8;
const READ_RECORDS_MAX: usize = 1_024;
/// The consecutive absent records that are worth a new gap.
const GAP_RECORDS_MIN: usize = 32;

/// The keys that a scan has yet to read.
#[derive(Clone)]
pub(crate) enum Remaining {
    Forward(ScanRange),
    /// A whole prefix, below a key if there is one.
    Reverse(ScanRange, Option<RecordKey>),
}

impl Remaining {
    pub(super) fn range(&self) -> &ScanRange {
        let (Self::Forward(range) | Self::Reverse(range, _)) = self;
        range
    }

    /// Whether it contains a key of its prefix.
    fn contains(&self, key: &RecordKey) -> bool {
        match self {
            Self::Forward(range) => match range.start() {
                Bound::Included(start) => key >= start,
                Bound::Excluded(start) => key > start,
                Bound::Unbounded => true,
            },
            Self::Reverse(_, before) => before.as_ref().is_none_or(|before| key < before),
        }
    }

    /// The part that the scan reaches after a position.
    fn beyond(&self, Cut { key, side }: Cut) -> Self {
        let range = self.range().clone();
        match (self, side) {
            (Self::Forward(_), Side::Before) => Self::Forward(range.from(key)),
            (Self::Forward(_), Side::After) => Self::Forward(range.after(key)),
            (Self::Reverse(..), Side::Before) => Self::Reverse(range, Some(key)),
            (Self::Reverse(..), Side::After) => {
                let successor = RecordKey::new(key.keyspace(), &[key.key(), &[0]].concat());
                Self::Reverse(range, Some(successor))
            }
        }
    }
}

/// What a page has done with a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Visit {
    /// It has no value, and only a write can give it one.
    Absent,
    /// It is omitted, but a change of the catalog can reveal it.
    Omitted,
    Added,
    /// It does not fit, and begins the next page. A page must not do that with its first record.
    Deferred,
}

/// Consecutive absent records.
struct Run {
    span: Range<Cut>,
    records: usize,
    touches_gap: bool,
}

/// Reads one page.
pub(crate) struct Pager<'g> {
    probe: Probe<'g>,
    /// What remained when the page began.
    whole: Remaining,
    /// The most records of the page; at least 1.
    limit: usize,
    added: usize,
    /// The run that ends at the last visited record.
    run: Option<Run>,
}

impl<'g> Pager<'g> {
    /// The probe must be that of `whole`.
    pub(super) fn new(probe: Probe<'g>, whole: Remaining, limit: usize) -> Self {
        Self { probe, whole, limit, added: 0, run: None }
    }

    /// The time at which the records must be read.
    pub(crate) fn now_ms(&self) -> u64 {
        self.probe.now_ms
    }

    /// Visits records in the order of the scan. Returns the key after which the next page begins, if there may be one.
    pub(crate) fn fill(
        mut self,
        mut read: impl FnMut(&Remaining, ScanBudget) -> Result<StoredPage, StateError>,
        mut visit: impl FnMut(&RecordKey, &StoredRecord) -> Result<Visit, Refusal>,
    ) -> Result<Option<RecordKey>, Refusal> {
        let mut read_records = self.limit;
        let mut batch = read(&self.whole, ScanBudget::new(read_records, PAGE_BYTES))?;
        let mut last = None;
        let mut visited = 0;
        for reads in 1.. {
            let has_more = batch.is_full();
            for (key, stored) in batch.records {
                if self.added == self.limit {
                    return Ok(last);
                }
                match visit(&key, &stored)? {
                    Visit::Absent => self.extend_run(Cut::before(&key)..Cut::after(&key)).records += 1,
                    Visit::Omitted => self.end_run(),
                    Visit::Added => {
                        self.end_run();
                        self.added += 1;
                    }
                    Visit::Deferred => return Ok(last),
                }
                visited += 1;
                last = Some(key);
            }
            let Some(key) = last.as_ref().filter(|_| has_more) else { return Ok(None) };
            if self.added == self.limit || self.added == visited || reads == READS_MAX {
                break;
            }

            read_records = (2 * read_records).clamp(READ_RECORDS_MIN, READ_RECORDS_MAX);
            let mut position = self.position_after(key);
            if let Some(exit) = self.exit_of_gap(&position) {
                if !self.whole.range().reaches(exit.key.as_bytes()) {
                    // The probe does not cover the keys beyond the prefix, so the run must not include them.
                    self.extend_run(position.clone()..position).touches_gap = true;
                    return Ok(last.filter(|_| self.has_changed(|_| true)));
                }
                let skipped = position.clone().min(exit.clone())..position.max(exit.clone());
                self.extend_run(skipped).touches_gap = true;
                position = exit;
                read_records = READ_RECORDS_MIN;
            }
            self.record_run();
            let remaining = self.whole.beyond(position);
            batch = read(&remaining, ScanBudget::new(read_records, PAGE_BYTES))?;
            if self.has_changed(|key| !remaining.contains(key)) {
                break;
            }
        }
        Ok(last)
    }

    /// The position of the scan once it has visited a key.
    fn position_after(&self, key: &RecordKey) -> Cut {
        match self.whole {
            Remaining::Forward(_) => Cut::after(key),
            Remaining::Reverse(..) => Cut::before(key),
        }
    }

    /// Where the scan leaves the gap that it is in.
    fn exit_of_gap(&self, position: &Cut) -> Option<Cut> {
        match self.whole {
            Remaining::Forward(_) => self.probe.end_of_gap(position),
            Remaining::Reverse(..) => self.probe.start_of_gap(position),
        }
    }

    /// Whether a write may have changed what the page has of the keys that it has passed.
    fn has_changed(&self, is_passed: impl Fn(&RecordKey) -> bool) -> bool {
        self.probe.may_have_missed(|PublishedKey { key, is_absent }| {
            (!is_absent || self.added > 0) && self.whole.contains(key) && is_passed(key)
        })
    }

    fn extend_run(&mut self, span: Range<Cut>) -> &mut Run {
        let run = match self.run.take() {
            Some(run) => Run { span: run.span.start.min(span.start)..run.span.end.max(span.end), ..run },
            None => Run { span, records: 0, touches_gap: false },
        };
        self.run.insert(run)
    }

    fn record_run(&self) {
        if let Some(run) = self.run.as_ref().filter(|run| run.touches_gap || run.records >= GAP_RECORDS_MIN) {
            self.probe.record(&run.span);
        }
    }

    #[inline]
    fn end_run(&mut self) {
        self.record_run();
        self.run = None;
    }
}

impl Drop for Pager<'_> {
    /// Keeps the last run, however the page has ended.
    fn drop(&mut self) {
        self.record_run();
    }
}
