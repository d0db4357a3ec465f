//! Conversion of a journal into runs, sorted in the key order of the state store.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::journal::{Journal, PartIndex};
use super::run::{RunWriter, as_record, window_of};
use super::sstable::{self, BLOCK_BYTES, Framed, SSTABLE_BYTES_MIN, hour_of};
use crate::state::BatchEntry;

/// The approximate overhead of a run that is stored outside a block: a longer key, in which the zeros of the keyspace
/// id are doubled, and an enclosing record.
const LOOSE_BYTES: usize = 52;
/// The minimum number of parts that are fetched from a journal together.
const FETCHED_PARTS: usize = 64;

/// Runs sorted by record, and then newest first.
pub(crate) struct SortedRuns {
    /// All runs, encoded as one long block.
    frames: Bytes,
    runs: Vec<Framed>,
}

impl SortedRuns {
    /// `memory` is an empty buffer for the runs. Reusing a buffer saves the system from zeroing new pages.
    pub(crate) fn of(journal: &Journal, memory: Vec<u8>) -> Self {
        let (indexes, mut frames, mut runs) = (journal.sorted(), memory, Vec::new());
        frames.reserve(journal.bytes() / 2);
        let is_of_one_window =
            |one: &PartIndex, next: &PartIndex| one.rank == next.rank && window_of(one.hlc) == window_of(next.hlc);
        let (mut writer, mut parts, mut left) = (RunWriter::default(), Vec::new(), &indexes[..]);
        while !left.is_empty() {
            // The parts are scattered over the journal, so those of several windows are fetched together.
            let cut = left.len().min(FETCHED_PARTS) - 1;
            let (fetched, rest) =
                left.split_at(cut + left[cut..].chunk_by(is_of_one_window).next().map_or(0, <[_]>::len));
            parts.clear();
            parts.extend(fetched.iter().map(|index| journal.part(*index)));
            parts.iter().for_each(|part| part.prefetch());
            let mut start = 0;
            for window in fetched.chunk_by(is_of_one_window) {
                let mut unwritten = &parts[start..][..window.len()];
                while let Some(run) = writer.write(&mut unwritten) {
                    runs.push(Framed::append(run, &mut frames));
                }
                start += window.len();
            }
            left = rest;
        }
        Self { frames: frames.into(), runs }
    }

    /// The emptied buffer, unless a part of it is still shared.
    pub(crate) fn into_memory(self) -> Vec<u8> {
        let mut memory = self.frames.try_into_mut().map(Vec::from).unwrap_or_default();
        memory.clear();
        memory
    }

    /// Each run's time of resolution and approximate size in the state store.
    pub(crate) fn weights(&self) -> impl Iterator<Item = (u64, usize)> {
        let beside_bytes = if self.frames.len() < SSTABLE_BYTES_MIN { LOOSE_BYTES } else { 0 };
        self.runs.iter().map(move |run| (run.newest.millis(), beside_bytes + run.range.len()))
    }

    /// Drops the runs that were resolved before a cutoff time.
    pub(crate) fn keep_since(&mut self, since_ms: u64) {
        self.runs.retain(|run| run.newest.millis() >= since_ms);
    }

    /// Batch entries for a state store that has other runs between these: SSTables, if there are enough runs for one.
    pub(crate) fn packed(&self) -> Vec<BatchEntry<'static>> {
        self.packed_from(SSTABLE_BYTES_MIN)
    }

    /// Batch entries with one record per run.
    pub(crate) fn loose(&self) -> Vec<BatchEntry<'static>> {
        self.packed_from(usize::MAX)
    }

    pub(super) fn packed_from(&self, sstable_bytes_min: usize) -> Vec<BatchEntry<'static>> {
        // A reader reads a block of each SSTable whichever record it wants, so blocks contain no long runs.
        let (mut hours, mut loose) = (BTreeMap::<u64, Vec<&Framed>>::new(), Vec::new());
        for run in &self.runs {
            match run.range.len() < BLOCK_BYTES {
                true => hours.entry(hour_of(run.newest)).or_default().push(run),
                false => loose.push(run),
            }
        }
        let mut entries = Vec::new();
        for runs in hours.into_values() {
            match runs.iter().map(|run| run.range.len()).sum::<usize>() >= sstable_bytes_min {
                true => entries.extend(sstable::blocks(&runs, &self.frames)),
                false => loose.extend(runs),
            }
        }
        let loose = loose.into_iter().map(|run| run.run(&self.frames));
        entries.extend(loose.map(|run| (run.key(), self.frames.slice_ref(run.bytes))));
        entries.sort_unstable_by(|one, other| one.0.cmp(&other.0));
        entries.dedup_by(|one, other| one.0 == other.0);
        entries.into_iter().map(|(key, bytes)| (key, Some(as_record(bytes)))).collect()
    }
}
