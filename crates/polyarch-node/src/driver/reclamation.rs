//! Returning disk space after deletes, without further writes.
//!
//! When enough was deleted, two checkpoints bring the deletes into the state store and release the log. A compaction then
//! rewrites the state store if most of it is unused. On a disk without space for that, the next
//! [checkpoint](super::checkpoints) is a rewrite.
//!
//! The driver counts the bytes of deleted records. It acts when they reach 1 MiB and a quarter of the state store's
//! size, and deletes have paused for 2 s or continued for 5 minutes. After the two checkpoints it measures the
//! remaining records, and compacts if the files are at least twice as large, plus 2 MiB. If a checkpoint begins before
//! the compaction ends, the copy is discarded, and retried with a growing delay.
//!
//! A new process does not know the deletes before its last checkpoint. It scans at most 64 MiB of records, and compacts
//! if the files are at least four times as large.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use polyarch_store::state::{DiskState, StateError};
use polyarch_store::{Compacted, CompactionError, CompactionLimits, DiskStore};
use tracing::{debug, info, warn};

use super::committer::Committer;
use super::snapshots::Snapshots;

/// Deletes are over when there was none for this long.
const QUIET: Duration = Duration::from_secs(2);
/// Deletes that never pause are reviewed at this interval.
const REVIEW_EVERY: Duration = Duration::from_secs(300);
/// Deletes count from this size on, and unless the disk is full, from a quarter of the state store's size.
const DELETED_BYTES_MIN: u64 = 1 << 20;
/// The delay after a failed or interrupted compaction. It doubles each time.
const RETRY_MIN: Duration = Duration::from_secs(5);
const RETRY_MAX: Duration = Duration::from_secs(3_600);
/// A process that finds this many log segments before the checkpoint writes a checkpoint, which lets them be removed.
const OLD_SEGMENTS_MIN: usize = 3;

const AFTER_DELETES: CompactionLimits =
    CompactionLimits { amplification_min: 2, slack_bytes: 2 << 20, live_bytes_max: u64::MAX, free_bytes_min: 0 };
/// The deletes of earlier processes are unknown. A short scan finds the cases in which nearly everything is gone.
const AT_START: CompactionLimits = CompactionLimits { amplification_min: 4, live_bytes_max: 64 << 20, ..AFTER_DELETES };

type Outcome = Result<Option<Compacted<DiskState>>, CompactionError>;

/// Decides when space is reclaimed, and runs one compaction at a time.
pub(super) struct Reclamation {
    /// [`DiskStore::deleted_bytes`] at the last tick, and when it last grew.
    deleted: (u64, Instant),
    /// Its value at the last review, and the time of that review.
    reviewed: (u64, Instant),
    /// Its value when checkpoints were last requested.
    reclaimed_bytes: u64,
    /// The next compaction, and its earliest start.
    due: Option<(CompactionLimits, Instant)>,
    retry: Duration,
    running: Option<Running>,
}

struct Running {
    thread: JoinHandle<Outcome>,
    stop: Arc<AtomicBool>,
    limits: CompactionLimits,
}

impl Reclamation {
    /// `may_free_log`: whether the retention policy removes segments at all.
    pub(super) fn new(store: &mut DiskStore, may_free_log: bool) -> Self {
        let old_segments = store.segments().iter().filter(|segment| segment.end < store.checkpointed()).count();
        store.request_checkpoints(u8::from(may_free_log && old_segments >= OLD_SEGMENTS_MIN));
        let now = Instant::now();
        Self {
            deleted: (0, now),
            reviewed: (0, now),
            reclaimed_bytes: 0,
            due: Some((AT_START, now + QUIET)),
            retry: RETRY_MIN,
            running: None,
        }
    }

    /// A snapshot that `is_merging` takes precedence: it needs the place of the copy, and is compact itself.
    pub(super) fn tick(&mut self, committer: &mut Committer, is_merging: bool) {
        let must_yield = is_merging || committer.failed;
        if let Some(running) = self.running.take_if(|running| running.thread.is_finished()) {
            self.finish(committer, running);
        }
        match &self.running {
            Some(running) => _ = running.stop.fetch_or(must_yield, Ordering::Relaxed),
            None if must_yield => {}
            None => {
                let is_disk_full = committer.replica.is_full();
                self.review_deletes(committer.replica.storage_mut(), is_disk_full);
                self.begin(committer.replica.storage_mut());
            }
        }
    }

    /// Waits for the running compaction, whose thread must not outlive the store's lock on the directory.
    pub(super) fn stop(self) {
        if let Some(Running { thread, stop, .. }) = self.running {
            stop.store(true, Ordering::Relaxed);
            drop(thread.join());
        }
    }

    fn review_deletes(&mut self, store: &mut DiskStore, is_disk_full: bool) {
        let (deleted_bytes, now) = (store.deleted_bytes(), Instant::now());
        if deleted_bytes != self.deleted.0 {
            self.deleted = (deleted_bytes, now);
        }
        let is_time = now >= self.deleted.1 + QUIET || now >= self.reviewed.1 + REVIEW_EVERY;
        let pending_bytes = deleted_bytes - self.reclaimed_bytes;
        if deleted_bytes == self.reviewed.0 || pending_bytes < DELETED_BYTES_MIN {
            // The interval counts from the first delete that matters.
            self.reviewed.1 = now;
        } else if is_time {
            self.reviewed = (deleted_bytes, now);
            if is_disk_full || pending_bytes >= store.used_state_bytes() / 4 {
                store.request_checkpoints(2);
                (self.reclaimed_bytes, self.due) = (deleted_bytes, Some((AFTER_DELETES, now)));
            }
        }
    }

    fn begin(&mut self, store: &mut DiskStore) {
        let Some((limits, _)) = self.due.filter(|(_, start)| *start <= Instant::now()) else { return };
        let free_bytes_min = store.free_bytes_min();
        let Some(job) = store.begin_compaction(CompactionLimits { free_bytes_min, ..limits }) else { return };
        self.due = None;
        let stop = Arc::new(AtomicBool::new(false));
        let stopped = stop.clone();
        let run = move || job.run(|| !stopped.load(Ordering::Relaxed));
        match thread::Builder::new().name("compaction".to_owned()).spawn(run) {
            Ok(thread) => self.running = Some(Running { thread, stop, limits }),
            Err(source) => self.retry_later(limits, &StateError::Io { doing: "compacted", source }.into()),
        }
    }

    fn finish(&mut self, committer: &mut Committer, Running { thread, limits, .. }: Running) {
        let compacted = match thread.join().unwrap_or(Err(CompactionError::Interrupted)) {
            Ok(Some(compacted)) if !committer.failed => compacted,
            Ok(_) => return self.retry = RETRY_MIN,
            Err(error) => {
                let store = committer.replica.storage_mut();
                if !matches!(error, CompactionError::NoSpace { live_bytes } if store.request_rewrite(live_bytes)) {
                    self.retry_later(limits, &error);
                }
                return;
            }
        };
        match committer.replica.storage_mut().finish_compaction(compacted) {
            Ok(true) => {
                info!("compacted the state store");
                self.retry = RETRY_MIN;
                Snapshots::remove_retired(committer);
            }
            Ok(false) => self.retry_later(limits, &CompactionError::Interrupted),
            Err(error) => committer.fail(error.to_string()),
        }
    }

    fn retry_later(&mut self, limits: CompactionLimits, error: &CompactionError) {
        let retry_s = self.retry.as_secs();
        match error {
            CompactionError::Interrupted => debug!(retry_s, "a compaction of the state store was interrupted"),
            _ => warn!(%error, retry_s, "cannot compact the state store; deleted records still use disk space"),
        }
        self.due = Some((limits, Instant::now() + self.retry));
        self.retry = RETRY_MAX.min(2 * self.retry);
    }
}
