//! Conditions, and their evaluation.

use std::ops::Range;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::order::{ABSENT, PRESENT, order_key, successor};
use super::{Document, QueryPath};
use crate::document::{self, printable};

/// The most conditions of a query.
pub const CONDITIONS_MAX: usize = 32;
/// The most values of [`Operator::OneOf`].
const VALUES_MAX: usize = 1_000;
/// The most bytes of the values of all conditions.
const VALUES_BYTES_MAX: usize = 1 << 20;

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
}

/// A condition on a document. If its path has a `*`, it holds if it holds for any of the values.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Condition {
    /// A JSON Pointer, in which `*` stands for any element or member.
    pub path: String,
    /// The comparison.
    pub operator: Operator,
    /// JSON text. [`Operator::Exists`] and [`Operator::Absent`] have none.
    pub value: Option<Bytes>,
}

impl Condition {
    /// A comparison with a value.
    pub fn new(path: impl Into<String>, operator: Operator, value: &Value) -> Self {
        Self::of_text(path, operator, Some(document::text(value)))
    }

    /// A condition with the JSON text of its value, if it has one.
    pub fn of_text(path: impl Into<String>, operator: Operator, value: Option<Bytes>) -> Self {
        Self { path: path.into(), operator, value }
    }
}

/// Why a query or an index is invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum QueryError {
    /// The text is not a path.
    #[error(
        "`{}` is not a path; expected a JSON Pointer such as `/customer`, `/address/city` or `/items/*/price`",
        printable(.0)
    )]
    Path(String),
    /// The value of a condition does not suit its operator.
    #[error("the condition on `{}` is invalid: {reason}", printable(path))]
    Value {
        /// The condition's path.
        path: String,
        /// What is wrong.
        reason: String,
    },
    /// The conditions exceed a limit.
    #[error("a query can have at most {CONDITIONS_MAX} conditions, with at most {VALUES_BYTES_MAX} bytes of values")]
    TooLarge,
}

/// A condition in terms of [order keys](order_key).
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Test {
    /// One of these keys, which are sorted and distinct.
    OneOf(Vec<Vec<u8>>),
    /// A key in this range.
    Within(Range<Vec<u8>>),
    /// Any key but this one and [`ABSENT`].
    Other(Vec<u8>),
}

impl Test {
    fn of(Condition { operator, value, .. }: &Condition) -> Result<Self, String> {
        let value = value.as_ref().map(|text| document::parse(text)).transpose().map_err(|error| error.to_string())?;
        let value = match (operator, value) {
            (Operator::Exists, None) => return Ok(Self::Within(vec![PRESENT[0]]..vec![PRESENT[1]])),
            (Operator::Absent, None) => return Ok(Self::OneOf(vec![ABSENT.to_vec()])),
            (Operator::Exists | Operator::Absent, Some(_)) => return Err("its operator takes no value".to_owned()),
            (_, None) => return Err("its operator needs a value".to_owned()),
            (_, Some(value)) => value,
        };
        let key = order_key(&value);
        let kind = key[0];
        Ok(match (operator, &value) {
            (Operator::NotEqual, _) => Self::Other(key),
            (Operator::Less, _) => Self::Within(vec![kind]..key),
            (Operator::AtMost, _) => Self::Within(vec![kind]..successor(&key)),
            (Operator::Greater, _) => Self::Within(successor(&key)..vec![kind + 1]),
            (Operator::AtLeast, _) => Self::Within(key..vec![kind + 1]),
            (Operator::OneOf, Value::Array(values)) if values.len() <= VALUES_MAX => {
                let mut keys: Vec<Vec<u8>> = values.iter().map(order_key).collect();
                keys.sort_unstable();
                keys.dedup();
                Self::OneOf(keys)
            }
            (Operator::OneOf, _) => return Err(format!("its value must be an array of at most {VALUES_MAX} values")),
            (Operator::StartsWith, Value::String(_)) => {
                let start = &key[..key.len() - 1];
                Self::Within(start.to_vec()..successor(start))
            }
            (Operator::StartsWith, _) => return Err("its value must be a string".to_owned()),
            _ => Self::OneOf(vec![key]),
        })
    }

    fn holds(&self, key: &[u8]) -> bool {
        match self {
            Self::OneOf(keys) => keys.binary_search_by(|one| one.as_slice().cmp(key)).is_ok(),
            Self::Within(range) => (range.start.as_slice()..range.end.as_slice()).contains(&key),
            Self::Other(other) => key != other && key != ABSENT,
        }
    }
}

/// Checked conditions, all of which must hold.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Filter {
    tests: Vec<(QueryPath, Test)>,
}

impl Filter {
    /// # Errors
    /// If a condition is invalid, or there are too many.
    pub fn new(conditions: &[Condition]) -> Result<Self, QueryError> {
        let bytes: usize = conditions.iter().filter_map(|condition| condition.value.as_ref()).map(Bytes::len).sum();
        if conditions.len() > CONDITIONS_MAX || bytes > VALUES_BYTES_MAX {
            return Err(QueryError::TooLarge);
        }
        let mut tests = Vec::with_capacity(conditions.len());
        for condition in conditions {
            let path = QueryPath::parse(&condition.path)?;
            let test =
                Test::of(condition).map_err(|reason| QueryError::Value { path: condition.path.clone(), reason })?;
            tests.push((path, test));
        }
        Ok(Self { tests })
    }

    /// The conditions, in their order.
    pub fn tests(&self) -> &[(QueryPath, Test)] {
        &self.tests
    }

    /// Whether a document exists, and all conditions hold for it.
    pub fn matches(&self, document: Document<'_>) -> bool {
        let holds = |(path, test): &(QueryPath, Test)| match &path.values(document)[..] {
            [] => test.holds(ABSENT),
            values => values.iter().any(|value| test.holds(&order_key(value))),
        };
        self.tests.iter().all(holds) && document.exists()
    }
}

impl Document<'_> {
    /// Whether a read returns the document.
    pub fn exists(self) -> bool {
        self.kept.fields().iter().any(|field| !field.siblings().is_empty() && field.path().is_of_the_application())
    }
}
