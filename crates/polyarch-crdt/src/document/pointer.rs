//! Paths into a document. Unlike in RFC 6901, an array has no indexes: a path names an [element](super::elements) by its id.

use serde_json::{Map, Value};

use super::elements::{self, ArrayForm};

/// The path of a member.
pub fn member_path(path: &str, name: &str) -> String {
    let mut below = String::with_capacity(path.len() + 1 + name.len());
    below.push_str(path);
    push_name(&mut below, name);
    below
}

/// Makes a path that of one of its members.
pub(super) fn push_name(path: &mut String, name: &str) {
    path.push('/');
    push_escaped(path, name);
}

pub(super) fn push_escaped(path: &mut String, name: &str) {
    if name.bytes().any(|byte| matches!(byte, b'~' | b'/')) {
        path.push_str(&escaped(name));
    } else {
        path.push_str(name);
    }
}

/// The part of a path that stands for a name.
pub fn escaped(name: &str) -> String {
    if name.bytes().any(|byte| matches!(byte, b'~' | b'/')) {
        name.replace('~', "~0").replace('/', "~1")
    } else {
        name.to_owned()
    }
}

/// The name of a member, given its part of a path.
pub fn unescaped(part: &str) -> String {
    if part.contains('~') { part.replace("~1", "/").replace("~0", "~") } else { part.to_owned() }
}

/// A path for a message. Control characters are escaped, and the quotes of an id are not.
pub fn printable(path: &str) -> String {
    path.split('"').map(|piece| piece.escape_debug().to_string()).collect::<Vec<_>>().join("\"")
}

/// The escaped names of a path.
pub(crate) fn parts(path: &str) -> impl Iterator<Item = &str> {
    let separator = |text: &str| text.bytes().position(|byte| byte == b'/').unwrap_or(text.len());
    let mut rest = &path[separator(path)..];
    std::iter::from_fn(move || {
        let after = rest.strip_prefix('/')?;
        let part;
        (part, rest) = after.split_at(separator(after));
        Some(part)
    })
}

/// The paths that contain a path, outermost first.
pub(super) fn outer_paths(path: &str) -> impl Iterator<Item = &str> + Clone {
    // Paths are too short for a string searcher to pay.
    path.bytes().enumerate().filter(|(_, byte)| *byte == b'/').map(|(end, _)| &path[..end])
}

/// The number of bytes with which two paths begin alike.
pub(crate) fn shared_len(one: &str, other: &str) -> usize {
    let words = one.as_bytes().as_chunks::<8>().0.iter().zip(other.as_bytes().as_chunks::<8>().0);
    let start = 8 * words.take_while(|(own, others)| own == others).count();
    let rest = one.as_bytes()[start..].iter().zip(&other.as_bytes()[start..]);
    start + rest.take_while(|(own, others)| own == others).count()
}

/// Whether `path` is `outer` or below it.
pub fn is_within(path: &str, outer: &str) -> bool {
    path.strip_prefix(outer).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

/// The value at a path.
pub fn member_at<'a>(document: &'a Value, path: &str) -> Option<&'a Value> {
    parts(path).try_fold(document, |value, part| match elements::parse(part) {
        Some((form, id)) => value.as_array()?.get(form.index_of(value.as_array()?, &id?)?),
        None => value.as_object()?.get(&unescaped(part)),
    })
}

/// The value at a path, which is `null` if it was absent. Each value above it that has the wrong type is replaced. An
/// anchor and an element of a set have no value of their own.
pub(super) fn entry<'a>(document: &'a mut Value, path: &str) -> Option<&'a mut Value> {
    parts(path).try_fold(document, |value, part| {
        let Some((form, id)) = elements::parse(part) else {
            if !value.is_object() {
                *value = Value::Object(Map::new());
            }
            return Some(&mut value[unescaped(part)]);
        };
        if !value.is_array() {
            *value = Value::Array(Vec::new());
        }
        let items = value.as_array_mut()?;
        let id = id?;
        let index = form.index_of(items, &id).unwrap_or_else(|| {
            items.push(form.with_id(Value::Null, id));
            items.len() - 1
        });
        items.get_mut(index).filter(|_| form != ArrayForm::Set)
    })
}

/// Sets the value at a path.
pub(super) fn set(document: &mut Value, path: &str, value: Value) {
    if let Some(place) = entry(document, path) {
        *place = value;
    }
}

/// Removes the value at a path, if there is one. A removed document is `null`.
pub(super) fn remove(document: &mut Value, path: &str) {
    let Some((parent, part)) = path.rsplit_once('/') else {
        *document = Value::Null;
        return;
    };
    if member_at(document, path).is_none() {
        return;
    }
    match (entry(document, parent), elements::parse(part)) {
        (Some(Value::Object(members)), _) => _ = members.remove(&unescaped(part)),
        (Some(Value::Array(items)), Some((form, Some(id)))) => _ = form.index_of(items, &id).map(|at| items.remove(at)),
        _ => {}
    }
}
