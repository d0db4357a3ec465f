//! The ledger has every loser, also a delete, and a restore loses no later write.

use serde_json::Value;

use crate::support::redis::open_gateway;
use crate::support::{Cluster, EQUAL_MAX, eventually};

/// Runs each line at its node, in this order, while the two nodes are cut off from each other.
fn apart(cluster: &Cluster, lines: &[(u32, &str)]) {
    cluster.wait_until_equal(&[1, 2], EQUAL_MAX);
    cluster.cut(1, 2);
    for (at, line) in lines {
        cluster.at(*at, line).ok();
    }
    cluster.mend(1, 2);
    cluster.wait_until_equal(&[1, 2], EQUAL_MAX);
}

/// The state and the sorted values of each conflict of a key, the unresolved ones first.
fn listed(cluster: &Cluster, id: &str) -> Vec<String> {
    let describe = |conflict: &Value| {
        let mut values: Vec<&str> = conflict["values"].as_array().unwrap().iter().map(text).collect();
        values.sort_unstable();
        format!("{} {}", conflict["state"].as_str().unwrap(), values.join(" "))
    };
    cluster.at(1, &format!("conflicts show {id} --json")).ok().json_lines().iter().map(describe).collect()
}

fn text(value: &Value) -> &str {
    if value["deleted"] == true { "deleted" } else { value["value"].as_str().unwrap() }
}

/// A command for a conflicting value of a key.
fn choosing(cluster: &Cluster, verb: &str, id: &str, value: &str) -> String {
    let conflicts = cluster.at(1, &format!("conflicts show {id} --json")).ok().json_lines();
    let mut values = conflicts.iter().flat_map(|conflict| conflict["values"].as_array().unwrap());
    let gtid = values.find(|one| text(one) == value).unwrap()["gtid"].as_str().unwrap();
    format!("conflicts {verb} {id} --sibling {gtid}")
}

#[test]
fn deletes_and_the_values_that_they_hide_are_listed_and_either_side_can_be_kept() {
    let cluster = Cluster::start(3);
    let run = |line: &str| cluster.at(1, line);
    let choose = |verb, id, value| run(&choosing(&cluster, verb, id, value));
    run("keyspace create sessions --kind lww").ok();
    run("keyspace create carts --kind mv").ok();
    cluster.wait_until_equal(&[1, 2, 3], EQUAL_MAX);
    // The sweeper removes no absent key while a member is unreachable.
    cluster.isolate(3);
    for key in ["sessions out", "sessions back", "sessions late", "carts kept", "carts gone"] {
        run(&format!("put {key} first")).ok();
    }
    apart(
        &cluster,
        &[
            (1, "delete sessions late"),
            (2, "put sessions out user"),
            (2, "put sessions back user"),
            (2, "put sessions late user"),
            (2, "put sessions code loser"),
            (2, "put carts kept milk --replace"),
            (2, "put carts gone milk --replace"),
            (1, "delete sessions out"),
            (1, "delete sessions back"),
            (1, "put sessions code winner --ttl 1s"),
            (1, "delete carts kept"),
            (1, "delete carts gone"),
        ],
    );

    let is_absent = |id: &str| run(&format!("conflicts show {id}")).ok().text().contains("the key is absent");
    assert!(run("conflicts show sessions/late").ok().text().contains("reads return the value of 2-"));
    assert_eq!(listed(&cluster, "sessions/late"), ["merged deleted user"]);
    choose("restore", "sessions/late", "deleted").ok();
    run("get sessions late").exits(1);

    assert!(is_absent("sessions/out"));
    assert!(run("conflicts list --keyspace sessions").ok().text().contains("(deleted) (server 1"));
    choose("resolve --replace", "sessions/out", "deleted").ok();
    assert_eq!(listed(&cluster, "sessions/out"), ["settled deleted user"]);
    run("get sessions out").exits(1);

    choose("resolve --replace", "sessions/back", "user").ok();
    choose("restore", "sessions/back", "deleted").exits(3).says("not part of the conflict");
    assert_eq!(run("get sessions back").ok().text(), "user");

    eventually("the expiry", EQUAL_MAX, || is_absent("sessions/code").then_some(()));
    assert_eq!(listed(&cluster, "sessions/code"), ["merged loser winner"]);
    choose("resolve --replace", "sessions/code", "loser").ok();
    assert_eq!(run("get sessions code").ok().text(), "loser");

    for (id, value) in [("carts/kept", "milk"), ("carts/gone", "deleted")] {
        assert_eq!(listed(&cluster, id), ["open deleted milk"]);
        choose("resolve --replace", id, value).ok();
        assert_eq!(listed(&cluster, id), ["settled deleted milk"]);
    }
    assert_eq!(run("get carts kept").ok().text(), "milk");
    run("get carts gone").exits(1);
}

#[test]
fn a_restore_keeps_later_values_and_increments() {
    let cluster = Cluster::start_with(2, &open_gateway());
    let run = |line: &str| cluster.at(1, line);
    let restore = |id, value| run(&choosing(&cluster, "restore", id, value));
    run("keyspace create limits --kind lww").ok();
    run("keyspace create stock --kind counter").ok();
    cluster.redis(1).expect("SET k 1", "OK");
    apart(
        &cluster,
        &[
            (1, "put limits k 250"),
            (1, "put stock k 250"),
            (1, "put redis-0 k 250"),
            (2, "put limits k 10"),
            (2, "put stock k 10"),
            (2, "put redis-0 k 10"),
        ],
    );
    for (keyspace, id) in [("limits", "limits/k"), ("stock", "stock/k"), ("redis-0", "redis-0/k")] {
        assert_eq!(listed(&cluster, id), ["merged 10 250"]);
        run(&format!("put {keyspace} k 777")).ok();
        restore(id, "250").ok();
        assert_eq!(run(&format!("get {keyspace} k")).ok().text().trim(), "250");
        assert_eq!(listed(&cluster, id), ["merged 250 777", "settled 10 250"]);
    }

    run("increment stock k 3").ok();
    run(&choosing(&cluster, "resolve --replace", "stock/k", "777")).ok();
    assert_eq!(run("get stock k").ok().text().trim(), "780");

    cluster.redis(1).expect("INCR k", "251");
    restore("redis-0/k", "10").exits(3).says("not part of the conflict");
    cluster.redis(1).expect("GET k", "251");
}
