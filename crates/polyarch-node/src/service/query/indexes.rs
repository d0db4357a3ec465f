//! The building and updating of a node's indexes.
//!
//! **Architecture Invariant:** a ready index has entries for all that its documents' records yield at any time, before and
//! after each deadline, except for the keys in the [backlog](crate::index_backlog). No clock therefore affects an index.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use parking_lot::Mutex;
use polyarch_crdt::{Record, expiry};
use polyarch_protocol::catalog::{Catalog, KeyspaceKind};
use polyarch_protocol::query::{IndexState, IndexView, index_paths};
use polyarch_protocol::{Event, KeyspaceId};
use polyarch_store::state::{ScanBudget, ScanRange, StateError};

use super::index::Index;
use super::{Documents, Slice};
use crate::channels::ToDriver;
use crate::service::Service;
use crate::service::reads::{Found, PAGE_BYTES};
use crate::service::render::hash_values;

/// The records that a build reads at a time.
const BUILD_BUDGET: ScanBudget = ScanBudget::new(256, PAGE_BYTES);

/// The memory that all indexes of a process share.
pub(crate) struct IndexMemory {
    bytes_max: usize,
    used_bytes: AtomicUsize,
}

impl IndexMemory {
    pub(crate) fn new(bytes_max: usize) -> Self {
        Self { bytes_max, used_bytes: AtomicUsize::new(0) }
    }
}

/// The indexes of the root or of one placement.
pub(crate) struct Indexes {
    memory: Arc<IndexMemory>,
    keyspaces: Mutex<BTreeMap<KeyspaceId, Arc<Shared>>>,
}

struct Shared {
    /// Held during each slice of work, so that updates apply in the order in which they read their records.
    state: Mutex<KeyspaceIndexes>,
    /// For reports, which must not wait for that.
    sizes: Mutex<BTreeMap<Vec<String>, (IndexState, usize, usize)>>,
}

/// The indexes of one keyspace.
struct KeyspaceIndexes {
    /// The catalog with which records are indexed, and its [`rendering`].
    found: Found,
    rendering: u64,
    slots: BTreeMap<Vec<String>, Slot>,
    /// How many keys were taken from the backlog.
    updates: u64,
    /// The state store could not be read. The next write or query starts the build again.
    has_failed: bool,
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

    /// The entries and the bytes.
    fn size(&self) -> (usize, usize) {
        let entries = self.index().map(|index| index.entries.read());
        entries.map_or((0, 0), |entries| (entries.len(), entries.memory_bytes()))
    }
}

impl Indexes {
    pub(crate) fn new(memory: Arc<IndexMemory>) -> Self {
        Self { memory, keyspaces: Mutex::default() }
    }

    /// Whether there is any index to build, update or remove.
    pub(super) fn is_in_use(&self, catalog: &Catalog) -> bool {
        catalog.indexed_keyspaces().next().is_some() || !self.keyspaces.lock().is_empty()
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
        if found.catalog.indexes(found.keyspace).is_empty() {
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

    /// Runs `work` on indexes that follow the newest catalog. Returns `None` after an error, which restarts them.
    fn work_on<T>(
        &self,
        service: &Service,
        found: &Found,
        work: impl FnOnce(&mut KeyspaceIndexes) -> Result<T, StateError>,
    ) -> Option<T> {
        let new = || {
            let state = Mutex::new(KeyspaceIndexes::new(found, self.memory.clone()));
            Arc::new(Shared { state, sizes: Mutex::default() })
        };
        let shared = self.keyspaces.lock().entry(found.keyspace).or_insert_with(new).clone();
        let mut indexes = shared.state.lock();
        // Only the current indexes of a keyspace may take keys from its backlog.
        self.keyspaces.lock().get(&found.keyspace).filter(|current| Arc::ptr_eq(current, &shared))?;
        indexes.follow_catalog(service);
        let result = work(&mut indexes).inspect_err(|error| {
            tracing::warn!(keyspace = found.catalog.name_of(found.keyspace), %error, "cannot update the indexes");
        });
        indexes.has_failed = result.is_err();
        indexes.fit_memory(service);
        let mut sizes = shared.sizes.lock();
        sizes.retain(|paths, _| indexes.slots.contains_key(paths));
        for (paths, slot) in &indexes.slots {
            let (entries, bytes) = slot.size();
            match sizes.get_mut(paths) {
                Some(size) => *size = (slot.state(), entries, bytes),
                None => _ = sizes.insert(paths.clone(), (slot.state(), entries, bytes)),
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
fn rendering(found: &Found) -> u64 {
    let mut hasher = DefaultHasher::new();
    found.catalog.schema().level().number().hash(&mut hasher);
    hash_values(&found.catalog, found.keyspace, &mut hasher);
    hasher.finish()
}

impl KeyspaceIndexes {
    fn new(found: &Found, memory: Arc<IndexMemory>) -> Self {
        let found = Found { catalog: Arc::default(), ..*found };
        Self { found, rendering: 0, slots: BTreeMap::new(), updates: 0, has_failed: false, memory, bytes: 0 }
    }

    /// Adds and removes indexes, and restarts all of them if they have missed changes or reads have other values.
    fn follow_catalog(&mut self, service: &Service) {
        let keyspace = self.found.keyspace;
        let backlog = &service.view.index_backlog;
        let catalog = service.view.published().catalog;
        let mut is_outdated = self.has_failed || backlog.len(keyspace).is_none();
        if !is_outdated && Arc::ptr_eq(&catalog, &self.found.catalog) {
            return;
        }
        self.found.catalog = catalog;
        let before = std::mem::replace(&mut self.rendering, rendering(&self.found));
        is_outdated |= before != self.rendering;
        if is_outdated {
            std::mem::take(&mut self.slots).into_values().for_each(discard);
            backlog.start(keyspace);
        }
        let defined = self.found.catalog.indexes(keyspace);
        // The memory of a removed index may suffice for one that was dropped.
        let has_removals = self.slots.keys().any(|paths| !defined.contains(paths));
        let is_removed = |paths: &Vec<String>, slot: &mut Slot| {
            !defined.contains(paths) || (has_removals && matches!(slot, Slot::Dropped))
        };
        self.slots.extract_if(.., is_removed).for_each(|(_, slot)| discard(slot));
        for paths in defined {
            if !self.slots.contains_key(paths) {
                let parsed = index_paths(paths).expect("the catalog has only valid indexes");
                let index = Index::new(parsed.into_iter().map(|path| path.typed(self.found.declarations())).collect());
                self.slots.insert(paths.clone(), Slot::Building(Arc::new(index), None));
                backlog.changed.notify_one();
            }
        }
    }

    /// Indexes keys from the backlog, at least one, until `target` have been taken.
    fn update(&mut self, service: &Service, target: u64, slice: &Slice) -> Result<(), StateError> {
        let indexes: Vec<&Arc<Index>> = self.slots.values().filter_map(Slot::index).collect();
        while self.updates < target
            && let Some(key) = service.view.index_backlog.pop(self.found.keyspace)
        {
            self.updates += 1;
            if !indexes.is_empty() {
                self.index_record(service, &indexes, key.key(), &*service.view.records.get(&key)?);
            }
            if slice.is_over() {
                break;
            }
        }
        Ok(())
    }

    /// Reads the next records for the indexes whose builds are the least advanced.
    fn build(&mut self, service: &Service, slice: &Slice) -> Result<(), StateError> {
        let position = |slot: &Slot| if let Slot::Building(_, after) = slot { Some(after.clone()) } else { None };
        while let Some(start) = self.slots.values().filter_map(position).min() {
            let is_next = |slot: &Slot| position(slot).as_ref() == Some(&start);
            let indexes: Vec<&Arc<Index>> =
                self.slots.values().filter(|slot| is_next(slot)).filter_map(Slot::index).collect();
            let range = ScanRange::prefix_after(self.found.keyspace, b"", start.as_deref());
            let page = service.view.records.scan(&range, BUILD_BUDGET)?;
            let mut is_complete = !page.is_full();
            let mut last = None;
            for (key, record) in &page.records {
                if last.is_some() && slice.rules.is_spent() {
                    is_complete = false;
                    break;
                }
                self.index_record(service, &indexes, key.key(), record);
                last = Some(key);
            }
            for slot in self.slots.values_mut().filter(|slot| is_next(slot)) {
                let index = slot.index().expect("it is being built").clone();
                *slot = if is_complete {
                    Slot::Ready(index)
                } else {
                    Slot::Building(index, last.map(|key| key.key_bytes()))
                };
            }
            if slice.is_over() {
                break;
            }
        }
        Ok(())
    }

    fn index_record(&self, service: &Service, indexes: &[&Arc<Index>], key: &[u8], record: &Record) {
        let documents = Documents { merging: &service.merging, found: &self.found };
        let mut rows = vec![BTreeSet::new(); indexes.len()];
        let mut time_ms = 0;
        while time_ms != expiry::NEVER {
            documents.inspect(&record.visible(time_ms), |document| {
                indexes.iter().zip(&mut rows).for_each(|(index, rows)| index.add_rows(document, rows));
            });
            time_ms = if record.has_expiry() { expiry::next_deadline(record, time_ms) } else { expiry::NEVER };
        }
        // A plan reads several indexes, and must find the same version in each. It locks them in the same order.
        let mut locked: Vec<_> = indexes.iter().map(|index| index.entries.write()).collect();
        locked.iter_mut().zip(rows).for_each(|(entries, rows)| entries.set(key, rows, record.has_expiry()));
    }

    /// Drops indexes while their growth exceeds the limit: those that are being built first, and then the largest.
    fn fit_memory(&mut self, service: &Service) {
        let mut has_grown = false;
        loop {
            let bytes: usize = self.slots.values().map(|slot| slot.size().1).sum();
            has_grown |= bytes > self.bytes;
            let growth = bytes.wrapping_sub(std::mem::replace(&mut self.bytes, bytes));
            // The addition wraps, so it also subtracts.
            let used_bytes = self.memory.used_bytes.fetch_add(growth, Ordering::Relaxed).wrapping_add(growth);
            if !has_grown || used_bytes <= self.memory.bytes_max {
                return;
            }
            let held = self.slots.iter_mut().filter(|(_, slot)| slot.size().1 > 0);
            let Some((paths, slot)) = held.max_by_key(|(_, slot)| (matches!(slot, Slot::Building(..)), slot.size().1))
            else {
                return;
            };
            let keyspace = self.found.catalog.name_of(self.found.keyspace);
            // Sending fails only if the node is stopping.
            let _ = service.driver.send(ToDriver::LogEvent(Event::IndexDropped { keyspace, paths: paths.clone() }));
            discard(std::mem::replace(slot, Slot::Dropped));
        }
    }
}

impl Drop for KeyspaceIndexes {
    fn drop(&mut self) {
        self.memory.used_bytes.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}
