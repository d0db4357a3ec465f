//! The fetch of a snapshot for a rebuild. It has its own directory, and is not merged into the damaged state store.

use std::path::Path;
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};

use polyarch_crdt::AppliedSet;
use polyarch_protocol::peer::ClusterId;
use polyarch_store::Rebuild;
use polyarch_transport::Connection;
use tokio::runtime::Handle;
use tokio::task::JoinHandle;
use tracing::{info, warn};

use crate::channels::{FetchError, Incoming};
use crate::peers::snapshots::Fetch;

/// The delay after a failed fetch. It doubles each time.
const RETRY_MIN: Duration = Duration::from_secs(2);
const RETRY_MAX: Duration = Duration::from_secs(600);

/// The snapshot that replaces the damaged records.
pub(super) struct Replacement {
    runtime: Handle,
    cluster_id: ClusterId,
    fetching: Option<Fetching>,
    fetched: Option<Incoming>,
    /// Each failure selects the next donor. An interrupted transfer is none, because its donor can resume it.
    failures: u32,
    not_before: Instant,
}

struct Fetching {
    task: JoinHandle<()>,
    result: mpsc::Receiver<Result<Incoming, FetchError>>,
}

impl Replacement {
    pub(super) fn new(cluster_id: ClusterId) -> Self {
        let runtime = Handle::current();
        Self { runtime, cluster_id, fetching: None, fetched: None, failures: 0, not_before: Instant::now() }
    }

    /// Whether a complete snapshot with these write sets is on disk. One that is missing some is removed.
    pub(super) fn has_all(&mut self, unlogged: &AppliedSet) -> bool {
        if let Some(result) = self.fetching.as_ref().and_then(|fetching| fetching.result.try_recv().ok()) {
            self.fetching = None;
            match result {
                Ok(snapshot) => self.fetched = Some(snapshot),
                Err(FetchError::Interrupted(reason)) => info!(%reason, "resuming the snapshot for the rebuild"),
                Err(FetchError::Failed(reason)) => self.fail(&reason),
            }
        }
        let is_outdated =
            |snapshot: &mut Incoming| snapshot.heads().is_none_or(|has| !has.applied().includes_all(unlogged));
        if let Some(outdated) = self.fetched.take_if(is_outdated) {
            self.fail(&outdated.remove().map_or_else(|error| error.to_string(), |()| "it is outdated".to_owned()));
        }
        self.fetched.is_some()
    }

    /// The write sets of the complete snapshot.
    pub(super) fn applied(&self) -> Option<AppliedSet> {
        Some(self.fetched.as_ref()?.heads()?.applied().clone())
    }

    /// Ends the fetch, and removes a complete snapshot.
    pub(super) fn discard(&mut self) {
        self.stop();
        if let Some(Err(error)) = self.fetched.take().map(Incoming::remove) {
            warn!(%error, "cannot remove a snapshot that is no longer needed");
        }
    }

    /// Begins a fetch, unless one is running or has just failed.
    pub(super) fn fetch(&mut self, directory: &Path, floor_bytes: u64, donors: &[(u32, Connection)]) {
        if self.fetching.is_some() || Instant::now() < self.not_before || donors.is_empty() {
            return;
        }
        let (donor, connection) = donors[self.failures as usize % donors.len()].clone();
        let files = match Rebuild::snapshot_files(directory) {
            Ok(files) => files,
            Err(error) => return self.fail(&error.to_string()),
        };
        let fetch =
            Fetch { connection, donor, cluster_id: self.cluster_id, files, floor_bytes, progress: Arc::default() };
        let (sender, result) = mpsc::channel();
        // The driver may have stopped.
        let task = self.runtime.spawn(async move { drop(sender.send(fetch.run().await)) });
        self.fetching = Some(Fetching { task, result });
    }

    fn fail(&mut self, reason: &str) {
        warn!(%reason, "cannot use a snapshot for the rebuild of the state store; retrying");
        self.not_before = Instant::now() + RETRY_MAX.min(RETRY_MIN * (1 << self.failures.min(16)));
        self.failures += 1;
    }

    pub(super) fn stop(&mut self) {
        if let Some(fetching) = self.fetching.take() {
            fetching.task.abort();
        }
    }
}
