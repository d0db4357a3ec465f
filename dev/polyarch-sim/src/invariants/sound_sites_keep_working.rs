//! A site with data accepts plain writes, whatever its clock and its links. Sound members that can reach each other have
//! each other's writes within a bounded time, whatever the disks of the members between them do.
//!
//! Source: promises 13 and 17.

use super::{Checked, require};

/// The invariant's name.
pub const NAME: &str = "sound_sites_keep_working";

/// The most time from a write until all sound members have it.
pub const BOUND_MS: u64 = 15_000;

/// Checks the response of a sound site to a plain write.
pub fn check_write(server_id: u32, response: &str) -> Checked {
    require(NAME, response == "ok", || format!("node {server_id} rejects a plain write: {response}"))
}

/// Checks for how long the sound members have differed.
pub fn check_wait(waited_ms: u64, day: &str) -> Checked {
    require(NAME, waited_ms <= BOUND_MS, || format!("the sound members still differ after {waited_ms} ms: {day}"))
}
