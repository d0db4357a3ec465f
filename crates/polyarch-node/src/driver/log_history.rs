//! The log that is kept for increments and searches, although every member has it.
//!
//! A segment's age is the time that the node has run since it began the next one. (Rejected: the file's modification
//! time. A clock that is a day ahead, even for a second, would delete the whole history.)

use std::collections::BTreeMap;
use std::fs::{self, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use polyarch_model::api::disk::ShortHistory;
use polyarch_model::storage::LogPosition;
use tracing::debug;

const FILE: &str = "log-ages.json";
/// A crash makes the segments younger by at most this time.
const SAVE_EVERY: Duration = Duration::from_secs(60);

/// The ages of the closed segments, and the part of the log that they protect.
pub(super) struct LogHistory {
    age_min: Duration,
    path: PathBuf,
    /// By the end of each segment. A log that a repair has replaced has other ends.
    ages: BTreeMap<LogPosition, Duration>,
    /// The end and the age of the last removed segment, while it is younger than `age_min`.
    removed: Option<(LogPosition, Duration)>,
    advanced: Instant,
    saved: Instant,
}

impl LogHistory {
    /// Without a readable file, all segments count as new.
    pub(super) fn open(data_dir: &Path, age_min: Duration, now: Instant) -> Self {
        let path = data_dir.join(FILE);
        let stored: Option<Vec<(u64, u64, u64)>> =
            fs::read(&path).ok().and_then(|bytes| serde_json::from_slice(&bytes).ok());
        let age = |(segment, offset, seconds)| (LogPosition { segment, offset }, Duration::from_secs(seconds));
        let ages = stored.into_iter().flatten().map(age).collect();
        Self { age_min, path, ages, removed: None, advanced: now, saved: now }
    }

    /// Lets time pass for the closed segments, which end at these ascending positions.
    pub(super) fn advance(&mut self, closed: &[LogPosition], now: Instant) {
        let passed = now.saturating_duration_since(self.advanced);
        let missing = self.ages.iter().rfind(|(end, _)| closed.binary_search(end).is_err());
        let removed = missing.map(|(end, age)| (*end, *age)).or(self.removed);
        self.removed =
            removed.map(|(end, age)| (end, age.saturating_add(passed))).filter(|(_, age)| *age < self.age_min);
        let age = |end| self.ages.get(end).map_or(Duration::ZERO, |age| age.saturating_add(passed));
        self.ages = closed.iter().map(|end| (*end, age(end))).collect();
        self.advanced = now;
        if now.saturating_duration_since(self.saved) >= SAVE_EVERY {
            self.saved = now;
            self.save();
        }
    }

    /// The position before which the history needs no log, or `None` if it needs none at all.
    /// The oldest segments return at least `excess_bytes`, whatever their age.
    pub(super) fn floor(&self, excess_bytes: u64) -> Option<LogPosition> {
        let mut released_bytes = 0;
        let mut floor = LogPosition::default();
        for (end, age) in &self.ages {
            if *age < self.age_min && released_bytes >= excess_bytes {
                return Some(floor);
            }
            released_bytes += end.offset;
            floor = *end;
        }
        None
    }

    /// How far the log reaches back, if a segment was removed early.
    pub(super) fn shortfall(&self) -> Option<ShortHistory> {
        let (_, age) = self.removed?;
        let mut history = ShortHistory::default();
        history.kept_seconds = age.as_secs();
        history.configured_seconds = self.age_min.as_secs();
        Some(history)
    }

    /// Stores the ages. The file is not synced, because its loss only keeps the log for longer.
    pub(super) fn save(&self) {
        if !self.age_min.is_zero()
            && (!self.ages.is_empty() || self.removed.is_some() || self.path.exists())
            && let Err(error) = self.write()
        {
            debug!(%error, "cannot store the ages of the log segments");
        }
    }

    fn write(&self) -> io::Result<()> {
        let ages = self.ages.iter().map(|(end, age)| (*end, *age)).chain(self.removed);
        let stored: Vec<_> = ages.map(|(end, age)| (end.segment, end.offset, age.as_secs())).collect();
        let temporary = self.path.with_extension("new");
        let mut file = OpenOptions::new().create(true).write(true).truncate(true).mode(0o600).open(&temporary)?;
        file.write_all(&serde_json::to_vec(&stored)?)?;
        fs::rename(temporary, &self.path)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: Duration = Duration::from_secs(3_600);
    const ALL: Option<LogPosition> = Some(LogPosition { segment: 0, offset: 0 });

    fn end(segment: u64) -> LogPosition {
        LogPosition { segment, offset: 100 }
    }

    fn open(directory: &Path, now: Instant) -> LogHistory {
        LogHistory::open(directory, 24 * HOUR, now)
    }

    #[test]
    fn a_segment_is_kept_for_a_day_of_running_time_across_restarts() {
        let directory = tempfile::tempdir().unwrap();
        let start = Instant::now();
        let mut history = open(directory.path(), start);
        history.advance(&[end(1)], start);
        history.advance(&[end(1), end(2)], start + 20 * HOUR);

        let restart = start + 500 * HOUR;
        let mut history = open(directory.path(), restart);
        for (hours, floor) in [(3, ALL), (4, Some(end(1))), (23, Some(end(1))), (24, None)] {
            history.advance(&[end(1), end(2)], restart + hours * HOUR);
            assert_eq!(history.floor(0), floor, "{hours}");
        }
    }

    #[test]
    fn a_segment_of_unknown_age_is_new() {
        let directory = tempfile::tempdir().unwrap();
        for stored in ["", "[[1,", "[[1,99,999999]]"] {
            fs::write(directory.path().join(FILE), stored).unwrap();
            let mut history = open(directory.path(), Instant::now());
            history.advance(&[end(1)], Instant::now());
            assert_eq!(history.floor(0), ALL, "{stored}");
        }
    }

    #[test]
    fn the_oldest_segments_yield_before_the_disk_is_full() {
        let directory = tempfile::tempdir().unwrap();
        let mut history = open(directory.path(), Instant::now());
        history.advance(&[end(1), end(2), end(3)], Instant::now());
        for (excess_bytes, floor) in [(0, ALL), (1, Some(end(1))), (200, Some(end(2))), (201, None)] {
            assert_eq!(history.floor(excess_bytes), floor, "{excess_bytes}");
        }
    }

    #[test]
    fn the_history_is_short_until_a_removed_segment_would_have_expired() {
        let directory = tempfile::tempdir().unwrap();
        let start = Instant::now();
        let mut history = open(directory.path(), start);
        history.advance(&[end(1)], start);
        history.advance(&[end(1), end(2)], start + HOUR);
        assert_eq!(history.shortfall(), None);
        history.advance(&[], start + 3 * HOUR);

        let mut history = open(directory.path(), start);
        for (hours, kept_hours) in [(0, Some(2)), (21, Some(23)), (22, None)] {
            history.advance(&[], start + hours * HOUR);
            assert_eq!(history.shortfall().map(|short| short.kept_seconds / 3_600), kept_hours);
        }
    }
}
