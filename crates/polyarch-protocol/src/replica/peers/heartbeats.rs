//! Sending and receiving heartbeats.

use std::collections::BTreeSet;
use std::sync::Arc;

use polyarch_crdt::{AppliedSet, Base, Dot, seeded_bug};

use super::Peers;
use super::sessions::PeerSession;
use crate::replica::{Now, Replica};
use crate::replication::LinkId;
use crate::replication::peer::{Heartbeat, PeerMessage, PeerVersion};
use crate::storage::Storage;

/// When heartbeats are due.
#[derive(Debug, Default)]
pub(super) struct Gossip {
    sent_ms: u64,
    pub(super) changed: bool,
    /// Whether to send on all links without coalescing.
    pub(super) is_urgent: bool,
    /// Whether a link is waiting for its first heartbeat.
    pub(super) has_new_link: bool,
    /// The servers that have a new origin. Peers that may need this node's feed of it must learn of it without delay.
    new_origins_of: BTreeSet<u32>,
    /// Whether the current input was a peer's heartbeat.
    received: bool,
}

impl Peers {
    /// The last heartbeat of each session.
    pub(in crate::replica) fn heartbeats(&self) -> impl Iterator<Item = &Heartbeat> {
        self.sessions.values().filter_map(|session| session.heartbeat.as_ref())
    }

    /// The applied-sets that sessions keep from heartbeats.
    pub(in crate::replica) fn applied_sets_mut(&mut self) -> impl Iterator<Item = &mut AppliedSet> {
        self.sessions.values_mut().flat_map(|session| {
            let received = session.heartbeat.as_mut().map(|heartbeat| &mut heartbeat.applied);
            received.into_iter().chain(&mut session.first_applied).chain(&mut session.load_target)
        })
    }

    /// When this node last sent heartbeats.
    pub(in crate::replica) fn heartbeat_sent_ms(&self) -> u64 {
        self.gossip.sent_ms
    }

    /// Schedules a heartbeat for a write set that became durable; immediately if its origin is new.
    pub(in crate::replica) fn note_durable(&mut self, dot: Dot) {
        if dot.seq == 1 {
            self.gossip.new_origins_of.insert(dot.origin.server_id);
        }
        self.gossip.changed = true;
    }
}

impl<S: Storage> Replica<S> {
    pub(super) fn heartbeat(&mut self, link: LinkId, mut heartbeat: Heartbeat, now: Now) {
        self.express_by_own_base(&mut heartbeat.applied);
        self.note_base_in_heartbeat(link, &heartbeat.applied);
        self.close_epoch_if_overtaken(&heartbeat.applied);
        if let Some(server_id) = self.peers.sessions.get(&link).map(|session| session.server_id) {
            self.note_losses(server_id, &heartbeat.applied, now);
        }
        self.check_digest(link, &heartbeat, now);
        self.check_clock(link, heartbeat.clock_ms, now);
        self.compare_clocks();
        let Some(session) = self.peers.sessions.get_mut(&link) else { return };
        let caught_up = session.first_applied.get_or_insert_with(|| heartbeat.applied.clone());
        let is_caught_up = self.durable.applied.includes_all(caught_up);
        let delta = session.heartbeat.as_ref().and_then(|before| heartbeat.delta_from(before));
        session.heartbeat = Some(heartbeat);
        if delta.as_ref().is_none_or(|delta| !delta.advanced.is_empty()) {
            self.ticks.note_activity();
        }
        // The progress of origins that have a feed can wait for the next tick.
        if delta.is_none_or(|delta| self.needs_new_feed(&delta.advanced)) {
            self.replan(now);
        }
        self.peers.gossip.received = true;
        self.note_lags(link, now);
        let was_loading = self.is_loading();
        self.finish_loading_if_caught_up();
        let is_caught_up = if was_loading { !self.is_loading() } else { is_caught_up };
        self.announce_member(is_caught_up, now);
    }

    fn needs_new_feed(&self, reported: &AppliedSet) -> bool {
        let own = [self.writes.open_origin(), self.leading_origin()];
        reported.iter().any(|dot| !self.peers.feed_plan.is_settled(dot.origin) && !own.contains(&Some(dot.origin)))
    }

    fn check_digest(&mut self, link: LinkId, heartbeat: &Heartbeat, now: Now) {
        let comparable = heartbeat.applied == self.durable.applied;
        let digests = (self.durable.digest, heartbeat.digest);
        let Some(session) = self.peers.sessions.get_mut(&link) else { return };
        let server_id = session.server_id;
        session.equal = match digests {
            (Some(ours), Some(theirs)) if comparable => Some(ours == theirs),
            _ => None,
        };
        match (session.equal, heartbeat.digest) {
            (Some(true), _) => self.note_equal(server_id),
            (Some(false), Some(theirs)) => self.note_different(link, server_id, theirs, now),
            _ => {}
        }
    }

    /// Sends heartbeats that are due.
    pub(in crate::replica) fn gossip(&mut self, now: Now) {
        let waited_ms = now.mono_ms.saturating_sub(self.peers.gossip.sent_ms);
        let timings = &self.config.timings;
        let changed = self.peers.gossip.changed && waited_ms >= self.coalesce_ms();
        // The heartbeat shares the packet that acknowledges the peer's, so idle nodes wake together, and only once.
        let answers = self.peers.gossip.received && waited_ms >= timings.gossip_interval_ms / 2;
        self.peers.gossip.received = false;
        let is_due = self.peers.gossip.is_urgent || changed || answers || waited_ms >= timings.gossip_interval_ms;
        let is_due_for_some = self.peers.gossip.has_new_link || !self.peers.gossip.new_origins_of.is_empty();
        if self.has_failed() || !(is_due || is_due_for_some) {
            return;
        }
        let receivers = self.peers.established().filter(|(_, session)| is_due || self.awaits_heartbeat(session));
        let links: Vec<LinkId> = receivers.map(|(link, _)| link).collect();
        if is_due || links.len() == self.peers.established().count() {
            self.peers.gossip = Gossip { sent_ms: now.mono_ms, ..Default::default() };
        }
        self.peers.gossip.has_new_link = false;
        self.peers.gossip.new_origins_of.clear();
        let heartbeat = Arc::new(self.own_heartbeat(now));
        for link in links {
            self.send_heartbeat(link, &heartbeat);
        }
    }

    /// How long changes share a heartbeat. The links of a mesh grow with the square of its size, and so does this time.
    fn coalesce_ms(&self) -> u64 {
        let timings = &self.config.timings;
        let scaled_ms = timings.gossip_coalesce_ms.saturating_mul(self.peers.size_factor.pow(2));
        scaled_ms.min(timings.gossip_interval_ms)
    }

    /// Whether a link is new, or its peer may not learn of a new origin from that origin's server.
    fn awaits_heartbeat(&self, session: &PeerSession) -> bool {
        let is_near =
            |server_id: u32| self.peers.distances.hops(session.server_id, server_id).is_some_and(|hops| hops <= 1);
        let mut servers = self.peers.gossip.new_origins_of.iter().copied();
        session.sent_heartbeat.is_none()
            || servers.any(|server_id| server_id == self.config.server_id || !is_near(server_id))
    }

    fn send_heartbeat(&mut self, link: LinkId, heartbeat: &Arc<Heartbeat>) {
        let Some(session) = self.peers.sessions.get_mut(&link) else { return };
        let previous = session.sent_heartbeat.replace(heartbeat.clone()).filter(|_| session.version >= PeerVersion::V4);
        let message = match previous.and_then(|previous| heartbeat.delta_from(&previous)) {
            Some(delta) => PeerMessage::HeartbeatDelta(delta),
            None => Heartbeat::clone(heartbeat).message(self.base_for(&self.peers.sessions[&link]).as_ref()),
        };
        self.send(link, message);
    }

    fn own_heartbeat(&self, now: Now) -> Heartbeat {
        Heartbeat {
            applied: self.durable.applied.clone(),
            digest: self.durable.digest.filter(|_| !self.is_loading()),
            clock_ms: now.wall_ms,
            paused: self.peers.paused.keys().copied().collect(),
        }
    }

    /// Records the base that a peer announced for its sets.
    pub(super) fn note_base_of(&mut self, link: LinkId, name: Dot) {
        let known = self.catalog.bases().get(name).cloned();
        if let Some(session) = self.peers.sessions.get_mut(&link) {
            session.base = known.or(session.base.take());
        }
    }

    /// A peer knows every base whose write set is in its durable applied-set.
    fn note_base_in_heartbeat(&mut self, link: LinkId, applied: &AppliedSet) {
        let own = self.durable.applied.base().filter(|base| applied.includes(base.name())).cloned();
        if let Some(session) = self.peers.sessions.get_mut(&link).filter(|session| session.version >= PeerVersion::V2) {
            session.base = own.or(session.base.take());
        }
    }

    /// The base that a heartbeat on this link may name.
    fn base_for(&self, session: &PeerSession) -> Option<Arc<Base>> {
        match seeded_bug("base-named-to-all") {
            true => self.durable.applied.base().cloned(),
            false => session.base.clone(),
        }
    }
}
