//! The start of a node: after its data is open, it binds its sockets and starts the driver and the tasks.

use std::sync::atomic::{AtomicU64, AtomicUsize};
use std::sync::{Arc, mpsc};
use std::thread::JoinHandle;
use std::time::Duration;

use polyarch_lua::{Interpreter, ScriptCache};
use polyarch_transport::{Alpn, CloseCode, Endpoint};
use tokio::runtime::Handle;
use tokio::sync::watch;
use tracing::{error, info};

use super::data::Data;
use super::{Node, NodeBuilder};
use crate::certificates::Certificates;
use crate::channels::link::Targets;
use crate::config::NodeConfig;
use crate::config::derived::transport_config;
use crate::config::settings::NodeSettings;
use crate::driver::{Committer, Driver, LinkTable};
use crate::error::StartError;
use crate::events::EventLog;
use crate::first_voters::FirstVoters;
use crate::host::{Host, descriptors};
use crate::latency::Latencies;
use crate::lifecycle::init::{NodeIdentity, identified};
use crate::metrics::{self, Collector};
use crate::peers::links::{DialConfig, Links};
use crate::peers::snapshots::Donor;
use crate::pubsub::Broker;
use crate::service::Service;
use crate::service::access::passwords::Passwords;
use crate::service::admission::Clients;
use crate::service::merge::Merging;
use crate::view::View;

/// The longest time between two reports that a feed's group is still arriving.
const FEED_PROGRESS_INTERVAL_MAX: Duration = Duration::from_millis(100);

impl Node {
    pub(super) fn start_with(settings: &NodeSettings, builder: NodeBuilder) -> Result<Self, StartError> {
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
        let data = Data::open(settings, identity, &rules)?;
        let published = data.published();
        let Data { cluster_id, mut replica, log, records, markers, salvage, mut availability_files } = data;
        let scripts = Arc::<ScriptCache>::default();
        replica.set_interpreter(Box::new(Interpreter::new(settings.script_time_max(), scripts.clone())));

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
        let broker = Arc::new(Broker::new(server_id, view.clone()));
        replica.set_audience(broker.subscriptions.clone());
        let (targets_sender, targets) = watch::channel(Targets::default());
        let link_table = LinkTable::new(targets_sender, broker.clone());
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
        let runs = Driver::new(committer, inbox, link_table, cluster_id, settings, salvage, availability_files);
        let (driver_thread, running) = spawn_driver(runs)?;

        let dial = dial_config(config);
        let donor = Arc::new(Donor::new(view.clone(), log, driver.clone(), cluster_id, server_id, dial.compression));
        let links = Arc::new(Links::new(
            endpoint.clone(),
            server_id,
            driver.clone(),
            targets,
            dial,
            donor.clone(),
            broker.clone(),
        ));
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
            scripts,
            cursor_key: crate::random_bytes(),
            certificates: certificates.clone(),
            next_stream: AtomicU64::new(1),
            open_streams: watch::Sender::new(0),
            donor,
            gateways: Arc::default(),
            broker: broker.clone(),
            latencies,
            contested_reads: AtomicU64::new(0),
            waiting_watches: AtomicUsize::new(0),
            read_barrier: Default::default(),
        });
        let first_voters = Arc::new(FirstVoters::new(settings));
        let monitoring = listener.map(|listener| {
            let collector = Collector::new(service.clone(), cluster.clone(), alarms, first_voters.clone());
            tokio::spawn(metrics::serve(listener, Some(collector)))
        });
        let dialling = tokio::spawn(links.clone().dial());
        let accepting = tokio::spawn(accept(endpoint.clone(), links, service.clone()));
        let revoking = tokio::spawn(certificates.clone().watch_revocations(service.view.clone()));
        let reloading = tokio::spawn(certificates.watch_files());
        let delivering = tokio::spawn(broker.deliver_held());
        let bootstrapping = tokio::spawn(first_voters.set(service.clone()));
        let tasks = [dialling, accepting, revoking, reloading, delivering, bootstrapping]
            .into_iter()
            .chain(monitoring)
            .collect();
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
}

/// Runs the driver on its own thread. The channel closes when that thread ends.
fn spawn_driver(driver: Driver) -> Result<(JoinHandle<()>, watch::Receiver<()>), StartError> {
    let (running_sender, running) = watch::channel(());
    let thread = std::thread::Builder::new().name("driver".to_owned()).spawn(move || {
        // Also dropped by a panic.
        let _running = running_sender;
        driver.run();
    });
    Ok((thread.map_err(StartError::Thread)?, running))
}

fn dial_config(config: &NodeConfig) -> DialConfig {
    DialConfig {
        seeds: config.peers.clone(),
        backoff_min: Duration::from_millis(config.gossip.dial_backoff_ms_min),
        backoff_max: Duration::from_millis(config.gossip.dial_backoff_ms_max),
        feed_group_bytes: config.replica_limits().feed_group_bytes,
        feed_coalesce: Duration::from_millis(config.gossip.feed_coalesce_ms),
        feed_progress_interval: FEED_PROGRESS_INTERVAL_MAX.min(Duration::from_millis(config.gossip.feed_stall_ms / 4)),
        compression: config.gossip.compression,
    }
}

/// Dispatches each incoming connection by its protocol.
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
