//! Reads of the published records that leave them encoded. They do not cover the conflict ledger.

use std::sync::Arc;

use polyarch_model::model::keyspace::RecordKey;

use super::arena::Stored;
use super::{Generations, Memtable, newest_first, newest_of_two};
use crate::state::{ScanBudget, ScanRange, StateError, StateStore, StoredPage, StoredRecord};

impl<S> Generations<S> {
    /// While this is unchanged, the generations hide everything that changes in the state store.
    fn phase(&self) -> (u64, bool) {
        (self.freezes, self.frozen.is_some())
    }

    /// The records of a range up to `end`, with the empty ones. Also returns the last key if the budget has ended them.
    fn stored_records(
        &self,
        range: &ScanRange,
        end: Option<&RecordKey>,
        mut budget: ScanBudget,
    ) -> (Vec<(RecordKey, StoredRecord)>, Option<RecordKey>) {
        let keys: Vec<_> = self.iter().map(|generation| generation.records.keys(range)).collect();
        let records = self.iter().zip(&keys).map(|(generation, keys)| {
            generation.records.scan(keys, range).take_while(|(key, _)| end.is_none_or(|end| *key <= end))
        });
        let mut shared = Vec::new();
        for (key, found) in newest_of_two(records) {
            shared.push((key.clone(), found.shared()));
            if !found.record.may_be_empty() {
                budget.spend(key.as_bytes().len() + found.record.encoded_bytes());
            }
            if budget.is_spent() {
                return (shared, Some(key.clone()));
            }
        }
        (shared, None)
    }
}

impl<S: StateStore> Memtable<S> {
    pub(super) fn get_stored(&self, key: &RecordKey) -> Result<StoredRecord, StateError> {
        let generations = self.generations.read();
        // A cached record that is decoded can have absorb entries that the checkpoint has removed.
        let is_current = |record: &Stored<'_>| !matches!(record, Stored::Decoded(record) if record.absorb_len() > 0);
        let cached = || generations.cached.as_ref()?.records.get(key).filter(is_current);
        if let Some(record) = generations.iter().find_map(|generation| generation.records.get(key)).or_else(cached) {
            return Ok(record.copied());
        }
        let state = Arc::clone(&generations.state);
        drop(generations);
        Ok(state.get_stored(key)?.unwrap_or_else(|| Stored::Empty.copied()))
    }

    /// Reads the state store first, so that only the memtable's records among its keys are visited. Returns `None` if a
    /// checkpoint began or ended meanwhile, or if more than `spare_records` of those keys are deleted.
    pub(super) fn scan_stored(
        &self,
        range: &ScanRange,
        budget: ScanBudget,
        spare_records: usize,
    ) -> Result<Option<StoredPage>, StateError> {
        let before = self.generations.read();
        let phase = before.phase();
        let state = Arc::clone(&before.state);
        drop(before);
        let mut older = state.scan_stored(range, budget.plus_records(spare_records))?;
        self.put_in_order();
        let generations = self.generations.read();
        if generations.phase() != phase {
            return Ok(None);
        }
        let (newer, end) = generations.stored_records(range, older.end(), budget);
        drop(generations);
        if newer.is_empty() && spare_records == 0 {
            return Ok(Some(older));
        }
        let end = end.or_else(|| older.end().cloned());
        let is_limited_by_bytes = !budget.is_reached(older.records.len(), 0);
        if let Some(end) = &end {
            older.records.truncate(older.records.partition_point(|(key, _)| key <= end));
        }
        let mut page = StoredPage::new(budget);
        page.records.reserve(newer.len().max(older.records.len()));
        for (key, record) in newest_first(newer.into_iter(), older.records.into_iter()) {
            if page.is_full() {
                break;
            }
            page.push(key, record);
        }
        if end.is_some() && is_limited_by_bytes && !page.records.is_empty() {
            page.mark_full();
        }
        Ok(Some(page).filter(|page| page.is_full() || end.is_none()))
    }
}
