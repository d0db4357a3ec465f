//! Expiries of version 2, which name the lives that they concern.
//!
//! A *life* is named by the dot of the put that began it. A *run* is a series of lives of which each has overwritten the
//! one before, and is named by the first. There are two kinds of expiry:
//!
//! - The *terms* of a value have its dot, and stay as long as it does. They hold its first deadline, lives and runs. A
//!   value without terms is its own life and its own run.
//! - A *renewal* sets the deadline of the values that its node had. It also extends the other values of their lives if it
//!   was made in time, and a concurrent overwrite in their runs if it was made between that put and its deadline.
//!
//! A renewal therefore stays after its own values, until its deadline. A record keeps four such renewals.

use std::collections::BTreeSet;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::deadlines::Deadlines;
use super::stored::Stored;
use super::{Expiry, NEVER, VERSION_WITH_LIVES};
use crate::lifetime::{History, dropped_lifetimes};
use crate::{Dot, append_encoded, seeded_bug};

/// The most lives, and the most runs, in the terms of a value. Each merge of siblings adds some.
const LIVES_MAX: usize = 16;

/// What follows the [`Expiry`] in version 2.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct Lives {
    /// Empty in the terms of a value that begins a life.
    lives: Vec<Dot>,
    /// Empty in the terms of a value that begins a run.
    runs: Vec<Dot>,
    /// When the value or its parent overwrote the previous life of its run.
    overwritten_ms: Option<u64>,
    /// Whether its values hide older ones after their deadline.
    competes: bool,
    /// The statements that its writer had.
    pub(super) earlier: History,
    /// The time of a renewal.
    pub(super) at_ms: Option<u64>,
    /// As [`Stored::ended`].
    pub(super) ended: Vec<Dot>,
}

/// An expiry that a write is about to store.
#[derive(Debug)]
pub(crate) struct NewExpiry {
    expiry: Expiry,
    lives: Lives,
}

impl NewExpiry {
    /// Whether a renewal that this one replaces must go. It stays for its other lives, unless it would undo a shortening.
    fn obsoletes(&self, replaced: &Stored) -> bool {
        let is_renewed = |life: &Dot| self.lives.lives.contains(life);
        let has_other_lives = replaced.lives.as_ref().is_some_and(|theirs| !theirs.lives.iter().all(is_renewed));
        !has_other_lives || replaced.expiry.deadline_ms > self.expiry.deadline_ms
    }
}

impl Stored {
    fn is_terms(&self) -> bool {
        self.lives.is_some() && self.expiry.dots.is_empty()
    }
}

impl Deadlines<'_> {
    /// The expiry that sets the deadline of a value, in a record with expiries of version 2.
    pub(super) fn deciding(&self, value: Dot) -> Option<&Stored> {
        let chain = self.chain(value);
        let is_extended = |shorter: &Stored| chain.iter().any(|longer| self.extends(longer, shorter, value));
        chain.iter().copied().filter(|one| !is_extended(one)).min_by_key(|one| one.passes_ms)
    }

    /// Whether an expired value hides older ones.
    pub(crate) fn competes(&self, value: Dot) -> bool {
        self.deciding(value).is_some_and(|deciding| {
            let is_outlived = self.stored.iter().any(|later| later.ended.contains(&deciding.dot));
            !is_outlived && deciding.lives.as_ref().is_some_and(|lives| lives.competes)
        })
    }

    /// The write sets that have set the deadlines of some values, for a context.
    pub(crate) fn renewals(&self, values: &[Dot]) -> Vec<Dot> {
        let has_lives = |dot: &Dot| self.stored.iter().any(|one| one.dot == *dot && one.lives.is_some());
        let mut dots: BTreeSet<Dot> = self.record.expiry_dots().into_iter().filter(|dot| !has_lives(dot)).collect();
        dots.extend(values.iter().flat_map(|value| self.chain(*value)).map(|one| one.dot).filter(has_lives));
        dots.into_iter().collect()
    }

    /// The terms of a put with a lifetime, which replaces the `overwritten` values.
    pub(crate) fn beginning(&self, deadline_ms: u64, overwritten: &[Dot], now_ms: u64, competes: bool) -> NewExpiry {
        // A renewal that the writer had is earlier, whatever its clock has shown.
        let stated_ms = self.stored.iter().filter_map(|one| one.lives.as_ref()?.at_ms).fold(now_ms, u64::max);
        let overwritten_ms = (!overwritten.is_empty()).then_some(stated_ms);
        let runs = limited(self.united(overwritten, |terms| &terms.runs));
        let lives = Lives { runs, overwritten_ms, competes, ..Lives::default() };
        NewExpiry { expiry: Expiry { deadline_ms, dots: Vec::new() }, lives }
    }

    /// The terms of a value that stays in the lives of its parents.
    pub(crate) fn continuing(&self, deadline_ms: u64, parents: &[Dot], competes: bool) -> NewExpiry {
        let lives = Lives {
            lives: limited(self.united(parents, |terms| &terms.lives)),
            runs: limited(self.united(parents, |terms| &terms.runs)),
            overwritten_ms: parents.iter().filter_map(|parent| self.terms(*parent)?.overwritten_ms).max(),
            competes,
            earlier: self.statements(parents),
            ..Lives::default()
        };
        NewExpiry { expiry: Expiry { deadline_ms, dots: Vec::new() }, lives }
    }

    /// A renewal of some values.
    pub(crate) fn renewing(&self, deadline_ms: u64, values: Vec<Dot>, now_ms: u64, competes: bool) -> NewExpiry {
        debug_assert!(!values.is_empty(), "only terms cover no other value");
        let lives = Lives {
            lives: self.united(&values, |terms| &terms.lives),
            runs: self.united(&values, |terms| &terms.runs),
            competes,
            earlier: self.statements(&values).until(now_ms),
            at_ms: Some(now_ms),
            ..Lives::default()
        };
        NewExpiry { expiry: Expiry { deadline_ms, dots: values }, lives }
    }

    /// The bytes of a write's expiry, which has found the `ended` values expired. A write without a deadline needs one only
    /// to state that.
    pub(crate) fn encode(&self, new: Option<NewExpiry>, ended: &[Dot]) -> Option<Bytes> {
        let permanent =
            || NewExpiry { expiry: Expiry { deadline_ms: NEVER, dots: Vec::new() }, lives: Lives::default() };
        let NewExpiry { expiry, lives } = new.or_else(|| (!ended.is_empty()).then(permanent))?;
        let ended: BTreeSet<Dot> = ended.iter().filter_map(|value| Some(self.deciding(*value)?.dot)).collect();
        let mut bytes = vec![VERSION_WITH_LIVES];
        append_encoded(&(expiry, Lives { ended: ended.into_iter().collect(), ..lives }), &mut bytes);
        Some(bytes.into())
    }

    /// The expiries that a write removes, in order, if it leaves the siblings `staying` and stores a `new` one.
    /// `is_shared`: whether another node can have values that this one has not received.
    pub(crate) fn unneeded(&self, staying: &[Dot], new: Option<&NewExpiry>, now_ms: u64, is_shared: bool) -> Vec<Dot> {
        let renewed = new.map_or(&[][..], |new| &new.expiry.dots);
        let replaced: BTreeSet<Dot> =
            renewed.iter().flat_map(|value| self.concerning(*value)).map(|one| one.dot).collect();
        let mut needed = BTreeSet::new();
        for value in staying.iter().filter(|value| !renewed.contains(value)) {
            // An expired value needs only its passed deadline. A later one would undo a shortening of the renewed values.
            let is_needed = |one: &&Stored| !replaced.contains(&one.dot) || one.passes_ms <= now_ms;
            needed.extend(self.chain(*value).into_iter().filter(is_needed).map(|one| one.dot));
        }
        let is_kept = |one: &&Stored| {
            needed.contains(&one.dot)
                || (staying.contains(&one.dot) && (one.is_terms() || !replaced.contains(&one.dot)))
        };
        let is_obsolete = |one: &Stored| replaced.contains(&one.dot) && new.is_some_and(|new| new.obsoletes(one));
        let can_extend = |one: &&Stored| {
            is_shared && one.lives.is_some() && one.is_renewal && one.passes_ms > now_ms && !is_obsolete(one)
        };
        let (mut orphans, mut unneeded): (Vec<&Stored>, Vec<_>) =
            self.stored.iter().filter(|one| !is_kept(one)).partition(can_extend);
        orphans.sort_by_key(|one| one.lives.as_ref().map(|lives| lives.at_ms));
        unneeded.extend(&orphans[dropped_lifetimes(orphans.len())]);
        let mut dots: Vec<Dot> = unneeded.into_iter().map(|one| one.dot).collect();
        dots.sort_unstable();
        dots
    }

    fn terms(&self, value: Dot) -> Option<&Lives> {
        self.stored.iter().find(|one| one.dot == value && one.is_terms())?.lives.as_ref()
    }

    /// The lives or the runs of some values, in order.
    fn united(&self, values: &[Dot], named: fn(&Lives) -> &Vec<Dot>) -> Vec<Dot> {
        let mut united = BTreeSet::new();
        for value in values {
            match self.terms(*value).map(named).filter(|dots| !dots.is_empty()) {
                Some(dots) => united.extend(dots),
                None => _ = united.insert(*value),
            }
        }
        united.into_iter().collect()
    }

    /// The expiries that state the deadline of a value, and the renewals that extend those.
    fn chain(&self, value: Dot) -> Vec<&Stored> {
        let (mut chain, mut others): (Vec<&Stored>, Vec<_>) = self.stored.iter().partition(|one| one.covers(value));
        if chain.len() > 1 {
            chain.retain(|one| !one.is_terms());
        }
        others.retain(|one| one.is_renewal);
        while let Some(at) = others.iter().position(|longer| chain.iter().any(|one| self.extends(longer, one, value))) {
            chain.push(others.swap_remove(at));
        }
        chain
    }

    /// The [chain](Self::chain) of a value, and the other renewals that could extend a shorter deadline of it.
    fn concerning(&self, value: Dot) -> Vec<&Stored> {
        let mut concerning = self.chain(value);
        let renewals = self.stored.iter().filter(|one| one.is_renewal);
        concerning.extend(renewals.filter(|one| self.shares_life(one, value) || self.follows_overwrite(one, value)));
        concerning
    }

    fn statements(&self, values: &[Dot]) -> History {
        History::continuing(values.iter().flat_map(|value| self.concerning(*value)).map(|one| &one.lifetime))
    }

    fn shares_life(&self, renewal: &Stored, value: Dot) -> bool {
        let Some(renewed) = &renewal.lives else { return false };
        self.united(&[value], |terms| &terms.lives).iter().any(|life| renewed.lives.contains(life))
    }

    /// Whether a renewal is of a run of the value, and was made after the value's put.
    fn follows_overwrite(&self, renewal: &Stored, value: Dot) -> bool {
        let (Some(renewed), Some(terms)) = (&renewal.lives, self.terms(value)) else { return false };
        let is_later = terms.overwritten_ms.is_some_and(|since_ms| renewed.at_ms > Some(since_ms));
        is_later && terms.runs.iter().any(|run| renewed.runs.contains(run))
    }

    /// Whether `longer` keeps a value from expiring at the deadline of `shorter`.
    fn extends(&self, longer: &Stored, shorter: &Stored, value: Dot) -> bool {
        let Some(renewed) = &longer.lives else {
            let is_of_value = longer.covers(value) || (longer.is_renewal && shorter.is_sole);
            return is_of_value && longer.extends(shorter, longer.covers(value));
        };
        if longer.covers(value) || self.shares_life(longer, value) || seeded_bug("renewal-of-any-life") {
            return longer.lifetime.extends(&shorter.lifetime);
        }
        self.terms(value).is_some_and(|terms| {
            let is_between = |since_ms| longer.lifetime.extends_since(&shorter.lifetime, since_ms);
            terms.runs.iter().any(|run| renewed.runs.contains(run)) && terms.overwritten_ms.is_some_and(is_between)
        })
    }
}

fn limited(mut dots: Vec<Dot>) -> Vec<Dot> {
    dots.truncate(LIVES_MAX);
    dots
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::expiry::FIELD;
    use crate::{Hlc, Origin, Record, Sibling};

    /// The expiries that a node has of one key.
    #[derive(Clone, Default)]
    struct Site(Vec<Sibling>);

    impl Site {
        fn record(&self) -> Record {
            let mut record = Record::default();
            record.add_siblings(&FIELD.into(), self.0.iter().cloned());
            record
        }

        /// Returns the dot of a write that leaves the values `staying`, and stores an expiry.
        fn write(&mut self, now_ms: u64, staying: &[Dot], new: impl Fn(&Deadlines<'_>) -> NewExpiry) -> Dot {
            let record = self.record();
            let deadlines = Deadlines::of(&record);
            let new = new(&deadlines);
            let unneeded = deadlines.unneeded(staying, Some(&new), now_ms, true);
            self.0.retain(|expiry| !unneeded.contains(&expiry.dot));
            let dot = Dot::new(Origin::new(1, 1), now_ms);
            self.0.push(Sibling { dot, hlc: Hlc::default(), value: deadlines.encode(Some(new), &[]).unwrap() });
            dot
        }

        fn renew(&mut self, now_ms: u64, values: &[Dot], deadline_ms: u64) -> Dot {
            self.write(now_ms, values, |held| held.renewing(deadline_ms, values.to_vec(), now_ms, false))
        }

        fn receive(&mut self, from: &Self, dot: Dot) {
            self.0.extend(from.0.iter().filter(|expiry| expiry.dot == dot).cloned());
            self.0.sort_by_key(|expiry| expiry.dot);
        }

        fn deadline_ms(&self, value: Dot) -> u64 {
            Deadlines::of(&self.record()).get(value)
        }
    }

    #[test]
    fn a_renewal_stays_for_the_lives_that_the_next_one_does_not_name() {
        let mut here = Site::default();
        let removed = here.write(1, &[], |held| held.beginning(100, &[], 1, false));
        let mut there = here.clone();
        let updated = there.write(2, &[], |held| held.continuing(100, &[removed], false));
        let kept = here.write(3, &[removed], |held| held.beginning(100, &[], 3, false));
        here.renew(4, &[removed, kept], 200);
        here.renew(5, &[kept], 300);
        here.receive(&there, updated);
        assert_eq!((here.deadline_ms(updated), here.deadline_ms(kept)), (200, 300));
    }

    #[test]
    fn a_renewal_of_the_overwritten_value_does_not_undo_a_later_shortening() {
        let mut here = Site::default();
        let first = here.write(1, &[], |held| held.beginning(30, &[], 1, false));
        let mut there = here.clone();
        let second = here.write(2, &[], |held| held.beginning(100, &[first], 2, false));
        let renewal = there.renew(3, &[first], 50);
        here.receive(&there, renewal);
        for now_ms in 4..20 {
            here.renew(now_ms, &[second], 20);
            assert_eq!(here.deadline_ms(second), 20);
        }
    }

    #[test]
    fn the_stored_forms_are_frozen() {
        let dots = |seq| vec![Dot { origin: Origin { server_id: 1, epoch: 2 }, seq }];
        let lives = Lives {
            lives: dots(5),
            runs: dots(6),
            overwritten_ms: Some(7),
            competes: true,
            at_ms: Some(8),
            ..Lives::default()
        };
        let new = NewExpiry { expiry: Expiry { deadline_ms: 9, dots: dots(4) }, lives };
        let stored = Deadlines::of(&Record::default()).encode(Some(new), &[]).unwrap();
        assert_eq!(stored, [2, 9, 1, 1, 2, 4, 1, 1, 2, 5, 1, 1, 2, 6, 1, 7, 1, 0, 0, 1, 8, 0][..]);
    }
}
