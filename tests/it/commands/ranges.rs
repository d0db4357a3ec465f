//! Ranges, pins, ids and idempotency keys on the command line.

use std::collections::BTreeSet;

use serde_json::json;

use crate::support::{Cluster, EQUAL_MAX, Finished, eventually};

/// Runs a command at one node.
fn at(cluster: &Cluster, server_id: u32, line: &str) -> Finished {
    cluster.polyarch(line.split(' ').chain(["--node", &cluster.address(server_id)]))
}

fn writer(finished: Finished) -> String {
    finished.ok().json()["gtid"].as_str().unwrap().split('-').next().unwrap().to_owned()
}

#[test]
fn ranges_decide_who_writes_and_conditions_need_no_local() {
    let cluster = Cluster::start(2);
    let run = |line: &str| at(&cluster, 1, line);
    run("keyspace create k --kind lww --id-span 100").ok();
    run("put k 1 v --if-absent").exits(3).says("--local");
    run("ranges set k 1-100=1 101-200=2").exits(2).says("--integer");
    run("ranges set k --integer 1-100=1 100-200=2").exits(3).says("1-100=1 and 100-200=2 overlap");
    run("ranges set k --integer 1-100=7").exits(3).says("server 7 is not a member");
    run("ranges set k --integer 1-100=1").ok().keeps_silent();
    run("ranges set k --integer 101-200=2").ok().says("omit keys of 1-100=1,");
    run("ranges set k --integer 1-100=1 101-200=2").ok().keeps_silent();
    let listed = at(&cluster, 2, "ranges list k").ok().text();
    assert_eq!(listed, "policy route, order integer\n..0\tnobody\n1-100\t1\n101-200\t2\n201-\tnobody\n");
    assert_eq!(run("node list --json").ok().json_lines()[1]["ranges"], json!([{"keyspace": "k", "range": "101-200"}]));

    assert_eq!(at(&cluster, 2, "insert k v").ok().text(), "101\n");
    assert_eq!(writer(run("put k 101 w --if-value v --json")), "2");
    run("put k 101 x --if-value v").exits(3);
    assert_eq!(run("put k 201 v --json").exits(3).json(), json!({"error": "no-owner", "keyspace": "k", "key": "201"}));
    run("ranges move k 101-150 --to 1").ok();
    assert_eq!(writer(run("put k 101 x --json")), "1");

    let lines = ["1", "151"].map(|key| json!({"op": "put", "keyspace": "k", "key": key, "value": "v"}).to_string());
    let rejected = cluster.polyarch_with_input(["batch", "-", "--json"], lines.join("\n").as_bytes()).exits(3);
    assert_eq!(rejected.json(), json!({"error": "several-owners", "owners": [1, 2]}));
    let table: String = (1..=200).map(|key| format!("{key},v\n")).collect();
    let import = ["import", "k", "-", "--replace", "--json", "--write-concern", "all"];
    assert_eq!(cluster.polyarch_with_input(import, format!("key,value\n{table}").as_bytes()).ok().json()["put"], 200);
    assert_eq!(run("delete k --prefix 1 --json").ok().json()["deleted"], 111);

    run("ranges policy k refuse").ok();
    run("put k 151 v").exits(3).says(&cluster.address(2));
    run("keyspace unpin k").ok();
    assert_eq!(writer(at(&cluster, 2, "put k 1 v --json")), "2");
}

#[test]
fn a_change_stands_without_a_member_and_doctor_finds_misrouted_writes() {
    let cluster = Cluster::start(2);
    at(&cluster, 1, "keyspace create k --kind mv").ok();
    at(&cluster, 1, "keyspace pin k 2").ok();
    cluster.isolate(2);
    let unconfirmed = at(&cluster, 1, "ranges policy k prefer --timeout 1s --json").exits(5).says("the change stands");
    assert_eq!(unconfirmed.json(), json!({"error": "members-missing", "missing": [2]}));
    at(&cluster, 1, "put k a one").ok();
    at(&cluster, 2, "put k a two").ok();
    cluster.heal(2);

    let report = eventually("the conflict", EQUAL_MAX, || at(&cluster, 1, "doctor --json").ok().json_lines().pop());
    assert_eq!(report["cause"], "misrouted", "{report}");
    let remedy = report["to_do"][0].as_str().unwrap().split('`').nth(1).unwrap();
    at(&cluster, 1, remedy.strip_prefix("polyarch ").unwrap()).ok();
    assert_eq!(at(&cluster, 2, "ranges list k --json").ok().json()["policy"], "route");
}

#[test]
fn ids_are_distinct_and_a_write_with_a_key_is_applied_once() {
    let cluster = Cluster::start(1);
    let run = |line: &str| at(&cluster, 1, line);
    run("keyspace create k --kind counter --id-increment 3 --id-span 2").exits(3).says("at most the id span");
    run("keyspace create k --kind counter --id-increment 3").ok();
    assert_eq!(run("id next k --count 3").ok().text(), "1\n4\n7\n");
    run("id skip k 1000000").ok();
    assert!(run("id next k").ok().text().trim().parse::<u64>().unwrap() > 3_000_000);
    for scheme in ["sequence", "snowflake", "uuid4", "uuid7"] {
        // More than one response holds.
        let ids = run(&format!("id next k --scheme {scheme} --count 70000")).ok().text();
        assert_eq!(ids.lines().collect::<BTreeSet<_>>().len(), 70_000, "{scheme}");
    }

    let key = run("id next --scheme uuid7").ok().text();
    let increment = |amount: u32| run(&format!("increment k a {amount} --json --idempotency-key {}", key.trim()));
    assert_eq!(increment(5).ok().json()["gtid"], increment(5).ok().json()["gtid"]);
    increment(6).exits(3).says("already used for a different write");
    assert_eq!(run("get k a").ok().text(), "5");
}

#[test]
fn concurrent_range_maps_without_a_common_boundary_raise_an_alarm() {
    let cluster = Cluster::start(2);
    at(&cluster, 1, "keyspace create k --kind lww --write-concern all").ok();
    cluster.cut(1, 2);
    at(&cluster, 1, "ranges set k --integer 1-1000=1 --timeout 2s").exits(5);
    at(&cluster, 2, "ranges set k --integer 400-600=2 --timeout 2s").exits(5);
    cluster.mend(1, 2);
    cluster.wait_until_equal(&[1, 2], EQUAL_MAX);
    for id in [1, 2] {
        assert!(at(&cluster, id, "alarms").exits(1).text().contains("ranges-lost"));
    }
    at(&cluster, 2, "ranges set k --integer 1-1000=1").ok();
    assert!(!at(&cluster, 1, "alarms").text().contains("ranges-lost"));
}
