//! The snapshots that a receiver can resume, and how long they keep the log pinned.

use std::collections::VecDeque;
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use polyarch_protocol::{SnapshotBegin, SnapshotFetch, SnapshotId};
use polyarch_store::Pin;
use tokio::time::{Instant, sleep};

use super::donor::WALKS_MAX;

/// How long an interrupted snapshot is kept for its receiver.
const HOLD: Duration = Duration::from_secs(600);
/// How long a receiver may keep resuming from the same point.
const NO_PROGRESS_MAX: Duration = Duration::from_secs(3_600);

/// One snapshot, over all transfers of it.
pub(super) struct Walk {
    pub(super) begin: SnapshotBegin,
    pub(super) pin: Pin,
    /// The last request, and when the receiver first resumed from that point.
    progress: Mutex<(SnapshotFetch, Instant)>,
}

/// The snapshots that are being sent or were interrupted.
#[derive(Default)]
pub(super) struct Walks {
    /// Includes those that are being sent: a receiver may resume before this node notices that the connection is lost.
    all: Mutex<Vec<Weak<Walk>>>,
    /// Interrupted snapshots with their expiry, oldest first.
    held: Mutex<VecDeque<(Arc<Walk>, Instant)>>,
}

impl Walks {
    pub(super) fn begin(&self, begin: SnapshotBegin, pin: Pin) -> Arc<Walk> {
        let walk = Arc::new(Walk { begin, pin, progress: Mutex::new((SnapshotFetch::default(), Instant::now())) });
        let mut all = self.all.lock();
        all.retain(|walk| walk.strong_count() > 0);
        all.push(Arc::downgrade(&walk));
        walk
    }

    /// The snapshot that a request resumes, if it is still available.
    pub(super) fn resume(&self, request: &SnapshotFetch) -> Option<Arc<Walk>> {
        let id = request.resume.as_ref()?.id;
        let walk = self.all.lock().iter().filter_map(Weak::upgrade).find(|walk| walk.begin.id == id)?;
        self.release(id);
        let mut progress = walk.progress.lock();
        if progress.0 != *request {
            *progress = (request.clone(), Instant::now());
        }
        let is_usable = walk.pin.is_valid() && progress.1.elapsed() < NO_PROGRESS_MAX;
        drop(progress);
        is_usable.then_some(walk)
    }

    /// Keeps an interrupted snapshot for [`HOLD`].
    pub(super) fn hold(self: &Arc<Self>, walk: Arc<Walk>) {
        self.release(walk.begin.id);
        if !walk.pin.is_valid() {
            return;
        }
        let mut held = self.held.lock();
        if held.len() >= WALKS_MAX {
            held.pop_front();
        }
        held.push_back((walk, Instant::now() + HOLD));
        // A weak reference, so that the timer does not keep a stopping node's store open.
        let walks = Arc::downgrade(self);
        tokio::spawn(async move {
            sleep(HOLD).await;
            if let Some(walks) = walks.upgrade() {
                walks.held.lock().retain(|(_, expiry)| *expiry > Instant::now());
            }
        });
    }

    pub(super) fn release(&self, id: SnapshotId) {
        self.held.lock().retain(|(walk, _)| walk.begin.id != id);
    }
}
