//! Runs [`polyarch_query`] in slices on blocking threads, and keeps its indexes current.

mod build;
mod cache;
mod indexes;
mod lookups;
mod source;
mod workers;

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use polyarch_crdt::query::Filter;
use polyarch_protocol::Event;
use polyarch_protocol::catalog::KeyspaceKind;
use polyarch_protocol::client::Refusal;
use polyarch_protocol::query::{IndexReport, IndexState, IndexView, Query, QueryPage};
use polyarch_protocol::users::Access;
use polyarch_query::{Run, Selection, proposed_keys, scanned_keys, within};

use super::Service;
use super::access::permissions::Permissions;
use super::admission::Client;
use super::lua_rules::{RuleBudget, ScanPermit};
use super::reads::Found;
use super::usage::ScanTurn;
use crate::tasks::blocking;
pub(crate) use cache::IndexCache;
pub(crate) use indexes::{IndexMemory, Indexes};
pub(super) use source::KeyspaceSource;
use workers::ScanWorkers;

/// How long a query holds a scan permit, and the work on indexes their lock, at a time.
const SLICE: Duration = Duration::from_millis(10);
/// How long a lookup can run on the task of its connection.
const LOOKUP_SLICE: Duration = Duration::from_micros(500);
/// How long the node works on one request. Its cursor then has the rest, so no work outlasts a client by more.
const REQUEST_TIME_MAX: Duration = Duration::from_secs(1);

/// The time of one slice of work on a blocking thread.
pub(super) struct Slice {
    end: Instant,
    rules: RuleBudget,
}

impl Slice {
    pub(super) fn start() -> Self {
        Self { end: Instant::now() + SLICE, rules: RuleBudget::start() }
    }

    fn on_this_thread(&self) -> Self {
        Self { end: self.end, rules: RuleBudget::start() }
    }

    pub(super) fn is_over(&self) -> bool {
        Instant::now() >= self.end || self.rules.is_spent()
    }
}

/// Checks a query that may read the keys with some prefixes.
pub(super) fn select(found: &Found, query: &Query, prefixes: Vec<Bytes>) -> Result<Selection, Refusal> {
    if found.kind != KeyspaceKind::Doc {
        let keyspace = query.keyspace.clone();
        return Err(Refusal::WrongKind { keyspace, kind: found.kind, action: "a query".to_owned() });
    }
    Selection::new(found.catalog.clone(), found.keyspace, query, prefixes)
}

/// A request that first brings the indexes of its keyspace up to date.
pub(super) struct QueryTask {
    pub(super) run: Run,
    found: Found,
    needs_plan: bool,
    /// For [`Indexes::current`].
    backlog_target: Option<u64>,
    /// The login whose spare cores it may use.
    client: Option<Arc<Client>>,
}

impl QueryTask {
    pub(super) fn new(run: Run, found: Found) -> Self {
        Self { needs_plan: run.may_use_indexes(), run, found, backlog_target: None, client: None }
    }

    /// Works for one slice, and returns whether the page is complete. It blocks.
    pub(super) fn advance(&mut self, service: &Service, slice: &Slice) -> Result<bool, Refusal> {
        let found = &self.found;
        if self.needs_plan {
            let Some(indexes) = service.indexes.current(service, found, &mut self.backlog_target, slice) else {
                return Ok(false);
            };
            self.run.plan(indexes);
            self.needs_plan = false;
        }
        let workers = ScanWorkers { slice, client: self.client.as_deref(), found, cores: &service.view.scans };
        self.run.advance(&KeyspaceSource { service, found }, service.view.expiry_clock(), &workers)
    }
}

impl Service {
    /// Responds with the next page of a query.
    pub(super) async fn query(self: Arc<Self>, query: Query, permissions: &Permissions) -> Result<QueryPage, Refusal> {
        let mut until = Instant::now() + REQUEST_TIME_MAX;
        let is_report = query.report.is_some();
        let has_rows = is_report && query.after.is_some();
        let found = self.resolve(&query.keyspace)?;
        let granted = within(permissions.prefixes(&query.keyspace, Access::Read), &query.prefix);
        self.await_first_builds(&found, &query, until).await;
        let service = self.clone();
        let client = Some(permissions.client.clone());
        let is_lookup = lookups::is_lookup(&found, &query, &granted);
        let keyspace = found.keyspace;
        let start = move |slice: &Slice| {
            let run = Run::new(select(&found, &query, granted)?, query)?;
            let mut task = Box::new(QueryTask { client, ..QueryTask::new(run, found) });
            task.advance(&service, slice).map(|is_done| (task, is_done))
        };
        let permit = self.scan_permit(&permissions.client).await;
        // An update of the indexes would wait for the queries that read them.
        let is_current = || self.indexes.is_idle(keyspace) && self.view.index_backlog.len(keyspace) == Some(0);
        let (mut task, mut is_done) = if is_lookup && is_current() {
            let _permit = permit;
            start(&Slice { end: Instant::now() + LOOKUP_SLICE, ..Slice::start() })?
        } else {
            // Long conditions and cursors take time to parse.
            with_permit(permit, start).await?
        };
        // Reading the rows of a cursor must not take all the time.
        if has_rows {
            until = Instant::now() + REQUEST_TIME_MAX;
        }
        while !is_done && (Instant::now() < until || !task.run.has_begun()) {
            let service = self.clone();
            (task, is_done) = self
                .in_slice(permissions, move |slice| task.advance(&service, slice).map(|is_done| (task, is_done)))
                .await?;
        }
        if task.run.misses_paths() {
            let service = self.clone();
            let sampling = self.in_slice(permissions, move |_| {
                task.run.sample_paths(&KeyspaceSource { service: &service, found: &task.found })?;
                Ok(task)
            });
            task = sampling.await?;
        }
        let mut page = if is_report {
            let service = self.clone();
            self.in_slice(permissions, move |_| Ok(task.run.into_page(&service.indexes.scans))).await?
        } else {
            task.run.into_page(&self.indexes.scans)
        };
        page.token = self.view.published().token;
        Ok(page)
    }

    /// After a start, a query that may use an index leaves the cores to its build. A build that takes longer lets each
    /// request scan for one slice, so that no client times out.
    async fn await_first_builds(&self, found: &Found, query: &Query, until: Instant) {
        let may_use_index = !query.conditions.is_empty() || query.sort.is_some() || query.totals.is_some();
        let is_own = |index: &IndexView| index.keyspace == found.catalog.name_of(found.keyspace);
        while may_use_index && self.indexes.awaited(&self.view).iter().any(is_own) && Instant::now() < until {
            tokio::time::sleep(SLICE).await;
        }
    }

    /// Why the indexes keep the node from being ready, if they do.
    pub(crate) fn unready_index(&self) -> Option<String> {
        let awaited = self.indexes.awaited(&self.view);
        let entries: u64 = awaited.iter().filter_map(|index| index.entries).sum();
        (!awaited.is_empty()).then(|| format!("this node is building its indexes, which have {entries} entries so far"))
    }

    /// The first keys after `after` that may match a filter at any time, and the key after which more may follow. It
    /// blocks for about one slice.
    pub(super) fn candidate_keys(
        &self,
        found: &Found,
        filter: &Filter,
        (prefix, after): (&Bytes, Option<&[u8]>),
        limit: usize,
    ) -> Result<(Vec<Bytes>, Option<Bytes>), Refusal> {
        let slice = Slice::start();
        let indexes = self.indexes.current(self, found, &mut None, &slice);
        let Some(keys) = indexes.and_then(|indexes| proposed_keys(indexes, filter, prefix, after, limit)) else {
            let source = KeyspaceSource { service: self, found };
            return scanned_keys(&source, filter, (prefix, after), limit, &|| slice.is_over());
        };
        let next = keys.last().filter(|_| keys.len() == limit).cloned();
        Ok((keys, next))
    }

    /// The indexes of one keyspace, or of all.
    pub(crate) fn index_report(
        &self,
        keyspace: Option<&str>,
        permissions: &Permissions,
    ) -> Result<IndexReport, Refusal> {
        let catalog = self.view.published().catalog;
        let only = keyspace.map(|name| self.resolve(name)).transpose()?.map(|found| found.keyspace);
        let mut report = IndexReport::default();
        for keyspace in catalog.indexed_keyspaces().filter(|id| only.is_none_or(|only| only == *id)) {
            report.indexes.extend(self.indexes.views(&catalog, keyspace));
        }
        for view in &mut report.indexes {
            if !permissions.may_inspect() && !permissions.allows(&view.keyspace, b"", Access::Read) {
                view.entries = None;
                view.bytes = None;
            }
        }
        if only.is_none() {
            report.suggestions = self.indexes.scans.suggestions(&catalog);
        }
        Ok(report)
    }

    /// The indexes of all keyspaces.
    pub(crate) fn index_views(&self) -> Vec<IndexView> {
        let catalog = self.view.published().catalog;
        catalog.indexed_keyspaces().flat_map(|keyspace| self.indexes.views(&catalog, keyspace)).collect()
    }

    /// An alarm for each index that is dropped.
    pub(super) fn index_alarms(&self) -> Vec<Event> {
        let dropped = self.index_views().into_iter().filter(|view| view.state == IndexState::Dropped);
        dropped.map(|view| Event::IndexDropped { keyspace: view.keyspace, paths: view.paths }).collect()
    }

    /// Loads the cached indexes, and then maintains the indexes and their cache until the node stops.
    pub(crate) async fn maintain_indexes(self: Arc<Self>) {
        self.with_index_cache(IndexCache::load).await;
        self.indexes.cache.end_loading();
        tokio::join!(self.clone().update_indexes(), self.maintain_index_cache());
    }

    async fn maintain_index_cache(self: &Arc<Self>) {
        loop {
            tokio::time::sleep(Duration::from_secs(1)).await;
            if self.indexes.cache.is_in_use(&self.view.published().catalog) {
                self.with_index_cache(IndexCache::maintain).await;
            }
        }
    }

    /// Runs work on a blocking thread, which logs in the current span.
    pub(crate) async fn with_index_cache(self: &Arc<Self>, work: fn(&IndexCache, &Self)) {
        let service = self.clone();
        let span = tracing::Span::current();
        // The node works without the cache.
        let _ = tokio::task::spawn_blocking(move || span.in_scope(|| work(&service.indexes.cache, &service))).await;
    }

    /// Builds and updates the indexes. It needs no scan permit, so it never waits behind scans.
    async fn update_indexes(self: Arc<Self>) {
        /// Changes that arrive within this time are applied together. A query applies them itself.
        const PAUSE: Duration = Duration::from_millis(50);
        loop {
            let service = self.clone();
            let has_work = self.indexes.is_in_use(&self.view.published().catalog)
                && blocking(move || Ok(service.indexes.maintain(&service, &Slice::start()))).await.unwrap_or(false);
            // This ends the start even if no probe or query arrives.
            self.indexes.awaited(&self.view);
            if !has_work {
                // The timeout lets a dropped index be built again.
                let _ = tokio::time::timeout(Duration::from_secs(1), self.view.index_backlog.changed.notified()).await;
                tokio::time::sleep(PAUSE).await;
            }
        }
    }

    /// Runs work on a blocking thread, after the scans that are already waiting.
    async fn in_slice<T: Send + 'static>(
        &self,
        permissions: &Permissions,
        work: impl FnOnce(&Slice) -> Result<T, Refusal> + Send + 'static,
    ) -> Result<T, Refusal> {
        with_permit(self.scan_permit(&permissions.client).await, work).await
    }
}

async fn with_permit<T: Send + 'static>(
    permit: ScanTurn,
    work: impl FnOnce(&Slice) -> Result<T, Refusal> + Send + 'static,
) -> Result<T, Refusal> {
    let working = blocking(move || {
        let _permit = ScanPermit::hold(permit);
        work(&Slice::start())
    });
    working.await
}
