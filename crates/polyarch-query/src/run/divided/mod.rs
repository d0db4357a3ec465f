//! A long scan that is divided among threads.
//!
//! The threads read pages in turn, and examine them concurrently. The request adds their [`Part`]s in the order of the
//! keys, so neither its results nor its cursor depend on the threads.
//!
//! A scan is divided after 256 records, unless it returns over a quarter of its documents. From 1,024 records on, it
//! also uses the cores that neither its login's share nor the node needs for other scans, unless the keyspace has a
//! merge rule in Lua. Reading is not concurrent, because no backend offers keys at which to split a range.
//!
//! A divided scan first *screens* each record. It reads only as far as the fields of the first conditions, and skips a
//! record that can neither match nor cause a warning.
//!
//! **Architecture Invariant:** the results do not depend on the threads. The request adds totals, rankings and warnings
//! in the order of the keys, and discards whatever follows the end of its page, errors included. The undivided scan is
//! the oracle in `tests/it/divided.rs`.

mod part;
mod steps;

use std::collections::{BTreeMap, VecDeque};

use parking_lot::Mutex;
use polyarch_model::api::Refusal;
use polyarch_model::model::keyspace::RecordKey;
use polyarch_model::stored::StoredRecord;

use self::part::{Examiner, Part};
use super::candidates::Candidates;

/// No page is read while this many parts wait to be added.
const PARTS_MAX: usize = 64;

/// The work of one thread. Its argument returns whether the thread must pause.
pub type Work<'a> = dyn Fn(&dyn Fn() -> bool) + Sync + 'a;

/// The threads of one slice of a request.
pub trait Workers {
    /// Whether the calling thread must pause.
    fn is_over(&self) -> bool;

    /// Runs `work` on the calling thread and on any number of others, and waits for all of them.
    fn run(&self, work: &Work<'_>) {
        work(&|| self.is_over());
    }

    /// The most records that a thread reads at a time. A scan is divided after a quarter of that.
    fn page_len(&self) -> usize {
        1_024
    }
}

/// The calling thread alone, which pauses when the function returns true.
impl<F: Fn() -> bool> Workers for F {
    fn is_over(&self) -> bool {
        self()
    }
}

/// Consecutive records that are not examined yet.
struct Page {
    /// The number of its first record.
    first: usize,
    records: VecDeque<(RecordKey, StoredRecord)>,
}

/// The records that were read, and are not yet added to the request. They are numbered in the order of the scan.
#[derive(Default)]
pub(super) struct DividedScan {
    /// The numbers of the next record to be added, and to be read.
    added: usize,
    read: usize,
    /// What paused threads have left of their pages.
    unfinished: BTreeMap<usize, Page>,
    /// By their first records.
    parts: BTreeMap<usize, Result<Part, Refusal>>,
}

impl DividedScan {
    pub(super) fn is_empty(&self) -> bool {
        self.unfinished.is_empty() && self.parts.is_empty()
    }

    /// Takes the next part, if it is examined.
    fn pop(&mut self) -> Result<Option<Part>, Refusal> {
        let part = self.parts.remove(&self.added).transpose()?;
        self.added += part.as_ref().map_or(0, |part| part.len);
        Ok(part)
    }

    /// Examines at least the next record, if there is one. It stops after about `wanted` results.
    fn advance(&mut self, examiner: &Examiner<'_>, candidates: &mut Candidates, wanted: usize, workers: &dyn Workers) {
        let scanned = candidates.scanned().expect("no candidate precedes those of the threads");
        // Most scans end early, and starting a thread takes as long as examining hundreds of records.
        let is_long = scanned >= workers.page_len();
        let page_len = scanned.min(workers.page_len());
        let shared = Shared { scan: Mutex::new(self), candidates: Mutex::new(candidates), examiner, page_len, wanted };
        if is_long {
            workers.run(&|is_over| while shared.examine_page(is_over) && !is_over() {});
        } else {
            shared.examine_page(&|| workers.is_over());
        }
        debug_assert!(self.is_empty() || self.parts.contains_key(&self.added), "the scan has advanced");
    }

    /// Whether further records may be useless.
    fn has_enough(&self, wanted: usize) -> bool {
        let results = self.parts.values().flatten().filter(|part| part.ends_with_result).count();
        results >= wanted || self.parts.len() >= PARTS_MAX || self.parts.values().any(Result::is_err)
    }
}

/// What the threads share.
struct Shared<'a> {
    scan: Mutex<&'a mut DividedScan>,
    // Locked before `scan`.
    candidates: Mutex<&'a mut Candidates>,
    examiner: &'a Examiner<'a>,
    page_len: usize,
    wanted: usize,
}

impl Shared<'_> {
    /// Examines the next page until `is_over`. Returns whether the thread should continue.
    fn examine_page(&self, is_over: &dyn Fn() -> bool) -> bool {
        let Some(mut page) = self.next_page() else { return false };
        loop {
            let first = page.first;
            let part = self.examiner.examine(&mut page, is_over);
            let has_failed = part.is_err();
            let mut scan = self.scan.lock();
            scan.parts.insert(first, part);
            if has_failed || page.records.is_empty() {
                return !has_failed;
            }
            if scan.has_enough(self.wanted) || is_over() {
                page.records.iter_mut().for_each(|(_, record)| record.detach());
                scan.unfinished.insert(page.first, page);
                return false;
            }
        }
    }

    fn next_page(&self) -> Option<Page> {
        let mut candidates = self.candidates.lock();
        let mut scan = self.scan.lock();
        if scan.has_enough(self.wanted) && !scan.unfinished.contains_key(&scan.added) {
            return None;
        }
        if let Some((_, page)) = scan.unfinished.pop_first() {
            return Some(page);
        }
        drop(scan);
        if candidates.is_exhausted() {
            return None;
        }
        let records = candidates.scan(self.examiner.source, self.examiner.selection, self.page_len);
        let mut scan = self.scan.lock();
        let first = scan.read;
        match records {
            Ok(records) => {
                scan.read += records.len();
                (!records.is_empty()).then(|| Page { first, records: records.into() })
            }
            Err(error) => {
                scan.parts.insert(first, Err(error));
                None
            }
        }
    }
}
