//! Conflict rates and their causes per keyspace: the response to
//! [`Request::ConflictRates`](crate::api::Request::ConflictRates).
//!
//! A write *conflicts* if its field has a different value that the write does not supersede. Set elements, increments and
//! document fields with a merge rule never conflict. A delete conflicts with a value, but not with another delete.

use std::fmt;
use std::ops::Add;

use bytes::Bytes;
use polyarch_crdt::FieldPath;
use serde::{Deserialize, Serialize};

use crate::cluster::catalog::KeyspaceKind;
use crate::codec;
use crate::text::plural;

/// The conflict rate of one keyspace on one node. It counts both client writes and replicated writes, so all members
/// that are caught up report about the same rate.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConflictRateView {
    /// The keyspace's name, or its id if an older keyspace has the same name.
    pub keyspace: String,
    /// The keyspace's kind.
    pub kind: KeyspaceKind,
    /// The counts of the last complete minute, or of the current minute once it has more conflicts. For an `mv` keyspace,
    /// they are those of the minute that ended ten minutes earlier, with only the conflicts that are still open.
    pub minute: WriteCounts,
    /// The counts since the process started. They include the conflicts that programs have resolved.
    pub total: WriteCounts,
    /// Whether the rate exceeds the threshold of the `conflict-rate` alarm (`docs/reference/alarms.md`).
    pub is_alarm: bool,
    /// The keys with the most conflicts in that minute, or else in the last minute with conflicts, in descending order.
    #[serde(deserialize_with = "codec::hot_keys")]
    pub hot_keys: Vec<HotKey>,
    /// The likely cause of the conflicts.
    pub cause: ConflictCause,
}

/// Counts of writes and conflicts. A write counts once for each field that it changes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct WriteCounts {
    /// All writes.
    pub writes: u64,
    /// Writes that conflicted.
    pub conflicts: u64,
    /// Writes that were concurrent with an equal value, and deletes that met only deletes. They do not count as conflicts.
    pub benign: u64,
}

impl WriteCounts {
    /// The percentage of writes that conflicted; 0 if there are no writes.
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
        write!(f, "{} of {} ({:.2} %)", self.conflicts, plural(self.writes, "write"), self.percent())
    }
}

/// A key with many conflicts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HotKey {
    /// The key.
    pub key: Bytes,
    /// A lower bound on the key's conflicts.
    pub conflicts: u64,
}

/// The likely cause of a keyspace's conflicts, with the evidence. Variants are appended only.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum ConflictCause {
    /// No specific cause: several nodes accept writes to the same keys.
    #[default]
    Unclear,
    /// One key has more than half of the conflicts.
    HotKey(HotKey),
    /// The later value nearly always comes from a server whose clock is ahead by more than the allowed offset.
    SkewedClock {
        /// The member whose clock is ahead. Its clock may be the correct one.
        ahead: u32,
        /// The member whose clock is behind.
        behind: u32,
        /// The offset, in milliseconds.
        ahead_ms: u64,
        /// The number of such conflicts.
        conflicts: u64,
    },
    /// More than half of the conflicting writes had no context, although their node already had a value.
    WithoutContext {
        /// The number of such conflicts.
        conflicts: u64,
    },
    /// More than half of the conflicting writes had a stale context.
    StaleContext {
        /// The number of such conflicts.
        conflicts: u64,
    },
    /// A missing or a stale context. Only the node that accepted a write can distinguish the two.
    WithoutOrStaleContext {
        /// The number of such conflicts.
        conflicts: u64,
    },
    /// No merge rule covers the conflicting fields of a document keyspace.
    MissingRule {
        /// One of the fields.
        field: FieldPath,
    },
}

impl ConflictCause {
    /// The cause's name in JSON output.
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
            Self::Unclear => f.write_str("unclear; several nodes accept concurrent writes to the same keys"),
            Self::HotKey(HotKey { key, conflicts }) => {
                write!(f, "a hot key; `{}` has {conflicts} of the conflicts", key.escape_ascii())
            }
            Self::SkewedClock { ahead, behind, ahead_ms, conflicts } => write!(
                f,
                "a skewed clock; the clock of member {ahead} is {ahead_ms} ms ahead of member {behind}, and won \
                 {conflicts} of the conflicts"
            ),
            Self::WithoutContext { conflicts } => write!(
                f,
                "clients that write without the context of a read; {conflicts} of the conflicts involved a value \
                 that the writer's node already had"
            ),
            Self::StaleContext { conflicts } => write!(
                f,
                "clients that write with a stale context; {conflicts} of the conflicts involved a value that the \
                 writer's node already had"
            ),
            Self::WithoutOrStaleContext { conflicts } => write!(
                f,
                "clients that write without a context or with a stale one; {conflicts} of the conflicts involved a \
                 value that the writer's node already had"
            ),
            Self::MissingRule { field } => {
                write!(f, "a missing merge rule; no rule covers fields such as `{}`", field.as_str().escape_debug())
            }
        }
    }
}
