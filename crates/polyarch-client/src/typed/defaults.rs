//! The defaults in the JSON Schema of a type.

use std::collections::VecDeque;

use bytes::Bytes;
use polyarch_crdt::document::{Directive, FieldEdit, member_path, text, unescaped};
use serde_json::Value;

/// References can form a loop.
const DEPTH_MAX: usize = 256;
/// These leave half of a query's limits to the program's own defaults.
const CONSTANTS_MAX: usize = 128;
const CONSTANT_BYTES_MAX: usize = 256;
/// The most schemas in which constants are searched.
const STEPS_MAX: usize = 4_096;

/// The JSON Schema of a type, which has one result of each function that generates a default.
#[derive(Debug)]
pub(crate) struct Defaults {
    schema: Value,
    generate: fn() -> Value,
}

impl Defaults {
    #[cfg_attr(not(feature = "schemars"), allow(dead_code))]
    pub(crate) fn new(generate: fn() -> Value) -> Self {
        Self { schema: generate(), generate }
    }

    /// The defaults that a query can use. A time or an id differs in a later schema.
    pub(super) fn constants(&self) -> Vec<(String, Bytes)> {
        let mut constants = short_defaults(&self.schema);
        if !constants.is_empty() {
            let later = short_defaults(&(self.generate)());
            constants.retain(|one| later.contains(one));
        }
        constants
    }

    /// The directives with the defaults of a field and of the objects above it.
    pub(super) fn along(&self, path: &str) -> Vec<FieldEdit> {
        let directives = along(&self.schema, path);
        // The default of an object is stored, so an id in it must be new for each call.
        if directives.is_empty() || path.rfind('/') == Some(0) { directives } else { along(&(self.generate)(), path) }
    }
}

/// Outermost first.
fn short_defaults(root: &Value) -> Vec<(String, Bytes)> {
    let mut found: Vec<(String, Bytes)> = Vec::new();
    let mut open = VecDeque::from([(String::new(), root, Vec::new())]);
    for _ in 0..STEPS_MAX {
        let Some((path, schema, mut references)) = open.pop_front() else { break };
        let is_usable = match &schema["default"] {
            Value::Object(_) => schema.get("additionalProperties").is_none(),
            default => !default.is_null() && !default.is_array(),
        };
        let default = text(&schema["default"]);
        if is_usable && default.len() <= CONSTANT_BYTES_MAX && found.iter().all(|(other, _)| *other != path) {
            found.push((path.clone(), default));
        }
        if let Some(reference) = schema["$ref"].as_str().filter(|reference| !references.contains(reference)) {
            references.push(reference);
            let referenced = reference.strip_prefix('#').and_then(|pointer| root.pointer(pointer));
            open.extend(referenced.map(|one| (path.clone(), one, references.clone())));
        }
        // The variants of an enum can have different defaults, but an option has only one variant with members.
        let variants = schema["anyOf"].as_array().filter(|all| all.len() == 2 && all[1]["type"] == "null");
        open.extend(variants.map(|all| (path.clone(), &all[0], references.clone())));
        for (name, member) in schema["properties"].as_object().into_iter().flatten().filter(|(name, _)| *name != "*") {
            open.push_back((member_path(&path, name), member, references.clone()));
        }
        let entries = schema.get("items").or_else(|| schema.get("additionalProperties"));
        open.extend(entries.map(|one| (format!("{path}/*"), one, references)));
    }
    found.retain(|(path, _)| !path.is_empty());
    found.truncate(CONSTANTS_MAX);
    found
}

fn along(schema: &Value, path: &str) -> Vec<FieldEdit> {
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
