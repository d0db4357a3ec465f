//! The results of commands.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::Type;

/// The result of one [`Command`](crate::Command). Variants are appended only.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Reply {
    /// Success, without a result.
    Done,
    /// A count, a length, a time, or 0 or 1.
    Integer(i64),
    /// A value, or `None` if there is none or a condition did not hold.
    Value(Option<Bytes>),
    /// One entry for each requested key or field.
    Values(Vec<Option<Bytes>>),
    /// One entry for each requested member.
    Flags(Vec<bool>),
    /// Keys, fields or values.
    List(Vec<Bytes>),
    /// Members of a set.
    Set(Vec<Bytes>),
    /// Fields, each followed by its value.
    Map(Vec<Bytes>),
    /// A page of a scan.
    Page {
        /// Keys, members, or fields each followed by its value.
        items: Vec<Bytes>,
        /// [`Page::after`](crate::Page::after) of the next page, or `None` at the end.
        next: Option<Bytes>,
    },
    /// The type of a key, or `None` if it is absent.
    Type(Option<Type>),
    /// The command failed and had no effect.
    Error(CommandError),
}

/// Why one command failed. Client libraries match on these texts. Variants are appended only.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[non_exhaustive]
pub enum CommandError {
    /// The key has another type.
    #[error("Operation against a key holding the wrong kind of value")]
    WrongType,
    /// The string is not a 64-bit integer.
    #[error("value is not an integer or out of range")]
    NotInteger,
    /// The hash field is not a 64-bit integer.
    #[error("hash value is not an integer")]
    FieldNotInteger,
    /// The sum does not fit in 64 bits.
    #[error("increment or decrement would overflow")]
    Overflow,
    /// The key to rename is absent.
    #[error("no such key")]
    NoSuchKey,
}

impl Reply {
    pub(crate) fn count(count: impl Into<usize>) -> Self {
        Self::Integer(count.into() as i64)
    }
}
