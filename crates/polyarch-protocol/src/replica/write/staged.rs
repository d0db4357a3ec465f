//! The records that a write is based on.

use std::sync::Arc;

use polyarch_crdt::{Dot, FieldPath, Record};
use polyarch_model::api::Refusal;
use polyarch_model::model::keyspace::{KeyspaceId, RecordKey};
use polyarch_model::storage::{Storage, StorageError};

use crate::replica::coordination::Proposals;

/// Reads the staged records. A read error rejects the request, and does not fail the storage.
pub(in crate::replica) struct Staged<'a, S> {
    pub(super) storage: &'a mut S,
    /// The write sets that this node has proposed as the leader.
    pub(super) proposals: Option<&'a Proposals>,
}

impl<S: Storage> Staged<'_, S> {
    /// A record as the next write sees it, including staged writes and this node's proposals as the leader.
    #[inline]
    pub(in crate::replica) fn record(&mut self, key: &RecordKey) -> Result<Record, Refusal> {
        match self.proposals.and_then(|proposals| proposals.record(key)) {
            Some(record) => Ok(record.clone()),
            None => self.stored(key),
        }
    }

    /// Like [`Staged::record`], for a record that may be too large to copy.
    pub(super) fn shared_record(&mut self, key: &RecordKey) -> Result<Arc<Record>, Refusal> {
        match self.proposals.and_then(|proposals| proposals.record(key)) {
            Some(record) => Ok(Arc::new(record.clone())),
            None => self.shared_stored(key),
        }
    }

    /// A record without proposals.
    #[inline]
    pub(super) fn stored(&mut self, key: &RecordKey) -> Result<Record, Refusal> {
        self.storage.record(key).map_err(unreadable)
    }

    /// Like [`Staged::stored`], for a record that may be too large to copy.
    pub(super) fn shared_stored(&mut self, key: &RecordKey) -> Result<Arc<Record>, Refusal> {
        self.storage.shared_record(key).map_err(unreadable)
    }

    /// The first `limit` records with a prefix, without proposals.
    pub(super) fn stored_with_prefix(
        &mut self,
        keyspace: KeyspaceId,
        prefix: &[u8],
        limit: usize,
    ) -> Result<Vec<(RecordKey, Record)>, Refusal> {
        self.storage.records(keyspace, prefix, limit).map_err(unreadable)
    }

    /// As [`Storage::last_key`], with proposals.
    pub(super) fn last_key(&mut self, prefix: &[u8], before: &RecordKey) -> Result<Option<RecordKey>, Refusal> {
        let proposed = self.proposals.into_iter().flat_map(|all| all.records(before.keyspace(), prefix, None));
        let proposed = proposed.map(|(key, _)| key).filter(|key| *key < before).max().cloned();
        Ok(proposed.max(self.storage.last_key(prefix, before).map_err(unreadable)?))
    }

    /// The greatest number among a record's siblings, or 0, and the siblings' dots.
    pub(super) fn high_water_mark(&mut self, key: &RecordKey) -> Result<(u64, Vec<Dot>), Refusal> {
        let record = self.stored(key)?;
        let siblings = record.siblings(&FieldPath::opaque());
        let numbers =
            siblings.iter().filter_map(|sibling| Some(u64::from_be_bytes(sibling.value[..].try_into().ok()?)));
        Ok((numbers.max().unwrap_or(0), siblings.iter().map(|sibling| sibling.dot).collect()))
    }
}

fn unreadable(error: StorageError) -> Refusal {
    Refusal::Unreadable(error.into_reason())
}
