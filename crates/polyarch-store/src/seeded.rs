//! Seeded bugs: faults that the simulator enables to check that it detects them.

/// Faults that a simulation must notice. Unreachable from any shipped binary.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct SeededBugs {
    /// Void absorb entries are removed at once, not when a checkpoint has their dots.
    pub absorb_removed_at_once: bool,
    /// The coordinator computes on what is published, not on what is staged.
    pub reads_durable_instead_of_staged: bool,
    /// A checkpoint takes absorb entries away from walks that began before their dots came.
    pub absorb_not_pinned: bool,
    /// Segments of the log are removed that a walk is yet to read.
    pub log_not_pinned: bool,
    /// A snapshot is joined without the log that came with it.
    pub join_without_log: bool,
    /// Conflicts are in no ledger. Shows what the ledger costs, too.
    pub no_ledger: bool,
}
