//! Restores a backup into a data directory.
//!
//! `restoring.toml` is written first, with the future contents of `identity.toml`, and renaming it is the last step. A
//! directory that a crash left half restored is therefore recognizable: the next `restore` starts over, and `serve`
//! rejects it.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use polyarch_protocol::peer::ClusterId;
use polyarch_store::files::{Directory, Files, is_lost_and_found};
use polyarch_store::{
    AdoptError, BackupManifest, BackupReport, DirectoryLock, DiskStore, JoinError, JoinProgress, LockError, OpenError,
    SnapshotError, SnapshotReceiver, VerifyError, verify_backup,
};
use polyarch_transport::{Credentials, PlacementName};

use crate::config::NodeConfig;
use crate::config::derived::store_config;
use crate::config::placement::PLACEMENTS_DIRECTORY;
use crate::config::settings::NodeSettings;
use crate::error::StartError;
use crate::lifecycle::init::{
    IDENTITY_FILE, NodeIdentity, RESTORING_FILE, check_vacant, credentials, identified, identity, lock_vacant,
    restore_is_unfinished,
};

/// The result of [`restore`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Restored {
    /// The directory's new identity.
    pub identity: NodeIdentity,
    /// The manifest of the backup.
    pub manifest: BackupManifest,
}

/// Why nothing was restored. The backup is never changed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum RestoreError {
    /// The configuration, the certificate or the data directory cannot be used.
    #[error(transparent)]
    Start(#[from] StartError),
    /// The backup cannot be read, or the directory is not a backup.
    #[error(transparent)]
    Verify(#[from] VerifyError),
    /// The backup is damaged. The data directory is unchanged.
    #[error("{} failed verification, and nothing was restored: {problems}", backup.display())]
    Backup {
        /// Its directory.
        backup: PathBuf,
        /// What is wrong with it.
        problems: String,
    },
    /// The backup belongs to another cluster. The data directory is unchanged.
    #[error("{} is a backup of cluster {found}, but the certificate is for cluster {wanted}", backup.display())]
    OtherCluster {
        /// Its directory.
        backup: PathBuf,
        /// The cluster of the backup.
        found: String,
        /// The cluster in the certificate.
        wanted: String,
    },
    /// The backup belongs to a cluster with the same name but another CA. The data directory is unchanged.
    #[error(
        "{} is a backup of a cluster {cluster} whose CA has the fingerprint {found}, but the configured `ca` has \
         {wanted}: either the backup is of another cluster with the same name, or the CA was replaced", backup.display()
    )]
    OtherAuthority {
        /// Its directory.
        backup: PathBuf,
        /// The cluster's name.
        cluster: String,
        /// The fingerprint in the backup.
        found: String,
        /// The fingerprint of the configured CA.
        wanted: String,
    },
    /// The backup is of another placement than the target, or only one of the two is the root. Nothing was changed.
    #[error("{} is {found}, and the target is {wanted}", backup.display())]
    OtherPlacement {
        /// Its directory.
        backup: PathBuf,
        /// What the backup is.
        found: &'static str,
        /// The root or the placement.
        wanted: String,
    },
    /// The data directory cannot be written. It is not restored.
    #[error("{}: {source}", path.display())]
    Io {
        /// The file or directory.
        path: PathBuf,
        /// The operating system's error.
        source: io::Error,
    },
    /// Another process has locked the data directory.
    #[error(transparent)]
    Locked(#[from] LockError),
    /// The store in the data directory cannot be opened. The directory is not restored.
    #[error(transparent)]
    Open(#[from] OpenError),
    /// The backup's file cannot be read any more. The data directory is not restored.
    #[error(transparent)]
    Snapshot(#[from] SnapshotError),
    /// The restore was stopped, or the data could not be written. The data directory is not restored.
    #[error(transparent)]
    Join(#[from] JoinError),
    /// The data was written but not installed. The data directory is not restored.
    #[error(transparent)]
    Adopt(#[from] AdoptError),
}

impl RestoreError {
    /// Whether the caller stopped the restore.
    pub fn is_stopped(&self) -> bool {
        matches!(self, Self::Join(JoinError::Stopped))
    }
}

/// The source of a restore.
#[derive(Debug, Clone)]
pub struct RestoreSource {
    /// The directory of a backup.
    pub backup: PathBuf,
    /// Whether to accept a backup that was made while the cluster had another CA than the configured one.
    pub of_any_authority: bool,
}

/// Restores the backup in `source` into the empty or missing data directory of `config`. The directory gets the server
/// id of the certificate, whichever node the backup was taken from. The backup is verified first. `may_continue` is
/// called every few thousand records. The restore reads the backup a few times and writes it once, and needs as much
/// memory as a snapshot merge.
///
/// A directory with an unfinished earlier restore is emptied first.
///
/// # Errors
/// See [`RestoreError`]. A start, and every operation except another `restore`, rejects a partly restored directory.
pub fn restore(
    config: &NodeConfig,
    source: &RestoreSource,
    mut may_continue: impl FnMut(&JoinProgress) -> bool,
) -> Result<Restored, RestoreError> {
    restore_as(config, None, source, &mut may_continue)
}

/// [`restore`] for a placement. The root must be restored or joined first, and the certificate must permit the placement.
///
/// # Errors
/// As for [`restore`], and if the backup is not of this placement.
pub fn restore_placement(
    root: &NodeSettings,
    placement: &PlacementName,
    source: &RestoreSource,
    mut may_continue: impl FnMut(&JoinProgress) -> bool,
) -> Result<Restored, RestoreError> {
    let (credentials, identity) = identified(&root.config)?;
    if !credentials.permits(placement) {
        let problem = format!("{} does not permit placement `{placement}`", root.config.cert.display());
        return Err(StartError::Placement { problem }.into());
    }
    let root_id = identity.parsed_cluster_id().expect("NodeIdentity::read checks it");
    let target = (placement, root_id.of_placement(placement.as_str()));
    restore_as(&root.for_placement(placement).config, Some(target), source, &mut may_continue)
}

/// `placement`: the name and the id of the target, unless it is the root.
fn restore_as(
    config: &NodeConfig,
    placement: Option<(&PlacementName, ClusterId)>,
    source: &RestoreSource,
    may_continue: &mut dyn FnMut(&JoinProgress) -> bool,
) -> Result<Restored, RestoreError> {
    let (credentials, cluster, server_id) = credentials(config)?;
    let directory = &config.data_dir;
    let is_begun = restore_is_unfinished(directory)?;
    if !is_begun {
        check_vacant(directory)?;
    }
    let (manifest, cluster_id) = verified(&source.backup, &cluster)?;
    if !source.of_any_authority {
        check_authority(&source.backup, &manifest, &credentials)?;
    }
    check_placement(&source.backup, cluster_id, placement)?;
    if placement.is_some() {
        super::placements::create_directories(directory)?;
    }
    // Backups and directories raise their formats together.
    let identity = NodeIdentity { format: manifest.format, ..identity(cluster, cluster_id, server_id) };
    if is_begun {
        clear(directory, RESTORING_FILE)?;
        identity.write_as(RESTORING_FILE, directory)?;
    } else {
        let _lock = lock_vacant(directory)?;
        identity.write_as(RESTORING_FILE, directory)?;
    }
    build(config, &source.backup, may_continue)?;
    commit(directory)?;
    Ok(Restored { identity, manifest })
}

/// Checks the certificate and the data directory as [`restore`] does, so that a caller can fail before it fetches a
/// large backup. Changes nothing.
///
/// # Errors
/// If the certificate cannot be used, or the directory is in use or has other contents than an unfinished restore.
pub fn check_restore_target(config: &NodeConfig) -> Result<(), StartError> {
    credentials(config)?;
    if !restore_is_unfinished(&config.data_dir)? {
        check_vacant(&config.data_dir)?;
    }
    DirectoryLock::share_existing(&config.data_dir).map_err(OpenError::Locked)?;
    Ok(())
}

/// Verifies the backup, and that it belongs to the cluster.
fn verified(backup: &Path, cluster: &str) -> Result<(BackupManifest, ClusterId), RestoreError> {
    let BackupReport { manifest, survey, problems, .. } = verify_backup(backup)?;
    match (manifest, survey) {
        (Some(manifest), Some(_)) if problems.is_empty() && manifest.cluster != cluster => {
            Err(RestoreError::OtherCluster {
                backup: backup.to_owned(),
                found: manifest.cluster,
                wanted: cluster.to_owned(),
            })
        }
        (Some(manifest), Some(survey)) if problems.is_empty() => Ok((manifest, survey.begin.cluster_id)),
        _ => {
            let problems = problems.iter().map(ToString::to_string).collect::<Vec<_>>().join("; ");
            Err(RestoreError::Backup { backup: backup.to_owned(), problems })
        }
    }
}

fn check_placement(
    backup: &Path,
    id: ClusterId,
    target: Option<(&PlacementName, ClusterId)>,
) -> Result<(), RestoreError> {
    let found = match target {
        None if id.is_of_placement() => "the backup of a placement",
        Some(_) if !id.is_of_placement() => "a backup of the root",
        Some((_, wanted)) if wanted != id => "the backup of another placement",
        _ => return Ok(()),
    };
    let wanted = target.map_or_else(|| "the root".to_owned(), |(name, _)| format!("placement `{name}`"));
    Err(RestoreError::OtherPlacement { backup: backup.to_owned(), found, wanted })
}

/// Checks the CA, because a cluster's name need not be unique, and its random id is in no certificate.
fn check_authority(backup: &Path, manifest: &BackupManifest, credentials: &Credentials) -> Result<(), RestoreError> {
    match &manifest.authority {
        Some(found) if !credentials.trusted_sha256().contains(found) => Err(RestoreError::OtherAuthority {
            backup: backup.to_owned(),
            cluster: manifest.cluster.clone(),
            found: found.clone(),
            wanted: credentials.authority_sha256().to_owned(),
        }),
        _ => Ok(()),
    }
}

/// Removes the files of an interrupted restore or `init`, except its marker file, the lock and the placements.
pub(super) fn clear(directory: &Path, marker: &str) -> Result<(), RestoreError> {
    let _lock = DirectoryLock::acquire(directory)?;
    let io = |path: &Path| {
        let path = path.to_owned();
        move |source| RestoreError::Io { path, source }
    };
    for entry in fs::read_dir(directory).map_err(io(directory))? {
        let entry = entry.map_err(io(directory))?;
        let path = entry.path();
        if [marker, "LOCK", PLACEMENTS_DIRECTORY].iter().any(|kept| entry.file_name() == *kept)
            || is_lost_and_found(&entry)
        {
            continue;
        }
        let removed = match entry.file_type().map_err(io(&path))?.is_dir() {
            true => fs::remove_dir_all(&path),
            false => fs::remove_file(&path),
        };
        removed.map_err(io(&path))?;
    }
    Ok(())
}

/// Loads the backup into an empty store, in the same way as a peer's snapshot.
fn build(
    config: &NodeConfig,
    backup: &Path,
    may_continue: &mut dyn FnMut(&JoinProgress) -> bool,
) -> Result<(), RestoreError> {
    let io = |source| RestoreError::Io { path: backup.to_owned(), source };
    let files = Directory::existing(backup).map_err(io)?;
    let no_longer = || RestoreError::Backup {
        backup: backup.to_owned(),
        problems: "the backup changed during the restore".to_owned(),
    };
    let snapshot = SnapshotReceiver::read_backup(files)?.ok_or_else(no_longer)?;
    let (mut store, frontier, _) = DiskStore::open_directory(&config.data_dir, &store_config(config))?;
    store.sync().map_err(OpenError::Log)?;
    let job = store.begin_join(snapshot, &frontier).map_err(|_| no_longer())?;
    let joined = job.run(may_continue)?;
    let _restored = store.adopt(joined, &frontier)?;
    store.publish_staged();
    if let Some(Err(error)) = store.take_retired().map(polyarch_store::RetiredState::remove) {
        tracing::warn!(%error, "cannot remove the empty state store; the first start removes it");
    }
    Ok(())
}

/// The step after which the directory counts as restored.
fn commit(directory: &Path) -> Result<(), RestoreError> {
    let io = |source| RestoreError::Io { path: directory.join(IDENTITY_FILE), source };
    let files = Directory::existing(directory).map_err(io)?;
    files.rename(RESTORING_FILE, IDENTITY_FILE).map_err(io)?;
    files.sync_directory().map_err(io)
}
