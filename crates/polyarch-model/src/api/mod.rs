//! The client API: requests, responses, errors and events.

pub mod admin;
pub mod certificates;
mod class;
pub mod commit;
pub mod conflict;
pub mod conflict_rate;
pub mod controls;
pub mod disk;
pub mod documents;
pub mod edit;
mod entry;
pub mod event;
mod event_text;
mod frame;
pub mod health;
pub mod history;
pub mod keyspace_schema;
pub mod logins;
pub mod placements;
mod previous;
pub mod query;
mod query_fault;
mod query_warning;
pub mod ranges;
pub mod redis;
pub mod redis_limit;
mod refusal;
mod report;
mod request;
mod response;
pub mod response_size;
pub mod rules;
pub mod sites;
pub mod state;
mod status;
pub mod survey;
pub mod users;
pub mod voter;
pub mod watch;

use bytes::Bytes;
use polyarch_crdt::{Dot, FieldPath, Hlc, Record, SealedContext, Sibling};
use serde::{Deserialize, Serialize};

use crate::cluster::catalog::{FieldRules, KeyspaceKind};
use crate::codec;
use crate::model::keyspace::{KeyspaceId, RecordKey};
pub use class::{Execution, RequestClass, Verb};
pub use frame::{ClientRequest, ClientResponse, WireLayout};
pub use refusal::{Refusal, RefusalKind, RefusalOutcome, RetryAdvice, causes};
pub use request::{Admin, Batch, Read, Report, Request, Write};
pub use response::Response;
pub use status::{AlarmView, CountersView, EventView, FeedView, PeerView, StatusView, WriteStop};

/// The values that a client's change supersedes. Variants are appended only.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Supersede {
    /// What a write without a context replaces. In an `mv` keyspace, that is the plain puts of its writer, or nothing if the
    /// keyspace is strict. Elsewhere it is every sibling that the node has, but the put of a document is rejected if it would
    /// overwrite the changes of a sum or an open conflict.
    #[default]
    Held,
    /// No value: the new value becomes another sibling.
    Nothing,
    /// The values returned by the read that issued this context, and no others. The context `*` is [`Supersede::all`].
    Shown(SealedContext),
}

impl Supersede {
    /// No node issues this context.
    const ALL: &[u8] = b"*";

    /// Every sibling that the node has, of any writer.
    pub fn all() -> Self {
        Self::Shown(SealedContext::from_bytes(Self::ALL.to_vec()))
    }

    /// Whether this is [`Supersede::all`].
    #[inline]
    pub fn is_all(&self) -> bool {
        matches!(self, Self::Shown(context) if context.as_bytes() == Self::ALL)
    }

    /// The context that names the values. [`Supersede::all`] has none.
    #[inline]
    pub fn context(&self) -> Option<&SealedContext> {
        match self {
            Self::Shown(context) if !self.is_all() => Some(context),
            _ => None,
        }
    }
}

/// A request for a page of records.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScanRequest {
    /// The keyspace's name, or its id as text.
    pub keyspace: String,
    /// Only keys with this prefix.
    pub prefix: Bytes,
    /// Only keys after this key.
    pub after: Option<Bytes>,
    /// The maximum number of records. A node can return fewer, with the position of the next page.
    pub limit: u32,
    /// Whether the keys descend. The page then has the keys before `after`.
    pub is_reverse: bool,
    /// Whether a certified keyspace is read without contacting the leader.
    pub is_stale: bool,
}

/// A request for a page of record summaries from some digest buckets.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BucketScan {
    /// The buckets, at most 4,096; empty means all.
    #[serde(deserialize_with = "codec::buckets")]
    pub buckets: Vec<u16>,
    /// The page starts at this [`RecordKey`] or the next existing key; empty for the first page.
    pub from: Bytes,
    /// The maximum number of records to examine, in any bucket: 1 to [`OUTLINES_MAX`](crate::limits::wire::OUTLINES_MAX). A node can examine fewer,
    /// and returns the position of the next page. A page also ends after 4 MiB of records.
    pub limit: u32,
}

/// The merge rules of a keyspace, as a node sees them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FieldRulesView {
    /// The rules, in order.
    pub rules: FieldRules,
    /// The write set that set the rules; `None` if they were never set.
    pub version: Option<Dot>,
    /// The first 16 hex digits of the rules' hash. Nodes with the same hash have the same rules.
    pub hash: String,
    /// The disabled rules, each with the members on which it is missing or has a different version.
    pub disagreements: Vec<(String, Vec<u32>)>,
    /// The names of all rules that the node knows, in order.
    pub known: Vec<String>,
    /// The number of fields, in all keyspaces, that reads have merged by a rule since the process started.
    pub merged: u64,
}

/// Record summaries from some digest buckets, in key order.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BucketPage {
    /// The records with live values.
    #[serde(deserialize_with = "codec::outlines")]
    pub records: Vec<RecordOutline>,
    /// The number of records examined.
    pub examined: u32,
    /// The [`BucketScan::from`] of the next page; `None` at the end.
    pub next: Option<Bytes>,
    /// The session token that covers this response.
    pub token: Bytes,
}

/// A summary of a record, without its values.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordOutline {
    /// The key, with its keyspace.
    pub key: RecordKey,
    /// All live siblings of all fields, ordered by field and dot.
    pub siblings: Vec<SiblingOutline>,
}

/// A summary of a sibling, with a hash instead of the value.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SiblingOutline {
    /// The field; empty for an opaque value.
    pub field: FieldPath,
    /// The write set that wrote the value.
    pub dot: Dot,
    /// The write set's HLC timestamp.
    pub hlc: Hlc,
    /// The first 16 bytes of the value's BLAKE3 hash, which allows comparison without sending the value.
    pub value: [u8; 16],
}

/// The result of a write.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Written {
    /// The write set; `None` if nothing changed, as for a delete of a missing key.
    pub dot: Option<Dot>,
    /// The write set's HLC timestamp.
    pub hlc: Option<Hlc>,
    /// The session token that covers this write.
    pub token: Bytes,
}

/// A record, rendered according to its keyspace's kind.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordView {
    /// The siblings, ordered by dot; at most one in an `lww` keyspace.
    pub siblings: Vec<SiblingView>,
    /// The context for the client's next write to this key.
    pub context: Option<SealedContext>,
}

/// One live value.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SiblingView {
    /// The write set that wrote the value.
    pub dot: Dot,
    /// The write set's HLC timestamp.
    pub hlc: Hlc,
    /// The value.
    pub value: Bytes,
}

/// A keyspace as clients see it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyspaceView {
    /// The keyspace's id.
    pub id: KeyspaceId,
    /// The name that the keyspace was created under.
    pub name: String,
    /// The keyspace's kind. A [`redis`](KeyspaceId::is_redis) keyspace has [`KeyspaceKind::Lww`].
    pub kind: KeyspaceKind,
    /// Whether the name refers to this keyspace. If not, an older keyspace has the name, and this one is addressed by
    /// its id.
    pub by_name: bool,
}

impl KeyspaceView {
    /// The name of the kind on the command line, including `redis`.
    pub fn kind_name(&self) -> &'static str {
        if self.id.is_redis() { "redis" } else { self.kind.as_str() }
    }
}

impl RecordOutline {
    /// Summarizes a record.
    pub fn of(key: RecordKey, record: &Record) -> Self {
        let siblings = record.fields().iter().flat_map(|field| {
            let outline = |sibling: &Sibling| SiblingOutline::of(field.path(), sibling);
            field.siblings().iter().map(outline).collect::<Vec<_>>()
        });
        Self { key, siblings: siblings.collect() }
    }
}

impl SiblingOutline {
    fn of(field: &FieldPath, sibling: &Sibling) -> Self {
        let hash = blake3::hash(&sibling.value);
        let value = *hash.as_bytes().first_chunk().expect("a BLAKE3 hash has 32 bytes");
        Self { field: field.clone(), dot: sibling.dot, hlc: sibling.hlc, value }
    }
}
