//! Increments that a concurrent value hides, for the conflict ledger.
//!
//! Totals cannot be added to a string that is not an integer, or to a collection. The ledger treats each such total as
//! one more sibling of the string field, so it needs no rules of its own for them.

use std::borrow::Cow;

use polyarch_crdt::{FieldPath, Record, Sibling, lww};

use crate::parse_integer;
use crate::records::draft::{Draft, Part};

/// Whether a record has totals that its latest string or type marker hides. This never holds outside `redis` keyspaces.
pub fn hides_increments(record: &Record) -> bool {
    let siblings = |part: Part| part.siblings(record);
    if record.fields().len() < 2 || siblings(Part::Totals).is_empty() {
        return false;
    }
    let string = lww(siblings(Part::Value));
    let is_later = |marker: &Sibling| string.is_none_or(|string| (marker.hlc, marker.dot) > (string.hlc, string.dot));
    string.is_some_and(|string| parse_integer(&string.value).is_none())
        || Part::markers().flat_map(siblings).any(is_later)
}

/// What each origin has added to a record since its last reset, as a decimal string.
pub fn increments(record: &Record) -> Vec<Sibling> {
    if Part::Totals.siblings(record).is_empty() {
        return Vec::new();
    }
    let draft = Draft::read_only(record.clone());
    draft.increments().map(|(total, sum)| Sibling { value: sum.to_string().into(), ..total.clone() }).collect()
}

/// The record with its hidden increments as siblings of its string.
pub fn with_hidden_increments(record: &Record) -> Cow<'_, Record> {
    if !hides_increments(record) {
        return Cow::Borrowed(record);
    }
    let mut completed = record.clone();
    completed.add_siblings(&FieldPath::opaque(), increments(record));
    Cow::Owned(completed)
}
