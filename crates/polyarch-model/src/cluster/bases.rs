//! Bases: compacted sets of closed epochs, which keep applied-sets short.
//!
//! Each process that writes opens an epoch, so ten thousand restarts leave ten thousand origins. A [`Base`] is a record
//! of the system keyspace that adds closed epochs to those of its parent base. Its name is the GTID of the write set
//! that published it, which is unique. Numbers would clash when two masters publish concurrently.
//!
//! Causal delivery keeps bases simple. The publisher had applied everything in the base, so a node that has applied the
//! base's write set has too, and a set that contains the write set *implies* the entire base. A write set that breaks
//! this rule is rejected. Bases need no agreement and no waiting: a member that was offline receives the epochs, then
//! the base, and until then is sent sets in full.
//!
//! A base contains the epochs of its parent and its own closed epochs. If an epoch is in both, the greater seq applies.
//! A base is invalid if it is empty, contains its own write set, has an epoch with seq 0, or has an unknown parent. If
//! a write set is due and its base contains unapplied write sets, the receiver quarantines its origin.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use polyarch_crdt::{AppliedSet, Base, ClosedEpoch, Dot, FieldPath, Record};
use serde::{Deserialize, Serialize};

use crate::cluster::catalog::{BaseDefinition, SystemRecord};
use crate::model::keyspace::RecordKey;

/// The bases known to a node.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Bases {
    by_name: BTreeMap<Dot, Arc<Base>>,
    newest: Option<Arc<Base>>,
}

impl Bases {
    /// The base that a write set published.
    pub fn get(&self, name: Dot) -> Option<&Arc<Base>> {
        self.by_name.get(&name)
    }

    /// The base that all nodes use once they know the same bases: the longest chain wins, then the greatest name. If
    /// two bases were published concurrently, the next base includes the epochs of the loser.
    pub fn newest(&self) -> Option<&Arc<Base>> {
        self.newest.as_ref()
    }

    /// All bases, longest chain first.
    pub fn newest_first(&self) -> Vec<&Arc<Base>> {
        let mut bases: Vec<_> = self.by_name.values().collect();
        bases.sort_by_key(|base| std::cmp::Reverse((base.length(), base.name())));
        bases
    }

    /// The number of bases.
    pub fn len(&self) -> usize {
        self.by_name.len()
    }

    /// Whether there are no bases.
    pub fn is_empty(&self) -> bool {
        self.by_name.is_empty()
    }

    fn insert(&mut self, base: Arc<Base>) {
        let rank = |base: &Base| (base.length(), base.name());
        if self.newest.as_ref().is_none_or(|newest| rank(newest) < rank(&base)) {
            self.newest = Some(Arc::clone(&base));
        }
        self.by_name.insert(base.name(), base);
    }
}

/// The compact form of an applied-set: the name of a base, and the write sets beyond it.
///
/// Only a node that knows the base can resolve it. For any other node, `rest` is a lower bound of the set.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BasedSet {
    /// The write set that published the base; `None` if the set is given in full.
    pub base: Option<Dot>,
    /// The write sets beyond the base. The set is the union of both, so this can extend an epoch of the base.
    pub rest: AppliedSet,
}

impl BasedSet {
    /// Expresses a set for a receiver that knows `base`. A set that does not include the base is given in full.
    pub fn new(applied: &AppliedSet, base: Option<&Arc<Base>>) -> Self {
        match base.and_then(|base| applied.rebased(base)) {
            Some(set) => Self::from(&set),
            None => Self { base: None, rest: applied.clone() },
        }
    }

    /// Whether this is `applied`, relative to the base that `applied` uses.
    pub fn is_of(&self, applied: &AppliedSet) -> bool {
        self.base == applied.base().map(|base| base.name()) && self.rest.is_rest_of(applied)
    }

    /// The set; `None` when its base is not known here.
    pub fn resolve(&self, bases: &Bases) -> Option<AppliedSet> {
        match self.base {
            None => Some(self.rest.clone()),
            Some(name) => Some(AppliedSet::over(Arc::clone(bases.get(name)?), &self.rest)),
        }
    }

    /// A lower bound of the set: the entire set if its base is known here, and otherwise the write sets beyond the
    /// base.
    pub fn known_by(&self, bases: &Bases) -> AppliedSet {
        self.resolve(bases).unwrap_or_else(|| self.rest.clone())
    }
}

impl From<&AppliedSet> for BasedSet {
    /// Uses the set's own base, which the receiver may not know.
    fn from(applied: &AppliedSet) -> Self {
        Self { base: applied.base().map(|base| base.name()), rest: applied.beyond_base() }
    }
}

/// Reads the bases among the records of the system keyspace.
pub(crate) struct BasesReader<'a> {
    known: &'a Bases,
    read: Bases,
    /// The definitions that are not yet linked to their parents.
    defined: BTreeMap<Dot, BaseDefinition>,
    unreadable: Vec<Bytes>,
}

impl<'a> BasesReader<'a> {
    /// A base in `known` is not read again, because bases never change.
    pub(crate) fn new(known: &'a Bases) -> Self {
        Self { known, read: Bases::default(), defined: BTreeMap::new(), unreadable: Vec::new() }
    }

    /// Reads the record of base `name`. Only the value that the write set `name` wrote counts.
    pub(crate) fn take(&mut self, name: Dot, key: &RecordKey, record: &Record) {
        if let Some(base) = self.known.get(name) {
            return self.read.insert(Arc::clone(base));
        }
        let mut siblings = record.siblings(&FieldPath::opaque()).iter();
        let decoded = siblings.find(|sibling| sibling.dot == name).map(|own| SystemRecord::decode(&own.value));
        match decoded {
            Some(Ok(SystemRecord::Base(definition))) => _ = self.defined.insert(name, definition),
            _ => self.unreadable.push(key.key_bytes()),
        }
    }

    /// The bases, and the keys of the invalid records.
    pub(crate) fn finish(mut self) -> (Bases, Vec<Bytes>) {
        while let Some(name) = self.defined.keys().next().copied() {
            self.put(name);
        }
        (self.read, self.unreadable)
    }

    /// Links a base to its parent, after linking its ancestors. It does not recurse, because a chain may be long.
    fn put(&mut self, name: Dot) {
        let mut chain = Vec::new();
        let mut next = Some(name);
        // Each definition is removed when it is visited, so a cycle terminates.
        while let Some((name, definition)) = next.and_then(|name| self.defined.remove_entry(&name)) {
            next = definition.parent;
            chain.push((name, definition));
        }
        for (name, BaseDefinition { parent, closed }) in chain.into_iter().rev() {
            let parent = parent.map(|parent| self.read.get(parent).ok_or(parent)).transpose();
            let closed = closed
                .into_iter()
                .map(|(origin, head)| ClosedEpoch { last: Dot::new(origin, head.seq), chain: head.hash.0 });
            match parent.map(|parent| Base::new(name, parent.map(|parent| &**parent), closed)) {
                Ok(Ok(base)) => self.read.insert(Arc::new(base)),
                _ => self.unreadable.push(crate::cluster::catalog::base_key(name)),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use polyarch_crdt::Origin;

    use super::*;

    fn name(server_id: u32) -> Dot {
        Dot::new(Origin::new(server_id, 1), 5)
    }

    fn base(server_id: u32, parent: Option<&Base>, epoch: u32) -> Base {
        let closed = ClosedEpoch { last: Dot::new(Origin::new(9, epoch), 1), chain: [0; 32] };
        Base::new(name(server_id), parent, [closed]).expect("it is sound")
    }

    #[test]
    fn the_longest_chain_and_then_the_greatest_name_come_first_in_any_order_of_arrival() {
        let parent = base(2, None, 1);
        let bases = [base(1, Some(&parent), 2), base(3, None, 3), parent].map(Arc::new);
        for order in [[0, 1, 2], [0, 2, 1], [1, 0, 2], [1, 2, 0], [2, 0, 1], [2, 1, 0]] {
            let mut known = Bases::default();
            assert!(known.is_empty());
            order.iter().for_each(|at: &usize| known.insert(Arc::clone(&bases[*at])));
            let names: Vec<Dot> = known.newest_first().iter().map(|base| base.name()).collect();
            assert_eq!(names, [1, 3, 2].map(name));
            assert_eq!(known.newest().map(|base| base.name()), Some(name(1)));
            assert_eq!((known.len(), known.is_empty()), (3, false));
        }
    }
}
