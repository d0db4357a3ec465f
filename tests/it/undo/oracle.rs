//! Random good and bad writes at three nodes, against an oracle that never applied the bad ones.
//!
//! The oracle is a second set of keyspaces in the same cluster. It gets each good write at the same node, and in the same
//! causal order. A good write that changes nothing is in no log, so the oracle does not get it either.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use polyarch_client::redis::Value;
use polyarch_client::{Batch, Client, Dot, KeyspaceKind, Lifetime, Session};
use serde_json::json;

use super::{call, gtids, run, start};
use crate::support::Cluster;
use crate::support::writers::{Rng, size};

const KINDS: [KeyspaceKind; 5] =
    [KeyspaceKind::Lww, KeyspaceKind::Mv, KeyspaceKind::Doc, KeyspaceKind::Set, KeyspaceKind::Counter];
/// The Redis databases, each with its oracle. The second pair is certified.
const DATABASES: [(u8, u8); 2] = [(0, 2), (1, 3)];
const TYPES: [&str; 6] = ["string", "hash", "set", "zset", "list", "any"];
const KEYS: u64 = 3;
/// Deadlines are whole multiples of this, apart from the time that the test takes.
const DAY_MS: u64 = 86_400_000;

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn each_key_equals_the_oracle_or_is_reported() {
    check(1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "long; .ci/long runs it"]
async fn each_key_equals_the_oracle_or_is_reported_in_many_histories() {
    check(size("POLYARCH_HISTORIES", 40)).await;
}

async fn check(histories: u64) {
    let (_, mut rng) = Rng::from_environment();
    let cluster = start(3);
    cluster.decided(1, "keyspace certify redis-3").ok();
    let client = cluster.client_of(1);
    for kind in KINDS {
        client.create_keyspace(kind.as_str(), kind).await.unwrap();
        client.create_keyspace(&format!("oracle-{}", kind.as_str()), kind).await.unwrap();
    }
    let mut counts = BTreeMap::<String, u64>::new();
    let mut violations = Vec::new();
    for number in 0..histories {
        let mut history = History::new(&cluster, number, Rng(rng.next()));
        history.write(&cluster).await;
        let finished = run(&cluster, &format!("undo {} --yes --json --old-values old", gtids(&history.bad)));
        assert!(matches!(finished.code, Some(0 | 6)), "{}", finished.stderr);
        let mut reported = BTreeSet::new();
        for line in finished.json_lines() {
            let [outcome, keyspace, key] =
                ["outcome", "keyspace", "key"].map(|name| line[name].as_str().unwrap().to_owned());
            if line["reason"].to_string().contains("attempts") {
                violations.push(format!("{line}:\n{}", history.trace(&keyspace, &key)));
            }
            if outcome != "reverted" {
                reported.insert((keyspace, key));
            }
            *counts.entry(outcome).or_default() += 1;
        }
        violations.extend(history.violations(&client, &reported).await);
        let repeated = run(&cluster, &format!("undo {} --dry-run", gtids(&history.bad)));
        if !repeated.stderr.contains("would revert 0 keys") {
            violations.push(format!("a repetition would write:\n{}{}", repeated.text(), repeated.stderr));
        }
    }
    println!("{counts:?}");
    assert!(violations.is_empty(), "{}", violations.join("\n\n"));
    assert!(counts["reverted"] >= 3 * histories, "{counts:?}");
}

struct History {
    number: u64,
    rng: Rng,
    /// Makes the values unique.
    writes: u64,
    sessions: [Session; 3],
    bad: Vec<Dot>,
    /// The writes of each keyspace and key.
    traces: BTreeMap<(String, String), Vec<String>>,
}

impl History {
    fn new(cluster: &Cluster, number: u64, rng: Rng) -> Self {
        let sessions = [1, 2, 3].map(|server_id| cluster.client_of(server_id).session());
        Self { number, rng, writes: 0, sessions, bad: Vec::new(), traces: BTreeMap::new() }
    }

    /// Good writes, then both kinds while node 3 is cut off, and then both kinds in one causal order.
    async fn write(&mut self, cluster: &Cluster) {
        for (writes, bad_percent, is_cut) in [(100, 0, false), (60, 50, true), (60, 50, false)] {
            self.sessions[0].with_timeout(Duration::from_secs(120)).synchronize().await.unwrap();
            if is_cut {
                cluster.isolate(3);
            }
            for _ in 0..writes {
                let node = self.rng.below(3) as usize;
                let is_bad = self.rng.below(100) < bad_percent;
                self.write_one(node, is_bad, is_cut).await;
                for other in (0..3).filter(|other| !is_cut || (*other == 2) == (node == 2)) {
                    self.sessions[other].join(&self.sessions[node].token()).unwrap();
                }
                // Concurrent writes must have the same order of timestamps in the oracle.
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
            if is_cut {
                cluster.heal(3);
            }
        }
    }

    async fn write_one(&mut self, node: usize, is_bad: bool, is_cut: bool) {
        self.writes += 1;
        let client = self.sessions[node].with_timeout(Duration::from_secs(120));
        let key = format!("{}-{}", self.number, self.rng.below(KEYS));
        let (name, dot, text) = if self.rng.below(5) < 2 {
            let kind = KINDS[self.rng.below(5) as usize];
            let choice = self.rng.next();
            let write = |keyspace: &str| native(client.batch(), kind, keyspace, &key, Rng(choice), self.writes);
            let (batch, text) = write(kind.as_str());
            let dot = batch.commit().await.unwrap().dot;
            if !is_bad && dot.is_some() {
                write(&format!("oracle-{}", kind.as_str())).0.commit().await.unwrap();
            }
            ((kind.as_str().to_owned(), key), dot, text)
        } else {
            let (database, oracle) = DATABASES[if is_cut { 0 } else { self.rng.below(2) as usize }];
            let of = TYPES[self.rng.below(6) as usize];
            let key = format!("{key}-{of}");
            let line = redis(of, &key, &mut self.rng, self.writes);
            let replies = call(&client, database, &line).await;
            // A certified command without effect still writes a receipt.
            let counts = !["HINCRBY", "HSET", "SADD", "ZADD"].iter().any(|name| line.starts_with(name));
            let has_no_effect = match &replies.values[0] {
                Value::Integer(number) => counts && *number == 0,
                reply => matches!(reply, Value::Null | Value::Error(_)),
            };
            let dot = replies.written.dot.filter(|_| !has_no_effect);
            if !is_bad && dot.is_some() {
                call(&client, oracle, &line).await;
            }
            ((format!("redis-{database}"), key), dot, line)
        };
        let Some(dot) = dot else { return };
        self.bad.extend(is_bad.then_some(dot));
        let quality = if is_bad { "bad" } else { "good" };
        self.traces.entry(name).or_default().push(format!("{quality} at node {}, cut {is_cut}: {text}", node + 1));
    }

    async fn violations(&self, client: &Client, reported: &BTreeSet<(String, String)>) -> Vec<String> {
        let mut violations = Vec::new();
        for (name @ (keyspace, key), writes) in &self.traces {
            let trace = self.trace(keyspace, key);
            if reported.contains(name) {
                let is_concurrent = |one: &&String| one.contains("cut true");
                let since_mistake = writes.iter().skip_while(|one| one.starts_with("good"));
                let is_justified =
                    since_mistake.chain(writes.iter().filter(is_concurrent)).any(|one| one.starts_with("good"));
                let is_needless = !is_justified && !key.ends_with("any");
                violations.extend(is_needless.then(|| format!("{keyspace} {key} is reported needlessly:\n{trace}")));
                // Even a reported key must have the result of a last write that is good, and replaces all of it.
                let last = writes.last().filter(|last| last.starts_with("good") && !is_concurrent(last));
                let replaces = |last: &String| [": delete", ": DEL ", ": SET "].iter().any(|word| last.contains(word));
                if !last.is_some_and(|last| replaces(last) || (last.contains(": put") && keyspace != "doc")) {
                    continue;
                }
            }
            let oracle = match DATABASES.iter().find(|(database, _)| *keyspace == format!("redis-{database}")) {
                Some((_, oracle)) => format!("redis-{oracle}"),
                None => format!("oracle-{keyspace}"),
            };
            let actual = read(client, keyspace, key).await;
            let expected = read(client, &oracle, key).await;
            if actual != expected {
                violations.push(format!("{keyspace} {key} is {actual:?}, and not {expected:?}:\n{trace}"));
            }
        }
        violations
    }

    fn trace(&self, keyspace: &str, key: &str) -> String {
        self.traces[&(keyspace.to_owned(), key.to_owned())].join("\n")
    }
}

fn native(batch: Batch, kind: KeyspaceKind, keyspace: &str, key: &str, mut rng: Rng, value: u64) -> (Batch, String) {
    let name = ["a", "b", "c"][rng.below(3) as usize];
    let ttl = Duration::from_millis(value * DAY_MS);
    let patch = |batch: Batch, patch: serde_json::Value| {
        (batch.patch(keyspace, key, patch.to_string()), format!("patch {patch}"))
    };
    let can_expire = !matches!(kind, KeyspaceKind::Set | KeyspaceKind::Counter);
    let whole = if kind == KeyspaceKind::Doc { json!({name: value}) } else { json!(value * 1_000) };
    match (kind, rng.below(if can_expire { 11 } else { 8 })) {
        (_, 8) => (batch.persist(keyspace, key), "persist".to_owned()),
        (_, 9) => {
            (batch.put(keyspace, key, whole.to_string()).expire(keyspace, key, ttl), format!("put {whole} ttl {value}"))
        }
        (_, 0) => (batch.delete(keyspace, key), "delete".to_owned()),
        (KeyspaceKind::Set, 1..=2) => (batch.remove(keyspace, key, [name]), format!("remove {name}")),
        (KeyspaceKind::Set, _) => (batch.add(keyspace, key, [name]), format!("add {name}")),
        (KeyspaceKind::Counter, 2..) => (batch.increment(keyspace, key, value as i64), format!("increment {value}")),
        (_, 1 | 10) if can_expire => (batch.expire(keyspace, key, ttl), format!("expire {value}")),
        (KeyspaceKind::Doc, 2) => {
            (batch.put(keyspace, key, json!({name: value}).to_string()), format!("put {name} {value}"))
        }
        (KeyspaceKind::Doc, 3) => patch(batch, json!({name: {"inner": value}})),
        (KeyspaceKind::Doc, 4) => patch(batch, json!({name: null, "id": value})),
        (KeyspaceKind::Doc, _) => patch(batch, json!({name: value})),
        _ => (batch.put(keyspace, key, (value * 1_000).to_string()), format!("put {value}000")),
    }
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
