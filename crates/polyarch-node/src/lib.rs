//! A Polyarch server: the replica, the store and the transport wired together.
//!
//! - `instance`: the root or one placement, with its driver, service and links. A node runs one of each.
//! - `embedded`: nodes that an application opens with one call, and clusters for its tests.
//! - `placements`: the creation, opening and erasure of placements.
//! - `driver`: the one thread that owns the replica and the log; group commit happens here.
//! - `service`: client requests, from QUIC or from this process.
//! - `request`: the one form in which the service runs the requests of all client protocols.
//! - `connector`: authentication and connections for gateways.
//! - `peers`: the links to other members, with their feeds and snapshots.
//! - `channels`: the messages between the driver and those tasks.
//! - `blocking`, `pubsub`: the waiters of blocking Redis commands, and Redis channels.
//! - `view`: the published state that reads see.
//! - `availability`: whether the node may serve data.
//! - `certificates`: reload, revocation and expiry of certificates.
//! - `jwt`: the verification of JSON Web Tokens.
//! - `reload`: the reload of the configuration file.
//! - `metrics`: the Prometheus and health endpoints.
//! - `load`: the load of the last hour, for the console.
//! - `lifecycle`: init, join, bootstrap, restore, repair and conversion of the state store.
//! - `host`: file descriptors, disk space and memory.
//! - `backup_reader`: offline reads of a backup.
//! - `config`: the configuration file and environment variables.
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

mod audit;
mod availability;
mod backup_reader;
mod blocking;
mod boxed;
mod buckets;
mod certificates;
mod channels;
mod config;
mod connector;
mod driver;
mod embedded;
mod error;
mod events;
mod first_voters;
mod gateway_stats;
mod host;
mod index_backlog;
mod instance;
mod jwt;
mod latency;
mod lifecycle;
mod listeners;
mod load;
mod long_work;
mod metrics;
mod node;
mod peers;
mod placements;
mod pubsub;
mod rejections;
mod reload;
mod request;
mod script_runs;
mod service;
mod stalls;
mod view;

pub use audit::names::AUDIT_ACTIONS;
pub use availability::Availability;
pub use backup_reader::{BackupReadError, BackupReader};
pub use blocking::KeyWaiter;
pub use config::bootstrap::BootstrapConfig;
pub use config::gateway::{Gateway, GatewayConfig};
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
pub use connector::{Connector, Login};
pub use embedded::{Invitation, InvitationError, TestCluster};
pub use error::StartError;
pub use gateway_stats::{GatewayStats, Tally};
#[doc(hidden)]
pub use jwt::JWT_NAME_PREFIX;
pub use jwt::JwtError;
pub use lifecycle::bootstrap::bootstrap;
pub use lifecycle::check::{Checked, check};
pub use lifecycle::convert::{ConvertDataError, convert};
pub use lifecycle::init::{Founded, NodeIdentity, init, join, restore_is_unfinished};
pub use lifecycle::placements::placement_directories;
pub use lifecycle::purge::{PurgeDataError, purge};
pub use lifecycle::repair::{RepairDataError, abandon_salvage, repair, resume_repair, survey};
pub use lifecycle::restore::{
    RestoreError, RestoreSource, Restored, RestoredNode, check_restore_target, restore, restore_node,
    restore_placement, restore_placement_chain,
};
pub use load::LoadSample;
pub use long_work::work_on;
pub use metrics::serve_probes_while_joining;
pub use node::{Node, NodeBuilder};
pub use polyarch_crdt::merge::{Candidate, FieldMerge, RegisterError};
#[doc(hidden)]
pub use polyarch_protocol::call::SentinelNotice;
#[doc(hidden)]
pub use polyarch_query::advance_forged_cursor;
pub use polyarch_store::state::StateBackend;
pub use polyarch_store::{BackupChain, BackupLink, ChainError, StopPoint};
pub use polyarch_transport::tcp::ClientCertificate;
pub use polyarch_transport::{CongestionControl, PlacementName};
pub use pubsub::mailboxes::ReceivedMessage;
pub use pubsub::subscriptions::Subscriber;
pub use reload::{ReloadError, Reloader};
pub use service::access::passwords::AuthError;
pub use service::access::permissions::Permissions;
pub use service::access::principal::Principal;
pub use service::authorize::Verb;
pub use service::local::{LocalConnection, PendingResponse};
#[doc(hidden)]
pub use service::usage::LoginUsage;

/// The requests and responses of a [`LocalConnection`].
///
/// Later versions add variants, so match with a wildcard arm. The client library (`polyarch::client`) exports the other
/// types that they contain. A counter reads as one sibling with its total in decimal, and a set as one sibling for each
/// element.
pub mod api {
    pub use bytes::Bytes;
    pub use polyarch_protocol::admin::{Command, Release};
    pub use polyarch_protocol::catalog::KeyspaceKind;
    pub use polyarch_protocol::client::{Cursor, KeyChange, Operation, WatchPage, WatchRequest, WriteEvent};
    pub use polyarch_protocol::client::{OpenConflict, PageRead, RecordRead, ResponseV3};
    pub use polyarch_protocol::client::{
        RecordView, Refusal, Request, Response, ScanRequest, SiblingView, Supersede, WriteChange, WriteRequest, Written,
    };
    pub use polyarch_protocol::commit::{Check, Commit, Condition, Idempotency, KeyExpiry, Lifetime, WriteConcern};
    pub use polyarch_protocol::edit::{Action, Edit, EditRequest};
    pub use polyarch_protocol::ranges::IdRequest;
    pub use polyarch_protocol::redis::{DatabaseId, Replies};
    pub use polyarch_protocol::users::{Access, Grant, Role, UserChange};
    pub use polyarch_redis::{ErrorReply, Invocation, Value};
}

/// Whether this build has the cargo feature `seeded-bugs`, with which an environment variable can switch off durability.
/// Such a build is for tests only.
pub const HAS_SEEDED_BUGS: bool = cfg!(feature = "seeded-bugs");

/// Reads records on any thread.
pub(crate) type Reader = polyarch_store::StateReader<polyarch_store::state::DiskState>;
/// Reads the log on any thread.
pub(crate) type LogReader = polyarch_store::log::LogReader<polyarch_store::files::Directory>;

/// Random bytes from the system.
///
/// # Panics
/// When the system provides no random numbers, without which epochs would not be unique.
pub(crate) fn random_bytes<const N: usize>() -> [u8; N] {
    let mut bytes = [0; N];
    getrandom::fill(&mut bytes).expect("the system gives random numbers");
    bytes
}

pub(crate) fn random_u64() -> u64 {
    u64::from_le_bytes(random_bytes())
}

pub(crate) fn random_u128() -> u128 {
    u128::from(random_u64()) << 64 | u128::from(random_u64())
}
