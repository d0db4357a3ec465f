//! What a keyspace declares about its documents: the form in which values are stored, and the required fields.
//!
//! A stored form describes itself, so only writes consult the declared forms.

use std::collections::BTreeSet;

use serde_json::Value;

use super::pointer::member_path;
use super::{ArrayForm, FieldEdit, Required, ShownDocument, StoredForm, Types, ValueType, normalized, sums, text};
use crate::merge::PathPattern;
use crate::{FieldPath, Record};

/// The longest name of a list's id member.
const ID_BYTES_MAX: usize = 128;
/// The most totals that a sum keeps through a conversion. Each start of a node adds one.
const TOTALS_KEPT_MAX: usize = 16;

/// A form of storage that a path can be declared to have.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Form {
    /// An object is one value, so concurrent changes of it conflict instead of mixing.
    Whole,
    /// Concurrent changes of a number add up.
    Sum,
    /// The elements of an array are added, changed and removed independently.
    Array(ArrayForm),
}

/// The text is not a declaration.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("`{}` is not a declaration; expected `@whole`, `@sum`, `@set`, or `@list:` and the name of the id member", .0.escape_debug())]
pub struct FormError(String);

impl Form {
    /// Whether the name in an assignment of rules is that of a declaration instead of a merge rule.
    pub fn is_named_by(rule: &str) -> bool {
        rule.starts_with('@')
    }
}

impl std::fmt::Display for Form {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Whole => f.write_str("@whole"),
            Self::Sum => f.write_str("@sum"),
            Self::Array(ArrayForm::Set) => f.write_str("@set"),
            Self::Array(ArrayForm::List(id)) => write!(f, "@list:{id}"),
        }
    }
}

impl std::str::FromStr for Form {
    type Err = FormError;

    fn from_str(text: &str) -> Result<Self, FormError> {
        match text {
            "@whole" => Ok(Self::Whole),
            "@sum" => Ok(Self::Sum),
            "@set" => Ok(Self::Array(ArrayForm::Set)),
            _ if let Some(id) = text.strip_prefix("@list:").filter(|id| (1..=ID_BYTES_MAX).contains(&id.len())) => {
                Ok(Self::Array(ArrayForm::List(id.to_owned())))
            }
            _ => Err(FormError(text.chars().take(200).collect())),
        }
    }
}

/// The declarations of one keyspace.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Declarations {
    /// The required fields.
    pub required: Required,
    /// The declared forms. The first pattern that matches a path applies.
    pub forms: Vec<(PathPattern, Form)>,
    /// The declared types.
    pub types: Types,
}

impl Declarations {
    /// Those of a keyspace that declares nothing.
    pub const NONE: Self = Self { required: Required::NONE, forms: Vec::new(), types: Types::NONE };

    /// Whether nothing is declared that affects how documents are stored or read. Types do not.
    pub fn is_empty(&self) -> bool {
        self.required.is_empty() && self.forms.is_empty()
    }

    /// The declared form of a path.
    pub fn form(&self, path: &str) -> Option<&Form> {
        self.forms.iter().find(|(pattern, _)| pattern.matches_text(path)).map(|(_, form)| form)
    }

    /// The type by which queries compare a path. A sum is a number.
    pub fn type_of(&self, path: &str) -> Option<ValueType> {
        self.types.at(path).or_else(|| self.is_sum(path).then_some(ValueType::Number))
    }

    /// The types that show which strings of a document are numbers, in the order of their precedence. It is empty if none
    /// can be. `printed` is the text of a read, which is searched instead of parsed.
    pub fn types_of_strings(&self, printed: &[u8]) -> Vec<(&str, ValueType)> {
        let sums =
            self.forms.iter().filter(|(_, form)| *form == Form::Sum).map(|(pattern, _)| (pattern, ValueType::Number));
        let all = self.types.iter().chain(sums).map(|(pattern, declared)| (pattern.as_str(), declared));
        if !all.clone().any(|(pattern, declared)| declared.is_numeric() && may_have_string(printed, pattern)) {
            return Vec::new();
        }
        all.filter(|(pattern, _)| may_have_string(printed, pattern)).collect()
    }

    /// Whether two values at a path are equal, apart from the spelling of numbers and the order of declared sets.
    pub fn is_same(&self, path: &str, one: &Value, other: &Value) -> bool {
        match (one, other, self.form(path)) {
            (Value::Object(one), Value::Object(other), form) if form != Some(&Form::Whole) => {
                let has_same = |(name, member): (&String, &Value)| {
                    other.get(name).is_some_and(|other| self.is_same(&member_path(path, name), member, other))
                };
                one.len() == other.len() && one.iter().all(has_same)
            }
            (Value::Array(one), Value::Array(other), Some(Form::Array(form @ ArrayForm::Set))) => {
                let elements =
                    |items: &[Value]| items.iter().map(|item| form.element("", item)).collect::<BTreeSet<_>>();
                elements(one) == elements(other)
            }
            (Value::Array(one), Value::Array(other), Some(Form::Array(form))) => {
                let is_same_item = |(one, other): (&Value, &Value)| match form.id_of(one) {
                    Some(id) => self.is_same(&form.element(path, id), one, other),
                    None => one == other,
                };
                one.len() == other.len() && one.iter().zip(other).all(is_same_item)
            }
            _ => one == other || normalized(one.clone()) == normalized(other.clone()),
        }
    }

    /// Whether a path is declared `@whole`.
    pub fn is_whole(&self, path: &str) -> bool {
        self.form(path) == Some(&Form::Whole)
    }

    /// Whether a path is declared `@sum`. The document itself is never a sum.
    pub fn is_sum(&self, path: &str) -> bool {
        self.form(path) == Some(&Form::Sum) && (1..=sums::PATH_BYTES_MAX).contains(&path.len())
    }

    pub(super) fn array_form(&self, path: &str) -> Option<&ArrayForm> {
        if let Some(Form::Array(form)) = self.form(path) { Some(form) } else { None }
    }

    /// The rewrites of the values that are not stored in their declared form, and of the sums with many totals. `shown`
    /// is what a read of `record` returns.
    pub fn conversion(&self, record: &Record, shown: &ShownDocument) -> Vec<FieldEdit> {
        let mut edits = Vec::new();
        let mut open = vec![(String::new(), &shown.value)];
        while let Some((path, value)) = open.pop() {
            match (shown.forms.get(&*path), value) {
                (stored, _) if self.needs_rewrite(record, &path, stored, value) => {
                    edits.push(FieldEdit { path: FieldPath::from(&*path), put: Some(text(value)) });
                }
                (None, Value::Object(members)) => {
                    open.extend(members.iter().map(|(name, member)| (member_path(&path, name), member)));
                }
                (Some(StoredForm::Elements(ArrayForm::List(_), elements)), Value::Array(items)) => {
                    debug_assert_eq!(elements.len(), items.len());
                    open.extend(elements.iter().cloned().zip(items));
                }
                _ => {}
            }
        }
        edits
    }

    fn needs_rewrite(&self, record: &Record, path: &str, stored: Option<&StoredForm>, value: &Value) -> bool {
        match (value, stored) {
            (Value::Object(members), _) => !members.is_empty() && stored.is_some() != self.is_whole(path),
            (Value::Array(_), Some(StoredForm::Elements(form, _))) => self.array_form(path) != Some(form),
            (Value::Array(items), _) => !items.is_empty() && self.array_form(path).is_some(),
            (Value::Number(_), _) => {
                let totals = record.siblings(&sums::totals_field(path)).len();
                totals > 0 && (totals > TOTALS_KEPT_MAX || !self.is_sum(path))
            }
            _ => false,
        }
    }
}

fn may_have_string(printed: &[u8], pattern: &str) -> bool {
    let name = pattern.rsplit('/').next().unwrap_or_default().as_bytes();
    // An element has no name in the text, and these bytes have another spelling there.
    let is_unsearchable = name.iter().all(u8::is_ascii_digit)
        || name.iter().any(|byte| matches!(byte, ..b' ' | b'*' | b'~' | b'"' | b'\\'));
    is_unsearchable
        || memchr::memmem::find_iter(printed, name).any(|at| printed[at + name.len()..].starts_with(b"\":\""))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_a_declared_set_has_no_order() {
        let mut declarations = Declarations::default();
        for (pattern, form) in [("/items", "@list:id"), ("/items/*/tags", "@set")] {
            declarations.forms.push((pattern.parse().unwrap(), form.parse().unwrap()));
        }
        let same = |one: Value, other: Value| declarations.is_same("", &one, &other);
        assert!(same(json!({"items": [{"id": 1, "tags": [2, 1]}]}), json!({"items": [{"id": 1.0, "tags": [1, 2]}]})));
        assert!(!same(json!({"items": [{"id": 1}, {"id": 2}]}), json!({"items": [{"id": 2}, {"id": 1}]})));
        assert!(!same(json!({"tags": [2, 1]}), json!({"tags": [1, 2]})));
    }

    #[test]
    fn a_read_has_types_only_if_a_number_may_be_in_a_string() {
        let types = [("/old/n", ValueType::String), ("/*/n", ValueType::Integer), ("/at", ValueType::Time)];
        let mut declarations = Declarations::NONE;
        declarations.types =
            types.into_iter().map(|(pattern, declared)| (pattern.parse().unwrap(), declared)).collect();
        declarations.forms.push(("/stock".parse().unwrap(), Form::Sum));
        assert_eq!(declarations.types_of_strings(br#"{"a":{"n":1},"at":"2026-03-01","stock":2}"#), []);
        assert_eq!(declarations.types_of_strings(br#"{"a":{"n":"1"}}"#), types[..2]);
        assert_eq!(declarations.types_of_strings(br#"{"stock":"2"}"#), [("/stock", ValueType::Number)]);
    }
}
