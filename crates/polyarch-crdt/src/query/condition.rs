//! Conditions as clients send them.

use bytes::Bytes;
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::Value;
use serde_json::value::RawValue;

use crate::document;

/// How a [`Condition`] compares. Variants are appended only.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Operator {
    /// The field has the value.
    Equal,
    /// The field exists, and has another value.
    NotEqual,
    /// The field has a smaller value of the same type.
    Less,
    /// As `Less` or `Equal`.
    AtMost,
    /// The field has a greater value of the same type.
    Greater,
    /// As `Greater` or `Equal`.
    AtLeast,
    /// The field has one of the values of an array.
    OneOf,
    /// The field is a string that begins with the value.
    StartsWith,
    /// The field has any value, which can be `null`.
    Exists,
    /// The field does not exist.
    Absent,
    /// The field has a value that does not fit its declared type.
    Mistyped,
    /// The opposite of `OneOf`, so it also holds if the field is absent.
    NoneOf,
    /// The field is a string that contains the value.
    Contains,
    /// See [`Condition::any_of`].
    AnyOf,
    /// See [`Condition::element`].
    Element,
}

/// A condition on a document. If its path has a `*`, it holds if it holds for any of the values.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Condition {
    /// A JSON Pointer, in which `*` stands for any element or member.
    pub path: String,
    /// The comparison.
    pub operator: Operator,
    /// JSON text. [`Operator::Exists`] and [`Operator::Absent`] have none. The values of `AnyOf` and `Element` are
    /// conditions in the JSON of the HTTP API.
    pub value: Option<Bytes>,
}

impl Condition {
    /// A comparison with a value.
    pub fn new(path: impl Into<String>, operator: Operator, value: &Value) -> Self {
        Self::of_text(path, operator, Some(document::text(value)))
    }

    /// All conditions of at least one group hold.
    pub fn any_of(groups: &[Vec<Self>]) -> Self {
        let groups: Vec<Vec<_>> = groups.iter().map(|group| group.iter().map(Nested::of).collect()).collect();
        Self::of_text("", Operator::AnyOf, serde_json::to_vec(&groups).ok().map(Bytes::from))
    }

    /// All conditions hold for one element of the array at `path`. Their paths begin at that element.
    pub fn element(path: impl Into<String>, conditions: &[Self]) -> Self {
        let group: Vec<_> = conditions.iter().map(Nested::of).collect();
        Self::of_text(path, Operator::Element, serde_json::to_vec(&group).ok().map(Bytes::from))
    }

    /// A condition with the JSON text of its value, if it has one.
    pub fn of_text(path: impl Into<String>, operator: Operator, value: Option<Bytes>) -> Self {
        Self { path: path.into(), operator, value }
    }
}

/// The name of each operator in JSON.
const NAMES: [(&str, Operator); 15] = [
    ("eq", Operator::Equal),
    ("ne", Operator::NotEqual),
    ("lt", Operator::Less),
    ("lte", Operator::AtMost),
    ("gt", Operator::Greater),
    ("gte", Operator::AtLeast),
    ("in", Operator::OneOf),
    ("prefix", Operator::StartsWith),
    ("exists", Operator::Exists),
    ("absent", Operator::Absent),
    ("mistyped", Operator::Mistyped),
    ("nin", Operator::NoneOf),
    ("contains", Operator::Contains),
    ("any", Operator::AnyOf),
    ("element", Operator::Element),
];

impl Operator {
    /// The operator with this name in JSON, such as `lte`.
    pub fn named(name: &str) -> Option<Self> {
        NAMES.into_iter().find(|(own, _)| *own == name).map(|(_, operator)| operator)
    }
}

/// A condition inside the value of another. It has the JSON of the HTTP API.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields, expecting = "a condition with `path`, `op` and `value`")]
pub(super) struct Nested<'a> {
    path: Option<String>,
    op: Option<&'a str>,
    #[serde(borrow, default, deserialize_with = "present", skip_serializing_if = "Option::is_none")]
    value: Option<&'a RawValue>,
}

/// Reads null as a value.
fn present<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<&'de RawValue>, D::Error> {
    Deserialize::deserialize(deserializer).map(Some)
}

impl<'a> Nested<'a> {
    /// A value that is not JSON is left out, so that the condition is rejected.
    fn of(condition: &'a Condition) -> Self {
        Self {
            path: Some(condition.path.clone()),
            op: NAMES.iter().find(|(_, operator)| *operator == condition.operator).map(|(name, _)| *name),
            value: condition.value.as_ref().and_then(|text| serde_json::from_slice(text).ok()),
        }
    }

    pub(super) fn into_condition(self) -> Result<Condition, String> {
        let name = self.op.unwrap_or("eq");
        let Some(operator) = Operator::named(name) else {
            return Err(format!("`{name:.40}` is not an operator"));
        };
        if self.path.is_none() && operator != Operator::AnyOf {
            return Err("a condition in it has no `path`".to_owned());
        }
        let value = self.value.map(|value| Bytes::copy_from_slice(value.get().as_bytes()));
        Ok(Condition::of_text(self.path.unwrap_or_default(), operator, value))
    }
}
