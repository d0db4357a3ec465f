//! A bound on the congestion window of quinn's BBR.
//!
//! BBR is meant to keep about twice the bandwidth-delay product in flight. quinn's version estimates bandwidth from
//! single acknowledgements and never lowers the estimate, so it overflows the queue of a slow link and sends the data
//! about twice. This wrapper measures the delivery rate over whole round trips and enforces the intended bound.
//!
//! On a LAN the product is a few packets and scheduling dominates the round trip, so Cubic sets the window there.

use std::any::Any;
use std::sync::Arc;
use std::time::{Duration, Instant};

use quinn::congestion::{BbrConfig, Controller, ControllerFactory, CubicConfig};
use quinn_proto::RttEstimator;

use crate::liveness::LAN_ROUND_TRIP_MAX;

/// The rate is the highest of this many rounds.
const ROUNDS: usize = 10;
/// A shorter round would measure scheduling rather than the path.
const ROUND_MIN: Duration = Duration::from_millis(10);
/// Room in the window for delayed acknowledgements and scheduling, which dominate the round trip on a LAN.
const SLACK: Duration = Duration::from_millis(40);
/// The bound until the path's rate has been measured.
const INITIAL_BYTES: u64 = 40_000;
/// Four packets.
const FLOOR_BYTES: u64 = 6_000;

/// Builds BBR controllers with a bounded window.
pub(crate) struct CappedBbrFactory;

impl ControllerFactory for CappedBbrFactory {
    fn build(self: Arc<Self>, now: Instant, current_mtu: u16) -> Box<dyn Controller> {
        Box::new(CappedBbr {
            bbr: Arc::new(BbrConfig::default()).build(now, current_mtu),
            cap: WindowCap::new(now),
            cubic: Arc::new(CubicConfig::default()).build(now, current_mtu),
            is_lan: false,
        })
    }
}

struct CappedBbr {
    bbr: Box<dyn Controller>,
    cap: WindowCap,
    cubic: Box<dyn Controller>,
    is_lan: bool,
}

impl CappedBbr {
    /// A path that has been a LAN stays one, because its shortest round trip cannot grow.
    fn active(&mut self) -> &mut dyn Controller {
        if self.is_lan { &mut *self.cubic } else { &mut *self.bbr }
    }
}

/// Twice the measured bandwidth-delay product.
#[derive(Debug, Clone)]
struct WindowCap {
    round: Round,
    /// Bytes per second of recent rounds, newest first.
    rates: [f64; ROUNDS],
    round_trip_min: Duration,
    /// Whether a round was limited by the path and not by the application.
    is_measured: bool,
    bytes: u64,
}

/// The time until a packet that was sent after its start is acknowledged.
#[derive(Debug, Clone)]
struct Round {
    start: Instant,
    acked_bytes: u64,
    round_trip_min: Duration,
    is_app_limited: bool,
}

impl Round {
    fn new(start: Instant) -> Self {
        Self { start, acked_bytes: 0, round_trip_min: Duration::MAX, is_app_limited: false }
    }
}

impl WindowCap {
    fn new(now: Instant) -> Self {
        let round = Round { is_app_limited: true, ..Round::new(now) };
        Self { round, rates: [0.0; ROUNDS], round_trip_min: Duration::MAX, is_measured: false, bytes: INITIAL_BYTES }
    }

    fn on_ack(&mut self, now: Instant, sent: Instant, bytes: u64, is_app_limited: bool) {
        let round = &mut self.round;
        round.acked_bytes += bytes;
        round.round_trip_min = round.round_trip_min.min(now.saturating_duration_since(sent));
        round.is_app_limited |= is_app_limited;
        let elapsed = now.saturating_duration_since(round.start);
        if sent >= round.start && elapsed >= ROUND_MIN {
            let round = std::mem::replace(round, Round { is_app_limited, ..Round::new(now) });
            self.finish(&round, elapsed);
        }
    }

    fn finish(&mut self, round: &Round, elapsed: Duration) {
        let rate = round.acked_bytes as f64 / elapsed.as_secs_f64();
        if round.is_app_limited {
            // The path may be faster than such a round, so it never lowers the estimate.
            self.rates[0] = self.rates[0].max(rate);
        } else {
            self.rates.rotate_right(1);
            (self.rates[0], self.is_measured) = (rate, true);
        }
        // If the path became longer, the window shrinks to the floor, where the sample has no queue of ours in it.
        self.round_trip_min = match self.bytes == FLOOR_BYTES {
            true => round.round_trip_min,
            false => self.round_trip_min.min(round.round_trip_min),
        };
        let rate = self.rates.into_iter().fold(0.0, f64::max);
        let bytes = (rate * (2 * self.round_trip_min + SLACK).as_secs_f64()) as u64;
        self.bytes = bytes.max(if self.is_measured { FLOOR_BYTES } else { INITIAL_BYTES });
    }
}

impl Controller for CappedBbr {
    fn on_sent(&mut self, now: Instant, bytes: u64, last_packet_number: u64) {
        self.active().on_sent(now, bytes, last_packet_number);
    }

    fn on_ack(&mut self, now: Instant, sent: Instant, bytes: u64, app_limited: bool, rtt: &RttEstimator) {
        self.is_lan = rtt.min() < LAN_ROUND_TRIP_MAX;
        self.active().on_ack(now, sent, bytes, app_limited, rtt);
        if !self.is_lan {
            self.cap.on_ack(now, sent, bytes, app_limited);
        }
    }

    fn on_end_acks(&mut self, now: Instant, in_flight: u64, app_limited: bool, largest_acked: Option<u64>) {
        self.active().on_end_acks(now, in_flight, app_limited, largest_acked);
    }

    fn on_congestion_event(&mut self, now: Instant, sent: Instant, is_persistent: bool, lost_bytes: u64) {
        self.active().on_congestion_event(now, sent, is_persistent, lost_bytes);
    }

    fn on_mtu_update(&mut self, new_mtu: u16) {
        self.bbr.on_mtu_update(new_mtu);
        self.cubic.on_mtu_update(new_mtu);
    }

    fn window(&self) -> u64 {
        if self.is_lan { self.cubic.window() } else { self.bbr.window().min(self.cap.bytes) }
    }

    fn clone_box(&self) -> Box<dyn Controller> {
        Box::new(Self { bbr: self.bbr.clone_box(), cap: self.cap.clone(), cubic: self.cubic.clone_box(), ..*self })
    }

    fn initial_window(&self) -> u64 {
        INITIAL_BYTES
    }

    fn into_any(self: Box<Self>) -> Box<dyn Any> {
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Sends a full window per round over a path with this rate, in bytes per second. Returns the last window.
    fn saturate(cap: &mut WindowCap, rate: u64, round_trip_ms: u64) -> u64 {
        for _ in 0..200 {
            let (sent, window) = (cap.round.start, cap.bytes);
            let took = Duration::from_millis(round_trip_ms.max(window * 1_000 / rate));
            cap.on_ack(sent + took, sent, window, false);
        }
        cap.bytes
    }

    /// After a handshake, which measures the round trip without a queue.
    fn connected(round_trip_ms: u64) -> WindowCap {
        let start = Instant::now();
        let mut cap = WindowCap::new(start);
        cap.on_ack(start + Duration::from_millis(round_trip_ms), start, 1_200, true);
        cap
    }

    #[test]
    fn the_window_follows_the_rate_up_and_down() {
        let mut cap = connected(30);
        let windows = [250_000, 6_000_000, 100_000].map(|rate| saturate(&mut cap, rate, 30).div_ceil(1_000));
        assert!(matches!(windows, [25..=26, 600..=607, 10..=11]), "{windows:?} kB");
    }

    #[test]
    fn the_window_recovers_when_the_path_becomes_longer() {
        let mut cap = connected(30);
        saturate(&mut cap, 250_000, 30);
        assert!(saturate(&mut cap, 250_000, 700) > 250_000 * 7 / 10);
    }

    #[test]
    fn an_idle_connection_keeps_its_window() {
        let mut cap = connected(150);
        let window = saturate(&mut cap, 1_000_000, 150);
        for _ in 0..100 {
            let sent = cap.round.start + Duration::from_secs(1);
            cap.on_ack(sent + Duration::from_millis(150), sent, 100, true);
        }
        assert_eq!(cap.bytes, window);
    }
}
