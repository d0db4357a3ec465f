//! The owners of a keyspace's keys, as the catalog holds them.
//!
//! A keyspace has *boundaries*: one record for each start of a range. A key belongs to the greatest boundary at or below
//! it, so an overlap cannot be expressed, not even by concurrent writes. Boundaries are never deleted.
//!
//! Rejected: one record for the whole map, in which one of two concurrent moves would be lost.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::ops::{Bound, Range};

use bytes::Bytes;
use polyarch_crdt::Dot;
use serde::{Deserialize, Serialize};

use crate::model::keyspace::KeyspaceId;
use crate::model::range::{KeyOrder, KeyRange, Owner, RoutingPolicy};

/// The start of a range, and the owner of the keys up to the next boundary.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Boundary {
    /// The keyspace.
    pub keyspace: KeyspaceId,
    /// The order that `start` is a position in. `None` for the empty start, which is first in both.
    pub order: Option<KeyOrder>,
    /// The key, or an integer in 8 big-endian bytes.
    pub start: Bytes,
    /// The owner.
    pub owner: Owner,
}

impl Boundary {
    /// The key of its system record.
    pub fn key(&self) -> Bytes {
        let mut key = format!("range/{}/{}", self.keyspace, self.order.map_or("", |order| &order.as_str()[..1]));
        self.start.iter().for_each(|byte| write!(key, "{byte:02x}").expect("a String accepts all text"));
        key.into()
    }
}

/// The key of the record that fixes a keyspace's [`KeyOrder`]. It sorts before the keyspace's boundaries.
pub fn order_key(id: KeyspaceId) -> Bytes {
    format!("range-order/{id}").into()
}

/// The key of the hash of a keyspace's assignments.
pub fn assignment_key(id: KeyspaceId) -> Bytes {
    format!("range-assignment/{id}").into()
}

/// The key of a keyspace's [`RoutingPolicy`].
pub fn routing_key(id: KeyspaceId) -> Bytes {
    format!("routing/{id}").into()
}

/// The key of a keyspace's sequence settings.
pub fn sequence_key(id: KeyspaceId) -> Bytes {
    format!("sequence/{id}").into()
}

/// One boundary for as long as the same records keep it in force. An owner confirms each tenure with a barrier.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Tenure {
    /// The keyspace of the boundary.
    pub keyspace: KeyspaceId,
    start: Bytes,
    boundary: Dot,
    order: Option<Dot>,
}

impl Tenure {
    /// The write sets that establish it.
    pub fn dots(&self) -> impl Iterator<Item = Dot> + use<> {
        self.order.into_iter().chain([self.boundary])
    }
}

/// The ranges and the routing policy of one keyspace.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Ownership {
    keyspace: KeyspaceId,
    pub(super) order: Option<(Dot, KeyOrder)>,
    pub(super) policy: RoutingPolicy,
    pub(super) boundaries: BTreeMap<Bytes, (Dot, Owner)>,
    /// The hash of all changes of the boundaries, except handovers by the present owner.
    pub(super) assignment: [u8; 16],
    /// The settings that lost against a concurrent one, by the key of their record.
    pub(super) losers: BTreeMap<Bytes, Dot>,
}

impl Ownership {
    /// The ownership of a keyspace without ranges.
    pub fn new(keyspace: KeyspaceId) -> Self {
        Self {
            keyspace,
            order: None,
            policy: RoutingPolicy::default(),
            boundaries: BTreeMap::new(),
            assignment: [0; 16],
            losers: BTreeMap::new(),
        }
    }

    /// The order of the ranges, unless none was ever set.
    pub fn order(&self) -> Option<KeyOrder> {
        self.order.map(|(_, order)| order)
    }

    /// What a node does with a write to another member's key.
    pub fn policy(&self) -> RoutingPolicy {
        self.policy
    }

    /// The owner of a key.
    pub fn owner(&self, key: &[u8]) -> Owner {
        self.tenure_of(key).map_or(Owner::Anyone, |(_, owner)| owner)
    }

    /// All ranges in order, with equal neighbours merged. Empty if no boundary was ever set.
    pub fn ranges(&self) -> Vec<(KeyRange, Owner)> {
        let mut starts: Vec<(Bytes, Owner)> = self.owners().into_iter().collect();
        starts.dedup_by_key(|(_, owner)| *owner);
        let (order, ends) =
            (self.order().unwrap_or(KeyOrder::Bytes), starts.iter().skip(1).map(|(end, _)| Some(end.clone())));
        let range =
            |((start, owner), end): (&(Bytes, Owner), _)| (KeyRange { order, start: start.clone(), end }, *owner);
        starts.iter().zip(ends.chain([None])).map(range).collect()
    }

    /// The positive integers from each boundary to the next, with their owner. Empty unless the order is that of integers.
    pub fn integer_segments(&self) -> Vec<(Range<u64>, Owner)> {
        if self.order() != Some(KeyOrder::Integer) {
            return Vec::new();
        }
        let first = |start: &Bytes| start[..].try_into().map_or(0, u64::from_be_bytes).max(1);
        let ends = self.boundaries.keys().skip(1).map(first).chain([u64::MAX]);
        let segments = self.boundaries.iter().zip(ends).map(|((start, (_, owner)), end)| (first(start)..end, *owner));
        segments.filter(|(ids, _)| !ids.is_empty()).collect()
    }

    /// The owner from each boundary on.
    pub fn owners(&self) -> BTreeMap<Bytes, Owner> {
        self.boundaries.iter().map(|(start, (_, owner))| (start.clone(), *owner)).collect()
    }

    /// The hash of all changes of the boundaries, except handovers by the present owner.
    pub fn assignment(&self) -> [u8; 16] {
        self.assignment
    }

    /// The settings that lost against a concurrent one, by the key of their record.
    pub fn losers(&self) -> &BTreeMap<Bytes, Dot> {
        &self.losers
    }

    /// The boundary that a key belongs to, if any.
    pub fn tenure_of(&self, key: &[u8]) -> Option<(Tenure, Owner)> {
        self.order().unwrap_or(KeyOrder::Bytes).with_position(key, |position| self.tenure_at(position))
    }

    fn tenure_at(&self, position: &[u8]) -> Option<(Tenure, Owner)> {
        let mut up_to = self.boundaries.range::<[u8], _>((Bound::Unbounded, Bound::Included(position)));
        up_to.next_back().map(|boundary| self.tenure(boundary))
    }

    /// The boundaries that the keys of a range belong to.
    pub fn tenures_in(&self, range: &KeyRange) -> Vec<(Tenure, Owner)> {
        let is_inside = |start: &Bytes| *start > range.start && range.end.as_ref().is_none_or(|end| start < end);
        let inner = self.boundaries.iter().filter(|(start, _)| is_inside(start)).map(|boundary| self.tenure(boundary));
        self.tenure_at(&range.start).into_iter().chain(inner).collect()
    }

    /// Every boundary, in order, with its owner.
    pub fn tenures(&self) -> impl Iterator<Item = (Tenure, Owner)> {
        self.boundaries.iter().map(|boundary| self.tenure(boundary))
    }

    fn tenure(&self, (start, (boundary, owner)): (&Bytes, &(Dot, Owner))) -> (Tenure, Owner) {
        let order = self.order.map(|(dot, _)| dot);
        (Tenure { keyspace: self.keyspace, start: start.clone(), boundary: *boundary, order }, *owner)
    }
}
