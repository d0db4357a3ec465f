//! A write takes effect at most once: a forwarded one is never repeated, and one with an idempotency key is not repeated by
//! any retry on any node.
//!
//! After a barrier has missed a member, a retry may run concurrently with its first attempt.

use std::collections::BTreeMap;

use crate::invariants::{Checked, require};
use crate::ownership::model::End;

/// The invariant's name.
pub const NAME: &str = "writes_take_effect_once";

/// Checks the end of a run.
pub fn check(end: &End<'_>) -> Checked {
    let mut last = BTreeMap::new();
    for second in end.effects() {
        let Some(first) = last.insert(second.write, second) else { continue };
        let is_excused = end.model.writes[second.write].is_retried && !end.barriers_were_complete;
        require(NAME, is_excused && !second.follows(first), || {
            format!("write {} takes effect as {} and as {}", second.write, first.dot(), second.dot())
        })?;
    }
    Ok(())
}
