//! What a model says besides its declarations, and the warnings that follow from it.

use polyarch_crdt::document::{Declarations, Form, ValueType, printable};
use polyarch_model::cluster::catalog::{Aspect, FieldSetting};
use serde_json::Value;

use crate::KeyspaceSchema;
use crate::file::parse_form;
use crate::shape::Shape;

pub(crate) const ANNOTATIONS: [&str; 4] = ["x-merge", "x-rule", "x-type", "x-index"];
/// The rule of a field that records the last change.
pub(crate) const STAMP_RULE: &str = "lww";

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Findings {
    /// The fields that allow more than any one type.
    pub(crate) untyped: Vec<String>,
    /// The values that could have a form, and have none.
    pub(crate) formless: Vec<String>,
    /// The fields that have [`STAMP_RULE`] only because of their names.
    pub(crate) stamps: Vec<String>,
    /// The sets, lists and maps whose default has elements, each with that default.
    pub(crate) filled: Vec<(String, Value)>,
    /// A warning for each annotation that has no effect.
    pub(crate) ignored: Vec<String>,
}

impl Findings {
    /// Fails for a misspelt `x-merge`, without which concurrent changes would not add up.
    pub(crate) fn check_spelling(&mut self, path: &str, shape: &Shape<'_>) -> Result<(), String> {
        let keywords = shape.parts.iter().filter_map(|part| part.as_object()).flatten();
        for (keyword, value) in
            keywords.filter(|(keyword, _)| keyword.len() < 10 && !ANNOTATIONS.contains(&&***keyword))
        {
            let distance = |name: &str| strsim::osa_distance(&keyword.to_lowercase(), name);
            if distance("x-merge") <= 2 && value.as_str().and_then(parse_form).is_some() {
                return Err(format!("{keyword:?} is no annotation; write `x-merge`"));
            }
            if let Some(meant) = ANNOTATIONS.into_iter().find(|name| distance(name) <= 1) {
                self.ignore(path, keyword, &format!("it is no annotation; did you mean `{meant}`?"));
            }
        }
        Ok(())
    }

    /// Notes the default of a value whose elements merge separately.
    pub(crate) fn note_default(&mut self, path: &str, shape: &Shape<'_>) {
        let has_elements = |default: &&Value| match default {
            Value::Array(elements) => !elements.is_empty(),
            Value::Object(entries) => !entries.is_empty() && shape.properties().next().is_none(),
            _ => false,
        };
        if let Some(default) = shape.get("default").filter(has_elements)
            && !path.is_empty()
            && !path.ends_with("/*")
        {
            self.filled.push((path.to_owned(), default.clone()));
        }
    }

    pub(crate) fn ignore(&mut self, path: &str, keyword: &str, cause: &str) {
        let place = if path.is_empty() { String::new() } else { format!(" at `{}`", printable(path)) };
        self.ignored.push(format!("`{}`{place} has no effect: {cause}", printable(keyword)));
    }

    /// Whether a setting is only implied. A stored keyspace keeps its rules, because adding one needs an administrator.
    pub(crate) fn implies(&self, setting: &FieldSetting) -> bool {
        setting.aspect() == Aspect::Rule && self.stamps.iter().any(|path| path == setting.pattern.as_str())
    }

    /// The warnings for a keyspace that has these settings after `ensure`.
    pub(crate) fn warnings(&self, name: &str, target: &KeyspaceSchema) -> Vec<String> {
        let declared = target.fields.declarations();
        let mut all: Vec<String> = self.ignored.iter().map(|one| format!("the model of `{name}`: {one}")).collect();
        all.extend(self.untyped.iter().filter_map(|path| stricter_type(name, path, &declared)));
        all.extend(self.formless.iter().filter_map(|path| stored_form(name, path, &declared)));
        let has_rule = |path: &str| {
            target.fields.all().iter().any(|one| one.aspect() == Aspect::Rule && one.pattern.matches(&path.into()))
        };
        for path in self.stamps.iter().filter(|path| !target.is_certified && !has_rule(path)) {
            all.push(format!(
                "in `{name}`, any two concurrent edits conflict if both set `{}`. Give that field `x-rule: {STAMP_RULE}`, \
                 or `x-rule: keep` for conflicts",
                printable(path)
            ));
        }
        all
    }
}

fn stricter_type(name: &str, path: &str, declared: &Declarations) -> Option<String> {
    let stored = declared.types.at(path).filter(|stored| !matches!(stored, ValueType::Text | ValueType::String))?;
    Some(format!(
        "`{name}` has the type {stored} for `{0}`, where this program allows other values. Those are rejected until you \
         run `polyarch keyspace type {name} --remove '{0}'`",
        printable(path)
    ))
}

fn stored_form(name: &str, path: &str, declared: &Declarations) -> Option<String> {
    let form = declared.form(path)?;
    let effect = match form {
        Form::Sum => "the changes of the number add up",
        Form::Whole => "concurrent edits of the object conflict",
        _ if form.to_string() == "@set" => "reads return the elements sorted, without duplicates",
        _ => "each element needs a distinct id",
    };
    Some(format!(
        "`{name}` has a form for `{}` that this program does not declare, so {effect}. Give the field `x-merge: {}`, or \
         remove the form with `polyarch merge remove`",
        printable(path),
        printable(form.to_string().trim_start_matches('@'))
    ))
}

/// Whether a field has a usual name for the time or the author of the last change, such as `updated_at`.
pub(crate) fn is_stamp(path: &str, declared: Option<ValueType>, shape: &Shape<'_>) -> bool {
    let name = path.rsplit('/').next().unwrap_or_default().replace(['_', '-'], "").to_lowercase();
    let name = name.strip_prefix("last").or_else(|| name.strip_prefix("date")).unwrap_or(&name);
    let is_scalar = !shape.may_have_fields() && !shape.allows("array");
    match ["updated", "modified", "update"].into_iter().find_map(|verb| name.strip_prefix(verb)) {
        Some("") => {
            declared == Some(ValueType::Time) || shape.get("format").and_then(Value::as_str) == Some("local-date-time")
        }
        Some("at" | "on" | "by" | "time" | "date") => is_scalar,
        _ => false,
    }
}
