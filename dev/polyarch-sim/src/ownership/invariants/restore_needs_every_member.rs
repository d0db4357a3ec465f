//! A majority confirms a restored node only if, at its start, a majority had none of the writes that it has lost.

use crate::invariants::{Checked, require};

/// The invariant's name.
pub const NAME: &str = "restore_needs_every_member";

/// Checks a node that a majority of `members` has just confirmed. `unaware` nodes, itself included, had none of its lost
/// writes when it started.
pub fn check(server_id: u32, members: usize, unaware: usize) -> Checked {
    require(NAME, 2 * unaware > members, || {
        format!("a majority of {members} confirms node {server_id}, but only {unaware} had none of its lost writes")
    })
}
