//! Tests of incremental backups: chains from several members, and their stop points.

use std::fs::File;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use polyarch_crdt::{AppliedSet, Hlc};
use polyarch_model::model::chain::ChainHeads;
use polyarch_model::model::cluster_id::ClusterId;
use polyarch_model::model::keyspace::KeyspaceId;
use polyarch_model::model::write_set::{Dependencies, WriteSet};
use polyarch_model::replication::increment::{IncrementError, IncrementSource};
use polyarch_model::replication::snapshot::SnapshotPart;
use polyarch_model::storage::Storage;
use polyarch_store::files::simulated::SimulatedDisk;
use polyarch_store::state::{MemoryOpener, MemoryState};
use polyarch_store::{
    BackupChain, BackupDirectory, BackupLink, BackupOrigin, ChainError, DiskStore, JoinError, StopPoint, StoreConfig,
};
use proptest::prelude::*;
use proptest::sample::Index;
use tempfile::TempDir;

use super::walk::Walk;
use crate::support::{Model, Node, Sees, Write, encode, origin, write};

/// The id that [`Walk`] uses.
const CLUSTER: ClusterId = ClusterId(7);

/// Three members that write concurrently, and their backups.
struct Sites {
    members: Vec<Node<SimulatedDisk, MemoryState>>,
    /// All write sets, in a causal order.
    history: Vec<(WriteSet, Bytes)>,
    directory: TempDir,
    backups: usize,
}

/// A backup, its position, and its write sets.
struct Taken {
    link: BackupLink,
    heads: ChainHeads,
    write_sets: Vec<WriteSet>,
}

#[derive(Debug, Clone)]
enum Step {
    /// A write, and what its member's clock shows.
    Write(Write, u64),
    /// The first member receives what the second has.
    Replicate(usize, usize),
    Increment(usize),
}

impl Sites {
    fn new() -> Self {
        let open = |seed| Node::open(SimulatedDisk::new(seed, 512), MemoryOpener::default(), &StoreConfig::default());
        let members = (1..=3).map(|seed| open(seed).unwrap()).collect();
        Self { members, history: Vec::new(), directory: tempfile::tempdir().unwrap(), backups: 0 }
    }

    fn write(&mut self, write: &Write, now_ms: u64) {
        self.write_edited(write, now_ms, |_| {});
    }

    fn change_catalog(&mut self, member: u32, key: u32, now_ms: u64) {
        let write = Write { origin: member, changes: vec![(key, Sees::All, true)] };
        self.write_edited(&write, now_ms, |write_set| write_set.changes[0].keyspace = KeyspaceId::SYSTEM);
    }

    fn write_edited(&mut self, write: &Write, now_ms: u64, edit: impl FnOnce(&mut WriteSet)) {
        let member = write.origin as usize;
        let Node { store, frontier, .. } = &mut self.members[member];
        let mut write_set = encode(write, frontier, |key| store.record(key).unwrap());
        let applied: AppliedSet =
            frontier.heads.applied().iter().filter(|dot| dot.origin != origin(write.origin)).collect();
        write_set.hlc = Hlc::new(now_ms, self.history.len() as u16);
        write_set.dependencies = match write_set.dot.seq {
            1 => Dependencies::Whole { predecessor: None, applied },
            _ => Dependencies::Changed(applied),
        };
        edit(&mut write_set);
        let bytes = write_set.encode();
        self.history.push((write_set, bytes));
        self.apply(member, self.history.len() - 1);
    }

    fn put(&mut self, member: u32, key: u32) {
        self.write(&Write { origin: member, changes: vec![(key, Sees::All, true)] }, 1_000);
    }

    fn apply(&mut self, member: usize, index: usize) {
        let (write_set, bytes) = &self.history[index];
        let Node { store, frontier, .. } = &mut self.members[member];
        store.append(bytes, &frontier.heads).unwrap();
        let _ = frontier.apply(store, write_set, bytes).unwrap();
        store.sync().unwrap();
    }

    fn replicate(&mut self, to: usize, from: usize) {
        let offered = self.members[from].frontier.heads.applied().clone();
        for index in 0..self.history.len() {
            let dot = self.history[index].0.dot;
            if offered.includes(dot) && !self.members[to].frontier.heads.applied().includes(dot) {
                self.apply(to, index);
            }
        }
    }

    fn full(&mut self, member: usize) -> Taken {
        self.members[member].store.sync().unwrap();
        let mut walk = Walk::begin(&mut self.members[member], 1);
        let parts: Vec<Vec<u8>> = std::iter::from_fn(|| walk.next()).collect();
        self.store(&parts)
    }

    fn increment(&mut self, member: usize, since: &ChainHeads) -> Result<Taken, IncrementError> {
        self.increment_in(CLUSTER, member, since)
    }

    fn increment_in(&mut self, cluster: ClusterId, member: usize, since: &ChainHeads) -> Result<Taken, IncrementError> {
        let Node { store, frontier, .. } = &mut self.members[member];
        store.sync().unwrap();
        let log = store.log_reader();
        let mut source = IncrementSource::new(cluster, member as u32 + 1, frontier, since.clone(), &log)?;
        let mut parts = Vec::new();
        while let Some(part) = source.next_part(&log)? {
            parts.push(part.encode());
        }
        Ok(self.store(&parts))
    }

    fn store(&mut self, parts: &[Vec<u8>]) -> Taken {
        let path = self.new_path();
        let directory = BackupDirectory::open(&path).unwrap();
        let mut receiver = directory.begin(&parts[0]).unwrap();
        let mut write_sets = Vec::new();
        for part in &parts[1..] {
            receiver.push(part).unwrap();
            if let SnapshotPart::Log(log) = SnapshotPart::decode(part).unwrap() {
                write_sets.extend(log.iter().map(|bytes| WriteSet::decode(bytes).unwrap()));
            }
        }
        let [cluster, authority, version, time] =
            ["orders", "c1a5", "0.5.0", "2026-01-02T03:04:05Z"].map(str::to_owned);
        let manifest = directory.complete(BackupOrigin { cluster, authority, version, time }).unwrap();
        let heads = manifest.read_heads(&File::open(path.join("backup.snapshot")).unwrap(), manifest.bytes).unwrap();
        assert_eq!(Some(&heads), receiver.heads());
        Taken { link: BackupLink::verify(&path, Path::new("backup")).unwrap(), heads, write_sets }
    }

    fn new_path(&mut self) -> PathBuf {
        self.backups += 1;
        self.directory.path().join(self.backups.to_string())
    }

    /// Asserts that a restore equals a replica that has applied exactly the write sets before the stop point.
    fn assert_restores(&mut self, chain: &BackupChain) {
        let mut replica = Model::default();
        for (write_set, bytes) in self.history.iter().filter(|(write_set, _)| chain.kept().includes(write_set.dot)) {
            replica.apply(write_set, bytes);
        }
        let (mut store, empty, report) = DiskStore::open_directory(&self.new_path(), &StoreConfig::default()).unwrap();
        let joined = chain.merge(&mut store, &empty, &mut |_| true).unwrap();
        let frontier = store.adopt(joined, &empty).unwrap();
        store.publish_staged();
        assert_eq!(frontier, replica.frontier);
        assert_eq!(Node { store, frontier, report }.live(), replica.live());
    }

    fn assert_is_causally_complete(&self, kept: &AppliedSet) {
        for (write_set, _) in self.history.iter().filter(|(write_set, _)| kept.includes(write_set.dot)) {
            assert!(kept.includes_all(write_set.dependencies.applied()), "{} in {kept}", write_set.dot);
        }
    }
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        6 => (write(), 1_000u64..1_010).prop_map(|(write, now_ms)| Step::Write(write, now_ms)),
        3 => (0usize..3, 0usize..3).prop_map(|(to, from)| Step::Replicate(to, from)),
        1 => (0usize..3).prop_map(Step::Increment),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(12))]

    #[test]
    fn a_chain_from_any_members_equals_a_replica_at_its_end_and_at_every_stop_point(
        steps in proptest::collection::vec(step(), 20..50),
        chosen: Index,
    ) {
        let mut sites = Sites::new();
        (0..6).for_each(|key| sites.put(key % 3, key));
        sites.replicate(0, 1);
        let full = sites.full(0);
        let mut position = full.heads;
        let mut chain = BackupChain::new(full.link).unwrap();
        let mut order: Vec<WriteSet> = Vec::new();
        for step in steps.into_iter().chain([Step::Replicate(2, 0), Step::Replicate(2, 1), Step::Increment(2)]) {
            match step {
                Step::Write(write, now_ms) => sites.write(&write, now_ms),
                Step::Replicate(to, from) => sites.replicate(to, from),
                Step::Increment(member) => {
                    let taken = sites.increment(member, &position).unwrap();
                    let added = taken.heads.applied().write_sets() - position.applied().write_sets();
                    prop_assert_eq!(taken.write_sets.len() as u64, added);
                    chain.push(taken.link).unwrap();
                    order.extend(taken.write_sets);
                    position = taken.heads;
                }
            }
        }
        let last_full = BackupChain::new(sites.full(2).link).unwrap();
        prop_assert_eq!(chain.heads(), last_full.heads());
        sites.assert_restores(&chain);
        sites.assert_restores(&last_full);

        for (index, stop) in order.iter().enumerate() {
            chain.stop_at(&StopPoint::Before(vec![stop.dot])).unwrap();
            let kept = chain.kept();
            sites.assert_is_causally_complete(kept);
            prop_assert!(!kept.includes(stop.dot) && order[..index].iter().all(|earlier| kept.includes(earlier.dot)));
            prop_assert!(order[index..].iter().all(|later| !kept.includes(later.dot) || later.hlc < stop.hlc));
            if index == chosen.index(order.len()) {
                sites.assert_restores(&chain);
            }
        }
        // The clocks are random, so a write set often has an earlier timestamp than its dependencies.
        for until_ms in 1_000..1_010 {
            chain.stop_at(&StopPoint::Until(until_ms)).unwrap();
            let kept = chain.kept();
            sites.assert_is_causally_complete(kept);
            for write_set in &order {
                let is_next = write_set.dot.seq <= kept.seq(write_set.dot.origin) + 1;
                let is_ready = is_next && kept.includes_all(write_set.dependencies.applied());
                prop_assert_eq!(kept.includes(write_set.dot), is_ready && write_set.hlc.millis() <= until_ms);
            }
        }
    }
}

#[test]
fn a_chain_accepts_an_overlap_and_rejects_every_link_that_does_not_continue_it() {
    let mut sites = Sites::new();
    sites.put(0, 1);
    let full = sites.full(0);
    sites.put(0, 2);
    let first = sites.increment(0, &full.heads).unwrap();
    sites.put(0, 3);
    let second = sites.increment(0, &first.heads).unwrap();
    let both = sites.increment(0, &full.heads).unwrap();
    let foreign = sites.increment_in(ClusterId(8), 0, &full.heads).unwrap();

    // A copy of the same member, which continues with other writes under the same GTIDs.
    let mut copy = Sites::new();
    [1, 4, 5].into_iter().for_each(|key| copy.put(0, key));
    let forked = copy.increment(0, &full.heads).unwrap();
    assert!(matches!(copy.increment(0, &first.heads), Err(IncrementError::Fork(_))));

    assert!(matches!(BackupChain::new(first.link.clone()), Err(ChainError::NoFull(_))));
    let mut chain = BackupChain::new(full.link.clone()).unwrap();
    assert!(matches!(chain.push(second.link.clone()), Err(ChainError::Gap { .. })));
    assert!(matches!(chain.push(foreign.link), Err(ChainError::Foreign(_))));
    assert!(matches!(chain.push(full.link), Err(ChainError::SecondFull(_))));
    chain.push(first.link).unwrap();
    assert!(matches!(chain.push(forked.link), Err(ChainError::Fork { .. })));
    chain.push(both.link).unwrap();
    chain.push(second.link).unwrap();
    assert_eq!(chain.kept().write_sets(), 3);
    sites.assert_restores(&chain);

    let (mut store, empty, _) = DiskStore::open_directory(&sites.new_path(), &StoreConfig::default()).unwrap();
    let stopped = chain.merge(&mut store, &empty, &mut |progress| progress.write_sets == 0);
    assert!(matches!(stopped, Err(JoinError::Stopped)));
}

#[test]
fn the_undo_of_a_truncation_keeps_the_concurrent_writes_that_it_removed() {
    let mut sites = Sites::new();
    sites.put(0, 1);
    let full = sites.full(0);
    sites.change_catalog(0, 2, 2_000);
    let write = |origin, key| Write { origin, changes: vec![(key, Sees::All, true)] };
    sites.write(&write(1, 3), 3_000);
    sites.change_catalog(2, 4, 3_000);
    sites.replicate(1, 0);
    sites.write(&write(1, 5), 4_000);
    sites.replicate(0, 1);
    sites.replicate(0, 2);
    let mut chain = BackupChain::new(full.link).unwrap();
    chain.push(sites.increment(0, &full.heads).unwrap().link).unwrap();

    let truncation = sites.history[1].0.dot;
    let mut kept = |stop: StopPoint| -> Vec<bool> {
        chain.stop_at(&stop).unwrap();
        sites.history.iter().map(|(write_set, _)| chain.kept().includes(write_set.dot)).collect()
    };
    assert_eq!(kept(StopPoint::Before(vec![truncation])), [true, false, false, false, false]);
    assert_eq!(kept(StopPoint::Undo(vec![truncation])), [true, false, true, false, false]);
}

#[test]
fn a_stop_point_must_follow_the_full_backup() {
    let mut sites = Sites::new();
    sites.write(&Write { origin: 0, changes: vec![(1, Sees::All, true)] }, 9_000);
    let mut chain = BackupChain::new(sites.full(0).link).unwrap();
    for stop in [StopPoint::Before(vec![sites.history[0].0.dot]), StopPoint::Until(8_999)] {
        assert!(matches!(chain.stop_at(&stop), Err(ChainError::StopInFull { .. })), "{stop:?}");
    }
    // The writer's clock was ahead.
    chain.set_full_time(2_000);
    assert_eq!(chain.stop_at(&StopPoint::Until(2_000)).unwrap(), None);
    assert!(chain.stop_at(&StopPoint::Until(1_999)).is_err());
}

#[test]
fn a_member_cannot_continue_a_backup_across_a_snapshot_or_after_its_own_writes_were_discarded() {
    let mut sites = Sites::new();
    sites.put(0, 1);
    let old = sites.full(0);
    sites.put(0, 2);
    let new = sites.full(0);

    let walk = Walk::begin(&mut sites.members[0], 2);
    let Node { store, frontier, .. } = &mut sites.members[1];
    store.sync().unwrap();
    let snapshot = walk.fetch(store.snapshot_files().clone());
    let joined = store.begin_join(snapshot, frontier).ok().unwrap().run(|_| true).unwrap();
    *frontier = store.adopt(joined, frontier).unwrap();
    store.publish_staged();
    assert!(matches!(sites.increment(1, &old.heads), Err(IncrementError::Unlogged)));
    sites.put(1, 3);
    assert!(matches!(sites.increment(1, &old.heads), Err(IncrementError::Unlogged)));
    assert_eq!(sites.increment(1, &new.heads).unwrap().write_sets.len(), 1);

    let mut restored = Sites::new();
    restored.put(0, 1);
    assert!(matches!(restored.increment(0, &new.heads), Err(IncrementError::Discarded(_))));
}
