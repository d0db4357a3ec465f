//! The root or one placement while it runs: a driver, a service and links.
//!
//! **Architecture Invariant:** instances share only what [`Process`] has, and no log, catalog, ledger or connection.

pub(crate) mod data;
mod start;

use std::sync::Arc;
use std::time::Duration;

use polyarch_crdt::merge::MergeRules;
use polyarch_transport::Endpoint;
use tokio::sync::{Semaphore, watch};
use tokio::task::JoinHandle;
use tracing::warn;

use crate::access::passwords::Passwords;
use crate::channels::ToDriver;
use crate::config::settings::NodeSettings;
use crate::driver::{LastCheckpoint, RestartVotes, hand_over};
use crate::host::LineCounter;
use crate::host::addresses::Addresses;
use crate::metrics::Collector;
use crate::peers::dialling::Seeds;
use crate::security::certificates::Certificates;
use crate::security::jwt::Verifier;
use crate::service::Service;
use crate::service::placements::Registry;
use crate::telemetry::gateway_stats::AllGatewayStats;

/// How long a stop waits for the last responses to be delivered.
const STREAMS_END_MAX: Duration = Duration::from_secs(5);

/// What the instances of a node share.
pub(crate) struct Process {
    /// The settings of the root.
    pub(crate) settings: Arc<NodeSettings>,
    /// The cluster's name.
    pub(crate) cluster: String,
    pub(crate) server_id: u32,
    pub(crate) endpoint: Endpoint,
    pub(crate) addresses: Arc<Addresses>,
    pub(crate) certificates: Arc<Certificates>,
    pub(crate) placements: Arc<Registry>,
    pub(crate) passwords: Arc<Passwords>,
    pub(crate) jwt: Option<Arc<Verifier>>,
    pub(crate) gateways: Arc<AllGatewayStats>,
    pub(crate) scan_permits: Arc<Semaphore>,
    pub(crate) index_memory: Arc<crate::query::IndexMemory>,
    pub(crate) rules: MergeRules,
    pub(crate) restart: RestartVotes,
    pub(crate) dropped_log_lines: Option<LineCounter>,
}

/// Dropped without [`Instance::stop`], it stops without waiting.
pub(crate) struct Instance {
    pub(crate) service: Arc<Service>,
    pub(crate) seeds: Seeds,
    /// Only if the node serves metrics.
    pub(crate) collector: Option<Arc<Collector>>,
    /// Closed once the driver has ended.
    pub(crate) running: watch::Receiver<()>,
    settings: NodeSettings,
    driver_thread: Option<std::thread::JoinHandle<Option<LastCheckpoint>>>,
    tasks: Vec<JoinHandle<()>>,
    /// Its drop closes the accepted connections.
    _open: watch::Sender<()>,
}

impl Instance {
    /// Makes another voter the leader, if this one leads.
    pub(crate) async fn hand_over(&self) {
        hand_over(&self.service.driver, &self.settings).await;
    }

    /// Accepts no new connections, makes accepted writes durable, and waits until their responses are sent.
    pub(crate) async fn stop(&mut self) -> Option<LastCheckpoint> {
        self.begin_stop();
        let mut checkpoint = None;
        if let Some(thread) = self.driver_thread.take() {
            match tokio::task::spawn_blocking(move || thread.join()).await {
                Ok(Ok(last)) => checkpoint = last,
                _ => warn!("the driver thread panicked"),
            }
        }
        let _ = tokio::time::timeout(STREAMS_END_MAX, self.service.streams.all_closed()).await;
        let audit = self.service.access.audit.clone();
        let _ = tokio::task::spawn_blocking(move || audit.finish()).await;
        let indexes = self.service.indexes.clone();
        indexes.await_idle().await;
        checkpoint.map(|checkpoint| checkpoint.followed_by(move |heads| indexes.finish(heads)))
    }

    fn begin_stop(&mut self) {
        self.tasks.drain(..).for_each(|task| task.abort());
        self.service.indexes.interrupt();
        // The driver may have ended already.
        let _ = self.service.driver.send(ToDriver::Stop);
    }
}

impl Drop for Instance {
    fn drop(&mut self) {
        self.begin_stop();
    }
}
