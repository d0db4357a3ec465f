//! The sum of each origin's increments to a cell.
//!
//! A reset supersedes the totals that it has seen and leaves a *mark* of each, because a concurrent increment carries the
//! old total in its new one. Unlike in [`polyarch_crdt::counter`], an origin without a live total starts again at 0. A mark
//! therefore matters only to increments that were concurrent with it, and the sweeper can remove it.

use std::collections::BTreeMap;

use polyarch_crdt::{Dot, Origin, Sibling, seeded_bug};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::records::draft::{Draft, VERSION, decode};
use crate::records::part::Part;

/// A kind of number that has totals and marks of its own. Its sums must not depend on their order.
pub(crate) trait Amount: Default + Serialize + DeserializeOwned {
    const TOTALS: Part;
    const MARKS: Part;

    fn plus(&self, other: &Self) -> Self;
    fn minus(&self, other: &Self) -> Self;
}

impl Amount for i128 {
    const TOTALS: Part = Part::Totals;
    const MARKS: Part = Part::Marks;

    fn plus(&self, other: &Self) -> Self {
        self.wrapping_add(*other)
    }

    fn minus(&self, other: &Self) -> Self {
        self.wrapping_sub(*other)
    }
}

/// What an origin has added since its write set number `start`.
#[derive(Debug, Serialize, Deserialize)]
struct Total<A> {
    start: u64,
    sum: A,
}

/// A total that a reset superseded.
#[derive(Debug, Serialize, Deserialize)]
struct Mark<A> {
    dot: Dot,
    sum: A,
}

impl<A> Mark<A> {
    fn applies_to(&self, origin: Origin, total: &Total<A>) -> bool {
        self.dot.origin == origin && self.dot.seq >= total.start
    }
}

impl Draft {
    /// What each origin has added since the last reset.
    pub(super) fn added<A: Amount>(&self) -> impl Iterator<Item = (&Sibling, A)> {
        let marks = self.marks::<A>();
        self.decoded::<Total<A>>(A::TOTALS).map(move |(sibling, total)| {
            match marks.get(&sibling.dot.origin).filter(|mark| mark.applies_to(sibling.dot.origin, &total)) {
                Some(mark) => (sibling, total.sum.minus(&mark.sum)),
                None => (sibling, total.sum),
            }
        })
    }

    /// `base` plus what all origins have added.
    pub(super) fn sum<A: Amount>(&self, base: A) -> A {
        self.added::<A>().fold(base, |sum, (_, added)| sum.plus(&added))
    }

    pub(super) fn add_to_total<A: Amount>(&mut self, amount: &A) {
        let Dot { origin, seq } = self.own;
        let own = self.decoded(A::TOTALS).find(|(one, _)| is_same_writer(one.dot.origin, origin));
        let Total { start, sum } = own.map_or(Total { start: seq, sum: A::default() }, |(_, total)| total);
        self.remove_if(A::TOTALS, |one| is_same_writer(one.dot.origin, origin));
        self.put_encoded(A::TOTALS, &Total { start, sum: sum.plus(amount) });
    }

    pub(super) fn reset_totals<A: Amount>(&mut self, is_reset: &impl Fn(&Sibling) -> bool) {
        let totals = self.decoded::<Total<A>>(A::TOTALS).filter(|(one, _)| is_reset(one));
        let of_others = totals.filter(|(one, _)| !is_same_writer(one.dot.origin, self.own.origin));
        let new: Vec<Mark<A>> = of_others.map(|(one, total)| Mark { dot: one.dot, sum: total.sum }).collect();
        if !new.is_empty() && !seeded_bug("reset-without-marks") {
            let mut marks = self.marks();
            marks.extend(new.into_iter().map(|mark| (mark.dot.origin, mark)));
            self.remove(A::MARKS);
            self.put_encoded(A::MARKS, &marks.into_values().collect::<Vec<_>>());
        }
        self.remove_if(A::TOTALS, is_reset);
    }

    pub(super) fn remove_unused_marks_of<A: Amount>(&mut self, is_stable: &impl Fn(&Sibling) -> bool) {
        let totals: Vec<(Origin, Total<A>)> =
            self.decoded(A::TOTALS).map(|(one, total)| (one.dot.origin, total)).collect();
        let is_used = |mark: &Mark<A>| totals.iter().any(|(origin, total)| mark.applies_to(*origin, total));
        self.remove_if(A::MARKS, |one| is_stable(one) && !decode::<Vec<Mark<A>>>(one).iter().flatten().any(is_used));
    }

    /// The newest mark of each origin.
    fn marks<A: Amount>(&self) -> BTreeMap<Origin, Mark<A>> {
        let mut marks: Vec<Mark<A>> = self.decoded::<Vec<Mark<A>>>(A::MARKS).flat_map(|(_, marks)| marks).collect();
        marks.sort_unstable_by_key(|mark| mark.dot);
        let mut newest = BTreeMap::new();
        newest.extend(marks.into_iter().map(|mark| (mark.dot.origin, mark)));
        newest
    }
}

/// The `start` of a stored total with either kind of number.
pub(super) fn start_of_total(stored: &[u8]) -> Option<u64> {
    postcard::from_bytes(stored.strip_prefix(&[VERSION])?).ok()
}

/// Each leadership has an origin of server 0. Their writes are never concurrent, so they share one total and need no marks.
fn is_same_writer(one: Origin, other: Origin) -> bool {
    one == other || (one.server_id == 0 && other.server_id == 0)
}
