//! The contract of a state store, as one suite that every backend passes.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fs, thread};

use bytes::Bytes;
use polyarch_crdt::{Dot, FieldChange, FieldPath, Hlc, Record};
use polyarch_model::ledger::Settled;
use polyarch_model::model::keyspace::{KeyspaceId, RecordKey};
use polyarch_model::storage::LogPosition;
use polyarch_store::state::{
    BatchEntry, BatchRecord, Checkpoint, DiskState, MemoryOpener, MemoryState, ScanBudget, ScanRange, StateBackend,
    StateConfig, StateDirectory, StateOpener, StateStore,
};
use proptest::prelude::*;

use crate::support::{key, keyspace, origin};

/// A backend that can be closed and opened again.
trait Backend {
    type Opener: StateOpener;
    fn opener(&mut self) -> &mut Self::Opener;
}

struct Memory(MemoryOpener);
struct Disk(StateDirectory<DiskState>, tempfile::TempDir);

impl Memory {
    fn new() -> Self {
        Self(MemoryOpener::new(MemoryState::new()))
    }
}

impl Disk {
    fn new(backend: StateBackend) -> Self {
        let dir = tempfile::tempdir().unwrap();
        Self(StateDirectory::on_disk(dir.path(), StateConfig { backend: Some(backend), ..StateConfig::default() }), dir)
    }
}

impl Backend for Memory {
    type Opener = MemoryOpener;
    fn opener(&mut self) -> &mut MemoryOpener {
        &mut self.0
    }
}

impl Backend for Disk {
    type Opener = StateDirectory<DiskState>;
    fn opener(&mut self) -> &mut StateDirectory<DiskState> {
        &mut self.0
    }
}

macro_rules! storage_suite {
    ($($backend:ident: $new:expr;)*) => {$(
        mod $backend {
            use super::*;
            storage_suite!(@tests $new;
                an_empty_state_holds_nothing
                a_batch_is_read_back
                a_batch_overwrites_and_removes
                a_scan_returns_keys_in_order_from_its_start
                a_scan_ends_with_the_record_that_reaches_its_byte_budget
                keyspaces_do_not_mix
                flushed_records_exist_after_a_reopen
                the_metadata_comes_with_its_batch
                large_values_and_keys_fit
                keys_with_a_long_common_prefix_stay_distinct
                measured_ledger_runs_can_be_removed_by_their_keys
                many_records_fit
                a_state_set_aside_is_empty_again
            );

            proptest! {
                #![proptest_config(ProptestConfig { cases: 24, failure_persistence: None, ..ProptestConfig::default() })]
                #[test]
                fn it_behaves_like_an_ordered_map(steps in proptest::collection::vec(step(), 1..20)) {
                    super::it_behaves_like_an_ordered_map($new, steps)?;
                }
            }
        }
    )*};
    (@tests $new:expr; $($test:ident)*) => {$(
        #[test]
        fn $test() {
            super::$test(&mut $new);
        }
    )*};
}

storage_suite! {
    memory: Memory::new();
    sled: Disk::new(StateBackend::Sled);
    fjall: Disk::new(StateBackend::Fjall);
}

fn record(value: impl Into<Bytes>) -> Record {
    let (path, value) = (FieldPath::opaque(), value.into());
    let change = FieldChange { path: &path, supersedes: &[Dot::new(origin(1), 9)], put: Some(&value) };
    let mut record = Record::default();
    let _ = record.apply(Dot::new(origin(0), 1), Hlc::new(1, 0), &change, &Default::default());
    record
}

/// The value's length selects one of the two forms that a batch entry can have.
fn put(key: RecordKey, value: &str) -> BatchEntry<'static> {
    let record = record(value.to_owned());
    let put = match value.len().is_multiple_of(2) {
        true => BatchRecord::Encoded(postcard::to_vec(&(1_u8, &record)).unwrap().into()),
        false => BatchRecord::Decoded(Arc::new(record)),
    };
    (key, Some(put))
}

fn at(offset: u64) -> Checkpoint {
    Checkpoint { position: LogPosition { segment: 1, offset }, ..Checkpoint::default() }
}

fn keys(found: &[(RecordKey, Record)]) -> Vec<RecordKey> {
    found.iter().map(|(key, _)| key.clone()).collect()
}

fn an_empty_state_holds_nothing(backend: &mut impl Backend) {
    let state = backend.opener().open().unwrap();
    assert_eq!(state.get(&key(1)).unwrap(), None);
    assert_eq!(state.scan(&ScanRange::everything(), ScanBudget::records(10)).unwrap().records, []);
    assert_eq!(state.checkpoint().unwrap(), None);
}

fn a_batch_is_read_back(backend: &mut impl Backend) {
    let state = backend.opener().open().unwrap();
    state.apply_sorted(vec![put(key(1), "a"), put(key(2), "b")], &at(1)).unwrap();
    assert_eq!(state.get(&key(1)).unwrap(), Some(record("a")));
    assert_eq!(state.get(&key(2)).unwrap(), Some(record("b")));
    assert_eq!(state.get(&key(3)).unwrap(), None);
    state.flush().unwrap();
    assert!(state.size().unwrap() > 0);
}

fn a_batch_overwrites_and_removes(backend: &mut impl Backend) {
    let state = backend.opener().open().unwrap();
    state.apply_sorted(vec![put(key(1), "a"), put(key(2), "b"), put(key(3), "c")], &at(1)).unwrap();
    state.apply_sorted(vec![put(key(1), "d"), (key(2), None), (key(9), None)], &at(2)).unwrap();
    let found = state.scan(&ScanRange::everything(), ScanBudget::records(10)).unwrap().records;
    assert_eq!(found, [(key(1), record("d")), (key(3), record("c"))]);
}

fn a_scan_returns_keys_in_order_from_its_start(backend: &mut impl Backend) {
    let state = backend.opener().open().unwrap();
    state.apply_sorted((0..1_000).map(|n| put(key(n), "v")).collect(), &at(1)).unwrap();
    let scan = |range: ScanRange, limit| keys(&state.scan(&range, ScanBudget::records(limit)).unwrap().records);
    let some = |numbers: std::ops::Range<u32>| numbers.map(key).collect::<Vec<_>>();
    let all = ScanRange::prefix(keyspace(), b"");
    assert_eq!(scan(all.clone(), 5_000), some(0..1_000));
    assert_eq!(scan(all.clone(), 7), some(0..7));
    assert_eq!(scan(all.clone().from(key(500)), 3), some(500..503));
    assert_eq!(scan(all.clone().after(key(500)), 3), some(501..504));
    assert_eq!(scan(ScanRange::prefix(keyspace(), b"key-0009"), 500), some(900..1_000));
    assert_eq!(scan(ScanRange::prefix(keyspace(), b"key-0009").after(key(997)), 500), some(998..1_000));
    assert_eq!(scan(ScanRange::prefix(keyspace(), b"key-0009").from(key(3)), 2), some(900..902));
    assert_eq!(scan(ScanRange::prefix(keyspace(), b"none"), 500), []);
    assert_eq!(scan(all.after(key(999)), 500), []);
}

fn a_scan_ends_with_the_record_that_reaches_its_byte_budget(backend: &mut impl Backend) {
    let state = backend.opener().open().unwrap();
    let value = "v".repeat(10_000);
    // sled reads the ledger's runs by another path than records.
    let all: Vec<_> = (0..5).map(key).chain((0..5).map(run_place)).collect();
    state.apply_sorted(all.iter().map(|key| put(key.clone(), &value)).collect(), &at(1)).unwrap();
    let scan = |from: usize, records, bytes| {
        let range = ScanRange::with_ledger().from(all[from].clone());
        let page = state.scan(&range, ScanBudget::new(records, bytes)).unwrap();
        (keys(&page.records), page.is_full())
    };
    for from in [0, 3, 5] {
        assert_eq!(scan(from, 100, 25_000), (all[from..from + 3].to_vec(), true));
        assert_eq!(scan(from, 2, 25_000), (all[from..from + 2].to_vec(), true));
        assert_eq!(scan(from, 100, 0), (all[from..=from].to_vec(), true), "a scan always advances");
        assert_eq!(scan(from, 100, 1_000_000), (all[from..].to_vec(), false));
    }
}

fn keyspaces_do_not_mix(backend: &mut impl Backend) {
    let state = backend.opener().open().unwrap();
    let system = RecordKey::new(KeyspaceId::SYSTEM, b"\xff\xff");
    let first = RecordKey::new(keyspace(), b"");
    let last = RecordKey::new(keyspace(), &[0xff; 300]);
    let next = KeyspaceId { index: 1, ..keyspace() };
    let other = RecordKey::new(next, b"");
    let batch = [&system, &first, &last, &other].map(|key| put(key.clone(), "v")).to_vec();
    state.apply_sorted(batch, &at(1)).unwrap();
    let found = state.scan(&ScanRange::prefix(keyspace(), b""), ScanBudget::records(10)).unwrap().records;
    assert_eq!(keys(&found), [first, last.clone()]);
    let found = state.scan(&ScanRange::prefix(keyspace(), b"\xff"), ScanBudget::records(10)).unwrap().records;
    assert_eq!(keys(&found), [last]);
    assert_eq!(state.scan(&ScanRange::everything(), ScanBudget::records(10)).unwrap().records.len(), 4);
}

fn flushed_records_exist_after_a_reopen(backend: &mut impl Backend) {
    let state = backend.opener().open().unwrap();
    state.apply_sorted((0..500).map(|n| put(key(n), "v")).collect(), &at(7)).unwrap();
    state.flush().unwrap();
    drop(state);
    let state = backend.opener().open().unwrap();
    assert_eq!(state.scan(&ScanRange::everything(), ScanBudget::records(1_000)).unwrap().records.len(), 500);
    assert_eq!(state.get(&key(499)).unwrap(), Some(record("v")));
    assert_eq!(state.checkpoint().unwrap(), Some(at(7)));
}

fn the_metadata_comes_with_its_batch(backend: &mut impl Backend) {
    let state = backend.opener().open().unwrap();
    let mut checkpoint = at(5);
    checkpoint.absorbing.insert(key(1));
    checkpoint.frontier.hlc = Hlc::new(99, 1);
    checkpoint.frontier.heads.extend(Dot::new(origin(2), 1), b"bytes");
    for (field, sibling) in record("a").fields().iter().flat_map(|f| f.siblings().iter().map(move |s| (f, s))) {
        checkpoint.frontier.digest.add(&key(1), field.path(), sibling);
    }
    state.apply_sorted(vec![put(key(1), "a")], &checkpoint).unwrap();
    assert_eq!(state.checkpoint().unwrap(), Some(checkpoint));
    state.apply_sorted(Vec::new(), &at(6)).unwrap();
    assert_eq!(state.checkpoint().unwrap(), Some(at(6)));
    assert_eq!(
        state.scan(&ScanRange::everything(), ScanBudget::records(10)).unwrap().records.len(),
        1,
        "metadata is no record"
    );
}

fn large_values_and_keys_fit(backend: &mut impl Backend) {
    let state = backend.opener().open().unwrap();
    let long_key = RecordKey::new(keyspace(), &[b'k'; 64 << 10]);
    let value = Bytes::from((0..16u32 << 20).map(|n| ((n * 31) >> 7) as u8).collect::<Vec<u8>>());
    let large = Some(BatchRecord::from(Arc::new(record(value.clone()))));
    state.apply_sorted(vec![(key(1), large.clone()), (long_key.clone(), large)], &at(1)).unwrap();
    state.flush().unwrap();
    drop(state);
    let state = backend.opener().open().unwrap();
    assert_eq!(state.get(&key(1)).unwrap(), Some(record(value.clone())));
    assert_eq!(state.get(&long_key).unwrap(), Some(record(value)));
}

/// A backend can have a key length limit that some records exceed.
fn keys_with_a_long_common_prefix_stay_distinct(backend: &mut impl Backend) {
    let state = backend.opener().open().unwrap();
    let alike = |len: usize, end: &[u8]| RecordKey::new(keyspace(), &[&vec![b'k'; len][..], end].concat());
    let all = [
        alike(9, b""),
        alike(65_515, b""),
        alike(65_516, b""),
        alike(65_516, b"a"),
        alike(70_000, b""),
        alike(65_516, b"z"),
        alike(8, b"z"),
    ];
    state.apply_sorted(all.iter().map(|key| put(key.clone(), "a")).collect(), &at(1)).unwrap();
    let scan = |range: ScanRange, limit| keys(&state.scan(&range, ScanBudget::records(limit)).unwrap().records);
    assert!(scan(ScanRange::everything(), 10) == all);
    assert!(scan(ScanRange::everything().after(all[3].clone()), 2) == all[4..6]);
    assert!(scan(ScanRange::everything().from(all[3].clone()), 1) == all[3..4]);
    assert!(scan(ScanRange::prefix(keyspace(), all[3].key()), 10) == all[3..4]);
    let last_keys =
        |prefix: &[u8], before, limit| state.last_keys(&ScanRange::prefix(keyspace(), prefix), before, limit).unwrap();
    assert!(last_keys(b"", None, 10).iter().eq(all.iter().rev()));
    assert!(last_keys(b"k", Some(&all[4]), 3).iter().eq(all[1..4].iter().rev()));
    assert!(last_keys(all[3].key(), None, 10) == all[3..4]);
    assert!(last_keys(all[5].key(), Some(&all[0]), 10).is_empty());
    state.apply_sorted(vec![(all[3].clone(), None), put(all[4].clone(), "b")], &at(2)).unwrap();
    let found = [2, 3, 4, 5].map(|number: usize| state.get(&all[number]).unwrap());
    assert!(found == [Some(record("a")), None, Some(record("b")), Some(record("a"))]);
    let gone = [2, 4, 5].map(|number: usize| (all[number].clone(), None));
    state.apply_sorted(gone.to_vec(), &at(3)).unwrap();
    assert!(scan(ScanRange::everything(), 10) == [&all[..2], &all[6..]].concat());
}

/// Covers each way of storing runs: among the records, in a file, and under a key that is too long.
fn measured_ledger_runs_can_be_removed_by_their_keys(backend: &mut impl Backend) {
    const VALUE_BYTES: usize = 2_000;
    let state = backend.opener().open().unwrap();
    let records = [key(1), key(2), RecordKey::new(keyspace(), &[b'k'; 65_535])];
    let settled = |millis: std::ops::Range<u64>| {
        let of_each = |at| records.iter().map(move |of| Settled::key(of, Hlc::new(at, 0), Dot::new(origin(0), 1)));
        let mut places: Vec<_> = millis.flat_map(of_each).chain([key(1)]).collect();
        places.sort();
        places
    };
    let value = "v".repeat(VALUE_BYTES);
    state.apply_sorted(settled(15..50).into_iter().map(|place| put(place, &value)).collect(), &at(1)).unwrap();
    let weigh = |range: ScanRange, limit: usize| {
        let mut weighed = Vec::new();
        let mut visit = |key, bytes| {
            weighed.push((key, bytes));
            if weighed.len() < limit { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        };
        state.weigh(&range, &mut visit).unwrap();
        weighed
    };
    let weighed = weigh(ScanRange::settled(), usize::MAX);
    for part in weighed.chunks(3) {
        assert!(weigh(ScanRange::settled().from(part[0].0.clone()), 3) == part);
    }
    let of_short_keys = weighed.iter().filter(|(key, _)| key.key().len() < 100).map(|(_, bytes)| bytes);
    assert!((VALUE_BYTES..VALUE_BYTES * 6 / 5).contains(&(of_short_keys.sum::<usize>() / (2 * 35))));
    let old = weighed.into_iter().filter(|(key, _)| Settled::split_key(key).unwrap().1.millis() < 32);
    state.apply_sorted(old.map(|(key, _)| (key, None)).collect(), &at(2)).unwrap();
    assert!(keys(&state.scan(&ScanRange::with_ledger(), ScanBudget::UNLIMITED).unwrap().records) == settled(32..50));
}

/// A sled state store with three batches of a hundred runs in three files, and the files' directory.
fn with_files_of_runs(backend: &mut Disk) -> (DiskState, PathBuf) {
    let state = backend.opener().open().unwrap();
    for batch in 0..3 {
        let runs = (100 * batch..100 * (batch + 1)).map(|number| put(run_place(number), &run_value(number)));
        state.apply_sorted(runs.collect(), &at(1)).unwrap();
        state.flush().unwrap();
    }
    (state, backend.1.path().join("state/0001/runs"))
}

fn run_place(number: u32) -> RecordKey {
    Settled::key(&key(1), Hlc::new(1, 0), Dot::new(origin(0), number.into()))
}

fn run_value(number: u32) -> String {
    format!("{number:04}").repeat(1_000)
}

fn files_in(dir: &Path) -> Vec<PathBuf> {
    fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path()).collect()
}

#[test]
fn in_sled_the_space_of_removed_runs_is_reclaimed_although_one_run_of_each_file_stays() {
    let mut backend = Disk::new(StateBackend::Sled);
    let (state, dir) = with_files_of_runs(&mut backend);
    let runs_on_disk = || files_in(&dir).iter().map(|file| file.metadata().unwrap().len()).sum::<u64>() / 4_000;
    let remove = |numbers: &mut dyn Iterator<Item = u32>| {
        state.apply_sorted(numbers.map(|number| (run_place(number), None)).collect(), &at(2)).unwrap();
    };
    remove(&mut (0..140));
    assert_eq!(runs_on_disk(), 301, "a crash would bring them back");
    state.flush().unwrap();
    assert_eq!((files_in(&dir).len(), runs_on_disk()), (2, 200));
    let stays = |number: &u32| number % 100 == 99;
    remove(&mut (140..300).filter(|number| !stays(number)));
    thread::scope(|scope| {
        let flush = scope.spawn(|| state.flush().unwrap());
        while !flush.is_finished() {
            assert_eq!(state.get(&run_place(199)).unwrap(), Some(record(run_value(199))));
        }
    });
    assert_eq!((files_in(&dir).len(), runs_on_disk()), (1, 2));
    drop(state);
    // Simulates a crash during a checkpoint.
    fs::write(dir.join("00000000000000ff.runs"), [0; 40_000]).unwrap();
    let state = backend.opener().open().unwrap();
    state.flush().unwrap();
    let left = [199, 299].map(|number| (run_place(number), record(run_value(number))));
    assert_eq!(
        (state.scan(&ScanRange::settled(), ScanBudget::records(9)).unwrap().records, runs_on_disk()),
        (left.to_vec(), 2)
    );
}

#[test]
fn in_sled_a_damaged_run_file_is_named_and_affects_only_its_runs() {
    let mut backend = Disk::new(StateBackend::Sled);
    let (state, dir) = with_files_of_runs(&mut backend);
    let damaged = files_in(&dir).remove(0);
    fs::write(&damaged, b"something else").unwrap();
    let errors: Vec<_> = (0..300).filter_map(|number| state.get(&run_place(number)).err()).collect();
    assert_eq!(errors.len(), 100);
    assert!(errors[0].to_string().contains(damaged.file_name().unwrap().to_str().unwrap()), "{}", errors[0]);
    state.apply_sorted(vec![put(key(1), "a")], &at(2)).unwrap();
    state.flush().unwrap();
    drop(state);
    fs::remove_file(damaged).unwrap();
    let state = backend.opener().open().expect("it is not taken for damaged");
    assert_eq!((0..300).filter_map(|number| state.get(&run_place(number)).unwrap()).count(), 200);
    fs::remove_dir_all(dir).unwrap();
    state.apply_sorted(vec![put(run_place(300), &run_value(300))], &at(3)).unwrap();
    assert_eq!(keys(&state.scan(&ScanRange::settled(), ScanBudget::records(9)).unwrap().records), [run_place(300)]);
}

fn many_records_fit(backend: &mut impl Backend) {
    const MANY: u32 = 20_000;
    let state = backend.opener().open().unwrap();
    for round in 0..3 {
        let batch = (0..MANY).filter(|n| n % 3 >= round).map(|n| put(key(n), &format!("value {n} of round {round}")));
        state.apply_sorted(batch.collect(), &at(u64::from(round))).unwrap();
        state.flush().unwrap();
    }
    state.apply_sorted((0..MANY).filter(|n| n % 3 == 1).map(|n| (key(n), None)).collect(), &at(9)).unwrap();
    state.flush().unwrap();
    drop(state);
    let state = backend.opener().open().unwrap();
    let found = state.scan(&ScanRange::everything(), ScanBudget::UNLIMITED).unwrap().records;
    let expected: Vec<RecordKey> = (0..MANY).filter(|n| n % 3 != 1).map(key).collect();
    assert_eq!(keys(&found), expected);
    assert_eq!(state.get(&key(2)).unwrap(), Some(record("value 2 of round 2")));

    // The deleted half leaves empty leaves.
    let (kept, deleted) = expected.split_at(expected.len() / 2);
    state.apply_sorted(deleted.iter().map(|key| (key.clone(), None)).collect(), &at(10)).unwrap();
    let mut descending = Vec::new();
    while descending.len() < kept.len() {
        let page = state.last_keys(&ScanRange::prefix(keyspace(), b""), descending.last(), 1_000).unwrap();
        assert!(!page.is_empty());
        descending.extend(page);
    }
    assert!(descending.iter().eq(kept.iter().rev()));
}

fn a_state_set_aside_is_empty_again(backend: &mut impl Backend) {
    for round in 1..3 {
        let state = backend.opener().open().unwrap();
        assert_eq!(state.checkpoint().unwrap(), None);
        state.apply_sorted(vec![put(key(1), "a")], &at(round)).unwrap();
        state.flush().unwrap();
        drop(state);
        backend.opener().set_aside().unwrap();
    }
}

#[derive(Debug, Clone)]
enum Step {
    Batch(BTreeMap<u32, Option<String>>),
    Reopen,
}

fn step() -> impl Strategy<Value = Step> {
    let batch = proptest::collection::btree_map(
        0u32..400,
        proptest::option::weighted(0.7, prop_oneof![9 => "[a-z]{0,80}", 1 => "a{900,1100}"]),
        0..120,
    );
    prop_oneof![6 => batch.prop_map(Step::Batch), 1 => Just(Step::Reopen)]
}

/// The key of a client's record or of a conflict ledger record.
fn place(number: u32) -> RecordKey {
    if number < 200 {
        return key(number);
    }
    let (dot, hlc) = (Dot::new(origin(number % 2), number.into()), Hlc::new(u64::from(number) / 4, number as u16 % 40));
    Settled::key(&key(number % 3), hlc, dot)
}

fn it_behaves_like_an_ordered_map(mut backend: impl Backend, steps: Vec<Step>) -> Result<(), TestCaseError> {
    let mut model: BTreeMap<RecordKey, Record> = BTreeMap::new();
    let mut state = backend.opener().open().unwrap();
    for (number, step) in steps.into_iter().enumerate() {
        match step {
            Step::Batch(changes) => {
                for (number, value) in &changes {
                    match value {
                        Some(value) => drop(model.insert(place(*number), record(value.clone()))),
                        None => drop(model.remove(&place(*number))),
                    }
                }
                let entry = |(number, value): (u32, Option<String>)| match value {
                    Some(value) => put(place(number), &value),
                    None => (place(number), None),
                };
                let mut batch: Vec<BatchEntry> = changes.into_iter().map(entry).collect();
                batch.sort_by(|one, two| one.0.cmp(&two.0));
                state.apply_sorted(batch, &at(number as u64)).unwrap();
                prop_assert_eq!(state.checkpoint().unwrap(), Some(at(number as u64)));
            }
            Step::Reopen => {
                state.flush().unwrap();
                drop(state);
                state = backend.opener().open().unwrap();
            }
        }
        let found: BTreeMap<RecordKey, Record> =
            state.scan(&ScanRange::with_ledger(), ScanBudget::UNLIMITED).unwrap().records.into_iter().collect();
        prop_assert_eq!(&found, &model);
        for number in (0..400).step_by(37) {
            prop_assert_eq!(state.get(&place(number)).unwrap(), model.get(&place(number)).cloned());
            let after =
                state.scan(&ScanRange::with_ledger().after(place(number)), ScanBudget::records(3)).unwrap().records;
            let expected: Vec<_> = model.range(place(number)..).filter(|(k, _)| **k != place(number)).take(3).collect();
            prop_assert!(after.iter().map(|(k, v)| (k, v)).eq(expected));
            let end = place(number);
            if end.keyspace() == keyspace() {
                let before = state.last_keys(&ScanRange::prefix(keyspace(), b""), Some(&end), 3).unwrap();
                let expected = model.range(..&end).rev().map(|(key, _)| key).filter(|key| key.keyspace() == keyspace());
                prop_assert!(before.iter().eq(expected.take(3)));
            }
        }
    }
    Ok(())
}
