//! The lives of a key, derived from what clients did and what their sites had. A life is named by the atom of its creation.

use std::collections::BTreeSet;

use polyarch_crdt::expiry::NEVER;
use polyarch_crdt::{AppliedSet, Dot};

use super::requests::{Object, Request, Verb};

pub(super) type Lives = BTreeSet<usize>;

/// An acknowledged request.
#[derive(Debug, Clone)]
pub(super) struct Operation {
    /// Its position among the operations of its key.
    pub(super) atom: usize,
    pub(super) request: Request,
    pub(super) dot: Dot,
    /// Its dot in the cluster without sweeps.
    pub(super) unswept_dot: Dot,
    /// What its site had applied before.
    pub(super) saw: AppliedSet,
    pub(super) at_ms: u64,
    /// Whether its site had lost the time.
    pub(super) is_undated: bool,
    pub(super) basis: Basis,
    /// The lives that an overwrite has replaced.
    pub(super) replaced: Lives,
}

/// The lives on which a request builds.
#[derive(Debug, Clone)]
pub(super) struct Basis {
    pub(super) key: Lives,
    pub(super) element: Lives,
}

/// The operations of a key that a site has, at a time.
pub(super) struct Known<'a> {
    pub(super) operations: Vec<&'a Operation>,
    pub(super) now_ms: u64,
}

impl Operation {
    /// Whether its site had `other`.
    pub(super) fn follows(&self, other: &Self) -> bool {
        self.saw.includes(other.dot)
    }

    /// The deadline that it states, which may be [`NEVER`].
    pub(super) fn deadline_ms(&self) -> u64 {
        self.request.ttl_ms.map_or(NEVER, |ttl_ms| self.at_ms + ttl_ms)
    }

    fn is_renewal(&self) -> bool {
        self.request.verb == Verb::Renew
    }
}

impl<'a> Known<'a> {
    pub(super) fn all(&self) -> impl Iterator<Item = &'a Operation> {
        self.operations.iter().copied()
    }

    fn creation(&self, life: usize) -> &'a Operation {
        self.all().find(|operation| operation.atom == life).expect("a site has what its operations build on")
    }

    /// The latest statements of a life's deadline: its creation, or renewals.
    pub(super) fn statements(&self, life: usize) -> Vec<&'a Operation> {
        let is_about = |one: &&Operation| one.atom == life || (one.is_renewal() && one.basis.key.contains(&life));
        let about: Vec<_> = self.all().filter(is_about).collect();
        about.iter().copied().filter(|one| !about.iter().any(|later| later.follows(one))).collect()
    }

    /// Whether a statement that came before all other deadlines of a life has not passed.
    pub(super) fn must_last(&self, life: usize) -> bool {
        let (creation, statements) = (self.creation(life), self.statements(life));
        let mut candidates = statements.clone();
        if statements.iter().all(|statement| statement.atom == life) {
            // The renewals of an overwritten value, at sites that did not have the overwrite.
            let is_last = |renewal: &Operation| !self.all().any(|later| later.is_renewal() && later.follows(renewal));
            let counts = |one: &&Operation| {
                one.is_renewal() && one.at_ms >= creation.at_ms && !one.follows(creation) && is_last(one)
            };
            candidates.extend(creation.replaced.iter().flat_map(|life| self.statements(*life)).filter(counts));
        }
        let is_in_time = |one: &Operation| statements.iter().all(|other| one.at_ms < other.deadline_ms());
        candidates.iter().any(|one| one.deadline_ms() > self.now_ms && is_in_time(one))
    }

    /// Whether any statement that can apply to a life has not passed. After a late renewal, a site may return the life or not.
    pub(super) fn may_last(&self, life: usize) -> bool {
        let creation = self.creation(life);
        let crosses_overwrite = |one: &Operation| {
            let is_later = one.is_renewal() && one.at_ms >= creation.at_ms && !creation.replaced.is_empty();
            is_later && one.basis.key.iter().any(|renewed| !self.family(*renewed).is_disjoint(&self.family(life)))
        };
        let mut statements = self.statements(life).into_iter().chain(self.all().filter(|one| crosses_overwrite(one)));
        statements.any(|one| one.deadline_ms() > self.now_ms)
    }

    /// A life, the lives that it has replaced without a gap, and those that a renewal has joined with them.
    fn family(&self, life: usize) -> Lives {
        let mut family = Lives::new();
        let mut open = vec![life];
        while let Some(life) = open.pop() {
            if family.insert(life) {
                let renewals = self.all().filter(|one| one.is_renewal() && one.basis.key.contains(&life));
                open.extend(renewals.flat_map(|renewal| &renewal.basis.key).chain(&self.creation(life).replaced));
            }
        }
        family
    }

    /// Whether a life of a document or an element is not removed, and its document `lasts`.
    pub(super) fn stands(&self, life: usize, lasts: &dyn Fn(usize) -> bool) -> bool {
        let creation = self.creation(life);
        let removes = |one: &Operation| {
            let is_about = one.request.object == Object::Key || one.request.object == creation.request.object;
            one.request.verb == Verb::Remove && is_about && one.follows(creation)
        };
        let is_in_time = match creation.request.object {
            Object::Key => lasts(life),
            Object::Element(_) => creation.basis.key.iter().any(|outer| self.stands(*outer, lasts)),
        };
        is_in_time && !self.all().any(removes)
    }

    /// The lives of a document or an element that a read must return. `None` if the laws leave one open.
    pub(super) fn lives_of(&self, object: Object) -> Option<Lives> {
        let standing = |lasts: &dyn Fn(usize) -> bool| {
            let is_creation = |one: &&Operation| matches!(one.request.verb, Verb::Create(_));
            let creations = self.all().filter(is_creation).filter(|one| one.request.object == object);
            creations.map(|one| one.atom).filter(|life| self.stands(*life, lasts)).collect::<Lives>()
        };
        let certain = standing(&|life| self.must_last(life));
        (certain == standing(&|life| self.may_last(life))).then_some(certain)
    }

    /// The lives of a Redis key that has these atoms. `None` if the laws leave one open.
    pub(super) fn lives_of_atoms(&self, atoms: &BTreeSet<usize>) -> Option<Lives> {
        let mut lives = Lives::new();
        for write in self.all().filter(|one| atoms.contains(&one.atom)) {
            let lasting: Lives = write.basis.key.iter().copied().filter(|life| self.may_last(*life)).collect();
            // A write that has outlasted its lives begins another.
            lives.extend(if lasting.is_empty() { [write.atom].into() } else { lasting });
        }
        lives.iter().all(|life| self.must_last(*life)).then_some(lives)
    }
}
