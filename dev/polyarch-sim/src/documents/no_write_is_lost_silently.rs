//! If a read returned a value as part of a conflict or a remnant, and the write with its context removed that value,
//! every ledger lists it. All nodes list the same conflicts, including each one that their reads return.
//!
//! Source: promise 29 of `docs/reference/promises.md`.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use polyarch_crdt::Dot;
use polyarch_crdt::document::{self, sums};
use polyarch_model::model::keyspace::RecordKey;

use super::workload::record_of;
use crate::invariants::ledger_tells_each_conflict::Reported;
use crate::invariants::{Checked, require};
use crate::registers::{FieldKey, Registers, Written};

/// The invariant's name.
pub const NAME: &str = "no_write_is_lost_silently";

/// The values that a read returned in conflicts and remnants.
pub(crate) type Contested = BTreeSet<(FieldKey, Dot)>;

/// Checks a node's ledger at the end. `read_by` has the reads of the acknowledged writes.
pub(crate) fn check(
    server_id: u32,
    applied: &[&Rc<Written>],
    read_by: &BTreeMap<Dot, Contested>,
    ledger: &Reported,
) -> Checked {
    let settled = ledger.settled.iter();
    let listed: Contested =
        settled.flat_map(|((place, _), dots)| dots.iter().map(|dot| (place.clone(), *dot))).collect();
    for written in applied {
        let Some(contested) = read_by.get(&written.dot) else { continue };
        let removed = written.changes.iter().flat_map(|one| one.names.iter().map(|dot| (one.place.clone(), *dot)));
        for value in removed.filter(|value| contested.contains(value)) {
            require(NAME, listed.contains(&value), || {
                format!("{} removed {value:?}, which the ledger of node {server_id} does not list", written.dot)
            })?;
        }
    }
    let registers = Registers::of(applied.iter().copied());
    let keys: BTreeSet<&RecordKey> = registers.live_places().map(|place| &place.key).collect();
    for key in keys.into_iter().filter(|key| key.keyspace().is_of_clients()) {
        let is_open = document::conflicting(&sums::folded(&record_of(&registers, key)).0).next().is_some();
        require(NAME, !is_open || ledger.open.contains(key), || {
            format!("node {server_id} lists no conflict of {key:?}")
        })?;
    }
    Ok(())
}

/// Compares the ledgers of two nodes with equal applied-sets.
pub(crate) fn check_equal(one: &Reported, other: &Reported) -> Checked {
    let differs = |(entry, _): &(_, _)| one.settled.get(*entry) != other.settled.get(*entry);
    let difference = one.settled.iter().chain(&other.settled).find(differs);
    require(NAME, difference.is_none(), || format!("two ledgers differ in {difference:?}"))
}
