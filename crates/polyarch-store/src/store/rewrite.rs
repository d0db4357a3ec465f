//! Rewrites: checkpoints that replace the state store with a copy, for a disk that is nearly full.
//!
//! A rewrite needs space only for the records that remain, and returns the space of all others. Unlike a
//! [compaction](super::compaction), it reads through the memtable, so it needs no checkpoint first and none interrupts it.
//!
//! A rewrite includes the records of a checkpoint that failed, together with the deletes that came later. A checkpoint
//! is a rewrite in these cases:
//!
//! - Writing in place does not fit, or would use the space that is kept for the copy. For sled, the index shows which
//!   slots a batch moves.
//! - The disk is full, and deletes and checkpoints have changed 1/32 of the state store since the last attempt. A new
//!   process tries once regardless.
//! - The disk is nearly full, and deletes and checkpoints have changed a quarter of the state store.
//! - A compaction is due, and fits only into the space that writes leave free.
//!
//! A rewrite that does not fit stops before the disk is full. It is repeated after further deletes, or when there is
//! more space.
//!
//! At the memtable's hard limit, writers wait for a rewrite. On a full disk they wait only within its first 10 s, and
//! later writes are rejected until it ends. Deletes continue until the memtable has grown by the reserve, and then
//! wait.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use polyarch_model::frontier::Frontier;
use polyarch_model::storage::ReserveUse;

use super::Store;
use crate::checkpointer::{CheckpointDone, CheckpointError, CheckpointJob};
use crate::files::Files;
use crate::memtable::published::Published;
use crate::snapshot::merge::{NextState, RetiredState};
use crate::space::{Budget, SpaceDeficit, written_bytes};
use crate::state::{BatchEntry, Checkpoint, CopyProgress, ScanRange, StateStore, Succession, copy_with, panic_message};

/// The disk space that one batch of a copy can need for the backend's metadata.
const METADATA_BYTES: u64 = 1 << 20;

/// A rewrite, to be run on a background thread. Pass its result to [`Store::finish_checkpoint`].
#[must_use]
pub struct RewriteJob<F, S> {
    checkpoint: CheckpointJob<F, S>,
    target: Target<S>,
}

/// What a rewrite needs in addition to its checkpoint.
struct Target<S> {
    published: Arc<Published<S>>,
    succession: Arc<dyn Succession<S>>,
    /// `None` if the store does not account for its disk.
    budget: Option<Budget>,
    _running: Arc<()>,
}

impl<F: Files, S: StateStore> Store<F, S> {
    /// Whether the next checkpoint should be a rewrite. `is_full`: whether writes are rejected for lack of space.
    /// `was_refused`: whether the last checkpoint failed for lack of space.
    pub fn is_rewrite_due(&self, is_full: bool, was_refused: bool) -> bool {
        let must_and_can = was_refused && self.space.may_rewrite_fit();
        self.state_failure().is_none()
            && (must_and_can || self.space.is_rewrite_promising(self.deleted_bytes(), is_full || was_refused))
    }

    /// Begins a rewrite with all published records, also those of a checkpoint that failed. Returns `None` during a
    /// compaction or a snapshot merge, and otherwise as [`Store::begin_checkpoint_now`].
    pub fn begin_rewrite(&mut self, frontier: &Frontier) -> Option<RewriteJob<F, S>> {
        self.space.budget()?;
        let job = self.begin_copy(frontier, self.succession_for(0))?;
        self.space.note_rewrite_begun(self.deleted_bytes());
        Some(job)
    }

    pub(super) fn begin_copy(
        &mut self,
        frontier: &Frontier,
        succession: Arc<dyn Succession<S>>,
    ) -> Option<RewriteJob<F, S>> {
        let budget = self.space.budget().cloned();
        if !self.is_all_durable() || self.checkpointer.is_running() || self.joining.strong_count() > 0 {
            return None;
        }
        self.checkpointer.thaw();
        self.space.set_memtable_bytes(self.staged_records.published().memtable.unwritten_bytes());
        let checkpoint = self.begin_checkpoint_now(frontier)?;
        let running = Arc::new(());
        self.joining = Arc::downgrade(&running);
        let published = Arc::clone(self.staged_records.published());
        Some(RewriteJob { checkpoint, target: Target { published, succession, budget, _running: running } })
    }

    /// Makes a rewrite due in place of a compaction that had no space for `live_bytes` of records, and returns whether it
    /// fits. Unlike a compaction, it may use the space that the writes of clients leave free.
    pub fn request_rewrite(&mut self, live_bytes: u64) -> bool {
        let state = self.staged_records.published().memtable.state();
        self.space.request_rewrite(state.flush_bytes() + written_bytes(&*state, live_bytes))
    }

    /// Takes the error of a rewrite. One that did not fit is not due again before there are more deletes or more space.
    pub fn note_failed_rewrite(&mut self, error: &CheckpointError) {
        match error {
            CheckpointError::Full { needed_bytes, .. } => self.space.note_rewrite_too_large(*needed_bytes),
            CheckpointError::Install(error) => self.log.poison(error.to_string()),
            _ => self.space.note_rewrite_interrupted(),
        }
    }

    /// The disk space that must be available for the writes of clients: the reserve, and the space for a rewrite of every
    /// store of this process on the disk.
    pub fn free_bytes_min(&self) -> u64 {
        self.space.floor_bytes(ReserveUse::Nothing)
    }

    /// The free space from which a full disk accepts the writes of clients again, if it now has less.
    pub fn write_deficit(&self) -> Option<SpaceDeficit> {
        let returning_bytes = self.space.budget().map_or(0, |budget| budget.disk.returning_bytes());
        let needed_bytes = self.free_bytes_min().saturating_sub(returning_bytes) + self.log.spare_bytes();
        let free_bytes = self.free_bytes()?;
        (free_bytes < needed_bytes).then_some(SpaceDeficit { needed_bytes, free_bytes })
    }

    /// The disk space that a rebuild needs for a snapshot, a new state store and the log's last segment, or else that the
    /// next checkpoint and the rewrites of all stores on the disk need, whichever is more.
    pub fn rebuild_bytes(&self) -> u64 {
        let state_bytes = self.reader().state_bytes().unwrap_or(0);
        // A snapshot is not compressed, and has the memtable's records too.
        let snapshot_bytes = state_bytes + state_bytes / 2 + self.space.unwritten_bytes();
        let own_bytes = snapshot_bytes + state_bytes + self.log.durable_end().offset;
        let state = self.staged_records.published().memtable.state();
        let moved_bytes = if state.leaf_len() > 0 { written_bytes(&*state, state_bytes) } else { 0 };
        own_bytes.max(moved_bytes + self.space.budget().map_or(0, |budget| budget.disk.needed_bytes()))
    }

    /// Begins to keep the space for a rewrite once the disk has it. Until then, a store that an earlier release has filled
    /// keeps only the space for its checkpoints, and this returns what is missing. Call it at the start and regularly.
    pub fn review_space(&mut self) -> Option<SpaceDeficit> {
        self.space.review_waiver()
    }

    /// Creates the ballast file if it is useful. Call it regularly, for one store of the process.
    pub fn keep_ballast(&self) {
        self.space.keep_ballast();
    }

    /// Removes the disk's ballast file, and returns whether there was one.
    pub fn release_ballast(&self) -> bool {
        self.space.budget().is_some_and(|budget| budget.disk.release_ballast())
    }
}

impl<F: Files, S: StateStore> RewriteJob<F, S> {
    /// Writes and installs the copy, and removes the original. Calls `may_continue` regularly.
    ///
    /// # Errors
    /// As [`CheckpointJob::run`]. The state store is unchanged, except after [`CheckpointError::Install`].
    pub fn run(self, may_continue: &dyn Fn() -> bool) -> Result<CheckpointDone, CheckpointError> {
        let Self { checkpoint, target } = self;
        let mut copied = target.budget.as_ref().map(|budget| budget.disk.copy());
        let mut retired = None;
        let write = |batch: Vec<BatchEntry>, metadata: &Checkpoint| {
            let note_size = |bytes| copied.iter_mut().for_each(|copied| copied.set(bytes));
            let next = target.copy(batch, metadata, may_continue, note_size)?;
            let copy = next.adopt().map_err(CheckpointError::Install)?;
            let copy_bytes = target.budget.as_ref().and_then(|budget| budget.copy_bytes(&*copy));
            let state = target.published.memtable.replace_with_copy(copy);
            retired = Some(RetiredState { state, succession: Arc::clone(&target.succession) });
            Ok(copy_bytes)
        };
        let done = catch_unwind(AssertUnwindSafe(|| checkpoint.write(write)))
            .unwrap_or_else(|panic| Err(CheckpointError::Abandoned(panic_message(&*panic))));
        // The next checkpoint counts on this space.
        if let Some(retired) = retired {
            retired.remove_when_unread(may_continue);
        }
        done
    }
}

impl<S: StateStore> Target<S> {
    /// Copies the state store with a batch. `note_size` receives the space that the copy is about to have.
    fn copy(
        &self,
        batch: Vec<BatchEntry>,
        metadata: &Checkpoint,
        may_continue: &dyn Fn() -> bool,
        mut note_size: impl FnMut(u64),
    ) -> Result<NextState<S>, CheckpointError> {
        let kept_bytes = self.budget.as_ref().map_or(0, Budget::rewrite_kept_bytes);
        let mut claim = self.budget.as_ref().map(|budget| budget.claim(METADATA_BYTES, kept_bytes)).transpose()?;
        let next = NextState::begin(Arc::clone(&self.succession))?;
        let copy = next.state();
        let mut copy_bytes = 0;
        copy_with(&*self.published.memtable.state(), ScanRange::with_ledger(), batch, metadata, &*copy, |progress| {
            if !may_continue() {
                return Err(CheckpointError::Abandoned("the node is stopping".to_owned()));
            }
            let CopyProgress::Writing { batch_bytes, .. } = progress else { return Ok(()) };
            let Some(budget) = &self.budget else { return Ok(()) };
            drop(claim.take());
            copy_bytes = copy.size().unwrap_or(copy_bytes);
            let bytes = written_bytes(&*copy, batch_bytes) + METADATA_BYTES;
            let full = |free_bytes| CheckpointError::Full {
                needed_bytes: copy_bytes + bytes + kept_bytes,
                free_bytes: copy_bytes + free_bytes,
            };
            claim = Some(budget.disk.claim(bytes, kept_bytes).map_err(full)?);
            note_size(copy_bytes + bytes);
            Ok(())
        })?;
        Ok(next)
    }
}
