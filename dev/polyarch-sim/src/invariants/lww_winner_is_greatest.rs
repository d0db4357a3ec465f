//! An `lww` register returns the live sibling with the greatest `(hlc, origin)`, on every node. If that is the marker
//! of a delete, it returns nothing.
//!
//! Source: Thomas's write rule with a total order (Johnson, Thomas, RFC 677, 1975).

use polyarch_model::api::SiblingView;

use super::{Checked, Violation};
use crate::registers::{Shown, winner};

/// The invariant's name.
pub const NAME: &str = "lww_winner_is_greatest";

/// Compares what a node returned with the live siblings.
pub fn check(server_id: u32, shown: &[SiblingView], live: &[Shown]) -> Checked {
    let winner = winner(live);
    let is_right = match (shown, &winner) {
        ([], None) => true,
        ([shown], Some(winner)) => shown.dot == winner.dot && shown.hlc == winner.hlc && shown.value == winner.value,
        _ => false,
    };
    match is_right {
        true => Ok(()),
        false => {
            Err(Violation::new(NAME, format!("node {server_id} shows {shown:?}, the winner of {live:?} is {winner:?}")))
        }
    }
}
