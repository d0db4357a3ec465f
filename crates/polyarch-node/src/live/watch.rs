//! Watch requests, which wait for the next changes in the log.
//!
//! A client requests the next page when it has handled the last, so a slow watcher holds no memory on the node.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use polyarch_model::api::users::Access;
use polyarch_model::api::watch::{Cursor, WatchRequest};
use polyarch_model::api::{Refusal, Response};
use polyarch_model::cluster::catalog::Catalog;
use polyarch_model::watch::{WatchStep, Watcher};
use polyarch_query::within;
use tokio::task::coop::consume_budget;
use tokio::task::yield_now;
use tokio::time::{Instant, timeout_at};

use super::current::with_current;
use super::{LiveViews, WAIT_MAX};
use crate::access::credential::CachedPermissions;
use crate::access::permissions::Permissions;
use crate::view::listeners::{Interest, Subscription};
use crate::view::{Published, View, work_on_log};

/// A connection's position in the log after its last watch request.
pub(crate) struct Watch {
    watcher: Watcher,
    subscription: Option<Subscription>,
}

impl Watch {
    /// Follows the keys of a request that the client may read.
    fn subscribe(&mut self, view: &View, request: &WatchRequest, catalog: &Catalog, permissions: &Permissions) {
        let Some(keyspace) = request.after.as_ref().map(Cursor::keyspace) else { return };
        let prefixes = within(permissions.prefixes(&keyspace.to_string(), Access::Read), &request.prefix);
        if !self.subscription.as_ref().is_some_and(|subscription| subscription.follows(&prefixes)) {
            self.subscription =
                catalog.kind(keyspace).map(|kind| view.listeners.subscribe(keyspace, kind, prefixes, Interest::All));
        }
    }
}

impl LiveViews {
    /// Responds with the next changes, or without any when the wait ends. `kept` is the watcher of the connection's last
    /// request, which saves a seek in the log.
    pub(crate) async fn watch(
        &self,
        request: &WatchRequest,
        kept: &mut Option<Box<Watch>>,
        permissions: &mut CachedPermissions,
    ) -> Result<Response, Refusal> {
        let _counted = Counted::new(&self.waiting);
        let until = Instant::now() + Duration::from_millis(u64::from(request.wait_ms)).min(WAIT_MAX);
        let mut advanced = self.reads.view.advanced();
        let published = self.reads.view.published();
        let mut watch = match kept.take().filter(|watch| watch.watcher.continues(request)) {
            Some(watch) => watch,
            None => {
                let watcher = Watcher::new(request, self.reads.cluster_id, &published.catalog, &published.applied)?;
                Box::new(Watch { watcher, subscription: None })
            }
        };
        let mut events = Vec::new();
        while request.after.is_some() {
            let Published { catalog, applied, .. } = self.reads.view.published();
            watch.subscribe(&self.reads.view, request, &catalog, permissions.current());
            let Watch { watcher, subscription } = &mut *watch;
            let log = &self.reads.log;
            let shared = self.reads.view.listeners.log(log);
            subscription.as_ref().inspect(|subscription| _ = subscription.skip(watcher));
            match (work_on_log(log, watcher.position(), || watcher.poll(&shared, &catalog, &applied))?, subscription) {
                (WatchStep::Events(found), _) => events = found,
                (WatchStep::Idle, Some(subscription)) => {
                    _ = timeout_at(until, subscription.changed(watcher, &mut advanced)).await;
                }
                (WatchStep::Again | WatchStep::Idle, _) => yield_now().await,
            }
            if let Some(refusal) = self.reads.view.availability.get().refusal() {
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
        let mut page = watch.watcher.page(events);
        if !page.events.is_empty() {
            let client = permissions.current().client.clone();
            page = with_current(page, &watch.watcher, &self.reads, &client).await?;
            // Access may have been revoked before the values were written.
            let permissions = permissions.current();
            permissions.check_watch(request)?;
            permissions.filter_events(&mut page.events);
        }
        // If the page has ended early, the next request does not continue this watcher, and seeks.
        *kept = Some(watch);
        Ok(Response::Changes(Box::new(page)))
    }
}

/// Counts a request for as long as it runs.
pub(crate) struct Counted<'a>(&'a AtomicUsize);

impl<'a> Counted<'a> {
    pub(crate) fn new(count: &'a AtomicUsize) -> Self {
        count.fetch_add(1, Ordering::Relaxed);
        Self(count)
    }
}

impl Drop for Counted<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}
