//! A running node.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, mpsc};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use polyarch_crdt::merge::{FieldMerge, MergeRules, RegisterError};
use polyarch_protocol::peer::ClusterId;
use polyarch_protocol::{Now, Replica, ReplicaConfig, StorageError};
use polyarch_store::log::{LogConfig, LogError};
use polyarch_store::state::StateConfig;
use polyarch_store::{
    CheckpointConfig, DiskStore, LedgerBounds, LogFinding, OpenError, OpenReport, Salvage, StateReport, StoreConfig,
};
use polyarch_transport::{Alpn, BindError, CloseCode, CredentialsError, Endpoint, TransportConfig};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tracing::{error, info, warn};

use crate::config::NodeConfig;
use crate::config::settings::NodeSettings;
use crate::driver::{Driver, DriverConfig, Snapshots, ToDriver, ToDriverSender};
use crate::events::EventLedger;
use crate::lifecycle::init::{NodeIdentity, identified};
use crate::metrics::{self, Collector, Latencies};
use crate::peers::links::{DialConfig, Links, Targets};
use crate::peers::snapshots::{Donor, SnapshotProgress};
use crate::service::Service;
use crate::service::admission::Clients;
use crate::service::merge::Merging;
use crate::view::{Published, View};
use crate::{random_u64, random_u128};

/// How long a stop waits for the last answers to be delivered.
const STREAMS_END_MAX: Duration = Duration::from_secs(5);
/// The longest time between two reports that a feed's group is still arriving.
const FEED_PROGRESS_INTERVAL_MAX: Duration = Duration::from_millis(100);

/// Why a node does not start. Nothing was lost.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum StartError {
    /// The certificate cannot be used.
    #[error(transparent)]
    Credentials(#[from] CredentialsError),
    /// The certificate is a client's.
    #[error("{identity} is no node's certificate; make one with `polyarch certs node`")]
    NotANode {
        /// What the certificate states.
        identity: String,
    },
    /// The data directory was neither founded nor joined.
    #[error("{directory} belongs to no cluster yet; run `polyarch init` to found one or `polyarch join` to join one")]
    NotFounded {
        /// The directory.
        directory: PathBuf,
    },
    /// A restore into the data directory did not end.
    #[error(
        "{directory} holds a restore that did not end; run `polyarch restore` again, which does it anew, or remove the directory"
    )]
    RestoreUnfinished {
        /// The directory.
        directory: PathBuf,
    },
    /// The data directory has data and does not say whose.
    #[error(
        "{directory} holds a log, but identity.toml is missing beside it; put that file back from a copy, found and join write it once"
    )]
    IdentityMissing {
        /// The directory.
        directory: PathBuf,
    },
    /// The data directory is somebody else's.
    #[error("{directory} holds the data of {found}, but the certificate is of {wanted}")]
    WrongIdentity {
        /// The directory.
        directory: PathBuf,
        /// Whose data it holds.
        found: String,
        /// Whose certificate it is.
        wanted: String,
    },
    /// `init` and `join` want an empty directory.
    #[error("{directory} already holds {holds}; use an empty directory")]
    NotVacant {
        /// The directory.
        directory: PathBuf,
        /// What is in it.
        holds: String,
    },
    /// `identity.toml` cannot be read or written.
    #[error("{path}: {problem}")]
    Identity {
        /// The file.
        path: PathBuf,
        /// What is wrong.
        problem: String,
    },
    /// `init`, though a peer belongs to a cluster.
    #[error("the member at {address} belongs to cluster {cluster_id} already; run `polyarch join` instead")]
    AlreadyFounded {
        /// The peer.
        address: String,
        /// Its cluster.
        cluster_id: String,
    },
    /// `join` without addresses.
    #[error("`peers` is empty in the configuration: name at least one member's address to join by")]
    NoPeers,
    /// `join`, and nobody there.
    #[error("no member answers ({tried})")]
    NoMemberAnswers {
        /// Each address with what went wrong.
        tried: String,
    },
    /// `join`, and all members that answer have certificates that are not accepted here, or do not accept this node's.
    #[error("no member can be joined: this node and they do not accept each other's certificates ({tried})")]
    NoMemberTrusted {
        /// Each address with what went wrong.
        tried: String,
    },
    /// The data cannot be opened.
    #[error(transparent)]
    Open(#[from] OpenError),
    /// The log cannot be written.
    #[error(transparent)]
    Log(#[from] LogError),
    /// A record cannot be read.
    #[error(transparent)]
    Storage(StorageError),
    /// The address cannot be listened on.
    #[error(transparent)]
    Bind(#[from] BindError),
    /// The address of `[metrics]` cannot be listened on.
    #[error("cannot listen on {address} (TCP) for metrics: {cause}")]
    Metrics {
        /// The address.
        address: SocketAddr,
        /// What the system said.
        cause: std::io::Error,
    },
    /// The socket does not say where it listens.
    #[error("cannot tell the address that is listened on: {0}")]
    Address(std::io::Error),
    /// The system gives no more threads.
    #[error("cannot start a thread: {0}")]
    Thread(std::io::Error),
}

/// A node that is yet to be started. From [`Node::builder`].
#[derive(Debug, Clone, Default)]
#[must_use = "nothing runs before `start`"]
pub struct NodeBuilder {
    rules: MergeRules,
}

impl NodeBuilder {
    /// Adds a merge rule of the program's own, for keyspaces of documents to name. Every member has to run a program
    /// with the same rule: until then its fields show all their values.
    ///
    /// # Errors
    /// When its name cannot be, or it breaks the law ([`polyarch_crdt::merge::law`]).
    pub fn merge_rule(mut self, name: &str, rule: impl FieldMerge + 'static) -> Result<Self, RegisterError> {
        self.rules.register(name, Arc::new(rule))?;
        Ok(self)
    }

    /// The same without asking whether it is lawful: members may then show different documents for ever. A keyspace
    /// takes it only with `polyarch merge set --accept-unlawful`, and `polyarch status` says so from then on.
    ///
    /// # Errors
    /// When its name cannot be.
    pub fn unlawful_merge_rule(mut self, name: &str, rule: impl FieldMerge + 'static) -> Result<Self, RegisterError> {
        self.rules.register_unchecked(name, Arc::new(rule))?;
        Ok(self)
    }

    /// As [`Node::start`].
    ///
    /// # Errors
    /// As [`Node::start`].
    pub fn start(self, config: &NodeConfig) -> Result<Node, StartError> {
        self.start_with(&config.clone().into())
    }

    /// As [`Node::start`], with the tables that [`NodeConfig`] has no field for.
    ///
    /// # Errors
    /// As [`Node::start`].
    pub fn start_with(self, settings: &NodeSettings) -> Result<Node, StartError> {
        Node::start_with(settings, self.rules)
    }
}

/// A node that runs until it is stopped. Dropped without [`Node::stop`], it stops without waiting.
pub struct Node {
    endpoint: Endpoint,
    address: SocketAddr,
    server_id: u32,
    driver: ToDriverSender,
    driver_thread: Option<std::thread::JoinHandle<()>>,
    /// Closed once the driver has ended.
    running: watch::Receiver<()>,
    tasks: Vec<JoinHandle<()>>,
    /// How many client streams are open.
    streams: watch::Receiver<usize>,
}

impl Drop for Node {
    fn drop(&mut self) {
        self.tasks.drain(..).for_each(|task| task.abort());
        // After `stop` nobody listens any more.
        let _ = self.driver.send(ToDriver::Stop);
    }
}

impl Node {
    /// Opens the data, listens, and dials the other members. Must be called on a tokio runtime.
    ///
    /// # Errors
    /// When the configuration, the certificate and the data do not fit together, or a part of the
    /// machine does not answer.
    pub fn start(config: &NodeConfig) -> Result<Self, StartError> {
        Self::builder().start(config)
    }

    /// A node with merge rules of the program's own.
    pub fn builder() -> NodeBuilder {
        NodeBuilder::default()
    }

    fn start_with(settings: &NodeSettings, rules: MergeRules) -> Result<Self, StartError> {
        let NodeSettings { config, network } = settings;
        let (credentials, identity) = identified(config)?;
        let NodeIdentity { cluster, server_id, .. } = identity.clone();
        let (mut store, frontier, report) = DiskStore::open_directory(&config.data_dir, &store_config(config))?;
        log_report(&report);
        store.begin_log_check(log_finding).map_err(StartError::Thread)?;
        let (log, records) = (store.log_reader(), store.reader());
        let cluster_id = identity.parsed_cluster_id().expect("NodeIdentity::read checks it");
        let own_rules = rules.registered().map(|(name, version)| (name.to_owned(), version)).collect();
        let replica_config = ReplicaConfig { merge_rules: own_rules, ..replica_config(config, server_id, cluster_id) };
        let replica = Replica::open(replica_config, store, frontier, now()).map_err(StartError::Storage)?;
        let published = Published::new(
            replica.durable_applied().clone(),
            replica.catalog().clone(),
            replica.storage().durable_end(),
        );
        let endpoint =
            Endpoint::bind_with(credentials, config.listen, transport_config(config), network.congestion_control)?;
        let address = endpoint.local_address().map_err(StartError::Address)?;
        let listener = config.metrics.listen.map(metrics::listen).transpose()?;

        let view = Arc::new(View::new(records, published));
        let (driver, inbox) = mpsc::channel();
        let (targets_sender, targets) = watch::channel(Targets::default());
        let latencies = Arc::new(Latencies::default());
        let driver_config = DriverConfig {
            durability: config.durability(),
            sync_interval: Duration::from_millis(config.storage.sync_interval_ms),
            retention: config.retention(),
            latencies: latencies.clone(),
        };
        let events = EventLedger::open(&config.data_dir);
        let salvage = Salvage::open(&config.data_dir).map_err(|error| error.to_string());
        let alarms = events.alarm_count();
        let snapshots = Snapshots {
            runtime: tokio::runtime::Handle::current(),
            cluster_id,
            // The log stops at the reserve, and is to find room after a snapshot has stopped.
            floor_bytes: config.storage.disk_reserve_mib << 21,
            progress: Arc::new(SnapshotProgress::default()),
        };
        let runs = Driver::new(
            replica,
            (driver.clone(), inbox),
            view.clone(),
            events,
            targets_sender,
            snapshots,
            driver_config,
        )
        .with_salvage(salvage);
        let (running_sender, running) = watch::channel(());
        let driver_thread = std::thread::Builder::new()
            .name("driver".to_owned())
            .spawn(move || {
                // Dropped at the end, by a panic too.
                let _running = running_sender;
                runs.run();
            })
            .map_err(StartError::Thread)?;

        let dial = DialConfig {
            seeds: config.peers.clone(),
            backoff_min: Duration::from_millis(config.gossip.dial_backoff_ms_min),
            backoff_max: Duration::from_millis(config.gossip.dial_backoff_ms_max),
            feed_group_bytes: config.replica_limits().feed_group_bytes,
            feed_coalesce: Duration::from_millis(config.gossip.feed_coalesce_ms),
            feed_progress_interval: FEED_PROGRESS_INTERVAL_MAX
                .min(Duration::from_millis(config.gossip.feed_stall_ms / 4)),
            compression: config.gossip.compression,
        };
        let donor =
            Arc::new(Donor::new(view.clone(), log.clone(), driver.clone(), cluster_id, server_id, dial.compression));
        let links =
            Arc::new(Links::new(endpoint.clone(), server_id, driver.clone(), log, targets, dial, donor.clone()));
        let service = Arc::new(Service {
            merging: Merging::new(rules, driver.clone()),
            view,
            driver: driver.clone(),
            roles: config.roles.clone(),
            cluster_id,
            requests_max: config.limits.requests_max,
            stall_max: Duration::from_millis(config.limits.client_stall_ms),
            clients: Clients::default(),
            next_stream: AtomicU64::new(1),
            open_streams: watch::Sender::new(0),
            donor,
            latencies,
            contested_reads: AtomicU64::new(0),
        });
        let streams = service.open_streams.subscribe();
        let monitoring = listener.map(|listener| {
            let collector = Collector::new(service.clone(), cluster.clone(), alarms);
            tokio::spawn(metrics::serve(listener, collector))
        });
        let dialling = tokio::spawn(links.clone().dial());
        let accepting = tokio::spawn(accept(endpoint.clone(), links, service));
        let tasks = [dialling, accepting].into_iter().chain(monitoring).collect();
        info!(%address, server_id, %cluster, "serving");
        Ok(Self { endpoint, address, server_id, driver, driver_thread: Some(driver_thread), running, tasks, streams })
    }

    /// Where the node listens.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// The node's server id.
    pub fn server_id(&self) -> u32 {
        self.server_id
    }

    /// Waits until the driver has ended by itself, which only a bug makes it do.
    pub async fn ended(&self) {
        let mut running = self.running.clone();
        while running.changed().await.is_ok() {}
    }

    /// Stops in order: no new connections, what was taken is made durable, links and clients are told.
    pub async fn stop(mut self) {
        self.tasks.drain(..).for_each(|task| task.abort());
        // The driver may have ended already.
        let _ = self.driver.send(ToDriver::Stop);
        if let Some(thread) = self.driver_thread.take() {
            let joined = tokio::task::spawn_blocking(move || thread.join()).await;
            if !matches!(joined, Ok(Ok(()))) {
                warn!("the driver's thread panicked");
            }
        }
        // What the driver answered last is still on its way out.
        let mut streams = self.streams.clone();
        let _ = tokio::time::timeout(STREAMS_END_MAX, streams.wait_for(|open| *open == 0)).await;
        self.endpoint.close(CloseCode::NONE, "the node is stopping").await;
        info!("stopped");
    }
}

/// Hands each connection to those who speak its protocol.
async fn accept(endpoint: Endpoint, links: Arc<Links>, service: Arc<Service>) {
    while let Some(connection) = endpoint.accept().await {
        match (connection.alpn(), connection.identity().server_id()) {
            (Alpn::Peer, Some(server_id)) => {
                let links = links.clone();
                tokio::spawn(async move { links.run(connection, server_id, false).await });
            }
            (Alpn::Client, _) => {
                tokio::spawn(service.clone().serve(connection));
            }
            (Alpn::Peer, None) => connection.close(CloseCode::NONE, "not a node's certificate"),
        }
    }
}

/// The time, for what happens before the driver runs.
pub(crate) fn now() -> Now {
    let wall = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    Now { wall_ms: wall.as_millis() as u64, mono_ms: 0 }
}

/// What the replica of this process is told; its boot id is drawn here.
pub(crate) fn replica_config(config: &NodeConfig, server_id: u32, cluster_id: ClusterId) -> ReplicaConfig {
    ReplicaConfig {
        server_id,
        boot_id: random_u128(),
        cluster_id,
        name: config.name.clone().unwrap_or_else(|| format!("node-{server_id}")),
        addresses: config.advertised(),
        durability: config.durability(),
        limits: config.replica_limits(),
        timings: config.timings(),
        conflicts_per_million_max: config.conflicts_per_million_max(),
        merge_rules: Vec::new(),
    }
}

pub(crate) fn store_config(config: &NodeConfig) -> StoreConfig {
    let storage = &config.storage;
    StoreConfig {
        // The salt counts where a log begins; one that exists keeps its own.
        log: LogConfig {
            segment_bytes: storage.segment_mib << 20,
            reserve_bytes: storage.disk_reserve_mib << 20,
            salt: random_u64() as u32,
            #[cfg(feature = "seeded-bugs")]
            bugs: seeded_log_bugs(),
            ..LogConfig::default()
        },
        checkpoint: CheckpointConfig {
            memtable_bytes_max: (storage.memtable_mib as usize) << 20,
            log_bytes_max: storage.checkpoint_log_mib << 20,
            ledger: Some(LedgerBounds {
                bytes_max: config.conflicts.ledger_mib_max << 20,
                age_max: Duration::from_secs(config.conflicts.ledger_days_max * 86_400),
            }),
            ..CheckpointConfig::default()
        },
        state: StateConfig {
            backend: Some(storage.state_backend),
            open_timeout: Duration::from_millis(storage.open_timeout_ms),
            cache_bytes: (storage.state_cache_mib as usize) << 20,
        },
        #[cfg(feature = "seeded-bugs")]
        bugs: polyarch_store::SeededBugs { no_ledger: is_seeded("no-ledger"), ..Default::default() },
        ..StoreConfig::default()
    }
}

/// The bug that a test asks for, to prove that it would see it. Not in any shipped binary.
#[cfg(feature = "seeded-bugs")]
fn seeded_log_bugs() -> polyarch_store::log::LogBugs {
    polyarch_store::log::LogBugs { no_sync: is_seeded("no-sync"), ..Default::default() }
}

#[cfg(feature = "seeded-bugs")]
fn is_seeded(bug: &str) -> bool {
    std::env::var("POLYARCH_SEEDED_BUG").is_ok_and(|seeded| seeded == bug)
}

fn transport_config(config: &NodeConfig) -> TransportConfig {
    let (defaults, peer_idle_timeout_ms) = (TransportConfig::default(), config.gossip.idle_timeout_ms);
    TransportConfig {
        peer_idle_timeout_ms,
        // As long as a client with one node waits for an outage to end.
        idle_timeout_ms: peer_idle_timeout_ms.max(20_000),
        // Raising the idle timeout on a metered link makes keep-alives rarer on accepted connections too.
        keep_alive_interval_ms: peer_idle_timeout_ms / 2,
        // A feed and a snapshot each fill a stream's window on a slow link, and must not block the control stream.
        receive_window_bytes: 3 * defaults.stream_receive_window_bytes,
        send_window_bytes: 3 * defaults.stream_receive_window_bytes,
        // Only for peers to hear it: the data is closed before. Dials of members that are gone would take all of it.
        close_timeout_ms: 500,
        connections_per_identity_max: config.limits.client_connections_max,
        // A client needs one, and another for a backup; a member one for control, one for its feed, and some for snapshots.
        bi_streams_max: 16,
        uni_streams_max: 16,
        ..defaults
    }
}

fn log_report(report: &OpenReport) {
    info!(replayed = report.replayed, from = %report.replayed_from, "opened the data");
    match &report.state {
        StateReport::New | StateReport::Intact => {}
        StateReport::Behind { held, mark } => {
            warn!(%held, %mark, "the state had gone back behind its checkpoint; the log brought it up again");
        }
        StateReport::Rebuilt { why, set_aside } => {
            warn!(%why, %set_aside, "the state was of no use and was rebuilt from the log; keep the old one until this node is known to be whole");
        }
        other => warn!(?other, "the state needed care"),
    }
}

/// What the check of the log's older segments says: such damage stops nothing by itself.
fn log_finding(finding: LogFinding) {
    match finding {
        LogFinding::Problem(problem) => {
            error!(%problem, "an older segment of the log is damaged or cannot be read; peers cannot be fed from it");
        }
        LogFinding::Done(checked) => {
            info!(
                segments = checked.segments,
                bytes = checked.bytes,
                problems = checked.problems,
                "checked the older log"
            );
        }
        other => warn!(?other, "the log's check says something else"),
    }
}
