//! What a client wants. The client and the gateways build a [`Request`], and the node runs it in this form.
//!
//! A new request is one variant here, its [class](Request::class), and one handler in the node.

use bytes::Bytes;
use polyarch_crdt::{Dot, Origin};
use serde::{Deserialize, Serialize};

use crate::api::admin::Command;
use crate::api::commit::Commit;
use crate::api::conflict::{ConflictQuery, ConflictValueQuery, ReviewRequest};
use crate::api::edit::Edit;
use crate::api::history::{AuditQuery, LogQuery};
use crate::api::query::Query;
use crate::api::ranges::IdRequest;
use crate::api::redis::{Commands, forms};
use crate::api::rules::RuleQuery;
use crate::api::sites::SiteRequest;
use crate::api::state::StateRequest;
use crate::api::survey::Survey;
use crate::api::users::UserChange;
use crate::api::watch::WatchRequest;
use crate::api::{BucketScan, ScanRequest};
use crate::cluster::catalog::{FieldRules, KeyspaceKind, MemberChange};
use crate::cluster::topology::Topology;
use crate::codec;

/// A request. It moves several times, so large and rare arguments are boxed. A `keyspace` is a name, or an id as text.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Request {
    /// Changes nothing.
    Read(Read),
    /// Changes data.
    Write(Write),
    /// Redis commands, which can mix reads and writes.
    Redis(#[serde(with = "forms::argument_lists")] Commands),
    /// Changes the cluster.
    Admin(Admin),
}

/// A request that changes nothing.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the variants describe their fields")]
pub enum Read {
    /// One record. If the read `is_stale`, a certified keyspace is read without contacting the leader.
    Get { keyspace: String, key: Bytes, is_stale: bool },
    /// An explanation of the value that a read of a key returns.
    Explain { keyspace: String, key: Bytes },
    /// The remaining lifetime of a key.
    Lifetime { keyspace: String, key: Bytes },
    /// Records in key order.
    Scan(ScanRequest),
    /// Record summaries of some digest buckets, from all keyspaces including the system keyspace.
    Buckets(BucketScan),
    /// The keys and bytes of the page of a keyspace that begins `after` the previous one.
    KeyspaceStats { keyspace: String, after: Option<Bytes> },
    /// The merge rules of a document keyspace.
    FieldRules { keyspace: String },
    /// The keyspaces that the node knows.
    Keyspaces,
    /// The next page of a query.
    Query(Box<Query>),
    /// The next changes of a keyspace. Later requests of the same stream wait for its response.
    Watch(Box<WatchRequest>),
    /// The next page of live state. Later requests wait for it too.
    State(Box<StateRequest>),
    /// Anything but records.
    Report(Report),
}

/// A read about the node, its log, its ledger or its catalog. It does not wait for forwarded writes or a read barrier.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the variants describe their fields")]
pub enum Report {
    /// The node's status.
    Status,
    /// Its abnormal conditions.
    Condition,
    /// Its alarms.
    Alarms,
    /// Its most recent events, newest last.
    Events { limit: u32 },
    /// Its upgrade state, confirmation and quiesces.
    Coordination,
    /// The placements that it knows.
    Placements,
    /// Its certificates, and the revocations that it has applied.
    Certificates,
    /// Its disk use and free space.
    Disk,
    /// Its digest with all buckets.
    Digest,
    /// The users.
    Users,
    /// The heaviest logins.
    Logins,
    /// A page of the audit trail.
    Audit(Box<AuditQuery>),

    /// An origin's chain hash up to one write set. Two nodes with the same hash have the same history up to there.
    ChainHash(Dot),
    /// The chain heads after which the log has every write set.
    LogStart,
    /// Whether the history of the log is shorter than its setting.
    ShortHistory,
    /// A search of the next part of the log.
    FindWrites(Box<LogQuery>),

    /// Conflicts from the ledger.
    Conflicts(Box<ConflictQuery>),
    /// One value of a conflict, from wherever the node stores it.
    ConflictValue(Box<ConflictValueQuery>),
    /// The conflict rate and its likely cause for each keyspace.
    ConflictRates,

    /// The ranges and the routing policy of a keyspace.
    Ranges { keyspace: String },
    /// The size limit of a Redis database.
    SizeLimit { keyspace: String },
    /// The id settings of a keyspace.
    Sequence { keyspace: String },
    /// The required fields of a keyspace.
    Required { keyspace: String },
    /// All settings of a keyspace.
    Schema { keyspace: String },
    /// A report about sites.
    Sites(Box<SiteRequest>),
    /// The indexes of one keyspace, or of all.
    Indexes { keyspace: Option<String> },
    /// An examination of the next part of a keyspace's documents.
    Survey(Box<Survey>),
    /// A listing, a check or a trial of merge rules.
    Rules(Box<RuleQuery>),
    /// The rule check of a merge rule, also with values from a keyspace.
    CheckMergeRule { rule: String, keyspace: Option<String> },
}

/// A change of data, which the replica may forward.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Write {
    /// Edits keys.
    Batch(Batch),
    /// Claims, releases or resolves the conflicts of a key.
    Review(Box<ReviewRequest>),
    /// Takes new sequence or Snowflake ids.
    NextIds(Box<IdRequest>),
}

/// A change of the cluster, its catalog or its users.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the variants describe their fields")]
pub enum Admin {
    /// Runs a command, for which the node may wait `timeout_ms` for other members.
    Command { command: Box<Command>, timeout_ms: u32 },
    /// Creates a keyspace.
    CreateKeyspace { name: String, kind: KeyspaceKind },
    /// Replaces the merge rules of a document keyspace, after checking them against its values.
    SetFieldRules { keyspace: String, rules: FieldRules },
    /// Creates, changes or removes a user.
    ChangeUser { name: String, change: Box<UserChange> },
    /// Drains, removes or readmits a member.
    ChangeMember { server_id: u32, change: MemberChange },
    /// Sets the cluster's topology.
    SetTopology(Topology),
    /// Cuts the link to a member until it is healed or this node restarts.
    CutLink { server_id: u32 },
    /// Heals a cut link.
    HealLink { server_id: u32 },
    /// Resumes the quarantined feed of one origin, or of all.
    RetryOrigin(Option<Origin>),
    /// Records in the audit trail that an undo with this description begins.
    AuditUndo(String),
}

/// Edits that take effect atomically.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Batch {
    content: Content,
    /// The purpose of a write that is recorded in the audit trail.
    pub audit_note: Option<String>,
}

/// A commit for every batch would cost plain writes an allocation, or without its box enlarge every request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
enum Content {
    Edits(#[serde(deserialize_with = "codec::changes")] Vec<Edit>),
    Commit(Box<Commit>),
}

impl Request {
    /// A read of one record that is not stale.
    pub fn get(keyspace: impl Into<String>, key: impl Into<Bytes>) -> Self {
        Read::Get { keyspace: keyspace.into(), key: key.into(), is_stale: false }.into()
    }

    /// An administrator's command, for which the node may wait `timeout_ms` for other members.
    pub fn command(command: Command, timeout_ms: u32) -> Self {
        Admin::Command { command: Box::new(command), timeout_ms }.into()
    }

    /// The edits, if the request is a batch.
    pub fn batch(&self) -> Option<&Batch> {
        if let Self::Write(Write::Batch(batch)) = self { Some(batch) } else { None }
    }

    /// As [`batch`](Self::batch).
    pub fn batch_mut(&mut self) -> Option<&mut Batch> {
        if let Self::Write(Write::Batch(batch)) = self { Some(batch) } else { None }
    }

    /// The [commit](Batch::commit) of a batch.
    pub fn commit(&self) -> Option<&Commit> {
        self.batch()?.commit()
    }

    /// As [`commit`](Self::commit).
    pub fn commit_mut(&mut self) -> Option<&mut Commit> {
        self.batch_mut()?.commit_mut()
    }

    /// How long the node may wait for other members, in milliseconds, if the request has that field.
    pub fn timeout_ms_mut(&mut self) -> Option<&mut u32> {
        match self {
            Self::Write(Write::Batch(batch)) => Some(&mut batch.commit_mut()?.timeout_ms),
            Self::Write(Write::NextIds(ids)) => Some(&mut ids.timeout_ms),
            Self::Admin(Admin::Command { timeout_ms, .. }) => Some(timeout_ms),
            _ => None,
        }
    }

    /// The keyspace of a read that needs the read barrier if that keyspace is certified.
    pub fn read_keyspace(&self) -> Option<&str> {
        match self {
            Self::Read(Read::Get { keyspace, is_stale: false, .. } | Read::Lifetime { keyspace, .. }) => Some(keyspace),
            Self::Read(Read::Scan(scan)) if !scan.is_stale => Some(&scan.keyspace),
            Self::Read(Read::Query(query)) if !query.is_stale => Some(&query.keyspace),
            _ => None,
        }
    }

    /// The keys of a write and of its conditions, each with its keyspace.
    pub fn write_keys(&self) -> Box<dyn Iterator<Item = (&str, &Bytes)> + '_> {
        match self {
            Self::Write(Write::Batch(batch)) => match &batch.content {
                Content::Edits(edits) => Box::new(edits.iter().map(|edit| (&*edit.keyspace, &edit.key))),
                Content::Commit(commit) => Box::new(commit.keys()),
            },
            Self::Redis(commands) if commands.writes() => {
                Box::new(commands.keys().map(|(database, key)| (database.keyspace(), key)))
            }
            _ => Box::new(std::iter::empty()),
        }
    }

    /// Whether a member runs the request for another member. These requests concern one node, and return no values.
    pub fn can_be_relayed(&self) -> bool {
        match self {
            Self::Read(Read::Report(Report::Sites(request))) => {
                matches!(**request, SiteRequest::Own | SiteRequest::Hosts | SiteRequest::Linked | SiteRequest::Copies)
            }
            Self::Read(Read::Report(report)) => matches!(
                report,
                Report::Status
                    | Report::Condition
                    | Report::Alarms
                    | Report::Events { .. }
                    | Report::ConflictRates
                    | Report::Coordination
                    | Report::Certificates
                    | Report::Disk
                    | Report::Placements
                    | Report::ShortHistory
                    | Report::Indexes { keyspace: None }
                    | Report::Audit(_)
            ),
            Self::Admin(Admin::Command { command, .. }) => matches!(**command, Command::ResetTimestamps { .. }),
            _ => false,
        }
    }
}

impl Batch {
    /// Edits without options.
    pub fn of_edits(edits: Vec<Edit>) -> Self {
        Self { content: Content::Edits(edits), audit_note: None }
    }

    /// Edits with options.
    pub fn of_commit(commit: Box<Commit>, audit_note: Option<String>) -> Self {
        Self { content: Content::Commit(commit), audit_note }
    }

    /// The edits.
    pub fn edits(&self) -> &[Edit] {
        match &self.content {
            Content::Edits(edits) => edits,
            Content::Commit(commit) => &commit.edits,
        }
    }

    /// The commit with the conditions, expiries, write concern and idempotency key. `None` for plain edits.
    pub fn commit(&self) -> Option<&Commit> {
        if let Content::Commit(commit) = &self.content { Some(commit) } else { None }
    }

    /// As [`commit`](Self::commit).
    pub fn commit_mut(&mut self) -> Option<&mut Commit> {
        if let Content::Commit(commit) = &mut self.content { Some(commit) } else { None }
    }

    /// The commit. Plain edits first become one.
    pub fn make_commit(&mut self) -> &mut Commit {
        if let Content::Edits(edits) = &mut self.content {
            self.content = Content::Commit(Box::new(std::mem::take(edits).into()));
        }
        self.commit_mut().expect("the content is a commit")
    }

    /// The edits, without any options.
    pub fn into_edits(self) -> Vec<Edit> {
        match self.content {
            Content::Edits(edits) => edits,
            Content::Commit(commit) => commit.edits,
        }
    }

    /// The edits with their options.
    pub fn into_commit(self) -> Commit {
        match self.content {
            Content::Edits(edits) => edits.into(),
            Content::Commit(commit) => *commit,
        }
    }
}

macro_rules! into_request {
    ($($part:ty => $convert:expr,)*) => {$(
        impl From<$part> for Request {
            #[inline]
            fn from(part: $part) -> Self {
                $convert(part)
            }
        }
    )*};
}

into_request! {
    Read => Self::Read,
    Write => Self::Write,
    Commands => Self::Redis,
    Admin => Self::Admin,
    Report => |report| Self::Read(Read::Report(report)),
    SiteRequest => |request| Self::from(Report::Sites(Box::new(request))),
    Batch => |batch| Self::Write(Write::Batch(batch)),
    Vec<Edit> => |edits| Self::from(Batch::of_edits(edits)),
    Commit => |commit| Self::from(Batch::of_commit(Box::new(commit), None)),
}
