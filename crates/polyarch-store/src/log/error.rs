use std::io;

use polyarch_model::storage::LogPosition;

use super::format::segment_name;
use crate::files::is_full;

/// Why the log could not be opened, written or scanned.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum LogError {
    /// A file could not be read, created or removed while the log was opened, scanned or shortened. Durable data stays
    /// durable. Check the disk, then open the log again.
    #[error("cannot {operation} {file}: {source}")]
    Io {
        /// The operation that failed.
        operation: &'static str,
        /// The file's name in the log's directory.
        file: String,
        /// The system error.
        source: io::Error,
    },
    /// Data that is known to have been synced is missing or altered. Nothing was changed on the disk.
    #[error(transparent)]
    Damaged(#[from] Damage),
    /// The log ends before a position that is known to have been synced, so its end is lost. Nothing was changed on the
    /// disk.
    #[error(
        "the log ends at {end}, but a checkpoint covers it up to {synced}: synced write sets are lost. Nothing was \
         changed. Run `polyarch repair`, which keeps intact data and fetches the rest from the other members, or \
         restore the data directory from a backup"
    )]
    Lost {
        /// The end of the log.
        end: LogPosition,
        /// The position up to which it was synced.
        synced: LogPosition,
    },
    /// The log's first segments are missing, although the node did not remove them. Nothing was changed on the disk.
    #[error(
        "the log starts with {}, but the segments from {} on were never pruned and are missing. Nothing was \
         changed. If they were moved, put them back. Otherwise run `polyarch repair`, which keeps intact data and \
         fetches the rest from the other members, or restore the data directory from a backup",
        segment_name(*first),
        segment_name(*begins)
    )]
    BeginsLate {
        /// The first segment that exists.
        first: u64,
        /// The segment with which the log should begin.
        begins: u64,
    },
    /// There are segments of more than one log. Nothing was changed on the disk.
    #[error(
        "the log directory contains segments of more than one log: {}; move away the segments that do not belong \
         to this node",
        segments.iter().map(|of_one| of_one.join(", ")).collect::<Vec<_>>().join(" from one log, and from another ")
    )]
    TwoLogs {
        /// The files of each log.
        segments: Vec<Vec<String>>,
    },
    /// A newer version of polyarch wrote this segment. Nothing was changed; upgrade this node.
    #[error(
        "{file} has log format version {version}, which this version of polyarch does not support; upgrade this node"
    )]
    Version {
        /// The segment's file.
        file: String,
        /// Its version.
        version: u32,
    },
    /// A write or sync failed. Staged data may or may not be on the disk, and the log accepts no more writes. Stop the
    /// node, check the disk, and restart the node.
    #[error("cannot {operation} {file}: {source}; the log accepts no more writes. Check the disk and restart the node")]
    Write {
        /// The operation that failed.
        operation: &'static str,
        /// The file's name in the log's directory.
        file: String,
        /// The system error.
        source: io::Error,
    },
    /// The disk is full. Nothing was changed: staged data is unaffected, and the call can be retried.
    #[error("cannot {operation} {file}: {source}")]
    Full {
        /// The operation that failed.
        operation: &'static str,
        /// The file's name in the log's directory, or in the data directory.
        file: String,
        /// The system error.
        source: io::Error,
    },
    /// An earlier write or sync failed. It is not retried, because a second sync would report success for data that the
    /// first one lost. Check the disk and restart the node.
    #[error("the log accepts no more writes because it failed to {0}")]
    Poisoned(String),
    /// The write set is empty or too long. Nothing was changed.
    #[error("write set is {len} bytes, the log accepts 1 to {max}")]
    WriteSetLength {
        /// Its length.
        len: usize,
        /// The limit.
        max: usize,
    },
    /// The chain heads do not fit in a segment's header: there are too many origins. Nothing was
    /// changed.
    #[error("chain heads of {origins} origins do not fit in a log segment's header")]
    TooManyOrigins {
        /// The number of origins.
        origins: usize,
    },
}

/// The location of damage in a log, and the evidence for it.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "{}, but {evidence}. Nothing was changed. Run `polyarch repair`, which keeps intact data and fetches the rest \
     from the other members, or restore the data directory from a backup",
    self.what()
)]
#[non_exhaustive]
pub struct Damage {
    /// The segment's file.
    pub file: String,
    /// The first position with unexpected contents.
    pub position: LogPosition,
    /// What was found there; `None` if the file is missing.
    pub found: Option<String>,
    /// The evidence that the position was synced.
    pub evidence: String,
}

impl Damage {
    fn what(&self) -> String {
        match &self.found {
            Some(found) => format!("{} is damaged at byte {}: found {found}", self.file, self.position.offset),
            None => format!("{} is missing", self.file),
        }
    }
}

impl LogError {
    pub(crate) fn io(operation: &'static str, file: impl Into<String>) -> impl FnOnce(io::Error) -> Self {
        let file = file.into();
        move |source| Self::Io { operation, file, source }
    }

    /// A failure before any log data was written. A full disk gives [`LogError::Full`].
    pub(crate) fn ahead(operation: &'static str, file: impl Into<String>) -> impl FnOnce(io::Error) -> Self {
        let file = file.into();
        move |source| match is_full(&source) {
            true => Self::Full { operation, file, source },
            false => Self::Write { operation, file, source },
        }
    }

    pub(crate) fn write(operation: &'static str, file: impl Into<String>) -> impl FnOnce(io::Error) -> Self {
        let file = file.into();
        move |source| Self::Write { operation, file, source }
    }
}
