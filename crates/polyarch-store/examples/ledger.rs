//! What the conflict ledger costs: `cargo run --release -p polyarch-store --example ledger`.

#[path = "../tests/support/mod.rs"]
mod support;

use std::fs;
use std::path::Path;
use std::time::Instant;

use bytes::Bytes;
use polyarch_crdt::{Dot, FieldPath, Hlc};
use polyarch_protocol::{
    Change, Dependencies, Effect, Frontier, KeyspaceId, LedgerScope, RecordKey, Storage, WriteSet,
};
use polyarch_store::state::{ScanBudget, ScanRange};
use polyarch_store::{DiskStore, SeededBugs, StoreConfig};
use support::{key, keyspace, origin};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Writes of one measurement, with several checkpoints, and how often each is made, in turn.
const WRITES: u64 = 400_000;
const ROUNDS: usize = 5;
/// Writes in a millisecond, as far as the stamps say.
const WRITES_PER_MS: u64 = 20;
/// Entries of the ledger that is read from.
const ENTRIES: u32 = 1_000_000;

/// Seconds of processor time of this process so far.
fn cpu() -> f64 {
    let stat = fs::read_to_string("/proc/self/stat").unwrap();
    let fields: Vec<&str> = stat.rsplit_once(')').unwrap().1.split_whitespace().collect();
    (fields[11].parse::<f64>().unwrap() + fields[12].parse::<f64>().unwrap()) / 100.0
}

struct Node {
    store: DiskStore,
    frontier: Frontier,
}

impl Node {
    fn open(path: &Path, has_ledger: bool) -> Self {
        let bugs = SeededBugs { no_ledger: !has_ledger, ..SeededBugs::default() };
        let (store, frontier, _) =
            DiskStore::open_directory(path, &StoreConfig { bugs, ..StoreConfig::default() }).unwrap();
        Self { store, frontier }
    }

    fn write(&mut self, writer: u32, key: &RecordKey, supersedes: Vec<Dot>) {
        let seq = self.frontier.heads.applied().seq(origin(writer)) + 1;
        let before = self.frontier.heads.applied().write_sets();
        let hlc = Hlc::new(before / WRITES_PER_MS, (before % WRITES_PER_MS) as u16);
        let dot = Dot::new(origin(writer), seq);
        let effect = Effect::Put(Bytes::from(dot.to_string().repeat(10)));
        let change =
            Change { keyspace: keyspace(), key: key.key_bytes(), field: FieldPath::opaque(), supersedes, effect };
        let dependencies = match seq {
            1 => Dependencies::Whole { predecessor: None, applied: Default::default() },
            _ => Dependencies::Changed(Default::default()),
        };
        let write_set = WriteSet { dot, hlc, dependencies, changes: vec![change] };
        let bytes = write_set.encode();
        self.store.append(&bytes, &self.frontier.heads).unwrap();
        let _ = self.frontier.apply(&mut self.store, &write_set, &bytes).unwrap();
        if self.frontier.heads.applied().write_sets().is_multiple_of(64) {
            self.store.sync().unwrap();
            if let Some(job) = self.store.begin_checkpoint(&self.frontier) {
                self.store.finish_checkpoint(job.run().unwrap());
            }
        }
    }

    fn held(&mut self, key: &RecordKey) -> Vec<Dot> {
        let record = self.store.record(key).unwrap();
        record.siblings(&FieldPath::opaque()).iter().map(|sibling| sibling.dot).collect()
    }

    /// Writes that replace what is there, one writer after the other.
    fn in_turn(&mut self) {
        for number in 0..WRITES {
            let key = key((number % 10_000) as u32);
            let held = self.held(&key);
            self.write((number % 2) as u32, &key, held);
        }
    }

    /// So many write a key at once, and none has seen the others: each is in conflict, and settles what they had written
    /// there before.
    fn at_once(&mut self, writers: u32, keys: u64) {
        for number in 0..WRITES / u64::from(writers) {
            let key = key((number % keys) as u32);
            let held = self.held(&key);
            (0..writers).for_each(|writer| self.write(writer, &key, held.clone()));
        }
    }
}

/// CPU microseconds a write: the median of all rounds without a ledger, and with one.
fn compared(what: &str, work: impl Fn(&mut Node)) {
    let mut costs = [Vec::new(), Vec::new()];
    for _ in 0..ROUNDS {
        for (has_ledger, costs) in [false, true].into_iter().zip(&mut costs) {
            let dir = tempfile::tempdir().unwrap();
            let mut node = Node::open(dir.path(), has_ledger);
            let before = cpu();
            work(&mut node);
            costs.push((cpu() - before) * 1e6 / WRITES as f64);
        }
    }
    let [without, with] = costs.map(|mut costs| {
        costs.sort_by(f64::total_cmp);
        costs[ROUNDS / 2]
    });
    println!("{what:<40} {without:>6.2} us without a ledger, {with:>6.2} us with it");
}

fn main() {
    compared("a write in no conflict", Node::in_turn);
    compared("one of two in conflict, 10,000 keys", |node| node.at_once(2, 10_000));
    compared("one of five in conflict, 10 keys", |node| node.at_once(5, 10));
    // Of many keys none fills a page, so that each SSTable is read.
    [1_000, 100_000].into_iter().for_each(time_newest_pages);
}

fn time_newest_pages(keys: u32) {
    let dir = tempfile::tempdir().unwrap();
    let mut node = Node::open(dir.path(), true);
    for number in 0..keys + ENTRIES / 2 {
        let key = key(number % keys);
        let held = node.held(&key);
        (0..2).for_each(|writer| node.write(writer, &key, held.clone()));
    }
    node.store.sync().unwrap();
    let reader = node.store.reader();
    let mut times = Vec::new();
    for number in 0..1_000 {
        let start = Instant::now();
        let range = ScanRange::prefix(KeyspaceId::SETTLED, &LedgerScope::Key(key(number)).settled_prefix());
        assert_eq!(
            reader.scan(&range, ScanBudget::records(50)).unwrap().records.len(),
            (ENTRIES / keys).min(50) as usize
        );
        times.push(start.elapsed().as_secs_f64() * 1e3);
    }
    times.sort_by(f64::total_cmp);
    let [median, p99, slowest] = [500, 990, 999].map(|rank| times[rank]);
    let what = format!("the newest 50 of one of {keys} keys, of {ENTRIES} entries");
    println!("{what}: {median:.2} ms, 99 % within {p99:.2} ms, at most {slowest:.2} ms");
}
