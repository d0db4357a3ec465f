//! Power cuts under load. Needs root, loop devices and e2fsprogs:
//!
//! ```sh
//! cargo test-optimized --features power-cut --test power_cut -- --nocapture --test-threads 1
//! ```
//!
//! Each node's data is on its own ext4 image. A cut is `FS_IOC_SHUTDOWN` without a flush of the journal, which discards
//! unsynced data as a power failure does. Then the node is killed, the file system is checked and remounted, and the
//! node restarts. `POLYARCH_POWER_CUTS` sets the number of cuts (default 50).

mod support;

use std::fs;
use std::time::Duration;

use polyarch_client::KeyspaceKind;
use support::Cluster;
use support::disk::Disk;
use support::history::WriteHistory;
use support::writers::{Rng, Writers, size};

const SETTINGS: &str = "[storage]\nlog_hours_min = 0\nmemtable_mib = 1\nsegment_mib = 4\ncheckpoint_log_mib = 2\n";

/// A cluster with each node's data on its own disk. The nodes are dropped before the disks.
struct CutCluster {
    cluster: Cluster,
    disks: Vec<Disk>,
}

impl CutCluster {
    fn start(nodes: u32, bug: &str) -> Self {
        let mut cluster = Cluster::prepare(nodes);
        let disks = (1..=nodes).map(|id| Disk::make(cluster.directory(), &format!("disk-{id}"), 512)).collect();
        for id in 1..=nodes {
            let node = cluster.node(id);
            let config = fs::read_to_string(node.config()).expect("`certs dev` wrote it");
            let moved = config.replace(&format!("\"data/node-{id}\""), &format!("\"disk-{id}/node-{id}\""));
            assert_ne!(config, moved);
            fs::write(node.config(), moved).expect("the configuration can be written");
            node.configure(SETTINGS);
            node.set_environment("POLYARCH_SEEDED_BUG", bug);
            node.found();
            node.serve();
        }
        cluster.wait_until_linked(Duration::from_secs(30));
        Self { cluster, disks }
    }

    fn cut(&mut self, victims: &[u32]) {
        victims.iter().for_each(|id| self.disks[*id as usize - 1].cut_power());
        victims.iter().for_each(|id| self.cluster.node(*id).kill());
        victims.iter().for_each(|id| self.disks[*id as usize - 1].power_on());
        victims.iter().for_each(|id| self.cluster.node(*id).serve());
    }

    /// Runs load through `cuts` power cuts, each of one node or of all, and returns the clients' history.
    async fn run_with_cuts(&mut self, cuts: u64, rng: &mut Rng, seed: u64) -> WriteHistory {
        let ids = self.cluster.server_ids();
        let clients: Vec<_> = ids.iter().map(|id| self.cluster.client_of(*id)).collect();
        let writers = Writers::start(&clients, 4, "k", seed);
        for _ in 0..cuts {
            // This is the duration of the load between two cuts, not a wait for an event.
            tokio::time::sleep(Duration::from_millis(100 + rng.below(600))).await;
            let victims = match rng.below(3) {
                0 => ids.clone(),
                _ => vec![ids[rng.below(ids.len() as u64) as usize]],
            };
            self.cut(&victims);
        }
        writers.finish().await
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_acknowledged_write_is_lost_when_the_power_is_cut() {
    let cuts = size("POLYARCH_POWER_CUTS", 50);
    let (seed, mut rng) = Rng::from_environment();
    let mut machines = CutCluster::start(3, "");
    machines.cluster.client_of(1).create_keyspace("k", KeyspaceKind::Mv).await.expect("node 1 takes writes");
    machines.cluster.wait_until_equal(&[1, 2, 3], Duration::from_secs(20));
    let history = machines.run_with_cuts(cuts, &mut rng, seed).await;
    machines.cluster.wait_until_equal(&[1, 2, 3], Duration::from_secs(60));
    for id in 1..=3 {
        let violations = history.violations(&machines.cluster.client_of(id), "k").await;
        assert!(violations.is_empty(), "seed {seed}, node {id}:\n{}", violations.join("\n"));
    }
    println!("{cuts} cuts, {} writes acknowledged, {} unknown", history.acked_len(), history.unknown_len());
    assert!(history.acked_len() as u64 > cuts * 10, "there was hardly any load");
    machines.cluster.stop();
}

/// Shows that the test above detects a node that acknowledges writes without syncing them.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_omits_the_sync_is_detected() {
    let (seed, mut rng) = Rng::from_environment();
    let mut machine = CutCluster::start(1, "no-sync");
    machine.cluster.client_of(1).create_keyspace("k", KeyspaceKind::Mv).await.expect("node 1 takes writes");
    let clients = [machine.cluster.client_of(1)];
    let writers = Writers::start(&clients, 4, "k", seed);
    tokio::time::sleep(Duration::from_millis(500 + rng.below(500))).await;
    machine.disks[0].cut_power();
    machine.cluster.node(1).kill();
    machine.disks[0].power_on();
    let history = writers.finish().await;
    // Either the node cannot start, or it has lost acknowledged writes.
    let lost = match machine.cluster.node(1).try_serve() {
        false => vec!["the node does not start".to_owned()],
        true => match machine.cluster.client_of(1).keyspaces().await.is_ok_and(|all| all.is_empty()) {
            true => vec!["the keyspace is lost".to_owned()],
            false => history.violations(&machine.cluster.client_of(1), "k").await,
        },
    };
    println!("found: {}", lost.first().map_or("nothing", String::as_str));
    assert!(!lost.is_empty(), "a node without syncs passed: the test is blind (seed {seed})");
}

#[test]
fn a_seeded_bug_is_announced_even_without_logging() {
    let mut cluster = Cluster::prepare(1);
    assert!(cluster.polyarch(["--version"]).ok().text().contains("TEST BUILD"));
    let node = cluster.node(1);
    node.set_environment("POLYARCH_SEEDED_BUG", "no-sync");
    node.set_environment("RUST_LOG", "off");
    node.serve();
    assert!(fs::read_to_string(node.log()).unwrap().contains("the deliberate bug `no-sync`"));
}
