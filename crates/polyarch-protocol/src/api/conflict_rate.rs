//! Conflict rates and their causes per keyspace: the response to
//! [`Request::ConflictRates`](crate::api::Request::ConflictRates).
//!
//! A write is *in conflict* when it puts a value beside another, different one that it does not replace. Elements of
//! sets and parts of counters never are, nor are fields of documents for which a merge rule decides.

use std::fmt;
use std::ops::Add;

use bytes::Bytes;
use polyarch_crdt::FieldPath;
use serde::{Deserialize, Serialize};

use crate::cluster::catalog::KeyspaceKind;
use crate::codec;

/// How often writes of one keyspace conflict, as one node sees it: those that clients brought to it, and those that
/// came from other members. So all members that keep up say about the same.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConflictRateView {
    /// What requests call the keyspace: its name, or its id where an older one has the name.
    pub keyspace: String,
    /// What it shows of concurrent writes.
    pub kind: KeyspaceKind,
    /// In the last whole minute, or in the running one as soon as that has more conflicts.
    pub minute: WriteCounts,
    /// Since the process began.
    pub total: WriteCounts,
    /// Whether there are too many: `conflict-rate` in `docs/operations/alarms.md`.
    pub is_alarm: bool,
    /// The keys with the most conflicts in that minute, or else in the last that had any; the most first.
    #[serde(deserialize_with = "codec::hot_keys")]
    pub hot_keys: Vec<HotKey>,
    /// Why there were any.
    pub cause: ConflictCause,
}

/// How many of some writes are in conflict. A write counts once for each field that it changes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct WriteCounts {
    /// All of them.
    pub writes: u64,
    /// Those in conflict.
    pub conflicts: u64,
    /// Those that put a value beside an equal one: nobody lost anything, and they count as no conflict.
    pub benign: u64,
}

impl WriteCounts {
    /// Those in conflict, of a hundred; 0 where there are no writes.
    pub fn percent(self) -> f64 {
        100.0 * self.conflicts as f64 / self.writes.max(1) as f64
    }
}

impl Add for WriteCounts {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        Self {
            writes: self.writes + other.writes,
            conflicts: self.conflicts + other.conflicts,
            benign: self.benign + other.benign,
        }
    }
}

impl fmt::Display for WriteCounts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} of {} writes ({:.2} %)", self.conflicts, self.writes, self.percent())
    }
}

/// A key with many conflicts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HotKey {
    /// The key.
    pub key: Bytes,
    /// How many it had at least.
    pub conflicts: u64,
}

/// Why writes of a keyspace conflict, as far as a node can tell, with what speaks for it. Variants are appended only.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum ConflictCause {
    /// Nothing stands out: several nodes take writes of the same keys.
    #[default]
    Unclear,
    /// One key has more than half of the conflicts.
    HotKey(HotKey),
    /// Nearly always the value is the later one whose server's clock is ahead of the other's by more than clocks may be
    /// apart.
    SkewedClock {
        /// The member whose clock is ahead; that may be the right one.
        ahead: u32,
        /// The other.
        behind: u32,
        /// By so much, in milliseconds.
        ahead_ms: u64,
        /// In so many conflicts.
        conflicts: u64,
    },
    /// More than half were written beside a value that their node held, without the context of any read.
    WithoutContext {
        /// So many.
        conflicts: u64,
    },
    /// The same, with the context of a read that was out of date.
    StaleContext {
        /// So many.
        conflicts: u64,
    },
    /// One of these two: only the node that takes a write knows what its client gave.
    WithoutOrStaleContext {
        /// So many.
        conflicts: u64,
    },
    /// The keyspace is one of documents, and no merge rule decides for the fields in conflict.
    MissingRule {
        /// One of them.
        field: FieldPath,
    },
}

impl ConflictCause {
    /// What it is called, for scripts.
    pub fn name(&self) -> &'static str {
        match self {
            Self::Unclear => "unclear",
            Self::HotKey(_) => "hot-key",
            Self::SkewedClock { .. } => "skewed-clock",
            Self::WithoutContext { .. } => "without-context",
            Self::StaleContext { .. } => "stale-context",
            Self::WithoutOrStaleContext { .. } => "without-or-stale-context",
            Self::MissingRule { .. } => "missing-rule",
        }
    }
}

impl fmt::Display for ConflictCause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unclear => f.write_str("unclear; several nodes take writes of the same keys at the same time"),
            Self::HotKey(HotKey { key, conflicts }) => {
                write!(f, "a hot key; `{}` has {conflicts} of the conflicts", key.escape_ascii())
            }
            Self::SkewedClock { ahead, behind, ahead_ms, conflicts } => write!(
                f,
                "a skewed clock; that of member {ahead} is {ahead_ms} ms ahead of that of member {behind}, and won \
                 {conflicts} of the conflicts"
            ),
            Self::WithoutContext { conflicts } => write!(
                f,
                "clients that write without the context of a read; {conflicts} of the conflicts are with a value that \
                 the writer's own node held"
            ),
            Self::StaleContext { conflicts } => write!(
                f,
                "clients that write with the context of a read that is out of date; {conflicts} of the conflicts are \
                 with a value that the writer's own node held"
            ),
            Self::WithoutOrStaleContext { conflicts } => write!(
                f,
                "clients that write without the context of a read, or with one that is out of date; {conflicts} of the \
                 conflicts are with a value that the writer's own node held"
            ),
            Self::MissingRule { field } => {
                write!(f, "a missing merge rule; none decides for fields as `{}`", field.as_str().escape_debug())
            }
        }
    }
}
