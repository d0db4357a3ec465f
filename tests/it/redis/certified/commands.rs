//! Commands that work differently in a certified database.

use super::{cluster, is_certified};
use crate::certified::group::{VOTERS, other_voters};
use crate::redis::{WITHIN, each};
use crate::support::redis::Redis;

/// Adds more members than one write set can delete.
fn fill(redis: &mut Redis, key: &str) {
    for first in [0, 100, 200, 300] {
        let members = each(first..first + 100, " ", |member| format!("{member} {member:0200}"));
        redis.expect(&format!("ZADD {key} {members}"), "100");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn large_deletes_are_atomic_and_the_leader_sweeps_deleted_and_expired_keys() {
    let cluster = cluster(3, "[limits]\nvalue_bytes_max = 50000\nwrite_set_bytes_max = 65536\n");
    let [mut redis, mut other] = other_voters(cluster.wait_for_voters(&VOTERS)).map(|id| cluster.redis(id));
    fill(&mut redis, "big");
    redis.expect("SET small v; FLUSHDB", "OK; OK");
    other.expect("DBSIZE; ZCARD big; ZADD big 1 new; ZRANGE big 0 -1; DEL big", "0; 0; 1; [new]; 1");
    assert!(is_certified(&cluster, "redis-0"));

    fill(&mut redis, "big");
    redis.rejects("ZREMRANGEBYRANK big 1 -1", "too many elements");
    redis.expect("ZCARD big; DEL big", "400; 1");
    other.expect("EXISTS big; ZCARD big; DBSIZE; ZADD big 1 new; ZRANGE big 0 -1; DEL big", "0; 0; 0; 1; [new]; 1");

    // No command reads these keys again.
    redis
        .expect("SET lock v PX 100; HSET hash f v; PEXPIRE hash 100; RPUSH list a; PEXPIRE list 100", "OK; 1; 1; 1; 1");
    cluster.wait_until_equal(&VOTERS, WITHIN);
    cluster.wait_until_swept(&cluster.keyspace_id("redis-0")).await;
    cluster.wait_until_equal(&VOTERS, WITHIN);
}

#[test]
fn only_flushall_spans_both_kinds_of_databases() {
    let cluster = cluster(3, "");
    let [follower, _] = other_voters(cluster.wait_for_voters(&VOTERS));
    cluster.decided(follower, "keyspace certify redis-2").ok();
    let mut redis = cluster.redis(follower);
    redis.expect("SET k certified; SELECT 1; SET k plain", "OK; OK; OK");
    redis.rejects("MULTI; DEL k; SELECT 0; DEL k; EXEC", "certified");
    redis.rejects("SELECT 0; WATCH k; SELECT 1; MULTI; DEL k; EXEC", "certified");
    redis.expect("SELECT 1; GET k; SELECT 0; GET k", "OK; plain; OK; certified");
    redis.expect("MULTI; APPEND k !; SELECT 2; SET k v; EXEC", "OK; QUEUED; QUEUED; QUEUED; [10 OK OK]");

    redis.expect("FLUSHALL; DBSIZE; SELECT 1; DBSIZE; SELECT 0; DBSIZE", "OK; 0; OK; 0; OK; 0");
    assert_eq!(["redis-0", "redis-1", "redis-2"].map(|name| is_certified(&cluster, name)), [true, false, true]);
}

#[test]
fn pipelined_writes_of_different_keys_share_proposals() {
    const KEYS: usize = 200;
    let cluster = cluster(3, "");
    let [follower, other] = other_voters(cluster.wait_for_voters(&VOTERS));
    let received = || {
        cluster.wait_until_equal(&VOTERS, WITHIN);
        cluster.status(other).unwrap()["counters"]["received"].as_u64().unwrap()
    };
    let before = received();
    let mut redis = cluster.redis(follower);
    redis.expect(
        &each(0..KEYS, "; ", |key| format!("SET k{key} {key} NX; RPUSH l{key} a b")),
        &each(0..KEYS, "; ", |_| "OK; 2".to_owned()),
    );
    assert!(received() - before < KEYS as u64, "most commands have a write set of their own");
    redis.expect(
        &each(0..KEYS, "; ", |key| format!("INCR k{key}; LPOP l{key}; INCR k{key}; LLEN l{key}")),
        &each(0..KEYS, "; ", |key| format!("{}; a; {}; 1", key + 1, key + 2)),
    );
}

#[test]
fn a_large_or_rejected_write_does_not_change_the_others_in_its_pipeline() {
    let cluster = cluster(3, "[limits]\nchanges_max = 4000\n");
    let [mut redis, mut other] = [1, 2].map(|id| cluster.redis(id));
    let numbers = |count| each(0..count, " ", |number| number.to_string());
    let replies = redis.run(&format!(
        "SET first 1; SET a 1; RPUSH long {}; SET b 1; RPUSH rejected {}; SET c 1; LPUSH a x; SET d 1",
        numbers(2_000),
        numbers(5_000)
    ));
    let kinds: Vec<_> = replies.split("; ").filter_map(|reply| reply.split(' ').next()).collect();
    assert!(replies.starts_with("OK; OK; 2000; OK; ERR ") && kinds.ends_with(&["OK", "WRONGTYPE", "OK"]), "{replies}");
    other.expect("MGET a b c d; LLEN long; LINDEX long -1; EXISTS rejected", "[1 1 1 1]; 2000; 1999; 0");
}

#[test]
fn a_transaction_without_net_changes_aborts_a_watch() {
    let cluster = cluster(3, "");
    let [mut watcher, mut writer] = [1, 2].map(|id| cluster.redis(id));
    watcher.expect("WATCH k", "OK");
    writer.expect("MULTI; SET k 1; DEL k; EXEC", "OK; QUEUED; QUEUED; [OK 1]");
    watcher.run("MULTI; SET done 1; EXEC");
    watcher.expect("EXISTS done", "0");
}
