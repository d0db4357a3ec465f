//! The status of a node as clients see it: peers, feeds, events, alarms and counters.

use polyarch_crdt::{Dot, Origin};
use serde::{Deserialize, Serialize};

use crate::cluster::catalog::MemberStatus;
use crate::cluster::topology::Topology;

/// How a node is.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StatusView {
    /// The cluster.
    pub cluster_id: String,
    /// The node.
    pub server_id: u32,
    /// Its version of polyarch.
    pub version: String,
    /// Whether it takes writes; if not, why.
    pub writes_refused: Option<String>,
    /// What people call it.
    pub name: String,
    /// Where it stands; `None` while it has not said that it is a member.
    pub status: Option<MemberStatus>,
    /// Who should have links to whom.
    pub topology: Topology,
    /// What it has durably applied: the last GTID of each origin.
    pub applied: Vec<Dot>,
    /// The digest of that.
    pub digest: String,
    /// Each other member, in order; those too that were removed.
    pub peers: Vec<PeerView>,
    /// Each origin that others have and this node may lack, in order.
    pub feeds: Vec<FeedView>,
    /// Totals since the process began.
    pub counters: CountersView,
}

/// A member as another sees it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerView {
    /// The member.
    pub server_id: u32,
    /// What people call it.
    pub name: String,
    /// Where it stands.
    pub status: MemberStatus,
    /// Where it is reached.
    pub addresses: Vec<String>,
    /// Whether a link is up.
    pub linked: bool,
    /// Whether the topology wants a link to it.
    pub planned: bool,
    /// Whether it is reached at all, over whatever links.
    pub reachable: bool,
    /// Whom it says it has links to, in order.
    pub links: Vec<u32>,
    /// Whether an operator took the link down here.
    pub cut: bool,
    /// Write sets that it was last known to have and this node has not.
    pub behind: u64,
    /// Write sets that this node has and it was last known not to have.
    pub ahead: u64,
    /// With equal applied-sets: whether the digests are equal. `None` when the sets differ.
    pub equal: Option<bool>,
    /// Its wall clock less ours when it was last heard, in milliseconds.
    pub clock_offset_ms: Option<i64>,
}

/// How one origin comes to a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FeedView {
    /// The origin.
    pub origin: Origin,
    /// The member whose link feeds it.
    pub from: Option<u32>,
    /// Write sets that linked members have of it and this node has not.
    pub behind: u64,
    /// How long ago the oldest of them was first heard of, in milliseconds; 0 when none lacks.
    pub behind_ms: u64,
    /// Whether it was stopped, because of a fork or of what cannot be read.
    pub paused: bool,
}

/// Something that a node told its operator.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct EventView {
    /// When, Unix milliseconds.
    pub time_ms: u64,
    /// Whether someone should be woken.
    pub alarm: bool,
    /// What happened.
    pub text: String,
}

/// Something that is wrong on a node, or was within a day and leaves nothing by which to see whether it
/// still is.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AlarmView {
    /// Its name ([`Event::name`](crate::Event::name)), under which `docs/operations/alarms.md` says what to do.
    pub name: String,
    /// When the node told of it last, Unix milliseconds; `None` when its ledger of events does not go back
    /// that far.
    pub since_ms: Option<u64>,
    /// What is wrong.
    pub text: String,
    /// Whether its cause was there when the node was asked.
    pub holds: bool,
}

/// What a node counted since it began.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CountersView {
    /// Write sets written here.
    pub written: u64,
    /// Write sets applied from peers.
    pub received: u64,
    /// Write sets that came again and were skipped.
    pub skipped: u64,
    /// Of those, write sets that this server had written itself.
    pub returned: u64,
    /// Times a field came to hold concurrent values.
    pub conflicts: u64,
    /// Syncs of the log.
    pub syncs: u64,
    /// Bytes appended to the log.
    pub log_bytes: u64,
    /// Checkpoints finished.
    pub checkpoints: u64,
    /// Bytes sent on links to members, the headers of IP and UDP included.
    pub link_bytes_sent: u64,
    /// Bytes received on links to members, counted alike.
    pub link_bytes_received: u64,
}
