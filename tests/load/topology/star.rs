//! A star of `POLYARCH_STAR_SITES` nodes (default 160) with default settings. It needs an optimized binary.

use std::time::{Duration, Instant};

use serde_json::json;

use crate::support::measured::print_result;
use crate::support::writers::size;
use crate::support::{Cluster, cpu_seconds, resident_kib};
use crate::topology::turn_alone;
use crate::topology::watch::linked;

/// All nodes share one machine, on which a hub gets no more CPU time than a spoke.
const PHASE_MAX: Duration = Duration::from_secs(300);
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Until then, the nodes still exchange their progress.
const AFTER_WRITES: Duration = Duration::from_secs(10);
const IDLE: Duration = Duration::from_secs(20);

struct Star {
    cluster: Cluster,
    sites: u32,
    /// The acknowledged writes. Each has a key of its own.
    written: usize,
    phase_began: Instant,
}

impl Star {
    async fn poll(&self, what: &str) {
        assert!(self.phase_began.elapsed() < PHASE_MAX, "waited {PHASE_MAX:?} for {what}");
        tokio::time::sleep(POLL_INTERVAL).await;
    }

    /// Waits until `hub` is the only link of all later nodes, and they have what it has.
    async fn until_settled(&self, hub: u32) {
        let client = self.cluster.client_of(hub).with_timeout(PHASE_MAX);
        loop {
            let status = client.status().await.expect("the hub responds");
            let spokes = status.peers.iter().filter(|peer| peer.server_id > hub);
            let settled = spokes.filter(|peer| peer.links == [hub] && peer.equal == Some(true)).count();
            if settled == (self.sites - hub) as usize {
                return;
            }
            self.poll(&format!("hub {hub}, with {} links and {settled} settled spokes", linked(&status).len())).await;
        }
    }

    /// Writes at `hub` and each later node, and reads all writes so far at each of them.
    async fn write_everywhere(&mut self, hub: u32) {
        for id in hub..=self.sites {
            let client = self.cluster.client_of(id).with_timeout(PHASE_MAX);
            client.put("k", self.written.to_string(), "value").await.expect("the node accepts writes");
            self.written += 1;
        }
        self.until_settled(hub).await;
        for id in hub..=self.sites {
            while self.cluster.at(id, "scan k --json").ok().json_lines().len() != self.written {
                self.poll(&format!("all writes at node {id}")).await;
            }
        }
    }

    /// The bytes that a node has sent and received, and its CPU seconds.
    async fn spent_by(&mut self, id: u32) -> (u64, f64) {
        let counters = self.cluster.client_of(id).status().await.expect("the node responds").counters;
        let pid = self.cluster.node(id).pid().expect("it runs");
        (counters.link_bytes_sent + counters.link_bytes_received, cpu_seconds(pid))
    }

    fn end_phase(&mut self, phase: &str) {
        print_result("stars", &[phase], &json!({self.sites.to_string(): self.phase_began.elapsed().as_secs_f64()}));
        self.phase_began = Instant::now();
    }

    async fn measure_idle_nodes(&mut self) {
        tokio::time::sleep(AFTER_WRITES).await;
        let nodes = [("hub", 1, self.spent_by(1).await), ("spoke", self.sites, self.spent_by(self.sites).await)];
        tokio::time::sleep(IDLE).await;
        for (role, id, before) in nodes {
            let after = self.spent_by(id).await;
            let values = json!({
                "bytes_per_s": (after.0 - before.0) / IDLE.as_secs(),
                "cpu_percent": 100.0 * (after.1 - before.1) / IDLE.as_secs_f64(),
                "memory_mib": resident_kib(self.cluster.node(id).pid().expect("it runs")) / 1024,
            });
            print_result("idle-stars", &[role, &self.sites.to_string()], &values);
        }
        self.phase_began = Instant::now();
    }
}

mod long {
    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    #[ignore = "needs an optimized binary in POLYARCH_MEASURED_BINARY"]
    async fn all_writes_arrive_in_a_large_star_after_the_loss_of_its_hub_and_a_restart_of_all_spokes() {
        let _turn = turn_alone().await;
        let sites = size("POLYARCH_STAR_SITES", 160) as u32;
        let mut star = Star { cluster: Cluster::prepare(sites), sites, written: 0, phase_began: Instant::now() };
        star.cluster.begin_star();
        star.until_settled(1).await;
        star.end_phase("forms");
        star.write_everywhere(1).await;
        star.end_phase("writes");
        star.measure_idle_nodes().await;

        star.cluster.node(1).kill();
        star.write_everywhere(2).await;
        star.end_phase("loses its hub, and writes");

        star.cluster.node(1).serve();
        star.write_everywhere(1).await;
        star.end_phase("regains its hub, and writes");

        star.cluster.restart_together(&Vec::from_iter(3..=sites));
        star.write_everywhere(1).await;
        star.end_phase("restarts all spokes, and writes");
    }
}
