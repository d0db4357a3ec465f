//! The files that spare a start the build of its indexes, one for each keyspace.
//!
//! **Architecture Invariant:** a file proves by its own contents that it fits the data. Restores, snapshots and log
//! retention therefore need not know of it, and it can be deleted at any time.
//!
//! A file has both orders of the entries, so a start builds the trees in linear time. A start ignores the file, and
//! builds the indexes, if the log does not lead from the file's chain heads to the node's own. It also does so in these
//! cases:
//!
//! - The release, the Unicode version, the upgrade level, the types, the required fields or the merge rules differ.
//! - A checksum is wrong, or the indexes exceed their memory limit.
//! - The log since the file has more than 16 MiB plus 512 bytes for each entry, or its changed keys need 32 MiB.
//! - The state store was set aside as damaged, which removes the files.
//!
//! Writing a file leaves free the space for a copy of the state stores, and twice `disk_reserve_mib`. Below that space
//! and one reserve, the node removes the files. A disk that the retained log fills therefore has no cache.

mod file;
mod load;
mod replay;
mod save;
mod schedule;

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use polyarch_crdt::merge::MergeRules;
use polyarch_model::cluster::catalog::{Catalog, KeyspaceKind};
use polyarch_model::model::chain::ChainHeads;
use polyarch_model::model::keyspace::KeyspaceId;
use polyarch_model::storage::LogPosition;
use polyarch_query::{Index, IndexImage};
use polyarch_store::files::{Directory, Files};
use polyarch_store::{INDEX_CACHE, is_index_cache_file, spare_bytes};
use tokio::sync::oneshot;
use tracing::{debug, info, warn};

use super::indexes::ReadyIndexes;
use super::{Indexes, KeyspaceSource};
use crate::channels::ToDriver;
use crate::config::NodeConfig;
use crate::view::{Found, View};
use load::Load;
use save::Save;
use schedule::{Lag, Phase, pause_after};

/// Fewer entries are built about as fast as a file is synced.
const ENTRIES_MIN: usize = 1_000;

/// The cache of the root or of one placement. Its methods block.
pub(crate) struct IndexCache {
    data: Directory,
    directory: Directory,
    reserve_bytes: u64,
    /// The names and versions of the binary's own merge rules.
    rules: Vec<(String, u32)>,
    is_loading: AtomicBool,
    is_stopping: AtomicBool,
    /// Held during all work on the files.
    state: Mutex<State>,
}

struct State {
    /// The chain heads and the catalog with which the node has started, until the files are loaded.
    start: Option<(ChainHeads, Arc<Catalog>)>,
    files: BTreeMap<KeyspaceId, Written>,
    paused_until: Instant,
}

/// What a file has.
struct Written {
    indexes: Vec<Weak<Index>>,
    /// See [`ReadyIndexes::updates`].
    updates: u64,
    log_end: LogPosition,
    at: Instant,
}

impl Written {
    fn new(ready: &ReadyIndexes, log_end: LogPosition) -> Self {
        let indexes = ready.indexes.iter().map(|(_, index)| Arc::downgrade(index)).collect();
        Self { indexes, updates: ready.updates, log_end, at: Instant::now() }
    }

    fn is_due(&self, ready: &ReadyIndexes, log_end: LogPosition, phase: Phase) -> bool {
        let lag = Lag {
            entries: ready.size().0 as u64,
            changes: ready.updates.saturating_sub(self.updates),
            age: self.at.elapsed(),
            written_at: self.log_end,
            log_end,
        };
        let current = ready.indexes.iter().map(|(_, index)| Arc::as_ptr(index));
        lag.is_due(phase) || !self.indexes.iter().map(Weak::as_ptr).eq(current)
    }
}

impl IndexCache {
    /// Call it before the driver runs, so that the backlogs have every change after `heads`.
    pub(crate) fn new(config: &NodeConfig, rules: &MergeRules, view: &View, heads: ChainHeads) -> Self {
        let catalog = view.published().catalog;
        catalog.indexed_keyspaces().for_each(|keyspace| view.index_backlog.start(keyspace));
        let state = State { start: Some((heads, catalog)), files: BTreeMap::new(), paused_until: Instant::now() };
        Self {
            data: Directory::unopened(&config.data_dir),
            directory: Directory::unopened(config.data_dir.join(INDEX_CACHE)),
            reserve_bytes: config.storage.disk_reserve_mib << 20,
            rules: rules.registered().map(|(name, version)| (name.to_owned(), version)).collect(),
            is_loading: AtomicBool::new(true),
            is_stopping: AtomicBool::new(false),
            state: Mutex::new(state),
        }
    }

    /// Until the files are loaded, nothing may take keys from a backlog or restart it.
    pub(super) fn is_loading(&self) -> bool {
        self.is_loading.load(Ordering::Acquire)
    }

    pub(super) fn end_loading(&self) {
        self.is_loading.store(false, Ordering::Release);
    }

    /// Whether there may be a file to write or remove. It does not block.
    pub(super) fn is_in_use(&self, catalog: &Catalog) -> bool {
        catalog.indexed_keyspaces().next().is_some()
            || self.state.try_lock().is_some_and(|state| !state.files.is_empty())
    }

    /// Ends the loading and the background writes soon. It does not block.
    pub(super) fn interrupt(&self) {
        self.is_stopping.store(true, Ordering::Relaxed);
    }

    /// Waits for the work that was interrupted.
    pub(super) fn await_idle(&self) {
        drop(self.state.lock());
    }

    fn is_stopping(&self) -> bool {
        self.is_stopping.load(Ordering::Relaxed)
    }

    /// Installs the indexes of the usable files, and removes the others.
    pub(super) fn load(&self, indexes: &Indexes) {
        let mut state = self.state.lock();
        let Some((heads, catalog)) = state.start.take() else { return };
        for found in indexed_keyspaces(&catalog) {
            let Ok(file) = self.directory.open_to_read(&file_name(found.keyspace)) else { continue };
            let keyspace = catalog.name_of(found.keyspace);
            let source = &KeyspaceSource { reads: &indexes.reads, found: &found };
            let loaded = Load { indexes, source, heads: &heads, is_stopping: &|| self.is_stopping() }.run(file);
            match loaded {
                Ok((ready, log_end)) => {
                    info!(keyspace, entries = ready.size().0, changed = ready.updates, "loaded the index cache");
                    state.files.insert(found.keyspace, Written { updates: 0, ..Written::new(&ready, log_end) });
                }
                Err(_) if self.is_stopping() => return,
                Err(reason) => info!(keyspace, %reason, "the index cache is unusable; building the indexes"),
            }
        }
        let used: Vec<String> = state.files.keys().copied().map(file_name).collect();
        for name in self.directory.list().unwrap_or_default() {
            if is_index_cache_file(&name) && !used.contains(&name) && !self.is_stopping() {
                self.remove(&name);
            }
        }
        state.validate();
    }

    /// Writes and removes the files of a running node that are due.
    pub(super) fn maintain(&self, indexes: &Indexes) {
        let save = Save { indexes, heads: &|| durable_heads(indexes), is_stopping: &|| self.is_stopping() };
        self.review(&save, Phase::Running);
    }

    /// The same after the driver has stopped at `heads`. The data directory must still be locked.
    pub(super) fn finish(&self, indexes: &Indexes, heads: &ChainHeads) {
        self.review(&Save { indexes, heads: &|| Some(heads.clone()), is_stopping: &|| false }, Phase::Stopping);
    }

    fn review(&self, save: &Save<'_>, phase: Phase) {
        let mut state = self.state.lock();
        if self.is_loading() || (save.is_stopping)() {
            return;
        }
        let wanted = self.wanted(save.indexes);
        let is_unwanted = |keyspace: &KeyspaceId, _: &mut Written| !wanted.contains_key(keyspace);
        state.files.extract_if(.., is_unwanted).for_each(|(keyspace, _)| self.remove(&file_name(keyspace)));
        if phase == Phase::Running && Instant::now() < state.paused_until {
            return;
        }
        let mut spent = Duration::ZERO;
        for (found, ready) in wanted.into_values() {
            let log_end = save.indexes.reads.view.published().position;
            let is_due = state.files.get(&found.keyspace).is_none_or(|file| file.is_due(&ready, log_end, phase))
                || !self.directory.path().join(file_name(found.keyspace)).exists();
            if !is_due {
                continue;
            }
            let began = Instant::now();
            if self.write(save, &found, &ready) {
                state.files.insert(found.keyspace, Written::new(&ready, log_end));
            }
            spent += began.elapsed();
            state.paused_until = Instant::now() + pause_after(spent);
        }
        state.validate();
    }

    /// The indexes that should have a file.
    fn wanted(&self, indexes: &Indexes) -> BTreeMap<KeyspaceId, (Found, ReadyIndexes)> {
        let catalog = indexes.reads.view.published().catalog;
        if !self.has_space(self.reserve_bytes) {
            return BTreeMap::new();
        }
        let with_indexes = |found: Found| {
            let ready = indexes.ready(&found).filter(|ready| ready.size().0 >= ENTRIES_MIN)?;
            Some((found.keyspace, (found, ready)))
        };
        indexed_keyspaces(&catalog).into_iter().filter_map(with_indexes).collect()
    }

    /// Returns whether the file was replaced. A file that cannot be replaced is removed, because it has deleted values.
    fn write(&self, save: &Save<'_>, found: &Found, ready: &ReadyIndexes) -> bool {
        let keyspace = found.catalog.name_of(found.keyspace);
        let (entries, bytes) = ready.size();
        if !self.has_space(2 * self.reserve_bytes + bytes as u64) {
            debug!(keyspace, "the disk has no space to spare for the index cache");
            self.remove(&file_name(found.keyspace));
            return false;
        }
        let saved = save.run(found, ready);
        match &saved {
            Ok(()) => info!(keyspace, entries, "wrote the index cache"),
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => {
                warn!(keyspace, %error, "cannot write the index cache; the next start may have to build the indexes");
                self.remove(&file_name(found.keyspace));
            }
        }
        saved.is_ok()
    }

    fn has_space(&self, bytes: u64) -> bool {
        spare_bytes(&self.data).is_none_or(|spare| spare > bytes)
    }

    fn remove(&self, name: &str) {
        if let Err(error) = self.directory.remove(name)
            && error.kind() != io::ErrorKind::NotFound
        {
            warn!(name, %error, "cannot remove an unused file of the index cache; delete it");
        }
    }

    /// Another compiler may hash differently, which only costs a build.
    fn fingerprint(&self, keyspace: KeyspaceId, rendering: u64) -> u64 {
        let mut hasher = DefaultHasher::new();
        (IndexImage::version(), &self.rules, keyspace, rendering).hash(&mut hasher);
        hasher.finish()
    }
}

impl State {
    fn validate(&self) {
        debug_assert!(self.start.is_none() || self.files.is_empty(), "no file is written before the load");
        debug_assert!(self.files.keys().all(|keyspace| keyspace.is_of_clients()));
    }
}

fn indexed_keyspaces(catalog: &Arc<Catalog>) -> Vec<Found> {
    let found = |keyspace| Found { keyspace, kind: KeyspaceKind::Doc, catalog: catalog.clone() };
    catalog.indexed_keyspaces().map(found).collect()
}

/// Some file systems have no colons.
fn file_name(keyspace: KeyspaceId) -> String {
    format!("{keyspace}.idx").replace(':', "-")
}

/// The driver syncs the log for a pin, so a file is not ahead of the disk even with `durability = "interval"`.
fn durable_heads(indexes: &Indexes) -> Option<ChainHeads> {
    let (sender, pinned) = oneshot::channel();
    indexes.driver.send(ToDriver::Pin(sender)).ok()?;
    Some(pinned.blocking_recv().ok()?.pin.start().heads.clone())
}
