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
        match refusal {
            Refusal::Query { fault, .. } => Some(*fault),
            Refusal::Report(ReportError::UnknownZone(_) | ReportError::SeparateLists(..) | ReportError::InvalidTop) => {
                Some(Self::Invalid)
            }
            Refusal::Report(_) => Some(Self::Limit),
            _ => None,
        }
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

    /// The error with this fault.
    pub fn refusal(self, cause: impl Display) -> Refusal {
        Refusal::Query { fault: self, cause: cause.to_string() }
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
