//! Initializes a data directory as the first node of a cluster or as a new member.

use std::path::Path;
use std::time::Duration;

use polyarch_crdt::ClusterKey;
use polyarch_model::api::Refusal;
use polyarch_model::api::users::{PasswordHash, Role, UserChange, UserUpdate};
use polyarch_model::cluster::level::Level;
use polyarch_model::cluster::topology::Topology;
use polyarch_model::storage::StorageError;
use polyarch_protocol::peer::ClusterId;
use polyarch_protocol::{Input, Output, Replica, RequestTag};
use polyarch_store::files::{Directory, Files, is_system_entry};
use polyarch_store::{DirectoryLock, DiskStore, OpenError};
use polyarch_transport::Credentials;
use tokio::time::{Instant, sleep};

use super::discovery::{Member, Wait, ask_any, in_use_max, no_answer};
use crate::config::NodeConfig;
use crate::config::derived::{now, replica_config, store_config};
use crate::config::placement::PLACEMENTS_DIRECTORY;
use crate::directory::VOTERS_PENDING_FILE;
use crate::directory::identity::{IDENTITY_FILE, NodeIdentity, identity};
use crate::error::StartError;
use crate::random::{random_u64, random_u128};
use crate::tasks::boxed::Boxed;

/// `identity.toml` of a directory that is not restored yet.
pub(crate) const RESTORING_FILE: &str = "restoring.toml";
/// `identity.toml` of a directory whose cluster is not created yet.
const FOUNDING_FILE: &str = "founding.toml";
/// The pause before `join` asks again whether its server id is in use.
const IN_USE_PAUSE: Duration = Duration::from_millis(500);

/// The result of [`init`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Founded {
    /// The directory's new identity.
    pub identity: NodeIdentity,
    /// The configured peers, none of which reported a cluster, each with the reason. If one of them belongs to a
    /// cluster and was only unreachable, there are now two clusters.
    pub unanswered: Vec<String>,
}

/// Initializes a cluster in an empty data directory. This first node accepts writes immediately.
///
/// The configured peers are queried first, because a member that lost its data must join instead of creating a second
/// cluster.
///
/// # Errors
/// When the directory is not empty, or a configured peer already belongs to a cluster.
pub async fn init(config: &NodeConfig) -> Result<Founded, StartError> {
    init_boxed(config).await
}

fn init_boxed(config: &NodeConfig) -> Boxed<'_, Result<Founded, StartError>> {
    Box::pin(async move {
        let (credentials, cluster, server_id) = credentials(config)?;
        check_vacant(&config.data_dir)?;
        let unanswered = match ask_any(&credentials, &config.other_peers(), Wait::UntilPortClosed).await {
            Ok(Member { address, cluster_id, .. }) => {
                return Err(StartError::AlreadyFounded { address, cluster_id: cluster_id.to_string() });
            }
            Err(problems) => problems.iter().map(ToString::to_string).collect(),
        };
        let identity = found(config, cluster, server_id, Founding::default())?;
        Ok(Founded { identity, unanswered })
    })
}

/// What a new cluster has from its beginning.
#[derive(Default)]
pub(super) struct Founding {
    /// The name and the password of an administrator.
    pub(super) admin: Option<(String, PasswordHash)>,
    /// Whether the node sets the voters once it runs.
    pub(super) has_voters: bool,
    pub(super) topology: Topology,
    /// The id of a placement. A cluster has a random one.
    pub(super) cluster_id: Option<ClusterId>,
    /// The upgrade level of a placement. A cluster has the newest, because it has no member of an older release.
    pub(super) level: Option<Level>,
}

/// Creates a cluster in a vacant directory. If this is interrupted, the directory stays vacant.
pub(super) fn found(
    config: &NodeConfig,
    cluster: String,
    server_id: u32,
    founding: Founding,
) -> Result<NodeIdentity, StartError> {
    let directory = &config.data_dir;
    if directory.join(PLACEMENTS_DIRECTORY).exists() {
        let holds = "placements of an existing cluster".to_owned();
        return Err(StartError::NotVacant { directory: directory.clone(), holds });
    }
    let cluster_id = founding.cluster_id.unwrap_or_else(|| ClusterId(random_u128()));
    let level = founding.level.unwrap_or(Level::NEWEST);
    let identity = NodeIdentity { format: level.data_format(), ..identity(cluster, cluster_id, server_id) };
    let lock = lock_vacant(directory)?;
    identity.write_as(FOUNDING_FILE, directory)?;
    // The store takes the lock itself.
    drop(lock);
    let (store, frontier, _) = DiskStore::open_directory(directory, &store_config(config))?;
    let replica_config = replica_config(config, server_id, cluster_id);
    let mut replica = Replica::open(replica_config, store, frontier, now()).map_err(StartError::Storage)?;
    write_first_records(&mut replica, level, founding.admin, founding.topology)?;
    let committed = Directory::existing(directory).and_then(|files| {
        if founding.has_voters {
            files.write_atomically(VOTERS_PENDING_FILE, b"")?;
        }
        // Last, so that a directory with an identity is completely initialized.
        files.rename(FOUNDING_FILE, IDENTITY_FILE)?;
        files.sync_directory()
    });
    committed.map_err(|error| unusable(directory, error))?;
    Ok(identity)
}

fn write_first_records(
    replica: &mut Replica<DiskStore>,
    level: Level,
    admin: Option<(String, PasswordHash)>,
    topology: Topology,
) -> Result<(), StartError> {
    let failed = |refusal: Refusal| StartError::Storage(StorageError::Failed(refusal.to_string()));
    let tag = |request| RequestTag { connection: 0, request };
    replica.handle(Input::Found(ClusterKey { id: 1, secret: random_secret() }, level), now());
    if let Some((name, password)) = admin {
        let add = UserUpdate::Change(UserChange::Add { role: Some(Role::Admin), grants: Vec::new() });
        replica.handle(Input::UpdateUser(tag(1), name.clone(), add.into()), now());
        replica.handle(Input::UpdateUser(tag(2), name, UserUpdate::Password(password).into()), now());
    }
    if topology != Topology::default() {
        replica.handle(Input::SetTopology(tag(3), topology), now());
    }
    let end = replica.storage_mut().sync()?;
    replica.handle(Input::Durable(end), now());
    while let Some(output) = replica.poll_output(end) {
        match output {
            Output::Event(event) => tracing::info!("{event}"),
            Output::Answer(_, Err(refusal)) => return Err(failed(refusal)),
            _ => {}
        }
    }
    replica.writes_refused().map_or(Ok(()), |refusal| Err(failed(refusal)))
}

/// Initializes an empty data directory as a new member, with the cluster id of a configured peer. The node accepts
/// writes once it has received the cluster's data.
///
/// # Errors
/// When the directory is not empty, no peer responds, or a running member has the same server id.
pub async fn join(config: &NodeConfig) -> Result<NodeIdentity, StartError> {
    join_boxed(config).await
}

fn join_boxed(config: &NodeConfig) -> Boxed<'_, Result<NodeIdentity, StartError>> {
    Box::pin(async move {
        let (credentials, cluster, server_id) = credentials(config)?;
        check_vacant(&config.data_dir)?;
        let peers = config.other_peers();
        if peers.is_empty() {
            return Err(StartError::NoPeers);
        }
        let begun = Instant::now();
        loop {
            // This waits for a member that is still starting.
            let member = ask_any(&credentials, &peers, Wait::Full).await.map_err(|problems| no_answer(&problems))?;
            if !member.is_id_in_use {
                return adopt(config, identity(cluster, member.cluster_id, server_id));
            }
            if begun.elapsed() > in_use_max(config) {
                return Err(StartError::ServerIdInUse { server_id, address: member.address });
            }
            sleep(IN_USE_PAUSE).await;
        }
    })
}

/// Makes a vacant directory that of a new member.
pub(super) fn adopt(config: &NodeConfig, identity: NodeIdentity) -> Result<NodeIdentity, StartError> {
    let _lock = lock_vacant(&config.data_dir)?;
    identity.write(&config.data_dir)?;
    Ok(identity)
}

/// The credentials of a node, with the cluster's name and the server id they state.
///
/// # Errors
/// When they cannot be loaded or are a client's.
pub(crate) fn credentials(config: &NodeConfig) -> Result<(Credentials, String, u32), StartError> {
    of_node(config.credential_files().load()?)
}

/// As [`credentials`], for a node that has data. It serves its site even while its certificate is not valid.
pub(crate) fn credentials_of_any_date(config: &NodeConfig) -> Result<(Credentials, String, u32), StartError> {
    of_node(Credentials::load_ignoring_dates(&config.ca, &config.credential_files().certificate, &config.key)?)
}

fn of_node(credentials: Credentials) -> Result<(Credentials, String, u32), StartError> {
    let identity = credentials.identity();
    let cluster = identity.cluster().as_str().to_owned();
    let server_id = identity.server_id().ok_or_else(|| StartError::NotANode { identity: identity.to_string() })?;
    Ok((credentials, cluster, server_id))
}

/// The credentials of a node, and the matching identity of its data directory.
///
/// # Errors
/// When either cannot be read, or they do not match.
pub(crate) fn identified(config: &NodeConfig) -> Result<(Credentials, NodeIdentity), StartError> {
    let (credentials, cluster, server_id) = credentials_of_any_date(config)?;
    let directory = config.data_dir.clone();
    let Some(identity) = NodeIdentity::read(&directory)? else {
        return Err(match directory.join("log").exists() {
            _ if restore_is_unfinished(&directory)? => StartError::RestoreUnfinished { directory },
            true if !founding_is_unfinished(&directory) => StartError::IdentityMissing { directory },
            _ => StartError::NotFounded { directory },
        });
    };
    match (&identity.cluster, identity.server_id) == (&cluster, server_id) {
        true => Ok((credentials, identity)),
        false => Err(StartError::WrongIdentity {
            directory,
            found: format!("server {} of cluster {}", identity.server_id, identity.cluster),
            wanted: format!("server {server_id} of cluster {cluster}"),
        }),
    }
}

pub(crate) fn check_vacant(directory: &Path) -> Result<(), StartError> {
    if let Some(identity) = NodeIdentity::read(directory)? {
        let owner = format!("server {} of cluster {}", identity.server_id, identity.cluster);
        return Err(StartError::NotVacant { directory: directory.to_owned(), holds: owner });
    }
    if restore_is_unfinished(directory)? {
        return Err(StartError::RestoreUnfinished { directory: directory.to_owned() });
    }
    if founding_is_unfinished(directory) {
        return Ok(());
    }
    // An interrupted `init` or `join` can leave these files, which the next one reuses.
    let remains = [format!("{IDENTITY_FILE}.tmp"), format!("{FOUNDING_FILE}.tmp"), "LOCK".to_owned()];
    let is_ignored = |entry: std::fs::DirEntry| {
        is_system_entry(&entry)
            || entry.file_name() == PLACEMENTS_DIRECTORY
            || remains.iter().any(|name| entry.file_name() == name.as_str())
    };
    let is_empty = match std::fs::read_dir(directory) {
        Ok(mut entries) => entries.all(|entry| entry.is_ok_and(is_ignored)),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => true,
        Err(error) => return Err(StartError::Identity { path: directory.to_owned(), problem: error.to_string() }),
    };
    match is_empty {
        true => Ok(()),
        false => Err(StartError::NotVacant { directory: directory.to_owned(), holds: "other files".to_owned() }),
    }
}

/// Whether a restore into this directory was started and did not finish.
///
/// # Errors
/// When `identity.toml` exists and is invalid.
pub fn restore_is_unfinished(directory: &Path) -> Result<bool, StartError> {
    let is_there = |name: &str| directory.join(name).exists();
    // A crash while the file is written leaves the temporary file.
    let is_begun = is_there(RESTORING_FILE) || is_there(&format!("{RESTORING_FILE}.tmp"));
    Ok(is_begun && NodeIdentity::read(directory)?.is_none())
}

/// Whether the creation of a cluster was interrupted in a directory without an identity. Its node has never run.
fn founding_is_unfinished(directory: &Path) -> bool {
    directory.join(FOUNDING_FILE).exists()
}

/// Creates and locks a directory, and checks that it is vacant. An earlier check is outdated after any wait.
pub(super) fn lock_vacant(directory: &Path) -> Result<DirectoryLock, StartError> {
    create_directory(directory)?;
    let lock = DirectoryLock::acquire(directory).map_err(OpenError::Locked)?;
    check_vacant(directory)?;
    Ok(lock)
}

/// Creates a vacant directory, or removes the remains of an interrupted `init` from it.
fn create_directory(directory: &Path) -> Result<(), StartError> {
    if founding_is_unfinished(directory) && NodeIdentity::read(directory)?.is_none() {
        super::restore::clear(directory, FOUNDING_FILE).map_err(|error| unusable(directory, error))?;
        let removed = Directory::existing(directory).and_then(|files| {
            files.sync_directory()?;
            std::fs::remove_file(directory.join(FOUNDING_FILE))?;
            files.sync_directory()
        });
        return removed.map_err(|error| unusable(directory, error));
    }
    let mut builder = std::fs::DirBuilder::new();
    builder.recursive(true);
    #[cfg(unix)]
    std::os::unix::fs::DirBuilderExt::mode(&mut builder, 0o700);
    builder.create(directory).map_err(|error| unusable(directory, error))
}

pub(super) fn unusable(directory: &Path, error: impl std::fmt::Display) -> StartError {
    StartError::Identity { path: directory.to_owned(), problem: error.to_string() }
}

fn random_secret() -> [u8; 32] {
    let mut secret = [0; 32];
    secret.as_chunks_mut().0.fill_with(|| random_u64().to_le_bytes());
    secret
}
