//! Retention of the conflict ledger: pruning of the oldest entries by size and by age.
//!
//! Checkpoints do the pruning. A checkpoint first measures (*weighs*) the resolved entries by runs and blocks, without
//! decoding them, to find the cutoff time. It then *sweeps*: its batch removes the older entries, as far as memory and
//! disk space allow, and the next checkpoint continues from there. Open conflicts are part of the records, and stay.
//! (Rejected: a task that reads all entries and has the writing thread remove each. That decodes each entry twice and
//! delays writes.)
//!
//! Checkpoints prune on a schedule, and whenever half of `ledger_mib_max` has been added. Pruning begins within ten
//! minutes after a limit is exceeded by a sixteenth. With large values, it waits for free disk space of up to twice the
//! ledger's size. Entries in SSTables are pruned several MiB at a time, when the newest of them expires.
//!
//! A run file is deleted when all of its entries are pruned. It is rewritten when more than half of the bytes in all
//! run files are pruned, and until then pruned values stay on disk. sled also keeps emptied leaves: one for 250 KiB of
//! pruned entries, or for a hundred individually stored conflicts.
//!
//! A ledger far above the default size is slow to read. With sled, it can take twice its limit on disk, and its emptied
//! leaves use memory.

use std::collections::BTreeMap;
use std::mem;
use std::ops::ControlFlow;
use std::time::Duration;

use polyarch_model::model::keyspace::RecordKey;
use tracing::{info, warn};

use crate::ledger::{SortedRuns, newest_under};
use crate::state::{ScanRange, StateError, StateStore};

/// The most bytes of keys that one checkpoint removes, because it holds them in memory.
const REMOVED_BYTES_MAX: usize = 16 << 20;
/// The minimum interval between checkpoints that are due only for the ledger, unless one continues a sweep.
const DUE_EVERY_MS: u64 = 600_000;
/// A limit can be exceeded by one part in this many before pruning starts. Otherwise each new entry would cause the
/// entire ledger to be measured.
const SLACK_PARTS: u64 = 16;
/// The number of distinct times that a measurement of the ledger keeps.
const TIMES_MAX: usize = 1 << 16;

/// The retention limits of the ledger. A run or a block is pruned when its newest entry is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LedgerBounds {
    /// An entry is pruned once this many bytes of entries were resolved after it.
    pub bytes_max: u64,
    /// An entry is also pruned this long after it was resolved.
    pub age_max: Duration,
}

impl LedgerBounds {
    /// The cutoff time, given the bytes that were resolved at each time.
    fn kept_since_ms(&self, bytes_at_ms: &BTreeMap<u64, u64>, now_ms: u64) -> Option<u64> {
        let mut bytes = 0;
        let filling = bytes_at_ms.iter().rev().find(|(_, then)| {
            bytes += **then;
            bytes >= self.bytes_max
        });
        filling.map(|(at_ms, _)| *at_ms).max(self.young_since_ms(now_ms))
    }

    fn with_slack(self) -> Self {
        let bytes_max = self.bytes_max.saturating_add(self.bytes_max / SLACK_PARTS);
        Self { bytes_max, age_max: self.age_max.saturating_add(self.age_max / SLACK_PARTS as u32) }
    }

    fn young_since_ms(&self, now_ms: u64) -> Option<u64> {
        now_ms.checked_sub(self.age_max.as_millis().try_into().ok()?)
    }
}

/// The size of resolved entries, and the time of the oldest.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Extent {
    bytes: u64,
    oldest_ms: u64,
}

impl Default for Extent {
    fn default() -> Self {
        Self { bytes: 0, oldest_ms: u64::MAX }
    }
}

impl Extent {
    /// A single time, with size zero.
    pub(crate) fn at(at_ms: u64) -> Self {
        Self { bytes: 0, oldest_ms: at_ms }
    }

    pub(crate) fn with_bytes(self, bytes: usize) -> Self {
        Self { bytes: bytes as u64, ..self }
    }

    pub(crate) fn united(self, other: Self) -> Self {
        Self { bytes: self.bytes + other.bytes, oldest_ms: self.oldest_ms.min(other.oldest_ms) }
    }
}

/// Decides which checkpoints prune the ledger.
#[derive(Debug)]
pub(crate) struct PruneSchedule {
    bounds: LedgerBounds,
    /// The time of the last review, because a store has no clock.
    now_ms: u64,
    /// The time of the last checkpoint request, or of the first review if there was none.
    asked_ms: u64,
    /// The entries that remained after the last measurement; unknown after a start.
    kept: Option<Extent>,
    /// The entries that checkpoints have added since.
    added: Extent,
    unfinished: Option<Sweep>,
    /// Whether the last sweep was abandoned.
    was_out_of_space: bool,
    /// Whether a checkpoint is due because of the ledger.
    is_due: bool,
}

impl PruneSchedule {
    pub(crate) fn new(bounds: LedgerBounds, now_ms: u64) -> Self {
        Self {
            bounds,
            now_ms,
            asked_ms: now_ms,
            kept: None,
            added: Extent::default(),
            unfinished: None,
            was_out_of_space: false,
            is_due: false,
        }
    }

    /// Periodically requests a checkpoint, unless there is known to be nothing to prune. Returns whether it did.
    pub(crate) fn review(&mut self, in_memory: Extent, now_ms: u64) -> bool {
        self.now_ms = now_ms;
        let has_work = self.is_due || self.was_out_of_space || self.may_exceed(in_memory);
        let asks = has_work && now_ms.abs_diff(self.asked_ms) >= DUE_EVERY_MS;
        if asks {
            (self.is_due, self.asked_ms) = (true, now_ms);
        }
        asks
    }

    pub(crate) fn is_due(&self) -> bool {
        self.is_due
    }

    /// The pruning that the checkpoint of `frozen` performs. An unrequested checkpoint measures the ledger once half of
    /// the limit was added, so the cost per write does not depend on the limit.
    pub(crate) fn pruning(&self, frozen: Extent) -> Option<Pruning> {
        let has_grown = self.added.united(frozen).bytes > self.bounds.bytes_max / 2 && self.may_exceed(frozen);
        let weighs = self.is_due || self.kept.is_none() || has_grown;
        let weigh = weighs.then_some(Pruning::Weigh { bounds: self.bounds, now_ms: self.now_ms });
        self.unfinished.clone().map(Pruning::Continue).or(weigh)
    }

    /// Records a finished checkpoint and the entries that it wrote.
    pub(crate) fn finish(&mut self, written: Extent, pruned: Option<Pruned>) {
        self.added = self.added.united(written);
        let Some(pruned) = pruned else { return };
        pruned.log();
        if pruned.kept.is_some() {
            (self.kept, self.added) = (pruned.kept, Extent::default());
        }
        self.is_due = pruned.unfinished.is_some() && !pruned.is_out_of_space();
        // The next requested checkpoint measures again, because the ledger grows meanwhile.
        self.was_out_of_space = pruned.is_out_of_space();
        self.unfinished = pruned.unfinished.filter(|_| self.is_due);
    }

    fn may_exceed(&self, in_memory: Extent) -> bool {
        self.kept.is_none_or(|kept| {
            let all = kept.united(self.added).united(in_memory);
            let bounds = self.bounds.with_slack();
            let young_since_ms = bounds.young_since_ms(self.now_ms);
            all.bytes > bounds.bytes_max.max(kept.bytes) || young_since_ms.is_some_and(|ms| all.oldest_ms < ms)
        })
    }
}

/// The pruning work of one checkpoint.
#[derive(Debug)]
pub(crate) enum Pruning {
    /// Find the cutoff time, and begin to remove older entries.
    Weigh { bounds: LedgerBounds, now_ms: u64 },
    /// Continue the previous sweep.
    Continue(Sweep),
}

impl Pruning {
    /// Finds the entries to prune in a state store and in the runs that are being written to it. `spare_bytes` is the
    /// disk space that pruning may use.
    pub(crate) fn run(
        &self,
        state: &impl StateStore,
        runs: &SortedRuns,
        spare_bytes: u64,
    ) -> Result<Pruned, StateError> {
        let (bounds, now_ms) = match self {
            Self::Weigh { bounds, now_ms } => (bounds, *now_ms),
            Self::Continue(sweep) => return sweep.run(state, spare_bytes),
        };
        let Weights { mut bytes_at_ms, heaviest_bytes, .. } = Weights::of(state, runs)?;
        let ledger_bytes = bytes_at_ms.values().sum();
        let before_ms = bounds.kept_since_ms(&bytes_at_ms, now_ms).unwrap_or_default();
        let kept = bytes_at_ms.split_off(&before_ms).into_iter();
        let kept = kept.map(|(at_ms, bytes)| Extent { bytes, oldest_ms: at_ms });
        let mut pruned = match bytes_at_ms.is_empty() {
            true => Pruned::default(),
            false => Sweep { before_ms, range: ScanRange::settled(), ledger_bytes, heaviest_bytes }
                .run(state, spare_bytes)?,
        };
        pruned.kept = Some(kept.fold(Extent::default(), Extent::united));
        Ok(pruned)
    }
}

/// The measured size of the ledger.
struct Weights {
    /// Bytes by time of resolution. Times are rounded down to a step that grows while there are too many.
    bytes_at_ms: BTreeMap<u64, u64>,
    step_ms: u64,
    heaviest_bytes: u64,
}

impl Weights {
    fn new() -> Self {
        Self { bytes_at_ms: BTreeMap::new(), step_ms: 1, heaviest_bytes: 0 }
    }

    fn of(state: &impl StateStore, runs: &SortedRuns) -> Result<Self, StateError> {
        let mut weights = Self::new();
        runs.weights().for_each(|(at_ms, bytes)| weights.add(at_ms, bytes as u64));
        state.weigh(&ScanRange::settled(), &mut |key, bytes| {
            weights.add(settled_at_ms(&key), bytes as u64);
            ControlFlow::Continue(())
        })?;
        Ok(weights)
    }

    fn add(&mut self, at_ms: u64, bytes: u64) {
        self.heaviest_bytes = self.heaviest_bytes.max(bytes);
        self.count(at_ms, bytes);
        while self.bytes_at_ms.len() > TIMES_MAX {
            self.step_ms *= 2;
            mem::take(&mut self.bytes_at_ms).into_iter().for_each(|(at_ms, bytes)| self.count(at_ms, bytes));
        }
    }

    fn count(&mut self, at_ms: u64, bytes: u64) {
        *self.bytes_at_ms.entry(at_ms - at_ms % self.step_ms).or_default() += bytes;
    }
}

/// The removal of all entries in a key range that were resolved before a cutoff time.
#[derive(Debug, Clone)]
pub(crate) struct Sweep {
    before_ms: u64,
    range: ScanRange,
    /// The size of the ledger, and of its largest run or block.
    ledger_bytes: u64,
    heaviest_bytes: u64,
}

impl Sweep {
    /// To remove a key, the state store may rewrite its neighbours in the same leaf. The disk must have space for that.
    fn run(&self, state: &impl StateStore, spare_bytes: u64) -> Result<Pruned, StateError> {
        let mut pruned = Pruned { before_ms: Some(self.before_ms), ..Pruned::default() };
        let two_leaves_bytes = 2 * state.leaf_len() as u64 * self.heaviest_bytes;
        let (mut written_bytes, mut passed_bytes, mut key_bytes) = (two_leaves_bytes, 0, 0);
        state.weigh(&self.range, &mut |key, bytes| {
            if settled_at_ms(&key) >= self.before_ms {
                passed_bytes += bytes as u64;
                return ControlFlow::Continue(());
            }
            key_bytes += key.memory_bytes();
            written_bytes += key.as_bytes().len() as u64 + mem::take(&mut passed_bytes).min(two_leaves_bytes);
            if written_bytes.min(self.ledger_bytes) > spare_bytes || key_bytes > REMOVED_BYTES_MAX {
                pruned.unfinished = Some(Self { range: ScanRange::settled().from(key), ..*self });
                return ControlFlow::Break(());
            }
            pruned.removed.push(key);
            ControlFlow::Continue(())
        })?;
        Ok(pruned)
    }
}

/// The entries that one checkpoint prunes.
#[derive(Debug, Default)]
pub(crate) struct Pruned {
    /// The cutoff time for the entries of the checkpoint's generation.
    before_ms: Option<u64>,
    /// The keys to remove from the state store, in order.
    pub(crate) removed: Vec<RecordKey>,
    /// The remaining entries, if the ledger was measured.
    kept: Option<Extent>,
    unfinished: Option<Sweep>,
}

impl Pruned {
    /// Logs the result, once the checkpoint is written.
    fn log(&self) {
        let Some(before_unix_ms) = self.before_ms else { return };
        match self.is_out_of_space() {
            true => warn!(
                "the conflict ledger exceeds a retention limit, and there is not enough disk space to prune it; \
                 free disk space"
            ),
            false => info!(
                before_unix_ms,
                "the conflict ledger reached a retention limit; pruning the oldest \
                resolved conflicts"
            ),
        }
    }

    fn is_out_of_space(&self) -> bool {
        self.unfinished.is_some() && self.removed.is_empty()
    }

    /// Entries resolved at or after this time stay. In milliseconds since 1970.
    pub(crate) fn kept_since_ms(&self) -> u64 {
        self.before_ms.unwrap_or_default()
    }
}

/// When the newest entry of a run or a block was resolved, in milliseconds since 1970. Any other key counts as the
/// oldest.
fn settled_at_ms(key: &RecordKey) -> u64 {
    newest_under(key).map_or(0, |newest| newest.millis())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sweep_without_disk_space_is_retried_after_a_delay() {
        let mut schedule = PruneSchedule::new(LedgerBounds { bytes_max: 1, age_max: Duration::MAX }, 0);
        let sweep = Sweep { before_ms: 1, range: ScanRange::settled(), ledger_bytes: 9, heaviest_bytes: 9 };
        let nothing = Extent::default();
        schedule.finish(nothing, Some(Pruned { kept: Some(nothing), unfinished: Some(sweep), ..Pruned::default() }));
        assert!(!schedule.review(nothing, DUE_EVERY_MS - 1) && schedule.pruning(nothing).is_none());
        assert!(schedule.review(nothing, DUE_EVERY_MS));
        assert!(matches!(schedule.pruning(nothing), Some(Pruning::Weigh { .. })));
    }

    #[test]
    fn measuring_many_distinct_times_uses_bounded_memory() {
        let (mut weights, times) = (Weights::new(), 3 * TIMES_MAX as u64);
        (0..times).for_each(|at_ms| weights.add(at_ms, 1));
        assert_eq!((weights.step_ms, weights.bytes_at_ms.values().sum()), (4, times));
        assert!(weights.bytes_at_ms.len() <= TIMES_MAX);
    }

    #[test]
    fn the_oldest_entries_are_pruned_first_and_only_down_to_the_limit() {
        let bytes_at_ms = BTreeMap::from([(10, 100), (20, 100), (30, 100)]);
        let kept_since = |bytes_max: u64, age_max: u64, now_ms: u64| {
            LedgerBounds { bytes_max, age_max: Duration::from_millis(age_max) }.kept_since_ms(&bytes_at_ms, now_ms)
        };
        assert_eq!(kept_since(301, 100, 31), None);
        assert_eq!(kept_since(201, 100, 31), Some(10));
        assert_eq!(kept_since(200, 100, 31), Some(20));
        assert_eq!(kept_since(1, 100, 31), Some(30), "one that is too large alone stays");
        assert_eq!(kept_since(301, 5, 31), Some(26), "and age counts, too");
        assert_eq!(kept_since(301, 100, 1_000), Some(900), "also that of the newest entry");
    }
}
