//! How far the members let the sweeper go with each key.

use std::sync::Arc;

use polyarch_crdt::document::{FieldWrite, elements};
use polyarch_crdt::{AppliedSet, Record, Sibling, expiry, register};
use polyarch_model::model::keyspace::RecordKey;
use xxhash_rust::xxh3::xxh3_64;

/// What some members have confirmed in barriers. The default is that of a member that has never responded.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Horizon {
    /// A time that their clocks have passed. This node has all that they wrote before it.
    pub(crate) expired_by_ms: u64,
    /// The number of the earliest of those barriers.
    pub(crate) barrier: u64,
    /// The write sets that they have. This node has all that they wrote without them.
    pub(crate) reached: Arc<AppliedSet>,
}

/// The hashes of the keys of one keyspace that an absent member can have.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct KeyList(Arc<[u64]>);

/// The horizons of some members in one keyspace. A member with a list holds back only the keys on it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Holds(Vec<(Option<KeyList>, Horizon)>);

impl Horizon {
    pub(crate) fn confirms(&self, sibling: &Sibling) -> bool {
        self.reached.includes(sibling.dot)
    }

    /// The deletes of a record that is not in a Redis database.
    pub(crate) fn garbage(&self, record: &Record) -> Vec<FieldWrite> {
        garbage(record, self.expired_by_ms, &|sibling| self.confirms(sibling))
    }

    /// Includes further members. A node's applied-set only grows, so the earlier barrier has reached less.
    fn lower_to(&mut self, other: &Self) {
        self.expired_by_ms = self.expired_by_ms.min(other.expired_by_ms);
        if other.barrier < self.barrier {
            self.barrier = other.barrier;
            self.reached = other.reached.clone();
        }
    }
}

impl KeyList {
    pub(crate) fn new(mut hashes: Vec<u64>) -> Self {
        hashes.sort_unstable();
        hashes.dedup();
        Self(hashes.into())
    }

    /// All records of a Redis key have the same hash.
    pub(crate) fn hash(key: &RecordKey) -> u64 {
        xxh3_64(&key.logical_key())
    }

    fn contains(&self, key: &RecordKey) -> bool {
        self.0.binary_search(&Self::hash(key)).is_ok()
    }

    fn address(&self) -> *const [u64] {
        Arc::as_ptr(&self.0)
    }
}

impl Holds {
    /// Adds a member. Those with the same list share an entry, so that a key costs no more with many members.
    pub(crate) fn add(&mut self, list: Option<&KeyList>, horizon: &Horizon) {
        let address = list.map(KeyList::address);
        match self.0.iter_mut().find(|(held, _)| held.as_ref().map(KeyList::address) == address) {
            Some((_, held)) => held.lower_to(horizon),
            None => self.0.push((list.cloned(), horizon.clone())),
        }
    }

    /// What the members that can have a key have confirmed. `None` if there are no such members.
    pub(crate) fn horizon(&self, key: &RecordKey) -> Option<Horizon> {
        let mut holding = self.0.iter().filter(|(list, _)| list.as_ref().is_none_or(|list| list.contains(key)));
        let mut horizon = holding.next()?.1.clone();
        holding.for_each(|(_, other)| horizon.lower_to(other));
        Some(horizon)
    }
}

/// The garbage of a register. Of another record, its expired values, or else its unused marks and positions.
pub(crate) fn garbage(record: &Record, expired_by_ms: u64, is_confirmed: &dyn Fn(&Sibling) -> bool) -> Vec<FieldWrite> {
    if register::has_own_forms(record) {
        return register::garbage(record, expired_by_ms, is_confirmed);
    }
    // A member that has not received a deadline can still edit the values, and the edit must find them expired.
    if expiry::passed(record, expired_by_ms).all(is_confirmed) {
        let expired = expiry::garbage(record, expired_by_ms);
        if !expired.is_empty() {
            return expired;
        }
    }
    elements::garbage(record, is_confirmed)
}
