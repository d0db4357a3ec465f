//! The selected fields of a document.

use polyarch_crdt::document;
use polyarch_crdt::query::{QueryPath, Steps};
use polyarch_model::api::documents::RecordRead;
use serde_json::{Map, Value};

/// Removes all other fields, and their open conflicts.
pub(crate) fn select(read: &mut RecordRead, fields: &[QueryPath], steps: &Steps) {
    let names: Vec<&[String]> = fields.iter().map(QueryPath::names).collect();
    for shown in &mut read.view.siblings {
        let value = selected(document::read(&shown.value), &names, steps);
        shown.value = document::text(&value.unwrap_or_else(|| Map::new().into()));
    }
    if let Some(conflicts) = &mut read.conflicts {
        conflicts.retain(|conflict| fields.iter().any(|field| overlaps(field.as_str(), conflict.path.as_str())));
    }
}

fn overlaps(field: &str, stored: &str) -> bool {
    field.split('/').zip(stored.split('/')).all(|(wanted, own)| wanted == own || wanted == "*" || own.starts_with("~["))
}

/// The values at some paths, inside the objects and arrays on the way to them.
fn selected(value: Value, paths: &[&[String]], steps: &Steps) -> Option<Value> {
    let member = |name: &str, member: Value| {
        if !steps.take(2 + paths.len() / 2) {
            return None;
        }
        let through = paths.iter().filter(|names| names[0] == name || names[0] == "*");
        selected(member, &through.map(|names| &names[1..]).collect::<Vec<_>>(), steps)
    };
    match value {
        _ if paths.is_empty() => None,
        _ if paths.iter().any(|names| names.is_empty()) => Some(value),
        Value::Object(members) => Some(
            members.into_iter().filter_map(|(name, value)| member(&name, value).map(|value| (name, value))).collect(),
        ),
        Value::Array(items) => {
            let mut kept: Vec<_> =
                items.into_iter().enumerate().map(|(at, item)| member(&at.to_string(), item)).collect();
            kept.truncate(kept.iter().rposition(Option::is_some).map_or(0, |last| last + 1));
            // Earlier elements become null, so that an element keeps its index.
            Some(kept.into_iter().collect())
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn selected_values_keep_their_places() {
        let value = json!({"a": {"x": 1, "y": 2}, "items": [{"n": 1, "m": 2}, {"m": 3}], "tags": [7, 8, 9], "b": 1});
        let fields = ["/a/x", "/items/*/n", "/tags/1", "/b/x", "/none"].map(|path| QueryPath::parse(path).unwrap());
        let expected = json!({"a": {"x": 1}, "items": [{"n": 1}, {}], "tags": [null, 8]});
        assert_eq!(selected(value, &fields.each_ref().map(QueryPath::names), &Steps::up_to(100)), Some(expected));
        assert!(overlaps("/items/0", "/items/~[id]1/n") && !overlaps("/a/x", "/a/y"));
    }
}
