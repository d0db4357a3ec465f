//! JSON Pointers into the objects of a document. Unlike in RFC 6901, no name is the index of an array.

use serde_json::{Map, Value};

/// The path of a member.
pub(super) fn below(path: &str, name: &str) -> String {
    format!("{path}/{}", name.replace('~', "~0").replace('/', "~1"))
}

/// The name of a member, given its part of a path.
pub(super) fn unescaped(part: &str) -> String {
    part.replace("~1", "/").replace("~0", "~")
}

/// The escaped names of a path.
pub(super) fn parts(path: &str) -> impl Iterator<Item = &str> {
    path.split('/').skip(1)
}

/// The paths that contain a path, outermost first.
pub(super) fn outer_paths(path: &str) -> impl Iterator<Item = &str> + Clone {
    path.match_indices('/').map(|(end, _)| &path[..end])
}

/// Whether `path` is `outer` or below it.
pub fn is_within(path: &str, outer: &str) -> bool {
    path.strip_prefix(outer).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

/// The value at a path.
pub fn member_at<'a>(document: &'a Value, path: &str) -> Option<&'a Value> {
    parts(path).try_fold(document, |value, part| value.as_object()?.get(&unescaped(part)))
}

/// Sets the value at a path. Each value above it that is not an object is replaced with one.
pub(super) fn set(document: &mut Value, path: &str, value: Value) {
    let mut place = document;
    for part in parts(path) {
        if !place.is_object() {
            *place = Value::Object(Map::new());
        }
        place = &mut place[unescaped(part)];
    }
    *place = value;
}

/// Removes the value at a path, if there is one. A removed document is `null`.
pub(super) fn remove(document: &mut Value, path: &str) {
    let Some((parent, name)) = path.rsplit_once('/') else {
        *document = Value::Null;
        return;
    };
    let parent = parts(parent).try_fold(document, |value, part| value.as_object_mut()?.get_mut(&unescaped(part)));
    if let Some(Value::Object(members)) = parent {
        members.remove(&unescaped(name));
    }
}
