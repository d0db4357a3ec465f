//! What placements save, and what a cluster without them pays.

use crate::support::writers::Rng;
use crate::support::{Cluster, EQUAL_MAX};
use crate::wan::sites::noise;

const HOLDERS: [(&str, [u32; 3]); 4] = [("a", [1, 2, 3]), ("b", [4, 5, 6]), ("c", [1, 3, 5]), ("d", [2, 4, 6])];
const WRITES: usize = 400;

/// The write sets and log bytes of a node, in the root and all its placements.
async fn stored(cluster: &Cluster, server_id: u32) -> [u64; 2] {
    let held = HOLDERS.iter().filter(|(_, holders)| holders.contains(&server_id));
    let clients = held.map(|(placement, _)| cluster.client_in(placement, server_id));
    let mut sums = [0; 2];
    for client in clients.chain([cluster.client_of(server_id)]) {
        let counters = client.status().await.unwrap().counters;
        sums[0] += counters.written + counters.received;
        sums[1] += counters.log_bytes;
    }
    sums
}

#[test]
fn a_cluster_without_placements_shows_and_stores_none() {
    let mut cluster = Cluster::start(1);
    assert_eq!(cluster.at(1, "placement list").ok().text(), "");
    cluster.at(1, "placement create eu").exits(3).says("does not permit placement `eu`");
    assert!(cluster.status(1).unwrap().get("placements").is_none());
    assert!(!cluster.node(1).data_dir().join("placements").exists());
}

mod long {
    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    #[ignore = "long"]
    async fn four_placements_on_six_nodes_halve_what_each_stores() {
        let cluster = Cluster::start_holding(&["a,c", "a,d", "a,c", "b,d", "b,c", "b,d"], "");
        let value = noise(&mut Rng(1), 200);
        for (placement, holders) in HOLDERS {
            cluster.create_placement(placement, &holders);
            let client = cluster.client_in(placement, holders[0]);
            for number in 0..WRITES {
                client.put("k", format!("{placement}{number}"), value.clone()).await.unwrap();
            }
            cluster.wait_until_equal_in(placement, &holders);
        }
        cluster.at(1, "keyspace create k --kind mv").ok();
        cluster.wait_until_equal(&cluster.server_ids(), EQUAL_MAX);
        let mut placed = Vec::new();
        for server_id in cluster.server_ids() {
            placed.push(stored(&cluster, server_id).await);
        }

        // The same writes, with full replication.
        for (placement, holders) in HOLDERS {
            let client = cluster.client_of(holders[0]);
            for number in 0..WRITES {
                client.put("k", format!("{placement}{number}"), value.clone()).await.unwrap();
            }
        }
        cluster.wait_until_equal(&cluster.server_ids(), EQUAL_MAX);
        for (server_id, placed) in (1..).zip(placed) {
            for (both, placed) in stored(&cluster, server_id).await.into_iter().zip(placed) {
                let replicated = both - placed;
                assert!(placed * 100 <= replicated * 55, "node {server_id}: {placed} of {replicated}");
            }
        }
    }
}
