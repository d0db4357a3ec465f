//! Incremental backups of a cluster with placements, and the export of an earlier state.

use std::fs;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use serde_json::json;

use crate::support::placements::contains;
use crate::support::redis::open_gateway;
use crate::support::{Cluster, EQUAL_MAX, Finished, command, eventually, finish};

const ALL: [u32; 3] = [1, 2, 3];

/// Runs a command in the cluster's directory.
fn run(cluster: &Cluster, line: &str, input: &[u8]) -> Finished {
    let mut command = command();
    command.env("POLYARCH_PROFILE", cluster.profile()).current_dir(cluster.directory()).args(line.split(' '));
    finish(command, input)
}

/// Waits until node 2 knows that node 1 holds a placement.
fn await_listing(cluster: &Cluster, placement: &str) {
    let has_node_1 = |listed: &serde_json::Value| listed["holders"][0]["server_id"] == 1;
    eventually("the placement's advertisement", EQUAL_MAX, || cluster.listed(placement, 2).filter(has_node_1));
}

/// A value of `--until` that is after all earlier writes and before all later ones.
fn stop_point() -> String {
    let now = || SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
    let point = Duration::from_secs(now().as_secs() + 1);
    eventually("the next second", EQUAL_MAX, || (now() > point + Duration::from_millis(1)).then_some(()));
    format!("@{}", point.as_secs())
}

fn keys(exported: &Finished) -> String {
    exported.json_lines().iter().map(|line| line["key"].as_str().unwrap()).collect::<Vec<_>>().join(" ")
}

#[test]
fn an_export_has_the_keys_that_were_alive_at_its_stop_point() {
    let cluster = Cluster::start_with(1, &open_gateway());
    let kinds = ["lww", "mv", "doc"];
    for kind in kinds {
        cluster.at(1, &format!("keyspace create {kind} --kind {kind}")).ok();
    }
    run(&cluster, "backup monday", b"").ok();
    for kind in kinds {
        cluster.at(1, &format!("put {kind} gone {{}} --ttl 1ms")).ok();
        cluster.at(1, &format!("put {kind} alive {{}} --ttl 8s")).ok();
    }
    let mut redis = cluster.redis(1);
    redis.expect("SET gone v PX 1; HSET alive f v; EXPIRE alive 8", "OK; 1; 1");
    let deadline_ms: u64 = redis.run("PEXPIRETIME alive").parse().unwrap();
    let until = stop_point();
    let later = cluster.at(1, "put lww later v --ttl 1ms --json").ok().json();
    eventually("the deadline", EQUAL_MAX, || (redis.run("EXISTS alive") == "0").then_some(()));
    run(&cluster, "backup tuesday --since monday", b"").ok();

    let export = |keyspace: &str, stop: &str| {
        run(&cluster, &format!("export {keyspace} --from-backup monday --from-backup tuesday{stop}"), b"").ok()
    };
    for keyspace in kinds.into_iter().chain(["redis-0"]) {
        assert_eq!(keys(&export(keyspace, &format!(" --until {until}"))), "alive");
        assert_eq!(keys(&export(keyspace, &format!(" --before {}", later["gtid"].as_str().unwrap()))), "alive");
        assert_eq!(keys(&export(keyspace, "")), "");
    }
    assert_eq!(export("redis-0", &format!(" --until {until}")).json()["deadline_ms"], deadline_ms);
}

/// Node 2 alone holds the placement `eu`, which has the key `old` in the backup `monday`.
fn with_backup_of_a_placement() -> Cluster {
    let cluster = Cluster::start_holding(&["us", "eu"], "[placement_storage]\nlog_hours_max = 1\n");
    cluster.create_placement("eu", &[2]);
    eventually("the placement's advertisement", EQUAL_MAX, || cluster.listed("eu", 1));
    cluster.at(2, "put k old v --placement eu").ok();
    run(&cluster, "backup monday", b"").ok();
    cluster
}

#[test]
fn a_placement_that_missed_increments_is_restored_to_a_time_in_that_gap() {
    let mut cluster = with_backup_of_a_placement();
    cluster.at(2, "put k gap v --placement eu").ok();
    let until = stop_point();
    cluster.at(2, "put k late v --placement eu").ok();
    cluster.node(2).stop();
    // The position passes through a directory, an archive and a position file.
    run(&cluster, "backup tuesday --since monday", b"").exits(6).says("placements: eu");
    let archive = run(&cluster, "backup - --since tuesday --except-placement eu", b"").ok().stdout;
    fs::write(cluster.directory().join("wednesday"), archive).unwrap();
    run(&cluster, "backup thursday --since wednesday --except-placement eu --write-position position", b"").ok();
    cluster.node(2).serve();
    cluster.wait_until_equal(&[1, 2], EQUAL_MAX);
    cluster.wait_until_equal_in("eu", &[2]);
    run(&cluster, "backup friday --since position", b"").ok();

    cluster.stop();
    fs::remove_dir_all(cluster.node(2).data_dir()).unwrap();
    let chain = "monday tuesday wednesday thursday friday";
    run(&cluster, &format!("verify {chain}"), b"").ok();
    run(&cluster, &format!("restore {chain} --config node-2.toml --until {until}"), b"").ok();
    cluster.node(2).serve();
    cluster.wait_until_equal_in("eu", &[2]);
    assert_eq!(keys(&cluster.at(2, "export k --placement eu").ok()), "gap old");
}

#[test]
fn an_omitted_placement_is_backed_up_in_full_if_its_log_is_too_short() {
    let mut cluster = with_backup_of_a_placement();
    cluster.at(2, "put k gap a-value-of-the-gap --placement eu").ok();
    run(&cluster, "backup tuesday --since monday --except-placement eu", b"").ok();
    cluster.node(2).stop();
    cluster.node(2).serve();
    let log = cluster.directory_of("eu", 2).join("log");
    eventually("the log to be removed", EQUAL_MAX, || {
        let segments = fs::read_dir(&log).unwrap().map(|segment| segment.unwrap().path());
        for segment in segments.filter_map(|path| fs::File::options().write(true).open(path).ok()) {
            segment.set_modified(SystemTime::now() - Duration::from_secs(2 * 3_600)).unwrap();
        }
        (!contains(&log, "a-value-of-the-gap")).then_some(())
    });
    cluster.wait_until_equal(&[1, 2], EQUAL_MAX);
    run(&cluster, "backup failed --since monday", b"").exits(6).says("no node can continue");
    run(&cluster, "backup wednesday --since tuesday", b"").ok().says("taking a full backup of placement `eu`");
    let export = "export k --placement eu --from-backup monday --from-backup tuesday --from-backup wednesday";
    assert_eq!(keys(&run(&cluster, export, b"").ok()), "gap old");
}

#[test]
fn a_placement_that_the_last_backup_omits_is_named_as_outdated() {
    let mut cluster = with_backup_of_a_placement();
    let until = stop_point();
    cluster.at(2, "put k new v --placement eu").ok();
    run(&cluster, "backup tuesday --since monday", b"").ok();
    run(&cluster, "backup wednesday --since tuesday --except-placement eu", b"").ok();
    let export = "export k --placement eu --from-backup monday --from-backup tuesday --from-backup wednesday";
    assert_eq!(keys(&run(&cluster, export, b"").exits(6).says("`eu` is outdated")), "new old");
    run(&cluster, &format!("{export} --allow-partial"), b"").ok().says("`eu` is outdated");
    assert_eq!(keys(&run(&cluster, &format!("{export} --until {until}"), b"").ok()), "old");

    cluster.stop();
    fs::remove_dir_all(cluster.directory_of("eu", 2)).unwrap();
    let restore = "restore monday tuesday wednesday --placement eu --config node-2.toml";
    run(&cluster, restore, b"").exits(6).says("`eu` is outdated");
}

#[test]
fn a_later_full_backup_of_a_placement_does_not_hide_its_earlier_chain() {
    let cluster = with_backup_of_a_placement();
    let until = stop_point();
    cluster.at(2, "put k new v --placement eu").ok();
    run(&cluster, "backup tuesday --since monday", b"").ok();
    stop_point();
    let after_tuesday = stop_point();
    cluster.at(2, "put k late v --placement eu").ok();
    run(&cluster, "backup full --placement eu", b"").ok();
    let export = "export k --placement eu --from-backup monday --from-backup tuesday --from-backup full";
    assert_eq!(keys(&run(&cluster, export, b"").ok()), "late new old");
    assert_eq!(keys(&run(&cluster, &format!("{export} --until {until}"), b"").ok()), "old");
    run(&cluster, &format!("{export} --until {after_tuesday}"), b"").exits(3).says("before the end of the full backup");
}

#[test]
fn one_chain_restores_the_root_and_the_permitted_placements_up_to_a_gtid() {
    let mut cluster = Cluster::start_holding(&["a,b", "a"], "");
    cluster.at(1, "keyspace create k --kind mv").ok();
    cluster.create_placement("a", &[1, 2]);
    let put = |key: &str, place: &str| {
        cluster.at(1, &format!("put k {key} v --write-concern all --json{place}")).ok().json()["gtid"].clone()
    };
    let inside = put("old", "");
    put("old", " --placement a");
    await_listing(&cluster, "a");
    let full = run(&cluster, "backup - --write-position position", b"").ok().says("placement `a`").stdout;

    cluster.create_placement("b", &[1]);
    for place in ["", " --placement a", " --placement b"] {
        put("new", place);
    }
    await_listing(&cluster, "b");
    let second = format!("--since position --node {}", cluster.address(2));
    let partial = run(&cluster, &format!("backup - {second} --write-position none"), b"");
    let partial = partial.exits(6).says("left out these placements: b").stdout;
    assert!(!cluster.directory().join("none").exists());
    run(&cluster, "verify -", &partial).exits(6).says("placements: b");
    let made = run(&cluster, &format!("backup excepted {second} --except-placement b --json"), b"").ok().json();
    assert_eq!([&made["donor"], &made["records"], &made["incremental"]], [&json!(2), &json!(0), &json!(true)]);
    assert_eq!(made["placements"]["a"]["incremental"], true);

    let first = run(&cluster, "backup - --since position", b"").ok().stdout;
    fs::write(cluster.directory().join("full.tar"), &full).unwrap();
    fs::write(cluster.directory().join("first.tar"), &first).unwrap();
    put("kept", "");
    let mistake = put("mistake", "");
    put("late", " --placement a");
    let last = run(&cluster, "backup - --since first.tar", b"").ok().stdout;
    let chain = [&full[..], &first, &last].concat();

    assert_eq!(run(&cluster, "verify - --json", &chain).ok().json()["clean"], true);
    run(&cluster, "verify full.tar first.tar excepted", b"").ok();
    run(&cluster, "verify full.tar -", &last).exits(3).says("the chain has a gap");
    run(&cluster, "backup other --since excepted/placements/a", b"")
        .exits(2)
        .says("no complete backup of this cluster");
    let exported = run(&cluster, "export k --placement a --from-backup -", &chain).ok().json_lines();
    assert_eq!(exported.iter().map(|line| line["key"].as_str().unwrap()).collect::<Vec<_>>(), ["late", "new", "old"]);

    cluster.stop();
    for server_id in [1, 2] {
        fs::remove_dir_all(cluster.node(server_id).data_dir()).unwrap();
    }
    let restore = |server_id: u32, gtid: &serde_json::Value| {
        run(&cluster, &format!("restore - --config node-{server_id}.toml --before {}", gtid.as_str().unwrap()), &chain)
    };
    run(&cluster, "restore first.tar --config node-1.toml", b"").exits(3).says("is an increment");
    restore(1, &inside).exits(3).says("before the end of the full backup");
    restore(1, &json!("9-00000009:9")).exits(2).says("do not contain");
    restore(1, &mistake).ok();
    restore(2, &mistake).exits(6).says("`b` is not restored, because the node's certificate does not permit it");
    assert!(cluster.directory_of("a", 2).exists() && !cluster.directory_of("b", 2).exists());

    // The state after a restore that was interrupted between the renames of two placements.
    for directory in [cluster.node(1).data_dir(), cluster.directory_of("b", 1)] {
        fs::rename(directory.join("identity.toml"), directory.join("restoring.toml")).unwrap();
    }
    let again = format!("restore - --config node-1.toml --before {} --allow-partial", mistake.as_str().unwrap());
    run(&cluster, &again, &chain).ok().says("kept placement `a`");

    for server_id in [1, 2] {
        cluster.node(server_id).serve();
    }
    cluster.wait_until_equal(&[1, 2], EQUAL_MAX);
    cluster.wait_until_equal_in("a", &[1, 2]);
    cluster.wait_until_equal_in("b", &[1]);
    for (place, expected) in [("", "kept new old"), (" --placement a", "new old"), (" --placement b", "new")] {
        let lines = cluster.at(1, &format!("export k{place}")).ok().json_lines();
        assert_eq!(lines.iter().map(|line| line["key"].as_str().unwrap()).collect::<Vec<_>>().join(" "), expected);
    }
    fs::write(cluster.directory().join("last.tar"), &last).unwrap();
    let continued = format!("backup - --since last.tar --except-placement * --node {}", cluster.address(1));
    run(&cluster, &continued, b"").exits(3).says("discarded in a restore").says("take a full backup");
}

#[test]
fn an_export_before_a_flush_is_merged_without_losing_later_writes() {
    let cluster = Cluster::start_with(3, &open_gateway());
    cluster.decided(1, "certify voters 1,2,3").ok();
    cluster.decided(1, "keyspace certify redis-1").ok();
    cluster.at(1, "keyspace create orders --kind doc").ok();
    cluster.wait_until_equal(&ALL, EQUAL_MAX);
    // Each write to Redis goes to the active-active and to the certified database.
    let write = |server_id: u32, commands: &str, replies: &str, order: &str| {
        for database in [0, 1] {
            cluster.redis(server_id).expect(&format!("SELECT {database}; {commands}"), &format!("OK; {replies}"));
        }
        cluster.at(server_id, order).ok();
        cluster.wait_until_equal(&ALL, EQUAL_MAX);
    };
    write(1, "HSET cart:7 apples 3; SADD tags new", "1; 1", r#"put orders 1001 {"item":"bike","state":"paid"}"#);
    run(&cluster, "backup monday", b"").ok();
    write(2, "RPUSH jobs a b", "2", r#"put orders 1002 {"item":"lamp","state":"paid"}"#);
    write(3, "SET motd hello", "OK", r#"put orders 1003 {"item":"desk"}"#);
    write(1, "SET token old", "OK", r#"put orders 1004 {"item":"sofa"}"#);

    cluster.redis(2).expect("FLUSHALL", "OK");
    cluster.at(2, "keyspace truncate orders --yes").ok();
    cluster.wait_until_equal(&ALL, EQUAL_MAX);
    write(1, "HSET cart:7 pears 1", "1", r#"patch orders 1001 {"note":"fragile"}"#);
    write(2, "RPUSH jobs c; SET token new", "1; OK", r#"patch orders 1002 {"state":"shipped"}"#);
    write(3, "SET fresh 1", "OK", r#"put orders 1003 {"item":"chair"}"#);
    write(1, "DEL token", "1", "delete orders 1003");

    let found = run(&cluster, "log find --min-deletes 3 --json", b"").ok().json_lines();
    assert_eq!(found.len(), 3);
    run(&cluster, "backup after --since monday", b"").ok();
    for write in found {
        let [name, gtid] = ["keyspace", "gtid"].map(|field| write[field].as_str().unwrap());
        let [deleted, changed] = if name == "orders" { ["1003", "1002"] } else { ["token", "jobs"] };
        let chain = "--from-backup monday --from-backup after";
        let export = format!("export {name} {name}.jsonl {chain} --before {gtid} --set-aside {name}.aside");
        run(&cluster, &export, b"").ok().says(&format!("set key `{deleted}` aside, because it has a later delete"));
        let imported = run(&cluster, &format!("import {name} {name}.jsonl --merge"), b"").exits(6);
        imported.says(&format!("key `{changed}` (line 2) keeps another value")).says("different values for 1 key");
    }

    cluster.wait_until_equal(&ALL, EQUAL_MAX);
    for server_id in ALL {
        for database in [0, 1] {
            let mut redis = cluster.redis(server_id);
            redis.expect(&format!("SELECT {database}; HMGET cart:7 apples pears; SISMEMBER tags new"), "OK; [3 1]; 1");
            redis.expect("MGET motd fresh token; LRANGE jobs 0 -1", "[hello 1 nil]; [c]");
        }
        let order = |key: u32| cluster.at(server_id, &format!("get orders {key}"));
        assert_eq!(order(1001).ok().json(), json!({"item": "bike", "state": "paid", "note": "fragile"}));
        assert_eq!(order(1002).ok().json(), json!({"item": "lamp", "state": "shipped"}));
        order(1003).exits(1);
        assert_eq!(order(1004).ok().json(), json!({"item": "sofa"}));
    }
    let aside = fs::read_to_string(cluster.directory().join("orders.aside")).unwrap();
    assert!(aside.lines().count() == 1 && aside.contains("desk"), "{aside}");
}

#[test]
fn a_merge_gives_its_deadline_only_to_the_keys_that_it_creates() {
    const KEYS: [&str; 6] = ["hash", "set", "zset", "list", "stream", "text"];
    let cluster = Cluster::start_with(1, &open_gateway());
    cluster.decided(1, "certify voters 1").ok();
    cluster.decided(1, "keyspace certify redis-1").ok();
    for database in [0, 1] {
        let mut redis = cluster.redis(1);
        redis.expect(&format!("SELECT {database}; HSET hash a 1; SADD set a; ZADD zset 1 a"), "OK; 1; 1; 1");
        redis.expect("XADD stream 1-1 a 1; XGROUP CREATE stream group 0; SET text a; HSET kept a 1", "1-1; OK; OK; 1");
        // It needs several writes.
        redis.expect(&format!("RPUSH list{}", " x".repeat(3_000)), "3000");
        for key in KEYS.iter().chain(&["kept"]) {
            redis.expect(&format!("PEXPIREAT {key} 99000000000000"), "1");
        }
        let file = cluster.at(1, &format!("export redis-{database}")).ok().stdout;
        redis.expect("FLUSHDB; HSET kept b 2", "OK; 1");
        run(&cluster, &format!("import redis-{database} - --merge"), &file).ok();
        for key in KEYS {
            redis.expect(&format!("PEXPIRETIME {key}"), "99000000000000");
        }
        redis.expect("LLEN list; XLEN stream; HMGET kept a b; TTL kept", "3000; 1; [1 2]; -1");
    }
}
