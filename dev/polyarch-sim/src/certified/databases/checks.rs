//! The names of the invariants of certified databases, and the checks inside the nodes.

use polyarch_model::cluster::certification::CERTIFIED_SERVER_ID;
use polyarch_model::model::write_set::WriteSet;

use crate::invariants::{Checked, require};
use crate::node::Process;
use crate::redis::queues::INDEXES_EQUAL_SCANS;

/// Each reply is the model's at one point of the committed sequence, in real-time order and in its connection's order.
pub const LINEARIZABLE: &str = "linearizable";
/// Each committed change is an expiry, or the only effect of a request that has its reply or an unknown outcome.
pub const ONE_EFFECT_PER_REQUEST: &str = "one_effect_per_request";
/// A transaction runs only if its watched key has not changed.
pub const WATCH_SEES_CHANGES: &str = "watch_sees_changes";
/// A reply shows a key as expired only if no later leader can find it, whatever its clock.
pub const EXPIRED_KEY_NEVER_RETURNS: &str = "expired_key_never_returns";
/// Deadlines are set and reached by a time that is within the clock bound of the true time. While one clock is wrong, a
/// key may expire late.
pub const LEASES_KEEP_THE_CLOCK_BOUND: &str = "leases_keep_the_clock_bound";
/// Ten seconds after all clocks are corrected, every node has written a key with a deadline.
pub const CORRECTION_ENDS_EFFECTS: &str = "correction_ends_effects";
/// Only certified write sets change a certified database.
pub const ONLY_LEADERS_WRITE: &str = "only_leaders_write";
/// The certified database begins with every acknowledged write of the active-active one, and with no rejected one.
pub const CONVERSION_KEEPS_WRITES: &str = "conversion_keeps_writes";

/// Checks a replica that has just handled an input.
pub(in crate::certified) fn check_replica(server_id: u32, process: &mut Process) -> Checked {
    let certification = process.replica.catalog().certification();
    for (bytes, _) in &process.replica.storage().appended {
        let WriteSet { dot, changes, .. } = WriteSet::decode(bytes).expect("a node encoded it");
        let is_plain = dot.origin.server_id != CERTIFIED_SERVER_ID;
        let changes_certified = changes.iter().any(|change| certification.certifies_database(change.keyspace));
        require(ONLY_LEADERS_WRITE, !(is_plain && changes_certified), || format!("{dot} has {changes:?}"))?;
    }
    let agree = process.replica.indexes_agree_with_records();
    require(INDEXES_EQUAL_SCANS, agree, || format!("an index of node {server_id} differs from its records"))
}
