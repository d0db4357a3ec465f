//! Offline verification of a data directory. It changes nothing, so the directory can be read-only.
//!
//! The parts of a store are redundant, and [`verify`] compares all of them: the log's frames with their checksums and
//! links; each origin's write sets with their sequence and with the chain heads in the segment headers; the state store
//! with its digest, with the log's chain heads at its position, and with `checkpoint.toml`; the log's first segment
//! with `log.toml`; and, if the log is complete, all records with a replay of the entire log. A *snapshot gap*, where a
//! merged snapshot brought write sets that the log does not contain, is not a problem, but ends that last comparison.
//! An incoming snapshot is inspected and its progress is reported. The conflict ledger is only read, because there is
//! nothing to compare it with.

mod compare;
mod dump;
mod fingerprint;
mod scratch;

use std::fmt;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use polyarch_model::frontier::Frontier;
use polyarch_model::storage::LogPosition;

use crate::files::{Directory, Files};
use crate::host::HostFault;
use crate::lock::{DirectoryLock, LockError};
use crate::maintenance::salvage::{SALVAGE, Salvage};
use crate::markers::{self, CHECKPOINT, MarkError, read_log_begins, read_mark};
use crate::snapshot::{INCOMING, SnapshotError, SnapshotProgress, inspect};
use crate::state::{STATE, StateConfig, StateDirectory, StateError, StateOpener};
use crate::store::{LOG, SNAPSHOT, StoreFiles};
use compare::{Base, Walk};
pub use dump::{DumpError, LogEntry, chain_heads, dump};
use scratch::Scratch;

/// The settings of a verification.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VerifyConfig {
    /// The directory for a temporary copy of the state store, which is needed because a backend modifies the files that
    /// it opens. Default: the system's temporary directory.
    pub scratch: PathBuf,
    /// The settings of the copy.
    pub state: StateConfig,
    /// The most problems that are listed. Default 1,000.
    pub problems_max: usize,
}

impl Default for VerifyConfig {
    fn default() -> Self {
        Self { scratch: std::env::temp_dir(), state: StateConfig::default(), problems_max: 1_000 }
    }
}

/// The result of a verification.
#[derive(Debug, Clone, Default)]
pub struct VerifyReport {
    /// The log's segments.
    pub segments: u64,
    /// Its write sets.
    pub write_sets: u64,
    /// The end of its last intact frame.
    pub log_end: LogPosition,
    /// The bytes of an unsynced group after that frame. The next start removes them.
    pub unsynced_bytes: u64,
    /// A last segment that was begun and never synced; the next start removes it.
    pub unborn_segment: Option<u64>,
    /// Whether the log is complete and has no snapshot gap, so that all records were compared with it.
    pub from_the_beginning: bool,
    /// The number of snapshot gaps in the log.
    pub boundaries: u64,
    /// The progress of an incoming snapshot; `None` if there is none.
    pub snapshot: Option<SnapshotProgress>,
    /// The state store's position in the log; `None` if there is no state store.
    pub state_position: Option<LogPosition>,
    /// The number of records in the state store.
    pub state_records: u64,
    /// The frontier of the state store plus the log, if both could be read.
    pub frontier: Option<Frontier>,
    /// The problems, in the order in which they were found. Empty if there are none.
    pub problems: Vec<Problem>,
    /// The number of problems beyond the limit of the list.
    pub problems_unlisted: u64,
}

impl VerifyReport {
    /// Whether nothing is wrong.
    pub fn is_clean(&self) -> bool {
        self.problems.is_empty() && self.problems_unlisted == 0
    }
}

/// A problem that a verification found.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Problem {
    /// The location: a file, a log position or a key.
    pub place: String,
    /// The description.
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
    /// The path is not a directory, or contains no node data.
    #[error("{} is not a data directory: {source}", directory.display())]
    Directory {
        /// The directory.
        directory: PathBuf,
        /// The system error.
        source: io::Error,
    },
    /// A part of it cannot be read, which is no evidence about its contents.
    #[error("cannot read {}: {source}", path.display())]
    Unreadable {
        /// The part's path.
        path: PathBuf,
        /// The system error.
        source: io::Error,
    },
    /// Another process has locked the directory.
    #[error(transparent)]
    Locked(#[from] LockError),
    /// The state store could not be copied.
    #[error("cannot copy the state store to {}: {source}", scratch.display())]
    Scratch {
        /// The file or directory of the copy.
        scratch: PathBuf,
        /// The system error.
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

/// Verifies a data directory. If the log is complete, this needs memory for all records.
///
/// # Errors
/// If the verification could not run. Problems of the directory are in the report.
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
    if markers::is_unfinished(directory).map_err(|source| unreadable(markers::REPAIR, source))? {
        let what = "it was interrupted; run `polyarch repair` again to complete it";
        report.problems.insert(0, Problem { place: "repair".into(), what: what.into() });
    }
    Ok(report)
}

/// Verifies the parts of a store. This opens the state store, whose backend may modify its files, so [`verify`] passes
/// a copy.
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
    /// The first fault of the host, which invalidates the report.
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

    /// The contents of a marker file; `None` if it is unusable.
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

    /// Inspects an incoming snapshot. The node fetches any invalid part of it again.
    fn snapshot(&mut self, files: &impl Files) -> Result<(), VerifyError> {
        match inspect(files) {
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

/// The parts of a data directory. At least one must exist.
const PARTS: [&str; 5] = ["identity.toml", LOG, STATE, CHECKPOINT, SALVAGE];

/// The files of an existing data directory, whose log need not exist.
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
