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
mod current;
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
#[cfg(test)]
mod tests;
mod watch;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use polyarch_model::api::Refusal;
use polyarch_model::api::state::{StatePage, StatePosition, StateRequest};
use tokio::task::coop::consume_budget;
use tokio::task::yield_now;
use tokio::time::{Instant, timeout, timeout_at};

use crate::access::credential::CachedPermissions;
use crate::access::usage::ScanTurn;
use crate::query::Indexes;
use crate::reads::{Reads, in_turn};
pub(crate) use follower::Follower;
use reader::KeyReader;
use selection::Selection;
pub(crate) use watch::{Counted, Watch};

/// The longest that a request may wait for a change.
const WAIT_MAX: Duration = Duration::from_secs(60);
/// How long a node that is behind a cursor waits before it resets the client's copy.
const CATCH_UP_MAX: Duration = Duration::from_secs(1);

/// The live views and the watches of one instance. Each connection keeps its own [`Follower`] and [`Watch`].
pub(crate) struct LiveViews {
    reads: Arc<Reads>,
    indexes: Arc<Indexes>,
    server_id: u32,
    next_page_number: AtomicU64,
    waiting: AtomicUsize,
}

impl LiveViews {
    pub(crate) fn new(reads: Arc<Reads>, indexes: Arc<Indexes>, server_id: u32) -> Self {
        Self { reads, indexes, server_id, next_page_number: AtomicU64::new(1), waiting: AtomicUsize::new(0) }
    }

    /// The number of requests that wait for a change.
    pub(crate) fn waiting(&self) -> usize {
        self.waiting.load(Ordering::Relaxed)
    }

    /// Responds with the next page, which is empty if the wait ends. `kept` is the follower of the connection's last
    /// request.
    pub(crate) async fn follow_state(
        &self,
        request: &StateRequest,
        kept: &mut Option<Box<Follower>>,
        permissions: &mut CachedPermissions,
    ) -> Result<StatePage, Refusal> {
        let _counted = Counted::new(&self.waiting);
        let until = Instant::now() + Duration::from_millis(u64::from(request.wait_ms)).min(WAIT_MAX);
        let follower = match kept.take().filter(|follower| follower.last_page == request.previous) {
            Some(follower) => Some(follower),
            None => self.resume_follower(request, permissions).await?,
        };
        let (mut follower, mut page) = self.next_state_page(request, follower, permissions, until).await?;
        page.id = (self.server_id, self.next_page_number.fetch_add(1, Ordering::Relaxed));
        page.token = self.reads.view.published().token;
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
        let mut advanced = self.reads.view.advanced();
        loop {
            let selection = Selection::of(&self.reads.view, request, Some(cursor.keyspace()), permissions)?;
            let is_behind = !cursor.is_included_in(&selection.applied)
                || (selection.is_expiring() && selection.now_ms < cursor.clock_ms());
            if !is_behind {
                return Ok(
                    Follower::resume(&self.reads, &selection, &position, request.position.is_none()).map(Box::new)
                );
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
        &self,
        request: &StateRequest,
        mut current: Option<Box<Follower>>,
        permissions: &mut CachedPermissions,
        until: Instant,
    ) -> Result<(Box<Follower>, StatePage), Refusal> {
        let mut advanced = self.reads.view.advanced();
        let mut followed = current.as_deref().map(Follower::keyspace).or(request.followed());
        loop {
            // Other users' changes must not keep the thread busy.
            consume_budget().await;
            let selection = Selection::of(&self.reads.view, request, followed, permissions)?;
            followed = Some(selection.found.keyspace);
            let mut follower = match current.take().take_if(|follower| follower.adapt_to(&selection)) {
                Some(follower) => follower,
                None => Box::new(Follower::start(&self.reads, &selection)?),
            };
            match follower.poll_log(&self.reads, &selection, &selection.applied) {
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
                let turn = self.reads.scan_turn(&permissions.current().client).await;
                (follower, page) = match self.read_state_page(follower, selection, turn).await {
                    Err(Refusal::WatchGap) => continue,
                    read => read?,
                };
                // Access may have been revoked during the read.
                if !follower.adapt_to(&Selection::of(&self.reads.view, request, followed, permissions)?) {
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
        &self,
        mut follower: Box<Follower>,
        selection: Selection,
        turn: ScanTurn,
    ) -> Result<(Box<Follower>, StatePage), Refusal> {
        let reads = self.reads.clone();
        let indexes = self.indexes.clone();
        let reading = in_turn(turn, move || {
            let page = follower.next_page(&KeyReader::new(&reads, &indexes, &selection))?;
            Ok((follower, page))
        });
        reading.await
    }
}
