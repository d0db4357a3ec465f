//! A node applies a write set only after everything that its writer had applied.
//!
//! Source: causal delivery (Birman, Schiper, Stephenson 1991). The simulator observes what the writer had applied, and
//! does not take it from the write set.

use super::{Checked, Violation};
use crate::registers::{Seen, Written};

/// The invariant's name.
pub const NAME: &str = "causal_order";

/// Checks a node that has `seen` before it applies `written`.
pub fn check(server_id: u32, seen: &Seen, written: &Written) -> Checked {
    match seen.missing_of(&written.saw) {
        None => Ok(()),
        Some(missing) => Err(Violation::new(
            NAME,
            format!("node {server_id} applied {} without {missing}, which its writer had applied", written.dot),
        )),
    }
}
