//! A node's health: the response to [`Request::Condition`](crate::api::Request::Condition). It lists the abnormal
//! conditions that [`StatusView`](crate::api::StatusView) does not show.

use polyarch_crdt::{Dot, Origin};
use serde::{Deserialize, Serialize};

/// The abnormal conditions of a node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConditionView {
    /// The origins whose feed is quarantined on this node, in order.
    #[serde(deserialize_with = "crate::codec::large_items")]
    pub paused: Vec<PausedView>,
    /// The epochs of this server from which this node lost its own write sets, in order.
    #[serde(deserialize_with = "crate::codec::large_items")]
    pub regained: Vec<RegainedView>,
    /// The number of those write sets that were recovered since the process started.
    pub regained_write_sets: u64,
    /// The snapshot that is being fetched or merged.
    pub snapshot: Option<SnapshotView>,
    /// Linked members whose digest differed at an equal applied-set, in order.
    pub different: Vec<DifferentView>,
    /// Write sets recovered by a repair that are not yet applied.
    pub salvage: Option<SalvageView>,
    /// Merge rules that are disabled, or that were set although they fail the rule check.
    #[serde(deserialize_with = "crate::codec::large_items")]
    pub merge_rules: Vec<MergeRuleView>,
}

/// A keyspace's merge rule under which nodes might not converge.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MergeRuleView {
    /// The name that the keyspace was created under.
    pub keyspace: String,
    /// The rule's name.
    pub rule: String,
    /// Whether the rule fails the rule check.
    pub is_unlawful: bool,
    /// The members on which the rule is missing or has a different version, in order. The rule is disabled while there
    /// are any.
    pub members: Vec<u32>,
}

/// Write sets that a repair recovered and that wait for their dependencies.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SalvageView {
    /// The number of write sets known to be waiting.
    pub write_sets: u64,
    /// The first blocked write set of each origin, in order; limited to the first few origins.
    pub first: Vec<Dot>,
}

/// A snapshot that a node is receiving.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotView {
    /// The server id of the donor, the member that sends the snapshot.
    pub from: u32,
    /// Whether the transfer is complete and the snapshot is being merged.
    pub is_joining: bool,
    /// Records received.
    pub records: u64,
    /// Bytes received.
    pub bytes: u64,
}

/// A member whose records differ from this node's although both have applied the same write sets.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct DifferentView {
    /// The member.
    pub server_id: u32,
    /// The number of equal digest buckets; `None` until it is known.
    pub equal_buckets: Option<u32>,
}

/// An origin whose feed is quarantined on a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PausedView {
    /// The origin.
    pub origin: Origin,
    /// The cause.
    pub cause: PauseCause,
    /// The start of the quarantine, in Unix milliseconds.
    pub since_ms: u64,
    /// The sequence number of the origin's last applied write set; 0 for none.
    pub applied: u64,
    /// The origin's write sets that linked members have and this node is missing.
    pub behind: u64,
}

/// The cause of a feed's quarantine. Variants are appended only.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum PauseCause {
    /// Two members have different histories of the origin.
    Fork {
        /// The last write set whose chain hash differs.
        dot: Dot,
        /// The known histories of other members, ordered by server id.
        members: Vec<ForkMember>,
    },
    /// This node cannot read a write set of the origin.
    Poison {
        /// The write set.
        dot: Dot,
        /// The error.
        reason: String,
    },
    /// The origin's next write set depends on another quarantined origin.
    Waits {
        /// The other origin.
        on: Origin,
    },
}

/// A member's side of a fork.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ForkMember {
    /// The member.
    pub server_id: u32,
    /// The history that the member has.
    pub side: ForkSide,
}

/// The history of a forked origin that a member has, relative to the responding node. Variants are appended only.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum ForkSide {
    /// The member reported a different history from this node's.
    Other,
    /// The member has also quarantined the origin; its history is unknown.
    Stopped,
}

/// An epoch from which a server lost its own write sets, which other members still have.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct RegainedView {
    /// The epoch.
    pub origin: Origin,
    /// The epoch's last sequence number on this node when the loss was detected; 0 for none.
    pub had: u64,
    /// The last sequence number that a member was seen to have.
    pub peer_has: u64,
    /// That member.
    pub from: u32,
    /// The last sequence number that is now durably applied on this node.
    pub applied: u64,
    /// When the loss was detected, in Unix milliseconds.
    pub noticed_ms: u64,
    /// When the recovery completed, in Unix milliseconds; `None` while write sets are missing.
    pub complete_ms: Option<u64>,
}
