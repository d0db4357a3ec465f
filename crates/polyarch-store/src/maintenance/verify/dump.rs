//! Read-only listings of a data directory's log: its write sets, and the hash chain of one origin.

use std::path::Path;

use polyarch_crdt::Origin;
use polyarch_model::model::chain::ChainHead;
use polyarch_model::model::write_set::WriteSet;
use polyarch_model::storage::LogPosition;

use super::{VerifyError, existing};
use crate::lock::DirectoryLock;
use crate::log::{Inspected, LogError, LogInspection};
use crate::markers::read_mark;

/// A write set in a log, for inspection.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogEntry {
    /// Where its frame begins.
    pub start: LogPosition,
    /// Where its frame ends.
    pub end: LogPosition,
    /// The position known synced when it was staged.
    pub known_synced: LogPosition,
    /// Its length in bytes.
    pub bytes: usize,
    /// Its dot, timestamp, dependencies and changes, or why it cannot be decoded.
    pub write_set: Result<WriteSet, polyarch_model::model::write_set::WriteSetError>,
}

/// All write sets in the log of a data directory that no process has open, in order; the last item
/// is an error when the log cannot be read to its end. Nothing is changed.
///
/// # Errors
/// If there is no log, a process has locked the directory, or the start of the log is invalid.
pub fn dump(directory: &Path) -> Result<impl Iterator<Item = Result<LogEntry, LogError>>, DumpError> {
    let files = existing(directory)?;
    let lock = DirectoryLock::share_existing(directory).map_err(VerifyError::Locked)?;
    let mark = read_mark(&files.data).unwrap_or(None);
    let inspection = LogInspection::new(files.log, mark)?;
    Ok(inspection.filter_map(move |inspected| {
        let _held = &lock;
        match inspected {
            Ok(Inspected::Frame { start, end, known_synced, write_set }) => Some(Ok(LogEntry {
                start,
                end,
                known_synced,
                bytes: write_set.len(),
                write_set: WriteSet::decode(&write_set),
            })),
            Ok(_) => None,
            Err(error) => Some(Err(error)),
        }
    }))
}

/// All heads of an origin's chain that a data directory's log determines, in order: the head at the start of the first
/// retained segment, if the origin was known there, and the head after each of its write sets. No process may have the
/// directory open. Nothing is changed.
///
/// # Errors
/// When there is no log, a process has locked the directory, or the log cannot be read to its end.
pub fn chain_heads(directory: &Path, origin: Origin) -> Result<Vec<ChainHead>, DumpError> {
    let files = existing(directory)?;
    let _lock = DirectoryLock::share_existing(directory).map_err(VerifyError::Locked)?;
    let mark = read_mark(&files.data).unwrap_or(None);
    let mut heads: Vec<ChainHead> = Vec::new();
    for inspected in LogInspection::new(files.log, mark)? {
        let last = heads.last().copied().unwrap_or(ChainHead::NONE);
        match inspected? {
            // After a snapshot gap, the chain includes write sets that are not in the log.
            Inspected::Segment { heads: at, .. } if at.head(origin).seq > last.seq => heads.push(at.head(origin)),
            Inspected::Frame { write_set, .. } => match WriteSet::peek_dot(&write_set) {
                Ok(dot) if dot.origin == origin && dot.seq == last.seq + 1 => {
                    heads.push(ChainHead { seq: dot.seq, hash: last.hash.extended(&write_set) });
                }
                _ => {}
            },
            _ => {}
        }
    }
    Ok(heads)
}

/// Why a log could not be dumped. Nothing was changed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum DumpError {
    /// The directory cannot be read.
    #[error(transparent)]
    Directory(#[from] VerifyError),
    /// The log cannot be read.
    #[error(transparent)]
    Log(#[from] LogError),
}
