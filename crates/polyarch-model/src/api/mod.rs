//! The client API: requests, responses, errors and events.

pub mod adapter;
pub mod admin;
pub mod certificates;
mod class;
pub mod commit;
pub mod conflict;
pub mod conflict_rate;
pub mod controls;
pub mod disk;
pub(crate) mod documents;
pub mod edit;
mod entry;
pub mod event;
mod event_text;
pub mod health;
pub mod history;
pub(crate) mod keyspace_schema;
pub mod logins;
mod parts;
pub mod placements;
pub mod query;
mod query_fault;
mod query_warning;
pub mod ranges;
pub mod redis;
pub mod redis_limit;
mod refusal;
mod report;
pub mod response_size;
pub mod rules;
pub mod sites;
pub(crate) mod state;
mod status;
pub mod survey;
pub mod users;
pub mod v3;
pub mod voter;
pub(crate) mod watch;

use bytes::Bytes;
use polyarch_crdt::{Dot, FieldPath, Hlc, Origin, Record, SealedContext, Sibling};
use serde::{Deserialize, Serialize};

use crate::api::admin::{BarrierView, Command, CoordinationView, KeyspaceStats};
use crate::api::certificates::CertificatesView;
use crate::api::commit::{Commit, Lifetime};
use crate::api::conflict::{ConflictPage, ConflictQuery, ConflictValueQuery, ReviewRequest};
use crate::api::conflict_rate::ConflictRateView;
use crate::api::disk::DiskView;
use crate::api::edit::{EditRequest, Explanation};
use crate::api::health::ConditionView;
use crate::api::ranges::{IdRequest, RangesView};
use crate::api::redis::{Commands, Replies};
use crate::api::users::{NewToken, UserChange, UserView};
use crate::api::watch::{WatchPage, WatchRequest};
use crate::cluster::catalog::{FieldRules, KeyspaceKind, MemberChange};
use crate::cluster::topology::Topology;
use crate::codec::{self, CodecError, Kind};
use crate::limits::wire;
use crate::model::chain::ChainHash;
use crate::model::keyspace::{KeyspaceId, RecordKey};
use crate::replication::digest_diff::PeerDigest;
pub use class::{Execution, RequestClass, Verb};
pub use refusal::{Refusal, RefusalKind, RefusalOutcome, RetryAdvice, causes};
pub use status::{AlarmView, CountersView, EventView, FeedView, PeerView, StatusView};

/// One request, numbered by the client. `R` is [`Request`] or [`RequestV3`](v3::RequestV3).
///
/// A node responds to a request that it does not know with `Refusal::Malformed`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClientRequest<R = Request> {
    /// The request id, which the response repeats.
    pub id: u64,
    /// How long the node may wait for [`ClientRequest::token`], and for an unreachable owner or leader, in milliseconds.
    pub wait_ms: u32,
    /// The session token. The response must reflect everything that the session has seen.
    pub token: Option<Bytes>,
    /// The request.
    pub request: R,
}

/// A request in a frame `Q`. The variants are frozen.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Request {
    /// Reads one record.
    Get {
        /// The keyspace's name, or its id as text.
        keyspace: String,
        /// The key.
        key: Bytes,
    },
    /// Applies all changes atomically.
    Write(WriteRequest),
    /// Reads records in key order.
    Scan(ScanRequest),
    /// Creates a keyspace.
    CreateKeyspace {
        /// 1 to 128 letters, digits, `_`, `-` and `.`.
        name: String,
        /// The keyspace's kind.
        kind: KeyspaceKind,
    },
    /// Lists the keyspaces known to this node.
    ListKeyspaces,
    /// Returns the node's status.
    Status,
    /// Cuts the link to a member until it is healed or this node restarts.
    CutLink {
        /// The member.
        server_id: u32,
    },
    /// Heals a cut link.
    HealLink {
        /// The member.
        server_id: u32,
    },
    /// Sets the cluster's topology.
    SetTopology(Topology),
    /// Drains, removes or readmits a member.
    ChangeMember {
        /// The member.
        server_id: u32,
        /// The change.
        change: MemberChange,
    },
    /// Returns the node's most recent events, newest last.
    Events {
        /// The maximum number of events.
        limit: u32,
    },
    /// Returns the node's abnormal conditions.
    Condition,
    /// Resumes an origin's quarantined feed from where it stopped.
    RetryOrigin {
        /// The origin; `None` for all quarantined origins.
        origin: Option<Origin>,
    },
    /// Returns the node's digest with all its buckets.
    Digest,
    /// Returns record summaries for some digest buckets, from all keyspaces including the system keyspace.
    ScanBuckets(BucketScan),
    /// Returns an origin's chain hash up to one write set, from the node's log. Two nodes that return the same hash
    /// have the same history up to that write set.
    ChainHash {
        /// The write set.
        dot: Dot,
    },
    /// Applies changes of any kind atomically.
    Edit(EditRequest),
    /// Explains the value that a read of a key returns.
    Explain {
        /// The keyspace's name, or its id as text.
        keyspace: String,
        /// The key.
        key: Bytes,
    },
    /// Returns the merge rules of a document keyspace.
    GetFieldRules {
        /// The keyspace's name, or its id as text.
        keyspace: String,
    },
    /// Replaces the merge rules of a document keyspace. The rules are first checked for convergence, also with values
    /// from the keyspace.
    SetFieldRules {
        /// The keyspace's name, or its id as text.
        keyspace: String,
        /// The rules, in order.
        rules: FieldRules,
    },
    /// Runs the rule check on a merge rule.
    CheckMergeRule {
        /// The rule's name.
        rule: String,
        /// A keyspace from which to sample additional values.
        keyspace: Option<String>,
    },
    /// Returns the node's alarms.
    Alarms,
    /// Lists conflicts from the node's ledger.
    Conflicts(ConflictQuery),
    /// Claims, releases or resolves the conflicts of a key.
    Review(ReviewRequest),
    /// Returns the conflict rate and its likely cause for each keyspace.
    ConflictRates,
    /// Returns one value of a conflict, from wherever the node stores it.
    ConflictValue(ConflictValueQuery),
    /// A write with conditions, expiry or a write concern.
    Commit(Box<Commit>),
    /// An administrator's command.
    Administer {
        /// What to do.
        command: Command,
        /// How long the node may wait for other members, in milliseconds.
        timeout_ms: u32,
    },
    /// The node's upgrade state, confirmation and quiesces.
    Coordination,
    /// Counts the keys and bytes of one page of a keyspace.
    KeyspaceStats {
        /// The keyspace's name, or its id as text.
        keyspace: String,
        /// `next` of the previous page.
        after: Option<Bytes>,
    },
    /// The remaining lifetime of a key.
    Lifetime {
        /// The keyspace's name, or its id as text.
        keyspace: String,
        /// The key.
        key: Bytes,
    },
    /// The next changes of a keyspace. Later requests of the same stream wait for its response.
    Watch(Box<WatchRequest>),
    /// The ranges and the routing policy of a keyspace.
    Ranges {
        /// The keyspace's name, or its id as text.
        keyspace: String,
    },
    /// New sequence or Snowflake ids.
    NextIds(Box<IdRequest>),
    /// Like [`Request::Get`], but reads a certified keyspace without contacting the leader.
    StaleGet {
        /// The keyspace's name, or its id as text.
        keyspace: String,
        /// The key.
        key: Bytes,
    },
    /// Like [`Request::Scan`], but reads a certified keyspace without contacting the leader.
    StaleScan(ScanRequest),
    /// The node's certificates and the revocations that it has applied.
    Certificates,
    /// The node's disk use and free space.
    Disk,
    /// Lists the users.
    Users,
    /// Creates, changes or removes a user.
    ChangeUser {
        /// The user's name.
        name: String,
        /// The change.
        change: Box<UserChange>,
    },
    /// Redis commands.
    Commands(Commands),
}

/// Changes that are applied atomically.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct WriteRequest {
    /// At most one per key.
    #[serde(deserialize_with = "codec::changes")]
    pub changes: Vec<WriteChange>,
}

/// A client's change of one key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct WriteChange {
    /// The keyspace's name, or its id as text.
    pub keyspace: String,
    /// The key.
    pub key: Bytes,
    /// The new value; `None` deletes.
    pub put: Option<Bytes>,
    /// The values to supersede.
    pub supersede: Supersede,
}

/// The values that a client's change supersedes. Variants are appended only.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Supersede {
    /// Every sibling that the node has, but none in a strict `mv` keyspace.
    #[default]
    Held,
    /// No value: the new value becomes another sibling.
    Nothing,
    /// The values returned by the read that issued this context. In an `lww` keyspace, also every sibling that the node
    /// has.
    ///
    /// The context `*` has the meaning of `Held`, without the exception for strict keyspaces.
    Shown(SealedContext),
}

impl Supersede {
    /// No node issues this context.
    const ALL: &[u8] = b"*";

    /// Every sibling that the node has, also in a strict keyspace.
    pub fn all() -> Self {
        Self::Shown(SealedContext::from_bytes(Self::ALL.to_vec()))
    }

    /// Whether this is [`Supersede::all`].
    #[inline]
    pub fn is_all(&self) -> bool {
        matches!(self, Self::Shown(context) if context.as_bytes() == Self::ALL)
    }
}

/// A request for a page of records.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScanRequest {
    /// The keyspace's name, or its id as text.
    pub keyspace: String,
    /// Only keys with this prefix.
    pub prefix: Bytes,
    /// Only keys after this key.
    pub after: Option<Bytes>,
    /// The maximum number of records. A node can return fewer, with the position of the next page.
    pub limit: u32,
}

/// A request for a page of record summaries from some digest buckets.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BucketScan {
    /// The buckets, at most 4,096; empty means all.
    #[serde(deserialize_with = "codec::buckets")]
    pub buckets: Vec<u16>,
    /// The page starts at this [`RecordKey`] or the next existing key; empty for the first page.
    pub from: Bytes,
    /// The maximum number of records to examine, in any bucket: 1 to [`wire::OUTLINES_MAX`]. A node can examine fewer,
    /// and returns the position of the next page. A page also ends after 4 MiB of records.
    pub limit: u32,
}

/// The response to one request. `R` is [`Response`] or [`ResponseV3`](v3::ResponseV3).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClientResponse<R = Response> {
    /// The request id.
    pub id: u64,
    /// The result.
    pub result: Result<R, Refusal>,
}

/// A response in a frame `A`. The variants are frozen.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Response {
    /// To [`Request::Get`]. A record without siblings means that the key does not exist on this node. It is also the
    /// response to `StaleGet`.
    Record {
        /// The record, rendered according to the keyspace's kind.
        record: RecordView,
        /// The session token that covers this response.
        token: Bytes,
    },
    /// To the requests that write: `Write`, `CreateKeyspace`, `SetTopology`, `ChangeMember`, `Edit`, `SetFieldRules`,
    /// `Review` and `Commit`. It is also the response to most commands of `Administer`, and to a `ChangeUser` that
    /// creates no token.
    Written(Written),
    /// To [`Request::Scan`]. It is also the response to `StaleScan`.
    Page {
        /// Keys with live values, in order.
        #[serde(deserialize_with = "codec::large_items")]
        records: Vec<(Bytes, RecordView)>,
        /// The [`ScanRequest::after`] of the next page; `None` at the end.
        next: Option<Bytes>,
        /// The session token that covers this response.
        token: Bytes,
    },
    /// To [`Request::ListKeyspaces`].
    Keyspaces(#[serde(deserialize_with = "codec::large_items")] Vec<KeyspaceView>),
    /// To [`Request::Status`].
    Status(Box<StatusView>),
    /// Success, without a result. It is the response to `CutLink`, `HealLink`, `CheckMergeRule`, `AuditUndo` and
    /// `Command::Confirm`, and to `Command::CreatePlacement` if the placement exists.
    Done,
    /// To [`Request::Events`].
    Events(#[serde(deserialize_with = "codec::large_items")] Vec<EventView>),
    /// To [`Request::Condition`].
    Condition(Box<ConditionView>),
    /// To [`Request::RetryOrigin`]: the origins whose feed resumed, in order.
    Retried(Vec<Origin>),
    /// To [`Request::Digest`]. The response waits until pending writes are durable.
    Digest(Box<PeerDigest>),
    /// To [`Request::ScanBuckets`].
    Buckets(BucketPage),
    /// To [`Request::ChainHash`]. `None` if the node has not applied the write set, or if its log neither contains the
    /// write set nor starts directly after it.
    ChainHash(Option<ChainHash>),
    /// To [`Request::Explain`].
    Explained(Box<Explanation>),
    /// To [`Request::GetFieldRules`].
    FieldRules(Box<FieldRulesView>),
    /// To [`Request::Alarms`].
    Alarms(#[serde(deserialize_with = "codec::large_items")] Vec<AlarmView>),
    /// To [`Request::Conflicts`].
    Conflicts(Box<ConflictPage>),
    /// To [`Request::ConflictRates`]: the keyspaces that had writes, ordered by id.
    ConflictRates(#[serde(deserialize_with = "codec::conflict_rates")] Vec<ConflictRateView>),
    /// To [`Request::ConflictValue`].
    ConflictValue {
        /// The write set's HLC timestamp and the value. `None` if the node does not have them, or if no conflict of the
        /// key includes that write set.
        known: Option<(Hlc, Bytes)>,
        /// The session token that covers this response.
        token: Bytes,
    },
    /// To [`Command::Barrier`].
    Barrier(Box<BarrierView>),
    /// To [`Request::Coordination`].
    Coordination(Box<CoordinationView>),
    /// To [`Request::KeyspaceStats`].
    KeyspaceStats {
        /// The counts of this page.
        stats: KeyspaceStats,
        /// Where the next page begins, or `None` after the last.
        next: Option<Bytes>,
    },
    /// To [`Request::Lifetime`].
    Lifetime {
        /// The key's lifetime.
        lifetime: Lifetime,
        /// A session token that includes this read.
        token: Bytes,
    },
    /// To [`Request::Watch`].
    Changes(Box<WatchPage>),
    /// To [`Request::Ranges`].
    Ranges(Box<RangesView>),
    /// To [`Request::NextIds`].
    Ids {
        /// In ascending order.
        ids: Vec<u64>,
        /// A session token that includes the reservation of the ids.
        token: Bytes,
    },
    /// To [`Request::Certificates`].
    Certificates(Box<CertificatesView>),
    /// To [`Request::Disk`].
    Disk(Box<DiskView>),
    /// To [`Request::Users`], in order of names.
    Users(#[serde(deserialize_with = "codec::large_items")] Vec<UserView>),
    /// To [`UserChange::CreateToken`].
    Token(Box<NewToken>),
    /// To [`Request::Commands`].
    Replies(Replies),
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

impl Request {
    /// How many milliseconds the node may wait for other members, if the request can do that.
    pub fn timeout_ms_mut(&mut self) -> Option<&mut u32> {
        match self {
            Self::Commit(commit) => Some(&mut commit.timeout_ms),
            Self::NextIds(request) => Some(&mut request.timeout_ms),
            Self::Administer { timeout_ms, .. } => Some(timeout_ms),
            _ => None,
        }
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

impl<R> ClientRequest<R> {
    /// The same id, wait and token with a converted request.
    pub fn map<S>(self, convert: impl FnOnce(R) -> S) -> ClientRequest<S> {
        ClientRequest { id: self.id, wait_ms: self.wait_ms, token: self.token, request: convert(self.request) }
    }

    fn checked(self) -> Result<Self, CodecError> {
        if self.token.as_ref().is_some_and(|token| token.len() > wire::TOKEN_BYTES_MAX) {
            Err(CodecError::Malformed)
        } else {
            Ok(self)
        }
    }
}

impl ClientRequest {
    /// Encodes the request as a frame.
    pub fn encode(&self) -> Vec<u8> {
        codec::encode(Kind::Request, self)
    }

    /// Reads only the request id, so that a request of an unknown kind can be rejected.
    pub fn peek_id(bytes: &[u8]) -> Option<u64> {
        let body = codec::body(Kind::Request, bytes).or_else(|_| codec::body(Kind::RequestV3, bytes)).ok()?;
        postcard::take_from_bytes(body).ok().map(|(id, _)| id)
    }

    /// Decodes a client's frame.
    ///
    /// # Errors
    /// If the bytes are not a request that this version supports.
    pub fn decode(bytes: &[u8]) -> Result<Self, CodecError> {
        codec::decode::<Self>(Kind::Request, bytes)?.checked()
    }
}

impl<R> ClientResponse<R> {
    /// The same id with a converted response.
    pub fn map<S>(self, convert: impl FnOnce(R) -> S) -> ClientResponse<S> {
        ClientResponse { id: self.id, result: self.result.map(convert) }
    }
}

impl ClientResponse {
    /// Encodes the response as a frame.
    pub fn encode(&self) -> Vec<u8> {
        codec::encode(Kind::Response, self)
    }

    /// Decodes a node's frame.
    ///
    /// # Errors
    /// If the bytes are not a response that this version supports.
    pub fn decode(bytes: &[u8]) -> Result<Self, CodecError> {
        codec::decode(Kind::Response, bytes)
    }
}
