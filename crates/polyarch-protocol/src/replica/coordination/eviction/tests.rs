use polyarch_crdt::{AppliedSet, Hlc};
use polyarch_model::cluster::catalog::{Catalog, SystemRecord};
use polyarch_model::model::keyspace::{KeyspaceId, RecordKey};
use polyarch_model::model::write_set::{Change, Effect};

use super::sample::Sample;
use super::{ALARM_AFTER_MS, Eviction, PAUSE_MS_MIN, RETRY_MS, UNAPPLIED_MAX, UNAPPLIED_MS_MAX};
use crate::background_scan::{Found, Goal};
use crate::replica::coordination::Ids;
use crate::replica::fixture::dot;
use crate::replica::redis::Evicted;
use crate::replica::write::catalog::system_change;
use crate::size_scan::Recency;

fn database() -> KeyspaceId {
    KeyspaceId::derived_redis("redis-0", 0)
}

fn recency(ms: u64) -> Recency {
    Recency { written: Hlc::new(ms, 0), key_hash: 0 }
}

/// The member that evicts from one database with a limit of 10,000 bytes.
struct Node {
    state: Eviction,
    ids: Ids,
    limit: Option<u64>,
}

impl Node {
    fn new() -> Self {
        Self { state: Eviction::default(), ids: Ids::default(), limit: Some(10_000) }
    }

    fn tick(&mut self, now_ms: u64) -> Option<Goal> {
        self.state.follow_limits(&self.limit.map(|limit| (database(), limit)).into_iter().collect());
        if self.state.job.is_none() {
            self.state.start_job(true, now_ms);
        }
        assert_eq!(self.state.validate(), Ok(()));
        self.state.next_scan(&mut self.ids).map(|scan| scan.goal)
    }

    /// Returns whether the alarm begins.
    fn page(&mut self, found: Option<Found>, now_ms: u64) -> bool {
        self.state.take_page(found, &Catalog::default(), &AppliedSet::new(), now_ms).is_some()
    }

    /// Finds keys of 100 bytes that were written at the times 1, 2 and so on.
    fn measure(&mut self, keys: u64, now_ms: u64) -> bool {
        assert_eq!(self.tick(now_ms), Some(Goal::Sizes(0)));
        self.page(Some(Found::Sizes((1..=keys).rev().map(|ms| (recency(ms), 100)).collect(), None)), now_ms)
    }

    /// Measures a database above its limit, and chooses two keys.
    fn choose(&mut self) {
        self.measure(120, 0);
        assert_eq!(self.tick(0), Some(Goal::Evictable(recency(30), 0)));
        self.page(Some(Found::Keys([b"ka", b"kb"].map(|key| RecordKey::new(database(), key)).into(), None)), 0);
    }

    fn write(&mut self, bytes: usize) {
        let change = system_change("k".into(), Vec::new(), &SystemRecord::Expiring);
        self.state.note_changes(&[Change {
            keyspace: database(),
            effect: Effect::Put(vec![0; bytes].into()),
            ..change
        }]);
    }
}

#[test]
fn the_cutoff_of_a_burst_among_a_few_ancient_keys_is_within_a_percent() {
    let (mut sample, start_ms) = (Sample::default(), 1 << 40);
    for key in 0..100_000_u64 {
        sample.add(recency(start_ms + key * 7_919 % 100_000), 50 + key % 500);
        if key % 1_000 == 0 {
            sample.add(recency(key << 20), 50);
        }
    }
    let tenth = sample.bytes() / 10;
    let cutoff_ms = sample.cutoff(tenth).unwrap().written.millis() - start_ms;
    assert!((9_000..11_000).contains(&cutoff_ms), "{cutoff_ms}");
    assert_eq!(Sample::default().cutoff(1), None);
}

#[test]
fn a_database_is_measured_again_only_after_writes_and_immediately_if_they_may_exceed_the_limit() {
    let mut node = Node::new();
    node.measure(50, 0);
    assert_eq!(node.tick(100_000), None);
    node.write(1);
    node.measure(50, 100_000);
    node.write(4_000);
    assert_eq!(node.tick(100_001), None);
    node.write(1_000);
    node.measure(100, 100_002);
    assert_eq!(node.tick(100_003), None, "a database at its limit evicts nothing");
    node.state.note_snapshot();
    node.measure(100, 100_004);
}

#[test]
fn the_alarm_needs_a_minute_above_the_limit_and_ends_below_it() {
    let mut node = Node::new();
    for (step, keys, begins, holds) in
        [(0, 200, false, 0), (1, 200, false, 0), (2, 101, true, 1), (3, 101, false, 1), (4, 90, false, 0)]
    {
        assert_eq!(node.measure(keys, step * ALARM_AFTER_MS / 2), begins);
        assert_eq!(node.state.alarms(&Catalog::default()).len(), holds);
        node.state.cancel_job();
    }
}

#[test]
fn a_change_of_the_limit_spares_the_chosen_keys_except_a_partly_deleted_one() {
    for (limit, is_begun) in [(None, false), (Some(20_000), false), (None, true)] {
        let mut node = Node::new();
        node.choose();
        node.state.victims(|_| true, 0).unwrap().is_begun = is_begun;
        node.limit = limit;
        node.tick(0);
        assert_eq!(node.state.victims(|_| true, 0).map(|victims| victims.heads.len()), is_begun.then_some(1));
    }
}

#[test]
fn deletes_wait_for_slow_members_for_a_limited_time() {
    for (is_applied, now_ms) in [(true, 0), (false, UNAPPLIED_MS_MAX)] {
        let mut node = Node::new();
        node.choose();
        for seq in 1..=UNAPPLIED_MAX as u64 {
            let victims = std::mem::take(node.state.victims(|_| false, 0).unwrap());
            node.state.finish_batch(Evicted { keys: 0, dot: Some(dot(seq)) }, victims, 0);
        }
        assert!(node.state.victims(|_| false, 0).is_none());
        assert!(node.state.victims(|_| is_applied, now_ms).is_some());
    }
}

#[test]
fn an_unreadable_database_is_measured_again_after_a_pause() {
    let mut node = Node::new();
    node.tick(0).unwrap();
    node.page(None, 0);
    assert_eq!(node.tick(PAUSE_MS_MIN), None);
    assert_eq!(node.tick(RETRY_MS), Some(Goal::Sizes(0)));
}

#[test]
fn validation_finds_a_lost_collection() {
    let mut node = Node::new();
    node.choose();
    let victims = node.state.victims(|_| true, 0).unwrap();
    victims.is_begun = true;
    victims.heads.clear();
    assert!(node.state.validate().is_err());
}
