//! The check of an open sled's files, concurrently with its checkpoints.

use std::fs;
use std::path::Path;

use polyarch_model::model::digest::Digest;

use super::SledState;
use super::files::{COOKIE, Entry, Index, checked, invalid_frame};
use super::leaf::Leaf;
use crate::state::{Pace, StateError};

impl SledState {
    /// See [`StateStore::check`](crate::state::StateStore::check).
    pub(super) fn check_files(&self, pace: &mut Pace<'_>) -> Result<(), StateError> {
        let cookie = fs::read(self.dir.join(COOKIE)).map_err(StateError::unreadable(Path::new(COOKIE)))?;
        checked(&cookie).ok_or_else(|| StateError::Damaged(format!("its file {COOKIE} has a wrong checksum")))?;
        let (index, flushes) = {
            let flushes = self.flushes.lock();
            (self.read_index()?, *flushes)
        };
        let mut digest = Digest::default();
        let mut checkpoint = None;
        // A flush moves leaves and reuses their slots, so these may only have been moved.
        let mut suspects = Vec::new();
        for entry in &index.entries {
            pace()?;
            match self.read_leaf(entry) {
                Ok(leaf) => {
                    leaf.add_to(&mut digest);
                    checkpoint = checkpoint.or(leaf.checkpoint);
                }
                Err(error) if *self.flushes.lock() == flushes => return Err(error),
                Err(_) => suspects.push(entry),
            }
        }
        let flushes_now = self.flushes.lock();
        if *flushes_now == flushes && digest != checkpoint.unwrap_or_default().frontier.digest {
            return Err(StateError::digest_mismatch());
        }
        if !suspects.is_empty() {
            let index = self.read_index()?;
            suspects.retain(|entry| index.entries.contains(entry));
        }
        suspects.into_iter().try_for_each(|entry| self.read_leaf(entry).map(drop))
    }

    /// The caller holds the lock of `flushes`.
    fn read_index(&self) -> Result<Index, StateError> {
        // A flush that failed may have left a torn frame.
        self.health.check_write()?;
        let index = Index::read(&self.dir)?;
        match &index.torn {
            Some(file) => Err(invalid_frame(file)),
            None => Ok(index),
        }
    }

    /// A clipped leaf is no damage, because the next open repairs it.
    fn read_leaf(&self, entry: &Entry) -> Result<Leaf, StateError> {
        let leaf = Leaf::read(&self.dir, entry)?.swap_remove(0);
        for pointer in &leaf.pointers {
            self.runs.read(pointer)?;
        }
        Ok(leaf)
    }
}
