//! Parts of a node's status, conflict rates and key ranges.

use polyarch_model::api::conflict_rate::{HotKey, WriteCounts};
use polyarch_model::api::{CountersView, FeedView, PeerView};
use polyarch_model::model::range::{KeyRange, Owner};
use serde::Serialize;
use utoipa::ToSchema;

use super::KeyText;

/// Another member, as the node sees it.
#[derive(Debug, Serialize, ToSchema)]
pub struct PeerObject {
    server_id: u32,
    name: String,
    status: &'static str,
    addresses: Vec<String>,
    linked: bool,
    /// Whether the topology plans a link to the member.
    planned: bool,
    /// Whether the member is reachable, directly or through others.
    reachable: bool,
    /// The members to which it reports links.
    links: Vec<u32>,
    /// Whether an operator cut the link on this node.
    cut: bool,
    /// Write sets that the member has and this node is missing.
    behind: u64,
    /// Write sets that this node has and the member is missing.
    ahead: u64,
    /// Whether the digests are equal; null if the applied-sets differ.
    equal: Option<bool>,
    clock_offset_ms: Option<i64>,
}

impl From<&PeerView> for PeerObject {
    fn from(peer: &PeerView) -> Self {
        Self {
            server_id: peer.server_id,
            name: peer.name.clone(),
            status: peer.status.as_str(),
            addresses: peer.addresses.clone(),
            linked: peer.linked,
            planned: peer.planned,
            reachable: peer.reachable,
            links: peer.links.clone(),
            cut: peer.cut,
            behind: peer.behind,
            ahead: peer.ahead,
            equal: peer.equal,
            clock_offset_ms: peer.clock_offset_ms,
        }
    }
}

/// The replication status of one origin.
#[derive(Debug, Serialize, ToSchema)]
pub struct FeedObject {
    origin: String,
    /// The member from which the node replicates the origin.
    from: Option<u32>,
    behind: u64,
    /// The time since the node learned of the oldest missing write set.
    behind_ms: u64,
    paused: bool,
}

impl From<&FeedView> for FeedObject {
    fn from(&FeedView { origin, from, behind, behind_ms, paused }: &FeedView) -> Self {
        Self { origin: origin.to_string(), from, behind, behind_ms, paused }
    }
}

/// Totals since the node's process started.
#[derive(Debug, Serialize, ToSchema)]
pub struct CountersObject {
    written: u64,
    received: u64,
    skipped: u64,
    returned: u64,
    conflicts: u64,
    syncs: u64,
    log_bytes: u64,
    checkpoints: u64,
    link_bytes_sent: u64,
    link_bytes_received: u64,
}

impl From<&CountersView> for CountersObject {
    fn from(counters: &CountersView) -> Self {
        Self {
            written: counters.written,
            received: counters.received,
            skipped: counters.skipped,
            returned: counters.returned,
            conflicts: counters.conflicts,
            syncs: counters.syncs,
            log_bytes: counters.log_bytes,
            checkpoints: counters.checkpoints,
            link_bytes_sent: counters.link_bytes_sent,
            link_bytes_received: counters.link_bytes_received,
        }
    }
}

/// Counts of writes and conflicts.
#[derive(Debug, Serialize, ToSchema)]
pub struct CountsObject {
    writes: u64,
    conflicts: u64,
    /// Writes that were concurrent with an equal value.
    benign: u64,
}

impl From<WriteCounts> for CountsObject {
    fn from(WriteCounts { writes, conflicts, benign }: WriteCounts) -> Self {
        Self { writes, conflicts, benign }
    }
}

/// A key with many conflicts.
#[derive(Debug, Serialize, ToSchema)]
pub struct HotKeyObject {
    #[serde(flatten)]
    key: KeyText,
    /// A lower bound.
    conflicts: u64,
}

impl From<&HotKey> for HotKeyObject {
    fn from(hot: &HotKey) -> Self {
        Self { key: KeyText::of(&hot.key), conflicts: hot.conflicts }
    }
}

/// A key range and its owner.
#[derive(Debug, Serialize, ToSchema)]
pub struct RangeObject {
    range: String,
    /// `member`, `anyone` or `nobody`.
    owner: &'static str,
    server_id: Option<u32>,
}

impl From<&(KeyRange, Owner)> for RangeObject {
    fn from((range, owner): &(KeyRange, Owner)) -> Self {
        let (owner, server_id) = match owner {
            Owner::Server(server_id) => ("member", Some(*server_id)),
            Owner::Anyone => ("anyone", None),
            Owner::Nobody => ("nobody", None),
        };
        Self { range: range_text(range), owner, server_id }
    }
}

/// A range as an argument. One with an open start begins with `..`, because a leading `-` would be read as a flag.
pub fn range_text(range: &KeyRange) -> String {
    let text = range.to_string();
    match text.strip_prefix('-') {
        Some(last) if !text.contains("..") => format!("..{last}"),
        _ => text,
    }
}
