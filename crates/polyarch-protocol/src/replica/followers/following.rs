//! The other end: this node as a restricted site.
//!
//! No hub takes a write set from it. If the hubs have lost some, as after their restore from a backup, this node would
//! keep them for ever, and must therefore load the root again.

use std::collections::BTreeSet;

use polyarch_crdt::Dot;
use polyarch_model::cluster::topology::Topology;
use polyarch_model::storage::Storage;

use crate::replica::{Now, Replica};

/// How long the hubs must be missing a write set. Their heartbeats can lag behind their feeds.
const LOST_AFTER_MS: u64 = 10_000;

/// What a restricted site knows about itself.
#[derive(Debug, Default)]
pub(in crate::replica) struct Following {
    /// Whether this node's certificate has the mark.
    pub(super) is_marked: bool,
    /// A write set of this node that the hubs seem to have lost, and since when.
    lost: Option<(Dot, u64)>,
}

impl<S: Storage> Replica<S> {
    /// Whether this node is a restricted site.
    #[inline]
    pub fn is_restricted(&self) -> bool {
        self.following.is_marked || self.catalog.restricted_site(self.config.server_id).is_some()
    }

    /// Whether this node is a restricted site, or is being converted to one.
    #[inline]
    pub(in crate::replica) fn only_follows(&self) -> bool {
        self.following.is_marked || self.catalog.restriction(self.config.server_id).is_some()
    }

    /// Whether this restricted site has write sets that the hubs have lost. It must then replace its copy of the root with
    /// that of a linked member.
    pub fn is_ahead_of_hubs(&self, now: Now) -> bool {
        self.following.lost.is_some_and(|(_, since_ms)| now.mono_ms >= since_ms + LOST_AFTER_MS)
    }

    /// The members to which a restricted site keeps links: the hubs of a star, or else all that have an address.
    pub(in crate::replica) fn hubs_to_follow(&self) -> BTreeSet<u32> {
        let members = self.catalog.members().filter(|member| !member.status.has_left() && !member.addresses.is_empty());
        let all: BTreeSet<u32> = members.map(|member| member.server_id).collect();
        match self.catalog.topology() {
            Topology::Star { hubs } if hubs.iter().any(|hub| all.contains(hub)) => {
                &all & &hubs.iter().copied().collect()
            }
            _ => all,
        }
    }

    pub(super) fn look_for_lost_write_sets(&mut self, now: Now) {
        if self.following.lost.is_some_and(|(dot, _)| self.is_lost(dot)) {
            return;
        }
        let mut sessions = self.peers.established();
        let heartbeat = sessions.find_map(|(_, session)| session.heartbeat.as_ref().filter(|one| one.digest.is_some()));
        let ahead = heartbeat.map(|heartbeat| self.durable.applied.since(&heartbeat.applied)).unwrap_or_default();
        self.following.lost = ahead.iter().find(|dot| self.is_lost(*dot)).map(|dot| (dot, now.mono_ms));
    }

    /// Whether no linked member has or wants a write set, and no absent one has written it.
    fn is_lost(&self, dot: Dot) -> bool {
        let author = dot.origin.server_id;
        let mut is_author_known = self.catalog.member(author).is_none_or(|member| member.status.has_left());
        let mut has_hub = false;
        for (_, session) in self.peers.established() {
            let Some(heartbeat) = &session.heartbeat else { return false };
            if heartbeat.applied.includes(dot) || session.is_served() {
                return false;
            }
            has_hub = true;
            is_author_known |= session.server_id == author;
        }
        has_hub && is_author_known
    }
}
