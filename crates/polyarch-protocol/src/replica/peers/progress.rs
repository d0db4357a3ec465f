//! The replication progress of other members, from heartbeats for linked members and from flooded entries for the rest.

use std::borrow::Cow;

use polyarch_crdt::{AppliedSet, Origin, seeded_bug};

use super::Peers;
use crate::cluster::progress::{MemberProgress, ProgressUpdate};
use crate::replica::{Now, Replica};
use crate::replication::LinkId;
use crate::replication::peer::PeerMessage;
use crate::storage::Storage;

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
}

impl<S: Storage> Replica<S> {
    /// Whether every other member is known to have durably applied `applied`, which may then be removed from the log.
    /// All members that were not removed count, including those that are down.
    ///
    /// If a member has not been reachable over links of version 2 since this process started, its progress is unknown,
    /// and the result is false.
    pub fn all_members_have(&self, applied: &AppliedSet) -> bool {
        let has = |server_id: u32| match self.applied_of(server_id) {
            Some(theirs) => theirs.includes_all(applied),
            None => seeded_bug("unknown-is-taken-for-all"),
        };
        self.catalog.present().into_iter().all(has)
    }

    /// What a server, which may be this one, is known to have durably applied. It may have more by now.
    pub fn applied_of(&self, server_id: u32) -> Option<Cow<'_, AppliedSet>> {
        if server_id == self.config.server_id {
            return Some(Cow::Borrowed(&self.durable.applied));
        }
        let linked = self.peers.established().find(|(_, session)| session.server_id == server_id);
        let reported = linked.and_then(|(_, session)| session.heartbeat.as_ref());
        reported
            .map(|heartbeat| Cow::Borrowed(&heartbeat.applied))
            .or_else(|| self.peers.progress.of(server_id, self.catalog.bases()).map(Cow::Owned))
    }

    /// Sends all known progress entries on a new link.
    pub(super) fn send_progress(&mut self, link: LinkId) {
        for entries in self.peers.progress.messages() {
            self.send(link, PeerMessage::Progress(entries));
        }
    }

    /// Handles progress entries from a peer.
    pub(super) fn take_progress(&mut self, from: LinkId, entries: Vec<MemberProgress>) {
        let mut newer = Vec::new();
        for entry in entries {
            match self.peers.progress.take(&entry) {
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
        let others = self.peers.established().filter(|(link, _)| Some(*link) != from);
        let links: Vec<(LinkId, u32)> = others.map(|(link, session)| (link, session.server_id)).collect();
        for (link, server_id) in links {
            let is_neighbour = |entry: &MemberProgress| self.peers.link_states.lists(entry.server_id, server_id);
            let needed: Vec<_> =
                entries.iter().filter(|entry| from.is_none() || !is_neighbour(entry)).cloned().collect();
            if !needed.is_empty() {
                self.send(link, PeerMessage::Progress(needed));
            }
        }
    }

    /// Floods this member's progress, if that is due and it has changed.
    pub(in crate::replica) fn flood_progress(&mut self, now: Now) {
        let waited_ms = now.mono_ms.saturating_sub(self.peers.progress_sent_ms);
        let interval_ms = self.config.timings.progress_interval_ms.saturating_mul(self.peers.size_factor);
        let is_for_later = || waited_ms < interval_ms.saturating_mul(FULLY_LINKED_INTERVALS) && self.is_linked_to_all();
        if waited_ms < interval_ms || is_for_later() {
            return;
        }
        if let Some(own) = self.peers.progress.update_own(&self.durable.applied) {
            self.peers.progress_sent_ms = now.mono_ms;
            self.forward_progress(&[own], None);
        }
    }

    fn is_linked_to_all(&self) -> bool {
        self.reachable_servers()
            .into_iter()
            .all(|server_id| server_id == self.config.server_id || self.peers.is_linked(server_id))
    }

    /// After a heartbeat on `link`, records the origins of which that member has more, and since when. It checks only
    /// that member, because every member sends heartbeats.
    pub(super) fn note_lags(&mut self, link: LinkId, now: Now) {
        let held = self.frontier.heads.applied();
        let reported = || self.peers.sessions.values().filter_map(|session| session.heartbeat.as_ref());
        self.peers.lags.retain(|origin, lag| {
            held.seq(*origin) < lag.seq
                && reported().any(|heartbeat| held.seq(*origin) < heartbeat.applied.seq(*origin))
        });
        let Some(heartbeat) = self.peers.sessions.get(&link).and_then(|session| session.heartbeat.as_ref()) else {
            return;
        };
        for dot in heartbeat.applied.since(held).iter() {
            self.peers.lags.entry(dot.origin).or_insert(Lag { seq: dot.seq, since_ms: now.mono_ms });
        }
    }
}

/// How many write sets of `wanted` are not in `held`.
pub(in crate::replica) fn missing(held: &AppliedSet, wanted: &AppliedSet) -> u64 {
    let absent = wanted.since(held);
    absent.iter().map(|dot| dot.seq.saturating_sub(held.seq(dot.origin))).fold(0, u64::saturating_add)
}
