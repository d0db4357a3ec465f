//! The limits at which a Redis request is rejected. A queue's library repeats the request, so the queue stops.

use std::fmt::Display;

use polyarch_redis::echoed;

use crate::api::Refusal;
use crate::api::event::Event;
use crate::api::redis::DatabaseId;

/// A limit of Redis requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum RedisLimit {
    /// The length of a key or an element.
    Key,
    /// The length of a value.
    Value,
    /// The number of changes.
    Changes,
    /// The size of the changes, including those that delete.
    WriteSet,
    /// The size of a command, or of the commands of a transaction.
    Request,
    /// The size of the replies.
    Reply,
    /// The time of commands.
    Time,
    /// The time, memory or recursion of a script.
    Script,
}

impl RedisLimit {
    /// All limits.
    pub const ALL: [Self; 8] =
        [Self::Key, Self::Value, Self::Changes, Self::WriteSet, Self::Request, Self::Reply, Self::Time, Self::Script];

    /// The limit that an error reports, if any.
    pub fn of(refusal: &Refusal) -> Option<Self> {
        Some(match refusal {
            Refusal::KeyTooLong { .. } | Refusal::ElementTooLong { .. } => Self::Key,
            Refusal::ValueTooLong { .. } => Self::Value,
            Refusal::TooManyChanges { .. } => Self::Changes,
            Refusal::WriteTooLong { .. } | Refusal::DeleteTooLarge | Refusal::CertifiedDeleteTooLarge => Self::WriteSet,
            Refusal::ReplyTooLong { .. } => Self::Reply,
            Refusal::TransactionTooLarge { .. } => Self::Time,
            Refusal::ScriptStopped(_) => Self::Script,
            _ => return None,
        })
    }

    /// The label in metrics and alarms.
    pub fn name(self) -> &'static str {
        match self {
            Self::Key => "key",
            Self::Value => "value",
            Self::Changes => "changes",
            Self::WriteSet => "write_set",
            Self::Request => "request",
            Self::Reply => "reply",
            Self::Time => "time",
            Self::Script => "script",
        }
    }

    /// The alarm of one rejection.
    pub fn alarm(self, database: DatabaseId, key: &[u8], reason: impl Display) -> Event {
        Event::RedisLimit {
            limit: self.name(),
            keyspace: database.keyspace().to_owned(),
            key: echoed(key).to_string(),
            reason: reason.to_string(),
        }
    }
}

impl Refusal {
    /// The text for a Redis client. The advice of a native write, to split it, does not apply to every command.
    pub fn for_redis(&self) -> String {
        match self {
            Self::TooManyChanges { len, max } => format!(
                "the request makes at least {len} changes, the limit is {max}; nothing was written. Change fewer keys \
                 and elements at a time"
            ),
            Self::WriteTooLong { len, max } => format!(
                "the request writes at least {len} bytes, the limit is {max}; nothing was written. Write less data at a \
                 time"
            ),
            other => other.to_string(),
        }
    }
}
