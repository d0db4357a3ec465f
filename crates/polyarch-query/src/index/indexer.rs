//! The reading of records into indexes.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use polyarch_crdt::query::Evaluation;
use polyarch_model::api::Refusal;
use polyarch_model::model::keyspace::RecordKey;
use polyarch_model::stored::StoredRecord;

use crate::documents::Documents;
use crate::index::{ENTRY_OVERHEAD_BYTES, Entry, Flags, HEADER_BYTES, Index};
use crate::source::Source;

/// The entries of a document can always have this size, so that the caller chooses which index to drop when memory is full.
const ORDINARY_BYTES_MAX: usize = 64 << 10;

/// Some indexes of one keyspace, which nothing else changes meanwhile. Its methods fail if a record cannot be read.
pub struct Indexer<'a> {
    source: &'a dyn Source,
    indexes: &'a [Arc<Index>],
    free_bytes: usize,
    added_bytes: AtomicUsize,
}

/// The entries of a record in one index.
#[derive(Default)]
struct Rows {
    /// The concatenated columns of each.
    columns: BTreeSet<Vec<u8>>,
    flags: Flags,
}

impl<'a> Indexer<'a> {
    /// The indexes must be in the order in which [`Run::plan`](crate::Run::plan) gets them, because both lock them. An
    /// index [overflows](Index::has_overflowed) instead of growing far beyond `free_bytes`.
    pub fn new(source: &'a dyn Source, indexes: &'a [Arc<Index>], free_bytes: usize) -> Self {
        Self { source, indexes, free_bytes, added_bytes: AtomicUsize::new(0) }
    }

    /// Whether the caller must check the memory before it continues.
    pub fn is_full(&self) -> bool {
        self.added_bytes.load(Ordering::Relaxed) > self.free_bytes.max(ORDINARY_BYTES_MAX)
    }

    /// Replaces the entries of a changed record.
    pub fn update(&self, key: &[u8]) -> Result<(), Refusal> {
        if self.indexes.is_empty() {
            return Ok(());
        }
        let of_indexes = self.rows(key, &self.source.get(key)?)?;
        // A plan reads several indexes, and must find the same version in each.
        let mut locked: Vec<_> = self.indexes.iter().map(|index| index.entries.write()).collect();
        for (entries, rows) in locked.iter_mut().zip(of_indexes) {
            if let Some(Rows { columns, flags }) = rows {
                entries.set(key, columns, flags);
            }
        }
        Ok(())
    }

    /// Adds records to indexes that no query uses yet, and returns their number. It adds at least the first, and then
    /// stops when `is_over` or full.
    pub fn add(&self, records: &[(RecordKey, StoredRecord)], is_over: &dyn Fn() -> bool) -> Result<usize, Refusal> {
        debug_assert!(records.is_sorted_by(|(one, _), (next, _)| one < next), "a build continues after the last");
        let mut all = Vec::with_capacity(records.len());
        for (key, record) in records {
            all.push(self.rows(key.key(), record)?);
            if is_over() || self.is_full() {
                break;
            }
        }
        for (at, index) in self.indexes.iter().enumerate() {
            let mut entries = index.entries.write();
            for ((key, _), rows) in records.iter().zip(&mut all) {
                let Rows { columns, flags } = rows[at].take().unwrap_or_default();
                entries.set(key.key(), columns, flags);
            }
        }
        Ok(all.len())
    }

    /// An index has none after an overflow. Running queries still find the earlier entries.
    fn rows(&self, key: &[u8], record: &StoredRecord) -> Result<Vec<Option<Rows>>, Refusal> {
        let mut of_indexes: Vec<_> =
            self.indexes.iter().map(|index| (!index.has_overflowed()).then(Rows::default)).collect();
        let expires = Documents::of(self.source).inspect_always(key, record, |document| {
            // Indexes have no defaults, so the size of the document limits the work.
            let document = Evaluation::new(document, usize::MAX);
            for (index, rows) in self.indexes.iter().zip(&mut of_indexes).filter(|_| document.exists()) {
                rows.take_if(|rows| !self.add_rows(index, key, &document, rows));
            }
        })?;
        of_indexes.iter_mut().flatten().for_each(|rows| rows.flags.is_uncertain |= expires);
        Ok(of_indexes)
    }

    /// Reserves the memory of each entry before that is allocated. Returns false if the index overflows.
    fn add_rows(&self, index: &Index, key: &[u8], document: &Evaluation<'_>, rows: &mut Rows) -> bool {
        let mut bytes = 0;
        let mut replaced = None;
        index.visit_rows(document, |row, flags| {
            let own = HEADER_BYTES + row.len() + key.len() + ENTRY_OVERHEAD_BYTES;
            rows.flags = if rows.columns.is_empty() { flags } else { rows.flags.joined(flags) };
            if !rows.columns.insert(row) {
                return false;
            }
            bytes += own;
            let added = self.added_bytes.fetch_add(own, Ordering::Relaxed) + own;
            let held = || index.entries.read().of_key(key).map(Entry::memory_bytes).sum::<usize>();
            if bytes > ORDINARY_BYTES_MAX {
                let replaced = *replaced.get_or_insert_with(held);
                index
                    .has_overflowed
                    .fetch_or(bytes > replaced && added - replaced > self.free_bytes, Ordering::Relaxed);
            }
            index.has_overflowed()
        });
        let released = if index.has_overflowed() { bytes } else { replaced.unwrap_or(0).min(bytes) };
        self.added_bytes.fetch_sub(released, Ordering::Relaxed);
        !index.has_overflowed()
    }
}
