//! Seeded bugs: faults that the simulator enables to check that it detects them.

/// Faults that a simulation must detect. Unreachable from any shipped binary.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct SeededBugs {
    /// Obsolete absorb entries are removed immediately, instead of when a checkpoint includes their dots.
    pub absorb_removed_at_once: bool,
    /// The coordinator reads published records instead of staged ones.
    pub reads_durable_instead_of_staged: bool,
    /// A checkpoint removes absorb entries that scans need which began before their dots arrived.
    pub absorb_not_pinned: bool,
    /// Log segments are removed although a scan has not read them yet.
    pub log_not_pinned: bool,
    /// A snapshot is merged without its log.
    pub join_without_log: bool,
    /// Conflicts are not recorded in the ledger. This also measures the ledger's cost.
    pub no_ledger: bool,
}
