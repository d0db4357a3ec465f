//! Replication between members: messages, feeds, snapshots, digest comparison and planning.

pub mod call;
pub(crate) mod causal_buffer;
pub(crate) mod digest_diff;
pub(crate) mod feed;
pub(crate) mod increment;
pub mod parts;
pub mod peer;
pub(crate) mod plan;
pub mod pubsub;
pub(crate) mod snapshot;
pub(crate) mod snapshot_transfer;

/// The driver's number for a link. A process never reuses a number.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LinkId(pub u64);
