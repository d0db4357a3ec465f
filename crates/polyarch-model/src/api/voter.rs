//! The messages between a replica and its *voter*, the task that runs Raft.
//!
//! The replica certifies transactions and builds their write sets. The voter only makes finished write sets durable on a
//! majority, in one order.

use std::collections::BTreeSet;

use bytes::Bytes;
use polyarch_crdt::{AppliedSet, Dot};
use serde::{Deserialize, Serialize};

use crate::api::refusal::listed;
use crate::cluster::certification::VoterSet;
use crate::model::keyspace::KeyspaceId;

/// What the replica knows about the group in force.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Group {
    /// The write set that started the group.
    pub id: Dot,
    /// The configuration in the last known leader's record.
    pub voters: VoterSet,
    /// The members that are active, joining or draining.
    pub members: BTreeSet<u32>,
    /// The members that a restarted voter does not wait for: removed ones, and those that an operator excused.
    pub excused: BTreeSet<u32>,
    /// The recorded voters to which no route is known.
    pub unreachable: BTreeSet<u32>,
    /// Whether the replica accepts writes and is not about to stop, and so could lead.
    pub can_lead: bool,
    /// A member that had write sets of this server which its disk was missing.
    pub restore_witness: Option<u32>,
}

/// A message from the replica to its voter.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ToVoter {
    /// The group or its circumstances have changed. All later messages concern this group.
    Follow(Group),
    /// The replica has these write sets on disk.
    Applied(AppliedSet),
    /// A message from the voter of another member.
    Message {
        /// The member.
        from: u32,
        /// The encoded message.
        bytes: Bytes,
    },
    /// Creates the group's Raft state on this node, and then changes the voters.
    Start(VoterChange),
    /// Changes the voters, if this node leads.
    ChangeVoters(VoterChange),
    /// Appends a write set to the Raft log.
    Propose {
        /// The leadership that certified it.
        leadership: u64,
        /// The write set that it must directly follow. In any other place it has no effect.
        after: Option<Dot>,
        /// The encoded write set.
        write_set: Bytes,
    },
    /// Checks with a majority that this node still leads.
    Confirm {
        /// The leadership to check.
        leadership: u64,
    },
}

/// A request for other voters.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VoterChange {
    /// The new voters.
    pub voters: BTreeSet<u32>,
    /// How long the change may take, in milliseconds.
    pub timeout_ms: u64,
}

/// A message from a voter to its replica.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FromVoter {
    /// Sends a message to the voter of another member. Delivery is not guaranteed.
    Send {
        /// The member.
        to: u32,
        /// The encoded message.
        bytes: Bytes,
        /// Whether the message must not overtake earlier ones.
        is_ordered: bool,
    },
    /// Committed write sets, in order. They are repeated until the replica has them on disk.
    Committed(Vec<Bytes>),
    /// A part of a large write set is committed.
    PartCommitted {
        /// Whether more parts follow.
        continues: bool,
    },
    /// A configuration is committed.
    Voters(VoterSet),
    /// This node leads, and nothing that was proposed earlier can still be committed.
    Leading {
        /// Unique within the process.
        leadership: u64,
        /// The Raft term.
        term: u64,
        /// The last committed write set.
        last: Option<Dot>,
    },
    /// The leadership has ended. Its proposals may still be committed.
    Deposed,
    /// The response to [`ToVoter::Confirm`].
    Confirmed {
        /// The leadership.
        leadership: u64,
        /// The last committed write set.
        last: Option<Dot>,
    },
    /// A change of the voters has failed, for this reason.
    ChangeFailed(String),
    /// The voter's state has changed.
    Status(VoterStatus),
    /// The voter's health has changed.
    Health(VoterHealth),
}

/// What a voter contributes to its node's readiness and alarms.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct VoterHealth {
    /// Whether it votes and has caught up, or no leader could bring it up to date.
    pub is_ready: bool,
    /// If the disk is slow: the duration of a sync, in milliseconds.
    pub slow_sync_ms: Option<u64>,
    /// Until the voter has caught up after a restore: the member that had seen it further.
    pub restore_witness: Option<u32>,
}

/// Whether a node could commit a certified write now, as far as it knows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Quorum {
    /// It reaches no majority of the voters, or there are no voters.
    NoMajority,
    /// It reaches a majority and no leader, as in an election.
    NoLeader,
    /// It reaches a majority and its leader.
    Present,
}

/// A node's role in the Raft group.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum VoterRole {
    /// Not in the group.
    #[default]
    NonVoter,
    /// Started, and waiting for the other voters to report their state.
    Checking,
    /// Receives the log and does not vote yet.
    Learner,
    /// Votes.
    Follower,
    /// Stands for election.
    Candidate,
    /// Was elected. It may have lost its majority since.
    Leader,
    /// Stopped by an error.
    Failed,
}

impl VoterRole {
    /// The name on the command line.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::NonVoter => "non-voter",
            Self::Checking => "checking",
            Self::Learner => "learner",
            Self::Follower => "follower",
            Self::Candidate => "candidate",
            Self::Leader => "leader",
            Self::Failed => "failed",
        }
    }
}

/// The state of one node's voter.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct VoterStatus {
    /// Its role.
    pub role: VoterRole,
    /// Its Raft term.
    pub term: u64,
    /// Whether it leads a majority, or has recently received a message from a leader.
    pub has_leader: bool,
    /// After a start: the members that have not responded, or whose reported entries have not arrived. Otherwise, without
    /// a leader: the voters that are unreachable or do not vote.
    pub awaited: Vec<u32>,
    /// With [`VoterRole::Failed`]: the error.
    pub failure: Option<String>,
    /// With [`VoterRole::Leader`]: the lag of every other voter and learner.
    pub lags: Vec<VoterLag>,
}

/// How far a voter is behind its leader.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct VoterLag {
    /// The voter.
    pub server_id: u32,
    /// The Raft log entries that it has not acknowledged.
    pub entries: u64,
    /// How long it has been behind or unresponsive, in milliseconds.
    pub lag_ms: u64,
}

/// The Raft group and the certified keyspaces, as one node sees them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct CertificationView {
    /// The write set that started the group. `None` if the cluster has no voters.
    pub group: Option<Dot>,
    /// The last known leader.
    pub leader: Option<u32>,
    /// That leader's Raft term.
    pub term: u64,
    /// Whether this node is in contact with a leader.
    pub has_leader: bool,
    /// The voters, in order.
    pub voters: Vec<u32>,
    /// The members that are becoming voters, in order.
    pub learners: Vec<u32>,
    /// The certified keyspaces.
    pub keyspaces: Vec<KeyspaceId>,
    /// The state of this node's voter.
    pub voter: VoterStatus,
}

impl CertificationView {
    /// Whom the node waits for and what an operator can do, as a sentence, or else why its voter has failed. `None` if
    /// neither applies.
    pub fn quorum_advice(&self) -> Option<String> {
        if let Some(failure) = &self.voter.failure {
            return Some(failure.clone());
        }
        let awaited = Some(&self.voter.awaited).filter(|awaited| !awaited.is_empty())?;
        let advice = format!("the node waits for {}: start what is stopped, or restore the links", listed(awaited));
        let has_majority = 2 * self.voters.iter().filter(|voter| !awaited.contains(voter)).count() > self.voters.len();
        if self.voter.role != VoterRole::Checking || !has_majority {
            return Some(format!("{advice}. For a permanent loss, see `polyarch alarms --explain no-quorum`"));
        }
        let ids: Vec<String> = awaited.iter().map(u32::to_string).collect();
        Some(format!(
            "{advice}. If its data directory was not restored, `polyarch confirm --without {}` on it ends this wait",
            ids.join(",")
        ))
    }
}
