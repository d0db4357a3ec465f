//! Routed calls: messages between any two members, relayed over the links that are up.

use bytes::Bytes;
use polyarch_crdt::{AppliedSet, Dot};
use serde::{Deserialize, Serialize};

use crate::codec::Kind;
use crate::model::keyspace::KeyspaceId;
use crate::replication::peer::PeerVersion;

/// The first frame of the stream that carries a link's calls in one direction. Each further frame is a
/// [`PeerMessage::Call`](crate::peer::PeerMessage::Call).
pub const CALL_STREAM_HEADER: [u8; 2] = [Kind::Calls as u8, 1];
/// The longest Raft message that is urgent.
const URGENT_BYTES_MAX: usize = 512;
/// The id of a Raft message that must not overtake earlier ones. The others have the id 0.
pub(crate) const ORDERED_RAFT_ID: u64 = 1;

/// A call or its response. Delivery is not guaranteed: a caller repeats its call or gives up at a deadline.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Call {
    /// The sender's server id.
    pub from: u32,
    /// The recipient's server id.
    pub to: u32,
    /// The boot id of the process that made the call, also in a response.
    pub caller: u128,
    /// Unique among the calls of that process. A response repeats it.
    pub id: u64,
    /// How many more times the message may be relayed.
    pub hops_left: u16,
    /// The content.
    pub body: CallBody,
}

/// The content of a [`Call`]. Variants are appended only.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum CallBody {
    /// Requests a response once the recipient has `set` on disk.
    Reach {
        /// The write sets to wait for.
        set: AppliedSet,
        /// What to respond with.
        report: Report,
    },
    /// The response to [`CallBody::Reach`]; `None` for [`Report::Nothing`].
    Reached(Option<MemberReport>),
    /// Requests of a client for the recipient to run. Relays do not decode them.
    Forward(Bytes),
    /// The response to [`CallBody::Forward`].
    Forwarded(Bytes),
    /// A message between two voters, which only they decode.
    Raft {
        /// The Raft group.
        group: Dot,
        /// The message.
        bytes: Bytes,
    },
}

impl Call {
    /// Whether the call travels on a link's control stream, so that no large call can delay it. This holds for Raft's
    /// heartbeats and votes.
    pub fn is_urgent(&self) -> bool {
        matches!(&self.body, CallBody::Raft { bytes, .. } if bytes.len() <= URGENT_BYTES_MAX)
            && self.id != ORDERED_RAFT_ID
    }

    /// The first peer protocol that has the call.
    pub(crate) fn since(&self) -> PeerVersion {
        match self.body {
            CallBody::Reach { report: Report::NodeOfLevel5, .. } => PeerVersion::V5,
            CallBody::Reach { report: Report::NodeOfLevel4, .. } => PeerVersion::V4,
            _ => PeerVersion::V3,
        }
    }

    pub(crate) fn is_raft(&self) -> bool {
        matches!(self.body, CallBody::Raft { .. })
    }
}

/// What the response to [`CallBody::Reach`] contains.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Report {
    /// Nothing, which is enough for a write concern.
    Nothing,
    /// A [`MemberReport`] of the whole node.
    Node,
    /// A [`MemberReport`] of one keyspace, which the recipient scans.
    Keyspace(KeyspaceId),
    /// As [`Report::Node`], but only links of peer protocol 4 carry the call. A response therefore proves that the
    /// member runs 0.4 or later.
    NodeOfLevel4,
    /// The same for peer protocol 5 and release 0.5.
    NodeOfLevel5,
}

/// A member's state in a membership barrier.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct MemberReport {
    /// The member.
    pub server_id: u32,
    /// The write sets that it has on disk, without those of its base.
    pub applied: AppliedSet,
    /// The digest of its records, or of those of the requested keyspace.
    pub digest: u128,
    /// Whether it rejects all client writes, or those to the requested keyspace.
    pub is_quiesced: bool,
    /// Its wall clock, in Unix milliseconds.
    pub clock_ms: u64,
}
