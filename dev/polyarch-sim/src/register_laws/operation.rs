//! An acknowledged request, with what its client saw, and the lifetime that follows from such requests.

use std::collections::BTreeSet;

use polyarch_crdt::expiry::NEVER;
use polyarch_crdt::{AppliedSet, Dot};

use super::requests::{Basis, Read, Request, Verb};

#[derive(Debug, Clone)]
pub(super) struct Operation {
    pub(super) request: Request,
    /// The write set that its site has added to its applied-set, if any.
    pub(super) dot: Option<Dot>,
    /// The true time. No two operations have the same.
    pub(super) at_ms: u64,
    /// The key at its site before the request.
    pub(super) before: Read,
    /// What its site had applied when it last stored nothing of the key.
    pub(super) cleared: AppliedSet,
    /// Whether some site was still missing it after an absence of the grace period.
    pub(super) met_long_absence: bool,
    /// That of its value, or of the values that it renews.
    pub(super) descent: Descent,
    /// The deadline that it states or inherits.
    pub(super) deadline: Deadline,
}

/// Where some values come from.
#[derive(Debug, Clone, Default)]
pub(super) struct Descent {
    /// The puts that they are, or of which they are updates.
    lives: BTreeSet<Dot>,
    /// The first puts of their series of overwrites.
    runs: BTreeSet<Dot>,
    /// When the latest of their puts overwrote a value.
    overwritten_ms: Option<u64>,
}

/// A value must stay until one time, and may stay until another. They differ if a renewal came too late for a value, but in
/// time for another one of its life.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Deadline {
    pub(super) earliest_ms: u64,
    pub(super) latest_ms: u64,
}

impl Deadline {
    pub(super) fn exactly(deadline_ms: u64) -> Self {
        Self { earliest_ms: deadline_ms, latest_ms: deadline_ms }
    }

    fn max(self, other: Self) -> Self {
        Self { earliest_ms: self.earliest_ms.max(other.earliest_ms), latest_ms: self.latest_ms.max(other.latest_ms) }
    }
}

impl Descent {
    fn of(values: &[&Operation]) -> Self {
        Self {
            lives: values.iter().flat_map(|value| &value.descent.lives).copied().collect(),
            runs: values.iter().flat_map(|value| &value.descent.runs).copied().collect(),
            overwritten_ms: values.iter().filter_map(|value| value.descent.overwritten_ms).max(),
        }
    }
}

impl Operation {
    /// Derives the descent, and the deadline of an update. `known` are the operations that its site had, and `after` is the
    /// key after the request.
    pub(super) fn inherit(&mut self, known: &[&Self], after: &Read) {
        let among =
            |dots: &BTreeSet<Dot>| -> Vec<&Self> { known.iter().copied().filter(|one| one.is_in(dots)).collect() };
        let own: BTreeSet<Dot> = self.dot.into_iter().collect();
        let mut descent = Descent { lives: own.clone(), runs: own, overwritten_ms: None };
        match (self.request.verb, self.request.read()) {
            (Verb::Renew(_), _) => descent = Descent::of(&among(&self.before.held)),
            (Verb::Put(Some(_)), _) => {
                let overwritten = among(&(&self.before.held - &after.held));
                if !overwritten.is_empty() {
                    descent.runs = Descent::of(&overwritten).runs;
                    descent.overwritten_ms = Some(self.at_ms);
                }
            }
            (Verb::Update, Some(read)) => {
                let remaining = &read.shown & &self.before.shown;
                let parents = among(if remaining.is_empty() { &read.shown } else { &remaining });
                let deadlines = parents.iter().map(|parent| parent.lifetime(known));
                self.deadline = deadlines.reduce(Deadline::max).expect("an update has read a value");
                // A permanent value needs no renewal, and passes none on.
                if self.deadline.earliest_ms != NEVER {
                    descent = Descent::of(&parents);
                }
            }
            _ => {}
        }
        self.descent = descent;
    }

    /// The deadline of its value at a site that has these operations.
    pub(super) fn lifetime(&self, known: &[&Self]) -> Deadline {
        let renewals = || known.iter().copied().filter(|one| one.is_renewal());
        let mut deadline = self.deadline;
        // They are in order of time, so each one meets the deadline that the earlier ones have left.
        for renewal in renewals() {
            let shares_life = !renewal.descent.lives.is_disjoint(&self.descent.lives);
            let shares_run = !renewal.descent.runs.is_disjoint(&self.descent.runs);
            let is_after_overwrite = |one: &Self| self.descent.overwritten_ms.is_some_and(|at_ms| at_ms < one.at_ms);
            if (shares_life || (shares_run && is_after_overwrite(renewal))) && renewal.at_ms < deadline.earliest_ms {
                deadline.earliest_ms = deadline.earliest_ms.max(renewal.deadline.earliest_ms);
            }
            let is_timely =
                |one: &Self| renewal.follows(one) && is_after_overwrite(one) && one.at_ms < deadline.latest_ms;
            if shares_life || (shares_run && renewals().any(is_timely)) {
                deadline.latest_ms = deadline.latest_ms.max(renewal.deadline.latest_ms);
            }
        }
        deadline
    }

    pub(super) fn is_renewal(&self) -> bool {
        matches!(self.request.verb, Verb::Renew(_))
    }

    pub(super) fn is_in(&self, dots: &BTreeSet<Dot>) -> bool {
        self.dot.is_some_and(|dot| dots.contains(&dot))
    }

    pub(super) fn is_applied(&self, applied: &AppliedSet) -> bool {
        self.dot.is_some_and(|dot| applied.includes(dot))
    }

    /// Whether this is `other`, or was sent to a site that had it.
    pub(super) fn follows(&self, other: &Self) -> bool {
        self.at_ms == other.at_ms || other.is_applied(&self.before.applied)
    }

    /// Whether this is a write that asks to replace the `mv` value of `put`.
    pub(super) fn claims(&self, put: &Self) -> bool {
        if self.is_renewal() || !put.is_applied(&self.before.applied) {
            return false;
        }
        match &self.request.basis {
            Basis::Plain => put.is_owned_by(&self.request),
            Basis::Replace => true,
            Basis::Read(read) => put.is_in(&read.shown),
        }
    }

    /// Whether its `mv` value belongs to the writer of a request. One that was written with a context belongs to nobody.
    pub(super) fn is_owned_by(&self, request: &Request) -> bool {
        self.request.writer == request.writer && self.request.read().is_none()
    }
}
