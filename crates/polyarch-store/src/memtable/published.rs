//! The records that are visible to readers: the memtable layered over the state store.

use std::io;
use std::sync::Arc;

use polyarch_crdt::Record;
use polyarch_model::model::keyspace::{KeyspaceId, RecordKey};

use crate::ledger::append_entries;
use crate::memtable::{Entry, Found, Memtable, MemtablePage, newest_first};
use crate::state::{
    ScanBudget, ScanPage, ScanRange, StateError, StateStore, StoredPage, StoredRecord, decode_record, paged,
};

/// The published records of a store.
pub(crate) struct Published<S> {
    pub(crate) memtable: Memtable<S>,
}

impl<S: StateStore> Published<S> {
    pub(crate) fn new(state: Arc<S>) -> Self {
        Self { memtable: Memtable::new(state) }
    }

    /// The record, empty when there is none.
    ///
    /// A checkpoint can finish and drop its generation between the two lookups. That is harmless: if the record was not
    /// in the memtable, the state store has it or a newer version.
    pub(crate) fn get(&self, key: &RecordKey) -> Result<Arc<Record>, StateError> {
        if key.keyspace() == KeyspaceId::SETTLED {
            let next = self.scan(&ScanRange::settled().from(key.clone()), ScanBudget::records(1))?.records.pop();
            return Ok(next.filter(|(next, _)| next == key).map_or_else(Arc::default, |(_, entry)| entry));
        }
        match self.memtable.get(key) {
            Found::Record(record) => Ok(record),
            Found::InState(state) => Ok(state.get(key)?.map_or_else(Arc::default, Arc::new)),
        }
    }

    /// The first records of a range up to `budget`, all as they were at one moment. Ledger entries that a checkpoint is
    /// pruning may be returned in part.
    pub(crate) fn scan(&self, range: &ScanRange, budget: ScanBudget) -> Result<ScanPage<Arc<Record>>, StateError> {
        loop {
            let newer = self.memtable.page(range, budget);
            let freezes = newer.freezes;
            let page = merged(newer, range, budget)?;
            // The records frozen at that moment hide what their checkpoint changes in the state store. Records frozen
            // later are not hidden: they can be half of a write set whose other half the page has in an older version.
            if self.memtable.freezes() == freezes {
                return Ok(page);
            }
        }
    }
}

/// Merges a page of the memtable with the underlying state store.
fn merged<S: StateStore>(
    newer: MemtablePage<S>,
    range: &ScanRange,
    budget: ScanBudget,
) -> Result<ScanPage<Arc<Record>>, StateError> {
    let MemtablePage { records: newer, is_full, settled, state, .. } = newer;
    // The memtable only estimates sizes, so its page can be full before the merged page is. The merge must stop there:
    // the state store's later records may have newer versions that were not read.
    let end = newer.last().filter(|_| is_full).map(|(last, _)| last.clone());
    // The memtable hides some of the state store's records. Reading a few more saves a second scan.
    let state_budget = budget.plus_records(newer.len().min(64));
    let mut failed = None;
    let older = paged(range.clone().before_settled(), |rest| state.scan(rest, state_budget))
        .map_while(|entry| entry.map_err(|error| failed = Some(error)).ok())
        .map(|(key, record)| (key, Arc::new(record)));
    let records = newest_first(newer.into_iter(), older)
        .take_while(|(key, _)| end.as_ref().is_none_or(|end| key <= end))
        .filter(|(_, record)| !record.is_empty());
    let mut page = ScanPage::of(records, budget);
    if let Some(error) = failed {
        return Err(error);
    }
    if is_full {
        page.mark_full();
    }
    if !page.is_full() && range.reaches_into(KeyspaceId::SETTLED) {
        append_entries(&mut page, range, &settled, &*state)?;
    }
    Ok(page)
}

/// Reads what a store has published, on any thread, without waiting for its syncs and checkpoints.
///
/// Clones read the same store. A reader that outlives the store still sees its last published records, and keeps the
/// state store open.
pub struct StateReader<S> {
    published: Arc<Published<S>>,
}

impl<S: StateStore> StateReader<S> {
    pub(crate) fn new(published: Arc<Published<S>>) -> Self {
        Self { published }
    }

    /// Runs [`StateStore::check`] on the current state store. `may_continue` is called between its steps, and may pause.
    ///
    /// # Errors
    /// As [`StateStore::check`]. The error is of the kind [`io::ErrorKind::Interrupted`] if `may_continue` returned false,
    /// or the state store was replaced.
    pub fn check_state(&self, may_continue: &mut dyn FnMut() -> bool) -> Result<(), StateError> {
        let state = self.published.memtable.state();
        let interrupted = || Err(StateError::io("checked")(io::ErrorKind::Interrupted.into()));
        let is_current = || Arc::ptr_eq(&state, &self.published.memtable.state());
        let checked = state.check(&mut || if may_continue() && is_current() { Ok(()) } else { interrupted() });
        if is_current() { checked } else { interrupted() }
    }

    /// The record, which is empty if there is none. One reader's reads are monotonic.
    ///
    /// # Errors
    /// When the state store cannot be read.
    pub fn get(&self, key: &RecordKey) -> Result<Arc<Record>, StateError> {
        self.published.get(key)
    }

    /// The first records of a range up to `budget`, in key order and as they were at one moment, so each write set is
    /// seen atomically. Records that have only absorb entries and no value are included. The next page is the part of
    /// the range after the last key.
    ///
    /// # Errors
    /// When the state store cannot be read.
    pub fn scan(&self, range: &ScanRange, budget: ScanBudget) -> Result<ScanPage<Arc<Record>>, StateError> {
        self.published.scan(range, budget)
    }

    /// Like [`StateReader::get`] for a key outside the conflict ledger, without decoding the record.
    ///
    /// # Errors
    /// When the state store cannot be read.
    pub fn get_stored(&self, key: &RecordKey) -> Result<StoredRecord, StateError> {
        self.published.memtable.get_stored(key)
    }

    /// The same for [`StateReader::scan`]. The records can be [shared](StoredRecord::Shared).
    ///
    /// # Errors
    /// When the state store cannot be read.
    pub fn scan_stored(&self, range: &ScanRange, budget: ScanBudget) -> Result<StoredPage, StateError> {
        debug_assert!(!range.reaches_into(KeyspaceId::SETTLED));
        for spare_records in [0, 64] {
            if let Some(page) = self.published.memtable.scan_stored(range, budget, spare_records)? {
                return Ok(page);
            }
        }
        self.scan(range, budget).map(StoredPage::from)
    }

    /// Decodes a record that one of those two has returned.
    ///
    /// # Errors
    /// If it is damaged.
    pub fn decode(&self, key: &RecordKey, record: &StoredRecord) -> Result<Arc<Record>, StateError> {
        if let StoredRecord::Decoded(record) = record {
            return Ok(Arc::clone(record));
        }
        // The state store records only the damage that it meets itself.
        decode_record(key, record.encoded().unwrap_or_default()).map(Arc::new).or_else(|_| self.get(key))
    }

    /// The last `limit` keys of `range` that are less than `before`, in descending order. `range` is a whole
    /// [prefix](ScanRange::prefix) of a user's keyspace. The keys can include some whose records were removed.
    ///
    /// # Errors
    /// When the state store cannot be read.
    pub fn last_keys(
        &self,
        range: &ScanRange,
        before: Option<&RecordKey>,
        limit: usize,
    ) -> Result<Vec<RecordKey>, StateError> {
        debug_assert!(range.is_whole_prefix());
        let (mut keys, state) = self.published.memtable.last_keys(range, before, limit);
        keys.extend(state.last_keys(range, before, limit)?);
        keys.sort_unstable_by(|first, second| second.cmp(first));
        keys.dedup();
        keys.truncate(limit);
        Ok(keys)
    }

    /// Iterates over all records of a range, in key order, with one page of `budget` in memory at a time. Each page is read
    /// at its own moment. The iterator ends after an error.
    pub fn iter(&self, range: ScanRange, budget: ScanBudget) -> impl Iterator<Item = Result<Entry, StateError>> {
        paged(range, move |rest| self.scan(rest, budget))
    }

    /// The bytes of the state store on disk.
    ///
    /// # Errors
    /// When they cannot be determined.
    pub fn state_bytes(&self) -> Result<u64, StateError> {
        self.published.memtable.state().size()
    }

    /// The bytes of records that are not in the state store yet.
    pub fn memtable_bytes(&self) -> usize {
        self.published.memtable.active_bytes()
    }
}

impl<S> Clone for StateReader<S> {
    fn clone(&self) -> Self {
        Self { published: Arc::clone(&self.published) }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use polyarch_crdt::{AppliedSet, Dot, FieldChange, FieldPath, Hlc, Origin, Sibling};
    use polyarch_model::ledger::pending::SettledFields;
    use proptest::collection::btree_map;
    use proptest::prelude::*;

    use super::*;
    use crate::memtable::tests::{OF_CLIENTS, any_record};
    use crate::state::{Checkpoint, MemoryState};

    /// The value length under each key; `None` is a deletion.
    fn layer() -> impl Strategy<Value = BTreeMap<u8, Option<usize>>> {
        btree_map(0..40u8, proptest::option::of(prop_oneof![0..40usize, 0..4_000usize]), 0..30)
    }

    fn entries(layer: &BTreeMap<u8, Option<usize>>, seq: u64) -> Vec<Entry> {
        let dot = Dot::new(Origin::new(1, 1), seq);
        let entry = |(key, len): (&u8, &Option<usize>)| {
            let mut record = Record::default();
            let sibling = len.map(|len| Sibling { dot, hlc: Hlc::new(seq, 0), value: vec![0; len].into() });
            record.add_siblings(&FieldPath::opaque(), sibling);
            let keyspace = if *key < 10 { KeyspaceId::SYSTEM } else { OF_CLIENTS };
            (RecordKey::new(keyspace, &[*key]), Arc::new(record))
        };
        layer.iter().map(entry).collect()
    }

    /// A cached generation over an empty state store, so that any record that a lookup finds is from the cache.
    fn with_cached(entry: &Entry) -> Published<MemoryState> {
        let published = Published::new(Arc::new(MemoryState::new()));
        published.memtable.publish(&mut SettledFields::default(), [entry.clone().into()]);
        published.memtable.freeze();
        published.memtable.cache_frozen();
        published
    }

    #[test]
    fn a_cached_record_is_found_until_a_write_a_freeze_or_a_snapshot() {
        let entry @ (key, record) = &entries(&[(1, Some(9))].into(), 1)[0];
        let [deleted, frozen, spilled, replaced] = [(); 4].map(|()| with_cached(entry));
        assert_eq!(&deleted.get(key).unwrap(), record);
        assert!(deleted.memtable.bytes() > deleted.memtable.active_bytes(), "the cache counts towards the limit");

        deleted.memtable.publish(&mut SettledFields::default(), [(key.clone(), Arc::default()).into()]);
        frozen.memtable.freeze();
        spilled.memtable.freeze_settled();
        replaced.memtable.replace(Arc::new(MemoryState::new()));
        for published in [deleted, frozen, spilled, replaced] {
            assert!(published.get(key).unwrap().is_empty());
        }
    }

    #[test]
    fn a_record_with_absorb_entries_is_not_read_from_the_cache() {
        let [own, unseen] = [1, 2].map(|server_id| Dot::new(Origin::new(server_id, 1), 1));
        let change = FieldChange { path: &FieldPath::opaque(), supersedes: &[unseen], put: None };
        let (key, mut record) = (RecordKey::new(KeyspaceId::SYSTEM, b"k"), Record::default());
        let _ = record.apply(own, Hlc::new(1, 0), &change, &AppliedSet::new());
        assert_eq!(record.absorb_len(), 1);
        assert_eq!(with_cached(&(key.clone(), Arc::new(record))).get(&key).unwrap().absorb_len(), 0);
    }

    #[test]
    fn a_page_shares_the_memory_of_the_memtable_and_keeps_its_version() {
        let published = Arc::new(Published::new(Arc::new(MemoryState::new())));
        let reader = StateReader::new(published.clone());
        let key = RecordKey::new(OF_CLIENTS, b"k");
        let scan = || reader.scan_stored(&ScanRange::everything(), ScanBudget::PAGE).unwrap().records.remove(0).1;
        let mut versions = Vec::new();
        // The second version fits the cell of the first, and the third does not.
        for (number, len) in [(1, 9), (2, 9), (3, 900), (4, 9)] {
            let record = any_record(Some(len), number);
            published.memtable.publish(&mut SettledFields::default(), [(key.clone(), record.clone()).into()]);
            assert!(std::ptr::eq(scan().encoded().unwrap(), scan().encoded().unwrap()));
            versions.push((scan(), record));
        }
        for (stored, record) in versions {
            assert_eq!(reader.decode(&key, &stored).unwrap(), record);
        }
    }

    proptest! {
        #[test]
        fn pages_stay_within_their_budget_and_together_have_the_newest_version_of_every_record(
            layers in [layer(), layer(), layer()],
            records_max in 1..50usize,
            bytes_max in 1..10_000usize,
        ) {
            let [stored, frozen, active] = [0, 1, 2].map(|at| entries(&layers[at], at as u64 + 1));
            let mut newest: BTreeMap<_, _> = stored.iter().chain(&frozen).chain(&active).cloned().collect();
            newest.retain(|_, record| !record.is_empty());
            let state = MemoryState::new();
            let batch = stored.into_iter().map(|(key, record)| (key, (!record.is_empty()).then(|| record.into())));
            state.apply_sorted(batch.collect(), &Checkpoint::default()).unwrap();
            let published = Published::new(Arc::new(state));
            published.memtable.publish(&mut SettledFields::default(), frozen.into_iter().map(Into::into));
            published.memtable.freeze();
            published.memtable.publish(&mut SettledFields::default(), active.into_iter().map(Into::into));

            let found = paged(ScanRange::with_ledger(), |rest| {
                let page = published.scan(rest, ScanBudget::new(records_max, bytes_max))?;
                let before_last = page.records.iter().rev().skip(1);
                let bytes: usize = before_last.map(|(key, record)| key.as_bytes().len() + record.encoded_bytes()).sum();
                assert!(page.records.len() <= records_max && bytes < bytes_max);
                Ok(page)
            });
            prop_assert_eq!(found.map(Result::unwrap).collect::<Vec<_>>(), Vec::from_iter(newest.clone()));

            let reader = StateReader::new(Arc::new(published));
            let mut rest = Some(ScanRange::everything());
            while let Some(range) = rest {
                let page = reader.scan_stored(&range, ScanBudget::new(records_max, bytes_max)).unwrap();
                prop_assert!(page.records.len() <= records_max);
                for (key, stored) in &page.records {
                    let record = reader.decode(key, stored).unwrap();
                    prop_assert_eq!(&reader.decode(key, &reader.get_stored(key).unwrap()).unwrap(), &record);
                    prop_assert_eq!(newest.pop_first(), Some((key.clone(), record)));
                }
                rest = page.end().map(|last| range.after(last.clone()));
            }
            prop_assert!(newest.is_empty());
        }
    }
}
