//! The first write of a node that was restored from a backup, which marks the restore in the history.

use std::path::{Path, PathBuf};

use polyarch_protocol::Input;
use tracing::warn;

use super::committer::Committer;
use crate::directory::RESTORED_FILE;

/// Writes the mark, and then deletes the file that requests it.
pub(super) struct RestoreMark {
    /// The file, while it exists.
    file: Option<PathBuf>,
    is_written: bool,
}

impl RestoreMark {
    pub(super) fn new(data_dir: &Path) -> Self {
        Self { file: Some(data_dir.join(RESTORED_FILE)).filter(|file| file.exists()), is_written: false }
    }

    pub(super) fn advance(&mut self, committer: &mut Committer) {
        let Some(file) = &self.file else { return };
        let marks = committer.replica.catalog().restores().clone();
        if !self.is_written {
            committer.handle(Input::MarkRestore);
            self.is_written = *committer.replica.catalog().restores() != marks;
        } else if marks.are_in(committer.replica.durable_applied()) {
            // The removal is not synced, because a second mark is harmless.
            if let Err(error) = std::fs::remove_file(file) {
                warn!(%error, file = RESTORED_FILE, "cannot delete a file in the data directory");
            }
            self.file = None;
        }
    }
}
