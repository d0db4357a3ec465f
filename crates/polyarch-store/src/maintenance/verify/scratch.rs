//! A temporary copy of the state store, which verification opens instead of the original.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use super::VerifyError;
use crate::files::{private_directory, private_file};
use crate::state::STATE;

/// A copy of a data directory's state store, which is removed on drop.
pub(super) struct Scratch(PathBuf);

impl Scratch {
    pub(super) fn copy_of(directory: &Path, scratch: &Path) -> Result<Self, VerifyError> {
        let scratch = Self(create_unique(scratch)?);
        copy_tree(&directory.join(STATE), &scratch.0.join(STATE))?;
        Ok(scratch)
    }

    /// The data directory that contains the copy.
    pub(super) fn path(&self) -> &Path {
        &self.0
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        if let Err(error) = fs::remove_dir_all(&self.0) {
            tracing::warn!(directory = %self.0.display(), %error, "cannot remove the copy of the state store");
        }
    }
}

/// Creates a directory with an unused name. A killed process leaves its copy, and a later one can have the same id.
fn create_unique(parent: &Path) -> Result<PathBuf, VerifyError> {
    let mut number = 0_u64;
    loop {
        let directory = parent.join(format!("polyarch-verify-{}-{number}", std::process::id()));
        match create(&directory) {
            Err(VerifyError::Scratch { source, .. }) if source.kind() == io::ErrorKind::AlreadyExists => number += 1,
            created => return created.map(|()| directory),
        }
    }
}

/// Copies a directory recursively, if it exists. The copy is private and writable, whatever the original's permissions
/// are.
fn copy_tree(from: &Path, to: &Path) -> Result<(), VerifyError> {
    let unreadable = |source| VerifyError::Unreadable { path: from.to_path_buf(), source };
    let entries = match fs::read_dir(from) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        entries => entries.map_err(unreadable)?,
    };
    create(to)?;
    for entry in entries {
        let entry = entry.map_err(unreadable)?;
        let to = to.join(entry.file_name());
        match entry.file_type().map_err(unreadable)?.is_dir() {
            true => copy_tree(&entry.path(), &to)?,
            false => copy_file(&entry.path(), &to)?,
        }
    }
    Ok(())
}

fn copy_file(from: &Path, to: &Path) -> Result<(), VerifyError> {
    let source = fs::File::open(from);
    let mut source = source.map_err(|source| VerifyError::Unreadable { path: from.to_path_buf(), source })?;
    let copied = private_file().create_new(true).open(to).and_then(|mut to| io::copy(&mut source, &mut to));
    match copied {
        Ok(_bytes) => Ok(()),
        Err(source) => Err(VerifyError::Scratch { scratch: to.to_path_buf(), source }),
    }
}

fn create(directory: &Path) -> Result<(), VerifyError> {
    let created = private_directory().create(directory);
    created.map_err(|source| VerifyError::Scratch { scratch: directory.to_path_buf(), source })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn copies_that_an_earlier_process_with_the_same_id_has_left_are_kept_and_not_used() {
        let data = tempfile::tempdir().unwrap();
        let parent = tempfile::tempdir().unwrap();
        let left = |number| parent.path().join(format!("polyarch-verify-{}-{number}", std::process::id()));
        (0..100).for_each(|number| fs::create_dir(left(number)).unwrap());
        let scratch = Scratch::copy_of(data.path(), parent.path()).unwrap();
        assert_eq!(scratch.path(), left(100));
        drop(scratch);
        assert_eq!(fs::read_dir(parent.path()).unwrap().count(), 100);
    }
}
