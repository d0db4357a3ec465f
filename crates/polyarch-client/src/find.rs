//! Queries of documents by their content.

use std::collections::{BTreeSet, VecDeque};
use std::fmt;
use std::sync::{Mutex, PoisonError};

use bytes::Bytes;
use futures_util::stream::{self, StreamExt};
use polyarch_model::api::query::{
    GroupTotal, PAGE_DOCUMENTS_MAX, Query, QueryFault, QueryPage, QueryWarning, ReportRow, Totals, WarningCause,
};
use polyarch_model::api::state::StateRequest;
use polyarch_model::api::{Read, Response};
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::client::Client;
use crate::error::Error;
use crate::filter::{Filter, pointer};
use crate::record::Record;
use crate::report::ReportOptions;
use crate::scan::{Convert, Page, ScanStream, shown};
use crate::state::StateWatch;
use crate::typed;

/// A query of a `doc` keyspace. Created by [`Client::find`] or [`Documents::find`](crate::Documents::find).
///
/// Read it with [`all`](Self::all), [`documents`](Self::documents) or [`next`](Self::next), follow it with
/// [`live`](Self::live), or add it up with [`count`](Self::count), [`sum_as`](Self::sum_as) or [`sum_by`](Self::sum_by).
///
/// A query is not a snapshot. It returns each document that matches throughout the query once, and only documents that
/// match as returned. In a session, it includes the writes that the session has seen. An index changes the cost of a
/// query, and never its result.
#[must_use = "a query reads nothing until a document, a page or a total is requested"]
pub struct Find<T = Record> {
    pub(crate) pages: Pages,
    pub(crate) convert: Convert<T>,
}

/// How the nodes have run a [`Find`] so far.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct QueryPlan {
    /// The paths of the index that served the last request, or `None` if that request scanned.
    pub index: Option<Vec<String>>,
    /// The number of documents that all requests have read.
    pub examined: u64,
    /// What the query could not compare or add. Each is also logged once with `tracing`.
    pub warnings: Vec<QueryWarning>,
}

/// The part of a query that does not depend on the type of its documents.
pub(crate) struct Pages {
    pub(crate) client: Client,
    pub(crate) query: Query,
    /// The documents of the current page that were not returned yet.
    rest: VecDeque<(Bytes, Record)>,
    /// How many more documents the limit allows to be fetched.
    remaining: u64,
    is_done: bool,
    plan: QueryPlan,
}

/// # Queries
impl Client {
    /// Starts a query for the documents that match a filter, in key order.
    ///
    /// ```no_run
    /// use polyarch_client::Filter;
    ///
    /// # async fn example(client: polyarch_client::Client) -> Result<(), polyarch_client::Error> {
    /// let mut newest = client.find("orders", Filter::new().equal("customer", "ada")).sort("created").reverse().limit(20);
    /// while let Some((key, record)) = newest.next().await? {
    ///     println!("{key:?}: {:?}", record.single_value()?);
    /// }
    /// let revenue = client.find("orders", Filter::new().equal("stage", "sent")).sum("total").await?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn find(&self, keyspace: &str, filter: Filter) -> Find {
        let mut query = Query::new(keyspace);
        query.conditions = filter.conditions;
        let pages = Pages {
            client: self.clone(),
            query,
            rest: VecDeque::new(),
            remaining: u64::MAX,
            is_done: false,
            plan: QueryPlan::default(),
        };
        Find { pages, convert: |_, _, record| Ok(record) }
    }
}

impl Find {
    /// Deserializes each document as [`Documents::get`](crate::Documents::get) does.
    pub fn typed<T: DeserializeOwned>(self) -> Find<T> {
        Find { pages: self.pages, convert: |keyspace, key, record| typed::decode(keyspace, key, &record) }
    }
}

impl<T> Find<T> {
    /// Selects only the keys that begin with `prefix`.
    pub fn prefix(mut self, prefix: impl AsRef<[u8]>) -> Self {
        self.pages.query.prefix = Bytes::copy_from_slice(prefix.as_ref());
        self
    }

    /// Selects only this key and greater keys.
    pub fn start(mut self, key: impl AsRef<[u8]>) -> Self {
        self.pages.query.start = Bytes::copy_from_slice(key.as_ref());
        self
    }

    /// Selects only the keys that are less than this key.
    pub fn end(mut self, key: impl AsRef<[u8]>) -> Self {
        self.pages.query.end = Some(Bytes::copy_from_slice(key.as_ref()));
        self
    }

    /// Orders the documents by the value at a path without `*`: absent, null, booleans, numbers, strings, then arrays and
    /// objects. Keys order ties. Without a suitable index, the query fails after 10,000 documents.
    ///
    /// A `-` before the path makes its order descending.
    pub fn sort(mut self, path: &str) -> Self {
        self.pages.query.sort = None;
        self.pages.query.options.then_by.clear();
        self.then_sort(path)
    }

    /// Orders the ties of the earlier paths, as in `.sort("stage").then_sort("-created")`.
    pub fn then_sort(mut self, path: &str) -> Self {
        let descending = path.strip_prefix('-').map(|path| format!("-{}", pointer(path)));
        self.pages.query.add_sort(descending.unwrap_or_else(|| pointer(path)));
        self
    }

    /// Leaves out the first results, at most 100,000. A cursor continues behind them.
    pub fn skip(mut self, documents: u64) -> Self {
        self.pages.query.options.skip = documents.try_into().unwrap_or(u32::MAX);
        self
    }

    /// Returns only the values at these paths, and [no contexts](Self::without_contexts).
    pub fn fields(mut self, paths: &[impl AsRef<str>]) -> Self {
        self.pages.query.options.fields = paths.iter().map(|path| pointer(path.as_ref())).collect();
        self
    }

    /// Conditions and totals use this value if an object does not have the member, as `#[serde(default)]` does.
    pub fn with_default(mut self, path: &str, value: impl Into<Value>) -> Self {
        let path = pointer(path);
        let defaults = &mut self.pages.query.options.defaults;
        defaults.retain(|(other, _)| *other != path);
        defaults.push((path, value.into().to_string().into()));
        self
    }

    /// Follows the results as [live state](Client::watch_state). An order needs a limit of at most 1,000, and
    /// [`StateUpdate::order`](crate::StateUpdate::order) reports it. If a document leaves, the next one follows.
    ///
    /// # Errors
    /// As [`Client::watch_matching`], and if the query has a start, an end, a cursor, a skip or selected fields.
    pub async fn watch(self) -> Result<StateWatch, Error> {
        let (client, request) = self.pages.into_state_request()?;
        StateWatch::of(&client, request).await
    }

    /// Reverses the order.
    pub fn reverse(mut self) -> Self {
        self.pages.query.is_reverse = true;
        self
    }

    /// Ends the query after this many documents. Default: no limit.
    pub fn limit(mut self, documents_max: u64) -> Self {
        self.pages.remaining = documents_max;
        self
    }

    /// Sets the maximum number of documents in each page, from 1 to the default of 1,000.
    pub fn page_records(mut self, records_max: u32) -> Self {
        self.pages.query.limit = records_max.clamp(1, PAGE_DOCUMENTS_MAX);
        self
    }

    /// Continues at [`Page::next`] of the same query, which may come from another node or process.
    pub fn after(mut self, cursor: impl AsRef<[u8]>) -> Self {
        self.pages.query.after = Some(Bytes::copy_from_slice(cursor.as_ref()));
        self
    }

    /// Omits the contexts, which makes the query faster. [`Record::shown`] then selects nothing, so do not write such a
    /// record back.
    pub fn without_contexts(mut self) -> Self {
        self.pages.query.has_contexts = false;
        self
    }

    /// Returns the next page of records, or `None` after the last page.
    ///
    /// A node works on one request for about a second, so a page can be short or empty before the end.
    ///
    /// # Errors
    /// As [`Client::get`]. [`Refusal::Query`](crate::Refusal::Query) with a [`QueryFault`] if the query is
    /// invalid. The query keeps its position, so the call can be repeated.
    pub async fn next_page(&mut self) -> Result<Option<Page>, Error> {
        self.pages.next_page().await
    }

    /// Returns the next key and its document, or `None` after the last one. Fetches pages as needed.
    ///
    /// # Errors
    /// As [`Find::next_page`]. [`Error::Decode`] if a document is not a valid `T`; the next call continues after it.
    pub async fn next(&mut self) -> Result<Option<(Bytes, T)>, Error> {
        let Some((key, record)) = self.pages.next().await? else { return Ok(None) };
        let document = (self.convert)(&self.pages.query.keyspace, &key, record)?;
        Ok(Some((key, document)))
    }

    /// Converts the query into a [`Stream`](crate::Stream) of keys and documents.
    pub fn into_stream(self) -> ScanStream<T> {
        let keyspace = self.pages.query.keyspace.clone();
        let next = |mut pages: Pages| async move { Ok(pages.next().await?.map(|entry| (entry, pages))) };
        ScanStream::of(keyspace, stream::try_unfold(self.pages, next).boxed(), self.convert)
    }

    /// Counts the matching documents.
    ///
    /// # Errors
    /// As [`Find::next_page`].
    pub async fn count(&mut self) -> Result<u64, Error> {
        Ok(self.totals(None, None).await?.first().map_or(0, |total| total.count))
    }

    /// Adds the numbers at a path of the matching documents. The result is an exact decimal, which can have more digits
    /// than a float. Under a `*`, only the elements that meet the conditions are added.
    ///
    /// # Errors
    /// As [`Find::next_page`].
    pub async fn sum(&mut self, path: &str) -> Result<String, Error> {
        let total = self.totals(Some(path), None).await?.pop();
        Ok(total.and_then(|total| total.sum).unwrap_or_else(|| "0".to_owned()))
    }

    /// Counts the matching documents and adds their numbers at `sum`, for each value at `by`. Without `by`, there is one
    /// total. The order, the limit and the position of the query do not affect totals.
    ///
    /// # Errors
    /// As [`Find::next_page`], also if there are more than 10,000 groups.
    pub async fn totals(&mut self, sum: Option<&str>, by: Option<&str>) -> Result<Vec<GroupTotal>, Error> {
        let mut query = self.pages.query.clone();
        query.totals = Some(Totals::new(sum.map(pointer), by.map(pointer)));
        Ok(self.pages.last_page(query, |_| {}).await?.totals)
    }

    /// Computes a report of the matching documents. Under a `*`, it has only the elements that meet the conditions.
    /// The order, the limit and the position of the query do not affect it.
    ///
    /// # Errors
    /// As [`Find::next_page`]. [`Refusal::Report`](crate::Refusal::Report) if the report is invalid or too large.
    pub async fn report(&mut self, report: &ReportOptions) -> Result<Vec<ReportRow>, Error> {
        self.report_with_progress(report, |_| {}).await
    }

    /// Like [`report`](Self::report). About once a second, `progress` receives the number of examined documents.
    ///
    /// # Errors
    /// As [`Find::report`].
    pub async fn report_with_progress(
        &mut self,
        report: &ReportOptions,
        progress: impl FnMut(u64),
    ) -> Result<Vec<ReportRow>, Error> {
        let mut query = self.pages.query.clone();
        query.report = Some(report.0.clone().into());
        Ok(self.pages.last_page(query, progress).await?.rows)
    }

    /// The index and the work of the requests so far.
    pub fn plan(&self) -> &QueryPlan {
        &self.pages.plan
    }
}

impl<T> fmt::Debug for Find<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Find").field("query", &self.pages.query).finish_non_exhaustive()
    }
}

impl Pages {
    pub(crate) fn into_state_request(self) -> Result<(Client, StateRequest), Error> {
        let Pages { client, query, remaining, .. } = self;
        let is_bounded = !query.start.is_empty() || query.end.is_some() || query.after.is_some();
        if is_bounded || query.options.skip > 0 || !query.options.fields.is_empty() {
            let cause = "a live view has only a prefix, conditions, an order and a limit";
            return Err(Error::Refused(QueryFault::Invalid.refusal(cause)));
        }
        let mut request = StateRequest::default();
        request.keyspace = query.keyspace;
        request.prefix = query.prefix;
        request.conditions = query.conditions;
        request.options.limit = (remaining < u64::MAX).then(|| remaining.try_into().unwrap_or(u32::MAX));
        request.options.sort = query.sort.into_iter().chain(query.options.then_by).collect();
        request.options.is_reverse = query.is_reverse;
        request.options.defaults = query.options.defaults;
        Ok((client, request))
    }

    async fn next_page(&mut self) -> Result<Option<Page>, Error> {
        if !self.rest.is_empty() {
            let records = self.rest.drain(..).collect();
            return Ok(Some(Page { records, next: self.query.after.clone() }));
        }
        if self.is_done || self.remaining == 0 {
            return Ok(None);
        }
        let mut query = self.query.clone();
        query.limit = query.limit.min(u32::try_from(self.remaining).unwrap_or(u32::MAX));
        let QueryPage { documents, next, .. } = self.fetch(query).await?;
        self.remaining = self.remaining.saturating_sub(documents.len() as u64);
        self.is_done = next.is_none();
        self.query.after.clone_from(&next);
        Ok(Some(Page { records: documents.into_iter().filter_map(shown).collect(), next }))
    }

    pub(crate) async fn next(&mut self) -> Result<Option<(Bytes, Record)>, Error> {
        loop {
            if let Some(record) = self.rest.pop_front() {
                return Ok(Some(record));
            }
            match self.next_page().await? {
                Some(page) => self.rest = page.records.into(),
                None => return Ok(None),
            }
        }
    }

    /// The page that has the totals or the rows of a query.
    async fn last_page(&mut self, mut query: Query, mut progress: impl FnMut(u64)) -> Result<QueryPage, Error> {
        query.sort = None;
        query.options.skip = 0;
        query.is_reverse = false;
        query.after = None;
        loop {
            let page = self.fetch(query.clone()).await?;
            if page.next.is_none() {
                return Ok(page);
            }
            progress(self.plan.examined);
            query.after = page.next;
        }
    }

    async fn fetch(&mut self, query: Query) -> Result<QueryPage, Error> {
        let page = |response| match response {
            Response::Query(page) => Some(*page),
            _ => None,
        };
        let page = self.client.call(Read::Query(Box::new(query)), page).await?;
        self.plan.index.clone_from(&page.index);
        self.plan.examined = self.plan.examined.saturating_add(page.examined);
        for new in &page.warnings {
            log_once(&self.query.keyspace, new);
            match self.plan.warnings.iter_mut().find(|one| one.path == new.path && one.cause == new.cause) {
                Some(known) => known.count = known.count.saturating_add(new.count),
                None => self.plan.warnings.push(new.clone()),
            }
        }
        Ok(page)
    }
}

fn log_once(keyspace: &str, warning: &QueryWarning) {
    /// Paths can come from a program's input, so their number needs a limit.
    const LOGGED_MAX: usize = 1_000;
    static LOGGED: Mutex<BTreeSet<(String, String, WarningCause)>> = Mutex::new(BTreeSet::new());
    let mut logged = LOGGED.lock().unwrap_or_else(PoisonError::into_inner);
    if logged.len() < LOGGED_MAX && logged.insert((keyspace.to_owned(), warning.path.clone(), warning.cause)) {
        tracing::warn!("{}", warning.message(keyspace));
    }
}
