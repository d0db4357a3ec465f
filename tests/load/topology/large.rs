//! The largest supported clusters.

use std::time::{Duration, Instant};

use polyarch_client::KeyspaceKind;
use serde_json::json;

use crate::support::measured::print_result;
use crate::support::writers::{Pace, Rng, Writers};
use crate::support::{Cluster, cpu_seconds, eventually};
use crate::topology::watch::Watch;
use crate::topology::{assert_nothing_lost, set_topology, turn_alone};

/// All nodes share one machine.
const SETTLED_WITHIN: Duration = Duration::from_secs(180);

/// Starts the nodes one after another, in a topology that is set from the beginning.
async fn start(nodes: u32, words: &str, topology: &str) -> Cluster {
    let mut cluster = Cluster::prepare(nodes);
    let seeds = [1, 2].map(|id| cluster.address(id).parse().expect("it is an address"));
    for id in cluster.server_ids() {
        let address = cluster.address(id).parse().expect("it is an address");
        cluster.node(id).place(address, address, &seeds);
        cluster.node(id).found();
        // A hub has as much work as all its spokes together, so an equal share of a busy machine would starve it.
        if topology.starts_with("star") && id > 2 {
            cluster.node(id).run_under(["nice", "-n", "15"].map(str::to_owned).to_vec());
        }
        cluster.node(id).serve();
        if id == 2 {
            eventually("node 2 to be a member", SETTLED_WITHIN, || cluster.status(1)?["peers"].get(0).map(drop));
            set_topology(&cluster, words);
            cluster.client_of(1).create_keyspace("k", KeyspaceKind::Mv).await.expect("node 1 takes writes");
        }
    }
    let watch = Watch::of(&cluster, &cluster.server_ids());
    watch.until_shaped(topology, SETTLED_WITHIN).await;
    until_equal(&watch).await;
    cluster
}

async fn until_equal(watch: &Watch) {
    let statuses = watch
        .until("equal applied-sets", SETTLED_WITHIN, |statuses| {
            let first = statuses.values().next().expect("there are nodes");
            statuses.values().all(|status| status.applied == first.applied && !status.digest.is_empty())
        })
        .await;
    assert!(statuses.values().zip(statuses.values().skip(1)).all(|(one, next)| one.digest == next.digest));
}

/// The bytes that all nodes have sent on links, and their CPU seconds.
async fn spent(cluster: &mut Cluster, watch: &Watch) -> (u64, f64) {
    let bytes = watch.now().await.values().map(|status| status.counters.link_bytes_sent).sum();
    let cpu = |id| cpu_seconds(cluster.node(id).pid().expect("it runs"));
    (bytes, (1..=32).map(cpu).sum())
}

mod long {
    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    #[ignore = "long"]
    async fn a_star_of_64_settles_after_its_hub_is_killed() {
        let _turn = turn_alone().await;
        let (seed, _) = Rng::from_environment();
        let mut cluster = start(64, "star --hubs 1,2", "star:1,2").await;
        let (all, live) = (cluster.server_ids(), cluster.server_ids().split_off(1));
        let (of_all, of_live) = (Watch::of(&cluster, &all), Watch::of(&cluster, &live));
        let clients: Vec<_> = all.iter().map(|id| cluster.client_of(*id)).collect();
        let writers = Writers::start_paced(&clients, 1, "k", seed, Pace { every: Duration::from_secs(4), padding: 0 });
        of_all.until_written(1).await;

        let killed = Instant::now();
        cluster.node(1).kill();
        of_live.until_shaped("star:1,2", SETTLED_WITHIN).await;
        print_result("sites", &["a star of 64 gets a new hub"], &json!({"seconds": killed.elapsed().as_secs_f64()}));
        let history = writers.finish().await;
        until_equal(&of_live).await;

        cluster.node(1).serve();
        of_all.until_shaped("star:1,2", SETTLED_WITHIN).await;
        until_equal(&of_all).await;
        assert_nothing_lost(&cluster, &history, &[1, 2, 64], seed).await;
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    #[ignore = "long"]
    async fn writes_in_a_mesh_of_32_cause_little_control_traffic() {
        let _turn = turn_alone().await;
        let mut cluster = start(32, "mesh", "mesh").await;
        let watch = Watch::of(&cluster, &cluster.server_ids());
        let clients: Vec<_> = (1..=32).map(|id| cluster.client_of(id)).collect();
        for client in &clients {
            client.status().await.expect("the node responds");
        }
        let (since, before) = (Instant::now(), spent(&mut cluster, &watch).await);
        for (number, client) in clients.iter().cycle().take(100).enumerate() {
            client.put("k", number.to_string(), "value").await.expect("the node takes writes");
        }
        until_equal(&watch).await;
        let after = spent(&mut cluster, &watch).await;
        let bytes = after.0 - before.0;
        let seconds = since.elapsed().as_secs_f64();
        let values = json!({"seconds": seconds, "cpu_seconds": after.1 - before.1, "sent_mb": bytes as f64 / 1e6});
        print_result("sites", &["a mesh of 32 replicates 100 writes"], &values);
        // Each write set crosses 31 links. Heartbeats add to that with time, and not with each write.
        let heartbeats = 32 * 31 * since.elapsed().as_secs().max(1);
        assert!(bytes < 100 * 31 * 1_000 + heartbeats * 600, "{bytes} bytes");
    }
}
