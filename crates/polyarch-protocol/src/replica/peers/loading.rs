//! The first catch-up of a node that began with an empty data directory.
//!
//! The node's own member record cannot show whether that is complete: a node that replaces a lost disk receives its earlier
//! record, `active`, long before the rest of the data. Neither can every peer, because a peer may be loading too. A loading
//! node therefore sends heartbeats without a digest, and ignores those of others that have none.

use polyarch_crdt::AppliedSet;

use crate::cluster::catalog::MemberStatus;
use crate::replica::Replica;
use crate::storage::Storage;

impl<S: Storage> Replica<S> {
    /// Makes the replica reject writes until it has caught up with a member that has the cluster's data. The caller must
    /// repeat this after each restart until [`Replica::is_loading`] is false.
    pub fn begin_loading(&mut self) {
        self.peers.is_loading = true;
    }

    /// Also ends the loading once these write sets are applied. A node that rebuilds its data knows what it had, and may
    /// find that all of its peers are loading too.
    pub fn finish_loading_at(&mut self, former: AppliedSet) {
        self.peers.former_applied = Some(former);
    }

    /// Whether the replica has not yet received the cluster's data.
    pub fn is_loading(&self) -> bool {
        self.peers.is_loading
    }

    /// Whether a member has accepted a link of this replica, and that link is up.
    pub fn has_link(&self) -> bool {
        self.peers.heartbeats().next().is_some()
    }

    pub(in crate::replica) fn finish_loading_if_caught_up(&mut self) {
        if !self.peers.is_loading {
            return;
        }
        if self.peers.former_applied.as_ref().is_some_and(|former| self.durable.applied.includes_all(former)) {
            self.peers.is_loading = false;
            self.peers.gossip.changed = true;
        }
        for session in self.peers.sessions.values_mut() {
            let Some(heartbeat) = &session.heartbeat else { continue };
            // A new member of release 0.3 sends digests, and only its status shows that it is still catching up.
            let status = self.catalog.member(session.server_id).map(|member| member.status);
            // The target stays, because a busy member also sends heartbeats without a digest.
            if heartbeat.digest.is_some() && !matches!(status, None | Some(MemberStatus::Joining)) {
                session.load_target.get_or_insert_with(|| heartbeat.applied.clone());
            }
            if session.load_target.as_ref().is_some_and(|target| self.durable.applied.includes_all(target)) {
                self.peers.is_loading = false;
                self.peers.gossip.changed = true;
            }
        }
    }
}
