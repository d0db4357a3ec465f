//! The groups of a report or of totals. Documents, indexes, cursors and placements all add rows.
//!
//! Their order does not change a report. A group of totals has the spelling of its first row, and no value if its
//! documents have none.

use std::borrow::Cow;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use bytes::Bytes;
use polyarch_crdt::decimal::Decimal;
use polyarch_crdt::document::{self, Declarations, ValueType};
use polyarch_crdt::query::{ABSENT, Period, order_key, typed_key, unix_nanos};
use polyarch_crdt::totals::Amount as _;
use polyarch_model::api::Refusal;
use polyarch_model::api::query::{Aggregate, GroupTotal, Measured, QueryFault, ReportError, ReportRequest, ReportRow};
use serde_json::Value;

const GROUPS_MAX: usize = 100_000;
/// A cursor has all groups, and must fit a request in Base64.
const BYTES_MAX: usize = 8 << 20;
pub(crate) const TOTALS_GROUPS_MAX: usize = 10_000;
/// The size of the order keys of all groups of totals.
const TOTALS_BYTES_MAX: usize = 512 << 10;
/// More than the encoding of a count, a length and a variant needs.
const OVERHEAD_BYTES: usize = 10;

/// The rows of a report or of totals so far.
#[derive(Debug, PartialEq)]
pub struct Table {
    by: Vec<Grouping>,
    functions: Vec<Aggregate>,
    top: Option<u32>,
    rows: BTreeMap<Vec<u8>, ReportRow>,
    bytes: usize,
    /// The factor of its limits.
    scale: usize,
    is_of_totals: bool,
}

#[derive(Debug, Clone, PartialEq)]
enum Grouping {
    Period(Period),
    Value(Option<ValueType>),
}

impl Table {
    pub(crate) fn new(request: &ReportRequest, declarations: &Declarations) -> Self {
        let by = request.by.iter().map(|text| match Period::split(text) {
            (_, Some(period)) => Grouping::Period(period),
            (path, None) => Grouping::Value(declarations.type_of(path)),
        });
        let functions = request.measures.iter().map(|(function, _)| *function).collect();
        Self { by: by.collect(), functions, top: request.top, is_of_totals: false, ..Self::of_totals(false) }
    }

    /// Its rows are added under the order keys of their groups.
    pub(crate) fn of_totals(has_sum: bool) -> Self {
        let functions = Vec::from_iter(has_sum.then_some(Aggregate::Sum));
        Self { by: Vec::new(), functions, top: None, rows: BTreeMap::new(), bytes: 0, scale: 1, is_of_totals: true }
    }

    pub(crate) fn is_of_totals(&self) -> bool {
        self.is_of_totals
    }

    pub(crate) fn has(&self, key: &[u8]) -> bool {
        self.rows.contains_key(key)
    }

    /// Counts one document in a table without groups or measures.
    pub(crate) fn count_one(&mut self) -> Result<(), Refusal> {
        debug_assert!(self.by.is_empty() && self.functions.is_empty());
        let mut row = ReportRow::default();
        row.count = 1;
        self.add_at(if self.is_of_totals { ABSENT.to_vec() } else { Vec::new() }, row)
    }

    /// Adds to a group of totals. `value` is its JSON text, which only a new group needs.
    pub(crate) fn add_total(
        &mut self,
        key: Vec<u8>,
        value: Option<Bytes>,
        count: u64,
        sum: Decimal,
    ) -> Result<(), Refusal> {
        debug_assert!(self.is_of_totals);
        let mut row = ReportRow::default();
        row.group.extend(value);
        row.count = count;
        row.values.extend(self.functions.first().map(|_| Measured::Number(sum)));
        self.add_at(key, row)
    }

    /// The order key, the value, the count and the sum of each group of totals.
    pub(crate) fn into_groups(self) -> impl Iterator<Item = (Vec<u8>, Option<Bytes>, u64, Decimal)> {
        self.rows.into_iter().map(|(key, mut row)| {
            let sum = row.values.first().and_then(Measured::number).map(Cow::into_owned).unwrap_or_default();
            (key, row.group.pop(), row.count, sum)
        })
    }

    pub(crate) fn into_totals(self, has_groups: bool) -> Vec<GroupTotal> {
        debug_assert!(self.is_of_totals);
        let has_sum = !self.functions.is_empty();
        let zero = (self.rows.is_empty() && !has_groups).then(Default::default);
        let total = |(_, value, count, sum): (_, _, _, Decimal)| {
            let mut total = GroupTotal::default();
            total.group = value;
            total.count = count;
            total.sum = has_sum.then(|| sum.into());
            total
        };
        self.into_groups().chain(zero).map(total).collect()
    }

    /// A table for the rows of several placements, with ten times the limits of one. It needs all their rows, not only
    /// the largest.
    pub fn of_placements(request: &ReportRequest, declarations: &Declarations) -> Self {
        Self { scale: 10, ..Self::new(request, declarations) }
    }

    /// The same table without rows.
    pub(crate) fn emptied(&self) -> Self {
        Self { by: self.by.clone(), functions: self.functions.clone(), rows: BTreeMap::new(), bytes: 0, ..*self }
    }

    /// Adds the rows of later documents.
    pub(crate) fn append(&mut self, later: Self) -> Result<(), Refusal> {
        debug_assert!(self.groups_like(&later));
        later.rows.into_iter().try_for_each(|(key, row)| self.add_at(key, row))
    }

    /// Whether both take the same values for one group.
    pub fn groups_like(&self, other: &Self) -> bool {
        self.by == other.by
    }

    /// Adds a row to its group.
    ///
    /// # Errors
    /// If the groups then exceed their limits.
    pub fn add(&mut self, row: ReportRow) -> Result<(), ReportError> {
        let group: Vec<Value> = row.group.iter().map(|text| document::read(text)).collect();
        self.insert(self.key(&group), row)
    }

    /// The rows in the order of their groups, or the largest first.
    pub fn into_rows(mut self) -> Vec<ReportRow> {
        debug_assert!(!self.is_of_totals);
        if self.by.is_empty() && self.rows.is_empty() {
            let mut row = ReportRow::default();
            row.values = self.functions.iter().copied().map(initial).collect();
            self.rows.insert(Vec::new(), row);
        }
        let mut rows: Vec<ReportRow> = self.rows.into_values().collect();
        if let Some(top) = self.top {
            if self.functions.is_empty() {
                rows.sort_by_key(|row| Reverse(row.count));
            } else {
                rows.sort_by_cached_key(|row| Reverse(row.values.first().map(rank)));
            }
            rows.truncate(top as usize);
        }
        rows
    }

    pub(crate) fn key(&self, group: &[Value]) -> Vec<u8> {
        let keys = self.by.iter().zip(group).map(|(grouping, value)| match grouping {
            Grouping::Value(declared) => typed_key(*declared, value),
            // Its instant orders an hour, and its name distinguishes it from a date.
            Grouping::Period(Period::Hour) => {
                [ValueType::Time, ValueType::String].map(|declared| typed_key(Some(declared), value)).concat()
            }
            Grouping::Period(_) => order_key(value),
        });
        keys.flatten().collect()
    }

    pub(crate) fn add_at(&mut self, key: Vec<u8>, row: ReportRow) -> Result<(), Refusal> {
        self.insert(key, row).map_err(|error| {
            if !self.is_of_totals {
                return error.into();
            }
            QueryFault::Limit.refusal(format!(
                "totals can have at most {TOTALS_GROUPS_MAX} groups, with {TOTALS_BYTES_MAX} bytes of values; add conditions"
            ))
        })
    }

    fn insert(&mut self, key: Vec<u8>, row: ReportRow) -> Result<(), ReportError> {
        let is_of_totals = self.is_of_totals;
        let key_bytes = key.len();
        let size = |row: &ReportRow| if is_of_totals { key_bytes } else { bytes_of(row) };
        match self.rows.entry(key) {
            Entry::Vacant(entry) => self.bytes += size(entry.insert(row)),
            Entry::Occupied(entry) => {
                let total = entry.into_mut();
                self.bytes -= size(total);
                total.count = total.count.saturating_add(row.count);
                // With a type, one group can have several spellings.
                if !is_of_totals && row.group < total.group {
                    total.group = row.group;
                }
                for ((function, total), value) in self.functions.iter().zip(&mut total.values).zip(row.values) {
                    combine(*function, total, value);
                }
                self.bytes += size(total);
            }
        }
        let groups_max = if is_of_totals { TOTALS_GROUPS_MAX } else { self.scale * GROUPS_MAX };
        let bytes_max = if is_of_totals { TOTALS_BYTES_MAX } else { self.scale * BYTES_MAX };
        if self.rows.len() > groups_max || self.bytes > bytes_max {
            return Err(ReportError::TooManyGroups { groups_max: groups_max as u64, bytes_max: bytes_max as u64 });
        }
        Ok(())
    }

    /// Appends its rows to a cursor.
    pub(crate) fn save(&self, mut cursor: Vec<u8>) -> Vec<u8> {
        for row in self.rows.values() {
            polyarch_crdt::append_encoded(row, &mut cursor);
        }
        cursor
    }

    /// Reads saved rows one by one, so that the limits also bound a forged cursor.
    pub(crate) fn load(mut self, mut saved: &[u8]) -> Option<Self> {
        while !saved.is_empty() {
            let (row, rest) = postcard::take_from_bytes::<ReportRow>(saved).ok()?;
            let has_form = row.group.len() == self.by.len() && row.values.len() == self.functions.len();
            if !has_form || row.group.iter().any(|text| text.len() > ReportRequest::GROUP_BYTES_MAX) {
                return None;
            }
            let len = self.rows.len();
            self.add(row).ok().filter(|()| self.rows.len() > len)?;
            saved = rest;
        }
        Some(self)
    }
}

/// The result for no values.
pub(crate) fn initial(function: Aggregate) -> Measured {
    if function == Aggregate::Sum { Measured::Number(Decimal::default()) } else { Measured::Empty }
}

pub(crate) fn combine(function: Aggregate, total: &mut Measured, value: Measured) {
    *total = match (function, &*total, &value) {
        (_, _, Measured::Empty) => return,
        (_, Measured::Empty, _) => value,
        (Aggregate::Sum, Measured::Number(sum), Measured::Number(other)) => Measured::Number(sum.plus(other)),
        (Aggregate::Avg, Measured::Average(sum, count), Measured::Average(other, more)) => {
            Measured::Average(sum.plus(other), count.saturating_add(*more))
        }
        (Aggregate::Min, ..) if rank(&value) < rank(total) => value,
        (Aggregate::Max, ..) if rank(&value) > rank(total) => value,
        _ => return,
    };
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Rank {
    Number(Option<Decimal>),
    Time(Option<i128>, String),
}

fn rank(value: &Measured) -> Rank {
    match value {
        Measured::Time(text) => Rank::Time(unix_nanos(text), text.clone()),
        _ => Rank::Number(value.number().map(Cow::into_owned)),
    }
}

fn bytes_of(row: &ReportRow) -> usize {
    let values = row.values.iter().map(|value| match value {
        Measured::Number(number) | Measured::Average(number, _) => number.len_max(),
        Measured::Time(text) => text.len(),
        _ => 0,
    });
    row.group.iter().map(|text| text.len()).chain(values).map(|len| len + OVERHEAD_BYTES).sum()
}
