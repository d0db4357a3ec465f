//! The build of indexes, which shares its pages among several threads.
//!
//! A build needs no scan permit. Its threads take pages in turn, and hold the keyspace's lock together for one slice,
//! so no update comes between the read of a record and its entries.

use std::ops::Bound;
use std::panic::resume_unwind;
use std::sync::{Arc, LazyLock};
use std::thread;

use bytes::Bytes;
use parking_lot::Mutex;
use polyarch_model::api::Refusal;
use polyarch_model::api::response_size::PAGE_BYTES;
use polyarch_model::model::keyspace::RecordKey;
use polyarch_query::{Index, Indexer, Source};
use polyarch_store::state::{ScanBudget, StoredRecord};

use super::Slice;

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

/// Some indexes of one keyspace whose builds are equally advanced.
pub(super) struct Build<'a> {
    pub(super) source: &'a dyn Source,
    pub(super) indexes: Vec<Arc<Index>>,
    pub(super) free_bytes: usize,
}

impl Build<'_> {
    /// Indexes the records after a key for one slice, and at least one record.
    pub(super) fn advance(&self, after: Option<Bytes>, slice: &Slice) -> Result<Progress, Refusal> {
        // A small keyspace is finished in its first slice.
        let threads = if after.is_none() { 1 } else { CORES.min(1 + THREADS_PER_INDEX * self.indexes.len()) };
        let read = Mutex::new(Progress::Partial(after));
        let indexer = Indexer::new(self.source, &self.indexes, self.free_bytes);
        let work = || self.build_pages(&indexer, &read, &slice.on_this_thread());
        let indexed = thread::scope(|scope| {
            let spawn = |_| thread::Builder::new().name("index-build".to_owned()).spawn_scoped(scope, work).ok();
            let others: Vec<_> = (1..threads).filter_map(spawn).collect();
            let mut least = work()?;
            for other in others {
                least = least.min(other.join().unwrap_or_else(|panic| resume_unwind(panic))?);
            }
            Ok::<_, Refusal>(least)
        })?;
        Ok(indexed.min(read.into_inner()))
    }

    /// Returns how much of its own pages the thread has indexed. Slow merge rules and full memory end a page early.
    fn build_pages(&self, indexer: &Indexer<'_>, read: &Mutex<Progress>, slice: &Slice) -> Result<Progress, Refusal> {
        loop {
            let records = self.next_page(&mut read.lock())?;
            let added = indexer.add(&records, &|| slice.rules.is_spent())?;
            if added < records.len() {
                return Ok(Progress::Partial(Some(records[added - 1].0.key_bytes())));
            }
            if records.is_empty() || slice.is_over() || indexer.is_full() {
                return Ok(Progress::Complete);
            }
        }
    }

    fn next_page(&self, read: &mut Progress) -> Result<Vec<(RecordKey, StoredRecord)>, Refusal> {
        let Progress::Partial(after) = read else { return Ok(Vec::new()) };
        let page = self.source.scan(b"", after.as_deref().map_or(Bound::Unbounded, Bound::Excluded), BUDGET)?;
        let last = page.records.last().filter(|_| page.is_full());
        *read = last.map_or(Progress::Complete, |(key, _)| Progress::Partial(Some(key.key_bytes())));
        Ok(page.records)
    }
}
