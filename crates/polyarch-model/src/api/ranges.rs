//! Requests and responses for key ranges and ids.

use serde::{Deserialize, Serialize};

use crate::api::commit::WriteConcern;
use crate::cluster::ownership::Ownership;
use crate::model::keyspace::KeyspaceId;
use crate::model::range::{KeyOrder, KeyRange, Owner, RoutingPolicy};

/// The most ids in one request.
pub const IDS_MAX: u32 = 65_536;

/// The ranges of a keyspace, as one node has them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct RangesView {
    /// The keyspace.
    pub keyspace: KeyspaceId,
    /// The order of the ranges, unless none was ever set.
    pub order: Option<KeyOrder>,
    /// What a node does with a write to another member's key.
    pub policy: RoutingPolicy,
    /// In order, with equal neighbours merged. Empty if the keyspace never had an owner.
    #[serde(deserialize_with = "crate::codec::large_items")]
    pub ranges: Vec<(KeyRange, Owner)>,
    /// Totals of this keyspace on this node since its process started.
    pub counts: RoutingCounts,
}

impl RangesView {
    /// A value with these fields.
    pub fn new(keyspace: KeyspaceId, ownership: &Ownership, counts: RoutingCounts) -> Self {
        Self { keyspace, order: ownership.order(), policy: ownership.policy(), ranges: ownership.ranges(), counts }
    }

    /// The owner of a key.
    pub fn owner(&self, key: &[u8]) -> Owner {
        let is_at_or_before = |range: &KeyRange| range.order.with_position(key, |at| *range.start <= *at);
        let after = self.ranges.partition_point(|(range, _)| is_at_or_before(range));
        self.ranges[..after].last().map_or(Owner::Anyone, |(_, owner)| *owner)
    }
}

/// Totals of a node since its process started.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct RoutingCounts {
    /// Writes that the node forwarded.
    pub forwarded: u64,
    /// Writes to another member's keys that the node accepted itself, under [`RoutingPolicy::Prefer`].
    pub misrouted: u64,
    /// Conflicts on owned keys in which one value was not written by the owner, whichever node wrote it.
    pub misrouted_conflicts: u64,
}

/// A request for new ids.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct IdRequest {
    /// The keyspace's name, or its id as text.
    pub keyspace: String,
    /// Snowflake ids instead of the keyspace's sequence.
    pub is_snowflake: bool,
    /// From 1 to [`IDS_MAX`].
    pub count: u32,
    /// How many members must have the reservation on disk before the ids are returned.
    pub concern: Option<WriteConcern>,
    /// How long the node may wait for other members, in milliseconds.
    pub timeout_ms: u32,
    /// Whether a node that is not confirmed returns large random ids instead of an error.
    pub allows_random: bool,
}

impl IdRequest {
    /// A request for ids of the keyspace's sequence.
    pub fn new(keyspace: String, count: u32) -> Self {
        Self { keyspace, is_snowflake: false, count, concern: None, timeout_ms: 0, allows_random: false }
    }
}
