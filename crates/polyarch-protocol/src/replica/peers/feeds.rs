//! Feeds of a replica: serving them, and subscribing to them.

use std::collections::BTreeSet;

use polyarch_crdt::{AppliedSet, Dot, Origin, seeded_bug};
use polyarch_model::api::Refusal;
use polyarch_model::api::event::Event;

use super::sessions::{PeerSession, Refused, established};
use super::snapshots::Sources;
use super::{Feeder, Peers};
use crate::replica::{Now, Output};
use crate::replication::LinkId;
use crate::replication::causal_buffer::CausalBuffer;
use crate::replication::feed::Feed;
use crate::replication::peer::{Heartbeat, PeerMessage, Refuse, RefuseReason, Subscribe};
use crate::replication::plan::{FeedActions, FeedPlanInput, Peer};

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

    /// Whether no feed changes until the next event.
    pub(super) fn are_feeds_at_rest(&self) -> bool {
        let is_at_rest = |s: &PeerSession| s.ahead.is_empty() && s.refused.is_empty() && s.waiting.is_empty();
        !self.feed_plan.has_timers && self.sessions.values().all(is_at_rest)
    }

    /// The links whose feeds serve any of these origins; the others would read the log for nothing.
    pub(super) fn links_serving(&self, origins: &BTreeSet<Origin>) -> impl Iterator<Item = LinkId> {
        let serves = move |session: &PeerSession| origins.iter().any(|origin| session.serving.contains(origin));
        self.sessions.iter().filter(move |(_, session)| serves(session)).map(|(link, _)| *link)
    }

    pub(super) fn set_round_trip(&mut self, link: LinkId, round_trip_ms: u64) {
        if let Some(session) = self.sessions.get_mut(&link).filter(|_| !seeded_bug("slow-feed-is-stalled")) {
            session.pace.round_trip_ms = round_trip_ms;
        }
    }
}

impl Feeder<'_> {
    pub(super) fn serve(&mut self, link: LinkId, subscribe: Subscribe) {
        if let Some(session) = self.state.sessions.get_mut(&link) {
            session.serving = subscribe.origins.iter().map(|(origin, _)| *origin).collect();
        }
        self.outbox.push(Output::Serve(link, Feed::new(subscribe)));
    }

    pub(super) fn refused(&mut self, link: LinkId, refuse: &Refuse, now: Now) {
        let Some(session) = self.state.sessions.get_mut(&link) else { return };
        let server_id = session.server_id;
        let is_current = refuse.subscription == session.subscription;
        let asked = is_current.then(|| session.subscribed.remove(&refuse.origin)).flatten();
        // The refusal applies to the subscribed position. More may have arrived from another source meanwhile.
        let Some(seq) = asked else { return };
        let refused = Refused { seq, since_ms: now.mono_ms, reason: refuse.reason };
        session.refused.insert(refuse.origin, refused);
        session.is_extensible = false;
        self.state.feed_plan.leave(refuse.origin, link);
        match refuse.reason {
            RefuseReason::Fork(dot) => {
                self.state.gossip.changed |= self.state.quarantine.pause_forked(refuse.origin, dot, server_id, now);
                self.outbox.event(Event::Fork { dot, server_id });
            }
            RefuseReason::LogRemoved | RefuseReason::LogUnreadable => {
                self.outbox.event(Event::NotFed { origin: refuse.origin, server_id });
            }
        }
        // The next tick chooses other feeds, once for all refusals: a member that missed thousands of epochs receives a
        // refusal for each.
    }

    /// Plans the feeds again, and subscribes where the plan changed.
    pub(super) fn replan(&mut self, now: Now) {
        self.expire_refusals(now);
        self.pause_dependent_origins(now);
        let mut unfed: BTreeSet<Origin> = self.state.quarantine.origins().collect();
        unfed.extend(self.open_origin.into_iter().chain(self.leading_origin));
        let actions = self.update_plan(&unfed, now);
        self.follow_plan(actions, &unfed, now);
    }

    /// Assigns a link to each origin that is not in `unfed`.
    fn update_plan(&mut self, unfed: &BTreeSet<Origin>, now: Now) -> FeedActions {
        let exhausted = self.exhausted_feeds();
        exhausted.iter().for_each(|(origin, link)| self.state.feed_plan.leave(*origin, *link));
        let applied = self.heads.applied();
        for session in self.state.sessions.values_mut().filter(|session| !session.ahead.is_empty()) {
            session.ahead = session.ahead.since(applied);
        }
        // A node with a full disk subscribes to nothing: arriving write sets would be dropped, and are requested again
        // later.
        let offers: Vec<_> = established(&self.state.sessions)
            .filter(|_| !self.is_too_full)
            .map(|(link, session)| (link, session, withheld(link, session, &exhausted)))
            .collect();
        let mut peers = Vec::new();
        for (link, session, withheld) in &offers {
            let Some(heartbeat) = &session.heartbeat else { continue };
            peers.push(Peer {
                link: *link,
                server_id: session.server_id,
                applied: &heartbeat.applied,
                ahead: &session.ahead,
                withheld,
                base: applied.base().map(|base| &**base),
                pace: session.pace,
            });
        }
        let stall_ms = self.config.timings.feeds.feed_stall_ms;
        let (mut awaited, mut awaited_elsewhere) = (Vec::new(), Vec::new());
        for (link, session) in &self.state.sessions {
            let Some(since) = now.mono_ms.checked_sub(session.pace.stall_ms(stall_ms)) else { continue };
            for origin in session.waiting.awaited(applied, since) {
                if session.refuses(origin) { &mut awaited_elsewhere } else { &mut awaited }.push((origin, *link));
            }
        }
        let in_snapshot = self.origins_in_snapshot();
        let input = FeedPlanInput {
            me: self.config.server_id,
            leader: self.catalog.certification().leader().map(|leader| leader.server_id),
            distances: &self.state.distances,
            applied,
            unfed,
            peers: &peers,
            awaited: &awaited,
            awaited_elsewhere: &awaited_elsewhere,
            in_snapshot: &in_snapshot,
            now_ms: now.mono_ms,
        };
        self.state.feed_plan.update(&input, &self.config.timings.feeds)
    }

    /// Subscribes on the links whose feeds differ from the plan, unless the change must wait.
    fn follow_plan(&mut self, mut actions: FeedActions, unfed: &BTreeSet<Origin>, now: Now) {
        let applied = self.heads.applied();
        let stall_ms = self.config.timings.feeds.feed_stall_ms;
        let links: Vec<LinkId> = self.state.established().map(|(link, _)| link).collect();
        // A feed is not restarted only to drop closed epochs.
        let base = applied.base().cloned();
        let planned: BTreeSet<Origin> = base.iter().flat_map(|_| actions.origins.values().flatten().copied()).collect();
        let is_over = |origin: &Origin| {
            let is_closed = base.as_ref().is_some_and(|base| base.epoch(*origin).is_some());
            is_closed && !planned.contains(origin) && !unfed.contains(origin)
        };
        let is_fetching = self.state.snapshots.donor().is_some();
        for link in links {
            let wanted = actions.origins.remove(&link).unwrap_or_default();
            let Some(session) = self.state.sessions.get_mut(&link) else { continue };
            let added: Vec<Origin> =
                wanted.iter().copied().filter(|origin| !session.subscribed.contains_key(origin)).collect();
            let drops = session.subscribed.keys().any(|origin| !wanted.contains(origin) && !is_over(origin));
            // A change waits for the end of a group that is still arriving: a new subscription would discard it.
            // The last bytes of a replaced subscription also look like a group, so the peer must have something to send.
            let is_receiving = session.pace.is_receiving_group(stall_ms, now.mono_ms)
                && session.subscribed.keys().any(|origin| session.has_more_of(*origin, applied));
            // A change also waits for a snapshot if it would repeat waiting write sets, which compete for the bandwidth.
            let awaits_snapshot = is_fetching && !session.waiting.is_empty();
            let may_change = !awaits_snapshot && !is_receiving;
            if may_change && actions.stalled.contains(&link) && !seeded_bug("slow-feed-is-stalled") {
                session.pace.stalled();
            }
            let is_held = self.is_too_full && session.is_fed();
            // In a large cluster, a silent source is probably overloaded, and a restart would add to that. A feed whose
            // buffer is full continues only after a restart.
            let may_restart = session.pace.has_backed_off(self.state.size_factor) || session.owed > 0;
            let is_replaced = drops || (may_restart && actions.restart.contains(&link));
            if is_held || (may_change && is_replaced) {
                self.subscribe(link, wanted, now);
            } else if !is_replaced && self.can_extend(link, &added) {
                self.extend(link, added, now);
            } else if may_change && !added.is_empty() {
                self.subscribe(link, wanted, now);
            }
        }
    }

    /// Whether the origin's feed is delivering, and its peer has more of the origin.
    fn is_arriving(&self, origin: Origin, now: Now) -> bool {
        self.state.feed_session(origin).is_some_and(|session| {
            session.has_more_of(origin, self.heads.applied())
                && session.pace.is_delivering(self.config.timings.feeds.feed_stall_ms, now.mono_ms)
        })
    }

    fn expire_refusals(&mut self, now: Now) {
        let applied = self.heads.applied();
        let forget_ms = self.config.timings.feeds.feed_stall_ms.saturating_mul(REFUSED_STALLS);
        let is_fetching = self.state.snapshots.donor().is_some();
        // Progress does not cancel the refusal of an origin that is arriving on another link. Each group would
        // otherwise move the origin to the refusing peer and back, which resets both feeds.
        let refused = self.state.sessions.values().flat_map(|session| session.refused.keys().copied());
        let arriving: BTreeSet<Origin> = refused.filter(|origin| self.is_arriving(*origin, now)).collect();
        for session in self.state.sessions.values_mut() {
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
            .state
            .established()
            .filter(|(_, s)| brings(s))
            .map(|(link, s)| (link, s.subscribed.keys().copied().collect()))
            .collect();
        for (link, subscribed) in links {
            self.subscribe(link, subscribed, now);
        }
    }

    fn subscribe(&mut self, link: LinkId, wanted: BTreeSet<Origin>, now: Now) {
        let Some(session) = self.state.sessions.get_mut(&link) else { return };
        session.subscription += 1;
        session.is_extensible = true;
        session.pace.subscribed(now.mono_ms);
        // The new stream begins at the applied-set, so it repeats the waiting write sets.
        session.waiting = CausalBuffer::default();
        let owed = std::mem::take(&mut session.owed);
        let subscription = session.subscription;
        let heads = |origin| (origin, self.heads.head(origin));
        let origins: Vec<_> = wanted.into_iter().map(heads).collect();
        session.subscribed = origins.iter().map(|(origin, head)| (*origin, head.seq)).collect();
        self.outbox.send(&self.state.sessions, link, PeerMessage::Subscribe(Subscribe { subscription, origins }));
        (0..owed).for_each(|_| self.outbox.push(Output::GroupTaken(link)));
    }

    /// Peers that have quarantined an origin and have no more of it than this node. They must not feed that origin.
    fn exhausted_feeds(&self) -> Vec<(Origin, LinkId)> {
        let applied = self.heads.applied();
        let of = |(link, heartbeat): (LinkId, &Heartbeat)| -> Vec<(Origin, LinkId)> {
            let stopped = heartbeat.paused.iter().filter(|o| heartbeat.applied.seq(**o) <= applied.seq(**o));
            stopped.map(|origin| (*origin, link)).collect()
        };
        self.state.established().filter_map(|(link, s)| Some((link, s.heartbeat.as_ref()?))).flat_map(of).collect()
    }

    fn pause_dependent_origins(&mut self, now: Now) {
        let applied = self.heads.applied();
        self.state.gossip.changed |= self.state.quarantine.lift_obsolete(applied);
        let buffers = self.state.sessions.values().map(|session| &session.waiting);
        for alarm in self.state.quarantine.pause_dependent(buffers, applied, now) {
            self.state.gossip.changed = true;
            self.outbox.event(alarm);
        }
    }

    /// Quarantines the origin of a write set that cannot be applied here; the other feeds continue.
    pub(super) fn poison(&mut self, dot: Dot, reason: String, now: Now) {
        let alarm = self.state.quarantine.pause_poisoned(dot, reason, now);
        self.outbox.event(alarm);
        self.state.gossip.changed = true;
        self.replan(now);
    }

    /// Resumes the feed of an origin, or with `None` all quarantined feeds. Returns the resumed origins.
    pub(super) fn retry(&mut self, origin: Option<Origin>, now: Now) -> Result<Vec<Origin>, Refusal> {
        let lifted = self.state.quarantine.lift(origin, self.heads.applied())?;
        for session in self.state.sessions.values_mut() {
            session.refused.retain(|origin, _| !lifted.contains(origin));
        }
        if !lifted.is_empty() {
            self.state.gossip.changed = true;
            self.outbox.event(Event::FeedsRetried { origins: lifted.clone() });
            self.replan(now);
        }
        Ok(lifted)
    }

    /// Requests a snapshot if other members have write sets that no link could feed for a while. `can_store`: whether
    /// the storage works and has space, which the log and the checkpoints need first.
    pub(super) fn fetch_when_unfed(&mut self, can_store: bool, now: Now) {
        let donor = self.state.snapshots.choose_donor(&self.sources(), now).filter(|_| can_store);
        let is_new = self.heads.applied().is_empty();
        let stall_ms = self.config.timings.feeds.feed_stall_ms;
        if let Some((link, from)) = self.state.snapshots.begin_if_due(donor, is_new, stall_ms, now) {
            self.outbox.event(Event::SnapshotBegun { from });
            self.outbox.push(Output::FetchSnapshot(link));
        }
    }

    /// The origins that only a snapshot can bring, if one is due or being fetched.
    fn origins_in_snapshot(&self) -> Vec<Origin> {
        if self.state.snapshots.is_expected() { self.sources().unfed_origins() } else { Vec::new() }
    }

    fn sources(&self) -> Sources<'_> {
        Sources {
            sessions: &self.state.sessions,
            quarantine: &self.state.quarantine,
            applied: self.heads.applied(),
            open_origin: self.open_origin,
            is_too_full: self.is_too_full,
        }
    }
}

/// The origins that a peer does not feed, in order.
fn withheld(link: LinkId, session: &PeerSession, exhausted: &[(Origin, LinkId)]) -> Vec<Origin> {
    let mut origins: Vec<Origin> = session.refused.keys().copied().collect();
    origins.extend(exhausted.iter().filter(|(_, on)| *on == link).map(|(origin, _)| *origin));
    origins.sort();
    origins
}
