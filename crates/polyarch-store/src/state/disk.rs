use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io};

use polyarch_crdt::Record;
use polyarch_model::model::keyspace::RecordKey;
use serde::Deserialize;

use super::filter::KeyFilter;
#[cfg(feature = "fjall")]
use super::fjall::FjallState;
use super::sled::SledState;
use super::{
    BatchEntry, Checkpoint, Pace, ScanBudget, ScanPage, ScanRange, StateError, StateStore, StoredPage, StoredRecord,
    WeightVisitor,
};
use crate::files::exists;

/// The filter of sled's keys has this fraction of the size of the cache.
const FILTER_DIVISOR: usize = 16;
const FILTER_BYTES_MAX: usize = 256 << 20;

/// The storage engine of a state store on disk.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum StateBackend {
    /// sled 1.0.0-alpha.124.
    #[default]
    Sled,
    /// fjall 3. Only in a build with the cargo feature `fjall`.
    Fjall,
}

impl StateBackend {
    /// Whether this build includes the backend.
    pub const fn is_built(self) -> bool {
        match self {
            Self::Sled => true,
            Self::Fjall => cfg!(feature = "fjall"),
        }
    }

    /// The backend of the state store in `dir`, recognized by a subdirectory that only it creates; `None` if there is
    /// no state store yet.
    pub(super) fn of(dir: &Path) -> io::Result<Option<Self>> {
        for (backend, mark) in [(Self::Sled, "slabs"), (Self::Sled, "metadata"), (Self::Fjall, "keyspaces")] {
            if exists(&dir.join(mark))? {
                return Ok(Some(backend));
            }
        }
        Ok(None)
    }
}

impl fmt::Display for StateBackend {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Sled => "sled",
            Self::Fjall => "fjall",
        })
    }
}

/// The settings of a state store on disk.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StateConfig {
    /// The required backend. A new state store uses it, and one with another backend is rejected. `None` accepts an
    /// existing backend, and uses sled for a new state store. Default `None`.
    pub backend: Option<StateBackend>,
    /// Bytes of records that the backend keeps in memory. Default 128 MiB.
    pub cache_bytes: usize,
    /// The memtable size that triggers a checkpoint, from which fjall derives the size of its tables. Default 64 MiB.
    pub memtable_bytes: u64,
    /// How long an open may take before it counts as hung, and how long sled may take to read or write one
    /// record. Default 60 s: sled runs `sync` at an open, which waits for all dirty pages of the machine.
    pub open_timeout: Duration,
    /// The most table files that fjall keeps open. Default `None`: a quarter of the process's limit, up to 256.
    pub open_files_max: Option<usize>,
}

impl Default for StateConfig {
    fn default() -> Self {
        Self {
            backend: None,
            cache_bytes: 128 << 20,
            memtable_bytes: 64 << 20,
            open_timeout: Duration::from_secs(60),
            open_files_max: None,
        }
    }
}

/// A [`StateStore`] on disk, with the backend that it was created with.
pub struct DiskState {
    /// `None` for fjall, which has filters of its own.
    filter: Option<KeyFilter>,
    backend: Arc<dyn StateStore>,
}

impl DiskState {
    /// Opens or creates the state store in `dir`. May hang or panic on a damaged directory: see
    /// [`StateDirectory`](super::StateDirectory), which guards against it.
    ///
    /// # Errors
    /// If the backend rejects the directory, is not in this build, or is not the configured one.
    pub fn open(dir: &Path, config: &StateConfig) -> Result<Self, StateError> {
        let backend = StateBackend::of(dir).map_err(StateError::io("found"))?.or(config.backend).unwrap_or_default();
        if backend.is_built()
            && let Some(wanted) = config.backend.filter(|wanted| *wanted != backend)
        {
            return Err(StateError::OtherBackend { found: backend, wanted });
        }
        super::strays::set_aside(dir).map_err(StateError::io("cleared of a stray file"))?;
        match backend {
            StateBackend::Sled => {
                let backend: Arc<dyn StateStore> = Arc::new(SledState::open(dir, config)?);
                let filter_bytes = FILTER_BYTES_MAX.min(config.cache_bytes / FILTER_DIVISOR);
                Ok(Self { filter: Some(KeyFilter::new(Arc::clone(&backend), filter_bytes)), backend })
            }
            #[cfg(feature = "fjall")]
            StateBackend::Fjall => Ok(Self { filter: None, backend: Arc::new(FjallState::open(dir, config)?) }),
            #[cfg(not(feature = "fjall"))]
            StateBackend::Fjall => Err(StateError::NotBuilt(backend)),
        }
    }
}

impl StateStore for DiskState {
    fn get(&self, key: &RecordKey) -> Result<Option<Record>, StateError> {
        match &self.filter {
            Some(filter) => filter.get(key),
            None => self.backend.get(key),
        }
    }

    fn scan(&self, range: &ScanRange, budget: ScanBudget) -> Result<ScanPage<Record>, StateError> {
        self.backend.scan(range, budget)
    }

    fn get_stored(&self, key: &RecordKey) -> Result<Option<StoredRecord>, StateError> {
        match &self.filter {
            Some(filter) => filter.lookup(key, StateStore::get_stored),
            None => self.backend.get_stored(key),
        }
    }

    fn scan_stored(&self, range: &ScanRange, budget: ScanBudget) -> Result<StoredPage, StateError> {
        self.backend.scan_stored(range, budget)
    }

    fn last_keys(
        &self,
        range: &ScanRange,
        before: Option<&RecordKey>,
        limit: usize,
    ) -> Result<Vec<RecordKey>, StateError> {
        self.backend.last_keys(range, before, limit)
    }

    fn weigh(&self, range: &ScanRange, visit: &mut WeightVisitor<'_>) -> Result<(), StateError> {
        self.backend.weigh(range, visit)
    }

    fn apply_sorted(&self, batch: Vec<BatchEntry>, checkpoint: &Checkpoint) -> Result<(), StateError> {
        match &self.filter {
            Some(filter) => filter.apply_sorted(batch, checkpoint),
            None => self.backend.apply_sorted(batch, checkpoint),
        }
    }

    fn flush(&self) -> Result<(), StateError> {
        self.backend.flush()
    }

    fn checkpoint(&self) -> Result<Option<Checkpoint>, StateError> {
        self.backend.checkpoint()
    }

    fn size(&self) -> Result<u64, StateError> {
        self.backend.size()
    }

    fn unbounded_memory_bytes(&self) -> Option<u64> {
        self.backend.unbounded_memory_bytes()
    }

    fn leaf_len(&self) -> usize {
        self.backend.leaf_len()
    }

    fn flush_bytes(&self) -> u64 {
        self.backend.flush_bytes()
    }

    fn moved_bytes(&self, batch: &[BatchEntry]) -> Result<u64, StateError> {
        self.backend.moved_bytes(batch)
    }

    fn growth_bytes(&self, batch: &[BatchEntry]) -> Result<u64, StateError> {
        self.backend.growth_bytes(batch)
    }

    fn copy_bytes(&self) -> Result<u64, StateError> {
        self.backend.copy_bytes()
    }

    fn failure(&self) -> Option<StateError> {
        self.backend.failure()
    }

    fn damage(&self) -> Option<String> {
        self.backend.damage()
    }

    fn check(&self, pace: &mut Pace<'_>) -> Result<(), StateError> {
        match &self.filter {
            Some(filter) => filter.check(pace),
            None => self.backend.check(pace),
        }
    }

    fn is_atomic(&self) -> bool {
        self.backend.is_atomic()
    }
}
