//! The directory of the Raft log, and its replacement with a purged copy.

use std::fs;
use std::io::{self, ErrorKind};
use std::path::Path;

use polyarch_certify::{VoterConfig, copy_purged_log};
use polyarch_crdt::AppliedSet;
use polyarch_store::files::{Directory, Files};

/// The directory of the Raft log, in the data directory.
pub(crate) const RAFT_DIRECTORY: &str = "raft";
/// The purged copy of the Raft log until it is complete, and the original while the copy replaces it.
const RAFT_COPY: &str = "raft.new";
const RAFT_ORIGINAL: &str = "raft.old";

/// Puts the Raft log back if a purge was interrupted between its two renames. The data directory must be locked.
pub(crate) fn recover_raft_log(directory: &Path) -> io::Result<()> {
    if directory.join(RAFT_DIRECTORY).exists() || !directory.join(RAFT_ORIGINAL).exists() {
        return Ok(());
    }
    rename(directory, RAFT_ORIGINAL, RAFT_DIRECTORY)
}

pub(crate) fn purge_raft_log(directory: &Path, voter: &VoterConfig, applied: &AppliedSet) -> io::Result<()> {
    recover_raft_log(directory)?;
    remove(directory, RAFT_COPY)?;
    remove(directory, RAFT_ORIGINAL)?;
    let raft = directory.join(RAFT_DIRECTORY);
    if !raft.exists() {
        return Ok(());
    }
    // A link to another disk would be replaced, and its data kept.
    if raft.is_symlink() {
        return Err(io::Error::other("it is a symbolic link; move its target into the data directory"));
    }
    copy_purged_log(Directory::existing(&raft)?, Directory::open(directory.join(RAFT_COPY))?, voter, applied)?;
    rename(directory, RAFT_DIRECTORY, RAFT_ORIGINAL)?;
    rename(directory, RAFT_COPY, RAFT_DIRECTORY)?;
    remove(directory, RAFT_ORIGINAL)
}

fn rename(directory: &Path, from: &str, to: &str) -> io::Result<()> {
    fs::rename(directory.join(from), directory.join(to))?;
    Directory::existing(directory)?.sync_directory()
}

fn remove(directory: &Path, name: &str) -> io::Result<()> {
    match fs::remove_dir_all(directory.join(name)) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        removed => removed.and_then(|()| Directory::existing(directory)?.sync_directory()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_original_raft_log_returns_only_if_the_copy_has_not_replaced_it() {
        let directory = tempfile::tempdir().unwrap();
        let create = |name: &str, file: &str| fs::create_dir_all(directory.path().join(name).join(file)).unwrap();
        create(RAFT_ORIGINAL, "first");
        create(RAFT_COPY, "copy");
        recover_raft_log(directory.path()).unwrap();
        create(RAFT_ORIGINAL, "second");
        recover_raft_log(directory.path()).unwrap();
        assert!(directory.path().join(RAFT_DIRECTORY).join("first").exists());
    }
}
