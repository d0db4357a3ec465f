//! The data that the nodes and clients of Polyarch store and exchange.
//!
//! This crate defines write sets, the records of a cluster, the entries of the conflict ledger, the client API,
//! snapshots and the storage traits. The state machine of a node is in `polyarch-protocol`, which a client does not need.
//!
//! **Architecture Invariant:** nothing in this crate reads a clock, a disk, a socket, a random
//! source or a `HashMap` in iteration order.

pub mod api;
pub mod cluster;
pub mod codec;
pub mod compression;
pub mod duration;
pub mod frontier;
pub mod ledger;
pub mod limits;
pub mod log_search;
pub mod model;
pub mod replication;
pub mod scan;
pub mod storage;
pub mod stored;
pub mod text;
pub mod watch;
