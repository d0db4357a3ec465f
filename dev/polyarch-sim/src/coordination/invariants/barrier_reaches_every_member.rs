//! After a barrier, every member has had on disk what the caller had at its start, and the caller has on disk what
//! every member had then.

use std::collections::BTreeSet;

use polyarch_model::api::admin::BarrierView;

use crate::coordination::model::Handled;
use crate::invariants::{Checked, require};
use crate::registers::Seen;

/// The invariant's name.
pub const NAME: &str = "barrier_reaches_every_member";

/// Checks a successful barrier. `members` were members throughout, `durable` is the caller's disk, and `ever_durable`
/// is what each node has ever synced.
pub fn check(
    handled: &Handled,
    view: &BarrierView,
    members: &BTreeSet<u32>,
    durable: &Seen,
    ever_durable: &[Seen],
) -> Checked {
    let caller = handled.server_id;
    let reported: BTreeSet<u32> = view.members.iter().map(|report| report.server_id).collect();
    require(NAME, reported.is_superset(members), || format!("node {caller} reached {reported:?} of {members:?}"))?;
    for member in reported {
        let missing = ever_durable[member as usize - 1].missing_of(&handled.seen);
        require(NAME, missing.is_none(), || format!("after a barrier of {caller}, node {member} misses {missing:?}"))?;
        let missing = handled.on_disk.get(&member).and_then(|had| durable.missing_of(had));
        require(NAME, missing.is_none(), || {
            format!("after its barrier, node {caller} misses {missing:?} of {member}")
        })?;
    }
    Ok(())
}
