//! The configuration of a store.

use crate::checkpointer::CheckpointConfig;
use crate::log::LogConfig;
#[cfg(feature = "seeded-bugs")]
use crate::seeded::SeededBugs;
use crate::snapshot::merge::JoinConfig;
use crate::state::StateConfig;

/// The settings of a store.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct StoreConfig {
    /// The log.
    pub log: LogConfig,
    /// When the memtable is written to the state store.
    pub checkpoint: CheckpointConfig,
    /// The batch sizes of a snapshot merge.
    pub join: JoinConfig,
    /// The state store, if it is on disk.
    pub state: StateConfig,
    /// Whether every open reads all records and recomputes their digest, instead of only when they are in doubt.
    /// Default false, because it takes about a second per 500,000 records.
    pub check_state_at_open: bool,
    /// Faults that a simulator enables to check that it detects them.
    #[cfg(feature = "seeded-bugs")]
    pub bugs: SeededBugs,
}
