//! Backups that `--all-placements` of releases 0.4 to 0.9 has written. They have the root in a subdirectory.

use std::path::Path;

use crate::BackupManifest;

/// The subdirectory that has the backup of the root, if the directory has that layout.
pub fn root_subdirectory(directory: &Path) -> Option<&'static Path> {
    let root = Path::new("root");
    BackupManifest::is_in(&directory.join(root)).then_some(root)
}
