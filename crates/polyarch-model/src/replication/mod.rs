//! Messages that clients, the store or the gateways share with the replication between members: snapshots, incremental
//! backups, the comparison of digests, and pub/sub packets.

pub mod digest_diff;
pub mod increment;
pub mod pubsub;
pub mod snapshot;
pub mod snapshot_transfer;
pub mod undo_filter;
