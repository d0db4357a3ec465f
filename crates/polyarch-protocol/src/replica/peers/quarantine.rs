//! Quarantined origins: causes, alarms, and retries by an operator.
//!
//! The applied write sets of a quarantined origin stay, and are still served to peers; this node only accepts no
//! further ones. Its heartbeats list the origin, so that other members replicate around this node.

use std::collections::{BTreeMap, BTreeSet};

use polyarch_crdt::{Dot, Origin};

use super::Peers;
use crate::api::Refusal;
use crate::api::event::Event;
use crate::api::health::{ForkMember, ForkSide, PauseCause, PausedView};
use crate::replica::{Now, Replica};
use crate::replication::LinkId;
use crate::storage::Storage;

/// A quarantined feed.
#[derive(Debug)]
pub(super) struct Pause {
    cause: Cause,
    /// Unix milliseconds.
    since_ms: u64,
}

#[derive(Debug)]
enum Cause {
    /// `others` reported a different history.
    Fork {
        dot: Dot,
        others: BTreeSet<u32>,
    },
    Poison {
        dot: Dot,
        reason: String,
    },
    Waits {
        on: Origin,
    },
}

impl Cause {
    /// The alarm of an origin that is quarantined for this cause.
    fn alarm(&self, origin: Origin) -> Event {
        match self {
            Self::Fork { dot, others } => {
                Event::Fork { dot: *dot, server_id: *others.first().expect("a member said so") }
            }
            Self::Poison { reason, .. } => Event::Poisoned { origin, reason: reason.clone() },
            Self::Waits { on } => {
                Event::Poisoned { origin, reason: format!("it depends on {on}, whose feed is quarantined") }
            }
        }
    }
}

impl Peers {
    pub(in crate::replica) fn is_paused(&self, origin: Origin) -> bool {
        self.paused.contains_key(&origin)
    }

    pub(in crate::replica) fn paused_origins(&self) -> impl Iterator<Item = Origin> {
        self.paused.keys().copied()
    }

    /// The alarms of the feeds that are quarantined now.
    pub(in crate::replica) fn pause_alarms(&self) -> Vec<Event> {
        self.paused.iter().map(|(origin, pause)| pause.cause.alarm(*origin)).collect()
    }

    fn pause(&mut self, origin: Origin, cause: Cause, now: Now) {
        self.paused.insert(origin, Pause { cause, since_ms: now.wall_ms });
        self.gossip.changed = true;
    }

    /// The origin at the end of a quarantined origin's chain of waits; the origin itself if it waits for none.
    fn root_of_waits(&self, mut origin: Origin) -> Origin {
        // A quarantine only waits for an older one, so the chain ends. The loop is bounded anyway.
        for _ in 0..self.paused.len() {
            match self.paused.get(&origin).map(|pause| &pause.cause) {
                Some(Cause::Waits { on }) => origin = *on,
                _ => break,
            }
        }
        origin
    }

    fn fork_members(&self, origin: Origin, others: &BTreeSet<u32>) -> Vec<ForkMember> {
        let stopped = self.established().filter_map(|(_, session)| {
            let heartbeat = session.heartbeat.as_ref()?;
            heartbeat.paused.contains(&origin).then_some((session.server_id, ForkSide::Stopped))
        });
        let mut sides: BTreeMap<u32, ForkSide> = stopped.collect();
        sides.extend(others.iter().map(|server_id| (*server_id, ForkSide::Other)));
        sides.into_iter().map(|(server_id, side)| ForkMember { server_id, side }).collect()
    }

    fn cause_view(&self, origin: Origin, cause: &Cause) -> PauseCause {
        match cause {
            Cause::Fork { dot, others } => PauseCause::Fork { dot: *dot, members: self.fork_members(origin, others) },
            Cause::Poison { dot, reason } => PauseCause::Poison { dot: *dot, reason: reason.clone() },
            Cause::Waits { on } => PauseCause::Waits { on: *on },
        }
    }
}

impl<S: Storage> Replica<S> {
    /// A member holds another history of an origin.
    pub(super) fn pause_forked(&mut self, origin: Origin, dot: Dot, server_id: u32, now: Now) {
        match self.peers.paused.get_mut(&origin) {
            Some(Pause { cause: Cause::Fork { others, .. }, .. }) => {
                others.insert(server_id);
            }
            _ => self.peers.pause(origin, Cause::Fork { dot, others: [server_id].into() }, now),
        }
        self.event(Event::Fork { dot, server_id });
    }

    /// A write set cannot be read here.
    pub(super) fn pause_poisoned(&mut self, dot: Dot, reason: String, now: Now) {
        let cause = Cause::Poison { dot, reason };
        self.event(cause.alarm(dot.origin));
        self.peers.pause(dot.origin, cause, now);
    }

    /// Write sets that depend on a quarantined origin would wait forever, and fill the buffer that other origins need.
    pub(super) fn pause_dependent_origins(&mut self, now: Now) {
        self.lift_obsolete_pauses();
        if self.peers.paused.is_empty() {
            return;
        }
        let applied = self.frontier.heads.applied();
        let is_paused = |origin: Origin| self.peers.paused.contains_key(&origin);
        let waiting = self.peers.sessions.values().flat_map(|s| s.waiting.behind(is_paused, applied));
        let dependent: BTreeMap<Origin, Origin> = waiting.filter(|(origin, _)| !is_paused(*origin)).collect();
        for (origin, on) in dependent {
            let cause = Cause::Waits { on };
            self.event(cause.alarm(origin));
            self.peers.pause(origin, cause, now);
        }
    }

    /// Ends quarantines whose cause is gone: the unreadable write set has arrived from another source, or the awaited
    /// origin is no longer quarantined.
    fn lift_obsolete_pauses(&mut self) {
        let applied = self.frontier.heads.applied();
        loop {
            let is_obsolete = |pause: &Pause| match &pause.cause {
                Cause::Fork { .. } => false,
                Cause::Poison { dot, .. } => applied.includes(*dot),
                Cause::Waits { on } => !self.peers.paused.contains_key(on),
            };
            let obsolete: Vec<Origin> =
                self.peers.paused.iter().filter(|(_, p)| is_obsolete(p)).map(|(origin, _)| *origin).collect();
            if obsolete.is_empty() {
                return;
            }
            self.peers.gossip.changed = true;
            obsolete.iter().for_each(|origin| drop(self.peers.paused.remove(origin)));
        }
    }

    /// Resumes the feed of an origin, or with `None` all quarantined feeds. A feed that waits for another is resumed
    /// together with it. Returns the resumed origins.
    pub(in crate::replica) fn retry_origin(
        &mut self,
        origin: Option<Origin>,
        now: Now,
    ) -> Result<Vec<Origin>, Refusal> {
        let before: Vec<Origin> = self.peers.paused.keys().copied().collect();
        match origin {
            Some(origin) if !self.peers.paused.contains_key(&origin) => return Err(Refusal::NotPaused(origin)),
            Some(origin) => drop(self.peers.paused.remove(&self.peers.root_of_waits(origin))),
            None => self.peers.paused.clear(),
        }
        self.lift_obsolete_pauses();
        let lifted: Vec<Origin> = before.into_iter().filter(|origin| !self.peers.paused.contains_key(origin)).collect();
        for session in self.peers.sessions.values_mut() {
            session.refused.retain(|origin, _| !lifted.contains(origin));
        }
        if !lifted.is_empty() {
            self.peers.gossip.changed = true;
            self.event(Event::FeedsRetried { origins: lifted.clone() });
            self.replan(now);
        }
        Ok(lifted)
    }

    /// Peers that have quarantined an origin and have no more of it than this node. They must not feed that origin.
    pub(super) fn exhausted_feeds(&self) -> Vec<(Origin, LinkId)> {
        let applied = self.frontier.heads.applied();
        let of = |(link, heartbeat): (LinkId, &crate::replication::peer::Heartbeat)| -> Vec<(Origin, LinkId)> {
            let stopped = heartbeat.paused.iter().filter(|o| heartbeat.applied.seq(**o) <= applied.seq(**o));
            stopped.map(|origin| (*origin, link)).collect()
        };
        self.peers.established().filter_map(|(link, s)| Some((link, s.heartbeat.as_ref()?))).flat_map(of).collect()
    }

    pub(in crate::replica) fn paused_views(&self) -> Vec<PausedView> {
        let (known, held) = (self.peers.known_of_others(), self.frontier.heads.applied());
        let view = |(origin, pause): (&Origin, &Pause)| PausedView {
            origin: *origin,
            cause: self.peers.cause_view(*origin, &pause.cause),
            since_ms: pause.since_ms,
            applied: held.seq(*origin),
            behind: known.seq(*origin).saturating_sub(held.seq(*origin)),
        };
        self.peers.paused.iter().map(view).collect()
    }
}
