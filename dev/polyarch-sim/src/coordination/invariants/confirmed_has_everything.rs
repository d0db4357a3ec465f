//! A confirmed process has every write set that a member had on disk when the process started, even if it started on an
//! old disk image.

use crate::coordination::model::NodeModel;
use crate::invariants::{Checked, require};
use crate::registers::Seen;

/// The invariant's name.
pub const NAME: &str = "confirmed_has_everything";

/// Checks a process at the moment of its confirmation.
pub fn check(server_id: u32, node: &NodeModel, applied: &Seen) -> Checked {
    let members = node.on_disk_at_start.iter().filter(|(member, _)| node.members.contains_key(member));
    let missing = members.filter_map(|(member, had)| Some((member, applied.missing_of(had)?))).next();
    require(NAME, missing.is_none(), || format!("node {server_id} is confirmed without {missing:?} (member, GTID)"))
}
