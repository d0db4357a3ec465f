//! Runs [`polyarch_query`] in slices on blocking threads, and keeps its indexes current.

mod build;
mod cache;
mod indexes;
mod keyspace;
mod lookups;
mod maintenance;
mod memory;
mod reports;
mod source;
#[cfg(test)]
mod tests;
mod workers;

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use polyarch_crdt::query::Filter;
use polyarch_model::api::Refusal;
use polyarch_model::api::query::{IndexView, Query, QueryPage};
use polyarch_model::api::users::Access;
use polyarch_model::cluster::catalog::KeyspaceKind;
use polyarch_query::{Run, Selection, proposed_keys, scanned_keys, within};

use crate::access::admission::Client;
use crate::access::permissions::Permissions;
use crate::reads::in_turn;
use crate::rules::lua::RuleBudget;
use crate::view::Found;
pub(crate) use cache::IndexCache;
pub(crate) use indexes::Indexes;
pub(crate) use memory::IndexMemory;
pub(crate) use source::KeyspaceSource;
use workers::ScanWorkers;

/// How long a query holds a scan permit, and the work on indexes their lock, at a time.
const SLICE: Duration = Duration::from_millis(10);
/// How long a lookup can run on the task of its connection.
const LOOKUP_SLICE: Duration = Duration::from_micros(500);
/// How long the node works on one request. Its cursor then has the rest, so no work outlasts a client by more.
const REQUEST_TIME_MAX: Duration = Duration::from_secs(1);

/// The time of one slice of work on a blocking thread.
pub(crate) struct Slice {
    end: Instant,
    rules: RuleBudget,
}

impl Slice {
    pub(crate) fn start() -> Self {
        Self { end: Instant::now() + SLICE, rules: RuleBudget::start() }
    }

    fn on_this_thread(&self) -> Self {
        Self { end: self.end, rules: RuleBudget::start() }
    }

    pub(crate) fn is_over(&self) -> bool {
        Instant::now() >= self.end || self.rules.is_spent()
    }
}

/// Checks a query that may read the keys with some prefixes.
pub(crate) fn select(found: &Found, query: &Query, prefixes: Vec<Bytes>) -> Result<Selection, Refusal> {
    if found.kind != KeyspaceKind::Doc {
        let keyspace = query.keyspace.clone();
        return Err(Refusal::WrongKind { keyspace, kind: found.kind, action: "a query".to_owned() });
    }
    Selection::new(found.catalog.clone(), found.keyspace, query, prefixes)
}

/// A request that first brings the indexes of its keyspace up to date.
pub(crate) struct QueryTask {
    pub(crate) run: Run,
    found: Found,
    needs_plan: bool,
    /// For [`Indexes::current`].
    backlog_target: Option<u64>,
    /// The login whose spare cores it may use.
    client: Option<Arc<Client>>,
}

impl QueryTask {
    pub(crate) fn new(run: Run, found: Found) -> Self {
        Self { needs_plan: run.may_use_indexes(), run, found, backlog_target: None, client: None }
    }

    /// Works for one slice, and returns whether the page is complete. It blocks.
    pub(crate) fn advance(&mut self, indexes: &Indexes, slice: &Slice) -> Result<bool, Refusal> {
        let found = &self.found;
        if self.needs_plan {
            let Some(current) = indexes.current(found, &mut self.backlog_target, slice) else {
                return Ok(false);
            };
            self.run.plan(current);
            self.needs_plan = false;
        }
        let reads = &indexes.reads;
        let workers = ScanWorkers { slice, client: self.client.as_deref(), found, cores: &reads.view.scans };
        self.run.advance(&KeyspaceSource { reads, found }, reads.view.expiry_clock(), &workers)
    }
}

impl Indexes {
    /// Responds with the next page of a query.
    pub(crate) async fn query(self: Arc<Self>, query: Query, permissions: &Permissions) -> Result<QueryPage, Refusal> {
        let mut until = Instant::now() + REQUEST_TIME_MAX;
        let is_report = query.report.is_some();
        let has_rows = is_report && query.after.is_some();
        let found = self.reads.view.resolve(&query.keyspace)?;
        let granted = within(permissions.prefixes(&query.keyspace, Access::Read), &query.prefix);
        self.await_first_builds(&found, &query, until).await;
        let indexes = self.clone();
        let client = Some(permissions.client.clone());
        let is_lookup = lookups::is_lookup(&found, &query, &granted);
        let keyspace = found.keyspace;
        let start = move |slice: &Slice| {
            let run = Run::new(select(&found, &query, granted)?, query)?;
            let mut task = Box::new(QueryTask { client, ..QueryTask::new(run, found) });
            task.advance(&indexes, slice).map(|is_done| (task, is_done))
        };
        let turn = self.reads.scan_turn(&permissions.client).await;
        // An update of the indexes would wait for the queries that read them.
        let is_current = || self.is_idle(keyspace) && self.reads.view.index_backlog.len(keyspace) == Some(0);
        let (mut task, mut is_done) = if is_lookup && is_current() {
            let _turn = turn;
            start(&Slice { end: Instant::now() + LOOKUP_SLICE, ..Slice::start() })?
        } else {
            // Long conditions and cursors take time to parse.
            in_turn(turn, move || start(&Slice::start())).await?
        };
        // Reading the rows of a cursor must not take all the time.
        if has_rows {
            until = Instant::now() + REQUEST_TIME_MAX;
        }
        while !is_done && (Instant::now() < until || !task.run.has_begun()) {
            let indexes = self.clone();
            (task, is_done) = self
                .in_slice(permissions, move |slice| task.advance(&indexes, slice).map(|is_done| (task, is_done)))
                .await?;
        }
        if task.run.misses_paths() {
            let indexes = self.clone();
            let sampling = self.in_slice(permissions, move |_| {
                task.run.sample_paths(&KeyspaceSource { reads: &indexes.reads, found: &task.found })?;
                Ok(task)
            });
            task = sampling.await?;
        }
        let mut page = if is_report {
            let indexes = self.clone();
            self.in_slice(permissions, move |_| Ok(task.run.into_page(&indexes.scans))).await?
        } else {
            task.run.into_page(&self.scans)
        };
        page.token = self.reads.view.published().token;
        Ok(page)
    }

    /// After a start, a query that may use an index leaves the cores to its build. A build that takes longer lets each
    /// request scan for one slice, so that no client times out.
    async fn await_first_builds(&self, found: &Found, query: &Query, until: Instant) {
        let may_use_index = !query.conditions.is_empty() || query.sort.is_some() || query.totals.is_some();
        let is_own = |index: &IndexView| index.keyspace == found.catalog.name_of(found.keyspace);
        while may_use_index && self.awaited().iter().any(is_own) && Instant::now() < until {
            tokio::time::sleep(SLICE).await;
        }
    }

    /// The first keys after `after` that may match a filter at any time, and the key after which more may follow. It
    /// blocks for about one slice.
    pub(crate) fn candidate_keys(
        &self,
        found: &Found,
        filter: &Filter,
        (prefix, after): (&Bytes, Option<&[u8]>),
        limit: usize,
    ) -> Result<(Vec<Bytes>, Option<Bytes>), Refusal> {
        let slice = Slice::start();
        let indexes = self.current(found, &mut None, &slice);
        let Some(keys) = indexes.and_then(|indexes| proposed_keys(indexes, filter, prefix, after, limit)) else {
            let source = KeyspaceSource { reads: &self.reads, found };
            return scanned_keys(&source, filter, (prefix, after), limit, &|| slice.is_over());
        };
        let next = keys.last().filter(|_| keys.len() == limit).cloned();
        Ok((keys, next))
    }

    /// Runs work on a blocking thread, after the scans that are already waiting.
    async fn in_slice<T: Send + 'static>(
        &self,
        permissions: &Permissions,
        work: impl FnOnce(&Slice) -> Result<T, Refusal> + Send + 'static,
    ) -> Result<T, Refusal> {
        in_turn(self.reads.scan_turn(&permissions.client).await, move || work(&Slice::start())).await
    }
}
