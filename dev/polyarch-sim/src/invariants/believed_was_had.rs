//! If a node believes that another has applied a write set, that node has had it on disk at some time. Log removal, the
//! choice of feeds and the handoff of a drained member rely on this belief.
//!
//! Source: a leader that reads more into an acknowledgement than it states counts a quorum that it does not have (as in
//! Jepsen's reports on MongoDB's protocol 0).

use polyarch_crdt::AppliedSet;

use super::{Checked, Violation};
use crate::registers::Seen;

/// The invariant's name.
pub const NAME: &str = "believed_was_had";

/// Compares what node `server_id` believes of `other` with what `other` ever had.
pub fn check(server_id: u32, other: u32, believed: &AppliedSet, had: &Seen) -> Checked {
    match believed.iter().find(|dot| !had.includes(*dot)) {
        None => Ok(()),
        Some(dot) => {
            let what = format!("node {server_id} believes that node {other} has {dot}, and it never had");
            Err(Violation::new(NAME, what))
        }
    }
}
