//! Quarantined origins: causes, alarms, and retries by an operator.
//!
//! The applied write sets of a quarantined origin stay, and are still served to peers; this node only accepts no
//! further ones. Its heartbeats list the origin, so that other members replicate around this node.

use std::collections::{BTreeMap, BTreeSet};

use polyarch_crdt::{AppliedSet, Dot, Origin};
use polyarch_model::api::Refusal;
use polyarch_model::api::event::Event;
use polyarch_model::api::health::{ForkMember, ForkSide, PauseCause, PausedView};

use super::Peers;
use crate::replica::Now;
use crate::replication::causal_buffer::CausalBuffer;

/// The origins whose feed is quarantined.
#[derive(Debug, Default)]
pub(super) struct Quarantine {
    paused: BTreeMap<Origin, Pause>,
}

/// A quarantined feed.
#[derive(Debug)]
struct Pause {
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

impl Quarantine {
    pub(super) fn contains(&self, origin: Origin) -> bool {
        self.paused.contains_key(&origin)
    }

    pub(super) fn origins(&self) -> impl Iterator<Item = Origin> {
        self.paused.keys().copied()
    }

    fn pause(&mut self, origin: Origin, cause: Cause, now: Now) {
        self.paused.insert(origin, Pause { cause, since_ms: now.wall_ms });
    }

    /// A member holds another history of an origin. Returns whether it is the first to report that.
    pub(super) fn pause_forked(&mut self, origin: Origin, dot: Dot, server_id: u32, now: Now) -> bool {
        if let Some(Pause { cause: Cause::Fork { others, .. }, .. }) = self.paused.get_mut(&origin) {
            others.insert(server_id);
            return false;
        }
        self.pause(origin, Cause::Fork { dot, others: [server_id].into() }, now);
        true
    }

    /// A write set cannot be read here. Returns the alarm.
    pub(super) fn pause_poisoned(&mut self, dot: Dot, reason: String, now: Now) -> Event {
        let cause = Cause::Poison { dot, reason };
        let alarm = cause.alarm(dot.origin);
        self.pause(dot.origin, cause, now);
        alarm
    }

    /// Write sets that depend on a quarantined origin would wait forever, and fill the buffer that other origins need.
    /// Quarantines their origins, and returns the alarms.
    pub(super) fn pause_dependent<'a>(
        &mut self,
        buffers: impl Iterator<Item = &'a CausalBuffer>,
        applied: &AppliedSet,
        now: Now,
    ) -> Vec<Event> {
        if self.paused.is_empty() {
            return Vec::new();
        }
        let is_paused = |origin: Origin| self.contains(origin);
        let waiting = buffers.flat_map(|buffer| buffer.behind(is_paused, applied));
        let dependent: BTreeMap<Origin, Origin> = waiting.filter(|(origin, _)| !is_paused(*origin)).collect();
        let mut alarms = Vec::new();
        for (origin, on) in dependent {
            let cause = Cause::Waits { on };
            alarms.push(cause.alarm(origin));
            self.pause(origin, cause, now);
        }
        alarms
    }

    /// Ends quarantines whose cause is gone: the unreadable write set has arrived from another source, or the awaited
    /// origin is no longer quarantined. Returns whether any has ended.
    pub(super) fn lift_obsolete(&mut self, applied: &AppliedSet) -> bool {
        let before = self.paused.len();
        loop {
            let is_obsolete = |pause: &Pause| match &pause.cause {
                Cause::Fork { .. } => false,
                Cause::Poison { dot, .. } => applied.includes(*dot),
                Cause::Waits { on } => !self.paused.contains_key(on),
            };
            let obsolete: Vec<Origin> =
                self.paused.iter().filter(|(_, p)| is_obsolete(p)).map(|(origin, _)| *origin).collect();
            if obsolete.is_empty() {
                return self.paused.len() < before;
            }
            obsolete.iter().for_each(|origin| drop(self.paused.remove(origin)));
        }
    }

    /// Ends the quarantine of an origin, or with `None` of all. A feed that waits for another is resumed together with
    /// it. Returns the resumed origins.
    pub(super) fn lift(&mut self, origin: Option<Origin>, applied: &AppliedSet) -> Result<Vec<Origin>, Refusal> {
        let before: Vec<Origin> = self.origins().collect();
        match origin {
            Some(origin) if !self.contains(origin) => return Err(Refusal::NotPaused(origin)),
            Some(origin) => drop(self.paused.remove(&self.root_of_waits(origin))),
            None => self.paused.clear(),
        }
        self.lift_obsolete(applied);
        Ok(before.into_iter().filter(|origin| !self.contains(*origin)).collect())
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

    pub(super) fn validate(&self) -> Result<(), &'static str> {
        for pause in self.paused.values() {
            match &pause.cause {
                Cause::Fork { others, .. } if others.is_empty() => return Err("no member has reported a fork"),
                Cause::Waits { on } if !self.contains(*on) => return Err("a quarantine waits for one that has ended"),
                _ => {}
            }
        }
        Ok(())
    }
}

impl Peers {
    pub(in crate::replica) fn is_paused(&self, origin: Origin) -> bool {
        self.quarantine.contains(origin)
    }

    pub(in crate::replica) fn paused_origins(&self) -> impl Iterator<Item = Origin> {
        self.quarantine.origins()
    }

    /// The alarms of the feeds that are quarantined now.
    pub(in crate::replica) fn pause_alarms(&self) -> Vec<Event> {
        self.quarantine.paused.iter().map(|(origin, pause)| pause.cause.alarm(*origin)).collect()
    }

    /// `held`: the staged applied-set.
    pub(in crate::replica) fn paused_views(&self, held: &AppliedSet) -> Vec<PausedView> {
        let known = self.known_of_others();
        let view = |(origin, pause): (&Origin, &Pause)| PausedView {
            origin: *origin,
            cause: self.cause_view(*origin, &pause.cause),
            since_ms: pause.since_ms,
            applied: held.seq(*origin),
            behind: known.seq(*origin).saturating_sub(held.seq(*origin)),
        };
        self.quarantine.paused.iter().map(view).collect()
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
