//! The recent conflicts of an `mv` keyspace that no write has resolved.
//!
//! Programs read and merge siblings there, so a conflict counts only if it is still open after [`GRACE_MINUTES`]. It is open
//! while its key has different values, even if each writer has overwritten its own value since.
//!
//! Of a minute with many conflicts, only every second, fourth or eighth is kept, and so on. Each then counts for that many.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use polyarch_model::api::conflict_rate::WriteCounts;

use super::cause::{ContextFault, Evidence};

/// The number of complete minutes that programs have to resolve a conflict.
const GRACE_MINUTES: usize = 10;
/// The most conflicts that are kept of one minute. Each can cost the read of a record.
const SAMPLES_MAX: usize = 100;

/// The conflicts of one keyspace that are too young to count.
#[derive(Debug, Default)]
pub(super) struct Unresolved {
    samples: BTreeMap<Bytes, Vec<Sample>>,
    /// The complete minutes that are not due yet, oldest first.
    waiting: VecDeque<Minute>,
    running: Minute,
}

/// A write that conflicted.
#[derive(Debug, Clone, Copy)]
struct Sample {
    minute: u64,
    /// Its position among the conflicts of its minute.
    position: u64,
    fault: Option<ContextFault>,
}

#[derive(Debug, Default)]
struct Minute {
    number: u64,
    /// `conflicts` includes those that were resolved.
    counts: WriteCounts,
    /// The number of its samples. It is maintained only while the minute runs.
    sampled: usize,
    /// How often the samples were halved.
    halvings: u32,
}

impl Minute {
    /// The number of conflicts that one sample counts for.
    fn weight(&self) -> u64 {
        1 << self.halvings
    }
}

impl Unresolved {
    pub(super) fn is_empty(&self) -> bool {
        self.samples.is_empty()
    }

    pub(super) fn contains(&self, key: &[u8]) -> bool {
        self.samples.contains_key(key)
    }

    pub(super) fn note(&mut self, key: &[u8], fault: Option<ContextFault>) {
        let position = self.running.counts.conflicts;
        self.running.counts.conflicts += 1;
        if !position.is_multiple_of(self.running.weight()) {
            return;
        }
        let sample = Sample { minute: self.running.number, position, fault };
        self.samples.entry(Bytes::copy_from_slice(key)).or_default().push(sample);
        self.running.sampled += 1;
        while self.running.sampled > SAMPLES_MAX {
            self.halve();
        }
    }

    /// Forgets the conflicts of a key that a write has resolved.
    pub(super) fn resolve(&mut self, key: &[u8]) {
        let samples = self.samples.remove(key).unwrap_or_default();
        self.running.sampled -= samples.iter().filter(|sample| sample.minute == self.running.number).count();
    }

    /// Ends the running minute, which had `counts`. Returns the counts and the evidence of the minute whose grace ends, with
    /// only the conflicts of the keys for which `is_open` holds. A deadline or a snapshot can end a conflict without a write.
    pub(super) fn end_minute(
        &mut self,
        counts: WriteCounts,
        mut is_open: impl FnMut(&[u8]) -> bool,
    ) -> (WriteCounts, Evidence) {
        let next = Minute { number: self.running.number + 1, ..Minute::default() };
        let ended = std::mem::replace(&mut self.running, next);
        let due = if self.waiting.len() == GRACE_MINUTES { self.waiting.pop_front() } else { None };
        self.waiting.push_back(Minute { counts, ..ended });
        let mut evidence = Evidence::default();
        let Some(due) = due else { return (WriteCounts::default(), evidence) };
        self.samples.retain(|key, samples| {
            let len = samples.partition_point(|sample| sample.minute <= due.number);
            if len > 0 && !is_open(key) {
                return false;
            }
            samples.drain(..len).for_each(|sample| evidence.note_open(key.clone(), sample.fault, due.weight()));
            !samples.is_empty()
        });
        // The last sample can count for more conflicts than followed it.
        let conflicts = evidence.conflicts.min(due.counts.conflicts);
        (WriteCounts { conflicts, ..due.counts }, evidence)
    }

    fn halve(&mut self) {
        self.running.halvings += 1;
        let number = self.running.number;
        let weight = self.running.weight();
        self.samples.retain(|_, samples| {
            let before = samples.len();
            samples.retain(|sample| sample.minute != number || sample.position.is_multiple_of(weight));
            self.running.sampled -= before - samples.len();
            !samples.is_empty()
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The counts of a minute with a conflict on each of `len` keys, of which those from `open` on are resolved.
    fn counted(len: u64, open: u64) -> WriteCounts {
        let mut unresolved = Unresolved::default();
        for key in 0..len {
            unresolved.note(&key.to_be_bytes(), None);
            assert!(unresolved.samples.len() <= SAMPLES_MAX);
        }
        (open..len).for_each(|key| unresolved.resolve(&key.to_be_bytes()));
        let mut counts = WriteCounts { writes: 2 * len, conflicts: len, benign: 0 };
        for _ in 0..GRACE_MINUTES {
            let (due, _) = unresolved.end_minute(std::mem::take(&mut counts), |_| true);
            assert_eq!(due, WriteCounts::default());
        }
        let (due, _) = unresolved.end_minute(counts, |_| true);
        assert!(unresolved.is_empty());
        due
    }

    #[test]
    fn a_few_conflicts_are_counted_exactly_against_the_writes_of_their_minute() {
        assert_eq!(counted(90, 17), WriteCounts { writes: 180, conflicts: 17, benign: 0 });
    }

    #[test]
    fn many_conflicts_are_estimated_in_bounded_memory() {
        assert_eq!(counted(100_000, 100_000).conflicts, 100_000);
        assert_eq!(counted(100_000, 0).conflicts, 0);
        assert!(counted(100_000, 30_000).conflicts.abs_diff(30_000) <= 2_000);
    }
}
