//! The kinds of link that are tested.

use std::time::Duration;

/// The properties of a link, the same in both directions.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Link {
    pub(crate) name: &'static str,
    pub(crate) round_trip_ms: u64,
    /// The round trip varies by up to this much either way.
    pub(crate) jitter_ms: u64,
    /// Whether jitter lets datagrams overtake each other.
    pub(crate) reorders: bool,
    pub(crate) kbit_per_second: u64,
    pub(crate) lost_per_mille: u64,
    /// A datagram that would wait longer than this is dropped.
    pub(crate) queue_ms: u64,
    /// The length of an outage, and the time from the start of one to the start of the next.
    pub(crate) outage_ms: Option<(u64, u64)>,
}

pub(crate) const BRANCH: Link = Link {
    name: "branch office, 2 Mbit/s",
    round_trip_ms: 30,
    jitter_ms: 0,
    reorders: false,
    kbit_per_second: 2_000,
    lost_per_mille: 0,
    queue_ms: 100,
    outage_ms: None,
};

pub(crate) const SLOW_BRANCH: Link = Link { name: "branch office, 0.5 Mbit/s", kbit_per_second: 500, ..BRANCH };

pub(crate) const INTERCONTINENTAL: Link = Link {
    name: "intercontinental",
    round_trip_ms: 150,
    kbit_per_second: 50_000,
    lost_per_mille: 1,
    queue_ms: 150,
    ..BRANCH
};

pub(crate) const MOBILE: Link =
    Link { name: "mobile", round_trip_ms: 300, jitter_ms: 100, lost_per_mille: 30, queue_ms: 2_000, ..BRANCH };

pub(crate) const REORDERING_MOBILE: Link = Link { name: "mobile, reordering", reorders: true, ..MOBILE };

pub(crate) const SATELLITE: Link = Link {
    name: "satellite",
    round_trip_ms: 700,
    kbit_per_second: 10_000,
    lost_per_mille: 10,
    queue_ms: 700,
    outage_ms: Some((3_000, 15_000)),
    ..BRANCH
};

impl Link {
    pub(crate) fn is_in_outage(&self, elapsed: Duration) -> bool {
        self.outage_ms.is_some_and(|(length, period)| elapsed.as_millis() as u64 % period >= period - length)
    }
}
