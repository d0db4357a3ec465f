//! JSON objects for key ranges and ids.

use polyarch_client::{KeyRange, Owner, RangesView};
use serde::Serialize;

use super::WrittenObject;

/// A range as an argument. One with an open start begins with `..`, because a leading `-` would be read as a flag.
pub(crate) fn range_text(range: &KeyRange) -> String {
    let text = range.to_string();
    match text.strip_prefix('-') {
        Some(last) if !text.contains("..") => format!("..{last}"),
        _ => text,
    }
}

/// `ranges list`.
#[derive(Debug, Serialize)]
pub(crate) struct RangesObject<'a> {
    keyspace: &'a str,
    order: Option<&'static str>,
    policy: &'static str,
    ranges: Vec<RangeObject>,
}

#[derive(Debug, Serialize)]
struct RangeObject {
    range: String,
    owner: &'static str,
    server_id: Option<u32>,
}

impl<'a> RangesObject<'a> {
    pub(crate) fn new(keyspace: &'a str, view: &RangesView) -> Self {
        let ranges = view.ranges.iter().map(|(range, owner)| {
            let (owner, server_id) = match owner {
                Owner::Server(server_id) => ("member", Some(*server_id)),
                Owner::Anyone => ("anyone", None),
                Owner::Nobody => ("nobody", None),
            };
            RangeObject { range: range_text(range), owner, server_id }
        });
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
