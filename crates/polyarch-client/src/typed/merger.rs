//! The merge of a register's siblings, field by field.

use std::collections::BTreeMap;

use polyarch_crdt::FieldPath;
use polyarch_crdt::document::{ArrayForm, Declarations, Form, member_path};
use polyarch_crdt::merge::{Candidate, FieldMerge, MergeRules, Merged, is_field_result, merge_by_type};
use polyarch_model::cluster::catalog::{FieldRule, FieldSetting, FieldSettings, Setting};
use serde_json::Value;

use crate::error::Error;

/// The rules with which [`Registers::merge_fields`](crate::Registers::merge_fields) merges siblings.
///
/// Patterns, rules, types and `@whole` mean what they do for documents, and `@set` is the rule `union`. A register does
/// not record which fields a write has changed, so every field that differs needs a rule. A field that only some
/// siblings have is kept.
#[derive(Debug, Clone)]
pub struct FieldMerger {
    fields: FieldSettings,
    declarations: Declarations,
    rules: MergeRules,
}

impl FieldMerger {
    /// A merger with these patterns and built-in rules, such as `[("/tags", "union"), ("**", "lww")]`.
    ///
    /// # Errors
    /// [`Error::InvalidCall`] for an invalid pattern, an unknown rule, `@sum` and `@list`.
    pub fn new<'a>(assignments: impl IntoIterator<Item = (&'a str, &'a str)>) -> Result<Self, Error> {
        Self::with_rules(assignments, MergeRules::default())
    }

    /// Like [`new`](Self::new), also with the rules that the application has registered.
    ///
    /// # Errors
    /// As [`new`](Self::new).
    pub fn with_rules<'a>(
        assignments: impl IntoIterator<Item = (&'a str, &'a str)>,
        rules: MergeRules,
    ) -> Result<Self, Error> {
        let mut fields = FieldSettings::default();
        for (pattern, rule) in assignments {
            fields.assign(FieldSetting::try_from(FieldRule::new(pattern, rule)).map_err(Error::invalid_call)?);
        }
        Self::checked(fields, rules)
    }

    /// A merger with the declarations and the `x-rule`s of a type, as [`Client::ensure`](crate::Client::ensure) derives
    /// them. It never mixes the variants of an enum.
    ///
    /// # Errors
    /// As [`new`](Self::new). [`Error::Schema`] if an annotation of `T` cannot work.
    #[cfg(feature = "schemars")]
    pub fn of<T: schemars::JsonSchema>() -> Result<Self, Error> {
        let schema = crate::schema_of::<T>("register")?;
        Self::checked(schema.keyspaces["register"].fields.clone(), MergeRules::default())
    }

    fn checked(fields: FieldSettings, rules: MergeRules) -> Result<Self, Error> {
        for field in fields.all() {
            if matches!(field.setting, Setting::Form(Form::Sum | Form::Array(ArrayForm::List(_)))) {
                return Err(Error::invalid_call(format!("`{field}` needs a `doc` keyspace, which records changes")));
            }
            if let Some(name) = field.rule().filter(|name| rules.find(name).is_none()) {
                return Err(Error::invalid_call(format!("the merge rule `{name}` is neither built in nor registered")));
            }
        }
        Ok(Self { declarations: fields.declarations(), fields, rules })
    }

    /// The merged value at a path. The paths that no rule merges are added to `open`.
    pub(super) fn value(&self, path: &str, candidates: &[Candidate], open: &mut Vec<String>) -> Value {
        if self.declarations.is_whole(path) || !candidates.iter().all(|one| one.value.is_object()) {
            let merged =
                Merged::of_candidates(path, candidates, Some(&|path: &str, all: &[Candidate]| self.field(path, all)));
            open.extend(matches!(merged, Merged::Kept(_)).then(|| path.to_owned()));
            return merged.into_value();
        }
        let mut members: BTreeMap<&String, Vec<Candidate>> = BTreeMap::new();
        for one in candidates {
            for (name, value) in one.value.as_object().into_iter().flatten() {
                members.entry(name).or_default().push(Candidate { value: value.clone(), dot: one.dot, hlc: one.hlc });
            }
        }
        members.into_iter().map(|(name, all)| (name, self.value(&member_path(path, name), &all, open))).collect()
    }

    fn field(&self, path: &str, candidates: &[Candidate]) -> Option<Value> {
        let field = FieldPath::from(path);
        let is_set = self.declarations.form(path) == Some(&Form::Array(ArrayForm::Set))
            && candidates.iter().all(|one| one.value.is_array());
        let mut matching = self.fields.all().iter().filter(|one| one.pattern.matches(&field));
        let name = if is_set { "union" } else { matching.find_map(FieldSetting::rule)? };
        let merged = match merge_by_type(name, &self.declarations, path, candidates) {
            Some(typed) => typed.ok(),
            None => self.rules.find(name)?.merge(path, candidates),
        };
        merged.filter(|value| is_field_result(value, candidates))
    }
}

/// For [`Record::merged`](crate::Record::merged).
impl FieldMerge for FieldMerger {
    fn merge(&self, path: &str, candidates: &[Candidate]) -> Option<Value> {
        let mut open = Vec::new();
        let value = self.value(path, candidates, &mut open);
        open.is_empty().then_some(value)
    }
}
