//! Replication between members: messages, feeds, snapshots, digest comparison and planning.

pub(crate) mod causal_buffer;
pub(crate) mod digest_diff;
pub(crate) mod feed;
pub mod peer;
pub(crate) mod plan;
pub(crate) mod snapshot;
pub(crate) mod snapshot_transfer;
