//! Scans of large values on a real node: memory stays bounded, other clients are served, and requests keep their order.
#![cfg(all(target_os = "linux", feature = "fjall"))]

use crate::support::Cluster;
use polyarch_client::{BucketScan, Client, KeyspaceKind};

const VALUES: usize = 160;
const VALUE_BYTES: usize = 1_000_000;
/// Half of the data: room for the cache, a few pages, and what the allocator keeps.
const GROWTH_BYTES_MAX: usize = VALUES * VALUE_BYTES / 2;
/// A node that scans on its only network thread serves at most one or two reads during a scan request.
const READS_DURING_SCAN_MIN: usize = 10;
const SETTINGS: &str = "[storage]\nstate_backend = \"fjall\"\nstate_cache_mib = 8\nmemtable_mib = 8\n\
                        [runtime]\nworker_threads = 1\n";

#[tokio::test]
async fn pipelined_range_reads_see_earlier_writes_and_keep_their_place() {
    let cluster = Cluster::start(1);
    let client = cluster.client_of(1);
    client.create_keyspace("k", KeyspaceKind::Mv).await.unwrap();
    // All requests share one stream, and the client rejects a response that is out of order.
    for number in 0..50 {
        let (key, mut scan) = (key(number), client.scan("k", ""));
        let (put, page, record) =
            tokio::join!(biased; client.put("k", &key, "value"), scan.next_page(), client.get("k", &key));
        put.unwrap();
        assert_eq!(page.unwrap().unwrap().records.len(), number + 1);
        assert!(record.unwrap().is_some());
    }
}

fn key(number: usize) -> String {
    format!("large-{number:03}")
}

/// Pages through all records as `polyarch diff` does.
async fn count_large_by_buckets(client: &Client) -> usize {
    let (mut count, mut next) = (0, Some(Default::default()));
    while let Some(from) = next {
        let page = client.scan_buckets(BucketScan { buckets: Vec::new(), from, limit: 4_096 }).await.unwrap();
        count += page.records.iter().filter(|record| record.key.key().starts_with(b"large-")).count();
        next = page.next;
    }
    count
}

/// The peak resident memory of a process. It can fall a little: Linux reports the greater of the current size and a
/// mark that it updates only when memory is unmapped, from counters that lag behind.
fn peak_bytes(pid: u32) -> usize {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).unwrap();
    let kib = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).unwrap();
    kib.trim_end_matches("kB").trim().parse::<usize>().unwrap() << 10
}

mod long {
    use super::*;

    #[tokio::test]
    #[ignore = "long"]
    async fn a_fjall_node_scans_large_values_in_bounded_memory_and_serves_other_clients() {
        let mut cluster = Cluster::start_with(1, SETTINGS);
        let client = cluster.client_of(1);
        for keyspace in ["large", "small"] {
            client.create_keyspace(keyspace, KeyspaceKind::Mv).await.unwrap();
        }
        client.put("small", "key", "value").await.unwrap();
        for number in 0..VALUES {
            client.put("large", key(number), vec![number as u8; VALUE_BYTES]).await.unwrap();
        }
        // A new process, so that the peak of the writes does not hide that of the scans.
        cluster.node(1).stop();
        cluster.node(1).serve();
        let (client, other) = (cluster.client_of(1), cluster.client_of(1));
        other.get("small", "key").await.unwrap();
        let pid = cluster.node(1).pid().unwrap();
        let before = peak_bytes(pid);
        let check_memory = |what: &str| {
            let peak = peak_bytes(pid);
            assert!(
                peak < before + GROWTH_BYTES_MAX,
                "peak memory has grown from {before} to {peak} bytes after {what}"
            );
        };

        let mut scan = client.scan("large", "");
        for number in 0..VALUES {
            let (found, record) = scan.next().await.unwrap().expect("the scan returns every record");
            assert!(found == key(number) && record.siblings()[0].value == vec![number as u8; VALUE_BYTES]);
            check_memory("a scan");
        }
        assert!(scan.next().await.unwrap().is_none());
        assert_eq!(count_large_by_buckets(&client).await, VALUES);
        check_memory("a bucket scan");
        cluster.polyarch(["backup".as_ref(), cluster.directory().join("backup").as_os_str()]).ok();
        check_memory("a backup");

        // The deletions stay in the memtable, so one scan request has to skip all values in the state store.
        for number in 0..VALUES {
            client.delete("large", key(number)).await.unwrap();
        }
        let (mut scan, mut reads) = (client.scan("large", ""), 0);
        tokio::select! {
            biased;
            page = scan.next_page() => assert_eq!(page.unwrap().unwrap().records, []),
            () = async {
                loop {
                    other.get("small", "key").await.unwrap().expect("the key exists");
                    reads += 1;
                }
            } => {}
        }
        assert!(reads >= READS_DURING_SCAN_MIN, "another client completed {reads} reads during the scan");
    }
}
