//! Initializes a data directory as the first node of a cluster or as a new member.

use std::path::{Path, PathBuf};
use std::time::Duration;

use polyarch_crdt::ClusterKey;
use polyarch_protocol::admin::Command;
use polyarch_protocol::limits::wire;
use polyarch_protocol::peer::{ClusterId, Hello, PeerMessage};
use polyarch_protocol::{Input, Level, Output, Replica, RequestTag, StorageError, one_line};
use polyarch_store::DiskStore;
use polyarch_store::files::{Directory, Files, is_lost_and_found};
use polyarch_transport::{
    Alpn, CloseCode, Credentials, DialError, Endpoint, Expect, Obstacle, TransportConfig, nobody_listens,
};
use serde::{Deserialize, Serialize};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::config::NodeConfig;
use crate::config::derived::{now, replica_config, store_config};
use crate::error::StartError;
use crate::{random_u64, random_u128};

pub(crate) const IDENTITY_FILE: &str = "identity.toml";
/// `identity.toml` of a directory that is not restored yet.
pub(crate) const RESTORING_FILE: &str = "restoring.toml";
/// The format of a directory that all releases can open.
const FIRST_FORMAT: u32 = 1;
/// The format of a directory whose cluster has finished its upgrade to this release.
const NEWEST_FORMAT: u32 = Level::NEWEST.data_format();
/// How long a peer may take to report its identity.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(20);
/// How long `join` waits for a peer whose port is closed: the peer may be starting.
const STARTING_MAX: Duration = Duration::from_secs(5);
/// The pause between two dials of a peer.
const REDIAL_PAUSE: Duration = Duration::from_millis(200);

/// `identity.toml`: the node that owns a data directory. Written by `init`, `join` or `restore`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NodeIdentity {
    /// Version of the directory's layout.
    pub format: u32,
    /// The cluster's name, as in its certificates.
    pub cluster: String,
    /// The cluster's id: 32 hexadecimal digits, generated at its initialization.
    pub cluster_id: String,
    /// This node's server id, as in its certificate.
    pub server_id: u32,
}

impl NodeIdentity {
    /// Reads the identity of a data directory; `None` when it has none yet.
    ///
    /// # Errors
    /// When the file exists and is invalid.
    pub fn read(directory: &Path) -> Result<Option<Self>, StartError> {
        let path = directory.join(IDENTITY_FILE);
        let text = match std::fs::read_to_string(&path) {
            Ok(text) => text,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(StartError::Identity { path, problem: error.to_string() }),
        };
        Self::parse(&text).map(Some).map_err(|problem| StartError::Identity { path, problem })
    }

    /// Reads the text of the file.
    ///
    /// # Errors
    /// A description of the problem, if the text is invalid.
    pub fn parse(text: &str) -> Result<Self, String> {
        match toml::from_str::<Self>(text) {
            Ok(identity) if identity.format > NEWEST_FORMAT => Err(format!(
                "it has format version {}, but this binary supports up to version {NEWEST_FORMAT}",
                identity.format
            )),
            Ok(identity) if identity.format >= FIRST_FORMAT && identity.parsed_cluster_id().is_some() => Ok(identity),
            Ok(_) => Err("it contains invalid values".to_owned()),
            Err(error) => Err(one_line(error.message())),
        }
    }

    /// The cluster's id.
    pub fn parsed_cluster_id(&self) -> Option<ClusterId> {
        u128::from_str_radix(&self.cluster_id, 16).ok().map(ClusterId)
    }

    fn write(&self, directory: &Path) -> Result<(), StartError> {
        self.write_as(IDENTITY_FILE, directory)
    }

    pub(crate) fn write_as(&self, file: &str, directory: &Path) -> Result<(), StartError> {
        let problem = |problem: String| StartError::Identity { path: directory.join(file), problem };
        let text = toml::to_string(self).map_err(|error| problem(error.to_string()))?;
        let text = format!("# Identifies the node that owns this directory. Do not change or copy this file.\n{text}");
        let files = Directory::open(directory).map_err(|error| problem(error.to_string()))?;
        files.write_atomically(file, text.as_bytes()).map_err(|error| problem(error.to_string()))
    }
}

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
    let (credentials, cluster, server_id) = credentials(config)?;
    check_vacant(&config.data_dir)?;
    let unanswered = match ask_any(&credentials, &config.other_peers(), Wait::UntilPortClosed).await {
        Ok((address, cluster_id)) => {
            return Err(StartError::AlreadyFounded { address, cluster_id: cluster_id.to_string() });
        }
        Err(problems) => problems.into_iter().map(|problem| problem.text).collect(),
    };
    let cluster_id = ClusterId(random_u128());
    create_directory(&config.data_dir)?;
    let (store, frontier, _) = DiskStore::open_directory(&config.data_dir, &store_config(config))?;
    let replica_config = replica_config(config, server_id, cluster_id);
    let mut replica = Replica::open(replica_config, store, frontier, now()).map_err(StartError::Storage)?;
    replica.handle(Input::Found(ClusterKey { id: 1, secret: random_secret() }), now());
    // A new cluster has no member of an older release.
    replica.handle(Input::Administer(RequestTag { connection: 0, request: 0 }, Command::FinishUpgrade, 1), now());
    let end = replica.storage_mut().sync()?;
    replica.handle(Input::Durable(end), now());
    while let Some(output) = replica.poll_output(end) {
        if let Output::Event(event) = output {
            tracing::info!("{event}");
        }
    }
    if let Some(refusal) = replica.writes_refused() {
        return Err(StartError::Storage(StorageError::Failed(refusal.to_string())));
    }
    // Written last, so that a directory with an identity is completely initialized.
    let identity = NodeIdentity { format: NEWEST_FORMAT, ..identity(cluster, cluster_id, server_id) };
    identity.write(&config.data_dir)?;
    Ok(Founded { identity, unanswered })
}

/// Initializes an empty data directory as a new member, with the cluster id of a configured peer. The node accepts
/// writes once it has received the cluster's data.
///
/// # Errors
/// When the directory is not empty or no peer responds.
pub async fn join(config: &NodeConfig) -> Result<NodeIdentity, StartError> {
    let (credentials, cluster, server_id) = credentials(config)?;
    check_vacant(&config.data_dir)?;
    let peers = config.other_peers();
    if peers.is_empty() {
        return Err(StartError::NoPeers);
    }
    // This waits for a member that is still starting.
    let asked = ask_any(&credentials, &peers, Wait::Full).await;
    let (_, cluster_id) = asked.map_err(|problems| no_answer(&problems))?;
    create_directory(&config.data_dir)?;
    let identity = identity(cluster, cluster_id, server_id);
    identity.write(&config.data_dir)?;
    Ok(identity)
}

/// The credentials of a node, with the cluster's name and the server id they state.
///
/// # Errors
/// When they cannot be loaded or are a client's.
pub(crate) fn credentials(config: &NodeConfig) -> Result<(Credentials, String, u32), StartError> {
    let credentials = Credentials::load(&config.ca, &config.cert, &config.key)?;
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
    let (credentials, cluster, server_id) = credentials(config)?;
    let directory = config.data_dir.clone();
    let Some(identity) = NodeIdentity::read(&directory)? else {
        return Err(match directory.join("log").exists() {
            _ if restore_is_unfinished(&directory)? => StartError::RestoreUnfinished { directory },
            true => StartError::IdentityMissing { directory },
            false => StartError::NotFounded { directory },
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

pub(crate) fn identity(cluster: String, cluster_id: ClusterId, server_id: u32) -> NodeIdentity {
    NodeIdentity { format: FIRST_FORMAT, cluster, cluster_id: cluster_id.to_string(), server_id }
}

pub(crate) fn check_vacant(directory: &Path) -> Result<(), StartError> {
    if let Some(identity) = NodeIdentity::read(directory)? {
        let owner = format!("server {} of cluster {}", identity.server_id, identity.cluster);
        return Err(StartError::NotVacant { directory: directory.to_owned(), holds: owner });
    }
    if restore_is_unfinished(directory)? {
        return Err(StartError::RestoreUnfinished { directory: directory.to_owned() });
    }
    // An interrupted `init` or `join` leaves the temporary file, which the next one replaces.
    let is_ignored = |entry: std::fs::DirEntry| {
        is_lost_and_found(&entry) || entry.file_name() == format!("{IDENTITY_FILE}.tmp").as_str()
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

pub(crate) fn create_directory(directory: &Path) -> Result<(), StartError> {
    let failed = |path: PathBuf| move |error: std::io::Error| StartError::Identity { path, problem: error.to_string() };
    let mut builder = std::fs::DirBuilder::new();
    builder.recursive(true);
    #[cfg(unix)]
    std::os::unix::fs::DirBuilderExt::mode(&mut builder, 0o700);
    builder.create(directory).map_err(failed(directory.to_owned()))
}

/// Why a peer did not report its cluster.
#[derive(Debug)]
struct Problem {
    /// The message, which contains the peer's address.
    text: String,
    obstacle: Obstacle,
}

/// How long to wait for a peer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Wait {
    /// [`RESPONSE_TIMEOUT`], or [`STARTING_MAX`] if its port is closed.
    Full,
    /// [`RESPONSE_TIMEOUT`], but only until its host reports that the port is closed.
    UntilPortClosed,
}

fn no_answer(problems: &[Problem]) -> StartError {
    let tried = problems.iter().map(|problem| problem.text.as_str()).collect::<Vec<_>>().join("; ");
    match problems.iter().all(|problem| problem.obstacle != Obstacle::NoAnswer) {
        true => StartError::NoMemberTrusted { tried },
        false => StartError::NoMemberAnswers { tried },
    }
}

/// The first peer that reports its cluster, or the error of each peer. All are queried concurrently, because an absent
/// peer uses its entire timeout.
async fn ask_any(credentials: &Credentials, peers: &[String], wait: Wait) -> Result<(String, ClusterId), Vec<Problem>> {
    let mut asking = JoinSet::new();
    for address in peers {
        let (credentials, address) = (credentials.clone(), address.clone());
        asking.spawn(async move {
            match ask_cluster_id(credentials, &address, wait).await {
                Ok(cluster_id) => Ok((address, cluster_id)),
                Err((text, obstacle)) if text.contains(&address) => Err(Problem { text, obstacle }),
                Err((text, obstacle)) => Err(Problem { text: format!("{address}: {text}"), obstacle }),
            }
        });
    }
    let mut problems = Vec::new();
    while let Some(answer) = asking.join_next().await {
        match answer.expect("asking neither panics nor is aborted") {
            Ok(founded) => return Ok(founded),
            Err(problem) => problems.push(problem),
        }
    }
    problems.sort_unstable_by(|a, b| a.text.cmp(&b.text));
    Err(problems)
}

/// Queries a member's cluster. The response to a hello without a cluster id is a hello with one.
async fn ask_cluster_id(credentials: Credentials, address: &str, wait: Wait) -> Result<ClusterId, (String, Obstacle)> {
    let endpoint = Endpoint::client(credentials, TransportConfig::default()).map_err(unanswered)?;
    let closed = async {
        if wait == Wait::Full {
            sleep(STARTING_MAX).await;
        }
        nobody_listens(address).await;
    };
    let answer = tokio::select! {
        answer = timeout(RESPONSE_TIMEOUT, ask(&endpoint, address)) => {
            answer.unwrap_or_else(|_| Err(unanswered("no response")))
        }
        () = closed => Err(unanswered("nothing is listening at this address")),
    };
    endpoint.close(CloseCode::NONE, "asked").await;
    answer
}

async fn ask(endpoint: &Endpoint, address: &str) -> Result<ClusterId, (String, Obstacle)> {
    let connection = loop {
        match endpoint.connect_host(address, Expect::AnyNode, Alpn::Peer).await {
            Ok(connection) => break connection,
            // An outage may have ended the handshake.
            Err(error @ DialError::Failed(_)) if error.obstacle() == Obstacle::NoAnswer && !error.is_lasting() => {
                sleep(REDIAL_PAUSE).await;
            }
            Err(error) => return Err((error.to_string(), error.obstacle())),
        }
    };
    let own_id = endpoint.identity().server_id().unwrap_or_default();
    if connection.identity().server_id() == Some(own_id) {
        return Err(unanswered(format_args!(
            "it has the same server id as this node, {own_id}; server ids must be unique"
        )));
    }
    let (mut writer, mut reader) = connection.open_bi().await.map_err(unanswered)?;
    let hello = Hello { cluster_id: None, server_id: own_id, boot_id: random_u128() };
    writer.queue(&PeerMessage::Hello(hello).encode());
    writer.flush().await.map_err(unanswered)?;
    let mut answer = reader.next(wire::FRAME_BYTES_MAX).await.map_err(unanswered)?;
    if answer.as_ref().is_some_and(|frame| matches!(PeerMessage::decode(frame), Ok(PeerMessage::Base(_)))) {
        answer = reader.next(wire::FRAME_BYTES_MAX).await.map_err(unanswered)?;
    }
    match answer.map(|frame| PeerMessage::decode(&frame)) {
        Some(Ok(PeerMessage::Hello(Hello { cluster_id: Some(cluster_id), .. }))) => Ok(cluster_id),
        _ => Err(unanswered("it did not report its cluster")),
    }
}

fn unanswered(problem: impl std::fmt::Display) -> (String, Obstacle) {
    (problem.to_string(), Obstacle::NoAnswer)
}

fn random_secret() -> [u8; 32] {
    let mut secret = [0; 32];
    secret.chunks_exact_mut(8).for_each(|chunk| chunk.copy_from_slice(&random_u64().to_le_bytes()));
    secret
}
