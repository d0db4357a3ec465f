//! The rule of each kind and Redis type.

use serde_json::json;

use super::{gtid_of, instant, period_of, run, start, undo};
use crate::support::redis::open_gateway;
use crate::support::{Cluster, EQUAL_MAX, eventually};

fn all(cluster: &Cluster, server_id: u32, lines: &[&str]) {
    for line in lines {
        cluster.at(server_id, line).ok();
    }
}

fn get(cluster: &Cluster, key: &str) -> String {
    cluster.at(1, &format!("get {key}")).ok().text().split_whitespace().collect::<Vec<_>>().join(" ")
}

fn deadline(cluster: &Cluster, key: &str) -> Option<u64> {
    cluster.at(1, &format!("ttl {key} --json")).ok().json()["deadline_ms"].as_u64()
}

#[test]
fn every_kind_is_reverted_once_and_later_writes_stay() {
    let cluster = start(1);
    for kind in ["lww", "mv", "doc", "set", "counter"] {
        cluster.at(1, &format!("keyspace create {kind} --kind {kind}")).ok();
    }
    cluster.decided(1, "keyspace create exact --kind doc --certified").ok();
    all(&cluster, 1, &["put lww a old --ttl 1h", "put lww b old", "put lww c old", "put mv a old", "add set a x y"]);
    all(&cluster, 1, &[r#"put doc a {"x":{"y":1},"z":1} --ttl 1h"#, r#"put doc b {"x":1}"#, r#"put exact a {"x":1}"#]);
    all(&cluster, 1, &["increment counter a 10", "increment counter b 10", "increment counter c 10"]);
    let deadlines = ["lww a", "doc a"].map(|key| deadline(&cluster, key).unwrap());
    let period = period_of(|| {
        all(&cluster, 1, &["put lww a bad", "put lww b bad", "expire lww c 1ms", "put lww new bad", "delete mv a"]);
        all(&cluster, 1, &[r#"patch doc a {"x":5,"new":1}"#, r#"patch doc b {"x":2}"#, r#"patch exact a {"x":2}"#]);
        all(&cluster, 1, &["remove set a x", "add set a bad", "increment counter a 5", "delete counter b"]);
        all(&cluster, 1, &["increment counter c 5", "increment counter new 1"]);
    });
    all(&cluster, 1, &["put lww b good", r#"patch doc a {"z":2}"#, "delete doc b", "add set a z"]);
    all(&cluster, 1, &["increment counter a 1", "increment counter b 1", "put counter c 7"]);

    run(&cluster, &format!("undo {period}")).exits(2).says("fields or values of `new`; keep `b`").says("--yes");
    let planned = run(&cluster, &format!("undo {period} --dry-run")).ok().says("would revert 10 keys").text();
    assert!(planned.contains("reverted    lww       new\n"), "{planned}");
    assert_eq!(get(&cluster, "lww a"), "bad");

    let kept = ["kept counter c", "kept doc b", "kept lww b"];
    assert_eq!(undo(&cluster, &period, 0), [kept[0], "merged doc a", kept[1], kept[2]]);
    cluster.at(1, "increment counter a 100").ok();
    assert_eq!(undo(&cluster, &period, 0), kept);

    let values = ["lww a", "lww b", "lww c", "mv a", "set a", "counter a", "counter b", "counter c"];
    assert_eq!(values.map(|key| get(&cluster, key)), ["old", "good", "old", "old", "x y z", "111", "11", "7"]);
    assert_eq!(cluster.at(1, "get doc a").ok().json(), json!({"x": {"y": 1}, "z": 2}));
    assert_eq!(cluster.at(1, "get exact a").ok().json(), json!({"x": 1}));
    for key in ["lww new", "doc b", "counter new"] {
        cluster.at(1, &format!("get {key}")).exits(1);
    }
    assert!(deadline(&cluster, "lww a").unwrap().abs_diff(deadlines[0]) < 15_000);
    assert_eq!([deadline(&cluster, "doc a"), deadline(&cluster, "lww c")], [Some(deadlines[1]), None]);
    let trail = cluster.at(1, "audit --action undo --json").ok().json_lines();
    let backups = cluster.at(1, "audit --action backup --json").ok().json_lines();
    assert!(!backups.is_empty() && backups.iter().all(|entry| entry["detail"].as_str().unwrap().ends_with("an undo")));
    assert!(trail.len() == 1 && trail[0]["detail"].as_str().unwrap().contains("keys: 20"), "{trail:?}");
}

#[test]
fn every_redis_type_is_reverted_once_in_both_kinds_of_database() {
    let cluster = start(1);
    let long = "f".repeat(40_000);
    for database in [0, 1] {
        let mut redis = cluster.redis(1);
        redis.run(&format!("SELECT {database}; SET s old PXAT 99000000000000; INCRBY n 10; INCRBYFLOAT f 0.1"));
        redis.run(&format!("HSET h a 1 b 2 {long} 3; SADD m a b; ZADD z 1.5 a inf b; PFADD p a b; HSET other a 1"));
        redis.run("RPUSH gone a b; RPUSH popped a b c; RPUSH pushed a; RPUSH changed a b; SADD emptied a b; SET t 1");
        redis.run("XADD x 1-1 a 1; XGROUP CREATE x g 0; XREADGROUP GROUP g c STREAMS x >; XADD added 1-1 a 1");
        redis.run("PEXPIREAT gone 99000000000000; SET later old");
        let period = period_of(|| {
            redis.run(&format!("SET s bad; DEL n p gone x changed later; INCRBYFLOAT f 0.2; HDEL h {long}"));
            redis.run("HSET h a bad new bad; HINCRBY h b 5; SREM m a; SADD m bad; ZINCRBY z 2 a; ZREM z b");
            redis
                .run("LPOP popped 2; RPUSH pushed bad; SREM emptied a; SET other bad; PEXPIRE t 1; XADD added 2-1 a 2");
        });
        redis.run("INCR n; INCRBYFLOAT f 1; HINCRBY h b 1; SADD m c; ZINCRBY z 1 a; RPUSH pushed b; RPUSH changed c");
        redis.run("SREM emptied b; SET later new; DEL later");
        eventually("the expiry", EQUAL_MAX, || (redis.run("EXISTS t") == "0").then_some(()));

        // Pipelined commands of a certified database share a transaction.
        let period = format!("{period} --split-transactions");
        let named = |lines: &[&str]| -> Vec<String> {
            lines.iter().map(|line| line.replace(' ', &format!(" redis-{database} "))).collect()
        };
        let listed = ["unresolved added", "unresolved changed", "unresolved emptied", "kept later", "merged pushed"];
        assert_eq!(undo(&cluster, &period, 6), named(&listed));
        redis.expect("INCR n; LPOP popped; XADD x 2-1 a 2", "12; a; 2-1");
        assert_eq!(undo(&cluster, &period, 6), named(&listed[..4]));

        redis
            .expect("MGET s n f t later; PEXPIRETIME s; TTL t; PFCOUNT p", "[old 12 1.1 1 nil]; 99000000000000; -1; 2");
        redis.expect(&format!("HMGET h a b new {long}; SMEMBERS m; HGETALL other"), "[1 3 nil 3]; [a b c]; [a 1]");
        redis.expect("ZRANGE z 0 -1 WITHSCORES; XLEN x; XACK x g 1-1", "[a 2.5 b inf]; 2; 1");
        redis.expect("LRANGE gone 0 -1; PEXPIRETIME gone; LRANGE popped 0 -1", "[a b]; 99000000000000; [b c]");
        redis.expect("LRANGE pushed 0 -1; LRANGE changed 0 -1; EXISTS emptied; DBSIZE", "[a b]; [c]; 0; 15");
        run(&cluster, &format!("import redis-{database} old/redis-{database}.jsonl --replace")).ok();
        redis.expect("LRANGE changed 0 -1; SMEMBERS emptied; XLEN added", "[a b]; [a b]; 1");

        let period = period_of(|| redis.expect("XGROUP DESTROY x g", "1"));
        redis.run("XADD x 3-1 a 3");
        assert_eq!(undo(&cluster, &period, 6), named(&["unresolved x"]));
    }
}

#[test]
fn a_selection_by_prefix_and_field_leaves_the_rest_of_a_write() {
    let cluster = Cluster::start_with(1, &open_gateway());
    let mut redis = cluster.redis(1);
    all(&cluster, 1, &["keyspace create d --kind doc", r#"put d eu/1 {"a":1,"b":1}"#, r#"put d us/1 {"a":1}"#]);
    redis.run("HSET eu/1 a 1 b 1; SET eu/2 1");
    let period = period_of(|| {
        all(&cluster, 1, &[r#"put d eu/1 {"a":2,"b":2}"#, r#"put d us/1 {"a":2}"#]);
        redis.run("HSET eu/1 a 2 b 2; SET eu/2 2");
    });
    assert!(undo(&cluster, &format!("{period} --keyspace d --prefix eu/ --field a"), 0).is_empty());
    assert_eq!(cluster.at(1, "get d eu/1").ok().json(), json!({"a": 1, "b": 2}));
    assert_eq!(cluster.at(1, "get d us/1").ok().json(), json!({"a": 2}));
    redis.expect("HMGET eu/1 a b", "[2 2]");
    assert!(undo(&cluster, &format!("{period} --field /b"), 0).is_empty());
    assert_eq!(cluster.at(1, "get d eu/1").ok().json(), json!({"a": 1, "b": 1}));
    redis.expect("HMGET eu/1 a b; GET eu/2", "[2 1]; 2");

    let creation = period_of(|| all(&cluster, 1, &[r#"put d new {"a":1,"b":1}"#]));
    run(&cluster, &format!("undo {creation} --field a --dry-run"))
        .ok()
        .says("removes the new fields or values of `new`");

    run(&cluster, &format!("undo {period} --field c --yes")).exits(1).says("no write of data matches");
    run(&cluster, &format!("undo {period} --keyspace typo --yes")).exits(3).says("typo");
    run(&cluster, "undo 9-00000009:9 --yes").exits(2).says("has no write 9-00000009:9");
    run(&cluster, "undo --since 1h --yes").exits(2).says("--until");
    let created = gtid_of(cluster.at(1, "keyspace create e --kind doc --json"));
    let put = gtid_of(cluster.at(1, "put e a {} --json"));
    run(&cluster, &format!("undo {created} {put} --yes")).exits(6).says(&format!("{created} changes no data"));
}

#[test]
fn an_undo_of_overlapping_writes_does_not_subtract_twice() {
    let cluster = Cluster::start(1);
    all(&cluster, 1, &["keyspace create c --kind counter", "increment c n 100"]);
    let [one, two] = [1, 2].map(|amount| gtid_of(cluster.at(1, &format!("increment c n {amount} --json"))));
    assert!(undo(&cluster, &one, 0).is_empty());
    assert_eq!(undo(&cluster, &format!("{one} {two}"), 6), ["unresolved c n"]);
    assert_eq!(get(&cluster, "c n"), "102");

    all(&cluster, 1, &["keyspace create v --kind lww", "put v k old"]);
    let since = instant();
    let [one, two] = [1, 2].map(|value| gtid_of(cluster.at(1, &format!("put v k {value} --json"))));
    assert!(undo(&cluster, &two, 0).is_empty());
    assert_eq!(undo(&cluster, &format!("{one} {two}"), 6), ["unresolved v k"]);
    run(&cluster, &format!("undo --since {since} --until now --yes")).exits(2).says("the period includes an undo");
    run(&cluster, &format!("undo --since {since} --until 2999-01-01 --yes")).exits(2).says("in the future");
}

#[test]
fn a_write_that_was_concurrent_with_a_revert_wins_in_the_end_and_old_conflicts_return() {
    let cluster = Cluster::start_with(2, &open_gateway());
    all(&cluster, 1, &["keyspace create lww --kind lww", "keyspace create mv --kind mv", "put lww a old"]);
    cluster.wait_until_equal(&[1, 2], EQUAL_MAX);
    cluster.cut(1, 2);
    cluster.at(1, "put mv a one").ok();
    cluster.at(2, "put mv a two").ok();
    cluster.mend(1, 2);
    cluster.wait_until_equal(&[1, 2], EQUAL_MAX);
    all(&cluster, 1, &["keyspace create doc --kind doc", r#"put doc a {"x":1,"y":1}"#]);
    cluster.redis(1).run("HSET session x 1 y 1; SET text old");
    let period = period_of(|| {
        all(&cluster, 1, &["put lww a bad", "put mv a bad", r#"patch doc a {"x":null}"#]);
        cluster.redis(1).run("HDEL session x; SET text bad");
    });
    cluster.wait_until_equal(&[1, 2], EQUAL_MAX);

    cluster.cut(1, 2);
    all(&cluster, 2, &["put lww a good", "delete doc a"]);
    cluster.redis(2).run("DEL session; SET text good");
    cluster.at(1, &format!("undo {period} --yes --timeout 5s")).exits(4).says("--force");
    cluster.at(1, &format!("undo {period} --yes --timeout 5s --force")).exits(6).says("when they are back");
    cluster.mend(1, 2);
    cluster.wait_until_equal(&[1, 2], EQUAL_MAX);
    assert_eq!(get(&cluster, "lww a"), "old");
    assert_eq!(undo(&cluster, &period, 0), ["kept doc a", "kept lww a", "kept redis-0 session", "kept redis-0 text"]);
    assert_eq!(get(&cluster, "lww a"), "good");
    cluster.at(1, "get doc a").exits(1);
    cluster.redis(1).expect("EXISTS session; GET text", "0; good");
    let siblings = cluster.at(2, "get mv a --json").json()["siblings"].clone();
    assert_eq!([&siblings[0]["value"], &siblings[1]["value"]], ["one", "two"]);
}

#[test]
fn a_field_that_had_two_shapes_is_unresolved_in_the_plan_too() {
    let cluster = Cluster::start(1);
    all(
        &cluster,
        1,
        &["keyspace create d --kind doc", r#"put d k {"b":1}"#, r#"put d k {"b":{"c":2}} --nothing-seen"#],
    );
    let mistake = gtid_of(cluster.at(1, "delete d k --json"));
    run(&cluster, &format!("undo {mistake} --dry-run")).says("cannot revert `k`");
    assert_eq!(undo(&cluster, &mistake, 6), ["unresolved d k"]);
    let old = std::fs::read_to_string(cluster.directory().join("old/d.jsonl")).unwrap();
    assert!(old.contains(r#"{\"b\":{\"c\":2}}"#), "{old}");
}
