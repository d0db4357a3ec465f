//! The replication progress of other members, from heartbeats for linked members and from flooded entries for the rest.

use polyarch_crdt::{AppliedSet, Origin};

use super::{Linker, Peers};
use crate::cluster::progress::{MemberProgress, ProgressUpdate};
use crate::replica::Now;
use crate::replication::LinkId;
use crate::replication::peer::PeerMessage;

/// If all members receive this member's heartbeats, its progress interval is multiplied by this: the entry matters only
/// once a link is lost. That is the case in a mesh, where floods are the most expensive.
const FULLY_LINKED_INTERVALS: u64 = 12;

/// Write sets of an origin that other members have and this node is missing.
#[derive(Debug, Clone, Copy)]
pub(super) struct Lag {
    /// The greatest seq that was known when the lag was recorded.
    seq: u64,
    since_ms: u64,
}

impl Peers {
    /// The greatest seq of each origin that any linked member reports.
    pub(in crate::replica) fn known_of_others(&self) -> AppliedSet {
        let mut known = AppliedSet::new();
        for heartbeat in self.established().filter_map(|(_, session)| session.heartbeat.as_ref()) {
            known.join(&heartbeat.applied);
        }
        known
    }

    /// Since when write sets of an origin have been known to be missing here.
    pub(in crate::replica) fn lag_since_ms(&self, origin: Origin) -> Option<u64> {
        self.lags.get(&origin).map(|lag| lag.since_ms)
    }

    /// After a heartbeat on `link`, records the origins of which that member has more, and since when. It checks only
    /// that member, because every member sends heartbeats.
    pub(super) fn note_lags(&mut self, link: LinkId, held: &AppliedSet, now: Now) {
        let reported = || self.sessions.values().filter_map(|session| session.heartbeat.as_ref());
        self.lags.retain(|origin, lag| {
            held.seq(*origin) < lag.seq
                && reported().any(|heartbeat| held.seq(*origin) < heartbeat.applied.seq(*origin))
        });
        let Some(heartbeat) = self.sessions.get(&link).and_then(|session| session.heartbeat.as_ref()) else {
            return;
        };
        for dot in heartbeat.applied.since(held).iter() {
            self.lags.entry(dot.origin).or_insert(Lag { seq: dot.seq, since_ms: now.mono_ms });
        }
    }
}

impl Linker<'_> {
    /// Sends all known progress entries on a new link.
    pub(super) fn send_progress(&mut self, link: LinkId) {
        for entries in self.state.progress.messages() {
            self.outbox.send(&self.state.sessions, link, PeerMessage::Progress(entries));
        }
    }

    /// Handles progress entries from a peer.
    pub(super) fn take_progress(&mut self, from: LinkId, entries: Vec<MemberProgress>) {
        let mut newer = Vec::new();
        for entry in entries {
            match self.state.progress.take(&entry) {
                ProgressUpdate::Newer => newer.push(entry),
                ProgressUpdate::Nothing => {}
                ProgressUpdate::Invalid => {
                    self.close(from, "the peer sent invalid progress reports");
                    break;
                }
            }
        }
        self.forward_progress(&newer, Some(from));
    }

    /// Sends entries on all links but the one that they arrived on. A member's own neighbours receive its entry from it.
    fn forward_progress(&mut self, entries: &[MemberProgress], from: Option<LinkId>) {
        let others = self.state.established().filter(|(link, _)| Some(*link) != from);
        let links: Vec<(LinkId, u32)> = others.map(|(link, session)| (link, session.server_id)).collect();
        for (link, server_id) in links {
            let is_neighbour = |entry: &MemberProgress| self.state.link_states.lists(entry.server_id, server_id);
            let needed: Vec<_> =
                entries.iter().filter(|entry| from.is_none() || !is_neighbour(entry)).cloned().collect();
            if !needed.is_empty() {
                self.outbox.send(&self.state.sessions, link, PeerMessage::Progress(needed));
            }
        }
    }

    /// Floods this member's progress, if that is due and it has changed.
    pub(super) fn flood_progress(&mut self, now: Now) {
        let waited_ms = now.mono_ms.saturating_sub(self.state.progress_sent_ms);
        let interval_ms = self.config.timings.progress_interval_ms.saturating_mul(self.state.size_factor);
        let is_for_later = || waited_ms < interval_ms.saturating_mul(FULLY_LINKED_INTERVALS) && self.is_linked_to_all();
        if waited_ms < interval_ms || is_for_later() {
            return;
        }
        if let Some(own) = self.state.progress.update_own(&self.durable.applied) {
            self.state.progress_sent_ms = now.mono_ms;
            self.forward_progress(&[own], None);
        }
    }

    fn is_linked_to_all(&self) -> bool {
        self.state
            .distances
            .reached(self.config.server_id)
            .into_iter()
            .all(|server_id| server_id == self.config.server_id || self.state.is_linked(server_id))
    }
}

/// How many write sets of `wanted` are not in `held`.
pub(in crate::replica) fn missing(held: &AppliedSet, wanted: &AppliedSet) -> u64 {
    let absent = wanted.since(held);
    absent.iter().map(|dot| dot.seq.saturating_sub(held.seq(dot.origin))).fold(0, u64::saturating_add)
}
