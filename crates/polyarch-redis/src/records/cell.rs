//! Cells: strings that can also count. Heads and hash fields are cells.
//!
//! A cell's value is its latest string plus the totals of all origins. A reset supersedes the totals that it has seen and
//! leaves a *mark* of each, because a concurrent increment carries the old total in its new one. Unlike in
//! [`polyarch_crdt::counter`], an origin without a live total starts again at 0. A mark therefore matters only to
//! increments that were concurrent with it, and the sweeper can remove it.

use std::collections::BTreeMap;

use bytes::Bytes;
use polyarch_crdt::{Dot, Hlc, Origin, Sibling, lww, seeded_bug};
use serde::{Deserialize, Serialize};

use crate::records::draft::{Draft, Part, decode};
use crate::{CommandError, hides_increments};

/// What an origin has added since its write set number `start`.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
struct Total {
    start: u64,
    sum: i128,
}

/// A total that a reset superseded.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
struct Mark {
    dot: Dot,
    sum: i128,
}

impl Mark {
    fn applies_to(&self, origin: Origin, total: Total) -> bool {
        self.dot.origin == origin && self.dot.seq >= total.start
    }
}

impl Draft {
    pub(crate) fn has_value(&self) -> bool {
        self.has(Part::Value) || self.has(Part::Totals) || self.has(Part::State)
    }

    /// A string that is not an integer is returned without the totals.
    pub(crate) fn value(&self) -> Option<Bytes> {
        let string = lww(self.get(Part::Value)).map(|latest| latest.value.clone());
        if !self.has(Part::Totals) {
            return string;
        }
        let Some(base) = string.as_deref().map_or(Some(0), parse_integer) else { return string };
        Some(self.increments().fold(base.into(), |sum: i128, (_, added)| sum.wrapping_add(added)).to_string().into())
    }

    /// What each origin has added since the last reset.
    pub(crate) fn increments(&self) -> impl Iterator<Item = (&Sibling, i128)> {
        let marks = self.marks();
        self.decoded::<Total>(Part::Totals).map(move |(sibling, total)| {
            let mark = marks.get(&sibling.dot.origin).filter(|mark| mark.applies_to(sibling.dot.origin, total));
            (sibling, total.sum.wrapping_sub(mark.map_or(0, |mark| mark.sum)))
        })
    }

    pub(crate) fn set_value(&mut self, value: Bytes) {
        self.reset();
        self.put(Part::Value, value);
    }

    pub(crate) fn reset(&mut self) {
        if hides_increments(&self.record) {
            // The conflict ledger records the values that one change supersedes together.
            let hidden: Vec<Dot> = self.get(Part::Totals).iter().map(|total| total.dot).collect();
            hidden.into_iter().for_each(|dot| self.name_as_superseded(Part::Value, dot));
        }
        self.reset_if(|_| true);
    }

    /// Removes the strings and totals that a key's horizon hides.
    pub(crate) fn hide(&mut self, horizon: Option<Hlc>) {
        if let Some(horizon) = horizon {
            self.reset_if(|one| one.hlc <= horizon);
        }
    }

    fn reset_if(&mut self, is_reset: impl Fn(&Sibling) -> bool) {
        self.remove_if(Part::Value, &is_reset);
        self.remove_if(Part::State, &is_reset);
        let totals = self.decoded::<Total>(Part::Totals).filter(|(one, _)| is_reset(one));
        let of_others = totals.filter(|(one, _)| one.dot.origin != self.own.origin);
        let new: Vec<Mark> = of_others.map(|(one, total)| Mark { dot: one.dot, sum: total.sum }).collect();
        if !new.is_empty() && !seeded_bug("reset-without-marks") {
            let mut marks = self.marks();
            marks.extend(new.into_iter().map(|mark| (mark.dot.origin, mark)));
            self.remove(Part::Marks);
            self.put_encoded(Part::Marks, &marks.into_values().collect::<Vec<_>>());
        }
        self.remove_if(Part::Totals, is_reset);
    }

    /// Adds to the cell and returns its new value. `not_integer` is the error for a cell that holds other text.
    pub(crate) fn increment(&mut self, amount: i64, not_integer: CommandError) -> Result<i64, CommandError> {
        let before = self.value().as_deref().map_or(Some(0), parse_integer).ok_or(not_integer)?;
        let after = before.checked_add(amount).ok_or(CommandError::Overflow)?;
        let Dot { origin, seq } = self.own;
        let own = self.decoded(Part::Totals).find(|(one, _)| one.dot.origin == origin);
        let Total { start, sum } = own.map_or(Total { start: seq, sum: 0 }, |(_, total)| total);
        self.remove_if(Part::Totals, |one| one.dot.origin == origin);
        self.put_encoded(Part::Totals, &Total { start, sum: sum.wrapping_add(amount.into()) });
        Ok(after)
    }

    /// Removes the marks that apply to no live total, if no increment that was concurrent with them can still arrive.
    pub(crate) fn remove_unused_marks(&mut self, is_stable: impl Fn(&Sibling) -> bool) {
        let totals: Vec<(Origin, Total)> =
            self.decoded(Part::Totals).map(|(one, total)| (one.dot.origin, total)).collect();
        let is_used = |mark: &Mark| totals.iter().any(|(origin, total)| mark.applies_to(*origin, *total));
        self.remove_if(Part::Marks, |one| is_stable(one) && !decode::<Vec<Mark>>(one).iter().flatten().any(is_used));
    }

    /// The newest mark of each origin.
    fn marks(&self) -> BTreeMap<Origin, Mark> {
        let mut marks: Vec<Mark> = self.decoded::<Vec<Mark>>(Part::Marks).flat_map(|(_, marks)| marks).collect();
        marks.sort_unstable_by_key(|mark| mark.dot);
        let mut newest = BTreeMap::new();
        newest.extend(marks.into_iter().map(|mark| (mark.dot.origin, mark)));
        newest
    }
}

/// Parses a 64-bit integer as Redis does: without spaces, a plus sign, leading zeros or `-0`.
pub fn parse_integer(text: &[u8]) -> Option<i64> {
    match text {
        b"0" | [b'1'..=b'9', ..] | [b'-', b'1'..=b'9', ..] if text.len() <= 20 => {
            str::from_utf8(text).ok()?.parse().ok()
        }
        _ => None,
    }
}
