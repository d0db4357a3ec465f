//! Feeds of a replica: serving them, subscribing to them, and applying the write sets that they deliver.

use std::collections::BTreeSet;

use bytes::Bytes;
use polyarch_crdt::{AppliedSet, Dot, Origin, seeded_bug};

use super::Peers;
use super::sessions::{PeerSession, Refused};
use crate::api::event::Event;
use crate::model::write_set::WriteSet;
use crate::replica::{Now, Output, Replica};
use crate::replication::LinkId;
use crate::replication::causal_buffer::{CausalBuffer, WaitingWriteSet, is_due};
use crate::replication::feed::Feed;
use crate::replication::peer::{PeerMessage, Refuse, RefuseReason, Subscribe};
use crate::replication::plan::{FeedPlanInput, Pace, Peer};
use crate::storage::Storage;

/// A refusal expires after this many [`FeedTimings::feed_stall_ms`](crate::FeedTimings::feed_stall_ms) at the latest,
/// because the peer's disk may have recovered.
const REFUSED_STALLS: u64 = 30;

impl Peers {
    /// The session whose feed is planned to deliver an origin.
    pub(in crate::replica) fn feed_session(&self, origin: Origin) -> Option<&PeerSession> {
        self.feed_plan.link_of(origin).and_then(|link| self.sessions.get(&link))
    }

    /// Whether write sets may arrive on any feed.
    pub(in crate::replica) fn is_fed(&self) -> bool {
        self.sessions.values().any(PeerSession::is_fed)
    }
}

impl<S: Storage> Replica<S> {
    pub(super) fn serve(&mut self, link: LinkId, subscribe: Subscribe) {
        if let Some(session) = self.peers.sessions.get_mut(&link) {
            session.serving = subscribe.origins.iter().map(|(origin, _)| *origin).collect();
        }
        self.output(Output::Serve(link, Feed::new(subscribe)));
    }

    /// Wakes the feeds that serve any of these origins; the others would read the log for nothing.
    pub(in crate::replica) fn wake_feeds(&mut self, origins: &BTreeSet<Origin>) {
        let serves = |session: &PeerSession| origins.iter().any(|origin| session.serving.contains(origin));
        let woken = self.peers.sessions.iter().filter(|(_, session)| serves(session));
        // What is durable needs nothing more of the log.
        self.outputs.extend_immediate(woken.map(|(link, _)| Output::FeedMore(*link)));
    }

    pub(super) fn refused(&mut self, link: LinkId, refuse: &Refuse, now: Now) {
        let Some(session) = self.peers.sessions.get_mut(&link) else { return };
        let server_id = session.server_id;
        let is_current = refuse.subscription == session.subscription;
        let asked = is_current.then(|| session.subscribed.remove(&refuse.origin)).flatten();
        // The refusal applies to the subscribed position. More may have arrived from another source meanwhile.
        let Some(seq) = asked else { return };
        let refused = Refused { seq, since_ms: now.mono_ms, reason: refuse.reason };
        session.refused.insert(refuse.origin, refused);
        self.peers.feed_plan.leave(refuse.origin, link);
        match refuse.reason {
            RefuseReason::Fork(dot) => {
                self.pause_forked(refuse.origin, dot, server_id, now);
            }
            RefuseReason::LogRemoved | RefuseReason::LogUnreadable => {
                self.event(Event::NotFed { origin: refuse.origin, server_id });
            }
        }
        // The next tick chooses other feeds, once for all refusals: a member that missed thousands of epochs receives a
        // refusal for each.
    }

    /// Plans the feeds again, and subscribes where the plan changed.
    pub(in crate::replica) fn replan(&mut self, now: Now) {
        self.expire_refusals(now);
        self.pause_dependent_origins(now);
        let exhausted = self.exhausted_feeds();
        exhausted.iter().for_each(|(origin, link)| self.peers.feed_plan.leave(*origin, *link));
        let applied = self.frontier.heads.applied();
        let mut unfed: BTreeSet<Origin> = self.peers.paused.keys().copied().collect();
        unfed.extend(self.writes.open_origin().into_iter().chain(self.leading_origin()));
        let links: Vec<LinkId> = self.peers.established().map(|(link, _)| link).collect();
        let sources: Vec<(LinkId, u32, Pace, AppliedSet)> = self
            .peers
            .established()
            // A node with a full disk subscribes to nothing: arriving write sets would be dropped, and are requested
            // again later.
            .filter(|_| !self.is_too_full_to_replicate())
            .filter_map(|(link, session)| {
                let heartbeat = session.heartbeat.as_ref()?;
                let is_feedable =
                    |dot: &Dot| !session.refused.contains_key(&dot.origin) && !exhausted.contains(&(dot.origin, link));
                let beyond = heartbeat.applied.beyond(applied.base());
                let feedable = match session.refused.is_empty() && exhausted.is_empty() {
                    true => beyond,
                    false => beyond.iter().filter(is_feedable).collect(),
                };
                Some((link, session.server_id, session.pace, feedable))
            })
            .collect();
        let peers: Vec<Peer<'_>> = sources
            .iter()
            .map(|(link, server_id, pace, applied)| Peer { link: *link, server_id: *server_id, applied, pace: *pace })
            .collect();
        let stall_ms = self.config.timings.feeds.feed_stall_ms;
        let (mut awaited, mut awaited_elsewhere) = (Vec::new(), Vec::new());
        for (link, session) in &self.peers.sessions {
            let Some(since) = now.mono_ms.checked_sub(session.pace.stall_ms(stall_ms)) else { continue };
            for origin in session.waiting.awaited(applied, since) {
                if session.refuses(origin) { &mut awaited_elsewhere } else { &mut awaited }.push((origin, *link));
            }
        }
        let input = FeedPlanInput {
            me: self.config.server_id,
            leader: self.catalog.certification().leader().map(|leader| leader.server_id),
            distances: &self.peers.distances,
            applied,
            unfed: &unfed,
            peers: &peers,
            awaited: &awaited,
            awaited_elsewhere: &awaited_elsewhere,
            in_snapshot: &self.origins_in_snapshot(),
            now_ms: now.mono_ms,
        };
        let mut actions = self.peers.feed_plan.update(&input, &self.config.timings.feeds);
        // A feed is not restarted only to drop closed epochs.
        let base = applied.base().cloned();
        let planned: BTreeSet<Origin> = base.iter().flat_map(|_| actions.origins.values().flatten().copied()).collect();
        let is_over = |origin: &Origin| {
            let is_closed = base.as_ref().is_some_and(|base| base.epoch(*origin).is_some());
            is_closed && !planned.contains(origin) && !unfed.contains(origin)
        };
        let is_fetching = self.fetches_snapshot_from().is_some();
        for link in links {
            let wanted = actions.origins.remove(&link).unwrap_or_default();
            let is_full = self.is_too_full_to_replicate();
            let is_held = |s: &PeerSession| is_full && s.is_fed();
            let is_other = |s: &PeerSession| {
                wanted.iter().any(|origin| !s.subscribed.contains_key(origin))
                    || s.subscribed.keys().any(|origin| !wanted.contains(origin) && !is_over(origin))
            };
            let Some(session) = self.peers.sessions.get_mut(&link) else { continue };
            // A change waits for the end of a group that is still arriving: a new subscription would discard it.
            // The last bytes of a replaced subscription also look like a group, so the peer must have something to send.
            let applied = self.frontier.heads.applied();
            let is_receiving = session.pace.is_receiving_group(stall_ms, now.mono_ms)
                && session.subscribed.keys().any(|origin| session.has_more_of(*origin, applied));
            // A change also waits for a snapshot if it would repeat waiting write sets, which compete for the bandwidth.
            let awaits_snapshot = is_fetching && !session.waiting.is_empty();
            let may_change = !awaits_snapshot && !is_receiving;
            if may_change && actions.stalled.contains(&link) && !seeded_bug("slow-feed-is-stalled") {
                session.pace.stalled();
            }
            if is_held(session) || (may_change && (is_other(session) || actions.restart.contains(&link))) {
                self.subscribe(link, wanted, now);
            }
        }
    }

    /// Whether the origin's feed is delivering, and its peer has more of the origin.
    fn is_arriving(&self, origin: Origin, now: Now) -> bool {
        self.peers.feed_session(origin).is_some_and(|session| {
            session.has_more_of(origin, self.frontier.heads.applied())
                && session.pace.is_delivering(self.config.timings.feeds.feed_stall_ms, now.mono_ms)
        })
    }

    fn expire_refusals(&mut self, now: Now) {
        let applied = self.frontier.heads.applied();
        let forget_ms = self.config.timings.feeds.feed_stall_ms.saturating_mul(REFUSED_STALLS);
        let is_fetching = self.fetches_snapshot_from().is_some();
        // Progress does not cancel the refusal of an origin that is arriving on another link. Each group would
        // otherwise move the origin to the refusing peer and back, which resets both feeds.
        let refused = self.peers.sessions.values().flat_map(|session| session.refused.keys().copied());
        let arriving: BTreeSet<Origin> = refused.filter(|origin| self.is_arriving(*origin, now)).collect();
        for session in self.peers.sessions.values_mut() {
            // A new request repeats the write sets that wait on the link, which would compete with the snapshot.
            let forget_ms = if is_fetching && !session.waiting.is_empty() { u64::MAX } else { forget_ms };
            let is_valid = |origin: &Origin, r: &mut Refused| {
                let is_outdated = applied.seq(*origin) > r.seq && !arriving.contains(origin);
                let is_obsolete = is_outdated || now.mono_ms.saturating_sub(r.since_ms) >= forget_ms;
                !is_obsolete || seeded_bug("refusals-stand")
            };
            session.refused.retain(is_valid);
        }
    }

    /// Restarts the feeds that would still deliver write sets that have arrived from another source.
    pub(super) fn resubscribe_to(&mut self, gained: &AppliedSet, now: Now) {
        let brings = |session: &PeerSession| gained.iter().any(|dot| session.subscribed.contains_key(&dot.origin));
        let links: Vec<(LinkId, BTreeSet<Origin>)> = self
            .peers
            .established()
            .filter(|(_, s)| brings(s))
            .map(|(link, s)| (link, s.subscribed.keys().copied().collect()))
            .collect();
        for (link, subscribed) in links {
            self.subscribe(link, subscribed, now);
        }
    }

    fn subscribe(&mut self, link: LinkId, wanted: BTreeSet<Origin>, now: Now) {
        let Some(session) = self.peers.sessions.get_mut(&link) else { return };
        session.subscription += 1;
        session.pace.subscribed(now.mono_ms);
        // The new stream begins at the applied-set, so it repeats the waiting write sets.
        session.waiting = CausalBuffer::default();
        let owed = std::mem::take(&mut session.owed);
        let subscription = session.subscription;
        let heads = |origin| (origin, self.frontier.heads.head(origin));
        let origins: Vec<_> = wanted.into_iter().map(heads).collect();
        session.subscribed = origins.iter().map(|(origin, head)| (*origin, head.seq)).collect();
        self.send(link, PeerMessage::Subscribe(Subscribe { subscription, origins }));
        (0..owed).for_each(|_| self.output(Output::GroupTaken(link)));
    }

    /// Records the transport's estimate of a link's round-trip time, from which the link's timeouts are derived.
    pub fn set_round_trip(&mut self, link: LinkId, round_trip_ms: u64) {
        if let Some(session) = self.peers.sessions.get_mut(&link).filter(|_| !seeded_bug("slow-feed-is-stalled")) {
            session.pace.round_trip_ms = round_trip_ms;
        }
    }

    pub(in crate::replica) fn feed_progress(&mut self, link: LinkId, now: Now) {
        if let Some(session) = self.peers.sessions.get_mut(&link).filter(|_| !seeded_bug("slow-feed-is-stalled")) {
            session.pace.received_part(now.mono_ms);
        }
    }

    pub(in crate::replica) fn feed_group(&mut self, link: LinkId, subscription: u64, write_sets: Vec<Bytes>, now: Now) {
        let Some(session) = self.peers.sessions.get_mut(&link) else { return };
        let held_up_changes = session.pace.finish_frame();
        if session.established.is_some() && session.subscription == subscription {
            if !write_sets.is_empty() {
                session.pace.received_group(now.mono_ms);
            }
            for bytes in write_sets {
                if self.take(link, bytes, now) {
                    break;
                }
            }
            self.take_waiting(now);
        }
        if let Some(session) = self.peers.sessions.get_mut(&link) {
            session.owed += 1;
        }
        self.return_group_credits();
        if held_up_changes {
            self.replan(now);
        }
    }

    /// Skips, applies or buffers one write set from a feed. Returns whether the rest of the group must be discarded.
    fn take(&mut self, link: LinkId, bytes: Bytes, now: Now) -> bool {
        let Some(session) = self.peers.sessions.get(&link) else { return true };
        let write_set = match WriteSet::peek_dot(&bytes) {
            Ok(dot) if self.frontier.heads.applied().includes(dot) => {
                self.counters.skipped += 1;
                self.counters.returned += u64::from(dot.origin.server_id == self.config.server_id);
                return false;
            }
            Ok(dot) if seeded_bug("drop-by-origin") && dot.origin.server_id == self.config.server_id => return false,
            // Neither decoded nor checked: a peer can affect only the origins that it was asked for.
            Ok(dot) if !session.subscribed.contains_key(&dot.origin) || self.peers.paused.contains_key(&dot.origin) => {
                self.counters.skipped += 1;
                return false;
            }
            Ok(dot) => match WriteSet::decode(&bytes) {
                Ok(write_set) => write_set,
                Err(error) => return self.poison(dot, error.to_string(), now),
            },
            Err(error) => {
                self.unreadable(link, &error.to_string(), now);
                return true;
            }
        };
        if write_set.dot.origin.server_id == self.config.server_id {
            let from = session.server_id;
            self.note_losses(from, &[write_set.dot].into_iter().collect(), now);
        }
        let Some(session) = self.peers.sessions.get_mut(&link) else { return true };
        let applied = self.frontier.heads.applied();
        let dot = write_set.dot;
        let last = applied.seq(dot.origin).max(session.waiting.last_seq(dot.origin).unwrap_or(0));
        if dot.seq <= last {
            self.counters.skipped += 1;
            return false;
        }
        if dot.seq != last + 1 {
            self.close(link, "the peer's feed has a gap");
            self.replan(now);
            return true;
        }
        if session.waiting.last_seq(dot.origin).is_none() && is_due(&write_set, applied) {
            if let Some(reason) = self.invalid_base_reason(&write_set) {
                return self.poison(dot, reason, now);
            }
            let result = self.commit_remote(&write_set, &bytes, now);
            return self.is_stopped_by(result, bytes.len(), now);
        }
        session.waiting.push(WaitingWriteSet { write_set, bytes, since_ms: now.mono_ms });
        false
    }

    /// Quarantines an origin's feed; the other feeds continue.
    fn poison(&mut self, dot: Dot, reason: String, now: Now) -> bool {
        self.pause_poisoned(dot, reason, now);
        self.replan(now);
        true
    }

    /// Applies the buffered write sets of all links whose dependencies are now applied.
    pub(super) fn take_waiting(&mut self, now: Now) {
        loop {
            let applied = self.frontier.heads.applied();
            let Some(due) = self
                .peers
                .sessions
                .values_mut()
                .filter(|s| !s.waiting.is_empty())
                .find_map(|s| s.waiting.pop_due(applied))
            else {
                return;
            };
            if let Some(reason) = self.invalid_base_reason(&due.write_set) {
                self.poison(due.write_set.dot, reason, now);
                continue;
            }
            let result = self.commit_remote(&due.write_set, &due.bytes, now);
            if self.is_stopped_by(result, due.bytes.len(), now) {
                return;
            }
        }
    }

    fn return_group_credits(&mut self) {
        let max = self.config.limits.feed_waiting_bytes_max;
        let mut taken = Vec::new();
        for (link, session) in &mut self.peers.sessions {
            if session.waiting.bytes() <= max {
                taken.extend(std::iter::repeat_n(*link, std::mem::take(&mut session.owed)));
            }
        }
        taken.into_iter().for_each(|link| self.output(Output::GroupTaken(link)));
    }
}
