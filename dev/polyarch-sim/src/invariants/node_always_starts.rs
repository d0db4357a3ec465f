//! A node restarts after any fault, as long as its disk keeps the synced data.
//!
//! Source: a recovery that rejects an intact log is equivalent to data loss (Alagappan et al., *Protocol-Aware
//! Recovery*, 2018).

use super::Violation;

/// The invariant's name.
pub const NAME: &str = "node_always_starts";

/// The violation for a node whose store did not open.
pub fn violation(server_id: u32, why: &str) -> Violation {
    Violation::new(NAME, format!("node {server_id} does not start: {why}"))
}
