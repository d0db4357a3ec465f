//! Nodes with a full disk, using real processes and a real file system.
//!
//! Each test mounts a tmpfs in its own namespace, so it needs no root if the kernel allows unprivileged namespaces
//! (`unshare -rm`). `POLYARCH_FULL_ROUNDS` sets how often a disk is filled to its last byte (default 1).

mod data;
mod deletes;
pub(crate) mod disk;
pub(crate) mod namespace;
mod recovery;

use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

use polyarch_client::{Client, Error, KeyspaceKind, Supersede};
use polyarch_model::api::Refusal;
use serde_json::Value;
use tokio::task::JoinSet;

use crate::support::history::{Write, WriteHistory};
use crate::support::programs::SHELL;
use crate::support::writers::{Rng, Writers, size};
use crate::support::{Cluster, bytes_of, eventually};
use disk::SmallDisk;
use namespace::{run_isolated, run_isolated_with};

/// The size of node 1's disk.
const DISK_MIB: u64 = 48;
/// How long a node may take to notice free space and to write checkpoints.
const WITHIN: Duration = Duration::from_secs(30);
/// The disk space that each filler write uses. Its value is incompressible.
const FILLER_BYTES: usize = 64 << 10;
/// The maximum number of filler writes before the ballast fills the disk. They fit on the disk, including their log.
const FILLED_MAX: u64 = 128;
/// The maximum number of bytes that the ballast leaves free.
const LEFT_MAX: u64 = 2 << 20;

/// The number and size of small records that fill many leaves of the state store.
const SPREAD_KEYS: usize = 16_000;
const SPREAD_BYTES: usize = 4 << 10;
/// The interval of the records that are overwritten, so that every leaf has some.
const SPREAD_STEP: usize = 64;
/// The number of concurrent writes during the initial load.
const SPREAD_BATCH: usize = 50;
/// The free space after the initial load, which is more than the records of a checkpoint need.
const SPREAD_LEFT: u64 = 13 << 20;

/// Whether node 1 keeps rejecting writes. The checkpoint or rewrite that follows a first rejection can free space, and a
/// rewrite holds space while it runs.
fn stays_full(cluster: &Cluster) -> bool {
    let state = cluster.directory().join("data/node-1/state");
    let mut quiet_since = Instant::now();
    eventually("the node to settle", WITHIN, || {
        if cluster.status(1)?["writes_refused"].is_null() {
            return Some(false);
        }
        if std::fs::read_dir(&state).unwrap().flatten().filter(|entry| entry.path().is_dir()).count() > 1 {
            quiet_since = Instant::now();
        }
        (quiet_since.elapsed() >= Duration::from_secs(3)).then_some(true)
    })
}

/// Runs a test with each backend. The two runs are concurrent, because they mostly wait.
fn run_isolated_on_each_backend(body: impl AsyncFnOnce()) {
    run_isolated_with(&[&[("POLYARCH_STATE_BACKEND", "sled")], &[("POLYARCH_STATE_BACKEND", "fjall")]], body);
}

/// A cluster of two whose first node has a small disk.
struct SmallDiskCluster {
    // Dropped first, because it is mounted in the cluster's directory, which is removed with the cluster.
    disk: Arc<SmallDisk>,
    disk_mib: u64,
    cluster: Cluster,
}

impl SmallDiskCluster {
    async fn start(disk_mib: u64, storage: &str) -> Self {
        let mut cluster = Cluster::prepare(2);
        let disk = Arc::new(SmallDisk::under(&mut cluster, 1, disk_mib));
        for id in [1, 2] {
            let node = cluster.node(id);
            node.configure(&format!("[storage]\nmemtable_mib = 1\nsegment_mib = 1\ncheckpoint_log_mib = 1\n{storage}"));
            node.found();
            node.serve();
        }
        cluster.wait_until_linked(WITHIN);
        cluster.client_of(1).create_keyspace("k", KeyspaceKind::Mv).await.expect("node 1 takes writes");
        cluster.wait_until_equal(&[1, 2], WITHIN);
        Self { disk, disk_mib, cluster }
    }

    /// Writes to one key of node 1 until writes stay rejected, and records all acknowledged writes.
    async fn fill(&self, rng: &mut Rng, history: &mut WriteHistory) -> Refusal {
        let writes = 2 * (self.disk_mib << 20) / FILLER_BYTES as u64;
        loop {
            let refusal =
                self.fill_up_to(writes, rng, history).await.expect("node 1 accepts twice the size of its disk");
            if stays_full(&self.cluster) {
                return refusal;
            }
        }
    }

    /// Like `fill`, but stops after `writes` writes. Returns the first rejection, if any.
    async fn fill_up_to(&self, writes: u64, rng: &mut Rng, history: &mut WriteHistory) -> Option<Refusal> {
        let client = self.cluster.client_of(1);
        for _ in 0..writes {
            match replace(&client, "filler", noise(rng), history).await {
                Ok(()) => {}
                Err(Error::Refused(refusal)) => return Some(refusal),
                Err(error) => panic!("node 1 answers, but {error}"),
            }
        }
        None
    }

    /// Waits until node 1 accepts a write.
    async fn wait_until_writable(&self, history: &mut WriteHistory) {
        let client = self.cluster.client_of(1);
        let deadline = Instant::now() + WITHIN;
        while let Err(error) = replace(&client, "room", "there is".to_owned(), history).await {
            assert!(Instant::now() < deadline, "node 1 does not take writes: {error}");
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    /// Checks that neither node has lost an acknowledged write, that both are equal, and that their files are intact.
    async fn check(mut self, history: &WriteHistory) {
        self.cluster.wait_until_equal(&[1, 2], WITHIN);
        for id in [1, 2] {
            let violations = history.violations(&self.cluster.client_of(id), "k").await;
            assert!(violations.is_empty(), "node {id}:\n{}", violations.join("\n"));
        }
        self.cluster.stop();
        self.cluster.verify_equal_histories();
    }

    fn node_log(&mut self) -> String {
        std::fs::read_to_string(self.cluster.node(1).log()).expect("a node has a log")
    }

    fn checkpoints(&self) -> u64 {
        let status = self.cluster.status(1).expect("node 1 answers");
        status["counters"]["checkpoints"].as_u64().expect("it is a number")
    }
}

/// Simulates log output that goes to a file on the full disk.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux")]
async fn a_node_keeps_serving_when_its_log_output_cannot_be_written() {
    let mut cluster = Cluster::prepare(1);
    let script = "exec \"$0\" \"$@\" 2> /dev/full";
    cluster.node(1).run_under([SHELL, "-c", script].map(str::to_owned).into());
    cluster.begin("");
    let client = cluster.client_of(1);
    client.create_keyspace("k", KeyspaceKind::Mv).await.expect("node 1 takes writes");
    client.put("k", "k", "v").await.expect("it goes on to");
    cluster.stop();
}

/// Simulates a failure from a full disk, which cannot be caused at a chosen moment.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_failed_state_store_raises_an_alarm_until_a_restart_even_if_the_cause_is_gone() {
    let mut cluster = Cluster::prepare(1);
    cluster.begin("[storage]\nmemtable_mib = 1\nstate_backend = \"sled\"\n");
    let client = cluster.client_of(1);
    client.create_keyspace("k", KeyspaceKind::Mv).await.expect("node 1 takes writes");
    let runs = cluster.node(1).data_dir().join("state/0001/runs");
    std::fs::remove_dir(&runs).expect("it is empty");
    std::fs::write(&runs, "in the way").expect("a file can be made");
    for key in ["a", "b", "c"] {
        client.put("k", key, vec![7; 500_000]).await.expect("the log takes it");
    }
    let alarms = |cluster: &Cluster| cluster.polyarch(["alarms"]).text();
    eventually("the alarm", WITHIN, || alarms(&cluster).contains("ALARM state-failed  node 1 since 2").then_some(()));
    std::fs::remove_file(&runs).expect("it is there");
    client.put("k", "d", "v").await.expect("memory has room");
    let told = alarms(&cluster);
    assert!(told.contains("ALARM state-failed") && told.contains("restart"), "{told}");

    cluster.node(1).kill();
    cluster.node(1).serve();
    cluster.polyarch(["alarms"]).ok();
    for key in ["a", "b", "c", "d"] {
        assert!(cluster.client_of(1).get("k", key).await.expect("it is read").is_some(), "{key}");
    }
    cluster.stop();
}

fn spread_key(number: usize) -> String {
    format!("spread-{number:05}")
}

/// Writes a range of new small records.
async fn spread(client: &Client, numbers: Range<usize>, rng: &mut Rng, history: &mut WriteHistory) {
    let mut puts = JoinSet::new();
    for number in numbers {
        let (client, key, value) = (client.clone(), spread_key(number), noise(rng)[..SPREAD_BYTES].to_owned());
        puts.spawn(async move {
            let gtid = client.put("k", &key, value.clone()).await.expect("node 1 takes writes").dot;
            Write { key, value: Some(value), shown: Vec::new(), gtid, acked_at: None }
        });
    }
    puts.join_all().await.into_iter().for_each(|write| history.acked(write));
}

/// Replaces the values of a key.
async fn replace(client: &Client, key: &str, value: String, history: &mut WriteHistory) -> Result<(), Error> {
    let read = client.get("k", key).await?;
    let shown = read.iter().flat_map(|record| record.siblings()).map(|sibling| sibling.dot).collect();
    let mut write = Write { key: key.to_owned(), value: Some(value.clone()), shown, gtid: None, acked_at: None };
    match client.put_with("k", key, value, read.map_or(Supersede::Nothing, |record| record.shown())).await {
        Ok(written) => {
            write.gtid = written.dot;
            history.acked(write);
            Ok(())
        }
        Err(error) => {
            if error.is_outcome_unknown() {
                history.unknown(write);
            }
            Err(error)
        }
    }
}

/// Incompressible text.
fn noise(rng: &mut Rng) -> String {
    (0..FILLER_BYTES / 16).map(|_| format!("{:016x}", rng.next())).collect()
}

mod mounts {
    use super::*;

    #[test]
    #[ignore = "needs mounts (`unshare -rm` or root)"]
    fn a_full_disk_stops_writes_and_nothing_else() {
        run_isolated_on_each_backend(async || {
            let (seed, mut rng) = Rng::from_environment();
            let mut fixture =
                SmallDiskCluster::start(DISK_MIB, "disk_reserve_mib = 16\nlog_retention = \"all\"\n").await;
            fixture.disk.take(22);
            let pid = fixture.cluster.node(1).pid();
            let clients = [fixture.cluster.client_of(1), fixture.cluster.client_of(2)];
            let mut history = Writers::start(&clients, 2, "k", seed).finish().await;
            let refusal = fixture.fill(&mut rng, &mut history).await;
            assert!(matches!(refusal, Refusal::DiskFull { .. }), "{refusal}");
            let node = fixture.cluster.address(1);
            let said = refusal.to_string();
            fixture.cluster.polyarch(["put", "k", "key", "value", "--node", &node]).exits(3).says(&said);
            let status = fixture.cluster.status(1).expect("it answers");
            assert_eq!(status["writes_refused"], said);
            let alarms = fixture.cluster.polyarch(["alarms", "--node", &node]).exits(1).text();
            assert!(alarms.contains("ALARM disk-full  node 1 since 2"), "{alarms}");

            let alarms_raised =
                |cluster: &Cluster| cluster.at(1, "events --alarms").ok().text().matches("the disk is full").count();
            let raised = alarms_raised(&fixture.cluster);

            // Node 2 accepts writes, which node 1 stores only until they have used half of its reserve.
            for _ in 0..(10 << 20) / FILLER_BYTES {
                replace(&clients[1], "other", noise(&mut rng), &mut history).await.expect("node 2 takes writes");
            }
            for number in 0..200 {
                let key = format!("missed-{number}");
                replace(&clients[1], &key, number.to_string(), &mut history).await.expect("node 2 takes writes");
            }
            let is_behind = |status: &Value| status["peers"][0]["behind"].as_u64() >= Some(200);
            eventually("node 1 to report its lag", WITHIN, || fixture.cluster.status(1).filter(is_behind));
            assert!(clients[0].get("k", "filler").await.expect("it is read").is_some());
            assert!(history.violations(&clients[0], "k").await.len() > 100, "it took what it had no room for");

            fixture.disk.remove_ballast();
            fixture.wait_until_writable(&mut history).await;
            fixture.cluster.wait_until_equal(&[1, 2], WITHIN);
            assert_eq!((fixture.cluster.node(1).is_running(), fixture.cluster.node(1).pid()), (true, pid));
            assert_eq!(
                alarms_raised(&fixture.cluster),
                raised,
                "the alarm is not raised again while the disk stays full"
            );
            println!("{} writes acknowledged, seed {seed}", history.acked_len());
            fixture.check(&history).await;
        });
    }
}

mod long {
    use super::*;

    #[test]
    #[ignore = "long, and needs mounts (`unshare -rm` or root)"]
    fn a_full_disk_has_space_again_once_a_peer_has_the_log() {
        run_isolated_on_each_backend(async || {
            let (_, mut rng) = Rng::from_environment();
            let mut history = WriteHistory::default();
            let fixture =
                SmallDiskCluster::start(DISK_MIB, "disk_reserve_mib = 16\nlog_retention = \"members\"\n").await;
            fixture.disk.take(16);
            fixture.cluster.isolate(1);
            let refusal = fixture.fill(&mut rng, &mut history).await;
            assert!(matches!(refusal, Refusal::DiskFull { .. }), "{refusal}");
            let before = fixture.checkpoints();
            fixture.cluster.heal(1);
            fixture.wait_until_writable(&mut history).await;
            println!(
                "{} writes acknowledged, {} checkpoints made room",
                history.acked_len(),
                fixture.checkpoints() - before
            );
            fixture.check(&history).await;
        });
    }

    #[test]
    #[ignore = "long, and needs mounts (`unshare -rm` or root)"]
    fn a_disk_full_to_the_last_byte_loses_nothing_whenever_the_node_dies() {
        run_isolated_on_each_backend(async || {
            let (seed, mut rng) = Rng::from_environment();
            let mut history = WriteHistory::default();
            let mut fixture = SmallDiskCluster::start(DISK_MIB, "disk_reserve_mib = 0\nlog_hours_min = 0\n").await;
            let clients = [fixture.cluster.client_of(1), fixture.cluster.client_of(2)];
            let mut served = 0;
            let rounds = size("POLYARCH_FULL_ROUNDS", 1);
            for round in 0..rounds {
                let writers = Writers::start(&clients, 2, "k", seed.wrapping_add(round));
                assert_eq!(fixture.fill_up_to(rng.below(FILLED_MAX), &mut rng, &mut history).await, None);
                // Fill the disk while the node writes checkpoints continuously.
                let (disk, left) = (Arc::clone(&fixture.disk), rng.below(LEFT_MAX) * rng.below(2));
                let taken = tokio::task::spawn_blocking(move || disk.fill_leaving(left));
                let refusal = fixture.fill(&mut rng, &mut history).await;
                taken.await.expect("the ballast is written");
                assert!(matches!(refusal, Refusal::DiskFull { .. }), "{refusal}");
                assert!(clients[0].get("k", "filler").await.expect("it is read").is_some());

                fixture.cluster.node(1).kill();
                history.merge(writers.finish().await);
                if fixture.cluster.node(1).try_serve() {
                    served += 1;
                    let refusal = fixture.fill(&mut rng, &mut history).await;
                    assert!(matches!(refusal, Refusal::DiskFull { .. }), "{refusal}");
                    fixture.disk.remove_ballast();
                } else {
                    let log = std::fs::read_to_string(fixture.cluster.node(1).log()).expect("it said why");
                    let said = &log[log.len() - 400..];
                    assert!(said.contains("free space on the disk"), "{said}");
                    fixture.disk.remove_ballast();
                    fixture.cluster.node(1).serve();
                }
                fixture.wait_until_writable(&mut history).await;
                // Cause checkpoints, after which the log is truncated.
                assert_eq!(fixture.fill_up_to(FILLED_MAX / 2, &mut rng, &mut history).await, None);
                let log = fixture.cluster.node(1).data_dir().join("log");
                eventually("the log to be cut", WITHIN, || (bytes_of(&log) < DISK_MIB << 18).then_some(()));
            }
            println!(
                "{} writes acknowledged, {} unknown; {served} of {rounds} starts without room, seed {seed}",
                history.acked_len(),
                history.unknown_len()
            );
            fixture.check(&history).await;
        });
    }

    /// sled rewrites a leaf of many records when one of them changes, which uses far more space than the records.
    #[test]
    #[ignore = "long, and needs mounts (`unshare -rm` or root)"]
    fn a_checkpoint_waits_until_the_leaves_that_it_moves_fit() {
        run_isolated(async || {
            let (seed, mut rng) = Rng::from_environment();
            let mut history = WriteHistory::default();
            // Without the ballast, the disk must hold the log, two copies of all 48 MiB of leaves, and the claim for a third.
            let mut fixture = SmallDiskCluster::start(5 * DISK_MIB, "disk_reserve_mib = 0\nlog_hours_min = 0\n").await;
            let client = fixture.cluster.client_of(1);
            for first in (0..SPREAD_KEYS).step_by(SPREAD_BATCH) {
                spread(&client, first..first + SPREAD_BATCH, &mut rng, &mut history).await;
            }
            // A checkpoint with the rest of the load would fit, and leave too little room for the next one to start. Each of
            // these writes makes a checkpoint due, and the first wait can end with one that was already running.
            for _ in 0..2 {
                let mut checkpoints = || fixture.node_log().matches("checkpoint position=").count();
                let before = checkpoints();
                replace(&client, "large", "x".repeat(1 << 20), &mut history).await.expect("node 1 takes writes");
                eventually("a checkpoint", WITHIN, || (checkpoints() > before).then_some(()));
            }
            let log = fixture.cluster.node(1).data_dir().join("log");
            eventually("the log to be cut", WITHIN, || (bytes_of(&log) < 4 << 20).then_some(()));
            fixture.disk.fill_leaving(SPREAD_LEFT);
            for key in (0..SPREAD_KEYS).step_by(SPREAD_STEP).chain((1..SPREAD_KEYS).step_by(SPREAD_STEP)) {
                let value = noise(&mut rng)[..SPREAD_BYTES].to_owned();
                replace(&client, &spread_key(key), value, &mut history).await.expect("node 1 takes writes");
            }
            let refusal = "not enough disk space for a checkpoint";
            eventually("a refused checkpoint", WITHIN, || fixture.node_log().contains(refusal).then_some(()));
            assert!(!fixture.node_log().contains("accepts no checkpoints"));
            println!("{} writes acknowledged, seed {seed}", history.acked_len());
            let checkpoints = fixture.checkpoints();
            fixture.disk.remove_ballast();
            assert_eq!(fixture.fill_up_to(FILLED_MAX * 3, &mut rng, &mut history).await, None);
            eventually("a checkpoint", WITHIN, || (fixture.checkpoints() > checkpoints).then_some(()));
            fixture.wait_until_writable(&mut history).await;
            fixture.check(&history).await;
        });
    }
}
