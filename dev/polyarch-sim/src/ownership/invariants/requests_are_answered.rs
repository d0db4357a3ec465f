//! Every request gets one response, unless its process ends. Once all faults have ended, every node can write to an owned
//! key, use an idempotency key, compare and set, and issue ids, in any topology and whatever the clocks have shown.

use crate::invariants::{Checked, require};
use crate::ownership::workload::{Operation, Request};

/// The invariant's name.
pub const NAME: &str = "requests_are_answered";

/// Checks a node at the end of a run. `left` are the operations that have not succeeded yet.
pub fn check(server_id: u32, left: &[Operation], waiting: Option<&Request>) -> Checked {
    require(NAME, left.is_empty(), || format!("in a healthy cluster, {left:?} do not succeed on node {server_id}"))?;
    require(NAME, waiting.is_none(), || format!("node {server_id} does not respond to {waiting:?}"))
}
