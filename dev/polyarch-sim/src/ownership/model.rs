//! What the ownership invariants know, derived from the requests, the responses and the observed write sets.
//!
//! The model uses the product's record formats, but none of its rules.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use bytes::Bytes;
use polyarch_crdt::Dot;
use polyarch_model::api::commit::Commit;
use polyarch_model::cluster::catalog::SystemRecord;
use polyarch_model::cluster::ownership::routing_key;
use polyarch_model::model::keyspace::{KeyspaceId, RecordKey};
use polyarch_model::model::range::{Owner, RoutingPolicy};
use polyarch_protocol::Now;

use crate::registers::{FieldKey, Seen, Written};

/// The history of a run.
#[derive(Debug, Default)]
pub struct Model {
    /// The clients' writes, in the order of their first attempts.
    pub writes: Vec<Write>,
    /// The write sets that they became, in the order in which those were written.
    pub effects: Vec<Effect>,
    /// The write sets that assigned owners without the present owner: the first ranges, pins and forced moves.
    pub assignments: Vec<(KeyspaceId, Rc<Written>)>,
    /// When a disk was restored or lost.
    pub restores_us: Vec<u64>,
    /// Whether a disk was restored while some member did not know of another.
    pub restored_during_join: bool,
    /// Whether a majority confirmed a restored node while only other members had its lost writes.
    pub restore_was_missed: bool,
    boundaries: BTreeMap<KeyspaceId, BTreeMap<Bytes, Register<Owner>>>,
    policies: BTreeMap<FieldKey, Register<RoutingPolicy>>,
}

/// A client's write, over all its attempts.
#[derive(Debug)]
pub struct Write {
    /// The first attempt.
    pub commit: Commit,
    /// The keyspace.
    pub keyspace: KeyspaceId,
    /// The connection of the first attempt.
    pub connection: u64,
    /// What the client had seen before the first attempt.
    pub seen: Seen,
    /// The attempts that were not rejected with an error that rules out an effect.
    pub possible_effects: usize,
    /// Whether it has more than one attempt.
    pub is_retried: bool,
    /// The GTIDs that it was acknowledged with.
    pub acknowledged: BTreeSet<Dot>,
}

impl Write {
    /// The keys.
    pub fn keys(&self) -> impl Iterator<Item = u64> {
        self.commit.edits.iter().filter_map(|edit| std::str::from_utf8(&edit.key).ok()?.parse().ok())
    }

    /// Whether it has neither a condition nor an idempotency key.
    pub fn is_plain(&self) -> bool {
        self.commit.conditions.is_empty() && self.commit.idempotency.is_none()
    }
}

/// A write set with the value of a client's write.
#[derive(Debug)]
pub struct Effect {
    /// The index of the write.
    pub write: usize,
    /// The number in its value, if it is a compare-and-set.
    pub count: u64,
    /// The write set.
    pub written: Rc<Written>,
    /// When it was written.
    pub at_us: u64,
    /// The clocks of its node at that time.
    pub now: Now,
    /// The keys that its node owned.
    pub owned: Vec<RecordKey>,
}

impl Effect {
    /// Its GTID.
    pub fn dot(&self) -> Dot {
        self.written.dot
    }

    /// Whether its node had applied another.
    pub fn follows(&self, other: &Self) -> bool {
        self.written.saw.includes(other.dot())
    }
}

/// The state at the end of a run, when all nodes are equal.
#[derive(Debug)]
pub struct End<'a> {
    /// The model.
    pub model: &'a Model,
    /// The write sets that the nodes have. The others were lost in a power cut or with a disk.
    pub kept: &'a Seen,
    /// Whether every barrier asked all members that could have writes.
    pub barriers_were_complete: bool,
}

impl End<'_> {
    /// The effects that were not lost.
    pub fn effects(&self) -> impl Iterator<Item = &Effect> {
        self.model.effects.iter().filter(|effect| self.kept.includes(effect.dot()))
    }
}

/// All writes of one `lww` system record, in the order in which they were written.
#[derive(Debug)]
struct Register<T>(Vec<(Rc<Written>, T)>);

impl<T> Default for Register<T> {
    fn default() -> Self {
        Self(Vec::new())
    }
}

impl<T: Copy> Register<T> {
    /// The value on a node that has applied `seen`.
    fn at(&self, seen: &Seen) -> Option<T> {
        let mut live: Vec<&(Rc<Written>, T)> = Vec::new();
        for entry in self.0.iter().rev().filter(|(written, _)| seen.includes(written.dot)) {
            if !live.iter().any(|(later, _)| later.saw.includes(entry.0.dot)) {
                live.push(entry);
            }
        }
        live.into_iter().max_by_key(|(written, _)| (written.hlc, written.dot.origin)).map(|(_, value)| *value)
    }
}

impl Model {
    /// Records the boundaries and policies in a new write set. Returns the keyspace whose boundaries it changes.
    pub fn note_settings(&mut self, written: &Rc<Written>) -> Option<KeyspaceId> {
        let mut changed = None;
        for change in written.changes.iter().filter(|change| change.place.key.keyspace() == KeyspaceId::SYSTEM) {
            match change.put.as_ref().map(|value| SystemRecord::decode(value)) {
                Some(Ok(SystemRecord::Boundary(boundary))) => {
                    let register = self.boundaries.entry(boundary.keyspace).or_default().entry(boundary.start);
                    register.or_default().0.push((Rc::clone(written), boundary.owner));
                    changed = Some(boundary.keyspace);
                }
                Some(Ok(SystemRecord::Routing(policy))) => {
                    self.policies.entry(change.place.clone()).or_default().0.push((Rc::clone(written), policy));
                }
                _ => {}
            }
        }
        changed
    }

    /// The owner of a key on a node that has applied `seen`.
    pub fn owner(&self, keyspace: KeyspaceId, key: u64, seen: &Seen) -> Owner {
        let boundaries = self.boundaries.get(&keyspace).into_iter().flatten();
        let below = boundaries.filter(|(start, _)| start[..] <= key.to_be_bytes()[..]);
        below.rev().find_map(|(_, register)| register.at(seen)).unwrap_or(Owner::Anyone)
    }

    /// The policy of a keyspace on a node that has applied `seen`.
    pub fn policy(&self, keyspace: KeyspaceId, seen: &Seen) -> RoutingPolicy {
        let register = self.policies.get(&FieldKey::system(&routing_key(keyspace)));
        register.and_then(|register| register.at(seen)).unwrap_or(RoutingPolicy::Route)
    }

    /// How many assignments in a keyspace are included in any of `seen`.
    pub fn assignments_in(&self, keyspace: KeyspaceId, seen: &[&Seen]) -> usize {
        let is_seen = |dot: Dot| seen.iter().any(|seen| seen.includes(dot));
        self.assignments.iter().filter(|(of, written)| *of == keyspace && is_seen(written.dot)).count()
    }

    /// Whether a disk was restored by this time.
    pub fn was_restored(&self, by_us: u64) -> bool {
        self.restores_us.first().is_some_and(|at_us| *at_us <= by_us)
    }
}
