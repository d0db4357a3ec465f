//! Every member reports the conflicts that clients have read, whatever it missed and however it caught up.

use std::collections::{BTreeMap, BTreeSet};

use polyarch_client::{Client, Dot, Record, Supersede};

use super::load::{SHORT_LOG, cluster_of, put};
use super::offline::{first_segment, joined_snapshots, last_segment};
use super::{EQUAL_WITHIN, turn};
use crate::support::Cluster;
use crate::support::writers::{Rng, size};

const KEYS: [&str; 4] = ["a", "b", "c", "d"];
/// The number of reads and writes while a member is cut off, and again while it catches up.
const STEPS: usize = 60;

/// Two values of a key, ordered by GTID.
type Pair = [(Dot, Option<String>); 2];

async fn check_history(nodes: u32) {
    let _turn = turn().await;
    let mut history = History::of(cluster_of(nodes, SHORT_LOG).await);
    for _ in 0..size("POLYARCH_REJOIN_CUTS", 2) {
        history.cut_off_and_heal().await;
    }
    // Overwrite values that were read before the last cut, now that no log has them.
    history.take_steps().await;
    history.cluster.wait_until_equal(&history.cluster.server_ids(), EQUAL_WITHIN);

    for key in KEYS {
        let live = history.clients[&1].get("k", key).await.expect("the node answers");
        let mut expected = history.settled.remove(key).unwrap_or_default();
        expected.extend(live.iter().flat_map(pairs_of));
        assert!(!expected.is_empty(), "`{key}` was in no conflict: nothing was tested");
        for (id, client) in &history.clients {
            let reported = reported(client, key).await;
            let (missing, others): (Vec<_>, Vec<_>) =
                (expected.difference(&reported).collect(), reported.difference(&expected).collect());
            assert!(reported == expected, "of `{key}` node {id} lacks {missing:#?} and tells {others:#?}");
        }
    }
}

/// A cluster and the history of its clients.
struct History {
    cluster: Cluster,
    clients: BTreeMap<u32, Client>,
    rng: Rng,
    /// The reads whose context has not been used for a write yet.
    reads: Vec<(&'static str, Record)>,
    /// By key, the pairs of values that were in the context of one acknowledged write.
    settled: BTreeMap<&'static str, BTreeSet<Pair>>,
}

impl History {
    fn of(cluster: Cluster) -> Self {
        let clients = cluster.server_ids().into_iter().map(|id| (id, cluster.client_of(id))).collect();
        Self { cluster, clients, rng: Rng::from_environment().1, reads: Vec::new(), settled: BTreeMap::new() }
    }

    /// Isolates one member until it needs a snapshot. After it has merged the snapshot, kills a random member.
    async fn cut_off_and_heal(&mut self) {
        let (alone, ids) = (self.any_node(), self.cluster.server_ids());
        let joined_before = joined_snapshots(&self.cluster, alone);
        self.cluster.isolate(alone);
        self.take_steps().await;
        self.cut_logs(&ids.iter().copied().filter(|id| *id != alone).collect::<Vec<_>>()).await;
        self.cluster.heal(alone);
        self.take_steps().await;
        self.cluster.wait_until_equal(&ids, EQUAL_WITHIN);
        assert!(joined_snapshots(&self.cluster, alone) > joined_before, "a log reached back: nothing was tested");

        let victim = self.any_node();
        self.cluster.node(victim).kill();
        self.cluster.node(victim).serve();
        self.clients.insert(victim, self.cluster.client_of(victim));
    }

    /// Writes until these nodes have truncated all of their current log.
    async fn cut_logs(&mut self, ids: &[u32]) {
        self.cluster.wait_until_equal(ids, EQUAL_WITHIN);
        let last: Vec<u64> = ids.iter().map(|id| last_segment(&mut self.cluster, *id)).collect();
        for _ in 0..200 {
            if ids.iter().zip(&last).all(|(id, last)| first_segment(&mut self.cluster, *id) > *last) {
                return;
            }
            put(&self.clients[&ids[0]], "filler", 1_000).await;
        }
        panic!("the log is not cut");
    }

    async fn take_steps(&mut self) {
        for _ in 0..STEPS {
            let (at, key) = (self.any_node(), KEYS[self.rng.below(KEYS.len() as u64) as usize]);
            match self.rng.below(8) {
                0..2 => self.write(at, key, None).await,
                2..5 => {
                    let read = self.clients[&at].get("k", key).await.expect("the node answers");
                    self.reads.extend(read.map(|record| (key, record)));
                }
                // Use any earlier read, regardless of its age and node.
                _ if !self.reads.is_empty() => {
                    let (key, read) = self.reads.swap_remove(self.rng.below(self.reads.len() as u64) as usize);
                    self.write(at, key, Some(read)).await;
                }
                _ => {}
            }
        }
    }

    async fn write(&mut self, at: u32, key: &'static str, read: Option<Record>) {
        let (value, supersede) = (self.rng.next().to_string(), read.as_ref().map_or(Supersede::Nothing, Record::shown));
        self.clients[&at].put_with("k", key, value, supersede).await.expect("the node takes writes");
        self.settled.entry(key).or_default().extend(read.iter().flat_map(pairs_of));
    }

    fn any_node(&mut self) -> u32 {
        1 + self.rng.below(self.clients.len() as u64) as u32
    }
}

async fn reported(client: &Client, key: &str) -> BTreeSet<Pair> {
    let conflicts = client.conflicts_of("k", key).await.expect("the node answers").into_iter();
    let values = conflicts.map(|conflict| conflict.values.into_iter());
    values
        .flat_map(|values| pairs(values.map(|value| (value.dot, value.known.map(|(_, value)| text(&value))))))
        .collect()
}

fn pairs_of(record: &Record) -> Vec<Pair> {
    pairs(record.siblings().iter().map(|sibling| (sibling.dot, Some(text(&sibling.value)))))
}

fn pairs(values: impl Iterator<Item = (Dot, Option<String>)>) -> Vec<Pair> {
    let values: Vec<_> = values.collect();
    let all = values.iter().flat_map(|one| values.iter().map(move |other| [one.clone(), other.clone()]));
    all.filter(|[one, other]| one < other).collect()
}

fn text(value: &[u8]) -> String {
    String::from_utf8_lossy(value).into_owned()
}

mod long {
    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    #[ignore = "long"]
    async fn three_members_report_the_conflicts_of_a_random_history() {
        check_history(3).await;
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    #[ignore = "long"]
    async fn five_members_report_the_conflicts_of_a_random_history() {
        check_history(5).await;
    }
}
