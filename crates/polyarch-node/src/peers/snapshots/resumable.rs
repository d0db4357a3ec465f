//! The snapshots that a receiver can resume, and how long they keep the log pinned.

use std::collections::VecDeque;
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use polyarch_model::replication::snapshot::{SnapshotBegin, SnapshotId};
use polyarch_model::replication::snapshot_transfer::SnapshotFetch;
use polyarch_store::Pin;
use tokio::time::{Instant, sleep};

use super::donor::SNAPSHOTS_MAX;

/// How long an interrupted snapshot is kept for its receiver.
const HOLD: Duration = Duration::from_secs(600);
/// How long a receiver may keep resuming from the same point.
const NO_PROGRESS_MAX: Duration = Duration::from_secs(3_600);
/// How long a restricted site may resume a snapshot, because it can feign progress.
const SITE_AGE_MAX: Duration = Duration::from_hours(24);

/// One snapshot, over all transfers of it.
pub(super) struct ResumableSnapshot {
    pub(super) begin: SnapshotBegin,
    pub(super) pin: Pin,
    /// The restricted site that receives it.
    site: Option<u32>,
    begun: Instant,
    /// The last request, and when the receiver first resumed from that point.
    progress: Mutex<(SnapshotFetch, Instant)>,
}

/// The snapshots that are being sent or were interrupted.
#[derive(Default)]
pub(super) struct ResumableSnapshots {
    /// Includes those that are being sent: a receiver may resume before this node notices that the connection is lost.
    all: Mutex<Vec<Weak<ResumableSnapshot>>>,
    /// Interrupted snapshots with their expiry, oldest first.
    held: Mutex<VecDeque<(Arc<ResumableSnapshot>, Instant)>>,
}

impl ResumableSnapshots {
    pub(super) fn begin(&self, begin: SnapshotBegin, pin: Pin, site: Option<u32>) -> Arc<ResumableSnapshot> {
        // Otherwise one site could displace the snapshots of all others.
        self.held.lock().retain(|(held, _)| site.is_none() || held.site != site);
        let snapshot = Arc::new(ResumableSnapshot {
            begin,
            pin,
            site,
            begun: Instant::now(),
            progress: Mutex::new((SnapshotFetch::default(), Instant::now())),
        });
        let mut all = self.all.lock();
        all.retain(|snapshot| snapshot.strong_count() > 0);
        all.push(Arc::downgrade(&snapshot));
        snapshot
    }

    /// The snapshot that a request resumes, if it is still available.
    pub(super) fn resume(&self, request: &SnapshotFetch) -> Option<Arc<ResumableSnapshot>> {
        let id = request.resume.as_ref()?.id;
        let snapshot = self.all.lock().iter().filter_map(Weak::upgrade).find(|snapshot| snapshot.begin.id == id)?;
        self.release(id);
        let mut progress = snapshot.progress.lock();
        if progress.0 != *request {
            *progress = (request.clone(), Instant::now());
        }
        let is_too_old = snapshot.site.is_some() && snapshot.begun.elapsed() >= SITE_AGE_MAX;
        let is_usable = snapshot.pin.is_valid() && !is_too_old && progress.1.elapsed() < NO_PROGRESS_MAX;
        drop(progress);
        is_usable.then_some(snapshot)
    }

    /// Keeps an interrupted snapshot for [`HOLD`].
    pub(super) fn hold(self: &Arc<Self>, snapshot: Arc<ResumableSnapshot>) {
        self.release(snapshot.begin.id);
        if !snapshot.pin.is_valid() {
            return;
        }
        let mut held = self.held.lock();
        if held.len() >= SNAPSHOTS_MAX {
            held.pop_front();
        }
        held.push_back((snapshot, Instant::now() + HOLD));
        // A weak reference, so that the timer does not keep a stopping node's store open.
        let snapshots = Arc::downgrade(self);
        tokio::spawn(async move {
            sleep(HOLD).await;
            if let Some(snapshots) = snapshots.upgrade() {
                snapshots.held.lock().retain(|(_, expiry)| *expiry > Instant::now());
            }
        });
    }

    pub(super) fn release(&self, id: SnapshotId) {
        self.held.lock().retain(|(snapshot, _)| snapshot.begin.id != id);
    }
}
