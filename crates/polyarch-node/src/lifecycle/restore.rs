//! Restores a backup into a data directory.
//!
//! `restoring.toml` is written first, with the future contents of `identity.toml`, and renaming it is the last step. A
//! directory that a crash left half restored is therefore recognizable: the next `restore` starts over, and `start`
//! rejects it. The root is begun before its placements and renamed after them, so a node never starts with a part of
//! one restore.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use polyarch_model::cluster::catalog::Catalog;
use polyarch_model::cluster::directory::Directory as PlacementDirectory;
use polyarch_model::model::keyspace::KeyspaceId;
use polyarch_model::storage::Storage;
use polyarch_model::text::plural;
use polyarch_protocol::peer::ClusterId;
use polyarch_store::files::{Directory, Files, is_system_entry};
use polyarch_store::{
    AdoptError, BackupChain, BackupLink, BackupManifest, ChainError, DirectoryLock, JoinError, JoinProgress, LockError,
    OpenError, SnapshotError, VerifyError,
};
use polyarch_transport::{Credentials, PlacementName};

use crate::config::NodeConfig;
use crate::config::derived::store_config;
use crate::config::placement::PLACEMENTS_DIRECTORY;
use crate::config::settings::NodeSettings;
use crate::directory::RESTORED_FILE;
use crate::directory::identity::{IDENTITY_FILE, NodeIdentity, identity};
use crate::error::StartError;
use crate::lifecycle::init::{
    RESTORING_FILE, check_vacant, credentials, identified, lock_vacant, restore_is_unfinished,
};
use crate::lifecycle::placements::{create_directories, identity_in};
use crate::security::audit::AuditTrail;

/// The result of [`restore`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Restored {
    /// The directory's new identity.
    pub identity: NodeIdentity,
    /// The manifest of the backup.
    pub manifest: BackupManifest,
}

/// The result of [`restore_node`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct RestoredNode {
    /// The restored root.
    pub root: Restored,
    /// The placements that were not restored, because the data directory has them.
    pub kept: Vec<PlacementName>,
    /// The placements that have holders according to the restored root.
    pub advertised: Vec<PlacementName>,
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
    /// The backups are not a chain, or it cannot stop at the requested point. The data directory is unchanged.
    #[error(transparent)]
    Chain(ChainError),
}

impl From<ChainError> for RestoreError {
    fn from(error: ChainError) -> Self {
        match error {
            ChainError::Verify(error) => Self::Verify(error),
            ChainError::Damaged { backup, problems } => Self::Backup { backup, problems },
            error => Self::Chain(error),
        }
    }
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

impl RestoreSource {
    fn chain(&self) -> Result<BackupChain, ChainError> {
        BackupChain::new(BackupLink::verify(&self.backup, &self.backup)?)
    }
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
    check_restore_target(config)?;
    let chain = source.chain()?;
    let target = Target::check(config.clone().into(), None, &chain, source.of_any_authority)?;
    target.restore(&mut may_continue)
}

/// [`restore`] for the chains of the root and of placements, all of which the certificate must permit. A placement that
/// the data directory already has is kept. The node cannot start before all chains are restored.
///
/// # Errors
/// As for [`restore`] and [`restore_placement`].
pub fn restore_node(
    settings: &NodeSettings,
    root: &BackupChain,
    placements: &[(PlacementName, BackupChain)],
    of_any_authority: bool,
    may_continue: &mut dyn FnMut(&JoinProgress) -> bool,
) -> Result<RestoredNode, RestoreError> {
    let root_id = root.cluster_id();
    let root = Target::check(settings.clone(), None, root, of_any_authority)?;
    let mut targets = Vec::new();
    let mut kept = Vec::new();
    for (name, chain) in placements {
        let own = settings.for_placement(name);
        let config = &own.config;
        if NodeIdentity::read(&config.data_dir)?.is_some() {
            identity_in(&config.data_dir, root_id.of_placement(name.as_str()), root.identity.server_id)?;
            kept.push(name.clone());
        } else {
            targets.push(Target::check(own, Some((name, root_id)), chain, of_any_authority)?);
        }
    }
    let directory = root.build(may_continue)?;
    for target in &targets {
        target.build(may_continue)?;
    }
    for target in targets {
        target.commit()?;
    }
    let is_held = |name: &&str| directory.holders(name).any(|(_, status)| !status.has_left());
    let advertised = directory.names().filter(is_held).filter_map(|name| name.parse().ok()).collect();
    Ok(RestoredNode { root: root.commit()?, kept, advertised })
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
    restore_placement_chain(root, placement, &source.chain()?, source.of_any_authority, &mut may_continue)
}

/// [`restore_placement`] for a chain.
///
/// # Errors
/// As for [`restore_placement`].
pub fn restore_placement_chain(
    root: &NodeSettings,
    placement: &PlacementName,
    chain: &BackupChain,
    of_any_authority: bool,
    may_continue: &mut dyn FnMut(&JoinProgress) -> bool,
) -> Result<Restored, RestoreError> {
    let (_, identity) = identified(&root.config)?;
    let root_id = identity.parsed_cluster_id().expect("NodeIdentity::read checks it");
    Target::check(root.for_placement(placement), Some((placement, root_id)), chain, of_any_authority)?
        .restore(may_continue)
}

/// The directory of the root or of one placement, and a chain that may be restored into it.
struct Target<'a> {
    settings: NodeSettings,
    chain: &'a BackupChain,
    identity: NodeIdentity,
}

impl<'a> Target<'a> {
    /// Changes nothing. `placement` is the target's name and the id of its root, unless the target is the root.
    fn check(
        settings: NodeSettings,
        placement: Option<(&PlacementName, ClusterId)>,
        chain: &'a BackupChain,
        of_any_authority: bool,
    ) -> Result<Self, RestoreError> {
        let config = &settings.config;
        let (credentials, cluster, server_id) = credentials(config)?;
        if let Some((name, _)) = placement.filter(|(name, _)| !credentials.permits(name)) {
            let problem = format!("{} does not permit placement `{name}`", config.cert.display());
            return Err(StartError::Placement { problem }.into());
        }
        if !restore_is_unfinished(&config.data_dir)? {
            check_vacant(&config.data_dir)?;
        }
        let backup = chain.full().name();
        let found = &chain.full().manifest().cluster;
        if *found != cluster {
            return Err(RestoreError::OtherCluster {
                backup: backup.to_owned(),
                found: found.clone(),
                wanted: cluster,
            });
        }
        // All backups of a chain have one cluster id, so the CA may have been replaced before the last.
        if let Some(last) = chain.links().last().filter(|_| !of_any_authority) {
            check_authority(last.name(), last.manifest(), &credentials)?;
        }
        let placement = placement.map(|(name, root_id)| (name, root_id.of_placement(name.as_str())));
        check_placement(backup, chain.cluster_id(), placement)?;
        let mut identity = identity(cluster, chain.cluster_id(), server_id);
        // Backups and directories raise their formats together.
        identity.format = chain.links().map(|link| link.manifest().format).fold(identity.format, u32::max);
        Ok(Self { settings, chain, identity })
    }

    fn restore(self, may_continue: &mut dyn FnMut(&JoinProgress) -> bool) -> Result<Restored, RestoreError> {
        self.build(may_continue)?;
        self.commit()
    }

    /// Loads the chain into an empty store, in the same way as a peer's snapshot. Returns the placements that it lists.
    fn build(&self, may_continue: &mut dyn FnMut(&JoinProgress) -> bool) -> Result<PlacementDirectory, RestoreError> {
        let directory = &self.settings.config.data_dir;
        if self.chain.cluster_id().is_of_placement() {
            create_directories(directory)?;
        }
        if restore_is_unfinished(directory)? {
            clear(directory, RESTORING_FILE)?;
            self.identity.write_as(RESTORING_FILE, directory)?;
        } else {
            let _lock = lock_vacant(directory)?;
            self.identity.write_as(RESTORING_FILE, directory)?;
        }
        let (mut store, frontier, _) = self.settings.open_store(&store_config(&self.settings.config))?;
        store.sync().map_err(OpenError::Log)?;
        let joined = self.chain.merge(&mut store, &frontier, may_continue)?;
        let _restored = store.adopt(joined, &frontier)?;
        store.publish_staged();
        if let Some(Err(error)) = store.take_retired().map(polyarch_store::RetiredState::remove) {
            tracing::warn!(%error, "cannot remove the empty state store; the first start removes it");
        }
        let system = store.keyspace_records(KeyspaceId::SYSTEM).map_err(JoinError::Storage)?;
        Ok(Catalog::load(&system).directory().clone())
    }

    fn description(&self) -> String {
        let BackupManifest { donor, time, .. } = self.chain.full().manifest();
        let increments = plural(self.chain.links().count() - 1, "increment");
        let omitted = plural(self.chain.omitted(), "write set");
        format!("backup of server {donor} at {time:?} with {increments}, omitting {omitted}")
    }

    /// The step after which the directory counts as restored.
    fn commit(self) -> Result<Restored, RestoreError> {
        let directory = &self.settings.config.data_dir;
        let io = |source| RestoreError::Io { path: directory.join(IDENTITY_FILE), source };
        let files = Directory::existing(directory).map_err(io)?;
        files.write_atomically(RESTORED_FILE, b"").map_err(io)?;
        AuditTrail::record_offline(directory, "restore", self.description());
        files.rename(RESTORING_FILE, IDENTITY_FILE).map_err(io)?;
        files.sync_directory().map_err(io)?;
        Ok(Restored { identity: self.identity, manifest: self.chain.full().manifest().clone() })
    }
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
            || is_system_entry(&entry)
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
