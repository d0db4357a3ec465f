//! Numbers whose concurrent changes add up.
//!
//! ```text
//! /stock       the last overwrite
//! +/stock      one total for each process
//! -/stock      the marks of the totals that overwrites and removals have reset
//! =-1/stock    never stored: a write that resets changes which no read returned names their value for the ledger
//! ```
//!
//! Reads first [fold](folded) the [totals] into the numbers, and then treat those like any other values.
//!
//! A total has `start: u64`, which is the seq at which it began, and its decimal `sum`. Since upgrade level 7 it ends
//! with `true`, which makes an overwrite such as `"12"` count as a number. The marks are a sequence of the `dot` and
//! the `sum` of each total that a reset saw.
//!
//! These values, and the position of an element as `bytes`, are stored as a version (1 byte: 1) and postcard. Totals,
//! decimals and positions are those of the Redis types.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Number, Value};

use super::pointer::outer_paths;
use super::{FIELD_BYTES_MAX, defaults, elements, text, tombstones, value_of};
use crate::decimal::Decimal;
use crate::totals::{self, Amount};
use crate::{Field, FieldPath, Origin, Record, Sibling, append_encoded, lww, seeded_bug};

pub(crate) type Total = totals::Total<Decimal>;
pub(crate) type Mark = totals::Mark<Decimal>;

const VERSION: u8 = 1;
const TOTALS: &str = "+";
const MARKS: &str = "-";
const RESET: &str = "=";
/// The longest path of a sum. It leaves room for the prefix and the number of a reset.
pub(super) const PATH_BYTES_MAX: usize = FIELD_BYTES_MAX - 32;

/// The field of a number's totals. As the path of a client's field edit, it adds the edit's value to the number.
pub fn totals_field(number: &str) -> FieldPath {
    FieldPath::from(&*[TOTALS, number].concat())
}

pub(crate) fn marks_field(number: &str) -> FieldPath {
    FieldPath::from(&*[MARKS, number].concat())
}

pub(super) fn reset_field(number: &str, value: &Number) -> FieldPath {
    FieldPath::from(&*format!("{RESET}{value}{number}"))
}

/// The number whose totals a field stores.
pub fn number_of_totals(field: &FieldPath) -> Option<&str> {
    field.as_str().strip_prefix(TOTALS).filter(|number| number.starts_with('/'))
}

/// The number whose marks a field stores.
pub fn number_of_marks(field: &FieldPath) -> Option<&str> {
    field.as_str().strip_prefix(MARKS).filter(|number| number.starts_with('/'))
}

/// The number whose totals or marks a field stores.
pub fn number_of_field(field: &FieldPath) -> Option<&str> {
    number_of_totals(field).or_else(|| number_of_marks(field))
}

/// The path and the JSON text of the number that a field names as reset.
pub fn reset_number(field: &FieldPath) -> Option<(&str, &str)> {
    let rest = field.as_str().strip_prefix(RESET)?;
    let (value, number) = rest.split_at(rest.find('/')?);
    Some((number, value))
}

/// Whether a record has marks.
pub fn has_marks(record: &Record) -> bool {
    !record.fields_from("-/").is_empty()
}

pub(crate) fn encode(value: &impl Serialize) -> Bytes {
    let mut bytes = vec![VERSION];
    append_encoded(value, &mut bytes);
    bytes.into()
}

pub(crate) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Option<T> {
    postcard::from_bytes(bytes.strip_prefix(&[VERSION])?).ok()
}

/// The stored form of a total. One that `counts_strings` also adds to an overwrite such as `"12"`.
pub fn encode_total(start: u64, sum: Decimal, counts_strings: bool) -> Bytes {
    let total = Total { start, sum };
    let bytes = if counts_strings { encode(&(total, true)) } else { encode(&total) };
    debug_assert!(decode::<Total>(&bytes).is_some(), "reads would skip this total");
    bytes
}

/// A stored total that began at 0, as the continuation of an earlier one.
pub(crate) fn continuing(earlier: &[u8], total: &[u8]) -> Option<Bytes> {
    let Total { start, sum } = decode(earlier)?;
    let counts_strings = decode::<(Total, bool)>(total).is_some();
    Some(encode_total(start, sum.plus(&decode::<Total>(total)?.sum), counts_strings))
}

/// Reads a stored total. Returns `None` for an unknown version.
pub fn decode_total(stored: &[u8]) -> Option<totals::Total<Decimal>> {
    decode(stored)
}

/// Whether a stored total has no fraction.
pub fn is_integer_total(stored: &[u8]) -> bool {
    decode::<Total>(stored).is_some_and(|total| total.sum.is_integer())
}

fn counts_strings(total: &Sibling) -> bool {
    decode::<(Total, bool)>(&total.value).is_some()
}

/// The value of a number, or of a decimal number in a string.
pub fn amount_of(value: &Value) -> Option<Decimal> {
    match value {
        Value::Number(number) => Some(Decimal::of_json(number)),
        Value::String(text) => Decimal::parse(text.trim().as_bytes()),
        _ => None,
    }
}

/// The paths of the numbers that have totals, each with the field of those.
pub(crate) fn all_totals(record: &Record) -> impl Iterator<Item = (&str, &Field)> {
    let fields = record.fields_from("+/").iter().filter(|field| !field.siblings().is_empty());
    fields.filter_map(|field| Some((number_of_totals(field.path())?, field)))
}

/// The newest stored mark of each origin.
pub(crate) fn marks(record: &Record, number: &str) -> BTreeMap<Origin, Mark> {
    let stored = record.siblings(&marks_field(number)).iter();
    totals::newest(stored.filter_map(|sibling| decode::<Vec<Mark>>(&sibling.value)).flatten())
}

/// What each process has added to a number since its last reset, with the process's total.
pub fn changes<'a>(record: &'a Record, number: &str) -> Vec<(&'a Sibling, Decimal)> {
    let marks = marks(record, number);
    let added = |sibling: &'a Sibling| {
        let mark = marks.get(&sibling.dot.origin);
        // A mark is ahead of its total if the context of the reset came from another node.
        let is_reset = mark.is_some_and(|mark| mark.dot >= sibling.dot) && !seeded_bug("mark-is-never-ahead");
        let total: Total = decode(&sibling.value).filter(|_| !is_reset)?;
        Some((sibling, total.added(sibling.dot.origin, mark)))
    };
    record.siblings(&totals_field(number)).iter().filter_map(added).collect()
}

/// The part of a number's present changes that a read with these totals saw.
pub(super) fn changes_until(record: &Record, number: &str, seen: &[Mark]) -> Decimal {
    let resets = marks(record, number);
    let mut sum = Decimal::default();
    for sibling in record.siblings(&totals_field(number)) {
        let origin = sibling.dot.origin;
        let reset = resets.get(&origin);
        let Some(total) = decode::<Total>(&sibling.value) else { continue };
        let Some(seen) = seen.iter().find(|seen| seen.applies_to(origin, &total)) else { continue };
        if reset.is_none_or(|reset| reset.dot < seen.dot) {
            sum = sum.plus(&Total { sum: seen.sum.clone(), ..total }.added(origin, reset));
        }
    }
    sum
}

/// The exact values of the sums that a JSON number can only approximate.
pub(crate) type Unrounded = BTreeMap<FieldPath, Vec<Decimal>>;

/// The record with the changes added to each number, and without totals, marks and defaults that have yielded. Changes
/// without a number add to 0, and the result has the dot of their latest total. Also returns the paths that have only
/// changes.
pub fn folded(record: &Record) -> (Cow<'_, Record>, BTreeSet<FieldPath>) {
    fold(record, &mut Unrounded::new())
}

pub(super) fn fold<'a>(record: &'a Record, unrounded: &mut Unrounded) -> (Cow<'a, Record>, BTreeSet<FieldPath>) {
    let mut only_changes = BTreeSet::new();
    let counting = defaults::without_yielded(record);
    if record.fields_from("+/").is_empty() && !has_marks(record) {
        return (counting, only_changes);
    }
    let mut numbers: BTreeMap<FieldPath, Vec<Sibling>> = BTreeMap::new();
    for (number, _) in all_totals(record) {
        let changes = changes(record, number);
        let Some(latest) = changes.iter().map(|(total, _)| *total).max_by_key(|total| (total.hlc, total.dot)) else {
            continue;
        };
        let sum = changes.iter().fold(Decimal::default(), |sum, (_, added)| sum.plus(added));
        let path = FieldPath::from(number);
        let base_of = |value: &Sibling| {
            let counts = !value.value.starts_with(b"\"") || changes.iter().any(|(total, _)| counts_strings(total));
            amount_of(&value_of(value)).filter(|_| counts)
        };
        let mut values = counting.siblings(&path).to_vec();
        if values.is_empty() {
            only_changes.insert(path.clone());
        }
        if values.iter().all(|value| base_of(value).is_none()) {
            values.push(Sibling { value: Bytes::from_static(b"0"), ..*latest });
        }
        for value in &mut values {
            let Some(exact) = base_of(value).map(|base| base.plus(&sum)) else { continue };
            let nearest = exact.to_json();
            if nearest.is_f64() && Decimal::of_json(&nearest) != exact {
                unrounded.entry(path.clone()).or_default().push(exact);
            }
            value.value = text(&Value::Number(nearest));
        }
        numbers.insert(path, values);
    }
    let is_kept = |field: &&Field| number_of_field(field.path()).is_none();
    let mut folded = Record::of_sorted(counting.fields().iter().filter(is_kept).cloned());
    numbers.into_iter().for_each(|(path, values)| folded.replace_siblings(&path, values));
    debug_assert!(only_changes.iter().all(|path| folded.siblings(path).len() == 1));
    (Cow::Owned(folded), only_changes)
}

/// The number that is returned for the changes at a path of a [folded] record: the latest one.
pub(crate) fn folded_number(folded: &Record, path: &FieldPath) -> Option<Number> {
    let numbers: Vec<Sibling> = folded.siblings(path).iter().filter(|one| number_of(one).is_some()).cloned().collect();
    number_of(lww(&numbers)?)
}

/// Whether a change of a field may have opened or closed a conflict between the changes of a sum and other values.
pub fn meets_changes(record: &Record, field: &FieldPath) -> bool {
    if let Some(number) = number_of_totals(field).map(FieldPath::from) {
        return record.siblings(&number).iter().any(|value| number_of(value).is_none())
            || record.has_another_shape(&number)
            || has_clashing_totals(record, number.as_str());
    }
    // Only internal fields sort before the totals, so this is all that most records need.
    let may_have_totals = record.fields().first().is_some_and(|first| first.path().as_str() < "/");
    may_have_totals
        && field.is_of_the_application()
        && (has_totals(record, field.as_str()) || has_clashing_totals(record, field.as_str()))
}

pub(super) fn has_totals(record: &Record, number: &str) -> bool {
    !record.siblings(&totals_field(number)).is_empty()
}

/// Whether a record has totals above or below a path, or in another form of an array that contains it.
fn has_clashing_totals(record: &Record, path: &str) -> bool {
    let field = totals_field(path);
    outer_paths(path).any(|outer| has_totals(record, outer))
        || record.fields_from(&format!("{}/", field.as_str())).iter().any(|below| !below.siblings().is_empty())
        || elements::has_another_form(record, &field, &|_| true)
}

/// The marks that apply to no total, by field.
pub(super) fn unused_marks(record: &Record) -> Vec<(&FieldPath, Vec<&Sibling>)> {
    let mut unused = Vec::new();
    for field in record.fields_from("-/").iter().filter(|field| !tombstones::is_field(field.path().as_str().as_bytes()))
    {
        let totals = record.siblings(&totals_field(number_of_marks(field.path()).unwrap_or_default())).iter();
        let totals: Vec<(Origin, Total)> =
            totals.filter_map(|one| Some((one.dot.origin, decode(&one.value)?))).collect();
        let is_used = |mark: &Mark| totals.iter().any(|(origin, total)| mark.applies_to(*origin, total));
        let is_unused = |sibling: &&Sibling| !decode::<Vec<Mark>>(&sibling.value).iter().flatten().any(is_used);
        unused.push((field.path(), field.siblings().iter().filter(is_unused).collect()));
    }
    unused
}

fn number_of(sibling: &Sibling) -> Option<Number> {
    serde_json::from_slice(&sibling.value).ok()
}
