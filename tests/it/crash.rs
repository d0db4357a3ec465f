//! `kill -9` of real nodes under load. `POLYARCH_CRASH_KILLS` sets the number of kills, half of them with each backend
//! (default 10).

use std::time::Duration;

use crate::support::Cluster;
use crate::support::writers::{Rng, Writers, size};
use polyarch_client::KeyspaceKind;

/// Small sizes, so that kills also coincide with checkpoints and new segments.
const SETTINGS: &str = "[storage]\nlog_hours_min = 0\nmemtable_mib = 1\nsegment_mib = 1\ncheckpoint_log_mib = 1\n";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_acknowledged_write_is_lost_when_nodes_are_killed() {
    kill_under_load("sled").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_acknowledged_write_is_lost_with_the_fjall_backend() {
    kill_under_load("fjall").await;
}

async fn kill_under_load(backend: &str) {
    let kills = size("POLYARCH_CRASH_KILLS", 10).div_ceil(2);
    let (seed, mut rng) = Rng::from_environment();
    let mut cluster = Cluster::start_with(3, &format!("{SETTINGS}state_backend = \"{backend}\"\n"));
    cluster.client_of(1).create_keyspace("k", KeyspaceKind::Mv).await.expect("node 1 takes writes");
    cluster.wait_until_equal(&[1, 2, 3], Duration::from_secs(20));
    let clients: Vec<_> = (1..=3).map(|server_id| cluster.client_of(server_id)).collect();
    let writers = Writers::start(&clients, 4, "k", seed);
    for _ in 0..kills {
        // This is the duration of the load between two kills, not a wait for an event.
        tokio::time::sleep(Duration::from_millis(50 + rng.below(400))).await;
        let victim = 1 + rng.below(3) as u32;
        cluster.node(victim).kill();
        cluster.node(victim).serve();
    }
    let history = writers.finish().await;
    cluster.wait_until_equal(&[1, 2, 3], Duration::from_secs(60));
    for server_id in 1..=3 {
        let violations = history.violations(&cluster.client_of(server_id), "k").await;
        assert!(violations.is_empty(), "seed {seed}, node {server_id}:\n{}", violations.join("\n"));
    }
    println!("{kills} kills, {} writes acknowledged, {} unknown", history.acked_len(), history.unknown_len());
    assert!(history.acked_len() as u64 > kills * 10, "there was hardly any load");
    cluster.stop();
    cluster.verify_equal_histories();
}
