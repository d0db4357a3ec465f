//! The choice of the node to back up, and the check that the backup has what the other nodes had.

use std::cmp::Reverse;
use std::time::Duration;

use polyarch_client::{Error, MemberStatus, NodeAddress, PeerView, StatusView};
use polyarch_crdt::{AppliedSet, Dot};
use polyarch_store::BackupManifest;
use tokio::time::{sleep, timeout};

use super::transfer::{is_member, responding};
use crate::connection::Connection;
use crate::failure::Failure;
use crate::fan_out::{FanOut, should_run};
use crate::terminal::counted;

/// How long a backup waits until one node has the writes of all.
const CATCH_UP_MAX: Duration = Duration::from_secs(5);
const POLL_EVERY: Duration = Duration::from_millis(100);
/// A node that has been missing a write set for this long is not just busy.
const BEHIND_MS_MAX: u64 = 60_000;

/// The members among the profile's nodes, with their statuses from before the transfer.
pub(super) struct Donors {
    /// At least one. The best donor is the first.
    pub(super) nodes: Vec<(NodeAddress, StatusView)>,
}

/// The reasons why a backup may be missing writes.
#[derive(Debug, Default)]
pub(super) struct Gaps {
    /// Those that fail the command.
    pub(super) failures: Vec<String>,
    pub(super) notes: Vec<String>,
}

impl Donors {
    pub(super) async fn find(connection: &Connection) -> Result<Self, Failure> {
        let first = responding(connection).await?;
        // Members outside the profile may be in a region whose data or network is off limits.
        let mut others = FanOut::of_profile(connection).await;
        let mut nodes = vec![first];
        for (node, outcome) in others.attempts {
            let Some(other) = outcome.ok().and_then(|server_id| others.answered.remove(&server_id)) else { continue };
            let status = other.status;
            let first = &nodes[0].1;
            if is_member(&status) && status.cluster_id == first.cluster_id && status.server_id != first.server_id {
                nodes.push((node, status));
            }
        }
        // A node that was removed while it was cut off still calls itself a member.
        let peers = nodes.iter().flat_map(|(_, status)| &status.peers);
        let removed: Vec<u32> =
            peers.filter(|peer| peer.status == MemberStatus::Removed).map(|peer| peer.server_id).collect();
        let is_present = |(_, status): &(NodeAddress, StatusView)| !removed.contains(&status.server_id);
        if nodes.iter().any(is_present) {
            nodes.retain(is_present);
        }
        let mut donors = Self { nodes };
        match timeout(CATCH_UP_MAX, donors.complete_node(connection)).await {
            Ok(index) => donors.nodes[..=index].rotate_right(1),
            Err(_) => donors.nodes.sort_by_key(|(_, status)| Reverse(applied(status).write_sets())),
        }
        Ok(donors)
    }

    /// Waits until a node has all that the nodes had, and returns its index.
    async fn complete_node(&self, connection: &Connection) -> usize {
        let all: AppliedSet = self.nodes.iter().fold(AppliedSet::new(), |mut all, (_, status)| {
            all.join(&applied(status));
            all
        });
        // The first node gets a moment to catch up, so that the donor does not change with the load.
        if applied(&self.nodes[0].1).includes_all(&all) {
            return 0;
        }
        loop {
            sleep(POLL_EVERY).await;
            for (index, (node, _)) in self.nodes.iter().enumerate() {
                if connection.client.status_of(node).await.is_ok_and(|status| applied(&status).includes_all(&all)) {
                    return index;
                }
            }
        }
    }

    /// Compares a complete backup with the nodes. `donor` is the status of the node that sent it.
    pub(super) fn gaps(&self, donor: &StatusView, manifest: &BackupManifest) -> Gaps {
        let holds: AppliedSet = manifest.holds.iter().filter_map(|gtid| gtid.parse::<Dot>().ok()).collect();
        let server_id = donor.server_id;
        let mut gaps = Gaps::default();
        for (_, other) in &self.nodes {
            let missing: u64 = other.applied.iter().map(|dot| dot.seq.saturating_sub(holds.seq(dot.origin))).sum();
            if missing > 0 {
                let missing = counted(missing, "write set");
                gaps.failures.push(format!("server {server_id} is missing {missing} of member {}", other.server_id));
            }
        }
        let stalled = donor.feeds.iter().filter(|feed| feed.paused || feed.behind_ms >= BEHIND_MS_MAX);
        let behind: u64 = stalled.map(|feed| feed.behind).sum();
        if behind > 0 && gaps.failures.is_empty() {
            gaps.failures.push(format!("server {server_id} is {} behind", counted(behind, "write set")));
        }
        self.add_unreachable(donor, &mut gaps);
        gaps
    }

    /// A member that is down must not fail every backup. But if most are unreachable, the donor is probably cut off.
    fn add_unreachable(&self, donor: &StatusView, gaps: &mut Gaps) {
        let has_responded = |peer: &PeerView| self.nodes.iter().any(|(_, status)| status.server_id == peer.server_id);
        let peers: Vec<&PeerView> = donor.peers.iter().filter(|peer| should_run(peer)).collect();
        let unreachable = peers.iter().filter(|peer| !peer.reachable && !has_responded(peer));
        let ids: Vec<String> = unreachable.map(|peer| peer.server_id.to_string()).collect();
        if ids.is_empty() {
            return;
        }
        let reason = format!("server {} cannot reach these members: {}", donor.server_id, ids.join(", "));
        let members = peers.len() + 1;
        if 2 * ids.len() > members {
            gaps.failures.push(reason);
        } else {
            gaps.notes.push(reason);
        }
    }
}

/// The connection without the nodes that are down, so that a backup waits for them once and not for each placement.
pub(super) async fn without_silent_nodes(connection: &Connection) -> Connection {
    let attempts = FanOut::of_profile(connection).await.attempts;
    let is_silent = |outcome: &Result<u32, Error>| outcome.as_ref().is_err_and(Error::is_unreachable);
    let nodes = attempts.into_iter().filter(|(_, outcome)| !is_silent(outcome)).map(|(node, _)| node).collect();
    Connection { client: connection.client.clone(), nodes, ..*connection }
}

fn applied(status: &StatusView) -> AppliedSet {
    status.applied.iter().copied().collect()
}
