//! The replication protocol of Polyarch, free of clocks, disks, sockets and threads.
//!
//! [`Replica`] is the state machine of one node, and [`Feed`] the sending side of a feed. Both take time, randomness
//! and storage as arguments, so that a simulator runs the same code as a server. The crate also defines the peer
//! messages. The other data that they exchange and store is in [`polyarch_model`].
//!
//! **Architecture Invariant:** nothing in this crate reads a clock, a disk, a socket, a random
//! source or a `HashMap` in iteration order.
//!
//! **Architecture Invariant:** the client, the store and the voter depend on `polyarch-model`, and never on this crate.

mod api;
mod background_scan;
mod cluster;
mod horizon;
mod replica;
mod replication;
mod size_scan;

pub use api::forward::{Submission, Work};
pub use background_scan::{BackgroundScan, Scanned};
pub use cluster::link_state::{Distances, LinkState, LinkStateUpdate, LinkStates};
pub use cluster::packed_progress::PackedProgress;
pub use cluster::progress::{MemberProgress, Progress, ProgressUpdate};
pub use replica::{
    BLOCKED_MS, CoordinationConfig, CorrectedTime, Durability, FieldMerger, INDEX_BYTES_DEFAULT, Input, Now, Output,
    PeerStream, REMOVED_DIAL_INTERVAL_MS, Replica, ReplicaConfig, RequestTag, Timings, context_scope, size_limit_of,
};
pub use replication::LinkId;
pub use replication::call;
pub use replication::feed::{Feed, FeedExtension, FeedStep};
pub use replication::parts;
pub use replication::peer;
pub use replication::plan::{FeedTimings, LinkActions, LinkPlan, LinkPlanInput, LinkTimings};
pub use replication::pubsub;
