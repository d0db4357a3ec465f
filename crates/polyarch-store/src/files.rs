//! The interface to the disk: one flat directory of files.
//!
//! All durable data except the state store goes through [`Files`], so that the simulator can substitute a disk that
//! loses unsynced data. The trait offers only what the log and the marker files need: no seeking, truncation or
//! mapping.
//!
//! **Architecture Invariant:** nothing else in the log names a path or `std::fs`.

#[cfg(any(test, feature = "simulated-disk"))]
pub mod simulated;

use std::fs;
use std::io;
use std::os::unix::fs::{DirBuilderExt, FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;

/// One flat directory of files. Clones are handles to the same directory.
///
/// Written data is durable after [`LogFile::sync`]. The creation, removal or renaming of a file is durable after
/// [`sync_directory`](Self::sync_directory). Until then, a power failure can keep any part of the changes, in any
/// order.
pub trait Files: Clone + Send + Sync + 'static {
    /// An open file of the directory.
    type File: LogFile;

    /// The names of all files, sorted.
    ///
    /// # Errors
    /// When the directory cannot be read.
    fn list(&self) -> io::Result<Vec<String>>;

    /// Creates an empty file.
    ///
    /// # Errors
    /// When it exists, or cannot be created.
    fn create(&self, name: &str) -> io::Result<Self::File>;

    /// Opens a file to read and write it.
    ///
    /// # Errors
    /// When it does not exist, or cannot be opened.
    fn open(&self, name: &str) -> io::Result<Self::File>;

    /// Opens a file for reading, which needs only read permission.
    ///
    /// # Errors
    /// As [`open`](Self::open).
    fn open_to_read(&self, name: &str) -> io::Result<Self::File> {
        self.open(name)
    }

    /// Removes a file.
    ///
    /// # Errors
    /// When it does not exist, or cannot be removed.
    fn remove(&self, name: &str) -> io::Result<()>;

    /// Renames a file, and replaces any file of the new name.
    ///
    /// # Errors
    /// When `from` does not exist, or the directory cannot be changed.
    fn rename(&self, from: &str, to: &str) -> io::Result<()>;

    /// Makes the directory's entries durable.
    ///
    /// # Errors
    /// If the sync fails. It is then unknown which entries are durable, and a second sync does not reveal it.
    fn sync_directory(&self) -> io::Result<()>;

    /// The disk space that this process can still use; `None` if it is unknown.
    fn free_bytes(&self) -> Option<u64> {
        None
    }

    /// The contents of a small file; `None` if it does not exist.
    ///
    /// # Errors
    /// When it cannot be read, or is longer than `bytes_max`.
    fn read_small(&self, name: &str, bytes_max: usize) -> io::Result<Option<Vec<u8>>> {
        let file = match self.open_to_read(name) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            file => file?,
        };
        let len = usize::try_from(file.len()?).unwrap_or(usize::MAX);
        if len > bytes_max {
            let what = format!("{name} is {len} bytes long, the limit is {bytes_max}");
            return Err(io::Error::new(io::ErrorKind::InvalidData, what));
        }
        let mut bytes = vec![0; len];
        let read = file.read_at(&mut bytes, 0)?;
        bytes.truncate(read);
        Ok(Some(bytes))
    }

    /// Replaces a small file atomically. A power failure during the call leaves the old or the new file. After the call
    /// returns, the new file is durable.
    ///
    /// # Errors
    /// When a step failed: the file is the old one or the new one.
    fn write_atomically(&self, name: &str, bytes: &[u8]) -> io::Result<()> {
        let temporary = format!("{name}.tmp");
        match self.remove(&temporary) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
        let file = self.create(&temporary)?;
        file.write_at(bytes, 0)?;
        file.sync()?;
        self.rename(&temporary, name)?;
        self.sync_directory()
    }
}

/// An open file. All calls take an offset, so a handle may be shared.
pub trait LogFile: Send + Sync + 'static {
    /// Its length in bytes.
    ///
    /// # Errors
    /// When it cannot be determined.
    fn len(&self) -> io::Result<u64>;

    /// Whether it has no bytes.
    ///
    /// # Errors
    /// When the length cannot be determined.
    fn is_empty(&self) -> io::Result<bool> {
        Ok(self.len()? == 0)
    }

    /// Extends the file to at least `len` bytes by *writing* zeros, so that a later write there and its sync change no
    /// metadata. Durable after the next [`sync`](Self::sync).
    ///
    /// # Errors
    /// When the disk is full or fails; the file may have become longer.
    fn allocate(&self, len: u64) -> io::Result<()>;

    /// Reads from `offset` until `buf` is full or the file ends, and returns the number of bytes read.
    ///
    /// # Errors
    /// When the disk fails.
    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize>;

    /// Writes all of `bytes` at `offset`, making the file longer where needed.
    ///
    /// # Errors
    /// When the disk is full or fails; any part may have been written.
    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()>;

    /// Makes the written data and the length durable (`fdatasync`).
    ///
    /// # Errors
    /// If the sync fails. Never retry it: the kernel may have marked unwritten pages as clean, and a second sync would
    /// report success (Rebello et al., *Can Applications Recover from fsync Failures?*, 2020).
    fn sync(&self) -> io::Result<()>;
}

/// Whether an error reports a full disk or an exceeded quota.
pub(crate) fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

/// Whether a path exists. Unlike [`Path::exists`], it does not take a failed lookup for a missing file.
pub(crate) fn exists(path: &Path) -> io::Result<bool> {
    match fs::exists(path) {
        Err(error) if error.kind() == io::ErrorKind::NotADirectory => Ok(false),
        found => found,
    }
}

/// Whether an entry is the `lost+found` directory at the root of a file system. A directory that holds nothing else
/// counts as empty, so that a fresh volume can be used as it is mounted.
pub fn is_lost_and_found(entry: &fs::DirEntry) -> bool {
    entry.file_name() == "lost+found" && entry.file_type().is_ok_and(|kind| kind.is_dir())
}

/// Whether an entry is [`lost+found`](is_lost_and_found), or metadata that a file browser has left. A directory that
/// holds nothing else counts as empty.
pub fn is_system_entry(entry: &fs::DirEntry) -> bool {
    let is_metadata = |name: &str| name.starts_with("._") || [".DS_Store", "Thumbs.db", "desktop.ini"].contains(&name);
    is_lost_and_found(entry) || entry.file_name().to_str().is_some_and(is_metadata)
}

/// The permissions of files and directories. Only the node's user has access, because clients need authorization for
/// the same data.
const FILE_MODE: u32 = 0o600;
const DIRECTORY_MODE: u32 = 0o700;

/// The options for creating a file in a data directory.
pub(crate) fn private_file() -> fs::OpenOptions {
    let mut options = fs::OpenOptions::new();
    options.read(true).write(true).mode(FILE_MODE);
    options
}

/// The options for creating a subdirectory of a data directory.
pub(crate) fn private_directory() -> fs::DirBuilder {
    let mut builder = fs::DirBuilder::new();
    builder.mode(DIRECTORY_MODE);
    builder
}

/// A directory of the file system. If this type creates the directory or a file in it, only the owner has access.
#[derive(Debug, Clone)]
pub struct Directory {
    path: Arc<Path>,
}

impl Directory {
    /// Opens the directory, and creates it durably if it does not exist. Its parent must exist.
    ///
    /// # Errors
    /// When it is not a directory, or cannot be created.
    pub fn open(path: impl Into<PathBuf>) -> io::Result<Self> {
        let path = path.into();
        match private_directory().create(&path) {
            Ok(()) => sync_parent(&path)?,
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
            Err(error) => return Err(error),
        }
        Self::existing(path)
    }

    /// Opens the directory, which must exist, and changes nothing.
    ///
    /// # Errors
    /// When it does not exist, or is not a directory.
    pub fn existing(path: impl Into<PathBuf>) -> io::Result<Self> {
        let path = path.into();
        if !fs::metadata(&path)?.is_dir() {
            return Err(io::Error::new(io::ErrorKind::NotADirectory, format!("{} is not a directory", path.display())));
        }
        Ok(Self { path: path.into() })
    }

    /// A handle for reading a directory that may not exist.
    pub fn unopened(path: impl Into<PathBuf>) -> Self {
        Self { path: path.into().into() }
    }

    /// The modification time of a file.
    pub(crate) fn modified(&self, name: &str) -> io::Result<SystemTime> {
        fs::metadata(self.path.join(name))?.modified()
    }

    /// The directory's path.
    pub fn path(&self) -> &Path {
        &self.path
    }
}

fn sync_parent(path: &Path) -> io::Result<()> {
    let parent = match path.parent() {
        Some(parent) if !parent.as_os_str().is_empty() => parent,
        _ => Path::new("."),
    };
    fs::File::open(parent)?.sync_all()
}

impl Files for Directory {
    type File = DirectoryFile;

    fn list(&self) -> io::Result<Vec<String>> {
        let mut names = Vec::new();
        for entry in fs::read_dir(&self.path)? {
            let entry = entry?;
            // The store creates no file whose name is not UTF-8.
            if let (Ok(name), true) = (entry.file_name().into_string(), entry.file_type()?.is_file()) {
                names.push(name);
            }
        }
        names.sort_unstable();
        Ok(names)
    }

    fn create(&self, name: &str) -> io::Result<DirectoryFile> {
        Ok(DirectoryFile(private_file().create_new(true).open(self.path.join(name))?))
    }

    fn open(&self, name: &str) -> io::Result<DirectoryFile> {
        let mut options = fs::OpenOptions::new();
        options.read(true).write(true);
        Ok(DirectoryFile(options.open(self.path.join(name))?))
    }

    fn open_to_read(&self, name: &str) -> io::Result<DirectoryFile> {
        Ok(DirectoryFile(fs::File::open(self.path.join(name))?))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        fs::remove_file(self.path.join(name))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        fs::rename(self.path.join(from), self.path.join(to))
    }

    fn sync_directory(&self) -> io::Result<()> {
        fs::File::open(&self.path)?.sync_all()
    }

    fn free_bytes(&self) -> Option<u64> {
        let statistics = rustix::fs::statvfs(&*self.path).ok()?;
        Some(statistics.f_bavail.saturating_mul(statistics.f_frsize))
    }
}

/// An open file of a [`Directory`].
#[derive(Debug)]
pub struct DirectoryFile(fs::File);

impl LogFile for DirectoryFile {
    fn len(&self) -> io::Result<u64> {
        Ok(self.0.metadata()?.len())
    }

    // Zeros are written and not merely reserved: ext4 marks what `posix_fallocate` reserves as
    // unwritten, and turning that into data is a journal commit in every later fdatasync
    // (measured at 14 KiB a sync: 5,200-6,700 syncs/s on zeros, 1,600 on reserved space, 3,100 on
    // a file that grows).
    fn allocate(&self, len: u64) -> io::Result<()> {
        static ZEROS: [u8; 256 << 10] = [0; 256 << 10];
        let mut end = self.len()?;
        while end < len {
            let bytes = ZEROS.len().min(usize::try_from(len - end).unwrap_or(usize::MAX));
            self.0.write_all_at(&ZEROS[..bytes], end)?;
            end += bytes as u64;
        }
        Ok(())
    }

    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        let mut read = 0;
        while read < buf.len() {
            match self.0.read_at(&mut buf[read..], offset + read as u64) {
                Ok(0) => break,
                Ok(bytes) => read += bytes,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(read)
    }

    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.0.write_all_at(bytes, offset)
    }

    fn sync(&self) -> io::Result<()> {
        self.0.sync_data()
    }
}
