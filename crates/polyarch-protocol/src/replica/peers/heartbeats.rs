//! Sending and receiving heartbeats.

use std::sync::Arc;

use polyarch_crdt::Base;

use crate::replica::{Now, Replica};
use crate::replication::LinkId;
use crate::replication::peer::Heartbeat;
use crate::storage::Storage;

/// When heartbeats are due.
#[derive(Debug, Default)]
pub(in crate::replica) struct Gossip {
    pub(in crate::replica) sent_ms: u64,
    pub(in crate::replica) changed: bool,
    /// Do not wait to share it: a new origin, or a link.
    pub(in crate::replica) at_once: bool,
    /// This event was a peer's heartbeat.
    pub(in crate::replica) heard: bool,
}

impl<S: Storage> Replica<S> {
    pub(super) fn heartbeat(&mut self, link: LinkId, mut heartbeat: Heartbeat, now: Now) {
        self.express_by_own_base(&mut heartbeat.applied);
        self.note_base_of_heard(link, &heartbeat.applied);
        self.close_epoch_if_overtaken(&heartbeat.applied);
        if let Some(server_id) = self.sessions.get(&link).map(|session| session.server_id) {
            self.note_losses(server_id, &heartbeat.applied, now);
        }
        self.check_digest(link, &heartbeat, now);
        self.check_clock(link, heartbeat.clock_ms, now);
        self.compare_clocks();
        let Some(session) = self.sessions.get_mut(&link) else { return };
        let caught_up = session.first_applied.get_or_insert_with(|| heartbeat.applied.clone());
        let is_caught_up = self.durable.applied.includes_all(caught_up);
        let is_same = |before: &Heartbeat| before.applied == heartbeat.applied && before.paused == heartbeat.paused;
        let has_changed = !session.heartbeat.as_ref().is_some_and(is_same);
        session.heartbeat = Some(heartbeat);
        if has_changed {
            self.active_ms = now.mono_ms;
            self.replan(now);
        }
        self.gossip.heard = true;
        self.note_lags(link, now);
        self.announce_member(is_caught_up, now);
    }

    fn check_digest(&mut self, link: LinkId, heartbeat: &Heartbeat, now: Now) {
        let comparable = heartbeat.applied == self.durable.applied;
        let digests = (self.durable.digest, heartbeat.digest);
        let Some(session) = self.sessions.get_mut(&link) else { return };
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
        let waited_ms = now.mono_ms.saturating_sub(self.gossip.sent_ms);
        let timings = &self.config.timings;
        let changed = self.gossip.changed && waited_ms >= timings.gossip_coalesce_ms;
        // In the packet that acknowledges the peer's heartbeat anyway: so idle nodes wake together, and once.
        let answers = self.gossip.heard && waited_ms >= timings.gossip_interval_ms / 2;
        self.gossip.heard = false;
        let is_due = self.gossip.at_once || changed || answers || waited_ms >= timings.gossip_interval_ms;
        if self.failed.is_some() || !is_due {
            return;
        }
        self.gossip = Gossip { sent_ms: now.mono_ms, ..Default::default() };
        let heartbeat = self.own_heartbeat(now);
        let links: Vec<(LinkId, Option<Arc<Base>>)> =
            self.established().map(|(link, session)| (link, self.base_for(session))).collect();
        for (link, base) in links {
            self.send(link, heartbeat.clone().message(base.as_ref()));
        }
    }

    fn own_heartbeat(&self, now: Now) -> Heartbeat {
        Heartbeat {
            applied: self.durable.applied.clone(),
            digest: self.durable.digest,
            clock_ms: now.wall_ms,
            paused: self.paused.keys().copied().collect(),
        }
    }
}
