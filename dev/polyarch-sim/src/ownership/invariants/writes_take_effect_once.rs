//! A write takes effect at most once: a forwarded one is never repeated, and one with an idempotency key is not repeated by
//! any retry on any node.
//!
//! The exception is a member that joins while a keyspace gets its first ranges. It runs a first attempt without
//! confirmation until it has the ranges, and the owner's barrier may have passed before the owner heard of it.

use std::collections::BTreeMap;

use crate::invariants::{Checked, require};
use crate::ownership::model::{Effect, End};

/// The invariant's name.
pub const NAME: &str = "writes_take_effect_once";

/// Checks the end of a run.
pub fn check(end: &End<'_>) -> Checked {
    let mut last = BTreeMap::new();
    for second in end.effects() {
        let Some(first) = last.insert(second.write, second) else { continue };
        let (model, write) = (end.model, &end.model.writes[second.write]);
        let is_unknown_home = |effect: &Effect, other: &Effect| {
            let server_id = effect.dot().origin.server_id;
            write.commit.idempotency.is_some_and(|key| key.home == Some(server_id))
                && model.assignments_in(write.keyspace, &[&effect.written.saw]) == 0
                && model.is_assigned_without(write.keyspace, &other.written.saw, server_id)
        };
        let has_missed_member = is_unknown_home(first, second) || is_unknown_home(second, first);
        let is_excused = write.is_retried && (has_missed_member || !end.barriers_were_complete);
        require(NAME, is_excused && !second.follows(first), || {
            format!("write {} takes effect as {} and as {}", second.write, first.dot(), second.dot())
        })?;
    }
    Ok(())
}
