//! A drained or removed member that is readmitted becomes active again within a time bound after all faults have ended,
//! and all nodes know it.
//!
//! Source: the transitions of [`MemberStatus`] that the member makes itself.

use polyarch_model::cluster::catalog::MemberStatus;

use super::{Checked, Violation};

/// The invariant's name.
pub const NAME: &str = "members_come_back";

/// Checks, after the bound, the status that node `knows` has for member `server_id`.
pub fn check(knows: u32, server_id: u32, status: Option<MemberStatus>) -> Checked {
    match status {
        Some(MemberStatus::Active) => Ok(()),
        _ => Err(Violation::new(NAME, format!("in the end node {knows} has member {server_id} as {status:?}"))),
    }
}
