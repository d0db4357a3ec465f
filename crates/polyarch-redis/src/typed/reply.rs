//! The results of commands.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::{CommandError, Type};

/// The result of one [`Command`](crate::Command).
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
