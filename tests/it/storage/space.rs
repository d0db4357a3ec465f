//! The disk space of deleted data comes back without further writes.

use polyarch_client::KeyspaceKind;

use crate::storage::{WITHIN, fill, names, node_with};
use crate::support::{Cluster, eventually};

const MIB: u64 = 12;

fn disk_bytes(cluster: &Cluster, part: &str) -> u64 {
    cluster.status(1).unwrap()["disk"][part].as_u64().unwrap()
}

/// The minimum log is the current segment and one for watchers, each of which can exceed 1 MiB by a batch.
fn wait_until_small(cluster: &mut Cluster) {
    let state = cluster.node(1).data_dir().join("state");
    eventually("the state store and the log to shrink", WITHIN, || {
        let is_small = disk_bytes(cluster, "state_bytes") < 1 << 20 && disk_bytes(cluster, "log_bytes") < 4 << 20;
        (is_small && names(&state).len() == 1).then_some(())
    });
}

async fn space_comes_back(backend: &str) {
    let mut cluster = node_with(&format!("state_backend = '{backend}'")).await;
    let client = cluster.client_of(1);
    client.create_keyspace("dropped", KeyspaceKind::Lww).await.unwrap();
    client.put("k", "kept", "value").await.unwrap();
    for (keyspace, deletion) in [
        ("k", &["delete", "k", "--prefix", "fill-", "--yes"][..]),
        ("dropped", &["keyspace", "drop", "dropped", "--yes"]),
    ] {
        fill(&client, keyspace, MIB).await;
        eventually("checkpoints", WITHIN, || (disk_bytes(&cluster, "state_bytes") > MIB << 19).then_some(()));
        cluster.polyarch(deletion).ok();
        if keyspace == "k" && backend == "fjall" {
            // The next process finds the deletes in its log.
            cluster.node(1).kill();
            cluster.node(1).serve();
        }
        wait_until_small(&mut cluster);
    }
    let text = cluster.polyarch(["status"]).ok().text();
    assert!(text.contains(&format!("in {backend}, log ")) && text.contains(" free\n"), "{text}");
    cluster.node(1).kill();
    cluster.verify_equal_histories();
    cluster.node(1).serve();
    assert_eq!(cluster.polyarch(["scan", "k", "--keys-only"]).ok().text(), "kept\n");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sled_and_the_log_shrink_after_a_mass_delete_and_a_dropped_keyspace() {
    space_comes_back("sled").await;
}

mod long {
    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    #[ignore = "long"]
    async fn fjall_and_the_log_shrink_after_a_mass_delete_and_a_dropped_keyspace() {
        space_comes_back("fjall").await;
    }
}
