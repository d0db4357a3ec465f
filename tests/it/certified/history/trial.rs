//! Four nodes under load, three of them voters, with a relay between all nodes.

use std::net::{Ipv4Addr, SocketAddr};
use std::os::unix::fs::symlink;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use polyarch_client::{Client, VoterRole};
use tokio::runtime::Runtime;

use super::workload::{History, Workload};
use crate::certified::group::VOTERS;
use crate::coordination::ring::{ALL, WITHIN};
use crate::fault_injection::relay::{NodeAddresses, Relay};
use crate::support::disk::Disk;
use crate::support::writers::Rng;
use crate::support::{Cluster, eventually};

/// Checkpoints and new segments occur within a long run.
const STORAGE: &str = "[storage]\nlog_hours_min = 0\nmemtable_mib = 1\nsegment_mib = 1\ncheckpoint_log_mib = 1\n";

pub(crate) struct Trial {
    pub(crate) cluster: Cluster,
    pub(crate) relay: Relay,
    /// One for each node, or none.
    pub(super) disks: Vec<Disk>,
    pub(super) rng: Rng,
    /// The only voter that is ever restored.
    pub(super) restored: u32,
    /// The acknowledged writes of a load that the test runs itself. They count as appends.
    pub(crate) other_writes: Arc<AtomicUsize>,
    clients: [Client; 4],
    workload: Workload,
    runtime: Runtime,
}

impl Trial {
    /// The nodes serve under `wrapper`, as in `ClusterNode::run_under`.
    pub(super) fn start(topology: &str, has_disks: bool, settings: &str, wrapper: &[String]) -> Self {
        Self::start_prepared(Cluster::prepare(4), topology, has_disks, settings, wrapper)
    }

    /// Like `start`, for four nodes that have settings of their own.
    pub(crate) fn start_prepared(
        mut cluster: Cluster,
        topology: &str,
        has_disks: bool,
        settings: &str,
        wrapper: &[String],
    ) -> Self {
        let (seed, mut rng) = Rng::from_environment();
        let places = ALL.map(|id| place(&cluster, id));
        let relay = Relay::start(&places, seed, &Arc::default());
        let disks = ALL.iter().filter(|_| has_disks).map(|id| disk_under(&mut cluster, *id)).collect();
        for own in places {
            let others = places.iter().filter(|other| other.server_id != own.server_id);
            let node = cluster.node(own.server_id);
            node.configure(&format!("{STORAGE}{settings}"));
            // `join` uses a port that the relay does not know.
            node.place(own.node, own.proxy, &others.clone().map(|other| other.node).collect::<Vec<_>>());
            node.found();
            node.place(own.node, own.proxy, &others.map(|other| other.proxy).collect::<Vec<_>>());
            node.run_under(wrapper.to_vec());
            node.serve();
        }
        cluster.wait_until_linked(WITHIN);
        cluster.at(1, &format!("topology set {topology}")).ok();
        cluster.start_group();

        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
        let entered = runtime.enter();
        let clients = ALL.map(|id| cluster.client_of(id));
        drop(entered);
        let restored = VOTERS[rng.below(3) as usize];
        Self {
            cluster,
            relay,
            disks,
            rng,
            restored,
            other_writes: Arc::default(),
            clients,
            workload: Workload::default(),
            runtime,
        }
    }

    /// Starts random transactions at all nodes.
    pub(super) fn start_load(&mut self) {
        let _entered = self.runtime.enter();
        self.workload = Workload::start(&self.clients, &mut self.rng);
        self.wait_for_appends(20);
    }

    /// Appends to the first list at this node.
    pub(super) fn append(&self, server_id: u32) {
        self.runtime.block_on(self.workload.append(&self.clients[server_id as usize - 1]));
    }

    /// Reads the first list at this node.
    pub(super) fn read(&self, server_id: u32) {
        self.runtime.block_on(self.workload.read(&self.clients[server_id as usize - 1], 0));
    }

    /// Appends to the first list at two nodes. Both transactions read the list before either commits.
    pub(super) fn append_concurrently(&self) {
        let ([one, other, ..], workload) = (&self.clients, &self.workload);
        self.runtime.block_on(workload.append_around(one, async || workload.append(other).await));
    }

    /// Waits until this many more appends are acknowledged. Each has its own deadline, because their rate depends on the
    /// load of the machine.
    #[track_caller]
    pub(super) fn wait_for_appends(&self, count: usize) {
        let acknowledged = || self.workload.acknowledged_appends() + self.other_writes.load(Ordering::Relaxed);
        let before = acknowledged();
        for goal in before + 1..=before + count {
            eventually("the next commit", WITHIN, || (acknowledged() >= goal).then_some(()));
        }
    }

    /// Waits until a voter other than `except` leads a majority. All voters must be running.
    #[track_caller]
    pub(super) fn leader_except(&self, except: Option<u32>) -> u32 {
        let leads = |id: &u32| {
            let view = self.runtime.block_on(self.clients[*id as usize - 1].certification());
            view.is_ok_and(|view| view.voter.role == VoterRole::Leader && view.has_leader)
        };
        eventually("a leader", WITHIN, || VOTERS.into_iter().filter(|id| Some(*id) != except).find(leads))
    }

    /// Asks each voter directly, because `certify status` would use the addresses of the relay.
    #[track_caller]
    pub(super) fn wait_until_all_vote(&self) {
        let votes = |id: u32| {
            let view = self.runtime.block_on(self.clients[id as usize - 1].certification());
            view.is_ok_and(|view| view.has_leader)
        };
        eventually("all voters to vote", WITHIN, || VOTERS.into_iter().all(votes).then_some(()));
    }

    /// Ends the load. The final reads go to the non-voter.
    pub(super) fn finish(&mut self) -> History {
        self.runtime.block_on(std::mem::take(&mut self.workload).finish(&self.clients[3]))
    }
}

impl Drop for Trial {
    /// The disks are unmounted after their nodes have ended, and before the cluster removes its directory.
    fn drop(&mut self) {
        ALL.iter().for_each(|id| self.cluster.node(*id).kill());
        self.disks.clear();
    }
}

fn place(cluster: &Cluster, server_id: u32) -> NodeAddresses {
    let node: SocketAddr = cluster.address(server_id).parse().expect("it is an address");
    NodeAddresses { server_id, node, proxy: (Ipv4Addr::new(127, 0, 0, 100 + server_id as u8), node.port()).into() }
}

fn disk_under(cluster: &mut Cluster, server_id: u32) -> Disk {
    let disk = Disk::make(cluster.directory(), &format!("disk-{server_id}"), 512);
    let (link, target) = (cluster.node(server_id).data_dir(), disk.path().join("data"));
    std::fs::create_dir(&target).unwrap();
    std::fs::create_dir_all(link.parent().unwrap()).unwrap();
    symlink(target, link).unwrap();
    disk
}
