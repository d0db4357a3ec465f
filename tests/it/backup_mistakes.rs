//! Backups and restores that would not be what the operator meant.

use std::fs;

use serde_json::Value;

use crate::support::clock::Clock;
use crate::support::watcher::Watcher;
use crate::support::{Cluster, EQUAL_MAX, Finished, command, eventually, finish};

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

#[test]
fn a_backup_avoids_a_node_that_is_cut_off_or_fails() {
    let mut cluster = start(3);
    run(&cluster, "backup monday").ok();
    cluster.isolate(1);
    cluster.at(2, "put k second v").ok();
    run(&cluster, "backup full").ok();
    assert_eq!(keys(run(&cluster, "export k --from-backup full")), ["second"]);
    run(&cluster, "backup tuesday --since monday").ok();
    assert_eq!(keys(run(&cluster, "export k --from-backup monday --from-backup tuesday")), ["second"]);

    cluster.at(1, "put k first v").ok();
    run(&cluster, "backup split --write-position position").exits(6).says("is missing 1 write set of member");
    assert!(!cluster.directory().join("position").exists());
    run(&cluster, "verify split").ok();

    cluster.at(2, "node remove 1 --force").ok();
    run(&cluster, "backup without").ok();
    assert_eq!(keys(run(&cluster, "export k --from-backup without")), ["second"]);

    cluster.node(2).stop();
    cluster.node(3).stop();
    let alone = "server 1 cannot reach these members: 2, 3";
    run(&cluster, "backup alone").exits(6).says(alone);
    run(&cluster, "backup accepted --allow-partial").ok().says(alone);
    let node = cluster.address(1);
    run(&cluster, &format!("backup picked --node {node}")).exits(6).says(alone);
    run(&cluster, "verify picked").ok();
    run(&cluster, &format!("backup picked-accepted --node {node} --allow-partial")).ok().says(alone);
}

#[test]
fn a_backup_names_a_placement_that_is_stored_but_closed_and_not_listed() {
    let mut cluster = Cluster::start_holding(&["", "eu"], "");
    run(&cluster, "backup before").ok();
    cluster.create_placement("eu", &[2]);
    cluster.stop();
    let placements = cluster.node(2).data_dir().join("placements");
    let saved = cluster.directory().join("saved");
    fs::rename(&placements, &saved).unwrap();
    cluster.permit(2, "");
    for server_id in [1, 2] {
        fs::remove_dir_all(cluster.node(server_id).data_dir()).unwrap();
        run(&cluster, &format!("restore before --config node-{server_id}.toml")).ok();
    }
    fs::rename(saved, placements).unwrap();
    for server_id in [1, 2] {
        cluster.node(server_id).serve();
    }
    eventually("node 2 to close the placement", EQUAL_MAX, || cluster.listed("eu", 2));
    run(&cluster, "backup plain").exits(6).says("left out these placements: eu");
    run(&cluster, "backup excepted --except-placement eu").ok();
}

#[test]
fn a_stop_point_after_the_end_of_the_backups_is_rejected() {
    let mut cluster = start(1);
    run(&cluster, "backup monday").ok();
    put(&cluster, 1, "key");
    run(&cluster, "backup tuesday --since monday").ok();
    cluster.stop();
    let data_dir = cluster.node(1).data_dir();
    fs::remove_dir_all(&data_dir).unwrap();

    let export = "export k --from-backup monday --from-backup tuesday --until 2999-01-01T14:03";
    let restore = "restore monday tuesday --config node-1.toml --until 2999-01-01T14:03";
    for line in [export, restore] {
        let rejected = run(&cluster, line).exits(3).says("the backups end before the stop point");
        rejected.says("the stop point is 2999-01-01T14:03:00.000Z, and the backups end at 2");
    }
    assert!(!data_dir.exists());
    assert_eq!(keys(run(&cluster, &format!("{export} --allow-partial"))), ["key"]);
    run(&cluster, &format!("{restore} --allow-partial")).ok();

    let mut in_the_east = command();
    in_the_east.env("TZ", "JST-9").current_dir(cluster.directory()).args(export.split(' '));
    finish(in_the_east, b"").says("is read as UTC, which is 2999-01-01 23:03:00 on this machine").says("append +09:00");
}

#[test]
fn no_output_overwrites_a_backup() {
    let cluster = start(1);
    run(&cluster, "backup monday").ok();
    let gtid = put(&cluster, 1, "key");
    let increment = run(&cluster, "backup - --since monday").ok().stdout;
    fs::write(cluster.directory().join("tuesday"), &increment).unwrap();
    fs::write(cluster.directory().join("sunday.tar.zst"), "compressed").unwrap();

    run(&cluster, "export k --from-backup monday tuesday").exits(2).says("repeat --from-backup");
    for line in [
        "export k tuesday",
        "export k sunday.tar.zst",
        "export k monday/manifest.toml",
        &format!("export k --from-backup monday --before {gtid} --set-aside tuesday"),
        "backup wednesday --write-position tuesday",
    ] {
        run(&cluster, line).exits(2).says("would overwrite the backup");
    }
    run(&cluster, "verify monday tuesday").ok();
    for _ in 0..2 {
        run(&cluster, "export k k.jsonl").ok();
    }
}

mod long {
    use super::*;

    #[test]
    #[ignore = "needs libfaketime, named by POLYARCH_FAKETIME"]
    fn a_stop_time_is_rejected_if_a_fast_clock_has_dated_an_earlier_write_after_it() {
        let mut cluster = start(1);
        let library = std::env::var("POLYARCH_FAKETIME").expect("POLYARCH_FAKETIME names libfaketime.so.1");
        let clock = Clock::of(&mut cluster, 1, &library);
        run(&cluster, "backup monday").ok();
        put(&cluster, 1, "before");
        cluster.node(1).stop();
        clock.set_ahead(3_600);
        cluster.node(1).serve();
        let fast = put(&cluster, 1, "fast");
        let mistake = put(&cluster, 1, "mistake");
        run(&cluster, "backup tuesday --since monday").ok();
        let mut with_that_clock = command();
        with_that_clock.envs([("LD_PRELOAD", &*library), ("FAKETIME", "+3700"), ("FAKETIME_DONT_FAKE_MONOTONIC", "1")]);
        with_that_clock.env("POLYARCH_PROFILE", cluster.profile()).current_dir(cluster.directory());
        with_that_clock.args(["backup", "fast", "--since", "monday"]);
        finish(with_that_clock, b"").ok();

        let export = "export k --from-backup monday --from-backup tuesday";
        let later = jiff::Timestamp::now().as_second() + 1;
        run(&cluster, &format!("{} --until @{later}", export.replace("tuesday", "fast"))).exits(3).says(&fast);
        run(&cluster, &format!("{export} --until @{later}")).exits(3).says("a clock was wrong").says(&fast);
        assert_eq!(keys(run(&cluster, &format!("{export} --until @{later} --allow-partial"))), ["before"]);
        assert_eq!(keys(run(&cluster, &format!("{export} --before {mistake}"))), ["before", "fast"]);
    }
}
