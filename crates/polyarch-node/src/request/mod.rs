//! A client's request and its reply as the node runs them, in no version of the client protocol.
//!
//! `service::edge` converts between these types and the released ones, which document each request.

mod batch;

use bytes::Bytes;
use polyarch_crdt::{Dot, Origin};
use polyarch_protocol::admin::Command;
use polyarch_protocol::catalog::{FieldRules, KeyspaceKind, MemberChange};
use polyarch_protocol::client::Refusal;
use polyarch_protocol::client::causes::RequestError;
use polyarch_protocol::client::{
    BucketScan, PageRead, RecordRead, RequestClass, Response, ScanRequest, StatePage, StateRequest, WatchRequest,
};
use polyarch_protocol::conflict::{ConflictQuery, ConflictValueQuery, ReviewRequest};
use polyarch_protocol::disk::ShortHistory;
use polyarch_protocol::history::{AuditPage, AuditQuery, LogPage, LogQuery};
use polyarch_protocol::logins::LoginReport;
use polyarch_protocol::placements::PlacementView;
use polyarch_protocol::query::{IndexReport, Query, QueryPage};
use polyarch_protocol::ranges::IdRequest;
use polyarch_protocol::redis::Commands;
use polyarch_protocol::rules::{RuleQuery, RuleReport};
use polyarch_protocol::sequence::Sequence;
use polyarch_protocol::survey::{Survey, SurveyPage};
use polyarch_protocol::users::UserChange;
use polyarch_protocol::{ChainHeads, Topology};

pub(crate) use batch::Batch;

/// A request with its id and its session.
pub(crate) struct Envelope {
    pub(crate) id: u64,
    /// How long the node may wait for the token, and for an unreachable owner or leader.
    pub(crate) wait_ms: u32,
    pub(crate) token: Option<Bytes>,
    /// The class of the request as the client sent it. Only the class records that a read is stale.
    pub(crate) class: RequestClass,
    pub(crate) request: Request,
}

/// What a client wants. Every request moves several times, so large and rare arguments are boxed.
pub(crate) enum Request {
    Read(Read),
    Write(Write),
    /// Redis commands, which can mix reads and writes.
    Redis(Commands),
    Admin(Admin),
}

/// A request that changes nothing.
pub(crate) enum Read {
    Get { keyspace: String, key: Bytes },
    Explain { keyspace: String, key: Bytes },
    Lifetime { keyspace: String, key: Bytes },
    Scan(ScanRequest),
    ReverseScan(ScanRequest),
    Buckets(BucketScan),
    KeyspaceStats { keyspace: String, after: Option<Bytes> },
    FieldRules { keyspace: String },
    Keyspaces,
    Query(Box<Query>),
    Watch(Box<WatchRequest>),
    State(Box<StateRequest>),
    Report(Report),
}

/// A read about the node, its log, its ledger or its catalog. It does not wait for forwarded writes or a read barrier.
pub(crate) enum Report {
    Status,
    Condition,
    Alarms,
    Events { limit: u32 },
    Coordination,
    Placements,
    Certificates,
    Disk,
    Digest,
    Users,
    Logins,
    Audit(Box<AuditQuery>),

    ChainHash(Dot),
    LogStart,
    ShortHistory,
    FindWrites(Box<LogQuery>),

    Conflicts(Box<ConflictQuery>),
    ConflictValue(Box<ConflictValueQuery>),
    ConflictRates,

    Ranges { keyspace: String },
    SizeLimit { keyspace: String },
    Sequence { keyspace: String },
    Required { keyspace: String },
    Schema { keyspace: String },
    Sites(Box<polyarch_protocol::sites::SiteRequest>),
    Indexes { keyspace: Option<String> },
    Survey(Box<Survey>),
    Rules(Box<RuleQuery>),
    CheckMergeRule { rule: String, keyspace: Option<String> },
}

/// A change of data, which the replica may forward.
pub(crate) enum Write {
    Batch(Batch),
    Review(Box<ReviewRequest>),
    NextIds(Box<IdRequest>),
}

/// A change of the cluster, its catalog or its users.
pub(crate) enum Admin {
    Command { command: Box<Command>, timeout_ms: u32 },
    CreateKeyspace { name: String, kind: KeyspaceKind },
    SetFieldRules { keyspace: String, rules: FieldRules },
    ChangeUser { name: String, change: Box<UserChange> },
    ChangeMember { server_id: u32, change: MemberChange },
    SetTopology(Topology),
    CutLink { server_id: u32 },
    HealLink { server_id: u32 },
    RetryOrigin(Option<Origin>),
    AuditUndo(String),
}

/// The result of a request.
pub(crate) enum Reply {
    /// One key of any kind of keyspace, and the session token.
    Record(RecordRead, Bytes),
    /// A page of a scan, and the session token.
    Page(PageRead, Bytes),
    /// Any other result for which the replica's own type has a variant.
    Plain(Response),
    Query(Box<QueryPage>),
    State(Box<StatePage>),
    Placements(Vec<PlacementView>),
    Logins(LoginReport),
    Audit(AuditPage),
    LogStart(Box<ChainHeads>),
    ShortHistory(Option<ShortHistory>),
    FoundWrites(Box<LogPage>),
    SizeLimit(Option<u64>),
    Sequence(Sequence),
    Required(Vec<String>),
    Sites(Box<polyarch_protocol::sites::SiteResponse>),
    /// The encoded response of another member, which only the edge looks at.
    Relayed(bytes::Bytes),
    Schema(Option<Box<polyarch_protocol::catalog::KeyspaceSchema>>),
    Indexes(IndexReport),
    Survey(Box<SurveyPage>),
    Rules(RuleReport),
}

impl Request {
    /// How long the node may wait for other members, if the request has that field.
    pub(crate) fn timeout_ms_mut(&mut self) -> Option<&mut u32> {
        match self {
            Self::Write(Write::Batch(batch)) => Some(&mut batch.commit_mut()?.timeout_ms),
            Self::Write(Write::NextIds(ids)) => Some(&mut ids.timeout_ms),
            Self::Admin(Admin::Command { timeout_ms, .. }) => Some(timeout_ms),
            _ => None,
        }
    }
}

impl From<Batch> for Request {
    fn from(batch: Batch) -> Self {
        Self::Write(Write::Batch(batch))
    }
}

impl From<Report> for Request {
    fn from(report: Report) -> Self {
        Self::Read(Read::Report(report))
    }
}

pub(crate) fn unsupported() -> Refusal {
    RequestError::Unsupported.into()
}
