//! The tick schedule.
//!
//! Wakeups are most of an idle node's CPU time, so the replica schedules its own ticks (`tick_due_ms`). It ticks every
//! 100 ms during activity and for 2 s afterwards, and then at least every 400 ms.

use polyarch_model::storage::Storage;

use super::{Now, Replica};

/// The time between ticks during activity, and for [`IDLE_AFTER_MS`] after it.
const TICK_MS: u64 = 100;
/// The time between ticks when idle. Wakeups are most of an idle node's cost.
const TICK_IDLE_MS: u64 = 400;
/// Longer than the defaults of the timers that must be punctual: `feed_stall_ms` and `gossip_coalesce_ms`. Longer
/// timers may fire up to [`TICK_IDLE_MS`] late.
const IDLE_AFTER_MS: u64 = 2_000;

/// The times, in [`Now::mono_ms`], that decide when the next tick is due.
#[derive(Debug)]
pub(super) struct Ticks {
    /// When an event was handled last.
    handled_ms: u64,
    /// When the last tick was handled.
    ticked_ms: u64,
    /// The time of the last activity that a tick may have to handle.
    active_ms: u64,
    has_ticked_since_activity: bool,
}

impl Ticks {
    pub(super) fn new(now: Now) -> Self {
        Self {
            handled_ms: now.mono_ms,
            ticked_ms: now.mono_ms,
            active_ms: now.mono_ms,
            has_ticked_since_activity: false,
        }
    }

    pub(super) fn note_input(&mut self, now: Now) {
        self.handled_ms = now.mono_ms;
    }

    /// The time of the input that is being handled.
    pub(super) fn handled_ms(&self) -> u64 {
        self.handled_ms
    }

    pub(super) fn note_tick(&mut self, now: Now) {
        self.has_ticked_since_activity = self.ticked_ms > self.active_ms;
        self.ticked_ms = now.mono_ms;
    }

    fn is_idle(&self) -> bool {
        self.ticked_ms >= self.active_ms + IDLE_AFTER_MS
    }

    /// Whether the node is idle, and an earlier tick than this one has followed its last activity.
    pub(super) fn is_at_rest(&self) -> bool {
        self.is_idle() && self.has_ticked_since_activity
    }

    /// Records activity at the time of the event that was handled last.
    pub(super) fn note_activity(&mut self) {
        self.active_ms = self.handled_ms;
    }
}

impl<S: Storage> Replica<S> {
    /// When the next [`Input::Tick`](crate::Input::Tick) is due, in [`Now::mono_ms`]; call it again after each input.
    pub fn tick_due_ms(&self) -> u64 {
        let soon = self.ticks.ticked_ms + TICK_MS;
        if self.is_full() || !self.ticks.is_idle() {
            return soon;
        }
        let heartbeat = self.peers.heartbeat_sent_ms() + self.config.timings.gossip_interval_ms;
        heartbeat.clamp(soon, self.ticks.ticked_ms + TICK_IDLE_MS)
    }
}
