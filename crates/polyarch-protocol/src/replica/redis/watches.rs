//! The keys that connections watch with `WATCH`.
//!
//! A change removes the whole watch of a connection, and a transaction runs only if its watch still exists. (Rejected:
//! comparing dots. A key that was created and deleted again leaves no trace.)
//!
//! The replica has one table for its own connections, whose numbers are the ids. A leadership has another for the certified
//! databases.

use std::collections::BTreeMap;

use bytes::Bytes;
use polyarch_crdt::expiry::NEVER;
use polyarch_model::api::Refusal;
use polyarch_model::api::causes::RedisWatchError;
use polyarch_model::api::redis::{Commands, DatabaseId, Mode};
use polyarch_model::cluster::catalog::Catalog;
use polyarch_model::model::write_set::Change;
use polyarch_model::storage::Storage;
use polyarch_redis::{Part, Place, Transaction};

use super::source::{Staged, Usage};
use crate::api::batch::WatchId;
use crate::replica::Replica;

/// The memory of one connection's watch. A larger watch is rejected.
const WATCH_BYTES_MAX: usize = 4 << 20;
/// The memory of all watches. Beyond it, those of the oldest connections are aborted.
const BYTES_MAX: usize = 64 << 20;
/// What a key uses in addition to its length.
const KEY_BYTES: usize = 160;

#[derive(Debug, Default)]
pub(in crate::replica) struct Watches {
    by_id: BTreeMap<WatchId, Watch>,
    /// Whether the key existed when the connection began to watch it.
    by_key: BTreeMap<(DatabaseId, Bytes, WatchId), bool>,
    bytes: usize,
}

#[derive(Debug)]
struct Watch {
    keys: Vec<(DatabaseId, Bytes)>,
    /// When the first of the keys expires.
    deadline_ms: u64,
    bytes: usize,
}

impl Watches {
    /// Whether none of the keys of a connection's watch has changed or expired.
    fn is_intact(&self, id: WatchId, now_ms: u64) -> bool {
        self.by_id.get(&id).is_some_and(|watch| watch.deadline_ms > now_ms)
    }

    pub(in crate::replica) fn note_modified(&mut self, database: DatabaseId, keys: &[Bytes]) {
        if !self.by_key.is_empty() {
            keys.iter().for_each(|key| self.abort(database, key, true));
        }
    }

    /// Aborts the watches of the keys that a write set changes.
    #[inline]
    pub(in crate::replica) fn note_changes(&mut self, changes: &[Change], catalog: &Catalog) {
        if self.by_key.is_empty() {
            return;
        }
        for change in changes.iter().filter(|change| change.keyspace.is_redis()) {
            if let Some(database) = DatabaseId::named(&catalog.name_of(change.keyspace))
                && let Some(place) = Place::parse(&change.key)
            {
                let puts = change.effect.value().is_some()
                    && !matches!(Part::of(&change.field), Some(Part::Marks | Part::FloatMarks | Part::Passed));
                self.abort(database, &place.key.into_owned().into(), puts);
            }
        }
    }

    /// Aborts all watches if a database was dropped or renamed, or if owners have changed.
    pub(in crate::replica) fn note_catalog(&mut self, before: &Catalog, after: &Catalog) {
        let is_replaced = |database: DatabaseId| match (database.resolve(before), database.resolve(after)) {
            (Ok(None), Ok(Some(id))) => before.kind(id).is_some(),
            (before, after) => before != after,
        };
        if !self.by_key.is_empty() && (DatabaseId::all().any(is_replaced) || before.ownerships().ne(after.ownerships()))
        {
            *self = Self::default();
        }
    }

    /// Without `can_create`, the watch of an absent key continues: another node's sweeper removes what has expired.
    fn abort(&mut self, database: DatabaseId, key: &Bytes, can_create: bool) {
        let watchers = self.by_key.range((database, key.clone(), 0)..=(database, key.clone(), WatchId::MAX));
        let aborted: Vec<WatchId> =
            watchers.filter(|(_, existed)| can_create || **existed).map(|((.., id), _)| *id).collect();
        aborted.into_iter().for_each(|id| self.remove(id));
    }

    /// Whether a watch has started, and was not aborted.
    pub(in crate::replica) fn contains(&self, id: WatchId) -> bool {
        self.by_id.contains_key(&id)
    }

    pub(in crate::replica) fn remove(&mut self, id: WatchId) {
        let Some(Watch { keys, bytes, .. }) = self.by_id.remove(&id) else { return };
        keys.into_iter().for_each(|(database, key)| _ = self.by_key.remove(&(database, key, id)));
        self.bytes -= bytes;
    }

    /// A watch that was aborted stays so. `deadline_ms` is `None` for an absent key.
    fn add(&mut self, id: WatchId, database: DatabaseId, key: &Bytes, deadline_ms: Option<u64>) -> Result<(), Refusal> {
        let Some(watch) = self.by_id.get_mut(&id) else { return Ok(()) };
        if watch.bytes + key.len() > WATCH_BYTES_MAX {
            self.remove(id);
            return Err(RedisWatchError::TooLarge { bytes_max: WATCH_BYTES_MAX }.into());
        }
        self.by_key.entry((database, key.clone(), id)).or_insert_with(|| {
            watch.keys.push((database, key.clone()));
            watch.deadline_ms = watch.deadline_ms.min(deadline_ms.unwrap_or(NEVER));
            watch.bytes += KEY_BYTES + key.len();
            self.bytes += KEY_BYTES + key.len();
            deadline_ms.is_some()
        });
        while self.bytes > BYTES_MAX
            && let Some(oldest) = self.by_id.keys().next()
        {
            self.remove(*oldest);
        }
        Ok(())
    }
}

impl<S: Storage> Replica<S> {
    /// Whether the transaction of a watch may run at `now_ms`. Absent keys are read again, because a peer's delete can
    /// remove the deadline that hid a concurrent value.
    pub(in crate::replica) fn is_watch_intact(&mut self, watches: &Watches, id: WatchId, now_ms: u64) -> bool {
        if !watches.is_intact(id, now_ms) {
            return false;
        }
        let mut usage = Usage::default();
        let keys = watches.by_id[&id].keys.iter();
        keys.filter(|(database, key)| !watches.by_key[&(*database, key.clone(), id)])
            .all(|(database, key)| self.deadline_of(*database, key, now_ms, &mut usage) == Ok(None))
    }

    /// Starts or extends a watch with the keys of a request.
    pub(in crate::replica) fn watch_keys(
        &mut self,
        watches: &mut Watches,
        id: WatchId,
        request: &Commands,
        now_ms: u64,
    ) -> Result<(), Refusal> {
        if request.mode == Mode::Watch {
            watches.remove(id);
            let watch = Watch { keys: Vec::new(), deadline_ms: NEVER, bytes: 0 };
            watches.by_id.extend(request.keys().next().map(|_| (id, watch)));
        }
        let mut usage = Usage::default();
        for (database, key) in request.keys() {
            watches.add(id, database, key, self.deadline_of(database, key, now_ms, &mut usage)?)?;
        }
        Ok(())
    }

    fn deadline_of(
        &mut self,
        database: DatabaseId,
        key: &Bytes,
        now_ms: u64,
        usage: &mut Usage,
    ) -> Result<Option<u64>, Refusal> {
        let source = Staged::new(&mut self.storage, database.resolve(&self.catalog)?, usage)
            .with_proposals(self.coordination.proposals())
            .with_indexes(&mut self.indexes);
        Transaction::read_only(now_ms).with(source, |records| records.next_expiry(key))
    }
}
