//! Entries in order, out of runs.

use std::collections::BTreeMap;
use std::ops::{Bound, ControlFlow};
use std::sync::Arc;

use bytes::Bytes;
use polyarch_crdt::{Dot, Hlc, Origin, Record, Sibling, SiblingRef};
use polyarch_protocol::{KeyspaceId, RecordKey, Settled};

use super::run::{Part, Run, RunKey, parts, window_of};
use crate::memtable::Entry;
use crate::state::{ScanRange, StateError, StateStore};

/// The first `limit` entries of a range, out of runs that were [copied](super::Runs::copy) for it and those of the state
/// below them.
pub(crate) fn first_entries(
    range: &ScanRange,
    limit: usize,
    mut copies: Vec<(RunKey, Run)>,
    state: &impl StateStore,
) -> Result<Vec<Entry>, StateError> {
    let mut page = Page { range, limit, entries: BTreeMap::new() };
    // In order, so that most need not be read.
    copies.sort_by(|(one, _), (other, _)| one.of.cmp(&other.of).then(other.span.newest.cmp(&one.span.newest)));
    for (key, run) in &copies {
        if !page.ends_before(key) && !page.starts_behind(key) {
            page.take(key, run.bytes())?;
        }
    }
    page.take_of(state)?;
    let whole = |(key, parts): (RecordKey, Vec<Record>)| (key, Arc::new(Settled::united(&parts)));
    Ok(page.entries.into_iter().map(whole).collect())
}

/// Reads and decodes each run of a state, up to the first that is damaged.
pub(crate) fn read_all_runs(state: &impl StateStore) -> Result<(), StateError> {
    let decode = |run: Option<Record>| run.map_or(Ok(()), |run| parts(Run::bytes_in(&run)?).map(drop));
    let mut read = Ok(());
    state.weigh(&ScanRange::settled(), &mut |place, _| {
        if RunKey::read(&place).is_some() {
            read = state.get(&place).and_then(decode);
        }
        if read.is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    })?;
    read
}

/// From which key on runs may have entries of a range: from the beginning of the window in which it starts.
pub(super) fn first_run_key(range: &ScanRange) -> RecordKey {
    let (Bound::Included(start) | Bound::Excluded(start)) = range.start() else {
        return RecordKey::new(KeyspaceId::SETTLED, b"");
    };
    Settled::split_key(start).map_or_else(|| start.clone(), |(of, hlc, _)| first_of(&of, window_of(hlc)))
}

/// What comes before all entries and runs of a record that are no newer than this.
pub(super) fn first_of(of: &RecordKey, hlc: Hlc) -> RecordKey {
    Settled::key_with_rest(of, hlc, &[])
}

/// The first entries of a range among those that were seen so far, each in its parts.
struct Page<'a> {
    range: &'a ScanRange,
    limit: usize,
    entries: BTreeMap<RecordKey, Vec<Record>>,
}

impl Page<'_> {
    fn take_of(&mut self, state: &impl StateStore) -> Result<(), StateError> {
        let mut taken = Ok(());
        state.weigh(&ScanRange::settled().from(first_run_key(self.range)), &mut |place, _| {
            // What is no run is forgotten first.
            let Some(key) = RunKey::read(&place) else { return ControlFlow::Continue(()) };
            if self.ends_before(&key) {
                return ControlFlow::Break(());
            }
            if !self.starts_behind(&key) {
                // It may have been forgotten just now.
                let take = |run: Option<Record>| run.map_or(Ok(()), |run| self.take(&key, Run::bytes_in(&run)?));
                taken = state.get(&place).and_then(take);
            }
            if taken.is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        })?;
        taken
    }

    fn take(&mut self, key: &RunKey, run: &Bytes) -> Result<(), StateError> {
        for Part { hlc, dot, path, values } in parts(run)?.into_iter().rev() {
            let place = Settled::key(&key.of, hlc, dot);
            if self.range.starts_behind(&place) || self.has_no_room_for(&place) {
                continue;
            }
            let shared = |SiblingRef { dot, hlc, value }| Sibling { dot, hlc, value: run.slice_ref(value) };
            let mut part = Record::default();
            part.add_siblings(&path.into(), values.into_iter().map(shared));
            self.entries.entry(place).or_default().push(part);
            if self.entries.len() > self.limit {
                self.entries.pop_last();
            }
        }
        Ok(())
    }

    /// Whether all of a run lies before it.
    fn starts_behind(&self, RunKey { of, span }: &RunKey) -> bool {
        let last = Dot::new(Origin::new(u32::MAX, u32::MAX), u64::MAX);
        self.range.starts_behind(&Settled::key(of, span.oldest, last))
    }

    /// Whether all of a run lies behind it, and so all runs with greater keys do.
    fn ends_before(&self, RunKey { of, span }: &RunKey) -> bool {
        self.has_no_room_for(&first_of(of, span.newest))
    }

    fn has_no_room_for(&self, key: &RecordKey) -> bool {
        let is_full = self.entries.len() >= self.limit;
        self.range.ends_before(key) || is_full && self.entries.last_key_value().is_none_or(|(last, _)| last < key)
    }
}
