//! The value and the increments of a cell, for programs that read stored records.

use std::fmt;

use bytes::Bytes;
use polyarch_crdt::decimal::Decimal;
use polyarch_crdt::totals::Amount;
use polyarch_crdt::{Dot, Record};

use crate::records::draft::Draft;
use crate::records::part::Part;
use crate::records::totals::start_of_total;

/// An exact sum of integer and float increments.
#[derive(Debug, Clone, Default)]
pub struct Sum(Decimal);

impl Sum {
    /// What was added to a cell since its last reset. `None` if it has no totals.
    pub fn of(record: &Record) -> Option<Self> {
        if Part::Totals.siblings(record).is_empty() && Part::Floats.siblings(record).is_empty() {
            return None;
        }
        let draft = Draft::read_only(record.clone());
        Some(Self(draft.sum(Decimal::from(draft.sum(0_i128)))))
    }

    /// Parses a finite number.
    pub fn parse(text: &[u8]) -> Option<Self> {
        Decimal::parse(text).map(Self)
    }

    /// The sum of both.
    #[must_use]
    pub fn plus(&self, other: &Self) -> Self {
        Self(self.0.plus(&other.0))
    }

    /// The difference between both.
    #[must_use]
    pub fn minus(&self, other: &Self) -> Self {
        Self(self.0.minus(&other.0))
    }
}

impl From<i128> for Sum {
    fn from(integer: i128) -> Self {
        Self(integer.into())
    }
}

impl fmt::Display for Sum {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// The value of a head or an element, regardless of deadlines.
pub fn cell_value(record: &Record) -> Option<Bytes> {
    Draft::read_only(record.clone()).value()
}

/// Whether a total that the write set `dot` has stored begins at 0, instead of continuing an earlier total.
pub fn is_new_total(dot: Dot, total: &[u8]) -> bool {
    start_of_total(total) == Some(dot.seq)
}
