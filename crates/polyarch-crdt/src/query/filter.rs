//! Conditions, and their evaluation.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::order::ABSENT;
use super::{Document, QueryPath, Test};
use crate::document::{self, Declarations, printable};

/// The most conditions of a query.
pub const CONDITIONS_MAX: usize = 32;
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
    /// The field has a value that does not fit its declared type.
    Mistyped,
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

/// Checked conditions, all of which must hold.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Filter {
    tests: Vec<(QueryPath, Test)>,
}

impl Filter {
    /// # Errors
    /// If a condition is invalid, or there are too many.
    pub fn new(conditions: &[Condition]) -> Result<Self, QueryError> {
        Self::typed(conditions, &Declarations::NONE)
    }

    /// Like [`Filter::new`], with the types of a keyspace.
    ///
    /// # Errors
    /// Also if a value does not fit the type of its path.
    pub fn typed(conditions: &[Condition], declarations: &Declarations) -> Result<Self, QueryError> {
        let bytes: usize = conditions.iter().filter_map(|condition| condition.value.as_ref()).map(Bytes::len).sum();
        if conditions.len() > CONDITIONS_MAX || bytes > VALUES_BYTES_MAX {
            return Err(QueryError::TooLarge);
        }
        let mut tests = Vec::with_capacity(conditions.len());
        for condition in conditions {
            let path = QueryPath::parse(&condition.path)?.typed(declarations);
            let test = Test::of(condition, &path, declarations.types.at(&condition.path))
                .map_err(|reason| QueryError::Value { path: condition.path.clone(), reason })?;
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
        self.matches_observed(document, &mut |_, _, _| {})
    }

    /// Like [`Filter::matches`]. `observe` receives each comparison, with the key of the document's value.
    pub fn matches_observed(&self, document: Document<'_>, observe: &mut dyn FnMut(&QueryPath, &Test, &[u8])) -> bool {
        let holds = |(path, test): &(QueryPath, Test)| {
            let values = path.values(document);
            if values.is_empty() {
                observe(path, test, ABSENT);
                return test.holds(ABSENT);
            }
            values.iter().any(|value| {
                let key = path.key(value);
                observe(path, test, &key);
                test.holds_for(value, &key)
            })
        };
        document.exists() && self.tests.iter().all(holds)
    }
}

impl Document<'_> {
    /// Whether a read returns the document.
    pub fn exists(self) -> bool {
        self.kept.fields().iter().any(|field| !field.siblings().is_empty() && field.path().is_of_the_application())
    }
}
