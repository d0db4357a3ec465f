//! The client API: requests, responses, errors and events.

pub mod conflict;
pub mod conflict_rate;
pub mod edit;
pub(crate) mod event;
mod event_text;
pub mod health;
mod refusal;
mod status;

use bytes::Bytes;
use polyarch_crdt::{Dot, FieldPath, Hlc, Origin, Record, SealedContext, Sibling};
use serde::{Deserialize, Serialize};

use crate::api::conflict::{ConflictPage, ConflictQuery, ConflictValueQuery, ReviewRequest};
use crate::api::conflict_rate::ConflictRateView;
use crate::api::edit::{EditRequest, Explanation};
use crate::api::health::ConditionView;
use crate::cluster::catalog::{FieldRules, KeyspaceKind, MemberChange};
use crate::cluster::topology::Topology;
use crate::codec::{self, CodecError, Kind};
use crate::limits::wire;
use crate::model::chain::ChainHash;
use crate::model::keyspace::{KeyspaceId, RecordKey};
use crate::replication::digest_diff::PeerDigest;
pub use refusal::Refusal;
pub use status::{AlarmView, CountersView, EventView, FeedView, PeerView, StatusView};

/// One request, numbered by the client.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClientRequest {
    /// Comes back with the answer.
    pub id: u64,
    /// How long the node may wait for [`ClientRequest::token`], in milliseconds.
    pub wait_ms: u32,
    /// The session's token: the answer must include what the session has seen.
    pub token: Option<Bytes>,
    /// What is asked.
    pub request: Request,
}

/// What a client asks. Variants are appended only.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Request {
    /// One record.
    Get {
        /// The keyspace's name, or its id as text.
        keyspace: String,
        /// The key.
        key: Bytes,
    },
    /// All changes, atomically.
    Write(WriteRequest),
    /// Records in order of keys.
    Scan(ScanRequest),
    /// Defines a keyspace.
    CreateKeyspace {
        /// 1 to 128 of letters, digits, `_`, `-` and `.`.
        name: String,
        /// What it shows of concurrent writes.
        kind: KeyspaceKind,
    },
    /// The keyspaces known here.
    ListKeyspaces,
    /// How the node is.
    Status,
    /// Takes the link to a member down until it is healed or this node restarts.
    CutLink {
        /// The member.
        server_id: u32,
    },
    /// Lets the link to a member come up again.
    HealLink {
        /// The member.
        server_id: u32,
    },
    /// Says who should have links to whom, for the whole cluster.
    SetTopology(Topology),
    /// Drains, removes or takes back a member.
    ChangeMember {
        /// The member.
        server_id: u32,
        /// What is done to it.
        change: MemberChange,
    },
    /// The last events that the node told its operator, the newest last.
    Events {
        /// At most so many.
        limit: u32,
    },
    /// What is out of the ordinary on the node.
    Condition,
    /// Lets the stopped feed of an origin go on from where it stood.
    RetryOrigin {
        /// Which; `None` for all that are stopped.
        origin: Option<Origin>,
    },
    /// The node's digest, bucket by bucket.
    Digest,
    /// What the node holds in some buckets, of all keyspaces, the system's among them.
    ScanBuckets(BucketScan),
    /// The hash of an origin's chain up to one of its write sets, as the node's log has it: two nodes
    /// that answer alike hold the same history up to there.
    ChainHash {
        /// The write set.
        dot: Dot,
    },
    /// Changes of any kind, atomically.
    Edit(EditRequest),
    /// Why a key shows what it shows.
    Explain {
        /// The keyspace's name, or its id as text.
        keyspace: String,
        /// The key.
        key: Bytes,
    },
    /// The merge rules of a keyspace of documents.
    GetFieldRules {
        /// The keyspace's name, or its id as text.
        keyspace: String,
    },
    /// Gives a keyspace of documents these merge rules in place of those that it has. They are checked before, with
    /// values of the keyspace too.
    SetFieldRules {
        /// The keyspace's name, or its id as text.
        keyspace: String,
        /// In order.
        rules: FieldRules,
    },
    /// Looks for a case in which a merge rule breaks the law.
    CheckMergeRule {
        /// The rule's name.
        rule: String,
        /// The keyspace to take values from too.
        keyspace: Option<String>,
    },
    /// What is wrong on the node.
    Alarms,
    /// What was written concurrently, as the node's ledger has it.
    Conflicts(ConflictQuery),
    /// What a person does about them.
    Review(ReviewRequest),
    /// How often writes conflict, by keyspaces, and why.
    ConflictRates,
    /// One value of a conflict, wherever the node has it.
    ConflictValue(ConflictValueQuery),
}

/// Changes that become visible together.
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
    /// What it replaces.
    pub supersede: Supersede,
}

/// What a client's change replaces. Variants are appended only.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Supersede {
    /// Every sibling the node holds.
    #[default]
    Held,
    /// Nothing: the value joins the siblings.
    Nothing,
    /// What the client was shown with this context. In an `lww` keyspace, also all that the node holds.
    Shown(SealedContext),
}

/// A page of records.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScanRequest {
    /// The keyspace's name, or its id as text.
    pub keyspace: String,
    /// Only keys that begin with this.
    pub prefix: Bytes,
    /// Only keys behind this one.
    pub after: Option<Bytes>,
    /// At most so many records; a node may send fewer, and says where to go on.
    pub limit: u32,
}

/// A page of what a node holds in some buckets.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BucketScan {
    /// The buckets; none means all.
    #[serde(deserialize_with = "codec::buckets")]
    pub buckets: Vec<u16>,
    /// The page begins with this [`RecordKey`], or the next that there is; empty for the first of all.
    pub from: Bytes,
    /// At most so many records are looked at, whatever their bucket: at least 1, at most
    /// [`wire::OUTLINES_MAX`]. A node may look at fewer, and says where to go on.
    pub limit: u32,
}

/// One answer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClientResponse {
    /// The request's number.
    pub id: u64,
    /// What came of it.
    pub result: Result<Response, Refusal>,
}

/// What a node answers. Variants are appended only.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Response {
    /// To [`Request::Get`]. No siblings: no such key here.
    Record {
        /// What the keyspace's kind shows.
        record: RecordView,
        /// A session that saw this passes it on.
        token: Bytes,
    },
    /// To [`Request::Write`] and [`Request::CreateKeyspace`].
    Written(Written),
    /// To [`Request::Scan`].
    Page {
        /// Keys with live values, in order.
        records: Vec<(Bytes, RecordView)>,
        /// Where to go on: [`ScanRequest::after`]; `None` when there is no more.
        next: Option<Bytes>,
        /// A session that saw this passes it on.
        token: Bytes,
    },
    /// To [`Request::ListKeyspaces`].
    Keyspaces(Vec<KeyspaceView>),
    /// To [`Request::Status`].
    Status(Box<StatusView>),
    /// Done; nothing to say.
    Done,
    /// To [`Request::Events`].
    Events(Vec<EventView>),
    /// To [`Request::Condition`].
    Condition(Box<ConditionView>),
    /// To [`Request::RetryOrigin`]: the origins whose feed goes on, in order.
    Retried(Vec<Origin>),
    /// To [`Request::Digest`]. What was written and is not yet durable waits for that first.
    Digest(Box<PeerDigest>),
    /// To [`Request::ScanBuckets`].
    Buckets(BucketPage),
    /// To [`Request::ChainHash`]; `None` when the node has not applied that write set, or its log does
    /// not have it, nor begins right behind it.
    ChainHash(Option<ChainHash>),
    /// To [`Request::Explain`].
    Explained(Box<Explanation>),
    /// To [`Request::GetFieldRules`].
    FieldRules(Box<FieldRulesView>),
    /// To [`Request::Alarms`].
    Alarms(Vec<AlarmView>),
    /// To [`Request::Conflicts`].
    Conflicts(Box<ConflictPage>),
    /// To [`Request::ConflictRates`]: the keyspaces that were written to, in order of their ids.
    ConflictRates(#[serde(deserialize_with = "codec::conflict_rates")] Vec<ConflictRateView>),
    /// To [`Request::ConflictValue`].
    ConflictValue {
        /// Its write set's stamp and the value; `None` when the node does not have them, or no conflict of the key names
        /// that write set.
        known: Option<(Hlc, Bytes)>,
        /// A session that saw this passes it on.
        token: Bytes,
    },
}

/// The merge rules of a keyspace, as a node sees them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FieldRulesView {
    /// In order.
    pub rules: FieldRules,
    /// The write set that set them; `None` where nobody has.
    pub version: Option<Dot>,
    /// The first 16 hex digits of their hash: nodes that say the same have the same.
    pub hash: String,
    /// Rules that are not applied, each with the members whose program has it not, or in another version.
    pub disagreements: Vec<(String, Vec<u32>)>,
    /// The names of all rules that the node knows, in order.
    pub known: Vec<String>,
    /// How many fields, of all keyspaces, the node has shown as a rule made them, since its process began.
    pub merged: u64,
}

/// Records of some buckets, in order of keys.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BucketPage {
    /// Those with live values.
    #[serde(deserialize_with = "codec::outlines")]
    pub records: Vec<RecordOutline>,
    /// How many records were looked at.
    pub examined: u32,
    /// Where to go on: [`BucketScan::from`]; `None` when there is no more.
    pub next: Option<Bytes>,
    /// A session that saw this passes it on.
    pub token: Bytes,
}

/// What a node holds of a key, without the values.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordOutline {
    /// The key, with its keyspace.
    pub key: RecordKey,
    /// All live siblings of all fields, in order of fields and dots.
    pub siblings: Vec<SiblingOutline>,
}

/// A live value of a node, without the value.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SiblingOutline {
    /// The field; empty for an opaque value.
    pub field: FieldPath,
    /// The write set that put it.
    pub dot: Dot,
    /// That write set's stamp.
    pub hlc: Hlc,
    /// The first 16 bytes of the value's BLAKE3: enough to compare by, and no way back to a secret.
    pub value: [u8; 16],
}

/// What became of a write.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Written {
    /// Its write set; `None` when there was nothing to do, as for a delete of nothing.
    pub dot: Option<Dot>,
    /// The write set's stamp.
    pub hlc: Option<Hlc>,
    /// A session that wrote this passes it on.
    pub token: Bytes,
}

/// One key as its keyspace shows it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordView {
    /// In order of dots; at most one in an `lww` keyspace.
    pub siblings: Vec<SiblingView>,
    /// For the client's next write to this key.
    pub context: Option<SealedContext>,
}

/// One live value.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SiblingView {
    /// The write set that put it.
    pub dot: Dot,
    /// That write set's stamp.
    pub hlc: Hlc,
    /// The value.
    pub value: Bytes,
}

/// A keyspace as clients see it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyspaceView {
    /// Its identity.
    pub id: KeyspaceId,
    /// The name it was created under.
    pub name: String,
    /// What it shows of concurrent writes.
    pub kind: KeyspaceKind,
    /// Whether the name answers to this one; if not, an older keyspace has it and this one is
    /// reached by its id.
    pub by_name: bool,
}

impl RecordOutline {
    /// What to tell of a record.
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

impl ClientRequest {
    /// The bytes of its frame.
    pub fn encode(&self) -> Vec<u8> {
        codec::encode(Kind::Request, self)
    }

    /// The number of a request that may be of a kind unknown here, so that it can be refused.
    pub fn peek_id(bytes: &[u8]) -> Option<u64> {
        let body = codec::body(Kind::Request, bytes).ok()?;
        postcard::take_from_bytes(body).ok().map(|(id, _)| id)
    }

    /// Reads a client's frame.
    ///
    /// # Errors
    /// When the bytes are no request known here.
    pub fn decode(bytes: &[u8]) -> Result<Self, CodecError> {
        let request: Self = codec::decode(Kind::Request, bytes)?;
        match request.token.as_ref().is_some_and(|token| token.len() > wire::TOKEN_BYTES_MAX) {
            true => Err(CodecError::Malformed),
            false => Ok(request),
        }
    }
}

impl ClientResponse {
    /// The bytes of its frame.
    pub fn encode(&self) -> Vec<u8> {
        codec::encode(Kind::Response, self)
    }

    /// Reads a node's frame.
    ///
    /// # Errors
    /// When the bytes are no response known here.
    pub fn decode(bytes: &[u8]) -> Result<Self, CodecError> {
        codec::decode(Kind::Response, bytes)
    }
}
