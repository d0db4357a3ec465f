//! Messages that clients, the store or the gateways share with the replication between members.

pub mod digest_diff;
pub(crate) mod increment;
pub mod pubsub;
pub(crate) mod snapshot;
pub(crate) mod snapshot_transfer;
