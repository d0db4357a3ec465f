//! Undoing mistakes while applications write at three nodes.

use std::collections::BTreeSet;
use std::process::Stdio;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::scope;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use polyarch_client::{Batch, Client, KeyspaceKind};
use serde_json::{Value, json};
use tokio::task::block_in_place;

use super::{call, gtids, instant, run, start};
use crate::support::{Cluster, EQUAL_MAX, as_soon_as, command, finish};

const ALL: [u32; 3] = [1, 2, 3];

#[test]
fn undoing_a_delete_revives_no_finished_job_and_no_ended_session() {
    let cluster = start(3);
    for database in [0, 1] {
        let select = |server_id| {
            let mut redis = cluster.redis(server_id);
            redis.expect(&format!("SELECT {database}"), "OK");
            redis
        };
        let mut redis = select(1);
        redis.run("MSET cache:1 a cache:2 b session s; INCRBY cache:hits 1000; RPUSH jobs a b c; SADD team x y");
        cluster.wait_until_equal(&ALL, EQUAL_MAX);
        redis.expect("DEL cache:1 cache:2 cache:hits", "3");
        cluster.wait_until_equal(&ALL, EQUAL_MAX);
        let found = run(&cluster, &format!("log find redis-{database} --min-deletes 3 --json")).ok().json();
        redis.expect("LPOP jobs 2; DEL session; SREM team x", "[a b]; 1; 1");

        let is_done = AtomicBool::new(false);
        let hits: usize = scope(|scope| {
            let application = |server_id| {
                let mut redis = select(server_id);
                let running = (0..100_000).take_while(|_| !is_done.load(Ordering::Relaxed));
                running.map(|_| redis.run("INCR cache:hits").parse::<u64>().unwrap()).count()
            };
            let applications = ALL.map(|server_id| scope.spawn(move || application(server_id)));
            let undos = [1, 2].map(|node| cluster.at(node, &format!("undo {} --yes", found["gtid"].as_str().unwrap())));
            is_done.store(true, Ordering::Relaxed);
            for listed in undos.map(|undo| undo.ok().text()) {
                assert!(listed.lines().skip(1).all(|line| line.contains("cache:hits")), "{listed}");
            }
            applications.into_iter().map(|application| application.join().unwrap()).sum()
        });
        cluster.wait_until_equal(&ALL, EQUAL_MAX);
        for server_id in ALL {
            let expected = format!("[a b {} nil]; [c]; [y]", 1_000 + hits);
            select(server_id)
                .expect("MGET cache:1 cache:2 cache:hits session; LRANGE jobs 0 -1; SMEMBERS team", &expected);
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_bad_deployment_is_undone_among_good_writes() {
    bad_deployment(600).await;
}

/// It sets every price to 0, while others set states. During the undo, they also set new prices.
async fn bad_deployment(documents: u64) {
    let cluster = Cluster::start(3);
    let clients = ALL.map(|server_id| cluster.client_of(server_id));
    clients[0].create_keyspace("products", KeyspaceKind::Doc).await.unwrap();
    let patch_all = async |patch: fn(u64) -> Value| {
        for first in (0..documents).step_by(100) {
            let add = |batch: Batch, key: u64| batch.patch("products", key.to_string(), patch(key).to_string());
            (first..first + 100).fold(clients[0].batch(), add).commit().await.unwrap();
        }
    };
    patch_all(|key| json!({"price": key + 1, "state": "new"})).await;
    clients[0].synchronize().await.unwrap();

    // Each node has its own keys, so the good writes do not conflict with each other.
    let write = async |node: u64, field: &str| {
        let mut written = BTreeSet::new();
        for key in (node..documents).step_by(9) {
            let patch = json!({field: "good"}).to_string();
            clients[node as usize].patch("products", key.to_string(), patch).await.unwrap();
            written.insert(key);
        }
        written
    };
    let since = instant();
    let (_, states) =
        tokio::join!(patch_all(|_| json!({"price": 0})), join_all([0, 1, 2].map(|node| write(node, "state"))));
    let line = format!("undo --since {since} --until {} --keyspace products --field price --yes", instant());
    clients[0].synchronize().await.unwrap();

    let started = Instant::now();
    let mut undo = command();
    undo.env("POLYARCH_PROFILE", cluster.profile()).args(line.split(' '));
    let undoing = tokio::task::spawn_blocking(move || (finish(undo, b""), started.elapsed()));
    // The new prices race with the reverts, which begin after this entry.
    while clients[0].audit_trail(&Default::default()).await.unwrap().entries.iter().all(|one| one.action != "undo") {
        assert!(started.elapsed() < 10 * EQUAL_MAX, "the undo does not begin");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    let prices = join_all([0, 1, 2].map(|node| write(node, "price"))).await;
    let (finished, elapsed) = undoing.await.unwrap();
    println!("the undo of {documents} documents took {elapsed:?}");
    finished.ok();

    block_in_place(|| cluster.wait_until_equal(&ALL, EQUAL_MAX));
    let lines = cluster.at(3, "scan products --json").ok().json_lines();
    assert_eq!(lines.len() as u64, documents);
    for line in lines {
        let key: u64 = line["key"].as_str().unwrap().parse().unwrap();
        let has = |sets: &[BTreeSet<u64>]| sets.iter().any(|keys| keys.contains(&key));
        let price = if has(&prices) { json!("good") } else { json!(key + 1) };
        let document: Value = serde_json::from_str(line["siblings"][0]["value"].as_str().unwrap()).unwrap();
        assert_eq!(document, json!({"price": price, "state": if has(&states) { "good" } else { "new" }}), "{key}");
        assert!(line.get("conflicts").is_none(), "{line}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_killed_undo_is_completed_by_the_next_and_subtracts_nothing_twice() {
    const KEYS: usize = 1_000;
    let cluster = Cluster::start(1);
    let client = cluster.client_of(1);
    client.create_keyspace("c", KeyspaceKind::Counter).await.unwrap();
    let add_to_all = async |client: &Client, amount: i64| {
        let batch = (0..KEYS).fold(client.batch(), |batch, key| batch.increment("c", key.to_string(), amount));
        let script = format!("EVAL for\tkey=1,{KEYS}\tdo\tredis.call('incrby',key,{amount})\tend 0");
        [batch.commit().await.unwrap().dot.unwrap(), call(client, 0, &script).await.written.dot.unwrap()]
    };
    add_to_all(&client, 100).await;
    let line = format!("undo {} --yes", gtids(&add_to_all(&client, 10).await));
    add_to_all(&client, 1).await;

    for (keyspace, key) in [("c", "0"), ("redis-0", "1")] {
        let mut undo = command();
        undo.env("POLYARCH_PROFILE", cluster.profile()).args(line.split(' ')).stderr(Stdio::null());
        let mut undo = undo.spawn().unwrap();
        let is_reverted = || cluster.at(1, &format!("get {keyspace} {key}")).ok().text().trim() == "101";
        as_soon_as("the first revert", 4 * EQUAL_MAX, || is_reverted().then_some(()));
        undo.kill().unwrap();
        undo.wait().unwrap();
    }
    run(&cluster, &line).ok();
    for keyspace in ["c", "redis-0"] {
        let lines = cluster.at(1, &format!("scan {keyspace} --json")).ok().json_lines();
        assert_eq!(lines.len(), KEYS);
        assert!(lines.iter().all(|line| line["siblings"][0]["value"] == "101"));
    }
}

mod long {
    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    #[ignore = "long"]
    async fn a_bad_deployment_of_ten_thousand_documents_is_undone_among_good_writes() {
        bad_deployment(10_000).await;
    }
}
