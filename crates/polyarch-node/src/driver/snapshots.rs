//! The driver's side of snapshots: pins for those that it sends, and the fetch and merge of one that it receives.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, mpsc};
use std::thread::JoinHandle;

use polyarch_model::api::health::SnapshotView;
use polyarch_protocol::peer::ClusterId;
use polyarch_protocol::{Durability, Input};
use polyarch_store::JoinError;
use polyarch_store::files::Directory;
use polyarch_store::state::DiskState;
use tokio::runtime::Handle;
use tokio::sync::oneshot;
use tracing::{error, warn};

use super::committer::Committer;
use crate::channels::link::LinkHandle;
use crate::channels::{FetchError, Incoming, Pinned, ToDriver};
use crate::peers::snapshots::{Fetch, SnapshotProgress};

/// The most disk space that a merge takes between two looks at the free space.
const MERGE_STEP_BYTES_MAX: u64 = 36 << 20;

type Joined = polyarch_store::Joined<Directory, DiskState>;

/// The snapshots of the driver.
pub(super) struct Snapshots {
    runtime: Handle,
    cluster_id: ClusterId,
    /// The disk space that fetches and merges leave free.
    floor_bytes: u64,
    progress: Arc<SnapshotProgress>,
    /// Snapshot scans that begin once nothing is staged.
    pins: Vec<oneshot::Sender<Pinned>>,
    joining: Joining,
}

/// The state of a snapshot merge.
#[derive(Default)]
enum Joining {
    /// There is no merge.
    #[default]
    No,
    /// The snapshot is complete in its file.
    Due(Box<Incoming>),
    /// The merge runs on its own thread.
    Running(JoinThread),
    /// The merged state waits to be installed.
    Done(Box<Joined>),
}

/// A running merge.
struct JoinThread {
    thread: JoinHandle<()>,
    result: mpsc::Receiver<Result<Joined, JoinError>>,
    stop: Arc<AtomicBool>,
}

impl Snapshots {
    pub(super) fn new(runtime: Handle, cluster_id: ClusterId, floor_bytes: u64) -> Self {
        Self { runtime, cluster_id, floor_bytes, progress: Arc::default(), pins: Vec::new(), joining: Joining::No }
    }

    pub(super) fn request_pin(&mut self, pinned: oneshot::Sender<Pinned>) {
        self.pins.push(pinned);
    }

    pub(super) fn fetched(&mut self, committer: &mut Committer, result: Result<Box<Incoming>, FetchError>) {
        match result {
            Ok(snapshot) => self.joining = Joining::Due(snapshot),
            Err(error) => committer.handle(error.into()),
        }
    }

    /// Whether a complete snapshot waits for its merge or is being merged.
    pub(super) fn is_merging(&self) -> bool {
        !matches!(self.joining, Joining::No)
    }

    /// Whether a merged state is waiting to be installed.
    pub(super) fn awaits_adoption(&self) -> bool {
        matches!(self.joining, Joining::Done(_))
    }

    /// Stops a running merge, and waits for its thread.
    pub(super) fn stop(self) {
        let Joining::Running(JoinThread { thread, stop, .. }) = self.joining else { return };
        stop.store(true, Ordering::Relaxed);
        if thread.join().is_err() {
            error!(
                "the snapshot merge thread panicked; the snapshot is intact on disk and will be merged at the next \
                 start"
            );
        }
    }

    /// An earlier process may have fetched a complete snapshot and not merged it.
    pub(super) fn find_snapshot(&mut self, committer: &mut Committer) {
        let (store, frontier) = committer.replica.storage_and_frontier();
        match store.pending_snapshot(frontier) {
            Ok(Some(snapshot)) if snapshot.is_whole() => {
                committer.handle(Input::SnapshotHeld(snapshot.begun().donor));
                self.joining = Joining::Due(Box::new(snapshot));
            }
            // An incomplete snapshot is resumed with the next request to its donor.
            Ok(_) => {}
            Err(error) => warn!(%error, "cannot read a previously fetched snapshot; fetching a new one"),
        }
    }

    pub(super) fn fetch_snapshot(&mut self, committer: &mut Committer, link: Option<&LinkHandle>) {
        let from = committer.replica.fetches_snapshot_from();
        let (Some(handle), Some(donor)) = (link, from) else {
            return committer.handle(Input::SnapshotFailed("the link to the donor is down".to_owned()));
        };
        let fetch = Fetch {
            connection: handle.connection.clone(),
            donor,
            cluster_id: self.cluster_id,
            files: committer.replica.storage().snapshot_files().clone(),
            floor_bytes: self.floor_bytes(committer, 0),
            progress: self.progress.clone(),
        };
        let driver = committer.inbox.clone();
        self.runtime.spawn(async move {
            // A driver that has stopped finds the file at the next start.
            let _ = driver.send(ToDriver::SnapshotFetched(fetch.run().await.map(Box::new)));
        });
    }

    /// The disk space that a fetch or merge leaves free. On a full disk, the snapshot may be the only way to receive
    /// deletes, so it leaves only a quarter of the reserve to local deletes, and the space for its next step.
    fn floor_bytes(&self, committer: &Committer, step_bytes: u64) -> u64 {
        if !committer.replica.is_full() {
            return self.floor_bytes;
        }
        committer.replica.storage().release_ballast();
        self.floor_bytes / 8 + step_bytes
    }

    pub(super) fn snapshot_view(&self, committer: &Committer) -> Option<SnapshotView> {
        let progress = &self.progress;
        Some(SnapshotView {
            from: committer.replica.fetches_snapshot_from()?,
            is_joining: !matches!(self.joining, Joining::No),
            records: progress.records.load(Ordering::Relaxed),
            bytes: progress.bytes.load(Ordering::Relaxed),
        })
    }

    /// Runs the steps that require that nothing is staged.
    pub(super) fn advance(&mut self, committer: &mut Committer, is_checkpointing: bool) {
        let is_wanted = !self.pins.is_empty() || matches!(self.joining, Joining::Due(_) | Joining::Done(_));
        if !is_wanted || committer.failed {
            // Dropping the senders notifies the tasks that wait for a pin.
            return self.pins.clear();
        }
        if committer.is_staged() && !committer.sync() {
            return;
        }
        let (store, frontier) = committer.replica.storage_and_frontier();
        for sender in std::mem::take(&mut self.pins) {
            match store.pin(frontier) {
                // The scan may have been abandoned.
                Some(pin) => drop(sender.send(Pinned { pin })),
                None => self.pins.push(sender),
            }
        }
        match std::mem::take(&mut self.joining) {
            Joining::Due(snapshot) => self.begin_join(committer, *snapshot),
            Joining::Done(joined) => self.adopt(committer, *joined, is_checkpointing),
            other => self.joining = other,
        }
    }

    fn begin_join(&mut self, committer: &mut Committer, snapshot: Incoming) {
        let (store, frontier) = committer.replica.storage_and_frontier();
        let job = match store.begin_join(snapshot, frontier) {
            Ok(job) => job,
            // Something is staged, or the previous merge has not finished.
            Err(snapshot) => {
                self.joining = Joining::Due(Box::new(snapshot));
                return;
            }
        };
        let (sender, result) = mpsc::channel();
        let (inbox, stop) = (committer.inbox.clone(), Arc::new(AtomicBool::new(false)));
        let stopped = stop.clone();
        let files = committer.replica.storage().snapshot_files().clone();
        let step_bytes = MERGE_STEP_BYTES_MAX.min(2 * self.progress.bytes.load(Ordering::Relaxed));
        let floor_bytes = self.floor_bytes(committer, step_bytes);
        let has_space = move || polyarch_store::unclaimed_bytes(&files).is_none_or(|free| free >= floor_bytes);
        let run = move || {
            // The driver may have stopped; the snapshot stays in its file.
            let _ = sender.send(job.run(|_| !stopped.load(Ordering::Relaxed) && has_space()));
            let _ = inbox.send(ToDriver::Joined);
        };
        match std::thread::Builder::new().name("join".to_owned()).spawn(run) {
            Ok(thread) => self.joining = Joining::Running(JoinThread { thread, result, stop }),
            Err(cause) => committer.handle(Input::SnapshotFailed(cause.to_string())),
        }
    }

    pub(super) fn joined(&mut self, committer: &mut Committer) {
        let Joining::Running(running) = &self.joining else { return };
        match running.result.try_recv() {
            Ok(Ok(joined)) => self.joining = Joining::Done(Box::new(joined)),
            Ok(Err(error)) => self.join_failed(committer, &error),
            Err(_) => self.join_failed(committer, &JoinError::Abandoned("the merge thread panicked".to_owned())),
        }
    }

    fn join_failed(&mut self, committer: &mut Committer, error: &JoinError) {
        self.joining = Joining::No;
        // Another merge of this snapshot would fail again.
        let is_unusable =
            error.is_of_the_snapshot() || matches!(error, JoinError::Abandoned(_) | JoinError::Storage(_));
        // A full disk needs its space, and a later snapshot may be smaller.
        if (is_unusable || committer.replica.is_full())
            && let Ok(Some(snapshot)) = Incoming::open(committer.replica.storage().snapshot_files().clone())
            && let Err(error) = snapshot.remove()
        {
            warn!(%error, "cannot remove an obsolete snapshot");
        }
        committer.handle(Input::SnapshotFailed(error.to_string()));
    }

    /// Replaces the current state with the merged state, if nothing is staged and no checkpoint is running.
    fn adopt(&mut self, committer: &mut Committer, joined: Joined, is_checkpointing: bool) {
        if is_checkpointing || !committer.replica.storage().may_adopt() {
            self.joining = Joining::Done(Box::new(joined));
            return;
        }
        let now = committer.now();
        let (store, frontier) = committer.replica.storage_and_frontier();
        let frontier = match store.adopt(joined, frontier) {
            Ok(frontier) => frontier,
            Err(error) if error.is_fatal() => return committer.fail(error.to_string()),
            Err(error) => return committer.handle(Input::SnapshotFailed(error.to_string())),
        };
        match committer.replica.adopt(frontier, now) {
            Ok(()) => {
                // The write sets that were waiting for the snapshot's data are staged now.
                let publishes_unsynced = committer.durability == Durability::Interval;
                if !publishes_unsynced && committer.is_staged() && !committer.sync() {
                    return;
                }
                committer.publish();
                committer.view.waiters.wake_all();
                Self::remove_retired(committer);
            }
            Err(error) => committer.fail(error.to_string()),
        }
    }

    /// Removes the previous state store once its last reader is gone.
    pub(super) fn remove_retired(committer: &mut Committer) {
        let Some(retired) = committer.replica.storage_mut().take_retired() else { return };
        let remove = move || retired.remove_when_unread(&|| true);
        // Without a thread the next start removes it.
        let _ = std::thread::Builder::new().name("retired-state".to_owned()).spawn(remove);
    }
}
