//! Live state of one keyspace in one placement, as transactions.
//!
//! **Architecture Invariant:** the mirror is an ordinary client. It commits rows only together with their cursor, and
//! only if the stored cursor is unchanged.

use std::cell::{RefCell, RefMut};
use std::convert::Infallible;
use std::pin::Pin;
use std::time::{Duration, Instant};

use futures_util::stream::Peekable;
use futures_util::{FutureExt, StreamExt};
use polyarch_client::{Filter, Refusal, Session, StateCursor, StateEvent, StateWatch};
use tokio::time::{sleep, timeout};
use tokio_postgres::Client;
use tracing::{info, warn};

use crate::error::MirrorError;
use crate::permits::Permits;
use crate::postgres::catalog::Relation;
use crate::postgres::pool::Pool;
use crate::postgres::table::{Change, Position};
use crate::progress::{StreamProgress, TableProgress};
use crate::source::Source;

const RETRY_MIN: Duration = Duration::from_millis(500);
const RETRY_MAX: Duration = Duration::from_secs(15);
/// How long a transaction waits for a node. PostgreSQL ends an idle one after five minutes.
const OUTAGE_MAX: Duration = Duration::from_secs(180);
const COLUMNS_INTERVAL: Duration = Duration::from_secs(60);
/// How often a stream asks whether a site is away. Each request needs a connection.
const GAP_INTERVAL_MIN: Duration = Duration::from_secs(5);
const GAP_INTERVAL_PER_STREAM: Duration = Duration::from_millis(100);
/// A quiet stream is opened again for a new cursor. The node's log would otherwise move past the stored one.
const QUIET_MAX: Duration = Duration::from_secs(3_600);

pub(crate) struct Stream<'a> {
    pub(crate) source: &'a Source,
    pub(crate) updates: &'a Pool,
    /// For transactions with several pages, so that they delay no ordinary update.
    pub(crate) listings: &'a Pool,
    pub(crate) full_listings: &'a Permits,
    pub(crate) table: &'a Relation,
    pub(crate) progress: &'a RefCell<TableProgress>,
    pub(crate) placement: String,
}

/// An open watch.
struct Feed {
    events: Peekable<StateWatch>,
    session: Session,
    stored: Position,
    /// A watch can move to any node that has the token of its start. After a commit, a reset can therefore come from a
    /// node that is missing writes of the table.
    has_committed: bool,
}

impl Feed {
    async fn next(&mut self) -> Result<StateEvent, MirrorError> {
        self.events.next().await.expect("a watch ends only after an error").map_err(watch_error)
    }

    /// Whether the transaction that begins with this event needs no further page.
    fn is_complete(&mut self, event: &StateEvent) -> bool {
        if matches!(event, StateEvent::Keys(update) if update.cursor.is_none()) {
            let next = Pin::new(&mut self.events).peek().now_or_never();
            return matches!(next, Some(Some(Ok(StateEvent::Synced(_)))));
        }
        !matches!(event, StateEvent::Reset)
    }
}

impl Stream<'_> {
    /// Never returns. After each failure, it continues from the position in PostgreSQL.
    pub(crate) async fn run(self) {
        loop {
            if let Err(error) = self.follow().await {
                self.record_failure(&error);
                let delay = (self.progress().lag() / 4).clamp(RETRY_MIN, RETRY_MAX);
                sleep(delay).await;
            }
        }
    }

    fn record_failure(&self, error: &MirrorError) {
        if self.progress().fail(&error.to_string()) {
            warn!(keyspace = self.table.keyspace, placement = self.placement, "retrying: {error}");
        }
    }

    fn progress(&self) -> RefMut<'_, StreamProgress> {
        RefMut::map(self.progress.borrow_mut(), |table| {
            table.streams.entry(self.placement.clone()).or_insert_with(|| StreamProgress::behind_by(0))
        })
    }

    /// Returns when the watch must be opened again.
    async fn follow(&self) -> Result<(), MirrorError> {
        self.progress().begin_change();
        let feed = self.open().await?;
        let columns = async {
            loop {
                sleep(COLUMNS_INTERVAL).await;
                let _permit = self.source.refreshes.acquire().await.expect("the semaphore is never closed");
                // An outage is left to the watch, which can continue a listing at another node.
                if let Some(error) = self.read_columns().await.err().filter(|error| !error.is_transient()) {
                    return error;
                }
            }
        };
        tokio::select! {
            result = self.copy(feed) => result,
            error = columns => Err(error),
            never = self.watch_gap() => match never {},
        }
    }

    async fn watch_gap(&self) -> Infallible {
        loop {
            let permit = self.source.refreshes.acquire().await.expect("the semaphore is never closed");
            // An outage is left to the watch.
            if let Ok(gap) = self.source.gap(&self.placement).await {
                self.progress().gap = gap;
            }
            drop(permit);
            let streams = self.progress.borrow().streams.len() as u32;
            sleep(GAP_INTERVAL_MIN.max(GAP_INTERVAL_PER_STREAM * streams)).await;
        }
    }

    async fn open(&self) -> Result<Feed, MirrorError> {
        let keyspace = &self.table.keyspace;
        let stored =
            self.updates.with(keyspace, async |client| Position::load(client, keyspace, &self.placement).await).await?;
        // Before the watch, so that a stream can start with the last connection that the node permits.
        self.read_columns().await?;
        let session = self.source.client(&self.placement).session();
        if let Some(token) = &stored.token {
            session.join(token).map_err(|_| MirrorError::TableAhead)?;
        }
        let after = stored.cursor.as_deref().and_then(StateCursor::from_bytes).map(Into::into);
        let watch = session.watch_in_parts(keyspace, "", Filter::new(), after).await.map_err(watch_error)?;
        Ok(Feed { events: watch.peekable(), session, stored, has_committed: false })
    }

    async fn read_columns(&self) -> Result<(), MirrorError> {
        let columns = self.source.columns(&self.placement, &self.table.keyspace).await?;
        self.progress().columns = columns;
        Ok(())
    }

    async fn copy(&self, mut feed: Feed) -> Result<(), MirrorError> {
        while let Ok(event) = timeout(QUIET_MAX, feed.next()).await {
            let event = event?;
            self.progress().begin_change();
            let _permit = if matches!(event, StateEvent::Reset) && !feed.has_committed {
                Some(self.full_listings.acquire(&self.table.keyspace).await)
            } else {
                None
            };
            let pool = if feed.is_complete(&event) { self.updates } else { self.listings };
            if !pool.with(&self.table.keyspace, async |client| self.store(client, &mut feed, event).await).await? {
                break;
            }
            if self.progress().commit() {
                info!(keyspace = self.table.keyspace, placement = self.placement, "the table is current");
            }
        }
        Ok(())
    }

    /// The next event of an open transaction, which a short outage does not roll back.
    async fn next_part(&self, feed: &mut Feed) -> Result<StateEvent, MirrorError> {
        let start = Instant::now();
        loop {
            match feed.next().await {
                Err(error) if error.is_transient() && start.elapsed() < OUTAGE_MAX => self.record_failure(&error),
                result => return result,
            }
            sleep(RETRY_MIN).await;
        }
    }

    /// Stores the events up to the next cursor in one transaction. Returns whether it has committed.
    async fn store(&self, client: &mut Client, feed: &mut Feed, mut event: StateEvent) -> Result<bool, MirrorError> {
        let mut change = Change::begin(client, self.table, &self.placement).await?;
        let mut token = None;
        let cursor = loop {
            event = match event {
                StateEvent::Reset if feed.has_committed => return Ok(false),
                StateEvent::Reset => {
                    info!(keyspace = self.table.keyspace, placement = self.placement, "listing all documents");
                    self.progress().listings += 1;
                    change.begin_listing().await?;
                    self.next_part(feed).await?
                }
                StateEvent::Keys(update) => {
                    self.progress().keys += update.keys.len() as u64;
                    if let Some(cursor) = update.cursor {
                        change.write(&update.keys).await?;
                        // It includes the cursor's writes, and unlike the session's token does not grow with restarts.
                        token = Some(update.token);
                        break cursor;
                    }
                    // The node reads the next page while PostgreSQL stores this one.
                    let (next, ()) = tokio::try_join!(self.next_part(feed), change.write(&update.keys))?;
                    self.progress().error = None;
                    next
                }
                StateEvent::Synced(cursor) => break cursor,
                _ => self.next_part(feed).await?,
            };
        };
        let token = token.unwrap_or_else(|| feed.session.token());
        let position = Position { cursor: Some(cursor.to_bytes()), token: Some(token.into()) };
        change.commit(&feed.stored, &position).await?;
        feed.stored = position;
        feed.has_committed = true;
        Ok(true)
    }
}

fn watch_error(error: polyarch_client::Error) -> MirrorError {
    match error.refusal() {
        Some(Refusal::Behind { .. }) => MirrorError::TableAhead,
        _ => error.into(),
    }
}
