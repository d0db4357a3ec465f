//! Log retention: segments are kept while a member is missing them and [for a time](LogHistory), within limits of size and age.
//!
//! **Architecture Invariant:** this module decides only how much of the log the policy releases. Regardless of that
//! decision, the store removes only segments that two checkpoints cover.
//!
//! # Disk space
//!
//! The retained log yields when its space is needed:
//!
//! - For a write, the store removes the oldest segment and tries again.
//! - For checkpoints, rewrites, a conversion and the other stores on the disk, the driver restores their free space
//!   once a second.
//! - For a snapshot, the driver frees the space of a rebuild before the fetch, and keeps it free until the merge ends.
//! - For a rebuild, the driver removes the segments that the source has, up to the last checkpoint. Without a linked
//!   source, it removes none for the rebuild.
//!
//! A segment can be removed only after checkpoints, so the driver requests them in advance for the segments whose space
//! a rebuild would need.
//!
//! The retained log leaves free what writes need, and a quarter of `disk_reserve_mib`. With sled it also leaves 1.5
//! times the state store. With placements it leaves twice the reserve, and 1.5 times the other stores. Receiving a
//! snapshot requires twice the reserve to remain free, unless the disk is full already.
//!
//! A full node closes any segment of 2 MiB, so that it can be removed. With `log_retention = "members"`, it also
//! deletes the segments that all members have, however new, until writes resume.
//!
//! # The age limit
//!
//! For `log_hours_max`, the node closes its active segment at each start, and after every sixteenth of the limit. It
//! deletes a segment when the segment's last write is older than the limit. That age is taken from the file's
//! modification time, which a restart renews for the active segment, or from the node's newest timestamp if that is
//! earlier. A jump of the clock counts only after ten minutes.

use std::collections::BTreeSet;
use std::time::{Duration, Instant, UNIX_EPOCH};

use polyarch_model::api::event::Event;
use polyarch_model::model::chain::ChainHeads;
use polyarch_model::storage::{LogPosition, LogSource};
use polyarch_protocol::Input;
use polyarch_store::log::{LogError, SegmentSummary};
use tracing::info;

use super::committer::Committer;
use super::log_history::LogHistory;
use crate::config::{LogRetention, StorageConfig};

/// The interval at which the log is checked for removable segments.
const REMOVE_LOG_EVERY: Duration = Duration::from_secs(1);
/// Under an age limit, the active segment is closed this many times within the limit.
const CLOSES_PER_AGE_MAX: u32 = 16;
/// On a full disk, the active segment is closed once it has this size.
const FULL_DISK_SEGMENT_BYTES_MAX: u64 = 2 << 20;

/// Removes log segments as the policy allows, and reports the members that then need a snapshot.
pub(super) struct LogPruner {
    policy: Retention,
    /// Bytes of the newest log that are kept for watchers, within the policy's bounds.
    watch_bytes: u64,
    history: LogHistory,
    /// The disk space that a snapshot or a rebuild leaves free.
    floor_bytes: u64,
    /// When the log was last checked.
    reviewed: Instant,
    /// When the active segment was last closed for the age limit.
    closed: Option<Instant>,
    /// The end of the newest expired segment for which checkpoints were requested.
    checkpointed_for: LogPosition,
    /// Members that the log no longer reaches back to: reported once, until they have caught up.
    left_behind: BTreeSet<u32>,
}

/// The part of the log's disk space that is needed for something else.
#[derive(Default)]
struct Excess {
    current_bytes: u64,
    /// Includes what a rebuild would need. A damaged state store may accept no checkpoints, so they must precede it.
    possible_bytes: u64,
}

impl LogPruner {
    pub(super) fn new(policy: Retention, watch_bytes: u64, history: LogHistory, floor_bytes: u64) -> Self {
        Self {
            policy,
            watch_bytes,
            history,
            floor_bytes,
            reviewed: Instant::now(),
            closed: None,
            checkpointed_for: LogPosition::default(),
            left_behind: BTreeSet::new(),
        }
    }

    /// `now_ms` is the Unix time by which segments age.
    pub(super) fn tick(&mut self, committer: &mut Committer, now_ms: u64) {
        // A review compares the applied-sets of all members, whose reports are also rarer in a large cluster.
        let factor = if committer.replica.is_full() { 1 } else { committer.replica.size_factor() as u32 };
        if self.reviewed.elapsed() >= REMOVE_LOG_EVERY * factor {
            self.reviewed = Instant::now();
            self.close_segment_if_due(committer);
            self.remove_log(committer, now_ms);
        }
    }

    /// Whether the policy removes segments at all.
    pub(super) fn may_free_log(&self) -> bool {
        self.policy != Retention::All
    }

    pub(super) fn stop(&self) {
        self.history.save();
    }

    /// The alarms of reported members that have not caught up since.
    pub(super) fn alarms(&self, committer: &Committer) -> impl Iterator<Item = Event> {
        let lagging = if self.left_behind.is_empty() { BTreeSet::new() } else { behind_the_log(committer) };
        let left_behind = lagging.into_iter().filter(|server_id| self.left_behind.contains(server_id));
        left_behind.map(|server_id| Event::LeftBehind { server_id })
    }

    /// The active segment is never removed, so with few writes it would outlast an age limit. A start closes it too,
    /// because the age of its first write set is unknown. On a full disk, its space can be what writes are waiting for.
    fn close_segment_if_due(&mut self, committer: &mut Committer) {
        let is_old = |age_max| self.closed.is_none_or(|at| at.elapsed() >= age_max / CLOSES_PER_AGE_MAX);
        let is_large = |active: &SegmentSummary| active.end.offset >= FULL_DISK_SEGMENT_BYTES_MAX;
        let takes_space = committer.replica.is_full()
            && self.may_free_log()
            && committer.replica.storage().segments().last().is_some_and(is_large);
        if !committer.failed && (takes_space || self.policy.age_max().is_some_and(is_old)) {
            self.close_segment(committer);
        }
    }

    /// Closes the active segment, so that it can be removed.
    pub(super) fn close_segment(&mut self, committer: &mut Committer) {
        if committer.is_staged() && committer.sync() {
            committer.publish();
        }
        if committer.failed || committer.is_staged() {
            return;
        }
        let (store, frontier) = committer.replica.storage_and_frontier();
        match store.close_segment(&frontier.heads) {
            Ok(()) => self.closed = Some(Instant::now()),
            // Tried again with the next tick.
            Err(LogError::Full { .. }) => return,
            Err(error) => return committer.fail(error.to_string()),
        }
        // The replica and the readers follow the end of the log.
        if committer.sync() {
            committer.publish();
        }
    }

    /// A segment is removed only after two checkpoints. One that has expired does not wait for the writes that cause
    /// them. Neither does one before `needed`, whose space must be available at short notice.
    fn request_checkpoints(&mut self, committer: &mut Committer, segments: &[Segment], needed: Option<LogPosition>) {
        let Some((_, closed)) = segments.split_last() else { return };
        let is_urgent = |segment: &&Segment| self.policy.is_too_old(segment) || Some(segment.end) <= needed;
        let urgent = closed.iter().take_while(is_urgent).last();
        if let Some(segment) = urgent.filter(|segment| segment.end > self.checkpointed_for) {
            self.checkpointed_for = segment.end;
            committer.replica.storage_mut().request_checkpoints_beyond(segment.end);
        }
    }

    /// Removes the log segments that the retention policy releases.
    pub(super) fn remove_log(&mut self, committer: &mut Committer, now_ms: u64) {
        if self.policy == Retention::All || committer.failed {
            return;
        }
        let segments = self.segments(committer, now_ms);
        let Some(floor) = self.log_floor(committer, &segments) else { return };
        match committer.replica.storage_mut().remove_log_before(floor) {
            Ok(removed) if removed.is_empty() => {}
            Ok(removed) => {
                info!(?removed, "removed log segments");
                self.log_left_behind(committer);
            }
            // Tried again with the next tick.
            Err(LogError::Full { .. }) => {}
            // The log accepts no more writes after this error.
            Err(error) => committer.handle(Input::StorageFailed(error.to_string())),
        }
    }

    fn segments(&self, committer: &Committer, now_ms: u64) -> Vec<Segment> {
        let store = committer.replica.storage();
        // A start or a copy of the directory renews a file's time, but not the timestamps of its write sets.
        let last_write = UNIX_EPOCH + Duration::from_millis(committer.replica.frontier().hlc.millis());
        let now = UNIX_EPOCH + Duration::from_millis(now_ms);
        let age = |number: u64| now.duration_since(store.segment_modified(number).ok()?.min(last_write)).ok();
        let segment = |segment: &SegmentSummary| Segment {
            end: segment.end,
            age: self.policy.age_max().and_then(|_| age(segment.number)),
        };
        store.segments().iter().map(segment).collect()
    }

    /// The position before which the log can be removed, if any. Prepares the removal of more.
    fn log_floor(&mut self, committer: &mut Committer, segments: &[Segment]) -> Option<LogPosition> {
        let everyone_has = |heads: &ChainHeads| committer.replica.all_members_have(heads.applied());
        let store = committer.replica.storage();
        // There is no such seek point if a member is missing write sets from before the start of the log.
        let members_have =
            store.log_reader().last_mark(&everyone_has).map_or_else(LogPosition::default, |m| m.position);
        let closed: Vec<LogPosition> = segments.split_last()?.1.iter().map(|segment| segment.end).collect();
        self.history.advance(&closed, Instant::now());
        *committer.view.short_history.write() = self.history.shortfall();
        // On a full disk, the log that only watchers and backups need can be what keeps writes from resuming.
        let is_full = committer.replica.is_full();
        let watch_bytes = if is_full { 0 } else { self.watch_bytes };
        let unneeded = members_have.min(before_newest(watch_bytes, segments));
        let excess = self.excess(committer, &closed);
        let floor_for = |excess_bytes| {
            let history = self.history.floor(excess_bytes);
            self.policy.floor(history.map_or(unneeded, |floor| floor.min(unneeded)), segments)
        };
        let floor = floor_for(excess.current_bytes);
        let needed = floor_for(excess.possible_bytes).filter(|_| excess.possible_bytes > 0);
        self.request_checkpoints(committer, segments, needed);
        committer.replica.storage_mut().set_history_end(unneeded);
        floor
    }

    fn excess(&self, committer: &Committer, closed: &[LogPosition]) -> Excess {
        let store = committer.replica.storage();
        if closed.is_empty() {
            return Excess::default();
        }
        let free_bytes = store.free_bytes().unwrap_or(u64::MAX);
        let snapshot_bytes = store.rebuild_bytes() + self.floor_bytes;
        let working_bytes = store.working_bytes().unwrap_or(snapshot_bytes);
        let log_bytes: u64 = closed.iter().map(|end| end.offset).sum();
        // A rebuild copies the log, so each removed byte counts twice.
        let rebuild_bytes = (snapshot_bytes + log_bytes).saturating_sub(free_bytes).div_ceil(2);
        let mut current_bytes = working_bytes.saturating_sub(free_bytes);
        if committer.replica.is_full() {
            // The estimate may be too low, so each review removes more until writes resume.
            current_bytes += self.floor_bytes.max(1);
        }
        let possible_bytes = current_bytes.max(rebuild_bytes);
        if committer.replica.fetches_snapshot_from().is_some() {
            // The snapshot's size is unknown, and its merge stops at the floor.
            current_bytes = possible_bytes.max(snapshot_bytes.saturating_sub(free_bytes));
        }
        Excess { current_bytes, possible_bytes }
    }

    /// Logs an alarm once for each member that the log no longer reaches back to.
    fn log_left_behind(&mut self, committer: &mut Committer) {
        let lagging = behind_the_log(committer);
        for server_id in lagging.difference(&self.left_behind) {
            committer.events.log(&Event::LeftBehind { server_id: *server_id });
        }
        self.left_behind = lagging;
    }
}

/// The end of the last segment that is followed by at least `bytes` of log.
fn before_newest(bytes: u64, segments: &[Segment]) -> LogPosition {
    let mut following = 0;
    for segment in segments.iter().rev() {
        if following >= bytes {
            return segment.end;
        }
        following += segment.end.offset;
    }
    LogPosition::default()
}

/// The members that may be missing write sets that were pruned from the log.
fn behind_the_log(committer: &Committer) -> BTreeSet<u32> {
    let Some(begins) = committer.replica.storage().segments().into_iter().next().map(|first| first.heads) else {
        return BTreeSet::new();
    };
    let has = |server_id: u32| {
        committer.replica.applied_of(server_id).is_some_and(|applied| applied.includes_all(begins.applied()))
    };
    committer.replica.catalog().present().into_iter().filter(|id| !has(*id)).collect()
}

/// The retention policy of the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Retention {
    /// Every segment.
    All,
    /// The segments that some member is missing, within the limits.
    Members {
        /// The size limit of the log, if any. The active segment is always kept.
        bytes_max: Option<u64>,
        /// The limit on the age of a segment's last write set, if any.
        age_max: Option<Duration>,
    },
}

/// A segment of the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Segment {
    /// Where its last write set ends.
    pub(crate) end: LogPosition,
    /// The age of that write set; `None` if the file system does not report it.
    pub(crate) age: Option<Duration>,
}

impl Retention {
    pub(crate) fn of(storage: &StorageConfig) -> Self {
        let bound = |value: u64, unit: u64| (value > 0).then(|| value.saturating_mul(unit));
        match storage.log_retention {
            LogRetention::All => Self::All,
            LogRetention::Members => Self::Members {
                bytes_max: bound(storage.log_mib_max, 1 << 20),
                age_max: bound(storage.log_hours_max, 3_600).map(Duration::from_secs),
            },
        }
    }

    fn age_max(&self) -> Option<Duration> {
        match self {
            Self::All => None,
            Self::Members { age_max, .. } => *age_max,
        }
    }

    fn is_too_old(&self, segment: &Segment) -> bool {
        self.age_max().is_some_and(|max| segment.age.is_some_and(|age| age > max))
    }

    /// The position before which the log can be removed. Every member is known to have the log up to `members_have`.
    /// `segments` are the existing segments, oldest first.
    pub(crate) fn floor(&self, members_have: LogPosition, segments: &[Segment]) -> Option<LogPosition> {
        let Self::Members { bytes_max, .. } = self else { return None };
        let mut bytes: u64 = segments.iter().map(|segment| segment.end.offset).sum();
        let mut floor = members_have;
        let (_, older) = segments.split_last()?;
        for segment in older {
            let is_too_much = bytes_max.is_some_and(|max| bytes > max);
            if segment.end > floor && !is_too_much && !self.is_too_old(segment) {
                break;
            }
            bytes -= segment.end.offset;
            floor = floor.max(segment.end);
        }
        Some(floor)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOBODY: LogPosition = LogPosition { segment: 1, offset: 0 };

    fn hours(hours: u64) -> Duration {
        Duration::from_secs(3_600 * hours)
    }

    #[test]
    fn the_log_is_kept_completely_or_within_limits() {
        let of = |settings: &str| Retention::of(&toml::from_str(settings).unwrap());
        let bounds = "log_mib_max = 3\nlog_hours_max = 2";
        assert_eq!(of(""), Retention::Members { bytes_max: Some(4 << 30), age_max: None });
        assert_eq!(of(bounds), Retention::Members { bytes_max: Some(3 << 20), age_max: Some(hours(2)) });
        assert_eq!(of("log_mib_max = 0"), Retention::Members { bytes_max: None, age_max: None });
        assert_eq!(of(&format!("log_retention = 'all'\n{bounds}")), Retention::All);
    }

    fn end(segment: u64) -> LogPosition {
        LogPosition { segment, offset: 100 }
    }

    /// Four segments of 100 bytes, with these ages in hours.
    fn segments(ages: [u64; 4]) -> Vec<Segment> {
        let segment = |(at, age): (usize, &u64)| Segment { end: end(at as u64 + 1), age: Some(hours(*age)) };
        ages.iter().enumerate().map(segment).collect()
    }

    fn members(bytes_max: Option<u64>, age_max: Option<u64>) -> Retention {
        Retention::Members { bytes_max, age_max: age_max.map(hours) }
    }

    #[test]
    fn retention_all_ignores_the_limits() {
        assert_eq!(Retention::All.floor(end(3), &segments([9, 9, 9, 9])), None);
    }

    #[test]
    fn without_limits_only_segments_that_every_member_has_are_removed() {
        let retention = members(None, None);
        assert_eq!(retention.floor(end(2), &segments([9, 9, 9, 9])), Some(end(2)));
        assert_eq!(retention.floor(NOBODY, &segments([9, 9, 9, 9])), Some(NOBODY));
        assert_eq!(retention.floor(NOBODY, &[]), None);
    }

    #[test]
    fn the_oldest_segments_are_removed_until_the_size_limit_holds() {
        let floors = [(400, NOBODY), (399, end(1)), (300, end(1)), (299, end(2)), (1, end(3)), (0, end(3))];
        for (max, floor) in floors {
            assert_eq!(members(Some(max), None).floor(NOBODY, &segments([1; 4])), Some(floor), "{max}");
        }
        assert_eq!(members(Some(300), None).floor(end(2), &segments([1; 4])), Some(end(2)), "members have more");
    }

    #[test]
    fn expired_segments_are_removed_except_the_active_one() {
        assert_eq!(members(None, Some(5)).floor(NOBODY, &segments([9, 6, 5, 1])), Some(end(2)));
        assert_eq!(members(None, Some(5)).floor(NOBODY, &segments([9, 9, 9, 9])), Some(end(3)));
        let unknown = Segment { end: end(1), age: None };
        assert_eq!(members(None, Some(5)).floor(NOBODY, &[unknown, segments([9; 4])[1]]), Some(NOBODY));
    }

    #[test]
    fn no_segment_is_removed_before_an_older_one() {
        // A clock that was set back made the first look newer.
        assert_eq!(members(None, Some(5)).floor(NOBODY, &segments([1, 9, 9, 0])), Some(NOBODY));
        assert_eq!(members(Some(250), Some(5)).floor(NOBODY, &segments([9, 1, 9, 0])), Some(end(3)));
    }
}
