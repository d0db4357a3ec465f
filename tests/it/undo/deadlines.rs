//! Wrong deadlines among good writes.

use serde_json::json;

use super::{period_of, run, undo};
use crate::support::redis::open_gateway;
use crate::support::{Cluster, EQUAL_MAX, eventually};

fn start(nodes: u32) -> Cluster {
    let cluster = Cluster::start_with(nodes, &open_gateway());
    for kind in ["lww", "mv", "doc"] {
        cluster.at(1, &format!("keyspace create {kind} --kind {kind}")).ok();
    }
    cluster
}

fn all(cluster: &Cluster, server_id: u32, lines: &[&str]) {
    for line in lines {
        cluster.at(server_id, line).ok();
    }
}

/// The rounded time to live.
fn hours(cluster: &Cluster, key: &str) -> Option<u64> {
    let ttl_ms = cluster.at(1, &format!("ttl {key} --json")).ok().json()["ttl_ms"].as_u64();
    ttl_ms.map(|ttl_ms| (ttl_ms + 1_800_000) / 3_600_000)
}

/// The two nodes have the writes in different orders.
#[test]
fn a_wrong_deadline_is_reverted_although_a_write_at_another_site_hides_it() {
    for server_id in [1, 2] {
        let cluster = start(2);
        all(&cluster, 1, &[r#"put doc hidden {"a":1,"b":1}"#, r#"put doc passed {"a":1,"b":1}"#]);
        all(&cluster, 1, &[r#"put doc limited {"a":1,"b":1} --ttl 5h"#, "put lww extended old --ttl 5h"]);
        cluster.wait_until_equal(&[1, 2], EQUAL_MAX);
        cluster.cut(1, 2);
        let period = period_of(|| {
            all(&cluster, 1, &["expire doc hidden 1h", "expire doc passed 1ms", "expire doc limited 1h"]);
            cluster.at(1, "expire lww extended 9h").ok();
        });
        all(&cluster, 2, &[r#"put doc hidden {"a":2,"b":1}"#, r#"patch doc passed {"a":2}"#]);
        all(&cluster, 2, &[r#"patch doc limited {"a":2}"#, "put lww extended good --ttl 2h"]);
        cluster.mend(1, 2);
        cluster.wait_until_equal(&[1, 2], EQUAL_MAX);
        assert_eq!(cluster.at(1, "get doc passed").ok().json(), json!({"a": 2}));

        let selection = format!("{period} --node {}", cluster.address(server_id));
        let planned = run(&cluster, &format!("undo {selection} --dry-run")).ok().says("would revert 4 keys").text();
        assert_eq!(planned.matches("its deadline is uncertain").count(), 4, "{planned}");
        assert_eq!(undo(&cluster, &selection, 0).len(), 4);
        run(&cluster, &format!("undo {selection} --dry-run")).ok().says("would revert 0 keys");
        assert_eq!(hours(&cluster, "lww extended"), Some(2));
        for (key, expected) in [("hidden", None), ("passed", None), ("limited", Some(5))] {
            assert_eq!(cluster.at(1, &format!("get doc {key}")).ok().json(), json!({"a": 2, "b": 1}), "{key}");
            // The key now has the deadline of `b`.
            cluster.at(1, &format!(r#"patch doc {key} {{"a":null}}"#)).ok();
            assert_eq!(hours(&cluster, &format!("doc {key}")), expected, "{key}");
        }
    }
}

#[test]
fn a_field_that_was_swept_at_a_wrong_deadline_returns() {
    let cluster = start(2);
    cluster.at(1, r#"put doc k {"a":1,"b":1} --write-concern all"#).ok();
    cluster.cut(1, 2);
    cluster.at(2, r#"patch doc k {"a":2}"#).ok();
    let period = period_of(|| all(&cluster, 1, &["expire doc k 1ms"]));
    cluster.mend(1, 2);
    eventually("the patch", EQUAL_MAX, || (cluster.at(1, "get doc k").code == Some(0)).then_some(()));
    // A write removes the expired values of its key, as the sweeper does.
    cluster.at(1, r#"patch doc k {"c":3}"#).ok();
    assert_eq!(undo(&cluster, &period, 0), ["kept doc k"]);
    assert_eq!(cluster.at(2, "get doc k").ok().json(), json!({"a": 2, "b": 1, "c": 3}));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn the_sweep_of_a_deleted_keys_deadline_is_not_a_later_write() {
    let cluster = start(2);
    let mut redis = cluster.redis(1);
    redis.run("RPUSH list a b; EXPIRE list 18000; SET number 7 EX 18000; SADD set a; HSET hash a 1");
    cluster.at(1, "put lww raced old --ttl 5h").ok();
    cluster.wait_until_equal(&[1, 2], EQUAL_MAX);
    cluster.cut(1, 2);
    let period = period_of(|| {
        redis.run("DEL list number; EXPIRE set 3600; SREM set a; EXPIRE hash 3600; DEL hash");
        cluster.at(1, "delete lww raced").ok();
        cluster.at(2, "expire lww raced 1h").ok();
    });
    cluster.mend(1, 2);
    cluster.wait_until_equal(&[1, 2], EQUAL_MAX);
    for keyspace in ["redis-0", "lww"] {
        cluster.wait_until_swept(&cluster.keyspace_id(keyspace)).await;
    }

    assert_eq!(undo(&cluster, &period, 0), [""; 0]);
    redis.expect("LINDEX list 0; LINDEX list 1; GET number; SISMEMBER set a; HGET hash a", "a; b; 7; 1; 1");
    assert_eq!(["redis-0 list", "redis-0 number", "lww raced"].map(|key| hours(&cluster, key)), [Some(5); 3]);
    redis.expect("TTL set; TTL hash", "-1; -1");
}

#[test]
fn a_certified_command_that_finds_a_key_expired_is_not_a_later_write() {
    let cluster = super::start(1);
    let mut redis = cluster.redis(1);
    redis.run("SELECT 1; RPUSH list a b; SADD set a");
    let period = period_of(|| _ = redis.run("PEXPIRE list 1; PEXPIRE set 1"));
    redis.expect("LREM list 0 a; SREM set a", "0; 0");

    assert_eq!(undo(&cluster, &period, 0), [""; 0]);
    redis.expect("LINDEX list 0; LINDEX list 1; SISMEMBER set a; TTL list; TTL set", "a; b; 1; -1; -1");
}

#[test]
fn a_key_is_listed_if_the_log_does_not_determine_its_deadline() {
    let cluster = start(1);
    let mut redis = cluster.redis(1);
    all(&cluster, 1, &[r#"put doc put {"a":1} --ttl 5h"#, "put lww plain old --ttl 5h", "put mv added old"]);
    all(&cluster, 1, &["put mv several one --ttl 2h", "put mv several two --ttl 5h --nothing-seen"]);
    redis.run("SET appended a; SET persisted a EX 18000");
    let period = period_of(|| {
        all(&cluster, 1, &["persist doc put", "persist lww plain", "delete mv several", "expire mv added 1h"]);
        redis.run("EXPIRE appended 3600; PERSIST persisted");
    });
    all(&cluster, 1, &[r#"put doc put {"a":2}"#, "put mv added new --nothing-seen"]);
    redis.run("APPEND appended b; APPEND persisted b");

    let listed = ["doc put", "mv added", "mv several", "redis-0 appended", "redis-0 persisted"];
    assert_eq!(undo(&cluster, &period, 0), listed.map(|key| format!("kept {key}")));
    assert_eq!(["lww plain", "mv several"].map(|key| hours(&cluster, key)), [Some(5); 2]);
    redis.expect("GET appended; TTL appended", "ab; -1");
}
