//! The replacement of a damaged state store, which a running node prepares and its next start performs.
//!
//! The node may first store a member's snapshot in `rebuild/`. It then writes `rebuild.toml`. The next start
//! sets the state store aside. A complete log then rebuilds it. Any other log is [repaired](super::repair), so that its
//! write sets are applied once the snapshot has supplied the earlier ones. Every step can be repeated.

use std::fs;
use std::io;
use std::path::Path;

use polyarch_crdt::AppliedSet;
use polyarch_model::text::one_line;
use serde::{Deserialize, Serialize};

use super::repair::{RepairError, io_error, remove_directory, repair};
use crate::config::StoreConfig;
use crate::files::{Directory, Files, exists};
use crate::lock::DirectoryLock;
use crate::maintenance::salvage::SALVAGE;
use crate::markers::{CHECKPOINT, LOG_BEGINS};
use crate::state::{STATE, StateDirectory, StateOpener, set_aside_stores};
use crate::store::{LOG, SNAPSHOT};

const REQUEST: &str = "rebuild.toml";
const FETCHED: &str = "rebuild";
/// The files that the last replacement has moved aside.
const REPLACED: &str = "rebuild.replaced";

/// A request to replace the state store at the next start.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Rebuild {
    /// The damage.
    pub reason: String,
    /// Whether the log is missing write sets, which have to come from other members.
    pub needs_members: bool,
    /// The write sets that the node had applied.
    pub applied: AppliedSet,
    /// Whether the fetched snapshot replaces the log too. `applied` is then that of the snapshot.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_replacement: bool,
}

impl Rebuild {
    /// A request that is not stored yet.
    pub fn new(reason: String, needs_members: bool, applied: AppliedSet) -> Self {
        Self { reason, needs_members, applied, is_replacement: false }
    }

    /// A request to keep only the fetched snapshot, which has these write sets.
    pub fn replacement(reason: String, applied: AppliedSet) -> Self {
        Self { reason, needs_members: true, applied, is_replacement: true }
    }

    /// The directory for a snapshot that the rebuild is to merge.
    ///
    /// # Errors
    /// If it cannot be created.
    pub fn snapshot_files(directory: &Path) -> io::Result<Directory> {
        Directory::open(directory.join(FETCHED))
    }

    /// The number of state stores that rebuilds and repairs have set aside, and that are still in the data directory.
    ///
    /// # Errors
    /// If the directory cannot be read.
    pub fn earlier_stores(directory: &Path) -> io::Result<usize> {
        set_aside_stores(directory)
    }

    /// Stores the request durably. The log must not be pruned afterwards.
    ///
    /// # Errors
    /// If it cannot be written. The next start then keeps the state store.
    pub fn request(&self, directory: &Path) -> io::Result<()> {
        if self.is_replacement {
            remove_directory(&directory.join(REPLACED)).map_err(io::Error::other)?;
        }
        let text = toml::to_string(self).map_err(io::Error::other)?;
        Directory::unopened(directory).write_atomically(REQUEST, text.as_bytes())
    }

    /// Durably removes the request, if there is one.
    ///
    /// # Errors
    /// If it cannot be removed.
    pub fn withdraw(directory: &Path) -> io::Result<()> {
        let files = Directory::unopened(directory);
        if exists(&directory.join(REQUEST))? {
            files.remove(REQUEST)?;
            files.sync_directory()?;
        }
        Ok(())
    }

    /// The stored request. If there is none, a snapshot that was fetched for one is removed.
    ///
    /// # Errors
    /// If the request cannot be read, or a process has the directory open.
    pub fn requested(directory: &Path) -> Result<Option<Self>, RepairError> {
        let path = directory.join(REQUEST);
        if !path.exists() {
            if directory.join(FETCHED).exists() {
                let _lock = DirectoryLock::acquire(directory)?;
                remove_directory(&directory.join(FETCHED))?;
            }
            return Ok(None);
        }
        let invalid = |error: toml::de::Error| io::Error::new(io::ErrorKind::InvalidData, one_line(error.message()));
        let request = fs::read_to_string(&path).and_then(|text| toml::from_str(&text).map_err(invalid));
        request.map(Some).map_err(io_error(&path))
    }

    /// Sets the state store aside, prepares the directory for the next open, and removes the request.
    ///
    /// # Errors
    /// See [`RepairError`]. Nothing is lost, and the call can be repeated.
    pub fn run(&self, directory: &Path, config: &StoreConfig) -> Result<(), RepairError> {
        let lock = DirectoryLock::acquire(directory)?;
        if self.is_replacement {
            move_aside(directory).map_err(io_error(directory))?;
        } else if exists(&directory.join(STATE)).map_err(io_error(directory))? {
            StateDirectory::on_disk(directory, config.state.clone()).set_aside().map_err(RepairError::State)?;
        }
        // The repair takes the lock itself.
        drop(lock);
        if self.needs_members && !self.is_replacement {
            match repair(directory, config, None, |_| true) {
                // An earlier attempt has set aside a log without write sets.
                Ok(_) | Err(RepairError::Nothing(_)) => {}
                Err(error) => return Err(error),
            }
        }
        let _lock = DirectoryLock::acquire(directory)?;
        let files = Directory::unopened(directory);
        if exists(&directory.join(FETCHED)).map_err(io_error(directory))? {
            remove_directory(&directory.join(SNAPSHOT))?;
            files.rename(FETCHED, SNAPSHOT).and_then(|()| files.sync_directory()).map_err(io_error(directory))?;
        }
        Self::withdraw(directory).map_err(io_error(directory))
    }
}

/// Moves all files with write sets or records to [`REPLACED`].
fn move_aside(directory: &Path) -> io::Result<()> {
    let aside = Directory::open(directory.join(REPLACED))?;
    crate::index_cache::clear(directory)?;
    for name in [STATE, LOG, SALVAGE, CHECKPOINT, LOG_BEGINS] {
        if exists(&directory.join(name))? {
            fs::rename(directory.join(name), directory.join(REPLACED).join(name))?;
        }
    }
    aside.sync_directory()?;
    Directory::unopened(directory).sync_directory()
}
