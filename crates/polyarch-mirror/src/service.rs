//! The lock of each table, its streams, and the reports of their state.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::convert::Infallible;
use std::pin::pin;
use std::time::{Duration, Instant};

use futures_util::stream::{self, FuturesUnordered, StreamExt};
use tokio::net::TcpListener;
use tokio::time::sleep;
use tokio_postgres::Client;
use tracing::{info, warn};

use crate::error::MirrorError;
use crate::metrics;
use crate::permits::Permits;
use crate::postgres::catalog::Relation;
use crate::postgres::database::{Database, promptly};
use crate::postgres::pool::Pool;
use crate::postgres::table::{self, Position};
use crate::postgres::{status, view};
use crate::progress::{StreamProgress, TableProgress};
use crate::source::Source;
use crate::stream::Stream;

/// The interval of reports, and of attempts to connect and to get the lock.
const TICK: Duration = Duration::from_secs(1);
const DISCOVERY_INTERVAL: Duration = Duration::from_secs(10);
const VIEW_INTERVAL: Duration = Duration::from_secs(60);
/// Fewer than a pool has connections, so that large updates do not wait for listings.
const SHARED_LISTINGS: usize = 1;

/// The mirror of some keyspaces. All its work runs in the task that awaits it.
pub struct Mirror {
    source: Source,
    database: Database,
    updates: Pool,
    listings: Pool,
    full_listings: Permits,
    targets: Vec<Target>,
}

/// The table and the view of a keyspace.
struct Target {
    table: Relation,
    view: Relation,
    progress: RefCell<TableProgress>,
    /// Whether the settings have proven right. No later error ends the process.
    has_started: Cell<bool>,
}

impl Mirror {
    /// A mirror that has not connected yet.
    ///
    /// # Errors
    /// [`MirrorError::LongName`].
    pub fn new(source: Source, database: Database, keyspaces: &[String]) -> Result<Self, MirrorError> {
        let mut targets = Vec::new();
        for keyspace in BTreeSet::from_iter(keyspaces) {
            targets.push(Target {
                table: Relation::new(&database, keyspace, "")?,
                view: Relation::new(&database, keyspace, "_view")?,
                progress: RefCell::default(),
                has_started: Cell::new(false),
            });
        }
        let updates = Pool::new(database.clone(), keyspaces);
        let listings = Pool::new(database.clone(), keyspaces);
        let full_listings = Permits::new(SHARED_LISTINGS, keyspaces);
        Ok(Self { source, database, updates, listings, full_listings, targets })
    }

    /// Keeps the tables current, and serves metrics at the listener. It returns only an error of the start that
    /// retries cannot fix. It can be cancelled at any time.
    pub async fn run(&self, listener: Option<TcpListener>) -> MirrorError {
        let mut tables: FuturesUnordered<_> = self.targets.iter().map(|target| self.maintain(target)).collect();
        let render = || metrics::render(self.targets.iter().map(|target| (&*target.table.keyspace, &target.progress)));
        tokio::select! {
            Some(error) = tables.next() => error,
            never = metrics::serve(listener, render) => match never {},
        }
    }

    async fn maintain(&self, target: &Target) -> MirrorError {
        let mut logged = String::new();
        loop {
            let Err(error) = self.attach(target).await;
            if !error.is_transient() && !target.has_started.get() {
                return error;
            }
            if matches!(error, MirrorError::ResponseTimeout) {
                self.updates.close_idle();
                self.listings.close_idle();
            }
            let message = error.to_string();
            let was_active = std::mem::take(&mut target.progress.borrow_mut().is_active);
            for stream in target.progress.borrow_mut().streams.values_mut() {
                stream.fail(&message);
            }
            if was_active || message != logged {
                warn!(keyspace = target.table.keyspace, "retrying: {message}");
                logged = message;
            }
            sleep(TICK).await;
        }
    }

    /// Runs the table's streams for as long as one connection has its lock.
    async fn attach(&self, target: &Target) -> Result<Infallible, MirrorError> {
        let keyspace = &target.table.keyspace;
        let mut client = self.database.connect().await?;
        // Listings need this privilege.
        promptly(client.batch_execute("BEGIN; CREATE TEMPORARY TABLE probe (); ROLLBACK")).await??;
        target.lock(&client).await?;
        target.view.exists(&client).await?;
        if !target.table.exists(&client).await? {
            self.source.check(keyspace).await?;
            table::create(&mut client, &target.table).await?;
        }
        // A standby then replaces a mirror that hangs.
        client.batch_execute("SET idle_session_timeout = '30s'").await?;
        let mut streams = status::load(&client, keyspace).await?;
        streams.retain(|(placement, _)| self.source.selects(placement));
        let known: Vec<String> = streams.iter().map(|(placement, _)| placement.clone()).collect();
        status::select(&client, keyspace, &known).await?;
        let streams = streams.into_iter().collect();
        target.progress.replace(TableProgress { is_active: true, streams, ..TableProgress::default() });
        target.has_started.set(true);
        tokio::select! {
            result = target.report(&mut client) => result,
            never = self.follow_placements(target, known) => match never {},
        }
    }

    /// Runs a stream for each placement that is known or is found later.
    async fn follow_placements(&self, target: &Target, mut placements: Vec<String>) -> Infallible {
        let mut discoveries = pin!(stream::unfold(Duration::ZERO, async |delay| {
            sleep(delay).await;
            Some((self.source.placements().await, DISCOVERY_INTERVAL))
        }));
        let Self { source, updates, listings, full_listings, .. } = self;
        let Target { table, progress, .. } = target;
        let mut started = BTreeSet::new();
        let mut running = FuturesUnordered::new();
        loop {
            for placement in placements.drain(..).filter(|placement| started.insert(placement.clone())) {
                running.push(Stream { source, updates, listings, full_listings, table, progress, placement }.run());
            }
            tokio::select! {
                Some(found) = discoveries.next() => {
                    let error = found.as_ref().err().map(|error| format!("cannot find new placements: {error}"));
                    progress.borrow_mut().warning = error;
                    placements = found.unwrap_or_default();
                }
                Some(()) = running.next() => {}
            }
        }
    }
}

impl Target {
    /// It polls, because a waiting statement would keep PostgreSQL from vacuuming.
    async fn lock(&self, client: &Client) -> Result<(), MirrorError> {
        let key = self.table.lock_key();
        let mut is_standby = false;
        while promptly(client.execute("SELECT WHERE pg_try_advisory_lock($1)", &[&key])).await?? == 0 {
            if !is_standby {
                info!(keyspace = self.table.keyspace, "another mirror has the table; waiting as a standby");
                self.progress.take();
                is_standby = true;
            }
            sleep(TICK).await;
        }
        Ok(())
    }

    /// Keeps the view and the stored state current.
    async fn report(&self, client: &mut Client) -> Result<Infallible, MirrorError> {
        let mut defined = None;
        let mut defined_at = Instant::now();
        let mut view_error = None;
        let mut logged = None;
        let oid = promptly(self.table.oid(client)).await??;
        while promptly(self.table.oid(client)).await?? == oid {
            let mut progress = self.progress.borrow().clone();
            promptly(Position::check_kept(client, &self.table.keyspace, &progress.synced())).await??;
            let trigger_warning = promptly(table::trigger_warning(client, &self.table)).await??;
            let columns = progress.columns();
            let disagreements = progress.disagreements();
            let disagreement = disagreements.values().next().cloned();
            let wanted = Some((columns.clone(), disagreements.clone()));
            // Before any stream has read its declarations, the view would lose its columns.
            let is_known = progress.streams.values().any(StreamProgress::is_current);
            if is_known && (defined != wanted || defined_at.elapsed() > VIEW_INTERVAL) {
                let result = promptly(view::define(client, &self.view, &self.table, &columns, &disagreements)).await?;
                view_error = result.err().map(|error| format!("the view {} is outdated: {error}", self.view));
                defined = wanted;
                defined_at = Instant::now();
            }
            progress.warning = trigger_warning.or(progress.warning).or(view_error.clone()).or(disagreement);
            if let Some(warning) = progress.warning.as_ref().filter(|_| progress.warning != logged) {
                warn!(keyspace = self.table.keyspace, "{warning}");
            }
            promptly(status::report(client, &self.table, &progress)).await??;
            logged = progress.warning;
            sleep(TICK).await;
        }
        Err(MirrorError::Replaced)
    }
}
