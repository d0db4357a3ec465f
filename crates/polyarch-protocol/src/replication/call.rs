//! Routed calls: messages between any two members, relayed over the links that are up.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use polyarch_crdt::{AppliedSet, Dot};
use serde::{Deserialize, Serialize};

pub use polyarch_model::api::admin::MemberReport;
use polyarch_model::codec::Kind;
use polyarch_model::model::keyspace::KeyspaceId;

use crate::replication::LinkId;

/// The first frame of the stream that carries a link's calls in one direction. Each further frame is a
/// [`PeerMessage::Call`](crate::peer::PeerMessage::Call).
pub const CALL_STREAM_HEADER: [u8; 2] = [Kind::Calls as u8, 1];
/// The longest Raft message that is urgent.
const URGENT_BYTES_MAX: usize = 512;
/// The id of a Raft message that must not overtake earlier ones. The others have the id 0.
const ORDERED_RAFT_ID: u64 = 1;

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
    /// How many more times the message may be relayed. It starts at the number of members. A relay decrements it, or
    /// drops the call if it is 0.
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
        /// The message: the version 1, and a `Message` of `polyarch-certify` in postcard.
        bytes: Bytes,
    },
    /// The sender's driver has stalled for this many milliseconds, and is not stuck. It has no response. Since peer
    /// protocol 5.
    Stalled(u32),
    /// The response to [`CallBody::Forward`] if the recipient is missing the text of a script. No request has run. The
    /// sender repeats the requests with their texts. Since peer protocol 5.
    ScriptMissing,
    /// The sender has a Sentinel port. It repeats this call every 500 ms, with the id 0 and without a response. Since
    /// peer protocol 6.
    Sentinel(SentinelNotice),
    /// A message about a running Redis script. It bypasses the driver, which that script occupies. Its id is 0. Since
    /// peer protocol 6.
    Script(ScriptCall),
    /// A client's request for a report of the receiver, as a frame of the client protocol. The number is random. The
    /// frame is of client protocol 6. Since peer protocol 8.
    Inquiry(u64, Bytes),
    /// The response to the inquiry with this number.
    Inquired(u64, Bytes),
}

/// The content of [`CallBody::Script`]. Variants are appended only.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum ScriptCall {
    /// Requests the end of the script that the recipient runs.
    Kill {
        /// Identifies the request.
        id: u64,
        /// The user whose script may be ended, or `None` for any user.
        user: Option<String>,
    },
    /// The response to [`ScriptCall::Kill`], with its id.
    Killed(u64, KillOutcome),
    /// The client with this connection id has left before it had all its replies.
    ClientLeft(u64),
    /// The sender has been running a script for long. It repeats this call until the script ends.
    Slow {
        /// The script's SHA-1.
        script: String,
        /// The name of its user.
        user: Bytes,
    },
}

/// The result of `SCRIPT KILL` at one member. The greatest one is that of the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[non_exhaustive]
pub enum KillOutcome {
    /// No script runs.
    NotBusy,
    /// The script belongs to another user.
    Forbidden,
    /// The script has ended, and has written nothing.
    Killed,
}

/// The address of a member's Redis gateway, and the databases that it can serve.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct SentinelNotice {
    /// The name or IP address at which clients reach the member.
    pub host: String,
    /// The port that serves data.
    pub data_port: u16,
    /// The Sentinel port.
    pub sentinel_port: u16,
    /// Whether it can serve active-active databases.
    pub serves_active_active: bool,
    /// Whether it can serve certified databases.
    pub serves_certified: bool,
    /// When its gateway started, in milliseconds since the Unix epoch.
    pub started_ms: u64,
}

impl CallBody {
    /// The id and the body of a voter's message.
    pub fn of_voter(group: Dot, bytes: Bytes, is_ordered: bool) -> (u64, Self) {
        (if is_ordered { ORDERED_RAFT_ID } else { 0 }, Self::Raft { group, bytes })
    }
}

impl Call {
    /// Whether the call travels on a link's control stream, so that no large call can delay it. This holds for Raft's
    /// heartbeats and votes, and for the notices of stalls, Sentinels and scripts.
    pub fn is_urgent(&self) -> bool {
        match &self.body {
            CallBody::Raft { bytes, .. } => bytes.len() <= URGENT_BYTES_MAX && self.id != ORDERED_RAFT_ID,
            body => matches!(body, CallBody::Stalled(_) | CallBody::Sentinel(_) | CallBody::Script(_)),
        }
    }

    pub(crate) fn is_raft(&self) -> bool {
        matches!(self.body, CallBody::Raft { .. })
    }
}

/// What a node needs to send and relay calls without its replica, from
/// [`Replica::call_routes`](crate::Replica::call_routes).
#[derive(Debug, Clone, Default)]
pub struct CallRoutes {
    pub(crate) server_id: u32,
    pub(crate) boot_id: u128,
    pub(crate) hops_max: u16,
    /// The Raft group whose messages the replica passes to its voter.
    pub(crate) group: Option<Dot>,
    /// The version of the link states from which the routes were computed.
    pub(crate) version: u64,
    /// The established links.
    pub(crate) links: BTreeSet<LinkId>,
    /// For each other reachable member, the best links in order.
    pub(crate) next_hops: BTreeMap<u32, Vec<LinkId>>,
    /// The links of restricted sites, each with its site. They carry only inquiries and their responses.
    pub(crate) sites: BTreeMap<LinkId, u32>,
}

impl CallRoutes {
    /// A call from this node.
    pub fn call(&self, to: u32, id: u64, body: CallBody) -> Call {
        Call { from: self.server_id, to, caller: self.boot_id, id, hops_left: self.hops_max, body }
    }

    /// Whether a link is established.
    pub fn has_link(&self, link: LinkId) -> bool {
        self.links.contains(&link)
    }

    /// Whether this node is the recipient of a call.
    pub fn ends_here(&self, call: &Call) -> bool {
        call.to == self.server_id
    }

    /// Whether this node's voter takes part in a group.
    pub fn follows(&self, group: Dot) -> bool {
        self.group == Some(group)
    }

    /// The best link for a call among those that are `usable`.
    pub fn next_hop(&self, call: &Call, is_usable: impl Fn(LinkId) -> bool) -> Option<LinkId> {
        if matches!(call.body, CallBody::Inquiry(..)) && call.from == self.server_id {
            let mut links = self.sites.iter().filter(|(_, site)| **site == call.to).map(|(link, _)| *link);
            if let Some(link) = links.rfind(|link| is_usable(*link)) {
                return Some(link);
            }
        }
        self.next_hops.get(&call.to)?.iter().copied().find(|link| is_usable(*link))
    }

    /// Whether a call has arrived from a restricted site that may make it.
    pub fn takes_from_site(&self, link: LinkId, call: &Call) -> bool {
        self.sites.get(&link).is_some_and(|site| takes_call(call, *site, self.server_id))
    }

    /// The restricted sites that are linked to this node.
    pub fn sites(&self) -> impl Iterator<Item = u32> {
        self.sites.values().copied()
    }

    /// The other members that are reachable.
    pub fn members(&self) -> impl Iterator<Item = u32> {
        self.next_hops.keys().copied()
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
    /// Unused, like the next four. They keep the number of [`Report::NodeOfLevel9`].
    NodeOfLevel4,
    /// Unused.
    NodeOfLevel5,
    /// Unused.
    NodeOfLevel6,
    /// Unused.
    NodeOfLevel7,
    /// Unused.
    NodeOfLevel8,
    /// As [`Report::Node`]. A node of 0.9.0 sends it to finish the upgrade to its release.
    NodeOfLevel9,
}

/// Whether the member `own` takes a call from the link of the restricted site `site`. It relays none.
#[deny(clippy::wildcard_enum_match_arm)]
pub(crate) fn takes_call(call: &Call, site: u32, own: u32) -> bool {
    let is_allowed = match call.body {
        CallBody::Inquired(..) => true,
        CallBody::Reach { .. }
        | CallBody::Reached(_)
        | CallBody::Forward(_)
        | CallBody::Forwarded(_)
        | CallBody::Raft { .. }
        | CallBody::Stalled(_)
        | CallBody::ScriptMissing
        | CallBody::Sentinel(_)
        | CallBody::Script(_)
        | CallBody::Inquiry(..) => false,
    };
    is_allowed && call.from == site && call.to == own
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    #[test]
    fn only_the_sites_own_response_to_an_inquiry_is_taken() {
        let call = |from, to, body| Call { from, to, caller: 1, id: 0, hops_left: 9, body };
        let response = || CallBody::Inquired(7, Bytes::new());
        assert!(takes_call(&call(3, 1, response()), 3, 1));
        assert!(!takes_call(&call(4, 1, response()), 3, 1));
        assert!(!takes_call(&call(3, 2, response()), 3, 1));
        assert!(!takes_call(&call(3, 1, CallBody::Inquiry(7, Bytes::new())), 3, 1));
    }
}
