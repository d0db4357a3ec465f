//! What a keyspace declares about its documents: the form in which values are stored, and the required members.
//!
//! A stored form describes itself, so only writes consult the declared forms.

use serde_json::Value;

use super::pointer::below;
use super::{FieldEdit, Required, has_whole_object, text};
use crate::merge::PathPattern;
use crate::{FieldPath, Record};

/// A form of storage that a path can be declared to have.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Form {
    /// An object is one value, so concurrent changes of it conflict instead of mixing.
    Whole,
}

/// The text is not a declaration.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("`{}` is not a declaration; expected `@whole`", .0.escape_debug())]
pub struct FormError(String);

impl Form {
    /// Whether the name in an assignment of rules is that of a declaration instead of a merge rule.
    pub fn is_named_by(rule: &str) -> bool {
        rule.starts_with('@')
    }
}

impl std::str::FromStr for Form {
    type Err = FormError;

    fn from_str(text: &str) -> Result<Self, FormError> {
        match text {
            "@whole" => Ok(Self::Whole),
            _ => Err(FormError(text.chars().take(200).collect())),
        }
    }
}

/// The declarations of one keyspace.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Declarations {
    /// The required members.
    pub required: Required,
    /// The declared forms. The first pattern that matches a path applies.
    pub forms: Vec<(PathPattern, Form)>,
}

impl Declarations {
    /// Those of a keyspace that declares nothing.
    pub const NONE: Self = Self { required: Required::NONE, forms: Vec::new() };

    /// Whether nothing is declared.
    pub fn is_empty(&self) -> bool {
        self.required.is_empty() && self.forms.is_empty()
    }

    /// The declared form of a path.
    pub fn form(&self, path: &str) -> Option<&Form> {
        self.forms.iter().find(|(pattern, _)| pattern.matches(&path.into())).map(|(_, form)| form)
    }

    pub(super) fn is_whole(&self, path: &str) -> bool {
        self.form(path) == Some(&Form::Whole)
    }

    /// The rewrites of the values that are not stored in their declared form. `document` is what a read of `record`
    /// returns.
    pub fn conversion(&self, record: &Record, document: &Value) -> Vec<FieldEdit> {
        let mut edits = Vec::new();
        let mut open = vec![(String::new(), document)];
        while let Some((path, value)) = open.pop() {
            let Some(members) = value.as_object().filter(|members| !members.is_empty()) else { continue };
            let field = FieldPath::from(&*path);
            let is_whole = has_whole_object(record.siblings(&field));
            if is_whole != self.is_whole(&path) {
                edits.push(FieldEdit { path: field, put: Some(text(value)) });
            } else if !is_whole {
                open.extend(members.iter().map(|(name, member)| (below(&path, name), member)));
            }
        }
        edits
    }
}
