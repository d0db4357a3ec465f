//! The codes of the errors of queries.

use std::fmt::Display;

use polyarch_crdt::query::QueryError;
use serde::{Deserialize, Serialize};

use crate::api::Refusal;
use crate::api::report::ReportError;

/// Why a node rejects a query. Variants are appended only.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum QueryFault {
    /// A path, a value or a combination of options is invalid.
    Invalid,
    /// The cursor is not from this query. Start again without it.
    Cursor,
    /// The sort has more results than a node returns without an index.
    MissingIndex,
    /// The query exceeds a limit.
    Limit,
}

impl QueryFault {
    /// The fault that an error reports, if it is one of a query.
    pub fn of(refusal: &Refusal) -> Option<Self> {
        let text = match refusal {
            Refusal::Query { fault, .. } => return Some(*fault),
            Refusal::Malformed(text) => text,
            Refusal::Report(ReportError::UnknownZone(_) | ReportError::SeparateLists(..) | ReportError::InvalidTop) => {
                return Some(Self::Invalid);
            }
            Refusal::Report(_) => return Some(Self::Limit),
            _ => return None,
        };
        let (_, code) = text.strip_suffix(']')?.rsplit_once('[')?;
        [Self::Invalid, Self::Cursor, Self::MissingIndex, Self::Limit].into_iter().find(|one| one.code() == code)
    }

    /// Its stable name.
    pub fn code(self) -> &'static str {
        match self {
            Self::Invalid => "invalid-query",
            Self::Cursor => "invalid-cursor",
            Self::MissingIndex => "missing-index",
            Self::Limit => "query-limit",
        }
    }

    /// The error with this fault, as a node returns it.
    pub fn refusal(self, cause: impl Display) -> Refusal {
        Refusal::Query { fault: self, cause: cause.to_string() }
    }

    /// The same error as released programs expect it: a [`Refusal::Malformed`] whose text ends with the code in brackets.
    pub fn because(self, cause: impl Display) -> Refusal {
        Refusal::Malformed(format!("{cause} [{}]", self.code()))
    }
}

impl From<QueryError> for Refusal {
    fn from(error: QueryError) -> Self {
        match error {
            QueryError::TooLarge | QueryError::TooNested | QueryError::DefaultsTooLarge => {
                QueryFault::Limit.refusal(error)
            }
            _ => QueryFault::Invalid.refusal(error),
        }
    }
}
