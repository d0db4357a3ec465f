//! A write takes effect at most once: a forwarded one is never repeated, and one with an idempotency key is not repeated by
//! any retry on any node.
//!
//! After a barrier has missed a member, a retry may run concurrently with its first attempt. A retry that comes after
//! the ten minutes in which its key is valid may run if the clocks were set back to the time of that key.

use std::collections::BTreeMap;

use crate::invariants::{Checked, require};
use crate::ownership::model::{Effect, End};
use crate::ownership::workload::RECEIPT_MS;

/// The invariant's name.
pub const NAME: &str = "writes_take_effect_once";

/// Checks the end of a run.
pub fn check(end: &End<'_>) -> Checked {
    let mut last = BTreeMap::new();
    for second in end.effects() {
        let Some(first) = last.insert(second.write, second) else { continue };
        let write = &end.model.writes[second.write];
        let is_concurrent = !end.barriers_were_complete && !second.follows(first);
        let is_revived = write.commit.idempotency.is_some_and(|key| is_revived(key.key, first, second));
        require(NAME, write.is_retried && (is_concurrent || is_revived), || {
            format!("write {} takes effect as {} and as {}", second.write, first.dot(), second.dot())
        })?;
    }
    Ok(())
}

/// Whether a key's validity had ended at its second effect, and the clock of that node showed otherwise.
fn is_revived(key: u128, first: &Effect, second: &Effect) -> bool {
    let key_ms = (key >> 80) as u64;
    second.now.mono_ms > first.now.mono_ms + RECEIPT_MS && second.now.wall_ms.abs_diff(key_ms) <= RECEIPT_MS
}
