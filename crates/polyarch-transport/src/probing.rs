//! Probes from a connection whose congestion window is full of lost packets.
//!
//! Such a connection sends nothing until QUIC's probe timeout, not even keep-alives or acknowledgements. After an outage
//! that timeout can be as long as the outage: it doubles while the path is down, and the first acknowledgement may be
//! for a packet from before the outage, which counts as one very long round trip. quinn has no setting that bounds it,
//! so this wrapper opens the window a little instead. The acknowledgement of that probe reveals the losses.
//!
//! A controller has no timer. The probe leaves with the next write or received packet; on a link, that is a heartbeat.
//!
//! The window opens for two more packets when nothing was sent or acknowledged for 2 s.

use std::any::Any;
use std::sync::Arc;
use std::time::{Duration, Instant};

use quinn::congestion::{Controller, ControllerFactory};
use quinn_proto::RttEstimator;

/// The window opens when nothing was sent or acknowledged for this long.
const PROBE_INTERVAL: Duration = Duration::from_secs(2);
/// Two packets, because an MTU probe may be in flight, which quinn does not report to the controller.
const PROBE_BYTES: u64 = 3_000;

/// Adds probes to the controllers of another factory.
pub(crate) struct ProbingFactory(pub(crate) Arc<dyn ControllerFactory + Send + Sync>);

impl ControllerFactory for ProbingFactory {
    fn build(self: Arc<Self>, now: Instant, current_mtu: u16) -> Box<dyn Controller> {
        let inner = Arc::clone(&self.0).build(now, current_mtu);
        Box::new(Probing { inner, in_flight_bytes: 0, last_active: now })
    }
}

struct Probing {
    inner: Box<dyn Controller>,
    /// An estimate, which each acknowledgement corrects.
    in_flight_bytes: u64,
    /// When a packet was last sent or acknowledged.
    last_active: Instant,
}

impl Controller for Probing {
    fn on_sent(&mut self, now: Instant, bytes: u64, last_packet_number: u64) {
        self.in_flight_bytes += bytes;
        self.last_active = now;
        self.inner.on_sent(now, bytes, last_packet_number);
    }

    fn on_ack(&mut self, now: Instant, sent: Instant, bytes: u64, app_limited: bool, rtt: &RttEstimator) {
        self.inner.on_ack(now, sent, bytes, app_limited, rtt);
    }

    fn on_end_acks(&mut self, now: Instant, in_flight: u64, app_limited: bool, largest_acked: Option<u64>) {
        self.in_flight_bytes = in_flight;
        self.last_active = now;
        self.inner.on_end_acks(now, in_flight, app_limited, largest_acked);
    }

    fn on_congestion_event(&mut self, now: Instant, sent: Instant, is_persistent: bool, lost_bytes: u64) {
        self.in_flight_bytes = self.in_flight_bytes.saturating_sub(lost_bytes);
        self.inner.on_congestion_event(now, sent, is_persistent, lost_bytes);
    }

    fn on_mtu_update(&mut self, new_mtu: u16) {
        self.inner.on_mtu_update(new_mtu);
    }

    fn window(&self) -> u64 {
        let window = self.inner.window();
        let with_probe = self.in_flight_bytes + PROBE_BYTES;
        if with_probe > window && self.last_active.elapsed() >= PROBE_INTERVAL { with_probe } else { window }
    }

    fn clone_box(&self) -> Box<dyn Controller> {
        Box::new(Self { inner: self.inner.clone_box(), ..*self })
    }

    fn initial_window(&self) -> u64 {
        self.inner.initial_window()
    }

    fn into_any(self: Box<Self>) -> Box<dyn Any> {
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::congestion::CongestionControl;

    const SENT_BYTES: u64 = 100_000;

    /// Each kind of controller, one interval after it has overfilled its window.
    fn blocked() -> [Box<dyn Controller>; 2] {
        let past = Instant::now().checked_sub(PROBE_INTERVAL).unwrap();
        [CongestionControl::Bbr, CongestionControl::Cubic].map(|kind| {
            let mut controller = kind.factory().build(past, 1_200);
            controller.on_sent(past, SENT_BYTES, 80);
            controller
        })
    }

    /// A time that stays recent, however slowly the test runs.
    fn recently() -> Instant {
        Instant::now() + Duration::from_secs(600)
    }

    #[test]
    fn a_full_window_opens_for_one_probe() {
        for mut controller in blocked() {
            assert_eq!(controller.window(), SENT_BYTES + PROBE_BYTES);
            controller.on_sent(recently(), 1_200, 81);
            assert!(controller.window() < SENT_BYTES);
        }
    }

    #[test]
    fn a_path_that_delivers_is_not_probed() {
        for mut controller in blocked() {
            controller.on_end_acks(recently(), SENT_BYTES, false, Some(1));
            assert!(controller.window() < SENT_BYTES);
        }
    }
}
