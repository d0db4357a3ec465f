//! The defaults in the JSON Schema of a type.

use polyarch_crdt::document::{Directive, FieldEdit, text, unescaped};
use serde_json::Value;

/// References can form a loop.
const DEPTH_MAX: usize = 256;

/// The directives with the defaults of a field and of the objects above it.
pub(super) fn along(schema: &Value, path: &str) -> Vec<FieldEdit> {
    let paths = path.match_indices('/').skip(1).map(|(end, _)| &path[..end]).chain([path]);
    let directive = |path| {
        let default = default_at(schema, path).filter(|default| !default.is_null() && !default.is_array())?;
        Some(Directive::Default { path, text: &text(default) }.into())
    };
    paths.filter_map(directive).collect()
}

/// What the type reads at a JSON Pointer if the object above it has no such member.
fn default_at<'a>(schema: &'a Value, path: &str) -> Option<&'a Value> {
    find(schema, schema, path, 0)
}

fn find<'a>(root: &'a Value, schema: &'a Value, path: &str, depth: usize) -> Option<&'a Value> {
    if depth > DEPTH_MAX {
        return None;
    }
    if let Some(default) = schema.get("default").filter(|_| path.is_empty()) {
        return Some(default);
    }
    let referenced = schema["$ref"].as_str().and_then(|reference| root.pointer(reference.strip_prefix('#')?));
    let variants = ["anyOf", "oneOf", "allOf"].into_iter().filter_map(|keyword| schema[keyword].as_array()).flatten();
    if let Some(default) = referenced.into_iter().chain(variants).find_map(|one| find(root, one, path, depth + 1)) {
        return Some(default);
    }
    let path = path.strip_prefix('/')?;
    let (name, rest) = path.split_at(path.find('/').unwrap_or(path.len()));
    let member = schema["properties"].get(unescaped(name));
    let member = member.or_else(|| schema.get("items")).or_else(|| schema.get("additionalProperties"))?;
    find(root, member, rest, depth + 1)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_default_is_found_in_objects_lists_maps_and_options() {
        let line = json!({"$ref": "#/$defs/Line"});
        let schema = json!({
            "properties": {
                "stock": {"default": 10},
                "lines": {"items": line, "default": []},
                "shops": {"additionalProperties": line},
                "gift": {"anyOf": [line, {"type": "null"}], "default": null},
                "first": {"$ref": "#/$defs/Line", "default": {"qty": 2}},
                "loop": {"$ref": "#/properties/loop"},
            },
            "$defs": {"Line": {"properties": {"qty": {"default": 1}, "id": {}}}},
        });
        for (path, expected) in [
            ("/stock", Some(10)),
            ("/lines/~[id]7/qty", Some(1)),
            ("/shops/rome/qty", Some(1)),
            ("/gift/qty", Some(1)),
            ("/first/qty", Some(1)),
            ("/first/id", None),
            ("/loop", None),
        ] {
            assert_eq!(default_at(&schema, path).and_then(Value::as_i64), expected, "{path}");
        }
    }
}
