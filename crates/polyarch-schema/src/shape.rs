//! What a JSON Schema states about one value, through its references, `allOf` and optional forms.

use std::cell::Cell;

use percent_encoding::percent_decode_str;
use polyarch_crdt::document::ValueType;
use serde_json::Value;

/// The most references, parts and variants that describe one value.
const PARTS_MAX: usize = 4_096;
/// The most work for a model, by [`weight`]. References can multiply it.
const STEPS_MAX: usize = 100_000;
/// The keywords that are read in full at each use of their schema.
const WEIGHED: [&str; 9] =
    ["$ref", "type", "allOf", "anyOf", "oneOf", "properties", "patternProperties", "required", "x-index"];
/// The starts of the patterns that schemars and Pydantic give to decimals.
const DECIMAL_PATTERNS: [&str; 3] = [r"^-?\d+(\.\d+)?$", r"^-?\d+(\.\d+)?([eE]", r"^(?!^[-+.]*$)"];
/// Rust's durations and times, whose two fields are one number.
const SPLIT_NUMBERS: [[&str; 2]; 2] = [["nanos", "secs"], ["nanos_since_epoch", "secs_since_epoch"]];

pub(crate) struct Shape<'a> {
    /// The schemas that apply to the value, or to one of its variants. The outermost is first.
    pub(crate) parts: Vec<&'a Value>,
    is_union: bool,
}

impl<'a> Shape<'a> {
    pub(crate) fn of(root: &'a Value, schemas: Vec<&'a Value>, steps: &Cell<usize>) -> Result<Self, String> {
        let mut shape = Self { parts: schemas, is_union: false };
        let mut next = 0;
        while let Some(part) = shape.parts.get(next).copied() {
            next += 1;
            steps.update(|steps| steps + 1 + WEIGHED.iter().map(|keyword| weight(&part[keyword])).sum::<usize>());
            if steps.get() > STEPS_MAX {
                return Err(format!("it exceeds {STEPS_MAX} parts; {}", crate::derive::ADVICE));
            }
            if shape.parts.len() > PARTS_MAX {
                return Err(format!("it has more than {PARTS_MAX} references and variants"));
            }
            if let Some(reference) = part["$ref"].as_str() {
                let target = resolve(root, reference)?;
                if !shape.parts.iter().any(|known| std::ptr::eq(*known, target)) {
                    shape.parts.push(target);
                }
            }
            shape.parts.extend(elements(&part["allOf"]));
            for keyword in ["anyOf", "oneOf"] {
                let all = elements(&part[keyword]);
                let variants: Vec<&Value> = all.iter().filter(|variant| !is_null(variant)).collect();
                // An enum with one variant gets more in later versions.
                shape.is_union |= variants.len() > 1 || all.len() == 1;
                shape.parts.extend(variants);
            }
        }
        Ok(shape)
    }

    /// The value of a keyword in each part that has it.
    pub(crate) fn all(&self, keyword: &'static str) -> impl Iterator<Item = &'a Value> {
        self.parts.iter().filter_map(move |part| part.get(keyword))
    }

    pub(crate) fn get(&self, keyword: &'static str) -> Option<&'a Value> {
        self.all(keyword).next()
    }

    pub(crate) fn allows(&self, name: &str) -> bool {
        self.parts.iter().any(|part| type_names(part).any(|own| own == name))
    }

    pub(crate) fn is_object(&self) -> bool {
        self.allows("object") || self.get("properties").is_some()
    }

    /// Whether the value is an object, or can be anything.
    pub(crate) fn may_have_fields(&self) -> bool {
        self.is_object() || ["type", "enum", "const"].iter().all(|keyword| self.get(keyword).is_none())
    }

    /// The parts that describe inner values. A recursive type repeats one of them.
    pub(crate) fn definitions(&self) -> impl Iterator<Item = &'a Value> {
        let keywords = ["properties", "additionalProperties", "patternProperties", "items"];
        self.parts.iter().copied().filter(move |part| keywords.iter().any(|keyword| part.get(keyword).is_some()))
    }

    pub(crate) fn is_union(&self) -> bool {
        self.is_union || self.parts.iter().any(|part| type_names(part).count() > 1)
    }

    pub(crate) fn properties(&self) -> impl Iterator<Item = (&'a String, &'a Value)> {
        self.all("properties").filter_map(Value::as_object).flatten()
    }

    /// The schemas of the values of a map.
    pub(crate) fn entries(&self) -> Vec<&'a Value> {
        let by_pattern = self.all("patternProperties").filter_map(Value::as_object).flat_map(|all| all.values());
        let is_described = |schema: &&Value| schema.as_object().is_some_and(|keywords| !keywords.is_empty());
        self.all("additionalProperties").chain(by_pattern).filter(is_described).collect()
    }

    /// Whether a merge of two valid objects, field by field, can be invalid.
    pub(crate) fn has_dependent_fields(&self) -> bool {
        let has_only = |names: &[&str; 2]| {
            self.properties().count() == 2 && self.properties().all(|(name, _)| names.contains(&&**name))
        };
        let conditions =
            ["if", "dependentRequired", "dependentSchemas", "dependencies", "minProperties", "maxProperties"];
        self.is_union()
            || SPLIT_NUMBERS.iter().any(has_only)
            || conditions.iter().any(|keyword| self.get(keyword).is_some())
    }

    /// The type that all variants have.
    pub(crate) fn value_type(&self) -> Option<ValueType> {
        let is_leaf =
            |part: &Value| ["$ref", "allOf", "anyOf", "oneOf"].iter().all(|keyword| part.get(keyword).is_none());
        if self.is_union && self.parts.iter().any(|part| is_leaf(part) && part.get("type").is_none()) {
            return None;
        }
        let outer = self.parts.iter().filter(|part| !is_leaf(part)).find_map(|part| type_of_string(part));
        let mut types = Vec::new();
        for part in &self.parts {
            for name in type_names(part) {
                types.push(match name {
                    "integer" => ValueType::Integer,
                    "number" => ValueType::Number,
                    "boolean" => ValueType::Boolean,
                    "string" => type_of_string(part).or(outer)?,
                    _ => return None,
                });
            }
        }
        types.sort();
        types.dedup();
        match types[..] {
            [only] | [only @ ValueType::Number, ValueType::Integer] => Some(only),
            _ => None,
        }
    }
}

fn weight(value: &Value) -> usize {
    match value {
        Value::String(text) => text.len() / 64,
        Value::Array(items) => items.iter().map(|item| 1 + weight(item)).sum(),
        Value::Object(members) => members.len(),
        _ => 0,
    }
}

pub(crate) fn elements(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

fn resolve<'a>(root: &'a Value, reference: &str) -> Result<&'a Value, String> {
    let pointer = reference.strip_prefix('#').map(|pointer| percent_decode_str(pointer).decode_utf8_lossy());
    let target = pointer.and_then(|pointer| root.pointer(&pointer));
    target.ok_or_else(|| format!("the reference {reference:?} is not in the schema; put its definition in `$defs`"))
}

fn is_null(schema: &Value) -> bool {
    schema["type"] == "null" || schema.get("const") == Some(&Value::Null)
}

/// The JSON types of a schema, without `null`.
fn type_names(schema: &Value) -> impl Iterator<Item = &str> {
    let names = elements(&schema["type"]).iter().chain([&schema["type"]]);
    names.filter_map(Value::as_str).filter(|name| *name != "null")
}

fn type_of_string(schema: &Value) -> Option<ValueType> {
    let pattern = schema["pattern"].as_str().unwrap_or_default();
    match schema["format"].as_str() {
        Some("date-time" | "date") => Some(ValueType::Time),
        Some("decimal") => Some(ValueType::Number),
        _ => DECIMAL_PATTERNS.iter().any(|start| pattern.starts_with(start)).then_some(ValueType::Number),
    }
}
