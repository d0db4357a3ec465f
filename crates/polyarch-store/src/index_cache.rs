//! The directory in which a node caches its query indexes. It has values of records, so the store removes it with a purge
//! and with a damaged state store.

use std::fs;
use std::io;
use std::path::Path;

use crate::files::{Directory, Files};

/// The directory of the index cache, in the data directory.
pub const INDEX_CACHE: &str = "index-cache";

/// Removes the files durably. The directory stays, because it may be a link to another disk.
pub(crate) fn clear(data: &Path) -> io::Result<()> {
    let path = data.join(INDEX_CACHE);
    if !fs::exists(&path)? || !fs::metadata(&path)?.is_dir() {
        return Ok(());
    }
    let files = Directory::unopened(path);
    for name in files.list()? {
        files.remove(&name)?;
    }
    files.sync_directory()
}
