//! Tests of the conflict ledger, whose entries are not replicated, across restarts, checkpoints and snapshots.

use std::sync::Arc;
use std::time::Duration;

use polyarch_crdt::{Dot, FieldPath, Hlc, Record};
use polyarch_model::frontier::Frontier;
use polyarch_model::ledger::Settled;
use polyarch_model::ledger::review::Review;
use polyarch_model::model::keyspace::{KeyspaceId, RecordKey};
use polyarch_model::model::write_set::{Change, Dependencies, Effect, WriteSet};
use polyarch_model::storage::Storage;
use polyarch_store::files::Files;
use polyarch_store::files::simulated::SimulatedDisk;
use polyarch_store::state::{MemoryOpener, MemoryState, Rollback, ScanBudget, ScanRange, StateStore};
use polyarch_store::{CheckpointSummary, LedgerBounds, StoreConfig};

use crate::snapshots::joins::join;
use crate::support::{Node, key, keyspace, origin};

type MemoryNode = Node<SimulatedDisk, MemoryState>;

/// Where a node's files are.
struct NodeFiles {
    disk: SimulatedDisk,
    state: MemoryState,
}

impl NodeFiles {
    fn new(seed: u64) -> Self {
        Self { disk: SimulatedDisk::new(seed, 512), state: MemoryState::new() }
    }

    fn open(&self) -> MemoryNode {
        Node::open(self.disk.clone(), MemoryOpener::new(self.state.clone()), &StoreConfig::default()).unwrap()
    }

    /// Opens it after a crash.
    fn reopen(&self, node: MemoryNode) -> MemoryNode {
        drop(node);
        self.disk.restart();
        self.state.crash(Rollback::Unflushed);
        self.open()
    }
}

/// The first write set of an origin. It writes its GTID under one key and supersedes these dots.
fn write_set(number: u32, supersedes: &[Dot]) -> WriteSet {
    let (dot, field) = (Dot::new(origin(number), 1), FieldPath::opaque());
    let (effect, supersedes) = (Effect::Put(dot.to_string().into()), supersedes.to_vec());
    let changes = vec![Change { keyspace: keyspace(), key: key(1).key_bytes(), field, supersedes, effect }];
    let dependencies = Dependencies::Whole { predecessor: None, applied: Default::default() };
    WriteSet { dot, hlc: Hlc::new(1_000 + u64::from(number), 0), dependencies, changes }
}

fn apply(node: &mut MemoryNode, write_set: &WriteSet) {
    let bytes = write_set.encode();
    node.store.append(&bytes, &node.frontier.heads).unwrap();
    let _ = node.frontier.apply(&mut node.store, write_set, &bytes).unwrap();
    node.store.sync().unwrap();
}

/// Two concurrently written values, and the write that superseded both.
fn conflict() -> [WriteSet; 3] {
    let (one, two) = (write_set(0, &[]), write_set(1, &[]));
    let settler = write_set(2, &[one.dot, two.dot]);
    [one, two, settler]
}

fn entries(node: &MemoryNode, part: KeyspaceId) -> Vec<(RecordKey, Arc<Record>)> {
    node.store.reader().scan(&ScanRange::prefix(part, b""), ScanBudget::UNLIMITED).unwrap().records
}

/// Reviews the ledger at that time, and writes a checkpoint if one is due. Returns whether one was.
fn review(node: &mut MemoryNode, now_ms: u64) -> bool {
    node.store.review_ledger(now_ms);
    let job = node.store.begin_checkpoint(&node.frontier);
    job.map(|job| node.store.finish_checkpoint(job.run().unwrap())).is_some()
}

const DAY_MS: u64 = 86_400_000;

/// With a ledger that keeps 30 days.
fn open_bounded(place: &NodeFiles, bytes_max: u64) -> MemoryNode {
    let mut config = StoreConfig::default();
    config.checkpoint.ledger = Some(LedgerBounds { bytes_max, age_max: Duration::from_millis(30 * DAY_MS) });
    let mut node = Node::open(place.disk.clone(), MemoryOpener::new(place.state.clone()), &config).unwrap();
    node.store.review_ledger(0);
    node
}

/// Resolves a conflict on that day.
fn settle_on(node: &mut MemoryNode, day: u32) {
    let (one, two) = (write_set(3 * day, &[]), write_set(3 * day + 1, &[]));
    let settler = write_set(3 * day + 2, &[one.dot, two.dot]);
    for write_set in [one, two, settler] {
        apply(node, &WriteSet { hlc: Hlc::new(u64::from(day) * DAY_MS, 0), ..write_set });
    }
}

/// The days on which the ledger's entries were resolved, newest first.
fn days(node: &MemoryNode) -> Vec<u64> {
    let day = |(key, _): &(RecordKey, _)| Settled::split_key(key).unwrap().1.millis() / DAY_MS;
    entries(node, KeyspaceId::SETTLED).iter().map(day).collect()
}

#[test]
fn old_entries_are_pruned_from_state_and_memory_and_nothing_else_makes_a_checkpoint_due() {
    let mut node = open_bounded(&NodeFiles::new(1), u64::MAX);
    settle_on(&mut node, 1);
    assert!(review(&mut node, DAY_MS), "what the state has is not known after a start");
    [2, 20, 40].into_iter().for_each(|day| settle_on(&mut node, day));
    assert!(!review(&mut node, 31 * DAY_MS));
    assert_eq!(days(&node), [40, 20, 2, 1]);
    assert!(review(&mut node, 40 * DAY_MS));
    assert_eq!(days(&node), [40, 20]);
    assert!(review(&mut node, 75 * DAY_MS), "entries age without newer ones");
    assert!(days(&node).is_empty());
    assert!(!review(&mut node, 1_000 * DAY_MS));
}

#[test]
fn a_ledger_that_grows_stays_near_its_bound_though_no_time_passes_and_the_node_starts_often() {
    const BYTES_MAX: usize = 4_000;
    let place = NodeFiles::new(1);
    let mut node = open_bounded(&place, BYTES_MAX as u64);
    for day in 1..=100 {
        if day > 60 {
            drop(node);
            node = open_bounded(&place, BYTES_MAX as u64);
        }
        settle_on(&mut node, day);
        node.checkpoint();
        let settled = entries(&node, KeyspaceId::SETTLED);
        let bytes: usize = settled.iter().map(|(key, entry)| key.as_bytes().len() + entry.encoded_bytes()).sum();
        let kept = days(&node);
        // The limit plus the entry that reaches it, and another 50 %. The estimate is for a disk, and an entry counts
        // 10 % more here.
        assert!(bytes <= BYTES_MAX * 5 / 3 && (bytes > BYTES_MAX * 9 / 10 || kept.len() == day as usize), "{bytes}");
        assert!(kept.iter().copied().eq((1..=u64::from(day)).rev().take(kept.len())), "{kept:?}");
    }
}

#[test]
fn with_little_disk_space_the_ledger_is_pruned_in_parts() {
    let place = NodeFiles::new(1);
    let mut node = open_bounded(&place, u64::MAX);
    (1..=100).for_each(|day| settle_on(&mut node, day));
    node.checkpoint();
    place.disk.set_space(Some(u64::MAX));
    let used_bytes = u64::MAX - place.disk.free_bytes().unwrap();
    place.disk.set_space(Some(used_bytes + 1_000));
    let parts = (0..100).take_while(|_| review(&mut node, 100 * DAY_MS)).count();
    assert!((5..30).contains(&parts), "{parts}");
    assert!(days(&node).into_iter().eq((70..=100).rev()));
}

#[test]
fn a_pruned_entry_stays_pruned_after_a_crash_and_returns_with_a_snapshot() {
    let places = [1, 2].map(NodeFiles::new);
    let [mut one, mut two] = [0, 1].map(|at: usize| open_bounded(&places[at], u64::MAX));
    for day in [1, 40] {
        settle_on(&mut one, day);
        settle_on(&mut two, day);
    }
    one.checkpoint();
    let settled = entries(&one, KeyspaceId::SETTLED);
    assert!(review(&mut one, 40 * DAY_MS));
    let mut one = places[0].reopen(one);
    assert_eq!((settled.len(), days(&one)), (2, vec![40]));
    // The donor still has the entry, and may have a higher limit.
    two.put(2);
    two.store.sync().unwrap();
    join(&mut two, &mut one);
    assert_eq!(entries(&one, KeyspaceId::SETTLED), settled);
    assert_eq!(entries(&places[0].reopen(one), KeyspaceId::SETTLED), settled);
}

/// The number of keys in a flood. The ledger is spilled after each flood.
const FLOODED_KEYS: u32 = 6_000;

/// Resolves a conflict of two long values in each of many keys, on that day.
fn flood_on(node: &mut MemoryNode, day: u32) {
    let held = node.store.record(&key(0)).unwrap();
    let held: Vec<Dot> = held.siblings(&FieldPath::opaque()).iter().map(|sibling| sibling.dot).collect();
    let (one, two) = (write_set(3 * day, &held), write_set(3 * day + 1, &held));
    let settler = write_set(3 * day + 2, &[one.dot, two.dot]);
    for (mut write_set, len) in [(one, 1_400), (two, 1_401), (settler, 1)] {
        let change = Change { effect: Effect::Put(vec![day as u8; len].into()), ..write_set.changes[0].clone() };
        write_set.changes = (0..FLOODED_KEYS).map(|n| Change { key: key(n).key_bytes(), ..change.clone() }).collect();
        write_set.hlc = Hlc::new(u64::from(day) * DAY_MS, 0);
        let bytes = write_set.encode();
        node.store.append(&bytes, &node.frontier.heads).unwrap();
        let _ = node.frontier.apply(&mut node.store, &write_set, &bytes).unwrap();
    }
    node.store.sync().unwrap();
}

fn spill(node: &mut MemoryNode) -> CheckpointSummary {
    let job = node.store.begin_checkpoint(&node.frontier).expect("one is due");
    let summary = node.store.finish_checkpoint(job.run().unwrap());
    assert!(summary.is_spill && summary.records < FLOODED_KEYS as usize, "{summary:?}");
    summary
}

#[test]
fn after_a_crash_replay_records_only_the_entries_that_were_not_spilled() {
    let place = NodeFiles::new(1);
    let mut node = place.open();
    let position = node.store.checkpointed();
    flood_on(&mut node, 1);
    assert_eq!(spill(&mut node).position, position);
    assert!(place.state.get(&key(0)).unwrap().is_none(), "records wait for a checkpoint");
    assert!(node.store.begin_checkpoint(&node.frontier).is_none());
    flood_on(&mut node, 2);
    place.state.fail_after(1);
    assert!(node.store.begin_checkpoint(&node.frontier).unwrap().run().is_err(), "it is not flushed");
    let (settled, digest) = (entries(&node, KeyspaceId::SETTLED), node.frontier.digest.clone());
    assert_eq!(settled.len(), 2 * FLOODED_KEYS as usize);

    let spilled_bytes = |place: &NodeFiles| -> usize {
        place
            .state
            .scan(&ScanRange::settled(), ScanBudget::UNLIMITED)
            .unwrap()
            .records
            .iter()
            .map(|(_, block)| block.encoded_bytes())
            .sum()
    };
    let mut node = place.reopen(node);
    let of_one_day = spilled_bytes(&place);
    assert!(entries(&node, KeyspaceId::SETTLED) == settled && node.frontier.digest == digest);
    node.checkpoint();
    assert!(spilled_bytes(&place) < of_one_day * 21 / 10);
    assert!(place.state.checkpoint().unwrap().unwrap().spilled.is_empty());
    assert!(entries(&place.reopen(node), KeyspaceId::SETTLED) == settled);
}

#[test]
fn spills_keep_the_ledger_within_its_limit_release_no_log_and_are_in_snapshots() {
    let place = NodeFiles::new(1);
    let mut node = open_bounded(&place, 10 << 20);
    for day in 1..=3 {
        flood_on(&mut node, day);
        spill(&mut node);
        assert_eq!(days(&node), [u64::from(day); FLOODED_KEYS as usize]);
    }
    assert!(node.store.remove_log_before(node.store.durable_end()).unwrap().is_empty());
    let mut new = NodeFiles::new(2).open();
    join(&mut node, &mut new);
    assert!(entries(&new, KeyspaceId::SETTLED) == entries(&node, KeyspaceId::SETTLED));
    assert_eq!(days(&place.reopen(node)), [3; FLOODED_KEYS as usize], "what was forgotten does not come back");
}

/// A backend whose batches are not atomic can have a newer version of a record together with its older ledger entry.
#[test]
fn replay_closes_a_conflict_again_over_a_newer_record() {
    for seed in [0, 1] {
        let place = NodeFiles::new(seed);
        let mut node = place.open();
        // With this many keys, some records are in the half that survives a crash while their entries are in the other
        // half.
        let keys = 1..=16;
        let everywhere = |mut write_set: WriteSet| {
            let [change] = &write_set.changes[..] else { panic!("{write_set:?}") };
            write_set.changes = keys.clone().map(|n| Change { key: key(n).key_bytes(), ..change.clone() }).collect();
            write_set
        };
        let [one, two, _] = conflict();
        let mut deletion = write_set(2, &[one.dot]);
        deletion.changes[0].effect = Effect::Delete;
        apply(&mut node, &everywhere(one));
        apply(&mut node, &everywhere(two));
        node.checkpoint();
        assert_eq!(entries(&node, KeyspaceId::OPEN).len(), keys.clone().count());
        apply(&mut node, &everywhere(deletion));
        assert_eq!(entries(&node, KeyspaceId::OPEN), []);

        place.state.fail_after(1);
        let checkpoint = node.store.begin_checkpoint_now(&node.frontier).expect("none is running");
        assert!(checkpoint.run().is_err(), "its batch is there, and not flushed");
        drop(node);
        place.disk.restart();
        place.state.crash(Rollback::Torn(seed));
        assert_eq!(entries(&place.open(), KeyspaceId::OPEN), []);
    }
}

/// The known values of the only resolved conflict, and the write that resolved it.
fn resolved_conflict(node: &MemoryNode) -> (Vec<String>, Option<String>) {
    let entries = entries(node, KeyspaceId::SETTLED);
    let [(key, entry)] = &entries[..] else { panic!("{entries:?}") };
    let settled = Settled::read(key, Record::clone(entry)).expect("it is an entry");
    let (_, values) = settled.fields().next().expect("it has a field");
    let values = values.iter().map(|value| String::from_utf8_lossy(&value.value).into_owned());
    (values.collect(), settled.reviewer())
}

#[test]
fn a_merge_keeps_each_value_that_either_side_knew() {
    let [mut one, mut two, mut new] = [1, 2, 3].map(|seed| NodeFiles::new(seed).open());
    let [left, right, mut settler] = conflict();
    let (keyspace, key) = (KeyspaceId::REVIEWS, Review::key(&key(1)).key_bytes());
    settler.changes.push(Change { keyspace, key, field: "ada".into(), supersedes: Vec::new(), effect: Effect::Delete });
    // The resolving write had seen both values. Each of the two nodes is missing one of them.
    for (node, value) in [(&mut one, &left), (&mut two, &right)] {
        apply(node, value);
        apply(node, &settler);
    }
    let [left, right] = [left, right].map(|write_set| write_set.dot.to_string());
    let ada = Some("ada".to_owned());
    assert_eq!(resolved_conflict(&one), (vec![left.clone(), String::new()], ada.clone()));
    assert_eq!(resolved_conflict(&two), (vec![String::new(), right.clone()], ada.clone()));
    join(&mut two, &mut one);
    assert_eq!(resolved_conflict(&one), (vec![left.clone(), right.clone()], ada.clone()));
    join(&mut one, &mut new);
    assert_eq!(resolved_conflict(&new), (vec![left, right], ada));
}

/// One side has both values, and the other has only the write that supersedes them. A snapshot in either direction
/// combines the two.
#[test]
fn a_merge_loses_no_value_that_one_side_resolved_before_it_arrived() {
    for from_settler in [true, false] {
        let [mut one, mut two] = [1, 2].map(|seed| NodeFiles::new(seed).open());
        let [left, right, settler] = conflict();
        apply(&mut one, &left);
        apply(&mut one, &right);
        apply(&mut two, &settler);
        let (donor, receiver) = if from_settler { (&mut two, &mut one) } else { (&mut one, &mut two) };
        join(donor, receiver);
        let read =
            |(key, entry): (RecordKey, Arc<Record>)| Settled::read(&key, Record::clone(&entry)).expect("an entry");
        let settled: Vec<Settled> = entries(receiver, KeyspaceId::SETTLED).into_iter().map(read).collect();
        let resolved_conflict: Vec<_> = settled.iter().flat_map(|entry| entry.fields().map(|_| entry.dot)).collect();
        assert_eq!(resolved_conflict, [settler.dot], "it is one conflict");
        let values = settled.iter().flat_map(|entry| entry.values.siblings(&FieldPath::opaque()));
        let mut known: Vec<_> = values.filter(|value| Settled::knows(value)).map(|value| value.dot).collect();
        known.sort_unstable();
        assert_eq!(known, [left.dot, right.dot]);
    }
}

/// A client that read both values at the receiver can still resolve them.
#[test]
fn a_merge_keeps_a_value_that_it_separates_from_its_sibling() {
    let [mut receiver, mut donor] = [1, 2].map(|seed| NodeFiles::new(seed).open());
    let [left, right, _] = conflict();
    apply(&mut receiver, &left);
    apply(&mut receiver, &right);
    apply(&mut donor, &left);
    apply(&mut donor, &write_set(3, &[left.dot]));
    join(&mut donor, &mut receiver);
    let [(key, entry)] = &entries(&receiver, KeyspaceId::SETTLED)[..] else { panic!("one value has left") };
    assert_eq!(entry.siblings(&FieldPath::opaque())[0].value, left.dot.to_string());
    let entry = Settled::read(key, Record::clone(entry)).expect("an entry");
    assert_eq!(entry.hlc, donor.frontier.hlc, "it is not the first to be forgotten");
    assert_eq!(entry.fields().count(), 0, "nobody has settled anything");
}

/// Converts a state store to version 1, which has no ledger and no timestamps in its frontier.
fn take_back_to_version_1(state: &MemoryState) {
    let mut held = state.checkpoint().unwrap().expect("there was a checkpoint");
    let frontier = postcard::to_vec(&held.frontier).unwrap();
    let ((heads, digest, hlc, epochs), _stamps) = postcard::take_from_bytes(&frontier).unwrap();
    held.frontier = Frontier::without_stamps(heads, digest, hlc, epochs);
    let ledger = ScanRange::with_ledger().from(RecordKey::new(KeyspaceId::OPEN, b""));
    let entries = state.scan(&ledger, ScanBudget::UNLIMITED).unwrap().records;
    state.apply_sorted(entries.into_iter().map(|(key, _)| (key, None)).collect(), &held).unwrap();
    state.flush().unwrap();
}

#[test]
fn conflicts_that_predate_the_ledger_are_in_it_from_the_first_start() {
    let place = NodeFiles::new(1);
    let mut node = place.open();
    let [one, two, settler] = conflict();
    apply(&mut node, &one);
    apply(&mut node, &two);
    node.checkpoint();
    let open = entries(&node, KeyspaceId::OPEN);
    assert_eq!(open.len(), 1);
    drop(node);
    place.disk.restart();
    take_back_to_version_1(&place.state);
    let mut node = place.open();
    assert_eq!(entries(&node, KeyspaceId::OPEN), open);
    node = place.reopen(node);
    assert_eq!(entries(&node, KeyspaceId::OPEN), open, "no checkpoint had them yet");
    node.checkpoint();
    node = place.reopen(node);
    assert_eq!(entries(&node, KeyspaceId::OPEN), open);
    apply(&mut node, &settler);
    assert_eq!((entries(&node, KeyspaceId::OPEN).len(), entries(&node, KeyspaceId::SETTLED).len()), (0, 1));
}
