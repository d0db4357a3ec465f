//! Staged records: changes that are not yet visible to readers.

use std::collections::BTreeSet;
use std::mem;
use std::sync::Arc;

use indexmap::IndexMap;
use indexmap::map::Entry as MapEntry;
use polyarch_crdt::Record;
use polyarch_model::ledger::pending::LedgerNotes;
use polyarch_model::ledger::{open_entry, open_key};
use polyarch_model::model::keyspace::{KeyspaceId, RecordKey};
use polyarch_model::storage::{Records, StorageError};

use crate::memtable::hashing::BuildKeyHasher;
use crate::memtable::published::{Published, StateReader};
use crate::memtable::table::Table;
use crate::memtable::{Changed, Entry, newest_first};
use crate::state::{ScanBudget, ScanPage, ScanRange, StateError, StateStore, paged, record_footprint};

/// The records that changed since the last publication, layered over the published ones.
pub(crate) struct StagedRecords<S> {
    published: Arc<Published<S>>,
    records: IndexMap<RecordKey, Held, BuildKeyHasher>,
    /// The index of the last changed record. It is usually the next to be marked as conflicting, which saves a lookup.
    changed_last: usize,
    /// The number of staged records.
    staged: usize,
    /// Their sorted keys, kept from the first range read until the next publication. Range reads are rare.
    order: Option<BTreeSet<RecordKey>>,
    /// The bytes of the records that were read since those were last dropped.
    read_bytes: usize,
    // A state store that replaces all published data at the next publication.
    adopted: Option<Arc<S>>,
    /// The active generation's records after a large publication, from its preparation until it happens.
    extended: Option<Table>,
    // Pending entries of the conflict ledger. Resolved entries are not read before they are published.
    notes: LedgerNotes,
    // Whether records can be newer than the write sets replayed over them, as after a crash of a backend whose batches
    // are not atomic.
    is_torn: bool,
    deleted_bytes: u64,
}

/// A record that was read or changed since the last publication.
///
/// Records that were only read are kept too: a coordinator reads the records that its write set will change, and each
/// is then looked up only once. They are never stale, because all changes pass through here.
struct Held {
    record: Arc<Record>,
    is_staged: bool,
    /// Whether the record entered or left a conflict. Most such records do so several times before they are published.
    is_contested: bool,
    /// Its footprint when it was first cached.
    bytes_before: usize,
}

impl Held {
    fn new(record: Arc<Record>, is_staged: bool) -> Self {
        Self { bytes_before: record_footprint(&record), record, is_staged, is_contested: false }
    }

    /// The bytes by which the record has shrunk, if that is more than half of it.
    fn deleted_bytes(&self, key: &RecordKey) -> u64 {
        let bytes = record_footprint(&self.record);
        if bytes < self.bytes_before / 2 { (key.as_bytes().len() + self.bytes_before - bytes) as u64 } else { 0 }
    }
}

/// The most records that are kept only because they were read.
const READ_MAX: usize = 4_096;
const READ_BYTES_MAX: usize = 64 << 20;
/// The capacity, in records, that is kept between publications.
const CAPACITY_KEPT: usize = 4_096;

impl<S: StateStore> StagedRecords<S> {
    pub(crate) fn new(published: Arc<Published<S>>) -> Self {
        let is_torn = !published.memtable.state().is_atomic();
        Self {
            published,
            records: IndexMap::default(),
            changed_last: 0,
            staged: 0,
            order: None,
            read_bytes: 0,
            adopted: None,
            extended: None,
            notes: LedgerNotes::default(),
            is_torn,
            deleted_bytes: 0,
        }
    }

    /// From now on each write set is applied for the first time.
    pub(crate) fn end_replay(&mut self) {
        self.is_torn = false;
    }

    /// Applies a write set whose resolved entries the state store already has.
    pub(crate) fn without_settling<T>(&mut self, apply: impl FnOnce(&mut Self) -> T) -> T {
        let len = self.notes.settled.len();
        let applied = apply(self);
        self.notes.settled.truncate(len);
        applied
    }

    pub(crate) fn published(&self) -> &Arc<Published<S>> {
        &self.published
    }

    /// See [`Store::deleted_bytes`](crate::Store::deleted_bytes).
    pub(crate) fn deleted_bytes(&self) -> u64 {
        self.deleted_bytes
    }

    /// Whether all records are published.
    pub(crate) fn is_empty(&self) -> bool {
        self.len() == 0 && self.adopted.is_none()
    }

    /// Whether a state store replaces all published data at the next publication.
    pub(crate) fn has_adopted(&self) -> bool {
        self.adopted.is_some()
    }

    /// The number of unpublished records.
    pub(crate) fn len(&self) -> usize {
        self.staged + self.notes.settled.len()
    }

    /// The keys of the unpublished records.
    pub(crate) fn keys(&self) -> impl Iterator<Item = &RecordKey> + Clone {
        self.records.iter().filter(|(_, held)| held.is_staged).map(|(key, _)| key)
    }

    /// The record of one of the [keys](Self::keys).
    pub(crate) fn held(&self, key: &RecordKey) -> Option<&Record> {
        self.records.get(key).map(|held| &*held.record)
    }

    /// The record as staged.
    pub(crate) fn get(&mut self, key: &RecordKey) -> Result<Arc<Record>, StateError> {
        if let Some(held) = self.records.get(key) {
            return Ok(Arc::clone(&held.record));
        }
        let record = below(&self.adopted, &self.published, key)?;
        if self.records.len() - self.staged >= READ_MAX || self.read_bytes >= READ_BYTES_MAX {
            self.drop_read_records();
        }
        let held = Held::new(Arc::clone(&record), false);
        self.read_bytes += held.bytes_before;
        self.records.insert(key.clone(), held);
        Ok(record)
    }

    fn drop_read_records(&mut self) {
        if self.records.len() > self.staged {
            self.records.retain(|_, held| held.is_staged);
        }
        self.read_bytes = 0;
    }

    /// Replaces all published data with a state store at the next publication. Nothing may be staged.
    pub(crate) fn adopt(&mut self, state: Arc<S>) {
        assert!(self.is_empty(), "nothing is staged where a snapshot is joined");
        self.records.clear();
        self.adopted = Some(state);
    }

    /// At most `limit` staged records of a keyspace whose keys begin with `prefix`, without empty ones.
    pub(crate) fn records(
        &mut self,
        keyspace: KeyspaceId,
        prefix: &[u8],
        limit: usize,
    ) -> Result<Vec<Entry>, StateError> {
        if keyspace == KeyspaceId::OPEN {
            self.stage_open_entries();
        }
        Ok(self.page(&ScanRange::prefix(keyspace, prefix), ScanBudget::records(limit))?.records)
    }

    /// The first staged records of a range, without empty ones.
    pub(crate) fn page(&mut self, range: &ScanRange, budget: ScanBudget) -> Result<ScanPage<Arc<Record>>, StateError> {
        // Staged deletes hide published records, so each further page is larger.
        let (mut hidden, mut failed) = (0_usize, None);
        let published = paged(range.clone(), |rest| {
            let budget = budget.plus_records(hidden);
            hidden = hidden.saturating_mul(2).max(16);
            let Some(state) = &self.adopted else { return self.published.scan(rest, budget) };
            let page = state.scan(rest, budget)?;
            Ok(ScanPage::of(page.records.into_iter().map(|(key, record)| (key, Arc::new(record))), budget))
        });
        let published = published.map_while(|entry| entry.map_err(|error| failed = Some(error)).ok());
        let staged = self.records.iter().filter(|(_, held)| held.is_staged);
        let order = self.order.get_or_insert_with(|| staged.map(|(key, _)| key.clone()).collect());
        let staged = range.of(order).map(|key| (key.clone(), Arc::clone(&self.records[key].record)));
        let page = ScanPage::of(newest_first(staged, published).filter(|(_, record)| !record.is_empty()), budget);
        failed.map_or(Ok(page), Err)
    }

    /// The last key of a prefix that is less than `before`. Its record may be empty.
    pub(crate) fn last_key(&mut self, range: &ScanRange, before: &RecordKey) -> Result<Option<RecordKey>, StateError> {
        let mut published = match &self.adopted {
            Some(state) => state.last_keys(range, Some(before), 1)?,
            None => StateReader::new(Arc::clone(&self.published)).last_keys(range, Some(before), 1)?,
        };
        let staged = self.records.iter().filter(|(_, held)| held.is_staged);
        let order = self.order.get_or_insert_with(|| staged.map(|(key, _)| key.clone()).collect());
        let staged = order.range::<RecordKey, _>(..before).next_back().filter(|key| range.reaches(key.as_bytes()));
        Ok(staged.cloned().max(published.pop()))
    }

    /// Does the part of a publication that readers need not wait for.
    pub(crate) fn prepare(&mut self) {
        self.drop_read_records();
        self.order = None;
    }

    /// Moves the records of a large publication into a copy of the memtable, and returns whether it did.
    pub(crate) fn prepare_large(&mut self) -> bool {
        self.prepare();
        let published = Arc::clone(&self.published);
        if self.adopted.is_some() || !published.memtable.is_large(self.staged) {
            return false;
        }
        self.extended = Some(published.memtable.extended(drain(&mut self.records, &mut self.deleted_bytes)));
        self.staged = 0;
        self.records.shrink_to(CAPACITY_KEPT);
        true
    }

    /// Atomically publishes an installed state store, and then all staged records. Returns the replaced state store, if
    /// any.
    pub(crate) fn publish(&mut self) -> Option<Arc<S>> {
        self.prepare();
        let retired = self.adopted.take().map(|state| self.published.memtable.replace(state));
        assert_eq!(self.records.len(), self.staged, "a staged record that is not counted would be lost");
        if let Some(table) = self.extended.take() {
            assert_eq!(self.staged, 0, "nothing is staged between a publication and its preparation");
            self.published.memtable.publish_extended(&mut self.notes.settled, table);
        } else if !self.is_empty() {
            let records = drain(&mut self.records, &mut self.deleted_bytes);
            self.published.memtable.publish(&mut self.notes.settled, records);
        }
        self.staged = 0;
        self.records.shrink_to(CAPACITY_KEPT);
        retired
    }

    /// Stages the open entries of the records that are marked as conflicting, for readers of staged data.
    fn stage_open_entries(&mut self) {
        let contested = self.records.iter().filter(|(_, held)| held.is_contested);
        let entries: Vec<_> = contested.map(|(key, held)| (open_key(key), open_entry(key, &held.record))).collect();
        entries.into_iter().for_each(|(key, entry)| self.put(&key, Arc::new(entry.unwrap_or_default())));
    }

    fn put(&mut self, key: &RecordKey, record: Arc<Record>) {
        let held = self.records.entry(key.clone()).or_insert_with(|| Held::new(Arc::clone(&record), false));
        held.record = record;
        if !mem::replace(&mut held.is_staged, true) {
            self.staged += 1;
            if let Some(order) = &mut self.order {
                order.insert(key.clone());
            }
        }
    }

    /// The seeded bug that removes an absorb entry as soon as its dot is applied.
    #[cfg(feature = "seeded-bugs")]
    pub(crate) fn drop_void_absorb(&mut self, applied: &polyarch_crdt::AppliedSet) {
        for held in self.records.values_mut().filter(|held| held.is_staged && held.record.absorb_len() > 0) {
            Arc::make_mut(&mut held.record).drop_void_absorb(applied);
        }
    }
}

/// Takes all records for their publication, and adds the bytes that they delete.
fn drain<'a>(
    records: &'a mut IndexMap<RecordKey, Held, BuildKeyHasher>,
    deleted_bytes: &mut u64,
) -> impl Iterator<Item = Changed> + use<'a> {
    *deleted_bytes += records.iter().map(|(key, held)| held.deleted_bytes(key)).sum::<u64>();
    records.drain(..).map(|(key, Held { record, is_contested, .. })| Changed { key, record, is_contested })
}

/// The record without the staged changes.
fn below<S: StateStore>(
    adopted: &Option<Arc<S>>,
    published: &Published<S>,
    key: &RecordKey,
) -> Result<Arc<Record>, StateError> {
    match adopted {
        Some(state) => Ok(state.get(key)?.map_or_else(Arc::default, Arc::new)),
        None => published.get(key),
    }
}

impl<S: StateStore> StagedRecords<S> {
    fn held_mut(&mut self, key: &RecordKey) -> Result<&mut Record, StorageError> {
        let place = self.records.entry(key.clone());
        self.changed_last = place.index();
        let held = match place {
            MapEntry::Occupied(held) => held.into_mut(),
            MapEntry::Vacant(place) => {
                let record = below(&self.adopted, &self.published, key).map_err(storage_error)?;
                place.insert(Held::new(record, false))
            }
        };
        if !held.is_staged {
            held.is_staged = true;
            self.staged += 1;
            if let Some(order) = &mut self.order {
                order.insert(key.clone());
            }
        }
        Ok(Arc::make_mut(&mut held.record))
    }
}

impl<S: StateStore> Records for StagedRecords<S> {
    fn record_mut(&mut self, key: &RecordKey) -> Result<&mut Record, StorageError> {
        if self.is_torn {
            self.held_mut(key)?;
            // A change that resolved a conflict may find it already resolved and mark nothing, although the ledger's
            // entry can be older.
            self.note_contested(key)?;
        }
        self.held_mut(key)
    }

    fn set_record(&mut self, key: &RecordKey, record: Record) -> Result<(), StorageError> {
        self.put(key, Arc::new(record));
        Ok(())
    }

    fn note_contested(&mut self, key: &RecordKey) -> Result<(), StorageError> {
        let held = match self.records.get_index_mut(self.changed_last) {
            Some((last, held)) if last == key => held,
            _ => self.records.get_mut(key).expect("whoever notes a record has changed it, so it is staged"),
        };
        held.is_contested = true;
        Ok(())
    }

    fn ledger(&mut self) -> Option<&mut LedgerNotes> {
        Some(&mut self.notes)
    }
}

pub(crate) fn storage_error(error: impl std::fmt::Display) -> StorageError {
    StorageError::Failed(error.to_string())
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use polyarch_crdt::{AppliedSet, Dot, FieldChange, FieldPath, Hlc, Origin, Sibling};

    use super::*;
    use crate::state::MemoryState;

    const KEYSPACE: KeyspaceId = KeyspaceId { dot: Dot::new(Origin::new(1, 1), 1), index: 0 };

    fn key(number: u32) -> RecordKey {
        RecordKey::new(KEYSPACE, &number.to_be_bytes())
    }

    fn change(staged_records: &mut StagedRecords<MemoryState>, number: u32) {
        let record = staged_records.record_mut(&key(number)).unwrap();
        let dot = Dot::new(Origin::new(1, 1), u64::from(number) + 2);
        let put = FieldChange { path: &FieldPath::opaque(), supersedes: &[], put: Some(&Bytes::from_static(b"v")) };
        let _ = record.apply(dot, Hlc::new(1, 0), &put, &AppliedSet::new());
    }

    fn numbers(records: impl IntoIterator<Item = Entry>) -> Vec<u32> {
        let number = |(key, _): Entry| u32::from_be_bytes(key.key().try_into().unwrap());
        records.into_iter().map(number).collect()
    }

    #[test]
    fn the_ledger_has_the_conflicts_at_publication_regardless_of_earlier_reads() {
        let published = Arc::new(Published::new(Arc::new(MemoryState::default())));
        let mut staged_records = StagedRecords::new(Arc::clone(&published));
        let hold = |staged_records: &mut StagedRecords<MemoryState>, number, values: u64| {
            let value = |seq: u64| Sibling {
                dot: Dot::new(Origin::new(1, 1), seq),
                hlc: Hlc::new(1, 0),
                value: seq.to_string().into(),
            };
            let record = staged_records.record_mut(&key(number)).unwrap();
            *record = Record::default();
            record.add_siblings(&FieldPath::opaque(), (0..values).map(value));
            staged_records.note_contested(&key(number)).unwrap();
        };
        let of = |entries: Vec<Entry>| entries.into_iter().map(|(key, _)| key).collect::<Vec<_>>();
        let open = |numbers: [u32; 2]| numbers.map(|number| open_key(&key(number)));
        [1, 2].into_iter().for_each(|number| hold(&mut staged_records, number, 2));
        assert_eq!(of(staged_records.records(KeyspaceId::OPEN, b"", usize::MAX).unwrap()), open([1, 2]));
        hold(&mut staged_records, 1, 1);
        hold(&mut staged_records, 3, 2);
        hold(&mut staged_records, 3, 1);
        staged_records.publish();
        hold(&mut staged_records, 4, 2);
        staged_records.publish();
        assert!(!published.get(&open_key(&key(4))).unwrap().is_empty());
        assert_eq!(
            of(published.scan(&ScanRange::prefix(KeyspaceId::OPEN, b""), ScanBudget::UNLIMITED).unwrap().records),
            open([2, 4])
        );
    }

    /// Records that were only read are evicted when there are many. Staged records never are.
    #[test]
    fn all_staged_records_are_published_regardless_of_reads_in_between() {
        let published = Arc::new(Published::new(Arc::new(MemoryState::default())));
        let mut staged_records = StagedRecords::new(Arc::clone(&published));
        let all = 3 * READ_MAX as u32;
        for number in 0..all {
            // Each has been read before.
            assert!(staged_records.get(&key(number)).unwrap().is_empty());
            if number.is_multiple_of(1_000) {
                change(&mut staged_records, number);
            }
            assert!(staged_records.records.len() - staged_records.len() <= READ_MAX);
        }
        let staged: Vec<u32> = (0..all).step_by(1_000).collect();
        assert_eq!(numbers(staged_records.records(KEYSPACE, b"", usize::MAX).unwrap()), staged);
        // Records staged after one range read appear in the next.
        change(&mut staged_records, all + 1);
        staged_records.set_record(&key(0), Record::default()).unwrap();
        let staged = [&staged[1..], &[all + 1]].concat();
        assert_eq!(numbers(staged_records.records(KEYSPACE, b"", usize::MAX).unwrap()), staged);
        assert_eq!(staged_records.len(), staged.len() + 1);
        staged_records.publish();
        assert!(staged_records.is_empty() && staged_records.records.is_empty());
        assert_eq!(
            numbers(published.scan(&ScanRange::prefix(KEYSPACE, b""), ScanBudget::UNLIMITED).unwrap().records),
            staged
        );
    }
}
