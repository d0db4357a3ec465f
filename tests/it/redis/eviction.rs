//! `polyarch keyspace limit`, and what clients and operators see of eviction.

use serde_json::json;

use super::{WITHIN, cluster, each};
use crate::support::http;
use crate::support::redis::open_gateway;
use crate::support::{Cluster, eventually};

#[test]
fn a_database_above_its_limit_loses_its_least_recently_written_keys_on_all_nodes() {
    let cluster = cluster(2);
    let mut redis = cluster.redis(2);
    let set = |keys| each(keys, "; ", |key| format!("SET k{key} {key:01000}"));
    let exists = |keys| format!("EXISTS {}", each(keys, " ", |key| format!("k{key}")));
    redis.run(
        "SELECT 1; SET other v; SELECT 0; HSET hash f v; RPUSH list v; ZADD zset 1 m; XADD stream * f v; INCR sum",
    );
    redis.run(&set(0..900));
    cluster.at(2, "keyspace limit redis-0 1MB").ok();
    redis.run(&format!("{}; {}", set(0..10), set(900..1_300)));
    eventually("the eviction", WITHIN, || (redis.run("DBSIZE").parse::<u32>().unwrap() <= 961).then_some(()));
    cluster.wait_until_equal(&[1, 2], WITHIN);
    for id in [1, 2] {
        let mut redis = cluster.redis(id);
        redis.expect(&format!("{}; {}; {}", exists(0..10), exists(10..300), exists(500..1_300)), "10; 0; 800");
        redis.expect("EXISTS hash list zset stream sum; SELECT 1; EXISTS other", "0; OK; 1");
    }
}

#[test]
fn a_limit_is_shown_reported_kept_and_removed() {
    let mut cluster = Cluster::prepare(1);
    let address = cluster.unused_address();
    cluster.begin(&format!("{}[metrics]\nlisten = '{address}'\n", open_gateway()));
    assert_eq!(cluster.at(1, "keyspace limit redis-0").ok().text(), "no limit\n");
    cluster.at(1, "keyspace limit redis-0 10KiB").ok();
    cluster.at(1, "keyspace truncate redis-0 --yes").ok();
    cluster.node(1).stop();
    cluster.node(1).serve();
    let shown = cluster.at(1, "keyspace limit redis-0 --json").ok().json();
    assert_eq!(shown, json!({ "keyspace": "redis-0", "limit_bytes": 10_240 }));

    let mut redis = cluster.redis(1);
    redis.expect("CONFIG GET maxmemory*", "[maxmemory 10240 maxmemory-policy allkeys-lru]");
    redis.expect("SELECT 1; CONFIG GET maxmemory*; SELECT 0", "OK; [maxmemory 0 maxmemory-policy noeviction]; OK");
    let info = redis.run("INFO memory");
    assert!(info.contains(r"maxmemory:10240\r\nmaxmemory_human:10.00K\r\nmaxmemory_policy:allkeys-lru"), "{info}");
    redis.expect(&format!("SET old {0:06000}; WATCH old; SET new {0:06000}", 0), "OK; OK; OK");
    eventually("the count in INFO", WITHIN, || redis.run("INFO stats").contains(r"evicted_keys:1\r").then_some(()));
    redis.expect("MULTI; PING; EXEC; KEYS *", "OK; QUEUED; nil; [new]");
    for sample in [
        r#"database_limit_bytes{keyspace="redis-0"} 10240"#,
        r#"database_bytes{keyspace="redis-0"} 60"#,
        "evicted_keys_total 1\n",
    ] {
        eventually(sample, WITHIN, || {
            let metrics = http::get(&format!("http://{address}/metrics")).text();
            metrics.contains(&format!("\npolyarch_{sample}")).then_some(())
        });
    }

    cluster.at(1, "keyspace limit redis-0 --remove").ok();
    assert!(cluster.at(1, "keyspace limit redis-0 --remove --json").ok().json()["gtid"].is_null());
    redis.expect("CONFIG GET maxmemory-policy", "[maxmemory-policy noeviction]");
    cluster.at(1, "keyspace limit redis-0 1GiB").ok();
    cluster.at(1, "keyspace drop redis-0 --yes").ok();
    redis.expect("SET k v; CONFIG GET maxmemory", "OK; [maxmemory 0]");

    cluster.at(1, "certify voters 1").ok();
    cluster.at(1, "keyspace create plain --kind lww").ok();
    cluster.at(1, "keyspace create redis-3 --kind redis --certified").ok();
    cluster.at(1, "keyspace limit plain 1GiB").exits(3).says("only a Redis database");
    cluster.at(1, "keyspace limit redis-3 1GiB").exits(3).says("certified");
    cluster.at(1, "keyspace limit redis-16 1GiB").says("redis-16");
    cluster.at(1, "keyspace limit redis-0 10").exits(2).says("unit");
}
