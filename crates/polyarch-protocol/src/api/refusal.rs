//! The errors with which a node rejects a request.

use bytes::Bytes;
use polyarch_crdt::{ContextError, Origin};
use serde::{Deserialize, Serialize};

use crate::cluster::catalog::{KeyspaceKind, MemberStatus};
use crate::ledger::review::Claim;
use crate::text::plural;

/// The reason that a node rejected a request. Nothing was written, unless the variant states otherwise. Variants are
/// appended only.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[non_exhaustive]
pub enum Refusal {
    /// No keyspace has this name or id.
    #[error(
        "keyspace `{}` does not exist on this node; create it with `polyarch keyspace create`, or wait until its \
         creation has replicated here",
        echoed(.0)
    )]
    UnknownKeyspace(String),
    /// A keyspace with this name already exists.
    #[error("keyspace `{0}` already exists")]
    KeyspaceExists(String),
    /// The keyspace name is invalid.
    #[error(
        "`{}` is not a valid keyspace name: use 1 to 128 letters, digits, `_`, `-` and `.`, starting with a letter",
        echoed(.0)
    )]
    KeyspaceName(String),
    /// The key is too long.
    #[error("key is {len} bytes, the limit is {max}")]
    KeyTooLong {
        /// The key's length, in bytes.
        len: u64,
        /// The limit.
        max: u64,
    },
    /// The key is empty.
    #[error("a key must not be empty")]
    KeyEmpty,
    /// The value is too long.
    #[error("value is {len} bytes, the limit is {max}; store a reference instead")]
    ValueTooLong {
        /// The value's length, in bytes.
        len: u64,
        /// The limit.
        max: u64,
    },
    /// An atomic write has too many changes.
    #[error("{len} changes in one write, the limit is {max}; split it")]
    TooManyChanges {
        /// The number of changes.
        len: u64,
        /// The limit.
        max: u64,
    },
    /// An atomic write is too large.
    #[error("write is {len} bytes, the limit is {max}; split it")]
    WriteTooLong {
        /// The write's size, in bytes.
        len: u64,
        /// The limit.
        max: u64,
    },
    /// One write changes a key twice.
    #[error("a write can change each key only once")]
    DuplicateKey,
    /// The context cannot be used.
    #[error("{0}")]
    Context(String),
    /// The key has too many siblings.
    #[error(
        "this key already has {}, the limit is {max}; write with the context of a read to resolve them",
        plural(siblings, "sibling")
    )]
    TooManySiblings {
        /// The number of siblings.
        siblings: u64,
        /// The limit.
        max: u64,
    },
    /// The node has not yet contacted the cluster that it is joining.
    #[error("this node has not yet contacted a member of its cluster, and rejects writes until it has")]
    NotJoined,
    /// A write or sync of the log failed, and the node rejects writes until it is restarted. The outcome of *this*
    /// write is unknown.
    #[error(
        "storage failed on this node ({0}); the outcome of this write is unknown. Restart the node, then read \
         before you write again"
    )]
    StorageFailed(String),
    /// The node has not applied everything that the session has seen.
    #[error("this node is behind the session by {missing}; retry, or use another node")]
    Behind {
        /// The missing GTIDs.
        missing: String,
    },
    /// The session token is invalid.
    #[error("invalid session token; start a new session")]
    Token,
    /// The client's name does not have the required role.
    #[error("`{name}` is not permitted to {verb}; list it under [roles] in the node's configuration")]
    Forbidden {
        /// The client's name.
        name: String,
        /// The operation that was denied.
        verb: String,
    },
    /// No such member.
    #[error("member {0} is unknown to this node, or is this node itself")]
    UnknownMember(u32),
    /// The node is stopping.
    #[error("this node is stopping; use another node")]
    Stopping,
    /// The request is invalid, or this version does not support it.
    #[error("invalid or unsupported request: {0}")]
    Malformed(String),
    /// A record cannot be read from this node's disk.
    #[error("this node cannot read the record: {0}")]
    Unreadable(String),
    /// The node's storage failed before this request arrived.
    #[error(
        "this node's storage failed ({0}), and it rejects writes until it is restarted; nothing was written. Use \
         another node"
    )]
    WritesStopped(String),
    /// The record does not fit in a frame.
    #[error(
        "this record's siblings total {len} bytes, the limit is {max}; put or delete the key without a context to \
         resolve them"
    )]
    RecordTooLong {
        /// The record's size, in bytes.
        len: u64,
        /// The limit.
        max: u64,
    },
    /// The member's status does not allow writes.
    #[error(
        "this member is {0} and rejects writes; use another node, or readmit this one by running `polyarch node \
         rejoin` against another member"
    )]
    MemberIs(MemberStatus),
    /// Another running process has this server id.
    #[error(
        "two running processes have this server id, at {}; both reject writes until one is stopped",
        addresses.join(" and ")
    )]
    Twin {
        /// The addresses at which a member saw the two processes.
        addresses: Vec<String>,
    },
    /// The change is not valid for the member's status.
    #[error("member {server_id} is {status}: {instead}")]
    MemberChange {
        /// The member.
        server_id: u32,
        /// The member's status.
        status: MemberStatus,
        /// The remedy.
        instead: String,
    },
    /// The topology is not valid for this cluster.
    #[error("{0}")]
    Topology(String),
    /// The node's disk is full. The node accepts writes again automatically once space is freed.
    #[error(
        "this node's disk is full ({reason}); nothing was written. Use another node, or free disk space on this one"
    )]
    DiskFull {
        /// The I/O error.
        reason: String,
    },
    /// The feed of this origin is not quarantined.
    #[error("the feed of {0} is not quarantined on this node; `polyarch quarantine list` shows the quarantined feeds")]
    NotPaused(Origin),
    /// The node's wall clock is too far ahead to issue timestamps.
    #[error(
        "this node's clock is {} s ahead of a majority ({}), so the node rejects writes. Correct its clock, or use \
         another node",
        ahead_ms / 1_000,
        listed(of)
    )]
    ClockAhead {
        /// A lower bound on the offset, in milliseconds.
        ahead_ms: u64,
        /// The members whose clocks are behind, in order.
        of: Vec<u32>,
    },
    /// The keyspace's kind does not support the operation.
    #[error(
        "{action} is not valid for keyspace `{keyspace}` of kind `{}`, which accepts {}",
        kind.as_str(),
        kind.takes()
    )]
    WrongKind {
        /// The keyspace.
        keyspace: String,
        /// The keyspace's kind.
        kind: KeyspaceKind,
        /// The requested operation.
        action: String,
    },
    /// The document or document edit is invalid.
    #[error("{0}")]
    Document(String),
    /// A set element is too long.
    #[error("the element and its set's key total {len} bytes, the limit is {max}")]
    ElementTooLong {
        /// The combined length of the element and the set's key, in bytes.
        len: u64,
        /// The limit.
        max: u64,
    },
    /// The value is not valid for a counter.
    #[error("`{0}` is not an integer, or its magnitude exceeds 2^126")]
    NotANumber(String),
    /// A merge rule fails the convergence check.
    #[error("{0}")]
    Unlawful(String),
    /// The keyspace's merge rules are invalid.
    #[error("{0}")]
    FieldRules(String),
    /// A scanned record does not fit in a frame.
    #[error(
        "the siblings of record `{}` total {len} bytes, the frame limit is {max}; put or delete the key without a \
         context to resolve them, and scan again",
        key.escape_ascii()
    )]
    RecordOfScanTooLong {
        /// The record's key.
        key: Bytes,
        /// The record's size, in bytes.
        len: u64,
        /// The limit.
        max: u64,
    },
    /// Another reviewer has claimed the conflicts of this key.
    #[error("{} has claimed this key; take over the claim with `polyarch conflicts claim --take-over`", .0.by)]
    Claimed(Claim),
}

impl From<ContextError> for Refusal {
    fn from(error: ContextError) -> Self {
        Self::Context(error.to_string())
    }
}

/// Names members in a message, as in `member 2` or `members 2, 3`.
pub(crate) fn listed(ids: &[u32]) -> String {
    let noun = if ids.len() == 1 { "member" } else { "members" };
    format!("{noun} {}", ids.iter().map(u32::to_string).collect::<Vec<_>>().join(", "))
}

/// A client's keyspace name in a message: on one line, and cut off after the length of the longest valid name.
fn echoed(name: &str) -> String {
    const CHARS_MAX: usize = 128;
    match name.char_indices().nth(CHARS_MAX) {
        Some((end, _)) => format!("{}…", name[..end].escape_debug()),
        None => name.escape_debug().to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_huge_keyspace_name_is_cut_off_in_the_message() {
        for refusal in [Refusal::UnknownKeyspace, Refusal::KeyspaceName] {
            let message = refusal("é".repeat(100_000)).to_string();
            assert!(message.contains(&format!("`{}…`", "é".repeat(128))), "{} bytes", message.len());
            assert!(refusal("a".repeat(128)).to_string().contains(&format!("`{}`", "a".repeat(128))));
            assert!(refusal("a\nb".to_owned()).to_string().contains("`a\\nb`"));
        }
    }
}
