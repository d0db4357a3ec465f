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

impl<S: Storage> Replica<S> {
    /// A process that stood still reads old heartbeats next, which say nothing of anybody's clock.
    pub(super) fn note_pause(&mut self, now: Now) {
        if now.mono_ms.saturating_sub(self.handled_ms) > PAUSE_MS {
            self.paused_until_ms = now.mono_ms.saturating_add(2 * PAUSE_MS);
        }
        self.handled_ms = now.mono_ms;
    }

    /// When the next [`Input::Tick`](crate::Input::Tick) is due, in [`Now::mono_ms`]; to be asked again after each event.
    pub fn tick_due_ms(&self) -> u64 {
        let soon = self.ticked_ms + TICK_MS;
        if self.full.is_some() || self.ticked_ms < self.active_ms + IDLE_AFTER_MS {
            return soon;
        }
        let heartbeat = self.peers.heartbeat_sent_ms() + self.config.timings.gossip_interval_ms;
        heartbeat.clamp(soon, self.ticked_ms + TICK_IDLE_MS)
    }
}
