//! The disk space that a data directory uses.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use crate::files::{Directory, Files};
use crate::state::STATE;
use crate::store::LOG;

/// The unit of `st_blocks`.
const BLOCK_BYTES: u64 = 512;

/// The allocated disk space of a data directory, in bytes, as `du` reports it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct DiskUsage {
    /// Everything in the directory.
    pub used_bytes: u64,
    /// The state store.
    pub state_bytes: u64,
    /// The log.
    pub log_bytes: u64,
    /// What this user can still allocate on the file system; `None` if the file system does not report it.
    pub free_bytes: Option<u64>,
}

impl DiskUsage {
    /// Measures a data directory, which may be in use. Files that disappear or cannot be inspected are skipped.
    pub fn of(data: &Path) -> Self {
        let mut usage = Self { free_bytes: Directory::unopened(data).free_bytes(), ..Self::default() };
        for entry in entries(data) {
            // A part may be a link to another disk.
            let bytes = fs::metadata(entry.path()).map_or(0, |metadata| allocated(&entry.path(), &metadata));
            usage.used_bytes += bytes;
            match entry.file_name().to_str() {
                Some(STATE) => usage.state_bytes = bytes,
                Some(LOG) => usage.log_bytes = bytes,
                _ => {}
            }
        }
        usage
    }
}

fn allocated(path: &Path, metadata: &fs::Metadata) -> u64 {
    let of = |entry: fs::DirEntry| entry.metadata().map_or(0, |metadata| allocated(&entry.path(), &metadata));
    metadata.blocks() * BLOCK_BYTES + if metadata.is_dir() { entries(path).map(of).sum() } else { 0 }
}

fn entries(directory: &Path) -> impl Iterator<Item = fs::DirEntry> {
    fs::read_dir(directory).into_iter().flatten().flatten()
}
