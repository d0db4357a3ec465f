//! A cluster with a relay between its nodes. In an isolated process, each node also has its own network and disk.

use std::collections::BTreeMap;
use std::fs;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use polyarch_client::{Client, KeyspaceKind, NodeAddress, Profile};

use crate::fault_injection::namespaces;
use crate::fault_injection::relay::{Counts, NodeAddresses, Relay};
use crate::support::Cluster;
use crate::support::clock::Clock;
use crate::support::disk::Disk;

/// A disk's size.
const DISK_MIB: u64 = 192;
/// How long a new cluster may take to form.
const FORMED_WITHIN: Duration = Duration::from_secs(60);
/// How long a node may take to respond to a request.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);

/// The keyspaces of the workload.
pub(crate) const KEYSPACES: [(&str, KeyspaceKind); 5] = [
    ("adds", KeyspaceKind::Mv),
    ("churn", KeyspaceKind::Mv),
    ("pairs", KeyspaceKind::Mv),
    ("chains", KeyspaceKind::Lww),
    ("sums", KeyspaceKind::Lww),
];

/// The state of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum NodeState {
    Serving,
    /// Killed.
    Down,
    /// Paused with SIGSTOP.
    Paused,
    /// Started under strace with a pending error or kill. The number identifies the trace file.
    Traced(u64),
    /// Has a full disk.
    Full,
}

/// A cluster into which faults are injected.
pub(crate) struct Testbed {
    // Dropped before the cluster's directory, in which they are mounted.
    disks: BTreeMap<u32, Disk>,
    clocks: BTreeMap<u32, Clock>,
    pub(crate) relay: Relay,
    pub(crate) cluster: Cluster,
    states: BTreeMap<u32, NodeState>,
    images: BTreeMap<u32, PathBuf>,
    places: Vec<NodeAddresses>,
    /// A client that can use any node.
    pub(crate) client: Client,
}

impl Testbed {
    /// Starts a mesh and creates all keyspaces.
    pub(crate) async fn start(nodes: u32, settings: &str, has_clocks: bool, seed: u64, counts: &Arc<Counts>) -> Self {
        let mut cluster = Cluster::prepare(nodes);
        let places: Vec<NodeAddresses> = (1..=nodes).map(|id| place(&cluster, id)).collect();
        let relay = Relay::start(&places, seed, counts);
        let (mut disks, mut clocks) = (BTreeMap::new(), BTreeMap::new());
        for at in &places {
            let node = cluster.node(at.server_id);
            // Every cluster has both backends, unless the environment selects one.
            let mixed = ["sled", "fjall"][((seed ^ u64::from(at.server_id)) % 2) as usize];
            let backend = std::env::var("POLYARCH_STATE_BACKEND").unwrap_or_else(|_| mixed.to_owned());
            node.configure(&format!("{settings}state_backend = \"{backend}\"\n"));
            if namespaces::is_isolated() {
                node.run_under(namespaces::within(at.server_id));
                disks.insert(at.server_id, disk_under(&mut cluster, at.server_id));
            }
            if let Some(library) = namespaces::faketime().filter(|_| has_clocks) {
                clocks.insert(at.server_id, Clock::of(&mut cluster, at.server_id, &library));
            }
        }
        for id in 1..=nodes {
            found(&mut cluster, &places, id);
            cluster.node(id).serve();
        }
        cluster.wait_until_linked(FORMED_WITHIN);
        let profile = Profile::load(cluster.profile()).expect("`certs dev` wrote it");
        let client = Client::connect(profile).expect("a client needs no node yet");
        let states = (1..=nodes).map(|id| (id, NodeState::Serving)).collect();
        let testbed = Self { disks, clocks, relay, cluster, states, images: BTreeMap::new(), places, client };
        for (name, kind) in KEYSPACES {
            testbed.client_of(1).create_keyspace(name, kind).await.expect("node 1 takes writes");
        }
        testbed.cluster.wait_until_equal(&testbed.ids(), FORMED_WITHIN);
        testbed
    }

    pub(crate) fn ids(&self) -> Vec<u32> {
        self.cluster.server_ids()
    }

    /// A client of one node, with its own connection and a short timeout.
    pub(crate) fn client_of(&self, id: u32) -> Client {
        self.client.with_timeout(RESPONSE_TIMEOUT).only(&self.address(id))
    }

    pub(crate) fn addresses(&self) -> Vec<NodeAddress> {
        self.ids().into_iter().map(|id| self.address(id)).collect()
    }

    fn address(&self, id: u32) -> NodeAddress {
        self.cluster.address(id).parse().expect("it is an address")
    }

    pub(crate) fn state_of(&self, id: u32) -> NodeState {
        self.states[&id]
    }

    /// The nodes without a fault.
    pub(crate) fn serving(&self) -> Vec<u32> {
        self.ids().into_iter().filter(|id| self.state_of(*id) == NodeState::Serving).collect()
    }

    /// The nodes without a fault whose process has exited.
    pub(crate) fn exited_unexpectedly(&mut self) -> Vec<u32> {
        self.serving().into_iter().filter(|id| !self.cluster.node(*id).is_running()).collect()
    }

    pub(crate) fn kill(&mut self, id: u32) {
        self.cluster.node(id).kill();
        self.states.insert(id, NodeState::Down);
    }

    pub(crate) fn serve(&mut self, id: u32) {
        self.cluster.node(id).serve();
        self.states.insert(id, NodeState::Serving);
    }

    pub(crate) fn freeze(&mut self, id: u32) {
        self.cluster.node(id).signal("STOP");
        self.states.insert(id, NodeState::Paused);
    }

    /// Ends a node's fault.
    pub(crate) fn end_fault(&mut self, id: u32) {
        match self.state_of(id) {
            NodeState::Serving => {}
            NodeState::Down => self.serve(id),
            NodeState::Paused => {
                self.cluster.node(id).signal("CONT");
                self.states.insert(id, NodeState::Serving);
            }
            NodeState::Traced(_) => {
                self.kill(id);
                self.cluster.node(id).run_under(namespaces::within(id));
                self.serve(id);
            }
            NodeState::Full => self.free_space(id),
        }
    }

    /// Cuts the power of running nodes simultaneously, and restarts them.
    pub(crate) fn cut_power(&mut self, ids: &[u32]) {
        ids.iter().for_each(|id| self.disks[id].cut_power());
        ids.iter().for_each(|id| self.kill(*id));
        ids.iter().for_each(|id| self.disks[id].power_on());
        ids.iter().for_each(|id| self.serve(*id));
    }

    /// Restarts a node with a fault injected at the n-th system call of a kind, in any of its threads.
    pub(crate) fn trace(&mut self, id: u32, calls: &str, injected: &str, number: u64) {
        self.kill(id);
        let file = self.trace_file(number).to_string_lossy().into_owned();
        let mut wrapper = namespaces::within(id);
        let tracer = ["strace", "-D", "-f", "--seccomp-bpf", "-qq", "-s", "0", "-o", file.as_str()];
        wrapper.extend(tracer.map(str::to_owned));
        wrapper.extend([
            "-e".to_owned(),
            format!("trace={calls}"),
            "-e".to_owned(),
            format!("inject={calls}:{injected}"),
        ]);
        let node = self.cluster.node(id);
        node.run_under(wrapper);
        // The fault may occur before the node listens.
        let _ = node.try_serve();
        self.states.insert(id, NodeState::Traced(number));
    }

    /// Whether the injected fault has occurred.
    pub(crate) fn has_fault_occurred(&self, id: u32) -> bool {
        let NodeState::Traced(number) = self.state_of(id) else { return false };
        let said = fs::read_to_string(self.trace_file(number)).unwrap_or_default();
        said.contains("INJECTED") || said.contains("killed by SIGKILL")
    }

    fn trace_file(&self, number: u64) -> PathBuf {
        self.cluster.directory().join(format!("trace-{number}"))
    }

    /// Fills a node's disk, leaving `left` bytes free.
    pub(crate) fn fill(&mut self, id: u32, left: u64) {
        self.disks[&id].fill_leaving(left);
        self.states.insert(id, NodeState::Full);
    }

    /// Kills and restarts a node whose disk is full. The node may report a lack of space and exit.
    pub(crate) fn start_on_full_disk(&mut self, id: u32) {
        let node = self.cluster.node(id);
        node.kill();
        let _ = node.try_serve();
    }

    /// Frees the disk space. If the state store ran out of space, the node logs that it needs a restart.
    fn free_space(&mut self, id: u32) {
        self.disks[&id].remove_ballast();
        let log = fs::read_to_string(self.cluster.node(id).log()).unwrap_or_default();
        if log.contains("accepts no checkpoints") || !self.cluster.node(id).is_running() {
            self.kill(id);
            self.serve(id);
        }
        self.states.insert(id, NodeState::Serving);
    }

    /// Sets a node's clock offset, which may be negative. Returns whether the node has an adjustable clock.
    pub(crate) fn set_clock(&self, id: u32, seconds: i64) -> bool {
        self.clocks.get(&id).map(|clock| clock.set_ahead(seconds)).is_some()
    }

    /// Whether there is a copy of a node's data directory.
    pub(crate) fn has_image(&self, id: u32) -> bool {
        self.images.contains_key(&id)
    }

    /// Copies the data directory of a stopped node.
    pub(crate) fn take_image(&mut self, id: u32) {
        let image = self.cluster.directory().join(format!("image-{id}"));
        let _ = fs::remove_dir_all(&image);
        copy(&self.data_dir(id), &image);
        self.images.insert(id, image);
    }

    /// Replaces the data directory of a stopped node with its image.
    pub(crate) fn restore_image(&mut self, id: u32) {
        self.empty(id);
        let (image, data) = (self.images[&id].clone(), self.data_dir(id));
        copy(&image.join("."), &data);
    }

    /// Replaces the data directory of a stopped node with that of a newly joined member.
    pub(crate) fn rejoin_with_empty_disk(&mut self, id: u32) {
        self.empty(id);
        found(&mut self.cluster, &self.places, id);
    }

    fn empty(&mut self, id: u32) {
        let data = self.data_dir(id);
        for entry in fs::read_dir(data).expect("it is a directory").flatten() {
            match entry.path().is_dir() {
                true => fs::remove_dir_all(entry.path()).expect("it can be removed"),
                false => fs::remove_file(entry.path()).expect("it can be removed"),
            }
        }
    }

    fn data_dir(&mut self, id: u32) -> PathBuf {
        fs::canonicalize(self.cluster.node(id).data_dir()).expect("the node was founded")
    }

    /// The data directories of all nodes.
    pub(crate) fn data_dirs(&mut self) -> Vec<PathBuf> {
        self.ids().into_iter().map(|id| self.data_dir(id)).collect()
    }

    /// The highest peak resident memory of any running node, in KiB.
    pub(crate) fn resident_kib(&mut self) -> u64 {
        let pids: Vec<u32> = self.ids().into_iter().filter_map(|id| self.cluster.node(id).pid()).collect();
        let resident = |pid: u32| {
            let status = fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
            let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:"))?;
            line.trim().trim_end_matches(" kB").parse().ok()
        };
        pids.into_iter().filter_map(resident).max().unwrap_or(0)
    }
}

impl Drop for Testbed {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.cluster.keep_files();
            eprintln!("what the nodes left is in {}", self.cluster.directory().display());
        }
        // Kill the nodes before their disks are unmounted.
        self.ids().into_iter().for_each(|id| self.cluster.node(id).kill());
    }
}

/// In an isolated process, the node and the relay have addresses on the bridge. Otherwise both are on loopback.
fn place(cluster: &Cluster, id: u32) -> NodeAddresses {
    if namespaces::is_isolated() {
        return NodeAddresses {
            server_id: id,
            node: namespaces::address_of(id),
            proxy: namespaces::proxy_address_of(id),
        };
    }
    let node: SocketAddr = cluster.address(id).parse().expect("it is an address");
    let proxy = SocketAddr::new(IpAddr::V4(Ipv4Addr::new(127, 0, 0, 100 + id as u8)), node.port());
    NodeAddresses { server_id: id, node, proxy }
}

/// Initializes a node's data directory. The join uses the peers' direct addresses, because the relay forwards only
/// datagrams from listen addresses. Afterwards the node connects through the relay.
fn found(cluster: &mut Cluster, places: &[NodeAddresses], id: u32) {
    let of_others = |address: fn(&NodeAddresses) -> SocketAddr| -> Vec<SocketAddr> {
        places.iter().filter(|place| place.server_id != id).map(address).collect()
    };
    let at = places.iter().find(|place| place.server_id == id).expect("it has a place");
    let node = cluster.node(id);
    node.place(at.node, at.proxy, &of_others(|place| place.node));
    node.found();
    node.place(at.node, at.proxy, &of_others(|place| place.proxy));
}

/// Puts the data directory of an uninitialized node on its own disk.
fn disk_under(cluster: &mut Cluster, id: u32) -> Disk {
    let disk = Disk::make(cluster.directory(), &format!("disk-{id}"), DISK_MIB);
    fs::create_dir(disk.path().join("data")).expect("there is room");
    let data = cluster.node(id).data_dir();
    fs::create_dir_all(data.parent().expect("it lies in the cluster's directory")).expect("there is room");
    symlink(disk.path().join("data"), data).expect("the data directory is not there yet");
    disk
}

fn copy(from: &Path, to: &Path) {
    let copied = Command::new("cp").arg("-a").args([from, to]).status().expect("every Unix has cp");
    assert!(copied.success(), "cp -a {} {}", from.display(), to.display());
}
