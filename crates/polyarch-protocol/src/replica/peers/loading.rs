//! The first catch-up of a node that began with an empty data directory.
//!
//! The node's own member record cannot show whether that is complete: a node that replaces a lost disk receives its earlier
//! record, `active`, long before the rest of the data. Neither can every peer, because a peer may be loading too. A loading
//! node therefore sends heartbeats without a digest, and ignores those of others that have none.

use polyarch_crdt::AppliedSet;

use super::sessions::Sessions;
use crate::cluster::catalog::{Catalog, MemberStatus};

/// The state of the first catch-up.
#[derive(Debug, Default)]
pub(super) struct Loading {
    /// Whether this node began with an empty data directory, and has not caught up since.
    is_active: bool,
    /// What this node had applied before it began to rebuild its data.
    former_applied: Option<AppliedSet>,
}

impl Loading {
    pub(super) fn begin(&mut self) {
        self.is_active = true;
    }

    pub(super) fn finish_at(&mut self, former: AppliedSet) {
        self.former_applied = Some(former);
    }

    pub(super) fn is_active(&self) -> bool {
        self.is_active
    }

    /// Returns whether the loading has ended now. `applied`: the durable applied-set.
    pub(super) fn finish_if_caught_up(
        &mut self,
        sessions: &mut Sessions,
        catalog: &Catalog,
        applied: &AppliedSet,
    ) -> bool {
        if !self.is_active {
            return false;
        }
        let mut is_caught_up = self.former_applied.as_ref().is_some_and(|former| applied.includes_all(former));
        for session in sessions.values_mut() {
            let Some(heartbeat) = &session.heartbeat else { continue };
            // A new member of release 0.3 sends digests, and only its status shows that it is still catching up.
            let status = catalog.member(session.server_id).map(|member| member.status);
            // The target stays, because a busy member also sends heartbeats without a digest.
            if heartbeat.digest.is_some() && !matches!(status, None | Some(MemberStatus::Joining)) {
                session.load_target.get_or_insert_with(|| heartbeat.applied.clone());
            }
            is_caught_up |= session.load_target.as_ref().is_some_and(|target| applied.includes_all(target));
        }
        self.is_active = !is_caught_up;
        is_caught_up
    }
}
