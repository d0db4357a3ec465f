//! Cells: strings that can also count. Heads, hash fields and scores are cells.
//!
//! A cell's value is its latest string plus its *increments*: the integer and float [totals](super::totals) of all
//! origins, or the registers of concurrent HyperLogLogs. Among [flagged scores](super::scores), the best replaces the latest.
//!
//! # Floats
//!
//! Floats have totals and marks of their own, under the same rules as integers. With a float total, the string can be
//! any finite number. A command computes and rounds its result, and adds the exact decimal difference between that
//! result and the cell's value. The writer therefore reads what it returned, the sum does not depend on the order, and
//! no sum is NaN. An infinite result is written as a string. (Rejected: `f64` totals. Subtracting a large mark would
//! lose a small concurrent increment.)
//!
//! A sorted set's score is the `f64` nearest to its cell's value. The index sorts by eight order-preserving bytes of
//! that score, followed by the element's name.
//!
//! # Registers
//!
//! `PFADD` and `PFMERGE` replace the siblings of the field `registers` with one complete `HyperLogLog`. A read returns
//! the maximum of each register among the siblings and the string. Deadlines, watches and the ledger treat these
//! siblings as totals. A string that is not a `HyperLogLog` hides them, and without a string they hide numeric totals.

use std::collections::BTreeMap;

use bytes::Bytes;
use polyarch_crdt::decimal::Decimal;
use polyarch_crdt::totals::Amount;
use polyarch_crdt::{Dot, Hlc, Sibling};

use crate::records::draft::Draft;
use crate::records::hyperloglog::HyperLogLog;
use crate::records::part::{Part, Parts};
use crate::records::scores::winning_string;
use crate::{CommandError, hides_increments};

impl Draft {
    /// A string is returned without the increments that cannot be added to it.
    pub(crate) fn value(&self) -> Option<Bytes> {
        let string = winning_string(self.record()).map(|winner| winner.value.clone());
        if !self.has_any(Parts::INCREMENTS) {
            return string;
        }
        self.with_registers(string.as_deref()).or_else(|| self.with_totals(string.as_deref())).or(string)
    }

    /// Whether the commit cannot change the value: no timestamp decides among strings, and no write can be absorbed.
    pub(crate) fn has_final_value(&self) -> bool {
        self.get(Part::Value).len() <= 1 && self.record().absorb_len() == 0
    }

    fn with_registers(&self, string: Option<&[u8]>) -> Option<Bytes> {
        let mut union = match (string, self.get(Part::Registers)) {
            (_, []) => return None,
            (None, [only]) => return Some(only.value.clone()),
            (None, _) => HyperLogLog::default(),
            (Some(string), _) => HyperLogLog::decode(string)?,
        };
        for sketch in self.get(Part::Registers).iter().filter_map(|one| HyperLogLog::decode(&one.value)) {
            union.merge(&sketch);
        }
        Some(union.encode())
    }

    fn with_totals(&self, string: Option<&[u8]>) -> Option<Bytes> {
        let base = string.unwrap_or(b"0");
        if self.has(Part::Floats) {
            Some(self.sum(Decimal::parse(base)?).plus(&self.sum(0_i128).into()).to_string().into())
        } else if self.has(Part::Totals) {
            Some(self.sum(i128::from(parse_integer(base)?)).to_string().into())
        } else {
            None
        }
    }

    /// What each origin has added since the last reset: a number as `print` returns it, or a HyperLogLog.
    pub(crate) fn increments(&self, print: fn(&Decimal) -> String) -> Vec<Sibling> {
        let integers = self.added::<i128>().map(|(total, added)| (total, Decimal::from(added)));
        // One transaction can write both kinds of total.
        let mut sums = BTreeMap::<(Dot, Hlc), Decimal>::new();
        for (total, added) in integers.chain(self.added()) {
            let sum = sums.entry((total.dot, total.hlc)).or_default();
            *sum = sum.plus(&added);
        }
        let numbers = sums.into_iter().map(|((dot, hlc), sum)| Sibling { dot, hlc, value: print(&sum).into() });
        numbers.chain(self.get(Part::Registers).iter().cloned()).collect()
    }

    pub(crate) fn set_value(&mut self, value: Bytes) {
        self.reset();
        self.put(Part::Value, value);
    }

    pub(crate) fn reset(&mut self) {
        if self.has_any(Parts::INCREMENTS) && hides_increments(self.record()) {
            // The conflict ledger records the values that one change supersedes together.
            let hidden: Vec<Dot> =
                Part::INCREMENTS.iter().flat_map(|part| self.get(*part)).map(|one| one.dot).collect();
            hidden.into_iter().for_each(|dot| self.name_as_superseded(Part::Value, dot));
        }
        self.reset_if(|_| true);
    }

    pub(super) fn reset_if(&mut self, is_reset: impl Fn(&Sibling) -> bool) {
        self.remove_if(Part::Value, &is_reset);
        self.remove_unused_flags();
        self.remove_if(Part::State, &is_reset);
        self.remove_if(Part::Registers, &is_reset);
        if self.has_any(Parts::INCREMENTS) {
            self.reset_totals::<i128>(&is_reset);
            self.reset_totals::<Decimal>(&is_reset);
        }
        self.remove_unused_name();
    }

    /// Adds to the cell and returns its new value. `not_integer` is the error for a cell that holds other text.
    pub(crate) fn increment(&mut self, amount: i64, not_integer: CommandError) -> Result<i64, CommandError> {
        let before = self.value().as_deref().map_or(Some(0), parse_integer).ok_or(not_integer)?;
        let after = before.checked_add(amount).ok_or(CommandError::Overflow)?;
        self.add_to_total(&i128::from(amount));
        Ok(after)
    }

    /// Adds the exact difference to `after`, so the value is `after` however the caller has rounded. Returns false if the
    /// caller must set the value instead: a number is infinite, or a float total would reveal hidden integer totals.
    #[must_use]
    pub(crate) fn increment_to(&mut self, after: &[u8]) -> bool {
        if !hides_increments(self.record())
            && let Some(before) = Decimal::parse(self.value().as_deref().unwrap_or(b"0"))
            && let Some(after) = Decimal::parse(after)
        {
            self.add_to_total(&after.minus(&before));
            return true;
        }
        false
    }

    /// Stores a HyperLogLog that includes the cell's value.
    pub(crate) fn set_registers(&mut self, sketch: Bytes) {
        self.remove(Part::Registers);
        self.put(Part::Registers, sketch);
    }

    /// Removes the marks that apply to no live total, if no increment that was concurrent with them can still arrive.
    pub(crate) fn remove_unused_marks(&mut self, is_stable: impl Fn(&Sibling) -> bool) {
        self.remove_unused_marks_of::<i128>(&is_stable);
        self.remove_unused_marks_of::<Decimal>(&is_stable);
        // Two sites can each remove a part of the values.
        self.remove_unused_name();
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
