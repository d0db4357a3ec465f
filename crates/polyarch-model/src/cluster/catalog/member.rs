//! The record of a member, and the changes of its status.

use serde::{Deserialize, Serialize};

use crate::codec;

/// A member of the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    /// Unique in the cluster, at least 1.
    pub server_id: u32,
    /// Its display name.
    pub name: String,
    /// `HOST:PORT` where other members reach it.
    #[serde(deserialize_with = "codec::addresses")]
    pub addresses: Vec<String>,
    /// Its status.
    pub status: MemberStatus,
}

/// The status of a member. Variants are appended only.
///
/// ```text
///   joining ──► active ──drain──► draining ──► down ──remove──► removed
///      ▲           ▲                  │         │                  │
///      │           └──────rejoin──────┘         │                  │
///      └────────────────rejoin──────────────────┴──────────────────┘
/// ```
/// A member makes the unlabelled transitions itself: when it has caught up with an active member that
/// knows it, and when a remaining member has all write sets that it had when it learned of the drain.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum MemberStatus {
    /// Accepts writes and has caught up with the cluster.
    Active,
    /// New or rejoining: accepts writes, and has not yet caught up.
    Joining,
    /// Rejects writes, and waits until another member has all its write sets.
    Draining,
    /// Rejects writes; another member has all its write sets. It can be stopped or removed.
    Down,
    /// No longer a member, and has no links. Its replicated writes are kept.
    Removed,
}

/// An operator's change of a member's status. Variants are appended only.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum MemberChange {
    /// Makes the member reject writes and hand off its write sets.
    Drain,
    /// Removes the member from the cluster.
    Remove {
        /// Removes the member even if it was not drained. Writes that only it has are lost to the cluster until it
        /// rejoins.
        force: bool,
    },
    /// Readmits a drained or removed member.
    Rejoin,
}

impl MemberStatus {
    /// Whether the member is down or removed, so that the cluster does not depend on it.
    pub fn has_left(self) -> bool {
        matches!(self, Self::Down | Self::Removed)
    }

    /// The name on the command line.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Active => "active",
            Self::Joining => "joining",
            Self::Draining => "draining",
            Self::Down => "down",
            Self::Removed => "removed",
        }
    }

    /// Whether the member accepts client writes.
    pub fn takes_writes(self) -> bool {
        matches!(self, Self::Active | Self::Joining)
    }

    /// The status after a change.
    ///
    /// # Errors
    /// If the change is not valid for this status. The error is the remedy.
    pub fn changed(self, change: MemberChange) -> Result<Self, &'static str> {
        match (change, self) {
            (MemberChange::Drain, Self::Active) => Ok(Self::Draining),
            (MemberChange::Drain, Self::Joining) => Err("wait until it is active, or remove it with --force"),
            // A repeated drain waits again.
            (MemberChange::Drain, Self::Draining | Self::Down) => Ok(self),
            (MemberChange::Remove { .. }, Self::Down) => Ok(Self::Removed),
            (MemberChange::Remove { force: true }, Self::Active | Self::Joining | Self::Draining) => Ok(Self::Removed),
            (MemberChange::Remove { force: false }, Self::Joining) => {
                Err("wait until it is active and drain it; if it is permanently lost, remove it with --force")
            }
            (MemberChange::Remove { force: false }, Self::Active | Self::Draining) => {
                Err("drain it first; if it is permanently lost, remove it with --force")
            }
            (MemberChange::Remove { force: false }, Self::Removed) => Err("it is already removed"),
            // The removal is written again, to override a rejoin that this node has not received.
            (MemberChange::Remove { force: true }, Self::Removed) => Ok(self),
            (MemberChange::Rejoin, Self::Draining) => Ok(Self::Active),
            (MemberChange::Rejoin, Self::Down | Self::Removed) => Ok(Self::Joining),
            (MemberChange::Rejoin, Self::Active | Self::Joining) => Err("it is already a member"),
            (MemberChange::Drain, Self::Removed) => Err("it is no longer a member"),
        }
    }
}

impl std::fmt::Display for MemberStatus {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.as_str())
    }
}
