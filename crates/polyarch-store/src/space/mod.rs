//! Accounting of disk space.
//!
//! A store accepts a write only while its disk has space for a copy of the state store with all accepted writes. It can
//! then always write a checkpoint as a [rewrite](crate::RewriteJob), which also returns the space of deleted records.
//! (Rejected: a constant reserve. sled moves every changed leaf, so a checkpoint's need grows with the state store.)
//!
//! A store of an earlier release may never have had that space. Its copy is [waived](Space::is_waived) until it has.
//!
//! # The need
//!
//! The stores of a process add up their *need* for each file system, and the log leaves it free. The need of one store
//! has these parts:
//!
//! - The copy. For fjall, that is the size of its tables. For sled, it is the slots of its leaves and a quarter more,
//!   because a copy has other leaves. After a rewrite, it is the size of that copy.
//! - Twice the records since the last checkpoint, which are written once and then copied. With sled they count 1.5
//!   times, which is the most that a slot wastes.
//! - 8 MiB for the backend's metadata.
//!
//! The need changes with each checkpoint, and includes the next segment of the log. After a restart, a full node can
//! accept a few more writes before it raises the alarm again. The ballast file and an unfinished copy count as free. If
//! the log or the state store is a link to another file system, only the reserve is kept.
//!
//! With default settings, values of 4 KiB and a disk of 700 MiB, the state store and the log of a full node took 51 to
//! 68 % of the disk with sled, and 60 to 74 % with fjall. The values alone were a fifth of the disk with sled, and a
//! third with fjall. This command prints those shares: `cargo test-all --test it a_full_node_recovers_with_default --
//! --ignored --nocapture`.
//!
//! # The waiver
//!
//! A store ends its waiver by writing the file `copy-reserved`, when it is nearly empty or when 1.5 times the need is
//! free. Until then, its writes leave only the space of a checkpoint. For sled, that checkpoint counts on the free
//! slots of its files. (Rejected: deciding at each start. A full node would then use up the space of its copy after a
//! restart.)
//!
//! # Deletes on a full disk
//!
//! A claim of space counts until its step ends, although the step has already used a part of it. A delete that finds no
//! space therefore waits until nothing is claimed, and holds back the next claims.
//!
//! Deletes can fill the log faster than checkpoints release it. When they have logged a quarter as much as they have
//! left, the driver closes the segment, waits for two checkpoints, and removes the log. All writes wait meanwhile.

mod budget;
mod disk;

use polyarch_model::storage::ReserveUse;

use crate::state::StateStore;
pub(crate) use budget::{Budget, Shortage, written_bytes};
pub(crate) use disk::Disk;
use disk::Share;
pub use disk::{spare_bytes, unclaimed_bytes};

/// The size of the ballast file, unless half of the reserve is less.
const BALLAST_BYTES_MAX: u64 = 64 << 20;
/// A disk with this many reserves to spare gets no ballast file.
const AMPLE_RESERVES: u64 = 32;
/// Fewer changed bytes are never worth a rewrite.
const CHANGED_BYTES_MIN: u64 = 256 << 10;
/// A store with less than this has no data that a waiver would keep available.
const EMPTY_BYTES_MAX: u64 = 1 << 20;

/// One store's need for disk space.
pub(crate) struct Space {
    reserve_bytes: u64,
    pub(crate) purpose: ReserveUse,
    /// `None` on a simulated disk, and for a log on a disk of its own. Only the reserve is kept free there.
    account: Option<Account>,
    /// The space for a copy of the state store, and for the backend's metadata.
    copy_bytes: u64,
    /// The part of that for the metadata.
    flush_bytes: u64,
    /// The space for a byte that the state store has yet to receive, in halves. It is written once, and then copied.
    halves_per_byte: u64,
    /// The bytes of the memtable's records that the state store has yet to receive.
    memtable_bytes: u64,
    /// The bytes of the write sets that are logged, and not yet in the memtable.
    staged_bytes: u64,
    /// The bytes that deletes have logged on a full disk since the log was last shortened, or they last waited for that.
    deletes_log_bytes: u64,
    /// The bytes that checkpoints have written since the last attempt to rewrite.
    checkpointed_bytes: u64,
    /// [`Store::deleted_bytes`](crate::Store::deleted_bytes) at that attempt.
    deleted_bytes_before: u64,
    /// The available space from which a rewrite is worth another attempt. A new process knows nothing of earlier deletes.
    retry_bytes: Option<u64>,
    is_rewrite_requested: bool,
}

/// A store's disk, and its shares of the sums there.
struct Account {
    budget: Budget,
    need: Share,
    requirement: Share,
}

/// The space that a disk is missing for the copies of its state stores.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct SpaceDeficit {
    /// The space that should be free.
    pub needed_bytes: u64,
    /// The space that is free.
    pub free_bytes: u64,
}

impl Space {
    pub(crate) fn new(disk: Option<Disk>, reserve_bytes: u64) -> Self {
        let account = |disk: Disk| Account {
            need: disk.need(),
            requirement: disk.requirement(),
            budget: Budget { is_waived: !disk.is_copy_reserved(), is_rewrite_untried: false, disk, reserve_bytes },
        };
        Self {
            reserve_bytes,
            purpose: ReserveUse::Nothing,
            account: disk.map(account),
            copy_bytes: 0,
            flush_bytes: 0,
            halves_per_byte: 0,
            memtable_bytes: 0,
            staged_bytes: 0,
            deletes_log_bytes: 0,
            checkpointed_bytes: 0,
            deleted_bytes_before: 0,
            retry_bytes: Some(0),
            is_rewrite_requested: false,
        }
    }

    pub(crate) fn reserve_bytes(&self) -> u64 {
        self.reserve_bytes
    }

    pub(crate) fn budget(&self) -> Option<&Budget> {
        self.account.as_ref().map(|account| &account.budget)
    }

    /// Whether writes leave only the space for the next checkpoint free, and none for a copy.
    pub(crate) fn is_waived(&self) -> bool {
        self.budget().is_some_and(|budget| budget.is_waived)
    }

    /// Ends the waiver for good if the store is still empty, or if the disk has half as much again as the copies need, so
    /// that writes are not rejected right afterwards. Returns what the disk of a waived copy is missing.
    pub(crate) fn review_waiver(&mut self) -> Option<SpaceDeficit> {
        if !self.is_waived() {
            return None;
        }
        let is_empty = self.copy_bytes + self.unwritten_bytes() < self.flush_bytes + EMPTY_BYTES_MAX;
        let budget = &mut self.account.as_mut()?.budget;
        let free_bytes = budget.disk.available_bytes();
        let copies_bytes = budget.disk.needed_bytes();
        let is_ample = free_bytes >= copies_bytes + copies_bytes / 2 + self.reserve_bytes / 2;
        // A failed write is repeated with the next review.
        if (is_empty || is_ample) && budget.disk.mark_copy_reserved().is_ok() {
            budget.is_waived = false;
            self.update_need();
            return None;
        }
        let needed_bytes = budget::floor_bytes(ReserveUse::Nothing, self.reserve_bytes, copies_bytes);
        (free_bytes < needed_bytes).then_some(SpaceDeficit { needed_bytes, free_bytes })
    }

    /// Measures a state store that was opened or replaced.
    pub(crate) fn measure(&mut self, state: &impl StateStore) {
        self.halves_per_byte = 2 * written_bytes(state, 2);
        if let Some(copy_bytes) = self.budget().and_then(|budget| budget.copy_bytes(state)) {
            self.set_copy_bytes(state, copy_bytes);
        }
    }

    /// The space for a copy of the records alone, if it is measured.
    pub(crate) fn record_bytes(&self) -> Option<u64> {
        self.budget().map(|_| self.copy_bytes - self.flush_bytes)
    }

    pub(crate) fn set_copy_bytes(&mut self, state: &impl StateStore, copy_bytes: u64) {
        self.halves_per_byte = 2 * written_bytes(state, 2);
        self.flush_bytes = state.flush_bytes();
        self.copy_bytes = copy_bytes + self.flush_bytes;
        self.update_need();
    }

    pub(crate) fn unwritten_bytes(&self) -> u64 {
        self.memtable_bytes + self.staged_bytes
    }

    pub(crate) fn set_memtable_bytes(&mut self, bytes: u64) {
        self.memtable_bytes = bytes;
        self.update_need();
    }

    /// The staged write sets are now a part of `memtable_bytes`.
    pub(crate) fn note_published(&mut self, memtable_bytes: u64) {
        self.staged_bytes = 0;
        self.set_memtable_bytes(memtable_bytes);
    }

    fn update_need(&mut self) {
        let bytes = self.unwritten_bytes();
        if let Some(Account { budget, need, requirement }) = &mut self.account {
            let needed_bytes = self.copy_bytes + bytes * self.halves_per_byte / 2;
            let checkpoint_bytes = self.flush_bytes + bytes * self.halves_per_byte / 4;
            need.set(needed_bytes);
            requirement.set(if budget.is_waived { checkpoint_bytes } else { needed_bytes });
        }
    }

    /// The space that must be available for a write of this purpose.
    pub(crate) fn floor_bytes(&self, purpose: ReserveUse) -> u64 {
        budget::floor_bytes(purpose, self.reserve_bytes, self.budget().map_or(0, |budget| budget.disk.required_bytes()))
    }

    /// The free space that keeps all stores on the disk writing, and that ends a waiver.
    pub(crate) fn working_bytes(&self) -> Option<u64> {
        let Account { budget, need, .. } = self.account.as_ref().filter(|_| self.reserve_bytes > 0)?;
        let all_bytes = budget.disk.needed_bytes();
        let copies_bytes = if budget.is_waived { all_bytes + all_bytes / 2 } else { all_bytes };
        let margin_bytes = match all_bytes.saturating_sub(need.bytes()) {
            // A larger margin would remove history before a rewrite returns the space of overwritten records.
            0 => self.reserve_bytes / 4,
            // The writes, snapshots and rebuilds of other stores cannot remove this store's history.
            others_bytes => 2 * self.reserve_bytes + others_bytes + others_bytes / 2,
        };
        let floor_bytes = budget::floor_bytes(ReserveUse::Nothing, self.reserve_bytes, copies_bytes);
        Some((floor_bytes + margin_bytes).saturating_sub(budget.disk.returning_bytes()))
    }

    /// The space that the log must leave free when it appends a write set of this size.
    pub(crate) fn log_reserve_bytes(&self, write_set_bytes: usize) -> u64 {
        let Some(Budget { disk, .. }) = self.budget().filter(|_| self.reserve_bytes > 0) else {
            return self.floor_bytes(self.purpose);
        };
        let needed_bytes = disk.required_bytes() + write_set_bytes as u64 * self.halves_per_byte / 2;
        let floor_bytes = budget::floor_bytes(self.purpose, self.reserve_bytes, needed_bytes);
        let least_bytes = self.floor_bytes(ReserveUse::Deletes) + disk.claimed_bytes();
        floor_bytes.saturating_sub(disk.returning_bytes()).max(least_bytes)
    }

    pub(crate) fn note_logged(&mut self, write_set_bytes: u64) {
        self.staged_bytes += write_set_bytes;
        self.update_need();
        if self.purpose == ReserveUse::Deletes {
            self.deletes_log_bytes += write_set_bytes;
        }
    }

    pub(crate) fn note_log_shortened(&mut self) {
        self.deletes_log_bytes = 0;
    }

    /// Whether deletes have logged a quarter as much as they have left, which their checkpoints need too. The count then
    /// begins again.
    pub(crate) fn take_deletes_are_ahead(&mut self) -> bool {
        let Some(budget) = self.budget().filter(|_| self.deletes_log_bytes >= CHANGED_BYTES_MIN) else { return false };
        let left_bytes = budget.disk.available_bytes().saturating_sub(budget.floor_bytes(ReserveUse::Deletes));
        let is_ahead = self.deletes_log_bytes >= left_bytes / 4;
        if is_ahead {
            self.deletes_log_bytes = 0;
        }
        is_ahead
    }

    /// Creates the ballast file, if the disk could fill up and has space for it.
    pub(crate) fn keep_ballast(&self) {
        let Some(Budget { disk, .. }) = self.budget().filter(|_| self.reserve_bytes > 0) else { return };
        let ample_bytes = self.floor_bytes(ReserveUse::Nothing) + AMPLE_RESERVES * self.reserve_bytes;
        if (self.reserve_bytes / 4 * 3..ample_bytes).contains(&disk.free_bytes())
            && let Err(error) = disk.create_ballast(BALLAST_BYTES_MAX.min(self.reserve_bytes / 2))
        {
            tracing::debug!(%error, "cannot create the ballast file");
        }
    }

    pub(crate) fn note_checkpoint(&mut self, record_bytes: u64) {
        self.checkpointed_bytes += record_bytes;
    }

    /// Returns whether a copy of at most `copy_bytes` fits. If not, nothing is requested.
    pub(crate) fn request_rewrite(&mut self, copy_bytes: u64) -> bool {
        let needed_bytes = copy_bytes.min(self.copy_bytes) + self.reserve_bytes / 4;
        let budget = self.budget().filter(|_| self.reserve_bytes > 0);
        self.is_rewrite_requested = budget.is_some_and(|budget| budget.disk.available_bytes() >= needed_bytes);
        self.is_rewrite_requested
    }

    pub(crate) fn note_rewrite_begun(&mut self, deleted_bytes: u64) {
        self.checkpointed_bytes = 0;
        self.deleted_bytes_before = deleted_bytes;
        self.retry_bytes = None;
        self.is_rewrite_requested = false;
    }

    /// The rewrite has failed for another reason than its size, so the deletes that caused it still count.
    pub(crate) fn note_rewrite_interrupted(&mut self) {
        self.retry_bytes = Some(0);
    }

    /// A copy needs more than `needed_bytes`, whatever its estimate was.
    pub(crate) fn note_rewrite_too_large(&mut self, needed_bytes: u64) {
        let retry_bytes = needed_bytes + needed_bytes / 8;
        self.retry_bytes = Some(retry_bytes);
        self.copy_bytes = self.copy_bytes.max(retry_bytes);
        self.update_need();
    }

    /// Whether a rewrite fits, or has not been seen to fail. The need is only an upper bound, and writes into the log's
    /// preallocated space can exceed it slightly.
    pub(crate) fn may_rewrite_fit(&self) -> bool {
        self.checkpoint_budget().is_some_and(|budget| budget.may_rewrite_fit())
    }

    /// The budget of a checkpoint that begins now.
    pub(crate) fn checkpoint_budget(&self) -> Option<Budget> {
        let is_rewrite_untried = self.reserve_bytes > 0 && self.retry_bytes.is_none();
        self.budget().map(|budget| Budget { is_rewrite_untried, ..budget.clone() })
    }

    /// Whether a rewrite may return enough space to be worth its cost. `is_stuck`: whether the disk is too full for
    /// writes or checkpoints.
    pub(crate) fn is_rewrite_promising(&self, deleted_bytes: u64, is_stuck: bool) -> bool {
        let Some(budget) = self.budget().filter(|_| self.reserve_bytes > 0) else { return false };
        if self.is_rewrite_requested {
            return true;
        }
        let available_bytes = budget.disk.available_bytes();
        let changed_bytes = self.checkpointed_bytes + (deleted_bytes - self.deleted_bytes_before);
        let floor_bytes = budget.floor_bytes(ReserveUse::Nothing);
        // Another store on the disk may be the one that rejects writes.
        if is_stuck || available_bytes < floor_bytes {
            return changed_bytes >= CHANGED_BYTES_MIN.max(self.copy_bytes.min(available_bytes) / 32)
                || self.retry_bytes.is_some_and(|retry_bytes| available_bytes >= retry_bytes);
        }
        // Overwritten records must not fill the disk first.
        let margin_bytes = CHANGED_BYTES_MIN.max(self.copy_bytes / 4);
        changed_bytes >= margin_bytes && available_bytes < floor_bytes + margin_bytes && budget.can_rewrite()
    }
}

impl Drop for Space {
    fn drop(&mut self) {
        if let Some(budget) = self.budget() {
            budget.disk.disown_ballast();
        }
    }
}
