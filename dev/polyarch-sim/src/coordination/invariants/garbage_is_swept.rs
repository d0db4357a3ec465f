//! Once all faults have ended, dropped keyspaces, deleted keys and expired keys leave no records, including the writes that
//! arrived after the drop, by log or by snapshot.

use polyarch_crdt::Dot;

use crate::coordination::model::{Stored, is_dropped};
use crate::invariants::{Checked, require};
use crate::registers::Registers;

/// The invariant's name.
pub const NAME: &str = "garbage_is_swept";

/// Checks a node at the end of a run. Every member's clock has passed `healed_ms`.
pub fn check(server_id: u32, registers: &Registers, healed_ms: u64) -> Checked {
    for key in registers.live_places().map(|place| &place.key).filter(|key| key.keyspace().is_of_clients()) {
        let stored = Stored::of(registers, key);
        require(NAME, !is_dropped(registers, key.keyspace()), || {
            format!("node {server_id} keeps {key:?} of a dropped keyspace: {stored:?}")
        })?;
        let has_value = |dot: &Dot| stored.values.iter().any(|value| value.dot == *dot);
        let is_garbage = stored.values.is_empty()
            || stored.values.iter().any(|value| stored.deadline(value.dot) <= healed_ms)
            || (!stored.markers.is_empty() && stored.visible(0).is_empty())
            || !stored.writers.iter().all(has_value);
        require(NAME, !is_garbage, || format!("node {server_id} keeps {key:?}, expired by {healed_ms}: {stored:?}"))?;
    }
    Ok(())
}
