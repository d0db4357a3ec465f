//! Watch requests, which wait for the next changes in the log.
//!
//! A client requests the next page when it has handled the last, so a slow watcher holds no memory on the node.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use polyarch_protocol::client::{Refusal, Response, WatchRequest};
use polyarch_protocol::{WatchStep, Watcher};
use tokio::task::coop::consume_budget;
use tokio::task::yield_now;
use tokio::time::{Instant, timeout_at};

use super::Service;
use super::access::principal::CachedPermissions;
use crate::long_work::work_on_log;

/// The longest that a request may wait for a change.
pub(super) const WAIT_MAX: Duration = Duration::from_secs(60);

impl Service {
    /// Responds with the next changes, or without any when the wait ends. `kept` is the watcher of the connection's last
    /// request, which saves a seek in the log.
    pub(super) async fn watch(
        &self,
        request: &WatchRequest,
        kept: &mut Option<Watcher>,
        permissions: &mut CachedPermissions,
    ) -> Result<Response, Refusal> {
        let _counted = Counted::new(&self.waiting_watches);
        let until = Instant::now() + Duration::from_millis(u64::from(request.wait_ms)).min(WAIT_MAX);
        let mut advanced = self.view.advanced();
        let published = self.view.published();
        let mut watcher = match kept.take().filter(|watcher| watcher.continues(request)) {
            Some(watcher) => watcher,
            None => Watcher::new(request, self.cluster_id, &published.catalog, &published.applied)?,
        };
        let mut events = Vec::new();
        while request.after.is_some() {
            let published = self.view.published();
            let log = &self.donor.log;
            match work_on_log(log, watcher.position(), || watcher.poll(log, &published.catalog, &published.applied))? {
                WatchStep::Events(found) => events = found,
                WatchStep::Again => yield_now().await,
                WatchStep::Idle => _ = timeout_at(until, advanced.changed()).await,
            }
            if let Some(refusal) = self.view.availability.get().refusal() {
                return Err(refusal);
            }
            // A change of a user is a write, so it also ends the wait.
            let permissions = permissions.current();
            permissions.check_watch(request)?;
            permissions.filter_events(&mut events);
            if !events.is_empty() || Instant::now() >= until {
                break;
            }
            // Other users' changes must not keep the thread busy.
            consume_budget().await;
        }
        Ok(Response::Changes(Box::new(kept.insert(watcher).page(events))))
    }
}

/// Counts a request for as long as it runs.
pub(super) struct Counted<'a>(&'a AtomicUsize);

impl<'a> Counted<'a> {
    pub(super) fn new(count: &'a AtomicUsize) -> Self {
        count.fetch_add(1, Ordering::Relaxed);
        Self(count)
    }
}

impl Drop for Counted<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}
