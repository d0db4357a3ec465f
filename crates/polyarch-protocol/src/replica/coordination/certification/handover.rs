//! Planned restarts: the handover before a stop, and readiness after a start.

use crate::api::voter::VoterRole;
use crate::replica::Replica;
use crate::storage::Storage;

impl<S: Storage> Replica<S> {
    /// Stops certifying, and makes the voter transfer any leadership. Requests wait for the successor.
    pub(in crate::replica) fn begin_handover(&mut self) {
        self.coordination.certifier.is_leaving = true;
        self.follow_group();
    }

    /// Whether a stop should wait: this node still leads, and the other voters could go on without it.
    pub fn is_handing_over(&self) -> bool {
        let certifier = &self.coordination.certifier;
        let Some(leader) = self.catalog.certification().leader() else { return false };
        let voters = leader.voters.voters.len();
        let remaining = voters.saturating_sub(1 + self.unreachable_voters().len());
        let leads = leader.server_id == self.config.server_id || certifier.status.role == VoterRole::Leader;
        certifier.is_leaving && leads && 2 * remaining > voters
    }

    /// Whether another voter can be stopped as far as this node is concerned: it is no voter, or it has caught up, or no
    /// leader could bring it up to date.
    pub fn is_voter_ready(&self) -> bool {
        let leader = self.catalog.certification().leader();
        let votes = leader.is_some_and(|leader| leader.voters.voters.contains(&self.config.server_id));
        !votes || self.coordination.certifier.voter_health.is_ready
    }
}
