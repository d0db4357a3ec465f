//! A running node.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, AtomicUsize};
use std::sync::{Arc, mpsc};
use std::time::Duration;

use polyarch_crdt::merge::{FieldMerge, MergeRules, RegisterError};
use polyarch_protocol::{CoordinationConfig, Replica, ReplicaConfig};
use polyarch_store::{DiskStore, LogFinding, OpenReport, Salvage, StateReport};
use polyarch_transport::{Alpn, ClientName, CloseCode, Endpoint};
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tracing::{error, info, warn};

use crate::certificates::Certificates;
use crate::channels::link::Targets;
use crate::channels::{ToDriver, ToDriverSender};
use crate::config::NodeConfig;
use crate::config::derived::{now, replica_config, store_config, transport_config};
use crate::config::settings::NodeSettings;
use crate::connector::Connector;
use crate::driver::{Committer, Driver};
use crate::error::StartError;
use crate::events::EventLog;
use crate::host::{Host, LineCounter, descriptors};
use crate::latency::Latencies;
use crate::lifecycle::availability_files::AvailabilityFiles;
use crate::lifecycle::init::{NodeIdentity, identified};
use crate::lifecycle::markers::Markers;
use crate::metrics::{self, Collector};
use crate::peers::links::{DialConfig, Links};
use crate::peers::snapshots::Donor;
use crate::reload::Reloader;
use crate::service::Service;
use crate::service::access::passwords::Passwords;
use crate::service::access::principal::Principal;
use crate::service::admission::{Client, Clients};
use crate::service::local::LocalConnection;
use crate::service::merge::Merging;
use crate::view::{Published, View};

/// How long a stop waits for the last answers to be delivered.
const STREAMS_END_MAX: Duration = Duration::from_secs(5);
/// The longest time between two reports that a feed's group is still arriving.
const FEED_PROGRESS_INTERVAL_MAX: Duration = Duration::from_millis(100);

/// A node that is yet to be started. From [`Node::builder`].
#[derive(Debug, Clone, Default)]
#[must_use = "nothing runs before `start`"]
pub struct NodeBuilder {
    pub(crate) rules: MergeRules,
    dropped_log_lines: Option<LineCounter>,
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

    /// Exports the number of lines that the application's logger has dropped, as `polyarch_log_lines_dropped_total`.
    pub fn dropped_log_lines(mut self, count: impl Fn() -> u64 + Send + Sync + 'static) -> Self {
        self.dropped_log_lines = Some(LineCounter(Arc::new(count)));
        self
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
        Node::start_with(settings, self)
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
    service: Arc<Service>,
    settings: Arc<NodeSettings>,
    runtime: Handle,
}

impl Drop for Node {
    fn drop(&mut self) {
        self.tasks.drain(..).for_each(|task| task.abort());
        // After `stop` nobody listens any more.
        let _ = self.driver.send(ToDriver::Stop);
    }
}

impl Node {
    /// Opens the data, listens, and dials the other members. Must be called on a tokio runtime. It raises the
    /// process's soft limit of open files.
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

    fn start_with(settings: &NodeSettings, builder: NodeBuilder) -> Result<Self, StartError> {
        let NodeSettings { config, network, .. } = settings;
        let NodeBuilder { rules, dropped_log_lines } = builder;
        if crate::HAS_SEEDED_BUGS {
            error!(
                "TEST BUILD with seeded bugs: POLYARCH_SEEDED_BUG can make it LOSE DATA. Never use it in production"
            );
        }
        descriptors::ensure_enough()?;
        let files_version = config.credential_files().version();
        let (credentials, identity) = identified(config)?;
        let NodeIdentity { cluster, server_id, .. } = identity.clone();
        let (mut store, frontier, report) = DiskStore::open_directory(&config.data_dir, &store_config(config))?;
        log_report(&report);
        store.begin_log_check(log_finding).map_err(StartError::Thread)?;
        let (log, records) = (store.log_reader(), store.reader());
        let cluster_id = identity.parsed_cluster_id().expect("NodeIdentity::read checks it");
        let own_rules = rules.registered().map(|(name, version)| (name.to_owned(), version)).collect();
        let mut markers = Markers::open(&config.data_dir, identity, settings.cluster.restart_check)?;
        let coordination = CoordinationConfig {
            has_peers: !config.other_peers().is_empty(),
            is_confirmed: markers.confirmed().is_some(),
            confirmed_tenures: markers.confirmed().unwrap_or_default().to_vec(),
            confirms_early: true,
            expiry_grace_ms: u64::from(settings.cluster.expiry_grace_hours) * 3_600_000,
            ..CoordinationConfig::default()
        };
        let replica_config =
            ReplicaConfig { merge_rules: own_rules, coordination, ..replica_config(config, server_id, cluster_id) };
        let mut replica = Replica::open(replica_config, store, frontier, now()).map_err(StartError::Storage)?;
        replica.set_cache_databases(settings.redis.cache_databases.clone());
        markers.raise_format(&replica);
        let salvage = Salvage::open(&config.data_dir).map_err(|error| error.to_string());
        let has_salvage = !matches!(salvage, Ok(None));
        let mut availability_files = AvailabilityFiles::open(&config.data_dir, &mut replica, has_salvage)?;
        let published = Published::new(
            replica.durable_applied().clone(),
            replica.catalog().clone(),
            replica.storage().durable_end(),
        );
        let (driver, inbox) = mpsc::channel();
        let certificates = Arc::new(Certificates::new(credentials, files_version, settings, driver.clone()));
        certificates.enforce_revocations(&published.catalog);
        let credentials = certificates.credentials();
        // Before the endpoint, whose port a failed start would keep until the runtime has run its tasks.
        let listener = config.metrics.listen.map(metrics::listen).transpose()?;
        let endpoint =
            Endpoint::bind_with(credentials, config.listen, transport_config(config), network.congestion_control)?;
        let address = endpoint.local_address().map_err(StartError::Address)?;

        let view = Arc::new(View::new(records, published, availability_files.update(&replica)));
        let (targets_sender, targets) = watch::channel(Targets::default());
        let latencies = Arc::new(Latencies::default());
        let events = EventLog::open(&config.data_dir);
        let alarms = events.alarm_count();
        let committer = Committer::new(
            replica,
            view.clone(),
            events,
            driver.clone(),
            config.durability(),
            latencies.clone(),
            markers,
        );
        let runs = Driver::new(committer, inbox, targets_sender, cluster_id, settings, salvage, availability_files);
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
            host: Host { data_dir: config.data_dir.clone(), backend: config.storage.state_backend, dropped_log_lines },
            view,
            driver: driver.clone(),
            cluster_id,
            server_id,
            requests_max: config.limits.requests_max,
            stall_max: Duration::from_millis(config.limits.client_stall_ms),
            clients: Arc::new(Clients::new(config.roles.clone())),
            passwords: Arc::new(Passwords::new()),
            cursor_key: crate::random_bytes(),
            certificates: certificates.clone(),
            next_stream: AtomicU64::new(1),
            open_streams: watch::Sender::new(0),
            donor,
            latencies,
            contested_reads: AtomicU64::new(0),
            waiting_watches: AtomicUsize::new(0),
            read_barrier: Default::default(),
        });
        let monitoring = listener.map(|listener| {
            let collector = Collector::new(service.clone(), cluster.clone(), alarms);
            tokio::spawn(metrics::serve(listener, Some(collector)))
        });
        let dialling = tokio::spawn(links.clone().dial());
        let accepting = tokio::spawn(accept(endpoint.clone(), links, service.clone()));
        let revoking = tokio::spawn(certificates.clone().watch_revocations(service.view.clone()));
        let reloading = tokio::spawn(certificates.watch_files());
        let tasks = [dialling, accepting, revoking, reloading].into_iter().chain(monitoring).collect();
        info!(%address, server_id, %cluster, "serving");
        Ok(Self {
            endpoint,
            address,
            server_id,
            driver,
            driver_thread: Some(driver_thread),
            running,
            tasks,
            service,
            settings: Arc::new(settings.clone()),
            runtime: Handle::current(),
        })
    }

    /// Opens a connection from within this process, as the client of this name. `[roles]` and the user of that name decide
    /// what the client may do.
    ///
    /// The client shares its limits with QUIC connections of the same name. It needs no certificate. A name that
    /// no certificate could have (1 to 63 characters of `a-z0-9._-`) has no role.
    pub fn connect(&self, client_name: &str) -> LocalConnection {
        let client = match client_name.parse::<ClientName>() {
            Ok(_) => self.service.clients.of(client_name),
            Err(_) => Arc::new(Client::new(&client_name.escape_debug().to_string(), None)),
        };
        LocalConnection::open(self.service.clone(), Principal::trusted(client, &self.service), &self.runtime)
    }

    /// A handle with which a gateway authenticates users and connects them to this node.
    pub fn connector(&self) -> Connector {
        Connector::new(&self.service, self.settings.clone(), self.running.clone(), self.runtime.clone())
    }

    /// A handle that reloads the node's certificates and roles on request. Changed certificate files are also reloaded
    /// without it.
    pub fn reloader(&self) -> Reloader {
        Reloader { service: Arc::downgrade(&self.service), started: self.settings.clone() }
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
                warn!("the driver thread panicked");
            }
        }
        // What the driver answered last is still on its way out.
        let mut streams = self.service.open_streams.subscribe();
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
            (Alpn::Peer, None) => connection.close(CloseCode::NONE, "not a node certificate"),
        }
    }
}

fn log_report(report: &OpenReport) {
    info!(replayed = report.replayed, from = %report.replayed_from, "opened the data directory");
    match &report.state {
        StateReport::New | StateReport::Intact => {}
        StateReport::Behind { held, mark } => {
            warn!(%held, %mark, "the state store had rolled back to before its checkpoint; recovered it from the log");
        }
        StateReport::Rebuilt { why, set_aside } => {
            warn!(
                %why,
                %set_aside,
                "the state store was unusable and was rebuilt from the log; keep the old copy until you have \
                 verified this node"
            );
        }
        other => warn!(?other, "the state store needed recovery"),
    }
}

/// What the check of the log's older segments says: such damage stops nothing by itself.
fn log_finding(finding: LogFinding) {
    match finding {
        LogFinding::Problem(problem) => {
            error!(%problem, "an older log segment is damaged or unreadable; peers cannot replicate from it");
        }
        LogFinding::Done(checked) => {
            info!(
                segments = checked.segments,
                bytes = checked.bytes,
                problems = checked.problems,
                "checked the older log segments"
            );
        }
        other => warn!(?other, "unexpected result of the log check"),
    }
}
