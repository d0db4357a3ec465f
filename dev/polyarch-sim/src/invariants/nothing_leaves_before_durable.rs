//! A node has synced every write set that it reveals to a client or a peer, including in a heartbeat.
//!
//! Source: the output commit rule (Strom, Yemini 1985): externally visible output cannot be undone.

use polyarch_crdt::Dot;

use super::{Checked, Violation};
use crate::registers::Seen;

/// The invariant's name.
pub const NAME: &str = "nothing_leaves_before_durable";

/// Checks the `dots` that left the node in `what`. `durable` has the node's synced write sets.
pub fn check(server_id: u32, durable: &Seen, dots: impl IntoIterator<Item = Dot>, what: &str) -> Checked {
    match dots.into_iter().find(|dot| !durable.includes(*dot)) {
        None => Ok(()),
        Some(dot) => {
            Err(Violation::new(NAME, format!("node {server_id} let out {dot} in {what} before it was synced")))
        }
    }
}
