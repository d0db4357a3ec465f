//! Files in the data directory that keep a loading or removed node from serving data after a restart.

use std::io;
use std::path::{Path, PathBuf};

use polyarch_crdt::AppliedSet;
use polyarch_model::cluster::catalog::MemberStatus;
use polyarch_protocol::Replica;
use polyarch_store::files::{Directory, Files};
use polyarch_store::{DiskStore, REPAIRED_FILE};
use tracing::{info, warn};

use crate::error::StartError;
use crate::view::availability::Availability;

/// Exists from a start without data until the node has caught up. After a rebuild, it has the former applied-set in JSON.
/// After a repair, that is unknown, and the file has the empty set.
const LOADING_FILE: &str = "loading";
/// Exists from the report of the node's removal until a member accepts its link again. The members close their links before
/// the removal replicates, so the node's own catalog does not have it.
const REMOVED_FILE: &str = "removed";

/// The files, and whether each exists.
pub(crate) struct AvailabilityFiles {
    directory: PathBuf,
    is_loading: bool,
    is_removed: bool,
}

impl AvailabilityFiles {
    /// Reads the files of a locked data directory, and makes the replica load if it must. A repaired directory can look
    /// empty while its data is in the salvage, and there may be no peer to load from.
    pub(crate) fn open(
        directory: &Path,
        replica: &mut Replica<DiskStore>,
        has_salvage: bool,
    ) -> Result<Self, StartError> {
        if replica.durable_applied().is_empty() && !has_salvage && !directory.join(LOADING_FILE).exists() {
            Self::begin_loading(directory, None)?;
        }
        Self::follow_repair(directory)?;
        let is_loading = directory.join(LOADING_FILE).exists();
        if is_loading {
            info!("loading the cluster's data; the node serves no data until it has caught up with a member");
            replica.begin_loading();
            if let Some(former) = former_applied(directory) {
                replica.finish_loading_at(former);
            }
        }
        Ok(Self { directory: directory.to_owned(), is_loading, is_removed: directory.join(REMOVED_FILE).exists() })
    }

    /// Makes this and later starts serve no data until the node has its `former` applied-set again, or has its own writes
    /// and has caught up with a member. A rebuild that interrupts another keeps what that was waiting for.
    pub(crate) fn begin_rebuilding(directory: &Path, former: &AppliedSet) -> Result<(), StartError> {
        let mut awaited = former_applied(directory).unwrap_or_default();
        awaited.join(former);
        Self::begin_loading(directory, Some(&awaited))
    }

    /// Makes a loading node wait only for a member's data, because an operator has given up the writes that it is missing.
    pub(crate) fn forget_former_applied(directory: &Path) -> Result<(), StartError> {
        match former_applied(directory) {
            Some(_) => Self::begin_loading(directory, Some(&AppliedSet::new())),
            None => Ok(()),
        }
    }

    /// Makes a repaired node load, because its acknowledged writes may be in the salvage, or only at other members.
    fn follow_repair(directory: &Path) -> Result<(), StartError> {
        let path = directory.join(REPAIRED_FILE);
        if !path.exists() {
            return Ok(());
        }
        if !directory.join(LOADING_FILE).exists() {
            Self::begin_loading(directory, Some(&AppliedSet::new()))?;
        }
        delete(directory, REPAIRED_FILE).map_err(|error| StartError::Identity { path, problem: error.to_string() })
    }

    fn begin_loading(directory: &Path, former: Option<&AppliedSet>) -> Result<(), StartError> {
        let text = former.map_or_else(Vec::new, |former| serde_json::to_vec(former).expect("it is a list of dots"));
        let created = Directory::existing(directory).and_then(|files| files.write_atomically(LOADING_FILE, &text));
        created.map_err(|error| StartError::Identity { path: directory.join(LOADING_FILE), problem: error.to_string() })
    }

    /// Updates the files from the replica's state, and returns the node's availability.
    pub(crate) fn update(&mut self, replica: &Replica<DiskStore>) -> Availability {
        if self.is_loading && !replica.is_loading() {
            info!("received the cluster's data");
            self.is_loading = false;
            self.store(LOADING_FILE, false);
        }
        let is_removed = replica.is_removed() || (self.is_removed && !is_readmitted(replica));
        if is_removed != self.is_removed {
            self.is_removed = is_removed;
            self.store(REMOVED_FILE, is_removed);
        }

        let catalog = replica.catalog();
        let status = catalog.member(replica.server_id()).map(|member| member.status);
        if self.is_removed {
            Availability::Removed
        } else if self.is_loading || catalog.cluster_keys().sealing().is_none() {
            Availability::Loading
        } else if status == Some(MemberStatus::Down) && !replica.has_link() {
            Availability::Detached
        } else if replica.writes_refused().is_some() {
            Availability::ReadOnly
        } else {
            Availability::ReadWrite
        }
    }

    /// A failure does not affect this process, and the next one learns the state from its peers.
    fn store(&self, file: &str, exists: bool) {
        let stored = if exists { create(&self.directory, file) } else { delete(&self.directory, file) };
        if let Err(error) = stored {
            warn!(%error, file, "cannot update a file in the data directory");
        }
    }
}

/// Whether a member accepts the node again. A node without other members can readmit itself.
fn is_readmitted(replica: &Replica<DiskStore>) -> bool {
    replica.has_link() || replica.is_reclaimed() || replica.catalog().present().into_iter().eq([replica.server_id()])
}

fn former_applied(directory: &Path) -> Option<AppliedSet> {
    serde_json::from_slice(&std::fs::read(directory.join(LOADING_FILE)).ok()?).ok()
}

fn create(directory: &Path, file: &str) -> io::Result<()> {
    Directory::existing(directory)?.write_atomically(file, b"")
}

fn delete(directory: &Path, file: &str) -> io::Result<()> {
    std::fs::remove_file(directory.join(file))?;
    Directory::existing(directory)?.sync_directory()
}
