//! Polyarch is a multi-master key-value store. Every node accepts writes, even when it is cut off from the others, and
//! nodes replicate until they converge. The kind of a keyspace determines whether concurrent writes are merged or kept
//! as siblings.
//!
//! This crate contains the client, the server and the `polyarch` binary. An application that only connects to a cluster
//! should depend on `polyarch-client` instead, which compiles no storage engine.
//!
//! ```no_run
//! use polyarch::{Filter, KeyspaceKind, Node};
//!
//! #[derive(Default, serde::Serialize, serde::Deserialize)]
//! struct Job {
//!     stage: String,
//!     hours: u32,
//! }
//!
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! let node = Node::open("workshop-data").await?;
//! node.client().ensure_keyspace("jobs", KeyspaceKind::Doc).await?;
//! let jobs = node.client().documents::<Job>("jobs");
//! jobs.edit("job/1", |job| job.hours += 2).or_default().await?;
//! for (key, job) in jobs.find(Filter::new().at_least("hours", 2)).all().await? {
//!     println!("{key}: {}", job.stage);
//! }
//! node.stop().await;
//! # Ok(())
//! # }
//! ```
//!
//! | task | start at |
//! |---|---|
//! | run a node inside the application | [`Node::open`], [`Node::client`] |
//! | add nodes at other sites | [`Node::invite`], [`Node::join`] |
//! | connect to nodes that run elsewhere | [`Client::connect`], [`Session`] |
//! | read, edit, find and follow documents | [`Documents`] |
//! | keep and merge concurrent values | [`Registers`] |
//! | test with partitions | [`TestCluster`] |
//! | understand timeouts, retries and ordering | the [`client`] module |
//!
//! # Cargo features
//!
//! | feature | default | effect |
//! |---|---|---|
//! | `cli` | on | Builds the `polyarch` binary. The client and the node do not need it. |
//! | `fjall` | on | Adds the fjall state store backend. The sled backend is always included. |
//! | `schemars` | on | Adds `Client::ensure`, which derives declarations from a type. |

// `cargo dev` needs only the features of this library, so Cargo would report it as unused.
#[cfg(feature = "shared-build")]
use regex as _;

pub use polyarch_client as client;

#[cfg(feature = "schemars")]
pub use polyarch_client::schema_of;
pub use polyarch_client::{
    Batch, Candidate, Client, Credentials, Document, Documents, Dot, Ensured, Error, FieldMerger, FieldRule, Filter,
    Find, Hlc, Keyspace, KeyspaceKind, LiveView, NodeAddress, Profile, Record, Refusal, Registers, ReportOptions, Scan,
    ScanStream, Schema, SchemaError, SealedContext, Session, SiblingView, Siblings, StatusView, Supersede, Transaction,
    ValueType, View, WriteConcern, Written, read_schema,
};
pub use polyarch_node::{Invitation, Node, NodeConfig, StartError, TestCluster};

/// A node inside the application, and its configuration.
pub mod node {
    pub use polyarch_node::{
        Candidate, CompressionConfig, ConfigError, ConflictsConfig, DurabilityConfig, FieldMerge, Founded,
        GossipConfig, Invitation, InvitationError, LimitsConfig, LogRetention, MetricsConfig, Node, NodeBuilder,
        NodeConfig, RegisterError, Roles, RuntimeConfig, StartError, StateBackend, StorageConfig, TestCluster, init,
    };
}

/// Compiles the README's example.
#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;
