//! The tick schedule, and detection of process pauses.

use super::{Now, Replica};
use crate::storage::Storage;

/// A process to which nothing happened for so long, not even a tick, stood still.
const PAUSE_MS: u64 = 500;
/// Time between two ticks while something happens, and until nothing has for [`IDLE_AFTER_MS`].
const TICK_MS: u64 = 100;
/// The same when idle, where to wake is most of what a node costs.
const TICK_IDLE_MS: u64 = 400;
/// Longer than the defaults of what must be punctual: `feed_stall_ms`, `gossip_coalesce_ms`. What waits for longer may be
/// seen to [`TICK_IDLE_MS`] late.
const IDLE_AFTER_MS: u64 = 2_000;
// Or an idle process would be taken for one that stood still.
const _: () = assert!(TICK_IDLE_MS < PAUSE_MS);

/// The times, in [`Now::mono_ms`], that decide when the next tick is due.
#[derive(Debug)]
pub(super) struct Ticks {
    /// When an event was handled last.
    handled_ms: u64,
    /// When the last tick was handled.
    ticked_ms: u64,
    /// When something happened last that a tick may have to see to.
    active_ms: u64,
    /// This process stood still: until then clocks are not compared.
    paused_until_ms: u64,
}

impl Ticks {
    pub(super) fn new(now: Now) -> Self {
        Self { handled_ms: now.mono_ms, ticked_ms: now.mono_ms, active_ms: now.mono_ms, paused_until_ms: 0 }
    }

    /// A process that stood still reads old heartbeats next, which say nothing of anybody's clock.
    pub(super) fn note_pause(&mut self, now: Now) {
        if now.mono_ms.saturating_sub(self.handled_ms) > PAUSE_MS {
            self.paused_until_ms = now.mono_ms.saturating_add(2 * PAUSE_MS);
        }
        self.handled_ms = now.mono_ms;
    }

    /// Whether the process was paused so recently that heartbeats may be old.
    pub(super) fn was_paused(&self, now: Now) -> bool {
        now.mono_ms < self.paused_until_ms
    }

    pub(super) fn note_tick(&mut self, now: Now) {
        self.ticked_ms = now.mono_ms;
    }

    /// Records activity at the time of the event that was handled last.
    pub(super) fn note_activity(&mut self) {
        self.active_ms = self.handled_ms;
    }
}

impl<S: Storage> Replica<S> {
    /// When the next [`Input::Tick`](crate::Input::Tick) is due, in [`Now::mono_ms`]; to be asked again after each event.
    pub fn tick_due_ms(&self) -> u64 {
        let soon = self.ticks.ticked_ms + TICK_MS;
        if self.is_full() || self.ticks.ticked_ms < self.ticks.active_ms + IDLE_AFTER_MS {
            return soon;
        }
        let heartbeat = self.peers.heartbeat_sent_ms() + self.config.timings.gossip_interval_ms;
        heartbeat.clamp(soon, self.ticks.ticked_ms + TICK_IDLE_MS)
    }
}
