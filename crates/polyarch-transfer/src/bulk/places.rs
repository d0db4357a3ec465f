//! The places in a document that a path with `*` names.

use polyarch_crdt::document::{Declarations, Form, member_path, unescaped};
use polyarch_crdt::query::{Element, Evaluation, Filter, QueryPath};
use serde_json::{Map, Value};

use crate::text::quoted;

/// Whether two paths can name the same value, or one a value inside the other.
pub(crate) fn overlap(one: &str, other: &str) -> bool {
    let is_wildcard = |name: &str| matches!(name, "*" | "**");
    one.split('/').zip(other.split('/')).all(|(a, b)| a == b || is_wildcard(a) || is_wildcard(b))
}

/// Divides a path after its last `*`.
pub(super) fn split_wildcards(path: &str) -> (&str, &str) {
    path.split_at(format!("{path}/").rfind("/*/").map_or(0, |at| at + 2))
}

/// The values that match a path, each with its own path. That names the elements of lists by their ids.
pub(super) fn expand<'a>(
    document: &'a mut Value,
    path: &str,
    declarations: &Declarations,
) -> Vec<(String, &'a mut Value)> {
    let mut found = vec![(String::new(), document)];
    for part in path.split('/').skip(1) {
        let wanted = unescaped(part);
        for (outer, value) in std::mem::take(&mut found) {
            match value {
                Value::Object(members) => {
                    let named = members.iter_mut().filter(|(name, _)| part == "*" || **name == wanted);
                    found.extend(named.map(|(name, member)| (member_path(&outer, name), member)));
                }
                Value::Array(items) if part == "*" => {
                    found.extend(items.iter_mut().map(|item| (element_path(&outer, item, declarations), item)));
                }
                _ => {}
            }
        }
    }
    found
}

/// For each value of [`expand`], whether the document would match if it had only that element.
pub(super) fn selected(document: &Value, path: &str, filter: &Filter) -> Vec<bool> {
    let names: Vec<&str> = path.split('/').collect();
    let list = |end: usize| QueryPath::parse(&names[..=end].join("/")).ok().filter(|_| names[end] == "*");
    let lists: Vec<Option<QueryPath>> = (0..names.len()).map(list).collect();
    let mut found: Vec<(&Value, Vec<Element<'_>>)> = vec![(document, Vec::new())];
    for (part, list) in names.iter().zip(&lists).skip(1) {
        for (value, chosen) in std::mem::take(&mut found) {
            let inner: Vec<&Value> = match value {
                Value::Object(members) if *part == "*" => members.values().collect(),
                Value::Object(members) => members.get(&unescaped(part)).into_iter().collect(),
                Value::Array(items) if *part == "*" => items.iter().collect(),
                _ => Vec::new(),
            };
            for value in inner {
                found.push((value, chosen.iter().copied().chain(list.iter().map(|list| (list, value))).collect()));
            }
        }
    }
    let evaluation = Evaluation::of_value(document.clone());
    found.iter().map(|(_, chosen)| filter.matches_elements(&evaluation, chosen)).collect()
}

fn element_path(array: &str, item: &Value, declarations: &Declarations) -> String {
    match declarations.form(array) {
        Some(Form::Array(form)) if let Some(id) = form.id_of(item) => form.element(array, id),
        _ => format!("{array}/*"),
    }
}

/// Whether the object directly above a path without `*` exists.
pub(super) fn has_parent(value: &Value, path: &str) -> bool {
    path.rsplit_once('/').and_then(|(outer, _)| value.pointer(outer)).is_some_and(Value::is_object)
}

/// Removes the value at a path without `*`.
pub(crate) fn take(value: &mut Value, path: &str) -> Result<Option<Value>, String> {
    let Some((outer, name)) = path.rsplit_once('/') else { return Ok(Some(value.take())) };
    let mut value = value;
    for part in outer.split('/').skip(1) {
        check_is_no_array(value, path)?;
        let Some(member) = value.get_mut(unescaped(part)) else { return Ok(None) };
        value = member;
    }
    check_is_no_array(value, path)?;
    Ok(value.as_object_mut().and_then(|members| members.remove(&unescaped(name))))
}

/// After a repetition, an index could name another element.
fn check_is_no_array(value: &Value, path: &str) -> Result<(), String> {
    if value.is_array() {
        return Err(format!("{} leads into an array; name its elements with *", quoted(path)));
    }
    Ok(())
}

/// Sets the value at a path without `*`, and creates the objects above it.
pub(crate) fn put(mut value: &mut Value, path: &str, new: Value) -> Result<(), String> {
    for part in path.split('/').skip(1) {
        if value.is_null() {
            *value = Map::new().into();
        }
        let members =
            value.as_object_mut().ok_or_else(|| format!("{} leads into a value that is no object", quoted(path)))?;
        value = members.entry(unescaped(part)).or_insert(Value::Null);
    }
    *value = new;
    Ok(())
}
