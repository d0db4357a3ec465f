//! Ordered scans of ledger entries across journals, SSTables and loose runs.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::ops::{Bound, ControlFlow};
use std::sync::Arc;
use std::vec;

use bytes::Bytes;
use polyarch_crdt::{Dot, Hlc, Origin, Record, Sibling, SiblingRef};
use polyarch_model::ledger::Settled;
use polyarch_model::model::keyspace::{KeyspaceId, RecordKey};

use super::journal::Journal;
use super::run::{Part, RunKey, bytes_in, parts, window_of};
use super::sstable::{SsTable, all_blocks, loose_runs, runs_in};
use crate::state::{ScanBudget, ScanPage, ScanRange, StateError, StateStore};

/// Fills the rest of `target` with the first entries of a range, from journals and the underlying state store.
pub(crate) fn append_entries(
    target: &mut ScanPage<Arc<Record>>,
    range: &ScanRange,
    journals: &[Journal],
    state: &impl StateStore,
) -> Result<(), StateError> {
    let mut page = Page { range, budget: target.remaining(), entries: BTreeMap::new(), bytes: 0 };
    // The largest source comes first: once the page is full, few entries are built only to be evicted.
    page.take_from_sstables(state)?;
    page.take_loose_runs(state)?;
    page.take_from_journals(journals);
    let whole = |(key, parts): (RecordKey, Parts)| (key, Arc::new(Settled::union(&parts.records)));
    let is_full = page.is_full();
    target.fill(page.entries.into_iter().map(whole));
    // An entry is smaller than its parts if they repeat a value, so `target` may have budget left.
    if is_full {
        target.mark_full();
    }
    Ok(())
}

/// Reads and decodes every run in a state store, and stops at the first damaged one.
pub(crate) fn read_all_runs(state: &impl StateStore) -> Result<(), StateError> {
    for_each_key(state, &ScanRange::settled(), |place| {
        let is_block = SsTable::of(place).is_some();
        if (is_block || RunKey::read(place).is_some())
            && let Some(bytes) = bytes_under(state, place)?
        {
            match is_block {
                true => runs_in(&bytes)?.iter().try_for_each(|run| parts(run.bytes).map(drop))?,
                false => drop(parts(&bytes)?),
            }
        }
        Ok(ControlFlow::Continue(()))
    })
}

/// The first entries of a range among those seen so far, each as a list of parts.
struct Page<'a> {
    range: &'a ScanRange,
    budget: ScanBudget,
    entries: BTreeMap<RecordKey, Parts>,
    /// The size of all entries.
    bytes: usize,
}

/// The parts of one entry, and their size with its key.
struct Parts {
    records: Vec<Record>,
    bytes: usize,
}

/// A record key and a timestamp. It sorts like the key of an entry without the GTID, and needs no copy.
type Position<'a> = (&'a [u8], Reverse<Hlc>);

impl Page<'_> {
    fn take_from_journals(&mut self, journals: &[Journal]) {
        // The nearest parts known to be before and after the page. A comparison with these skips most other parts
        // without building their keys.
        let start = start_of(self.range).and_then(position_of);
        let mut before: Option<Position<'_>> = start.as_ref().map(|(of, hlc)| (of.as_bytes(), Reverse(*hlc)));
        let only = start.as_ref().filter(|(of, _)| self.ends_with(of));
        let mut behind: Option<Position<'_>> = only.map(|(of, _)| (of.as_bytes(), Reverse(Hlc::default())));
        for part in journals.iter().flat_map(|journal| journal.parts().rev()) {
            let position = (part.key, Reverse(part.hlc));
            if behind.is_some_and(|behind| position > behind) || before.is_some_and(|before| position < before) {
                continue;
            }
            let place = Settled::key(&part.record_key(), part.hlc, part.dot());
            if self.range.starts_after(&place) {
                before = Some(position);
            } else if self.is_after_page(&place) {
                behind = Some(position);
            } else {
                self.add(place, part.path(), part.values().map(Sibling::from));
            }
        }
    }

    /// Merges the runs of all SSTables in key order, until the next run is after the page.
    fn take_from_sstables(&mut self, state: &impl StateStore) -> Result<(), StateError> {
        let mut cursors = Cursor::of_all(state, &first_run_key(self.range))?;
        let (mut next_runs, mut advanced) = (BTreeMap::new(), 0..cursors.len());
        loop {
            for number in advanced {
                if let Some((key, run)) = cursors[number].next(state)? {
                    next_runs.insert((key.of.clone(), Reverse(key.span.newest), number), (key, run));
                }
            }
            let next = next_runs.pop_first().filter(|(_, (key, _))| !self.ends_before(key));
            let Some(((.., number), (key, run))) = next else { return Ok(()) };
            if !self.starts_after(&key) {
                self.take_run(&key, &run)?;
            }
            advanced = number..number + 1;
        }
    }

    fn take_loose_runs(&mut self, state: &impl StateStore) -> Result<(), StateError> {
        for_each_key(state, &loose_runs().from(first_run_key(self.range)), |place| {
            // A key that is not that of a run is the first to be pruned.
            let Some(key) = RunKey::read(place) else { return Ok(ControlFlow::Continue(())) };
            if self.ends_before(&key) {
                return Ok(ControlFlow::Break(()));
            }
            if !self.starts_after(&key)
                && let Some(run) = bytes_under(state, place)?
            {
                self.take_run(&key, &run)?;
            }
            Ok(ControlFlow::Continue(()))
        })
    }

    fn take_run(&mut self, key: &RunKey, run: &Bytes) -> Result<(), StateError> {
        for Part { hlc, dot, path, values } in parts(run)? {
            let place = Settled::key(&key.of, hlc, dot);
            if !self.range.starts_after(&place) && !self.is_after_page(&place) {
                let shared = |SiblingRef { dot, hlc, value }| Sibling { dot, hlc, value: run.slice_ref(value) };
                self.add(place, path, values.into_iter().map(shared));
            }
        }
        Ok(())
    }

    fn add(&mut self, place: RecordKey, path: &str, values: impl Iterator<Item = Sibling>) {
        let mut part = Record::default();
        part.add_siblings(&path.into(), values);
        let (key_bytes, part_bytes) = (place.as_bytes().len(), part.encoded_bytes());
        let parts = self.entries.entry(place).or_insert_with(|| Parts { records: Vec::new(), bytes: 0 });
        let bytes = part_bytes + if parts.records.is_empty() { key_bytes } else { 0 };
        parts.records.push(part);
        parts.bytes += bytes;
        self.bytes += bytes;
        // The last entry is dropped only if the page is full without it. The page then stays full and rejects the remaining
        // parts of that entry, so no entry is returned incomplete.
        while let Some((_, last)) = self.entries.last_key_value()
            && self.budget.is_reached(self.entries.len() - 1, self.bytes - last.bytes)
        {
            self.bytes -= last.bytes;
            self.entries.pop_last();
        }
    }

    fn is_full(&self) -> bool {
        self.budget.is_reached(self.entries.len(), self.bytes)
    }

    /// Whether the entire run is before the page.
    fn starts_after(&self, RunKey { of, span }: &RunKey) -> bool {
        self.range.starts_after(&Settled::key(of, span.oldest, LAST_DOT))
    }

    /// Whether the entire run is after the page, and therefore all runs with greater keys are.
    fn ends_before(&self, RunKey { of, span }: &RunKey) -> bool {
        self.is_after_page(&Settled::key_with_rest(of, span.newest, &[]))
    }

    /// Whether all records after this one are after the page.
    fn ends_with(&self, of: &RecordKey) -> bool {
        let next = RecordKey::new(of.keyspace(), &[of.key(), &[0]].concat());
        self.is_after_page(&Settled::key_with_rest(&next, Hlc::new(u64::MAX, u16::MAX), &[]))
    }

    fn is_after_page(&self, key: &RecordKey) -> bool {
        self.range.ends_before(key)
            || self.is_full() && self.entries.last_key_value().is_none_or(|(last, _)| last < key)
    }
}

/// An iterator over the runs of one SSTable.
struct Cursor {
    /// Runs of records before this one are skipped.
    first_record: Option<RecordKey>,
    /// The remaining runs of the current block, and the following blocks.
    runs: vec::IntoIter<(RunKey, Bytes)>,
    blocks: ScanRange,
}

impl Cursor {
    /// One cursor per SSTable of a state store, positioned at the first block that can have runs from this key on.
    fn of_all(state: &impl StateStore, first_run: &RecordKey) -> Result<Vec<Self>, StateError> {
        let first_record = Settled::split_key(first_run).map(|(of, ..)| of);
        let (mut cursors, mut left) = (Vec::new(), Some(all_blocks()));
        while let Some(sstable) = left.map_or(Ok(None), |blocks| first_of(state, &blocks, SsTable::of))? {
            let (first_record, blocks) = (first_record.clone(), sstable.blocks_from(first_run));
            cursors.push(Self { first_record, runs: vec::IntoIter::default(), blocks });
            left = sstable.blocks_after();
        }
        Ok(cursors)
    }

    fn next(&mut self, state: &impl StateStore) -> Result<Option<(RunKey, Bytes)>, StateError> {
        while self.runs.len() == 0 {
            let Some(place) = first_of(state, &self.blocks, |place| Some(place.clone()))? else { return Ok(None) };
            let block = bytes_under(state, &place)?.unwrap_or_default();
            let is_before = |of: &[u8]| self.first_record.as_ref().is_some_and(|first| of < first.as_bytes());
            let runs = runs_in(&block)?.into_iter().skip_while(|run| is_before(run.of));
            self.runs = runs.map(|run| (run.to_key(), block.slice_ref(run.bytes))).collect::<Vec<_>>().into_iter();
            self.blocks = self.blocks.clone().after(place);
        }
        Ok(self.runs.next())
    }
}

const LAST_DOT: Dot = Dot::new(Origin::new(u32::MAX, u32::MAX), u64::MAX);

/// The start of a range, unless that is before all resolved entries.
fn start_of(range: &ScanRange) -> Option<&RecordKey> {
    let (Bound::Included(start) | Bound::Excluded(start)) = range.start() else { return None };
    Some(start).filter(|start| start.keyspace() == KeyspaceId::SETTLED)
}

/// The record and the newest timestamp that entries from a key on can have. The key may end before its timestamp does,
/// as the start of one record's range does. Returns `None` if it names no record.
fn position_of(start: &RecordKey) -> Option<(RecordKey, Hlc)> {
    let filled = RecordKey::new(start.keyspace(), &[start.key(), &[0; size_of::<Hlc>()]].concat());
    Settled::split_key(&filled).map(|(of, hlc, _)| (of, hlc))
}

/// The first key of a run that can have entries of a range: the beginning of the window in which the range starts.
fn first_run_key(range: &ScanRange) -> RecordKey {
    let Some(start) = start_of(range) else { return RecordKey::new(KeyspaceId::SETTLED, b"") };
    let of_its_window = |(of, hlc)| Settled::key_with_rest(&of, window_of(hlc), &[]);
    position_of(start).map_or_else(|| start.clone(), of_its_window)
}

/// The first value that `read` returns for a key of the range.
fn first_of<T>(
    state: &impl StateStore,
    range: &ScanRange,
    read: impl Fn(&RecordKey) -> Option<T>,
) -> Result<Option<T>, StateError> {
    let mut first = None;
    for_each_key(state, range, |place| {
        first = read(place);
        Ok(if first.is_some() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
    })?;
    Ok(first)
}

/// The run or block that is stored under a key; `None` if it was pruned after the key was seen.
fn bytes_under(state: &impl StateStore, place: &RecordKey) -> Result<Option<Bytes>, StateError> {
    state.get(place)?.map(|record| bytes_in(&record).cloned()).transpose()
}

/// Calls `visit` with each key of a range, until it breaks or fails.
fn for_each_key(
    state: &impl StateStore,
    range: &ScanRange,
    mut visit: impl FnMut(&RecordKey) -> Result<ControlFlow<()>, StateError>,
) -> Result<(), StateError> {
    let mut visited = Ok(());
    state.weigh(range, &mut |place, _| {
        visit(&place).unwrap_or_else(|error| {
            visited = Err(error);
            ControlFlow::Break(())
        })
    })?;
    visited
}
