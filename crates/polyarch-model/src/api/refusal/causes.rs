//! The causes that share a released variant of [`Refusal`] which has only a text.
//!
//! Code that finds such a cause creates its variant here, with its fields. The conversions at the end of this file produce
//! the released code and text, which programs match. A cause that is new gets a variant of [`Refusal`] instead.

use polyarch_crdt::Dot;
use polyarch_crdt::query::QueryError;

use super::Refusal;

/// A request that no repetition can make valid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum RequestError {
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

/// Why an index cannot be added or removed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum IndexError {
    /// It has no path, or too many.
    #[error("an index has 1 to {max} paths, not {len}")]
    PathCount {
        /// The number of its paths.
        len: usize,
        /// The limit.
        max: usize,
    },
    /// One of its paths is invalid.
    #[error(transparent)]
    Path(#[from] QueryError),
    /// Several of its paths have `*`.
    #[error("at most one path of an index can have `*`")]
    SeveralWildcards,
    /// It has a path twice.
    #[error("an index has each path once")]
    RepeatedPath,
    /// The keyspace has no space for another.
    #[error("a keyspace can have at most {max} indexes; remove one")]
    TooMany {
        /// The limit.
        max: usize,
    },
    /// The index to remove does not exist.
    #[error("the keyspace has no index with these paths in this order; `polyarch index list` lists them")]
    Unknown,
}

/// Why a merge rule cannot be defined, assigned or removed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum RuleError {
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
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum SupersedeError {
    /// The keyspace has sets or counters.
    #[error("a {kind} write does not accept a context; it applies to the node's current value")]
    NotAccepted {
        /// The name of its kind.
        kind: &'static str,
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
}

/// Why the stored contents of a key do not allow a valid request.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ContentsError {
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
        unit: &'static str,
    },
    /// The set does not fit in a response.
    #[error("the set is too large for one response; read it in pages with `scan`")]
    SetTooLarge,
}

/// Why an idempotency key cannot be used. The write can be sent without one.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum IdempotencyError {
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
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum RedisWatchError {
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
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum OwnerError {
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

macro_rules! released_as {
    ($($cause:ty => $variant:ident,)*) => {$(
        impl From<$cause> for Refusal {
            fn from(cause: $cause) -> Self {
                Self::$variant(cause.to_string())
            }
        }
    )*};
}

released_as! {
    polyarch_crdt::ContextError => Context,
    polyarch_crdt::document::DocumentError => Document,
    polyarch_crdt::document::RequiredError => FieldRules,
    polyarch_crdt::merge::PatternError => FieldRules,
    ContentsError => Document,
    IdempotencyError => IdempotencyUnavailable,
    IndexError => Malformed,
    OwnerError => InvalidRange,
    RedisWatchError => Watch,
    RequestError => Malformed,
    RuleError => FieldRules,
    SupersedeError => Context,
}
