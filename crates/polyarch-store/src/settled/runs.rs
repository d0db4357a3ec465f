//! Runs on their way to a state: those of a generation of the memtable, or of a batch of a join.

use std::collections::BTreeMap;
use std::hash::BuildHasher;
use std::ops::Bound;

use hashbrown::HashTable;
use polyarch_crdt::{Hlc, SiblingRef};
use polyarch_protocol::{RecordKey, Settled, SettledField};

use super::page::{first_of, first_run_key};
use super::run::{OpenRun, Run, RunKey, window_of};
use crate::forgetting::Extent;
use crate::hashing::BuildKeyHasher;
use crate::state::{BatchEntry, ScanRange};

/// What a window takes beside itself and its keys, for its recent values and in tables; and a run, in a checkpoint too.
const WINDOW_BYTES: usize = 256;
const RUN_BYTES: usize = 320;

/// Runs by their records and windows. Nothing is ever removed.
#[derive(Debug, Default)]
pub(crate) struct Runs {
    windows: Vec<Window>,
    /// The place of each, with its hash.
    places: HashTable<(u64, usize)>,
    hasher: BuildKeyHasher,
    /// The same in order, by what comes before all keys of their entries.
    order: BTreeMap<RecordKey, usize>,
    len: usize,
    bytes: usize,
    /// When they were settled.
    times: Extent,
}

/// The runs of one record and window.
#[derive(Debug)]
struct Window {
    of: RecordKey,
    newest: Hlc,
    /// It has so many entries at least: as often as a part was newer than all before it.
    entries_min: usize,
    open: OpenRun,
    full: Vec<Run>,
}

impl Runs {
    pub(crate) fn insert(&mut self, field: SettledField<'_>) {
        let end = window_of(field.hlc);
        // An odd number spreads the bits in which windows differ.
        let hash = self.hasher.hash_one(field.key).wrapping_add(end.millis().wrapping_mul(0x9e37_79b9_7f4a_7c15));
        let is_it = |window: &Window| window_of(window.newest) == end && window.of == *field.key;
        match self.places.find(hash, |(other, at)| *other == hash && is_it(&self.windows[*at])) {
            Some((_, at)) => self.add_to_window(*at, field),
            None => self.begin_window(hash, field),
        }
        self.times = self.times.united(Extent::at(field.hlc.millis()));
    }

    pub(crate) fn insert_entry(&mut self, Settled { key, dot, hlc, values }: &Settled) {
        for field in values.fields() {
            let values: Vec<SiblingRef<'_>> = field.siblings().iter().map(SiblingRef::from).collect();
            self.insert(SettledField { key, dot: *dot, hlc: *hlc, path: field.path(), values: &values });
        }
    }

    /// Adds to `copies` so many runs that the first `limit` entries of a range are among them.
    pub(crate) fn copy(&self, range: &ScanRange, limit: usize, copies: &mut Vec<(RunKey, Run)>) {
        let mut lacking = limit;
        for (first, at) in self.order.range((Bound::Included(first_run_key(range)), Bound::Unbounded)) {
            if lacking == 0 || range.ends_before(first) {
                return;
            }
            let window = &self.windows[*at];
            copies.extend(window.runs().map(|run| (RunKey { of: window.of.clone(), span: run.span() }, run)));
            // Else its entries may lie before the range.
            if !range.starts_behind(first) {
                lacking = lacking.saturating_sub(window.entries_min);
            }
        }
    }

    /// All, as a state takes them, in order.
    pub(crate) fn batch<'a>(&self) -> impl Iterator<Item = BatchEntry<'a>> {
        self.order.values().flat_map(|at| {
            let window = &self.windows[*at];
            let mut runs: Vec<_> = window.runs().map(|run| run.to_batch(&window.of)).collect();
            runs.sort_unstable_by(|one, other| one.0.cmp(&other.0));
            runs.dedup_by(|one, other| one.0 == other.0);
            runs
        })
    }

    /// Calls `visit` with the time of each run, and about how many bytes a state will have of it.
    pub(crate) fn weigh(&self, mut visit: impl FnMut(u64, usize)) {
        for (first, at) in &self.order {
            let Window { open, full, .. } = &self.windows[*at];
            let runs = full.iter().map(|run| (run.span(), run.bytes().len())).chain([(open.span(), open.len())]);
            runs.for_each(|(span, bytes)| {
                visit(span.newest.millis(), first.as_bytes().len() + RunKey::REST_BYTES + bytes);
            });
        }
    }

    /// With the bytes that they take here, which are more than in a state.
    pub(crate) fn extent(&self) -> Extent {
        self.times.with_bytes(self.bytes)
    }

    pub(crate) fn len(&self) -> usize {
        self.len
    }

    /// About how many bytes of memory they take.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    fn add_to_window(&mut self, at: usize, field: SettledField<'_>) {
        let window = &mut self.windows[at];
        if field.hlc > window.newest {
            window.newest = field.hlc;
            window.entries_min += 1;
        }
        if window.open.is_full_for(field.dot) {
            window.full.push(window.open.close_before(field));
            self.len += 1;
            self.bytes += run_bytes(field.key, &window.open);
        } else {
            let before = window.open.room_bytes();
            window.open.push(field);
            self.bytes += window.open.room_bytes() - before;
        }
    }

    fn begin_window(&mut self, hash: u64, field: SettledField<'_>) {
        let (at, first, open) = (self.windows.len(), first_of(field.key, window_of(field.hlc)), OpenRun::begin(field));
        self.len += 1;
        self.bytes += size_of::<Window>() + WINDOW_BYTES + field.key.memory_bytes() + first.memory_bytes();
        self.bytes += run_bytes(field.key, &open);
        self.places.insert_unique(hash, (hash, at), |(hash, _)| *hash);
        self.order.insert(first, at);
        self.windows.push(Window { of: field.key.clone(), newest: field.hlc, entries_min: 1, open, full: Vec::new() });
    }
}

impl Window {
    /// Those that are full are shared, the open one is copied.
    fn runs(&self) -> impl Iterator<Item = Run> {
        self.full.iter().cloned().chain([self.open.to_run()])
    }
}

/// With the key that it gets in a checkpoint, as long as that may be.
fn run_bytes(of: &RecordKey, run: &OpenRun) -> usize {
    RUN_BYTES + 2 * of.as_bytes().len() + run.room_bytes()
}
