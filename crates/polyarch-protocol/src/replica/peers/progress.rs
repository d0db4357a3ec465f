//! The replication progress of other members, from heartbeats for linked members and from flooded entries for the rest.

use std::cell::LazyCell;
use std::collections::BTreeSet;

use polyarch_crdt::{AppliedSet, Origin};
use polyarch_model::cluster::bases::Bases;

use super::rivals::Winners;
use super::{Linker, Peers};
use crate::cluster::packed_progress::PackedProgress;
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
    pub(super) since_ms: u64,
}

/// The entries that a node with many links forwards together, once in each progress interval.
#[derive(Debug, Default)]
pub(super) struct HeldProgress {
    server_ids: BTreeSet<u32>,
    sent_ms: u64,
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

    /// Adds what members report that are reachable only through a member that does not relay.
    pub(in crate::replica) fn add_unrelayed(&self, known: &mut AppliedSet, bases: &Bases) {
        for applied in self.link_plan.unrelayed().filter_map(|server_id| self.progress.of(server_id, bases)) {
            known.join(&applied);
        }
    }

    /// Since when write sets of an origin have been known to be missing here.
    pub(in crate::replica) fn lag_since_ms(&self, origin: Origin) -> Option<u64> {
        self.lags.get(&origin).map(|lag| lag.since_ms)
    }

    /// Forgets the lags of origins of which no linked member has more any longer.
    pub(super) fn forget_unreported_lags(&mut self, held: &AppliedSet) {
        self.lags.retain(|origin, _| {
            let seq = held.seq(*origin);
            self.sessions.values().any(|session| seq < session.ahead.seq(*origin))
        });
    }

    /// After a heartbeat on `link`, records the origins of which that member has more, and since when. It checks only
    /// that member, because every member sends heartbeats.
    pub(super) fn note_lags(&mut self, link: LinkId, held: &AppliedSet, now: Now) {
        self.lags.retain(|origin, lag| held.seq(*origin) < lag.seq);
        if !self.has_many_links() {
            self.forget_unreported_lags(held);
        }
        let Some(session) = self.sessions.get(&link) else { return };
        for dot in session.ahead.iter() {
            self.lags.entry(dot.origin).or_insert(Lag { seq: dot.seq, since_ms: now.mono_ms });
        }
    }
}

impl Linker<'_> {
    /// Sends all known progress entries on a new link.
    pub(super) fn send_progress(&mut self, link: LinkId) {
        self.send_entries(&[link], self.state.progress.messages());
    }

    fn send_entries(&mut self, links: &[LinkId], messages: Vec<Vec<MemberProgress>>) {
        for entries in messages {
            let origins: usize = entries.iter().map(|entry| entry.applied.rest.len()).sum();
            let packs = self.state.is_large_cluster() && origins <= MemberProgress::ORIGINS_MAX;
            let packed = LazyCell::new(|| PackedProgress::new(&entries));
            for link in links {
                let message = if packs {
                    PeerMessage::PackedProgress(PackedProgress::clone(&packed))
                } else {
                    PeerMessage::Progress(entries.clone())
                };
                self.outbox.send(&self.state.sessions, *link, message);
            }
        }
    }

    /// Sends the held entries to the peers that do not receive all of them from their authors.
    fn forward_held_progress(&mut self, interval_ms: u64, now: Now) {
        let held = &mut self.state.held_progress;
        if held.server_ids.is_empty() || now.mono_ms.saturating_sub(held.sent_ms) < interval_ms {
            return;
        }
        held.sent_ms = now.mono_ms;
        let authors = std::mem::take(&mut held.server_ids);
        let needs_any = |peer| authors.iter().any(|id| *id != peer && !self.state.link_states.lists(*id, peer));
        let receivers = self.state.established().filter(|(_, session)| needs_any(session.server_id));
        let links: Vec<LinkId> = receivers.map(|(link, _)| link).collect();
        self.send_entries(&links, self.state.progress.messages_of(|id| authors.contains(&id)));
    }

    /// Handles progress entries from a peer.
    pub(super) fn take_progress(&mut self, from: LinkId, entries: Vec<MemberProgress>) {
        let mut newer = Vec::new();
        let mut winners = Winners::default();
        for entry in entries {
            let has_rival = self.state.progress.has_rival_of(&entry);
            let update = self.state.progress.take(&entry);
            if has_rival {
                winners.note(entry.server_id, from, update == ProgressUpdate::Newer, self.state);
            }
            match update {
                ProgressUpdate::Newer => newer.push(entry),
                ProgressUpdate::Nothing => {}
                ProgressUpdate::Invalid => {
                    self.close(from, "the peer sent invalid progress reports");
                    break;
                }
            }
        }
        for (link, authors) in winners.0 {
            self.send_entries(&[link], self.state.progress.messages_of(|id| authors.contains(&id)));
        }
        if self.state.has_many_links() {
            self.state.held_progress.server_ids.extend(newer.iter().map(|entry| entry.server_id));
        } else {
            self.forward_progress(&newer, Some(from));
        }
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
                self.send_entries(&[link], vec![needed]);
            }
        }
    }

    /// Floods this member's progress, if that is due and it has changed.
    pub(super) fn flood_progress(&mut self, now: Now) {
        let waited_ms = now.mono_ms.saturating_sub(self.state.progress_sent_ms);
        let interval_ms = self.config.timings.progress_interval_ms.saturating_mul(self.state.size_factor);
        self.forward_held_progress(interval_ms, now);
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
        let own = self.state.link_states.own();
        self.state.distances.reached(own.server_id).into_iter().all(|id| id == own.server_id || own.names(id))
    }
}

/// How many write sets of `wanted` are not in `held`.
pub(in crate::replica) fn missing(held: &AppliedSet, wanted: &AppliedSet) -> u64 {
    let absent = wanted.since(held);
    absent.iter().map(|dot| dot.seq.saturating_sub(held.seq(dot.origin))).fold(0, u64::saturating_add)
}
