//! The published records as the source of Redis reads.

use std::sync::Arc;

use polyarch_crdt::Record;
use polyarch_model::api::Refusal;
use polyarch_model::api::redis::ReplyBytes;
use polyarch_model::model::keyspace::{KeyspaceId, RecordKey};
use polyarch_redis::{Source, SourcePage};
use polyarch_store::state::{ScanBudget, ScanRange};

use crate::view::View;

/// The most single records that a request reads on a network thread.
const NONBLOCKING_RECORDS_MAX: usize = 128;
/// The same for the bytes that it returns, which allow one value of any size.
const NONBLOCKING_BYTES_MAX: usize = 17 << 20;
/// The most records of a request that builds an index of its own, which no memory limit covers.
const INDEXED_RECORDS_MAX: usize = 1_000_000;
const PAGE_BYTES: usize = 1 << 20;

/// Why a read of the published records ended.
pub(crate) enum ReadError {
    /// It needs a blocking thread.
    WouldBlock,
    /// The driver can run it faster, because it has the indexes.
    NeedsIndex,
    Refused(Refusal),
}

impl ReadError {
    /// The error of a read that may block.
    pub(crate) fn of_blocking_read(self) -> Refusal {
        match self {
            Self::WouldBlock | Self::NeedsIndex => unreachable!("the read may block and scan"),
            Self::Refused(refusal) => refusal,
        }
    }
}

impl From<Refusal> for ReadError {
    fn from(refusal: Refusal) -> Self {
        Self::Refused(refusal)
    }
}

/// What one request has read so far.
#[derive(Debug, Default)]
pub(crate) struct Usage {
    /// A scan counts as at least one.
    pub(crate) records: usize,
    /// Whether the read is passed to the driver if it would profit from an index.
    pub(crate) prefers_index: bool,
    is_nonblocking: bool,
    returned_bytes: usize,
    pub(crate) reply_bytes: ReplyBytes,
}

impl Usage {
    pub(crate) fn without_blocking() -> Self {
        Self { is_nonblocking: true, ..Self::default() }
    }

    fn start_read(&mut self, is_scan: bool) -> Result<(), ReadError> {
        self.records += 1;
        let would_block = is_scan || self.records > NONBLOCKING_RECORDS_MAX;
        if self.is_nonblocking && would_block { Err(ReadError::WouldBlock) } else { Ok(()) }
    }
}

pub(crate) struct PublishedRecords<'a> {
    view: &'a View,
    /// `None` for a database that does not exist yet.
    keyspace: Option<KeyspaceId>,
    usage: &'a mut Usage,
}

impl<'a> PublishedRecords<'a> {
    pub(crate) fn new(view: &'a View, keyspace: Option<KeyspaceId>, usage: &'a mut Usage) -> Self {
        Self { view, keyspace, usage }
    }
}

impl Source for PublishedRecords<'_> {
    type Error = ReadError;

    fn get(&mut self, key: &[u8]) -> Result<Record, ReadError> {
        self.usage.start_read(false)?;
        let Some(keyspace) = self.keyspace else { return Ok(Record::default()) };
        let record = self.view.records.get(&RecordKey::new(keyspace, key));
        Ok(record.map(Arc::unwrap_or_clone).map_err(Refusal::from)?)
    }

    fn scan(&mut self, prefix: &[u8], after: Option<&[u8]>, limit: usize) -> Result<SourcePage, ReadError> {
        self.usage.start_read(true)?;
        let Some(keyspace) = self.keyspace else { return Ok(SourcePage::default()) };
        let page = self
            .view
            .records
            .scan(&ScanRange::prefix_after(keyspace, prefix, after), ScanBudget::new(limit, PAGE_BYTES));
        let page = page.map_err(Refusal::from)?;
        self.usage.records += page.records.len();
        Ok(page.into())
    }

    fn reserve(&mut self, bytes: usize) -> Result<(), ReadError> {
        self.usage.returned_bytes += bytes;
        if self.usage.is_nonblocking && self.usage.returned_bytes > NONBLOCKING_BYTES_MAX {
            return Err(ReadError::WouldBlock);
        }
        Ok(self.usage.reply_bytes.add(bytes)?)
    }

    fn scan_for_index(
        &mut self,
        prefix: &[u8],
        after: Option<&[u8]>,
        limit: usize,
        _: bool,
    ) -> Result<SourcePage, ReadError> {
        if self.usage.records > INDEXED_RECORDS_MAX {
            return Err(Refusal::TransactionTooLarge { records_max: INDEXED_RECORDS_MAX as u64 }.into());
        }
        self.scan(prefix, after, limit)
    }

    fn prefer_index(&mut self) -> Result<(), ReadError> {
        if self.usage.prefers_index { Err(ReadError::NeedsIndex) } else { Ok(()) }
    }
}
