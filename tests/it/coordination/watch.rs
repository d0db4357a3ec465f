//! Watches that move between nodes, fall behind and end.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use futures_util::StreamExt;
use polyarch_client::{AppliedSet, Bytes, Client, Cursor, Dot, Operation, WatchEvent};
use serde_json::json;
use tokio::time::timeout;

use crate::coordination::ring::{ALL, SHORT_LOG, WITHIN, ring};
use crate::support::Cluster;
use crate::support::watcher::Watcher;
use crate::support::writers::{Pace, Rng, Writers};

#[test]
fn the_command_prints_each_change_resumes_at_another_node_and_ends_at_a_drop() {
    let mut cluster = ring("");
    cluster.at(1, "put k a/before v --write-concern all").ok();
    let watcher = Watcher::start(&cluster, &["k", "--prefix", "a/", "--node", &cluster.address(1), "--timeout", "1s"]);
    cluster.at(3, "put k other v").ok();
    let put = cluster.at(3, "put k a/1 v --json").ok().json();
    let first = watcher.line();
    assert_eq!(first["gtid"], put["gtid"]);
    let current = &first["changes"][0]["current"];
    assert_eq!(current["siblings"][0]["gtid"], put["gtid"]);
    let expected = json!([{"key": "a/1", "op": "put", "value": "v", "supersedes": [], "current": current}]);
    assert_eq!(first["changes"], expected);

    cluster.node(1).kill();
    assert!(watcher.note().contains("the watch continues"));
    cluster.at(3, "delete k a/1").ok();
    cluster.node(1).serve();
    let second = watcher.line();
    let absent = json!({"siblings": [], "context": null, "expires_ms": null});
    let expected = json!([{"key": "a/1", "op": "delete", "supersedes": [put["gtid"]], "current": absent}]);
    assert_eq!(second["changes"], expected);

    let cursor = first["cursor"].as_str().unwrap();
    let mut resumed = Watcher::start(&cluster, &["k", "--after", cursor, "--node", &cluster.address(4)]);
    assert_eq!(resumed.line()["gtid"], second["gtid"]);
    cluster.at(2, "keyspace drop k --yes").ok();
    assert!(resumed.note().contains("dropped"));
    assert_eq!(resumed.exit_code(), Some(3));
}

#[test]
fn the_command_prints_the_state_and_resumes_across_a_restart_a_rename_and_a_truncation() {
    let mut cluster = Cluster::start(1);
    cluster.at(1, "keyspace create k --kind mv").ok();
    cluster.at(1, "put k a 1").ok();
    let watcher = Watcher::start(&cluster, &["k", "--state"]);
    assert_eq!(watcher.line(), json!({"event": "reset"}));
    let listed = watcher.line();
    let scanned = cluster.at(1, "scan k --json").ok().json();
    ["key", "siblings", "context"].iter().for_each(|name| assert_eq!(listed["items"][0][name], scanned[name]));
    assert_eq!(listed["cursor"], json!(null));
    assert_eq!(watcher.line()["event"], "synced");

    cluster.node(1).stop();
    cluster.node(1).serve();
    cluster.at(1, "delete k a").ok();
    assert_eq!(watcher.line()["gone"], json!([{"key": "a"}]));
    cluster.at(1, "keyspace truncate k --yes").ok();
    assert_eq!(watcher.line()["event"], "reset");
    let synced = watcher.line();
    drop(watcher);

    cluster.at(1, "keyspace rename k n").ok();
    cluster.at(1, "put n b 2").ok();
    let mut resumed = Watcher::start(&cluster, &["k", "--state", "--after", synced["cursor"].as_str().unwrap()]);
    assert_eq!(resumed.line()["items"][0]["key"], "b");
    assert_eq!(resumed.line()["event"], "synced");
    cluster.at(1, "keyspace drop n --yes").ok();
    assert!(resumed.note().contains("dropped"));
    assert_eq!(resumed.exit_code(), Some(3));
}

/// A copy of the keyspace `k` that is maintained from a watch.
struct Follower {
    cursor: Cursor,
    values: BTreeMap<(Bytes, Dot), Bytes>,
    seen: BTreeSet<Dot>,
    /// For each reset: the writes seen before it, and a superset of the writes that it skipped.
    resets: Vec<(AppliedSet, AppliedSet)>,
}

impl Follower {
    /// Resumes at a node, and reads until `events` have arrived or none arrives for `idle`.
    async fn visit(&mut self, client: &Client, events: usize, idle: Duration) {
        let session = client.session();
        let cursor = Cursor::from_bytes(&self.cursor.to_bytes()).expect("it is a cursor");
        let mut watch = session.watch_after("k", "", cursor).await.expect("the node serves the watch");
        for _ in 0..events {
            let Ok(event) = timeout(idle, watch.next()).await else { break };
            let WatchEvent::Write(write) = event.expect("the watch continues").expect("the node is running") else {
                let applied = client.status().await.expect("the node responds").applied.into_iter().collect();
                self.resets.push((self.seen.iter().copied().collect(), applied));
                self.values = scan(&session).await;
                continue;
            };
            assert!(self.seen.insert(write.gtid), "{} arrived twice", write.gtid);
            for change in write.changes {
                change.supersedes.iter().for_each(|dot| _ = self.values.remove(&(change.key.clone(), *dot)));
                if let Operation::Put(value) = change.operation {
                    self.values.insert((change.key, write.gtid), value);
                }
            }
        }
        self.cursor = watch.cursor().clone();
    }
}

async fn scan(client: &Client) -> BTreeMap<(Bytes, Dot), Bytes> {
    let (mut scan, mut values) = (client.scan("k", ""), BTreeMap::new());
    while let Some((key, record)) = scan.next().await.expect("the node responds") {
        values.extend(record.siblings().iter().map(|sibling| ((key.clone(), sibling.dot), sibling.value.clone())));
    }
    values
}

#[test]
fn the_command_reports_a_reset_if_no_log_reaches_back_to_the_cursor() {
    let mut cluster = ring(SHORT_LOG);
    let watcher = Watcher::start(&cluster, &["k"]);
    cluster.at(1, "put k a v").ok();
    let line = watcher.line();
    drop(watcher);
    cluster.at(1, "put k b v").ok();
    cluster.truncate_logs(&ALL);
    let watcher = Watcher::start(&cluster, &["k", "--after", line["cursor"].as_str().unwrap()]);
    let reset = watcher.line();
    assert_eq!([&reset["reset"], &reset["gtid"], &reset["changes"]], [&json!(true), &json!(null), &json!([])]);
    cluster.at(2, "put k c v").ok();
    assert_eq!(watcher.line()["changes"][0]["key"], "c");
}

fn resident_mib(pid: u32) -> u64 {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).expect("the process runs");
    let line = status.lines().find_map(|line| line.strip_prefix("RssAnon:")).expect("Linux reports it");
    line.trim().trim_end_matches(" kB").parse::<u64>().expect("it is a number") >> 10
}

mod long {
    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    #[ignore = "long"]
    async fn a_watcher_that_moves_100_times_gets_each_change_once_or_a_reset() {
        let mut cluster = ring(SHORT_LOG);
        let (seed, mut rng) = Rng::from_environment();
        let clients = ALL.map(|id| cluster.client_of(id));
        let cursor = clients[0].watch("k", "").await.expect("the node responds").cursor().clone();
        let mut follower = Follower { cursor, values: BTreeMap::new(), seen: BTreeSet::new(), resets: Vec::new() };
        let writers =
            Writers::start_paced(&clients, 1, "k", seed, Pace { every: Duration::from_millis(10), padding: 0 });
        for step in 0..100 {
            let id = 1 + rng.below(4) as u32;
            if step == 60 {
                assert_eq!(follower.resets.len(), 0, "every log is complete so far");
                cluster.node(4).kill();
                cluster.truncate_logs(&[1, 2, 3]);
                cluster.node(4).serve();
                crate::support::eventually("a snapshot", WITHIN, || {
                    cluster.has_logged(4, "merged a snapshot").then_some(())
                });
            } else if step % 25 == 15 {
                cluster.node(id).kill();
                cluster.node(id).serve();
            }
            follower.visit(&cluster.client_of(id), 1 + rng.below(60) as usize, Duration::from_millis(50)).await;
        }
        let history = writers.finish().await;
        cluster.converge();
        let last =
            cluster.client_of(1).put("k", "last", "v").await.expect("the node responds").dot.expect("it is written");
        let deadline = Instant::now() + WITHIN;
        while !follower.values.contains_key(&("last".into(), last)) {
            assert!(Instant::now() < deadline, "the last write did not arrive");
            follower.visit(&cluster.client_of(1), usize::MAX, Duration::from_millis(200)).await;
        }
        assert!(follower.values == scan(&cluster.client_of(1)).await, "the copy differs from a scan");
        assert!(!follower.resets.is_empty() && follower.seen.len() > 200, "{} writes", follower.seen.len());
        for gtid in
            history.all_acked().iter().filter_map(|write| write.gtid).filter(|gtid| !follower.seen.contains(gtid))
        {
            let is_reset = follower.resets.iter().any(|(before, after)| !before.includes(gtid) && after.includes(gtid));
            assert!(is_reset, "{gtid} was skipped without a reset");
        }
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    #[ignore = "long"]
    async fn a_watcher_that_does_not_read_costs_bounded_memory_and_misses_nothing() {
        const WRITES: u64 = 400;
        const VALUE_BYTES: u64 = 256 << 10;
        let mut cluster = ring("[watch]\nlog_mib_min = 256\n");
        // Nodes 2 and 4 have the same position relative to the writer.
        let watcher = Watcher::start(&cluster, &["k", "--node", &cluster.address(2)]);
        let (client, mut written) = (cluster.client_of(1), Vec::new());
        for _ in 0..WRITES {
            written
                .extend(client.put("k", "a", vec![b'x'; VALUE_BYTES as usize]).await.expect("the node responds").dot);
        }
        cluster.converge();
        let [watched, other] = [2, 4].map(|id| resident_mib(cluster.node(id).pid().expect("it runs")));
        let (own, bound) = (resident_mib(watcher.pid()), (WRITES * VALUE_BYTES / 2) >> 20);
        assert!(
            own < bound && watched < other + bound,
            "watcher {own} MiB, its node {watched} MiB, another {other} MiB"
        );
        written.iter().for_each(|gtid| assert_eq!(watcher.line()["gtid"], gtid.to_string()));
    }
}
