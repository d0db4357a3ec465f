//! The times by which a client may expect a certified database to set deadlines and to expire keys.

use std::ops::RangeInclusive;

use super::requests::Request;
use crate::node::EPOCH_MS;

/// The default of `clock_offset_max_ms`. Every clock that is not wrong on purpose is within it.
pub(super) const CLOCK_BOUND_MS: u64 = 500;

/// The readings that a leader's clock may have, in Unix milliseconds.
pub(super) type Times = RangeInclusive<u64>;

pub(super) const ANY_TIME: Times = 0..=2 * EPOCH_MS;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum WrongClocks {
    /// Deadlines are right, and no key expires early. A key can expire late.
    One,
    /// No node can know the time.
    All,
}

/// The periods in which clocks were wrong, each with its first and last millisecond.
#[derive(Debug, Default)]
pub(super) struct ClockHistory(Vec<(WrongClocks, u64, u64)>);

impl ClockHistory {
    pub(super) fn begin(&mut self, wrong: WrongClocks, now_ms: u64) {
        self.0.push((wrong, now_ms, u64::MAX));
    }

    pub(super) fn end(&mut self, now_ms: u64) {
        self.0.last_mut().expect("a period has begun").2 = now_ms;
    }

    /// The times of a request that ran between two moments.
    pub(super) fn times(&self, request: &Request, first_ms: u64, last_ms: u64) -> Times {
        if self.were(WrongClocks::All, first_ms, last_ms) {
            return ANY_TIME;
        }
        let may_be_late = self.were(WrongClocks::One, first_ms, last_ms) && !request.sets_deadline();
        let earliest_ms = if may_be_late { 0 } else { EPOCH_MS + first_ms - CLOCK_BOUND_MS };
        earliest_ms..=self.latest_ms(last_ms)
    }

    /// The latest deadline that may have passed at a moment.
    pub(super) fn latest_ms(&self, at_ms: u64) -> u64 {
        if self.were(WrongClocks::All, at_ms, at_ms) { *ANY_TIME.end() } else { EPOCH_MS + at_ms + CLOCK_BOUND_MS }
    }

    fn were(&self, wrong: WrongClocks, first_ms: u64, last_ms: u64) -> bool {
        self.0.iter().any(|(kind, from_ms, to_ms)| *kind == wrong && *from_ms <= last_ms && first_ms <= *to_ms)
    }
}
