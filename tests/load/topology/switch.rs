//! Topology changes in a running cluster under full load.

use std::time::{Duration, Instant};

use polyarch_client::KeyspaceKind;

use crate::support::history::WriteHistory;
use crate::support::writers::{Rng, Writers};
use crate::topology::watch::{Watch, surplus};
use crate::topology::{EQUAL_WITHIN, assert_nothing_lost, cluster_with_keyspace, set_topology, turn};

/// The time from the command until the last unneeded link closes, on a loaded machine.
const SHAPED_WITHIN: Duration = Duration::from_secs(20);

/// Each topology as command-line arguments and in its text form.
const STEPS: [(&str, &str); 4] = [
    ("ring", "ring"),
    ("star --hubs 2,1", "star:2,1"),
    ("custom --edges 1-2,2-3,3-4,4-5,2-4", "custom:1-2,2-3,3-4,4-5,2-4"),
    ("mesh", "mesh"),
];

mod long {
    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    #[ignore = "long"]
    async fn topology_changes_under_load_lose_nothing_and_apply_nothing_twice() {
        let _turn = turn().await;
        let (seed, _) = Rng::from_environment();
        let mut cluster = cluster_with_keyspace(5, KeyspaceKind::Mv, "").await;
        let all = cluster.server_ids();
        let watch = Watch::of(&cluster, &all);
        let clients: Vec<_> = all.iter().map(|id| cluster.client_of(*id)).collect();
        let before = watch.until_shaped("mesh", SHAPED_WITHIN).await;
        let mut history = WriteHistory::default();
        for (seed, (words, topology)) in (seed..).zip(STEPS) {
            let writers = Writers::start(&clients, 2, "k", seed);
            watch.until_written(50).await;
            let told = Instant::now();
            set_topology(&cluster, words);
            watch.until_shaped(topology, SHAPED_WITHIN).await;
            let took = told.elapsed();
            watch.until_written(50).await;
            history.merge(writers.finish().await);
            cluster.wait_until_equal(&all, EQUAL_WITHIN);
            assert_nothing_lost(&cluster, &history, &all, seed).await;
            let now = watch.now().await;
            for id in &all {
                assert_eq!(surplus(&before[id]), surplus(&now[id]), "node {id} has applied a write set twice");
            }
            println!(
                "{topology}: as planned {took:?} after the command, {} writes acknowledged so far",
                history.acked_len()
            );
        }
        cluster.stop();
        cluster.verify_equal_histories();
    }
}
