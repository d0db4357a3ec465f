//! The responses of client protocol 7. A frame has the id, and either a [`Basic`] response or an error, or an
//! [`Extended`] response.

use std::mem::take;

use bytes::Bytes;
use polyarch_crdt::document::Remnant;
use polyarch_crdt::{Hlc, Origin};
use serde::{Deserialize, Serialize};

use super::{decode_body, refusals};
use crate::api::admin::{BarrierView, CoordinationView, EvictionView, KeyspaceStats};
use crate::api::certificates::CertificatesView;
use crate::api::commit::Lifetime;
use crate::api::conflict::ConflictPage;
use crate::api::conflict_rate::ConflictRateView;
use crate::api::disk::{DiskView, ShortHistory};
use crate::api::documents::{OpenConflict, RecordRead};
use crate::api::edit::Explanation;
use crate::api::frame::compressed;
use crate::api::health::ConditionView;
use crate::api::history::{AuditPage, LogPage};
use crate::api::keyspace_schema::KeyspaceSchema;
use crate::api::logins::LoginReport;
use crate::api::placements::PlacementView;
use crate::api::query::{IndexReport, QueryPage, QueryWarning, ReportRow};
use crate::api::ranges::RangesView;
use crate::api::redis::{Replies, forms};
use crate::api::rules::RuleReport;
use crate::api::sites::SiteResponse;
use crate::api::state::{StatePage, StatePosition};
use crate::api::survey::SurveyPage;
use crate::api::users::{NewToken, UserView};
use crate::api::watch::{Operation, WatchPage};
use crate::api::{
    AlarmView, BucketPage, ClientResponse, EventView, FieldRulesView, KeyspaceView, RecordView, Refusal, Response,
    StatusView, Written,
};
use crate::codec::{self, CodecError};
use crate::compression::decompress;
use crate::limits::wire;
use crate::model::chain::{ChainHash, ChainHeads};
use crate::model::sequence::Sequence;
use crate::replication::digest_diff::PeerDigest;

const BASIC: [u8; 2] = [b'A', 1];
const EXTENDED: [u8; 2] = [b'a', 1];

#[derive(Serialize, Deserialize)]
enum Basic {
    Record(RecordView, Bytes),
    Written(Written),
    Page(#[serde(deserialize_with = "codec::large_items")] Vec<(Bytes, RecordView)>, Option<Bytes>, Bytes),
    Keyspaces(#[serde(deserialize_with = "codec::large_items")] Vec<KeyspaceView>),
    Status(Box<StatusView>),
    Done,
    Events(#[serde(deserialize_with = "codec::large_items")] Vec<EventView>),
    Condition(Box<ConditionView>),
    Retried(Vec<Origin>),
    Digest(Box<PeerDigest>),
    Buckets(BucketPage),
    ChainHash(Option<ChainHash>),
    Explained(Box<Explanation>),
    FieldRules(Box<FieldRulesView>),
    Alarms(#[serde(deserialize_with = "codec::large_items")] Vec<AlarmView>),
    Conflicts(Box<ConflictPage>),
    ConflictRates(#[serde(deserialize_with = "codec::conflict_rates")] Vec<ConflictRateView>),
    ConflictValue(Option<(Hlc, Bytes)>, Bytes),
    Barrier(Box<BarrierView>),
    Coordination(Box<CoordinationView>),
    KeyspaceStats(KeyspaceStats, Option<Bytes>),
    Lifetime(Lifetime, Bytes),
    Changes(Box<WatchPage>),
    Ranges(Box<RangesView>),
    Ids(Vec<u64>, Bytes),
    Certificates(Box<CertificatesView>),
    Disk(Box<DiskView>),
    Users(#[serde(deserialize_with = "codec::large_items")] Vec<UserView>),
    Token(Box<NewToken>),
    Replies(Replies),
}

/// Many variants carry added fields after their structs.
#[derive(Serialize, Deserialize)]
enum Extended {
    Placements(#[serde(deserialize_with = "codec::large_items")] Vec<PlacementView>),
    SizeLimit(Option<u64>),
    Values(#[serde(with = "forms::values")] Replies),
    Coordination(Box<CoordinationView>, EvictionView),
    /// A record or a page, and the open conflicts of each of its documents.
    Documents(Basic, #[serde(deserialize_with = "codec::changes")] Vec<Vec<OpenConflict>>),
    Rules(RuleReport),
    State(Box<StatePage>),
    FoundWrites(Box<LogPage>),
    Audit(AuditPage),
    LogStart(Box<ChainHeads>),
    Remnants(
        Basic,
        #[serde(deserialize_with = "codec::large_items")] Vec<OpenConflict>,
        #[serde(deserialize_with = "codec::large_items")] Vec<Remnant>,
    ),
    Required(#[serde(deserialize_with = "codec::changes")] Vec<String>),
    Survey(Box<SurveyPage>),
    Query(Box<QueryPage>),
    Indexes(IndexReport),
    Sequence(Sequence),
    WarnedQuery(Box<QueryPage>, #[serde(deserialize_with = "codec::changes")] Vec<QueryWarning>),
    OrderedState(Box<StatePage>, #[serde(deserialize_with = "codec::changes")] Vec<Bytes>),
    ShortHistory(Option<ShortHistory>),
    Logins(LoginReport),
    Schema(Option<Box<KeyspaceSchema>>),
    Sites(Box<SiteResponse>),
    PartialState(Box<StatePage>, StatePosition),
    /// A whole frame.
    Compressed(Bytes),
    Report(
        Box<QueryPage>,
        #[serde(deserialize_with = "codec::changes")] Vec<QueryWarning>,
        #[serde(deserialize_with = "codec::large_items")] Vec<ReportRow>,
    ),
    UsersWithGroups(#[serde(deserialize_with = "codec::large_items")] Vec<(UserView, Vec<String>)>),
    StrictSchema(Box<KeyspaceSchema>),
}

enum Either {
    Basic(Basic),
    Extended(Extended),
}

/// Whether the frame is a response in this layout.
pub(in crate::api) fn is_kind(frame: &[u8]) -> bool {
    frame.starts_with(&BASIC) || frame.starts_with(&EXTENDED)
}

pub(in crate::api) fn decode(frame: &[u8]) -> Result<ClientResponse, CodecError> {
    decode_expanding(frame, wire::FRAME_BYTES_MAX)
}

fn decode_expanding(frame: &[u8], expanded_bytes_max: usize) -> Result<ClientResponse, CodecError> {
    if let Some(body) = frame.strip_prefix(&BASIC) {
        let (id, result): (_, Result<Basic, Refusal>) = decode_body(body)?;
        return Ok(ClientResponse { id, result: result.map(Response::from).map_err(refusals::restore) });
    }
    let (id, extended) = decode_body(frame.strip_prefix(&EXTENDED).ok_or(CodecError::Malformed)?)?;
    let response = match extended {
        // Damaged or nested compression gives the error of an empty frame.
        Extended::Compressed(bytes) => {
            return decode_expanding(&decompress(&bytes, expanded_bytes_max).unwrap_or_default(), 0);
        }
        Extended::Placements(views) => Response::Placements(views),
        Extended::SizeLimit(bytes) => Response::SizeLimit(bytes),
        Extended::Values(replies) => Response::Replies(replies),
        Extended::Coordination(view, eviction) => Response::Coordination(CoordinationView { eviction, ..*view }.into()),
        Extended::Documents(basic, conflicts) => with_conflicts(basic, conflicts)?,
        Extended::Rules(report) => Response::Rules(report),
        Extended::State(page) => Response::State(page),
        Extended::FoundWrites(page) => Response::FoundWrites(page),
        Extended::Audit(page) => Response::Audit(page),
        Extended::LogStart(heads) => Response::LogStart(heads),
        Extended::Remnants(Basic::Record(view, token), conflicts, remnants) => {
            Response::Record(RecordRead::document(view, conflicts).with_remnants(remnants), token)
        }
        Extended::Remnants(..) => return Err(CodecError::Malformed),
        Extended::Required(members) => Response::Required(members),
        Extended::Survey(page) => Response::Survey(page),
        Extended::Query(page) => Response::Query(page),
        Extended::Indexes(report) => Response::Indexes(report),
        Extended::Sequence(sequence) => Response::Sequence(sequence),
        Extended::WarnedQuery(page, warnings) => Response::Query(QueryPage { warnings, ..*page }.into()),
        Extended::OrderedState(page, order) => Response::State(StatePage { order: Some(order), ..*page }.into()),
        Extended::ShortHistory(history) => Response::ShortHistory(history),
        Extended::Logins(report) => Response::Logins(report),
        Extended::Schema(schema) => Response::Schema(schema),
        Extended::Sites(response) => Response::Sites(response),
        Extended::PartialState(page, position) => {
            Response::State(StatePage { position: Some(position), ..*page }.into())
        }
        Extended::Report(page, warnings, rows) => Response::Query(QueryPage { warnings, rows, ..*page }.into()),
        Extended::UsersWithGroups(users) => {
            Response::Users(users.into_iter().map(|(user, groups)| UserView { groups, ..user }).collect())
        }
        Extended::StrictSchema(schema) => Response::Schema(Some(KeyspaceSchema { is_strict: true, ..*schema }.into())),
    };
    Ok(ClientResponse { id, result: Ok(response) })
}

fn with_conflicts(basic: Basic, conflicts: Vec<Vec<OpenConflict>>) -> Result<Response, CodecError> {
    let mut response = Response::from(basic);
    let mut conflicts = conflicts.into_iter();
    match &mut response {
        Response::Record(read, _) => read.conflicts = conflicts.next(),
        Response::Page((reads, _), _) => reads.iter_mut().for_each(|(_, read)| read.conflicts = conflicts.next()),
        _ => return Err(CodecError::Malformed),
    }
    Ok(response)
}

pub(in crate::api) fn encode(ClientResponse { id, result }: ClientResponse) -> Vec<u8> {
    let basic = |result: Result<Basic, Refusal>| super::encode(&BASIC, &(id, result)).bytes;
    let extended = |extended: Extended| super::encode(&EXTENDED, &(id, extended)).bytes;
    let is_compressible = result.as_ref().is_ok_and(Response::is_compressible);
    let frame = match result.map(Either::from) {
        Ok(Either::Basic(response)) => basic(Ok(response)),
        Ok(Either::Extended(response)) => extended(response),
        Err(refusal) => basic(Err(refusals::substitute(refusal))),
    };
    if is_compressible && let Some(bytes) = compressed(&[], &frame) {
        return extended(Extended::Compressed(bytes.into()));
    }
    frame
}

impl From<Response> for Either {
    fn from(response: Response) -> Self {
        let (basic, extended) = (Self::Basic, Self::Extended);
        match response {
            Response::Record(read, token) => of_record(read, token),
            Response::Page((reads, next), token) => of_page(reads, next, token),
            Response::Written(written) => basic(Basic::Written(written)),
            Response::Keyspaces(views) => basic(Basic::Keyspaces(views)),
            Response::Status(view) => basic(Basic::Status(view)),
            Response::Done => basic(Basic::Done),
            Response::Events(views) => basic(Basic::Events(views)),
            Response::Condition(view) => basic(Basic::Condition(view)),
            Response::Retried(origins) => basic(Basic::Retried(origins)),
            Response::Digest(digest) => basic(Basic::Digest(digest)),
            Response::Buckets(page) => basic(Basic::Buckets(page)),
            Response::ChainHash(hash) => basic(Basic::ChainHash(hash)),
            Response::Explained(explanation) => basic(Basic::Explained(explanation)),
            Response::FieldRules(view) => basic(Basic::FieldRules(view)),
            Response::Alarms(views) => basic(Basic::Alarms(views)),
            Response::Conflicts(page) => basic(Basic::Conflicts(page)),
            Response::ConflictRates(views) => basic(Basic::ConflictRates(views)),
            Response::ConflictValue { known, token } => basic(Basic::ConflictValue(known, token)),
            Response::Barrier(view) => basic(Basic::Barrier(view)),
            Response::Coordination(mut view) => {
                // For 0.9.0, the upgrade ends at the floor. Its `site invite` requires that.
                view.is_upgraded = true;
                let eviction = take(&mut view.eviction);
                extended(Extended::Coordination(view, eviction))
            }
            Response::KeyspaceStats { stats, next } => basic(Basic::KeyspaceStats(stats, next)),
            Response::Lifetime { lifetime, token } => basic(Basic::Lifetime(lifetime, token)),
            Response::Changes(page) => basic(Basic::Changes(without_renewals(page))),
            Response::Ranges(view) => basic(Basic::Ranges(view)),
            Response::Ids { ids, token } => basic(Basic::Ids(ids, token)),
            Response::Certificates(view) => basic(Basic::Certificates(view)),
            Response::Disk(view) => basic(Basic::Disk(view)),
            Response::Users(users) => {
                let with_groups = |user: UserView| (user.clone(), user.groups);
                extended(Extended::UsersWithGroups(users.into_iter().map(with_groups).collect()))
            }
            Response::Token(token) => basic(Basic::Token(token)),
            Response::Replies(replies) if replies.values.is_empty() => basic(Basic::Replies(replies)),
            Response::Replies(replies) => extended(Extended::Values(replies)),
            Response::Query(page) => extended(of_query(page)),
            Response::State(mut page) => extended(match (page.order.take(), page.position.take()) {
                (Some(order), _) => Extended::OrderedState(page, order),
                (None, Some(position)) => Extended::PartialState(page, position),
                (None, None) => Extended::State(page),
            }),
            Response::Placements(views) => extended(Extended::Placements(views)),
            Response::Logins(report) => extended(Extended::Logins(report)),
            Response::Audit(page) => extended(Extended::Audit(page)),
            Response::LogStart(heads) => extended(Extended::LogStart(heads)),
            Response::ShortHistory(history) => extended(Extended::ShortHistory(history)),
            Response::FoundWrites(page) => extended(Extended::FoundWrites(page)),
            Response::SizeLimit(bytes) => extended(Extended::SizeLimit(bytes)),
            Response::Sequence(sequence) => extended(Extended::Sequence(sequence)),
            Response::Required(members) => extended(Extended::Required(members)),
            Response::Sites(response) => extended(Extended::Sites(response)),
            Response::Schema(Some(schema)) if schema.is_strict => extended(Extended::StrictSchema(schema)),
            Response::Schema(schema) => extended(Extended::Schema(schema)),
            Response::Indexes(report) => extended(Extended::Indexes(report)),
            Response::Survey(page) => extended(Extended::Survey(page)),
            Response::Rules(report) => extended(Extended::Rules(report)),
        }
    }
}

/// The previous release cannot decode a renewal. The cursor of the page still passes it.
fn without_renewals(mut page: Box<WatchPage>) -> Box<WatchPage> {
    page.events.retain_mut(|event| {
        event.changes.retain(|change| change.operation != Operation::Expire);
        !event.changes.is_empty()
    });
    page
}

fn of_record(RecordRead { view, conflicts, remnants, .. }: RecordRead, token: Bytes) -> Either {
    let record = Basic::Record(view, token);
    let conflicts = conflicts.unwrap_or_default();
    if !remnants.is_empty() {
        Either::Extended(Extended::Remnants(record, conflicts, remnants))
    } else if !conflicts.is_empty() {
        Either::Extended(Extended::Documents(record, vec![conflicts]))
    } else {
        Either::Basic(record)
    }
}

fn of_page(reads: Vec<(Bytes, RecordRead)>, next: Option<Bytes>, token: Bytes) -> Either {
    let split = |(key, read): (Bytes, RecordRead)| ((key, read.view), read.conflicts.unwrap_or_default());
    let (records, conflicts): (Vec<_>, Vec<_>) = reads.into_iter().map(split).unzip();
    let page = Basic::Page(records, next, token);
    if conflicts.iter().all(Vec::is_empty) {
        Either::Basic(page)
    } else {
        Either::Extended(Extended::Documents(page, conflicts))
    }
}

fn of_query(mut page: Box<QueryPage>) -> Extended {
    let warnings = take(&mut page.warnings);
    let rows = take(&mut page.rows);
    if !rows.is_empty() {
        Extended::Report(page, warnings, rows)
    } else if !warnings.is_empty() {
        Extended::WarnedQuery(page, warnings)
    } else {
        Extended::Query(page)
    }
}

impl From<Basic> for Response {
    fn from(basic: Basic) -> Self {
        match basic {
            Basic::Record(view, token) => Self::Record(view.into(), token),
            Basic::Written(written) => Self::Written(written),
            Basic::Page(records, next, token) => {
                Self::Page((records.into_iter().map(|(key, view)| (key, view.into())).collect(), next), token)
            }
            Basic::Keyspaces(views) => Self::Keyspaces(views),
            Basic::Status(mut view) => {
                view.write_stop = view.writes_refused.as_deref().and_then(refusals::write_stop);
                Self::Status(view)
            }
            Basic::Done => Self::Done,
            Basic::Events(views) => Self::Events(views),
            Basic::Condition(view) => Self::Condition(view),
            Basic::Retried(origins) => Self::Retried(origins),
            Basic::Digest(digest) => Self::Digest(digest),
            Basic::Buckets(page) => Self::Buckets(page),
            Basic::ChainHash(hash) => Self::ChainHash(hash),
            Basic::Explained(explanation) => Self::Explained(explanation),
            Basic::FieldRules(view) => Self::FieldRules(view),
            Basic::Alarms(views) => Self::Alarms(views),
            Basic::Conflicts(page) => Self::Conflicts(page),
            Basic::ConflictRates(views) => Self::ConflictRates(views),
            Basic::ConflictValue(known, token) => Self::ConflictValue { known, token },
            Basic::Barrier(view) => Self::Barrier(view),
            Basic::Coordination(view) => Self::Coordination(view),
            Basic::KeyspaceStats(stats, next) => Self::KeyspaceStats { stats, next },
            Basic::Lifetime(lifetime, token) => Self::Lifetime { lifetime, token },
            Basic::Changes(page) => Self::Changes(page),
            Basic::Ranges(view) => Self::Ranges(view),
            Basic::Ids(ids, token) => Self::Ids { ids, token },
            Basic::Certificates(view) => Self::Certificates(view),
            Basic::Disk(view) => Self::Disk(view),
            Basic::Users(users) => Self::Users(users),
            Basic::Token(token) => Self::Token(token),
            Basic::Replies(replies) => Self::Replies(replies),
        }
    }
}
