//! The frames of the client protocol that are not those of the frozen types.

use polyarch_crdt::{Dot, Hlc, Origin};
use polyarch_protocol::admin::{Command, CoordinationView};
use polyarch_protocol::catalog::{MemberStatus, SystemRecord};
use polyarch_protocol::client::{
    ClientRequest, ClientResponse, OpenConflict, RecordRead, RecordView, Refusal, Request, RequestV3, Response,
    ResponseV3, ScanRequest, SiblingView, StatePage, StateRequest, Written,
};
use polyarch_protocol::commit::{AuditedCommit, Commit};
use polyarch_protocol::query::{
    Condition, GroupTotal, IndexReport, IndexState, IndexView, Operator, Query, QueryFault, QueryPage, QueryWarning,
    WarningCause,
};
use polyarch_protocol::redis::{Commands, DatabaseId, Replies};
use polyarch_protocol::rules::{RuleQuery, RuleReport, RuleTrial};
use polyarch_protocol::survey::{Survey, SurveySubject};
use polyarch_redis::{Invocation, Value};
use serde_json::json;

use crate::coordination_samples;
use crate::formats::check;
use crate::samples::{request_samples, response_samples};

fn numbered<R>(request: R) -> ClientRequest<R> {
    ClientRequest { id: 300, wait_ms: 5, token: Some("t".into()), request }
}

fn response<R>(result: Result<R, Refusal>) -> ClientResponse<R> {
    ClientResponse { id: 300, result }
}

fn argument_list() -> Request {
    let invocation = Invocation::new(["LPOP", "k"]).expect("it is a command");
    Request::Commands(Commands::in_database(DatabaseId::default(), [invocation]).expect("it is one command"))
}

/// Requests, each with a response.
fn exchanges() -> Vec<(&'static str, RequestV3, ResponseV3)> {
    let holders = [json!({ "server_id": 2, "status": MemberStatus::Active, "addresses": ["a:1"] })];
    let view = json!([{ "name": "eu", "holders": holders, "is_open": false, "closed_because": "why" }]);
    let views = serde_json::from_value(view).expect("the fields are those of the type");
    let size_limit = || RequestV3::SizeLimit { keyspace: "redis-0".to_owned() };
    let mut replies = Replies::new(Vec::new(), Written { dot: None, hlc: None, token: "t".into() });
    replies.values = vec![Value::Array(vec![Value::Integer(1), Value::Null])];
    vec![
        ("placements", RequestV3::Placements, ResponseV3::Placements(views)),
        ("size-limit", size_limit(), ResponseV3::SizeLimit(Some(300))),
        ("no-size-limit", size_limit(), ResponseV3::SizeLimit(None)),
        ("argument-lists", argument_list().into(), ResponseV3::Frozen(Response::Replies(replies))),
    ]
}

fn coordination() -> ResponseV3 {
    let mut view = Box::<CoordinationView>::default();
    view.eviction.limits = vec![("redis-0".to_owned(), 300)];
    view.eviction.sizes = vec![("redis-0".to_owned(), 200)];
    view.eviction.evicted_keys = 4;
    ResponseV3::Frozen(Response::Coordination(view))
}

#[test]
fn the_fault_of_a_query_is_also_read_from_a_text() {
    let typed = QueryFault::Cursor.refusal("no [query-limit]");
    let text = Refusal::Malformed("no [query-limit] [invalid-cursor]".to_owned());
    assert_eq!(QueryFault::Cursor.because("no [query-limit]"), text);
    assert_eq!(typed.to_string(), text.to_string());
    assert_eq!([&typed, &text].map(QueryFault::of), [Some(QueryFault::Cursor); 2]);
}

#[test]
fn frozen_requests_and_errors_keep_their_frames() {
    for (name, request) in request_samples().into_iter().chain(coordination_samples::requests()) {
        assert_eq!(request.clone().map(RequestV3::Frozen).encode_v3(), request.encode(), "{name}");
        assert_eq!(ClientRequest::decode_v3(&request.encode()), Ok(request.map(RequestV3::Frozen)), "{name}");
    }
    let responses = response_samples().into_iter().chain(coordination_samples::responses());
    for (name, error) in responses.filter(|(_, response)| response.result.is_err()) {
        assert_eq!(error.clone().map(ResponseV3::Frozen).encode_v3(), error.encode(), "{name}");
        assert_eq!(ClientResponse::decode_v3(&error.encode()), Ok(error.map(ResponseV3::Frozen)), "{name}");
    }
}

#[test]
fn the_id_of_any_request_can_be_read() {
    assert_eq!(ClientRequest::peek_id(&numbered(RequestV3::Placements).encode_v3()), Some(300));
}

/// The read of a document, with or without a conflict.
fn document(has_conflict: bool) -> RecordRead {
    let sibling = SiblingView { dot: Dot::new(Origin::new(1, 2), 3), hlc: Hlc::new(0, 4), value: "5".into() };
    let conflicts = has_conflict.then(|| OpenConflict::new("/a".into(), vec![sibling]));
    RecordRead::document(RecordView::default(), conflicts.into_iter().collect())
}

#[test]
fn only_a_read_with_open_conflicts_has_another_frame() {
    let page = (vec![("a".into(), document(false)), ("b".into(), document(true))], Some("b".into()));
    let of_page = ResponseV3::of_page(page.clone(), "t".into());
    let of_record = ResponseV3::of_record(document(true), "t".into());
    let decoded = |result: &ResponseV3| {
        let frame = response(Ok(result.clone())).encode_v3();
        ClientResponse::decode_v3(&frame).expect("it is a frame").result.expect("it is a success")
    };
    assert_eq!(decoded(&of_page).into_page(), Some(page));
    assert_eq!(decoded(&of_record).into_record(), Some(document(true)));
    let without = ResponseV3::of_record(document(false), "t".into());
    assert_eq!(response(Ok(without.clone())).encode_v3(), response(Ok(without.into_frozen())).encode());
}

#[test]
fn queries_about_merge_rules() {
    let request =
        numbered(RequestV3::Rules(RuleQuery::Try { rule: "r".into(), source: None, values: vec!["1".into()] }));
    let frame = request.encode_v3();
    assert_eq!(frame, b"q\x01\xac\x02\x05\x01\x01t\x03\x02\x01r\x00\x01\x011");
    assert_eq!(ClientRequest::decode_v3(&frame).as_ref(), Ok(&request));
    let report = response(Ok(ResponseV3::Rules(RuleReport::Try(RuleTrial::Merged("1".into())))));
    assert_eq!(ClientResponse::decode_v3(&report.clone().encode_v3()), Ok(report));
}

#[test]
fn live_state() {
    let request = numbered(RequestV3::State(Box::default()));
    assert_eq!(ClientRequest::decode_v3(&request.encode_v3()).as_ref(), Ok(&request));
    let mut page = Box::<StatePage>::default();
    page.keys = vec![("k".into(), RecordRead::document(RecordView::default(), Vec::new()))];
    let page = response(Ok(ResponseV3::State(page)));
    assert_eq!(ClientResponse::decode_v3(&page.clone().encode_v3()), Ok(page));
}

#[test]
fn live_state_has_parts_and_is_compressed() {
    let mut state = Box::<StateRequest>::default();
    state.is_in_parts = true;
    let request = numbered(RequestV3::State(state));
    assert_eq!(ClientRequest::decode_v3(&request.encode_v3()), Ok(request));

    let mut page = Box::<StatePage>::default();
    page.keys = vec![("orders/17".into(), RecordRead::default()); 1_000];
    let page = response(Ok(ResponseV3::State(page)));
    let frame = page.clone().encode_v3();
    assert!(10 * frame.len() < page.result.as_ref().unwrap().data_bytes());
    assert_eq!(ClientResponse::decode_v3(&frame), Ok(page));
}

#[test]
fn requests_for_surveys_reverse_scans_and_undos() {
    let scan = ScanRequest { keyspace: "k".into(), prefix: "p".into(), after: Some("q".into()), limit: 7 };
    let audited = AuditedCommit::new(Commit::default(), "n".into());
    let survey = Survey::new("k", SurveySubject::Incomplete(vec!["/a".into()]));
    let samples: [(_, &[u8]); 6] = [
        (RequestV3::Required { keyspace: "k".into() }, b"\x0b\x01k"),
        (RequestV3::Survey(survey.into()), b"\x0c\x01k\x01\x01\x02/a\0\0"),
        (RequestV3::ReverseScan { scan, is_stale: true }, b"\x07\x01k\x01p\x01\x01q\x07\x01"),
        (RequestV3::AuditedCommit(audited.into()), b"\x08\0\0\0\0\0\0\0\x01n"),
        (RequestV3::LogStart, b"\x09"),
        (RequestV3::AuditUndo("u".into()), b"\x0a\x01u"),
    ];
    for (request, body) in samples {
        let request = numbered(request);
        let frame = request.encode_v3();
        assert_eq!(frame, [b"q\x01\xac\x02\x05\x01\x01t", body].concat());
        assert_eq!(ClientRequest::decode_v3(&frame), Ok(request));
    }
}

#[test]
fn the_start_of_a_log() {
    let start = response(Ok(ResponseV3::LogStart(Box::default())));
    let frame = start.clone().encode_v3();
    assert_eq!(frame, b"a\x01\xac\x02\x09\0");
    assert_eq!(ClientResponse::decode_v3(&frame), Ok(start));
}

#[test]
fn required_members() {
    let members = || vec!["/a".to_owned()];
    let samples: [(_, &[u8]); 2] =
        [(ResponseV3::Required(members()), b"\x0b\x01\x02/a"), (ResponseV3::Survey(Box::default()), b"\x0c\0\0\0\0\0")];
    for (result, body) in samples {
        let sample = response(Ok(result));
        let frame = sample.clone().encode_v3();
        assert_eq!(frame, [b"a\x01\xac\x02", body].concat());
        assert_eq!(ClientResponse::decode_v3(&frame), Ok(sample));
    }
    let command = Command::Require { keyspace: "k".into(), members: members() };
    assert_eq!(postcard::to_vec(&command).unwrap(), b"\x20\x01k\x01\x02/a");
    assert_eq!(postcard::to_vec(&SystemRecord::Required(members())).unwrap(), b"\x1b\x01\x02/a");
}

#[test]
fn queries() {
    let conditions = vec![Condition::new("/a", Operator::Equal, &json!(1))];
    let mut query = Query::new("k");
    query.conditions.clone_from(&conditions);
    query.sort = Some("/b".into());
    let mut state = Box::<StateRequest>::default();
    state.keyspace = "k".into();
    state.conditions = conditions;
    let samples = [
        ("query", numbered(RequestV3::Query(query.into()))),
        ("indexes", numbered(RequestV3::Indexes { keyspace: Some("k".into()) })),
        ("filtered-state", numbered(RequestV3::State(state))),
    ];
    let fixture = include_str!("../fixtures/client_request.v4.hex");
    check(fixture, &samples, ClientRequest::encode_v3, ClientRequest::decode_v3);
}

#[test]
fn options_of_queries_and_views() {
    let mut query = Query::new("k");
    query.options.then_by = vec!["-/b".into()];
    query.options.skip = 7;
    let mut state = Box::<StateRequest>::default();
    state.options.limit = Some(20);
    let samples: [(_, &[u8]); 5] = [
        (RequestV3::Logins, b"\x14"),
        (RequestV3::ShortHistory, b"\x13"),
        (RequestV3::Sequence { keyspace: "k".into() }, b"\x10\x01k"),
        (RequestV3::Query(query.into()), b"\x11\x01k\0\0\0\0\0\0\xe8\x07\x01\0\0\0\x01\x03-/b\x07\0\0"),
        (RequestV3::State(state), b"\x12\0\0\0\0\0\0\0\x01\x14\0\0\0"),
    ];
    for (request, body) in samples {
        let sample = numbered(request);
        let frame = sample.encode_v3();
        assert!(frame.ends_with(body), "{frame:02x?}");
        assert_eq!(ClientRequest::decode_v3(&frame), Ok(sample));
    }
}

#[test]
fn the_warnings_of_a_query() {
    let causes = [WarningCause::Mistyped, WarningCause::TimeZone, WarningCause::AllElements];
    let mut page = QueryPage::default();
    page.warnings = causes.map(|cause| QueryWarning::new("/a", cause, 1)).into();
    let sample = response(Ok(ResponseV3::Query(page.into())));
    let frame = sample.clone().encode_v3();
    assert!(frame.ends_with(b"\x02/a\x08\x01\x02/a\x09\x01"));
    assert_eq!(ClientResponse::decode_v3(&frame), Ok(sample));
}

#[test]
fn totals_and_indexes() {
    let paths = || vec!["/a".to_owned()];
    let mut total = GroupTotal::default();
    total.group = Some("1".into());
    total.count = 2;
    total.sum = Some("3".into());
    let mut page = Box::<QueryPage>::default();
    page.totals = vec![total];
    page.index = Some(paths());
    page.examined = 5;
    page.token = "t".into();
    let mut view = IndexView::default();
    view.keyspace = "k".into();
    view.paths = paths();
    view.state = IndexState::Ready;
    view.entries = Some(2);
    view.bytes = Some(3);
    let mut report = IndexReport::default();
    report.indexes = vec![view];
    let samples =
        [("totals", response(Ok(ResponseV3::Query(page)))), ("indexes", response(Ok(ResponseV3::Indexes(report))))];
    let fixture = include_str!("../fixtures/client_response.v4.hex");
    check(fixture, &samples, |sample| sample.clone().encode_v3(), ClientResponse::decode_v3);

    let add = Command::AddIndex { keyspace: "k".into(), paths: paths() };
    assert_eq!(postcard::to_vec(&add).unwrap(), b"\x22\x01k\x01\x02/a");
    let remove = Command::RemoveIndex { keyspace: "k".into(), paths: paths() };
    assert_eq!(postcard::to_vec(&remove).unwrap(), b"\x23\x01k\x01\x02/a");
    assert_eq!(postcard::to_vec(&SystemRecord::Index(paths())).unwrap(), b"\x1c\x01\x02/a");
}

#[test]
fn the_permission_for_random_ids() {
    let mut ids = polyarch_protocol::ranges::IdRequest::new("k".into(), 1);
    ids.allows_random = true;
    let request = numbered(RequestV3::from(Request::NextIds(Box::new(ids))));
    let frame = request.encode_v3();
    assert!(frame.ends_with(b"\x15\x01k\0\x01\0\0"));
    assert_eq!(ClientRequest::decode_v3(&frame), Ok(request));
}

#[test]
fn requests_for_placements_size_limits_and_argument_lists() {
    let requests = exchanges().into_iter().filter(|(name, ..)| *name != "no-size-limit");
    let samples: Vec<_> = requests.map(|(name, request, _)| (name, numbered(request))).collect();
    let fixture = include_str!("../fixtures/client_request.v3.hex");
    check(fixture, &samples, ClientRequest::encode_v3, ClientRequest::decode_v3);
}

#[test]
fn responses_with_placements_size_limits_values_and_conflicts() {
    let results = exchanges().into_iter().map(|(name, _, result)| (name, result));
    let results = results.chain([("coordination", coordination())]);
    let results = results.chain([("documents", ResponseV3::of_record(document(true), "t".into()))]);
    let samples: Vec<_> = results.map(|(name, result)| (name, response(Ok(result)))).collect();
    let fixture = include_str!("../fixtures/client_response.v3.hex");
    check(fixture, &samples, |sample| sample.clone().encode_v3(), ClientResponse::decode_v3);
}
