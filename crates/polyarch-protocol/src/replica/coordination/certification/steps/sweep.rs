//! The leader's scans of certified databases, and its proposals of deletes.

use polyarch_model::api::Refusal;
use polyarch_model::api::redis::DatabaseId;
use polyarch_model::model::keyspace::{KeyspaceId, RecordKey};
use polyarch_model::storage::Storage;

use crate::background_scan::Found;
use crate::replica::{Now, Output, Replica};

impl<S: Storage> Replica<S> {
    /// Scans the next page, if one is due.
    pub(super) fn tick_database_sweep(&mut self, now: Now) {
        if self.catalog.certification().databases().next().is_none() || !self.can_propose() {
            return;
        }
        let id = self.coordination.next_id();
        let time_ms = self.leader_time_ms();
        let Some(databases) = self.coordination.certifier.databases_mut() else { return };
        // An unfinished copy has no database's name. Its heads can precede their elements.
        let named = DatabaseId::all().filter(|database| database.is_certified(&self.catalog));
        let keyspaces = named.filter_map(|database| database.resolve(&self.catalog).ok().flatten());
        let forecasts = &mut self.coordination.sweep.forecasts;
        let due = keyspaces.filter(|keyspace| forecasts.is_due(*keyspace, time_ms));
        databases.sweep.begin_pass_if_due(due, self.config.coordination.sweep_interval_ms, now.mono_ms);
        if let Some(scan) = databases.sweep.next_scan(id, self.frontier.heads.applied(), time_ms) {
            forecasts.note_scan(&scan, 0);
            self.output(Output::Scan(scan));
        }
    }

    /// Continues without waiting for a tick if the last page had much garbage.
    pub(super) fn hurry_database_sweep(&mut self, now: Now) {
        if self.coordination.certifier.databases_mut().is_some_and(|databases| databases.sweep.is_behind()) {
            self.tick_database_sweep(now);
        }
    }

    /// Takes the result of a scan, which is `None` if the records could not be read.
    pub(in crate::replica::coordination) fn sweep_database_page(&mut self, found: Option<Found>, now: Now) {
        let Some(keyspace) = self.coordination.certifier.databases_mut().and_then(|held| held.sweep.end_scan()) else {
            return;
        };
        if !self.can_propose() {
            return;
        }
        // After an error, the next pass tries again.
        let next = match found {
            Some(Found::Keys(keys, next)) => match self.propose_deletes(keyspace, &keys, now) {
                Ok(true) => next,
                Ok(false) => return,
                Err(_) => None,
            },
            _ => None,
        };
        if let Some(databases) = self.coordination.certifier.databases_mut() {
            databases.sweep.move_past(next);
        }
    }

    /// Returns whether the records have no more garbage.
    fn propose_deletes(&mut self, keyspace: KeyspaceId, keys: &[RecordKey], now: Now) -> Result<bool, Refusal> {
        if !self.catalog.certification().certifies(keyspace) {
            return Err(Refusal::KeyspaceDropped(self.catalog.name_of(keyspace)));
        }
        self.write_view().check_not_quiesced(keyspace)?;
        let (changes, is_complete) = self.certified_garbage(keyspace, keys.iter().map(RecordKey::key_bytes))?;
        if changes.is_empty() {
            return Ok(true);
        }
        self.coordination.counters.swept_expired += changes.chunk_by(|one, next| one.key == next.key).count() as u64;
        let written = self.with_leader_watches(|this, _| this.propose(now, |_, _| changes))?;
        if let (Some(databases), Some(dot)) = (self.coordination.certifier.databases_mut(), written.dot) {
            databases.sweep.note_deletes(dot, keys.len(), !is_complete);
        }
        Ok(is_complete)
    }
}
