//! The last step of a bootstrap: the node that created the cluster sets its voters.
//!
//! A file in that node's data directory records the step until it is done. The replicated state alone is not enough,
//! because a node that joins with an empty disk may not have received the voters yet.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use polyarch_model::api::admin::Command;
use polyarch_model::api::{Request, Verb};
use tokio::runtime::Handle;
use tokio::time::{Instant, sleep};
use tracing::{info, warn};

use crate::access::admission::Client;
use crate::config::settings::NodeSettings;
use crate::directory::VOTERS_PENDING_FILE;
use crate::service::Service;
use crate::service::local::LocalConnection;
use crate::service::principal::Principal;

const ATTEMPT_MS_MAX: u32 = 15_000;
const RETRY_PAUSE: Duration = Duration::from_millis(250);
/// How often the same obstacle is logged.
const REMINDER_INTERVAL: Duration = Duration::from_secs(10);

/// The voters that this node has yet to set, if any.
pub(crate) struct FirstVoters {
    marker: PathBuf,
    voters: Vec<u32>,
    is_pending: AtomicBool,
}

impl FirstVoters {
    pub(crate) fn new(settings: &NodeSettings) -> Self {
        let marker = settings.config.data_dir.join(VOTERS_PENDING_FILE);
        Self { is_pending: AtomicBool::new(marker.exists()), marker, voters: settings.bootstrap.voters.clone() }
    }

    pub(crate) fn is_pending(&self) -> bool {
        self.is_pending.load(Ordering::Relaxed)
    }

    /// Tries until the change succeeds, or an operator has set several voters.
    pub(crate) async fn set(self: Arc<Self>, service: Arc<Service>) {
        if !self.is_pending() {
            return;
        }
        let client = Principal::trusted(Arc::new(Client::new("bootstrap", Some(Verb::Administer))), &service);
        let connection = LocalConnection::open(service.clone(), client, &Handle::current());
        let mut logged = (String::new(), Instant::now());
        while !self.voters.is_empty() && !has_several_voters(&service) {
            let command = Command::SetVoters { voters: self.voters.clone(), is_new_group: false };
            let Err(refusal) = connection.call(Request::command(command, ATTEMPT_MS_MAX)).await else {
                break;
            };
            let reason = refusal.to_string();
            if reason != logged.0 || logged.1.elapsed() >= REMINDER_INTERVAL {
                info!(voters = ?self.voters, "waiting to set the voters: {reason}");
                logged = (reason, Instant::now());
            }
            sleep(RETRY_PAUSE).await;
        }
        if let Err(error) = std::fs::remove_file(&self.marker) {
            warn!(%error, file = %self.marker.display(), "cannot remove a file; the next start tries again");
        }
        self.is_pending.store(false, Ordering::Relaxed);
    }
}

/// A group begins with one voter, and keeps only that one if the first change fails.
fn has_several_voters(service: &Service) -> bool {
    service.view.published().catalog.certification().leader().is_some_and(|leader| leader.voters.voters.len() > 1)
}
