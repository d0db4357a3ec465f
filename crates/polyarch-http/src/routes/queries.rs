//! Queries of documents by their content.

use std::collections::BTreeMap;
use std::num::NonZeroU32;

use bytes::Bytes;
use polyarch_model::api::Read;
use polyarch_model::api::Response;
use polyarch_model::api::query::{Query, QueryFault, QueryPage, QueryWarning, ReportRequest, Totals};
use polyarch_model::api::state::StateOptions;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use utoipa::{OpenApi, ToSchema};
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::conditions::{FilterInput, WhereInput, invalid_query, text_of};
use super::lean::{Form, Items};
use super::scans::{self, ListedKey};
use super::{Reply, edits, json, json_text};
use crate::call::{Call, invalid};
use crate::json::{ReportRowObject, TotalObject};
use crate::problem::Problem;

/// The schema of `where` refers to this one only by its name.
#[derive(OpenApi)]
#[openapi(components(schemas(FilterInput)))]
struct ConditionSchemas;

pub(super) fn router() -> OpenApiRouter {
    OpenApiRouter::with_openapi(ConditionSchemas::openapi())
        .routes(routes!(find_documents))
        .routes(routes!(total_documents))
        .routes(routes!(report_documents))
}

type DefaultsInput = BTreeMap<String, Box<RawValue>>;

fn defaults_of(input: &DefaultsInput) -> Vec<(String, Bytes)> {
    input.iter().map(|(path, value)| (path.clone(), text_of(value))).collect()
}

/// The order, the limit and the defaults in the query parameters of live state.
pub(super) fn state_options(call: &Call) -> Result<StateOptions, Problem> {
    let mut options = StateOptions::default();
    options.limit = call.query("limit")?;
    options.is_reverse = call.flag("reverse")?;
    options.sort.extend(call.query::<String>("sort")?);
    if let Some(text) = call.query_bytes("order") {
        options
            .sort
            .append(&mut serde_json::from_slice(&text).map_err(|error| invalid_query(invalid("order", error)))?);
    }
    if let Some(text) = call.query_bytes("defaults") {
        options.defaults =
            defaults_of(&serde_json::from_slice(&text).map_err(|error| invalid_query(invalid("defaults", error)))?);
    }
    Ok(options)
}

/// Adds the members that select documents to a struct, and `take_query`. serde's `flatten` cannot reject unknown members.
macro_rules! with_selection {
    (struct $name:ident { $($own:tt)* }) => {
        #[derive(Deserialize, ToSchema)]
        #[serde(deny_unknown_fields)]
        struct $name {
            #[serde(default, rename = "where")]
            #[schema(schema_with = WhereInput::schema)]
            conditions: WhereInput,
            /// By JSON Pointer: the value that conditions and totals use if an object does not have that member.
            #[serde(default)]
            #[schema(value_type = Object)]
            defaults: DefaultsInput,
            /// Only keys that begin with this.
            prefix: Option<String>,
            prefix_base64: Option<String>,
            /// Only keys from this one on.
            start: Option<String>,
            start_base64: Option<String>,
            /// Only keys before this one. Empty means no limit.
            end: Option<String>,
            end_base64: Option<String>,
            /// `next` of the previous response, from any node.
            after: Option<String>,
            /// Read a certified keyspace without contacting the leader.
            #[serde(default)]
            stale: bool,
            $($own)*
        }

        impl $name {
            fn take_query(&mut self, call: &Call) -> Result<Query, Problem> {
                let mut query = Query::new(call.keyspace()?);
                query.conditions = std::mem::take(&mut self.conditions).into_conditions()?;
                query.options.defaults = defaults_of(&self.defaults);
                query.prefix = edits::bytes("prefix", self.prefix.take(), self.prefix_base64.take())
                    .map_err(invalid_query)?
                    .unwrap_or_default();
                query.start = edits::bytes("start", self.start.take(), self.start_base64.take())
                    .map_err(invalid_query)?
                    .unwrap_or_default();
                query.end = edits::bytes("end", self.end.take(), self.end_base64.take())
                    .map_err(invalid_query)?
                    .filter(|end| !end.is_empty());
                query.after =
                    edits::position(self.after.as_deref()).map_err(|problem| problem.of_query(QueryFault::Cursor))?;
                query.is_stale = self.stale;
                Ok(query)
            }
        }
    };
}

with_selection! {
    struct FindInput {
        /// The JSON Pointer whose values order the documents. A `-` before it makes the order descending. Default: the
        /// order of the keys.
        sort: Option<String>,
        /// Several such paths, instead of `sort` or after it.
        #[serde(default)]
        order: Vec<String>,
        /// Leave out this many of the first results. `after` continues behind them.
        #[serde(default)]
        #[schema(maximum = 100_000)]
        skip: u64,
        /// Return only the values at these JSON Pointers, and no contexts.
        #[serde(default)]
        fields: Vec<String>,
        /// Reverse the order.
        #[serde(default)]
        reverse: bool,
        /// Default: 100.
        #[schema(value_type = Option<u32>, minimum = 1, maximum = 1000)]
        limit: Option<NonZeroU32>,
        /// Whether the documents have their contexts, which a write of them needs. Default: true.
        context: Option<bool>,
    }
}

with_selection! {
    struct TotalsInput {
        /// The JSON Pointer whose numbers are added.
        sum: Option<String>,
        /// The JSON Pointer whose values divide the documents into groups.
        by: Option<String>,
    }
}

with_selection! {
    struct ReportInput {
        /// The JSON Pointers of the groups. Each can end with `:hour`, `:day`, `:week`, `:month` or `:year`.
        #[serde(default)]
        by: Vec<String>,
        /// The time zone of the periods in groups and conditions. Default: UTC.
        zone: Option<String>,
        /// The JSON Pointers of the sums.
        #[serde(default)]
        sum: Vec<String>,
        /// Those of the averages.
        #[serde(default)]
        avg: Vec<String>,
        /// Those of the least numbers or earliest times.
        #[serde(default)]
        min: Vec<String>,
        /// Those of the greatest numbers or latest times.
        #[serde(default)]
        max: Vec<String>,
        /// Only this many of the largest groups, by the first of `sum`, `avg`, `min`, `max` and `count`.
        top: Option<u32>,
        /// Return the measures as decimal strings, for a parser that would round numbers.
        #[serde(default)]
        strings: bool,
    }
}

/// How far a query has come.
#[derive(Serialize, ToSchema)]
struct QueryProgress {
    /// The `after` of the next request; null at the end.
    next: Option<String>,
    /// The paths of the index that was used; null after a scan.
    index: Option<Vec<String>>,
    /// The records that this request has read.
    examined: u64,
    /// What this request could not compare or add. Omitted if there is nothing.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    warnings: Vec<WarningObject>,
}

#[derive(Serialize, ToSchema)]
struct WarningObject {
    path: String,
    /// Such as `missing-path`, `number-as-string` or `other-type`.
    code: &'static str,
    /// The number of such values that the request met.
    count: u64,
    /// The cause and the remedy.
    message: String,
}

impl QueryProgress {
    fn of(page: &QueryPage, keyspace: &str) -> Self {
        let object = |one: &QueryWarning| WarningObject {
            path: one.path.clone(),
            code: one.cause.code(),
            count: one.count,
            message: one.message(keyspace),
        };
        Self {
            warnings: page.warnings.iter().map(object).collect(),
            next: page.next.as_deref().map(edits::position_text),
            index: page.index.clone(),
            examined: page.examined,
        }
    }
}

#[derive(Serialize, ToSchema)]
struct FoundPage {
    /// In the lean form, without `siblings`.
    items: Vec<ListedKey>,
    #[serde(flatten)]
    progress: QueryProgress,
}

/// Find documents by their content
///
/// The node works on a request for about a second at most, so a page can be short or empty before the end.
#[utoipa::path(
    post, path = "/v1/keyspaces/{keyspace}/find", tag = "queries",
    request_body(content = FindInput, example = json!({
        "where": [{"path": "/customer", "value": "ada"}, {"path": "/total", "op": "gte", "value": 100}],
        "sort": "/created", "reverse": true, "limit": 20,
    })),
    responses((status = 200, body = FoundPage)),
)]
async fn find_documents(call: Call) -> Reply {
    let mut input: FindInput = call.json().map_err(invalid_query)?;
    let mut query = input.take_query(&call)?;
    input.sort.into_iter().chain(input.order).for_each(|path| query.add_sort(path));
    query.options.skip = input.skip.try_into().unwrap_or(u32::MAX);
    query.options.fields = input.fields;
    query.is_reverse = input.reverse;
    query.limit = scans::limit(input.limit).map_err(|problem| problem.of_query(QueryFault::Limit))?;
    query.has_contexts = input.context.unwrap_or(true);
    let page = send(&call, query).await?;
    let mut items = Items::for_documents(page.documents.iter().map(|(_, read)| read));
    items.set_keyspace(&call, &call.keyspace()?);
    for (key, read) in &page.documents {
        items.push_document(key, read, Form { is_lean: true, has_contexts: true })?;
    }
    items.into_object(Some(&QueryProgress::of(&page, &call.keyspace()?))).map(json_text)
}

#[derive(Serialize, ToSchema)]
struct TotalsPage {
    /// Null until `next` is. Without `by` it has one entry, and otherwise one for each group, in the order of their values.
    totals: Option<Vec<TotalObject>>,
    #[serde(flatten)]
    progress: QueryProgress,
}

/// Count documents, and add up a field
///
/// As in a report, only the elements under a `*` that meet the conditions are grouped and added.
///
/// The node works on a request for about a second at most. `next` then carries the totals so far.
///
/// `next` has all groups so far, so it can be several MiB long.
#[utoipa::path(
    post, path = "/v1/keyspaces/{keyspace}/totals", tag = "queries",
    request_body(content = TotalsInput, example = json!({"where": [{"path": "/stage", "value": "sent"}], "sum": "/total", "by": "/shop"})),
    responses((status = 200, body = TotalsPage)),
)]
async fn total_documents(call: Call) -> Reply {
    let mut input: TotalsInput = call.json().map_err(invalid_query)?;
    let mut query = input.take_query(&call)?;
    query.totals = Some(Totals::new(input.sum, input.by));
    let page = send(&call, query).await?;
    let totals = page.next.is_none().then(|| page.totals.iter().map(TotalObject::from).collect());
    json(&TotalsPage { totals, progress: QueryProgress::of(&page, &call.keyspace()?) })
}

#[derive(Serialize, ToSchema)]
struct ReportPage {
    /// Null until `next` is. The rows are in the order of their groups, or with `top` the largest first.
    rows: Option<Vec<ReportRowObject>>,
    #[serde(flatten)]
    progress: QueryProgress,
}

/// Compute sums, averages, least and greatest values for groups of documents
///
/// Under a `*`, only the elements that meet the conditions are grouped and measured. The node works on a request for about
/// a second. `next` then carries the rows so far, so it can be several MiB long.
#[utoipa::path(
    post, path = "/v1/keyspaces/{keyspace}/report", tag = "queries",
    request_body(content = ReportInput, example = json!({"by": ["/paid:day"], "zone": "Europe/Paris", "sum": ["/total"]})),
    responses((status = 200, body = ReportPage)),
)]
async fn report_documents(call: Call) -> Reply {
    let mut input: ReportInput = call.json().map_err(invalid_query)?;
    let mut query = input.take_query(&call)?;
    let mut request = ReportRequest::of_measures([input.sum, input.avg, input.min, input.max]);
    request.by = input.by;
    request.zone = input.zone;
    request.top = input.top;
    query.report = Some(request.clone().into());
    let page = send(&call, query).await?;
    let progress = QueryProgress::of(&page, &call.keyspace()?);
    // Many rows take too long for the thread of the connections.
    let printing = tokio::task::spawn_blocking(move || {
        let rows = page.rows.into_iter().map(|row| ReportRowObject::new(&request, &row, input.strings));
        json(&ReportPage { rows: page.next.is_none().then(|| rows.collect()), progress })
    });
    printing.await.map_err(|_| Problem::unexpected())?
}

pub(super) async fn send(call: &Call, query: Query) -> Result<QueryPage, Problem> {
    match call.send(Read::Query(Box::new(query))).await? {
        Response::Query(page) => Ok(*page),
        _ => Err(Problem::unexpected()),
    }
}
