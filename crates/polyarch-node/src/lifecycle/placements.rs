//! The data directories of a node's placements: their listing, creation and deletion.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use polyarch_model::cluster::level::Level;
use polyarch_protocol::peer::ClusterId;
use polyarch_store::files::{Directory, Files};
use polyarch_transport::PlacementName;

use super::init::{Founding, adopt, check_vacant, credentials_of_any_date, found, unusable};
use crate::config::NodeConfig;
use crate::config::placement::PLACEMENTS_DIRECTORY;
use crate::directory::identity::{NodeIdentity, identity};
use crate::error::StartError;

/// A directory that is being deleted. No placement can have this name.
const ERASED: &str = ".erased";

/// Exists in the directory of a placement while another holder has all writes of this node.
const DRAINED_FILE: &str = "drained";

/// How a node that does not store a placement begins to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Beginning {
    /// With the upgrade level of the root, so that every member can hold the placement.
    Create(Level),
    Join,
}

/// The placements in the root's data directory. It also finishes an interrupted erasure.
pub(crate) fn stored(root: &Path) -> Result<BTreeSet<PlacementName>, StartError> {
    if let Err(error) = remove_erased(&root.join(PLACEMENTS_DIRECTORY)) {
        tracing::warn!(%error, "cannot delete the files of an erased placement; the next start tries again");
    }
    Ok(placement_directories(root)?.into_keys().collect())
}

/// The placements that a node's data directory stores, each with its own data directory. Nothing is changed.
///
/// # Errors
/// If the directory of the placements cannot be read.
pub fn placement_directories(root: &Path) -> Result<BTreeMap<PlacementName, PathBuf>, StartError> {
    let parent = root.join(PLACEMENTS_DIRECTORY);
    let entries = match fs::read_dir(&parent) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(BTreeMap::new()),
        entries => entries.map_err(|error| unusable(&parent, error))?,
    };
    let mut directories = BTreeMap::new();
    for entry in entries {
        let entry = entry.map_err(|error| unusable(&parent, error))?;
        let name: Option<PlacementName> = entry.file_name().to_str().and_then(|name| name.parse().ok());
        if let Some(name) = name.filter(|_| !entry.path().is_file() && check_vacant(&entry.path()).is_err()) {
            directories.insert(name, entry.path());
        }
    }
    Ok(directories)
}

/// Initializes the vacant directory of a placement, whose settings `config` has.
pub(crate) fn begin(config: &NodeConfig, cluster_id: ClusterId, beginning: Beginning) -> Result<(), StartError> {
    let (_, cluster, server_id) = credentials_of_any_date(config)?;
    create_directories(&config.data_dir)?;
    match beginning {
        Beginning::Create(level) => {
            let founding = Founding { cluster_id: Some(cluster_id), level: Some(level), ..Founding::default() };
            found(config, cluster, server_id, founding)?
        }
        Beginning::Join => adopt(config, identity(cluster, cluster_id, server_id))?,
    };
    Ok(())
}

/// Creates the directory of a placement and its parent, durably.
pub(super) fn create_directories(directory: &Path) -> Result<(), StartError> {
    let created = Directory::open(parent_of(directory)).and_then(|_| Directory::open(directory));
    created.map(drop).map_err(|error| unusable(directory, error))
}

/// The identity in the directory of a placement, which must have this id.
pub(crate) fn identity_in(directory: &Path, cluster_id: ClusterId, server_id: u32) -> Result<NodeIdentity, StartError> {
    let directory = directory.to_owned();
    let Some(identity) = NodeIdentity::read(&directory)? else {
        check_vacant(&directory)?;
        return Err(StartError::IdentityMissing { directory });
    };
    if identity.parsed_cluster_id() != Some(cluster_id) || identity.server_id != server_id {
        let problem = format!("{} belongs to another placement, server or cluster", directory.display());
        return Err(StartError::Placement { problem });
    }
    Ok(identity)
}

/// Whether the node was drained from the placement in this directory. A forced removal leaves the same status, but can
/// leave writes that no other holder has.
pub(crate) fn is_drained(directory: &Path) -> bool {
    directory.join(DRAINED_FILE).exists()
}

pub(crate) fn set_drained(directory: &Path, is_drained: bool) -> io::Result<()> {
    let files = Directory::existing(directory)?;
    if is_drained {
        return files.write_atomically(DRAINED_FILE, b"");
    }
    files.remove(DRAINED_FILE)?;
    files.sync_directory()
}

/// Deletes the directory of a placement. After a crash it is either complete or gone.
pub(crate) fn erase(directory: &Path) -> io::Result<()> {
    let parent = parent_of(directory);
    if !parent.exists() {
        return Ok(());
    }
    remove_erased(&parent)?;
    if directory.exists() {
        // A link to another disk would be removed, and its data kept.
        if directory.is_symlink() {
            return Err(io::Error::other("it is a symbolic link; stop the node, and delete the link and its target"));
        }
        fs::rename(directory, parent.join(ERASED))?;
        Directory::existing(&parent)?.sync_directory()?;
    }
    remove_erased(&parent)
}

fn remove_erased(parent: &Path) -> io::Result<()> {
    match fs::remove_dir_all(parent.join(ERASED)) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}

fn parent_of(directory: &Path) -> PathBuf {
    directory.parent().expect("a placement is in a folder of the data directory").to_owned()
}
