//! JSON documents as records: every leaf is a register of its own.
//!
//! A leaf is any value other than a non-empty object: a scalar, an array, or `{}`. It is stored in the record's field
//! that its JSON Pointer names (RFC 6901), so writes of different leaves never conflict. An object exists because it
//! has members, and needs no field of its own.
//!
//! Two writers can give one path different shapes: `/a` is 5 on one node and `/a/b` is 1 on another. Both are kept. A
//! read returns the shape that was written later, except that `{}` yields to any field below it, without a conflict.
//!
//! A keyspace can [declare](Declarations) other forms, which describe themselves. An object can be stored *whole*, as the
//! value of one field. An array can be stored by its [elements](ArrayForm), and a number as a [sum](sums).
//!
//! A write replaces what its writer saw at the leaf, above it and below it ([`field_writes`]), and nothing else.

mod array_conflicts;
mod declarations;
pub mod defaults;
mod directives;
mod draft;
pub mod elements;
mod flatten;
mod in_place;
mod layout;
mod parsed;
mod pointer;
pub(crate) mod print;
mod required;
pub mod sums;
mod text;
pub(crate) mod tombstones;
mod tree;
mod types;

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use serde_json::{Map, Value};

pub use self::array_conflicts::with_conflicting_arrays;
pub use self::declarations::{Declarations, Form, FormError};
pub use self::directives::{Directive, ReadId};
pub(crate) use self::draft::longest_run;
pub use self::draft::{Basis, Draft, Edits, Operation, WritingNode, excerpt};
pub use self::elements::ArrayForm;
pub use self::in_place::InPlace;
pub use self::layout::Layout;
pub use self::parsed::{ParsedWrite, parse};
pub use self::pointer::{escaped, is_within, member_at, member_path, printable, unescaped};
pub(crate) use self::pointer::{parts, shared_len};
pub use self::print::{Printed, print};
pub(crate) use self::required::matching_start;
pub use self::required::{REQUIRED_MAX, Remnant, Required, RequiredError, Split};
pub use self::text::text;
pub(crate) use self::tree::show_fields;
pub use self::tree::{ShownDocument, StoredForm, show};
pub use self::types::{Types, UnknownType, ValueType};
use crate::duplicates::RESERVED_PREFIX;
pub use crate::duplicates::duplicate_name;
pub use crate::number::{have_one_value, is_same_text, is_same_value, normalized};
use crate::{CausalContext, Dot, Field, FieldPath, Record, Sibling, seeded_bug};

/// The greatest nesting depth of a document, which is the JSON parser's limit.
pub const DOCUMENT_DEPTH_MAX: usize = 127;
/// Longest path of a field that a write can store, in its escaped form.
pub const FIELD_BYTES_MAX: usize = 4 << 10;
/// Longest path of a field that a node reads. Releases up to 0.8.0 measured a name before escaping it, so they can have
/// stored paths of twice the limit. Such a field can be read, kept and removed, but gets no new value.
pub const STORED_FIELD_BYTES_MAX: usize = 4 * FIELD_BYTES_MAX;
/// The stored form of an empty object, which is what remains of an object after the removal of its last member.
pub const EMPTY_OBJECT: &[u8] = b"{}";
/// The size limit of all field paths together, because each field is sent with its full path.
const PATHS_BYTES_MAX: usize = 16 << 20;

/// Why a document or an edit is invalid. Nothing was changed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, serde::Serialize, serde::Deserialize)]
#[non_exhaustive]
pub enum DocumentError {
    /// Not JSON, or nested too deeply.
    #[error("invalid JSON: {0}")]
    NotJson(String),
    /// Not a JSON Pointer.
    #[error(
        "`{0}` is not a JSON Pointer: a pointer is empty or starts with `/`, and contains `~` only as `~0` or `~1`"
    )]
    NotAPointer(String),
    /// The nesting exceeds the parser's limit.
    #[error("the document is nested {depth} levels deep, the limit is {DOCUMENT_DEPTH_MAX}")]
    TooDeep {
        /// The depth.
        depth: usize,
    },
    /// The path of a member is too long.
    #[error(
        "a field path is {len} bytes, the limit is {FIELD_BYTES_MAX}; use shorter names. Each `/` or `~` in a name \
         counts as two bytes"
    )]
    PathTooLong {
        /// Its length.
        len: usize,
    },
    /// The document has more fields than a write can hold.
    #[error(
        "the document has too many fields: their paths total more than {PATHS_BYTES_MAX} bytes; split the document"
    )]
    TooManyFields,
    /// One field is within another.
    #[error("`{above}` and `{below}` cannot be written together: one field contains the other")]
    Overlap {
        /// The outer one.
        above: String,
        /// The inner one.
        below: String,
    },
    /// A number that is exact neither as a 64-bit integer nor as a 64-bit float.
    #[error(
        "field `{}`: the number {number} cannot be stored exactly as a 64-bit integer or float; write it as a string",
        field.escape_debug()
    )]
    InexactNumber {
        /// The JSON Pointer of the number.
        field: String,
        /// The first 48 characters of the number.
        number: String,
    },
    /// Two members of one object have the same name, so one value would be lost.
    #[error("an object in the document has several fields named `{}`; keep one of them", name.escape_debug())]
    DuplicateName {
        /// The first 48 characters of the name.
        name: String,
    },
    /// A member has a name that the JSON parser reserves, so a read would return another value.
    #[error("a field's name cannot begin with `{RESERVED_PREFIX}`, so nothing was written; rename the field")]
    ReservedName,
    /// The result of the write does not have a field that the keyspace requires.
    #[error("the required field `{}` is missing, so nothing was written", printable(path))]
    MissingMember {
        /// The JSON Pointer of the member.
        path: String,
    },
    /// An array that is declared as a list has an element without a distinct id.
    #[error(
        "element {index} of the list `{}` must be an object whose member `{}` is a string or a number that no other \
         element has; nothing was written",
        printable(path),
        id.escape_debug()
    )]
    ElementId {
        /// The JSON Pointer of the list.
        path: String,
        /// The element's position, from 0.
        index: usize,
        /// The name of the member.
        id: String,
    },
    /// A field edit names an element that the document does not have, or would change its identity.
    #[error(
        "`{}` is not a member of an element that the document has, or its array needs `polyarch merge convert`; write \
         the whole array instead",
        printable(path)
    )]
    NoElement {
        /// The path of the edit.
        path: String,
    },
    /// A field edit names a member of an array, such as an index.
    #[error(
        "`{}` is inside an array, whose elements have no index; name an element of a `@list` by its id, as in \
         `/items/~[id]\"a\"/qty`, or write the whole array",
        printable(path)
    )]
    ArrayIndex {
        /// The path of the edit.
        path: String,
    },
    /// An addition is not possible at a path.
    #[error("cannot add to `{}`: {cause}", printable(path))]
    NotASum {
        /// The JSON Pointer of the field.
        path: String,
        /// The reason.
        cause: String,
    },
    /// The write changes a part of an object that the node no longer returns as the writer read it.
    #[error("the object at `{}` has changed since it was read", printable(path))]
    Outdated {
        /// The JSON Pointer of the object.
        path: String,
    },
    /// A changed value does not fit the declared type of its path.
    #[error("`{}` has the type {expected}, so it must be {}; found {found}", printable(path), expected.description())]
    WrongType {
        /// The JSON Pointer of the value.
        path: String,
        /// The declared type.
        expected: ValueType,
        /// The first 48 characters of the value, or its kind.
        found: String,
    },
    /// The write changes a sum inside a value that is stored as one field.
    #[error(
        "the sum `{}` is inside `{}`, which is stored as one value, so concurrent changes would not add up; nothing was \
         written. {remedy}",
        printable(path),
        printable(outer)
    )]
    EnclosedSum {
        /// The path of the sum, with `*` for elements.
        path: String,
        /// The JSON Pointer of the array or object.
        outer: String,
        /// The missing step.
        remedy: String,
    },
}

/// A change of one field of a document.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct FieldEdit {
    /// The field, including all fields below it.
    pub path: FieldPath,
    /// The JSON text of the new value; `None` removes the field.
    pub put: Option<Bytes>,
}

/// What a write does to one field of a record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FieldWrite {
    /// The field.
    pub path: FieldPath,
    /// The dots that its writer saw in the field.
    pub supersedes: Vec<Dot>,
    /// The new value; `None` deletes.
    pub put: Option<Bytes>,
}

/// The leaves of a document by their paths.
///
/// # Errors
/// If the document exceeds a limit.
pub fn leaves(document: &Value) -> Result<BTreeMap<FieldPath, &Value>, DocumentError> {
    leaves_below("", document, FIELD_BYTES_MAX)
}

/// The leaves of a document that contains stored values, which can have [longer paths](STORED_FIELD_BYTES_MAX).
pub(crate) fn stored_leaves(document: &Value) -> Result<BTreeMap<FieldPath, &Value>, DocumentError> {
    leaves_below("", document, STORED_FIELD_BYTES_MAX)
}

/// The leaves of a value at a path. A value that exceeds a limit is rejected before the result is built.
fn leaves_below<'a>(
    path: &str,
    document: &'a Value,
    path_bytes_max: usize,
) -> Result<BTreeMap<FieldPath, &'a Value>, DocumentError> {
    let mut leaves = BTreeMap::new();
    let mut bytes = 0;
    let mut open = vec![(path.to_owned(), document)];
    while let Some((path, value)) = open.pop() {
        let Value::Object(members) = value else {
            check_depth(&path, value)?;
            leaves.insert(FieldPath::from(&*path), value);
            continue;
        };
        if members.is_empty() {
            leaves.insert(FieldPath::from(&*path), value);
        }
        for (name, member) in members {
            let below = member_path(&path, name);
            bytes += below.len();
            check_length(&below, path_bytes_max)?;
            if bytes > PATHS_BYTES_MAX {
                return Err(DocumentError::TooManyFields);
            }
            open.push((below, member));
        }
    }
    debug_assert!(leaves.values().all(|leaf| leaf.as_object().is_none_or(Map::is_empty)), "an object is split");
    Ok(leaves)
}

/// Checks that a parser could read a document with this value at this path.
fn check_depth(path: &str, value: &Value) -> Result<(), DocumentError> {
    let mut deepest = 0;
    let mut open = vec![(value, path.matches('/').count())];
    while let Some((value, depth)) = open.pop() {
        deepest = deepest.max(depth);
        match value {
            Value::Array(items) => open.extend(items.iter().map(|item| (item, depth + 1))),
            Value::Object(members) => open.extend(members.values().map(|member| (member, depth + 1))),
            _ => {}
        }
    }
    match deepest > DOCUMENT_DEPTH_MAX {
        true => Err(DocumentError::TooDeep { depth: deepest }),
        false => Ok(()),
    }
}

/// Validates a client's edits, and splits each new value into leaves.
///
/// # Errors
/// The problem of the first invalid edit, or an overlap of two edits.
pub fn checked(edits: &[FieldEdit]) -> Result<Vec<FieldEdit>, DocumentError> {
    checked_with(edits, FieldPath::check_pointer)
}

fn checked_with(
    edits: &[FieldEdit],
    check_path: impl Fn(&FieldPath) -> Result<(), DocumentError>,
) -> Result<Vec<FieldEdit>, DocumentError> {
    check_lengths(edits)?;
    let puts: BTreeSet<&str> = edits.iter().filter(|edit| edit.put.is_some()).map(|edit| edit.path.as_str()).collect();
    let mut checked = Vec::with_capacity(edits.len());
    for FieldEdit { path, put } in edits {
        check_path(path)?;
        if put.is_some() && path.as_str().split('/').any(|name| name.starts_with(RESERVED_PREFIX)) {
            return Err(DocumentError::ReservedName);
        }
        check_depth(path.as_str(), &Value::Null)?;
        if let Some(above) = path.ancestors().find(|above| puts.contains(above)) {
            let (above, below) = (above.to_owned(), path.as_str().to_owned());
            return Err(DocumentError::Overlap { above, below });
        }
        let value = put.as_ref().map(|text| parse(text)).transpose()?;
        if matches!(&value, None | Some(Value::Object(_))) {
            // Existing fields at this path that the value does not contain are removed.
            checked.push(FieldEdit { path: path.clone(), put: None });
        }
        if let Some(value) = &value {
            let leaves = leaves_below(path.as_str(), value, FIELD_BYTES_MAX)?.into_iter();
            checked.extend(leaves.map(|(path, leaf)| FieldEdit { path, put: Some(text(leaf)) }));
        }
    }
    Ok(checked)
}

fn check_lengths(edits: &[FieldEdit]) -> Result<(), DocumentError> {
    for FieldEdit { path, put } in edits {
        check_length(path.as_str(), if put.is_some() { FIELD_BYTES_MAX } else { STORED_FIELD_BYTES_MAX })?;
    }
    Ok(())
}

fn check_length(path: &str, bytes_max: usize) -> Result<(), DocumentError> {
    if path.len() > bytes_max { Err(DocumentError::PathTooLong { len: path.len() }) } else { Ok(()) }
}

/// The edits that turn one document into another. They cover only the leaves that differ.
///
/// # Errors
/// If the result exceeds a limit.
pub fn difference(before: &Value, after: &Value) -> Result<Vec<FieldEdit>, DocumentError> {
    let before = stored_leaves(before)?;
    let after = stored_leaves(after)?;
    let changed = after.iter().filter(|(path, value)| before.get(*path) != Some(value));
    let puts = changed.map(|(path, value)| FieldEdit { path: path.clone(), put: Some(text(value)) }).collect();
    with_removals(puts, before.into_keys(), &after)
}

/// Adds the removal of each field that is not kept, unless a field above it is written. If an object replaces a leaf,
/// the leaf is removed too, and with it any other shape that it hid.
fn with_removals<V>(
    mut puts: Vec<FieldEdit>,
    fields: impl Iterator<Item = FieldPath>,
    kept: &BTreeMap<FieldPath, V>,
) -> Result<Vec<FieldEdit>, DocumentError> {
    debug_assert!(puts.iter().all(|edit| edit.put.is_some() && kept.contains_key(&edit.path)));
    check_lengths(&puts)?;
    let written: BTreeSet<FieldPath> = puts.iter().map(|edit| edit.path.clone()).collect();
    let gone = fields.filter(|path| !kept.contains_key(path) && !path.ancestors().any(|above| written.contains(above)));
    let removed: BTreeSet<FieldPath> = gone.map(|path| outermost_gone(path, kept)).collect();
    puts.extend(removed.into_iter().map(|path| FieldEdit { path, put: None }));
    Ok(puts)
}

/// The outermost member that disappears with a field. Removing that member also removes its hidden shapes.
fn outermost_gone<V>(path: FieldPath, kept: &BTreeMap<FieldPath, V>) -> FieldPath {
    let is_gone = |above: &FieldPath| {
        let next = kept.range(above.children_from()..).next();
        !kept.contains_key(above) && !next.is_some_and(|(below, _)| below.is_below(above))
    };
    let outermost = path.ancestors().map(FieldPath::from).take_while(is_gone).last();
    outermost.unwrap_or(path)
}

/// The edits that replace all values of a record with a document. A leaf whose only sibling is equal is not rewritten.
///
/// # Errors
/// If the result exceeds a limit.
pub fn replacing_held(record: &Record, document: &Value) -> Result<Vec<FieldEdit>, DocumentError> {
    let leaves = stored_leaves(document)?;
    let is_held = |path: &FieldPath, text: &Bytes| match record.siblings(path) {
        [only] => only.value == *text || normalized(value_of(only)) == *leaves[path],
        _ => false,
    };
    let texts = leaves.iter().map(|(path, value)| (path, text(value)));
    // A field below another shape's leaf would be removed with that leaf, so it is rewritten.
    let is_below_another = |path: &FieldPath| path.ancestors().any(|above| !record.siblings(&above.into()).is_empty());
    let changed = texts.filter(|(path, text)| !is_held(path, text) || is_below_another(path));
    let puts = changed.map(|(path, text)| FieldEdit { path: path.clone(), put: Some(text) }).collect();
    let live = record.fields().iter().filter(|field| !field.siblings().is_empty()).map(|field| field.path().clone());
    with_removals(puts, live, &leaves)
}

/// The edits that turn the document which a writer read into this one. They cover only the writer's changes.
///
/// # Errors
/// If the result exceeds a limit.
pub fn replacing_shown(context: &CausalContext, document: &Value) -> Result<Vec<FieldEdit>, DocumentError> {
    let leaves = stored_leaves(document)?;
    let changed = leaves.iter().filter(|(path, value)| !context.has_shown(path, value));
    let puts = changed.map(|(path, value)| FieldEdit { path: path.clone(), put: Some(text(value)) }).collect();
    // A field that another shape hid from the writer does not count as removed.
    with_removals(puts, context.shown_fields().cloned(), &leaves)
}

/// The edits that apply a merge patch to a record (RFC 7396). `null` removes a field, objects are patched member by
/// member, and any other value replaces all existing values.
///
/// # Errors
/// If the result exceeds a limit.
pub fn patching(record: &Record, patch: &Value) -> Result<Vec<FieldEdit>, DocumentError> {
    let before = show(record, |_, siblings| latest(siblings)).map_or(Value::Null, |shown| shown.value);
    patch_edits(&before, patch)
}

fn patch_edits(before: &Value, patch: &Value) -> Result<Vec<FieldEdit>, DocumentError> {
    let mut edits = difference(before, &patched(before.clone(), patch))?;
    let changed: BTreeSet<FieldPath> = edits.iter().map(|edit| edit.path.clone()).collect();
    // An equal value is written too. It resolves the field's conflict, and a merge rule sees it in a later one.
    let sets_a_value = |value: &Value| !value.is_null() && *value != Value::Object(Map::new());
    for (path, value) in stored_leaves(patch)? {
        if sets_a_value(value) && !changed.contains(&path) && !seeded_bug("patch-skips-equal") {
            edits.push(FieldEdit { path, put: Some(text(value)) });
        }
    }
    check_lengths(&edits)?;
    Ok(edits)
}

/// RFC 7396, section 2.
fn patched(target: Value, patch: &Value) -> Value {
    let Value::Object(members) = patch else { return patch.clone() };
    let mut target = match target {
        Value::Object(target) => target,
        _ => Map::new(),
    };
    for (name, member) in members {
        match member {
            Value::Null => _ = target.remove(name),
            member => {
                let before = target.remove(name).unwrap_or(Value::Null);
                target.insert(name.clone(), patched(before, member));
            }
        }
    }
    Value::Object(target)
}

/// The field writes for edits, given the dots that their writer saw. Each edit supersedes those dots at its field and
/// below it, and a new value also supersedes those above it. (If a removal did that too, removing an array element,
/// which is not a field, would remove the array.)
pub fn field_writes(edits: Vec<FieldEdit>, seen: &BTreeMap<FieldPath, Vec<Dot>>) -> Vec<FieldWrite> {
    let mut writes: BTreeMap<FieldPath, FieldWrite> = BTreeMap::new();
    let delete = |path: &FieldPath, supersedes: &Vec<Dot>| FieldWrite {
        path: path.clone(),
        supersedes: supersedes.clone(),
        put: None,
    };
    for FieldEdit { path, put } in edits {
        let above = path.ancestors().filter_map(|above| seen.get_key_value(above));
        let below = seen.range(path.children_from()..).take_while(|(below, _)| below.is_below(&path));
        let beside = seeded_bug("field-replaces-document").then(|| seen.iter().filter(|(beside, _)| **beside != path));
        for (around, dots) in above.filter(|_| put.is_some()).chain(below).chain(beside.into_iter().flatten()) {
            writes.entry(around.clone()).or_insert_with(|| delete(around, dots));
        }
        let supersedes = seen.get(&path).cloned().unwrap_or_default();
        let write = writes.entry(path.clone()).or_insert(FieldWrite { path, supersedes, put: None });
        // A removal does not cancel a value that the same write puts at or below its path.
        write.put = put.or(write.put.take());
    }
    debug_assert!(
        writes.values().all(|write| write.supersedes == seen.get(&write.path).cloned().unwrap_or_default()),
        "a write supersedes exactly what its writer saw"
    );
    writes.into_values().collect()
}

/// The fields of a document that are in conflict, whether or not a rule merges them.
///
/// These are the fields of [`Record::contested`], except where `{}` is the only other shape, or only the spelling of
/// numbers differs.
pub fn conflicting(record: &Record) -> impl Iterator<Item = &Field> {
    let live = record.fields().iter().filter(|field| !field.siblings().is_empty());
    let differs = |field: &Field| field.is_in_conflict() && !have_one_value(field.siblings());
    live.filter(move |field| differs(field) || has_conflicting_shape(record, field.path()))
}

/// Whether a field is below a value other than `{}`, has such a value and fields below it, is part of an object or array
/// that also has another form, or has both a whole object and `{}`.
pub fn has_conflicting_shape(record: &Record, path: &FieldPath) -> bool {
    let has_value = |path: &FieldPath| record.siblings(path).iter().any(|sibling| sibling.value != EMPTY_OBJECT);
    let has_members = || fields_below(record, path).next().is_some();
    let has_other_shape = record.has_another_shape(path)
        && (path.ancestors().any(|above| has_value(&above.into()))
            || (has_value(path) && has_members())
            || elements::has_another_form(record, path, &|_| true));
    has_other_shape || contenders(record.siblings(path)).len() < record.siblings(path).len()
}

/// The fields below a path that have values.
fn fields_below<'a>(record: &'a Record, path: &FieldPath) -> impl Iterator<Item = &'a Field> + use<'a> {
    record.fields_from(path.children_from().as_str()).iter().filter(|field| !field.siblings().is_empty())
}

/// Whether one of a field's values is an object that is stored whole.
pub fn has_whole_object(siblings: &[Sibling]) -> bool {
    siblings.iter().any(|sibling| is_whole_object(&sibling.value))
}

/// Whether a stored value is an object with members.
pub fn is_whole_object(stored: &[u8]) -> bool {
    stored.starts_with(b"{\"")
}

/// The siblings of which a read returns one: all of them, except that `{}` never hides a whole object.
pub fn contenders(siblings: &[Sibling]) -> Cow<'_, [Sibling]> {
    if siblings.len() > 1 && has_whole_object(siblings) {
        siblings.iter().filter(|sibling| sibling.value != EMPTY_OBJECT).cloned().collect()
    } else {
        Cow::Borrowed(siblings)
    }
}

/// The value of the sibling that `lww` selects. Text that is not JSON becomes a string.
pub fn latest(siblings: &[Sibling]) -> Value {
    crate::lww(siblings).map_or(Value::Null, value_of)
}

/// A sibling's value.
pub fn value_of(sibling: &Sibling) -> Value {
    read(&sibling.value)
}

/// Parses a value as JSON. Text that is not JSON becomes a string.
pub fn read(text: &[u8]) -> Value {
    serde_json::from_slice(text).unwrap_or_else(|_| Value::String(String::from_utf8_lossy(text).into_owned()))
}
