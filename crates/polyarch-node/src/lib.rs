//! A Polyarch server: the replica, the store and the transport wired together.
//!
//! - `driver`: the one thread that owns the replica and the log; group commit happens here.
//! - `links`: one task set for each link to another member.
//! - `service`: one task for each stream of a client.
//! - `reads`: responses to client reads, which do not go through the driver.
//! - `snapshots`: both sides of a snapshot: the donor's walk, and what comes in.
//! - `view`: what those tasks may see: what is durable.
//! - `metrics`: what Prometheus scrapes, and whether the node lives and takes writes.
//!
//! ```no_run
//! # async fn run() -> Result<(), Box<dyn std::error::Error>> {
//! let config = polyarch_node::NodeConfig::load("node.toml".as_ref())?;
//! let node = polyarch_node::Node::start(&config)?;
//! println!("listening on {}", node.address());
//! node.stop().await;
//! # Ok(())
//! # }
//! ```

mod buckets;
mod channels;
mod config;
mod driver;
mod events;
mod lifecycle;
mod metrics;
mod node;
mod peers;
mod service;
mod view;

pub use config::settings::{NetworkConfig, NodeSettings};
pub use config::{
    CompressionConfig, ConfigError, ConflictsConfig, DurabilityConfig, GossipConfig, LimitsConfig, LogRetention,
    MetricsConfig, NodeConfig, Roles, RuntimeConfig, StorageConfig,
};
pub use lifecycle::init::{Founded, NodeIdentity, init, join};
pub use lifecycle::repair::{RepairDataError, abandon_salvage, repair, resume_repair, survey};
pub use lifecycle::restore::{RestoreError, RestoreSource, Restored, restore, restore_is_unfinished};
pub use node::{Node, NodeBuilder, StartError};
pub use polyarch_crdt::merge::{Candidate, FieldMerge, RegisterError};
pub use polyarch_store::state::StateBackend;
pub use polyarch_transport::CongestionControl;
pub use service::authorize::Verb;

/// Reads records on any thread.
pub(crate) type Reader = polyarch_store::StateReader<polyarch_store::state::DiskState>;
/// Reads the log on any thread.
pub(crate) type LogReader = polyarch_store::log::LogReader<polyarch_store::files::Directory>;

/// 64 random bits from the system.
///
/// # Panics
/// When the system has no random numbers to give: epochs would then not be unique.
pub(crate) fn random_u64() -> u64 {
    let mut bytes = [0; 8];
    getrandom::fill(&mut bytes).expect("the system gives random numbers");
    u64::from_le_bytes(bytes)
}

pub(crate) fn random_u128() -> u128 {
    u128::from(random_u64()) << 64 | u128::from(random_u64())
}
