//! The indexes of one keyspace: their builds, their updates, and their share of the memory.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use bytes::Bytes;
use parking_lot::Mutex;
use polyarch_model::api::Refusal;
use polyarch_model::api::event::Event;
use polyarch_model::api::query::IndexState;
use polyarch_model::model::index::index_paths;
use polyarch_model::model::keyspace::RecordKey;
use polyarch_query::{Index, Indexer};

use super::build::{Build, Progress};
use super::memory::IndexMemory;
use super::{KeyspaceSource, Slice};
use crate::channels::{ToDriver, ToDriverSender};
use crate::reads::Reads;
use crate::reads::render::hash_values;
use crate::view::Found;

/// The delay before a dropped index is built again. It doubles with each failure.
const RETRY_MIN: Duration = Duration::from_secs(5);
const RETRY_MAX: Duration = Duration::from_secs(600);

/// The state, the entries and the bytes of each index.
pub(super) type Sizes = Mutex<BTreeMap<Vec<String>, (IndexState, usize, usize)>>;

/// The indexes of one keyspace.
pub(super) struct KeyspaceIndexes {
    /// The catalog with which records are indexed, and its [`rendering`].
    pub(super) found: Found,
    pub(super) rendering: u64,
    pub(super) slots: BTreeMap<Vec<String>, Slot>,
    /// How many keys were taken from the backlog.
    pub(super) updates: u64,
    /// Those keys, while the indexes are copied for their cache file.
    pub(super) updated_keys: Option<Vec<RecordKey>>,
    /// The state store could not be read. The next write or query starts the build again.
    pub(super) has_failed: bool,
    /// When the dropped indexes are built again, because the documents may have changed.
    retry_at: Option<Instant>,
    retry_delay: Duration,
    /// The indexes of such a build. They count as dropped until they are ready.
    pub(super) retried: BTreeSet<Vec<String>>,
    reads: Arc<Reads>,
    driver: ToDriverSender,
    memory: Arc<IndexMemory>,
    /// Its part of the used memory.
    bytes: usize,
}

pub(super) enum Slot {
    /// With the last key that was read.
    Building(Arc<Index>, Option<Bytes>),
    Ready(Arc<Index>),
    Dropped,
}

impl Slot {
    pub(super) fn index(&self) -> Option<&Arc<Index>> {
        match self {
            Self::Building(index, _) | Self::Ready(index) => Some(index),
            Self::Dropped => None,
        }
    }

    pub(super) fn state(&self) -> IndexState {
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
    pub(super) fn size(&self) -> (usize, usize) {
        self.index().map_or((0, 0), |index| index.size())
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
    pub(super) fn new(found: &Found, reads: Arc<Reads>, driver: ToDriverSender, memory: Arc<IndexMemory>) -> Self {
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
            reads,
            driver,
            memory,
            bytes: 0,
        }
    }

    /// Adds and removes indexes, and restarts all of them if they have missed changes or reads have other values.
    pub(super) fn follow_catalog(&mut self, sizes: &Sizes) {
        let keyspace = self.found.keyspace;
        let backlog = &self.reads.view.index_backlog;
        let catalog = self.reads.view.published().catalog;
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
            sizes.lock().clear();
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
    pub(super) fn update(&mut self, target: u64, slice: &Slice) -> Result<(), Refusal> {
        let source = &KeyspaceSource { reads: &self.reads, found: &self.found };
        let indexes: Vec<_> = self.slots.values().filter_map(Slot::index).cloned().collect();
        let indexer = Indexer::new(source, &indexes, self.memory.free_bytes());
        let before = self.updates;
        while self.updates < target
            && let Some(key) = self.reads.view.index_backlog.pop(self.found.keyspace)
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
            self.fit_memory();
        }
        Ok(())
    }

    /// Reads the next records for the indexes whose builds are the least advanced.
    pub(super) fn build(&mut self, slice: &Slice) -> Result<(), Refusal> {
        let position = |slot: &Slot| if let Slot::Building(_, after) = slot { Some(after.clone()) } else { None };
        while let Some(start) = self.slots.values().filter_map(position).min() {
            let is_next = |slot: &Slot| position(slot).as_ref() == Some(&start);
            let indexes = self.slots.values().filter(|slot| is_next(slot)).filter_map(Slot::index).cloned().collect();
            let source = &KeyspaceSource { reads: &self.reads, found: &self.found };
            let progress =
                Build { source, indexes, free_bytes: self.memory.free_bytes() }.advance(start.clone(), slice)?;
            for slot in self.slots.values_mut().filter(|slot| is_next(slot)) {
                let index = slot.index().expect("it is being built").clone();
                *slot = match &progress {
                    Progress::Complete => Slot::Ready(index),
                    Progress::Partial(after) => Slot::Building(index, after.clone()),
                };
            }
            self.fit_memory();
            if slice.is_over() {
                break;
            }
        }
        Ok(())
    }

    pub(super) fn plan_retry(&mut self) {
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
    pub(super) fn fit_memory(&mut self) {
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
                let _ = self.driver.send(ToDriver::LogEvent(Event::IndexDropped { keyspace, paths: paths.clone() }));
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
