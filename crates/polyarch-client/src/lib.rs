//! The Rust client for Polyarch, a multi-master key-value store. It contains no storage engine, and runs on tokio.
//!
//! ```no_run
//! use polyarch_client::{Client, Filter, KeyspaceKind, Profile};
//!
//! #[derive(Default, serde::Serialize, serde::Deserialize)]
//! struct Job {
//!     stage: String,
//!     hours: u32,
//! }
//!
//! # async fn example() -> Result<(), polyarch_client::Error> {
//! // A session reads its own writes, even after a failover.
//! let db = Client::connect(Profile::load("client.toml")?)?.session();
//! db.ensure_keyspace("jobs", KeyspaceKind::Doc).await?;
//! let jobs = db.documents::<Job>("jobs");
//!
//! // An edit writes only the changed fields, so concurrent changes of other fields are kept.
//! jobs.edit("job/1", |job| job.stage = "new".into()).or_default().await?;
//! for (key, job) in jobs.find(Filter::new().equal("stage", "new")).all().await? {
//!     println!("{key}: {} hours", job.hours);
//! }
//! # Ok(())
//! # }
//! ```
//!
//! | task | start at |
//! |---|---|
//! | connect | [`Client::connect`] with a [`Profile`], or [`Client::connect_with`] |
//! | read and write the application's types | [`Documents`], [`Documents::edit`] |
//! | find, count and sum documents | [`Documents::find`], [`Filter`], [`Client::add_index`] |
//! | keep results current | [`LiveView`] |
//! | resolve a conflict | [`Document::conflicts`], [`Documents::resolve`] |
//! | change several keys atomically | [`Batch`], [`Client::transaction`] |
//! | read and write bytes, sets and counters | [`Keyspace`], [`Record`], [`Scan`] |
//! | run a node inside the application or its tests | `Node` and `TestCluster`, in the crate `polyarch` |
//!
//! A [`Client`] has a list of nodes and is connected to one of them. Concurrent calls are pipelined on one QUIC stream.
//! Every node accepts all reads and writes, so the client fails over to another node when its node becomes unreachable.
//!
//! # Read-your-writes
//!
//! Replication is asynchronous. After a failover, a plain [`Client`] may read from a node that has not yet received the
//! client's writes, and get an older value or none. A [`Session`] waits for those writes or returns an error. Use a session
//! unless stale reads are acceptable.
//!
//! # Timeouts and retries
//!
//! By default, a call fails after 15 s without progress, however long its transfer takes. [`Profile::timeout_ms`] and
//! [`Client::with_timeout`] set a total time instead. Until the deadline:
//!
//! - A read is retried on another node if the connection is lost.
//! - A write is retried only if it certainly had no effect: it was never sent, or the node rejected it because of the
//!   node's own state. Examples are a node that is stopping, is behind the session, or has a full disk.
//! - A write with an idempotency key is retried too, and takes effect once. Increments, and edits and saves of
//!   documents, get a key by default, and other writes with [`Batch::idempotent`].
//! - Any other lost write fails with [`Error::OutcomeUnknown`]. An automatic retry could overwrite a later write of another
//!   client.
//!
//! # Ordering and cancellation
//!
//! A connected client sends calls in the order in which their futures are first polled, and they take effect in that order.
//! A read sees the writes that were sent before it on the same connection, and none that were sent after it.
//! Calls that can wait for other members use separate connections, so that they delay no other call. They are ordered
//! only by awaiting them. These are writes with a write concern or a condition, retries, and requests for sequence ids.
//! After the first response from such a keyspace, they include writes to [owned keys](Client::set_ranges), and writes and
//! linearizable reads of [certified keyspaces](Client::create_certified_keyspace).
//!
//! Dropping a future cancels its request if the request has not been sent. A write that was sent may still be applied.
//!
//! **Architecture Invariant:** contexts are opaque to this crate, and it decodes session tokens only to merge them. It
//! stores nothing on disk, and caches no records.

// rustdoc lists the methods of `Client` in the order of these modules: first those that every application needs.
mod client;
mod typed;
mod values;

mod document;
mod find;
mod keyspace;
mod state;
mod transaction;
mod watch;

mod concern;
mod conditions;
mod conflict;
mod delete_prefix;
mod ids;
mod placements;
pub mod redis;
mod remnants;

mod admin;
mod certificates;
mod certified;

mod address;
mod batch;
mod boxed;
mod builder;
mod call;
mod deadline;
mod dialler;
mod error;
mod filter;
mod idempotency;
mod link;
mod nodes;
mod preference;
mod profile;
mod record;
mod report;
mod routes;
mod scan;
mod session;
mod settings;
mod sink;
mod turns;
mod value_search;

pub use address::{AddressError, NodeAddress};
pub use admin::conversion::ConversionProgress;
pub use admin::declarations::{ConversionReport, Converted};
pub use admin::ensure::read_schema;
#[cfg(feature = "schemars")]
pub use admin::ensure::schema_of;
pub use admin::quiesce::QuiesceProof;
pub use admin::rules::RuleRef;
pub use admin::snapshot::SnapshotStream;
pub use batch::Batch;
pub use builder::Builder;
pub use client::Client;
pub use error::{Error, Tried};
pub use filter::{FieldFilter, Filter};
pub use find::{Find, QueryPlan};
pub use ids::{Id, IdScheme};
pub use keyspace::Keyspace;
#[doc(hidden)]
pub use link::embedded::{EmbeddedConnection, EmbeddedNode, EmbeddedResponse};
pub use profile::{PROFILE_ENV, Profile, ProfileError};
pub use record::{MultipleValues, Record};
pub use remnants::DocumentRead;
pub use scan::{Page, Scan, ScanStream};
pub use session::Session;
pub use settings::ClientSettings;
pub use state::{StateEvent, StateUpdate, StateWatch};
pub use transaction::Transaction;
pub use typed::{Document, DocumentEdit, Documents, EditOutcome, FieldMerger, LiveView, Registers, Siblings, View};
pub use watch::{Watch, WatchEvent};

// Types of other crates that appear in this API, so that an application needs no dependency on a matching version.
#[doc(no_inline)]
pub use bytes::Bytes;
#[doc(no_inline)]
pub use futures_util::stream::{Stream, StreamExt, TryStreamExt};
pub use serde_json;
pub use uuid::Uuid;

pub use polyarch_crdt::document::{ArrayForm, FieldEdit, Remnant, ValueType};
pub use polyarch_crdt::merge::{Candidate, FieldMerge, MergeRules, RegisterError};
pub use polyarch_crdt::{AppliedSet, Dot, FieldPath, Hlc, Origin, ParseDotError, SealedContext, TokenError};
pub use polyarch_model::api::admin::MemberReport;
pub use polyarch_model::api::admin::{
    CoordinationCounters, CoordinationView, EvictionView, KeyspaceStats, QuiesceView, Release,
};
pub use polyarch_model::api::certificates::{CertificatesView, Revocation};
pub use polyarch_model::api::commit::{Check, Lifetime, ParseWriteConcernError, WriteConcern};
pub use polyarch_model::api::conflict::{
    Claim, ConflictOrder, ConflictPage, ConflictQuery, ConflictState, ConflictValue, ConflictView, ReviewAction,
    ReviewRequest, Settler,
};
pub use polyarch_model::api::conflict_rate::{ConflictCause, ConflictRateView, HotKey, WriteCounts};
pub use polyarch_model::api::controls::{
    Controls, EntryKind, Guard, GuardViolation, HistoryEntry, HistorySetting, LargeValue, PathChange,
};
pub use polyarch_model::api::disk::{DiskView, ShortHistory};
pub use polyarch_model::api::documents::{DeleteView, OpenConflict, RecordRead};
pub use polyarch_model::api::edit::{Action, Edit, ExplainedField, Explanation, FieldOutcome};
pub use polyarch_model::api::health::{
    ConditionView, DifferentView, ForkMember, ForkSide, MergeRuleView, PauseCause, PausedView, RegainedView,
    SalvageView, SnapshotView,
};
pub use polyarch_model::api::history::{AuditEntry, AuditPage, AuditQuery, FoundWrite, LogPage, LogQuery, WriteKind};
pub use polyarch_model::api::logins::{LoginReport, LoginView};
pub use polyarch_model::api::placements::{HolderView, PlacementView};
pub use polyarch_model::api::query::{
    GroupTotal, IndexReport, IndexState, IndexSuggestion, IndexView, Measured, Misfits, Operator, QueryFault,
    QueryWarning, ReportError, ReportRow, WarningCause,
};
pub use polyarch_model::api::ranges::{RangesView, RoutingCounts};
pub use polyarch_model::api::rules::{RuleCheck, RuleTrial, StoredRuleView};
pub use polyarch_model::api::sites::{
    Gaps, SiteReport, SiteRow, SiteState, SiteView, UpgradeRow, UpgradeState, UpgradeView,
};
pub use polyarch_model::api::state::{StateCursor, StatePosition};
pub use polyarch_model::api::survey::{Survey, SurveyPage, SurveySubject};
pub use polyarch_model::api::users::{Access, Grant, NewToken, Role, Secret, TokenView, UserChange, UserView};
pub use polyarch_model::api::voter::{CertificationView, VoterLag, VoterRole, VoterStatus};
pub use polyarch_model::api::watch::{Current, CurrentRecord, Cursor, KeyChange, Operation, WriteEvent};
pub use polyarch_model::api::{
    AlarmView, BucketPage, BucketScan, CountersView, EventView, FeedView, FieldRulesView, KeyspaceView, PeerView,
    RecordOutline, Refusal, SiblingOutline, SiblingView, StatusView, Supersede, Written,
};
pub use polyarch_model::api::{RefusalKind, RefusalOutcome, RetryAdvice, WriteStop, causes};
pub use polyarch_model::cluster::catalog::{
    FieldRule, FieldRules, KeyspaceKind, MemberChange, MemberStatus, RuleDefinition,
};
pub use polyarch_model::cluster::topology::{Edge, ParseTopologyError, Topology, TopologyError};
pub use polyarch_model::limits::wire::DIGEST_BUCKETS;
pub use polyarch_model::model::chain::{ChainHash, ChainHeads};
pub use polyarch_model::model::digest::{Digest, of_all_buckets};
pub use polyarch_model::model::keyspace::{KeyspaceId, RecordKey};
pub use polyarch_model::model::range::{KeyOrder, KeyRange, Owner, RangeError, RoutingPolicy};
pub use polyarch_model::model::sequence::Sequence;
pub use polyarch_model::replication::digest_diff::PeerDigest;
pub use polyarch_model::replication::snapshot::{KeysHeld, Resume, SnapshotId};
pub use polyarch_schema::{Ensured, KeyspaceSchema, Schema, SchemaError};
pub use polyarch_transport::{
    BindError, CertificateError, CertificateNameError, ClientName, ClusterName, CongestionControl, ConnectionStats,
    Credentials, CredentialsError, Identity, KeyFingerprint, KeyFingerprintParseError, Obstacle, PeerRefusal,
    PlacementName, PlacementParseError, TransportConfig,
};
pub use report::ReportOptions;
