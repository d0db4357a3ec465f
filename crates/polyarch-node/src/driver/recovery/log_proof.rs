//! The proof that the log can be read, before a rebuild relies on it. A disk that has damaged the state store may have
//! damaged the log too.

use std::thread::{self, JoinHandle};

use polyarch_crdt::AppliedSet;
use polyarch_protocol::{LogReadError, LogSource};
use tracing::error;

use crate::LogReader;
use crate::driver::committer::Committer;

/// The bytes of the log that are read at a time.
const READ_BYTES: usize = 1 << 20;

#[derive(Default)]
pub(super) enum LogProof {
    #[default]
    NotBegun,
    Running(JoinHandle<Result<(), LogReadError>>),
    /// The write sets that the log may not be able to restore, which are none if it is intact.
    Done(AppliedSet),
}

impl LogProof {
    /// Begins to read the log, unless that has begun.
    pub(super) fn begin(&mut self, committer: &Committer) {
        if matches!(self, Self::NotBegun) {
            let store = committer.replica.storage();
            let log = store.log_reader();
            let unlogged = store.unlogged();
            // The thread only reads, so it may outlive the store. If it does not start, the next call tries again.
            let thread = thread::Builder::new().name("log-proof".to_owned()).spawn(move || read(&log, &unlogged));
            *self = thread.map_or(Self::NotBegun, Self::Running);
        }
    }

    /// The write sets that the log may not be able to restore; `None` until it has been read.
    pub(super) fn unreadable(&mut self, committer: &Committer) -> Option<&AppliedSet> {
        *self = match std::mem::take(self) {
            Self::Running(thread) if thread.is_finished() => match thread.join() {
                Ok(Ok(())) => Self::Done(AppliedSet::new()),
                Ok(Err(LogReadError::Removed(_))) | Err(_) => Self::NotBegun,
                Ok(Err(error)) => {
                    error!(%error, "the log cannot rebuild the state store; all of its writes have to come from a member");
                    Self::Done(committer.replica.durable_applied().clone())
                }
            },
            other => other,
        };
        if let Self::Done(unreadable) = self { Some(unreadable) } else { None }
    }
}

/// Reads the part of the log that follows `unlogged`.
fn read(log: &LogReader, unlogged: &AppliedSet) -> Result<(), LogReadError> {
    let start = log.last_mark(&|heads| unlogged.includes_all(heads.applied())).ok_or(LogReadError::Removed(0))?;
    let end = log.durable_end();
    let mut position = start.position;
    while position < end {
        let batch = log.read(position, READ_BYTES)?;
        if batch.write_sets.is_empty() {
            break;
        }
        position = batch.next;
    }
    Ok(())
}
