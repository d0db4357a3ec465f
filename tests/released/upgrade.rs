//! A rolling upgrade from the previous release, under load.

use std::time::Duration;

use polyarch_client::KeyspaceKind;

use crate::old_binary::{OldBinary, upgrade};
use crate::support::Cluster;
use crate::support::writers::{Rng, Writers};

const UPGRADED_WITHIN: Duration = Duration::from_secs(30);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a released binary in POLYARCH_OLD_BINARY"]
async fn a_cluster_is_upgraded_node_by_node_while_it_is_written_to() {
    let (seed, _) = Rng::from_environment();
    let older = OldBinary::previous().path;
    let mut cluster = Cluster::start_of(&older, 3, "");
    cluster.client_of(1).create_keyspace("k", KeyspaceKind::Mv).await.expect("node 1 takes writes");
    cluster.wait_until_equal(&[1, 2, 3], UPGRADED_WITHIN);
    let clients: Vec<_> = (1..=3).map(|server_id| cluster.client_of(server_id)).collect();
    let mut history = Writers::start(&clients, 1, "k", seed).finish().await;
    for upgraded in 1..=3 {
        let writers = Writers::start(&clients, 1, "k", seed.wrapping_add(upgraded.into()));
        upgrade(&mut cluster, upgraded);
        // The writers continue meanwhile.
        cluster.wait_for_links(UPGRADED_WITHIN);
        history.merge(writers.finish().await);
        cluster.wait_until_equal(&[1, 2, 3], UPGRADED_WITHIN);
    }
    for server_id in 1..=3 {
        let violations = history.violations(&cluster.client_of(server_id), "k").await;
        assert!(violations.is_empty(), "seed {seed}, node {server_id}:\n{}", violations.join("\n"));
        let events = cluster.polyarch(["events", "--alarms", "--node", &cluster.address(server_id)]).ok().text();
        let misunderstood = ["does not know", "does not support", "stopped", "quarantined", "digests differ"]
            .iter()
            .any(|words| events.contains(words));
        assert!(!misunderstood, "node {server_id}:\n{events}");
    }
    println!("{} writes acknowledged, 3 nodes upgraded from {}", history.acked_len(), older.display());
    assert!(history.acked_len() > 100, "there was hardly any load");
    cluster.stop();
    cluster.verify_equal_histories();
}
