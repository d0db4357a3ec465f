//! The sweeper's deletes in a `redis` keyspace.

use polyarch_model::api::{Refusal, Written};
use polyarch_model::model::keyspace::{KeyspaceId, RecordKey};
use polyarch_model::model::write_set::Change;
use polyarch_model::storage::Storage;
use polyarch_redis::Transaction;

use super::source::{Staged, Usage};
use crate::horizon::Horizon;
use crate::replica::{Now, Replica};

impl<S: Storage> Replica<S> {
    /// Deletes one batch of the garbage of these records, and returns whether that was all of it.
    pub(in crate::replica) fn sweep_redis(
        &mut self,
        keyspace: KeyspaceId,
        keys: &[RecordKey],
        horizon: &Horizon,
        now: Now,
    ) -> Result<(Written, bool), Refusal> {
        let mut transaction = Transaction::new(self.next_dot(), horizon.expired_by_ms, self.batch_bytes());
        if self.write_view().keeps_expired() {
            transaction = transaction.keeping_expired();
        }
        for key in keys {
            let mut usage = Usage::default();
            let source = Staged::new(&mut self.storage, Some(keyspace), &mut usage);
            transaction.with(source, |database| database.sweep(key.key_bytes(), |one| horizon.confirms(one)))?;
        }
        let changes: Vec<Change> =
            transaction.writes().map(|(key, write)| Change::of_field(keyspace, key.clone(), write)).collect();
        self.coordination.counters.swept_expired += changes.chunk_by(|one, next| one.key == next.key).count() as u64;
        Ok((self.write_unwatched(changes, now)?, !transaction.is_incomplete()))
    }
}
