//! The directory in which a node caches its query indexes. It has values of records, so the store removes it with a purge
//! and with a damaged state store.

use std::fs;
use std::io;
use std::path::Path;

use crate::files::{Directory, Files};

/// The directory of the index cache, in the data directory.
pub const INDEX_CACHE: &str = "index-cache";

/// Whether the cache writes a file with this name. A linked directory can have others.
pub fn is_index_cache_file(name: &str) -> bool {
    name.ends_with(".idx") || name == "unfinished"
}

/// Removes the files durably. The directory stays, because it may be a link to another disk.
pub(crate) fn clear(data: &Path) -> io::Result<()> {
    let path = data.join(INDEX_CACHE);
    remove_files(&path).map_err(|error| {
        io::Error::new(error.kind(), format!("cannot clear {}: {error}; delete it, and try again", path.display()))
    })
}

fn remove_files(path: &Path) -> io::Result<()> {
    if !fs::exists(path)? || !fs::metadata(path)?.is_dir() {
        return Ok(());
    }
    let files = Directory::unopened(path.to_owned());
    for name in files.list()?.iter().filter(|name| is_index_cache_file(name)) {
        files.remove(name)?;
    }
    files.sync_directory()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_files_of_the_cache_are_removed() {
        let data = tempfile::tempdir().unwrap();
        let cache = data.path().join(INDEX_CACHE);
        fs::create_dir(&cache).unwrap();
        for name in ["1.idx", "unfinished", "notes.txt"] {
            fs::write(cache.join(name), "x").unwrap();
        }
        clear(data.path()).unwrap();
        assert_eq!(Directory::unopened(cache).list().unwrap(), ["notes.txt"]);
    }
}
