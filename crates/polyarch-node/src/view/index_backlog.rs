//! The keys of indexed keyspaces that have changed, until their indexes are updated.
//!
//! The driver adds them while it publishes their records, so a query knows exactly what an index has yet to cover.
//! (Rejected: following the log. With `durability = "interval"`, a query would wait for the next sync.)

use std::collections::{BTreeMap, VecDeque};

use parking_lot::Mutex;
use polyarch_model::cluster::catalog::Catalog;
use polyarch_model::model::keyspace::{KeyspaceId, RecordKey};
use tokio::sync::Notify;

/// The memory of a keyspace's backlog. Beyond it, the keyspace's indexes are built again.
const BYTES_MAX: usize = 32 << 20;

/// A keyspace has a backlog only while that has every change since it was [started](Self::start).
#[derive(Default)]
pub(crate) struct IndexBacklog {
    keyspaces: Mutex<BTreeMap<KeyspaceId, Backlog>>,
    /// Notified when a backlog has got its first key, or has ended.
    pub(crate) changed: Notify,
}

#[derive(Default)]
struct Backlog {
    keys: VecDeque<RecordKey>,
    bytes: usize,
}

fn memory_bytes(key: &RecordKey) -> usize {
    size_of::<RecordKey>() + key.as_bytes().len()
}

impl IndexBacklog {
    /// Those of a publication's keys that [`IndexBacklog::push`] needs.
    pub(crate) fn select<'k>(changed: impl Iterator<Item = &'k RecordKey>, catalog: &Catalog) -> Vec<RecordKey> {
        if catalog.indexed_keyspaces().next().is_none() {
            return Vec::new();
        }
        changed.filter(|key| !catalog.indexes(key.keyspace()).is_empty()).cloned().collect()
    }

    /// The same for the index of remnants.
    pub(crate) fn select_required<'k>(
        changed: impl Iterator<Item = &'k RecordKey>,
        catalog: &Catalog,
    ) -> Vec<RecordKey> {
        if !catalog.has_declarations() {
            return Vec::new();
        }
        changed.filter(|key| !catalog.declarations(key.keyspace()).required.is_empty()).cloned().collect()
    }

    /// Adds keys whose records are published. No reader may have seen their write sets as applied yet.
    pub(crate) fn push(&self, keys: Vec<RecordKey>) {
        if keys.is_empty() {
            return;
        }
        let mut keyspaces = self.keyspaces.lock();
        for key in keys {
            let keyspace = key.keyspace();
            let Some(backlog) = keyspaces.get_mut(&keyspace) else { continue };
            backlog.bytes += memory_bytes(&key);
            backlog.keys.push_back(key);
            if backlog.bytes > BYTES_MAX {
                keyspaces.remove(&keyspace);
            } else if backlog.keys.len() > 1 {
                continue;
            }
            self.changed.notify_one();
        }
    }

    /// Ends the backlogs of the keyspaces whose changes were not all selected.
    pub(crate) fn end_unless(&self, is_complete: impl Fn(KeyspaceId) -> bool) {
        self.keyspaces.lock().retain(|keyspace, _| is_complete(*keyspace));
        self.changed.notify_one();
    }

    /// Call it before the keyspace is read from its beginning.
    pub(crate) fn start(&self, keyspace: KeyspaceId) {
        self.keyspaces.lock().insert(keyspace, Backlog::default());
    }

    /// The number of keys; `None` if changes are missing.
    pub(crate) fn len(&self, keyspace: KeyspaceId) -> Option<usize> {
        self.keyspaces.lock().get(&keyspace).map(|backlog| backlog.keys.len())
    }

    /// A copy of the keys; `None` if changes are missing.
    pub(crate) fn keys(&self, keyspace: KeyspaceId) -> Option<VecDeque<RecordKey>> {
        self.keyspaces.lock().get(&keyspace).map(|backlog| backlog.keys.clone())
    }

    /// Removes the oldest key.
    pub(crate) fn pop(&self, keyspace: KeyspaceId) -> Option<RecordKey> {
        let mut keyspaces = self.keyspaces.lock();
        let backlog = keyspaces.get_mut(&keyspace)?;
        backlog.keys.pop_front().inspect(|key| backlog.bytes -= memory_bytes(key))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_backlog_has_every_key_since_its_start_or_does_not_exist() {
        let keyspace = KeyspaceId::SYSTEM;
        let key = |len| RecordKey::new(keyspace, &vec![1; len]);
        let backlog = IndexBacklog::default();
        backlog.push(vec![key(1)]);
        assert_eq!(backlog.len(keyspace), None);
        backlog.start(keyspace);
        backlog.push(vec![key(2), key(3)]);
        assert_eq!((backlog.pop(keyspace), backlog.len(keyspace)), (Some(key(2)), Some(1)));
        backlog.push(vec![key(4_096); BYTES_MAX / 4_096 + 2]);
        assert_eq!((backlog.pop(keyspace), backlog.len(keyspace)), (None, None));
    }
}
