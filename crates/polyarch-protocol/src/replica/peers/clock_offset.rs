//! The offset of a peer's wall clock from this node's, with the bounds that the network delay leaves.
//!
//! A peer reads its clock at some moment between a probe's departure and the reply's arrival, so one round trip
//! confines the offset to an interval of that length, as in NTP. Alarms use the end of the interval that is closer to
//! zero: delay can widen the interval, but cannot raise an alarm.

use polyarch_model::api::event::Event;

use super::Gossiper;
use crate::replica::Now;
use crate::replication::LinkId;
use crate::replication::peer::{ClockReply, PeerMessage};

/// Time between probes while heartbeats agree with the estimate.
const PROBE_INTERVAL_MS: u64 = 30_000;
/// Time between probes while they do not.
const PROBE_INTERVAL_MS_MIN: u64 = 500;
/// A heartbeat that is further than this from the estimate's interval suggests that a clock was set.
const STEP_MS_MIN: i64 = 100;
/// An estimate counts as 1 ms wider for each such time since it was made, because clocks drift.
const AGING_MS: u64 = 1_000;

/// What is known of one peer's clock.
#[derive(Debug, Default)]
pub(in crate::replica) struct ClockOffset {
    estimate: Option<Estimate>,
    /// When the last estimate was made that was within the allowed offset.
    agreed_ms: Option<u64>,
    probed_ms: Option<u64>,
    /// Whether the last probe has no reply yet. Further probes would only add to the load that delays it.
    awaits_reply: bool,
}

/// The peer's clock minus this node's, in milliseconds.
#[derive(Debug, Clone, Copy)]
struct Estimate {
    min_ms: i64,
    likely_ms: i64,
    max_ms: i64,
    /// When it was made, in [`Now::mono_ms`].
    made_ms: u64,
    /// This node's wall clock at that time.
    made_wall_ms: u64,
}

impl Estimate {
    /// From a reading of the peer's clock that is probably `age_ms` old, and at most `age_ms_max`.
    fn new(clock_ms: u64, age_ms: u64, age_ms_max: u64, now: Now) -> Self {
        let min_ms = difference(clock_ms, now);
        let (likely_ms, max_ms) = (min_ms.saturating_add_unsigned(age_ms), min_ms.saturating_add_unsigned(age_ms_max));
        Self { min_ms, likely_ms, max_ms, made_ms: now.mono_ms, made_wall_ms: now.wall_ms }
    }

    fn width_ms(&self, now: Now) -> u64 {
        self.max_ms.abs_diff(self.min_ms).saturating_add(now.mono_ms.saturating_sub(self.made_ms) / AGING_MS)
    }
}

impl ClockOffset {
    /// The best estimate, for display.
    pub(in crate::replica) fn likely_ms(&self) -> Option<i64> {
        self.estimate.map(|estimate| estimate.likely_ms)
    }

    /// When the clocks were last seen to agree, in [`Now::mono_ms`].
    pub(in crate::replica) fn agreed_ms(&self) -> Option<u64> {
        self.agreed_ms
    }

    /// The possible offset that is closest to zero.
    pub(in crate::replica) fn proven_ms(&self) -> Option<i64> {
        self.estimate.map(|estimate| 0.clamp(estimate.min_ms, estimate.max_ms))
    }

    /// [`Self::proven_ms`], if all of its measurement was made since this monotonic time.
    pub(in crate::replica) fn proven_since(&self, mono_ms: u64, now: Now) -> Option<i64> {
        let Estimate { min_ms, max_ms, made_ms, made_wall_ms, .. } = self.estimate?;
        // Within one millisecond, only the wall clock shows whether the measurement preceded a step.
        let continued_ms = made_wall_ms.saturating_add(now.mono_ms.saturating_sub(made_ms));
        if made_ms == mono_ms && difference(continued_ms, now).abs() > STEP_MS_MIN {
            return None;
        }
        self.proven_ms().filter(|_| made_ms.saturating_sub(max_ms.abs_diff(min_ms)) >= mono_ms)
    }

    /// The best estimate, if the offset is certain to exceed the limit.
    pub(in crate::replica) fn beyond(&self, offset_ms_max: u64) -> Option<i64> {
        self.likely_ms().filter(|_| self.proven_ms().is_some_and(|proven| proven.unsigned_abs() > offset_ms_max))
    }

    /// Whether to send a probe, given the clock in a heartbeat that just arrived.
    fn take_probe(&mut self, clock_ms: u64, is_overloaded: bool, now: Now) -> bool {
        let seen_ms = difference(clock_ms, now);
        let agrees = self.estimate.is_some_and(|estimate| {
            (estimate.min_ms.saturating_sub(STEP_MS_MIN)..=estimate.max_ms.saturating_add(STEP_MS_MIN))
                .contains(&seen_ms)
        });
        let interval_ms =
            if self.awaits_reply || (agrees && !is_overloaded) { PROBE_INTERVAL_MS } else { PROBE_INTERVAL_MS_MIN };
        let is_due = self.probed_ms.is_none_or(|probed_ms| now.mono_ms.saturating_sub(probed_ms) >= interval_ms);
        if is_due {
            self.probed_ms = Some(now.mono_ms);
            self.awaits_reply = true;
        }
        is_due
    }

    /// Keeps the narrower of two estimates that overlap. If they do not overlap, a clock was set and the new one holds.
    fn refine(&mut self, new: Estimate, now: Now) {
        let is_better = |old: &Estimate| {
            let overlaps = old.min_ms <= new.max_ms && new.min_ms <= old.max_ms;
            overlaps && old.width_ms(now) < new.width_ms(now)
        };
        self.estimate = self.estimate.filter(is_better).or(Some(new));
    }
}

fn difference(clock_ms: u64, now: Now) -> i64 {
    (i128::from(clock_ms) - i128::from(now.wall_ms)).clamp(i64::MIN.into(), i64::MAX.into()) as i64
}

impl Gossiper<'_> {
    /// Handles the clock reading in a peer's heartbeat.
    pub(super) fn check_clock(&mut self, link: LinkId, clock_ms: u64, now: Now) {
        let Some(session) = self.state.sessions.get_mut(&link) else { return };
        let is_overloaded = session.pace.is_overloaded(self.config.timings.feeds.feed_stall_ms);
        if session.clock.take_probe(clock_ms, is_overloaded, now) {
            self.outbox.send(&self.state.sessions, link, PeerMessage::ClockProbe(now.mono_ms));
        }
    }

    /// Returns whether the reply was usable.
    pub(super) fn take_clock_reply(&mut self, link: LinkId, reply: ClockReply, now: Now) -> bool {
        let Some(round_trip_ms) = now.mono_ms.checked_sub(reply.probe) else { return false };
        if let Some(session) = self.state.sessions.get_mut(&link) {
            session.clock.awaits_reply = false;
            session.pace.response_ms = round_trip_ms;
        }
        let estimate = Estimate::new(reply.clock_ms, round_trip_ms / 2, round_trip_ms, now);
        self.update_clock(link, |clock| clock.refine(estimate, now));
        true
    }

    fn update_clock(&mut self, link: LinkId, update: impl FnOnce(&mut ClockOffset)) {
        let max = self.config.timings.clock_offset_max_ms;
        let Some(session) = self.state.sessions.get_mut(&link) else { return };
        let was_off = session.clock.beyond(max).is_some();
        update(&mut session.clock);
        if session.clock.beyond(max).is_none() {
            session.clock.agreed_ms = session.clock.estimate.map(|estimate| estimate.made_ms);
        }
        let server_id = session.server_id;
        if let Some(offset_ms) = session.clock.beyond(max).filter(|_| !was_off) {
            self.outbox.event(Event::ClockOffset { server_id, offset_ms });
        }
    }
}
