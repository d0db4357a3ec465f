//! Scans in descending order, over the memtable and the state store.

use std::collections::BTreeSet;
use std::time::Duration;

use polyarch_client::{Client, Error, KeyspaceKind, Refusal, Scan};

use crate::support::{Cluster, eventually};

async fn keys(mut scan: Scan) -> Vec<String> {
    let mut keys = Vec::new();
    while let Some((key, _)) = scan.next().await.unwrap() {
        keys.push(String::from_utf8(key.to_vec()).unwrap());
    }
    keys
}

async fn put_all(client: &Client, keys: &BTreeSet<String>) {
    keys.iter().fold(client.batch(), |batch, key| batch.put("k", key, "value")).commit().await.unwrap();
}

async fn check_backend(backend: &str) {
    let mut cluster =
        Cluster::start_with(1, &format!("[storage]\nstate_backend = '{backend}'\ncheckpoint_log_mib = 1"));
    let client = cluster.client_of(1);
    for name in ["j", "k", "l"] {
        client.create_keyspace(name, KeyspaceKind::Lww).await.unwrap();
    }
    let mut expected: BTreeSet<String> = (0..3_000).step_by(2).map(|number| format!("{number:04}")).collect();
    put_all(&client, &expected).await;
    for name in ["j", "l"] {
        client.put(name, "large", vec![0; 600_000]).await.unwrap();
    }
    let marker = cluster.node(1).data_dir().join("checkpoint.toml");
    eventually("a checkpoint", Duration::from_secs(60), || marker.exists().then_some(()));

    let newer: BTreeSet<String> = (0..3_000).step_by(3).map(|number| format!("{number:04}")).collect();
    put_all(&client, &newer).await;
    expected.extend(newer);
    let deleted = expected.extract_if("2500".to_owned().., |_| true);
    deleted.fold(client.batch(), |batch, key| batch.delete("k", key)).commit().await.unwrap();

    let scan = |prefix| client.scan("k", prefix).reverse().page_records(70);
    assert!(keys(scan("")).await.iter().eq(expected.iter().rev()));
    assert_eq!(keys(scan("").limit(2)).await, ["2499", "2498"]);
    let first_page = scan("").limit(1).next_page().await.unwrap().unwrap();
    assert_eq!(first_page.records.len(), 1, "one request passes over the deleted keys");
    assert_eq!(keys(scan("001").after("0016")).await, ["0015", "0014", "0012", "0010"]);
    assert_eq!(keys(scan("001").after("1")).await.len(), 6);
    assert_eq!(keys(scan("001").after("0")).await, [""; 0]);
    let printed = cluster.at(1, "scan k --reverse --keys-only --after 0002 --before 0008").ok().text();
    assert_eq!(printed, "0006\n0004\n0003\n");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_reverse_scan_merges_the_memtable_with_sled() {
    check_backend("sled").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_reverse_scan_merges_the_memtable_with_fjall() {
    check_backend("fjall").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_reverse_scan_of_a_certified_keyspace_needs_a_quorum_unless_it_is_stale() {
    let mut cluster = Cluster::start(2);
    cluster.at(1, "certify voters 1,2 --timeout 60s").ok();
    cluster.at(1, "keyspace create k --kind lww --certified --timeout 60s").ok();
    cluster.at(1, "keyspace create redis-0 --kind redis").ok();
    cluster.at(1, "scan redis-0 --reverse").exits(3).says("reverse scans");
    let client = cluster.client_of(1).with_timeout(Duration::from_secs(60));
    put_all(&client, &["a".to_owned(), "b".to_owned()].into()).await;
    assert_eq!(keys(client.scan("k", "").reverse()).await, ["b", "a"]);

    cluster.node(2).kill();
    let result = client.with_timeout(Duration::from_secs(4)).scan("k", "").reverse().next().await;
    assert!(matches!(result, Err(Error::Refused(Refusal::NoQuorum { .. }))), "{result:?}");
    assert_eq!(keys(client.with_stale_reads().scan("k", "").reverse()).await, ["b", "a"]);
}
