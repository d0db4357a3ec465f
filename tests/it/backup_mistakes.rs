//! Backups and restores that would not be what the operator meant.

use std::fs;

use serde_json::Value;

use crate::support::watcher::Watcher;
use crate::support::{Cluster, EQUAL_MAX, Finished, command, finish};

/// Runs a command in the cluster's directory.
fn run(cluster: &Cluster, line: &str) -> Finished {
    let mut command = command();
    command.env("POLYARCH_PROFILE", cluster.profile()).current_dir(cluster.directory()).args(line.split(' '));
    finish(command, b"")
}

/// Nodes with the keyspace `k`.
fn start(nodes: u32) -> Cluster {
    let cluster = Cluster::start(nodes);
    cluster.at(1, "keyspace create k --kind mv").ok();
    cluster.wait_until_equal(&cluster.server_ids(), EQUAL_MAX);
    cluster
}

/// Returns the GTID.
fn put(cluster: &Cluster, server_id: u32, key: &str) -> String {
    let written = cluster.at(server_id, &format!("put k {key} v --write-concern all --json")).ok().json();
    written["gtid"].as_str().unwrap().to_owned()
}

fn keys(exported: Finished) -> Vec<Value> {
    exported.ok().json_lines().iter().map(|line| line["key"].clone()).collect()
}

fn restore_all(cluster: &mut Cluster, arguments: &str) {
    cluster.stop();
    for server_id in cluster.server_ids() {
        fs::remove_dir_all(cluster.node(server_id).data_dir()).unwrap();
        run(cluster, &format!("restore {arguments} --config node-{server_id}.toml")).ok();
    }
    for server_id in cluster.server_ids() {
        cluster.node(server_id).serve();
    }
}

/// The cursor after a new write of node 2.
fn cursor_after(cluster: &Cluster, key: &str) -> (String, String) {
    let watcher = Watcher::start(cluster, &["k"]);
    let gtid = put(cluster, 2, key);
    (gtid, watcher.line()["cursor"].as_str().unwrap().to_owned())
}

#[test]
fn a_rollback_ends_the_chains_and_resets_the_watches_that_have_a_discarded_write() {
    let mut cluster = start(2);
    let (_, before) = cursor_after(&cluster, "old");
    run(&cluster, "backup monday").ok();
    let (mistake, after) = cursor_after(&cluster, "mistake");
    run(&cluster, "backup tuesday --since monday").ok();

    restore_all(&mut cluster, &format!("monday tuesday --before {mistake}"));
    cluster.wait_until_linked(EQUAL_MAX);
    put(&cluster, 1, "new");
    assert_eq!(Watcher::start(&cluster, &["k", "--after", &after]).line()["reset"], true);
    assert_eq!(Watcher::start(&cluster, &["k", "--after", &before]).line()["changes"][0]["key"], "new");

    run(&cluster, "backup wednesday --since tuesday").exits(3).says("discarded in a restore");
    run(&cluster, "backup wednesday --since monday").ok();
    run(&cluster, "backup full").ok();
    for chain in ["monday tuesday wednesday", "monday wednesday tuesday", "full tuesday"] {
        run(&cluster, &format!("verify {chain}")).exits(3).says(&format!("tuesday has {mistake}"));
    }
    assert_eq!(keys(run(&cluster, "export k --from-backup monday --from-backup wednesday")), ["new", "old"]);
}

#[test]
fn the_restore_of_one_node_ends_no_chain_and_resets_no_watch() {
    let mut cluster = start(2);
    run(&cluster, "backup monday").ok();
    let (_, cursor) = cursor_after(&cluster, "kept");
    run(&cluster, "backup tuesday --since monday").ok();
    cluster.node(1).stop();
    fs::remove_dir_all(cluster.node(1).data_dir()).unwrap();
    run(&cluster, "restore monday --config node-1.toml").ok();
    cluster.node(1).serve();

    let watcher = Watcher::start(&cluster, &["k", "--after", &cursor]);
    put(&cluster, 2, "new");
    assert_eq!(watcher.line()["changes"][0]["key"], "new");
    run(&cluster, "backup wednesday --since tuesday").ok();
    run(&cluster, "verify monday tuesday wednesday").ok();
}
