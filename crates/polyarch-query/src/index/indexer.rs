//! The reading of records into indexes.

use std::collections::BTreeSet;
use std::sync::Arc;

use polyarch_model::RecordKey;
use polyarch_model::client::Refusal;
use polyarch_model::stored::StoredRecord;

use crate::documents::Documents;
use crate::index::Index;
use crate::source::Source;

/// Some indexes of one keyspace, which nothing else changes meanwhile. Its methods fail if a record cannot be read.
pub struct Indexer<'a> {
    source: &'a dyn Source,
    indexes: &'a [Arc<Index>],
}

/// The concatenated columns of a record's entries, for each index.
struct Rows {
    of_indexes: Vec<BTreeSet<Vec<u8>>>,
    expires: bool,
}

impl<'a> Indexer<'a> {
    /// The indexes must be in the order in which [`Run::plan`](crate::Run::plan) gets them, because both lock them.
    pub fn new(source: &'a dyn Source, indexes: &'a [Arc<Index>]) -> Self {
        Self { source, indexes }
    }

    /// Replaces the entries of a changed record.
    pub fn update(&self, key: &[u8]) -> Result<(), Refusal> {
        if self.indexes.is_empty() {
            return Ok(());
        }
        let Rows { of_indexes, expires } = self.rows(key, &self.source.get(key)?)?;
        // A plan reads several indexes, and must find the same version in each.
        let mut locked: Vec<_> = self.indexes.iter().map(|index| index.entries.write()).collect();
        locked.iter_mut().zip(of_indexes).for_each(|(entries, rows)| entries.set(key, rows, expires));
        Ok(())
    }

    /// Adds records to indexes that no query uses yet, and returns their number. It adds at least the first, and then
    /// stops when `is_over`.
    pub fn add(&self, records: &[(RecordKey, StoredRecord)], is_over: &dyn Fn() -> bool) -> Result<usize, Refusal> {
        let mut all = Vec::with_capacity(records.len());
        for (key, record) in records {
            all.push(self.rows(key.key(), record)?);
            if is_over() {
                break;
            }
        }
        for (at, index) in self.indexes.iter().enumerate() {
            let mut entries = index.entries.write();
            for ((key, _), rows) in records.iter().zip(&mut all) {
                entries.set(key.key(), std::mem::take(&mut rows.of_indexes[at]), rows.expires);
            }
        }
        Ok(all.len())
    }

    fn rows(&self, key: &[u8], record: &StoredRecord) -> Result<Rows, Refusal> {
        let mut of_indexes = vec![BTreeSet::new(); self.indexes.len()];
        let expires = Documents::of(self.source).inspect_always(key, record, |document| {
            self.indexes.iter().zip(&mut of_indexes).for_each(|(index, rows)| index.add_rows(document, rows));
        })?;
        Ok(Rows { of_indexes, expires })
    }
}
