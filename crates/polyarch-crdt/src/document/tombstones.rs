//! What a removed object consisted of, in the keyspace of a model.
//!
//! A delete removes only the values that its writer saw. If a concurrent edit has set all required fields, the rest would
//! pass for a document, whose other fields the model fills with defaults. The delete therefore leaves a *tombstone* with
//! the names of the object's other members, which then count as required.
//!
//! A write that creates the object again replaces the tombstone with an empty one. That disables the tombstones of
//! concurrent deletes, which were meant for the former object.
//!
//! A tombstone is stored as the marks of a sum at `PATH/~!`, which is no JSON Pointer. Like those, it is in no context,
//! never expires, and is swept once it has no effect and all concurrent writes have arrived.
//!
//! ```text
//! version (1 byte: 2), then in postcard the sequence of the escaped names
//! ```

use bytes::Bytes;

use super::{fields_below, sums};
use crate::{Field, FieldPath, Record, Sibling, append_encoded};

/// The marks of a sum have the version 1.
const VERSION: u8 = 2;
const SUFFIX: &str = "/~!";
const EMPTY: &[u8] = &[VERSION, 0];
/// The names of one tombstone. One missing member is enough, and an edit that sets this many is unlikely to omit another.
const NAMES_BYTES_MAX: usize = 16 << 10;

pub(crate) fn field(object: &str) -> FieldPath {
    sums::marks_field(&[object, SUFFIX].concat())
}

pub(super) fn is_field(path: &[u8]) -> bool {
    path.ends_with(SUFFIX.as_bytes())
}

pub(crate) fn encode(names: &[&str]) -> Bytes {
    debug_assert!(names.iter().all(|name| !name.contains('/')), "a tombstone names only direct members");
    let mut size = 0;
    let fitting = names.iter().take_while(|name| {
        size += 1 + name.len();
        size <= NAMES_BYTES_MAX
    });
    let mut bytes = vec![VERSION];
    append_encoded(&fitting.collect::<Vec<_>>(), &mut bytes);
    bytes.into()
}

/// The fields of a record's tombstones, each with the path of its object.
pub(super) fn all(record: &Record) -> impl Iterator<Item = (&str, &Field)> {
    let marks = record.fields_from("-/").iter().filter(|field| !field.siblings().is_empty());
    marks.filter_map(|field| Some((sums::number_of_marks(field.path())?.strip_suffix(SUFFIX)?, field)))
}

/// Whether the object of a field was created again.
pub(super) fn is_disabled(field: &Field) -> bool {
    field.siblings().iter().any(|sibling| sibling.value == EMPTY)
}

/// The members that the tombstones of a field require.
pub(super) fn required(field: &Field) -> impl Iterator<Item = &str> {
    let siblings = if is_disabled(field) { &[] } else { field.siblings() };
    let lists =
        siblings.iter().filter_map(|one| postcard::from_bytes::<Vec<&str>>(one.value.strip_prefix(&[VERSION])?).ok());
    lists.flatten()
}

/// The tombstones without effect, by field. An empty one outlasts those that it disables.
pub(super) fn unused(record: &Record) -> impl Iterator<Item = (&FieldPath, Vec<&Sibling>)> {
    let has_values = |path: FieldPath| fields_below(record, &path).next().is_some();
    all(record).filter_map(move |(object, field)| {
        let (empty, others): (Vec<_>, Vec<_>) = field.siblings().iter().partition(|sibling| sibling.value == EMPTY);
        let is_used = empty.is_empty() && (has_values(object.into()) || has_values(sums::totals_field(object)));
        (!is_used).then(|| (field.path(), if others.is_empty() { empty } else { others }))
    })
}
