//! Gaps: key ranges in which scans have found only absent records, so that later scans can skip them.
//!
//! Markers and expired values stay until every member has confirmed them. Without gaps, the consumer of a queue would read
//! all of them for each item. Gaps are only a cache: any of them can be dropped at any time.
//!
//! A gap is split when a record in it is published that may be present. A scan holds a [`Probe`], which collects the keys
//! that are published while it reads. The driver holds the lock of the gaps while it publishes, so a probe either collects a
//! key, or was opened after the key's record became visible.

use std::collections::BTreeMap;
use std::ops::Range;

use parking_lot::{Mutex, MutexGuard};
use polyarch_crdt::Record;
use polyarch_crdt::marker::is_marker;
use polyarch_model::model::keyspace::RecordKey;
use polyarch_store::state::ScanRange;

/// Beyond this number, the less recently used half is dropped.
const GAPS_MAX: usize = 4_096;
/// Beyond this number of collected keys, a probe is void.
const PROBE_KEYS_MAX: usize = 4_096;

/// A position between keys.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Cut {
    pub(crate) key: RecordKey,
    pub(crate) side: Side,
}

/// The side of its key on which a [`Cut`] is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Side {
    Before,
    After,
}

impl Cut {
    pub(crate) fn before(key: &RecordKey) -> Self {
        Self { key: key.clone(), side: Side::Before }
    }

    pub(crate) fn after(key: &RecordKey) -> Self {
        Self { key: key.clone(), side: Side::After }
    }

    /// Whether the key is on the lower side.
    pub(crate) fn follows(&self, key: &RecordKey) -> bool {
        (key, Side::Before) < (&self.key, self.side)
    }
}

/// The gaps of all keyspaces.
#[derive(Default)]
pub(crate) struct Gaps(Mutex<State>);

#[derive(Default)]
struct State {
    /// By their starts. No two touch.
    gaps: BTreeMap<Cut, Gap>,
    /// What each valid probe has collected, by its number.
    probes: BTreeMap<u64, Collected>,
    /// The number of the last probe.
    last_probe: u64,
    /// The time of the last probe. Before it, the values in a gap may not have expired.
    clock_ms: u64,
}

struct Gap {
    end: Cut,
    /// The number of the last probe that used it.
    used_by: u64,
}

struct Collected {
    range: ScanRange,
    keys: Vec<PublishedKey>,
}

/// A key that was published while a probe was open.
pub(crate) struct PublishedKey {
    pub(crate) key: RecordKey,
    /// Whether its record is absent at any time.
    pub(crate) is_absent: bool,
}

impl Gaps {
    /// Opens a probe for the prefix of a range. Call it before the first read. `clock` returns the expiry clock.
    pub(crate) fn probe(&self, range: &ScanRange, clock: impl FnOnce() -> u64) -> Probe<'_> {
        let mut state = self.0.lock();
        // Under the lock, so that a concurrent probe does not look like a backward step.
        let now_ms = clock();
        if now_ms < state.clock_ms {
            state.clear();
        }
        state.clock_ms = now_ms;
        state.last_probe += 1;
        let number = state.last_probe;
        state.probes.insert(number, Collected { range: range.clone(), keys: Vec::new() });
        Probe { gaps: self, number, now_ms }
    }

    /// Blocks all probes. Keep the result until the records are published.
    pub(crate) fn publication(&self) -> Publication<'_> {
        Publication(self.0.lock())
    }
}

/// The gaps while records are published.
pub(crate) struct Publication<'g>(MutexGuard<'g, State>);

impl Publication<'_> {
    /// Applies the changes of these keys. `record` returns the new record of one.
    pub(crate) fn change<'r>(
        &mut self,
        keys: impl Iterator<Item = &'r RecordKey>,
        record: impl Fn(&RecordKey) -> Option<&'r Record>,
    ) {
        let state = &mut *self.0;
        if state.gaps.is_empty() && state.probes.is_empty() {
            return;
        }
        for key in keys {
            let is_absent = || record(key).is_some_and(has_only_markers);
            if state.gap_around(key).is_some() && !is_absent() {
                state.split(key);
            }
            state.probes.retain(|_, collected| {
                if collected.range.reaches(key.as_bytes()) {
                    collected.keys.push(PublishedKey { key: key.clone(), is_absent: is_absent() });
                }
                collected.keys.len() <= PROBE_KEYS_MAX
            });
        }
    }

    /// Applies changes whose keys are unknown.
    pub(crate) fn change_all(&mut self) {
        self.0.clear();
    }
}

fn has_only_markers(record: &Record) -> bool {
    record.fields().iter().flat_map(|field| field.siblings()).all(|sibling| is_marker(&sibling.value))
}

/// One scan's access to the gaps.
pub(crate) struct Probe<'g> {
    gaps: &'g Gaps,
    number: u64,
    /// The time at which the scan must read its records.
    pub(crate) now_ms: u64,
}

impl Probe<'_> {
    /// The end of the gap that continues above a position.
    pub(crate) fn end_of_gap(&self, position: &Cut) -> Option<Cut> {
        let mut state = self.gaps.0.lock();
        let (_, gap) = state.gaps.range_mut(..=position).next_back().filter(|(_, gap)| gap.end > *position)?;
        gap.used_by = self.number;
        Some(gap.end.clone())
    }

    /// The start of the gap that continues below a position.
    pub(crate) fn start_of_gap(&self, position: &Cut) -> Option<Cut> {
        let mut state = self.gaps.0.lock();
        let (start, gap) = state.gaps.range_mut(..position).next_back().filter(|(_, gap)| gap.end >= *position)?;
        gap.used_by = self.number;
        Some(start.clone())
    }

    /// Records that the scan has found only absent records in a part of its prefix.
    pub(crate) fn record(&self, span: &Range<Cut>) {
        let mut state = self.gaps.0.lock();
        let Some(collected) = state.probes.remove(&self.number) else { return };
        state.insert(span.clone(), self.number);
        for PublishedKey { key, is_absent } in &collected.keys {
            if !is_absent && !span.start.follows(key) && span.end.follows(key) {
                state.split(key);
            }
        }
        state.probes.insert(self.number, collected);
    }

    /// Whether such a key may have been published since the probe was opened.
    pub(crate) fn may_have_missed(&self, matters: impl Fn(&PublishedKey) -> bool) -> bool {
        self.gaps.0.lock().probes.get(&self.number).is_none_or(|collected| collected.keys.iter().any(matters))
    }
}

impl Drop for Probe<'_> {
    fn drop(&mut self) {
        self.gaps.0.lock().probes.remove(&self.number);
    }
}

impl State {
    /// Drops all gaps, and voids the open probes.
    fn clear(&mut self) {
        self.gaps.clear();
        self.probes.clear();
    }

    /// The start of the gap that contains a key.
    fn gap_around(&self, key: &RecordKey) -> Option<&Cut> {
        let (start, gap) = self.gaps.range(..=Cut::before(key)).next_back()?;
        gap.end.follows(key).then_some(start)
    }

    /// Adds a gap, and merges it with those that it touches.
    fn insert(&mut self, Range { mut start, mut end }: Range<Cut>, used_by: u64) {
        while let Some((other_start, other)) = self.gaps.range(..=&end).next_back()
            && other.end >= start
        {
            let other_start = other_start.clone();
            end = end.max(other.end.clone());
            self.gaps.remove(&other_start);
            start = start.min(other_start);
        }
        self.add(start..end, used_by);
    }

    /// Removes a key from its gap.
    fn split(&mut self, key: &RecordKey) {
        let Some(start) = self.gap_around(key).cloned() else { return };
        let Gap { end, used_by } = self.gaps.remove(&start).expect("the gap was just found");
        self.add(start..Cut::before(key), used_by);
        self.add(Cut::after(key)..end, used_by);
    }

    /// Adds a gap that touches no other.
    fn add(&mut self, span: Range<Cut>, used_by: u64) {
        if span.is_empty() {
            return;
        }
        if self.gaps.len() >= GAPS_MAX {
            let mut uses: Vec<u64> = self.gaps.values().map(|gap| gap.used_by).collect();
            let (_, median, _) = uses.select_nth_unstable(GAPS_MAX / 2);
            self.gaps.retain(|_, gap| gap.used_by > *median);
        }
        self.gaps.insert(span.start, Gap { end: span.end, used_by });
    }
}

#[cfg(test)]
mod tests {
    use polyarch_model::model::keyspace::KeyspaceId;

    use super::*;

    fn key(number: usize) -> RecordKey {
        RecordKey::new(KeyspaceId::SYSTEM, &number.to_be_bytes())
    }

    fn probe(gaps: &Gaps) -> Probe<'_> {
        gaps.probe(&ScanRange::prefix(KeyspaceId::SYSTEM, b""), || 0)
    }

    fn span(first: usize, last: usize) -> Range<Cut> {
        Cut::before(&key(first))..Cut::after(&key(last))
    }

    #[test]
    fn the_number_of_gaps_is_bounded_and_one_in_use_stays() {
        let gaps = Gaps::default();
        probe(&gaps).record(&span(0, 9));
        for number in 1..3 * GAPS_MAX {
            probe(&gaps).record(&span(20 * number, 20 * number + 9));
            assert_eq!(probe(&gaps).end_of_gap(&Cut::after(&key(0))), Some(Cut::after(&key(9))));
            assert!(gaps.0.lock().gaps.len() <= GAPS_MAX);
        }
    }

    #[test]
    fn a_probe_that_has_lost_count_of_the_writes_records_nothing() {
        let gaps = Gaps::default();
        let overtaken = probe(&gaps);
        let keys: Vec<RecordKey> = (0..=PROBE_KEYS_MAX).map(key).collect();
        gaps.publication().change(keys.iter(), |_| None);
        overtaken.record(&span(0, 2 * PROBE_KEYS_MAX));
        assert!(overtaken.may_have_missed(|_| false));
        assert!(gaps.0.lock().gaps.is_empty());
    }
}
