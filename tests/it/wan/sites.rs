//! A cluster whose last node is at the far end of a link.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use serde_json::json;

use crate::support::writers::Rng;
use crate::support::{Cluster, Finished, as_soon_as, eventually};
use crate::wan::links::Link;
use crate::wan::relay::{Relay, Site};

/// The deadline of every wait. Only a transfer that never ends should reach it.
pub(crate) const ARRIVES_WITHIN: Duration = Duration::from_secs(600);
/// Lets a few MiB of writes remove the start of the log, so that a new node needs a snapshot.
pub(crate) const SMALL_SEGMENTS: &str = "[storage]\nlog_hours_min = 0\nsegment_mib = 1\ncheckpoint_log_mib = 1\n";

/// Nodes at two sites. Commands of `cluster` reach each node directly; those of [`Sites::remote`] cross the link.
pub(crate) struct Sites {
    pub(crate) cluster: Cluster,
    pub(crate) relay: Relay,
    /// The server id of the node at the far site.
    pub(crate) far: u32,
    /// The public address of node 1.
    pub(crate) near_address: String,
}

/// The cost of a transfer to the far site.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Transfer {
    pub(crate) took: Duration,
    /// Bytes sent towards the far site, per byte of data.
    pub(crate) overhead: f64,
    pub(crate) bytes_per_second: f64,
}

impl Sites {
    /// Starts the near nodes, with the `mv` keyspace `k`. `POLYARCH_WAN_CONGESTION` chooses their congestion controller.
    pub(crate) fn start(link: Link, nodes: u32, settings: &str) -> Self {
        let (mut cluster, relay) = (Cluster::prepare(nodes), Relay::start(link));
        let listen = |id| cluster.address(id).parse::<SocketAddr>().expect("it is an address");
        let expose = |id| (listen(id), relay.expose(listen(id), if id == nodes { Site::Far } else { Site::Near }));
        let addresses: Vec<_> = (1..=nodes).map(expose).collect();
        for (id, (listen, public)) in (1..).zip(&addresses) {
            let peers = if id == 1 { vec![] } else { vec![addresses[0].1] };
            let node = cluster.node(id);
            node.place(*listen, *public, &peers);
            node.configure(settings);
            if let Ok(name) = std::env::var("POLYARCH_WAN_CONGESTION") {
                node.configure(&format!("[network]\ncongestion_control = {name:?}"));
            }
            if id != nodes {
                node.found();
                node.serve();
            }
        }
        let sites = Self { cluster, relay, far: nodes, near_address: addresses[0].1.to_string() };
        sites.at(1, &["keyspace", "create", "k", "--kind", "mv"], b"");
        sites
    }

    /// Joins the far node to the cluster across the link, and starts it.
    pub(crate) fn start_far(&mut self) {
        self.cluster.node(self.far).found();
        self.cluster.node(self.far).serve();
    }

    /// Runs a command at a node's own site, and asserts that it succeeds.
    pub(crate) fn at(&self, server_id: u32, arguments: &[&str], input: &[u8]) -> Finished {
        let node = self.cluster.address(server_id);
        self.cluster.polyarch_with_input([arguments, &["--node", &node]].concat(), input).ok()
    }

    /// Runs a command against node 1 from the far site, and asserts that it succeeds.
    pub(crate) fn remote(&self, arguments: &[&str], input: &[u8]) -> Finished {
        self.try_remote(arguments, input).ok()
    }

    pub(crate) fn try_remote(&self, arguments: &[&str], input: &[u8]) -> Finished {
        self.cluster.polyarch_with_input([arguments, &["--node", &self.near_address]].concat(), input)
    }

    /// Waits for equal applied-sets on all nodes, and asserts equal digests.
    pub(crate) fn converge(&self) {
        // Each look starts a process, which is too expensive to repeat for minutes without a pause.
        let applied = |id| self.cluster.status(id).map(|status| status["applied"].clone());
        as_soon_as("the far node to catch up", ARRIVES_WITHIN, || {
            let is_equal = applied(1) == applied(self.far);
            if !is_equal {
                std::thread::sleep(Duration::from_millis(200));
            }
            is_equal.then_some(())
        });
        self.cluster.wait_until_equal(&self.cluster.server_ids(), ARRIVES_WITHIN);
    }

    /// Measures from the start of `cause` until the nodes have converged.
    pub(crate) fn transfer(&mut self, data_bytes: usize, cause: impl FnOnce(&mut Self)) -> Transfer {
        let (since, before) = (Instant::now(), self.relay.bytes_to(Site::Far));
        cause(self);
        self.converge();
        let (took, sent) = (since.elapsed(), self.relay.bytes_to(Site::Far) - before);
        let (overhead, bytes_per_second) = (sent as f64 / data_bytes as f64, data_bytes as f64 / took.as_secs_f64());
        Transfer { took, overhead, bytes_per_second }
    }

    /// Writes and deletes values until node 1 has removed its first log segment. Needs [`SMALL_SEGMENTS`].
    pub(crate) fn remove_start_of_log(&mut self) {
        let log = self.cluster.node(1).data_dir().join("log");
        let segments = std::fs::read_dir(log).expect("the log exists").flatten().map(|entry| entry.path());
        let is_segment = |path: &std::path::PathBuf| {
            path.file_stem().and_then(|stem| stem.to_str()).is_some_and(|stem| stem.parse::<u64>().is_ok())
        };
        let first = segments.filter(is_segment).min().expect("the log has a segment");
        eventually("the first log segment to be removed", ARRIVES_WITHIN, || {
            self.at(1, &["put", "k", "filler", "-"], &[b'x'; 500_000]);
            (!first.exists()).then_some(())
        });
        self.at(1, &["delete", "k", "filler"], b"");
    }

    /// How many of the node's events contain this text.
    pub(crate) fn events(&self, server_id: u32, text: &str) -> usize {
        let events = self.at(server_id, &["events", "--limit", "1000"], b"").text();
        events.lines().filter(|event| event.contains(text)).count()
    }

    pub(crate) fn assert_no_alarm_was_raised(&self) {
        for server_id in self.cluster.server_ids() {
            let alarms = self.at(server_id, &["events", "--alarms", "--json"], b"").text();
            assert_eq!(alarms, "", "alarms of node {server_id}");
        }
    }
}

/// Printable text that LZ4 cannot shorten.
pub(crate) fn noise(rng: &mut Rng, bytes: usize) -> String {
    (0..bytes).map(|_| char::from(b'#' + rng.below(56) as u8)).collect()
}

/// Input for `import --replace`: records with values of 1,000 bytes.
pub(crate) fn records(rng: &mut Rng, prefix: &str, count: usize) -> Vec<u8> {
    let line = |at| format!("{}\n", json!({"key": format!("{prefix}{at:06}"), "value": noise(rng, 1_000)}));
    (0..count).map(line).collect::<String>().into_bytes()
}
