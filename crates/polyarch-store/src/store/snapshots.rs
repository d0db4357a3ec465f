//! The store's handling of a received snapshot: starting the merge, and installing the merged state.

use std::io;
use std::sync::Arc;

use polyarch_crdt::seeded_bug;
use polyarch_protocol::{ChainHeads, Frontier};

use super::Store;
use crate::checkpointer::Checkpointer;
use crate::files::{Files, is_full};
use crate::log::LogError;
use crate::marks::{CHECKPOINT, write_mark};
use crate::snapshot::merge::{Adopted, JoinError, JoinJob, Joined, RetiredState};
use crate::snapshot::{SnapshotError, SnapshotReceiver};
use crate::state::{StateError, StateStore};

impl<F: Files, S: StateStore> Store<F, S> {
    /// The directory for a snapshot on its way in: for [`SnapshotReceiver::begin`].
    pub fn snapshot_files(&self) -> &F {
        &self.snapshot
    }

    /// A snapshot that was on its way in when the store was closed, or whose join did not end. If it
    /// is whole, it may be joined; if not, its fetch may go on. One that brings nothing which
    /// `frontier` lacks is removed: a crash came between its adoption and that. Reads the whole file.
    ///
    /// # Errors
    /// When it cannot be read.
    pub fn pending_snapshot(&self, frontier: &Frontier) -> Result<Option<SnapshotReceiver<F>>, SnapshotError> {
        let Some(pending) = SnapshotReceiver::open(self.snapshot.clone())? else { return Ok(None) };
        let applied = frontier.heads.applied();
        match pending.heads().is_some_and(|heads| applied.includes_all(heads.applied())) {
            true => pending.remove().map(|()| None),
            false => Ok(Some(pending)),
        }
    }

    /// Begins to join a whole snapshot. `frontier` is that of all that was appended; it may be the
    /// empty one of a new store, which then becomes what the snapshot is.
    ///
    /// The job runs on a thread in the background, and what it returns goes to [`Store::adopt`]. Until
    /// then the store goes on as before, but for what a [`Store::pin`] holds on to.
    ///
    /// To be called right after [`Store::sync`].
    ///
    /// # Errors
    /// While anything is staged, while another join is not over, or when the snapshot is not whole: it
    /// is given back.
    pub fn begin_join(
        &mut self,
        snapshot: SnapshotReceiver<F>,
        frontier: &Frontier,
    ) -> Result<JoinJob<F, S>, SnapshotReceiver<F>> {
        if !snapshot.is_whole() || self.joining.strong_count() > 0 {
            return Err(snapshot);
        }
        let Some(pin) = self.pin(frontier) else { return Err(snapshot) };
        let running = Arc::new(());
        self.joining = Arc::downgrade(&running);
        Ok(JoinJob {
            snapshot,
            records: self.reader(),
            log: self.log.reader(),
            pin,
            succession: Arc::clone(&self.succession),
            config: self.join.clone(),
            checkpoint: self.checkpointer.config().clone(),
            #[cfg(feature = "seeded-bugs")]
            leaves_out_log: self.bugs.join_without_log,
            running,
        })
    }

    /// Whether a joined state may be adopted now: nothing is staged, and no checkpoint is running or
    /// waits for [`Store::finish_checkpoint`]. A driver that holds one begins no checkpoint until it is
    /// adopted.
    pub fn may_adopt(&self) -> bool {
        self.is_all_durable() && !self.checkpointer.is_running()
    }

    /// Takes a joined state in the place of the current one, and returns the frontier that goes with
    /// it. `frontier` is that of all that was appended, and included in it.
    ///
    /// When this returns, the joined state is durably the current one, the log goes on with a segment
    /// that begins with its frontier, all pins are void, and the snapshot's file is gone. The caller
    /// reads and writes the new records from here on; readers see them, at one moment, with the next
    /// [`Store::publish_staged`] (or [`Store::sync`]), so that the caller can publish its frontier at
    /// the same moment. Waits for the disk: for what was written since the join ended, and some syncs.
    ///
    /// A crash within leaves the old state and the snapshot's file, or the new state.
    ///
    /// # Errors
    /// See [`AdoptError`]: either nothing has changed, or the store takes nothing more.
    ///
    /// # Panics
    /// When it may not be adopted now: see [`Store::may_adopt`]; or is of another store.
    pub fn adopt(&mut self, mut joined: Joined<F, S>, frontier: &Frontier) -> Result<Frontier, AdoptError> {
        assert!(self.may_adopt(), "a joined state is adopted when nothing is staged and no checkpoint runs");
        assert!(self.pins.holds(&joined.pin), "a joined state is adopted by the store that began the join");
        self.complete(&mut joined, &frontier.heads)?;
        let adopted = joined.adopt().map_err(AdoptError::State);
        let adopted = adopted.and_then(|adopted| self.commit(&adopted, frontier).map(|()| adopted));
        let Adopted { state, held, snapshot } = adopted.inspect_err(|error| self.log.poison(error.to_string()))?;
        if !seeded_bug("pins-outlive-a-join") {
            self.pins.invalidate();
        }
        let joined = held.frontier.clone();
        let published = Arc::clone(self.staged_records.published());
        self.checkpointer = Checkpointer::new(self.checkpointer.config().clone(), published, held);
        self.staged_records.adopt(state);
        if let Err(error) = snapshot.joined() {
            tracing::warn!(%error, "cannot remove a merged snapshot; the next start removes it");
        }
        Ok(joined)
    }

    /// Completes what was joined, and makes the room that its adoption needs: behind the step that makes
    /// it the current state it is too late to find the disk full.
    fn complete(&mut self, joined: &mut Joined<F, S>, own: &ChainHeads) -> Result<(), AdoptError> {
        let spare = self.log.begin_spare_segment(own);
        spare.map_err(|error| self.not_adopted(error))?;
        joined.complete(self.log.durable_end(), own)?;
        let room = self.log.make_room_for_boundary(joined.heads());
        room.map_err(|error| self.not_adopted(error))
    }

    fn not_adopted(&mut self, error: LogError) -> AdoptError {
        match error {
            error @ LogError::Full { .. } => AdoptError::NoRoom(error),
            error => {
                self.log.poison(error.to_string());
                AdoptError::Log(error)
            }
        }
    }

    /// What follows on the step that made the joined state the current one. A crash before the end of
    /// it is made good by the next open.
    fn commit(&mut self, adopted: &Adopted<F, S>, frontier: &Frontier) -> Result<(), AdoptError> {
        self.log.begin_boundary(&frontier.heads, &adopted.held.frontier.heads)?;
        match write_mark(&self.data, adopted.held.position) {
            // The mark says from where on the state is, at least; the next checkpoint writes another.
            Err(error) if is_full(&error) => Ok(()),
            written => written.map_err(AdoptError::Mark),
        }
    }

    /// The state that was current before the one that was adopted last, to be removed from the disk.
    pub fn take_retired(&mut self) -> Option<RetiredState<S>> {
        self.retired.take()
    }
}

/// Why a joined state was not adopted.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum AdoptError {
    /// The rest of the own log could not be applied to it. The store goes on as it was, and the
    /// snapshot may be joined once more.
    #[error("the merged state store was not installed, and nothing was changed: {0}")]
    Join(#[from] JoinError),
    /// The disk has no room for the log's next segments. The store goes on as it was, and the snapshot
    /// may be joined once more when there is.
    #[error("the merged state store was not installed, and nothing was changed: {0}")]
    NoRoom(LogError),
    /// Whether it became the current state is unknown. The store takes nothing more; start the node
    /// again.
    #[error("the merged state store may not have been installed: {0}; check the disk and restart the node")]
    State(StateError),
    /// The log failed. Whether it is the current state is found by the next start; the store takes
    /// nothing more.
    #[error("the log failed while a merged state store was installed: {0}; restart the node")]
    Log(#[from] LogError),
    /// It is the current state, and `checkpoint.toml` does not say so. The store takes nothing more;
    /// start the node again.
    #[error("the merged state store was installed, but {CHECKPOINT} could not be updated: {0}; restart the node")]
    Mark(io::Error),
}

impl AdoptError {
    /// Whether the store takes nothing more.
    pub fn is_fatal(&self) -> bool {
        !matches!(self, Self::Join(_) | Self::NoRoom(_))
    }
}
