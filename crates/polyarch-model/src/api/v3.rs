//! The messages of the client protocol. Unlike [`Request`] and [`Response`], they can gain variants.
//!
//! Most frozen messages, and all errors, have the frames `Q` and `A`. The others have frames of their own kinds. A
//! frame `q` has the id, the wait and the token of a `ClientRequest`, and then an `EncodedRequest`. A frame `a` has the
//! id and an `EncodedResponse`.

use std::borrow::Cow;
use std::mem::take;

use bytes::Bytes;
use polyarch_crdt::document::Remnant;
use polyarch_redis::Invocation;
use serde::{Deserialize, Deserializer, Serialize};

use crate::api::admin::{CoordinationView, EvictionView};
use crate::api::commit::AuditedCommit;
use crate::api::disk::ShortHistory;
use crate::api::documents::{OpenConflict, PageRead, RecordRead};
use crate::api::history::{AuditPage, AuditQuery, LogPage, LogQuery};
use crate::api::keyspace_schema::KeyspaceSchema;
use crate::api::logins::LoginReport;
use crate::api::placements::PlacementView;
use crate::api::query::{
    Condition, IndexReport, Query, QueryOptions, QueryPage, QueryWarning, ReportRequest, ReportRow,
};
use crate::api::ranges::IdRequest;
use crate::api::redis::{Commands, DatabaseId, Mode, Replies, decode_value};
use crate::api::rules::{RuleQuery, RuleReport};
use crate::api::sites::{SiteRequest, SiteResponse};
use crate::api::state::{StateOptions, StatePage, StatePosition, StateRequest};
use crate::api::survey::{Survey, SurveyPage};
use crate::api::users::UserView;
use crate::api::{ClientRequest, ClientResponse, Request, Response, ScanRequest, Written};
use crate::codec::{self, CodecError, Kind};
use crate::compression::{compress, decompress};
use crate::limits::wire;
use crate::model::chain::ChainHeads;
use crate::model::sequence::Sequence;

/// Any request of a client.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum RequestV3 {
    /// A request of the frozen type.
    Frozen(Request),
    /// Lists the placements that the node knows.
    Placements,
    /// Reads the size limit of a Redis database.
    SizeLimit {
        /// The keyspace's name, or its id as text.
        keyspace: String,
    },
    /// Lists, checks or tries merge rules.
    Rules(RuleQuery),
    /// Waits for the next page of live state.
    State(Box<StateRequest>),
    /// Searches the next part of the node's log.
    FindWrites(Box<LogQuery>),
    /// Reads the node's audit trail.
    Audit(Box<AuditQuery>),
    /// Reads records in descending key order. The response is that of a scan.
    ReverseScan {
        /// Its `after` is exclusive, and the page has smaller keys.
        scan: ScanRequest,
        /// Whether a certified keyspace is read without contacting the leader.
        is_stale: bool,
    },
    /// Writes like [`Request::Commit`], and records the write in the audit trail.
    AuditedCommit(Box<AuditedCommit>),
    /// Returns the chain heads after which the node's log has every write set.
    LogStart,
    /// Records in the node's audit trail that an undo begins, with this description. The response is [`Response::Done`].
    AuditUndo(String),
    /// Reads the required fields of a keyspace.
    Required {
        /// The keyspace's name, or its id as text.
        keyspace: String,
    },
    /// Examines the next part of a keyspace's documents.
    Survey(Box<Survey>),
    /// Reads the next page of a query.
    Query(Box<Query>),
    /// Lists the node's indexes.
    Indexes {
        /// The keyspace's name, or its id as text. `None` means all keyspaces.
        keyspace: Option<String>,
    },
    /// Reads the id settings of a keyspace.
    Sequence {
        /// The keyspace's name, or its id as text.
        keyspace: String,
    },
    /// Reads whether the history of the node's log is shorter than its setting.
    ShortHistory,
    /// Reads the heaviest logins.
    Logins,
    /// All settings of a keyspace.
    Schema {
        /// The keyspace.
        keyspace: String,
    },
    /// A request about sites.
    Sites(SiteRequest),
}

/// Any response to a client.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum ResponseV3 {
    /// To [`RequestV3::Frozen`].
    Frozen(Response),
    /// To [`RequestV3::Placements`], in order of names.
    Placements(Vec<PlacementView>),
    /// To [`RequestV3::SizeLimit`]: the limit in bytes, if there is one.
    SizeLimit(Option<u64>),
    /// To a read or a scan of a `doc` keyspace: a [`Response::Record`] or [`Response::Page`], and the open conflicts of
    /// each of its records. A stream carries it as [`ResponseV3::Frozen`] if there are no conflicts.
    Documents(Response, Vec<Vec<OpenConflict>>),
    /// To [`RequestV3::Rules`].
    Rules(RuleReport),
    /// To [`RequestV3::State`].
    State(Box<StatePage>),
    /// To [`RequestV3::FindWrites`].
    FoundWrites(Box<LogPage>),
    /// To [`RequestV3::Audit`].
    Audit(AuditPage),
    /// To [`RequestV3::LogStart`].
    LogStart(Box<ChainHeads>),
    /// To a read of one document that has remnants: a [`Response::Record`], its open conflicts and the remnants.
    Remnants(Response, Vec<OpenConflict>, Vec<Remnant>),
    /// To [`RequestV3::Required`].
    Required(Vec<String>),
    /// To [`RequestV3::Survey`].
    Survey(Box<SurveyPage>),
    /// To [`RequestV3::Query`].
    Query(Box<QueryPage>),
    /// To [`RequestV3::Indexes`].
    Indexes(IndexReport),
    /// To [`RequestV3::Sequence`].
    Sequence(Sequence),
    /// To [`RequestV3::ShortHistory`]; `None` if no segment is missing from the history.
    ShortHistory(Option<ShortHistory>),
    /// To [`RequestV3::Logins`].
    Logins(LoginReport),
    /// To [`RequestV3::Schema`]: `None` if there is no such keyspace.
    Schema(Option<Box<KeyspaceSchema>>),
    /// To [`RequestV3::Sites`].
    Sites(Box<SiteResponse>),
}

/// The request in a frame of [`Kind::RequestV3`]. Variants are appended only.
#[derive(Serialize, Deserialize)]
enum EncodedRequest<'a> {
    Placements,
    SizeLimit(Cow<'a, str>),
    /// Redis argument lists, each with its database. The response is `Values`, or `Replies` if no command ran.
    Invocations(Mode, #[serde(deserialize_with = "invocations")] Cow<'a, [(DatabaseId, Invocation)]>),
    Rules(Cow<'a, RuleQuery>),
    State(Box<StateRequest>),
    FindWrites(Box<LogQuery>),
    Audit(Box<AuditQuery>),
    /// The flag is `is_stale`.
    ReverseScan(Cow<'a, ScanRequest>, bool),
    AuditedCommit(Cow<'a, AuditedCommit>),
    LogStart,
    AuditUndo(Cow<'a, str>),
    Required(Cow<'a, str>),
    Survey(Box<Survey>),
    Query(Cow<'a, Query>),
    Indexes(Option<String>),
    /// A `State` with conditions.
    FilteredState(Box<StateRequest>, #[serde(deserialize_with = "codec::changes")] Vec<Condition>),
    Sequence(String),
    /// A `Query` with options.
    ExtendedQuery(Box<Query>, QueryOptions),
    /// A `FilteredState` with options.
    ExtendedState(Box<StateRequest>, #[serde(deserialize_with = "codec::changes")] Vec<Condition>, StateOptions),
    ShortHistory,
    Logins,
    /// A `Request::NextIds` that allows random ids.
    IdsOrRandom(IdRequest),
    Schema(String),
    Sites(SiteRequest),
    /// An `ExtendedState` for a copy that may be incomplete.
    StateInParts {
        state: Box<StateRequest>,
        #[serde(deserialize_with = "codec::changes")]
        conditions: Vec<Condition>,
        options: StateOptions,
        position: Option<Box<StatePosition>>,
        is_in_parts: bool,
    },
    /// An `ExtendedQuery` with a report. The response is `Report`, or that of a query if there are no rows.
    Report(Box<Query>, QueryOptions, Box<ReportRequest>),
}

/// The response in a frame of [`Kind::ResponseV3`]. Variants are appended only.
#[derive(Serialize, Deserialize)]
enum EncodedResponse {
    Placements(#[serde(deserialize_with = "codec::large_items")] Vec<PlacementView>),
    SizeLimit(Option<u64>),
    /// The replies to `Invocations`, each an encoded `Value`.
    Values {
        #[serde(deserialize_with = "codec::changes")]
        values: Vec<Bytes>,
        is_aborted: bool,
        written: Written,
    },
    /// Replaces `Response::Coordination`, and adds the size limits and evictions.
    Coordination(Box<CoordinationView>, EvictionView),
    /// Replaces a `Response::Record` or a `Response::Page` if a document has open conflicts.
    Documents(Response, #[serde(deserialize_with = "codec::changes")] Vec<Vec<OpenConflict>>),
    Rules(RuleReport),
    State(Box<StatePage>),
    FoundWrites(Box<LogPage>),
    Audit(AuditPage),
    LogStart(Box<ChainHeads>),
    Remnants(
        Response,
        #[serde(deserialize_with = "codec::large_items")] Vec<OpenConflict>,
        #[serde(deserialize_with = "codec::large_items")] Vec<Remnant>,
    ),
    Required(#[serde(deserialize_with = "codec::changes")] Vec<String>),
    Survey(Box<SurveyPage>),
    Query(Box<QueryPage>),
    Indexes(IndexReport),
    Sequence(Sequence),
    /// Replaces a `Query` that has warnings.
    WarnedQuery(Box<QueryPage>, #[serde(deserialize_with = "codec::changes")] Vec<QueryWarning>),
    /// Replaces a `State`, and adds all keys in their order.
    OrderedState(Box<StatePage>, #[serde(deserialize_with = "codec::changes")] Vec<Bytes>),
    ShortHistory(Option<ShortHistory>),
    Logins(LoginReport),
    /// To [`RequestV3::Schema`]: `None` if there is no such keyspace.
    Schema(Option<Box<KeyspaceSchema>>),
    /// To [`RequestV3::Sites`].
    Sites(Box<SiteResponse>),
    /// Replaces the `State` of an incomplete copy.
    PartialState(Box<StatePage>, Box<StatePosition>),
    /// The whole frame of a page of changes or of live state: its length (4 bytes, little-endian) and one LZ4 block.
    Compressed(Bytes),
    /// Replaces a `WarnedQuery` that has rows.
    Report(
        Box<QueryPage>,
        #[serde(deserialize_with = "codec::changes")] Vec<QueryWarning>,
        #[serde(deserialize_with = "codec::large_items")] Vec<ReportRow>,
    ),
    /// Replaces `Response::Users`, and adds the groups of each user.
    UsersWithGroups(#[serde(deserialize_with = "codec::large_items")] Vec<(UserView, Vec<String>)>),
    /// Replaces the `Schema` of a strict keyspace.
    StrictSchema(Box<KeyspaceSchema>),
}

impl ClientRequest<RequestV3> {
    /// Encodes the request as a frame.
    pub fn encode_v3(&self) -> Vec<u8> {
        encode_request(self)
    }

    /// Decodes a client's frame.
    ///
    /// # Errors
    /// If the bytes are not a request.
    pub fn decode_v3(frame: &[u8]) -> Result<Self, CodecError> {
        decode_request(frame)
    }
}

impl ClientResponse<ResponseV3> {
    /// Encodes the response as a frame.
    pub fn encode_v3(self) -> Vec<u8> {
        match self.result {
            Ok(page @ (ResponseV3::State(_) | ResponseV3::Frozen(Response::Changes(_)))) => {
                encode_compressed(self.id, page)
            }
            Ok(response) => encode_response(self.id, response),
            Err(refusal) => ClientResponse::<Response> { id: self.id, result: Err(refusal) }.encode(),
        }
    }

    /// Decodes a node's frame.
    ///
    /// # Errors
    /// If the bytes are not a response.
    pub fn decode_v3(frame: &[u8]) -> Result<Self, CodecError> {
        decode_expanding(frame, wire::FRAME_BYTES_MAX)
    }
}

impl From<Request> for RequestV3 {
    #[inline]
    fn from(request: Request) -> Self {
        Self::Frozen(request)
    }
}

impl RequestV3 {
    /// The request, if it is of the frozen type.
    pub fn frozen(&self) -> Option<&Request> {
        if let Self::Frozen(request) = self { Some(request) } else { None }
    }
}

impl ResponseV3 {
    /// The encoded size of the keys and values that it has.
    #[doc(hidden)]
    pub fn data_bytes(&self) -> usize {
        fn size_of(value: &impl Serialize) -> usize {
            postcard::serialized_size(value).unwrap_or(0)
        }
        match self {
            Self::Frozen(response) => size_of(response),
            Self::Documents(response, conflicts) => size_of(&(response, conflicts)),
            Self::Remnants(response, conflicts, remnants) => size_of(&(response, conflicts, remnants)),
            Self::State(page) => size_of(&(page, &page.order)),
            Self::Query(page) => size_of(page) + page.rows.iter().map(size_of).sum::<usize>(),
            _ => 0,
        }
    }

    /// The response to a read of one key.
    pub fn of_record(RecordRead { view, conflicts, remnants }: RecordRead, token: Bytes) -> Self {
        let response = Response::Record { record: view, token };
        match conflicts {
            Some(conflicts) if !remnants.is_empty() => Self::Remnants(response, conflicts, remnants),
            Some(conflicts) => Self::Documents(response, vec![conflicts]),
            None => Self::Frozen(response),
        }
    }

    /// The response to a scan.
    pub fn of_page((reads, next): PageRead, token: Bytes) -> Self {
        let mut conflicts = Vec::new();
        let mut records = Vec::with_capacity(reads.len());
        for (key, read) in reads {
            conflicts.extend(read.conflicts);
            records.push((key, read.view));
        }
        let response = Response::Page { records, next, token };
        if conflicts.is_empty() { Self::Frozen(response) } else { Self::Documents(response, conflicts) }
    }

    /// The frozen part of the response, if any.
    pub fn frozen(&self) -> Option<&Response> {
        match self {
            Self::Frozen(response) | Self::Documents(response, _) | Self::Remnants(response, ..) => Some(response),
            _ => None,
        }
    }

    /// The frozen part of the response. The response to a frozen request has one, and any other is [`Response::Done`].
    #[inline]
    pub fn into_frozen(self) -> Response {
        match self {
            Self::Frozen(response) | Self::Documents(response, _) | Self::Remnants(response, ..) => response,
            _ => Response::Done,
        }
    }

    /// The record, if this is the response to a read of one key.
    pub fn into_record(self) -> Option<RecordRead> {
        match self {
            Self::Frozen(Response::Record { record, .. }) => Some(record.into()),
            Self::Documents(Response::Record { record, .. }, mut conflicts) => {
                Some(RecordRead::document(record, conflicts.pop().unwrap_or_default()))
            }
            Self::Remnants(Response::Record { record, .. }, conflicts, remnants) => {
                Some(RecordRead::document(record, conflicts).with_remnants(remnants))
            }
            _ => None,
        }
    }

    /// The page, if this is the response to a scan.
    pub fn into_page(self) -> Option<PageRead> {
        let (records, next, conflicts) = match self {
            Self::Frozen(Response::Page { records, next, .. }) => (records, next, Vec::new()),
            Self::Documents(Response::Page { records, next, .. }, conflicts) => (records, next, conflicts),
            _ => return None,
        };
        let mut conflicts = conflicts.into_iter();
        let reads = records
            .into_iter()
            .map(|(key, view)| (key, RecordRead { conflicts: conflicts.next(), ..RecordRead::from(view) }));
        Some((reads.collect(), next))
    }
}

fn encode_request(request: &ClientRequest<RequestV3>) -> Vec<u8> {
    let encoded = match &request.request {
        RequestV3::Frozen(frozen) => return encode_frozen_request(request, frozen),
        RequestV3::Placements => EncodedRequest::Placements,
        RequestV3::Rules(query) => EncodedRequest::Rules(Cow::Borrowed(query)),
        RequestV3::Query(query) if let Some(report) = query.report.clone() => {
            EncodedRequest::Report(query.clone(), query.options.clone(), report)
        }
        RequestV3::Query(query) if query.options != QueryOptions::default() => {
            EncodedRequest::ExtendedQuery(query.clone(), query.options.clone())
        }
        RequestV3::State(state) if state.is_in_parts || state.position.is_some() => EncodedRequest::StateInParts {
            state: state.clone(),
            conditions: state.conditions.clone(),
            options: state.options.clone(),
            position: state.position.clone().map(Box::new),
            is_in_parts: state.is_in_parts,
        },
        RequestV3::State(state) if state.options != StateOptions::default() => {
            EncodedRequest::ExtendedState(state.clone(), state.conditions.clone(), state.options.clone())
        }
        RequestV3::State(state) if !state.conditions.is_empty() => {
            EncodedRequest::FilteredState(state.clone(), state.conditions.clone())
        }
        RequestV3::Query(query) => EncodedRequest::Query(Cow::Borrowed(query)),
        RequestV3::Indexes { keyspace } => EncodedRequest::Indexes(keyspace.clone()),
        RequestV3::State(state) => EncodedRequest::State(state.clone()),
        RequestV3::FindWrites(query) => EncodedRequest::FindWrites(query.clone()),
        RequestV3::Audit(query) => EncodedRequest::Audit(query.clone()),
        RequestV3::ReverseScan { scan, is_stale } => EncodedRequest::ReverseScan(Cow::Borrowed(scan), *is_stale),
        RequestV3::AuditedCommit(audited) => EncodedRequest::AuditedCommit(Cow::Borrowed(audited)),
        RequestV3::ShortHistory => EncodedRequest::ShortHistory,
        RequestV3::Schema { keyspace } => EncodedRequest::Schema(keyspace.clone()),
        RequestV3::Sites(sites) => EncodedRequest::Sites(sites.clone()),
        RequestV3::Logins => EncodedRequest::Logins,
        RequestV3::LogStart => EncodedRequest::LogStart,
        RequestV3::AuditUndo(text) => EncodedRequest::AuditUndo(text.into()),
        RequestV3::Sequence { keyspace } => EncodedRequest::Sequence(keyspace.clone()),
        RequestV3::Required { keyspace } => EncodedRequest::Required(keyspace.into()),
        RequestV3::Survey(survey) => EncodedRequest::Survey(survey.clone()),
        RequestV3::SizeLimit { keyspace } => EncodedRequest::SizeLimit(keyspace.into()),
    };
    frame(Kind::RequestV3, request, &encoded)
}

/// Encodes `request` with the id, wait and token of `header`.
fn encode_frozen_request<R>(header: &ClientRequest<R>, request: &Request) -> Vec<u8> {
    match request {
        Request::Commands(commands) if commands.typed().is_none() || commands.mode == Mode::Unwatch => {
            frame(Kind::RequestV3, header, &EncodedRequest::Invocations(commands.mode, commands.invocations().into()))
        }
        Request::NextIds(ids) if ids.allows_random => {
            frame(Kind::RequestV3, header, &EncodedRequest::IdsOrRandom(IdRequest::clone(ids)))
        }
        request => frame(Kind::Request, header, request),
    }
}

fn decode_request(frame: &[u8]) -> Result<ClientRequest<RequestV3>, CodecError> {
    if frame.first() != Some(&(Kind::RequestV3 as u8)) {
        return Ok(ClientRequest::decode(frame)?.map(RequestV3::from));
    }
    let request: ClientRequest<EncodedRequest<'_>> = codec::decode(Kind::RequestV3, frame)?;
    Ok(request.checked()?.map(|request| match request {
        EncodedRequest::Placements => RequestV3::Placements,
        EncodedRequest::SizeLimit(keyspace) => RequestV3::SizeLimit { keyspace: keyspace.into_owned() },
        EncodedRequest::Rules(query) => RequestV3::Rules(query.into_owned()),
        EncodedRequest::State(state) => RequestV3::State(state),
        EncodedRequest::FindWrites(query) => RequestV3::FindWrites(query),
        EncodedRequest::Audit(query) => RequestV3::Audit(query),
        EncodedRequest::ReverseScan(scan, is_stale) => RequestV3::ReverseScan { scan: scan.into_owned(), is_stale },
        EncodedRequest::AuditedCommit(audited) => RequestV3::AuditedCommit(Box::new(audited.into_owned())),
        EncodedRequest::ShortHistory => RequestV3::ShortHistory,
        EncodedRequest::IdsOrRandom(ids) => {
            RequestV3::Frozen(Request::NextIds(Box::new(IdRequest { allows_random: true, ..ids })))
        }
        EncodedRequest::Schema(keyspace) => RequestV3::Schema { keyspace },
        EncodedRequest::Sites(request) => RequestV3::Sites(request),
        EncodedRequest::Logins => RequestV3::Logins,
        EncodedRequest::LogStart => RequestV3::LogStart,
        EncodedRequest::AuditUndo(text) => RequestV3::AuditUndo(text.into_owned()),
        EncodedRequest::Sequence(keyspace) => RequestV3::Sequence { keyspace },
        EncodedRequest::Required(keyspace) => RequestV3::Required { keyspace: keyspace.into_owned() },
        EncodedRequest::Survey(survey) => RequestV3::Survey(survey),
        EncodedRequest::Query(query) => RequestV3::Query(Box::new(query.into_owned())),
        EncodedRequest::Indexes(keyspace) => RequestV3::Indexes { keyspace },
        EncodedRequest::Report(query, options, report) => {
            RequestV3::Query(Box::new(Query { options, report: Some(report), ..*query }))
        }
        EncodedRequest::ExtendedQuery(query, options) => RequestV3::Query(Box::new(Query { options, ..*query })),
        EncodedRequest::ExtendedState(state, conditions, options) => {
            RequestV3::State(Box::new(StateRequest { conditions, options, ..*state }))
        }
        EncodedRequest::StateInParts { state, conditions, options, position, is_in_parts } => {
            let position = position.map(|position| *position);
            RequestV3::State(Box::new(StateRequest { conditions, options, position, is_in_parts, ..*state }))
        }
        EncodedRequest::FilteredState(state, conditions) => {
            RequestV3::State(Box::new(StateRequest { conditions, ..*state }))
        }
        EncodedRequest::Invocations(mode, invocations) => {
            RequestV3::Frozen(Request::Commands(Commands::of(mode, invocations.into_owned())))
        }
    }))
}

fn encode_response(id: u64, response: ResponseV3) -> Vec<u8> {
    let encoded = match response {
        ResponseV3::Placements(views) => EncodedResponse::Placements(views),
        ResponseV3::SizeLimit(bytes) => EncodedResponse::SizeLimit(bytes),
        ResponseV3::Rules(report) => EncodedResponse::Rules(report),
        ResponseV3::State(mut page) => match (page.order.take(), page.position.take()) {
            (Some(order), _) => EncodedResponse::OrderedState(page, order),
            (None, Some(position)) => EncodedResponse::PartialState(page, Box::new(position)),
            (None, None) => EncodedResponse::State(page),
        },
        ResponseV3::FoundWrites(page) => EncodedResponse::FoundWrites(page),
        ResponseV3::Audit(page) => EncodedResponse::Audit(page),
        ResponseV3::ShortHistory(history) => EncodedResponse::ShortHistory(history),
        ResponseV3::Schema(Some(schema)) if schema.is_strict => EncodedResponse::StrictSchema(schema),
        ResponseV3::Schema(schema) => EncodedResponse::Schema(schema),
        ResponseV3::Sites(response) => EncodedResponse::Sites(response),
        ResponseV3::Logins(report) => EncodedResponse::Logins(report),
        ResponseV3::LogStart(heads) => EncodedResponse::LogStart(heads),
        ResponseV3::Remnants(record, conflicts, remnants) => EncodedResponse::Remnants(record, conflicts, remnants),
        ResponseV3::Required(members) => EncodedResponse::Required(members),
        ResponseV3::Survey(page) => EncodedResponse::Survey(page),
        ResponseV3::Sequence(sequence) => EncodedResponse::Sequence(sequence),
        ResponseV3::Query(mut page) if !page.rows.is_empty() => {
            let warnings = take(&mut page.warnings);
            let rows = take(&mut page.rows);
            EncodedResponse::Report(page, warnings, rows)
        }
        ResponseV3::Query(mut page) if !page.warnings.is_empty() => {
            let warnings = take(&mut page.warnings);
            EncodedResponse::WarnedQuery(page, warnings)
        }
        ResponseV3::Query(page) => EncodedResponse::Query(page),
        ResponseV3::Indexes(report) => EncodedResponse::Indexes(report),
        ResponseV3::Frozen(Response::Replies(Replies { values, is_aborted, written, .. })) if !values.is_empty() => {
            EncodedResponse::Values { values: values.iter().map(codec::encode_unframed).collect(), is_aborted, written }
        }
        ResponseV3::Frozen(Response::Coordination(mut view)) => {
            let eviction = take(&mut view.eviction);
            EncodedResponse::Coordination(view, eviction)
        }
        ResponseV3::Frozen(Response::Users(users)) => {
            let with_groups = |mut user: UserView| {
                let groups = take(&mut user.groups);
                (user, groups)
            };
            EncodedResponse::UsersWithGroups(users.into_iter().map(with_groups).collect())
        }
        ResponseV3::Documents(response, conflicts) if conflicts.iter().any(|open| !open.is_empty()) => {
            EncodedResponse::Documents(response, conflicts)
        }
        ResponseV3::Frozen(response) | ResponseV3::Documents(response, _) => {
            return ClientResponse { id, result: Ok(response) }.encode();
        }
    };
    codec::encode(Kind::ResponseV3, &(id, encoded))
}

/// Like [`encode_response`], but compresses a frame if that is worthwhile.
fn encode_compressed(id: u64, response: ResponseV3) -> Vec<u8> {
    const PLAIN_BYTES_MAX: usize = 1 << 10;
    let frame = encode_response(id, response);
    if (PLAIN_BYTES_MAX..=wire::FRAME_BYTES_MAX).contains(&frame.len())
        && let Some(compressed) = compress(&[], &frame, &mut Vec::new())
    {
        return codec::encode(Kind::ResponseV3, &(id, EncodedResponse::Compressed(Bytes::copy_from_slice(compressed))));
    }
    frame
}

fn decode_expanding(frame: &[u8], expanded_bytes_max: usize) -> Result<ClientResponse<ResponseV3>, CodecError> {
    if frame.first() != Some(&(Kind::ResponseV3 as u8)) {
        return Ok(ClientResponse::decode(frame)?.map(ResponseV3::Frozen));
    }
    let (id, encoded): (u64, EncodedResponse) = codec::decode(Kind::ResponseV3, frame)?;
    let response = match encoded {
        EncodedResponse::Placements(views) => ResponseV3::Placements(views),
        EncodedResponse::SizeLimit(bytes) => ResponseV3::SizeLimit(bytes),
        EncodedResponse::Rules(report) => ResponseV3::Rules(report),
        EncodedResponse::State(page) => ResponseV3::State(page),
        EncodedResponse::FoundWrites(page) => ResponseV3::FoundWrites(page),
        EncodedResponse::Audit(page) => ResponseV3::Audit(page),
        EncodedResponse::ShortHistory(history) => ResponseV3::ShortHistory(history),
        EncodedResponse::StrictSchema(schema) => {
            ResponseV3::Schema(Some(Box::new(KeyspaceSchema { is_strict: true, ..*schema })))
        }
        EncodedResponse::Schema(schema) => ResponseV3::Schema(schema),
        EncodedResponse::Sites(response) => ResponseV3::Sites(response),
        EncodedResponse::Logins(report) => ResponseV3::Logins(report),
        EncodedResponse::LogStart(heads) => ResponseV3::LogStart(heads),
        EncodedResponse::Remnants(record, conflicts, remnants) => ResponseV3::Remnants(record, conflicts, remnants),
        EncodedResponse::Required(members) => ResponseV3::Required(members),
        EncodedResponse::Survey(page) => ResponseV3::Survey(page),
        EncodedResponse::Sequence(sequence) => ResponseV3::Sequence(sequence),
        EncodedResponse::OrderedState(page, order) => {
            ResponseV3::State(Box::new(StatePage { order: Some(order), ..*page }))
        }
        EncodedResponse::PartialState(page, position) => {
            ResponseV3::State(Box::new(StatePage { position: Some(*position), ..*page }))
        }
        EncodedResponse::UsersWithGroups(users) => ResponseV3::Frozen(Response::Users(
            users.into_iter().map(|(user, groups)| UserView { groups, ..user }).collect(),
        )),
        // Damaged or nested compression gives the error of an empty frame.
        EncodedResponse::Compressed(bytes) => {
            return decode_expanding(&decompress(&bytes, expanded_bytes_max).unwrap_or_default(), 0);
        }
        EncodedResponse::WarnedQuery(page, warnings) => ResponseV3::Query(Box::new(QueryPage { warnings, ..*page })),
        EncodedResponse::Report(page, warnings, rows) => {
            ResponseV3::Query(Box::new(QueryPage { warnings, rows, ..*page }))
        }
        EncodedResponse::Query(page) => ResponseV3::Query(page),
        EncodedResponse::Indexes(report) => ResponseV3::Indexes(report),
        EncodedResponse::Values { values, is_aborted, written } => {
            let values = values.iter().map(|bytes| decode_value(bytes)).collect();
            ResponseV3::Frozen(Response::Replies(Replies { is_aborted, ..Replies::of_values(values, written) }))
        }
        EncodedResponse::Coordination(mut view, eviction) => {
            view.eviction = eviction;
            ResponseV3::Frozen(Response::Coordination(view))
        }
        EncodedResponse::Documents(response, conflicts) => ResponseV3::Documents(response, conflicts),
    };
    Ok(ClientResponse { id, result: Ok(response) })
}

fn frame<R>(kind: Kind, header: &ClientRequest<R>, request: &impl Serialize) -> Vec<u8> {
    codec::encode(kind, &(header.id, header.wait_ms, &header.token, request))
}

fn invocations<'de, 'a, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Cow<'a, [(DatabaseId, Invocation)]>, D::Error> {
    codec::changes(deserializer).map(Cow::Owned)
}
