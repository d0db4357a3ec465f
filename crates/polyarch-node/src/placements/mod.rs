//! The placements of a node. One task opens those that the node stores, joins those that its certificate permits,
//! advertises them in the root, and creates and erases them on request.
//!
//! Each placement is an `Instance` with its own `Replica`, `Driver` and store. Instances share the endpoint, the
//! certificate and the gateways, but no log, applied-set or catalog. (Rejected: shared links and one catalog. A range
//! move needs its record in the applied-set of its data, and a relay would see forwarded values.)
//!
//! **Architecture Invariant:** a node sends a placement's data only to a node whose certificate permits it, or to a
//! client that is authorized in it. Records of the root only advertise holders, because every member can write them.
//!
//! **Architecture Invariant:** a connection changes its placement only by a new login, and a request never falls back
//! to the root.
//!
//! **Architecture Invariant:** readiness, and a command about a whole node, cover the placements or name those that
//! they leave out (`coverage.rs` in `polyarch-cli`).
//!
//! **Architecture Invariant:** a cluster without placements opens no additional file, thread or connection.

mod commands;
mod opening;
mod plan;
mod site_statuses;
mod supervisor;

use std::collections::BTreeSet;
use std::sync::Arc;

use polyarch_transport::PlacementName;
use tokio::sync::{Notify, mpsc, watch};
use tokio::task::JoinHandle;

use crate::driver::LastCheckpoint;
use crate::instance::Process;
use crate::metrics::Collector;
use crate::service::Service;
use crate::service::placements::Change;
use supervisor::Supervisor;

/// The handle of that task. Dropped without [`Placements::stop`], the placements stop without waiting.
pub(crate) struct Placements {
    task: JoinHandle<Vec<LastCheckpoint>>,
    stop: Arc<Notify>,
    /// Closed when the task has ended.
    running: watch::Receiver<()>,
}

impl Placements {
    /// Opens the `stored` placements before it returns, so that a gateway knows all tokens from its start.
    pub(crate) fn start(
        process: Arc<Process>,
        root: Arc<Service>,
        stored: BTreeSet<PlacementName>,
        changes: mpsc::Receiver<Change>,
        collectors: watch::Sender<Vec<Arc<Collector>>>,
    ) -> Self {
        let mut supervisor = Supervisor::new(process, root, stored, collectors);
        supervisor.open_stored();
        let stop = Arc::new(Notify::new());
        let (is_running, running) = watch::channel(());
        let stopped = stop.clone();
        let task = tokio::spawn(async move {
            let _is_running = is_running;
            supervisor.run(changes, &stopped).await
        });
        Self { task, stop, running }
    }

    /// Completes when the driver of a placement has ended without a stop. The other placements are then stopped.
    pub(crate) async fn failed(&self) {
        let _ = self.running.clone().changed().await;
    }

    pub(crate) async fn stop(&mut self) -> Vec<LastCheckpoint> {
        self.stop.notify_one();
        (&mut self.task).await.unwrap_or_default()
    }
}

impl Drop for Placements {
    fn drop(&mut self) {
        self.task.abort();
    }
}
