//! Repair of a damaged data directory, keeping all intact data.
//!
//! A node does not start with a damaged log, or with a lost state store that cannot be rebuilt. It can fetch the data
//! that other members have. Data that only this node has is in its state store, if that is intact, and in the intact
//! frames of its log. A repair has three steps:
//!
//! 1. The state store is opened and the digest of its records is computed. If that matches its checkpoint, the state
//!    store is kept with all write sets that it contains. Otherwise it is set aside, and the node starts empty.
//! 2. Every intact frame of the log is extracted, regardless of damage in between. Those that the state store does not
//!    contain go into the [salvage](crate::Salvage), and are applied once their dependencies are. The write sets of the
//!    damaged ranges have to come from peers first.
//! 3. A new log begins after the state store's position, and the damaged log is set aside. Nothing is deleted.
//!
//! Discarding one branch of a fork ([`Parting`]) works the same way, with two differences. The write sets of that
//! branch and their dependents are passed to the caller, and a state store that contains them is unusable.
//!
//! The new files are built in the directory `repair`. `repair/ready.toml` marks them as complete, and every later step
//! can be repeated. A repair that is interrupted before that marker has changed nothing. After the marker, the
//! directory does not open until another repair completes the work.
//!
//! # Files
//!
//! - `repair/log/` is a new log that starts at the position of the retained state store, and has the heads of its
//!   frontier.
//! - `repair/salvage/` is a log of the intact frames that the state store does not contain. Its segment headers have no
//!   heads, and a `checkpoint.toml` in its directory records its end.
//! - `repair/ready.toml` is written last, with `version = 1`. If a state store is retained, the file also has the
//!   `segment` and the `offset` of its position.
//!
//! A retained state store then writes its checkpoint twice more, and any other is renamed to `state.damaged-N`. The log
//! is renamed to `log.damaged-N`, and the new directories are moved into place. Finally, `log.toml` and
//! `checkpoint.toml` are rewritten or deleted, and `repair/` is deleted.
//!
//! When all of the salvage is durable in the log, its directory is renamed to `salvage.removed` and deleted.

mod rebuild;

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use polyarch_crdt::{AppliedSet, Origin};
use polyarch_model::model::write_set::WriteSet;
use polyarch_model::storage::LogPosition;
use polyarch_model::text::one_line;
use serde::{Deserialize, Serialize};

use crate::config::StoreConfig;
use crate::files::{Directory, Files, exists, private_directory};
use crate::host::HostFault;
use crate::lock::{DirectoryLock, LockError};
use crate::log::{LogError, LogSalvaged};
use crate::maintenance::salvage::SALVAGE;
use crate::markers::{CHECKPOINT, LOG_BEGINS, READY, REPAIR, REPAIRED_FILE, is_unfinished};
use crate::state::{Checkpoint, STATE, StateConfig, StateDirectory, StateError, StateOpener};
use crate::store::LOG;
pub use rebuild::{RepairPart, RepairParts, Repaired, make_repair, settle, whole_checkpoint, write_marks};

/// The name prefix of a log that was set aside.
const LOG_SET_ASIDE: &str = "log.damaged-";
/// The name prefix of an earlier salvage that was set aside.
const SALVAGE_SET_ASIDE: &str = "salvage.damaged-";

/// Receives the write sets that a repair discards.
pub trait LeftOut {
    /// Receives the next write set.
    ///
    /// # Errors
    /// If it cannot be saved. The node then keeps all write sets.
    fn take(&mut self, write_set: &WriteSet) -> io::Result<()>;

    /// Makes all of them durable, because the node discards them next.
    ///
    /// # Errors
    /// As [`LeftOut::take`].
    fn sync(&mut self) -> io::Result<()>;
}

/// The branch of a fork that a repair discards.
pub struct Parting<'a> {
    /// The origin that has two histories.
    pub origin: Origin,
    /// The last seq that both have in common.
    pub common: u64,
    /// The applied-set of the member that has the branch to keep.
    pub kept: &'a AppliedSet,
    /// Receives each discarded write set: those of the origin after `common`, and those that depend on a discarded one.
    pub left_out: &'a mut dyn LeftOut,
}

impl Parting<'_> {
    /// Whether a state store or its ledger contains discarded write sets. The other branch has the same GTIDs.
    fn is_in(&self, held: &Checkpoint) -> bool {
        held.frontier.heads.applied().seq(self.origin).max(held.spilled.seq(self.origin)) > self.common
    }
}

/// What a repair did.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct RepairReport {
    /// Whether this repair only completed an interrupted one whose files were ready. The other fields are then unknown.
    pub is_resumed: bool,
    /// The intact part of the log.
    pub log: LogSalvaged,
    /// The number of write sets in the salvage: all that the records do not contain.
    pub waiting: u64,
    /// The number of write sets that belong to the discarded branch or depend on it.
    pub left_out: u64,
    /// Why the state store was not kept, if it was not.
    pub state_lost: Option<String>,
    /// The new paths of the log and of a state store that was not kept.
    pub set_aside: Vec<PathBuf>,
}

/// Why a directory was not repaired. Unless stated otherwise, no data was changed and the repair can be repeated.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum RepairError {
    /// Another process has locked the directory.
    #[error(transparent)]
    Locked(#[from] LockError),
    /// It contains no log and no state store.
    #[error("{} contains no node data; there is nothing to repair", .0.display())]
    Nothing(PathBuf),
    /// A part of it cannot be read or written.
    #[error("{}: {source}", path.display())]
    Io {
        /// The part's path.
        path: PathBuf,
        /// The system error.
        source: io::Error,
    },
    /// The log cannot be read, or the new log cannot be written.
    #[error(transparent)]
    Log(#[from] LogError),
    /// The state store cannot be opened, for a reason that would also affect a new one.
    #[error(transparent)]
    State(StateError),
    /// Records that no other member has would be lost: their write sets are no longer in the log, and the member with
    /// the kept branch does not have them.
    #[error(
        "write sets of {} exist only in this node's state store, which also contains the branch to discard. \
         Nothing was changed. Run the node until a member with the other branch has those write sets (see `polyarch \
         status`), then try again",
        origins.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
    )]
    OnlyInState {
        /// The origins of those write sets.
        origins: Vec<Origin>,
    },
    /// The new files are complete, but are not installed yet.
    #[error("the repair is incomplete: {0}. Run the same command again to complete it")]
    NotEnded(Box<RepairError>),
    /// The caller could not save the discarded write sets.
    #[error("cannot write the discarded write sets: {0}")]
    LeftOut(io::Error),
    /// The caller stopped the repair.
    #[error("the repair was stopped; nothing was changed")]
    Stopped,
}

impl RepairError {
    /// The fault of the host that caused the error, if any.
    pub fn host_fault(&self) -> Option<HostFault> {
        match self {
            Self::State(error) => error.host_fault(),
            Self::NotEnded(error) => error.host_fault(),
            Self::LeftOut(_) => None,
            other => HostFault::in_message(&other.to_string()),
        }
    }
}

/// The marker of a repair whose new files are ready to be installed.
#[derive(Debug, Serialize, Deserialize)]
struct Ready {
    version: u32,
    /// The position of the state store, if it is kept.
    segment: Option<u64>,
    offset: Option<u64>,
}

impl Ready {
    const VERSION: u32 = 1;

    fn new(kept: Option<LogPosition>) -> Self {
        let (segment, offset) = (kept.map(|kept| kept.segment), kept.map(|kept| kept.offset));
        Self { version: Self::VERSION, segment, offset }
    }

    fn kept(&self) -> Option<LogPosition> {
        Some(LogPosition { segment: self.segment?, offset: self.offset? })
    }
}

/// Repairs a data directory, or discards one branch of a fork in it. Calls `may_continue` regularly with the number of
/// frames so far. It reads the log and all records once, and needs disk space for the write sets that the state store
/// does not contain.
///
/// # Errors
/// See [`RepairError`].
pub fn repair(
    directory: &Path,
    config: &StoreConfig,
    parting: Option<Parting<'_>>,
    mut may_continue: impl FnMut(u64) -> bool,
) -> Result<RepairReport, RepairError> {
    let data = DataDirectory(directory);
    let parts = [LOG, STATE, REPAIR, SALVAGE, CHECKPOINT, LOG_BEGINS].iter().map(|part| is_present(&data.path(part)));
    if !parts.collect::<Result<Vec<_>, _>>()?.contains(&true) {
        return Err(RepairError::Nothing(directory.to_owned()));
    }
    let _lock = DirectoryLock::acquire(directory)?;
    if let Some(report) = data.resume(config)? {
        return Ok(report);
    }
    let made = data.make(config, parting, &mut may_continue);
    let (ready, mut report) = made.inspect_err(|_| {
        // A leftover directory is harmless, and the next repair removes it.
        let _ = remove_directory(&data.path(REPAIR));
    })?;
    report.set_aside = data.finish(config, &ready)?;
    Ok(report)
}

/// Completes an interrupted repair whose new files are ready. Returns `None` if there is none.
///
/// # Errors
/// See [`RepairError`].
pub fn resume_repair(directory: &Path, config: &StoreConfig) -> Result<Option<RepairReport>, RepairError> {
    match is_unfinished(directory).map_err(io_error(directory))? {
        false => Ok(None),
        true => {
            let _lock = DirectoryLock::acquire(directory)?;
            DataDirectory(directory).resume(config)
        }
    }
}

fn is_present(path: &Path) -> Result<bool, RepairError> {
    exists(path).map_err(io_error(path))
}

pub(super) fn io_error(path: &Path) -> impl FnOnce(io::Error) -> RepairError {
    let path = path.to_owned();
    move |source| RepairError::Io { path, source }
}

/// A data directory.
struct DataDirectory<'a>(&'a Path);

impl RepairParts for DataDirectory<'_> {
    type Files = Directory;

    fn damaged(&self, part: RepairPart) -> Directory {
        Directory::unopened(self.path(part.name()))
    }

    fn make(&self, part: RepairPart) -> Result<Directory, RepairError> {
        let path = self.path(REPAIR).join(part.name());
        Directory::open(&path).map_err(io_error(&path))
    }
}

impl DataDirectory<'_> {
    fn path(&self, name: &str) -> PathBuf {
        self.0.join(name)
    }

    /// The marker files of the data directory or of the repair.
    fn files(&self, name: &str) -> Directory {
        Directory::unopened(self.path(name))
    }

    fn ready(&self) -> Result<Option<Ready>, RepairError> {
        let path = self.path(REPAIR).join(READY);
        let text = match fs::read_to_string(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            text => text.map_err(io_error(&path))?,
        };
        let invalid = |what: String| io_error(&path)(io::Error::new(io::ErrorKind::InvalidData, what));
        let ready: Ready = toml::from_str(&text).map_err(|error| invalid(one_line(error.message())))?;
        match ready.version {
            Ready::VERSION => Ok(Some(ready)),
            version => Err(invalid(format!("it has format version {version}; upgrade polyarch"))),
        }
    }

    /// Completes an interrupted repair.
    fn resume(&self, config: &StoreConfig) -> Result<Option<RepairReport>, RepairError> {
        let Some(ready) = self.ready()? else { return Ok(None) };
        let set_aside = self.finish(config, &ready)?;
        Ok(Some(RepairReport { is_resumed: true, set_aside, ..RepairReport::default() }))
    }

    fn note(&self, ready: &Ready) -> Result<(), RepairError> {
        let path = self.path(REPAIR).join(READY);
        let text = toml::to_string(ready).map_err(io::Error::other);
        let noted = text.and_then(|text| self.files(REPAIR).write_atomically(READY, text.as_bytes()));
        noted.map_err(io_error(&path))
    }

    /// Builds all new files, and marks them as ready.
    fn make(
        &self,
        config: &StoreConfig,
        parting: Option<Parting<'_>>,
        may_continue: &mut dyn FnMut(u64) -> bool,
    ) -> Result<(Ready, RepairReport), RepairError> {
        self.begin()?;
        let Repaired { kept, report } = make_repair(self, self.kept(config), &config.log, parting, may_continue)?;
        let ready = Ready::new(kept);
        self.note(&ready)?;
        Ok((ready, report))
    }

    /// Removes the files of a repair that was interrupted before they were ready.
    fn begin(&self) -> Result<(), RepairError> {
        let path = self.path(REPAIR);
        remove_directory(&path)?;
        private_directory().create(&path).map_err(io_error(&path))?;
        self.sync()
    }

    fn sync(&self) -> Result<(), RepairError> {
        self.files(".").sync_directory().map_err(io_error(self.0))
    }

    /// The checkpoint of the state store, if that is intact.
    fn kept(&self, config: &StoreConfig) -> Result<Checkpoint, StateError> {
        let lost = |why: String| Err(StateError::Damaged(why));
        if !exists(&self.path(STATE)).map_err(StateError::io("found"))? {
            return lost("there is no state store".into());
        }
        let mut opener = StateDirectory::on_disk(self.0, config.state.clone());
        let state = opener.open_suspect()?;
        whole_checkpoint(&opener, state)
    }

    /// Installs the new files. Each step is idempotent.
    fn finish(&self, config: &StoreConfig, ready: &Ready) -> Result<Vec<PathBuf>, RepairError> {
        self.try_finish(config, ready).map_err(|error| RepairError::NotEnded(Box::new(error)))
    }

    fn try_finish(&self, config: &StoreConfig, ready: &Ready) -> Result<Vec<PathBuf>, RepairError> {
        let mut set_aside = Vec::new();
        let kept = ready.kept();
        if kept.is_none() && is_present(&self.path(STATE))? {
            let mut opener = StateDirectory::on_disk(self.0, StateConfig::default());
            set_aside.push(opener.set_aside().map_err(RepairError::State)?.into());
        }
        if kept.is_some() {
            self.settle(config).map_err(RepairError::State)?;
        }
        // Without a state store, the next start creates a log. With one, it continues the new log.
        let made = self.path(REPAIR).join(LOG);
        if is_present(&self.path(LOG))? && (kept.is_none() || is_present(&made)?) {
            let aside = self.free_name(LOG_SET_ASIDE);
            self.rename(&self.path(LOG), &aside)?;
            set_aside.push(aside);
        }
        if is_present(&made)? {
            self.rename(&made, &self.path(LOG))?;
        }
        let salvage = self.path(REPAIR).join(SALVAGE);
        if is_present(&salvage)? {
            if is_present(&self.path(SALVAGE))? {
                let aside = self.free_name(SALVAGE_SET_ASIDE);
                self.rename(&self.path(SALVAGE), &aside)?;
                set_aside.push(aside);
            }
            self.rename(&salvage, &self.path(SALVAGE))?;
        }
        self.write_marks(kept)?;
        self.files(".").write_atomically(REPAIRED_FILE, b"").map_err(io_error(&self.path(REPAIRED_FILE)))?;
        remove_directory(&self.path(REPAIR))?;
        self.sync()?;
        Ok(set_aside)
    }

    /// Prepares the kept state store to continue with the new log.
    fn settle(&self, config: &StoreConfig) -> Result<(), StateError> {
        settle(&mut StateDirectory::on_disk(self.0, config.state.clone()))
    }

    fn rename(&self, from: &Path, to: &Path) -> Result<(), RepairError> {
        fs::rename(from, to).map_err(io_error(from))?;
        self.sync()?;
        self.files(REPAIR).sync_directory().map_err(io_error(&self.path(REPAIR)))
    }

    /// The first unused name.
    fn free_name(&self, begins: &str) -> PathBuf {
        let mut names = (1..).map(|number: u64| self.path(&format!("{begins}{number}")));
        names.find(|path| !path.exists()).expect("numbers do not end")
    }

    fn write_marks(&self, kept: Option<LogPosition>) -> Result<(), RepairError> {
        write_marks(&self.files("."), kept).map_err(|(name, error)| io_error(&self.path(name))(error))
    }
}

pub(super) fn remove_directory(path: &Path) -> Result<(), RepairError> {
    match fs::remove_dir_all(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(io_error(path)(error)),
        _ => Ok(()),
    }
}
