//! Increments that a concurrent value hides, for the conflict ledger.
//!
//! Increments cannot be added to a collection, or to a string of another kind. The ledger then treats each as one more
//! sibling of the string field, so it needs no rules of its own for them.
//!
//! A write that resets a hidden total also lists the total's dot in the change of the string, so every node records the
//! same resolution.

use std::borrow::Cow;

use polyarch_crdt::decimal::Decimal;
use polyarch_crdt::{FieldPath, Record, Sibling};

use crate::parse_integer;
use crate::records::draft::Draft;
use crate::records::hyperloglog::HyperLogLog;
use crate::records::part::Part;
use crate::records::scores::{ScoreRule, winning_string};

/// Whether a record has increments that a read does not return. This never holds outside `redis` keyspaces.
pub fn hides_increments(record: &Record) -> bool {
    if record.fields().len() < 2 {
        return false;
    }
    let siblings = |part: Part| part.siblings(record);
    let string = winning_string(record);
    let [has_integers, has_floats, has_registers] = Part::INCREMENTS.map(|part| !siblings(part).is_empty());
    let can_add = if has_registers {
        !has_integers && !has_floats && string.is_none_or(|string| HyperLogLog::decode(&string.value).is_some())
    } else if has_floats {
        string.is_none_or(|string| Decimal::is_valid(&string.value))
    } else if has_integers {
        string.is_none_or(|string| parse_integer(&string.value).is_some())
    } else {
        return false;
    };
    let is_later = |marker: &Sibling| string.is_none_or(|string| (marker.hlc, marker.dot) > (string.hlc, string.dot));
    !can_add || Part::markers().flat_map(siblings).any(is_later)
}

/// What each origin has added to a record since its last reset, as a decimal string or a HyperLogLog.
pub fn increments(record: &Record) -> Vec<Sibling> {
    Draft::read_only(record.clone()).increments(Decimal::to_string)
}

/// The record as the ledger sees it: its hidden increments are siblings of its string, and of scores that a [`ScoreRule`]
/// merges, it has only the winner.
pub fn as_listed(record: &Record) -> Cow<'_, Record> {
    let mut seen = Cow::Borrowed(record);
    if ScoreRule::of(record).is_some()
        && let Some(winner) = winning_string(record)
    {
        seen.to_mut().retain_siblings(|path, one| path.as_str() != Part::Value.path() || one.dot == winner.dot);
    }
    if hides_increments(record) {
        seen.to_mut().add_siblings(&FieldPath::opaque(), increments(record));
    }
    seen
}
