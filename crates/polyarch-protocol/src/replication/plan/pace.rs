//! The pace of one link: its round-trip time, and whether its feed is making progress.
//!
//! The feed planner derives its timeouts from this, so that the same settings suit a LAN and a satellite link.
//!
//! The driver reports the bytes of an incomplete group as `Input::FeedProgress`. While they keep arriving, the
//! subscription does not change. The timeouts of connections are computed in `liveness.rs` of `polyarch-transport`, and
//! those of calls in `deadline.rs` of `polyarch-client`.

/// A reliable stream that has delivered nothing for this many round trips is not merely repairing losses.
const DELAY_ROUND_TRIPS: u64 = 20;
/// The stall timeout doubles at most this many times.
const DOUBLINGS_MAX: u32 = 5;
/// A slower response extends the stall timeout no further.
const RESPONSE_MS_MAX: u64 = 10_000;

/// Timing of one link. Times are [`Now::mono_ms`](crate::Now::mono_ms).
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Pace {
    /// The transport's estimate, queueing included.
    pub(crate) round_trip_ms: u64,
    /// The round trip of the last clock probe, which also waits for the input queues of both nodes.
    pub(crate) response_ms: u64,
    /// When the feed was subscribed to, or last delivered bytes.
    progress_ms: u64,
    /// Whether part of a group has arrived.
    is_in_group: bool,
    /// Stalls since the last complete group.
    stalls: u32,
}

impl Pace {
    /// The longest that a message is expected to take, retransmissions included.
    pub(crate) fn delay_ms_max(&self) -> u64 {
        self.round_trip_ms.saturating_mul(DELAY_ROUND_TRIPS)
    }

    /// The configured stall timeout, extended on a link with a long round trip or an overloaded end.
    pub(crate) fn stall_ms(&self, feed_stall_ms: u64) -> u64 {
        feed_stall_ms.max(self.delay_ms_max()).max(2 * self.response_ms.min(RESPONSE_MS_MAX))
    }

    /// Whether the last probe was so slow that it extends the stall timeout.
    pub(crate) fn is_overloaded(&self, feed_stall_ms: u64) -> bool {
        self.stall_ms(feed_stall_ms) > feed_stall_ms.max(self.delay_ms_max())
    }

    /// Whether stalls have multiplied the timeout by this factor, or as far as they can.
    pub(crate) fn has_backed_off(&self, factor: u64) -> bool {
        1 << self.stalls >= factor || self.stalls == DOUBLINGS_MAX
    }

    /// [`Self::stall_ms`], doubled for each stall since the last complete group.
    pub(crate) fn backed_off_stall_ms(&self, feed_stall_ms: u64) -> u64 {
        self.stall_ms(feed_stall_ms).saturating_mul(1 << self.stalls)
    }

    /// Whether the feed has delivered bytes, or was subscribed to, within its timeout.
    pub(crate) fn is_delivering(&self, feed_stall_ms: u64, now_ms: u64) -> bool {
        now_ms.saturating_sub(self.progress_ms) < self.backed_off_stall_ms(feed_stall_ms)
    }

    /// Whether an incomplete group is still arriving. A new subscription would discard it.
    pub(crate) fn is_receiving_group(&self, feed_stall_ms: u64, now_ms: u64) -> bool {
        self.is_in_group && self.is_delivering(feed_stall_ms, now_ms)
    }

    pub(crate) fn subscribed(&mut self, now_ms: u64) {
        (self.progress_ms, self.is_in_group) = (now_ms, false);
    }

    pub(crate) fn extended(&mut self, now_ms: u64) {
        self.progress_ms = now_ms;
    }

    pub(crate) fn received_part(&mut self, now_ms: u64) {
        (self.progress_ms, self.is_in_group) = (now_ms, true);
    }

    /// A frame of the feed is complete, of whichever subscription. Returns whether it had arrived in parts.
    pub(crate) fn finish_frame(&mut self) -> bool {
        std::mem::take(&mut self.is_in_group)
    }

    /// A group with write sets of the current subscription is complete.
    pub(crate) fn received_group(&mut self, now_ms: u64) {
        (self.progress_ms, self.stalls) = (now_ms, 0);
    }

    pub(crate) fn stalled(&mut self) {
        self.stalls = (self.stalls + 1).min(DOUBLINGS_MAX);
    }
}
