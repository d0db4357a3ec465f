//! Repairs what sled itself breaks in its files, before sled opens them.
//!
//! - A [clipped leaf](super::leaf) is completed and written to the next larger slab. A new log of the index then points
//!   to it, so nothing is overwritten, and an interrupted repair starts again. (Rejected: compressing the leaf harder and
//!   rewriting its slot. A crash would tear the only copy, and not every leaf can be compressed further.)
//! - An open replaces the logs of the index with a snapshot, and then creates a log. After a crash between the two
//!   steps, the next open deletes the only snapshot. An empty log prevents that.
//!
//! For a clipped leaf, the repair tries the 256 values of the lost byte. If several give a well-formed leaf, or the
//! state store is marked as damaged, the checkpoint's digest decides. sled has the same fault at 4 GiB, which no leaf
//! reaches. The checkpoint marker and the background check detect other damage.

use std::fs::{File, TryLockError};
use std::io;
use std::path::Path;
use std::time::Duration;

use super::files::{Entry, Index};
use super::leaf::{CLIPPED_BYTES, CLIPPED_SLOT_BYTES, Leaf};
use crate::lock::wait_for_lock;
use crate::state::StateError;
use crate::state::directory::{clear_suspicion, suspicion};

/// The most combinations of candidates that are compared with the digest.
const COMBINATIONS_MAX: usize = 1 << 16;
/// How long to wait for the lock of a closed sled, which a child process shares until it calls `exec`.
const LOCK_TIMEOUT: Duration = Duration::from_secs(2);

/// Whether sled may open a directory.
#[derive(Debug)]
#[must_use]
pub(in crate::state) enum Repair {
    Done,
    /// Another sled has the directory open, so nothing was read. An open would succeed once that one is closed, and
    /// would meet the faults.
    Locked,
}

impl Repair {
    /// Fails with a fault of the host, so that a locked state store is not replaced.
    pub(in crate::state) fn check(self) -> Result<(), StateError> {
        match self {
            Self::Done => Ok(()),
            Self::Locked => {
                let cause = io::Error::new(io::ErrorKind::WouldBlock, "it is still open, in this process or another");
                Err(StateError::io("opened")(cause))
            }
        }
    }
}

/// Repairs the state store in `dir`, if it is one of sled. A marker of damage is removed if the repair explains it: there
/// are clipped leaves, and all records match the checkpoint with them. Other damage is left for sled to report.
///
/// # Errors
/// If the host fails. The repair can then be repeated.
pub(in crate::state) fn repair(dir: &Path) -> Result<Repair, StateError> {
    let lock = match File::open(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Repair::Done),
        opened => opened.map_err(StateError::io("opened"))?,
    };
    match wait_for_lock(LOCK_TIMEOUT, || lock.try_lock()) {
        Ok(()) => {}
        Err(TryLockError::WouldBlock) => return Ok(Repair::Locked),
        Err(TryLockError::Error(error)) => return Err(StateError::io("locked")(error)),
    }
    let repaired = repair_locked(dir);
    // A child process may share the descriptor for a moment, so closing it would not be enough.
    let _ = lock.unlock();
    match repaired {
        Err(error) if !error.is_damage() => Err(error),
        _ => Ok(Repair::Done),
    }
}

fn repair_locked(dir: &Path) -> Result<(), StateError> {
    let index = Index::read(dir)?;
    if index.logs.is_empty() {
        index.append_log(dir, &[]).map_err(StateError::io("repaired"))?;
        return repair_locked(dir);
    }
    let mut clipped = Vec::new();
    for entry in index.entries.iter().filter(|entry| entry.location.slot_bytes() == CLIPPED_SLOT_BYTES) {
        if entry.location.leaf_bytes(dir)? == CLIPPED_BYTES {
            clipped.push((entry, Leaf::read(dir, entry)?));
        }
    }
    if clipped.is_empty() {
        return Ok(());
    }
    // The true leaf is always a candidate, so a single one needs no scan of all records.
    let is_certain = clipped.iter().all(|(_, candidates)| candidates.len() == 1) && suspicion(dir).is_none();
    let choices = if is_certain { vec![0; clipped.len()] } else { choose_by_digest(dir, &index, &clipped)? };
    let mut moved = Vec::new();
    for ((entry, candidates), choice) in clipped.into_iter().zip(choices) {
        let location = entry.location.append_to_next_slab(dir, &candidates[choice].compressed);
        let mut entry = entry.clone();
        entry.location = location.map_err(StateError::io("repaired"))?;
        moved.push(entry);
    }
    // First, because nothing would explain the marker once the leaves are repaired.
    clear_suspicion(dir)?;
    index.append_log(dir, &moved).map_err(StateError::io("repaired"))?;
    tracing::info!(directory = %dir.display(), leaves = moved.len(), "repaired leaves that sled had written incompletely");
    Ok(())
}

/// For each clipped leaf, the candidate with which all records match the checkpoint.
fn choose_by_digest(dir: &Path, index: &Index, clipped: &[(&Entry, Vec<Leaf>)]) -> Result<Vec<usize>, StateError> {
    let mut others = 0u128;
    for entry in index.entries.iter().filter(|entry| clipped.iter().all(|(clipped, _)| clipped != entry)) {
        others = others.wrapping_add(Leaf::read(dir, entry)?[0].balance());
    }
    let balances: Vec<Vec<u128>> =
        clipped.iter().map(|(_, leaves)| leaves.iter().map(Leaf::balance).collect()).collect();
    cancelling(others, &balances).ok_or_else(StateError::digest_mismatch)
}

/// The first choice of one number from each list that adds up to zero with `start`.
fn cancelling(start: u128, lists: &[Vec<u128>]) -> Option<Vec<usize>> {
    let mut sums = vec![(start, Vec::new())];
    for list in lists {
        let extended = sums.iter().flat_map(|(sum, choices)| {
            list.iter().enumerate().map(|(at, number)| (sum.wrapping_add(*number), [&choices[..], &[at]].concat()))
        });
        sums = extended.take(COMBINATIONS_MAX).collect();
    }
    sums.into_iter().find(|(sum, _)| *sum == 0).map(|(_, choices)| choices)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_candidates_that_match_the_digest_are_chosen_and_the_likelier_of_equal_ones() {
        let start = 0u128.wrapping_sub(27);
        assert_eq!(cancelling(start, &[vec![1, 2], vec![5], vec![10, 20, 20]]), Some(vec![1, 0, 1]));
        assert_eq!(cancelling(start, &[vec![1, 2], vec![10, 20]]), None);
    }
}
