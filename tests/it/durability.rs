//! The guarantees of the `[storage]` settings, on real nodes under load: how much a crash may lose with
//! `durability = "interval"`, and that `log_retention = "members"` removes nothing that a member needs. Also that
//! `gossip.feed_coalesce_ms` saves syncs on members without delaying an isolated write.

use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use crate::support::history::Write;
use crate::support::programs::SHELL;
use crate::support::writers::{Rng, Writers};
use crate::support::{Cluster, cpu_seconds, eventually};
use polyarch_client::{Client, KeyspaceKind};
use tokio::task::JoinSet;

const INTERVAL: &str = "[storage]\ndurability = \"interval\"\nsync_interval_ms = 200\n\
                        memtable_mib = 1\nsegment_mib = 1\ncheckpoint_log_mib = 1\n";
/// The sync interval, plus a margin for a loaded machine.
const SYNCED_WITHIN: Duration = Duration::from_millis(200 + 1_000);
const KILLS: u64 = 3;

const MEMBERS: &str = "[storage]\nlog_hours_min = 0\nlog_retention = \"members\"\n\
                       memtable_mib = 1\nsegment_mib = 1\ncheckpoint_log_mib = 1\n";
/// How long the load may take to fill enough segments that the first one can be deleted.
const REMOVED_WITHIN: Duration = Duration::from_secs(30);

/// A period in which a node was down.
struct Outage {
    server_id: u32,
    killed: Instant,
    /// The latest time at which the node was serving again.
    back: Instant,
}

impl Outage {
    /// Whether this outage may have lost the write.
    fn excuses(&self, write: &Write) -> bool {
        let of_node = write.gtid.is_some_and(|gtid| gtid.origin.server_id == self.server_id);
        of_node && write.acked_at.is_some_and(|at| at + SYNCED_WITHIN > self.killed && at < self.back)
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_killed_interval_node_loses_only_its_last_moments() {
    let (seed, mut rng) = Rng::from_environment();
    let mut cluster = Cluster::start_with(3, INTERVAL);
    cluster.client_of(1).create_keyspace("k", KeyspaceKind::Mv).await.expect("node 1 takes writes");
    cluster.wait_until_equal(&[1, 2, 3], Duration::from_secs(20));
    let clients: Vec<_> = (1..=3).map(|server_id| cluster.client_of(server_id)).collect();
    let writers = Writers::start(&clients, 2, "k", seed);
    let mut outages = Vec::new();
    for _ in 0..KILLS {
        // This is the duration of the load between two kills, not a wait for an event.
        tokio::time::sleep(Duration::from_millis(600 + rng.below(1_000))).await;
        let server_id = 1 + rng.below(3) as u32;
        let killed = Instant::now();
        cluster.node(server_id).kill();
        cluster.node(server_id).serve();
        outages.push(Outage { server_id, killed, back: Instant::now() });
    }
    let mut history = writers.finish().await;
    let acked = history.acked_len();
    cluster.wait_until_equal(&[1, 2, 3], Duration::from_secs(20));
    let applied = cluster.client_of(1).status().await.expect("node 1 answers").applied;
    let lost = history.take_lost(&applied);
    for write in &lost {
        assert!(outages.iter().any(|outage| outage.excuses(write)), "seed {seed}: {write:?} was lost");
    }
    for server_id in 1..=3 {
        let violations = history.violations(&cluster.client_of(server_id), "k").await;
        assert!(violations.is_empty(), "seed {seed}, node {server_id}:\n{}", violations.join("\n"));
    }
    println!("{KILLS} kills, {acked} writes acknowledged, {} of them lost", lost.len());
    assert!(acked as u64 > KILLS * 100, "there was hardly any load");
    assert!(!lost.is_empty(), "acknowledgements waited for the disk");
    cluster.stop();
    cluster.verify_equal_histories();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn writes_in_quick_succession_share_a_members_sync_and_a_single_one_is_sent_immediately() {
    const COALESCE: Duration = Duration::from_secs(1);
    let cluster = Cluster::start_with(2, "[gossip]\nfeed_coalesce_ms = 1000\nfeed_stall_ms = 10000\n");
    let (writer, member) = (cluster.client_of(1), cluster.client_of(2));
    writer.create_keyspace("k", KeyspaceKind::Lww).await.expect("node 1 takes writes");
    cluster.wait_until_equal(&[1, 2], Duration::from_secs(20));
    // This is the idle period before an isolated write, not a wait for an event.
    tokio::time::sleep(COALESCE).await;
    let begun = Instant::now();
    let written = writer.put("k", "single", "v").await.expect("node 1 takes writes");
    let session = member.resume(&written.token).expect("it is a token");
    assert!(session.get("k", "single").await.expect("node 2 answers once it has the write").is_some());
    assert!(begun.elapsed() < COALESCE * 3 / 4, "it came after {:?}", begun.elapsed());

    let syncs = async || member.status().await.expect("node 2 answers").counters.syncs;
    let (before, begun) = (syncs().await, Instant::now());
    for number in 0..100 {
        writer.put("k", "many", number.to_string()).await.expect("node 1 takes writes");
    }
    cluster.wait_until_equal(&[1, 2], Duration::from_secs(20));
    let (synced, took) = (syncs().await - before, begun.elapsed());
    // Allow one sync per second, and a few for the members' own records.
    assert!(synced <= took.as_secs() + 10, "{synced} syncs within {took:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn segments_that_every_member_has_are_removed_and_nothing_is_lost() {
    let (seed, _) = Rng::from_environment();
    let mut cluster = Cluster::start_with(3, MEMBERS);
    for keyspace in ["k", "filler"] {
        cluster.client_of(1).create_keyspace(keyspace, KeyspaceKind::Mv).await.expect("node 1 takes writes");
    }
    cluster.wait_until_equal(&[1, 2, 3], Duration::from_secs(20));
    let clients: Vec<_> = (1..=3).map(|server_id| cluster.client_of(server_id)).collect();
    let writers = Writers::start(&clients, 2, "k", seed);
    let filler = Filler::start(&clients);
    wait_until_removed(&mut cluster, 1);
    cluster.node(3).kill();
    // Write more segments for the absent node to catch up on. None of them may be deleted before it has them.
    let (_, last) = segments(&mut cluster, 1);
    eventually("node 1 to fill more segments", REMOVED_WITHIN, || {
        (segments(&mut cluster, 1).1 >= last + 3).then_some(())
    });
    assert!(segments(&mut cluster, 1).0 <= last + 1, "node 3 lacks what was removed");
    cluster.node(3).serve();
    wait_until_removed(&mut cluster, last);
    filler.finish().await;
    let history = writers.finish().await;
    cluster.wait_until_equal(&[1, 2, 3], Duration::from_secs(20));
    for server_id in 1..=3 {
        let violations = history.violations(&cluster.client_of(server_id), "k").await;
        assert!(violations.is_empty(), "seed {seed}, node {server_id}:\n{}", violations.join("\n"));
    }
    println!("{} writes acknowledged, {last} segments gone", history.acked_len());
    cluster.stop();
    cluster.verify_equal_histories();
}

/// Waits until every node has deleted the segments up to this one.
fn wait_until_removed(cluster: &mut Cluster, number: u64) {
    for server_id in cluster.server_ids() {
        eventually(&format!("node {server_id} to remove segment {number}"), REMOVED_WITHIN, || {
            (segments(cluster, server_id).0 > number).then_some(())
        });
    }
}

/// The numbers of the first and the last segment of a node's log.
fn segments(cluster: &mut Cluster, server_id: u32) -> (u64, u64) {
    let directory = cluster.node(server_id).data_dir().join("log");
    let names = std::fs::read_dir(directory).expect("a node has a log").map(|entry| entry.expect("it is read").path());
    let numbers = names.filter_map(|path| path.file_stem()?.to_str()?.parse().ok());
    numbers.fold((u64::MAX, 0), |(first, last), number: u64| (first.min(number), last.max(number)))
}

/// Overwrites large values until it is stopped, so that the log grows fast and the state store does not.
struct Filler {
    tasks: JoinSet<()>,
    stop: Arc<AtomicBool>,
}

impl Filler {
    const VALUE_BYTES: usize = 16 << 10;
    const KEYS: u64 = 8;

    /// Starts one writer on each client.
    fn start(clients: &[Client]) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let mut tasks = JoinSet::new();
        for (at, client) in clients.iter().enumerate() {
            tasks.spawn(Self::work(client.with_timeout(Duration::from_secs(2)), at, Arc::clone(&stop)));
        }
        Self { tasks, stop }
    }

    async fn work(client: Client, at: usize, stop: Arc<AtomicBool>) {
        let mut count = 0;
        while !stop.load(Ordering::Relaxed) {
            count += 1;
            let key = format!("{at}.{}", count % Self::KEYS);
            // A write fails while its node is down, and the log still grows through the other nodes.
            let _ = client.put("filler", key, vec![0; Self::VALUE_BYTES]).await;
        }
    }

    async fn finish(mut self) {
        self.stop.store(true, Ordering::Relaxed);
        while let Some(ended) = self.tasks.join_next().await {
            ended.expect("a filler does not panic");
        }
    }
}

mod long {
    use super::*;

    /// After a failed log write, the staged write sets stay staged and are not retried in a loop.
    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    #[ignore = "needs prlimit"]
    async fn an_interval_node_with_a_failed_disk_does_not_spin() {
        let mut cluster = Cluster::prepare(1);
        // A file size limit simulates a failing disk, provided that its signal does not end the process.
        let script = "trap '' XFSZ; exec \"$0\" \"$@\"";
        cluster.node(1).run_under([SHELL, "-c", script].map(str::to_owned).into());
        cluster.begin(INTERVAL);
        let client = cluster.client_of(1);
        client.create_keyspace("k", KeyspaceKind::Lww).await.expect("node 1 takes writes");
        let pid = cluster.node(1).pid().expect("it runs");
        let limited = Command::new("prlimit").args(["--fsize=0", "--pid", &pid.to_string()]).status();
        assert!(limited.expect("this test needs prlimit").success());
        let deadline = Instant::now() + Duration::from_secs(20);
        while client.put("k", "k", "v").await.is_ok() {
            assert!(Instant::now() < deadline, "it takes writes that it cannot keep");
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        // This is the measured period, not a wait for an event.
        let before = cpu_seconds(pid);
        tokio::time::sleep(Duration::from_secs(1)).await;
        let used = cpu_seconds(pid) - before;
        assert!(cluster.node(1).is_running(), "it goes on to answer");
        assert!(used < 0.5, "{used} s of CPU in a second");
    }
}
