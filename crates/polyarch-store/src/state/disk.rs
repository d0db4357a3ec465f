use std::path::Path;
use std::time::Duration;
use std::{fmt, io};

use polyarch_crdt::Record;
use polyarch_protocol::RecordKey;
use serde::Deserialize;

#[cfg(feature = "fjall")]
use super::fjall::FjallState;
use super::sled::SledState;
use super::{BatchEntry, Checkpoint, ScanBudget, ScanPage, ScanRange, StateError, StateStore, WeightVisitor};
use crate::files::exists;

/// What keeps a state on a disk.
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
    /// Whether this build has it.
    pub const fn is_built(self) -> bool {
        match self {
            Self::Sled => true,
            Self::Fjall => cfg!(feature = "fjall"),
        }
    }

    /// What made the state in `dir`, by a directory that only it has; `None` when there is no state yet.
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

/// How a state on a disk is kept.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StateConfig {
    /// What the state is kept in: a new one is made in it, and one that is in another is refused. `None` takes what is
    /// there, and makes a new one in sled. Default `None`.
    pub backend: Option<StateBackend>,
    /// Bytes of records that the backend keeps in memory. Default 128 MiB.
    pub cache_bytes: usize,
    /// The memtable size that triggers a checkpoint, from which fjall derives the size of its tables. Default 64 MiB.
    pub memtable_bytes: u64,
    /// How long an open may take before it counts as hung, and how long sled may take to read or write one
    /// record. Default 60 s: sled runs `sync` at an open, which waits for all dirty pages of the machine.
    pub open_timeout: Duration,
}

impl Default for StateConfig {
    fn default() -> Self {
        Self { backend: None, cache_bytes: 128 << 20, memtable_bytes: 64 << 20, open_timeout: Duration::from_secs(60) }
    }
}

/// A [`StateStore`] on a disk, in the backend that it was made in.
pub struct DiskState(Box<dyn StateStore>);

impl DiskState {
    /// Opens or creates the state in `dir`. May hang or panic on a damaged directory: see
    /// [`StateDirectory`](super::StateDirectory), which guards against it.
    ///
    /// # Errors
    /// When the backend refuses the directory, is not in this build, or is not the one that is asked for.
    pub fn open(dir: &Path, config: &StateConfig) -> Result<Self, StateError> {
        let backend = StateBackend::of(dir).map_err(StateError::io("found"))?.or(config.backend).unwrap_or_default();
        if backend.is_built()
            && let Some(wanted) = config.backend.filter(|wanted| *wanted != backend)
        {
            return Err(StateError::OtherBackend { found: backend, wanted });
        }
        match backend {
            StateBackend::Sled => Ok(Self(Box::new(SledState::open(dir, config)?))),
            #[cfg(feature = "fjall")]
            StateBackend::Fjall => Ok(Self(Box::new(FjallState::open(dir, config)?))),
            #[cfg(not(feature = "fjall"))]
            StateBackend::Fjall => Err(StateError::NotBuilt(backend)),
        }
    }
}

impl StateStore for DiskState {
    fn get(&self, key: &RecordKey) -> Result<Option<Record>, StateError> {
        self.0.get(key)
    }

    fn scan(&self, range: &ScanRange, budget: ScanBudget) -> Result<ScanPage<Record>, StateError> {
        self.0.scan(range, budget)
    }

    fn weigh(&self, range: &ScanRange, visit: &mut WeightVisitor<'_>) -> Result<(), StateError> {
        self.0.weigh(range, visit)
    }

    fn apply_sorted(&self, batch: Vec<BatchEntry>, checkpoint: &Checkpoint) -> Result<(), StateError> {
        self.0.apply_sorted(batch, checkpoint)
    }

    fn flush(&self) -> Result<(), StateError> {
        self.0.flush()
    }

    fn checkpoint(&self) -> Result<Option<Checkpoint>, StateError> {
        self.0.checkpoint()
    }

    fn size(&self) -> Result<u64, StateError> {
        self.0.size()
    }

    fn leaf_len(&self) -> usize {
        self.0.leaf_len()
    }

    fn flush_bytes(&self) -> u64 {
        self.0.flush_bytes()
    }

    fn failure(&self) -> Option<StateError> {
        self.0.failure()
    }

    fn is_atomic(&self) -> bool {
        self.0.is_atomic()
    }
}
