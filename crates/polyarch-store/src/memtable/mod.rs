//! The memtable: durable records that are not yet in the state store.
//!
//! Records are published into the *active* generation. A checkpoint freezes it, writes it to the state store and drops
//! it, while a new generation fills. A lookup tries the active generation, then the frozen one, and then the state
//! store, which contains all dropped generations. A reader gets an immutable record, so it holds no lock while using
//! it. `arena.rs` stores the records, and `table.rs` indexes them. The ledger's resolved entries are stored separately,
//! in a journal (`ledger/`).
//!
//! A written generation can stay as a cache for lookups until the next freeze. Every write reads its old record, so without
//! the cache each checkpoint would cost one read of the state store for every frequently written key.
//!
//! The same lock protects the reference to the state store, because a snapshot merge replaces it and both generations
//! atomically. A lookup that falls through uses the state store of that moment.
//!
//! The cached generation serves only reads of single records. It counts towards the memtable's limit, and is dropped if
//! the memtable is over half of that limit.

mod arena;
pub(crate) mod hashing;
mod in_place;
pub(crate) mod published;
pub(crate) mod staged;
mod table;

use std::sync::Arc;
use std::{iter, mem};

use parking_lot::RwLock;
use polyarch_crdt::Record;
use polyarch_model::ledger::pending::SettledFields;
use polyarch_model::model::keyspace::{KeyspaceId, RecordKey};

use crate::ledger::Journal;
use crate::ledger::retention::Extent;
pub(crate) use crate::sorted::newest_first;
use crate::state::{BatchEntry, BatchRecord, ScanBudget, ScanRange};
use arena::{Copies, Stored};
use table::{Order, Table};

/// The number of keys that a scan copies at a time for sorting. The writer waits during each copy.
const KEYS_COPIED_MAX: usize = 4_096;
/// A publication of this many records would block readers noticeably.
const LARGE_RECORDS_MIN: usize = 100_000;
/// Inserting a record takes about as long as copying this many.
const COPIES_PER_INSERT: usize = 16;

/// A key and its record. An empty record hides a key that the state store may still have.
pub type Entry = (RecordKey, Arc<Record>);

/// A record that is published.
#[derive(Debug, Clone)]
pub struct Changed {
    /// Its key.
    pub key: RecordKey,
    /// The record. An empty record removes the key.
    pub record: Arc<Record>,
    /// Whether the record may have entered or left a conflict. Readers then find its [open
    /// entry](polyarch_model::ledger::open_entry) as if that had been published with it.
    pub is_contested: bool,
}

impl From<Entry> for Changed {
    fn from((key, record): Entry) -> Self {
        Self { key, record, is_contested: false }
    }
}

/// The generations over a state store, shared by one writer and any number of readers.
pub struct Memtable<S> {
    generations: RwLock<Generations<S>>,
}

struct Generations<S> {
    active: Generation,
    frozen: Option<Arc<Generation>>,
    /// The generation that the state store received last. `None` while one is frozen.
    cached: Option<Arc<Generation>>,
    state: Arc<S>,
    freezes: u64,
}

impl<S> Generations<S> {
    /// The generations, newest first.
    fn iter(&self) -> impl Iterator<Item = &Generation> {
        iter::once(&self.active).chain(self.frozen.as_deref())
    }

    fn get(&self, key: &RecordKey) -> Option<Arc<Record>> {
        let get = |generation: &Generation| generation.records.get(key).map(Stored::to_record);
        // The checkpoint may have removed absorb entries from the state store's copy.
        let cached = || self.cached.as_deref().and_then(get).filter(|record| record.absorb_len() == 0);
        self.iter().find_map(get).or_else(cached)
    }

    /// Records of `range` except resolved entries, until `budget` is spent. Empty records are not counted.
    fn records(&self, range: &ScanRange, budget: &mut ScanBudget) -> Copies {
        let keys: Vec<_> = self.iter().map(|generation| generation.records.keys(range)).collect();
        let records = self.iter().zip(&keys).map(|(generation, keys)| {
            generation.records.scan(keys, range).map(|(key, found)| (key.clone(), found.record))
        });
        Copies::of(newest_of_two(records).take_while(|(key, record)| {
            let has_room = !budget.is_spent();
            if has_room && !record.may_be_empty() {
                budget.spend(key.as_bytes().len() + record.encoded_bytes());
            }
            has_room
        }))
    }

    /// The journals, unless `range` has no resolved entries.
    fn settled(&self, range: &ScanRange) -> Vec<Journal> {
        let generations = self.iter().filter(|_| range.reaches_into(KeyspaceId::SETTLED));
        generations.map(|generation| generation.settled.clone()).collect()
    }
}

/// The location of the newest published record.
pub enum Found<S> {
    /// The record is in the memtable.
    Record(Arc<Record>),
    /// If the record exists, it is in this state store.
    InState(Arc<S>),
}

/// A set of records and their memory use.
#[derive(Debug, Default)]
pub struct Generation {
    // Everything except resolved entries.
    records: Table,
    settled: Journal,
}

/// The memtable's part of a scan.
pub struct MemtablePage<S> {
    /// Records in order of keys, empty ones included.
    pub records: Vec<Entry>,
    /// Whether the budget is spent. If so, the last record is not empty, and the memtable may have more after it.
    pub is_full: bool,
    /// The journals of the ledger's resolved entries, which sort after the records.
    pub(crate) settled: Vec<Journal>,
    /// The underlying state store at that moment.
    pub state: Arc<S>,
    /// How often the memtable had been frozen when the records were read.
    pub freezes: u64,
}

impl<S> Memtable<S> {
    /// An empty memtable over a state store.
    pub fn new(state: Arc<S>) -> Self {
        let (active, frozen) = (Generation::default(), None);
        Self { generations: RwLock::new(Generations { active, frozen, cached: None, state, freezes: 0 }) }
    }

    /// The newest published record, or the state store that may have it. Do not use it for resolved entries, whose
    /// parts can be in both: [`StateReader::get`](crate::StateReader::get) combines them.
    pub fn get(&self, key: &RecordKey) -> Found<S> {
        let generations = self.generations.read();
        generations.get(key).map_or_else(|| Found::InState(Arc::clone(&generations.state)), Found::Record)
    }

    /// The underlying state store.
    pub fn state(&self) -> Arc<S> {
        Arc::clone(&self.generations.read().state)
    }

    /// Atomically replaces the state store and all generations with a state store that contains at least their data.
    /// Returns the old state store.
    pub fn replace(&self, state: Arc<S>) -> Arc<S> {
        let mut generations = self.generations.write();
        let old = (mem::replace(&mut generations.state, state), mem::take(&mut generations.active));
        let (frozen, cached) = (generations.frozen.take(), generations.cached.take());
        // A running scan restarts.
        generations.freezes += 1;
        drop(generations);
        // Freed after the lock is released, because they may be large.
        let (state, active) = old;
        drop((active, frozen, cached));
        state
    }

    /// Replaces the state with one that has the same contents, apart from frozen records, and returns the old one.
    pub(crate) fn replace_with_copy(&self, copy: Arc<S>) -> Arc<S> {
        mem::replace(&mut self.generations.write().state, copy)
    }

    /// The first records of `range` up to `budget`, as they were at one moment. Empty records are not counted.
    pub fn page(&self, range: &ScanRange, mut budget: ScanBudget) -> MemtablePage<S> {
        if Order::needs_sorting(range) {
            self.put_in_order();
        }
        let generations = self.generations.read();
        let (state, freezes) = (Arc::clone(&generations.state), generations.freezes);
        let copies = generations.records(range, &mut budget);
        let is_full = budget.is_spent();
        // Resolved entries sort after all records.
        let settled = if is_full { Vec::new() } else { generations.settled(range) };
        drop(generations);
        MemtablePage { records: copies.decoded(), is_full, settled, state, freezes }
    }

    /// The last `limit` keys of each generation, as for [`StateReader::last_keys`](crate::StateReader::last_keys), and
    /// the underlying state store at that moment.
    pub(crate) fn last_keys(
        &self,
        range: &ScanRange,
        before: Option<&RecordKey>,
        limit: usize,
    ) -> (Vec<RecordKey>, Arc<S>) {
        self.put_in_order();
        let generations = self.generations.read();
        let mut keys = Vec::new();
        for generation in generations.iter() {
            keys.extend(range.last_of(&generation.records.keys(range), before).take(limit).cloned());
        }
        (keys, Arc::clone(&generations.state))
    }

    /// Sorts most keys before a scan takes the lock, which would block the writer.
    fn put_in_order(&self) {
        let orders: Vec<_> = loop {
            let generations = self.generations.read();
            // The loop ends, because copying a key is much faster than writing one.
            if generations.iter().all(|generation| generation.records.copy_keys(KEYS_COPIED_MAX)) {
                break generations.iter().map(|generation| Arc::clone(generation.records.order())).collect();
            }
        };
        orders.iter().for_each(|order| order.sort());
    }

    /// How often the memtable was frozen. While this count is unchanged, so are the state store's visible contents,
    /// apart from the frozen records.
    pub fn freezes(&self) -> u64 {
        self.generations.read().freezes
    }

    /// Atomically publishes records and the conflicts that were resolved with them. Of two records with the same key,
    /// the later wins.
    pub fn publish(&self, settled: &mut SettledFields, records: impl IntoIterator<Item = Changed>) {
        let active = &mut self.generations.write().active;
        active.settled.append(settled);
        records.into_iter().for_each(|changed| active.records.insert(changed));
    }

    /// Whether so many records are better published by way of [`Memtable::extended`].
    fn is_large(&self, records: usize) -> bool {
        records >= LARGE_RECORDS_MIN && records * COPIES_PER_INSERT >= self.generations.read().active.records.len()
    }

    /// A copy of the active records with more records. Readers do not wait for it.
    fn extended(&self, records: impl IntoIterator<Item = Changed>) -> Table {
        let mut table = self.generations.read().active.records.clone();
        records.into_iter().for_each(|changed| table.insert(changed));
        table
    }

    /// Publishes the result of [`Memtable::extended`]. Nothing may have been published or frozen since.
    fn publish_extended(&self, settled: &mut SettledFields, table: Table) {
        let mut generations = self.generations.write();
        generations.active.settled.append(settled);
        let old = mem::replace(&mut generations.active.records, table);
        // Readers must not wait while it is freed.
        drop(generations);
        drop(old);
    }

    /// The bytes of resolved entries in the active generation.
    pub(crate) fn active_settled_bytes(&self) -> usize {
        self.generations.read().active.settled.bytes()
    }

    /// The bytes of the active generation.
    pub fn active_bytes(&self) -> usize {
        self.generations.read().active.bytes()
    }

    /// The bytes of the active generation's records, and of its conflict ledger.
    pub(crate) fn active_bytes_split(&self) -> (usize, usize) {
        let active = &self.generations.read().active;
        let ledger_bytes = active.records.open_bytes() + active.settled.bytes();
        (active.bytes() - ledger_bytes, ledger_bytes)
    }

    /// The bytes of all generations, including a cached one.
    pub fn bytes(&self) -> usize {
        let generations = self.generations.read();
        generations.iter().chain(generations.cached.as_deref()).map(Generation::bytes).sum()
    }

    /// The bytes of the generations that the state store has yet to receive.
    pub(crate) fn unwritten_bytes(&self) -> u64 {
        self.generations.read().iter().map(Generation::bytes).sum::<usize>() as u64
    }

    /// The extent of the resolved entries in both generations.
    pub(crate) fn settled_extent(&self) -> Extent {
        self.generations
            .read()
            .iter()
            .map(|generation| generation.settled.extent())
            .fold(Extent::default(), Extent::united)
    }

    /// Freezes the active generation and begins another.
    ///
    /// # Panics
    /// When there is a frozen generation already.
    pub fn freeze(&self) -> Arc<Generation> {
        self.freeze_of_active(mem::take)
    }

    /// Freezes only the active generation's resolved entries. Its records stay active.
    pub(crate) fn freeze_settled(&self) -> Arc<Generation> {
        self.freeze_of_active(|active| Generation {
            records: Table::default(),
            settled: mem::take(&mut active.settled),
        })
    }

    fn freeze_of_active(&self, take: impl FnOnce(&mut Generation) -> Generation) -> Arc<Generation> {
        let mut generations = self.generations.write();
        assert!(generations.frozen.is_none(), "one generation is frozen at a time");
        let frozen = Arc::new(take(&mut generations.active));
        generations.frozen = Some(Arc::clone(&frozen));
        generations.freezes += 1;
        let cached = generations.cached.take();
        // Readers must not wait while it is freed.
        drop(generations);
        drop(cached);
        frozen
    }

    /// Makes the frozen generation, which no checkpoint is writing, a part of the active one again. Only the thread that
    /// publishes may call this.
    pub(crate) fn thaw(&self) {
        let generations = self.generations.read();
        let Some(frozen) = &generations.frozen else { return };
        let mut merged = Generation { records: frozen.records.clone(), settled: frozen.settled.clone() };
        merged.records.extend(&generations.active.records);
        merged.settled.extend(&generations.active.settled);
        drop(generations);
        let mut generations = self.generations.write();
        let old = (mem::replace(&mut generations.active, merged), generations.frozen.take());
        // Readers must not wait while they are freed.
        drop(generations);
        drop(old);
    }

    /// Keeps the frozen generation, whose records the state store now has, as a cache until the next freeze.
    pub(crate) fn cache_frozen(&self) {
        let mut generations = self.generations.write();
        generations.cached = generations.frozen.take();
    }

    /// Releases the frozen generation, whose records the state store now has.
    pub fn drop_frozen(&self) {
        let frozen = self.generations.write().frozen.take();
        // Freed after the lock is released, because it may be large.
        drop(frozen);
    }
}

impl Generation {
    /// All records except resolved entries, as unsorted batch entries. Records with absorb entries are decoded.
    pub(crate) fn records(&self) -> impl Iterator<Item = BatchEntry<'_>> {
        self.records.iter().map(|(key, record)| (key, record.to_batch()))
    }

    /// The ledger's resolved entries.
    pub(crate) fn settled(&self) -> &Journal {
        &self.settled
    }

    /// The most batch entries that the records need.
    pub(crate) fn batch_len(&self) -> usize {
        self.records.len()
    }

    /// Whether the generation has a record or a deletion for a key, which must not be that of a resolved entry.
    pub(crate) fn contains(&self, key: &RecordKey) -> bool {
        self.records.get(key).is_some()
    }

    /// The approximate memory use in bytes.
    pub fn bytes(&self) -> usize {
        self.records.bytes() + self.settled.bytes()
    }
}

fn whole_key(bytes: &[u8]) -> RecordKey {
    RecordKey::from_bytes(bytes).expect("they are those of a key")
}

/// The memory that a record's entry uses in the batch of a checkpoint.
fn batch_bytes(key: &RecordKey) -> usize {
    key.memory_bytes() + size_of::<Option<BatchRecord>>()
}

/// Merges at most two sequences of the same type, of which the first is newer.
fn newest_of_two<K: Ord, V, I: Iterator<Item = (K, V)>>(
    mut sequences: impl Iterator<Item = I>,
) -> impl Iterator<Item = (K, V)> {
    let mut next = || sequences.next().into_iter().flatten();
    newest_first(next(), next())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::thread;

    use bytes::Bytes;
    use polyarch_crdt::{Dot, FieldPath, Hlc, Origin, Sibling};
    use polyarch_model::ledger::{open_entry, open_key};
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;
    use crate::state::{Checkpoint, MemoryState, StateStore};

    pub(super) const OF_CLIENTS: KeyspaceId = KeyspaceId { dot: Dot::new(Origin::new(1, 1), 9), index: 0 };

    /// Keys arrive unsorted, and the records of one publication appear atomically, even during concurrent scans.
    #[test]
    fn a_scan_returns_complete_publications_in_order_under_concurrency() {
        const PUBLICATIONS: u32 = 300;
        const RECORDS: u32 = 7;
        let memtable = Memtable::new(Arc::new(()));
        let whole = ScanRange::everything();
        let scan = || {
            let mut had = 0;
            while had < PUBLICATIONS * RECORDS {
                let page = memtable.page(&whole, ScanBudget::UNLIMITED);
                assert!(page.records.is_sorted_by(|one, next| one.0 < next.0));
                let has = u32::try_from(page.records.len()).unwrap();
                assert!(has >= had && has.is_multiple_of(RECORDS), "{has} after {had}");
                had = has;
            }
        };
        thread::scope(|scope| {
            let scans = [scope.spawn(scan), scope.spawn(scan)];
            for publication in 0..PUBLICATIONS {
                let numbers = (0..RECORDS).map(|record| (publication * RECORDS + record).wrapping_mul(2_654_435_761));
                // Some keys are sorted on insertion.
                let keyspace =
                    |number: u32| if number.is_multiple_of(RECORDS) { KeyspaceId::SYSTEM } else { OF_CLIENTS };
                let keys = numbers.map(|number| RecordKey::new(keyspace(number), &number.to_be_bytes()));
                memtable.publish(&mut SettledFields::default(), keys.map(|key| (key, Arc::default()).into()));
                if publication == PUBLICATIONS / 2 {
                    memtable.freeze();
                }
            }
            scans.into_iter().for_each(|scan| scan.join().unwrap());
        });
    }

    #[test]
    fn an_extended_copy_is_invisible_until_it_is_published() {
        let memtable = Memtable::new(Arc::new(()));
        let entry = |key: u8, number| (any_key(key), any_record(Some(usize::from(key) * 200), number));
        let scan = || memtable.page(&ScanRange::everything(), ScanBudget::UNLIMITED).records;
        let before = [entry(1, 1), entry(16, 1), entry(18, 1)];
        memtable.publish(&mut SettledFields::default(), before.clone().map(Changed::from));
        let table = memtable.extended([entry(18, 2), entry(17, 2), entry(0, 2)].map(Changed::from));
        assert_eq!(scan(), before);
        memtable.publish_extended(&mut SettledFields::default(), table);
        memtable.publish(&mut SettledFields::default(), [entry(15, 3).into()]);
        assert_eq!(scan(), [entry(0, 2), entry(1, 1), entry(15, 3), entry(16, 1), entry(17, 2), entry(18, 2)]);
    }

    #[derive(Debug, Clone)]
    enum Step {
        /// Keys, and the length of the value under each, if there is one.
        Publish(Vec<(u8, Option<usize>)>),
        Freeze,
        DropFrozen,
        /// A number of records after a key.
        Scan {
            after: u8,
            limit: usize,
        },
    }

    fn step() -> impl Strategy<Value = Step> {
        let value_len = proptest::option::of(prop_oneof![0usize..40, 0usize..4_000]);
        prop_oneof![
            5 => vec((0u8..KEYS, value_len), 1..20).prop_map(Step::Publish),
            1 => Just(Step::Freeze),
            1 => Just(Step::DropFrozen),
            3 => (0u8..KEYS, prop_oneof![0usize..4, 0usize..50]).prop_map(|(after, limit)| Step::Scan { after, limit }),
        ]
    }

    const KEYS: u8 = 45;

    /// Keys of the system, of a client, and of the ledger.
    fn any_key(number: u8) -> RecordKey {
        RecordKey::new([KeyspaceId::SYSTEM, OF_CLIENTS, KeyspaceId::OPEN][usize::from(number / 15)], &[number])
    }

    pub(super) fn any_sibling(len: usize, number: u64) -> Sibling {
        let value = Bytes::from(vec![number as u8; len]);
        Sibling { dot: Dot::new(Origin::new(1, 1), number), hlc: Hlc::new(number, 0), value }
    }

    pub(super) fn any_record(value_len: Option<usize>, number: u64) -> Arc<Record> {
        let mut record = Record::default();
        record.add_siblings(&FieldPath::opaque(), value_len.map(|len| any_sibling(len, number)));
        Arc::new(record)
    }

    proptest! {
        /// In every kind of keyspace, both lookups and scans find the newest record of a key.
        #[test]
        fn all_that_was_published_is_found_until_it_is_dropped(steps in vec(step(), 1..40)) {
            let memtable = Memtable::new(Arc::new(()));
            let mut model = [BTreeMap::new(), BTreeMap::new()];
            let (mut number, mut is_frozen) = (0, false);
            for step in steps {
                match step {
                    Step::Publish(keys) => {
                        let mut records = Vec::new();
                        for (key, value_len) in keys {
                            number += 1;
                            let (key, record) = (any_key(key), any_record(value_len, number));
                            model[0].insert(key.clone(), Record::clone(&record));
                            records.push((key, record).into());
                        }
                        memtable.publish(&mut SettledFields::default(), records);
                    }
                    Step::Freeze if !is_frozen => {
                        let frozen = memtable.freeze();
                        model[1] = mem::take(&mut model[0]);
                        let mut batch: Vec<_> = frozen.records().collect();
                        batch.sort_by(|one, two| one.0.cmp(&two.0));
                        prop_assert!(batch.is_sorted_by(|one, next| one.0 < next.0));
                        let state = MemoryState::new();
                        state.apply_sorted(batch, &Checkpoint::default()).unwrap();
                        let written = state.scan(&ScanRange::with_ledger(), ScanBudget::UNLIMITED).unwrap().records;
                        let filled = model[1].iter().filter(|(_, record)| !record.is_empty());
                        prop_assert!(written.iter().map(|(key, record)| (key, record)).eq(filled));
                        is_frozen = true;
                    }
                    Step::DropFrozen => {
                        memtable.drop_frozen();
                        model[1].clear();
                        is_frozen = false;
                    }
                    Step::Freeze => {}
                    Step::Scan { after, limit } => {
                        let range = ScanRange::with_ledger().after(any_key(after));
                        let merged: BTreeMap<_, _> = model[1].iter().chain(&model[0]).collect();
                        let is_within = |key: &RecordKey| !range.starts_after(key) && range.reaches(key.as_bytes());
                        let within: Vec<_> = merged.into_iter().filter(|(key, _)| is_within(key)).collect();
                        let is_full = |(_, record): &&(&RecordKey, &Record)| !record.is_empty();
                        let has_room = |at: &usize| within[..*at].iter().filter(is_full).count() < limit;
                        let wanted: Vec<_> = (0..within.len()).filter(has_room).map(|at| within[at]).collect();
                        let page = memtable.page(&range, ScanBudget::records(limit));
                        let found: Vec<_> = page.records.iter().map(|(key, record)| (key, &**record)).collect();
                        prop_assert_eq!(found, wanted);
                    }
                }
                for key in (0..KEYS).map(any_key) {
                    let found = match memtable.get(&key) {
                        Found::Record(record) => Some(Record::clone(&record)),
                        Found::InState(_) => None,
                    };
                    prop_assert_eq!(found.as_ref(), model[0].get(&key).or_else(|| model[1].get(&key)));
                }
            }
        }
    }

    /// An open entry that was stored as a record, as at the first start after version 1, is older.
    #[test]
    fn open_entries_match_their_records() {
        const RECORDS: usize = KEYS_COPIED_MAX / 2 + 3;
        let key = |number: usize| RecordKey::new(OF_CLIENTS, &number.to_be_bytes());
        let changed = |number, values: u64| {
            let mut record = Record::default();
            // Some are documents with many fields.
            for field in 0..if number % 50 < 3 { 200 } else { 1 } {
                record.add_siblings(&format!("/{field}").as_str().into(), (0..values).map(|seq| any_sibling(9, seq)));
            }
            Changed { key: key(number), record: Arc::new(record), is_contested: true }
        };
        let last = |number| changed(number, number as u64 % 3 + 1);
        let wanted = (0..RECORDS).map(|number| {
            let entry = open_entry(&key(number), &last(number).record);
            assert_eq!(entry.is_some(), number % 3 > 0);
            (open_key(&key(number)), Arc::new(entry.unwrap_or_default()))
        });
        let wanted: Vec<Entry> = wanted.collect();
        let memtable = Memtable::new(Arc::new(()));
        let older = [(open_key(&key(0)), any_record(Some(0), 1)).into()];
        memtable.publish(&mut SettledFields::default(), (0..RECORDS).map(|number| changed(number, 2)));
        memtable.publish(&mut SettledFields::default(), (0..RECORDS).map(last).chain(older));
        // A change that involves no conflict leaves the entry unchanged.
        memtable.publish(&mut SettledFields::default(), [Changed { is_contested: false, ..last(1) }]);
        assert_eq!(memtable.page(&ScanRange::prefix(KeyspaceId::OPEN, b""), ScanBudget::UNLIMITED).records, wanted);
        let first = memtable.page(&ScanRange::prefix(KeyspaceId::OPEN, b""), ScanBudget::records(3)).records;
        assert!(first.starts_with(&wanted[..5]) && first.len() < 10);
        let frozen = memtable.freeze();
        let batch = frozen.records().filter(|(key, _)| key.keyspace() == KeyspaceId::OPEN);
        let mut batch: Vec<_> = batch.map(|(key, entry)| (key, entry.is_none())).collect();
        batch.sort_unstable();
        assert!(batch.into_iter().eq(wanted.into_iter().map(|(key, entry)| (key, entry.is_empty()))));
    }

    #[test]
    fn the_newer_of_two_sequences_wins() {
        let newer = [(2, 'n'), (4, 'n'), (5, 'n')];
        let older = [(1, 'o'), (2, 'o'), (3, 'o'), (5, 'o'), (9, 'o')];
        let merged: Vec<_> = newest_first(newer.into_iter(), older.into_iter()).collect();
        assert_eq!(merged, [(1, 'o'), (2, 'n'), (3, 'o'), (4, 'n'), (5, 'n'), (9, 'o')]);
    }
}
