//! Totals and indexes.

use polyarch_model::query::{GroupTotal, IndexView};
use serde::Serialize;
use serde_json::value::RawValue;
use utoipa::ToSchema;

use super::document::plain;

/// The totals of one group of documents.
#[derive(Debug, Serialize, ToSchema)]
pub struct TotalObject {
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
