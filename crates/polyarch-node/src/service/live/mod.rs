//! Live state: a listing of keys, and then each key again when a read of it has changed.
//!
//! The log only names the keys that have changed, and their values come from reads. A client requests the next page when
//! it has handled the last, so a slow client skips versions.
//!
//! A connection keeps one `Follower`, which holds about 2 MiB each of changed keys, of keys that are being sent, and of
//! deadlines. Its position in the log precedes its listing.
//!
//! - **Batches.** The store has no snapshots. After the follower has read the changed keys, it reads the log up to the
//!   published applied-set. If a batch in that part has one of the keys, the follower reads that batch's keys too, for
//!   at most 64 rounds. (Rejected: reading under the lock of the publication, which would delay writers.)
//! - **Moves between nodes.** A read can be ahead of the follower's position, so the cursor also has the write sets
//!   that the reads may have seen. A node resumes only if it has them all, and waits 1 s for them.
//! - **Rules and grants.** The cursor has a hash of the readable prefixes, and of the catalog's parts that determine a
//!   read. Another hash causes a reset. Types are hashed last, so a node recognizes a hash that only omits the newest
//!   types. It then searches the selected documents for their names, and continues if no document has them.
//! - **Deadlines.** The follower schedules the next deadline of each key that it reads. It scans the prefix for
//!   deadlines when it resumes, and when it passes the last deadline that fitted in its schedule.
//! - **Filters.** A filtered view lists the candidates of an index, if one serves its conditions. It remembers up to 2
//!   MiB of the keys that it has sent, so that a change of another document sends nothing. The conditions are part of
//!   the selection that its cursor names.
//! - **Limits.** A view with a limit keeps the positions of its documents, and of 32 more. Changed keys update them,
//!   and a query continues from the last one if too few remain.

mod changed;
mod follower;
mod leaders;
mod new_types;
mod page;
mod pass;
mod reader;
mod scan;
mod schedule;
mod selection;
mod sent;

use std::sync::Arc;
use std::time::Duration;

use polyarch_protocol::client::{Refusal, StatePage, StatePosition, StateRequest};
use tokio::task::coop::consume_budget;
use tokio::task::yield_now;
use tokio::time::{Instant, timeout, timeout_at};

use super::Service;
use super::access::principal::CachedPermissions;
use super::lua_rules::ScanPermit;
use super::usage::ScanTurn;
use super::watch::{Counted, WAIT_MAX};
use crate::tasks::blocking;
pub(super) use follower::Follower;
use selection::Selection;

/// How long a node that is behind a cursor waits before it resets the client's copy.
const CATCH_UP_MAX: Duration = Duration::from_secs(1);

impl Service {
    /// Responds with the next page, which is empty if the wait ends. `kept` is the follower of the connection's last
    /// request.
    pub(super) async fn follow_state(
        self: &Arc<Self>,
        request: &StateRequest,
        kept: &mut Option<Box<Follower>>,
        permissions: &mut CachedPermissions,
    ) -> Result<StatePage, Refusal> {
        let _counted = Counted::new(&self.meters.waiting_watches);
        let until = Instant::now() + Duration::from_millis(u64::from(request.wait_ms)).min(WAIT_MAX);
        let follower = match kept.take().filter(|follower| follower.last_page == request.previous) {
            Some(follower) => Some(follower),
            None => self.resume_follower(request, permissions).await?,
        };
        let (mut follower, mut page) = self.next_state_page(request, follower, permissions, until).await?;
        page.id = (self.server_id, self.streams.take_number());
        page.token = self.view.published().token;
        follower.last_page = Some(page.id);
        *kept = Some(follower);
        Ok(page)
    }

    /// Returns `None` if the client has no copy that this node can bring up to date.
    async fn resume_follower(
        &self,
        request: &StateRequest,
        permissions: &mut CachedPermissions,
    ) -> Result<Option<Box<Follower>>, Refusal> {
        let Some(position) = request.position.clone().or_else(|| request.after.clone().map(StatePosition::from)) else {
            return Ok(None);
        };
        let cursor = &position.cursor;
        let until = Instant::now() + CATCH_UP_MAX;
        let mut advanced = self.view.advanced();
        loop {
            let selection = Selection::of(self, request, Some(cursor.keyspace()), permissions)?;
            let is_behind = !cursor.is_included_in(&selection.applied)
                || (selection.is_expiring() && selection.now_ms < cursor.clock_ms());
            if !is_behind {
                return Ok(Follower::resume(self, &selection, &position, request.position.is_none()).map(Box::new));
            }
            if Instant::now() >= until {
                return Ok(None);
            }
            let _ = timeout_at(until, advanced.changed()).await;
        }
    }

    /// Runs a follower until it has a page to send. A follower that is missing or cannot continue is replaced with one
    /// that lists all keys.
    async fn next_state_page(
        self: &Arc<Self>,
        request: &StateRequest,
        mut current: Option<Box<Follower>>,
        permissions: &mut CachedPermissions,
        until: Instant,
    ) -> Result<(Box<Follower>, StatePage), Refusal> {
        let mut advanced = self.view.advanced();
        let mut followed = current.as_deref().map(Follower::keyspace).or(request.followed());
        loop {
            // Other users' changes must not keep the thread busy.
            consume_budget().await;
            let selection = Selection::of(self, request, followed, permissions)?;
            followed = Some(selection.found.keyspace);
            let mut follower = match current.take().take_if(|follower| follower.adapt_to(&selection)) {
                Some(follower) => follower,
                None => Box::new(Follower::start(self, &selection)?),
            };
            match follower.poll_log(self, &selection, &selection.applied) {
                Err(Refusal::WatchGap) => continue,
                polled => drop(polled?),
            }
            let is_late = Instant::now() >= until;
            let mut page = StatePage::default();
            let was_synced = follower.is_synced();
            let idle_time = follower.idle_time(selection.now_ms);
            if follower.is_catching_up() {
                yield_now().await;
            } else if is_late || idle_time.is_zero() {
                let permit = self.scan_permit(&permissions.current().client).await;
                (follower, page) = match self.clone().read_state_page(follower, selection, permit).await {
                    Err(Refusal::WatchGap) => continue,
                    read => read?,
                };
                // Access may have been revoked during the read.
                if !follower.adapt_to(&Selection::of(self, request, followed, permissions)?) {
                    continue;
                }
            } else {
                let wait = idle_time.min(until.saturating_duration_since(Instant::now()));
                let _ = timeout(wait, follower.changed(&mut advanced)).await;
            }
            if is_late || page.is_reset || (page.cursor.is_some() && !was_synced) || !page.keys.is_empty() {
                return Ok((follower, page));
            }
            current = Some(follower);
        }
    }

    async fn read_state_page(
        self: Arc<Self>,
        mut follower: Box<Follower>,
        selection: Selection,
        permit: ScanTurn,
    ) -> Result<(Box<Follower>, StatePage), Refusal> {
        let reading = blocking(move || {
            let _permit = ScanPermit::hold(permit);
            let page = follower.next_page(&self, &selection)?;
            Ok((follower, page))
        });
        reading.await
    }
}
