//! The [totals and marks](polyarch_crdt::totals) of a cell.

use std::collections::BTreeMap;

use polyarch_crdt::decimal::Decimal;
use polyarch_crdt::totals::{self, Amount, Mark, Total};
use polyarch_crdt::{Dot, Origin, Sibling, seeded_bug};

use crate::records::draft::{Draft, VERSION, decode};
use crate::records::part::Part;

/// A kind of number that has totals and marks of its own.
pub(crate) trait CellAmount: Amount {
    const TOTALS: Part;
    const MARKS: Part;
}

impl CellAmount for i128 {
    const TOTALS: Part = Part::Totals;
    const MARKS: Part = Part::Marks;
}

impl CellAmount for Decimal {
    const TOTALS: Part = Part::Floats;
    const MARKS: Part = Part::FloatMarks;
}

impl Draft {
    /// What each origin has added since the last reset.
    pub(super) fn added<A: CellAmount>(&self) -> impl Iterator<Item = (&Sibling, A)> {
        let marks = self.marks::<A>();
        self.decoded::<Total<A>>(A::TOTALS).map(move |(sibling, total)| {
            let origin = sibling.dot.origin;
            // An origin can also have expired totals, to which the mark of a later one does not apply.
            (sibling, total.added(origin, marks.get(&origin).filter(|mark| mark.dot <= sibling.dot)))
        })
    }

    /// `base` plus what all origins have added.
    pub(super) fn sum<A: CellAmount>(&self, base: A) -> A {
        self.added::<A>().fold(base, |sum, (_, added)| sum.plus(&added))
    }

    pub(super) fn add_to_total<A: CellAmount>(&mut self, amount: &A) {
        let Dot { origin, seq } = self.own;
        let own = self.decoded(A::TOTALS).filter(|(one, _)| is_same_writer(one.dot.origin, origin)).last();
        let replaced = own.as_ref().map(|(one, _)| one.dot);
        let Total { start, sum } = own.map_or(Total { start: seq, sum: A::default() }, |(_, total)| total);
        self.remove_if(A::TOTALS, |one| Some(one.dot) == replaced);
        self.put_encoded(A::TOTALS, &Total { start, sum: sum.plus(amount) });
    }

    pub(super) fn reset_totals<A: CellAmount>(&mut self, is_reset: &impl Fn(&Sibling) -> bool) {
        let totals = self.decoded::<Total<A>>(A::TOTALS).filter(|(one, _)| is_reset(one));
        let of_others = totals.filter(|(one, _)| !is_same_writer(one.dot.origin, self.own.origin));
        let new: Vec<Mark<A>> = of_others.map(|(one, total)| Mark { dot: one.dot, sum: total.sum }).collect();
        if !new.is_empty() && !seeded_bug("reset-without-marks") {
            let marks = totals::newest(self.marks().into_values().chain(new));
            self.remove(A::MARKS);
            self.put_encoded(A::MARKS, &marks.into_values().collect::<Vec<_>>());
        }
        self.remove_if(A::TOTALS, is_reset);
    }

    pub(super) fn remove_unused_marks_of<A: CellAmount>(&mut self, is_stable: &impl Fn(&Sibling) -> bool) {
        let totals: Vec<(Origin, Total<A>)> =
            self.decoded(A::TOTALS).map(|(one, total)| (one.dot.origin, total)).collect();
        let is_used = |mark: &Mark<A>| totals.iter().any(|(origin, total)| mark.applies_to(*origin, total));
        self.remove_if(A::MARKS, |one| is_stable(one) && !decode::<Vec<Mark<A>>>(one).iter().flatten().any(is_used));
    }

    /// The newest mark of each origin.
    fn marks<A: CellAmount>(&self) -> BTreeMap<Origin, Mark<A>> {
        totals::newest(self.decoded::<Vec<Mark<A>>>(A::MARKS).flat_map(|(_, marks)| marks))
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
