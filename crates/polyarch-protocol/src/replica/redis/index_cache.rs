//! The indexes of all `redis` keyspaces, with their memory limit and the pace of their construction.

use std::collections::BTreeMap;

use polyarch_crdt::seeded_bug;
use polyarch_model::model::keyspace::{KeyspaceId, RecordKey};
use polyarch_model::model::write_set::Change;
use polyarch_model::storage::Storage;
use polyarch_redis::Indexes;

use super::source::{Staged, Usage, read};
use crate::replica::Replica;
use crate::replica::coordination::Proposals;

/// The default memory limit of the indexes of Redis collections.
pub const INDEX_BYTES_DEFAULT: usize = 256 << 20;
/// The records of large collections that all requests together add to indexes between two ticks.
const RECORDS_PER_TICK: usize = 32_768;

#[derive(Debug)]
pub(in crate::replica) struct IndexCache {
    by_keyspace: BTreeMap<KeyspaceId, Indexes>,
    bytes_max: usize,
    records_left: usize,
    /// See [`Replica::commit_indexed`].
    is_ahead: bool,
}

impl Default for IndexCache {
    fn default() -> Self {
        Self {
            by_keyspace: BTreeMap::new(),
            bytes_max: INDEX_BYTES_DEFAULT,
            records_left: RECORDS_PER_TICK,
            is_ahead: false,
        }
    }
}

impl IndexCache {
    pub(super) fn of(&mut self, keyspace: KeyspaceId) -> &mut Indexes {
        self.by_keyspace.entry(keyspace).or_insert_with(|| Indexes::new(self.bytes_max))
    }

    /// Whether the construction of a large index can continue before the next tick.
    pub(super) fn can_build(&self) -> bool {
        self.records_left > 0
    }

    pub(super) fn count_built(&mut self, records: usize) {
        self.records_left = self.records_left.saturating_sub(records);
    }

    /// Whether the indexes already have the changes of the write set that is being committed.
    pub(in crate::replica) fn is_ahead(&self) -> bool {
        self.is_ahead
    }

    /// Follows a write set that was applied or proposed. [`IndexCache::refresh`] must follow.
    fn note_changes(&mut self, changes: &[Change]) {
        for change in changes {
            if let Some(indexes) = self.by_keyspace.get_mut(&change.keyspace) {
                indexes.note_change(&change.key);
            }
        }
    }

    /// Undoes the changes of a transaction that are neither stored nor proposed.
    pub(super) fn refresh(&mut self, storage: &mut impl Storage, proposals: Option<&Proposals>) {
        for (keyspace, indexes) in &mut self.by_keyspace {
            indexes.refresh(|key| read(storage, proposals, &RecordKey::new(*keyspace, key)).ok());
        }
    }

    /// For records that have changed without write sets.
    pub(in crate::replica) fn clear(&mut self) {
        self.by_keyspace.clear();
    }

    /// Above the limit, only keyspaces with more than an equal share lose indexes.
    pub(in crate::replica) fn tick(&mut self) {
        self.records_left = RECORDS_PER_TICK;
        let bytes = self.bytes();
        let equal_share = self.bytes_max / self.by_keyspace.len().max(1);
        self.by_keyspace.retain(|_, indexes| {
            let unused_by_others = self.bytes_max.saturating_sub(bytes - indexes.bytes());
            indexes.tick(equal_share.max(unused_by_others));
            indexes.bytes() > 0
        });
    }

    fn bytes(&self) -> usize {
        self.by_keyspace.values().map(Indexes::bytes).sum()
    }

    pub(in crate::replica) fn validate(&self) -> Result<(), &'static str> {
        self.by_keyspace.values().try_for_each(Indexes::validate)
    }
}

impl<S: Storage> Replica<S> {
    /// Updates the indexes after a transaction, or after the write set with these changes was applied or proposed.
    #[inline]
    pub(in crate::replica) fn refresh_indexes(&mut self, changes: &[Change]) {
        self.indexes.note_changes(changes);
        self.indexes.refresh(&mut self.storage, self.coordination.proposals());
    }

    /// Calls `commit` for the changes of complete transactions that ran on the indexes, which need no second update. The
    /// caller still refreshes them.
    pub(super) fn commit_indexed<T, E>(&mut self, commit: impl FnOnce(&mut Self) -> Result<T, E>) -> Result<T, E> {
        self.indexes.is_ahead = true;
        let result = commit(self);
        self.indexes.is_ahead = false;
        if result.is_ok() {
            self.indexes.by_keyspace.values_mut().for_each(Indexes::confirm);
        }
        result
    }

    /// Drops the indexes that include the proposals of a leadership that has ended.
    pub(in crate::replica) fn drop_certified_indexes(&mut self) {
        if !seeded_bug("index-survives-leadership") {
            self.indexes.by_keyspace.retain(|keyspace, _| !self.catalog.certification().certifies(*keyspace));
        }
    }

    /// Sets the memory limit of the indexes of Redis collections, and drops them.
    pub fn limit_indexes(&mut self, bytes_max: usize) {
        self.indexes = IndexCache { bytes_max, ..IndexCache::default() };
    }

    /// Whether the indexes that are in use exceed their memory limit.
    pub fn has_oversized_indexes(&self) -> bool {
        self.indexes.bytes() > self.indexes.bytes_max
    }

    /// Whether no index differs from a scan of its records. It reads them all, so it is for tests.
    pub fn indexes_agree_with_records(&mut self) -> bool {
        let mut usage = Usage::default();
        self.has_failed()
            || self.indexes.by_keyspace.iter().all(|(keyspace, indexes)| {
                let source = Staged::new(&mut self.storage, Some(*keyspace), &mut usage);
                indexes.agree_with(source.with_proposals(self.coordination.proposals())) != Ok(false)
            })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_tick_lets_the_construction_continue_and_forgets_keyspaces_without_indexes() {
        let mut cache = IndexCache::default();
        cache.of(KeyspaceId::SYSTEM);
        cache.count_built(RECORDS_PER_TICK + 1);
        assert!(!cache.can_build());
        cache.tick();
        assert!(cache.can_build());
        assert!(cache.by_keyspace.is_empty());
    }
}
