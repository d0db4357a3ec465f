//! A write takes effect at most once: a forwarded one is never repeated, and one with an idempotency key is not repeated by
//! any retry on any node.
//!
//! The exception is a first attempt that its own retry overtakes. It needs no confirmation, so it can run again after a
//! forced move or a restore.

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
        let (model, write) = (end.model, &end.model.writes[second.write]);
        let is_excused = write.commit.idempotency.is_some_and(|key| {
            let may_be_overtaken = !key.is_retry && write.retried_us.is_some_and(|at_us| at_us <= first.at_us);
            let is_reassigned = model.assignments_in(write.keyspace, &[&second.written.saw]) > 0
                && model.assignments_in(write.keyspace, &[&first.written.saw, &second.written.saw])
                    > usize::from(!first.owned.is_empty());
            let is_unconfirmed = is_reassigned || model.was_restored(0, second.at_us);
            !end.barriers_were_complete || (may_be_overtaken && is_unconfirmed)
        });
        require(NAME, is_excused && !second.follows(first), || {
            format!("write {} takes effect as {} and as {}", second.write, first.dot(), second.dot())
        })?;
    }
    Ok(())
}
