//! Tests of the conflict ledger's storage.

use std::collections::BTreeMap;
use std::sync::Arc;

use polyarch_crdt::{Dot, FieldPath, Hlc, Origin, Record, Sibling, SiblingRef};
use polyarch_model::ledger::pending::{SettledField, SettledFields};
use polyarch_model::ledger::{LedgerScope, Settled};
use polyarch_model::model::keyspace::{KeyspaceId, RecordKey};
use proptest::collection::vec;
use proptest::prelude::*;

use super::run::RunKey;
use super::sstable::{SsTable, all_blocks};
use super::{SortedRuns, newest_under, read_all_runs};
use crate::memtable::published::Published;
use crate::state::{Checkpoint, DiskState, MemoryState, ScanBudget, ScanRange, StateBackend, StateConfig, StateStore};

const KEYSPACE: KeyspaceId = KeyspaceId { dot: Dot::new(Origin::new(1, 1), 9), index: 0 };

/// The parts of a store that resolved entries need, and all parts that were published.
struct Ledger<S> {
    published: Published<S>,
    is_frozen: bool,
    /// The minimum total size of the runs that form an SSTable.
    sstable_bytes_min: usize,
    parts: BTreeMap<RecordKey, Vec<Record>>,
}

/// The conflict that a write set resolved in one field. A bit mask selects which of its three values are known.
#[derive(Debug, Clone, Copy)]
struct Generated {
    record: u8,
    hlc: Hlc,
    server_id: u32,
    field: usize,
    known: u8,
}

impl Generated {
    /// The keys share a prefix.
    fn of(&self) -> RecordKey {
        RecordKey::new(KEYSPACE, &vec![0; self.record.into()])
    }

    fn dot(&self) -> Dot {
        Dot::new(Origin::new(self.server_id, 1), self.hlc.counter().into())
    }

    fn key(&self) -> RecordKey {
        Settled::key(&self.of(), self.hlc, self.dot())
    }

    /// The values are so long that a few parts fill a run. The next write set repeats two of them.
    fn values(&self) -> Vec<Sibling> {
        let value = |at: u16| {
            let seq = self.hlc.counter().wrapping_add(at);
            let dot = Dot::new(Origin::new(7, 1), seq.into());
            match self.known >> at & 1 {
                1 => Sibling { dot, hlc: Hlc::new(1, seq), value: vec![seq as u8; 300 + self.field].into() },
                _ => Sibling { dot, hlc: Hlc::default(), value: Vec::new().into() },
            }
        };
        (0..3).map(value).collect()
    }
}

impl<S: StateStore> Ledger<S> {
    fn over(state: S) -> Self {
        Self {
            published: Published::new(Arc::new(state)),
            is_frozen: false,
            sstable_bytes_min: usize::MAX,
            parts: BTreeMap::new(),
        }
    }

    fn publish(&mut self, parts: impl IntoIterator<Item = Generated>) {
        let mut settled = SettledFields::default();
        for drawn in parts {
            let (path, values) = (&FieldPath::from(["/a", "/b"][drawn.field]), drawn.values());
            let lent: Vec<SiblingRef<'_>> = values.iter().map(SiblingRef::from).collect();
            settled.push(SettledField { key: &drawn.of(), dot: drawn.dot(), hlc: drawn.hlc, path, values: &lent });
            let mut part = Record::default();
            part.add_siblings(path, values);
            self.parts.entry(drawn.key()).or_default().push(part);
        }
        self.published.memtable.publish(&mut settled, []);
    }

    /// Begins and writes a checkpoint, or finishes it. In between, the memtable and the state store have the same
    /// entries.
    fn step_checkpoint(&mut self) {
        let memtable = &self.published.memtable;
        self.is_frozen = !self.is_frozen;
        if !self.is_frozen {
            return memtable.drop_frozen();
        }
        let batch = SortedRuns::of(memtable.freeze().settled(), Vec::new()).packed_from(self.sstable_bytes_min);
        assert!(batch.is_sorted_by(|one, next| one.0 < next.0));
        memtable.state().apply_sorted(batch, &Checkpoint::default()).unwrap();
    }

    fn check(&self, range: &ScanRange, limit: usize) {
        let within = self.parts.iter().filter(|(key, _)| !range.starts_after(key) && range.reaches(key.as_bytes()));
        let wanted: Vec<_> =
            within.take(limit).map(|(key, parts)| (key.clone(), Arc::new(Settled::union(parts)))).collect();
        assert_eq!(self.published.scan(range, ScanBudget::records(limit)).unwrap().records, wanted);
    }

    /// Pages of `bytes` bytes stay within that budget, and together have every entry with all its parts.
    fn check_pages(&self, bytes: usize) {
        let entries = crate::state::paged(ScanRange::with_ledger(), |rest| {
            let page = self.published.scan(rest, ScanBudget::new(usize::MAX, bytes))?;
            let before_last = page.records.iter().rev().skip(1);
            assert!(before_last.map(|(_, entry)| entry.encoded_bytes()).sum::<usize>() < bytes);
            Ok(page)
        });
        let wanted = self.parts.iter().map(|(key, parts)| (key.clone(), Arc::new(Settled::union(parts))));
        assert_eq!(entries.map(Result::unwrap).collect::<Vec<_>>(), wanted.collect::<Vec<_>>());
    }
}

#[derive(Debug, Clone)]
enum Step {
    Publish(Vec<Generated>),
    /// With this minimum size of an SSTable.
    Checkpoint(usize),
    /// A number of entries after an entry, of all records or only of that entry's record.
    Scan(Generated, usize, bool),
}

/// Times in three windows, at their borders, and at the border of an hour, which is within a window.
fn drawn() -> impl Strategy<Value = Generated> {
    let hlc =
        (prop::sample::select(&[1_000, 1_023, 1_024, 1_025, 1_026, 2_047, 2_048, 3_599_999, 3_600_000][..]), 0..6u16);
    (prop::sample::select(&[0, 1, 9, 10, 40][..]), hlc, 1..3u32, 0..2usize, 0..8u8).prop_map(
        |(record, (ms, counter), server_id, field, known)| Generated {
            record,
            hlc: Hlc::new(ms, counter),
            server_id,
            field,
            known,
        },
    )
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        3 => vec(drawn(), 1..80).prop_map(Step::Publish),
        2 => prop_oneof![Just(0), 0..60_000usize].prop_map(Step::Checkpoint),
        4 => (drawn(), prop_oneof![0..4usize, 0..60usize], any::<bool>()).prop_map(|(after, limit, is_alone)| Step::Scan(after, limit, is_alone)),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(96))]

    #[test]
    fn an_entry_has_all_its_parts_regardless_of_their_location_and_arrival_order(steps in vec(step(), 1..25)) {
        let mut ledger = Ledger::over(MemoryState::new());
        for step in steps {
            match step {
                Step::Publish(parts) => ledger.publish(parts),
                Step::Checkpoint(sstable_bytes_min) => {
                    ledger.sstable_bytes_min = sstable_bytes_min;
                    ledger.step_checkpoint();
                }
                Step::Scan(after, limit, is_alone) => {
                    let range = match is_alone {
                        true => ScanRange::prefix(KeyspaceId::SETTLED, &LedgerScope::Key(after.of()).settled_prefix()),
                        false => ScanRange::with_ledger(),
                    };
                    ledger.check(&range, limit);
                    // A client can continue from any key.
                    let cut = RecordKey::from_bytes(&after.key().as_bytes()[..after.key().as_bytes().len() - limit % 28]);
                    ledger.check(&range.clone().after(cut.unwrap()), limit);
                    ledger.check(&range.after(after.key()), limit);
                    let wanted = Settled::union(ledger.parts.get(&after.key()).into_iter().flatten());
                    prop_assert_eq!(&*ledger.published.get(&after.key()).unwrap(), &wanted);
                }
            }
        }
        ledger.check(&ScanRange::with_ledger(), usize::MAX);
        ledger.check(&ScanRange::everything(), usize::MAX);
        ledger.check_pages(8_000);
    }
}

/// As after a clock was ahead, all timestamps have the same millisecond.
#[test]
fn stamps_that_stand_still_make_no_long_run_and_the_newest_page_reads_no_old_one() {
    let mut ledger = Ledger::over(MemoryState::new());
    let drawn = |counter| Generated { record: 1, hlc: Hlc::new(5_000, counter), server_id: 1, field: 0, known: 7 };
    ledger.publish((0..4_000).map(drawn));
    (0..2).for_each(|_| ledger.step_checkpoint());
    let state = ledger.published.memtable.state();
    let runs = state.scan(&ScanRange::settled(), ScanBudget::UNLIMITED).unwrap().records;
    // Each part has one value that the previous part does not have.
    assert!(runs.len() == 250 && runs.iter().all(|(_, run)| run.encoded_bytes() < 6_000));
    assert!(read_all_runs(&*state).is_ok());
    let emptied = runs[4..].iter().map(|(key, _)| (key.clone(), Some(Arc::<Record>::default().into())));
    state.apply_sorted(emptied.collect(), &Checkpoint::default()).unwrap();
    ledger.check(&ScanRange::settled(), 4 * 16);
    assert!(
        ledger.published.scan(&ScanRange::settled(), ScanBudget::records(4 * 16 + 1)).is_err()
            && read_all_runs(&*state).is_err()
    );
}

#[test]
fn entries_are_read_page_by_page_from_overlapping_runs_on_disk() {
    let backends = [StateBackend::Sled, StateBackend::Fjall];
    for (backend, sstable_bytes_min) in backends.into_iter().flat_map(|backend| [(backend, 0), (backend, usize::MAX)]) {
        let dir = tempfile::tempdir().unwrap();
        let config = StateConfig { backend: Some(backend), ..StateConfig::default() };
        let mut ledger = Ledger { sstable_bytes_min, ..Ledger::over(DiskState::open(dir.path(), &config).unwrap()) };
        // Each origin's parts arrive after all parts of the previous origin. The last ones stay in memory.
        for server_id in 1..=3 {
            (0..2).for_each(|_| ledger.step_checkpoint());
            let hlc = |number: u16| Hlc::new(u64::from(number) * 20, number);
            ledger.publish((0..200).map(|number| Generated {
                record: number as u8 % 2,
                hlc: hlc(number),
                server_id,
                field: 0,
                known: 7,
            }));
        }
        for after in ledger.parts.keys().step_by(25) {
            ledger.check(&ScanRange::with_ledger().after(after.clone()), 25);
        }
        ledger.check(&ScanRange::with_ledger(), usize::MAX);
    }
}

/// Otherwise one of two runs could be pruned, and half an entry would be returned.
#[test]
fn the_fields_that_one_write_set_settled_lie_in_one_run() {
    let mut ledger = Ledger::over(MemoryState::new());
    let drawn = |counter, field| Generated { record: 1, hlc: Hlc::new(5, counter), server_id: 1, field, known: 7 };
    ledger.publish(
        [drawn(0, 0)].into_iter().chain((1..100).flat_map(|counter| [0, 1].map(|field| drawn(counter, field)))),
    );
    let frozen = ledger.published.memtable.freeze();
    let runs = SortedRuns::of(frozen.settled(), Vec::new()).loose();
    let spans: Vec<_> = runs.iter().map(|(key, _)| RunKey::read(key).unwrap().span).collect();
    assert!(spans.len() > 9 && spans.is_sorted_by(|one, next| one.oldest > next.newest), "{spans:?}");
}

/// 250 records, each with a conflict in each of two hours.
fn in_two_sstables() -> (Ledger<MemoryState>, Vec<RecordKey>) {
    let mut ledger = Ledger { sstable_bytes_min: 0, ..Ledger::over(MemoryState::new()) };
    let drawn =
        |record, ms| Generated { record, hlc: Hlc::new(ms + u64::from(record), 0), server_id: 1, field: 0, known: 7 };
    ledger.publish((0..250).flat_map(|record| [0, 3_600_000].map(|ms| drawn(record, ms))));
    (0..2).for_each(|_| ledger.step_checkpoint());
    let blocks = ledger.published.memtable.state().scan(&all_blocks(), ScanBudget::UNLIMITED).unwrap().records;
    (ledger, blocks.into_iter().map(|(key, _)| key).collect())
}

#[test]
fn a_block_has_the_age_of_its_newest_run_and_only_runs_of_one_hour() {
    let (ledger, blocks) = in_two_sstables();
    let state = ledger.published.memtable.state();
    assert!(
        blocks.len() > 50
            && blocks.len() == state.scan(&ScanRange::settled(), ScanBudget::UNLIMITED).unwrap().records.len()
    );
    let before_ms = 100;
    let forgotten = blocks.into_iter().filter(|key| newest_under(key).unwrap().millis() < before_ms);
    state.apply_sorted(forgotten.map(|key| (key, None)).collect(), &Checkpoint::default()).unwrap();
    let left = ledger.published.scan(&ScanRange::settled(), ScanBudget::UNLIMITED).unwrap().records;
    let left_ms: Vec<u64> = left.iter().map(|(key, _)| Settled::split_key(key).unwrap().1.millis()).collect();
    assert_eq!(left_ms.iter().filter(|ms| **ms >= before_ms).count(), 400);
    assert!(left_ms.iter().all(|ms| *ms > before_ms - 10), "{left_ms:?}");
}

#[test]
fn a_damaged_block_fails_only_the_reads_that_need_it() {
    let (ledger, blocks) = in_two_sstables();
    let state = ledger.published.memtable.state();
    assert!(read_all_runs(&*state).is_ok() && SsTable::of(&blocks[0]).is_some());
    let whole = super::run::bytes_in(&state.get(&blocks[0]).unwrap().unwrap()).unwrap().clone();
    let of = |record| Generated { record, hlc: Hlc::default(), server_id: 1, field: 0, known: 0 }.of();
    let range = |record| ScanRange::prefix(KeyspaceId::SETTLED, &LedgerScope::Key(of(record)).settled_prefix());
    for damaged in [whole.slice(..whole.len() - 1), [1, 7, 0, 0, 0].as_slice().into()] {
        let batch = vec![(blocks[0].clone(), Some(super::run::as_record(damaged)))];
        state.apply_sorted(batch, &Checkpoint::default()).unwrap();
        assert!(read_all_runs(&*state).is_err() && ledger.published.scan(&range(0), ScanBudget::records(9)).is_err());
        ledger.check(&range(100), 9);
    }
}

#[test]
fn a_readers_clone_of_the_journal_does_not_change() {
    let mut ledger = Ledger::over(MemoryState::new());
    let drawn = |counter| Generated { record: 1, hlc: Hlc::new(5, counter), server_id: 1, field: 0, known: 7 };
    ledger.publish([drawn(1)]);
    let page = ledger.published.memtable.page(&ScanRange::settled(), ScanBudget::records(9));
    ledger.publish([drawn(2)]);
    assert_eq!(page.settled[0].parts().count(), 1);
    ledger.check(&ScanRange::settled(), 9);
}
