//! The cluster under test: nodes that the benchmark starts, or a cluster that is already running.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use polyarch_client::{
    Client, ClientSettings, KeyspaceKind, MemberStatus, NodeAddress, Profile, Refusal, StatusView, Topology,
};
use polyarch_model::text::plural;
use serde::Serialize;
use tempfile::TempDir;
use tokio::time::sleep;
use toml::{Table, Value};

use super::figures::Footprint;
use super::plan::{Step, name_of};
use super::progress::Progress;
use super::{StartedCluster, process};
use crate::failure::Failure;
use crate::local_cluster::{LocalCluster, united};
use crate::waiting::{wait_until, wait_until_equal};

/// The keyspace of most workloads.
pub(super) const KEYSPACE: &str = "bench";
/// The keyspace of the workload that keeps concurrent values.
pub(super) const MV_KEYSPACE: &str = "bench-mv";

/// The keyspace of the certified workload.
pub(super) const CERTIFIED_KEYSPACE: &str = "bench-certified";

const KEYSPACES: [(&str, KeyspaceKind); 2] = [(KEYSPACE, KeyspaceKind::Lww), (MV_KEYSPACE, KeyspaceKind::Mv)];

/// The log growth between two checkpoints of a sustained run, chosen so that the run has several.
const SUSTAINED_CHECKPOINT_LOG_MIB: u64 = 32;

/// How long nodes may take to find each other.
const READY_MAX: Duration = Duration::from_secs(60);

/// How long the nodes may take to converge after the last response.
const EQUAL_MAX: Duration = Duration::from_secs(300);

/// Nodes that together use less CPU time than this in one sampling interval have finished their background work.
const BUSY: Duration = Duration::from_millis(50);
const BUSY_SAMPLE_INTERVAL: Duration = Duration::from_millis(500);

/// Nodes that are still busy after this long are measured anyway, because other clients may be using them.
const BUSY_MAX: Duration = Duration::from_secs(120);

/// The request timeout for nodes that the benchmark started. A stall should be measured instead of ending the run.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(60);

/// The nodes under test. Those that the benchmark started stop with it.
pub(super) struct Cluster {
    nodes: Vec<MeasuredNode>,
    profile: ClientSettings,
    settings: Settings,
    started: Option<Started>,
}

/// The node processes, and their directory, which is removed after they have stopped.
struct Started {
    cluster: LocalCluster,
    directory: TempDir,
    topology: Topology,
}

/// A node, and a connection for status requests that is separate from the load.
pub(super) struct MeasuredNode {
    pub(super) address: NodeAddress,
    probe: Client,
    pid: Option<u32>,
    data_dir: Option<PathBuf>,
}

/// How the nodes were started, as far as it is known.
#[derive(Debug, Clone, Default, Serialize)]
pub(super) struct Settings {
    pub(super) started_here: bool,
    pub(super) topology: Option<String>,
    pub(super) durability: Option<String>,
    pub(super) file_system: Option<String>,
    pub(super) checkpoint_log_mib: Option<u64>,
    pub(super) memtable_mib: Option<u64>,
    /// The other settings, as in the nodes' configuration.
    pub(super) set: Table,
}

/// The counters of nodes and clients at one moment.
pub(super) struct Sample {
    pub(super) nodes: Vec<NodeSample>,
    pub(super) client_cpu: Option<Duration>,
    /// The bytes that clients sent and received, including those of status requests.
    pub(super) client_bytes: u64,
    /// Present only if all measured traffic uses the loopback device.
    pub(super) loopback_bytes: Option<u64>,
}

/// The counters of a node and its process.
pub(super) struct NodeSample {
    pub(super) status: StatusView,
    pub(super) cpu: Option<Duration>,
    pub(super) footprint: Footprint,
}

impl Settings {
    fn of(arguments: &StartedCluster, plan: &[Step], directory: &Path) -> Self {
        let sustained = plan.iter().any(Step::is_sustained);
        Self {
            started_here: true,
            topology: Some(arguments.topology.to_string()),
            durability: Some(name_of(&arguments.durability)),
            file_system: process::file_system(directory),
            checkpoint_log_mib: arguments.checkpoint_log_mib.or(sustained.then_some(SUSTAINED_CHECKPOINT_LOG_MIB)),
            memtable_mib: arguments.memtable_mib,
            set: united(arguments.set.iter().cloned()),
        }
    }

    /// The additional settings of a node's configuration.
    fn to_toml(&self) -> Table {
        let mib = |mib: Option<u64>| mib.map(|mib| Value::Integer(mib as i64));
        let storage = [
            ("durability", self.durability.clone().map(Value::String)),
            ("checkpoint_log_mib", mib(self.checkpoint_log_mib)),
            ("memtable_mib", mib(self.memtable_mib)),
        ];
        let storage: Table = storage.into_iter().filter_map(|(key, value)| Some((key.to_owned(), value?))).collect();
        united([Table::from_iter([("storage".to_owned(), storage.into())]), self.set.clone()])
    }
}

impl Cluster {
    /// Starts nodes on this machine with this binary's own commands, and prepares those that are to join later.
    pub(super) async fn start(arguments: &StartedCluster, plan: &[Step]) -> Result<Self, Failure> {
        let _progress = Progress::waiting("starting");
        let mut directory = tempfile::Builder::new();
        let directory = directory.prefix("polyarch-bench-");
        let directory = match &arguments.dir {
            Some(parent) => directory.tempdir_in(parent).map_err(|error| Failure::file(parent, &error))?,
            None => directory.tempdir().map_err(|error| Failure::system("create a temporary directory", &error))?,
        };
        let settings = Settings::of(arguments, plan, directory.path());
        let newcomers = plan.iter().filter(|step| matches!(step, Step::Bootstrap(_))).count() as u32;
        let local = LocalCluster::prepare(directory.path(), arguments.nodes + newcomers, &settings.to_toml())?;
        let profile = Profile::load(local.profile_path())?.with_timeout(RESPONSE_TIMEOUT).into();
        let started = Some(Started { cluster: local, directory, topology: arguments.topology.clone() });
        let mut cluster = Self { nodes: Vec::new(), profile, settings, started };
        for _ in 0..arguments.nodes {
            cluster.grow().await?;
        }
        Ok(cluster)
    }

    /// Measures nodes that are already running.
    pub(super) fn running(profile: ClientSettings, pids: &[u32]) -> Result<Self, Failure> {
        let addresses = &profile.profile.nodes;
        if !pids.is_empty() && pids.len() != addresses.len() {
            return Err(Failure::usage(format_args!(
                "--pids lists {} for {}; give one per node",
                plural(pids.len(), "process id"),
                plural(addresses.len(), "node")
            )));
        }
        let nodes = addresses.iter().enumerate().map(|(index, address)| {
            let probe = connect(&profile, address)?;
            Ok(MeasuredNode { address: address.clone(), probe, pid: pids.get(index).copied(), data_dir: None })
        });
        let nodes: Vec<_> = nodes.collect::<Result<_, Failure>>()?;
        Ok(Self { nodes, profile, settings: Settings::default(), started: None })
    }

    /// Starts one more node: the first initializes the cluster, and the others join it.
    pub(super) async fn grow(&mut self) -> Result<(), Failure> {
        self.local().grow().await?;
        self.measure_last()
    }

    /// Stops the last node gracefully. It is excluded from measurements until it restarts.
    pub(super) async fn stop_last(&mut self) {
        self.forget_last().await;
        self.local().stop_last().await;
    }

    /// Kills the last node. It is excluded from measurements until it restarts.
    pub(super) async fn kill_last(&mut self) {
        self.forget_last().await;
        self.local().kill_last().await;
    }

    async fn forget_last(&mut self) {
        if let Some(node) = self.nodes.pop() {
            node.probe.close().await;
        }
    }

    /// Restarts the last node.
    pub(super) async fn restart_last(&mut self) -> Result<(), Failure> {
        self.local().serve_last().await?;
        self.measure_last()
    }

    fn local(&mut self) -> &mut LocalCluster {
        let started = self.started.as_mut().expect("only nodes that were started here come and go");
        &mut started.cluster
    }

    /// Adds the node that was started last to the measured nodes.
    fn measure_last(&mut self) -> Result<(), Failure> {
        let Some(Started { cluster, directory, .. }) = &self.started else { return Ok(()) };
        if let Some(node) = cluster.nodes().last() {
            self.nodes.push(MeasuredNode {
                address: node.address.clone(),
                probe: connect(&self.profile, &node.address)?,
                pid: node.pid(),
                data_dir: Some(directory.path().join(format!("data/node-{}", node.server_id))),
            });
        }
        Ok(())
    }

    pub(super) fn nodes(&self) -> &[MeasuredNode] {
        &self.nodes
    }

    pub(super) fn settings(&self) -> &Settings {
        &self.settings
    }

    /// Whether the data is on an in-memory file system, where syncs write nothing to disk.
    pub(super) fn is_in_memory(&self) -> bool {
        matches!(self.settings.file_system.as_deref(), Some("tmpfs" | "ramfs"))
    }

    /// A client of one node, with a connection and a socket of its own.
    pub(super) fn connect(&self, address: &NodeAddress) -> Result<Client, Failure> {
        connect(&self.profile, address)
    }

    /// Closes the status connections. The next request opens new ones.
    pub(super) async fn close_probes(&mut self) -> Result<(), Failure> {
        for node in &mut self.nodes {
            node.probe.close().await;
            node.probe = connect(&self.profile, &node.address)?;
        }
        Ok(())
    }

    pub(super) async fn statuses(&self) -> Result<Vec<StatusView>, Failure> {
        let mut statuses = Vec::with_capacity(self.nodes.len());
        for node in &self.nodes {
            statuses.push(node.probe.status().await?);
        }
        Ok(statuses)
    }

    /// `clients` are those of the load.
    pub(super) async fn sample(&self, clients: &[Client]) -> Result<Sample, Failure> {
        let (statuses, cpu) = (self.statuses().await?, self.cpu());
        let nodes = self.nodes.iter().zip(statuses).zip(cpu).map(|((node, status), cpu)| NodeSample {
            footprint: node.footprint(status.server_id),
            status,
            cpu,
        });
        let clients = self.nodes.iter().map(|node| &node.probe).chain(clients);
        let client_bytes =
            clients.filter_map(Client::connection_stats).map(|stats| stats.bytes_sent + stats.bytes_received);
        Ok(Sample {
            nodes: nodes.collect(),
            client_cpu: process::cpu(std::process::id()),
            client_bytes: client_bytes.sum(),
            loopback_bytes: self.loopback_bytes(),
        })
    }

    /// CPU time of each node so far.
    pub(super) fn cpu(&self) -> Vec<Option<Duration>> {
        self.nodes.iter().map(|node| node.pid.and_then(process::cpu)).collect()
    }

    /// The bytes that the loopback device has carried, if the nodes use it.
    pub(super) fn loopback_bytes(&self) -> Option<u64> {
        self.started.as_ref().and_then(|_| process::loopback_bytes())
    }

    /// Waits until all nodes have applied the same write sets, and checks that their digests are equal. There must be
    /// no concurrent writes.
    pub(super) async fn wait_until_equal(&self) -> Result<(), Failure> {
        let statuses = wait_until_equal(EQUAL_MAX, async || self.statuses().await).await?;
        match statuses.windows(2).all(|pair| pair[0].digest == pair[1].digest) {
            true => Ok(()),
            false => Err(Failure::refused(
                "the nodes have applied the same write sets but store different records; this is a bug, please \
                 report it",
            )),
        }
    }

    /// Waits until all nodes have converged and finished their background work.
    pub(super) async fn settle(&self) -> Result<(), Failure> {
        let _progress = Progress::waiting("settling");
        self.wait_until_equal().await?;
        let used = || self.cpu().into_iter().flatten().sum::<Duration>();
        let (begun, mut before) = (Instant::now(), used());
        while begun.elapsed() < BUSY_MAX {
            sleep(BUSY_SAMPLE_INTERVAL).await;
            let after = used();
            if after.saturating_sub(before) < BUSY {
                break;
            }
            before = after;
        }
        Ok(())
    }

    /// Stops the nodes that the benchmark started.
    pub(super) async fn stop(self) {
        for node in &self.nodes {
            node.probe.close().await;
        }
        if let Some(Started { cluster, directory, .. }) = self.started {
            cluster.stop().await;
            drop(directory);
        }
    }

    /// Ensures that every node accepts writes, and that nodes which the benchmark started have their planned links.
    pub(super) async fn prepare(&self) -> Result<(), Failure> {
        for (name, kind) in KEYSPACES {
            match self.nodes[0].probe.create_keyspace(name, kind).await {
                Ok(_) => {}
                // An existing keyspace is used as it is.
                Err(error) if matches!(error.refusal(), Some(Refusal::KeyspaceExists(_))) => {}
                Err(error) => return Err(error.into()),
            }
        }
        if let Some(started) = &self.started {
            self.nodes[0].probe.set_topology(&started.topology).await?;
        }
        self.wait_until_ready().await
    }

    /// Creates the certified keyspace. Only a cluster that was started here gets voters.
    pub(super) async fn prepare_certified(&self) -> Result<(), Failure> {
        let first = &self.nodes[0].probe;
        if self.started.is_some() {
            let are_active =
                async || Ok(self.statuses().await?.iter().all(|status| status.status == Some(MemberStatus::Active)));
            wait_until(READY_MAX, are_active).await?;
            self.wait_until_equal().await?;
            first.set_voters(if self.nodes.len() < 3 { &[1] } else { &[1, 2, 3] }).await?;
        }
        match first.create_certified_keyspace(CERTIFIED_KEYSPACE, KeyspaceKind::Lww).await {
            Err(error) if !matches!(error.refusal(), Some(Refusal::KeyspaceExists(_))) => Err(error.into()),
            _ => Ok(()),
        }
    }

    async fn wait_until_ready(&self) -> Result<(), Failure> {
        let are_ready = async || {
            for node in &self.nodes {
                let status = node.probe.status().await?;
                let is_linked = self.started.as_ref().is_none_or(|started| started.is_linked(&status));
                let known = node.probe.keyspaces().await?;
                let knows_all = KEYSPACES.iter().all(|(name, _)| known.iter().any(|keyspace| keyspace.name == *name));
                if !(is_linked && knows_all && status.writes_refused.is_none()) {
                    return Ok(false);
                }
            }
            Ok(true)
        };
        match wait_until(READY_MAX, are_ready).await? {
            true => Ok(()),
            false => {
                let seconds = READY_MAX.as_secs();
                Err(Failure::unreachable(format_args!(
                    "the nodes did not all connect to each other within {seconds} s"
                )))
            }
        }
    }
}

impl Started {
    /// Whether a node reaches all others and has exactly the links of the topology. Any extra links would be used.
    fn is_linked(&self, status: &StatusView) -> bool {
        let knows_all = status.peers.len() + 1 == self.cluster.nodes().len() && status.topology == self.topology;
        knows_all && status.peers.iter().all(|peer| peer.reachable && peer.linked == peer.planned)
    }
}

impl MeasuredNode {
    fn footprint(&self, server_id: u32) -> Footprint {
        let data_dir = self.data_dir.as_deref();
        Footprint {
            server_id,
            rss_bytes: self.pid.and_then(process::rss_bytes),
            disk_bytes: data_dir.and_then(process::disk_bytes),
            state_bytes: data_dir.and_then(|directory| process::disk_bytes(&directory.join("state"))),
        }
    }
}

fn connect(settings: &ClientSettings, address: &NodeAddress) -> Result<Client, Failure> {
    // The client has only one node, so that it never fails over.
    let mut settings = settings.clone();
    settings.profile.nodes = vec![address.clone()];
    Ok(settings.connect()?)
}
