//! Offline verification of a data directory. It changes nothing, so the directory can be read-only.
//!
//! The parts of a store say the same thing several times, and [`verify`] compares all of it: the
//! frames of the log with their checksums and links; each origin's write sets with their sequence
//! and with the chain heads in the segments' headers; the state with its digest, with the log's
//! chain heads at its position, and with `checkpoint.toml`; the log's first segment with `log.toml`;
//! and, where the log still begins at the
//! beginning, all records with what the log adds up to from nothing. A *boundary*, where a joined
//! snapshot brought what the log does not have, is none of these differences, and ends that last
//! comparison. A snapshot on its way in is looked at, and how far it is is told. The conflict ledger is
//! read, with nothing to compare it to.

mod compare;
mod dump;
mod fingerprint;
mod scratch;

use std::fmt;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use polyarch_protocol::{Frontier, LogPosition};

use crate::files::{Directory, Files};
use crate::host::HostFault;
use crate::lock::{DirectoryLock, LockError};
use crate::maintenance::salvage::{SALVAGE, Salvage};
use crate::marks::{self, CHECKPOINT, MarkError, read_log_begins, read_mark};
use crate::snapshot::{INCOMING, SnapshotError, SnapshotProgress, look};
use crate::state::{STATE, StateConfig, StateDirectory, StateError, StateOpener};
use crate::store::{LOG, SNAPSHOT, StoreFiles};
use compare::{Base, Walk};
pub use dump::{DumpError, LogEntry, chain_heads, dump};
use scratch::Scratch;

/// How a directory is verified.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VerifyConfig {
    /// Where a copy of the state may lie for a while: a backend changes what it opens. Default: the
    /// system's directory for temporary files.
    pub scratch: PathBuf,
    /// How the copy is kept.
    pub state: StateConfig,
    /// Most problems that are listed. Default 1,000.
    pub problems_max: usize,
}

impl Default for VerifyConfig {
    fn default() -> Self {
        Self { scratch: std::env::temp_dir(), state: StateConfig::default(), problems_max: 1_000 }
    }
}

/// What was found.
#[derive(Debug, Clone, Default)]
pub struct VerifyReport {
    /// The log's segments.
    pub segments: u64,
    /// Its write sets.
    pub write_sets: u64,
    /// Where its last whole frame ends.
    pub log_end: LogPosition,
    /// Bytes behind that of a group that was never synced; the next start removes them.
    pub unsynced_bytes: u64,
    /// A last segment that was begun and never synced; the next start removes it.
    pub unborn_segment: Option<u64>,
    /// Whether the log goes back to the beginning, without a boundary, so that all records were
    /// compared with it.
    pub from_the_beginning: bool,
    /// Places where the log goes on with more than it adds up to, since a snapshot was joined there.
    pub boundaries: u64,
    /// How far a snapshot is that is on its way in; `None` when there is none.
    pub snapshot: Option<SnapshotProgress>,
    /// How far the state holds the log; `None` when there is none.
    pub state_position: Option<LogPosition>,
    /// Records in the state.
    pub state_records: u64,
    /// Where state and log together are, if both could be read.
    pub frontier: Option<Frontier>,
    /// What is wrong, in the order it was found. Empty: all is well.
    pub problems: Vec<Problem>,
    /// Problems beyond the most that are listed.
    pub problems_unlisted: u64,
}

impl VerifyReport {
    /// Whether nothing is wrong.
    pub fn is_clean(&self) -> bool {
        self.problems.is_empty() && self.problems_unlisted == 0
    }
}

/// Something that should not be.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Problem {
    /// Where: a file, a position in the log, a key.
    pub place: String,
    /// What.
    pub what: String,
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.place, self.what)
    }
}

/// Why a directory could not be verified at all. Nothing in it was changed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum VerifyError {
    /// It holds nothing of a node's, or is no directory.
    #[error("{} is not a data directory: {source}", directory.display())]
    Directory {
        /// The directory.
        directory: PathBuf,
        /// What the system said.
        source: io::Error,
    },
    /// A part of it cannot be read, which says nothing about what is in it.
    #[error("cannot read {}: {source}", path.display())]
    Unreadable {
        /// Which.
        path: PathBuf,
        /// What the system said.
        source: io::Error,
    },
    /// A process has it.
    #[error(transparent)]
    Locked(#[from] LockError),
    /// The state could not be copied.
    #[error("cannot copy the state store to {}: {source}", scratch.display())]
    Scratch {
        /// The file or directory of the copy.
        scratch: PathBuf,
        /// What the system said.
        source: io::Error,
    },
    /// A fault of the host prevented reading the state store. That is no evidence of damage.
    #[error("cannot verify the state store: {cause}")]
    Host {
        /// The kind of fault.
        fault: HostFault,
        /// The state store's error.
        cause: String,
    },
}

impl VerifyError {
    /// The fault of the host that caused the error, if any.
    pub fn host_fault(&self) -> Option<HostFault> {
        match self {
            Self::Host { fault, .. } => Some(*fault),
            Self::Unreadable { source, .. } | Self::Locked(LockError::Io { source, .. }) => HostFault::of(source),
            // The temporary directory needs other remedies than the data directory.
            Self::Scratch { source, .. } => HostFault::of(source).filter(|fault| *fault == HostFault::Descriptors),
            _ => None,
        }
    }
}

/// Verifies a data directory. Takes memory for all records where the log goes back to the beginning.
///
/// # Errors
/// When it could not be verified; whatever is wrong with it is in the report.
pub fn verify(directory: &Path, config: &VerifyConfig) -> Result<VerifyReport, VerifyError> {
    let files = existing(directory)?;
    let _lock = DirectoryLock::share_existing(directory)?;
    let scratch = Scratch::copy_of(directory, &config.scratch)?;
    let mut state = StateDirectory::on_disk(scratch.path(), config.state.clone());
    let mut report = verify_parts(&files, &mut state, config.problems_max)?;
    let unreadable = |part: &str, source| VerifyError::Unreadable { path: directory.join(part), source };
    if let Some(what) = Salvage::problem(directory) {
        if HostFault::in_message(&what).is_some() {
            return Err(unreadable(SALVAGE, io::Error::other(what)));
        }
        let what = format!("{what}; `polyarch repair` keeps the intact write sets");
        report.problems.push(Problem { place: "salvage".into(), what });
    }
    if marks::is_unfinished(directory).map_err(|source| unreadable(marks::REPAIR, source))? {
        let what = "it was interrupted; run `polyarch repair` again to complete it";
        report.problems.insert(0, Problem { place: "repair".into(), what: what.into() });
    }
    Ok(report)
}

/// Verifies the parts of a store. Opens the state, which a backend may take for a reason to change
/// its files; [`verify`] gives it a copy.
///
/// # Errors
/// When a file cannot be read.
pub fn verify_parts<F: Files, O: StateOpener>(
    files: &StoreFiles<F>,
    state: &mut O,
    problems_max: usize,
) -> Result<VerifyReport, VerifyError> {
    let mut findings = Findings { report: VerifyReport::default(), problems_max, host_error: None };
    let mark = findings.read(read_mark(&files.data))?.flatten();
    let begins = findings.read(read_log_begins(&files.data))?;
    findings.snapshot(&files.snapshot)?;
    let base = Base::read(state, mark, &mut findings);
    let mut walk = Walk::new(base);
    walk.log(files.log.clone(), mark, begins, &mut findings)?;
    walk.compare(&mut findings);
    findings.host_error.map_or(Ok(findings.report), Err)
}

struct Findings {
    report: VerifyReport,
    problems_max: usize,
    /// The first fault of the host, which makes the report void.
    host_error: Option<VerifyError>,
}

impl Findings {
    fn add_state_error(&mut self, place: &str, error: &StateError) {
        self.add_unless(error.host_fault(), place, error);
    }

    /// Adds a problem, unless the host caused it.
    fn add_unless(&mut self, fault: Option<HostFault>, place: impl fmt::Display, what: impl fmt::Display) {
        match fault {
            Some(fault) => _ = self.host_error.get_or_insert(VerifyError::Host { fault, cause: what.to_string() }),
            None => self.add(place, what),
        }
    }

    /// What a small file says; nothing when it is of no use.
    fn read<T>(&mut self, read: Result<T, MarkError>) -> Result<Option<T>, VerifyError> {
        match read {
            Ok(read) => Ok(Some(read)),
            Err(MarkError::Io { file, source }) => Err(VerifyError::Unreadable { path: file.into(), source }),
            Err(error @ (MarkError::Version { file, .. } | MarkError::Damaged { file, .. })) => {
                self.add(file, error);
                Ok(None)
            }
        }
    }

    /// A snapshot on its way in. Whatever part of it is unsound is fetched again.
    fn snapshot(&mut self, files: &impl Files) -> Result<(), VerifyError> {
        match look(files) {
            Ok(progress) => self.report.snapshot = progress,
            Err(SnapshotError::Io { source, .. }) => {
                return Err(VerifyError::Unreadable { path: Path::new(SNAPSHOT).join(INCOMING), source });
            }
            Err(error) => self.add(SNAPSHOT, error),
        }
        Ok(())
    }

    fn add(&mut self, place: impl fmt::Display, what: impl fmt::Display) {
        if self.report.problems.len() >= self.problems_max {
            self.report.problems_unlisted += 1;
            return;
        }
        self.report.problems.push(Problem { place: place.to_string(), what: what.to_string() });
    }

    /// The number of problems found so far, listed or not.
    fn count(&self) -> u64 {
        self.report.problems.len() as u64 + self.report.problems_unlisted
    }
}

/// The parts of a data directory, of which it has one at least.
const PARTS: [&str; 5] = ["identity.toml", LOG, STATE, CHECKPOINT, SALVAGE];

/// The files of a data directory that exists; its log need not.
fn existing(directory: &Path) -> Result<StoreFiles<Directory>, VerifyError> {
    let failed = |source: io::Error| match source.kind() {
        io::ErrorKind::NotFound | io::ErrorKind::NotADirectory => {
            VerifyError::Directory { directory: directory.to_path_buf(), source }
        }
        _ => VerifyError::Unreadable { path: directory.to_path_buf(), source },
    };
    let data = Directory::existing(directory).map_err(failed)?;
    for part in PARTS {
        if fs::exists(directory.join(part)).map_err(failed)? {
            return Ok(StoreFiles {
                data,
                log: Directory::unopened(directory.join(LOG)),
                snapshot: Directory::unopened(directory.join(SNAPSHOT)),
            });
        }
    }
    Err(failed(io::Error::new(io::ErrorKind::NotFound, format!("it contains none of {}", PARTS.join(", ")))))
}
