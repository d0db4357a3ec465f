//! Searches of a node's log and of its audit trail.

use core::net::IpAddr;

use bytes::Bytes;
use polyarch_crdt::{Dot, Hlc};
use serde::{Deserialize, Serialize};

use crate::codec;

/// A search of a node's log. The default matches every write.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct LogQuery {
    /// The name or id of a keyspace. A name also matches the dropped and truncated keyspaces that had it.
    pub keyspace: Option<String>,
    /// Only keys that begin with this.
    pub prefix: Bytes,
    /// Whether `prefix` is the whole key.
    pub is_exact: bool,
    /// The earliest timestamp, in Unix milliseconds.
    pub since_ms: u64,
    /// The latest timestamp, in Unix milliseconds.
    pub until_ms: Option<u64>,
    /// Only write sets with at least this many matching deletes, and drops and truncations.
    pub deletes_min: u64,
    /// [`LogPage::next`] of the previous page. It is valid only in the process that returned it.
    pub after: Option<Bytes>,
}

/// A part of the result of a [`LogQuery`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct LogPage {
    /// The node that was searched.
    pub server_id: u32,
    /// In the order in which that node applied them. It can be empty although pages follow.
    #[serde(deserialize_with = "codec::many_changes")]
    pub writes: Vec<FoundWrite>,
    /// The timestamp from which the log that was read so far has no gap, in Unix milliseconds. `None` if it is empty.
    pub complete_since_ms: Option<u64>,
    /// [`LogQuery::after`] of the next page, or `None` at the end.
    pub next: Option<Bytes>,
}

/// What one write set did to the matching keys of one keyspace.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct FoundWrite {
    /// The write set.
    pub gtid: Dot,
    /// Its timestamp.
    pub hlc: Hlc,
    /// The node that wrote it, which is the leader for a certified write. `None` if that leader is no longer known.
    pub server_id: Option<u32>,
    /// The keyspace's name.
    pub keyspace: String,
    /// Whether it changed keys or the whole keyspace.
    pub kind: WriteKind,
    /// The number of keys that it changed.
    pub keys: u64,
    /// The number of keys that it deleted. A collection counts once for each deleted element.
    pub deletes: u64,
    /// The least of the keys.
    pub first_key: Option<Bytes>,
}

/// The kind of a [`FoundWrite`]. Variants are appended only.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum WriteKind {
    /// It wrote or deleted keys.
    Write,
    /// It dropped the keyspace.
    Drop,
    /// It replaced the keyspace with an empty one.
    Truncate,
    /// It replaced the Redis database with its certified copy.
    Certify,
}

impl WriteKind {
    /// The name on the command line.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Write => "write",
            Self::Drop => "drop",
            Self::Truncate => "truncate",
            Self::Certify => "certify",
        }
    }
}

/// A search of a node's audit trail.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct AuditQuery {
    /// Only actions that begin with this.
    pub action: String,
    /// The earliest time, in Unix milliseconds.
    pub since_ms: u64,
    /// The latest time, in Unix milliseconds.
    pub until_ms: Option<u64>,
    /// How many of the newest matches of each of the trail's three files are returned. Default 100, at most
    /// [`AuditQuery::LIMIT_MAX`].
    pub limit: u32,
}

impl AuditQuery {
    /// The greatest [`AuditQuery::limit`].
    pub const LIMIT_MAX: u32 = 4_000;
}

impl Default for AuditQuery {
    fn default() -> Self {
        Self { action: String::new(), since_ms: 0, until_ms: None, limit: 100 }
    }
}

/// The result of an [`AuditQuery`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct AuditPage {
    /// Oldest first.
    #[serde(deserialize_with = "codec::many_changes")]
    pub entries: Vec<AuditEntry>,
    /// Whether the limit left out older matches.
    pub has_more: bool,
}

/// One line of an audit trail.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct AuditEntry {
    /// When the request ended by the node's clock, in Unix milliseconds.
    pub time_ms: u64,
    /// What was requested, such as `flush`, `keyspace-drop` or `login`.
    pub action: String,
    /// Its arguments, without secrets. Users' text is quoted and escaped.
    pub detail: String,
    /// `ok`, `unknown`, or the code of the error.
    pub outcome: String,
    /// The user or the certificate's name. `None` for a login with a name that no user has.
    pub user: Option<String>,
    /// The client's address. `None` within the node's process.
    pub address: Option<IpAddr>,
    /// `quic`, `redis`, `http` or `local`, if it is known.
    pub via: Option<String>,
    /// The GTID of the write, as text.
    pub gtid: Option<String>,
    /// How many requests the entry stands for. If it is more than 1, the other fields are those of the last.
    pub count: u64,
}
