//! What a removed object consisted of, in the keyspace of a model.
//!
//! A delete removes only the values that its writer saw. If a concurrent edit has set all required fields, the rest would
//! pass for a document, whose other fields the model fills with defaults. The delete therefore leaves a *tombstone* with
//! the names of the object's other members. They count as required until the object is written again.
//!
//! A tombstone is stored as the marks of a sum at `PATH/~!`, which is no JSON Pointer. Like those, it is in no context,
//! never expires, and is swept once it has no effect and all concurrent writes have arrived.
//!
//! ```text
//! version (1 byte: 2), then the escaped names, with `/` between them
//! ```

use bytes::Bytes;

use super::{fields_below, sums};
use crate::{Field, FieldPath, Record};

/// The marks of a sum have the version 1.
const VERSION: u8 = 2;
const SUFFIX: &str = "/~!";
/// One missing member is enough, and no edit is likely to set this many.
const NAMES_MAX: usize = 64;

pub(super) fn field(object: &str) -> FieldPath {
    sums::marks_field(&[object, SUFFIX].concat())
}

pub(super) fn is_field(path: &[u8]) -> bool {
    path.ends_with(SUFFIX.as_bytes())
}

pub(super) fn encode(names: &[&str]) -> Bytes {
    [&[VERSION], names[..names.len().min(NAMES_MAX)].join("/").as_bytes()].concat().into()
}

/// The fields of a record's tombstones, each with the path of its object.
pub(super) fn all(record: &Record) -> impl Iterator<Item = (&str, &Field)> {
    let marks = record.fields_from("-/").iter();
    marks.filter_map(|field| Some((sums::number_of_marks(field.path())?.strip_suffix(SUFFIX)?, field)))
}

/// The members that the tombstones of a field name.
pub(super) fn names(field: &Field) -> impl Iterator<Item = &str> {
    let texts = field.siblings().iter().filter_map(|one| str::from_utf8(one.value.strip_prefix(&[VERSION])?).ok());
    texts.flat_map(|text| text.split('/'))
}

/// Whether a field has tombstones that make a remnant of their object.
pub(super) fn hide_values(record: &Record, field: &Field) -> bool {
    let Some(object) = sums::number_of_marks(field.path()).and_then(|path| path.strip_suffix(SUFFIX)) else {
        return false;
    };
    let has_values_below = |path: &FieldPath| fields_below(record, path).next().is_some();
    let has_values = |path: FieldPath| has_values_below(&path) || !record.siblings(&path).is_empty();
    (has_values(object.into()) || has_values(sums::totals_field(object)))
        && !names(field).all(|name| has_values(FieldPath::from(&*format!("{object}/{name}"))))
}
