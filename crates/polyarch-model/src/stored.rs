//! Records as they are stored, for readers that decode only what they need.

use std::borrow::Borrow;
use std::sync::Arc;

use bytes::Bytes;
use polyarch_crdt::Record;

use crate::model::keyspace::RecordKey;
use crate::scan::{ScanBudget, ScanPage};

/// A record in the form in which it was found.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub enum StoredRecord {
    /// The in-memory form.
    Decoded(Arc<Record>),
    /// [`StoredRecord::VERSION`], and then the record in postcard.
    Encoded(Box<[u8]>),
    /// The same bytes in the store's own memory. They can keep a much larger block allocated.
    Shared(Bytes),
}

impl StoredRecord {
    /// The first byte of an encoded record.
    pub const VERSION: u8 = 1;

    /// The record with its version, if it was found encoded.
    #[inline]
    pub fn encoded(&self) -> Option<&[u8]> {
        match self {
            Self::Encoded(bytes) => Some(bytes),
            Self::Shared(bytes) => Some(bytes),
            Self::Decoded(_) => None,
        }
    }

    /// The record in postcard, if it was found so.
    #[inline]
    pub fn postcard(&self) -> Option<&[u8]> {
        self.encoded()?.strip_prefix(&[Self::VERSION])
    }

    /// Replaces shared bytes with a copy, for a reader that keeps the record while it waits.
    pub fn detach(&mut self) {
        if let Self::Shared(bytes) = self {
            *self = Self::Encoded(bytes[..].into());
        }
    }

    /// Whether the record is absent.
    pub fn is_empty(&self) -> bool {
        matches!(self, Self::Decoded(record) if record.is_empty())
    }

    #[inline]
    fn encoded_bytes(&self) -> usize {
        match self {
            Self::Encoded(bytes) => bytes.len(),
            Self::Shared(bytes) => bytes.len(),
            Self::Decoded(record) => record.encoded_bytes(),
        }
    }
}

/// Like a [`ScanPage`], with records that need not be decoded.
#[derive(Debug)]
#[non_exhaustive]
pub struct StoredPage {
    /// The records, in key order.
    pub records: Vec<(RecordKey, StoredRecord)>,
    remaining: ScanBudget,
}

impl StoredPage {
    /// An empty page.
    pub fn new(budget: ScanBudget) -> Self {
        Self { records: Vec::new(), remaining: budget }
    }

    /// Whether more records may follow the last one.
    pub fn is_full(&self) -> bool {
        self.remaining.is_spent()
    }

    /// Appends a record to a page that is not full, unless the record is empty.
    #[inline]
    pub fn push(&mut self, key: RecordKey, record: StoredRecord) {
        if !record.is_empty() {
            self.remaining.spend(key.as_bytes().len() + record.encoded_bytes());
            self.records.push((key, record));
        }
    }

    /// The key after which its source has not been read.
    pub fn end(&self) -> Option<&RecordKey> {
        self.records.last().filter(|_| self.is_full()).map(|(key, _)| key)
    }

    /// Ends the page, although more records may follow.
    pub fn mark_full(&mut self) {
        self.remaining = ScanBudget::records(0);
    }
}

impl<R: Borrow<Record> + Into<Arc<Record>>> From<ScanPage<R>> for StoredPage {
    fn from(page: ScanPage<R>) -> Self {
        let remaining = page.remaining();
        let records = page.records.into_iter().map(|(key, record)| (key, StoredRecord::Decoded(record.into())));
        Self { records: records.collect(), remaining }
    }
}
