//! The log's history: segments that no member needs, and that stay until their disk space is needed.

use polyarch_model::storage::LogPosition;

use super::Store;
use crate::files::Files;
use crate::log::LogError;
use crate::space::written_bytes;
use crate::state::StateStore;

impl<F: Files, S: StateStore> Store<F, S> {
    /// Lets a write that does not fit remove the oldest segments before `end`, within the limits of
    /// [`Store::remove_log_before`]. By default, writes remove nothing.
    pub fn set_history_end(&mut self, end: LogPosition) {
        self.history_end = end;
    }

    /// The free space that the history should leave to checkpoints, rewrites, a conversion and the disk's other stores.
    /// `None` if the store does not account for its disk.
    pub fn working_bytes(&self) -> Option<u64> {
        let state = self.staged_records.published().memtable.state();
        // A checkpoint can move all of sled's leaves, and a conversion takes as much.
        let moved_bytes = if state.leaf_len() > 0 { written_bytes(&*state, state.size().unwrap_or(0)) } else { 0 };
        Some(self.space.working_bytes()? + moved_bytes)
    }

    /// Like [`Store::remove_log_before`], but up to the last checkpoint, even if an earlier process wrote it. Use it
    /// only for a damaged state store, which may accept no further checkpoint.
    ///
    /// # Errors
    /// As [`Store::remove_log_before`].
    pub fn remove_log_for_rebuild(&mut self, floor: LogPosition) -> Result<Vec<u64>, LogError> {
        self.remove_unpinned_log_before(floor.min(self.checkpointed()))
    }

    /// Returns whether a segment was removed.
    pub(super) fn remove_oldest_history(&mut self) -> Result<bool, LogError> {
        let oldest = self.log.segments().first().map(|segment| segment.end);
        let Some(end) = oldest.filter(|end| *end <= self.history_end) else { return Ok(false) };
        match self.remove_log_before(end) {
            Err(LogError::Full { .. }) => Ok(false),
            removed => Ok(!removed?.is_empty()),
        }
    }
}
