//! The reading of records into indexes. A build shares its pages among several threads.

use std::collections::BTreeSet;
use std::panic::resume_unwind;
use std::sync::{Arc, LazyLock};
use std::thread;

use bytes::Bytes;
use parking_lot::Mutex;
use polyarch_protocol::RecordKey;
use polyarch_protocol::response_size::PAGE_BYTES;
use polyarch_store::state::{ScanBudget, ScanRange, StateError, StoredRecord};

use super::index::Index;
use super::{Documents, Slice};

/// The records that a thread reads at a time.
const BUDGET: ScanBudget = ScanBudget::new(512, PAGE_BYTES);
/// One thread at a time reads a page, and one inserts into each index, so more would only wait.
const THREADS_PER_INDEX: usize = 2;

static CORES: LazyLock<usize> = LazyLock::new(|| thread::available_parallelism().map_or(1, usize::from));

/// How far a build has come.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Progress {
    /// With the last key that was indexed.
    Partial(Option<Bytes>),
    Complete,
}

/// The concatenated columns of a record's entries, for each index.
struct Rows {
    of_indexes: Vec<BTreeSet<Vec<u8>>>,
    expires: bool,
}

/// Some indexes of one keyspace, which nothing else changes meanwhile.
pub(super) struct Indexer<'a> {
    pub(super) documents: Documents<'a>,
    pub(super) indexes: Vec<&'a Arc<Index>>,
}

impl Indexer<'_> {
    /// Replaces the entries of a changed record.
    pub(super) fn update(&self, key: &RecordKey) -> Result<(), StateError> {
        if self.indexes.is_empty() {
            return Ok(());
        }
        let Rows { of_indexes, expires } = self.rows(key, &self.documents.service.view.records.get_stored(key)?)?;
        // A plan reads several indexes, and must find the same version in each. It locks them in the same order.
        let mut locked: Vec<_> = self.indexes.iter().map(|index| index.entries.write()).collect();
        locked.iter_mut().zip(of_indexes).for_each(|(entries, rows)| entries.set(key.key(), rows, expires));
        Ok(())
    }

    /// Indexes the records after a key for one slice, and at least one record.
    pub(super) fn build(&self, after: Option<Bytes>, slice: &Slice) -> Result<Progress, StateError> {
        // A small keyspace is finished in its first slice.
        let threads = if after.is_none() { 1 } else { CORES.min(1 + THREADS_PER_INDEX * self.indexes.len()) };
        let read = Mutex::new(Progress::Partial(after));
        let work = || self.build_pages(&read, &slice.on_this_thread());
        let indexed = thread::scope(|scope| {
            let spawn = |_| thread::Builder::new().name("index-build".to_owned()).spawn_scoped(scope, work).ok();
            let others: Vec<_> = (1..threads).filter_map(spawn).collect();
            let mut least = work()?;
            for other in others {
                least = least.min(other.join().unwrap_or_else(|panic| resume_unwind(panic))?);
            }
            Ok::<_, StateError>(least)
        })?;
        Ok(indexed.min(read.into_inner()))
    }

    /// Returns how much of its own pages the thread has indexed. Slow merge rules end a page early.
    fn build_pages(&self, read: &Mutex<Progress>, slice: &Slice) -> Result<Progress, StateError> {
        loop {
            let records = self.next_page(&mut read.lock())?;
            let mut all = Vec::with_capacity(records.len());
            for (key, record) in &records {
                all.push(self.rows(key, record)?);
                if slice.rules.is_spent() {
                    break;
                }
            }
            for (at, index) in self.indexes.iter().enumerate() {
                let mut entries = index.entries.write();
                for ((key, _), rows) in records.iter().zip(&mut all) {
                    entries.set(key.key(), std::mem::take(&mut rows.of_indexes[at]), rows.expires);
                }
            }
            if all.len() < records.len() {
                return Ok(Progress::Partial(Some(records[all.len() - 1].0.key_bytes())));
            }
            if records.is_empty() || slice.is_over() {
                return Ok(Progress::Complete);
            }
        }
    }

    fn next_page(&self, read: &mut Progress) -> Result<Vec<(RecordKey, StoredRecord)>, StateError> {
        let Progress::Partial(after) = read else { return Ok(Vec::new()) };
        let Documents { service, found } = self.documents;
        let range = ScanRange::prefix_after(found.keyspace, b"", after.as_deref());
        let page = service.view.records.scan_stored(&range, BUDGET)?;
        let last = page.records.last().filter(|_| page.is_full());
        *read = last.map_or(Progress::Complete, |(key, _)| Progress::Partial(Some(key.key_bytes())));
        Ok(page.records)
    }

    fn rows(&self, key: &RecordKey, record: &StoredRecord) -> Result<Rows, StateError> {
        let mut of_indexes = vec![BTreeSet::new(); self.indexes.len()];
        let expires = self.documents.inspect_always(key, record, |document| {
            self.indexes.iter().zip(&mut of_indexes).for_each(|(index, rows)| index.add_rows(document, rows));
        })?;
        Ok(Rows { of_indexes, expires })
    }
}
