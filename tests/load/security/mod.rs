//! Attacks on one of three real nodes, while honest clients write and read on all three.
//!
//! Each attack is rejected with a reason that the attacker or the operator can see, and the node's memory growth stays
//! within a named bound. The honest clients see no errors, and their p99 latency is at most [`SLOWER_MAX`] times the
//! baseline.
//!
//! `POLYARCH_SECURITY_SECONDS` sets the duration of each attack (default 3). The tests compare latencies, so they run
//! one at a time.
//!
//! That comparison uses the median of the p99 latencies, and always allows 24 ms. These tests are long. The merge gate
//! only checks the rejection of invalid certificates, without load.

mod certificates;
mod clients;
mod handshakes;
mod load;
mod members;
mod rogue;
mod testbed;

use std::time::Duration;

use crate::support::writers::size;
use crate::turn_alone;

/// The maximum ratio of the honest clients' p99 latency under attack to the baseline.
const SLOWER_MAX: u32 = 3;

/// The duration of an attack, not a wait for an event. In only one second, a single disk stall would determine the
/// percentile.
fn window() -> Duration {
    Duration::from_secs(size("POLYARCH_SECURITY_SECONDS", 3))
}
