//! Attacks on one of three real nodes while honest clients write to all of them and read.
//!
//! Each is refused, with a reason that the attacker or the operator sees; the node's memory grows by no more than a bound
//! that has a name; and to the honest clients it is as if nothing happened: nothing fails, and their 99th percentile is at
//! most [`SLOWER_MAX`] times that of the calm before.
//!
//! `POLYARCH_SECURITY_SECONDS` says how long each attack goes on (default 3). Latencies are compared, so one test runs at a
//! time.

mod certificates;
mod clients;
mod field;
mod handshakes;
mod load;
mod members;
mod rogue;

use std::time::Duration;

use crate::support::writers::size;
use crate::turn_alone;

/// The honest clients' 99th percentile under attack, in times of that before.
const SLOWER_MAX: u32 = 3;

/// How long an attack goes on: not a wait for anything. Within a second one stall of a disk would be a percentile.
fn window() -> Duration {
    Duration::from_secs(size("POLYARCH_SECURITY_SECONDS", 3))
}
