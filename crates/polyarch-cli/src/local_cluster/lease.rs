//! Leases, which keep a block of ports for a cluster's directory while none of its processes runs.
//!
//! A lease is a symbolic link to a file in that directory, so it ends when the directory is deleted.

use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, symlink};
use std::path::{Path, PathBuf};

/// Whether the block that starts at this port is leased.
pub(super) fn exists(block: u16) -> bool {
    registry().join(block.to_string()).exists()
}

/// Leases a block that the caller has reserved.
pub(super) fn create(block: u16, directory: &Path) -> io::Result<()> {
    let registry = registry();
    DirBuilder::new().recursive(true).mode(0o700).create(&registry)?;
    if fs::symlink_metadata(&registry)?.uid() != user_id() {
        return Err(io::Error::other("it belongs to another user"));
    }
    // The name has the port, so that a new cluster at the same path does not revive the leases of a deleted one.
    let target = directory.canonicalize()?.join(format!(".ports-{block}"));
    fs::write(&target, "")?;
    let link = registry.join(block.to_string());
    if link.is_symlink() {
        fs::remove_file(&link)?;
    }
    symlink(target, link)
}

/// The directory of the links. It ignores `TMPDIR`, which test runners set to a different path for each test.
pub(super) fn registry() -> PathBuf {
    format!("/tmp/polyarch-ports-{}", user_id()).into()
}

fn user_id() -> u32 {
    rustix::process::geteuid().as_raw()
}
