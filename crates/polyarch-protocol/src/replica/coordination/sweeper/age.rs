//! The age of write sets by the monotonic clock, which keeps a receipt for its full time whatever the wall clocks show.
//!
//! The sweeper deletes a receipt after ten minutes, and first raises a *floor* to the newest time that it deletes. A
//! key at or below the floor is rejected. The ten minutes must have passed by the slowest member's wall clock, and by
//! the sweeper's monotonic clock since it applied the receipt. No wall clock can therefore remove the receipt of a
//! valid key. A restarted sweeper deletes no receipt for ten minutes.
//!
//! Clocks that were ahead leave the floor in the future. While the floor is ahead of the clocks of a node and of all
//! its linked members, the node accepts the keys that are recent by all those clocks. A member without any link keeps
//! to the floor. (Rejected: remembering the ranges of deleted keys, which would reject new keys when the corrected
//! clocks reach those ranges.)

use std::collections::VecDeque;

use polyarch_crdt::{AppliedSet, Record};

use crate::replica::Now;
use crate::replica::write::receipts::RECEIPT_AGE_MS_MIN;

/// The time between two samples, by which a receipt can outlast its minimum age.
const SAMPLE_INTERVAL_MS: u64 = 30_000;

/// What this process had applied at earlier times.
#[derive(Debug, Default)]
pub(super) struct Ages {
    /// The write sets that are at least [`RECEIPT_AGE_MS_MIN`] old.
    old: AppliedSet,
    /// The later samples with their times, the oldest first.
    samples: VecDeque<(u64, AppliedSet)>,
}

impl Ages {
    pub(super) fn advance(&mut self, applied: &AppliedSet, now: Now) {
        while let Some((_, sample)) = self.samples.pop_front_if(|(at_ms, _)| now.mono_ms >= *at_ms + RECEIPT_AGE_MS_MIN)
        {
            self.old = sample;
        }
        if self.samples.back().is_none_or(|(at_ms, _)| now.mono_ms >= at_ms + SAMPLE_INTERVAL_MS) {
            self.samples.push_back((now.mono_ms, applied.clone()));
        }
    }

    /// Whether all values of a record are old.
    pub(super) fn is_old(&self, record: &Record) -> bool {
        record.fields().iter().flat_map(|field| field.siblings()).all(|sibling| self.old.includes(sibling.dot))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::replica::fixture::{at, dot, record};

    #[test]
    fn a_record_is_old_once_its_write_set_has_been_applied_for_the_minimum_age() {
        let mut ages = Ages::default();
        let receipt = record("receipt".into());
        ages.advance(&AppliedSet::new(), at(0));
        let applied = [dot(1)].into_iter().collect();
        let old_ms = SAMPLE_INTERVAL_MS + RECEIPT_AGE_MS_MIN;
        for (now_ms, is_old) in [(SAMPLE_INTERVAL_MS, false), (old_ms - 1, false), (old_ms, true)] {
            ages.advance(&applied, at(now_ms));
            assert_eq!(ages.is_old(&receipt), is_old);
        }
    }
}
