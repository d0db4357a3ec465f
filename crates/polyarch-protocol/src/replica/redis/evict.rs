//! The deletes with which a `redis` keyspace returns to its size limit.
//!
//! The deletes are computed from the staged records. A key stays if its head has a dot that the node had not applied
//! when it set the cutoff. A collection that exceeds a batch is always finished, without its new elements. At most
//! eight batches wait for linked members.

use std::collections::VecDeque;

use polyarch_crdt::{AppliedSet, Dot, Sibling};
use polyarch_model::api::Refusal;
use polyarch_model::model::keyspace::{KeyspaceId, RecordKey};
use polyarch_model::model::write_set::Change;
use polyarch_model::storage::Storage;
use polyarch_redis::Transaction;

use super::Cause;
use super::source::{Staged, Usage};
use crate::replica::write::sizes::change_bytes;
use crate::replica::{Now, Replica};

/// Keys that a scan has chosen for eviction.
#[derive(Debug, Default)]
pub(in crate::replica) struct Victims {
    pub(in crate::replica) heads: VecDeque<RecordKey>,
    /// What this node had applied before the scan. A key with any other write stays, whatever the timestamp of that write.
    pub(in crate::replica) seen: AppliedSet,
    /// Whether a part of the first key is deleted already.
    pub(in crate::replica) is_begun: bool,
}

/// One batch of deletes.
#[derive(Debug)]
pub(in crate::replica) struct Evicted {
    pub(in crate::replica) keys: u64,
    pub(in crate::replica) dot: Option<Dot>,
}

impl<S: Storage> Replica<S> {
    /// Deletes the first victims in one write set, and removes them from the list. Only a collection that is larger than a
    /// batch takes several.
    pub(in crate::replica) fn evict_redis(
        &mut self,
        keyspace: KeyspaceId,
        victims: &mut Victims,
        now: Now,
    ) -> Result<Evicted, Refusal> {
        let (mut changes, mut bytes, mut keys) = (Vec::new(), 0, 0);
        while bytes < self.batch_bytes()
            && let Some(head) = victims.heads.front()
        {
            let result = self.evict_key(head, victims);
            self.refresh_indexes(&[]);
            let (transaction, is_evicted) = result?;
            for (key, write) in transaction.writes() {
                let change = Change::of_field(keyspace, key.clone(), write);
                bytes += change_bytes(&change);
                changes.push(change);
            }
            victims.is_begun = transaction.is_incomplete();
            if victims.is_begun {
                break;
            }
            victims.heads.pop_front();
            keys += u64::from(is_evicted);
        }
        if changes.is_empty() {
            return Ok(Evicted { keys, dot: None });
        }
        let written = self.with_cause(Cause::Eviction, |this| this.write_changes(now, |_, _| changes))?;
        Ok(Evicted { keys, dot: written.dot })
    }

    /// Also returns whether the key had no new write.
    fn evict_key(&mut self, head: &RecordKey, victims: &Victims) -> Result<(Transaction, bool), Refusal> {
        // A transaction for each key, because an incomplete one keeps only the deletes of elements.
        let mut transaction = self.redis_transaction(Some(head.keyspace()), self.batch_bytes());
        let mut usage = Usage::default();
        let source = Staged::new(&mut self.storage, Some(head.keyspace()), &mut usage).with_indexes(&mut self.indexes);
        let key = head.logical_key();
        let is_old = |value: &Sibling| victims.seen.includes(value.dot);
        let is_evicted = transaction.with(source, |database| {
            let is_evicted = database.evict(&key, is_old)?;
            if !is_evicted && victims.is_begun {
                database.evict_elements(&key, is_old)?;
            }
            Ok(is_evicted)
        })?;
        if transaction.is_incomplete() {
            transaction.keep_separable_deletes();
        }
        Ok((transaction, is_evicted))
    }
}
