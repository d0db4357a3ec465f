//! Detection of dead connections, with a timeout that follows the path.
//!
//! QUIC's idle timeout is fixed in the handshake, before anything is known about the path. It is therefore set to an
//! upper bound, and a watchdog closes the connection earlier: after the configured timeout on a LAN, and after a
//! multiple of the round-trip time on a longer path. Outside a LAN the timeout also doubles for each connection to the
//! same peer that timed out recently, so that a long transfer survives recurring outages. A connection that is open only
//! because of this doubling is reported as silent, so that its user can look for another path meanwhile.

use std::collections::HashMap;
use std::sync::{Arc, LazyLock, Mutex, PoisonError};
use std::time::{Duration, Instant};

use crate::connection::WeakConnection;
use crate::identity::Identity;

/// QUIC's retransmission timer backs off during an outage, so silence lasts several round trips longer than its cause.
const SILENT_ROUND_TRIPS: u32 = 20;
/// The same on a LAN, where a long round trip means a busy host or a full queue, and outages are not expected.
const LAN_SILENT_ROUND_TRIPS: u32 = 4;
/// The timeout is not extended beyond this.
pub(crate) const EXTENDED_TIMEOUT_MAX: Duration = Duration::from_secs(60);
/// A path whose shortest round trip is below this is a LAN, where silence means that the peer is dead.
pub(crate) const LAN_ROUND_TRIP_MAX: Duration = Duration::from_millis(5);
/// Timeouts of a peer are forgotten when there has been none for this long.
const FLAP_MEMORY: Duration = Duration::from_secs(600);
/// The watchdog checks this many times per configured timeout.
const CHECKS_PER_TIMEOUT: u32 = 8;

/// The longest that a working path with this round-trip time is expected to stay silent.
pub(crate) fn delay_max(round_trip: Duration) -> Duration {
    round_trip.saturating_mul(SILENT_ROUND_TRIPS).min(EXTENDED_TIMEOUT_MAX)
}

fn timeout(configured: Duration, round_trip: Duration, round_trip_min: Duration, flaps: u32) -> Duration {
    let extended = match round_trip_min < LAN_ROUND_TRIP_MAX {
        true => round_trip.saturating_mul(LAN_SILENT_ROUND_TRIPS),
        false => configured.max(delay_max(round_trip)).saturating_mul(1 << flaps.min(10)),
    };
    extended.min(EXTENDED_TIMEOUT_MAX).max(configured)
}

/// Recent timeouts of an endpoint's connections, by peer: how many, and the time of the last.
#[derive(Clone, Default)]
pub(crate) struct Flaps(Arc<Mutex<HashMap<Identity, (u32, Instant)>>>);

impl Flaps {
    fn count(&self, peer: &Identity, now: Instant) -> u32 {
        let mut flaps = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        flaps.retain(|_, (_, last)| now.saturating_duration_since(*last) < FLAP_MEMORY);
        flaps.get(peer).map_or(0, |(count, _)| *count)
    }

    fn record(&self, peer: &Identity, count: u32, now: Instant) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).insert(peer.clone(), (count, now));
    }
}

/// Closes the connection once nothing has been received for its timeout. Ends with the connection.
pub(crate) async fn watch(connection: WeakConnection, peer: Identity, configured: Duration, flaps: Flaps) {
    let (interval, recent) = (configured / CHECKS_PER_TIMEOUT, flaps.count(&peer, Instant::now()));
    let (mut received, mut silent) = (0, Duration::ZERO);
    loop {
        tokio::time::sleep(until_next_check(interval)).await;
        let Some(connection) = connection.upgrade().filter(|open| open.close_reason().is_none()) else { return };
        let stats = connection.quinn().stats();
        // Frames rather than datagrams, because only frames are authenticated.
        let frames = stats.frame_rx.acks + stats.frame_rx.stream + stats.frame_rx.ping;
        // Intervals rather than elapsed time, so that a pause of this process does not count as the peer's silence.
        silent = if frames == received { silent + interval } else { Duration::ZERO };
        received = frames;
        if silent >= timeout(configured, stats.path.rtt, stats.path.min_rtt, recent).max(connection.idle_timeout_min())
        {
            flaps.record(&peer, recent.saturating_add(1), Instant::now());
            return connection.time_out();
        }
        connection.set_silent(silent >= timeout(configured, stats.path.rtt, stats.path.min_rtt, 0));
    }
}

/// Checks fall on multiples of their interval, so that an idle node wakes once for all of its connections.
fn until_next_check(interval: Duration) -> Duration {
    static ORIGIN: LazyLock<Instant> = LazyLock::new(Instant::now);
    interval - Duration::from_nanos((ORIGIN.elapsed().as_nanos() % interval.as_nanos()) as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn timeout_ms(configured_ms: u64, round_trip_ms: u64, flaps: u32) -> u128 {
        let round_trip = Duration::from_millis(round_trip_ms);
        timeout(Duration::from_millis(configured_ms), round_trip, round_trip, flaps).as_millis()
    }

    #[test]
    fn a_lan_keeps_the_configured_timeout_however_often_it_flaps() {
        assert_eq!([0, 1, 50].map(|flaps| timeout_ms(2_000, 1, flaps)), [2_000; 3]);
        let [configured, busy, idle] = [2_000, 300, 1].map(Duration::from_millis);
        assert_eq!(timeout(configured, busy, idle, 0), configured, "or however busy it is");
    }

    #[test]
    fn the_timeout_follows_round_trip_and_flaps_up_to_a_minute() {
        assert_eq!([0, 1, 2, u32::MAX].map(|flaps| timeout_ms(2_000, 30, flaps)), [2_000, 4_000, 8_000, 60_000]);
        assert_eq!([700, 9_000].map(|round_trip_ms| timeout_ms(2_000, round_trip_ms, 0)), [14_000, 60_000]);
        assert_eq!(timeout_ms(120_000, 700, 3), 120_000, "never below the configured timeout");
    }

    #[test]
    fn flaps_are_forgotten_after_a_quiet_time() {
        let (flaps, now) = (Flaps::default(), Instant::now());
        let peer = Identity::Node { cluster: "test".parse().unwrap(), server_id: 2 };
        flaps.record(&peer, 2, now);
        assert_eq!(flaps.count(&peer, now + FLAP_MEMORY / 2), 2);
        assert_eq!(flaps.count(&peer, now + FLAP_MEMORY), 0);
    }
}
