//! Once all faults have ended, every node can confirm itself and run a barrier, in any topology. No
//! request stays without a response.

use polyarch_model::api::admin::Command;

use crate::coordination::workload::Request;
use crate::invariants::{Checked, require};

/// The invariant's name.
pub const NAME: &str = "calls_are_answered";

/// Checks a node at the end of a run. `left` are the commands that have not succeeded yet.
pub fn check(server_id: u32, left: &[Command], waiting: Option<&Request>) -> Checked {
    require(NAME, left.is_empty(), || format!("in a healthy cluster, {left:?} do not succeed on node {server_id}"))?;
    require(NAME, waiting.is_none(), || format!("node {server_id} does not respond to {waiting:?}"))
}
