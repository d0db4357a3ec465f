//! The proof that the log can be read, before a rebuild relies on it. A disk that has damaged the state store may have
//! damaged the log too.

use std::thread::{self, JoinHandle};

use polyarch_crdt::AppliedSet;
use polyarch_store::log::LogError;
use tracing::error;

use crate::driver::committer::Committer;

#[derive(Default)]
pub(super) enum LogProof {
    #[default]
    NotBegun,
    Running(JoinHandle<Result<(), LogError>>),
    /// The write sets that the log may not be able to restore, which are none if it is intact.
    Done(AppliedSet),
}

impl LogProof {
    /// Begins to read the log, unless that has begun.
    pub(super) fn begin(&mut self, committer: &Committer) {
        if matches!(self, Self::NotBegun) {
            let log = committer.replica.storage().log_reader();
            // The thread only reads, so it may outlive the store. If it does not start, the next call tries again.
            let thread = thread::Builder::new().name("log-proof".to_owned()).spawn(move || log.read_back());
            *self = thread.map_or(Self::NotBegun, Self::Running);
        }
    }

    pub(super) fn is_running(&self) -> bool {
        matches!(self, Self::Running(_))
    }

    /// The write sets that the log may not be able to restore; `None` until it has been read.
    pub(super) fn unreadable(&mut self, committer: &Committer) -> Option<&AppliedSet> {
        *self = match std::mem::take(self) {
            Self::Running(thread) if thread.is_finished() => match thread.join() {
                Ok(Ok(())) => Self::Done(AppliedSet::new()),
                Err(_) => Self::NotBegun,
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
