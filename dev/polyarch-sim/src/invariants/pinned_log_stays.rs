//! A donor's scan finds the records and the log that it has yet to read, whatever is deleted meanwhile.
//!
//! Source: a backup that is consistent only as long as its log is kept (PostgreSQL's `wal_keep_size` is a guess
//! about that; a replication slot is a promise).

use polyarch_model::replication::snapshot::SnapshotStep;

use super::{Checked, Violation};

/// The invariant's name.
pub const NAME: &str = "pinned_log_stays";

/// Checks a step of a scan with a valid pin. `is_damaged` is true if the disk has corrupted a part of the log.
pub fn check(server_id: u32, is_damaged: bool, step: &SnapshotStep) -> Checked {
    match step {
        SnapshotStep::Failed(reason) if !is_damaged => {
            Err(Violation::new(NAME, format!("node {server_id} cannot go on with a snapshot: {reason}")))
        }
        SnapshotStep::Failed(_) | SnapshotStep::Part(_) | SnapshotStep::AwaitDurable | SnapshotStep::Done => Ok(()),
    }
}
