//! The staged records as the source of a Redis transaction.

use polyarch_crdt::Record;
use polyarch_redis::{Indexes, Source, SourcePage};

use super::IndexCache;
use crate::api::Refusal;
use crate::api::redis::ReplyBytes;
use crate::model::keyspace::{KeyspaceId, RecordKey};
use crate::scan::ScanBudget;
use crate::storage::{Storage, StorageError};

/// The most records that a transaction reads. All other writes wait meanwhile.
const RECORDS_MAX: usize = 200_000;
/// A record counts once more for each of these that it has.
const RECORD_BYTES: usize = 4 << 10;
const PAGE_BYTES: usize = 1 << 20;
/// A request can always add this many records to indexes, so small collections never wait for a large one.
const PROMPT_INDEX_RECORDS: usize = 512;

/// What one request has read so far.
#[derive(Debug, Default)]
pub(super) struct Usage {
    /// Whether [`RECORDS_MAX`] applies. A single write must succeed on a collection of any size.
    pub(super) limits_reads: bool,
    /// Whether the request can run again later, when more of an index can be built.
    pub(super) can_postpone: bool,
    /// Whether the source has failed for that reason.
    pub(super) is_postponed: bool,
    records: usize,
    indexed_records: usize,
    reply_bytes: ReplyBytes,
}

pub(super) struct Staged<'a, S> {
    storage: &'a mut S,
    /// `None` for a database that does not exist yet.
    keyspace: Option<KeyspaceId>,
    usage: &'a mut Usage,
    indexes: Option<&'a mut IndexCache>,
}

impl<'a, S> Staged<'a, S> {
    pub(super) fn new(storage: &'a mut S, keyspace: Option<KeyspaceId>, usage: &'a mut Usage) -> Self {
        Self { storage, keyspace, usage, indexes: None }
    }

    /// After a transaction that writes, the caller must [refresh](IndexCache::refresh) the indexes.
    pub(super) fn with_indexes(self, indexes: &'a mut IndexCache) -> Self {
        Self { indexes: Some(indexes), ..self }
    }

    fn count(&mut self, bytes: impl FnOnce() -> usize) -> Result<(), Refusal> {
        if !self.usage.limits_reads {
            return Ok(());
        }
        self.usage.records += 1 + bytes() / RECORD_BYTES;
        match self.usage.records > RECORDS_MAX {
            true => Err(Refusal::TransactionTooLarge { records_max: RECORDS_MAX as u64 }),
            false => Ok(()),
        }
    }
}

impl<S: Storage> Source for Staged<'_, S> {
    type Error = Refusal;

    fn get(&mut self, key: &[u8]) -> Result<Record, Refusal> {
        let record = match self.keyspace {
            Some(keyspace) => self.storage.record(&RecordKey::new(keyspace, key)).map_err(unreadable)?,
            None => Record::default(),
        };
        self.count(|| key.len() + record.encoded_bytes()).map(|()| record)
    }

    fn scan(&mut self, prefix: &[u8], after: Option<&[u8]>, limit: usize) -> Result<SourcePage, Refusal> {
        let Some(keyspace) = self.keyspace else { return Ok(SourcePage::default()) };
        let page =
            self.storage.page(keyspace, prefix, after, ScanBudget::new(limit, PAGE_BYTES)).map_err(unreadable)?;
        page.records.iter().try_for_each(|(_, record)| self.count(|| record.encoded_bytes()))?;
        Ok(page.into())
    }

    fn reserve(&mut self, bytes: usize) -> Result<(), Refusal> {
        self.usage.reply_bytes.add(bytes)
    }

    fn count_work(&mut self, bytes: usize) -> Result<(), Refusal> {
        self.count(|| bytes)
    }

    fn indexes(&mut self) -> Option<&mut Indexes> {
        Some(self.indexes.as_mut()?.of(self.keyspace?))
    }

    fn scan_for_index(
        &mut self,
        prefix: &[u8],
        after: Option<&[u8]>,
        limit: usize,
        can_postpone: bool,
    ) -> Result<SourcePage, Refusal> {
        let (Some(keyspace), Some(indexes)) = (self.keyspace, &mut self.indexes) else {
            return self.scan(prefix, after, limit);
        };
        let is_paced = can_postpone && self.usage.can_postpone && self.usage.indexed_records >= PROMPT_INDEX_RECORDS;
        if is_paced && !indexes.can_build() {
            self.usage.is_postponed = true;
            return Err(Refusal::Busy);
        }
        let page =
            self.storage.page(keyspace, prefix, after, ScanBudget::new(limit, PAGE_BYTES)).map_err(unreadable)?;
        let records = page.records.iter().map(|(_, record)| 1 + record.encoded_bytes() / RECORD_BYTES).sum();
        self.usage.indexed_records += records;
        if is_paced {
            indexes.count_built(records);
        }
        Ok(page.into())
    }
}

fn unreadable(error: StorageError) -> Refusal {
    Refusal::Unreadable(error.into_reason())
}
