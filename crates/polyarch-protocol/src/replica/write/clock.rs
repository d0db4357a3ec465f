//! The hybrid logical clock, and the check that this node's wall clock is fit to timestamp writes.
//!
//! A timestamp decides only between concurrent writes, in `lww` keyspaces and for settings. Causality needs no clock,
//! so a node follows the timestamps of others only as far as correct clocks can differ. Otherwise one fast clock would
//! freeze all timestamps at its value. (Rejected: quarantining the feeds of a server whose timestamps are ahead. All
//! dependent write sets would stall too, and soon the cluster would.)

use std::collections::BTreeSet;

use polyarch_crdt::{Hlc, HlcClock, Observed, Origin, expiry, seeded_bug};
use polyarch_model::api::Refusal;
use polyarch_model::api::event::Event;
use polyarch_model::frontier::Frontier;
use polyarch_model::model::write_set::WriteSet;

use super::time::Time;
use crate::replica::{Now, ReplicaConfig};

/// The clocks of this node.
#[derive(Debug)]
pub(super) struct Clock {
    hlc: HlcClock,
    pub(super) time: Time,
    /// The time as [`expiry::clock`] follows it.
    pub(super) wall_ms: u64,
    /// The time of the last input.
    exact_ms: u64,
    /// The monotonic clock of the last input.
    mono_ms: u64,
    ahead: Option<ClockAhead>,
    /// Origins for which a timestamp far in the future was reported.
    reported_ahead: BTreeSet<Origin>,
    /// The names of the active alarms that were logged.
    logged: Vec<&'static str>,
}

/// This node's clock is far ahead of a majority.
#[derive(Debug, Clone, PartialEq, Eq)]
struct ClockAhead {
    /// The least offset from these members, in milliseconds.
    ahead_ms: u64,
    /// The members, in order.
    of: Vec<u32>,
    /// Whether this clock has jumped away from theirs. Otherwise they may all be behind.
    has_jumped: bool,
}

/// The clock of a linked server.
#[derive(Debug, Clone, Copy)]
pub(super) struct LinkedClock {
    pub(super) server_id: u32,
    /// The least that it is ahead of this node's clock, or if negative behind.
    pub(super) offset_ms: i64,
    /// When the two last agreed on this link, in [`Now::mono_ms`].
    pub(super) agreed_ms: Option<u64>,
}

impl Clock {
    pub(super) fn new(frontier: &Frontier, config: &ReplicaConfig, now: Now) -> Self {
        let mut clock = Self {
            hlc: recovered_clock(frontier, Hlc::default(), config, now.wall_ms),
            time: Time::new(config.coordination.corrects_time, now),
            wall_ms: now.wall_ms,
            exact_ms: now.wall_ms,
            mono_ms: now.mono_ms,
            ahead: None,
            reported_ahead: BTreeSet::new(),
            logged: Vec::new(),
        };
        clock.note_time(now);
        clock
    }

    /// The greatest timestamp that was issued or merged.
    pub(super) fn last(&self) -> Hlc {
        self.hlc.last()
    }

    pub(super) fn restart_after(&mut self, last: Hlc) {
        self.hlc = HlcClock::starting_after(last);
    }

    pub(super) fn next_timestamp(&mut self, now: Now) -> Hlc {
        if self.time.is_lost() { self.hlc.tick_undated() } else { self.hlc.tick(self.time.at(now)) }
    }

    pub(super) fn next_timestamp_min(&self) -> Hlc {
        let mut hlc = self.hlc.clone();
        if self.time.is_lost() { hlc.tick_undated() } else { hlc.tick(self.exact_ms) }
    }

    pub(super) fn note_time(&mut self, now: Now) {
        self.time.follow(now, self.hlc.last());
        self.exact_ms = self.time.at(now);
        self.mono_ms = now.mono_ms;
        self.wall_ms = expiry::clock(self.wall_ms, self.exact_ms);
    }

    pub(super) fn wall_ms(&self) -> u64 {
        self.wall_ms
    }

    pub(super) fn mono_ms(&self) -> u64 {
        self.mono_ms
    }

    /// Merges the timestamp of a peer's write set into the clock. Returns an event for the first timestamp of an origin
    /// that is too far ahead.
    pub(super) fn observe(&mut self, write_set: &WriteSet, config: &ReplicaConfig, now: Now) -> Option<Event> {
        let timestamp = if seeded_bug("hlc-not-merged") { Hlc::default() } else { write_set.hlc };
        let event = match self.hlc.observe(timestamp, self.time.at(now), lead_ms_max(config)) {
            Observed::TooFarAhead { ahead_ms }
                if ahead_ms > config.timings.hlc_ahead_max_ms && self.reported_ahead.insert(write_set.dot.origin) =>
            {
                Some(Event::StampAhead { dot: write_set.dot, hlc: write_set.hlc, ahead_ms })
            }
            Observed::Merged | Observed::TooFarAhead { .. } => None,
        };
        if write_set.dot.origin.server_id == config.server_id {
            // A server's timestamps only increase, across all its processes, until an operator resets them.
            self.hlc.rise_above(write_set.hlc);
            if write_set.resets_timestamps() {
                self.restart_after(write_set.hlc);
            }
        }
        event
    }

    /// Advances the clock to the frontier of an installed snapshot.
    pub(super) fn recover(&mut self, frontier: &Frontier, config: &ReplicaConfig, now: Now) {
        self.hlc = recovered_clock(frontier, self.hlc.last(), config, self.time.at(now));
    }

    pub(super) fn alarms(&self, config: &ReplicaConfig, now: Now) -> Vec<Event> {
        [self.alarm(), self.time.alarm(self.last(), now), self.stamps_alarm(config, now)]
            .into_iter()
            .flatten()
            .collect()
    }

    /// The alarms that have begun since the last call, except the one that [`Self::compare`] returns.
    pub(super) fn new_alarms(&mut self, config: &ReplicaConfig, now: Now) -> Vec<Event> {
        let mut active: Vec<Event> =
            self.time.alarm(self.last(), now).into_iter().chain(self.stamps_alarm(config, now)).collect();
        let logged = std::mem::replace(&mut self.logged, active.iter().map(Event::name).collect());
        active.retain(|alarm| !logged.contains(&alarm.name()));
        active
    }

    /// The alarm for timestamps that other nodes do not follow, so that this node wins against later writes.
    pub(super) fn stamps_alarm(&self, config: &ReplicaConfig, now: Now) -> Option<Event> {
        let hlc = self.hlc.last();
        let ahead_ms = hlc.millis().saturating_sub(self.time.at(now));
        (ahead_ms > lead_ms_max(config)).then_some(Event::OwnStampsAhead { hlc, ahead_ms })
    }

    /// The alarm for a clock that has jumped far ahead.
    fn alarm(&self) -> Option<Event> {
        let ClockAhead { ahead_ms, of, .. } = self.ahead.clone().filter(|ahead| ahead.has_jumped)?;
        Some(Event::ClockAhead { ahead_ms, of })
    }

    /// The error for certified writes while this node's clock is far ahead.
    pub(super) fn refusal(&self) -> Option<Refusal> {
        let ClockAhead { ahead_ms, of, .. } = self.ahead.clone()?;
        Some(Refusal::ClockAhead { ahead_ms, of })
    }

    /// Compares this node's clock with those of the linked servers. A member without a link counts as in agreement.
    /// Returns an event if the alarm begins or ends.
    pub(super) fn compare(
        &mut self,
        mut members: BTreeSet<u32>,
        linked: impl Iterator<Item = LinkedClock>,
        config: &ReplicaConfig,
    ) -> Option<Event> {
        members.insert(config.server_id);
        let offset_ms_min = -config.timings.hlc_ahead_max_ms.cast_signed();
        let mut behind: Vec<LinkedClock> =
            linked.filter(|clock| members.contains(&clock.server_id) && clock.offset_ms < offset_ms_min).collect();
        behind.sort_unstable_by_key(|clock| clock.server_id);
        let has_agreed = |clock: &LinkedClock| clock.agreed_ms.is_some_and(|at_ms| self.time.has_jumped_since(at_ms));
        let ahead = (2 * behind.len() > members.len()).then(|| ClockAhead {
            ahead_ms: behind.iter().map(|clock| clock.offset_ms.unsigned_abs()).min().unwrap_or(0),
            of: behind.iter().map(|clock| clock.server_id).collect(),
            has_jumped: behind.iter().any(has_agreed),
        });
        let had_alarm = self.alarm().is_some();
        self.ahead = ahead;
        match self.alarm() {
            Some(alarm) if !had_alarm => Some(alarm),
            None if had_alarm && self.ahead.is_none() => Some(Event::ClockRight),
            _ => None,
        }
    }

    /// Checks what must hold between two inputs.
    pub(super) fn validate(&self) -> Result<(), &'static str> {
        if self.ahead.as_ref().is_some_and(|ahead| ahead.of.is_empty() || ahead.ahead_ms == 0) {
            return Err("writes are rejected for a clock that is ahead of no member");
        }
        self.time.validate()
    }
}

/// How far a timestamp may be ahead of the time, and still advance this node's timestamps.
fn lead_ms_max(config: &ReplicaConfig) -> u64 {
    config.timings.hlc_ahead_max_ms.min(2 * config.timings.clock_offset_max_ms)
}

/// The clock after a recovery or a snapshot merge, which is also after `last`. It continues after the greatest
/// timestamp of its own server, however far ahead, so that no timestamp is issued twice. The timestamps of other
/// servers are merged as if they arrived now.
fn recovered_clock(frontier: &Frontier, last: Hlc, config: &ReplicaConfig, now_ms: u64) -> HlcClock {
    let mut clock = if seeded_bug("own-stamps-forgotten") {
        HlcClock::starting_after(last)
    } else {
        HlcClock::starting_after(last.max(frontier.greatest_stamp(config.server_id)))
    };
    for timestamp in frontier.stamps().chain([frontier.hlc]) {
        // A timestamp that is too far ahead was reported when it arrived.
        let _ = clock.observe(timestamp, now_ms, lead_ms_max(config));
    }
    clock
}

#[cfg(test)]
mod tests {
    use polyarch_model::model::write_set::Dependencies;

    use super::*;
    use crate::replica::fixture::dot;
    use crate::replica::write::fixture::{NOW, Node};

    const DAY_MS: u64 = 86_400_000;

    #[test]
    fn certified_writes_are_rejected_while_a_majority_of_the_members_is_far_behind() {
        let node = Node::new(&[]);
        let mut clock = Clock::new(&node.frontier, &node.config, NOW);
        let compare = |clock: &mut Clock, behind: &[u32]| {
            let offset_ms = -DAY_MS.cast_signed();
            let linked =
                behind.iter().map(|&server_id| LinkedClock { server_id, offset_ms, agreed_ms: Some(NOW.mono_ms) });
            clock.compare(node.catalog.present(), linked, &node.config)
        };
        assert_eq!(compare(&mut clock, &[3, 2]), None, "nothing shows which clocks are wrong");
        assert!(clock.refusal().is_some());
        clock.note_time(Now { wall_ms: NOW.wall_ms + DAY_MS, mono_ms: NOW.mono_ms + 1 });
        assert_eq!(compare(&mut clock, &[2, 9]), None, "server 9 is not a member");
        assert_eq!(compare(&mut clock, &[3, 2]), Some(Event::ClockAhead { ahead_ms: DAY_MS, of: vec![2, 3] }));
        assert_eq!(compare(&mut clock, &[3, 2]), None, "the event is logged once");
        assert_eq!(clock.refusal(), Some(Refusal::ClockAhead { ahead_ms: DAY_MS, of: vec![2, 3] }));
        assert_eq!(clock.validate(), Ok(()));
        assert_eq!(compare(&mut clock, &[2]), Some(Event::ClockRight));
        assert_eq!(clock.refusal(), None);
    }

    #[test]
    fn a_timestamp_far_ahead_is_reported_once_and_not_followed() {
        let node = Node::new(&[]);
        let mut clock = Clock::new(&node.frontier, &node.config, NOW);
        let hlc = Hlc::new(NOW.wall_ms + DAY_MS, 0);
        let dependencies = Dependencies::Changed(Default::default());
        let write_set = WriteSet { dot: dot(2), hlc, dependencies, changes: Vec::new() };
        assert!(matches!(clock.observe(&write_set, &node.config, NOW), Some(Event::StampAhead { .. })));
        assert_eq!(clock.observe(&write_set, &node.config, NOW), None);
        assert!(clock.next_timestamp(NOW) < hlc);
    }

    #[test]
    fn a_restart_with_an_earlier_clock_continues_after_the_own_timestamps() {
        let node = Node::new(&[]);
        let earlier = Now { wall_ms: NOW.wall_ms - DAY_MS, mono_ms: 0 };
        let mut clock = Clock::new(&node.frontier, &node.config, earlier);
        assert!(clock.next_timestamp(earlier) > node.frontier.greatest_stamp(1));
        assert!(clock.stamps_alarm(&node.config, earlier).is_some());
        assert_eq!(clock.stamps_alarm(&node.config, NOW), None);
    }
}
