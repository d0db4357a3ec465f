//! When a cache file is worth writing again.
//!
//! - A file is always written if it is missing or has other indexes, if the log has begun another segment, or if the
//!   file is outdated and an hour old.
//! - A running node writes it after one change for every 50 entries. The next write waits 100 times as long as this one
//!   took, from 30 s to an hour.
//! - A clean stop writes it after one change for every 5,000 entries, or after 8 MiB of log.

use std::time::Duration;

use polyarch_model::storage::LogPosition;

/// A running node writes a file after one change for this many entries, and a stopping node after fewer.
const RUNNING_ENTRIES_PER_CHANGE: u64 = 50;
const STOPPING_ENTRIES_PER_CHANGE: u64 = 5_000;
/// The same for the log of all keyspaces. A running node waits for the next segment.
const STOPPING_LOG_BYTES: u64 = 8 << 20;
/// How long a file keeps a deleted value.
const AGE_MAX: Duration = Duration::from_secs(3_600);
/// The pause after a write is this many times as long as the write, and at least the minimum.
const PAUSE_FACTOR: u32 = 100;
const PAUSE_MIN: Duration = Duration::from_secs(30);

/// The occasion of a write.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Phase {
    Running,
    Stopping,
}

/// How far a file is behind its indexes.
#[derive(Clone, Copy, Default)]
pub(super) struct Lag {
    pub(super) entries: u64,
    pub(super) changes: u64,
    pub(super) age: Duration,
    /// The end of the log when the file was written, and now.
    pub(super) written_at: LogPosition,
    pub(super) log_end: LogPosition,
}

impl Lag {
    pub(super) fn is_due(&self, phase: Phase) -> bool {
        let (entries_per_change, log_bytes) = match phase {
            Phase::Running => (RUNNING_ENTRIES_PER_CHANGE, u64::MAX),
            Phase::Stopping => (STOPPING_ENTRIES_PER_CHANGE, STOPPING_LOG_BYTES),
        };
        self.changes > self.entries / entries_per_change
            || (self.changes > 0 && self.age >= AGE_MAX)
            || self.log_end.segment != self.written_at.segment
            || self.log_end.offset.saturating_sub(self.written_at.offset) >= log_bytes
    }
}

/// The time without background writes after some that took `spent`.
pub(super) fn pause_after(spent: Duration) -> Duration {
    (spent * PAUSE_FACTOR).clamp(PAUSE_MIN, AGE_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_large_file_is_rewritten_only_if_it_is_far_behind_or_has_old_values() {
        let current = Lag { entries: 2_000_000, ..Lag::default() };
        let due = |lag: Lag| [Phase::Running, Phase::Stopping].map(|phase| lag.is_due(phase));
        assert_eq!(due(Lag { age: AGE_MAX, ..current }), [false, false]);
        assert_eq!(due(Lag { changes: 100, ..current }), [false, false]);
        assert_eq!(due(Lag { changes: 10_000, ..current }), [false, true]);
        assert_eq!(due(Lag { changes: 100_000, ..current }), [true, true]);
        assert_eq!(due(Lag { changes: 1, age: AGE_MAX, ..current }), [true, true]);
        assert_eq!(due(Lag { log_end: LogPosition { segment: 0, offset: 9 << 20 }, ..current }), [false, true]);
        assert_eq!(due(Lag { log_end: LogPosition { segment: 1, offset: 0 }, ..current }), [true, true]);
    }

    #[test]
    fn writing_takes_a_hundredth_of_the_time() {
        assert_eq!([0, 2].map(|seconds| pause_after(Duration::from_secs(seconds)).as_secs()), [30, 200]);
    }
}
