//! The time by which the log and the conflict ledger age.
//!
//! A wall clock that is ahead for a moment must not empty them. A setting of the clock therefore counts only after
//! the node has run with it for a while, and the other members have not contradicted it.
//!
//! After a start or a jump of the clock, the new time counts once it has lasted ten minutes, and not while it is ahead
//! of most members. On a node without peers, a wrong clock can therefore empty the ledger.

use polyarch_protocol::Now;

/// How long a setting of the clock must last.
const TRUSTED_AFTER_MS: u64 = 600_000;
/// A smaller change is drift, and no new setting.
const DRIFT_MS_MAX: u64 = 60_000;

/// A setting is the wall-clock time at which the monotonic clock was zero.
#[derive(Debug)]
pub(super) struct SteadyClock {
    /// The setting that counts. Zero makes nothing old.
    trusted_ms: u64,
    /// The current setting, and the monotonic time since which it has lasted.
    current: Option<(u64, u64)>,
}

impl SteadyClock {
    /// Until a setting has lasted, time continues from the newest timestamp that the node had at its start.
    pub(super) fn new(newest_ms: u64) -> Self {
        Self { trusted_ms: newest_ms, current: None }
    }

    /// The time in Unix milliseconds, or an earlier one. `is_ahead`: whether a majority of the members has earlier clocks.
    pub(super) fn read(&mut self, now: Now, is_ahead: bool) -> u64 {
        let setting_ms = now.wall_ms.saturating_sub(now.mono_ms);
        self.current.take_if(|(earlier_ms, _)| is_ahead || earlier_ms.abs_diff(setting_ms) > DRIFT_MS_MAX);
        let (_, since_ms) = *self.current.get_or_insert((setting_ms, now.mono_ms));
        if is_ahead {
            self.trusted_ms = 0;
        } else if now.mono_ms - since_ms >= TRUSTED_AFTER_MS {
            self.trusted_ms = setting_ms;
        }
        now.wall_ms.min(self.trusted_ms + now.mono_ms)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTE_MS: u64 = 60_000;
    const RIGHT_MS: u64 = 1_800_000_000_000;
    const AHEAD_MS: u64 = RIGHT_MS + 45 * 1_440 * MINUTE_MS;

    #[test]
    fn a_later_time_counts_after_ten_minutes_unless_the_members_contradict_it() {
        let mut clock = SteadyClock::new(1_000);
        // The minute since the start, the clock's setting, whether it is ahead, and the setting that counts.
        for (minute, setting_ms, is_ahead, expected_ms) in [
            (0, RIGHT_MS, false, 1_000),
            (10, RIGHT_MS, false, RIGHT_MS),
            (11, AHEAD_MS, false, RIGHT_MS),
            (20, AHEAD_MS, false, RIGHT_MS),
            (21, RIGHT_MS, false, RIGHT_MS),
            (22, AHEAD_MS, true, 0),
            (90, AHEAD_MS, true, 0),
            (100, AHEAD_MS, false, AHEAD_MS),
            (101, RIGHT_MS, false, RIGHT_MS),
        ] {
            let mono_ms = minute * MINUTE_MS;
            let now = Now { wall_ms: setting_ms + mono_ms, mono_ms };
            assert_eq!(clock.read(now, is_ahead), expected_ms + mono_ms, "{minute}");
        }
    }
}
