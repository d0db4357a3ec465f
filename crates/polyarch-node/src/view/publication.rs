//! The step in which staged writes become visible.

use std::cell::LazyCell;
use std::sync::Arc;
use std::time::{Duration, Instant};

use polyarch_model::storage::Storage;
use polyarch_protocol::{Durability, Replica};
use polyarch_store::DiskStore;

use super::index_backlog::IndexBacklog;
use super::listeners::possible_keys;
use super::{Published, View};

/// How long one publication looks for the views of its values. It then wakes those of all values.
const MATCHING_TIME_MAX: Duration = Duration::from_millis(10);

impl View {
    /// Shows the staged writes to readers, and wakes those that wait for them.
    pub(crate) fn publish(&self, replica: &mut Replica<DiskStore>, durability: Durability) {
        let is_durable = replica.storage().staged_end() <= replica.storage().durable_end();
        let old_catalog = self.published().catalog;
        let has_new_catalog = !Arc::ptr_eq(&old_catalog, replica.catalog());
        let has_snapshot = replica.storage().has_staged_snapshot();
        let concerned = if has_new_catalog || has_snapshot {
            self.listeners.all()
        } else {
            let started = LazyCell::new(Instant::now);
            self.listeners.concerned_by(replica.storage().staged_keys(), |key, path| {
                let new =
                    replica.storage().unpublished_record(key).filter(|_| started.elapsed() < MATCHING_TIME_MAX)?;
                let old = self.records.get(key).ok()?;
                possible_keys([&old, new], path, old_catalog.declarations(key.keyspace()))
            })
        };
        let indexed = IndexBacklog::select(replica.storage().staged_keys(), replica.catalog());
        let checked = IndexBacklog::select_required(replica.storage().staged_keys(), replica.catalog());
        let is_large = replica.storage_mut().prepare_publication();
        let mut paused = self.waiters.wake(&replica.storage().staged_keys(), replica.catalog());
        if is_large || has_new_catalog {
            paused.wake_every_key();
        }
        let published = self.advance(|| {
            let mut gaps = self.gaps.publication();
            if is_large || has_snapshot {
                gaps.change_all();
            } else {
                let storage = replica.storage();
                gaps.change(storage.staged_keys(), |key| storage.unpublished_record(key));
            }
            replica.storage_mut().publish_staged();
            drop(gaps);
            self.index_backlog.push(indexed);
            self.remnant_backlog.push(checked);
            if has_new_catalog || has_snapshot {
                let is_indexed = |id| !old_catalog.indexes(id).is_empty() && !replica.catalog().indexes(id).is_empty();
                self.index_backlog.end_unless(|keyspace| is_indexed(keyspace) && !has_snapshot);
                let catalogs = [&old_catalog, replica.catalog()];
                let is_checked = |id| catalogs.iter().all(|catalog| !catalog.declarations(id).required.is_empty());
                self.remnant_backlog.end_unless(|keyspace| is_checked(keyspace) && !has_snapshot);
            }
            let applied = match durability {
                Durability::Sync => replica.durable_applied(),
                Durability::Interval => replica.frontier().heads.applied(),
            };
            Published::new(applied.clone(), replica.catalog().clone(), replica.storage().staged_end())
        });
        drop(paused);
        self.listeners.note_published(concerned, published, is_durable);
        if has_new_catalog {
            self.waiters.follow_users(&old_catalog, replica.catalog());
        }
    }
}
