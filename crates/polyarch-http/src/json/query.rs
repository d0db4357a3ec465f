//! Totals, reports and indexes.

use polyarch_model::api::query::{Aggregate, GroupTotal, IndexView, Measured, ReportRequest, ReportRow};
use serde::Serialize;
use serde_json::value::{RawValue, to_raw_value};
use utoipa::ToSchema;

use super::document::plain;

/// The totals of one group of documents.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct TotalObject {
    /// The value that the documents have at the path `by`. Omitted if they have none.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Value, required = false)]
    group: Option<Box<RawValue>>,
    count: u64,
    /// With `sum`: the exact sum, which can have more digits than a float.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = f64, required = false)]
    sum: Option<Box<RawValue>>,
}

impl From<&GroupTotal> for TotalObject {
    fn from(total: &GroupTotal) -> Self {
        let sum = total.sum.as_ref().map(|sum| plain(sum.as_bytes()));
        Self { group: total.group.as_deref().map(plain), count: total.count, sum }
    }
}

/// One group of a report. Each array has one value for each requested path.
#[derive(Debug, Serialize, ToSchema)]
pub struct ReportRowObject {
    /// The values at the paths `by`, or the names of their periods. An absent value is null.
    #[schema(value_type = Vec<Value>)]
    group: Vec<Box<RawValue>>,
    /// The number of documents.
    count: u64,
    /// Exact numbers, which can have more digits than a float.
    #[schema(value_type = Vec<Value>)]
    sum: Vec<Box<RawValue>>,
    /// Numbers, or null if the group has no value.
    #[schema(value_type = Vec<Value>)]
    avg: Vec<Box<RawValue>>,
    /// Numbers, times or null.
    #[schema(value_type = Vec<Value>)]
    min: Vec<Box<RawValue>>,
    /// Numbers, times or null.
    #[schema(value_type = Vec<Value>)]
    max: Vec<Box<RawValue>>,
}

impl ReportRowObject {
    /// With `has_strings`, the numbers of the measures are decimal strings.
    pub fn new(request: &ReportRequest, row: &ReportRow, has_strings: bool) -> Self {
        let json = |value: &Measured| match value {
            Measured::Empty => plain(b"null"),
            Measured::Number(_) | Measured::Average(..) if !has_strings => plain(value.to_string().as_bytes()),
            _ => to_raw_value(&value.to_string()).expect("a string is serializable"),
        };
        let values = |wanted: Aggregate| {
            let own = request.measures.iter().zip(&row.values).filter(|((function, _), _)| *function == wanted);
            own.map(|(_, value)| json(value)).collect()
        };
        Self {
            group: row.group.iter().map(|text| plain(text)).collect(),
            count: row.count,
            sum: values(Aggregate::Sum),
            avg: values(Aggregate::Avg),
            min: values(Aggregate::Min),
            max: values(Aggregate::Max),
        }
    }
}

/// An index on one node.
#[derive(Debug, Serialize, ToSchema)]
pub struct IndexObject {
    keyspace: String,
    paths: Vec<String>,
    /// `building`, `ready`, or `dropped` for lack of memory. Queries use only a ready index.
    state: &'static str,
    /// Null unless the caller may read all keys.
    entries: Option<u64>,
    /// The approximate memory use. Null like `entries`.
    bytes: Option<u64>,
}

impl From<&IndexView> for IndexObject {
    fn from(view: &IndexView) -> Self {
        let IndexView { keyspace, paths, state, entries, bytes, .. } = view.clone();
        Self { keyspace, paths, state: state.as_str(), entries, bytes }
    }
}
