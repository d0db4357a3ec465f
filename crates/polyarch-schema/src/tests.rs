//! The forms in which libraries write JSON Schema, and contradictions between schemas.

use serde_json::{Value, json};

use crate::{KeyspaceSchema, Schema, plan};

fn derived(model: &Value) -> Result<String, String> {
    let schema = Schema::from_json_schema("k", model).map_err(|error| error.to_string())?;
    let keyspace = &schema.keyspaces["k"];
    let printed: Schema = schema.to_toml().parse().unwrap();
    assert_eq!(plan(Some(&printed.keyspaces["k"]), keyspace), []);
    let settings: Vec<String> = plan(Some(&keyspace.bare()), keyspace).into_iter().map(|one| one.setting).collect();
    Ok(settings.join(" ").replace("required field ", "!"))
}

fn of_field(field: &Value) -> Result<String, String> {
    let point = json!({"type": "object", "properties": {"x": {"type": "integer"}}, "required": ["x"]});
    derived(&json!({"properties": {"a": field}, "$defs": {"P<i>": point, "Loop": {"$ref": "#/$defs/Loop"}}}))
}

#[test]
fn each_kind_of_field_gets_its_declarations() {
    let point = json!({"$ref": "#/$defs/P%3Ci%3E"});
    for (field, expected) in [
        (json!({"anyOf": [point, {"type": "null"}]}), "/a/x=@integer !/a/x"),
        (json!({"allOf": [point], "x-rule": "lww", "x-merge": "whole"}), "/a=lww /a=@whole"),
        (json!({"properties": {"b": point, "c/d": point}}), "/a/b/x=@integer /a/c~1d/x=@integer !/a/b/x !/a/c~1d/x"),
        (json!({"oneOf": [point, {"const": "None"}]}), "/a=@whole"),
        (json!({"oneOf": [point]}), "/a=@whole"),
        (json!({"type": ["object", "string"]}), "/a=@whole"),
        (json!({"properties": {"secs": {}, "nanos": {}}}), "/a=@whole"),
        (json!({"type": "object", "patternProperties": {"^\\d+$": point}}), "/a/*/x=@integer !/a/*/x"),
        (json!({"type": "array", "items": point}), "/a/*/x=@integer"),
        (json!({"type": "array", "items": point, "x-merge": "list:x"}), "/a=@list:x /a/*/x=@integer !/a/*/x"),
        (json!({"type": "array", "uniqueItems": true, "x-index": true}), "/a=@set index /a/*"),
        (json!({"type": "array", "uniqueItems": true, "minItems": 1}), ""),
        (json!({"type": ["string", "null"], "format": "date"}), "/a=@time"),
        (json!({"type": "string", "format": "date-time", "x-type": "any"}), ""),
        (json!({"type": ["string", "number"], "pattern": "^-?\\d+(\\.\\d+)?([eE]\\d+)?$"}), "/a=@number"),
        (json!({"anyOf": [{"type": "number"}, {"type": "string"}]}), ""),
        (json!({"anyOf": [{"type": "integer"}, {}]}), ""),
        (
            json!({"properties": {"updatedAt": {"type": "string"}, "updated": {"type": "boolean"}}}),
            "/a/updated=@boolean /a/updatedAt=lww",
        ),
        (json!({"$ref": "#/$defs/Loop"}), ""),
        (json!({"$ref": "#"}), "/a/a/a=@whole"),
    ] {
        assert_eq!(of_field(&field).as_deref(), Ok(expected), "{field}");
    }
}

#[test]
fn a_model_that_cannot_work_is_rejected_with_its_path() {
    let counted = json!({"properties": {"n": {"type": "integer", "x-merge": "sum"}}});
    for (field, cause) in [
        (json!({"type": "integer", "minimum": 0, "x-merge": "sum"}), "`/a`: a sum becomes negative"),
        (json!({"type": "string", "x-merge": "sum"}), "must be a number"),
        (json!({"type": "array", "items": counted}), "`/a/*/n`: a sum cannot be inside an array"),
        (json!({"oneOf": [counted, {"type": "string"}]}), "inside a union"),
        (json!({"type": "array", "items": counted, "x-merge": "list:id"}), "no field \"id\""),
        (json!({"x-merge": "max"}), "`x-rule`"),
        (json!({"type": "integer", "xMerge": "sum"}), "write `x-merge`"),
        (json!({"type": "integer", "merge": "sum"}), "write `x-merge`"),
        (json!({"type": "integer", "x-mrege": "sum"}), "write `x-merge`"),
        (json!({"properties": {"b": {}}, "additionalProperties": counted["properties"]["n"]}), "cannot be a sum"),
        (json!({"type": "array", "prefixItems": [counted]}), "`/a/*/n`: it cannot be a sum"),
        (json!({"$ref": "other.json"}), "is not in the schema"),
        (json!({"properties": {"*": {}}}), "no pattern"),
    ] {
        let error = of_field(&field).unwrap_err();
        assert!(error.contains(cause), "{error}");
    }
}

#[test]
fn references_that_multiply_reach_a_limit() {
    let level =
        |next: u32| json!({"properties": {"a": {"$ref": format!("#/d/{next}")}, "b": {"$ref": format!("#/d/{next}")}}});
    let levels: Vec<Value> = (1..40).map(level).chain([json!({})]).collect();
    assert!(derived(&json!({"$ref": "#/d/0", "d": levels})).unwrap_err().contains("exceeds"));
}

#[test]
fn a_program_never_changes_the_effect_of_a_stored_declaration() {
    let of = |fields: &str| -> KeyspaceSchema {
        let schema: Schema = format!("[keyspaces.k]\nkind = 'doc'\nfields.{fields}").parse().unwrap();
        schema.keyspaces["k"].clone()
    };
    for (held, wanted, is_accepted) in [
        ("'/a'.type = 'number'", "'/a'.type = 'integer'", true),
        ("'/a'.type = 'integer'", "'/a'.type = 'number'", true),
        ("'/a'.type = 'integer'", "'/a'.type = 'time'", false),
        ("'**'.rule = 'lww'", "'/a'.rule = 'max'", true),
        ("'/*'.merge = 'sum'", "'/a'.merge = 'set'", false),
        ("'/a/n'.merge = 'sum'", "'/a'.merge = 'whole'", false),
        ("'/a'.merge = 'whole'", "'/a/n'.merge = 'sum'", false),
        ("'/a'.type = 'time'", "'/a'.merge = 'sum'", false),
    ] {
        assert_eq!(of(held).ensuring("k", &of(wanted)).is_ok(), is_accepted, "{held}, {wanted}");
    }
}

#[test]
fn an_annotation_without_effect_and_a_form_that_the_model_lacks_have_warnings() {
    let stored: Schema = "[keyspaces.k]\nkind = 'doc'\nfields.'/tags'.merge = 'set'".parse().unwrap();
    let set = json!({"type": "array", "x-merge": "set"});
    for (field, expected) in [
        (json!({"tags": set}), None),
        (json!({"tags": {"type": "array"}}), Some("reads return the elements sorted")),
        (json!({"a": {"type": "array", "items": set}}), Some("`x-merge` at `/a/*` has no effect")),
        (json!({"a": {"type": "array", "prefixItems": [set]}}), Some("positions of a tuple")),
        (json!({"a": {"type": "object", "x-rule": "lww"}}), Some("the object merges by fields")),
        (json!({"a": {"type": "string", "x_rule": "lww"}}), Some("did you mean `x-rule`")),
        (json!({"last_modified_by": {"type": "string"}}), Some("any two concurrent edits conflict")),
    ] {
        let schema = Schema::from_json_schema("k", &json!({"properties": field})).unwrap();
        let warnings = schema.findings.warnings("k", &stored.keyspaces["k"]);
        assert_eq!(warnings.len(), usize::from(expected.is_some()), "{warnings:?}");
        assert!(warnings.iter().zip(expected).all(|(warning, text)| warning.contains(text)), "{warnings:?}");
    }
}
