use std::fs::{File, TryLockError};
use std::io;
use std::path::{Path, PathBuf};
use std::thread;
use std::time::{Duration, Instant};

use crate::files::private_file;

/// The file that is locked.
const LOCK: &str = "LOCK";

/// How long to wait for the lock. A child process of the holder, such as the `sync` that sled starts, shares the lock
/// until it calls `exec`, even if the holder has released it.
const LOCK_TIMEOUT: Duration = Duration::from_millis(200);
/// The pause between two attempts to take a lock.
const LOCK_PAUSE: Duration = Duration::from_millis(20);

/// Restricts a data directory to one process, by an advisory lock on its `LOCK` file. The system releases the lock when
/// the process ends for any reason. The file itself stays and has no meaning.
#[derive(Debug)]
pub struct DirectoryLock {
    // Locked until it is closed.
    _file: File,
}

/// Why a data directory could not be locked. Nothing in it was read or changed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum LockError {
    /// The directory is locked, by another process or by another part of this one.
    #[error(
        "the data directory {} is in use by a node or command, in this process or another; stop it first, or use a \
         different directory",
        .0.display()
    )]
    InUse(PathBuf),
    /// A system call failed.
    #[error("cannot lock the data directory {}: {source}", directory.display())]
    Io {
        /// The data directory.
        directory: PathBuf,
        /// The system error.
        source: io::Error,
    },
}

impl DirectoryLock {
    /// Locks a data directory, which must exist.
    ///
    /// # Errors
    /// When another process, or another part of this one, has locked it.
    pub fn acquire(directory: &Path) -> Result<Self, LockError> {
        let file = private_file().create(true).truncate(false).open(directory.join(LOCK));
        Self::lock(directory, file, File::try_lock)
    }

    /// Takes a shared lock, which excludes [`acquire`](Self::acquire) but allows other readers. It creates nothing, so
    /// the directory need not be writable. Returns `None` if there is no `LOCK` file, in which case no process holds
    /// the lock.
    ///
    /// # Errors
    /// As [`DirectoryLock::acquire`].
    pub fn share_existing(directory: &Path) -> Result<Option<Self>, LockError> {
        match File::open(directory.join(LOCK)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            file => Self::lock(directory, file, File::try_lock_shared).map(Some),
        }
    }

    fn lock(
        directory: &Path,
        file: io::Result<File>,
        try_lock: impl Fn(&File) -> Result<(), TryLockError>,
    ) -> Result<Self, LockError> {
        let io = |source| LockError::Io { directory: directory.to_path_buf(), source };
        let file = file.map_err(io)?;
        match wait_for_lock(LOCK_TIMEOUT, || try_lock(&file)) {
            Ok(()) => Ok(Self { _file: file }),
            Err(TryLockError::WouldBlock) => Err(LockError::InUse(directory.to_path_buf())),
            Err(TryLockError::Error(source)) => Err(io(source)),
        }
    }
}

/// Repeats `try_lock` while the lock has another holder, for at most `timeout`.
pub(crate) fn wait_for_lock(
    timeout: Duration,
    try_lock: impl Fn() -> Result<(), TryLockError>,
) -> Result<(), TryLockError> {
    let started = Instant::now();
    loop {
        match try_lock() {
            Err(TryLockError::WouldBlock) if started.elapsed() < timeout => thread::sleep(LOCK_PAUSE),
            outcome => return outcome,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_has_one_owner_at_a_time() {
        let dir = tempfile::tempdir().unwrap();
        let first = DirectoryLock::acquire(dir.path()).unwrap();
        let refused = DirectoryLock::acquire(dir.path()).unwrap_err().to_string();
        assert!(refused.contains(&dir.path().display().to_string()), "{refused}");
        assert!(matches!(DirectoryLock::share_existing(dir.path()), Err(LockError::InUse(_))));
        drop(first);
        let readers = [(); 2].map(|()| DirectoryLock::share_existing(dir.path()).unwrap());
        assert!(readers.iter().all(Option::is_some));
        assert!(DirectoryLock::acquire(dir.path()).is_err());
        drop(readers);
        DirectoryLock::acquire(dir.path()).unwrap();
    }

    #[test]
    fn a_shared_lock_creates_no_lock_file() {
        let dir = tempfile::tempdir().unwrap();
        assert!(DirectoryLock::share_existing(dir.path()).unwrap().is_none());
        assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0);
    }
}
