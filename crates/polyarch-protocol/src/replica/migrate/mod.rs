//! Brings the stored data of older releases to the floor.

mod suspect_clocks;

use polyarch_model::cluster::catalog::SystemRecord;
use polyarch_model::cluster::level::Level;
use polyarch_model::cluster::schema::level_key;
use polyarch_model::storage::Storage;

use super::{Now, Replica};

impl<S: Storage> Replica<S> {
    /// Writes the lowest supported level if the data has a lower one. Call it wherever the node may have become writable.
    ///
    /// **Architecture Invariant:** this precedes every other write of a node that has loaded. Those writes depend on the
    /// record, so no member applies one at a lower level, and no barrier is needed.
    pub(super) fn reach_floor(&mut self, now: Now) {
        if self.catalog.schema().level() >= Level::FLOOR || self.admission().check_loaded().is_err() {
            return;
        }
        // Only a failed or exhausted disk prevents the write, and that stops all other writes too.
        _ = self.write_system_at(level_key(), &SystemRecord::Level(Level::FLOOR.number()), now);
        self.follow_catalog();
    }
}
