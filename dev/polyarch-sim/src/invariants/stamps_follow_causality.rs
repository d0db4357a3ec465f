//! A write has a greater timestamp than the write sets of each server that its node had applied. The exception is a
//! server whose greatest timestamp was too far ahead of the node's wall clock to be merged into its clock. After a
//! restart, the node does not know that server's other timestamps either.
//!
//! Source: the essential property of a hybrid logical clock (Kulkarni et al. 2014): an earlier event has the smaller
//! timestamp. A clock that merges nothing looks correct as long as all wall clocks are.

use polyarch_crdt::{Dot, Hlc};

use super::{Checked, Violation};

/// The invariant's name.
pub const NAME: &str = "stamps_follow_causality";

/// Checks the write `dot` of a node that has applied `applied`, a list of dots with timestamps. Timestamps up to
/// `merged_max_ms` were never too far ahead of its wall clock.
pub fn check(dot: Dot, hlc: Hlc, applied: impl Iterator<Item = (Dot, Hlc)>, merged_max_ms: u64) -> Checked {
    // A vector, because there are few servers and this runs for every write.
    let mut greatest: Vec<(u32, Hlc)> = Vec::new();
    for (dot, stamp) in applied {
        match greatest.iter_mut().find(|(server_id, _)| *server_id == dot.origin.server_id) {
            Some((_, of_server)) => *of_server = stamp.max(*of_server),
            None => greatest.push((dot.origin.server_id, stamp)),
        }
    }
    let merged = greatest.into_iter().map(|(_, stamp)| stamp).filter(|stamp| stamp.millis() <= merged_max_ms);
    match merged.max().filter(|stamp| hlc <= *stamp) {
        None => Ok(()),
        Some(before) => Err(Violation::new(NAME, format!("{dot} is stamped {hlc}, and saw what is stamped {before}"))),
    }
}
