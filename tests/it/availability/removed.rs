//! Drained and removed nodes that keep running.

use polyarch_client::{Client, Profile, StreamExt, WatchEvent};
use tokio::time::timeout;

use super::probes::{
    add_user, assert_serves_data, assert_serves_no_data, await_readiness, enable_probes, open_gateways,
};
use crate::support::{Cluster, EQUAL_MAX, eventually};

/// Two nodes with the value `old` under the key `a` of `k`. The node `probed` has the metrics address.
fn start(probed: u32) -> (Cluster, String) {
    let mut cluster = Cluster::prepare(2);
    enable_probes(&mut cluster, probed);
    cluster.begin(&open_gateways());
    cluster.at(1, "keyspace create k --kind lww").ok();
    cluster.at(1, "put k a old").ok();
    let token = add_user(&cluster);
    eventually("node 2 to be active", EQUAL_MAX, || cluster.status(2).filter(|status| status["status"] == "active"));
    cluster.wait_until_equal(&[1, 2], EQUAL_MAX);
    (cluster, token)
}

fn await_removal(cluster: &Cluster, server_id: u32) {
    eventually("the node to learn of its removal", EQUAL_MAX, || {
        cluster.status(server_id).filter(|status| status["status"] == "removed")
    });
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn clients_leave_a_removed_node_and_it_serves_no_data_until_it_is_readmitted() {
    let (mut cluster, token) = start(1);
    let client = Client::connect(Profile::load(cluster.profile()).unwrap()).unwrap();
    let mut watch = client.watch("k", "").await.unwrap();
    let next_change = tokio::spawn(async move { watch.next().await });
    let mut logged_in = cluster.redis(1);
    logged_in.expect(&format!("AUTH {token}; SET a old"), "OK; OK");

    cluster.at(2, "node drain 1").ok();
    cluster.at(2, "node remove 1").ok();
    await_removal(&cluster, 1);
    // The profile lists node 1 first.
    cluster.polyarch(["put", "k", "a", "new"]).ok();
    assert_eq!(cluster.polyarch(["get", "k", "a"]).ok().text().trim(), "new");
    let backup = cluster.directory().join("backup").display().to_string();
    cluster.polyarch(["backup", &backup]).ok();
    assert!(cluster.polyarch(["export", "k", "-", "--from-backup", &backup]).ok().text().contains("new"));
    let members = cluster.polyarch(["node", "list", "--json"]).ok().json_lines();
    assert!(members.iter().any(|member| member["server_id"] == 2 && member["reachable"] == true), "{members:?}");
    let record = client.get("k", "a").await.unwrap().unwrap();
    assert!(record.values().map(|value| &value[..]).eq([b"new"]), "{record:?}");
    let change = timeout(EQUAL_MAX, next_change).await.unwrap().unwrap();
    assert!(matches!(change, Some(Ok(WatchEvent::Write(_)))), "{change:?}");
    logged_in.rejects("GET a", "MASTERDOWN");
    await_readiness(&cluster, 503);
    assert_serves_no_data(&cluster, 1, &token, "this member is removed", "MASTERDOWN");

    cluster.at(2, "node rejoin 1").ok();
    cluster.wait_until_linked(3 * EQUAL_MAX);
    assert_serves_data(&cluster, 1, &token, "new");
    cluster.node(2).stop();
    cluster.node(1).stop();
    cluster.node(1).serve();
    assert_serves_data(&cluster, 1, &token, "new");
}

#[test]
fn a_forced_removal_outlasts_a_restart_and_a_backup_rescues_the_nodes_writes() {
    let (mut cluster, token) = start(2);
    cluster.cut(1, 2);
    cluster.at(2, "put k unreplicated rescued").ok();
    cluster.at(1, "node remove 2 --force").ok();
    cluster.mend(1, 2);
    await_removal(&cluster, 2);
    cluster.node(1).stop();
    cluster.node(2).kill();
    cluster.node(2).serve();

    assert_eq!(cluster.status(2).unwrap()["status"], "removed");
    await_readiness(&cluster, 503);
    assert_serves_no_data(&cluster, 2, &token, "this member is removed", "MASTERDOWN");
    let backup = cluster.directory().join("backup");
    cluster.polyarch(["backup", backup.to_str().unwrap(), "--timeout", "3s"]).exits(3).says("is removed");
    cluster.at(2, &format!("backup {} --allow-partial", backup.display())).ok();
    let exported = cluster.polyarch(["export", "k", "-", "--from-backup", backup.to_str().unwrap()]).ok().text();
    assert!(exported.contains("rescued"), "{exported}");
}

#[test]
fn a_drained_node_is_a_replica_and_serves_reads_only_while_it_replicates() {
    let (cluster, token) = start(2);
    cluster.at(1, "node drain 2").ok();
    let mut redis = cluster.redis(2);
    redis.expect("PING; GET a; ROLE", "PONG; nil; [slave  0 connected 0]");
    redis.rejects("SET a b", "READONLY");
    assert!(redis.run("INFO replication").contains("role:slave"));
    assert!(redis.run("HELLO").contains("role replica"));
    assert_eq!(cluster.at(2, "get k a").ok().text().trim(), "old");

    cluster.cut(1, 2);
    assert_serves_no_data(&cluster, 2, &token, "this member is down", "MASTERDOWN");
    cluster.mend(1, 2);
    eventually("node 2 to serve reads again", EQUAL_MAX, || (redis.run("PING") == "PONG").then_some(()));
    cluster.at(1, "node rejoin 2").ok();
    assert_serves_data(&cluster, 2, &token, "old");
}
