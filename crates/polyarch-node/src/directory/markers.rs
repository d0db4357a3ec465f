//! Files in the data directory that follow the replica's state: the directory's format, and the confirmation.

use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use polyarch_protocol::Replica;
use polyarch_store::DiskStore;
use polyarch_store::files::{Directory, Files};
use tracing::warn;

use super::identity::{IDENTITY_FILE, NodeIdentity};
use crate::config::settings::RestartCheck;
use crate::error::StartError;

/// Exists if a process was confirmed, and lists the confirmed range boundaries. Not with `restart_check = "all-members"`.
const CONFIRMED_FILE: &str = "confirmed";
/// The pause after a file could not be written.
const RETRY_AFTER: Duration = Duration::from_secs(10);
/// Differs from the version of every confirmation.
const NO_VERSION: u64 = u64::MAX;

/// What is still to be written.
pub(crate) struct Markers {
    directory: PathBuf,
    identity: NodeIdentity,
    /// The content of [`CONFIRMED_FILE`] at the start.
    confirmed: Option<Vec<u8>>,
    /// The version of the replica's confirmation that was last stored. `None` if confirmations are not stored.
    stored_version: Option<u64>,
    failed_at: Option<Instant>,
}

impl Markers {
    /// Reads the markers of a locked data directory.
    pub(crate) fn open(directory: &Path, identity: NodeIdentity, check: RestartCheck) -> Result<Self, StartError> {
        let is_stored = check != RestartCheck::AllMembers;
        if !is_stored {
            // An image may be restored before the setting changes back.
            discard_confirmation(directory)?;
        }
        let confirmed = std::fs::read(directory.join(CONFIRMED_FILE)).ok();
        let stored_version = is_stored.then_some(0);
        Ok(Self { directory: directory.to_owned(), identity, confirmed, stored_version, failed_at: None })
    }

    /// What the last process had confirmed.
    pub(crate) fn confirmed(&self) -> Option<&[u8]> {
        self.confirmed.as_deref()
    }

    /// Raises the directory's format to that of the cluster's level. Call it before the log is synced, so that an older
    /// release never opens a directory with records that it would ignore.
    pub(crate) fn raise_format(&mut self, replica: &Replica<DiskStore>) {
        let format = replica.catalog().schema().level().data_format();
        if self.identity.format < format {
            let identity = NodeIdentity { format, ..self.identity.clone() };
            // A new level can end tenures, which a restart must not find confirmed. The others are stored after the sync.
            let is_raised = self.attempt(|directory| {
                discard_confirmation(directory)?;
                identity.write_as(IDENTITY_FILE, directory)
            });
            self.stored_version = self.stored_version.map(|_| NO_VERSION);
            if is_raised {
                self.identity = identity;
            }
        }
    }

    /// Removes a confirmation that was lost. Call it before the log is synced, because the recovered writes that prove a
    /// restore prove nothing to the next process.
    pub(crate) fn withdraw_confirmation(&mut self, replica: &Replica<DiskStore>) {
        let has_changed = self.stored_version.is_some_and(|stored| stored != replica.confirmation_version());
        if has_changed && replica.confirmed_tenures().is_none() {
            self.store_confirmation(replica);
        }
    }

    /// Stores the confirmation. Call it after the log is synced.
    pub(crate) fn store_confirmation(&mut self, replica: &Replica<DiskStore>) {
        let version = replica.confirmation_version();
        if self.stored_version.is_none_or(|stored| stored == version) {
            return;
        }
        let is_stored = self.attempt(|directory| match replica.confirmed_tenures() {
            None => discard_confirmation(directory),
            // A member is excused for one process only.
            Some(_) if replica.has_excused_members() => Ok(()),
            Some(tenures) => {
                let written =
                    Directory::existing(directory).and_then(|files| files.write_atomically(CONFIRMED_FILE, &tenures));
                written.map_err(failed(directory))
            }
        });
        if is_stored {
            self.stored_version = Some(version);
        }
    }

    fn attempt(&mut self, write: impl FnOnce(&Path) -> Result<(), StartError>) -> bool {
        if self.failed_at.is_some_and(|at| at.elapsed() < RETRY_AFTER) {
            return false;
        }
        let written = write(&self.directory).inspect_err(|error| warn!(%error, "cannot write a file; retrying"));
        self.failed_at = written.is_err().then(Instant::now);
        written.is_ok()
    }
}

/// Makes the next process run a barrier before it does anything exclusive.
pub(crate) fn discard_confirmation(directory: &Path) -> Result<(), StartError> {
    let path = directory.join(CONFIRMED_FILE);
    if !path.exists() {
        return Ok(());
    }
    match std::fs::remove_file(path) {
        // The next write reports this with its remedy, and until then the disk cannot change.
        Err(error) if error.kind() == ErrorKind::ReadOnlyFilesystem => Ok(()),
        Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
        _ => Directory::existing(directory).and_then(|files| files.sync_directory()),
    }
    .map_err(failed(directory))
}

fn failed(directory: &Path) -> impl FnOnce(io::Error) -> StartError {
    let path = directory.join(CONFIRMED_FILE);
    move |error| StartError::Identity { path, problem: error.to_string() }
}
