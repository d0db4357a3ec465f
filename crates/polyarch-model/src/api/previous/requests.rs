//! The requests of client protocol 7. A frame has the id, the wait, the token, and a [`Basic`] or an [`Extended`] request.

use std::mem::take;

use bytes::Bytes;
use polyarch_crdt::{Dot, Origin};
use polyarch_redis::Invocation;
use serde::{Deserialize, Serialize};

use super::decode_body;
use crate::api::admin::Command;
use crate::api::causes::RequestError;
use crate::api::commit::Commit;
use crate::api::conflict::{ConflictQuery, ConflictValueQuery, ReviewAction, ReviewRequest};
use crate::api::edit::{Action, Edit};
use crate::api::history::{AuditQuery, LogQuery};
use crate::api::query::{Condition, Query, QueryOptions, ReportRequest};
use crate::api::ranges::IdRequest;
use crate::api::redis::{Commands, DatabaseId, Mode};
use crate::api::rules::RuleQuery;
use crate::api::sites::SiteRequest;
use crate::api::state::{StateOptions, StatePosition, StateRequest};
use crate::api::survey::Survey;
use crate::api::users::UserChange;
use crate::api::watch::WatchRequest;
use crate::api::{
    Admin, Batch, BucketScan, ClientRequest, Read, Refusal, Report, Request, ScanRequest, Supersede, Write,
};
use crate::cluster::catalog::{FieldRules, KeyspaceKind, MemberChange};
use crate::cluster::topology::Topology;
use crate::codec::{self, CodecError};

const BASIC: [u8; 2] = [b'Q', 1];
const EXTENDED: [u8; 2] = [b'q', 1];

#[derive(Serialize, Deserialize)]
enum Basic {
    Get(String, Bytes),
    Write(#[serde(deserialize_with = "codec::changes")] Vec<PutOrDelete>),
    Scan(ScanRequest),
    CreateKeyspace(String, KeyspaceKind),
    ListKeyspaces,
    Status,
    CutLink(u32),
    HealLink(u32),
    SetTopology(Topology),
    ChangeMember(u32, MemberChange),
    Events(u32),
    Condition,
    RetryOrigin(Option<Origin>),
    Digest,
    ScanBuckets(BucketScan),
    ChainHash(Dot),
    Edit(#[serde(deserialize_with = "codec::changes")] Vec<Edit>),
    Explain(String, Bytes),
    GetFieldRules(String),
    SetFieldRules(String, FieldRules),
    CheckMergeRule(String, Option<String>),
    Alarms,
    Conflicts(Box<ConflictQuery>),
    Review(Box<ReviewRequest>),
    ConflictRates,
    ConflictValue(Box<ConflictValueQuery>),
    Commit(Box<Commit>),
    Administer(Box<Command>, u32),
    Coordination,
    KeyspaceStats(String, Option<Bytes>),
    Lifetime(String, Bytes),
    Watch(Box<WatchRequest>),
    Ranges(String),
    NextIds(Box<IdRequest>),
    StaleGet(String, Bytes),
    StaleScan(ScanRequest),
    Certificates,
    Disk,
    Users,
    ChangeUser(String, Box<UserChange>),
    Commands(Commands),
}

/// Many variants carry added fields after their structs.
#[derive(Serialize, Deserialize)]
enum Extended {
    Placements,
    SizeLimit(String),
    Invocations(Mode, #[serde(deserialize_with = "codec::changes")] Vec<(DatabaseId, Invocation)>),
    Rules(Box<RuleQuery>),
    State(Box<StateRequest>),
    FindWrites(Box<LogQuery>),
    Audit(Box<AuditQuery>),
    /// The flag is `is_stale`.
    ReverseScan(ScanRequest, bool),
    AuditedCommit(Box<Commit>, String),
    LogStart,
    AuditUndo(String),
    Required(String),
    Survey(Box<Survey>),
    Query(Box<Query>),
    Indexes(Option<String>),
    FilteredState(Box<StateRequest>, Conditions),
    Sequence(String),
    QueryWithOptions(Box<Query>, QueryOptions),
    StateWithOptions(Box<StateRequest>, Conditions, StateOptions),
    ShortHistory,
    Logins,
    IdsOrRandom(Box<IdRequest>),
    Schema(String),
    Sites(Box<SiteRequest>),
    /// The flag is `is_in_parts`.
    StateInParts(Box<StateRequest>, Conditions, StateOptions, Option<Box<StatePosition>>, bool),
    Report(Box<Query>, QueryOptions, Box<ReportRequest>),
}

#[derive(Serialize)]
#[serde(untagged)]
enum Either {
    Basic(Basic),
    Extended(Extended),
}

#[derive(Serialize, Deserialize)]
struct Conditions(#[serde(deserialize_with = "codec::changes")] Vec<Condition>);

#[derive(Serialize, Deserialize)]
struct PutOrDelete {
    keyspace: String,
    key: Bytes,
    put: Option<Bytes>,
    supersede: Supersede,
}

/// The bytes after the kind and the version, if the frame is a request in this layout.
pub(in crate::api) fn body(frame: &[u8]) -> Option<&[u8]> {
    frame.strip_prefix(&BASIC).or_else(|| frame.strip_prefix(&EXTENDED))
}

/// Decodes a frame that has a [`body`].
pub(in crate::api) fn decode(frame: &[u8]) -> Result<ClientRequest, CodecError> {
    fn decode_as<R: for<'a> Deserialize<'a> + Into<Request>>(body: &[u8]) -> Result<ClientRequest, CodecError> {
        let (id, wait_ms, token, request): (_, _, _, R) = decode_body(body)?;
        Ok(ClientRequest { id, wait_ms, token, home: None, request: request.into() })
    }
    let body = body(frame).ok_or(CodecError::Malformed)?;
    if frame.starts_with(&BASIC) { decode_as::<Basic>(body) } else { decode_as::<Extended>(body) }
}

/// For 0.9.0, `upgrade finish` ends at the floor, which every node has. So it writes nothing, like an empty commit.
pub(in crate::api) fn interpret(request: &mut Request) {
    if matches!(request, Request::Admin(Admin::Command { command, .. }) if matches!(**command, Command::FinishUpgrade { .. }))
    {
        *request = Commit::default().into();
    }
}

/// Fails if 0.9.0 would ignore a part of the request.
pub(in crate::api) fn encode(sent: &ClientRequest) -> Result<Vec<u8>, Refusal> {
    let request = match &sent.request {
        Request::Read(read) => of_read(read.clone())?,
        Request::Write(write) if is_too_new(write) => return Err(RequestError::NodeTooOld.into()),
        Request::Write(write) => of_write(write.clone()),
        Request::Redis(commands) => Extended::Invocations(commands.mode, commands.invocations().to_vec()).into(),
        Request::Admin(admin) => of_admin(admin.clone()),
    };
    let header = if matches!(request, Either::Basic(_)) { BASIC } else { EXTENDED };
    let encoded = super::encode(&header, &(sent.id, sent.wait_ms, &sent.token, request));
    if encoded.is_complete { Ok(encoded.bytes) } else { Err(RequestError::NodeTooOld.into()) }
}

fn is_too_new(write: &Write) -> bool {
    match write {
        Write::Batch(batch) => batch.commit().is_some_and(Commit::has_new_check),
        Write::Review(review) => {
            matches!(&review.action, ReviewAction::Resolve { supersede, .. } if supersede.conflict_dots().is_some())
        }
        Write::NextIds(_) => false,
    }
}

fn of_read(read: Read) -> Result<Either, Refusal> {
    Ok(match read {
        Read::Get { keyspace, key, is_stale: false } => Basic::Get(keyspace, key).into(),
        Read::Get { keyspace, key, is_stale: true } => Basic::StaleGet(keyspace, key).into(),
        Read::Explain { keyspace, key } => Basic::Explain(keyspace, key).into(),
        Read::Lifetime { keyspace, key } => Basic::Lifetime(keyspace, key).into(),
        Read::Scan(mut scan) => match (take(&mut scan.is_reverse), take(&mut scan.is_stale)) {
            (false, false) => Basic::Scan(scan).into(),
            (false, true) => Basic::StaleScan(scan).into(),
            (true, is_stale) => Extended::ReverseScan(scan, is_stale).into(),
        },
        Read::Buckets(scan) => Basic::ScanBuckets(scan).into(),
        Read::KeyspaceStats { keyspace, after } => Basic::KeyspaceStats(keyspace, after).into(),
        Read::FieldRules { keyspace } => Basic::GetFieldRules(keyspace).into(),
        Read::Keyspaces => Basic::ListKeyspaces.into(),
        Read::Query(query) => of_query(query).into(),
        Read::Watch(watch) => Basic::Watch(watch).into(),
        Read::State(state) => of_state(state).into(),
        Read::Report(report) => of_report(report)?,
    })
}

fn of_query(mut query: Box<Query>) -> Extended {
    let options = take(&mut query.options);
    match query.report.take() {
        Some(report) => Extended::Report(query, options, report),
        None if options != QueryOptions::default() => Extended::QueryWithOptions(query, options),
        None => Extended::Query(query),
    }
}

fn of_state(mut state: Box<StateRequest>) -> Extended {
    let conditions = Conditions(take(&mut state.conditions));
    let options = take(&mut state.options);
    let position = state.position.take().map(Box::new);
    let is_in_parts = take(&mut state.is_in_parts);
    if is_in_parts || position.is_some() {
        Extended::StateInParts(state, conditions, options, position, is_in_parts)
    } else if options != StateOptions::default() {
        Extended::StateWithOptions(state, conditions, options)
    } else if !conditions.0.is_empty() {
        Extended::FilteredState(state, conditions)
    } else {
        Extended::State(state)
    }
}

fn of_report(report: Report) -> Result<Either, Refusal> {
    Ok(match report {
        Report::Status => Basic::Status.into(),
        Report::Condition => Basic::Condition.into(),
        Report::Alarms => Basic::Alarms.into(),
        Report::Events { limit } => Basic::Events(limit).into(),
        Report::Coordination => Basic::Coordination.into(),
        Report::Placements => Extended::Placements.into(),
        Report::Certificates => Basic::Certificates.into(),
        Report::Disk => Basic::Disk.into(),
        Report::Digest => Basic::Digest.into(),
        Report::Users => Basic::Users.into(),
        Report::Logins => Extended::Logins.into(),
        Report::Audit(query) => Extended::Audit(query).into(),
        Report::ChainHash(dot) => Basic::ChainHash(dot).into(),
        Report::LogStart => Extended::LogStart.into(),
        Report::ShortHistory => Extended::ShortHistory.into(),
        Report::FindWrites(query) => Extended::FindWrites(query).into(),
        Report::Conflicts(query) => Basic::Conflicts(query).into(),
        Report::ConflictValue(query) => Basic::ConflictValue(query).into(),
        Report::ConflictRates => Basic::ConflictRates.into(),
        Report::Ranges { keyspace } => Basic::Ranges(keyspace).into(),
        Report::SizeLimit { keyspace } => Extended::SizeLimit(keyspace).into(),
        Report::Sequence { keyspace } => Extended::Sequence(keyspace).into(),
        Report::Required { keyspace } => Extended::Required(keyspace).into(),
        Report::Schema { keyspace } => Extended::Schema(keyspace).into(),
        Report::Sites(mut request) => {
            if let SiteRequest::Relay { frame, .. } = &mut *request
                && let Some(relayed) = ClientRequest::relayable(frame)
            {
                *frame = encode(&relayed.into())?.into();
            }
            Extended::Sites(request).into()
        }
        Report::Indexes { keyspace } => Extended::Indexes(keyspace).into(),
        Report::Survey(survey) => Extended::Survey(survey).into(),
        Report::Rules(query) => Extended::Rules(query).into(),
        Report::CheckMergeRule { rule, keyspace } => Basic::CheckMergeRule(rule, keyspace).into(),
    })
}

fn of_write(write: Write) -> Either {
    match write {
        Write::Batch(batch) => of_batch(batch),
        Write::Review(review) => Basic::Review(review).into(),
        Write::NextIds(mut ids) => {
            if take(&mut ids.allows_random) {
                Extended::IdsOrRandom(ids).into()
            } else {
                Basic::NextIds(ids).into()
            }
        }
    }
}

fn of_batch(mut batch: Batch) -> Either {
    let note = batch.audit_note.take();
    if note.is_none() && batch.commit().is_none() {
        return Basic::Edit(batch.into_edits()).into();
    }
    // Only errors depend on these.
    let commit = Box::new(Commit { names_edits: false, is_update: false, ..batch.into_commit() });
    match note {
        Some(note) => Extended::AuditedCommit(commit, note).into(),
        None => Basic::Commit(commit).into(),
    }
}

fn of_admin(admin: Admin) -> Either {
    match admin {
        Admin::Command { mut command, timeout_ms } => {
            // A separate command makes a keyspace strict.
            if let Command::Ensure { wanted, .. } = &mut *command {
                wanted.is_strict = false;
            }
            Basic::Administer(command, timeout_ms).into()
        }
        Admin::CreateKeyspace { name, kind } => Basic::CreateKeyspace(name, kind).into(),
        Admin::SetFieldRules { keyspace, rules } => Basic::SetFieldRules(keyspace, rules).into(),
        Admin::ChangeUser { name, change } => Basic::ChangeUser(name, change).into(),
        Admin::ChangeMember { server_id, change } => Basic::ChangeMember(server_id, change).into(),
        Admin::SetTopology(topology) => Basic::SetTopology(topology).into(),
        Admin::CutLink { server_id } => Basic::CutLink(server_id).into(),
        Admin::HealLink { server_id } => Basic::HealLink(server_id).into(),
        Admin::RetryOrigin(origin) => Basic::RetryOrigin(origin).into(),
        Admin::AuditUndo(description) => Extended::AuditUndo(description).into(),
    }
}

impl From<Basic> for Request {
    fn from(basic: Basic) -> Self {
        match basic {
            Basic::Get(keyspace, key) => Read::Get { keyspace, key, is_stale: false }.into(),
            Basic::Write(changes) => Batch::of_edits(changes.into_iter().map(Edit::from).collect()).into(),
            Basic::Scan(scan) => Read::Scan(scan).into(),
            Basic::CreateKeyspace(name, kind) => Admin::CreateKeyspace { name, kind }.into(),
            Basic::ListKeyspaces => Read::Keyspaces.into(),
            Basic::Status => Report::Status.into(),
            Basic::CutLink(server_id) => Admin::CutLink { server_id }.into(),
            Basic::HealLink(server_id) => Admin::HealLink { server_id }.into(),
            Basic::SetTopology(topology) => Admin::SetTopology(topology).into(),
            Basic::ChangeMember(server_id, change) => Admin::ChangeMember { server_id, change }.into(),
            Basic::Events(limit) => Report::Events { limit }.into(),
            Basic::Condition => Report::Condition.into(),
            Basic::RetryOrigin(origin) => Admin::RetryOrigin(origin).into(),
            Basic::Digest => Report::Digest.into(),
            Basic::ScanBuckets(scan) => Read::Buckets(scan).into(),
            Basic::ChainHash(dot) => Report::ChainHash(dot).into(),
            Basic::Edit(edits) => Batch::of_edits(edits).into(),
            Basic::Explain(keyspace, key) => Read::Explain { keyspace, key }.into(),
            Basic::GetFieldRules(keyspace) => Read::FieldRules { keyspace }.into(),
            Basic::SetFieldRules(keyspace, rules) => Admin::SetFieldRules { keyspace, rules }.into(),
            Basic::CheckMergeRule(rule, keyspace) => Report::CheckMergeRule { rule, keyspace }.into(),
            Basic::Alarms => Report::Alarms.into(),
            Basic::Conflicts(query) => Report::Conflicts(query).into(),
            Basic::Review(review) => Write::Review(review).into(),
            Basic::ConflictRates => Report::ConflictRates.into(),
            Basic::ConflictValue(query) => Report::ConflictValue(query).into(),
            Basic::Commit(commit) => Batch::of_commit(commit, None).into(),
            Basic::Administer(command, timeout_ms) => Admin::Command { command, timeout_ms }.into(),
            Basic::Coordination => Report::Coordination.into(),
            Basic::KeyspaceStats(keyspace, after) => Read::KeyspaceStats { keyspace, after }.into(),
            Basic::Lifetime(keyspace, key) => Read::Lifetime { keyspace, key }.into(),
            Basic::Watch(watch) => Read::Watch(watch).into(),
            Basic::Ranges(keyspace) => Report::Ranges { keyspace }.into(),
            Basic::NextIds(ids) => Write::NextIds(ids).into(),
            Basic::StaleGet(keyspace, key) => Read::Get { keyspace, key, is_stale: true }.into(),
            Basic::StaleScan(scan) => Read::Scan(ScanRequest { is_stale: true, ..scan }).into(),
            Basic::Certificates => Report::Certificates.into(),
            Basic::Disk => Report::Disk.into(),
            Basic::Users => Report::Users.into(),
            Basic::ChangeUser(name, change) => Admin::ChangeUser { name, change }.into(),
            Basic::Commands(commands) => Self::Redis(commands),
        }
    }
}

impl From<Extended> for Request {
    fn from(extended: Extended) -> Self {
        let query = |query| Read::Query(Box::new(query)).into();
        let state = |state| Read::State(Box::new(state)).into();
        match extended {
            Extended::Placements => Report::Placements.into(),
            Extended::SizeLimit(keyspace) => Report::SizeLimit { keyspace }.into(),
            Extended::Invocations(mode, invocations) => Self::Redis(Commands::of(mode, invocations)),
            Extended::Rules(query) => Report::Rules(query).into(),
            Extended::State(plain) => state(*plain),
            Extended::FindWrites(query) => Report::FindWrites(query).into(),
            Extended::Audit(query) => Report::Audit(query).into(),
            Extended::ReverseScan(scan, is_stale) => {
                Read::Scan(ScanRequest { is_reverse: true, is_stale, ..scan }).into()
            }
            Extended::AuditedCommit(commit, note) => Batch::of_commit(commit, Some(note)).into(),
            Extended::LogStart => Report::LogStart.into(),
            Extended::AuditUndo(description) => Admin::AuditUndo(description).into(),
            Extended::Required(keyspace) => Report::Required { keyspace }.into(),
            Extended::Survey(survey) => Report::Survey(survey).into(),
            Extended::Query(plain) => query(*plain),
            Extended::Indexes(keyspace) => Report::Indexes { keyspace }.into(),
            Extended::FilteredState(plain, Conditions(conditions)) => state(StateRequest { conditions, ..*plain }),
            Extended::Sequence(keyspace) => Report::Sequence { keyspace }.into(),
            Extended::QueryWithOptions(plain, options) => query(Query { options, ..*plain }),
            Extended::StateWithOptions(plain, Conditions(conditions), options) => {
                state(StateRequest { conditions, options, ..*plain })
            }
            Extended::ShortHistory => Report::ShortHistory.into(),
            Extended::Logins => Report::Logins.into(),
            Extended::IdsOrRandom(ids) => Write::NextIds(Box::new(IdRequest { allows_random: true, ..*ids })).into(),
            Extended::Schema(keyspace) => Report::Schema { keyspace }.into(),
            Extended::Sites(request) => Report::Sites(request).into(),
            Extended::StateInParts(plain, Conditions(conditions), options, position, is_in_parts) => {
                let position = position.map(|position| *position);
                state(StateRequest { conditions, options, position, is_in_parts, ..*plain })
            }
            Extended::Report(plain, options, report) => query(Query { options, report: Some(report), ..*plain }),
        }
    }
}

impl From<Basic> for Either {
    fn from(basic: Basic) -> Self {
        Self::Basic(basic)
    }
}

impl From<Extended> for Either {
    fn from(extended: Extended) -> Self {
        Self::Extended(extended)
    }
}

impl From<PutOrDelete> for Edit {
    fn from(PutOrDelete { keyspace, key, put, supersede }: PutOrDelete) -> Self {
        Self { keyspace, key, action: put.map_or(Action::Delete, Action::Put), supersede }
    }
}
