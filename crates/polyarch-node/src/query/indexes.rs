//! The building and updating of a node's indexes.
//!
//! **Architecture Invariant:** a ready index has entries for all that its documents' records yield at any time, before and
//! after each deadline, except for the keys in the [backlog](crate::view::index_backlog). No clock therefore affects an index.
//!
//! The indexes of a keyspace are built again if their backlog exceeds 32 MiB, after a snapshot, and if the merge rules
//! or required fields change what reads return.
//!
//! If the indexes exceed their memory limit, the keyspace that grew drops an index: first one that is being built, and
//! then its largest. Memory is reserved for each entry, so an index is dropped before one document can take it far
//! beyond the limit.
//!
//! After a start, a query waits until the indexes are loaded or built, and scans only briefly once a second.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use parking_lot::Mutex;
use polyarch_model::api::Refusal;
use polyarch_model::api::query::{IndexState, IndexView};
use polyarch_model::cluster::catalog::{Catalog, KeyspaceKind};
use polyarch_model::model::keyspace::{KeyspaceId, RecordKey};
use polyarch_query::{Index, Scans};

use super::Slice;
use super::cache::IndexCache;
use super::keyspace::{KeyspaceIndexes, Sizes, Slot, rendering};
use super::memory::IndexMemory;
use crate::channels::ToDriverSender;
use crate::reads::Reads;
use crate::view::Found;

/// The ready indexes of a keyspace, on their way to or from its cache file.
pub(super) struct ReadyIndexes {
    /// In the order of their paths.
    pub(super) indexes: Vec<(Vec<String>, Arc<Index>)>,
    pub(super) rendering: u64,
    /// How many changed keys were indexed since the start.
    pub(super) updates: u64,
}

impl ReadyIndexes {
    /// The entries and the bytes.
    pub(super) fn size(&self) -> (usize, usize) {
        let sizes = self.indexes.iter().map(|(_, index)| index.size());
        sizes.fold((0, 0), |sum, size| (sum.0 + size.0, sum.1 + size.1))
    }
}

/// The indexes of the root or of one placement.
pub(crate) struct Indexes {
    pub(super) reads: Arc<Reads>,
    pub(super) driver: ToDriverSender,
    pub(super) memory: Arc<IndexMemory>,
    pub(super) cache: IndexCache,
    keyspaces: Mutex<BTreeMap<KeyspaceId, Arc<Shared>>>,
    /// Set for good when the node first has its data, and each index is ready, dropped or unreadable. A later build affects
    /// all nodes at the same time, so it must not end their readiness.
    has_started: AtomicBool,
    pub(super) scans: Scans,
}

struct Shared {
    /// Held during each slice of work, so that updates apply in the order in which they read their records.
    state: Mutex<KeyspaceIndexes>,
    /// For reports, which must not wait for that.
    sizes: Sizes,
    /// Whether reading the keyspace has ever failed. Readiness then does not wait for it.
    was_unreadable: AtomicBool,
}

impl Shared {
    fn new(indexes: KeyspaceIndexes) -> Arc<Self> {
        Arc::new(Self { state: Mutex::new(indexes), sizes: Mutex::default(), was_unreadable: AtomicBool::new(false) })
    }
}

impl Indexes {
    pub(crate) fn new(reads: Arc<Reads>, driver: ToDriverSender, memory: Arc<IndexMemory>, cache: IndexCache) -> Self {
        Self {
            reads,
            driver,
            memory,
            cache,
            keyspaces: Mutex::default(),
            has_started: AtomicBool::new(false),
            scans: Scans::default(),
        }
    }

    /// The indexes that the node has yet to build after its start.
    pub(super) fn awaited(&self) -> Vec<IndexView> {
        if self.has_started.load(Ordering::Relaxed) {
            return Vec::new();
        }
        let view = &self.reads.view;
        // Read first: the driver publishes it after the catalog.
        let has_data = view.availability.get().refusal().is_none();
        let catalog = view.published().catalog;
        let mut awaited = Vec::new();
        for keyspace in catalog.indexed_keyspaces() {
            if self.keyspaces.lock().get(&keyspace).is_some_and(|shared| shared.was_unreadable.load(Ordering::Relaxed))
            {
                continue;
            }
            let is_outdated = view.index_backlog.len(keyspace).is_none();
            let views = self.views(&catalog, keyspace).into_iter();
            awaited.extend(views.filter(|index| is_outdated || index.state == IndexState::Building));
        }
        self.has_started.fetch_or(has_data && awaited.is_empty(), Ordering::Relaxed);
        awaited
    }

    /// Whether there is any index to build, update or remove.
    pub(super) fn is_in_use(&self, catalog: &Catalog) -> bool {
        catalog.indexed_keyspaces().next().is_some() || !self.keyspaces.lock().is_empty()
    }

    /// Whether a query could use the indexes of a keyspace without waiting for other work.
    pub(super) fn is_idle(&self, keyspace: KeyspaceId) -> bool {
        self.keyspaces.lock().get(&keyspace).is_some_and(|shared| !shared.state.is_locked())
    }

    /// Works on the indexes of each keyspace, and returns whether work remains.
    pub(super) fn step(&self, slice: &Slice) -> bool {
        let catalog = self.reads.view.published().catalog;
        let is_removed = |keyspace: &KeyspaceId, _: &mut _| catalog.indexes(*keyspace).is_empty();
        // Large indexes take long to free, so that follows the release of the lock.
        let removed: Vec<_> = self.keyspaces.lock().extract_if(.., is_removed).collect();
        drop(removed);
        let mut has_work = false;
        for keyspace in catalog.indexed_keyspaces() {
            let found = Found { keyspace, kind: KeyspaceKind::Doc, catalog: catalog.clone() };
            has_work |= self.work_on(&found, |indexes| {
                indexes.update(u64::MAX, slice)?;
                indexes.build(slice)?;
                let is_building = indexes.slots.values().any(|slot| matches!(slot, Slot::Building(..)));
                Ok(is_building || self.reads.view.index_backlog.len(keyspace) != Some(0))
            }) == Some(true);
        }
        has_work
    }

    /// The ready indexes of a keyspace, once they cover all that was published before the first call. `None` if that needs
    /// another slice. `target` is the caller's memory between the calls.
    pub(super) fn current(&self, found: &Found, target: &mut Option<u64>, slice: &Slice) -> Option<Vec<Arc<Index>>> {
        if found.catalog.indexes(found.keyspace).is_empty() || self.cache.is_loading() {
            return Some(Vec::new());
        }
        let current = self.work_on(found, |indexes| {
            let backlog = || self.reads.view.index_backlog.len(found.keyspace);
            let target = *target.get_or_insert_with(|| indexes.updates + backlog().unwrap_or(0) as u64);
            let has_rendering =
                Arc::ptr_eq(&indexes.found.catalog, &found.catalog) || indexes.rendering == rendering(found);
            if !has_rendering || !indexes.slots.values().any(|slot| matches!(slot, Slot::Ready(_))) {
                return Ok(Some(Vec::new()));
            }
            indexes.update(target, slice)?;
            let ready = indexes.slots.values().filter(|slot| matches!(slot, Slot::Ready(_)));
            Ok(match backlog() {
                None => Some(Vec::new()),
                Some(left) if left > 0 && indexes.updates < target => None,
                Some(_) => Some(ready.filter_map(Slot::index).cloned().collect()),
            })
        });
        current.unwrap_or(Some(Vec::new()))
    }

    /// The indexes that the catalog defines for a keyspace.
    pub(super) fn views(&self, catalog: &Catalog, keyspace: KeyspaceId) -> Vec<IndexView> {
        let shared = self.keyspaces.lock().get(&keyspace).cloned();
        let sizes = shared.map(|shared| shared.sizes.lock().clone()).unwrap_or_default();
        let view = |paths: &Vec<String>| {
            let (state, entries, bytes) = sizes.get(paths).copied().unwrap_or_default();
            let mut view = IndexView::default();
            view.keyspace = catalog.name_of(keyspace);
            view.paths.clone_from(paths);
            view.state = state;
            view.entries = Some(entries as u64);
            view.bytes = Some(bytes as u64);
            view
        };
        catalog.indexes(keyspace).iter().map(view).collect()
    }

    /// Adds the loaded indexes of a keyspace, which cover all but its backlog.
    pub(super) fn install(&self, found: &Found, ready: &ReadyIndexes) {
        let mut indexes = self.new_keyspace(found);
        indexes.rendering = ready.rendering;
        indexes.updates = ready.updates;
        indexes.slots.extend(ready.indexes.iter().cloned().map(|(paths, index)| (paths, Slot::Ready(index))));
        indexes.fit_memory();
        let earlier = self.keyspaces.lock().insert(found.keyspace, Shared::new(indexes));
        debug_assert!(earlier.is_none(), "nothing has used the backlog");
    }

    /// The indexes of a keyspace that a cache file can have.
    pub(super) fn ready(&self, found: &Found) -> Option<ReadyIndexes> {
        self.work_on(found, |state| {
            let ready = state.slots.iter().filter(|(_, slot)| matches!(slot, Slot::Ready(_)));
            let indexes = ready.filter_map(|(paths, slot)| Some((paths.clone(), slot.index()?.clone()))).collect();
            Ok(ReadyIndexes { indexes, rendering: state.rendering, updates: state.updates })
        })
    }

    /// Records the keys that are updated until [`Indexes::end_copy`].
    pub(super) fn begin_copy(&self, found: &Found) -> Option<()> {
        self.work_on(found, |indexes| {
            indexes.updated_keys = Some(Vec::new());
            Ok(())
        })
    }

    /// Those keys, and the keys of the backlog. `None` if one of the copied indexes has missed a change.
    pub(super) fn end_copy(&self, found: &Found, copied: &ReadyIndexes) -> Option<Vec<Bytes>> {
        let keys = self.work_on(found, |indexes| {
            let is_current = copied.indexes.iter().all(|(paths, copy)| {
                matches!(indexes.slots.get(paths), Some(Slot::Ready(index)) if Arc::ptr_eq(index, copy))
            });
            let updated = indexes.updated_keys.take().filter(|_| is_current);
            Ok(updated.zip(self.reads.view.index_backlog.keys(found.keyspace)))
        });
        let (updated, waiting) = keys.flatten()?;
        Some(updated.iter().chain(&waiting).map(RecordKey::key_bytes).collect())
    }

    fn new_keyspace(&self, found: &Found) -> KeyspaceIndexes {
        KeyspaceIndexes::new(found, self.reads.clone(), self.driver.clone(), self.memory.clone())
    }

    /// Runs `work` on indexes that follow the newest catalog. Returns `None` after an error, which restarts them.
    fn work_on<T>(&self, found: &Found, work: impl FnOnce(&mut KeyspaceIndexes) -> Result<T, Refusal>) -> Option<T> {
        let new = || Shared::new(self.new_keyspace(found));
        let shared = self.keyspaces.lock().entry(found.keyspace).or_insert_with(new).clone();
        let mut indexes = shared.state.lock();
        // Only the current indexes of a keyspace may take keys from its backlog.
        self.keyspaces.lock().get(&found.keyspace).filter(|current| Arc::ptr_eq(current, &shared))?;
        indexes.follow_catalog(&shared.sizes);
        let result = work(&mut indexes).inspect_err(|error| {
            tracing::warn!(keyspace = found.catalog.name_of(found.keyspace), %error, "cannot update the indexes");
        });
        indexes.has_failed = result.is_err();
        shared.was_unreadable.fetch_or(indexes.has_failed, Ordering::Relaxed);
        indexes.fit_memory();
        indexes.plan_retry();
        let mut sizes = shared.sizes.lock();
        sizes.retain(|paths, _| indexes.slots.contains_key(paths));
        for (paths, slot) in &indexes.slots {
            let (entries, bytes) = slot.size();
            let state = if indexes.retried.contains(paths) { IndexState::Dropped } else { slot.state() };
            match sizes.get_mut(paths) {
                Some(size) => *size = (state, entries, bytes),
                None => _ = sizes.insert(paths.clone(), (state, entries, bytes)),
            }
        }
        result.ok()
    }
}
