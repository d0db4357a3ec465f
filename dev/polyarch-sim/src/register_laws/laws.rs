//! What clients may rely on. The checks use only the operations, the true time, and the reads and the ledger that they judge.

use std::collections::BTreeSet;

use polyarch_crdt::register::Kind;
use polyarch_crdt::{AppliedSet, Dot};
use polyarch_model::api::Refusal;
use polyarch_model::api::causes::SupersedeError;

use super::operation::Operation;
use super::requests::{Basis, KEYSPACE, Read, Request, Verb};
use crate::invariants::{Checked, Violation, require};
use crate::sites::SITES;

/// Law 1: equal applied-sets mean equal records, deleted data never returns, and a site accepts every write that is not in
/// doubt.
pub const SITES_CONVERGE: &str = "sites_converge";
/// Law 2: an `lww` key reads as if its writes, deletes included, had run in the order of their times.
pub const LWW_IS_SERIAL: &str = "lww_is_serial";
/// Law 3: an `mv` value is removed only by its reader, its writer, a `replace` or its deadline.
pub const UNREAD_VALUES_STAY: &str = "unread_values_stay";
/// Law 4: a value outlives its deadline only by a renewal of its life, or of a value that it has overwritten in time. Such
/// a renewal always counts.
pub const RENEWALS_EXTEND_THEIR_LIVES: &str = "renewals_extend_their_lives";
/// Law 5: every loser is in the ledger, also a delete.
pub const LOSERS_ARE_LISTED: &str = "losers_are_listed";
/// Law 6: an absent key leaves no record once all members have it. What is kept for an absent member stops growing after
/// the grace period.
pub const ABSENT_KEYS_LEAVE_NOTHING: &str = "absent_keys_leave_nothing";

/// A key with the requests that were acknowledged, in order of time.
#[derive(Debug)]
pub(super) struct Key {
    pub(super) name: String,
    pub(super) operations: Vec<Operation>,
    /// Earlier reads, whose contexts clients still have.
    pub(super) reads: Vec<Read>,
    /// What each site had applied when it last stored nothing of the key.
    pub(super) cleared: [AppliedSet; SITES],
}

/// A read of a key, with the operations that its site has.
pub(super) struct Observation<'a> {
    pub(super) kind: Kind,
    pub(super) key: &'a Key,
    pub(super) known: Vec<&'a Operation>,
    pub(super) shown: BTreeSet<Dot>,
    pub(super) now_ms: u64,
}

impl Key {
    pub(super) fn new(name: String) -> Self {
        Self { name, operations: Vec::new(), reads: Vec::new(), cleared: Default::default() }
    }

    /// The number of requests that have stated a lifetime.
    pub(super) fn lifetimes(&self) -> usize {
        self.operations.iter().filter(|one| matches!(one.request.verb, Verb::Put(Some(_)) | Verb::Renew(_))).count()
    }

    pub(super) fn known(&self, applied: &AppliedSet) -> Vec<&Operation> {
        self.operations.iter().filter(|operation| operation.is_applied(applied)).collect()
    }

    /// A site may reject an update whose values are gone, and a plain `mv` delete of other writers' values.
    pub(super) fn check_refusal(&self, kind: Kind, request: &Request, before: &Read, refusal: &Refusal) -> Checked {
        let is_allowed = match (request.verb, &request.basis) {
            (Verb::Update, Basis::Read(read)) => {
                matches!(refusal, Refusal::Outdated { .. }) && read.shown.is_disjoint(&before.shown)
            }
            (Verb::Delete, Basis::Plain) if kind == Kind::Mv => {
                let cause =
                    SupersedeError::OtherWriters { keyspace: KEYSPACE.to_owned(), key: self.name.clone().into() };
                let is_of_another = |put: &Operation| put.is_in(&before.shown) && !put.is_owned_by(request);
                *refusal == Refusal::from(cause) && self.operations.iter().any(is_of_another)
            }
            _ => false,
        };
        require(SITES_CONVERGE, is_allowed, || format!("a write of {} is rejected: {refusal}", self.name))
    }

    /// The one exception, which law 6 costs. A key is created and removed during a long absence, and a site that has no part
    /// of it writes the same key. `operation` then need not compete with that `write`.
    fn may_be_forgotten(&self, operation: &Operation, write: &Operation) -> bool {
        let is_part = |part: &&Operation| operation.follows(part) && !part.is_applied(&operation.cleared);
        let is_apart = !self.operations.iter().filter(is_part).any(|part| write.follows(part));
        operation.met_long_absence && is_apart && !operation.follows(write)
    }
}

impl Observation<'_> {
    /// Checks what the read returns.
    pub(super) fn check_values(&self) -> Vec<Checked> {
        let mut results = Vec::new();
        for put in self.known.iter().filter(|operation| operation.request.verb.has_value()) {
            let deadline = put.lifetime(&self.known);
            let describe = || format!("{} has {:?}, and {:?} has {deadline:?}", self.key.name, self.shown, put.dot);
            if put.is_in(&self.shown) {
                results.push(require(RENEWALS_EXTEND_THEIR_LIVES, self.now_ms < deadline.latest_ms, describe));
                results.push(self.check_not_replaced(put));
            } else if self.now_ms < deadline.earliest_ms && self.is_unreplaced(put) {
                let law = match self.kind {
                    _ if self.now_ms >= put.deadline.earliest_ms => RENEWALS_EXTEND_THEIR_LIVES,
                    Kind::Lww => LWW_IS_SERIAL,
                    Kind::Mv => UNREAD_VALUES_STAY,
                };
                results.push(Err(Violation::new(law, describe())));
            }
        }
        let is_written = |dot: &Dot| self.known.iter().any(|put| put.dot == Some(*dot) && put.request.verb.has_value());
        results.push(require(SITES_CONVERGE, self.shown.iter().all(is_written), || {
            format!("{} has {:?}, which no client has put", self.key.name, self.shown)
        }));
        results
    }

    /// Checks the ledger of a site that has all operations.
    pub(super) fn check_ledger(&self, listed: &BTreeSet<Dot>) -> Checked {
        let writes = || self.known.iter().copied().filter(|one| one.dot.is_some() && !one.is_renewal());
        for write in writes().filter(|write| !write.is_in(&self.shown)) {
            let is_delete = write.request.verb == Verb::Delete;
            let knew_it = |other: &Operation| {
                let has_read_it = other.request.read().is_none_or(|read| is_delete || write.is_in(&read.held));
                write.is_applied(&other.before.applied) && has_read_it
            };
            let is_concurrent = |other: &Operation| !other.follows(write) && !write.follows(other);
            let is_loser = if is_delete {
                writes().any(|other| other.is_in(&self.shown) && is_concurrent(other))
            } else {
                self.kind == Kind::Lww && self.now_ms < write.lifetime(&self.known).earliest_ms
            };
            let is_forgotten = || writes().any(|other| self.key.may_be_forgotten(write, other));
            let is_owed = is_loser && !writes().any(knew_it) && !is_forgotten();
            require(LOSERS_ARE_LISTED, !is_owed || write.is_in(listed), || {
                format!("the ledger has {listed:?} of {}, and not {:?}", self.key.name, write.dot)
            })?;
        }
        Ok(())
    }

    /// Checks a value that the read returns.
    fn check_not_replaced(&self, put: &Operation) -> Checked {
        let describe = || format!("{} has {:?}, which was replaced or deleted", self.key.name, put.dot);
        if self.kind == Kind::Lww {
            let competing = self.known.iter().copied().filter(|other| !self.key.may_be_forgotten(other, put));
            return require(LWW_IS_SERIAL, serial(competing) == put.dot, describe);
        }
        // A plain put leaves an expired value, which a renewal can bring back.
        let is_plain_put =
            |write: &Operation| write.request.verb.has_value() && matches!(write.request.basis, Basis::Plain);
        let removes =
            |write: &&Operation| write.claims(put) && (put.is_in(&write.before.shown) || !is_plain_put(write));
        require(SITES_CONVERGE, !self.known.iter().any(removes), describe)
    }

    /// Whether only its deadline can remove a value.
    fn is_unreplaced(&self, put: &Operation) -> bool {
        match self.kind {
            Kind::Lww => serial(self.known.iter().copied()) == put.dot,
            Kind::Mv => !self.known.iter().any(|write| write.claims(put)),
        }
    }
}

/// The value that one server has after these operations, unless it has expired.
fn serial<'a>(operations: impl Iterator<Item = &'a Operation>) -> Option<Dot> {
    let mut current = None;
    for operation in operations {
        match (operation.request.verb, operation.request.read()) {
            (Verb::Put(_) | Verb::Update, _) => current = operation.dot,
            (Verb::Delete, None) => current = None,
            (Verb::Delete, Some(read)) => current = current.filter(|dot| !read.shown.contains(dot)),
            (Verb::Renew(_), _) => {}
        }
    }
    current
}
