//! The replica's steps for keyspace notifications.

use std::collections::BTreeMap;

use bytes::Bytes;
use polyarch_model::api::redis::DatabaseId;
use polyarch_model::api::voter::Quorum;
use polyarch_model::model::keyspace::{KeyspaceId, RecordKey};
use polyarch_model::model::write_set::WriteSet;
use polyarch_model::scan::ScanBudget;
use polyarch_model::storage::{Storage, StorageError};
use polyarch_redis::{EventClass, EventFlags, KeyEvent, KeyState, Place};

use super::deadlines::Deadlines;
use super::{Cause, ChangedKeys, Times, changed_keys};
use crate::replica::coordination::recorded_key_events;
use crate::replica::{Now, Replica};

/// The most keys of one database that expire in one step.
const EXPIRIES_MAX: usize = 1_024;
/// How long `expired` waits in a certified database, so that the leader's time has passed the deadline too.
const CERTIFIED_DELAY_MS: u64 = 250;

impl<S: Storage> Replica<S> {
    /// The key events since the last call. The driver delivers them once the staged state is published.
    pub fn take_key_events(&mut self) -> Vec<KeyEvent> {
        std::mem::take(&mut self.notifier.events)
    }

    /// The milliseconds until [`Replica::follow_deadlines`] has work, if it will have any.
    pub fn deadlines_due_in_ms(&self, now: Now) -> Option<u64> {
        let wait_ms = |(keyspace, deadlines): (&KeyspaceId, &Deadlines)| {
            Some(deadlines.due_ms()?.saturating_sub(self.announced_time_ms(*keyspace, now)))
        };
        self.notifier.deadlines.iter().filter_map(wait_ms).min().filter(|_| !self.has_failed())
    }

    /// Finds a limited number of keys that have expired. The driver calls it in each round.
    pub fn follow_deadlines(&mut self, now: Now) {
        let mut previous = std::mem::take(&mut self.notifier.deadlines);
        if !self.key_event_flags().has(EventClass::Expired) || self.has_failed() {
            return;
        }
        for database in DatabaseId::all() {
            let Ok(Some(keyspace)) = database.resolve(&self.catalog) else { continue };
            let time_ms = self.announced_time_ms(keyspace, now);
            let mut deadlines = previous.remove(&keyspace).unwrap_or_else(|| Deadlines::after(time_ms));
            if self.catalog.certification().certifies(keyspace) && self.quorum() != Quorum::Present {
                deadlines.hold(time_ms);
            }
            // After an error the next round starts again. The check of the state store reports damage.
            if self.scan_deadlines(keyspace, &mut deadlines, time_ms).is_ok() {
                self.expire(database, keyspace, &mut deadlines, time_ms);
                self.notifier.deadlines.insert(keyspace, deadlines);
            }
        }
    }

    pub(in crate::replica) fn has_key_subscribers(&self) -> bool {
        self.key_event_flags().announces_any()
    }

    /// Calls `write`, which commits at most one write set, and that for the given cause.
    pub(in crate::replica::redis) fn with_cause<T>(&mut self, cause: Cause, write: impl FnOnce(&mut Self) -> T) -> T {
        self.notifier.cause = cause;
        let result = write(self);
        self.notifier.cause = Cause::Unknown;
        result
    }

    /// Announces the events of commands that left no change, such as a `SET` and a `DEL` of one key.
    pub(in crate::replica::redis) fn announce_unwritten(&mut self, events: Vec<KeyEvent>) {
        self.notifier.events.extend(events);
    }

    /// The keys of a write set that is not applied yet, or `None` without subscribers.
    #[inline]
    pub(in crate::replica) fn keys_to_announce(&mut self, write_set: &WriteSet, now: Now) -> Option<ChangedKeys> {
        if !self.has_key_subscribers() {
            return None;
        }
        let mut keys = changed_keys(&write_set.changes);
        for ((keyspace, key), changed) in &mut keys {
            changed.before = self.key_state(*keyspace, key, self.writes.time().at(now));
        }
        Some(keys)
    }

    /// Queues the events of a write set that was just applied.
    pub(in crate::replica) fn announce_keys(&mut self, write_set: &WriteSet, keys: ChangedKeys, now: Now) {
        let flags = self.key_event_flags();
        let mut transitions = BTreeMap::new();
        for (place, mut changed) in keys {
            let Some(database) = self.database_of(place.0) else { continue };
            changed.after = self.key_state(place.0, &place.1, self.writes.time().at(now));
            // A timestamp can be far ahead of its writer's clock.
            let written_ms = write_set.hlc.millis().min(self.database_time_ms(place.0, now));
            let times = Times { announced_ms: self.announced_time_ms(place.0, now), written_ms };
            let transition = self.notifier.follow(&place, changed, flags, times);
            transitions.insert((database.index(), place.1), transition);
        }
        let own = std::mem::take(&mut self.notifier.cause);
        let recorded = write_set.changes.last().and_then(|last| recorded_key_events(last, self.config.server_id));
        self.notifier.announce(recorded.map_or(own, Cause::Commands), transitions);
    }

    fn key_event_flags(&self) -> EventFlags {
        self.audience.as_ref().map(|audience| audience.key_events()).unwrap_or_default()
    }

    /// `None` for a keyspace that was dropped, and for the copy of a conversion.
    fn database_of(&self, keyspace: KeyspaceId) -> Option<DatabaseId> {
        let named = DatabaseId::named(&self.catalog.name_of(keyspace));
        named.filter(|database| database.resolve(&self.catalog) == Ok(Some(keyspace)))
    }

    /// The time up to which the deadlines of a database may be announced.
    fn announced_time_ms(&self, keyspace: KeyspaceId, now: Now) -> u64 {
        let delay_ms = if self.catalog.certification().certifies(keyspace) { CERTIFIED_DELAY_MS } else { 0 };
        self.database_time_ms(keyspace, now).saturating_sub(delay_ms)
    }

    fn database_time_ms(&self, keyspace: KeyspaceId, now: Now) -> u64 {
        self.voters_time_ms(now)
            .filter(|_| self.catalog.certification().certifies(keyspace))
            .unwrap_or(self.writes.time().at(now))
    }

    /// A head that cannot be read counts as absent, because a notification must not fail a write.
    fn key_state(&mut self, keyspace: KeyspaceId, key: &[u8], now_ms: u64) -> Option<KeyState> {
        KeyState::of(self.storage.record(&RecordKey::new(keyspace, &Place::head(key))).ok()?, now_ms)
    }

    /// Reads one page of heads, if a scan is running.
    fn scan_deadlines(
        &mut self,
        keyspace: KeyspaceId,
        deadlines: &mut Deadlines,
        time_ms: u64,
    ) -> Result<(), StorageError> {
        let Some(scanned) = deadlines.scanned() else { return Ok(()) };
        let after = (!scanned.is_empty()).then_some(&scanned[..]);
        let page = self.storage.page(keyspace, &Place::head(b""), after, ScanBudget::PAGE)?;
        let last = page.records.last().filter(|_| page.is_full());
        deadlines.set_scanned(last.map(|(key, _)| Bytes::copy_from_slice(key.key())));
        for (record_key, head) in page.records {
            if let Some(state) = KeyState::of(std::sync::Arc::unwrap_or_clone(head), time_ms) {
                deadlines.insert(state.deadline_ms, &record_key.logical_key());
            }
        }
        Ok(())
    }

    fn expire(&mut self, database: DatabaseId, keyspace: KeyspaceId, deadlines: &mut Deadlines, time_ms: u64) {
        for (deadline_ms, key) in std::iter::from_fn(|| deadlines.pop_passed(time_ms)).take(EXPIRIES_MAX) {
            // An earlier deadline that hides a part of the values can change that of the key without a write.
            if self.key_state(keyspace, &key, time_ms).is_some_and(|state| state.deadline_ms <= deadline_ms) {
                self.notifier.events.push(KeyEvent::new(database.index(), KeyEvent::EXPIRED, key));
            }
        }
    }
}
