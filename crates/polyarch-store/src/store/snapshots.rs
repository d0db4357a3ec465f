//! The store's handling of a received snapshot: starting the merge, and installing the merged state.

use std::io;
use std::sync::Arc;

use polyarch_crdt::seeded_bug;
use polyarch_model::frontier::Frontier;
use polyarch_model::model::chain::ChainHeads;
use polyarch_model::storage::ReserveUse;

use super::Store;
use crate::checkpointer::Checkpointer;
use crate::files::{Files, is_full};
use crate::log::LogError;
use crate::markers::{CHECKPOINT, write_mark};
use crate::snapshot::merge::{Adopted, JoinError, JoinJob, Joined, RetiredState};
use crate::snapshot::{SnapshotError, SnapshotReceiver};
use crate::state::{StateError, StateStore};

impl<F: Files, S: StateStore> Store<F, S> {
    /// The directory for an incoming snapshot, for [`SnapshotReceiver::begin`].
    pub fn snapshot_files(&self) -> &F {
        &self.snapshot
    }

    /// A snapshot whose fetch or merge was unfinished when the store was closed. A complete snapshot can be merged, and
    /// the fetch of an incomplete one can resume. A snapshot that adds nothing to `frontier` is removed: a crash
    /// occurred between its installation and its removal. Reads the entire file.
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

    /// Begins to merge a complete snapshot. `frontier` must cover all appended write sets. It can be the empty frontier
    /// of a new store, which then becomes a copy of the snapshot.
    ///
    /// Run the job on a background thread, and pass its result to [`Store::adopt`]. Until then the store works as
    /// before, except that it retains what a [`Store::pin`] does.
    ///
    /// Call this right after [`Store::sync`].
    ///
    /// # Errors
    /// Returns the snapshot if anything is staged, another merge is unfinished, or the snapshot is incomplete.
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
            succession: self.succession_for(snapshot.progress().bytes),
            snapshot,
            records: self.reader(),
            log: self.log.reader(),
            pin,
            config: self.join.clone(),
            checkpoint: self.checkpointer.config().clone(),
            #[cfg(feature = "seeded-bugs")]
            skips_log: self.bugs.join_without_log,
            running,
        })
    }

    /// Whether a merged state store can be installed now: nothing is staged, and no checkpoint is running or waiting
    /// for [`Store::finish_checkpoint`]. A driver that has a merged state store begins no checkpoint until it is
    /// installed.
    pub fn may_adopt(&self) -> bool {
        self.is_all_durable() && !self.checkpointer.is_running()
    }

    /// Replaces the current state store with a merged one, and returns the new frontier. `frontier` must cover all
    /// appended write sets, and the result includes it.
    ///
    /// When this returns, the merged state store is durably installed, the log continues with a segment that begins
    /// with its frontier, all pins are invalid, and the snapshot's file is removed. The caller reads and writes the new
    /// records from then on. Readers see them atomically at the next [`Store::publish_staged`] (or [`Store::sync`]), so
    /// that the caller can publish its frontier at the same moment. The call blocks on the disk, for the writes since
    /// the merge ended and for a few syncs.
    ///
    /// A crash during the call leaves either the old state store and the snapshot's file, or the new state store.
    ///
    /// # Errors
    /// See [`AdoptError`]: either nothing has changed, or the store accepts no more writes.
    ///
    /// # Panics
    /// If it cannot be installed now (see [`Store::may_adopt`]), or belongs to another store.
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

    /// Completes the merged state store, and allocates the disk space for its installation. After the step that
    /// installs it, a full disk could no longer be handled.
    fn complete(&mut self, joined: &mut Joined<F, S>, own: &ChainHeads) -> Result<(), AdoptError> {
        // The merged state store has taken the space for a copy, and returns it once it is installed.
        self.log.set_reserve_bytes(self.space.floor_bytes(ReserveUse::Deletes));
        let spare = self.log.begin_spare_segment(own);
        spare.map_err(|error| self.not_adopted(error))?;
        joined.complete(self.log.durable_end(), own)?;
        let room = self.log.reserve_space_for_boundary(joined.heads());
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

    /// The steps that follow the installation of the merged state store. After a crash, the next open completes them.
    fn commit(&mut self, adopted: &Adopted<F, S>, frontier: &Frontier) -> Result<(), AdoptError> {
        self.log.begin_boundary(&frontier.heads, &adopted.held.frontier.heads)?;
        match write_mark(&self.data, adopted.held.position) {
            // The marker records the state store's minimum position. The next checkpoint writes a new one.
            Err(error) if is_full(&error) => Ok(()),
            written => written.map_err(AdoptError::Mark),
        }
    }

    /// The state store that the last installation replaced, which is to be removed from the disk.
    pub fn take_retired(&mut self) -> Option<RetiredState<S>> {
        self.retired.take()
    }
}

/// Why a merged state store was not installed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum AdoptError {
    /// The rest of the local log could not be applied to it. The store continues unchanged, and the snapshot can be
    /// merged again.
    #[error("the merged state store was not installed, and nothing was changed: {0}")]
    Join(#[from] JoinError),
    /// The disk has no space for the log's next segments. The store continues unchanged, and the snapshot can be merged
    /// again once there is space.
    #[error("the merged state store was not installed, and nothing was changed: {0}")]
    NoRoom(LogError),
    /// It is unknown whether the state store was installed. The store accepts no more writes; restart the node.
    #[error("the merged state store may not have been installed: {0}; check the disk and restart the node")]
    State(StateError),
    /// The log failed. The next start determines whether the state store was installed. The store accepts no more
    /// writes.
    #[error("the log failed while a merged state store was installed: {0}; restart the node")]
    Log(#[from] LogError),
    /// The state store was installed, but `checkpoint.toml` could not be updated. The store accepts no more writes;
    /// restart the node.
    #[error("the merged state store was installed, but {CHECKPOINT} could not be updated: {0}; restart the node")]
    Mark(io::Error),
}

impl AdoptError {
    /// Whether the store accepts no more writes.
    pub fn is_fatal(&self) -> bool {
        !matches!(self, Self::Join(_) | Self::NoRoom(_))
    }
}
