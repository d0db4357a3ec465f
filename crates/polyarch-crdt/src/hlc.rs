use std::fmt;

use serde::{Deserialize, Serialize};

/// A hybrid logical clock (HLC) timestamp (Kulkarni et al. 2014): 48 bits of Unix milliseconds, then a 16-bit counter
/// that carries into the milliseconds when it overflows.
///
/// Timestamps order only concurrent writes. Causality never depends on them. The counter's highest bit marks an
/// [undated](Hlc::is_undated) timestamp.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Hlc(u64);

const UNDATED: u64 = 1 << 15;

impl Hlc {
    /// The timestamp with the low 48 bits of `millis`, and `counter`.
    pub const fn new(millis: u64, counter: u16) -> Self {
        Self((millis << 16) | counter as u64)
    }

    /// Unix milliseconds.
    pub const fn millis(self) -> u64 {
        self.0 >> 16
    }

    /// The counter that distinguishes timestamps of the same millisecond.
    pub const fn counter(self) -> u16 {
        self.0 as u16
    }

    /// Whether its writer did not know the time. Any other timestamp is at least the time of its write.
    pub const fn is_undated(self) -> bool {
        self.0 & UNDATED != 0
    }
}

impl fmt::Display for Hlc {
    /// `MILLIS.COUNTER`, as in `1764950400000.3`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.millis(), self.counter())
    }
}

impl fmt::Debug for Hlc {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// Issues strictly increasing timestamps, whatever the wall clock does.
#[derive(Debug, Clone, Default)]
pub struct HlcClock {
    last: Hlc,
}

/// The result of observing another node's timestamp.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[must_use]
pub enum Observed {
    /// This clock's later timestamps are greater.
    Merged,
    /// The timestamp is so far ahead of the wall clock that it was not merged.
    TooFarAhead {
        /// How far ahead, in milliseconds.
        ahead_ms: u64,
    },
}

impl HlcClock {
    /// A clock whose timestamps are greater than `last`.
    pub const fn starting_after(last: Hlc) -> Self {
        Self { last }
    }

    /// The greatest timestamp that was issued or merged.
    pub const fn last(&self) -> Hlc {
        self.last
    }

    /// A timestamp greater than every earlier one, and not before `now_ms` (Unix milliseconds).
    pub fn tick(&mut self, now_ms: u64) -> Hlc {
        self.last = Hlc((self.last.0.saturating_add(1)).max(Hlc::new(now_ms, 0).0));
        if self.last.is_undated() {
            self.last = self.last.max(Hlc::new(self.last.millis() + 1, 0));
        }
        self.last
    }

    /// An [undated](Hlc::is_undated) timestamp that is greater than every earlier one.
    pub fn tick_undated(&mut self) -> Hlc {
        let next = Hlc(self.last.0.saturating_add(1));
        self.last = next.max(Hlc(Hlc::new(next.millis(), 0).0 | UNDATED));
        self.last
    }

    /// Advances past a timestamp of the same server, however far ahead it is, so that no timestamp is issued twice even
    /// by different processes.
    pub fn rise_above(&mut self, own: Hlc) {
        self.last = self.last.max(own);
    }

    /// Merges another node's timestamp, unless it is more than `ahead_max_ms` ahead of `now_ms`.
    pub fn observe(&mut self, stamp: Hlc, now_ms: u64, ahead_max_ms: u64) -> Observed {
        let ahead_ms = stamp.millis().saturating_sub(now_ms);
        if ahead_ms > ahead_max_ms {
            return Observed::TooFarAhead { ahead_ms };
        }
        self.last = self.last.max(stamp);
        Observed::Merged
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_frozen_or_backward_clock_never_repeats_a_timestamp() {
        let mut clock = HlcClock::default();
        let mut last = clock.tick(1_000);
        for now_ms in std::iter::repeat_n(1_000, 70_000).chain([999, 0, 500]) {
            let next = clock.tick(now_ms);
            assert!(next > last);
            last = next;
        }
        assert!(last.millis() > 1_000, "the counter carries into the milliseconds");
    }

    #[test]
    fn only_the_timestamps_of_an_unknown_time_are_undated() {
        let mut clock = HlcClock::starting_after(Hlc::new(1_000, 0));
        let mut last = clock.last();
        for is_undated in [false, true, false].into_iter().flat_map(|kind| std::iter::repeat_n(kind, 40_000)) {
            let next = if is_undated { clock.tick_undated() } else { clock.tick(0) };
            assert!(next > last && next.is_undated() == is_undated, "{next} after {last}");
            last = next;
        }
    }

    #[test]
    fn an_absurd_timestamp_is_not_merged() {
        let mut clock = HlcClock::default();
        assert_eq!(clock.observe(Hlc::new(10_000, 7), 0, 9_999), Observed::TooFarAhead { ahead_ms: 10_000 });
        assert_eq!(clock.tick(5), Hlc::new(5, 0));
        assert_eq!(clock.observe(Hlc::new(10_000, 7), 1, 9_999), Observed::Merged);
        assert_eq!(clock.tick(5), Hlc::new(10_000, 8));
    }
}
