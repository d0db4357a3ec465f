//! Declarations from the JSON Schema of a model.
//!
//! The aim is that two valid edits never merge into a document that the model cannot read, or into a variant that
//! neither wrote.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};

use polyarch_crdt::document::{ArrayForm, FIELD_BYTES_MAX, Form, ValueType, member_path};
use polyarch_model::api::Refusal;
use polyarch_model::api::query::INDEXES_MAX;
use polyarch_model::cluster::catalog::{FIELD_SETTINGS_MAX, FieldSetting, KeyspaceKind, Setting, is_keyspace_name};
use serde_json::Value;

use crate::file::parse_form;
use crate::findings::{ANNOTATIONS, Findings, STAMP_RULE, is_stamp};
use crate::shape::{Shape, elements};
use crate::{KeyspaceSchema, Schema, SchemaError};

/// The levels of a recursive type that merge by fields. Deeper values are whole.
const RECURSION_LEVELS: usize = 3;
const DEPTH_MAX: usize = 64;
pub(crate) const ADVICE: &str = "give large or recursive parts `x-merge: whole`, or fields `x-type: any`";

/// What contains a value.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Container {
    /// Only objects, maps and lists that merge by their parts.
    Merged,
    /// An array that is one value, or a set.
    Array,
    /// An object that is whole because its fields depend on each other. Its variants can have different types.
    Union,
    /// A position of a tuple, or a member beside the named fields of an object. No pattern names only those.
    Unnamed,
}

struct Deriving<'a> {
    root: &'a Value,
    keyspace: KeyspaceSchema,
    /// The schemas of the values above the current one.
    outer: Vec<Vec<&'a Value>>,
    steps: Cell<usize>,
    findings: Findings,
}

impl Schema {
    /// The schema of one `doc` keyspace, from the JSON Schema of what its program can read.
    ///
    /// # Errors
    /// [`SchemaError::Model`] with the path of an annotation that cannot work, or with the limit that is exceeded.
    pub fn from_json_schema(keyspace: &str, model: &Value) -> Result<Self, SchemaError> {
        if !is_keyspace_name(keyspace) {
            return Err(error_at("", Refusal::KeyspaceName(keyspace.to_owned()).to_string()));
        }
        if !Shape::of(model, vec![model], &Cell::new(0)).map_err(|cause| error_at("", cause))?.is_object() {
            return Err(error_at("", "expected the JSON Schema of an object, with `type` or `properties`".to_owned()));
        }
        let bare = KeyspaceSchema::new(Some(KeyspaceKind::Doc));
        let mut deriving = Deriving {
            root: model,
            keyspace: bare.clone(),
            outer: Vec::new(),
            steps: Cell::new(0),
            findings: Findings::default(),
        };
        deriving.value("", vec![model], Container::Merged)?;
        let mut derived = deriving.keyspace;
        derived.required.clone_from(&derived.model.required);
        derived.check(keyspace, &bare).map_err(|cause| error_at("", cause))?;
        Ok(Self {
            keyspaces: [(keyspace.to_owned(), derived)].into(),
            is_of_model: true,
            findings: deriving.findings,
            ..Self::default()
        })
    }
}

impl<'a> Deriving<'a> {
    fn value(&mut self, path: &str, schemas: Vec<&'a Value>, container: Container) -> Result<(), SchemaError> {
        let shape = Shape::of(self.root, schemas, &self.steps).map_err(|cause| error_at(path, cause))?;
        let Some(inside) = self.declare(path, &shape, container).map_err(|cause| error_at(path, cause))? else {
            return Ok(());
        };
        let mut members: BTreeMap<&str, Vec<&Value>> = BTreeMap::new();
        for (name, schema) in shape.properties() {
            if inside == Container::Merged && (name.is_empty() || name == "*" || name.contains("**")) {
                return Err(error_at(
                    path,
                    format!("no pattern can name the field {name:?}; give its object `x-merge: whole`"),
                ));
            }
            members.entry(name).or_default().push(schema);
        }
        let mut unnamed = shape.entries();
        unnamed.extend(shape.all("items").filter(|items| items.is_object()));
        // `*` would also match the named fields, and the positions of a tuple.
        if members.is_empty() && !unnamed.is_empty() && shape.get("prefixItems").is_none() {
            members.insert("*", std::mem::take(&mut unnamed));
        }
        unnamed.extend(shape.all("prefixItems").chain(shape.all("items")).flat_map(elements));
        self.outer.push(shape.parts);
        for schema in unnamed {
            self.value(&member_path(path, "*"), vec![schema], Container::Unnamed)?;
        }
        for (name, schemas) in members {
            self.value(&member_path(path, name), schemas, inside)?;
        }
        self.outer.pop();
        Ok(())
    }

    /// Declares one value. Returns the container of its parts, unless they get no declarations.
    fn declare(&mut self, path: &str, shape: &Shape<'a>, container: Container) -> Result<Option<Container>, String> {
        if self.outer.len() > DEPTH_MAX || path.len() > FIELD_BYTES_MAX {
            return Err(format!("it exceeds {DEPTH_MAX} levels or paths of {FIELD_BYTES_MAX} bytes; {ADVICE}"));
        }
        let level = self.level(shape);
        self.findings.check_spelling(path, shape)?;
        if container == Container::Unnamed {
            return self.check_unnamed(path, shape).map(|is_opaque| (!is_opaque && level == 0).then_some(container));
        }
        let declared = self.declare_type(path, shape, container)?;
        if level == 0 {
            self.declare_indexes(path, shape)?;
        }
        let stated = stated_form(shape, declared)?;
        let is_opaque = stated == Some(Form::Whole) || level >= RECURSION_LEVELS;
        if container != Container::Merged {
            check_enclosed(stated.as_ref(), container)?;
            let has_elements = matches!(stated, Some(Form::Array(_)));
            for keyword in has_elements.then_some("x-merge").into_iter().chain(shape.get("x-rule").map(|_| "x-rule")) {
                self.findings.ignore(path, keyword, "it is inside an array or a union that merges as one value");
            }
            let inside = if shape.is_union() { Container::Union } else { container };
            return Ok((!is_opaque && level == 0).then_some(inside));
        }
        let form = if is_opaque {
            shape.may_have_fields().then_some(Form::Whole)
        } else {
            stated.or(self.implied_form(shape)?)
        };
        let inside = match &form {
            Some(Form::Array(ArrayForm::List(id))) => self.check_id(shape, id).map(|()| Container::Merged)?,
            _ if shape.is_union() || form == Some(Form::Whole) => Container::Union,
            _ if shape.allows("array") => Container::Array,
            _ => Container::Merged,
        };
        self.declare_rule(path, shape, declared, inside == Container::Merged && shape.is_object())?;
        if matches!(form, Some(Form::Array(_))) || (inside == Container::Merged && shape.is_object()) {
            self.findings.note_default(path, shape);
        }
        self.findings.formless.extend(form.is_none().then(|| path.to_owned()));
        form.map_or(Ok(()), |form| self.assign(path, Setting::Form(form)))?;
        self.declare_object(path, shape, inside == Container::Merged && !is_opaque);
        Ok((!is_opaque).then_some(inside))
    }

    fn declare_rule(
        &mut self,
        path: &str,
        shape: &Shape<'a>,
        declared: Option<ValueType>,
        has_fields: bool,
    ) -> Result<(), String> {
        let name = match annotation(shape, "x-rule")? {
            Some(name) if Form::is_named_by(name) => {
                return Err("`x-rule` names a merge rule; use `x-merge` or `x-type`".to_owned());
            }
            Some(name) => name,
            None if shape.get("x-merge").is_none() && is_stamp(path, declared, shape) => {
                self.findings.stamps.push(path.to_owned());
                STAMP_RULE
            }
            None => return Ok(()),
        };
        if has_fields {
            self.findings.ignore(
                path,
                "x-rule",
                "the object merges by fields; annotate those, or add `x-merge: whole`",
            );
        }
        self.assign(path, Setting::Rule { name: name.to_owned(), is_unlawful: false })
    }

    /// Reports the annotations of a value that gets no declarations. Returns whether it is stated to be whole.
    fn check_unnamed(&mut self, path: &str, shape: &Shape<'a>) -> Result<bool, String> {
        const CAUSE: &str = "no pattern names only the positions of a tuple, or only the members beside named fields; \
                             use named fields, or move those members into a map of their own";
        let form = annotation(shape, "x-merge")?.and_then(parse_form);
        if form == Some(Form::Sum) {
            return Err(format!("it cannot be a sum, because {CAUSE}"));
        }
        let has_no_effect = |keyword| shape.get(keyword).is_some_and(|value| value != "whole" && value != "any");
        for keyword in ANNOTATIONS.into_iter().filter(|keyword| has_no_effect(*keyword)) {
            self.findings.ignore(path, keyword, CAUSE);
        }
        Ok(form == Some(Form::Whole))
    }

    /// How often the value's own definition contains it.
    fn level(&self, shape: &Shape<'a>) -> usize {
        let own: BTreeSet<*const Value> = shape.definitions().map(std::ptr::from_ref).collect();
        self.outer.iter().filter(|parts| parts.iter().any(|part| own.contains(&std::ptr::from_ref(*part)))).count()
    }

    fn declare_type(
        &mut self,
        path: &str,
        shape: &Shape<'a>,
        container: Container,
    ) -> Result<Option<ValueType>, String> {
        let declared = match annotation(shape, "x-type")? {
            Some("any") => None,
            Some(name) => Some(name.parse::<ValueType>().map_err(|error| error.to_string())?),
            None => shape.value_type().filter(|_| container != Container::Union),
        };
        if let Some(declared) = declared {
            if shape.is_object() || shape.allows("array") {
                return Err("an object or an array cannot have `x-type`; give it to the fields or elements".to_owned());
            }
            self.assign(path, Setting::Type(declared))?;
        }
        let found = declared.or_else(|| shape.value_type());
        self.findings.untyped.extend(found.is_none().then(|| path.to_owned()));
        Ok(found)
    }

    fn declare_indexes(&mut self, path: &str, shape: &Shape<'a>) -> Result<(), String> {
        let indexes: Vec<Vec<String>> = match shape.get("x-index") {
            None | Some(Value::Bool(false)) => return Ok(()),
            Some(Value::Bool(true)) => vec![vec![if shape.allows("array") { "/*" } else { "" }.to_owned()]],
            Some(lists) => serde_json::from_value(lists.clone())
                .map_err(|_| r#"`x-index` must be true, or lists of paths such as [["/customer", "/created"]]"#)?,
        };
        for below in indexes {
            self.keyspace.indexes.insert(below.iter().map(|rest| format!("{path}{rest}")).collect());
        }
        if self.keyspace.indexes.len() > INDEXES_MAX {
            return Err(format!("a keyspace can have at most {INDEXES_MAX} indexes"));
        }
        Ok(())
    }

    /// Records where the program writes objects, and what it requires of those that are `is_merged` by their fields.
    fn declare_object(&mut self, path: &str, shape: &Shape<'a>, is_merged: bool) {
        let model = &mut self.keyspace.model;
        let is_described = shape.get("properties").is_some() || !shape.entries().is_empty();
        if is_merged && is_described {
            model.objects.insert(path.to_owned());
            model.objects.extend(shape.properties().next().is_none().then(|| format!("{path}/*")));
            let allows_any = |extra: &Value| *extra == true || extra.as_object().is_some_and(serde_json::Map::is_empty);
            if shape.all("additionalProperties").any(allows_any) {
                model.objects.insert(format!("{path}/*/**"));
            }
            let names = shape.all("required").flat_map(elements).filter_map(Value::as_str);
            model.required.extend(names.map(|name| member_path(path, name)));
        } else if shape.may_have_fields() || (shape.allows("array") && !is_merged) {
            model.objects.insert(format!("{path}/**"));
        }
    }

    fn implied_form(&self, shape: &Shape<'a>) -> Result<Option<Form>, String> {
        if shape.is_object() {
            // No pattern tells the entries of a map from the named fields beside them.
            let is_mixed =
                shape.properties().next().is_some() && Shape::of(self.root, shape.entries(), &self.steps)?.is_object();
            return Ok((is_mixed || shape.has_dependent_fields()).then_some(Form::Whole));
        }
        // Concurrent additions and removals can cross any bound.
        let is_bounded = shape.get("maxItems").is_some() || shape.all("minItems").any(|least| *least != 0);
        let is_set = shape.get("uniqueItems") == Some(&Value::Bool(true)) && !is_bounded && !shape.is_union();
        Ok(is_set.then_some(Form::Array(ArrayForm::Set)))
    }

    fn check_id(&self, list: &Shape<'a>, id: &str) -> Result<(), String> {
        let element = Shape::of(self.root, list.all("items").collect(), &self.steps)?;
        let is_open = element.may_have_fields() && element.get("properties").is_none();
        if !is_open && element.properties().all(|(name, _)| name != id) {
            return Err(format!("the elements of the list have no field {id:?}"));
        }
        Ok(())
    }

    fn assign(&mut self, path: &str, setting: Setting) -> Result<(), String> {
        if self.keyspace.fields.all().len() >= FIELD_SETTINGS_MAX {
            return Err(format!("it needs more than {FIELD_SETTINGS_MAX} types, forms and merge rules; {ADVICE}"));
        }
        self.keyspace.fields.assign(FieldSetting::new(path, setting)?);
        Ok(())
    }
}

fn stated_form(shape: &Shape<'_>, declared: Option<ValueType>) -> Result<Option<Form>, String> {
    let Some(name) = annotation(shape, "x-merge")? else { return Ok(None) };
    let form =
        parse_form(name).ok_or("`x-merge` must be sum, set, whole or list:ID; a merge rule is named by `x-rule`")?;
    let mut bounds = shape.all("minimum").chain(shape.all("exclusiveMinimum")).filter_map(Value::as_f64);
    let cause = match form {
        Form::Sum if !declared.is_some_and(ValueType::is_numeric) => {
            "a sum must be a number, or a string with `format: decimal`"
        }
        Form::Sum if bounds.any(|least| least >= 0.0) => {
            "a sum becomes negative if two sites both take the last unit; use a signed type without a minimum"
        }
        Form::Sum if has_small_bound(shape) => "two valid additions to a sum can exceed its bounds; use a wider type",
        Form::Array(_) if !shape.allows("array") => "a set or a list must be an array",
        _ => return Ok(Some(form)),
    };
    Err(cause.to_owned())
}

/// The range of an integer with 32 bits or more does not count.
fn has_small_bound(shape: &Shape<'_>) -> bool {
    let bounds =
        ["minimum", "exclusiveMinimum", "maximum", "exclusiveMaximum"].into_iter().flat_map(|one| shape.all(one));
    bounds.filter_map(Value::as_f64).any(|bound| bound.abs() < i32::MAX.into())
}

/// Inside one value, two equal changes of a sum would count once.
fn check_enclosed(stated: Option<&Form>, container: Container) -> Result<(), &'static str> {
    match (stated, container) {
        (Some(Form::Sum), Container::Array) => Err(
            "a sum cannot be inside an array that merges as one value; give the array `x-merge: list:ID`, or `whole`",
        ),
        (Some(Form::Sum), _) => Err(
            "a sum cannot be inside a union, which merges as one value; move it out, or give the union `x-merge: whole`",
        ),
        _ => Ok(()),
    }
}

fn annotation<'a>(shape: &Shape<'a>, keyword: &'static str) -> Result<Option<&'a str>, String> {
    shape.get(keyword).map(|value| value.as_str().ok_or_else(|| format!("`{keyword}` must be a string"))).transpose()
}

fn error_at(path: &str, cause: String) -> SchemaError {
    SchemaError::Model { path: path.chars().take(200).collect(), cause }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn references_do_not_multiply_a_large_definition() {
        let properties: Value = (0..2_000).map(|name| (name.to_string(), json!({"$ref": "#/$defs/a"}))).collect();
        for large in
            [json!({"properties": {}, "required": ["x".repeat(100_000)]}), json!({"type": vec!["null"; 9_000]})]
        {
            let error = Schema::from_json_schema("k", &json!({"properties": properties, "$defs": {"a": large}}));
            assert!(error.unwrap_err().to_string().contains("exceeds 100000 parts"));
        }
    }
}
