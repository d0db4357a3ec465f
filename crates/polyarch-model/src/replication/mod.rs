//! Messages that clients, the store or the gateways share with the replication between members: snapshots, incremental
//! backups, the comparison of digests, and pub/sub packets.

pub mod digest_diff;
pub(crate) mod increment;
pub mod pubsub;
pub(crate) mod snapshot;
pub(crate) mod snapshot_transfer;
pub(crate) mod undo_filter;
