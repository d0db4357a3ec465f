//! The storage interface of the replica and its feeds.
//!
//! A [`Storage`] has two states. *Staged* data is appended and applied but not yet synced; the coordinator computes on
//! it. *Durable* data survives a power cut; clients, peers and gossip see only that. The driver calls the sync, and the
//! replica never waits for one.

use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use polyarch_crdt::Record;
use serde::{Deserialize, Serialize};

use crate::cluster::bases::Bases;
use crate::ledger::pending::LedgerNotes;
use crate::ledger::{open_entry, open_key};
use crate::model::chain::ChainHeads;
use crate::model::keyspace::RecordKey;
use crate::scan::{ScanBudget, ScanPage};

/// A position between two frames of a node's log. Segment numbers increase and are never reused. Displayed as
/// `SEGMENT:OFFSET`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct LogPosition {
    /// The segment's number; the first is 1.
    pub segment: u64,
    /// Bytes from the segment's start.
    pub offset: u64,
}

impl fmt::Display for LogPosition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.segment, self.offset)
    }
}

/// An error of a storage operation.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum StorageError {
    /// The storage failed. Staged data may never become durable, and the node stops writing permanently.
    #[error("storage failed: {0}")]
    Failed(String),
    /// The disk is full. Nothing was changed, and previously staged data is intact.
    #[error("storage is full: {0}")]
    Full(String),
}

impl StorageError {
    /// The cause, without the effect on the storage.
    pub fn into_reason(self) -> String {
        match self {
            Self::Failed(reason) | Self::Full(reason) => reason,
        }
    }
}

/// Records that can be read and changed in place.
pub trait Records {
    /// The record, empty when there is none, to be changed in place.
    ///
    /// # Errors
    /// When it cannot be read; nothing was changed.
    fn record_mut(&mut self, key: &RecordKey) -> Result<&mut Record, StorageError>;

    /// Replaces a record without having to read it.
    ///
    /// # Errors
    /// As [`Records::record_mut`].
    fn set_record(&mut self, key: &RecordKey, record: Record) -> Result<(), StorageError> {
        *self.record_mut(key)? = record;
        Ok(())
    }

    /// Marks a record that the current write set changed, and that may have entered or left a conflict. Its
    /// [`open_entry`] is rewritten before the ledger is next read. The default rewrites it immediately.
    ///
    /// # Errors
    /// As [`Records::record_mut`].
    fn note_contested(&mut self, key: &RecordKey) -> Result<(), StorageError> {
        let entry = open_entry(key, self.record_mut(key)?);
        self.set_record(&open_key(key), entry.unwrap_or_default())
    }

    /// The pending ledger entries ([`crate::ledger::Settled`]). They belong to the staged changes, and must be published with
    /// them. The default keeps no ledger.
    fn ledger(&mut self) -> Option<&mut LedgerNotes> {
        None
    }
}

/// The purpose for which the log uses the disk's reserve. Each may use more than the previous one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReserveUse {
    /// The reserve stays free.
    Nothing,
    /// The write sets of other members, through which their deletes arrive.
    Replication,
    /// This node's deletes and administrative writes, and certified deletes.
    Deletes,
}

/// The log and the records of one node as its replica sees them, including staged data.
pub trait Storage: Records {
    /// The record as staged, empty when there is none.
    ///
    /// # Errors
    /// When it cannot be read.
    fn record(&mut self, key: &RecordKey) -> Result<Record, StorageError>;

    /// Like [`Storage::record`], without a copy if the storage can share its own.
    ///
    /// # Errors
    /// As [`Storage::record`].
    fn shared_record(&mut self, key: &RecordKey) -> Result<Arc<Record>, StorageError> {
        self.record(key).map(Arc::new)
    }

    /// Stages a write set at the end of the log and returns its end position. The write set is durable once the log is
    /// synced to that position. `before` is the state of the log before the write set.
    ///
    /// # Errors
    /// [`StorageError::Full`] if the disk is full; the append may be retried. After any other error, the log
    /// permanently rejects appends.
    fn append(&mut self, write_set: &Bytes, before: &ChainHeads) -> Result<LogPosition, StorageError>;

    /// After [`StorageError::Full`], whether there is space again for a write set of this size. `before` is the current
    /// state of the log.
    ///
    /// # Errors
    /// When the storage has failed permanently.
    fn has_room(&mut self, write_set_bytes: usize, before: &ChainHeads) -> Result<bool, StorageError>;

    /// Whether a full disk still has reserved space, which [`Storage::use_reserve`] can release.
    fn has_reserve(&self) -> bool {
        false
    }

    /// Sets how much of the reserve [`Storage::append`] and [`Storage::has_room`] may use from now on.
    fn use_reserve(&mut self, _purpose: ReserveUse) {}

    /// The end of what is staged.
    fn staged_end(&self) -> LogPosition;

    /// Staged records of one keyspace, in order of keys.
    ///
    /// # Errors
    /// When they cannot be read.
    fn keyspace_records(
        &mut self,
        keyspace: crate::model::keyspace::KeyspaceId,
    ) -> Result<Vec<(RecordKey, Record)>, StorageError> {
        self.records(keyspace, b"", usize::MAX)
    }

    /// A limited number of staged records of one keyspace whose keys begin with `prefix`, in key order.
    ///
    /// # Errors
    /// When they cannot be read.
    fn records(
        &mut self,
        keyspace: crate::model::keyspace::KeyspaceId,
        prefix: &[u8],
        limit: usize,
    ) -> Result<Vec<(RecordKey, Record)>, StorageError>;

    /// A page of the staged records with a prefix, starting after the key `after`. The default reads the whole prefix.
    ///
    /// # Errors
    /// If the records cannot be read.
    fn page(
        &mut self,
        keyspace: crate::model::keyspace::KeyspaceId,
        prefix: &[u8],
        after: Option<&[u8]>,
        budget: ScanBudget,
    ) -> Result<ScanPage<Arc<Record>>, StorageError> {
        let records = self.records(keyspace, prefix, usize::MAX)?.into_iter();
        let records = records.filter(|(key, _)| Some(key.key()) > after);
        Ok(ScanPage::of(records.map(|(key, record)| (key, Arc::new(record))), budget))
    }

    /// The greatest staged key that has a prefix and is less than `before`. Its record may have been deleted. The default
    /// reads the whole prefix.
    ///
    /// # Errors
    /// If the keys cannot be read.
    fn last_key(&mut self, prefix: &[u8], before: &RecordKey) -> Result<Option<RecordKey>, StorageError> {
        let records = self.records(before.keyspace(), prefix, usize::MAX)?;
        Ok(records.into_iter().map(|(key, _)| key).rfind(|key| key < before))
    }

    /// Passes the known bases after recovery. The storage may then express the chain heads that it keeps in memory
    /// relative to them, to save memory. The default does nothing, which suits a storage that keeps few heads.
    fn share_bases(&mut self, bases: &Bases) {
        let _ = bases;
    }
}

/// A seek point: a position from which the log can be read, and the state of the log before it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogMark {
    /// The position.
    pub position: LogPosition,
    /// The chain heads, and thereby the applied-set, of everything before the position.
    pub heads: ChainHeads,
}

/// Consecutive write sets from a log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogBatch {
    /// The bytes of each write set, in log order; empty at the durable end.
    pub write_sets: Vec<Bytes>,
    /// Where the next batch begins.
    pub next: LogPosition,
    /// If a snapshot was merged between the start of the batch and `next`, or at the end of the log: the chain heads
    /// after that merge. The write sets that the snapshot brought are not in the log.
    pub joined: Option<Arc<ChainHeads>>,
}

/// Why a log cannot be read there.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum LogReadError {
    /// The segment was removed: restart from a newer [`LogMark`].
    #[error("log segment {0} was removed")]
    Removed(u64),
    /// The data on disk is corrupt.
    #[error("log is damaged at {position}: {what}")]
    Damaged {
        /// The position.
        position: LogPosition,
        /// A description of the damage.
        what: String,
    },
    /// The disk returned an I/O error.
    #[error("cannot read the log: {0}")]
    Io(String),
}

/// A log as feeds read it: its durable part only.
pub trait LogSource {
    /// The last seek point whose heads satisfy `reached`, which must hold for all seek points up to some position and
    /// for none after it. `None` if the log no longer reaches back that far.
    fn last_mark(&self, reached: &dyn Fn(&ChainHeads) -> bool) -> Option<LogMark>;

    /// Write sets from `from` on: at least one unless `from` is the durable end, and no more than
    /// needed to pass `bytes_max`.
    ///
    /// # Errors
    /// When that part of the log is gone, damaged or unreadable.
    fn read(&self, from: LogPosition, bytes_max: usize) -> Result<LogBatch, LogReadError>;

    /// Decodes the write set `dot` of a batch. A log with many readers can share the result among them.
    ///
    /// # Errors
    /// As [`WriteSet::decode`](crate::model::write_set::WriteSet::decode).
    fn decode(
        &self,
        _dot: polyarch_crdt::Dot,
        bytes: &Bytes,
    ) -> Result<Arc<crate::model::write_set::WriteSet>, crate::model::write_set::WriteSetError> {
        crate::model::write_set::WriteSet::decode(bytes).map(Arc::new)
    }
}
