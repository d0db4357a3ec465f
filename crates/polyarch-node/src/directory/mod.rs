//! The files of a data directory that both a running node and the offline commands use.

pub(crate) mod availability_files;
pub(crate) mod identity;
pub(crate) mod markers;
pub(crate) mod raft_log;

/// Exists from a restore until the node has marked it in the history.
pub(crate) const RESTORED_FILE: &str = "restored";
/// Exists while the first voters remain to be set.
pub(crate) const VOTERS_PENDING_FILE: &str = "voters-pending";
