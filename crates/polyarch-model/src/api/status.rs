//! The status of a node as clients see it: peers, feeds, events, alarms and counters.

use std::collections::BTreeSet;

use polyarch_crdt::{Dot, Origin};
use serde::{Deserialize, Serialize};

use crate::api::Refusal;
use crate::cluster::catalog::MemberStatus;
use crate::cluster::topology::{Edge, Topology};

/// Why a node rejects writes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum WriteStop {
    /// It has not yet received its cluster's data.
    NotJoined,
    /// Its storage has failed, so it needs a restart.
    StorageFailed,
    /// Its disk is full.
    DiskFull,
}

impl StatusView {
    /// Records why the node rejects writes.
    pub fn set_refusal(&mut self, refusal: &Refusal) {
        self.writes_refused = Some(refusal.to_string());
        self.write_stop = match refusal {
            Refusal::NotJoined => Some(WriteStop::NotJoined),
            Refusal::WritesStopped(_) => Some(WriteStop::StorageFailed),
            Refusal::DiskFull { .. } => Some(WriteStop::DiskFull),
            _ => None,
        };
    }
}

/// The status of a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StatusView {
    /// The cluster id.
    pub cluster_id: String,
    /// The node's server id.
    pub server_id: u32,
    /// The node's version of polyarch.
    pub version: String,
    /// The reason that the node rejects writes; `None` if it accepts them.
    pub writes_refused: Option<String>,
    /// The kind of that reason, if it is one that needs its own response.
    pub write_stop: Option<WriteStop>,
    /// The node's display name.
    pub name: String,
    /// The node's member status; `None` until the node has announced its membership.
    pub status: Option<MemberStatus>,
    /// The cluster's topology.
    pub topology: Topology,
    /// The durable applied-set: the last GTID of each origin.
    pub applied: Vec<Dot>,
    /// The digest at that applied-set. It is empty while the digest is unknown.
    pub digest: String,
    /// All other members in order, including removed members.
    #[serde(deserialize_with = "crate::codec::large_items")]
    pub peers: Vec<PeerView>,
    /// The origins of which this node may be missing write sets, in order.
    #[serde(deserialize_with = "crate::codec::large_items")]
    pub feeds: Vec<FeedView>,
    /// Totals since the process started.
    pub counters: CountersView,
}

impl StatusView {
    /// The number of write sets that no other member has confirmed, as for a display of "3 changes to send".
    pub fn unsent(&self) -> u64 {
        let others = self.peers.iter().filter(|peer| peer.status != MemberStatus::Removed);
        others.min_by_key(|peer| (!peer.linked, peer.ahead)).map_or(0, |peer| peer.ahead)
    }

    /// This node's links that are up, and the links between other members that both ends report.
    pub fn links_up(&self) -> BTreeSet<Edge> {
        let own = self.peers.iter().filter(|peer| peer.linked).map(|peer| Edge::new(self.server_id, peer.server_id));
        let reported: BTreeSet<(u32, u32)> =
            self.peers.iter().flat_map(|peer| peer.links.iter().map(|other| (peer.server_id, *other))).collect();
        let mutual = reported.iter().filter(|(one, other)| reported.contains(&(*other, *one)));
        own.chain(mutual.map(|(one, other)| Edge::new(*one, *other))).collect()
    }

    /// The links that the topology plans between the reachable members.
    pub fn links_planned(&self) -> BTreeSet<Edge> {
        let others = self.peers.iter().filter(|peer| peer.reachable && peer.status != MemberStatus::Removed);
        self.topology.edges(&others.map(|peer| peer.server_id).chain([self.server_id]).collect())
    }
}

/// Another member, as a node sees it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerView {
    /// The member's server id.
    pub server_id: u32,
    /// The member's display name.
    pub name: String,
    /// The member's status.
    pub status: MemberStatus,
    /// The member's addresses.
    pub addresses: Vec<String>,
    /// Whether a link is up.
    pub linked: bool,
    /// Whether the topology plans a link to the member.
    pub planned: bool,
    /// Whether the member is reachable, directly or through other members.
    pub reachable: bool,
    /// The members to which this member reports links, in order.
    pub links: Vec<u32>,
    /// Whether an operator cut the link on this node.
    pub cut: bool,
    /// Write sets that the member last reported and this node is missing.
    pub behind: u64,
    /// Write sets that this node has and the member was missing at its last report. While this node has no link, those
    /// that no member has reported.
    pub ahead: u64,
    /// Whether the digests are equal. `None` if the applied-sets differ.
    pub equal: Option<bool>,
    /// The member's wall clock minus this node's at the last contact, in milliseconds.
    pub clock_offset_ms: Option<i64>,
}

/// The replication status of one origin on a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FeedView {
    /// The origin.
    pub origin: Origin,
    /// The member from which this node replicates the origin.
    pub from: Option<u32>,
    /// The origin's write sets that linked members have and this node is missing.
    pub behind: u64,
    /// Milliseconds since this node learned of the oldest missing write set; 0 if none is missing.
    pub behind_ms: u64,
    /// Whether the feed is quarantined, because of a fork or an unreadable write set.
    pub paused: bool,
}

/// An entry of a node's event log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct EventView {
    /// The time, in Unix milliseconds.
    pub time_ms: u64,
    /// Whether the event is an alarm.
    pub alarm: bool,
    /// The message.
    pub text: String,
}

/// An active alarm, or an alarm of the last day whose cause the node cannot check again.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AlarmView {
    /// The alarm's name ([`Event::name`](crate::api::event::Event::name)). `docs/reference/alarms.md` gives the remedy for each
    /// name.
    pub name: String,
    /// When the node last logged the alarm, in Unix milliseconds; `None` if the event log no longer has the entry.
    pub since_ms: Option<u64>,
    /// The message.
    pub text: String,
    /// Whether the cause was present at the time of the request.
    pub holds: bool,
}

/// A node's counters since its process started.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CountersView {
    /// Write sets written on this node.
    pub written: u64,
    /// Write sets applied from peers.
    pub received: u64,
    /// Duplicate write sets that were skipped.
    pub skipped: u64,
    /// Skipped write sets that originated on this server.
    pub returned: u64,
    /// The number of times that a field gained concurrent values.
    pub conflicts: u64,
    /// Syncs of the log.
    pub syncs: u64,
    /// Bytes appended to the log.
    pub log_bytes: u64,
    /// Checkpoints completed.
    pub checkpoints: u64,
    /// Bytes sent on links to members, including IP and UDP headers.
    pub link_bytes_sent: u64,
    /// Bytes received on links to members, including IP and UDP headers.
    pub link_bytes_received: u64,
}
