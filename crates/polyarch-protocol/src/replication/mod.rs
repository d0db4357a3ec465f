//! Replication between members: messages, feeds, snapshots, digest comparison and planning.

pub mod call;
pub(crate) mod causal_buffer;
pub(crate) mod digest_diff;
pub(crate) mod feed;
pub mod peer;
pub(crate) mod plan;
pub(crate) mod snapshot;
pub(crate) mod snapshot_transfer;

/// A link as its driver numbers it; numbers are not used again while a process lives.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LinkId(pub u64);
