//! Sending and receiving heartbeats.
//!
//! A heartbeat carries only the origins that have advanced. It causes a new feed plan only for an origin whose feed is
//! missing or about to move, and other progress waits for the next tick.
//!
//! A node that receives a heartbeat at least half an interval after its own last one sends its next immediately, in the
//! acknowledging packet. All idle nodes therefore wake together.

use std::collections::BTreeSet;
use std::sync::Arc;

use polyarch_crdt::{AppliedSet, Base, Dot, seeded_bug};
use polyarch_model::storage::LogPosition;

use super::queries::Queries;
use super::sessions::PeerSession;
use super::{Gossiper, Peers};
use crate::replica::Now;
use crate::replication::LinkId;
use crate::replication::peer::{Heartbeat, HeartbeatDelta, PeerMessage};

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

/// What follows from a peer's heartbeat.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Heard {
    /// Whether it differs from the previous one in more than its clock and digest.
    pub(super) is_news: bool,
    /// Whether the feeds must be planned before the next tick.
    pub(super) needs_feed: bool,
    /// Whether this node has what the peer had when the link came up, or has just finished loading.
    pub(super) is_caught_up: bool,
}

/// Most links have the same previous heartbeat, and share the difference from it.
struct LastDelta {
    previous: Arc<Heartbeat>,
    delta: Option<HeartbeatDelta>,
}

impl Gossip {
    pub(super) fn validate(&self) -> Result<(), &'static str> {
        if self.received {
            return Err("a response to a heartbeat was not considered");
        }
        Ok(())
    }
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

    /// Schedules a heartbeat for a write set that became durable after the position `before`; immediately if its origin
    /// is new.
    pub(in crate::replica) fn note_durable(&mut self, dot: Dot, before: LogPosition) {
        if dot.seq == 1 {
            self.origin_starts.note(dot.origin, before);
            self.gossip.new_origins_of.insert(dot.origin.server_id);
        }
        self.gossip.changed = true;
    }
}

impl Gossiper<'_> {
    /// Keeps a peer's heartbeat. `None` if its link is gone.
    pub(super) fn record(&mut self, link: LinkId, heartbeat: Heartbeat, now: Now) -> Option<Heard> {
        let session = self.state.sessions.get_mut(&link)?;
        let first = session.first_applied.get_or_insert_with(|| heartbeat.applied.clone());
        let has_first = self.durable.applied.includes_all(first);
        let delta = session.heartbeat.as_ref().and_then(|before| heartbeat.delta_from(before));
        session.ahead = heartbeat.applied.since(self.heads.applied());
        session.heartbeat = Some(heartbeat);
        self.state.gossip.received = true;
        self.state.note_lags(link, self.heads.applied(), now);
        let is_caught_up = if self.state.loading.is_active() { self.finish_loading_if_caught_up() } else { has_first };
        Some(Heard {
            is_news: delta.as_ref().is_none_or(|delta| !delta.advanced.is_empty()),
            // The progress of origins that have a feed can wait for the next tick.
            needs_feed: delta.is_none_or(|delta| self.needs_new_feed(&delta.advanced)),
            is_caught_up,
        })
    }

    /// Returns whether the loading has ended now. Heartbeats have a digest from then on.
    pub(super) fn finish_loading_if_caught_up(&mut self) -> bool {
        if !self.state.loading.is_active() {
            return false;
        }
        let durable = &self.durable.applied;
        let server_id = self.config.server_id;
        let queries = Queries { state: self.state, server_id, catalog: self.catalog, staged: durable, durable };
        let has_all_that_is_known = queries.has_all_that_is_known();
        let Peers { loading, sessions, gossip, .. } = &mut *self.state;
        let has_ended = loading.finish_if_caught_up(sessions, self.catalog, durable, has_all_that_is_known);
        gossip.changed |= has_ended;
        has_ended
    }

    fn needs_new_feed(&self, reported: &AppliedSet) -> bool {
        let own = &self.own_origins;
        reported.iter().any(|dot| !self.state.feed_plan.is_settled(dot.origin) && !own.contains(&Some(dot.origin)))
    }

    /// Sends heartbeats that are due.
    pub(super) fn send_due(&mut self, now: Now) {
        let waited_ms = now.mono_ms.saturating_sub(self.state.gossip.sent_ms);
        let timings = &self.config.timings;
        let changed = self.state.gossip.changed && waited_ms >= self.coalesce_ms();
        // The heartbeat shares the packet that acknowledges the peer's, so idle nodes wake together, and only once.
        let answers = self.state.gossip.received && waited_ms >= timings.gossip_interval_ms / 2;
        self.state.gossip.received = false;
        let is_due = self.state.gossip.is_urgent || changed || answers || waited_ms >= timings.gossip_interval_ms;
        let is_due_for_some = self.state.gossip.has_new_link || !self.state.gossip.new_origins_of.is_empty();
        if self.has_failed || !(is_due || is_due_for_some) {
            return;
        }
        let receivers = self.state.established().filter(|(_, session)| is_due || self.awaits_heartbeat(session));
        let links: Vec<LinkId> = receivers.map(|(link, _)| link).collect();
        if is_due || links.len() == self.state.established().count() {
            self.state.gossip = Gossip { sent_ms: now.mono_ms, ..Default::default() };
        }
        self.state.gossip.has_new_link = false;
        self.state.gossip.new_origins_of.clear();
        let heartbeat = Arc::new(self.own_heartbeat(now));
        let mut last_delta = None;
        for link in links {
            self.send_heartbeat(link, &heartbeat, &mut last_delta);
        }
    }

    /// How long changes share a heartbeat. The links of a mesh grow with the square of its size, and so does this time.
    fn coalesce_ms(&self) -> u64 {
        let timings = &self.config.timings;
        let scaled_ms = timings.gossip_coalesce_ms.saturating_mul(self.state.size_factor.pow(2));
        scaled_ms.min(timings.gossip_interval_ms)
    }

    /// Whether a link is new, or its peer may not learn of a new origin from that origin's server.
    fn awaits_heartbeat(&self, session: &PeerSession) -> bool {
        let is_near =
            |server_id: u32| self.state.distances.hops(session.server_id, server_id).is_some_and(|hops| hops <= 1);
        let mut servers = self.state.gossip.new_origins_of.iter().copied();
        session.sent_heartbeat.is_none()
            || servers.any(|server_id| server_id == self.config.server_id || !is_near(server_id))
    }

    fn send_heartbeat(&mut self, link: LinkId, heartbeat: &Arc<Heartbeat>, last_delta: &mut Option<LastDelta>) {
        let Some(session) = self.state.sessions.get_mut(&link) else { return };
        let previous = session.sent_heartbeat.replace(heartbeat.clone());
        let delta = previous.and_then(|previous| {
            last_delta.take_if(|last| !Arc::ptr_eq(&last.previous, &previous));
            let last = last_delta.get_or_insert_with(|| LastDelta { delta: heartbeat.delta_from(&previous), previous });
            last.delta.clone()
        });
        let message = match delta {
            Some(delta) => PeerMessage::HeartbeatDelta(delta),
            None => Heartbeat::clone(heartbeat).message(self.base_for(&self.state.sessions[&link]).as_ref()),
        };
        self.outbox.send(&self.state.sessions, link, message);
    }

    fn own_heartbeat(&self, now: Now) -> Heartbeat {
        Heartbeat {
            applied: self.durable.applied.clone(),
            digest: self.durable.digest.filter(|_| !self.state.loading.is_active()),
            clock_ms: now.wall_ms,
            paused: self.state.quarantine.origins().collect(),
        }
    }

    /// A peer knows every base whose write set is in its durable applied-set.
    pub(super) fn note_base_in_heartbeat(&mut self, link: LinkId, applied: &AppliedSet) {
        let own = self.durable.applied.base().filter(|base| applied.includes(base.name())).cloned();
        if let Some(session) = self.state.sessions.get_mut(&link) {
            session.base = own.or(session.base.take());
        }
    }

    /// The base that a heartbeat on this link may name.
    fn base_for(&self, session: &PeerSession) -> Option<Arc<Base>> {
        if seeded_bug("base-named-to-all") { self.durable.applied.base().cloned() } else { session.base.clone() }
    }
}
