//! The configuration of a store.

use crate::checkpointer::CheckpointConfig;
use crate::log::LogConfig;
#[cfg(feature = "seeded-bugs")]
use crate::seeded::SeededBugs;
use crate::snapshot::merge::JoinConfig;
use crate::state::StateConfig;

/// How a store is kept.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct StoreConfig {
    /// The log.
    pub log: LogConfig,
    /// When the memtable goes to the state.
    pub checkpoint: CheckpointConfig,
    /// How much a join of a snapshot does at once.
    pub join: JoinConfig,
    /// The state, where it is on a disk.
    pub state: StateConfig,
    /// Whether all records are read and counted at every open, and not only when there is reason
    /// to doubt them. Default false: it takes about a second per 500,000 records.
    pub check_state_at_open: bool,
    /// Faults to switch on, so that a simulator can show that it sees them.
    #[cfg(feature = "seeded-bugs")]
    pub bugs: SeededBugs,
}
