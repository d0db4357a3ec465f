//! Arrays that are stored by their elements.
//!
//! An element is one part of a path: `~[`, the name of the id member, `]`, and the id as JSON. A set has no id member, and
//! the element is its own id. No JSON Pointer contains `~[`, so such a part is never the name of a member.
//!
//! ```text
//! /tags/~[]               true    the anchor, which keeps an emptied array
//! /tags/~[]"sale"         true    an element of a set
//! /items/~[id]"a"/note    "new"   a member of an element of a list
//! @/items/~[id]"a"                the element's position; the latest applies, and it is no element by itself
//! ```

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::pointer::{escaped, outer_paths, parts, push_escaped, unescaped};
use super::{DocumentError, FieldWrite, fields_below, normalized, sums, text};
use crate::{Field, FieldPath, Record, Sibling, lww};

const START: &str = "~[";
/// What precedes an element in a path.
const SEPARATOR: &str = "/~[";
const POSITION: &str = "@";
const VERSION: u8 = 1;

/// How the elements of an array are identified.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum ArrayForm {
    /// By their values. Reads return them sorted.
    Set,
    /// By the member with this name. Reads return them in the order of their positions.
    List(String),
}

impl ArrayForm {
    /// The path of the anchor of the array at a path.
    pub fn anchor(&self, array: &str) -> String {
        let mut path = array.to_owned();
        self.push_anchor(&mut path);
        path
    }

    /// Makes the path of an array that of its anchor.
    pub(super) fn push_anchor(&self, path: &mut String) {
        path.push_str(SEPARATOR);
        match self {
            Self::Set => {}
            Self::List(name) if name.contains(']') => path.push_str(&escaped(name).replace(']', "~2")),
            Self::List(name) => push_escaped(path, name),
        }
        path.push(']');
    }

    /// The path of the element with an id.
    pub fn element(&self, array: &str, id: &Value) -> String {
        self.anchor(array) + &escaped(&String::from_utf8_lossy(&text(&normalized(id.clone()))))
    }

    /// The id of an item, unless it cannot be an element.
    pub fn id_of<'a>(&self, item: &'a Value) -> Option<&'a Value> {
        match self {
            Self::Set => Some(item),
            Self::List(name) => item.as_object()?.get(name).filter(|id| id.is_string() || id.is_number()),
        }
    }

    /// The index of the item with a normalized id.
    pub(super) fn index_of(&self, items: &[Value], id: &Value) -> Option<usize> {
        let is_same = |own: &Value| own == id || (!own.is_string() && normalized(own.clone()) == *id);
        items.iter().position(|item| self.id_of(item).is_some_and(is_same))
    }

    /// The item that a read returns for an element. Its stored id can have been removed concurrently with an edit.
    pub(super) fn with_id(&self, stored: Value, id: Value) -> Value {
        let Self::List(name) = self else { return id };
        let mut members = if let Value::Object(members) = stored { members } else { Map::new() };
        members.entry(name).or_insert(id);
        Value::Object(members)
    }
}

/// The form and the id in a part of a path; `None` for the name of a member. An anchor has no id.
pub fn parse(part: &str) -> Option<(ArrayForm, Option<Value>)> {
    let (name, id) = part.strip_prefix(START)?.split_once(']')?;
    let form = if name.is_empty() { ArrayForm::Set } else { ArrayForm::List(unescaped(&name.replace("~2", "]"))) };
    Some((form, serde_json::from_str(&unescaped(id)).ok()))
}

/// Whether a path names the anchor of an array.
pub fn is_anchor(path: &str) -> bool {
    parts(path).last().is_some_and(|part| !part.is_empty() && form_of(part) == part)
}

/// Whether a path names an element or an anchor, or is inside one.
pub fn is_in_array(path: &str) -> bool {
    path.bytes().any(|byte| byte == b'~') && path.contains(SEPARATOR)
}

/// The path of the outermost array whose elements contain a path.
pub fn outermost_array(path: &str) -> Option<&str> {
    path.find(SEPARATOR).map(|end| &path[..end])
}

/// What all parts of one form begin with. It is empty for the members of an object.
pub(super) fn form_of(part: &str) -> &str {
    let end = part.starts_with(START).then(|| part.bytes().position(|byte| byte == b']')).flatten();
    end.map_or("", |end| &part[..=end])
}

/// Whether two fields cannot both be returned: one is above the other, or they part into different forms.
pub fn clash(one: &str, other: &str) -> bool {
    match parts(one).zip(parts(other)).find(|(own, others)| own != others) {
        Some((own, others)) => form_of(own) != form_of(others),
        None => one.len() != other.len(),
    }
}

/// Each object or array that contains a path, with the form of the path's next part.
pub fn containers(path: &str) -> impl Iterator<Item = (&str, &str)> {
    outer_paths(path).zip(parts(path).map(form_of))
}

/// Whether an object or array that contains a field also has values in another form.
pub(crate) fn has_another_form(record: &Record, path: &FieldPath, counts: &dyn Fn(&Sibling) -> bool) -> bool {
    let is_live = |fields: &[Field]| fields.iter().any(|field| field.siblings().iter().any(counts));
    // Most fields are members of objects only.
    if !is_in_array(path.as_str()) {
        return outer_paths(path.as_str()).any(|outer| is_live(record.fields_from(&[outer, SEPARATOR].concat())));
    }
    // The field of a sum's totals has a prefix.
    let mut start = path.as_str().find('/').unwrap_or(0);
    for part in parts(path.as_str()) {
        start += 1;
        let members = record.fields_from(&path.as_str()[..start]);
        let own = form_of(part);
        let wanted = if own.is_empty() { START } else { own };
        let first = members.partition_point(|field| &field.path().as_str()[start..] < wanted);
        let len = members[first..].partition_point(|field| field.path().as_str()[start..].starts_with(wanted));
        let (before, rest) = members.split_at(first);
        let (inside, after) = rest.split_at(len);
        if (own.is_empty() && is_live(inside)) || (!own.is_empty() && (is_live(before) || is_live(after))) {
            return true;
        }
        start += part.len();
    }
    false
}

/// Like [`FieldPath::check_pointer`], but also accepts elements and anchors as they are stored.
pub(super) fn check_path(path: &FieldPath) -> Result<(), DocumentError> {
    let mut names = parts(path.as_str()).peekable();
    let mut is_valid = path.is_of_the_application();
    while let Some(part) = names.next() {
        let stored = format!("/{part}");
        let is_last = names.peek().is_none();
        is_valid &= match parse(part) {
            None => FieldPath::from(&*stored).check_pointer().is_ok(),
            Some((form, None)) => is_last && form.anchor("") == stored,
            Some((form, Some(id))) => (is_last || form != ArrayForm::Set) && form.element("", &id) == stored,
        };
    }
    if is_valid { Ok(()) } else { Err(DocumentError::NotAPointer(path.as_str().to_owned())) }
}

/// The field of an element's position.
pub(crate) fn position_field(element: &str) -> FieldPath {
    FieldPath::from(&*[POSITION, element].concat())
}

/// The element whose position a field stores.
pub fn element_of_position(field: &FieldPath) -> Option<&str> {
    field.as_str().strip_prefix(POSITION).filter(|element| element.starts_with('/'))
}

/// The stored form of a position.
pub(super) fn encode_position(position: &[u8]) -> Bytes {
    [&[VERSION], position].concat().into()
}

/// The position in a stored value, unless its version is unknown.
pub(crate) fn decode_position(stored: &[u8]) -> Option<&[u8]> {
    stored.strip_prefix(&[VERSION])
}

/// The position of each element that has one.
pub(crate) fn positions(record: &Record) -> BTreeMap<&str, &[u8]> {
    let fields = record.fields_from("@/").iter();
    fields.filter_map(position_in).collect()
}

/// The element and the position that a field stores.
pub(crate) fn position_in(field: &Field) -> Option<(&str, &[u8])> {
    Some((element_of_position(field.path())?, decode_position(&lww(field.siblings())?.value)?))
}

/// The positions of a record whose elements have no values.
pub(super) fn unused_positions(record: &Record) -> impl Iterator<Item = &Field> {
    let has_values =
        |path: FieldPath| fields_below(record, &path).next().is_some() || !record.siblings(&path).is_empty();
    let is_used = move |element: &str| has_values(element.into()) || has_values(sums::totals_field(element));
    record.fields_from("@/").iter().filter(move |field| !element_of_position(field.path()).is_some_and(is_used))
}

/// The deletes of a document's unused marks, tombstones and positions. `is_stable` returns whether all writes that were concurrent
/// with a value have been applied.
pub fn garbage(record: &Record, is_stable: &dyn Fn(&Sibling) -> bool) -> Vec<FieldWrite> {
    let mut unused = sums::unused_marks(record);
    unused.extend(super::tombstones::unused(record));
    unused.sort_by_key(|(path, _)| *path);
    unused.extend(unused_positions(record).map(|field| (field.path(), field.siblings().iter().collect())));
    let delete = |(path, siblings): (&FieldPath, Vec<&Sibling>)| FieldWrite {
        path: path.clone(),
        supersedes: siblings.into_iter().filter(|sibling| is_stable(sibling)).map(|sibling| sibling.dot).collect(),
        put: None,
    };
    unused.into_iter().map(delete).filter(|delete| !delete.supersedes.is_empty()).collect()
}
