//! The salvage: recovered write sets that are queued until their dependencies are applied.
//!
//! A [repair](crate::repair()) extracts the intact write sets from a damaged log. Those that the records do not contain
//! stay here until their dependencies are applied, which peers may have to send first. The salvage is a separate log in
//! the directory `salvage`. The chain heads of its segments have no meaning, and its order only suggests which write
//! sets to try first.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use polyarch_model::model::chain::ChainHeads;
use polyarch_model::storage::{LogPosition, LogReadError, LogSource};

use crate::files::{Directory, Files};
use crate::log::{Log, LogConfig, LogError, LogInspection, LogReader};
use crate::markers::{read_mark, write_mark};

/// The salvage's directory within a data directory.
pub(crate) const SALVAGE: &str = "salvage";
/// The name of a salvage that is being removed.
const REMOVED: &str = "salvage.removed";
/// Bytes of write sets that are written between two syncs.
const SYNC_BYTES: u64 = 8 << 20;

/// The salvaged write sets of a data directory.
#[derive(Debug)]
pub struct Salvage {
    path: PathBuf,
    reader: SalvageReader<Directory>,
}

/// A reader of a salvage on any file system.
#[derive(Debug)]
pub struct SalvageReader<F: Files>(LogReader<F>);

impl<F: Files> SalvageReader<F> {
    /// Opens the salvage in these files.
    ///
    /// # Errors
    /// When it is damaged or cannot be read.
    pub fn open(files: F) -> Result<Self, LogError> {
        let mark = read_mark(&files).map_err(|error| LogError::Io {
            operation: "read the end of",
            file: SALVAGE.into(),
            source: io::Error::other(error.to_string()),
        })?;
        let (log, _) = Log::open(files, LogConfig::default(), mark)?;
        Ok(Self(log.reader()))
    }

    /// Returns about `bytes_max` of write sets from a position on, and the next position. At the end there are no write
    /// sets. The default position is the beginning.
    ///
    /// # Errors
    /// When they cannot be read.
    pub fn read(&self, from: LogPosition, bytes_max: usize) -> Result<(Vec<Bytes>, LogPosition), LogReadError> {
        let batch = self.0.read(from, bytes_max)?;
        Ok((batch.write_sets, batch.next))
    }
}

impl Salvage {
    /// Opens the salvage of a data directory, if there is one. The caller must hold the directory's lock.
    ///
    /// # Errors
    /// When it is damaged or cannot be read.
    pub fn open(data: &Path) -> Result<Option<Self>, LogError> {
        let path = data.join(SALVAGE);
        // The remains of an interrupted removal.
        let _ = fs::remove_dir_all(data.join(REMOVED));
        match Directory::existing(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(source) => Err(LogError::Io { operation: "open", file: SALVAGE.into(), source }),
            Ok(files) => Ok(Some(Self { path, reader: SalvageReader::open(files)? })),
        }
    }

    /// The problem of a data directory's salvage, if it exists and has one. Nothing is changed.
    pub(crate) fn problem(data: &Path) -> Option<String> {
        let files = match Directory::existing(data.join(SALVAGE)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return None,
            Err(error) => return Some(error.to_string()),
            Ok(files) => files,
        };
        let mark = match read_mark(&files) {
            Ok(mark) => mark,
            Err(error) => return Some(error.to_string()),
        };
        match LogInspection::new(files, mark) {
            Ok(mut inspection) => inspection.find_map(Result::err).map(|error| error.to_string()),
            Err(error) => Some(error.to_string()),
        }
    }

    /// See [`SalvageReader::read`].
    ///
    /// # Errors
    /// When they cannot be read.
    pub fn read(&self, from: LogPosition, bytes_max: usize) -> Result<(Vec<Bytes>, LogPosition), LogReadError> {
        self.reader.read(from, bytes_max)
    }

    /// Removes the salvage, once its write sets are durably applied.
    ///
    /// # Errors
    /// If it cannot be removed. The next open finds it complete, or removes the rest.
    pub fn remove(self) -> io::Result<()> {
        let removed = self.path.with_file_name(REMOVED);
        fs::rename(&self.path, &removed)?;
        // The removal need not be durable: if the salvage reappears, its write sets are already applied.
        fs::remove_dir_all(&removed)
    }
}

/// A salvage that is being written.
pub(crate) struct SalvageWriter<F: Files> {
    log: Log<F>,
    files: F,
    unsynced: u64,
    pub(crate) write_sets: u64,
}

impl<F: Files> SalvageWriter<F> {
    /// Creates a salvage in an existing, empty directory.
    pub(crate) fn begin(files: F, config: LogConfig) -> Result<Self, LogError> {
        let log = Log::open(files.clone(), config, None)?.0;
        Ok(Self { log, files, unsynced: 0, write_sets: 0 })
    }

    pub(crate) fn push(&mut self, write_set: &[u8]) -> Result<(), LogError> {
        self.log.append(write_set, &ChainHeads::default())?;
        self.write_sets += 1;
        self.unsynced += write_set.len() as u64;
        if self.unsynced >= SYNC_BYTES {
            self.unsynced = 0;
            self.log.sync()?;
        }
        Ok(())
    }

    /// Makes the salvage durable, records its end, and returns the number of write sets. Without the recorded end,
    /// damage to the last group would be mistaken for a group that was never synced.
    pub(crate) fn finish(mut self) -> Result<u64, LogError> {
        let end = self.log.sync()?;
        write_mark(&self.files, end).map_err(LogError::io("record the end of", SALVAGE))?;
        Ok(self.write_sets)
    }
}
