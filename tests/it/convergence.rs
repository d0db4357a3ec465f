//! Three real nodes with writers on all of them. Every few seconds, one node is cut off and reconnected.
//! `POLYARCH_CONVERGENCE_SECONDS` sets the duration (default 5).

use std::time::{Duration, Instant};

use crate::support::Cluster;
use crate::support::writers::{Pace, Rng, Writers, size};
use polyarch_client::KeyspaceKind;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_converge_after_partitions_and_lose_nothing() {
    let lasts = Duration::from_secs(size("POLYARCH_CONVERGENCE_SECONDS", 5));
    let (seed, mut rng) = Rng::from_environment();
    let mut cluster = Cluster::start(3);
    cluster.client_of(1).create_keyspace("k", KeyspaceKind::Mv).await.expect("node 1 takes writes");
    cluster.wait_until_equal(&[1, 2, 3], Duration::from_secs(20));
    let clients: Vec<_> = (1..=3).map(|server_id| cluster.client_of(server_id)).collect();
    let pace = Pace { every: Duration::from_millis(25), ..Pace::default() };
    let writers = Writers::start_paced(&clients, 4, "k", seed, pace);
    let end = Instant::now() + lasts;
    let mut cuts = 0;
    while Instant::now() < end {
        let victim = 1 + rng.below(3) as u32;
        cluster.isolate(victim);
        // These are the durations of the partition and of the connected phase, not waits for events.
        tokio::time::sleep(Duration::from_millis(500 + rng.below(2_000))).await;
        cluster.heal(victim);
        tokio::time::sleep(Duration::from_millis(rng.below(2_000))).await;
        cuts += 1;
    }
    let history = writers.finish().await;
    cluster.wait_until_equal(&[1, 2, 3], Duration::from_secs(5));
    for server_id in 1..=3 {
        let violations = history.violations(&cluster.client_of(server_id), "k").await;
        assert!(violations.is_empty(), "seed {seed}, node {server_id}:\n{}", violations.join("\n"));
    }
    println!("{cuts} cuts, {} writes acknowledged, {} unknown", history.acked_len(), history.unknown_len());
    cluster.stop();
    cluster.verify_equal_histories();
}
