//! The errors with which a node rejects a request.

use bytes::Bytes;
use polyarch_crdt::{ContextError, Origin};
use serde::{Deserialize, Serialize};

use crate::cluster::catalog::{KeyspaceKind, MemberStatus};
use crate::ledger::review::Claim;

/// Why a node did not do what it was asked. Nothing was written, except where a variant says
/// otherwise. Variants are appended only.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[non_exhaustive]
pub enum Refusal {
    /// No keyspace of that name or id.
    #[error(
        "there is no keyspace `{0}` here; create it with `polyarch keyspace create`, or wait until this node has heard of it"
    )]
    UnknownKeyspace(String),
    /// The name is taken.
    #[error("keyspace `{0}` exists already")]
    KeyspaceExists(String),
    /// Not a keyspace's name.
    #[error("`{0}` cannot be a keyspace's name: 1 to 128 letters, digits, `_`, `-` and `.`, the first a letter")]
    KeyspaceName(String),
    /// Too long a key.
    #[error("key of {len} bytes, the limit is {max}")]
    KeyTooLong {
        /// Its length.
        len: u64,
        /// The limit.
        max: u64,
    },
    /// An empty key.
    #[error("a key has at least one byte")]
    KeyEmpty,
    /// Too long a value.
    #[error("value of {len} bytes, the limit is {max}; store a reference instead")]
    ValueTooLong {
        /// Its length.
        len: u64,
        /// The limit.
        max: u64,
    },
    /// Too much for one atomic write.
    #[error("{len} changes in one write, the limit is {max}; split it")]
    TooManyChanges {
        /// How many there are.
        len: u64,
        /// How many there may be.
        max: u64,
    },
    /// Too many bytes for one atomic write.
    #[error("write of {len} bytes, the limit is {max}; split it")]
    WriteTooLong {
        /// Its length.
        len: u64,
        /// The limit.
        max: u64,
    },
    /// One write changes a key twice.
    #[error("a write changes a key at most once")]
    DuplicateKey,
    /// The context cannot be used.
    #[error("{0}")]
    Context(String),
    /// Too many siblings.
    #[error(
        "this key already has {siblings} siblings, the limit is {max}; write with the context of a read to settle them"
    )]
    TooManySiblings {
        /// How many it has.
        siblings: u64,
        /// How many it may.
        max: u64,
    },
    /// The node has not yet heard from the cluster it joins.
    #[error("this node has not yet heard from a member of its cluster; it takes no writes until then")]
    NotJoined,
    /// A write or sync of the log failed on this node: it writes no more until it is restarted.
    /// Whether *this* write survives is not known.
    #[error(
        "storage failed on this node ({0}); whether this write survives is not known. Restart the node, then read before you write again"
    )]
    StorageFailed(String),
    /// The node lacks what the session has seen.
    #[error("this node is behind the session by {missing}; retry, or ask another node")]
    Behind {
        /// The GTIDs awaited.
        missing: String,
    },
    /// The token cannot be read.
    #[error("not a session token; start a new session")]
    Token,
    /// The certificate's name lacks the role.
    #[error("`{name}` may not {verb}; list it under [roles] in the node's configuration")]
    Forbidden {
        /// The client's name.
        name: String,
        /// What it wanted to do.
        verb: String,
    },
    /// No such member.
    #[error("member {0} is not known here, or is this node itself")]
    UnknownMember(u32),
    /// The node is stopping.
    #[error("this node is stopping; ask another")]
    Stopping,
    /// The request cannot be read, or not by this version.
    #[error("the node does not understand this request: {0}")]
    Malformed(String),
    /// A record cannot be read from this node's disk.
    #[error("this node cannot read that record: {0}")]
    Unreadable(String),
    /// The node's storage failed before this came.
    #[error(
        "this node's storage failed ({0}) and it takes no writes until it is restarted; nothing was written. Ask another"
    )]
    WritesStopped(String),
    /// The record does not fit a frame.
    #[error(
        "this record has {len} bytes in its siblings, the limit is {max}; put or delete it without a context to settle it"
    )]
    RecordTooLong {
        /// Its length.
        len: u64,
        /// The limit.
        max: u64,
    },
    /// The member takes no writes where it stands.
    #[error(
        "this member is {0}; ask another, or let it take writes again: tell another member with `polyarch node rejoin`"
    )]
    MemberIs(MemberStatus),
    /// Another living process has this server id.
    #[error(
        "two living processes have this server id, at {}; neither takes writes until one is stopped",
        addresses.join(" and ")
    )]
    Twin {
        /// Where a member saw them.
        addresses: Vec<String>,
    },
    /// A member's status cannot change so.
    #[error("member {server_id} is {status}: {instead}")]
    MemberChange {
        /// The member.
        server_id: u32,
        /// Where it stands.
        status: MemberStatus,
        /// What to do instead.
        instead: String,
    },
    /// No topology for this cluster.
    #[error("{0}")]
    Topology(String),
    /// The node's disk has no room. It takes writes again by itself once there is some.
    #[error("this node's disk is full ({reason}); nothing was written. Ask another, or make room on this one")]
    DiskFull {
        /// What the disk said.
        reason: String,
    },
    /// The feed of this origin is not stopped.
    #[error("the feed of {0} is not stopped on this node; `polyarch quarantine list` shows those that are")]
    NotPaused(Origin),
    /// The node's wall clock is too far ahead to stamp writes.
    #[error(
        "this node's clock is {} s ahead of those of members {}, a majority; it takes no writes until its clock is right. Set it, or ask another node",
        ahead_ms / 1_000,
        listed(of)
    )]
    ClockAhead {
        /// By this much at least, in milliseconds.
        ahead_ms: u64,
        /// Of these members, in order.
        of: Vec<u32>,
    },
    /// The keyspace takes other changes.
    #[error("{action} is nothing for keyspace `{keyspace}`, which is `{}`: it takes {}", kind.as_str(), kind.takes())]
    WrongKind {
        /// The keyspace.
        keyspace: String,
        /// What it is.
        kind: KeyspaceKind,
        /// What was asked.
        action: String,
    },
    /// No document, or no change of one.
    #[error("{0}")]
    Document(String),
    /// Too long an element of a set.
    #[error("the element and its set's key have {len} bytes, the limit is {max}")]
    ElementTooLong {
        /// Their length.
        len: u64,
        /// The limit.
        max: u64,
    },
    /// Not a counter's value.
    #[error("`{0}` is no whole number, or one beyond 2^126")]
    NotANumber(String),
    /// A merge rule for which a case was found in which nodes would not agree.
    #[error("{0}")]
    Unlawful(String),
    /// These cannot be a keyspace's merge rules.
    #[error("{0}")]
    FieldRules(String),
    /// A record that a scan comes to does not fit a frame.
    #[error(
        "the record `{}` has {len} bytes in its siblings, a frame takes {max}; put or delete it without a context to settle it, and scan again",
        key.escape_ascii()
    )]
    RecordOfScanTooLong {
        /// Its key.
        key: Bytes,
        /// Its length.
        len: u64,
        /// The limit.
        max: u64,
    },
    /// Somebody else is about to settle the conflicts of this key.
    #[error("{} is about to settle this key; take it over with `polyarch conflicts claim --take-over`", .0.by)]
    Claimed(Claim),
}

impl From<ContextError> for Refusal {
    fn from(error: ContextError) -> Self {
        Self::Context(error.to_string())
    }
}

/// Numbers in words, as in `2, 3`.
pub(crate) fn listed(ids: &[u32]) -> String {
    ids.iter().map(u32::to_string).collect::<Vec<_>>().join(", ")
}
