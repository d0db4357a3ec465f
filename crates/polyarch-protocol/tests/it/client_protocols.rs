//! The extended frames of client protocol 7. Each sample must also survive the current layout.

use polyarch_crdt::{Dot, Hlc, Origin};
use polyarch_model::api::admin::{Command, CoordinationView};
use polyarch_model::api::causes::RequestError;
use polyarch_model::api::documents::{OpenConflict, RecordRead};
use polyarch_model::api::query::{
    Condition, GroupTotal, IndexReport, IndexState, IndexView, Operator, Query, QueryFault, QueryPage, QueryWarning,
    WarningCause,
};
use polyarch_model::api::redis::{Commands, DatabaseId, Replies};
use polyarch_model::api::rules::{RuleQuery, RuleReport, RuleTrial};
use polyarch_model::api::sites::SiteRequest;
use polyarch_model::api::state::{StatePage, StateRequest};
use polyarch_model::api::survey::{Survey, SurveySubject};
use polyarch_model::api::{
    Admin, Batch, ClientRequest, ClientResponse, Read, RecordView, Refusal, Report, Request, Response, ScanRequest,
    SiblingView, WireLayout, Write, Written,
};
use polyarch_model::cluster::catalog::{MemberStatus, SystemRecord};
use polyarch_redis::{Invocation, Value};
use serde_json::json;

use crate::formats::check;

fn numbered(request: Request) -> ClientRequest {
    ClientRequest { id: 300, wait_ms: 5, token: Some("t".into()), home: None, request }
}

fn response(result: Result<Response, Refusal>) -> ClientResponse {
    ClientResponse { id: 300, result }
}

fn previous_request(request: &ClientRequest) -> Vec<u8> {
    assert_eq!(ClientRequest::decode(&request.encode()).as_ref(), Ok(request));
    request.encode_as(WireLayout::Previous).expect("0.9.0 has it")
}

fn previous_response(response: &ClientResponse) -> Vec<u8> {
    assert_eq!(ClientResponse::decode(&response.encode()).as_ref(), Ok(response));
    response.clone().encode_as(WireLayout::Previous)
}

fn argument_list() -> Request {
    let invocation = Invocation::new(["LPOP", "k"]).expect("it is a command");
    Request::Redis(Commands::in_database(DatabaseId::default(), [invocation]).expect("it is one command"))
}

/// Requests, each with a response.
fn exchanges() -> Vec<(&'static str, Request, Response)> {
    let holders = [json!({ "server_id": 2, "status": MemberStatus::Active, "addresses": ["a:1"] })];
    let view = json!([{ "name": "eu", "holders": holders, "is_open": false, "closed_because": "why" }]);
    let views = serde_json::from_value(view).expect("the fields are those of the type");
    let size_limit = || Request::from(Report::SizeLimit { keyspace: "redis-0".to_owned() });
    let mut replies = Replies::new(Vec::new(), Written { dot: None, hlc: None, token: "t".into() });
    replies.values = vec![Value::Array(vec![Value::Integer(1), Value::Null])];
    vec![
        ("placements", Request::from(Report::Placements), Response::Placements(views)),
        ("size-limit", size_limit(), Response::SizeLimit(Some(300))),
        ("no-size-limit", size_limit(), Response::SizeLimit(None)),
        ("argument-lists", argument_list(), Response::Replies(replies)),
    ]
}

fn coordination() -> Response {
    let mut view = Box::<CoordinationView>::default();
    view.eviction.limits = vec![("redis-0".to_owned(), 300)];
    view.eviction.sizes = vec![("redis-0".to_owned(), 200)];
    view.eviction.evicted_keys = 4;
    Response::Coordination(view)
}

#[test]
fn the_error_of_a_query_has_its_fault_and_its_code() {
    let refusal = QueryFault::Cursor.refusal("no [query-limit]");
    assert_eq!(refusal.to_string(), "invalid or unsupported request: no [query-limit] [invalid-cursor]");
    assert_eq!(QueryFault::of(&refusal), Some(QueryFault::Cursor));
    assert_eq!(QueryFault::of(&Refusal::Malformed(refusal.to_string().into())), None);
}

#[test]
fn a_request_is_not_sent_to_a_node_that_would_ignore_a_field() {
    let finish = |without| numbered(Request::command(Command::FinishUpgrade { without }, 5));
    assert_eq!(ClientRequest::decode(&previous_request(&finish(vec![]))), Ok(finish(vec![])));
    assert_eq!(finish(vec![3]).encode_as(WireLayout::Previous), Err(RequestError::NodeTooOld.into()));
}

#[test]
fn a_relayed_request_has_the_layout_of_its_frame() {
    let frame = ClientRequest::from(Report::Status).encode().into();
    let sent = previous_request(&numbered(SiteRequest::Relay { to: 2, frame }.into()));
    assert!(sent.ends_with(b"Q\x01\0\0\0\x05"), "{sent:02x?}");
}

#[test]
fn the_id_of_any_request_can_be_read() {
    assert_eq!(ClientRequest::peek_id(&numbered(Request::from(Report::Placements)).encode()), Some(300));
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
    for read in [Response::Page(page, "t".into()), Response::Record(document(true), "t".into())] {
        let sample = response(Ok(read));
        assert_eq!(ClientResponse::decode(&previous_response(&sample)), Ok(sample));
    }
    let without = response(Ok(Response::Record(document(false), "t".into())));
    assert!(without.encode_as(WireLayout::Previous).starts_with(b"A"));
}

#[test]
fn queries_about_merge_rules() {
    let request = numbered(Request::from(Report::Rules(Box::new(RuleQuery::Try {
        rule: "r".into(),
        source: None,
        values: vec!["1".into()],
    }))));
    let frame = previous_request(&request);
    assert_eq!(frame, b"q\x01\xac\x02\x05\x01\x01t\x03\x02\x01r\x00\x01\x011");
    assert_eq!(ClientRequest::decode(&frame).as_ref(), Ok(&request));
    let report = response(Ok(Response::Rules(RuleReport::Try(RuleTrial::Merged("1".into())))));
    assert_eq!(ClientResponse::decode(&previous_response(&report)), Ok(report));
}

#[test]
fn live_state() {
    let request = numbered(Request::from(Read::State(Box::default())));
    assert_eq!(ClientRequest::decode(&previous_request(&request)).as_ref(), Ok(&request));
    let mut page = Box::<StatePage>::default();
    page.keys = vec![("k".into(), RecordRead::document(RecordView::default(), Vec::new()))];
    let page = response(Ok(Response::State(page)));
    assert_eq!(ClientResponse::decode(&previous_response(&page)), Ok(page));
}

#[test]
fn live_state_has_parts_and_is_compressed() {
    let mut state = Box::<StateRequest>::default();
    state.is_in_parts = true;
    let request = numbered(Request::from(Read::State(state)));
    assert_eq!(ClientRequest::decode(&previous_request(&request)), Ok(request));

    let mut page = Box::<StatePage>::default();
    page.keys = vec![("orders/17".into(), RecordRead::default()); 1_000];
    let page = response(Ok(Response::State(page)));
    let frame = previous_response(&page);
    assert!(10 * frame.len() < page.result.as_ref().unwrap().encoded_bytes());
    assert!(10 * page.encode().len() < page.result.as_ref().unwrap().encoded_bytes());
    assert_eq!(ClientResponse::decode(&frame), Ok(page));
}

#[test]
fn requests_for_surveys_reverse_scans_and_undos() {
    let scan = ScanRequest {
        keyspace: "k".into(),
        prefix: "p".into(),
        after: Some("q".into()),
        limit: 7,
        ..ScanRequest::default()
    };
    let survey = Survey::new("k", SurveySubject::Incomplete(vec!["/a".into()]));
    let samples: [(_, &[u8]); 6] = [
        (Request::from(Report::Required { keyspace: "k".into() }), b"\x0b\x01k"),
        (Request::from(Report::Survey(survey.into())), b"\x0c\x01k\x01\x01\x02/a\0\0"),
        (
            Read::Scan(ScanRequest { is_reverse: true, is_stale: true, ..scan }).into(),
            b"\x07\x01k\x01p\x01\x01q\x07\x01",
        ),
        (Batch::of_commit(Box::default(), Some("n".into())).into(), b"\x08\0\0\0\0\0\0\0\x01n"),
        (Request::from(Report::LogStart), b"\x09"),
        (Request::from(Admin::AuditUndo("u".into())), b"\x0a\x01u"),
    ];
    for (request, body) in samples {
        let request = numbered(request);
        let frame = previous_request(&request);
        assert_eq!(frame, [b"q\x01\xac\x02\x05\x01\x01t", body].concat());
        assert_eq!(ClientRequest::decode(&frame), Ok(request));
    }
}

#[test]
fn the_start_of_a_log() {
    let start = response(Ok(Response::LogStart(Box::default())));
    let frame = previous_response(&start);
    assert_eq!(frame, b"a\x01\xac\x02\x09\0");
    assert_eq!(ClientResponse::decode(&frame), Ok(start));
}

#[test]
fn required_members() {
    let members = || vec!["/a".to_owned()];
    let samples: [(_, &[u8]); 2] =
        [(Response::Required(members()), b"\x0b\x01\x02/a"), (Response::Survey(Box::default()), b"\x0c\0\0\0\0\0")];
    for (result, body) in samples {
        let sample = response(Ok(result));
        let frame = previous_response(&sample);
        assert_eq!(frame, [b"a\x01\xac\x02", body].concat());
        assert_eq!(ClientResponse::decode(&frame), Ok(sample));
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
        ("query", numbered(Request::from(Read::Query(query.into())))),
        ("indexes", numbered(Request::from(Report::Indexes { keyspace: Some("k".into()) }))),
        ("filtered-state", numbered(Request::from(Read::State(state)))),
    ];
    let fixture = include_str!("../fixtures/client_request.v4.hex");
    check(fixture, &samples, previous_request, ClientRequest::decode);
}

#[test]
fn options_of_queries_and_views() {
    let mut query = Query::new("k");
    query.options.then_by = vec!["-/b".into()];
    query.options.skip = 7;
    let mut state = Box::<StateRequest>::default();
    state.options.limit = Some(20);
    let samples: [(_, &[u8]); 5] = [
        (Request::from(Report::Logins), b"\x14"),
        (Request::from(Report::ShortHistory), b"\x13"),
        (Request::from(Report::Sequence { keyspace: "k".into() }), b"\x10\x01k"),
        (Request::from(Read::Query(query.into())), b"\x11\x01k\0\0\0\0\0\0\xe8\x07\x01\0\0\0\x01\x03-/b\x07\0\0"),
        (Request::from(Read::State(state)), b"\x12\0\0\0\0\0\0\0\x01\x14\0\0\0"),
    ];
    for (request, body) in samples {
        let sample = numbered(request);
        let frame = previous_request(&sample);
        assert!(frame.ends_with(body), "{frame:02x?}");
        assert_eq!(ClientRequest::decode(&frame), Ok(sample));
    }
}

#[test]
fn the_warnings_of_a_query() {
    let causes = [WarningCause::Mistyped, WarningCause::TimeZone, WarningCause::AllElements];
    let mut page = QueryPage::default();
    page.warnings = causes.map(|cause| QueryWarning::new("/a", cause, 1)).into();
    let sample = response(Ok(Response::Query(page.into())));
    let frame = previous_response(&sample);
    assert!(frame.ends_with(b"\x02/a\x08\x01\x02/a\x09\x01"));
    assert_eq!(ClientResponse::decode(&frame), Ok(sample));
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
        [("totals", response(Ok(Response::Query(page)))), ("indexes", response(Ok(Response::Indexes(report))))];
    let fixture = include_str!("../fixtures/client_response.v4.hex");
    check(fixture, &samples, previous_response, ClientResponse::decode);

    let add = Command::AddIndex { keyspace: "k".into(), paths: paths() };
    assert_eq!(postcard::to_vec(&add).unwrap(), b"\x22\x01k\x01\x02/a");
    let remove = Command::RemoveIndex { keyspace: "k".into(), paths: paths() };
    assert_eq!(postcard::to_vec(&remove).unwrap(), b"\x23\x01k\x01\x02/a");
    assert_eq!(postcard::to_vec(&SystemRecord::Index(paths())).unwrap(), b"\x1c\x01\x02/a");
}

#[test]
fn the_permission_for_random_ids() {
    let mut ids = polyarch_model::api::ranges::IdRequest::new("k".into(), 1);
    ids.allows_random = true;
    let request = numbered(Write::NextIds(Box::new(ids)).into());
    let frame = previous_request(&request);
    assert!(frame.ends_with(b"\x15\x01k\0\x01\0\0"));
    assert_eq!(ClientRequest::decode(&frame), Ok(request));
}

#[test]
fn requests_for_placements_size_limits_and_argument_lists() {
    let requests = exchanges().into_iter().filter(|(name, ..)| *name != "no-size-limit");
    let samples: Vec<_> = requests.map(|(name, request, _)| (name, numbered(request))).collect();
    let fixture = include_str!("../fixtures/client_request.v3.hex");
    check(fixture, &samples, previous_request, ClientRequest::decode);
}

#[test]
fn responses_with_placements_size_limits_values_and_conflicts() {
    let results = exchanges().into_iter().map(|(name, _, result)| (name, result));
    let results = results.chain([("coordination", coordination())]);
    let results = results.chain([("documents", Response::Record(document(true), "t".into()))]);
    let samples: Vec<_> = results.map(|(name, result)| (name, response(Ok(result)))).collect();
    let fixture = include_str!("../fixtures/client_response.v3.hex");
    crate::formats::check_responses(fixture, &samples);
}
