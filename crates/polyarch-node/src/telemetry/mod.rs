//! What a node records about itself: its events, latencies, load and stalls. [`crate::metrics`] serves them.

pub(crate) mod events;
pub(crate) mod gateway_stats;
pub(crate) mod latency;
pub(crate) mod load;
pub(crate) mod stalls;
