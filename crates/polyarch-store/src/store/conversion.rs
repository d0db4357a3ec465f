//! The conversion of a running store from sled, which keeps its records in memory, to fjall.
//!
//! It is a [rewrite](super::rewrite) or a snapshot merge whose successor has the other backend. The decision rests on the
//! size of the records, because one checkpoint can bring all of them into memory.
//!
//! That size is estimated from a sample of 32 leaves. Each placement decides separately.
//!
//! If a conversion is due during a replay, the replay leaves its checkpoints to the conversion. After a kill, the node
//! starts the conversion again. A snapshot or a backup that would need a conversion goes straight into fjall.

use std::path::Path;
use std::sync::Arc;

use polyarch_model::frontier::Frontier;

use super::{DiskStore, RewriteJob, Store};
use crate::DiskUsage;
use crate::config::StoreConfig;
use crate::files::Files;
use crate::open::{OpenError, OpenReport};
use crate::state::{StateBackend, StateStore, Succession};

/// sled's records may take one part in this many of the memory. The conversion needs a large memtable and fjall's cache
/// in addition, and a compaction keeps the records twice.
const RECORDS_DIVISOR: u64 = 3;
/// The same for the memtable during a conversion, unless its usual limit is higher.
const MEMTABLE_DIVISOR: u64 = 5;

/// What a store that may convert itself needs for that.
pub(super) struct Conversion<S> {
    /// Creates successors in fjall.
    pub(super) succession: Arc<dyn Succession<S>>,
    pub(super) memory_bytes: u64,
}

impl<S: StateStore> Conversion<S> {
    fn is_due(&self, state: &S, added_bytes: u64) -> bool {
        state.unbounded_memory_bytes().is_some_and(|bytes| bytes + added_bytes >= self.memory_bytes / RECORDS_DIVISOR)
    }

    /// The records that a replay keeps in the memtable, for the conversion that follows it.
    pub(super) fn deferred_bytes(&self, state: &S) -> u64 {
        let memtable_bytes = self.memory_bytes / MEMTABLE_DIVISOR;
        if self.is_due(state, memtable_bytes) { 2 * memtable_bytes } else { 0 }
    }
}

impl DiskStore {
    /// Like [`DiskStore::open_directory`], for a store that may leave sled to stay within `memory_bytes`. If `config` names
    /// sled, the directory can have either backend.
    ///
    /// # Errors
    /// As [`DiskStore::open_directory`].
    pub fn open_within(
        directory: &Path,
        config: &StoreConfig,
        memory_bytes: u64,
    ) -> Result<(Self, Frontier, OpenReport), OpenError> {
        let mut config = config.clone();
        config.state.backend.take_if(|backend| *backend == StateBackend::Sled);
        let is_rebuild_large = matches!(StateBackend::of_directory(directory), Ok(None))
            && DiskUsage::of(directory).log_bytes >= memory_bytes / RECORDS_DIVISOR;
        if is_rebuild_large && StateBackend::Fjall.is_built() {
            config.state.backend = Some(StateBackend::Fjall);
        }
        Self::open_locked(directory, &config, StateBackend::Fjall.is_built().then_some(memory_bytes))
    }
}

impl<F: Files, S: StateStore> Store<F, S> {
    /// [`StateStore::unbounded_memory_bytes`] of the current state store.
    pub fn unbounded_memory_bytes(&self) -> Option<u64> {
        self.staged_records.published().memtable.state().unbounded_memory_bytes()
    }

    /// Whether the store uses sled, and was opened [within a limit](DiskStore::open_within).
    pub fn may_convert(&self) -> bool {
        self.conversion.is_some() && self.unbounded_memory_bytes().is_some() && self.state_failure().is_none()
    }

    /// Changes that limit.
    pub fn set_memory_bytes(&mut self, memory_bytes: u64) {
        if let Some(conversion) = &mut self.conversion {
            conversion.memory_bytes = memory_bytes;
        }
    }

    /// Whether the records are too large for another checkpoint in sled.
    pub fn is_conversion_due(&self) -> bool {
        let state = self.staged_records.published().memtable.state();
        self.conversion.as_ref().is_some_and(|conversion| conversion.is_due(&state, self.space.unwritten_bytes()))
    }

    /// Like [`Store::begin_rewrite`], with a copy in fjall.
    pub fn begin_conversion(&mut self, frontier: &Frontier) -> Option<RewriteJob<F, S>> {
        let Conversion { succession, memory_bytes } = self.conversion.as_ref()?;
        let memtable_bytes = usize::try_from(memory_bytes / MEMTABLE_DIVISOR).unwrap_or(usize::MAX);
        let is_large = self.is_conversion_due();
        let job = self.begin_copy(frontier, Arc::clone(succession))?;
        if is_large {
            self.checkpointer.raise_memtable_limit(memtable_bytes);
        }
        Some(job)
    }

    /// A successor is in memory together with the original. That of a snapshot merge also has the snapshot's records.
    pub(crate) fn succession_for(&self, snapshot_bytes: u64) -> Arc<dyn Succession<S>> {
        let state = self.staged_records.published().memtable.state();
        let added_bytes = self.space.unwritten_bytes() + snapshot_bytes / 2 * 3;
        let due = self.conversion.as_ref().filter(|conversion| conversion.is_due(&state, added_bytes));
        Arc::clone(due.map_or(&self.succession, |conversion| &conversion.succession))
    }
}
