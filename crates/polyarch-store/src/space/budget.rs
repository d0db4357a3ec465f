//! The division of a disk's free space among the log, checkpoints and rewrites.

use polyarch_model::storage::ReserveUse;

use super::disk::{Disk, Share};
use crate::state::{BatchEntry, StateStore};

/// The most space that deletes leave free. It must be less than the ballast file.
const DELETES_FLOOR_BYTES_MAX: u64 = 16 << 20;

/// A disk, and a store's configured reserve on it.
#[derive(Clone)]
pub(crate) struct Budget {
    pub(crate) disk: Disk,
    pub(crate) reserve_bytes: u64,
    /// See [`Space::is_waived`](super::Space::is_waived).
    pub(crate) is_waived: bool,
    /// Whether a rewrite will be tried if a checkpoint is rejected, even if its estimated need exceeds the space.
    pub(crate) is_rewrite_untried: bool,
}

/// A claim that was rejected.
pub(crate) struct Shortage {
    pub(crate) needed_bytes: u64,
    pub(crate) free_bytes: u64,
}

impl Budget {
    /// The [available](Disk::available_bytes) space that a write leaves.
    pub(crate) fn floor_bytes(&self, purpose: ReserveUse) -> u64 {
        floor_bytes(purpose, self.reserve_bytes, self.disk.required_bytes())
    }

    /// Whether the disk has space for all the copies that its stores may have to make.
    pub(crate) fn can_rewrite(&self) -> bool {
        self.reserve_bytes > 0 && self.disk.available_bytes() >= self.disk.needed_bytes()
    }

    /// See [`Space::may_rewrite_fit`](super::Space::may_rewrite_fit).
    pub(crate) fn may_rewrite_fit(&self) -> bool {
        self.is_rewrite_untried || self.can_rewrite()
    }

    /// The free space that checkpoints leave to deletes. On a very full disk, that is half of it.
    fn kept_bytes(&self) -> u64 {
        (self.reserve_bytes / 4).min(self.disk.available_bytes() / 2)
    }

    /// The same for a rewrite. It may leave less, because it returns the space, and deletes wait for that.
    pub(crate) fn rewrite_kept_bytes(&self) -> u64 {
        (self.reserve_bytes / 4).min(self.disk.available_bytes() / 8)
    }

    /// Claims the space for writing a batch, with `record_bytes` of records, into the current state store.
    ///
    /// # Errors
    /// If it does not fit, or if a rewrite may fit now and would not fit afterwards.
    pub(crate) fn claim_in_place(
        &self,
        state: &impl StateStore,
        batch: &[BatchEntry],
        record_bytes: u64,
    ) -> Result<Share, Shortage> {
        let free_bytes = self.disk.available_bytes();
        let most_bytes = if state.leaf_len() > 0 { state.size().ok() } else { Some(0) };
        if self.is_waived && !self.can_rewrite() {
            // No rewrite could follow a rejection, so this claims what is likely, and not the most.
            let growth_bytes = state.growth_bytes(batch).ok().or(most_bytes).unwrap_or(free_bytes);
            let bytes = state.flush_bytes() + growth_bytes + written_bytes(state, record_bytes);
            return self.claim(bytes, self.kept_bytes());
        }
        let is_ample = |bytes: u64| free_bytes >= self.floor_bytes(ReserveUse::Nothing) + 2 * (bytes + record_bytes);
        // The exact amount takes a read of the index, which matters only if space is short.
        let moved_bytes = match most_bytes {
            Some(bytes) if is_ample(bytes) => bytes,
            _ => state.moved_bytes(batch).ok().or(most_bytes).unwrap_or(free_bytes),
        };
        if moved_bytes > 0 && self.may_rewrite_fit() {
            // A checkpoint must not be the reason why clients' writes are rejected.
            let accepting_bytes = Some(self.floor_bytes(ReserveUse::Nothing)).filter(|floor| free_bytes >= *floor);
            let kept_bytes = accepting_bytes.unwrap_or(0).max(self.disk.needed_bytes());
            let needed_bytes = kept_bytes + written_bytes(state, moved_bytes);
            if free_bytes < needed_bytes {
                return Err(Shortage { needed_bytes, free_bytes });
            }
        }
        self.claim(state.flush_bytes() + written_bytes(state, moved_bytes + record_bytes), self.kept_bytes())
    }

    pub(crate) fn claim(&self, bytes: u64, kept_bytes: u64) -> Result<Share, Shortage> {
        let full = |free_bytes| Shortage { needed_bytes: bytes + kept_bytes, free_bytes };
        self.disk.claim(bytes, kept_bytes).map_err(full)
    }

    /// The most disk space that a copy of the state store takes. It is exact only if space is short.
    pub(crate) fn copy_bytes(&self, state: &impl StateStore) -> Option<u64> {
        let most_bytes = written_bytes(state, state.size().ok()?);
        if self.disk.available_bytes() / 4 > self.disk.needed_bytes() + most_bytes {
            return Some(most_bytes);
        }
        Some(state.copy_bytes().unwrap_or(most_bytes))
    }
}

/// The most disk space that records of this size take. The slot of a leaf can be half as large again as the leaf.
pub(crate) fn written_bytes(state: &impl StateStore, bytes: u64) -> u64 {
    if state.leaf_len() > 0 { bytes + bytes / 2 } else { bytes }
}

/// Deletes may use the space of the copies, because they make the copies smaller.
pub(super) fn floor_bytes(purpose: ReserveUse, reserve_bytes: u64, needed_bytes: u64) -> u64 {
    match purpose {
        _ if reserve_bytes == 0 => 0,
        ReserveUse::Nothing => reserve_bytes.max(needed_bytes + reserve_bytes / 2),
        ReserveUse::Replication => (reserve_bytes / 2).max(needed_bytes + reserve_bytes / 4),
        ReserveUse::Deletes => DELETES_FLOOR_BYTES_MAX.min(reserve_bytes / 8),
    }
}

#[cfg(test)]
mod tests {
    use polyarch_crdt::{Dot, FieldPath, Hlc, Origin, Record, Sibling};
    use polyarch_model::model::keyspace::{KeyspaceId, RecordKey};

    use super::*;
    use crate::space::Space;
    use crate::state::{Checkpoint, StateBackend, StateConfig, StateDirectory, StateOpener as _};

    #[test]
    fn a_checkpoint_leaves_the_space_to_a_rewrite_until_that_was_seen_not_to_fit() {
        let data = tempfile::tempdir().unwrap();
        let config = StateConfig { backend: Some(StateBackend::Sled), ..StateConfig::default() };
        let state = StateDirectory::on_disk(data.path(), config).open().unwrap();
        let key = RecordKey::new(KeyspaceId::SYSTEM, b"k");
        let mut record = Record::default();
        let sibling = Sibling { dot: Dot::new(Origin::new(1, 1), 1), hlc: Hlc::default(), value: "1".into() };
        record.add_siblings(&FieldPath::opaque(), [sibling]);
        state
            .apply_sorted(vec![(key.clone(), Some(std::sync::Arc::new(record).into()))], &Checkpoint::default())
            .unwrap();
        state.flush().unwrap();

        let disk = Disk::unshared(data.path());
        disk.mark_copy_reserved().unwrap();
        let estimated_bytes = 2 * disk.available_bytes();
        let mut space = Space::new(Some(disk), 1 << 20);
        space.set_copy_bytes(&state, estimated_bytes);
        let is_rejected = |space: &Space| {
            space.checkpoint_budget().unwrap().claim_in_place(&state, &[(key.clone(), None)], 0).is_err()
        };
        space.note_rewrite_begun(0);
        assert!(space.may_rewrite_fit() && is_rejected(&space));
        space.note_rewrite_too_large(estimated_bytes);
        assert!(!space.may_rewrite_fit() && !is_rejected(&space));
    }

    #[test]
    fn clients_stop_before_replication_and_both_before_the_space_for_the_copies() {
        let purposes = [ReserveUse::Nothing, ReserveUse::Replication, ReserveUse::Deletes];
        let floors = |reserve, needed| purposes.map(|purpose| floor_bytes(purpose, reserve, needed));
        assert_eq!(floors(128, 8), [128, 64, 16]);
        assert_eq!(floors(128, 1_000), [1_064, 1_032, 16]);
        assert_eq!(floors(0, 1_000), [0; 3]);
        assert_eq!(floors(1 << 30, 0)[2], DELETES_FLOOR_BYTES_MAX);
    }

    #[test]
    fn the_history_leaves_one_copy_free_and_more_for_other_stores() {
        let data = tempfile::tempdir().unwrap();
        let disk = Disk::unshared(data.path());
        disk.mark_copy_reserved().unwrap();
        let mut other = disk.need();
        let mut space = Space::new(Some(disk), 128);
        space.copy_bytes = 520;
        space.update_need();
        assert_eq!(space.working_bytes(), Some(520 + 64 + 32));
        other.set(100);
        assert_eq!(space.working_bytes(), Some(520 + 64 + 256 + 250));
    }
}
