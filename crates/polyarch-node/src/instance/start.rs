//! The start of an instance whose data is open.

use std::pin::pin;
use std::sync::{Arc, Weak, mpsc};
use std::thread::JoinHandle;
use std::time::Duration;

use polyarch_lua::{Interpreter, ScriptCache};
use polyarch_transport::{Alpn, CloseCode, Connection, PlacementName};
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};
use tokio::sync::watch;
use tracing::{Instrument, Span};

use super::data::Data;
use super::{Instance, Process};
use crate::access::AccessControl;
use crate::access::admission::Clients;
use crate::channels::call_router::CallRouter;
use crate::channels::link::Targets;
use crate::channels::{ToDriver, ToDriverSender};
use crate::config::NodeConfig;
use crate::config::settings::NodeSettings;
use crate::conflicts::Conflicts;
use crate::driver::{Committer, Driver, LastCheckpoint, LinkTable, Repairs, watch_driver};
use crate::error::StartError;
use crate::host::Host;
use crate::live::LiveViews;
use crate::metrics::Collector;
use crate::peers::dialling::{Seed, Seeds};
use crate::peers::last_addresses::LastAddresses;
use crate::peers::links::{DialConfig, Links};
use crate::peers::snapshots::Donor;
use crate::query::{IndexCache, Indexes};
use crate::reads::Reads;
use crate::reads::log_search::LogSearches;
use crate::redis::pubsub::Broker;
use crate::redis::script_runs::ScriptRuns;
use crate::rules::merge::Merging;
use crate::security::audit::AuditTrail;
use crate::service::Service;
use crate::service::load::Meters;
use crate::service::read_barrier::ReadBarrier;
use crate::service::redis::Redis;
use crate::service::scope::Scope;
use crate::service::sites::Sites;
use crate::service::streams::Streams;
use crate::service::upgrade::Upgrade;
use crate::telemetry::events::EventLog;
use crate::telemetry::latency::Latencies;
use crate::view::View;

/// The longest time between two reports that a feed's group is still arriving.
const FEED_PROGRESS_INTERVAL_MAX: Duration = Duration::from_millis(100);

impl Instance {
    /// Starts the root, or after it a placement. `channel` leads to the new driver. Threads and tasks log in the current span.
    pub(crate) fn start(
        process: &Process,
        placement: Option<PlacementName>,
        settings: &NodeSettings,
        data: Data,
        seeds: Vec<Seed>,
        (driver, inbox): (ToDriverSender, mpsc::Receiver<ToDriver>),
    ) -> Result<Self, StartError> {
        let config = &settings.config;
        let server_id = process.server_id;
        let published = data.published();
        let Data { cluster_id, mut replica, log, records, markers, salvage, rebuilt, mut availability_files } = data;
        let scripts = Arc::<ScriptCache>::default();

        let availability = availability_files.update(&replica);
        let view = Arc::new(View::new(records, published, availability, process.scan_permits.clone()));
        let index_cache = IndexCache::new(config, &process.rules, &view, replica.frontier().heads.clone());
        let broker = Arc::new(Broker::new(server_id, view.clone()));
        broker.subscriptions.set_event_flags(settings.redis.key_events());
        replica.set_audience(broker.subscriptions.clone());
        let merging = Arc::new(Merging::new(process.rules.clone(), driver.clone()));
        replica.set_merger(merging.clone());
        let (targets_sender, targets) = watch::channel(Targets::default());
        let router = Arc::new(CallRouter::new(view.stalls.clone()));
        let script_runs = Arc::new(ScriptRuns::new(server_id, router.clone(), driver.clone()));
        let interpreter = Interpreter::new(settings.script_time_max(), scripts.clone());
        replica.set_interpreter(Box::new(script_runs.supervise(interpreter)));
        let stall_timeout = Duration::from_millis(settings.cluster.stall_timeout_ms.get().into());
        let watchdog =
            watch_driver(view.stalls.clone(), router.clone(), script_runs.clone(), driver.clone(), stall_timeout);
        let link_table = LinkTable::new(targets_sender, broker.clone(), router.clone());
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
        let repairs = Repairs { salvage, rebuilt, restart: process.restart.clone() };
        let mut runs = Driver::new(committer, inbox, link_table, cluster_id, settings, repairs, availability_files);
        if placement.is_some() {
            runs.share_memory_alarm(process.settings.config.data_dir.clone());
        }
        let (driver_thread, running) = spawn_driver(runs)?;

        let seeds = Seeds::new(seeds);
        let dial = dial_config(config, seeds.clone());
        let reads = Arc::new(Reads::new(view.clone(), log.clone(), merging, cluster_id));
        let donor = Arc::new(Donor::new(view.clone(), log, driver.clone(), cluster_id, server_id, dial.compression));
        let endpoint = process.endpoint.for_placement(placement.clone());
        let links =
            Arc::new(Links::new(endpoint, server_id, router.clone(), targets, dial, donor.clone(), broker.clone()));
        let root = placement.as_ref().map(|_| process.placements.root());
        let clients =
            Arc::new(Clients::new(root.map_or_else(|| config.roles.clone(), |root| root.clients.placement_roles())));
        let (incoming, connections) = unbounded_channel();
        let indexes = Arc::new(Indexes::new(reads.clone(), driver.clone(), process.index_memory.clone(), index_cache));
        let streams = Arc::new(Streams::new(&config.limits));
        let service = Arc::new_cyclic(|service: &Weak<Service>| Service {
            read_barrier: ReadBarrier::new(view.clone(), driver.clone(), streams.clone()),
            host: Host {
                addresses: process.addresses.clone(),
                data_dir: config.data_dir.clone(),
                backend: config.storage.state_backend,
                dropped_log_lines: process.dropped_log_lines.clone(),
            },
            scope: Arc::new(Scope {
                placement,
                service: service.clone(),
                clients,
                catalog: view.catalog(),
                root_catalog: root.map_or_else(|| view.catalog(), |root| root.catalog.clone()),
                availability: view.availability.clone(),
                incoming,
            }),
            placements: process.placements.clone(),
            view,
            driver,
            cluster_id,
            server_id,
            donor,
            streams,
            access: AccessControl {
                passwords: process.passwords.clone(),
                certificates: process.certificates.clone(),
                audit: Arc::new(AuditTrail::new(&config.data_dir)),
            },
            sites: Sites::new(router.clone()),
            upgrade: Upgrade::new(&config.data_dir, settings.cluster.finish_upgrades),
            redis: Redis { scripts, script_runs: script_runs.clone(), broker: broker.clone(), router },
            meters: Meters::new(latencies, process.gateways.clone()),
            live: LiveViews::new(reads.clone(), indexes.clone(), server_id),
            conflicts: Conflicts::new(reads.clone()),
            log_searches: LogSearches::new(server_id),
            reads,
            indexes,
        });
        let collector =
            config.metrics.listen.map(|_| Arc::new(Collector::new(service.clone(), process.cluster.clone(), alarms)));
        let open = watch::Sender::new(());
        let mut tasks = vec![
            tokio::spawn(links.clone().dial().in_current_span()),
            tokio::spawn(accept(connections, links, service.clone(), open.subscribe()).in_current_span()),
            tokio::spawn(broker.deliver_held()),
            tokio::spawn(service.clone().answer_inquiries()),
            tokio::spawn(script_runs.serve()),
            tokio::spawn(watchdog.in_current_span()),
            tokio::spawn(service.access.audit.clone().maintain()),
            tokio::spawn(service.indexes.clone().maintain().in_current_span()),
            tokio::spawn(service.conflicts.maintain()),
        ];
        if process.settings.http.listen.is_some() {
            tasks.push(tokio::spawn(service.clone().sample_load()));
        }
        Ok(Self {
            service,
            seeds,
            collector,
            running,
            settings: settings.clone(),
            driver_thread: Some(driver_thread),
            tasks,
            _open: open,
        })
    }
}

/// Runs the driver on its own thread. The channel closes when that thread ends.
fn spawn_driver(driver: Driver) -> Result<(JoinHandle<Option<LastCheckpoint>>, watch::Receiver<()>), StartError> {
    let (running_sender, running) = watch::channel(());
    let span = Span::current();
    let thread = std::thread::Builder::new().name("driver".to_owned()).spawn(move || {
        // Also dropped by a panic.
        let _running = running_sender;
        span.in_scope(|| driver.run())
    });
    Ok((thread.map_err(StartError::Thread)?, running))
}

fn dial_config(config: &NodeConfig, seeds: Seeds) -> DialConfig {
    DialConfig {
        seeds,
        last_addresses: LastAddresses::open(&config.data_dir, &config.advertised()),
        backoff_min: Duration::from_millis(config.gossip.dial_backoff_ms_min),
        backoff_max: Duration::from_millis(config.gossip.dial_backoff_ms_max),
        feed_group_bytes: config.replica_limits().feed_group_bytes,
        feed_coalesce: Duration::from_millis(config.gossip.feed_coalesce_ms),
        feed_progress_interval: FEED_PROGRESS_INTERVAL_MAX.min(Duration::from_millis(config.gossip.feed_stall_ms / 4)),
        compression: config.gossip.compression,
    }
}

/// Serves each connection until it ends, or `open` is closed.
async fn accept(
    mut connections: UnboundedReceiver<Connection>,
    links: Arc<Links>,
    service: Arc<Service>,
    open: watch::Receiver<()>,
) {
    while let Some(connection) = connections.recv().await {
        let serving = serve(connection.clone(), links.clone(), service.clone());
        let mut open = open.clone();
        let task = async move {
            let mut serving = pin!(serving);
            tokio::select! {
                () = &mut serving => return,
                _ = open.changed() => connection.close(CloseCode::NONE, "the node is stopping"),
            }
            serving.await;
        };
        tokio::spawn(task.in_current_span());
    }
}

async fn serve(connection: Connection, links: Arc<Links>, service: Arc<Service>) {
    match (connection.alpn(), connection.identity().server_id()) {
        (Alpn::Peer, Some(server_id)) => _ = links.run(connection, server_id, false).await,
        (Alpn::Client, _) => service.serve(connection).await,
        (Alpn::Peer, None) => connection.close(CloseCode::NONE, "not a node certificate"),
    }
}
