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

use polyarch_protocol::LogPosition;
use tracing::debug;

const FILE: &str = "log-ages.json";
/// A crash makes the segments younger by at most this time.
const SAVE_EVERY: Duration = Duration::from_secs(60);

/// The ages of the closed segments, and the part of the log that they protect.
pub(super) struct LogHistory {
    age_min: Duration,
    /// Free disk space that the history leaves to others.
    free_bytes_min: u64,
    path: PathBuf,
    /// By the end of each segment. A log that a repair has replaced has other ends.
    ages: BTreeMap<LogPosition, Duration>,
    advanced: Instant,
    saved: Instant,
}

impl LogHistory {
    /// Without a readable file, all segments count as new.
    pub(super) fn open(data_dir: &Path, age_min: Duration, free_bytes_min: u64, now: Instant) -> Self {
        let path = data_dir.join(FILE);
        let stored: Option<Vec<(u64, u64, u64)>> =
            fs::read(&path).ok().and_then(|bytes| serde_json::from_slice(&bytes).ok());
        let age = |(segment, offset, seconds)| (LogPosition { segment, offset }, Duration::from_secs(seconds));
        let ages = stored.into_iter().flatten().map(age).collect();
        Self { age_min, free_bytes_min, path, ages, advanced: now, saved: now }
    }

    /// Lets time pass for the closed segments, which end at these positions.
    pub(super) fn advance(&mut self, closed: &[LogPosition], now: Instant) {
        let passed = now.saturating_duration_since(self.advanced);
        let age = |end| self.ages.get(end).map_or(Duration::ZERO, |age| age.saturating_add(passed));
        self.ages = closed.iter().map(|end| (*end, age(end))).collect();
        self.advanced = now;
        if now.saturating_duration_since(self.saved) >= SAVE_EVERY {
            self.saved = now;
            self.save();
        }
    }

    /// The position before which the history needs no log, or `None` if it needs none at all.
    ///
    /// It takes at most half of the space that would otherwise be free, because a rebuild copies the log.
    /// `wanted_bytes` is the space that the state store may need, which does not count as free.
    pub(super) fn floor(&self, free_bytes: Option<u64>, wanted_bytes: u64) -> Option<LogPosition> {
        let total_bytes: u64 = self.ages.keys().map(|end| end.offset).sum();
        let available = free_bytes
            .unwrap_or(u64::MAX)
            .saturating_add(total_bytes)
            .saturating_sub(self.free_bytes_min + wanted_bytes);
        let mut kept_bytes = total_bytes;
        let mut floor = LogPosition::default();
        for (end, age) in &self.ages {
            if *age < self.age_min && kept_bytes <= available / 2 {
                return Some(floor);
            }
            kept_bytes -= end.offset;
            floor = *end;
        }
        None
    }

    /// Whether the closed segments take more space than [`LogHistory::floor`] allows.
    pub(super) fn exceeds_its_space(&self, free_bytes: Option<u64>, wanted_bytes: u64) -> bool {
        let total_bytes: u64 = self.ages.keys().map(|end| end.offset).sum();
        free_bytes.is_some_and(|free_bytes| free_bytes < total_bytes + self.free_bytes_min + wanted_bytes)
    }

    /// Stores the ages. The file is not synced, because its loss only keeps the log for longer.
    pub(super) fn save(&self) {
        if !self.age_min.is_zero()
            && !self.ages.is_empty()
            && let Err(error) = self.write()
        {
            debug!(%error, "cannot store the ages of the log segments");
        }
    }

    fn write(&self) -> io::Result<()> {
        let stored: Vec<_> = self.ages.iter().map(|(end, age)| (end.segment, end.offset, age.as_secs())).collect();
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
        LogHistory::open(directory, 24 * HOUR, 1_000, now)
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
            assert_eq!(history.floor(None, 0), floor, "{hours}");
        }
    }

    #[test]
    fn a_segment_of_unknown_age_is_new() {
        let directory = tempfile::tempdir().unwrap();
        for stored in ["", "[[1,", "[[1,99,999999]]"] {
            fs::write(directory.path().join(FILE), stored).unwrap();
            let mut history = open(directory.path(), Instant::now());
            history.advance(&[end(1)], Instant::now());
            assert_eq!(history.floor(None, 0), ALL, "{stored}");
        }
    }

    #[test]
    fn the_oldest_segments_yield_before_the_disk_is_full() {
        let directory = tempfile::tempdir().unwrap();
        let mut history = open(directory.path(), Instant::now());
        history.advance(&[end(1), end(2), end(3)], Instant::now());
        for (free_bytes, floor) in [(1_300, ALL), (1_299, Some(end(1))), (900, Some(end(2))), (899, None), (0, None)] {
            assert_eq!(history.floor(Some(free_bytes), 0), floor, "{free_bytes}");
            assert_eq!(history.floor(Some(free_bytes + 700), 700), floor, "{free_bytes}");
            assert_eq!(history.exceeds_its_space(Some(free_bytes + 700), 700), floor != ALL, "{free_bytes}");
        }
    }
}
