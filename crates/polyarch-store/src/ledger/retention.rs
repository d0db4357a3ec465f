//! Retention of the conflict ledger: pruning of the oldest entries by size and by age.
//!
//! Checkpoints do it. One *weighs* what is settled, by runs and blocks, without reading their entries, and so finds the
//! time before which all is to go. Then it *sweeps*: it removes those with its batch, as far as memory and disk have
//! room for that, and the next goes on from there. What is open is in the records, and stays. (Rejected: a task that reads
//! all entries and has the writing thread remove each. That decodes each twice, and holds writes up.)

use std::collections::BTreeMap;
use std::mem;
use std::ops::ControlFlow;
use std::time::Duration;

use polyarch_protocol::RecordKey;
use tracing::{info, warn};

use crate::ledger::{SortedRuns, newest_under};
use crate::state::{ScanRange, StateError, StateStore};

/// Bytes of keys that one checkpoint removes at most, for they are in its memory.
const REMOVED_BYTES_MAX: usize = 16 << 20;
/// How often a checkpoint is due for the ledger's sake alone at most, unless it goes on with the work of the last.
const DUE_EVERY_MS: u64 = 600_000;
/// By which part a bound is exceeded before anything goes: else each new entry would have the whole ledger weighed.
const SLACK_PARTS: u64 = 16;
/// Times that are told apart when the ledger is weighed.
const TIMES_MAX: usize = 1 << 16;

/// How much of the ledger is kept. What lies together in a run or a block goes when the newest of it does.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LedgerBounds {
    /// An entry goes once so many bytes of others were settled after it.
    pub bytes_max: u64,
    /// Or so long after it was settled, if another was settled that much later.
    pub age_max: Duration,
}

impl LedgerBounds {
    /// Since when entries are kept, of so many bytes at each time.
    fn kept_since_ms(&self, bytes_at_ms: &BTreeMap<u64, u64>, now_ms: u64) -> Option<u64> {
        let (newest_ms, _) = bytes_at_ms.last_key_value()?;
        let mut bytes = 0;
        let filling = bytes_at_ms.iter().rev().find(|(_, then)| {
            bytes += **then;
            bytes >= self.bytes_max
        });
        filling.map(|(at_ms, _)| *at_ms).max(self.young_since_ms(*newest_ms, now_ms))
    }

    fn with_slack(self) -> Self {
        let bytes_max = self.bytes_max.saturating_add(self.bytes_max / SLACK_PARTS);
        Self { bytes_max, age_max: self.age_max.saturating_add(self.age_max / SLACK_PARTS as u32) }
    }

    /// A clock that jumps ahead makes nothing old: the newest entry says what time it is, at most.
    fn young_since_ms(&self, newest_ms: u64, now_ms: u64) -> Option<u64> {
        now_ms.min(newest_ms).checked_sub(self.age_max.as_millis().try_into().ok()?)
    }
}

/// How much is settled, and between which times.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Extent {
    bytes: u64,
    oldest_ms: u64,
    newest_ms: u64,
}

impl Default for Extent {
    fn default() -> Self {
        Self { bytes: 0, oldest_ms: u64::MAX, newest_ms: 0 }
    }
}

impl Extent {
    /// One time, without any bytes.
    pub(crate) fn at(at_ms: u64) -> Self {
        Self { bytes: 0, oldest_ms: at_ms, newest_ms: at_ms }
    }

    pub(crate) fn with_bytes(self, bytes: usize) -> Self {
        Self { bytes: bytes as u64, ..self }
    }

    pub(crate) fn united(self, other: Self) -> Self {
        let (oldest_ms, newest_ms) = (self.oldest_ms.min(other.oldest_ms), self.newest_ms.max(other.newest_ms));
        Self { bytes: self.bytes + other.bytes, oldest_ms, newest_ms }
    }
}

/// Says which checkpoints forget.
#[derive(Debug)]
pub(crate) struct LedgerWatch {
    bounds: LedgerBounds,
    /// The time of the last review: a store has no clock.
    now_ms: u64,
    /// When it asked for a checkpoint last, or else of the first review.
    asked_ms: u64,
    /// What was kept when it was weighed last; unknown after a start.
    kept: Option<Extent>,
    /// What checkpoints have added since.
    added: Extent,
    unfinished: Option<Sweep>,
    /// Whether the last sweep was given up.
    lacked_room: bool,
    /// Whether a checkpoint is due for the ledger's sake.
    is_due: bool,
}

impl LedgerWatch {
    pub(crate) fn new(bounds: LedgerBounds, now_ms: u64) -> Self {
        Self {
            bounds,
            now_ms,
            asked_ms: now_ms,
            kept: None,
            added: Extent::default(),
            unfinished: None,
            lacked_room: false,
            is_due: false,
        }
    }

    /// Now and then asks for a checkpoint, unless it is known that nothing is to go; says whether it did.
    pub(crate) fn review(&mut self, in_memory: Extent, now_ms: u64) -> bool {
        self.now_ms = now_ms;
        let has_work = self.is_due || self.lacked_room || self.may_exceed(in_memory);
        let asks = has_work && now_ms.abs_diff(self.asked_ms) >= DUE_EVERY_MS;
        if asks {
            (self.is_due, self.asked_ms) = (true, now_ms);
        }
        asks
    }

    pub(crate) fn is_due(&self) -> bool {
        self.is_due
    }

    /// What the checkpoint of `frozen` is to do. One that nobody asked for weighs once half of the bound was added, so that
    /// this costs a write the same whatever the bound is.
    pub(crate) fn pruning(&self, frozen: Extent) -> Option<Pruning> {
        let has_grown = self.added.united(frozen).bytes > self.bounds.bytes_max / 2 && self.may_exceed(frozen);
        let weighs = self.is_due || self.kept.is_none() || has_grown;
        let weigh = weighs.then_some(Pruning::Weigh { bounds: self.bounds, now_ms: self.now_ms });
        self.unfinished.clone().map(Pruning::GoOn).or(weigh)
    }

    /// Takes note of a checkpoint, and of what it has written.
    pub(crate) fn finish(&mut self, written: Extent, pruned: Option<Pruned>) {
        self.added = self.added.united(written);
        let Some(pruned) = pruned else { return };
        pruned.tell();
        if pruned.kept.is_some() {
            (self.kept, self.added) = (pruned.kept, Extent::default());
        }
        self.is_due = pruned.unfinished.is_some() && !pruned.lacks_room();
        // The next one that is asked for weighs anew: the ledger grows meanwhile.
        self.lacked_room = pruned.lacks_room();
        self.unfinished = pruned.unfinished.filter(|_| self.is_due);
    }

    fn may_exceed(&self, in_memory: Extent) -> bool {
        self.kept.is_none_or(|kept| {
            let all = kept.united(self.added).united(in_memory);
            let bounds = self.bounds.with_slack();
            let young_since_ms = bounds.young_since_ms(all.newest_ms, self.now_ms);
            all.bytes > bounds.bytes_max.max(kept.bytes) || young_since_ms.is_some_and(|ms| all.oldest_ms < ms)
        })
    }
}

/// What a checkpoint is to do to the ledger.
#[derive(Debug)]
pub(crate) enum Pruning {
    /// Find out what is to go, and begin to remove it.
    Weigh { bounds: LedgerBounds, now_ms: u64 },
    /// Go on where the last one ended.
    GoOn(Sweep),
}

impl Pruning {
    /// Finds what goes, of a state and of the runs that are written to it. `spare_bytes`: what the disk has for it.
    pub(crate) fn run(
        &self,
        state: &impl StateStore,
        runs: &SortedRuns,
        spare_bytes: u64,
    ) -> Result<Pruned, StateError> {
        let (bounds, now_ms) = match self {
            Self::Weigh { bounds, now_ms } => (bounds, *now_ms),
            Self::GoOn(sweep) => return sweep.run(state, spare_bytes),
        };
        let Weights { mut bytes_at_ms, heaviest_bytes, .. } = Weights::of(state, runs)?;
        let ledger_bytes = bytes_at_ms.values().sum();
        let before_ms = bounds.kept_since_ms(&bytes_at_ms, now_ms).unwrap_or_default();
        let kept = bytes_at_ms.split_off(&before_ms).into_iter();
        let kept = kept.map(|(at_ms, bytes)| Extent { bytes, oldest_ms: at_ms, newest_ms: at_ms });
        let mut pruned = match bytes_at_ms.is_empty() {
            true => Pruned::default(),
            false => Sweep { before_ms, range: ScanRange::settled(), ledger_bytes, heaviest_bytes }
                .run(state, spare_bytes)?,
        };
        pruned.kept = Some(kept.fold(Extent::default(), Extent::united));
        Ok(pruned)
    }
}

/// What the ledger weighs.
struct Weights {
    /// Bytes by the time at which they were settled, rounded down to a step that grows while there are too many.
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

/// The removal of all in a part of the state that was settled before some time.
#[derive(Debug, Clone)]
pub(crate) struct Sweep {
    before_ms: u64,
    range: ScanRange,
    /// What the ledger weighed, and the heaviest of its runs and blocks.
    ledger_bytes: u64,
    heaviest_bytes: u64,
}

impl Sweep {
    /// To remove something a state may write anew what lies before and behind it in its leaf. The disk must have room for that.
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

/// What goes with one checkpoint.
#[derive(Debug, Default)]
pub(crate) struct Pruned {
    /// Of its generation, all that was settled before this time.
    before_ms: Option<u64>,
    /// Of the state, what lies under these keys, which are in order.
    pub(crate) removed: Vec<RecordKey>,
    /// What is to stay, if it was weighed.
    kept: Option<Extent>,
    unfinished: Option<Sweep>,
}

impl Pruned {
    /// Tells the operator, once the checkpoint is written.
    fn tell(&self) {
        let Some(before_unix_ms) = self.before_ms else { return };
        match self.lacks_room() {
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

    fn lacks_room(&self) -> bool {
        self.unfinished.is_some() && self.removed.is_empty()
    }

    /// What was settled since then stays, in milliseconds since 1970.
    pub(crate) fn kept_since_ms(&self) -> u64 {
        self.before_ms.unwrap_or_default()
    }
}

/// When the newest entry of a run or a block was settled, in milliseconds since 1970. What is neither is the oldest.
fn settled_at_ms(key: &RecordKey) -> u64 {
    newest_under(key).map_or(0, |newest| newest.millis())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sweep_that_found_no_room_is_tried_again_but_not_at_once() {
        let mut watch = LedgerWatch::new(LedgerBounds { bytes_max: 1, age_max: Duration::MAX }, 0);
        let sweep = Sweep { before_ms: 1, range: ScanRange::settled(), ledger_bytes: 9, heaviest_bytes: 9 };
        let nothing = Extent::default();
        watch.finish(nothing, Some(Pruned { kept: Some(nothing), unfinished: Some(sweep), ..Pruned::default() }));
        assert!(!watch.review(nothing, DUE_EVERY_MS - 1) && watch.pruning(nothing).is_none());
        assert!(watch.review(nothing, DUE_EVERY_MS));
        assert!(matches!(watch.pruning(nothing), Some(Pruning::Weigh { .. })));
    }

    #[test]
    fn many_times_are_weighed_in_bounded_memory() {
        let (mut weights, times) = (Weights::new(), 3 * TIMES_MAX as u64);
        (0..times).for_each(|at_ms| weights.add(at_ms, 1));
        assert_eq!((weights.step_ms, weights.bytes_at_ms.values().sum()), (4, times));
        assert!(weights.bytes_at_ms.len() <= TIMES_MAX);
    }

    #[test]
    fn the_oldest_go_first_and_no_more_than_the_bound_asks() {
        let bytes_at_ms = BTreeMap::from([(10, 100), (20, 100), (30, 100)]);
        let kept_since = |bytes_max: u64, age_max: u64, now_ms: u64| {
            LedgerBounds { bytes_max, age_max: Duration::from_millis(age_max) }.kept_since_ms(&bytes_at_ms, now_ms)
        };
        assert_eq!(kept_since(301, 100, 31), None);
        assert_eq!(kept_since(201, 100, 31), Some(10));
        assert_eq!(kept_since(200, 100, 31), Some(20));
        assert_eq!(kept_since(1, 100, 31), Some(30), "one that is too large alone stays");
        assert_eq!(kept_since(301, 5, 31), Some(25), "and age counts, too");
        assert_eq!(kept_since(301, 100, 1_000_000), None, "but not that of a clock alone");
    }
}
