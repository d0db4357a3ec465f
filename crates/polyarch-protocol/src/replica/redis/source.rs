//! The staged records as the source of a Redis transaction.

use polyarch_crdt::Record;
use polyarch_redis::{Source, SourcePage};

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

/// What one request has read so far.
#[derive(Debug, Default)]
pub(super) struct Usage {
    /// Whether [`RECORDS_MAX`] applies. A single write must succeed on a collection of any size.
    pub(super) limits_reads: bool,
    records: usize,
    reply_bytes: ReplyBytes,
}

pub(super) struct Staged<'a, S> {
    storage: &'a mut S,
    /// `None` for a database that does not exist yet.
    keyspace: Option<KeyspaceId>,
    usage: &'a mut Usage,
}

impl<'a, S> Staged<'a, S> {
    pub(super) fn new(storage: &'a mut S, keyspace: Option<KeyspaceId>, usage: &'a mut Usage) -> Self {
        Self { storage, keyspace, usage }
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
}

fn unreadable(error: StorageError) -> Refusal {
    Refusal::Unreadable(error.into_reason())
}
