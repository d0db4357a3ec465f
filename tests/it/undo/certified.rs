//! Certified Redis databases, whose writes need running voters.

use std::collections::{BTreeMap, BTreeSet};

use polyarch_client::redis::Value;
use polyarch_client::{Client, Dot, Lifetime};

use super::{call, gtids, period_of, run, start, undo};
use crate::support::writers::Rng;

const TYPES: [&str; 6] = ["string", "hash", "set", "zset", "list", "any"];
/// Deadlines are whole multiples of this, apart from the time that the test takes.
const DAY_MS: u64 = 86_400_000;

#[test]
fn a_certified_command_that_finds_a_key_expired_is_not_a_later_write() {
    let cluster = start(1);
    let mut redis = cluster.redis(1);
    redis.run("SELECT 1; RPUSH list a b; SADD set a");
    let period = period_of(|| _ = redis.run("PEXPIRE list 1; PEXPIRE set 1"));
    redis.expect("LREM list 0 a; SREM set a", "0; 0");

    assert_eq!(undo(&cluster, &period, 0), [""; 0]);
    redis.expect("LINDEX list 0; LINDEX list 1; SISMEMBER set a; TTL list; TTL set", "a; b; 1; -1; -1");
}

/// The oracle is database 3, which gets only the good writes.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn each_certified_key_equals_the_oracle_or_is_listed() {
    let (_, mut rng) = Rng::from_environment();
    let cluster = start(1);
    cluster.decided(1, "keyspace certify redis-3").ok();
    let client = cluster.client_of(1);
    let mut bad = Vec::new();
    let mut traces = BTreeMap::<String, Vec<(bool, String)>>::new();
    for value in 1..=120 {
        let of = TYPES[rng.below(6) as usize];
        let key = format!("{}-{of}", rng.below(3));
        let line = redis(of, &key, &mut rng, value);
        let Some(dot) = write(&client, &line).await else { continue };
        let is_bad = value > 70 && rng.below(2) == 0;
        if is_bad {
            bad.push(dot);
        } else {
            call(&client, 3, &line).await;
        }
        traces.entry(key).or_default().push((is_bad, line));
    }

    let finished = run(&cluster, &format!("undo {} --trust-other-writes --yes --json --old-values old", gtids(&bad)));
    assert!(matches!(finished.code, Some(0 | 6)), "{}", finished.stderr);
    let lines = finished.json_lines();
    assert!(lines.iter().any(|line| line["outcome"] == "reverted"), "{lines:?}");
    assert!(lines.iter().all(|line| !line["reason"].to_string().contains("attempts")), "{lines:?}");
    for (key, trace) in traces {
        let is_listed = lines.iter().any(|line| line["key"] == key.as_str() && line["outcome"] != "reverted");
        let has_later_write = !trace.is_sorted_by_key(|(is_bad, _)| *is_bad);
        assert!(!is_listed || has_later_write, "it is listed needlessly: {trace:?}");
        let is_replaced = trace.last().is_some_and(|(is_bad, line)| !is_bad && matches!(&line[..4], "SET " | "DEL "));
        if is_listed && !is_replaced {
            continue;
        }
        assert_eq!(read(&client, "redis-1", &key).await, read(&client, "redis-3", &key).await, "{trace:?}");
    }
    run(&cluster, &format!("undo {} --dry-run", gtids(&bad))).says("would revert 0 keys");
}

/// `None` if the command has no effect. It then still writes a receipt.
async fn write(client: &Client, line: &str) -> Option<Dot> {
    let replies = call(client, 1, line).await;
    let counts = !["HINCRBY", "HSET", "SADD", "ZADD"].iter().any(|name| line.starts_with(name));
    let has_no_effect = match &replies.values[0] {
        Value::Integer(number) => counts && *number == 0,
        reply => matches!(reply, Value::Null | Value::Error(_)),
    };
    replies.written.dot.filter(|_| !has_no_effect)
}

fn redis(of: &str, key: &str, rng: &mut Rng, value: u64) -> String {
    let name = ["a", "b", "c"][rng.below(3) as usize];
    let of = if of == "any" { TYPES[rng.below(5) as usize] } else { of };
    match (of, rng.below(10)) {
        (_, 0) => format!("DEL {key}"),
        ("string", 9) => format!("SET {key} {value}000 PX {}", value * DAY_MS),
        (_, 1 | 9) => format!("PEXPIRE {key} {}", value * DAY_MS),
        (_, 8) => format!("PERSIST {key}"),
        ("string", 2..=4) => format!("SET {key} {value}000"),
        ("string", _) => format!("INCRBY {key} {value}"),
        ("hash", 2) => format!("HDEL {key} {name}"),
        ("hash", 3..=4) => format!("HINCRBY {key} {name} {value}"),
        ("hash", _) => format!("HSET {key} {name} {value}000"),
        ("set", 2..=3) => format!("SREM {key} {name}"),
        ("set", _) => format!("SADD {key} {name}"),
        ("zset", 2) => format!("ZREM {key} {name}"),
        ("zset", 3..=4) => format!("ZINCRBY {key} {value}.5 {name}"),
        ("zset", _) => format!("ZADD {key} {value}000 {name}"),
        (_, 2) => format!("LPOP {key}"),
        (_, 3) => format!("LSET {key} -1 {value}"),
        _ => format!("RPUSH {key} {value}"),
    }
}

/// The values of a key, and its time to live in days.
async fn read(client: &Client, keyspace: &str, key: &str) -> (BTreeSet<String>, Option<u64>) {
    let record = client.get(keyspace, key).await.unwrap();
    let values = record.iter().flat_map(|record| record.values()).map(|value| value.escape_ascii().to_string());
    let days = match client.ttl(keyspace, key).await {
        Ok(Lifetime::Limited { ttl_ms, .. }) => Some((ttl_ms + DAY_MS / 2) / DAY_MS),
        _ => None,
    };
    (values.collect(), days)
}
