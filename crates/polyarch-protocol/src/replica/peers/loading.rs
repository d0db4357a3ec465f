//! The first catch-up of a node that began with an empty data directory.
//!
//! The node's own member record cannot show whether that is complete: a node that replaces a lost disk receives its earlier
//! record, `active`, long before the rest of the data. Neither can every peer, because a peer may be loading too. A loading
//! node therefore sends heartbeats without a digest, and ignores those of others that have none.
//!
//! A node that rebuilds its data has acknowledged writes that its peers may be missing. Catching up with a peer then ends
//! the loading only once the node has its own writes again, and has applied everything that it recovered from its log.
//! A repaired node does not know which writes those were. It waits for all that it recovered, and for all that a member has.

use polyarch_crdt::AppliedSet;
use polyarch_model::cluster::catalog::{Catalog, MemberStatus};

use super::sessions::Sessions;

/// The state of the first catch-up.
#[derive(Debug, Default)]
pub(super) struct Loading {
    /// Whether this node began with an empty data directory, and has not caught up since.
    is_active: bool,
    /// What this node had applied before it began to rebuild its data. It is empty if that is unknown.
    former_applied: Option<AppliedSet>,
    /// The part of that which this node wrote itself.
    former_own: AppliedSet,
    salvage_waits: bool,
}

impl Loading {
    pub(super) fn begin(&mut self) {
        self.is_active = true;
    }

    pub(super) fn finish_at(&mut self, former: AppliedSet, server_id: u32) {
        self.former_own = former.iter().filter(|dot| dot.origin.server_id == server_id).collect();
        self.former_applied = Some(former);
    }

    pub(super) fn set_salvage_waits(&mut self, waits: bool) {
        self.salvage_waits = waits;
    }

    /// Whether the loading waits for writes of this node that only another member can supply.
    pub(super) fn awaits_own_writes(&self, applied: &AppliedSet) -> bool {
        self.is_active && !self.salvage_waits && !applied.includes_all(&self.former_own)
    }

    pub(super) fn is_active(&self) -> bool {
        self.is_active
    }

    /// Returns whether the active loading has ended now. `applied`: the durable applied-set. `has_all_that_is_known`: whether no
    /// member can supply more than that.
    pub(super) fn finish_if_caught_up(
        &mut self,
        sessions: &mut Sessions,
        catalog: &Catalog,
        applied: &AppliedSet,
        has_all_that_is_known: bool,
    ) -> bool {
        let has_former = match &self.former_applied {
            None => false,
            Some(unknown) if unknown.is_empty() => has_all_that_is_known,
            Some(former) => applied.includes_all(former),
        };
        // After a kill, the salvage has acknowledged writes that are later than `former_applied`.
        let has_own = self.former_applied.is_none() || (!self.salvage_waits && applied.includes_all(&self.former_own));
        let mut has_target = false;
        for session in sessions.values_mut() {
            let Some(heartbeat) = &session.heartbeat else { continue };
            // A new member of release 0.3 sends digests, and only its status shows that it is still catching up.
            let status = catalog.member_or_site(session.server_id).map(|member| member.status);
            // The target stays, because a busy member also sends heartbeats without a digest.
            if heartbeat.digest.is_some() && !matches!(status, None | Some(MemberStatus::Joining)) {
                session.load_target.get_or_insert_with(|| heartbeat.applied.clone());
            }
            has_target |= session.load_target.as_ref().is_some_and(|target| applied.includes_all(target));
        }
        let is_caught_up = has_own && (has_former || has_target);
        self.is_active = !is_caught_up;
        is_caught_up
    }
}
