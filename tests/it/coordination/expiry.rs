//! Expiry across partitions, skewed clocks and backups.

use crate::coordination::ring::{ALL, WITHIN, ring, single_node, while_cut};
use crate::support::clock::Clock;
use crate::support::records::stored_records;
use crate::support::{Cluster, eventually};

fn wait_until_expired(cluster: &Cluster, server_id: u32, place: &str) {
    let is_absent = || cluster.at(server_id, &format!("get {place}")).code == Some(1);
    eventually("the key to expire", WITHIN, || is_absent().then_some(()));
}

#[test]
fn an_expired_key_is_absent_for_reads_and_exports() {
    let cluster = single_node();
    cluster.at(1, "put k short v --ttl 2s").ok();
    cluster.at(1, "put k kept v --ttl 1h").ok();
    cluster.at(1, "persist k kept").ok();
    cluster.at(1, "persist k kept").ok();
    assert_eq!(cluster.at(1, "ttl k kept").ok().text(), "none\n");
    cluster.at(1, "expire k kept 1d").ok();
    assert!(cluster.at(1, "ttl k kept").ok().text().starts_with("86"));
    cluster.at(1, "keyspace create docs --kind doc").ok();
    cluster.at(1, r#"patch docs short {"a":1} --ttl 2s"#).ok();
    cluster.at(1, r#"patch docs kept {"a":1} --ttl 1h"#).ok();
    let backup = cluster.directory().join("backup").display().to_string();
    cluster.at(1, &format!("backup {backup}")).ok();

    wait_until_expired(&cluster, 1, "docs short");
    for command in ["ttl k short", "expire k short 1h", "persist k short"] {
        cluster.at(1, command).exits(1);
    }
    for keyspace in ["k", "docs"] {
        let exported = cluster.at(1, &format!("export {keyspace}")).ok().json();
        assert_eq!(exported["key"], "kept");
        assert_eq!(cluster.at(1, &format!("export {keyspace} --from-backup {backup}")).ok().json(), exported);
    }
}

#[test]
fn an_lww_key_has_the_deadline_of_its_winner() {
    let cluster = Cluster::start(2);
    cluster.at(1, "keyspace create offers --kind lww --write-concern all").ok();
    while_cut(&cluster, || {
        cluster.at(1, "put offers tea old").ok();
        cluster.at(2, "put offers tea brief --ttl 1h").ok();
    });
    assert_eq!(cluster.at(1, "get offers tea").ok().text(), "brief");
    assert!(cluster.at(1, "ttl offers tea --json").ok().json()["deadline_ms"].is_u64());
    assert!(cluster.at(1, "export offers").ok().text().contains("deadline_ms"));
}

mod long {
    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    #[ignore = "long"]
    async fn a_key_that_one_side_extends_survives_a_partition_and_expired_keys_leave_no_records() {
        let cluster = ring("");
        cluster.at(1, "keyspace create brief --kind lww").ok();
        (0..20).for_each(|key| _ = cluster.at(1, &format!("put brief {key} v --ttl 1s")).ok());
        cluster.at(1, "put k session v --ttl 8s --write-concern all").ok();
        // Expires after the sweeper of nodes 1 and 2 has had time for a pass and for its barrier to time out.
        cluster.at(1, "put brief timer v --ttl 30s").ok();
        cluster.partition();
        eventually("the timer", WITHIN, || {
            cluster.at(3, "expire k session 20s").ok();
            std::thread::sleep(std::time::Duration::from_millis(500));
            (cluster.at(1, "get brief timer").code == Some(1)).then_some(())
        });
        cluster.at(1, "get k session").exits(1);
        cluster.at(3, "expire k session 1h").ok();
        cluster.end_partition();
        cluster.wait_until_swept(&cluster.keyspace_id("brief")).await;
        cluster.converge();
        ALL.iter().for_each(|id| assert_eq!(cluster.at(*id, "get k session").ok().text(), "v"));
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    #[ignore = "needs libfaketime, named by POLYARCH_FAKETIME"]
    async fn with_clocks_30_minutes_apart_digests_stay_equal_and_nothing_is_deleted_early() {
        let mut cluster = ring("");
        let library = std::env::var("POLYARCH_FAKETIME").expect("POLYARCH_FAKETIME names libfaketime.so.1");
        Clock::of(&mut cluster, 1, &library).set_ahead(1_800);
        cluster.node(1).stop();
        cluster.node(1).serve();
        cluster.at(2, "keyspace create brief --kind lww").ok();
        cluster.at(2, "put k a v --ttl 10m").ok();
        cluster.at(2, "put brief a v --ttl 1s").ok();
        cluster.converge();
        cluster.at(1, "get k a").exits(1);
        // A pass of the sweeper covers both keyspaces.
        cluster.wait_until_swept(&cluster.keyspace_id("brief")).await;
        cluster.converge();
        assert_eq!(stored_records(&cluster.client_of(1), &cluster.keyspace_id("k")).await, 1);
        assert_eq!(cluster.at(3, "get k a").ok().text(), "v");
    }
}
