//! A Polyarch server: the replica, the store and the transport wired together.
//!
//! The folders, from the highest layer to the lowest:
//!
//! - `embedded`: nodes that an application opens with one call, and clusters for its tests.
//! - `node`: a running node, the reload of its configuration, and offline reads of a backup.
//! - `placements`: the creation, opening and erasure of placements.
//! - `instance`: the root or one placement, with its driver, service and links. A node runs one of each.
//! - `lifecycle`: init, join, bootstrap, restore, repair and conversion of the state store.
//! - `metrics`: the Prometheus and health endpoints.
//! - `service`: client requests, from QUIC, from gateways or from this process.
//! - `live`: live views and watches.
//! - `query`: queries and their indexes.
//! - `conflicts`: the listings of the conflict ledger.
//! - `reads`: reads of keys, scans, and searches of the log.
//! - `driver`: the one thread that owns the replica and the log; group commit happens here.
//! - `peers`: the links to other members, with their feeds and snapshots.
//! - `access`: permissions, passwords, and each client's share of the node.
//! - `security`: certificates, JSON Web Tokens and the audit trail.
//! - `rules`: the runs and checks of merge rules.
//! - `directory`: the identity and the marker files of a data directory.
//! - `view`: the published state that reads see, and its listeners.
//! - `redis`: blocked clients, channels and running scripts.
//! - `channels`: the messages between the driver and the tasks around it.
//! - `telemetry`: events, latencies, load and stalls.
//! - `config`: the configuration file and environment variables.
//! - `host`: file descriptors, disk space and memory.
//! - `request`: the one form in which the service runs the requests of all client protocols.
//! - `migrate`: what the files of earlier releases leave out.
//! - `tasks`: boxed futures, and long work on the runtime.
//!
//! ```no_run
//! # async fn run() -> Result<(), Box<dyn std::error::Error>> {
//! let settings = polyarch_node::NodeSettings::load("node.toml".as_ref())?;
//! let node = polyarch_node::Node::builder().start_with(&settings)?;
//! println!("listening on {}", node.address());
//! node.stop().await;
//! # Ok(())
//! # }
//! ```

mod access;
mod channels;
mod config;
mod conflicts;
mod directory;
mod driver;
mod embedded;
mod error;
#[cfg(test)]
mod fixtures;
mod host;
mod instance;
mod lifecycle;
mod live;
mod metrics;
mod migrate;
mod node;
mod peers;
mod placements;
mod query;
mod random;
mod reads;
mod redis;
mod rules;
mod security;
mod service;
mod tasks;
mod telemetry;
mod view;

pub use access::passwords::AuthError;
pub use access::permissions::Permissions;
pub use access::roles::Verb;
pub use access::usage::LoginUsage;
pub use config::bootstrap::BootstrapConfig;
pub use config::derived::HAS_SEEDED_BUGS;
pub use config::gateway::{Gateway, GatewayConfig};
pub use config::host::HostConfig;
pub use config::jwt::JwtConfig;
pub use config::placement::PlacementStorageConfig;
pub use config::settings::{
    CertificatesConfig, ClusterConfig, IndexesConfig, NetworkConfig, NodeSettings, RestartCheck, WatchConfig,
};
pub use config::source::ConfigSource;
pub use config::{
    CompressionConfig, ConfigError, ConflictsConfig, DurabilityConfig, GossipConfig, LimitsConfig, LogRetention,
    MetricsConfig, NodeConfig, Roles, RuntimeConfig, StorageConfig,
};
pub use directory::identity::NodeIdentity;
pub use embedded::{Invitation, InvitationDraft, InvitationError, TestCluster};
pub use error::StartError;
pub use lifecycle::bootstrap::{bootstrap, bootstrap_from_sites};
pub use lifecycle::check::{Checked, check};
pub use lifecycle::convert::{ConvertDataError, convert};
pub use lifecycle::init::{Founded, init, join, restore_is_unfinished};
pub use lifecycle::placements::placement_directories;
pub use lifecycle::purge::{PurgeDataError, purge};
pub use lifecycle::repair::{RepairDataError, abandon_salvage, repair, resume_repair, survey};
pub use lifecycle::restore::{
    RestoreError, RestoreSource, Restored, RestoredNode, check_restore_target, restore, restore_node,
    restore_placement, restore_placement_chain,
};
pub use node::backup_reader::{BackupReadError, BackupReader};
pub use node::reload::{ReloadError, Reloader};
pub use node::{Node, NodeBuilder};
pub use polyarch_crdt::merge::{Candidate, FieldMerge, RegisterError};
pub use polyarch_protocol::call::SentinelNotice;
pub use polyarch_query::advance_forged_cursor;
pub use polyarch_store::state::StateBackend;
pub use polyarch_store::{BackupChain, BackupLink, ChainError, StopPoint};
pub use polyarch_transport::tcp::ClientCertificate;
pub use polyarch_transport::{CongestionControl, PlacementName};
pub use redis::blocking::KeyWaiter;
pub use redis::pubsub::mailboxes::ReceivedMessage;
pub use redis::pubsub::subscriptions::Subscriber;
pub use security::audit::names::AUDIT_ACTIONS;
pub use security::jwt::JWT_NAME_PREFIX;
pub use security::jwt::JwtError;
pub use security::jwt::fuzzing::{granted_prefixes, signed_jwt};
pub use service::connector::{Connector, Login};
pub use service::local::{LocalConnection, PendingResponse};
pub use service::principal::Principal;
pub use tasks::long_work::work_on;
pub use telemetry::gateway_stats::{GatewayStats, Tally};
pub use telemetry::load::LoadSample;
pub use view::availability::Availability;
