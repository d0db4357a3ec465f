//! The time of a node whose wall clock was set back while it ran.

use super::setting;
use crate::replica::Now;

/// A step of at most this size is taken for the correction of a clock that has drifted.
const CORRECTION_MS_MAX: u64 = 300_000;
/// During a correction, the time omits one millisecond of so many.
const SLEW_PERIOD_MS: u64 = 10;

/// A time that continues by the monotonic clock. It slews towards a corrected wall clock, so that it needs no operator.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Continued {
    setting: i64,
    /// In [`Now::mono_ms`].
    slews_since_ms: Option<u64>,
}

impl Continued {
    /// Continues from a time that is ahead of the wall clock. A time that is far ahead must be confirmed, because a large
    /// step back is as often the correction of a clock that was wrong at the start.
    pub(super) fn new(time_ms: u64, is_confirmed: bool, now: Now) -> Option<Self> {
        let is_correction = time_ms.checked_sub(now.wall_ms)? <= CORRECTION_MS_MAX;
        let slews_since_ms = is_correction.then_some(now.mono_ms);
        (is_correction || is_confirmed).then_some(Self { setting: setting(time_ms, now), slews_since_ms })
    }

    /// The time in Unix milliseconds, unless the wall clock has reached it.
    pub(super) fn at(self, mono_ms: u64) -> u64 {
        let omitted_ms = self.slews_since_ms.map_or(0, |since_ms| mono_ms.saturating_sub(since_ms) / SLEW_PERIOD_MS);
        (mono_ms - omitted_ms).saturating_add_signed(self.setting)
    }
}
