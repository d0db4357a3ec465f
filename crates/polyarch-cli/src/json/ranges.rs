//! JSON objects for key ranges and ids.

use polyarch_client::{Owner, RangesView};
use polyarch_http::json::RangeObject;
pub(crate) use polyarch_http::json::range_text;
use serde::Serialize;

use super::WrittenObject;

/// `ranges list`.
#[derive(Debug, Serialize)]
pub(crate) struct RangesObject<'a> {
    keyspace: &'a str,
    order: Option<&'static str>,
    policy: &'static str,
    ranges: Vec<RangeObject>,
}

impl<'a> RangesObject<'a> {
    pub(crate) fn new(keyspace: &'a str, view: &RangesView) -> Self {
        let ranges = view.ranges.iter().map(RangeObject::from);
        let order = view.order.map(|order| order.as_str());
        Self { keyspace, order, policy: view.policy.as_str(), ranges: ranges.collect() }
    }
}

/// Part of `node list`.
#[derive(Debug, Serialize)]
pub(crate) struct OwnedRangeObject<'a> {
    pub(crate) keyspace: &'a str,
    pub(crate) range: String,
}

impl<'a> OwnedRangeObject<'a> {
    /// The ranges of one member.
    pub(crate) fn all(keyspaces: &'a [(String, RangesView)], server_id: u32) -> Vec<Self> {
        let owned = |(keyspace, view): &'a (String, RangesView)| {
            let ranges = view.ranges.iter().filter(move |(_, owner)| *owner == Owner::Server(server_id));
            ranges.map(move |(range, _)| Self { keyspace, range: range_text(range) })
        };
        keyspaces.iter().flat_map(owned).collect()
    }
}

/// Each line of `id next`.
#[derive(Debug, Serialize)]
pub(crate) struct IdObject<'a> {
    /// A string, because many JSON parsers round numbers above 2^53.
    pub(crate) id: String,
    pub(crate) token: Option<&'a str>,
}

/// `insert`.
#[derive(Debug, Serialize)]
pub(crate) struct InsertedObject<'a> {
    pub(crate) key: &'a str,
    #[serde(flatten)]
    pub(crate) written: WrittenObject,
}
