//! What of the conflict ledger may go: the oldest of what is too much, and what is too old.
//!
//! Checkpoints do it. One *weighs* what is settled, bundle by bundle and without reading their entries, and so finds the
//! time before which all is to go. Then it *sweeps*: it removes those bundles with its batch, as far as memory and disk have
//! room for that, and the next goes on from there. What is open is in the records, and stays. (Rejected: a task that reads
//! all entries and has the writing thread remove each. That decodes each twice, and holds writes up.)

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::time::Duration;

use polyarch_protocol::{RecordKey, Settled};

use crate::memtable::Generation;
use crate::state::{ScanRange, StateError, StateStore};

/// Bytes of keys that one checkpoint removes at most, for they are in its memory.
const REMOVED_BYTES_MAX: usize = 16 << 20;

/// How much of the ledger is kept.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LedgerBounds {
    /// An entry goes once so many bytes of others, before compression, were settled after it.
    pub bytes_max: u64,
    /// Or so long after it was settled, if another was settled that much later.
    pub age_max: Duration,
}

impl LedgerBounds {
    /// Since when entries are kept, of so many bytes at each time.
    fn kept_since_ms(&self, bytes_at_ms: &BTreeMap<u64, u64>, now_ms: Option<u64>) -> Option<u64> {
        let (newest_ms, _) = bytes_at_ms.last_key_value()?;
        let mut bytes = 0;
        let filling = bytes_at_ms.iter().rev().find(|(_, then)| {
            bytes += **then;
            bytes >= self.bytes_max
        });
        filling.map(|(at_ms, _)| *at_ms).max(self.young_since_ms(*newest_ms, now_ms))
    }

    /// A clock that jumps ahead makes nothing old: the newest entry says what time it is, at most.
    fn young_since_ms(&self, newest_ms: u64, now_ms: Option<u64>) -> Option<u64> {
        now_ms?.min(newest_ms).checked_sub(self.age_max.as_millis().try_into().ok()?)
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
    /// When an entry was settled, without its bytes.
    pub(crate) fn of(key: &RecordKey) -> Self {
        let at_ms = settled_at_ms(key);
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
    now_ms: Option<u64>,
    /// What was kept when it was weighed last; unknown after a start.
    kept: Option<Extent>,
    /// What checkpoints have added since.
    added: Extent,
    unfinished: Option<Sweep>,
    /// Whether a checkpoint is due for the ledger's sake.
    is_due: bool,
}

impl LedgerWatch {
    pub(crate) fn new(bounds: LedgerBounds) -> Self {
        Self { bounds, now_ms: None, kept: None, added: Extent::default(), unfinished: None, is_due: false }
    }

    /// Asks for a checkpoint unless it is known that nothing is to go.
    pub(crate) fn review(&mut self, in_memory: Extent, now_ms: u64) {
        self.now_ms = Some(now_ms);
        self.is_due = self.unfinished.is_some() || self.may_exceed(in_memory);
    }

    pub(crate) fn is_due(&self) -> bool {
        self.is_due
    }

    /// What the checkpoint of `frozen` is to do. One that nobody asked for weighs once half of the bound was added, so that
    /// this costs a write the same whatever the bound is.
    pub(crate) fn forgetting(&self, frozen: Extent) -> Option<Forgetting> {
        let has_grown = self.added.united(frozen).bytes > self.bounds.bytes_max / 2 && self.may_exceed(frozen);
        let weighs = self.is_due || self.kept.is_none() || has_grown;
        let weigh = weighs.then_some(Forgetting::Weigh { bounds: self.bounds, now_ms: self.now_ms });
        self.unfinished.clone().map(Forgetting::GoOn).or(weigh)
    }

    /// Takes note of a checkpoint of `frozen` that was written.
    pub(crate) fn finish(&mut self, frozen: Extent, forgotten: Option<Forgotten>) {
        self.added = self.added.united(frozen);
        let Some(Forgotten { kept, unfinished, removed, .. }) = forgotten else { return };
        if kept.is_some() {
            (self.kept, self.added) = (kept, Extent::default());
        }
        // One that had no room to remove anything is not followed at once by another.
        self.is_due = unfinished.is_some() && !removed.is_empty();
        self.unfinished = unfinished;
    }

    fn may_exceed(&self, in_memory: Extent) -> bool {
        self.kept.is_none_or(|kept| {
            let all = kept.united(self.added).united(in_memory);
            let young_since_ms = self.bounds.young_since_ms(all.newest_ms, self.now_ms);
            all.bytes > self.bounds.bytes_max.max(kept.bytes) || young_since_ms.is_some_and(|ms| all.oldest_ms < ms)
        })
    }
}

/// What a checkpoint is to do to the ledger.
#[derive(Debug)]
pub(crate) enum Forgetting {
    /// Find out what is to go, and begin to remove it.
    Weigh { bounds: LedgerBounds, now_ms: Option<u64> },
    /// Go on where the last one ended.
    GoOn(Sweep),
}

impl Forgetting {
    /// Finds what goes, of a state and of the generation that is written to it. `spare_bytes`: what the disk has for it.
    pub(crate) fn run(
        &self,
        state: &impl StateStore,
        generation: &Generation,
        spare_bytes: u64,
    ) -> Result<Forgotten, StateError> {
        let (bounds, now_ms) = match self {
            Self::Weigh { bounds, now_ms } => (bounds, *now_ms),
            Self::GoOn(sweep) => return sweep.run(state, spare_bytes),
        };
        let mut bytes_at_ms = weigh(state, generation)?;
        let before_ms = bounds.kept_since_ms(&bytes_at_ms, now_ms).unwrap_or_default();
        let kept = bytes_at_ms.split_off(&before_ms).into_iter();
        let kept = kept.map(|(at_ms, bytes)| Extent { bytes, oldest_ms: at_ms, newest_ms: at_ms });
        let mut forgotten = match bytes_at_ms.is_empty() {
            true => Forgotten::default(),
            false => Sweep { before_ms, range: ScanRange::settled() }.run(state, spare_bytes)?,
        };
        forgotten.kept = Some(kept.fold(Extent::default(), Extent::united));
        Ok(forgotten)
    }
}

/// Bytes by the time at which they were settled.
fn weigh(state: &impl StateStore, generation: &Generation) -> Result<BTreeMap<u64, u64>, StateError> {
    let mut bytes_at_ms = BTreeMap::new();
    let mut add = |key: RecordKey, bytes: usize| *bytes_at_ms.entry(settled_at_ms(&key)).or_default() += bytes as u64;
    generation.weigh_settled(&mut add);
    state.weigh_settled(&ScanRange::settled(), &mut |key, bytes| {
        add(key, bytes);
        ControlFlow::Continue(())
    })?;
    Ok(bytes_at_ms)
}

/// The removal of all in a part of the state that was settled before some time.
#[derive(Debug, Clone)]
pub(crate) struct Sweep {
    before_ms: u64,
    range: ScanRange,
}

impl Sweep {
    /// To remove something a state may write anew what lies beside it, so the disk must have room for all that is passed.
    fn run(&self, state: &impl StateStore, spare_bytes: u64) -> Result<Forgotten, StateError> {
        let mut forgotten = Forgotten { before_ms: Some(self.before_ms), ..Forgotten::default() };
        let (mut written_bytes, mut key_bytes) = (0, 0);
        state.weigh_settled(&self.range, &mut |key, bytes| {
            let goes = forgotten.includes(&key);
            written_bytes += if goes { key.as_bytes().len() } else { bytes };
            if written_bytes as u64 > spare_bytes || key_bytes >= REMOVED_BYTES_MAX {
                forgotten.unfinished = Some(Self { range: ScanRange::settled().from(key), ..*self });
                return ControlFlow::Break(());
            }
            if goes {
                key_bytes += key.as_bytes().len();
                forgotten.removed.push(key);
            }
            ControlFlow::Continue(())
        })?;
        Ok(forgotten)
    }
}

/// What goes with one checkpoint.
#[derive(Debug, Default)]
pub(crate) struct Forgotten {
    /// Of its generation, all that was settled before this time.
    pub(crate) before_ms: Option<u64>,
    /// Of the state, what lies under these keys, which are in order.
    pub(crate) removed: Vec<RecordKey>,
    /// What is to stay, if it was weighed.
    kept: Option<Extent>,
    unfinished: Option<Sweep>,
}

impl Forgotten {
    /// Whether an entry or bundle goes.
    pub(crate) fn includes(&self, key: &RecordKey) -> bool {
        self.before_ms.is_some_and(|before_ms| settled_at_ms(key) < before_ms)
    }
}

/// Milliseconds since 1970, the same for all entries of a bundle. What is no entry is the oldest.
fn settled_at_ms(key: &RecordKey) -> u64 {
    Settled::coarse_millis(key).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_oldest_go_first_and_no_more_than_the_bound_asks() {
        let bytes_at_ms = BTreeMap::from([(10, 100), (20, 100), (30, 100)]);
        let kept_since = |bytes_max: u64, age_max: u64, now_ms: u64| {
            LedgerBounds { bytes_max, age_max: Duration::from_millis(age_max) }
                .kept_since_ms(&bytes_at_ms, Some(now_ms))
        };
        assert_eq!(kept_since(301, 100, 31), None);
        assert_eq!(kept_since(201, 100, 31), Some(10));
        assert_eq!(kept_since(200, 100, 31), Some(20));
        assert_eq!(kept_since(1, 100, 31), Some(30), "one that is too large alone stays");
        assert_eq!(kept_since(301, 5, 31), Some(25), "and age counts, too");
        assert_eq!(kept_since(301, 100, 1_000_000), None, "but not that of a clock alone");
    }
}
