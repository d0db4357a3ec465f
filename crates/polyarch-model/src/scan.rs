//! The size limit of a scan, and the page that it returns.

use std::borrow::Borrow;

use polyarch_crdt::Record;

use crate::model::keyspace::RecordKey;

/// How many records and bytes one page of a scan may hold.
///
/// A page ends with the record that reaches either limit. It therefore exceeds the byte limit by less than one record,
/// and a record larger than the limit is still returned.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ScanBudget {
    records: usize,
    bytes: usize,
}

impl ScanBudget {
    /// 1,024 records or 1 MiB: the page size for reading through a range of any length.
    pub const PAGE: Self = Self::new(1_024, 1 << 20);
    /// No limit, for ranges that are known to be small.
    pub const UNLIMITED: Self = Self::new(usize::MAX, usize::MAX);

    /// A budget of `records` records and `bytes` bytes, counted as key length plus [`Record::encoded_bytes`].
    pub const fn new(records: usize, bytes: usize) -> Self {
        // With no bytes a scan would never advance.
        Self { records, bytes: if bytes == 0 { 1 } else { bytes } }
    }

    /// A budget without a byte limit, for callers that need exactly the first `records` records.
    pub const fn records(records: usize) -> Self {
        Self::new(records, usize::MAX)
    }

    /// This budget, increased by `records` records.
    #[must_use]
    pub const fn plus_records(self, records: usize) -> Self {
        Self { records: self.records.saturating_add(records), ..self }
    }

    /// Whether `records` records with `bytes` bytes in total use up the budget.
    pub const fn is_reached(self, records: usize, bytes: usize) -> bool {
        records >= self.records || bytes >= self.bytes
    }

    /// Whether nothing is left.
    pub const fn is_spent(self) -> bool {
        self.is_reached(0, 0)
    }

    /// Subtracts one record of `bytes` bytes.
    pub const fn spend(&mut self, bytes: usize) {
        self.records = self.records.saturating_sub(1);
        self.bytes = self.bytes.saturating_sub(bytes);
    }
}

/// The first records of a range, up to a [`ScanBudget`]. `R` is a [`Record`] or a pointer to one.
///
/// The number of records does not show whether the range has ended: use [`ScanPage::is_full`].
#[derive(Debug, Clone)]
pub struct ScanPage<R> {
    /// The records, in key order.
    pub records: Vec<(RecordKey, R)>,
    remaining: ScanBudget,
}

impl<R: Borrow<Record>> ScanPage<R> {
    /// An empty page.
    pub fn new(budget: ScanBudget) -> Self {
        Self { records: Vec::new(), remaining: budget }
    }

    /// A page of the first of `records`.
    pub fn of(records: impl IntoIterator<Item = (RecordKey, R)>, budget: ScanBudget) -> Self {
        let mut page = Self::new(budget);
        page.fill(records);
        page
    }

    /// Whether the page ended at its budget, so that more records may follow the last one. Otherwise the range has ended.
    pub fn is_full(&self) -> bool {
        self.remaining.is_spent()
    }

    /// The unused part of the budget.
    pub fn remaining(&self) -> ScanBudget {
        self.remaining
    }

    /// Appends a record to a page that is not full.
    pub fn push(&mut self, key: RecordKey, record: R) {
        self.remaining.spend(key.as_bytes().len() + record.borrow().encoded_bytes());
        self.records.push((key, record));
    }

    /// Appends records until the page is full. Reads no record that it does not append.
    pub fn fill(&mut self, records: impl IntoIterator<Item = (RecordKey, R)>) {
        let mut records = records.into_iter();
        while !self.is_full()
            && let Some((key, record)) = records.next()
        {
            self.push(key, record);
        }
    }

    /// Ends the page early, because one of its sources stopped before the end of the range.
    pub fn mark_full(&mut self) {
        self.remaining = ScanBudget::records(0);
    }
}
