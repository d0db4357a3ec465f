//! A member that is offline for longer than the others keep their log, and has writes that no other member has.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use polyarch_client::Client;
use tokio::task::JoinHandle;

use super::load::{SHORT_LOG, all, cluster, count, delete, put};
use super::{EQUAL_WITHIN, turn};
use crate::support::writers::{Rng, size};
use crate::support::{Cluster, eventually};

/// The number of writes that the member accepts while it is isolated.
const OWN: u64 = 50;
/// How long the others may take to truncate the log that the member needs.
const CUT_WITHIN: Duration = Duration::from_secs(60);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_rejoins_after_a_long_absence_and_no_deleted_key_reappears() {
    let _turn = turn().await;
    let mut away = OfflineMember::begin().await;
    let watch = Watch::start(&away.cluster, away.deleted);
    away.cluster.node(3).serve();
    away.cluster.wait_until_equal(&[1, 2, 3], EQUAL_WITHIN);
    watch.finish().await;
    assert!(joined_snapshots(&away.cluster, 3) > 0, "its log reached back to where node 3 was: nothing was tested");
    away.verify().await;
}

/// A cluster whose node 3 is down. That node is missing write sets that the others have truncated, and has write sets
/// that they are missing.
struct OfflineMember {
    cluster: Cluster,
    written: u64,
    deleted: u64,
}

impl OfflineMember {
    async fn begin() -> Self {
        let written = size("POLYARCH_REJOIN_KEYS", 10_000);
        let deleted = (written / 100).max(1);
        let mut cluster = cluster(SHORT_LOG).await;
        put(&cluster.client_of(2), "gone", deleted).await;
        put(&cluster.client_of(2), "kept", deleted).await;
        cluster.wait_until_equal(&[1, 2, 3], EQUAL_WITHIN);
        cluster.isolate(3);
        put(&cluster.client_of(3), "own", OWN).await;
        cluster.node(3).kill();

        let last = [1, 2].map(|id| last_segment(&mut cluster, id));
        // A restart heals node 3's own ends of the links.
        for id in [1, 2] {
            cluster.on_end(id, 3, &["heal", "--no-wait"]);
        }
        let client = cluster.client_of(1);
        delete(&client, "gone", deleted).await;
        put(&client, "new", written).await;
        // Overwrite keys until the segments that node 3 needs are deleted.
        let mut filler = 0;
        while [1, 2].map(|id| first_segment(&mut cluster, id)).iter().zip(&last).any(|(first, last)| first <= last) {
            filler += 1;
            assert!(filler < 200, "the log is not cut");
            put(&client, "filler", 1_000).await;
        }
        cluster.wait_until_equal(&[1, 2], CUT_WITHIN);
        Self { cluster, written, deleted }
    }

    /// Checks that all nodes have the same contents: all writes, including those of the isolated node 3, and no deleted
    /// key.
    async fn verify(&mut self) {
        let clients = [1, 2, 3].map(|id| self.cluster.client_of(id));
        let shown = all(&clients[0]).await;
        for client in &clients {
            assert!(all(client).await == shown, "equal digests, and yet another content");
            let expected = [("gone", 0), ("kept", self.deleted), ("own", OWN), ("new", self.written)];
            for (prefix, expected) in expected {
                assert_eq!(count(client, prefix).await.expect("the node answers") as u64, expected, "{prefix}");
            }
        }
        self.cluster.stop();
        self.cluster.verify_equal_histories();
    }
}

/// Polls the deleted keys on every node.
struct Watch {
    stop: Arc<AtomicBool>,
    tasks: Vec<JoinHandle<usize>>,
}

impl Watch {
    fn start(cluster: &Cluster, deleted: u64) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let watch = |id: u32| {
            let most = if id == 3 { deleted as usize } else { 0 };
            tokio::spawn(watch(cluster.client_of(id).with_timeout(Duration::from_secs(1)), id, most, stop.clone()))
        };
        let tasks = [1, 2, 3].map(watch).into();
        Self { stop, tasks }
    }

    async fn finish(self) {
        self.stop.store(true, Ordering::Relaxed);
        for task in self.tasks {
            let looks = task.await.expect("nothing deleted came back");
            assert!(looks > 0, "a node was never looked at");
        }
    }
}

/// Node 3 returns the keys until it receives the deletes. After that, they must never reappear.
async fn watch(client: Client, id: u32, most: usize, stop: Arc<AtomicBool>) -> usize {
    let (mut most, mut looks) = (most, 0);
    while !stop.load(Ordering::Relaxed) {
        // The request fails while the node is down.
        let Ok(shown) = count(&client, "gone").await else { continue };
        assert!(shown <= most, "node {id} shows {shown} of the deleted keys, and showed {most} before");
        (most, looks) = (shown, looks + 1);
    }
    looks
}

/// The number of snapshots that a node has merged, according to its event log.
pub(crate) fn joined_snapshots(cluster: &Cluster, id: u32) -> usize {
    let events = cluster.polyarch(["events", "--json", "--limit", "1000", "--node", &cluster.address(id)]);
    events.ok().text().matches("merged a snapshot").count()
}

pub(crate) fn first_segment(cluster: &mut Cluster, id: u32) -> u64 {
    segments(cluster, id).0
}

pub(crate) fn last_segment(cluster: &mut Cluster, id: u32) -> u64 {
    segments(cluster, id).1
}

/// The numbers of the first and the last segment of a node's log.
fn segments(cluster: &mut Cluster, id: u32) -> (u64, u64) {
    let directory = cluster.node(id).data_dir().join("log");
    eventually("the log to be listed", CUT_WITHIN, || {
        let names = std::fs::read_dir(&directory).ok()?.flatten().map(|entry| entry.path());
        let numbers = names.filter_map(|path| path.file_stem()?.to_str()?.parse().ok());
        let (first, last) = numbers.fold((u64::MAX, 0), |(first, last), n: u64| (first.min(n), last.max(n)));
        (last > 0).then_some((first, last))
    })
}

mod long {
    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    #[ignore = "long"]
    async fn donor_and_receiver_may_be_killed_at_any_moment() {
        let _turn = turn().await;
        let (seed, mut rng) = Rng::from_environment();
        let mut away = OfflineMember::begin().await;
        let watch = Watch::start(&away.cluster, away.deleted);
        away.cluster.node(3).serve();
        for kill in 0..size("POLYARCH_REJOIN_KILLS", 4) {
            // The kill should fall into connecting, fetching or merging. This is not a wait for an event.
            tokio::time::sleep(Duration::from_millis(rng.below(2_500))).await;
            let victim = [3, 3, 1, 2][rng.below(4) as usize];
            println!("seed {seed}, kill {kill}: node {victim}");
            away.cluster.node(victim).kill();
            away.cluster.node(victim).serve();
            // Add writes that it has missed, so that there is always something to fetch.
            put(&away.cluster.client_of(1), &format!("kill-{kill}"), 500).await;
        }
        away.cluster.wait_until_equal(&[1, 2, 3], 2 * EQUAL_WITHIN);
        watch.finish().await;
        away.verify().await;
    }
}
