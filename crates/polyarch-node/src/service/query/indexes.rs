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

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use parking_lot::Mutex;
use polyarch_protocol::catalog::{Catalog, KeyspaceKind};
use polyarch_protocol::client::Refusal;
use polyarch_protocol::query::{IndexState, IndexView, index_paths};
use polyarch_protocol::{Event, KeyspaceId, RecordKey};
use polyarch_query::{Index, Indexer, Scans};

use super::build::{Build, Progress};
use super::cache::IndexCache;
use super::{KeyspaceSource, Slice};
use crate::channels::ToDriver;
use crate::service::Service;
use crate::service::reads::Found;
use crate::service::render::hash_values;
use crate::view::View;

/// The delay before a dropped index is built again. It doubles with each failure.
const RETRY_MIN: Duration = Duration::from_secs(5);
const RETRY_MAX: Duration = Duration::from_secs(600);

/// The memory that all indexes of a process share.
pub(crate) struct IndexMemory {
    bytes_max: usize,
    used_bytes: AtomicUsize,
}

impl IndexMemory {
    pub(crate) fn new(bytes_max: usize) -> Self {
        Self { bytes_max, used_bytes: AtomicUsize::new(0) }
    }

    pub(super) fn free_bytes(&self) -> usize {
        self.bytes_max.saturating_sub(self.used_bytes.load(Ordering::Relaxed))
    }

    /// `None` if less is free.
    pub(super) fn reserve(&self, bytes: usize) -> Option<Reservation<'_>> {
        let add = |used: usize| used.checked_add(bytes).filter(|sum| *sum <= self.bytes_max);
        self.used_bytes.try_update(Ordering::Relaxed, Ordering::Relaxed, add).ok()?;
        Some(Reservation { memory: self, bytes })
    }
}

/// Memory that counts as used until this is dropped.
pub(super) struct Reservation<'a> {
    memory: &'a IndexMemory,
    bytes: usize,
}

impl Drop for Reservation<'_> {
    fn drop(&mut self) {
        self.memory.used_bytes.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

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
    pub(super) memory: Arc<IndexMemory>,
    pub(crate) cache: IndexCache,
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
    sizes: Mutex<BTreeMap<Vec<String>, (IndexState, usize, usize)>>,
    /// Whether reading the keyspace has ever failed. Readiness then does not wait for it.
    was_unreadable: AtomicBool,
}

impl Shared {
    fn new(indexes: KeyspaceIndexes) -> Arc<Self> {
        Arc::new(Self { state: Mutex::new(indexes), sizes: Mutex::default(), was_unreadable: AtomicBool::new(false) })
    }
}

/// The indexes of one keyspace.
struct KeyspaceIndexes {
    /// The catalog with which records are indexed, and its [`rendering`].
    found: Found,
    rendering: u64,
    slots: BTreeMap<Vec<String>, Slot>,
    /// How many keys were taken from the backlog.
    updates: u64,
    /// Those keys, while the indexes are copied for their cache file.
    updated_keys: Option<Vec<RecordKey>>,
    /// The state store could not be read. The next write or query starts the build again.
    has_failed: bool,
    /// When the dropped indexes are built again, because the documents may have changed.
    retry_at: Option<Instant>,
    retry_delay: Duration,
    /// The indexes of such a build. They count as dropped until they are ready.
    retried: BTreeSet<Vec<String>>,
    memory: Arc<IndexMemory>,
    /// Its part of the used memory.
    bytes: usize,
}

enum Slot {
    /// With the last key that was read.
    Building(Arc<Index>, Option<Bytes>),
    Ready(Arc<Index>),
    Dropped,
}

impl Slot {
    fn index(&self) -> Option<&Arc<Index>> {
        match self {
            Self::Building(index, _) | Self::Ready(index) => Some(index),
            Self::Dropped => None,
        }
    }

    fn state(&self) -> IndexState {
        match self {
            Self::Building(..) => IndexState::Building,
            Self::Ready(_) => IndexState::Ready,
            Self::Dropped => IndexState::Dropped,
        }
    }

    fn has_overflowed(&self) -> bool {
        self.index().is_some_and(|index| index.has_overflowed())
    }

    /// The entries and the bytes.
    fn size(&self) -> (usize, usize) {
        self.index().map_or((0, 0), |index| index.size())
    }
}

impl Indexes {
    pub(crate) fn new(memory: Arc<IndexMemory>, cache: IndexCache) -> Self {
        Self {
            memory,
            cache,
            keyspaces: Mutex::default(),
            has_started: AtomicBool::new(false),
            scans: Scans::default(),
        }
    }

    /// The indexes that the node has yet to build after its start.
    pub(crate) fn awaited(&self, view: &View) -> Vec<IndexView> {
        if self.has_started.load(Ordering::Relaxed) {
            return Vec::new();
        }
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
    pub(super) fn maintain(&self, service: &Service, slice: &Slice) -> bool {
        let catalog = service.view.published().catalog;
        let is_removed = |keyspace: &KeyspaceId, _: &mut _| catalog.indexes(*keyspace).is_empty();
        // Large indexes take long to free, so that follows the release of the lock.
        let removed: Vec<_> = self.keyspaces.lock().extract_if(.., is_removed).collect();
        drop(removed);
        let mut has_work = false;
        for keyspace in catalog.indexed_keyspaces() {
            let found = Found { keyspace, kind: KeyspaceKind::Doc, catalog: catalog.clone() };
            has_work |= self.work_on(service, &found, |indexes| {
                indexes.update(service, u64::MAX, slice)?;
                indexes.build(service, slice)?;
                let is_building = indexes.slots.values().any(|slot| matches!(slot, Slot::Building(..)));
                Ok(is_building || service.view.index_backlog.len(keyspace) != Some(0))
            }) == Some(true);
        }
        has_work
    }

    /// The ready indexes of a keyspace, once they cover all that was published before the first call. `None` if that needs
    /// another slice. `target` is the caller's memory between the calls.
    pub(super) fn current(
        &self,
        service: &Service,
        found: &Found,
        target: &mut Option<u64>,
        slice: &Slice,
    ) -> Option<Vec<Arc<Index>>> {
        if found.catalog.indexes(found.keyspace).is_empty() || self.cache.is_loading() {
            return Some(Vec::new());
        }
        let current = self.work_on(service, found, |indexes| {
            let backlog = || service.view.index_backlog.len(found.keyspace);
            let target = *target.get_or_insert_with(|| indexes.updates + backlog().unwrap_or(0) as u64);
            let has_rendering =
                Arc::ptr_eq(&indexes.found.catalog, &found.catalog) || indexes.rendering == rendering(found);
            if !has_rendering || !indexes.slots.values().any(|slot| matches!(slot, Slot::Ready(_))) {
                return Ok(Some(Vec::new()));
            }
            indexes.update(service, target, slice)?;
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
    pub(crate) fn views(&self, catalog: &Catalog, keyspace: KeyspaceId) -> Vec<IndexView> {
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
    pub(super) fn install(&self, service: &Service, found: &Found, ready: &ReadyIndexes) {
        let mut indexes = KeyspaceIndexes::new(found, self.memory.clone());
        indexes.rendering = ready.rendering;
        indexes.updates = ready.updates;
        indexes.slots.extend(ready.indexes.iter().cloned().map(|(paths, index)| (paths, Slot::Ready(index))));
        indexes.fit_memory(service);
        let earlier = self.keyspaces.lock().insert(found.keyspace, Shared::new(indexes));
        debug_assert!(earlier.is_none(), "nothing has used the backlog");
    }

    /// The indexes of a keyspace that a cache file can have.
    pub(super) fn ready(&self, service: &Service, found: &Found) -> Option<ReadyIndexes> {
        self.work_on(service, found, |state| {
            let ready = state.slots.iter().filter(|(_, slot)| matches!(slot, Slot::Ready(_)));
            let indexes = ready.filter_map(|(paths, slot)| Some((paths.clone(), slot.index()?.clone()))).collect();
            Ok(ReadyIndexes { indexes, rendering: state.rendering, updates: state.updates })
        })
    }

    /// Records the keys that are updated until [`Indexes::end_copy`].
    pub(super) fn begin_copy(&self, service: &Service, found: &Found) -> Option<()> {
        self.work_on(service, found, |indexes| {
            indexes.updated_keys = Some(Vec::new());
            Ok(())
        })
    }

    /// Those keys, and the keys of the backlog. `None` if one of the copied indexes has missed a change.
    pub(super) fn end_copy(&self, service: &Service, found: &Found, copied: &ReadyIndexes) -> Option<Vec<Bytes>> {
        let keys = self.work_on(service, found, |indexes| {
            let is_current = copied.indexes.iter().all(|(paths, copy)| {
                matches!(indexes.slots.get(paths), Some(Slot::Ready(index)) if Arc::ptr_eq(index, copy))
            });
            let updated = indexes.updated_keys.take().filter(|_| is_current);
            Ok(updated.zip(service.view.index_backlog.keys(found.keyspace)))
        });
        let (updated, waiting) = keys.flatten()?;
        Some(updated.iter().chain(&waiting).map(RecordKey::key_bytes).collect())
    }

    /// Runs `work` on indexes that follow the newest catalog. Returns `None` after an error, which restarts them.
    fn work_on<T>(
        &self,
        service: &Service,
        found: &Found,
        work: impl FnOnce(&mut KeyspaceIndexes) -> Result<T, Refusal>,
    ) -> Option<T> {
        let new = || Shared::new(KeyspaceIndexes::new(found, self.memory.clone()));
        let shared = self.keyspaces.lock().entry(found.keyspace).or_insert_with(new).clone();
        let mut indexes = shared.state.lock();
        // Only the current indexes of a keyspace may take keys from its backlog.
        self.keyspaces.lock().get(&found.keyspace).filter(|current| Arc::ptr_eq(current, &shared))?;
        indexes.follow_catalog(service, &shared);
        let result = work(&mut indexes).inspect_err(|error| {
            tracing::warn!(keyspace = found.catalog.name_of(found.keyspace), %error, "cannot update the indexes");
        });
        indexes.has_failed = result.is_err();
        shared.was_unreadable.fetch_or(indexes.has_failed, Ordering::Relaxed);
        indexes.fit_memory(service);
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

/// Frees an index on another thread, because that can take a second.
fn discard(slot: Slot) {
    tokio::task::spawn_blocking(move || drop(slot));
}

/// It changes if the values of a read may change without a write or a deadline.
pub(super) fn rendering(found: &Found) -> u64 {
    let mut hasher = DefaultHasher::new();
    found.catalog.schema().level().number().hash(&mut hasher);
    hash_values(&found.catalog, found.keyspace, &mut hasher);
    hasher.finish()
}

impl KeyspaceIndexes {
    fn new(found: &Found, memory: Arc<IndexMemory>) -> Self {
        let found = Found { catalog: Arc::default(), ..*found };
        Self {
            found,
            rendering: 0,
            slots: BTreeMap::new(),
            updates: 0,
            updated_keys: None,
            has_failed: false,
            retry_at: None,
            retry_delay: RETRY_MIN,
            retried: BTreeSet::new(),
            memory,
            bytes: 0,
        }
    }

    /// Adds and removes indexes, and restarts all of them if they have missed changes or reads have other values.
    fn follow_catalog(&mut self, service: &Service, shared: &Shared) {
        let keyspace = self.found.keyspace;
        let backlog = &service.view.index_backlog;
        let catalog = service.view.published().catalog;
        let mut is_outdated = self.has_failed || backlog.len(keyspace).is_none();
        let is_retry = self.retry_at.take_if(|at| *at <= Instant::now()).is_some();
        if !is_outdated && !is_retry && Arc::ptr_eq(&catalog, &self.found.catalog) {
            return;
        }
        self.found.catalog = catalog;
        let before = std::mem::replace(&mut self.rendering, rendering(&self.found));
        is_outdated |= before != self.rendering;
        if is_outdated {
            std::mem::take(&mut self.slots).into_values().for_each(discard);
            shared.sizes.lock().clear();
            backlog.start(keyspace);
        }
        let defined = self.found.catalog.indexes(keyspace);
        if is_retry {
            let dropped = self.slots.extract_if(.., |_, slot| matches!(slot, Slot::Dropped));
            self.retried.extend(dropped.map(|(paths, _)| paths));
        }
        // The memory of a removed index may suffice for one that was dropped.
        let has_removals = self.slots.keys().any(|paths| !defined.contains(paths));
        let is_removed = |paths: &Vec<String>, slot: &mut Slot| {
            !defined.contains(paths) || (has_removals && matches!(slot, Slot::Dropped))
        };
        self.slots.extract_if(.., is_removed).for_each(|(_, slot)| discard(slot));
        for paths in defined {
            if !self.slots.contains_key(paths) {
                let parsed = index_paths(paths).expect("the catalog has only valid indexes");
                let index = Index::new(parsed, self.found.declarations());
                self.slots.insert(paths.clone(), Slot::Building(Arc::new(index), None));
                backlog.changed.notify_one();
            }
        }
    }

    /// Indexes keys from the backlog, at least one, until `target` have been taken.
    fn update(&mut self, service: &Service, target: u64, slice: &Slice) -> Result<(), Refusal> {
        let source = &KeyspaceSource { service, found: &self.found };
        let indexes: Vec<_> = self.slots.values().filter_map(Slot::index).cloned().collect();
        let indexer = Indexer::new(source, &indexes, self.memory.free_bytes());
        let before = self.updates;
        while self.updates < target
            && let Some(key) = service.view.index_backlog.pop(self.found.keyspace)
        {
            self.updates += 1;
            indexer.update(key.key())?;
            if let Some(keys) = &mut self.updated_keys {
                keys.push(key);
            }
            if slice.is_over() || indexer.is_full() {
                break;
            }
        }
        // A dropped index must be freed by `discard`, and not under the lock.
        drop(indexes);
        if self.updates > before {
            self.fit_memory(service);
        }
        Ok(())
    }

    /// Reads the next records for the indexes whose builds are the least advanced.
    fn build(&mut self, service: &Service, slice: &Slice) -> Result<(), Refusal> {
        let position = |slot: &Slot| if let Slot::Building(_, after) = slot { Some(after.clone()) } else { None };
        while let Some(start) = self.slots.values().filter_map(position).min() {
            let is_next = |slot: &Slot| position(slot).as_ref() == Some(&start);
            let indexes = self.slots.values().filter(|slot| is_next(slot)).filter_map(Slot::index).cloned().collect();
            let source = &KeyspaceSource { service, found: &self.found };
            let progress =
                Build { source, indexes, free_bytes: self.memory.free_bytes() }.advance(start.clone(), slice)?;
            for slot in self.slots.values_mut().filter(|slot| is_next(slot)) {
                let index = slot.index().expect("it is being built").clone();
                *slot = match &progress {
                    Progress::Complete => Slot::Ready(index),
                    Progress::Partial(after) => Slot::Building(index, after.clone()),
                };
            }
            self.fit_memory(service);
            if slice.is_over() {
                break;
            }
        }
        Ok(())
    }

    fn plan_retry(&mut self) {
        self.retried.retain(|paths| matches!(self.slots.get(paths), Some(Slot::Building(..))));
        if self.retry_at.is_some() || !self.retried.is_empty() {
            return;
        }
        if self.slots.values().any(|slot| matches!(slot, Slot::Dropped)) {
            self.retry_at = Some(Instant::now() + self.retry_delay);
            self.retry_delay = RETRY_MAX.min(2 * self.retry_delay);
        } else {
            self.retry_delay = RETRY_MIN;
        }
    }

    /// Drops the indexes that have overflowed, and others while their growth exceeds the limit: those that are being built
    /// first, and then the largest.
    fn fit_memory(&mut self, service: &Service) {
        let mut has_grown = false;
        loop {
            let bytes: usize = self.slots.values().map(|slot| slot.size().1).sum();
            has_grown |= bytes > self.bytes;
            let growth = bytes.wrapping_sub(std::mem::replace(&mut self.bytes, bytes));
            // The addition wraps, so it also subtracts.
            let used_bytes = self.memory.used_bytes.fetch_add(growth, Ordering::Relaxed).wrapping_add(growth);
            // A retry stops early, so that it causes no drop in another keyspace.
            let is_retried = |paths, slot: &Slot| self.retried.contains(paths) && slot.size().1 > 0;
            let has_retry = self.slots.iter().any(|(paths, slot)| is_retried(paths, slot));
            let spare_bytes = if has_retry { self.memory.bytes_max / 10 } else { 0 };
            let fits = !has_grown || used_bytes + spare_bytes <= self.memory.bytes_max;
            if fits && !self.slots.values().any(Slot::has_overflowed) {
                return;
            }
            let held = self.slots.iter_mut().filter(|(_, slot)| slot.size().1 > 0 || slot.has_overflowed());
            let Some((paths, slot)) = held.max_by_key(|(paths, slot)| {
                (
                    slot.has_overflowed(),
                    self.retried.contains(*paths),
                    matches!(slot, Slot::Building(..)),
                    slot.size().1,
                )
            }) else {
                return;
            };
            if !self.retried.contains(paths) {
                let keyspace = self.found.catalog.name_of(self.found.keyspace);
                // Sending fails only if the node is stopping.
                let _ = service.driver.send(ToDriver::LogEvent(Event::IndexDropped { keyspace, paths: paths.clone() }));
            }
            discard(std::mem::replace(slot, Slot::Dropped));
        }
    }
}

impl Drop for KeyspaceIndexes {
    fn drop(&mut self) {
        self.memory.used_bytes.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}
