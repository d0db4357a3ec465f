//! A full disk is not a failed disk. No accepted write is at risk, so the process continues, and it accepts writes
//! again without a restart once there is space. [`acked_is_durable`](super::acked_is_durable) and
//! [`converges`](super::converges) check in every run that no acknowledged write is lost and that all nodes converge.
//!
//! Source: nodes with the same load fill their disks at the same time, possibly while unattended.

use super::{Checked, Violation};

/// The invariant's name.
pub const NAME: &str = "full_disk_is_survived";

/// Checks a process that reported a storage failure.
pub fn check(server_id: u32, disk_fails: bool, reason: &str) -> Checked {
    match disk_fails {
        true => Ok(()),
        false => Err(Violation::new(
            NAME,
            format!("node {server_id} says that its storage failed, which it did not: {reason}"),
        )),
    }
}

/// Checks a node at the end, when every disk has free space.
pub fn check_end(server_id: u32, is_full: bool) -> Checked {
    match is_full {
        true => Err(Violation::new(NAME, format!("node {server_id} has room on its disk and takes no writes"))),
        false => Ok(()),
    }
}
