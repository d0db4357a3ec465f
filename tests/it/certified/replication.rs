//! Committed transactions replicate like any write set.

use serde_json::json;

use crate::certified::group::{FAST_ELECTIONS, VOTERS, member};
use crate::coordination::ring::{ALL, SHORT_LOG, WITHIN};
use crate::support::watcher::Watcher;
use crate::support::{Cluster, eventually};

#[test]
fn transactions_reach_non_voters_watchers_backups_and_a_node_that_joins_by_snapshot() {
    let mut cluster = Cluster::prepare(5);
    for id in 1..=5 {
        cluster.node(id).configure(&format!("{SHORT_LOG}{FAST_ELECTIONS}"));
    }
    for id in ALL {
        cluster.node(id).found();
        cluster.node(id).serve();
        eventually("the node to join", WITHIN, || cluster.status(id).filter(|status| status["status"] == "active"));
    }
    cluster.converge();
    cluster.decided(1, "certify voters 1,2,3").ok();
    cluster.decided(4, "keyspace create accounts --kind lww --certified --if-not-exists").ok();

    let watcher = Watcher::start(&cluster, &["accounts", "--node", &cluster.address(4)]);
    let put = |key: &str| json!({"op": "put", "keyspace": "accounts", "key": key, "value": "v"});
    let batch = json!([put("a"), put("b")]).to_string();
    let key = cluster.at(4, "id next accounts --scheme uuid7").ok().text();
    let line = format!("batch - --json --idempotency-key {}", key.trim());
    let written = cluster.decided_with_input(4, &line, batch.as_bytes()).ok().json();
    let seen = watcher.line();
    assert_eq!((&seen["gtid"], seen["changes"].as_array().unwrap().len()), (&written["gtid"], 2));
    assert_eq!(cluster.at(4, "get accounts b --stale").ok().text(), "v");
    assert!(!cluster.raft_directory(4).exists());
    drop(watcher);

    let backup = cluster.directory().join("backup").display().to_string();
    cluster.at(4, &format!("backup {backup}")).ok();
    cluster.polyarch(["verify", &backup]).ok();
    let exported = cluster.polyarch(["export", "accounts", "--from-backup", &backup]).ok().json_lines();
    assert_eq!(exported.iter().map(|record| &record["siblings"][0]["gtid"]).collect::<Vec<_>>(), [&written["gtid"]; 2]);

    // More than twice the size at which the Raft log is compacted, so a new voter needs a Raft snapshot too.
    for _ in 0..10 {
        cluster.decided_with_input(1, "put accounts large - --write-concern all", &vec![b'x'; 1_000_000]).ok();
    }
    cluster.truncate_logs(&ALL);
    cluster.node(5).found();
    cluster.node(5).serve();
    eventually("node 5 to join", WITHIN, || cluster.status(5).filter(|status| status["status"] == "active"));
    cluster.wait_until_equal(&[1, 5], WITHIN);
    assert!(cluster.has_logged(5, "merged a snapshot"));
    assert_eq!(cluster.decided(5, "get accounts a --json").ok().json()["siblings"][0]["gtid"], written["gtid"]);
    assert_eq!(cluster.decided_with_input(5, &line, batch.as_bytes()).ok().json()["gtid"], written["gtid"]);
    cluster.decided(5, "put accounts a other --if-absent").exits(3);

    cluster.decided(5, "certify voters 5").ok();
    cluster.wait_for_group(5, "the old voters to leave", |status| {
        status["leader"] == 5 && VOTERS.iter().all(|id| member(status, *id)["role"] == "non-voter")
    });
    cluster.commit(1, "c", "v");
    assert_eq!(cluster.read(2, "large").len(), 1_000_000);
    cluster.assert_one_history(&[1, 2, 3, 4, 5]);
}
