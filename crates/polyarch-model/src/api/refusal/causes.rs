//! The causes that the variants of [`Refusal`] carry.
//!
//! The first variant of each is `Other`, for a cause that has only a text, as all from a node of 0.9.0 do.

use polyarch_crdt::document::{DocumentError, RequiredError};
use polyarch_crdt::merge::PatternError;
use polyarch_crdt::{ContextError, Dot};
use serde::{Deserialize, Serialize};

use super::Refusal;
use crate::codec::CodecError;
pub use crate::model::index::IndexError;

/// A request that no repetition can make valid.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[non_exhaustive]
pub enum RequestError {
    /// Any other cause.
    #[error("{0}")]
    Other(String),
    /// The frame cannot be decoded.
    #[error(transparent)]
    Codec(CodecError),
    /// The node runs the previous release, which would ignore a part of the request.
    #[error("the node runs an older release, which does not support an option of this request; upgrade the node")]
    NodeTooOld,
    /// An index cannot be added or removed.
    #[error(transparent)]
    Index(IndexError),
    /// The name is not that of an invitation.
    #[error("not an invitation")]
    NotAnInvitation,
    /// The server id is not that of a site.
    #[error("not a site")]
    NotASite,
    /// The request has become a write set that would not decode.
    #[error("other nodes could not read this write, so nothing was written ({cause})")]
    UnreadableWrite {
        /// The error of the decoder.
        cause: String,
    },
    /// The request is from a later release, or has reached the wrong handler.
    #[error("this node does not support the request")]
    Unsupported,
    /// The number of ids is out of range.
    #[error("a request is for 1 to {max} ids")]
    IdCount {
        /// The limit.
        max: u64,
    },
    /// A listing of conflicts names a key, but no keyspace.
    #[error("a key filter requires a keyspace")]
    KeyWithoutKeyspace,
    /// The cursor of a listing of conflicts is no position in the ledger.
    #[error("invalid page cursor")]
    InvalidCursor,
    /// Another process has sealed the cursor of a listing of conflicts.
    #[error("the page cursor is not from this node process; list again")]
    ForeignListing,
    /// Another process has sealed the cursor of a search of the log.
    #[error("the search began on another node or before a restart; start it again")]
    ForeignSearch,
    /// Only the holder of a JWT can be blocked.
    #[error("name the holder of a JWT, as in `jwt:ada`; to stop a user, revoke its grants or tokens")]
    NotAJwtHolder,
    /// The login to unblock is not blocked.
    #[error("`{login}` is not blocked; see `polyarch user blocked`")]
    NotBlocked {
        /// The login.
        login: String,
    },
    /// No further login can be blocked.
    #[error("at most {max} logins can be blocked; unblock one")]
    TooManyBlocks {
        /// The limit.
        max: usize,
    },
}

/// Why a merge rule cannot be defined, assigned or removed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[non_exhaustive]
pub enum RuleError {
    /// Any other cause.
    #[error("{0}")]
    Other(String),
    /// The pattern of an assignment is invalid.
    #[error(transparent)]
    Pattern(PatternError),
    /// The required fields are invalid.
    #[error(transparent)]
    Required(RequiredError),
    /// No rule has the name.
    #[error("there is no merge rule `{rule}`")]
    Unknown {
        /// The name.
        rule: String,
    },
    /// No rule in Lua has the name.
    #[error("there is no stored merge rule `{rule}`")]
    NotStored {
        /// The name.
        rule: String,
    },
    /// A built-in rule has the name.
    #[error("`{rule}` is a built-in merge rule; choose another name")]
    BuiltIn {
        /// The name.
        rule: String,
    },
    /// A custom rule has the name.
    #[error("a node's binary has a merge rule `{rule}`; choose another name")]
    Custom {
        /// The name.
        rule: String,
    },
    /// No further rule can be stored.
    #[error("the limit of {max} stored merge rules is reached")]
    TooMany {
        /// The limit.
        max: usize,
    },
    /// The rule to remove is assigned.
    #[error("keyspace `{keyspace}` uses merge rule `{rule}` for `{pattern}`; remove that assignment first")]
    InUse {
        /// The rule's name.
        rule: String,
        /// A keyspace that uses it.
        keyspace: String,
        /// The pattern of that assignment.
        pattern: String,
    },
    /// The assignment to remove does not exist.
    #[error("keyspace `{keyspace}` has no merge rule with the pattern `{pattern}`")]
    NotAssigned {
        /// The keyspace.
        keyspace: String,
        /// The pattern.
        pattern: String,
    },
    /// The source of a rule is empty.
    #[error("the source of merge rule `{rule}` is empty")]
    EmptySource {
        /// The rule's name.
        rule: String,
    },
    /// The source of a rule does not compile.
    #[error("merge rule `{rule}` is not valid Lua: {message}")]
    Syntax {
        /// The rule's name.
        rule: String,
        /// The message of the compiler.
        message: String,
    },
}

/// Why a write cannot use its context, or needs one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[non_exhaustive]
pub enum SupersedeError {
    /// Any other cause.
    #[error("{0}")]
    Other(String),
    /// The context is not valid for this key.
    #[error(transparent)]
    Invalid(ContextError),
    /// The keyspace has sets or counters.
    #[error("a {kind} write does not accept a context; it applies to the node's current value")]
    NotAccepted {
        /// The name of its kind.
        kind: String,
    },
    /// The context names a write that this process has not made.
    #[error("this context refers to {dot}, which was never written; read the key again")]
    Unwritten {
        /// That write.
        dot: Dot,
    },
    /// A delete in a strict keyspace has no context.
    #[error(
        "keyspace `{keyspace}` is strict, so a delete needs the context of a read; nothing was written. To delete all \
         values of `{}`, use the option `replace` or the context `*`",
        String::from_utf8_lossy(key).escape_debug()
    )]
    Strict {
        /// The keyspace.
        keyspace: String,
        /// The key.
        key: bytes::Bytes,
    },
    /// A delete without a context finds values in an `mv` keyspace that are not its writer's plain puts.
    #[error(
        "key `{}` in keyspace `{keyspace}` has values that another writer has put, or that were written with a context, \
         so nothing was deleted. Delete with the context of a read, or use the option `replace` or the context `*`",
        String::from_utf8_lossy(key).escape_debug()
    )]
    OtherWriters {
        /// The keyspace.
        keyspace: String,
        /// The key.
        key: bytes::Bytes,
    },
    /// The put of a document without a context would overwrite the changes of a sum.
    #[error(
        "the sum `{}` of document `{}` has changes that a put without a context would overwrite, so nothing was written. \
         Put with the context of your read, or patch the other fields. To overwrite the sum, set its field, or use the \
         option `replace` or the context `*`",
        path.escape_debug(),
        String::from_utf8_lossy(key).escape_debug()
    )]
    ChangedSum {
        /// The key.
        key: bytes::Bytes,
        /// The JSON Pointer of the sum.
        path: String,
    },
    /// The put of a document without a context would discard a value of an open conflict.
    #[error(
        "field `{}` of document `{}` has an open conflict that a put without a context would discard, so nothing was \
         written. Put with the context of your read, patch the other fields, or use the option `replace` or the context `*`",
        path.escape_debug(),
        String::from_utf8_lossy(key).escape_debug()
    )]
    OpenConflict {
        /// The key.
        key: bytes::Bytes,
        /// The JSON Pointer of the field.
        path: String,
    },
    /// An update in an `lww` keyspace.
    #[error(
        "keyspace `{keyspace}` is of kind `lww`, so an update would never see a concurrent value; nothing was written. Use \
         a keyspace of kind `mv`, or a certified one"
    )]
    UpdateInLww {
        /// The keyspace.
        keyspace: String,
    },
}

/// Why a document, or the stored contents of a key, do not allow a request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[non_exhaustive]
pub enum ContentsError {
    /// Any other cause.
    #[error("{0}")]
    Other(String),
    /// The document or its edit is invalid.
    #[error(transparent)]
    Invalid(DocumentError),
    /// The write would remove a conflict that only a reviewer resolves.
    #[error(
        "field `{}` has a conflict under the rule `review`, so it cannot be removed and nothing was written; resolve \
         the conflict first",
        path.escape_debug()
    )]
    UnderReview {
        /// The JSON Pointer of the field.
        path: String,
    },
    /// The document would grow beyond a limit.
    #[error("a document can have at most {max} {unit}; split it")]
    DocumentTooLarge {
        /// The limit.
        max: usize,
        /// What it counts.
        unit: String,
    },
    /// The set does not fit in a response.
    #[error("the set is too large for one response; read it in pages with `scan`")]
    SetTooLarge,
    /// The value would be read as a delete.
    #[error(
        "the value begins with the 12 bytes that mark a delete, so nothing was written; encode it, for example as Base64"
    )]
    ReservedValue,
    /// A restore cannot keep the values of its key that are not part of its conflict.
    #[error(
        "the restore would remove values or increments that are not part of the conflict, so nothing was written. \
         Read the key, and write or delete it yourself"
    )]
    OutsideConflict,
    /// A resolution with a context would replace a Redis key that has a hidden type.
    #[error(
        "the key has values of several types, and a context names only one type, so nothing was written. To replace \
         all types, use the option `replace` or the context `*`"
    )]
    HiddenType,
}

/// Why an idempotency key cannot be used. The write can be sent without one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[non_exhaustive]
pub enum IdempotencyError {
    /// Any other cause.
    #[error("{0}")]
    Other(String),
    /// The client's clock is wrong.
    #[error("its time is more than 10 minutes from the cluster's; check the client's clock")]
    Clock,
    /// No one member can keep its receipt.
    #[error("no single owner of its keys is reachable")]
    NoOwner,
    /// The member that would keep its receipt is joining.
    #[error("member {server_id} is still joining")]
    Joining {
        /// The member.
        server_id: u32,
    },
    /// That member may be missing receipts.
    #[error("member {server_id} is not confirmed since it started or since the ranges changed")]
    Unconfirmed {
        /// The member.
        server_id: u32,
    },
    /// The receipts of a batch of Redis commands may have been deleted.
    #[error("the session of the batch has ended")]
    SessionEnded,
}

/// Why Redis's `WATCH` cannot be used.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[non_exhaustive]
pub enum RedisWatchError {
    /// Any other cause.
    #[error("{0}")]
    Other(String),
    /// The connection watches too many keys.
    #[error("a connection can watch at most {bytes_max} bytes of keys")]
    TooLarge {
        /// The limit.
        bytes_max: usize,
    },
    /// Another member owns a key.
    #[error("member {owner} owns one of the keys. Connect to that member")]
    NotOwner {
        /// The member.
        owner: u32,
    },
    /// The watch belongs to a connection of another member.
    #[error("the request was forwarded")]
    Forwarded,
    /// Only some of the databases are certified.
    #[error("a transaction and its watched keys must all be in certified databases, or none")]
    MixedDatabases,
}

/// Why the ranges of a keyspace do not allow a request now.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[non_exhaustive]
pub enum OwnerError {
    /// Any other cause.
    #[error("{0}")]
    Other(String),
    /// The ranges have changed while the request was forwarded.
    #[error("the ranges have changed; repeat the request")]
    RangesChanged,
    /// The member that would receive a range is unreachable.
    #[error("the new owner, member {server_id}, is unreachable, so nobody could write the range")]
    NewOwnerUnreachable {
        /// The member.
        server_id: u32,
    },
}

/// Why a member's status cannot change, and what to do instead.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[non_exhaustive]
pub enum MemberObstacle {
    /// Any other cause.
    #[error("{0}")]
    Other(String),
    /// No other member accepts writes.
    #[error("no other member would be left to accept writes")]
    LastWriter,
    /// It owns ranges.
    #[error(
        "it owns key ranges (`polyarch node list`); move them first with `polyarch ranges move` or `polyarch keyspace pin`"
    )]
    OwnsRanges,
    /// It is a voter.
    #[error("it is a voter; replace it first with `polyarch certify voters`")]
    Voter,
    /// It holds placements.
    #[error("it holds placements (`polyarch placement list`); pass --all-placements to include them")]
    HoldsPlacements,
}

macro_rules! from_text {
    ($($cause:ty,)*) => {$(
        impl From<String> for $cause {
            fn from(text: String) -> Self {
                Self::Other(text)
            }
        }

        impl From<&str> for $cause {
            fn from(text: &str) -> Self {
                Self::Other(text.to_owned())
            }
        }
    )*};
}

from_text! {
    ContentsError, IdempotencyError, MemberObstacle, OwnerError, RedisWatchError, RequestError, RuleError, SupersedeError,
}

macro_rules! into_refusal {
    ($($cause:ty => $variant:ident $(($inner:path))?,)*) => {$(
        impl From<$cause> for Refusal {
            fn from(cause: $cause) -> Self {
                $(let cause = $inner(cause);)?
                Self::$variant(cause)
            }
        }
    )*};
}

into_refusal! {
    CodecError => Malformed(RequestError::Codec),
    ContentsError => Document,
    ContextError => Context(SupersedeError::Invalid),
    DocumentError => Document(ContentsError::Invalid),
    IdempotencyError => IdempotencyUnavailable,
    IndexError => Malformed(RequestError::Index),
    OwnerError => InvalidRange,
    PatternError => FieldRules(RuleError::Pattern),
    RedisWatchError => Watch,
    RequestError => Malformed,
    RequiredError => FieldRules(RuleError::Required),
    RuleError => FieldRules,
    SupersedeError => Context,
}
