//! Client protocol 3, and what clients and nodes of older releases exchange with current ones.

use std::collections::BTreeSet;

use polyarch_crdt::{Dot, Hlc, Origin};
use polyarch_protocol::admin::{Command, CoordinationView};
use polyarch_protocol::catalog::{MemberStatus, SystemRecord};
use polyarch_protocol::client::{
    ClientCodec, ClientRequest, ClientResponse, NodeCodec, OpenConflict, RecordRead, RecordView, Refusal,
    RefusalOutcome, Request, RequestV3, Response, ResponseV3, RetryAdvice, ScanRequest, SiblingView, StatePage,
    StateRequest, Written,
};
use polyarch_protocol::codec::CodecError;
use polyarch_protocol::commit::{AuditedCommit, Commit};
use polyarch_protocol::query::{
    Condition, GroupTotal, IndexReport, IndexState, IndexView, Operator, Query, QueryFault, QueryPage, QueryWarning,
    WarningCause,
};
use polyarch_protocol::redis::{Commands, DatabaseId, Replies};
use polyarch_protocol::rules::{RuleQuery, RuleReport, RuleTrial};
use polyarch_protocol::survey::{Survey, SurveySubject};
use polyarch_protocol::{Digest, PeerDigest};
use polyarch_redis::{Invocation, Value};
use serde_json::json;

use crate::coordination_samples;
use crate::formats::check;
use crate::released_decoder::{Decoder, OF_0_2, OF_0_3, OF_0_4};
use crate::samples::{refusals, request_samples, response_samples};

const SERVER_ID: u32 = 7;

/// Each released client with a node's end of its stream.
fn released_clients() -> [(&'static str, Decoder, NodeCodec); 4] {
    [
        ("0.2.0", OF_0_2, node(1)),
        ("0.3.0", OF_0_3, node(2)),
        ("0.4.0", OF_0_4, node(2)),
        ("0.4.0 in a placement", OF_0_4, NodeCodec::new(2, true, SERVER_ID)),
    ]
}

fn node(version: u8) -> NodeCodec {
    NodeCodec::new(version, false, SERVER_ID)
}

fn numbered<R>(request: R) -> ClientRequest<R> {
    ClientRequest { id: 300, wait_ms: 5, token: Some("t".into()), request }
}

fn response<R>(result: Result<R, Refusal>) -> ClientResponse<R> {
    ClientResponse { id: 300, result }
}

/// The samples, and one value of every variant, decoded from its number and filler bytes.
fn every_refusal() -> Vec<Refusal> {
    let decode = |variant: u8, filler: u8| {
        let bytes = [&[variant][..], &[filler; 256]].concat();
        postcard::take_from_bytes(&bytes).ok().map(|(refusal, _)| refusal)
    };
    let variants: Vec<Refusal> = (0..128).map_while(|variant| decode(variant, 1).or(decode(variant, 0))).collect();
    assert!(variants.len() >= OF_0_4.variants("Refusal"));
    let samples = refusals().into_iter().chain(coordination_samples::refusals());
    samples.map(|(_, refusal)| refusal).chain(variants).collect()
}

/// The error that a client reads if the node rejects its request.
fn received(node: &NodeCodec, refusal: &Refusal) -> Refusal {
    let frame = node.encode(response(Err(refusal.clone())));
    ClientResponse::decode(&frame).expect("it is a frozen frame").result.expect_err("it is an error")
}

fn argument_list() -> Request {
    let invocation = Invocation::new(["LPOP", "k"]).expect("it is a command");
    Request::Commands(Commands::in_database(DatabaseId::default(), [invocation]).expect("it is one command"))
}

/// The requests that protocol 2 disguises, each with a response.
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

/// The successful responses among samples.
fn successes(samples: Vec<(&str, ClientResponse)>) -> impl Iterator<Item = ResponseV3> {
    samples.into_iter().filter_map(|(_, sample)| sample.result.ok()).map(ResponseV3::Frozen)
}

#[test]
fn each_released_decoder_accepts_exactly_the_errors_and_frames_of_its_release() {
    for (decoder, errors) in [(OF_0_2, 37), (OF_0_3, 82), (OF_0_4, 91)] {
        for refusal in every_refusal() {
            let frame = ClientResponse { id: 1, result: Err(refusal) }.encode();
            assert_eq!(decoder.accepts(&frame), frame[4] < errors, "{frame:?}");
            assert!(!decoder.accepts(&frame[..frame.len() - 1]) && !decoder.accepts(&[&frame[..], &[0]].concat()));
        }
        assert!(!decoder.accepts(&node(3).encode(response(Ok(ResponseV3::SizeLimit(None))))));
    }
}

#[test]
fn every_released_client_decodes_every_error() {
    for (client, decoder, node) in released_clients() {
        for refusal in every_refusal() {
            assert!(decoder.accepts(&node.encode(response(Err(refusal.clone())))), "{client}: {refusal:?}");
        }
    }
}

#[test]
fn every_released_client_decodes_every_response_to_its_requests() {
    for (client, decoder, node) in released_clients() {
        let digest = PeerDigest { applied: Default::default(), digest: Digest::default() };
        let mut responses: Vec<_> = successes(response_samples()).collect();
        responses.push(ResponseV3::Frozen(Response::Digest(Box::new(digest))));
        if client != "0.2.0" {
            responses.extend(successes(coordination_samples::responses()));
            responses.extend(exchanges().into_iter().map(|(.., response)| response).chain([coordination()]));
        }
        let mut variants = BTreeSet::new();
        for result in responses {
            let frame = node.encode(ClientResponse { id: 1, result: Ok(result.clone()) });
            assert!(decoder.accepts(&frame), "{client}: {result:?}");
            variants.insert(frame[4]);
        }
        assert_eq!(variants.len(), decoder.variants("Response"), "{client}: every variant has a sample");
    }
}

#[test]
fn an_error_is_replaced_only_if_a_client_of_the_connection_may_not_know_it() {
    let placed = NodeCodec::new(2, true, SERVER_ID);
    for refusal in every_refusal() {
        let frame = response::<Response>(Err(refusal.clone())).encode();
        for (node, decoder) in [(&node(1), OF_0_2), (&node(2), OF_0_3), (&placed, OF_0_4), (&node(3), OF_0_4)] {
            assert_eq!(received(node, &refusal) == refusal, decoder.accepts(&frame), "{refusal:?}");
        }
        let variant = postcard::to_vec(&refusal).unwrap()[0];
        for (version, known) in [(4, 93), (5, 94), (6, 98), (7, u8::MAX)] {
            assert_eq!(received(&node(version), &refusal) == refusal, variant < known, "{refusal:?}");
        }
    }
}

#[test]
fn an_older_client_gets_the_fault_of_a_query_in_brackets() {
    let typed = QueryFault::Cursor.refusal("no [query-limit]");
    let released = Refusal::Malformed("no [query-limit] [invalid-cursor]".to_owned());
    assert_eq!(received(&node(5), &typed), released);
    assert_eq!(received(&node(6), &typed), typed);
    assert_eq!(typed.to_string(), released.to_string());
    assert_eq!([&typed, &released].map(QueryFault::of), [Some(QueryFault::Cursor); 2]);
}

#[test]
fn a_substitute_on_protocol_2_has_the_outcome_and_the_retry_advice_of_the_original() {
    for refusal in every_refusal() {
        let substitute = received(&node(2), &refusal);
        assert_eq!(substitute.outcome(), refusal.outcome(), "{refusal:?}");
        assert_eq!(substitute.retry_advice(), refusal.retry_advice(), "{refusal:?}");
        if let Refusal::Guarded(violation) = &refusal {
            let names_guard = substitute.to_string().contains(&format!("guard `{}`", violation.guard));
            assert!(names_guard && substitute.code() == "forbidden", "{substitute}");
            continue;
        }
        let has_no_text = matches!(substitute, Refusal::NotJoined | Refusal::DeleteTooLarge);
        let has_no_text = has_no_text || matches!(refusal, Refusal::Outdated { .. });
        assert!(has_no_text || substitute.to_string().contains(&refusal.to_string()), "{substitute}");
        assert!(substitute == refusal || !matches!(substitute, Refusal::Context(_)), "a transaction would restart");
    }
    let converting = received(&node(2), &Refusal::Converting("redis-0".to_owned()));
    assert!(matches!(converting, Refusal::OwnerUnavailable { owner: SERVER_ID, .. }), "{converting:?}");
}

/// A client of protocol 1 knows only whether the outcome is unknown, and whether to try another node at once.
#[test]
fn a_substitute_on_protocol_1_hides_no_effect_and_keeps_the_failover() {
    let has_no_effect = |refusal: &Refusal| refusal.outcome() == RefusalOutcome::NoEffect;
    let fails_over = |refusal: &Refusal| !matches!(refusal.retry_advice(), RetryAdvice::Never | RetryAdvice::Later);
    for refusal in every_refusal() {
        let substitute = received(&node(1), &refusal);
        assert_eq!(substitute, refusal.clone().for_version_1());
        assert_eq!(has_no_effect(&substitute), has_no_effect(&refusal), "{refusal:?}");
        assert_eq!(fails_over(&substitute), fails_over(&refusal), "{refusal:?}");
        match (&refusal, &substitute) {
            (Refusal::Joining | Refusal::PlacementClosed(_), _) => assert_eq!(substitute, Refusal::NotJoined),
            (Refusal::OutcomeUnknown { .. } | Refusal::Undecided, _) => assert_eq!(substitute.code(), "storage-failed"),
            (_, Refusal::Context(text)) => assert_eq!(*text, refusal.to_string()),
            _ => assert!(substitute.to_string().contains(&refusal.to_string()), "{substitute}"),
        }
    }
}

#[test]
fn only_a_request_of_0_4_makes_a_stream_of_protocol_2_carry_the_errors_of_0_4() {
    let running = Refusal::ConversionRunning { keyspace: "redis-0".to_owned(), copied_keys: 1, awaited: vec![2] };
    let mut old = node(2);
    for (name, request) in request_samples().into_iter().chain(coordination_samples::requests()) {
        old.decode(&request.encode()).expect(name);
        assert_ne!(received(&old, &running), running, "0.3.0 sends {name}");
    }
    // The commands from 19 on, decoded from their numbers and zeros.
    let command = |variant: u8| postcard::take_from_bytes::<Command>(&[variant, 0, 0]).expect("0.4.0 has it").0;
    let commands = (19..=27).map(|variant| Request::Administer { command: command(variant), timeout_ms: 1 });
    for request in commands.chain([argument_list()]) {
        let mut node = node(2);
        node.decode(&numbered(request.clone()).encode()).expect("it is a request");
        assert_eq!(received(&node, &running), running, "{request:?}");
    }
}

#[test]
fn protocols_2_to_4_carry_the_same_requests_and_responses() {
    for version in [2, 3, 4] {
        let client = ClientCodec::new(version);
        let mut node = node(version);
        for (name, request, result) in exchanges() {
            let request = numbered(request);
            assert_eq!(node.decode(&client.encode(&request)).as_ref(), Ok(&request), "{name} on {version}");
            let decoded = client.decode(&node.encode(response(Ok(result.clone())))).expect(name).result.expect(name);
            assert_eq!(client.response_to(&request.request, decoded), Some(result), "{name} on {version}");
        }
    }
}

#[test]
fn protocol_3_keeps_the_frames_of_frozen_requests() {
    for (name, request) in request_samples().into_iter().chain(coordination_samples::requests()) {
        assert_eq!(ClientCodec::new(3).encode(&request.clone().map(RequestV3::Frozen)), request.encode(), "{name}");
        assert_eq!(node(3).decode(&request.encode()), Ok(request.map(RequestV3::Frozen)), "{name}");
    }
}

#[test]
fn the_frames_of_protocol_3_are_rejected_on_protocol_2() {
    let request = ClientCodec::new(3).encode(&numbered(RequestV3::Placements));
    assert_eq!(node(2).decode(&request), Err(CodecError::Kind(b'q')));
    assert_eq!(ClientRequest::peek_id(&request), Some(300));
    let frame = node(3).encode(response(Ok(ResponseV3::SizeLimit(None))));
    assert_eq!(ClientCodec::new(2).decode(&frame), Err(CodecError::Kind(b'a')));
}

#[test]
fn a_response_of_an_older_node_that_is_not_the_expected_disguise_is_rejected() {
    for request in [RequestV3::Placements, RequestV3::SizeLimit { keyspace: "redis-0".to_owned() }] {
        assert_eq!(ClientCodec::new(2).response_to(&request, ResponseV3::Frozen(Response::Done)), None);
    }
}

/// The read of a document, with or without a conflict.
fn document(has_conflict: bool) -> RecordRead {
    let sibling = SiblingView { dot: Dot::new(Origin::new(1, 2), 3), hlc: Hlc::new(0, 4), value: "5".into() };
    let conflicts = has_conflict.then(|| OpenConflict::new("/a".into(), vec![sibling]));
    RecordRead::document(RecordView::default(), conflicts.into_iter().collect())
}

#[test]
fn open_conflicts_reach_clients_of_protocol_3_and_change_no_other_frame() {
    let page = (vec![("a".into(), document(false)), ("b".into(), document(true))], Some("b".into()));
    let of_page = ResponseV3::of_page(page.clone(), "t".into());
    let of_record = ResponseV3::of_record(document(true), "t".into());
    let decoded = |result: &ResponseV3| {
        let frame = node(3).encode(response(Ok(result.clone())));
        ClientCodec::new(3).decode(&frame).expect("it is a frame").result.expect("it is a success")
    };
    assert_eq!(decoded(&of_page).into_page(), Some(page));
    assert_eq!(decoded(&of_record).into_record(), Some(document(true)));
    let without = ResponseV3::of_record(document(false), "t".into());
    for (version, result) in [(1, &of_record), (2, &of_record), (2, &of_page), (3, &without)] {
        let frozen = response(Ok(result.clone().into_frozen())).encode();
        assert_eq!(node(version).encode(response(Ok(result.clone()))), frozen, "{result:?} on {version}");
    }
}

#[test]
fn only_protocol_3_carries_queries_about_merge_rules() {
    let request =
        numbered(RequestV3::Rules(RuleQuery::Try { rule: "r".into(), source: None, values: vec!["1".into()] }));
    let frame = ClientCodec::new(3).encode(&request);
    assert_eq!(frame, b"q\x01\xac\x02\x05\x01\x01t\x03\x02\x01r\x00\x01\x011");
    assert_eq!(node(3).decode(&frame).as_ref(), Ok(&request));
    assert_eq!((request.request.class().since, request.request.into_frozen()), (3, None));
    let report = response(Ok(ResponseV3::Rules(RuleReport::Try(RuleTrial::Merged("1".into())))));
    assert_eq!(ClientCodec::new(3).decode(&node(3).encode(report.clone())), Ok(report));
}

#[test]
fn only_protocol_3_carries_live_state() {
    let request = numbered(RequestV3::State(Box::default()));
    assert_eq!(node(3).decode(&ClientCodec::new(3).encode(&request)).as_ref(), Ok(&request));
    assert_eq!((request.request.class().since, request.request.into_frozen()), (3, None));
    let mut page = Box::<StatePage>::default();
    page.keys = vec![("k".into(), RecordRead::document(RecordView::default(), Vec::new()))];
    let page = response(Ok(ResponseV3::State(page)));
    assert_eq!(ClientCodec::new(3).decode(&node(3).encode(page.clone())), Ok(page));
}

#[test]
fn live_state_has_parts_and_is_compressed_since_client_protocol_6() {
    let mut state = Box::<StateRequest>::default();
    let released = numbered(RequestV3::State(state.clone()));
    state.is_in_parts = true;
    let request = numbered(RequestV3::State(state));
    assert_eq!(ClientCodec::new(5).encode(&request), ClientCodec::new(5).encode(&released));
    assert_eq!(node(6).decode(&ClientCodec::new(6).encode(&request)), Ok(request));

    let mut page = Box::<StatePage>::default();
    page.keys = vec![("orders/17".into(), RecordRead::default()); 1_000];
    let page = response(Ok(ResponseV3::State(page)));
    let frame = node(6).encode(page.clone());
    assert!(10 * frame.len() < node(5).encode(page.clone()).len());
    assert_eq!(ClientCodec::new(6).decode(&frame), Ok(page));
}

#[test]
fn requests_since_client_protocol_4() {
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
        assert_eq!(request.class().since, 4);
        let request = numbered(request);
        let frame = ClientCodec::new(4).encode(&request);
        assert_eq!(frame, [b"q\x01\xac\x02\x05\x01\x01t", body].concat());
        assert_eq!(node(4).decode(&frame), Ok(request));
    }
}

#[test]
fn the_start_of_a_log_since_client_protocol_4() {
    let start = response(Ok(ResponseV3::LogStart(Box::default())));
    let frame = node(4).encode(start.clone());
    assert_eq!(frame, b"a\x01\xac\x02\x09\0");
    assert_eq!(ClientCodec::new(4).decode(&frame), Ok(start));
}

#[test]
fn required_members_since_client_protocol_4() {
    let members = || vec!["/a".to_owned()];
    let samples: [(_, &[u8]); 2] =
        [(ResponseV3::Required(members()), b"\x0b\x01\x02/a"), (ResponseV3::Survey(Box::default()), b"\x0c\0\0\0\0\0")];
    for (result, body) in samples {
        let sample = response(Ok(result));
        let frame = node(4).encode(sample.clone());
        assert_eq!(frame, [b"a\x01\xac\x02", body].concat());
        assert_eq!(ClientCodec::new(4).decode(&frame), Ok(sample));
    }
    let command = Command::Require { keyspace: "k".into(), members: members() };
    assert_eq!(postcard::to_vec(&command).unwrap(), b"\x20\x01k\x01\x02/a");
    assert_eq!(postcard::to_vec(&SystemRecord::Required(members())).unwrap(), b"\x1b\x01\x02/a");
}

#[test]
fn queries_since_client_protocol_4() {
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
    assert!(samples.iter().all(|(_, sample)| sample.request.class().since == 4));
    let fixture = include_str!("../fixtures/client_request.v4.hex");
    check(fixture, &samples, |request| ClientCodec::new(4).encode(request), |frame| node(4).decode(frame));
}

#[test]
fn options_of_queries_and_views_since_client_protocol_5() {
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
        assert_eq!(request.class().since, 5);
        let sample = numbered(request);
        let frame = ClientCodec::new(5).encode(&sample);
        assert!(frame.ends_with(body), "{frame:02x?}");
        assert_eq!(node(5).decode(&frame), Ok(sample));
    }
}

#[test]
fn a_client_gets_only_the_warnings_that_its_protocol_has() {
    let response = |len: usize| {
        let causes = [WarningCause::Mistyped, WarningCause::TimeZone, WarningCause::AllElements];
        let mut page = QueryPage::default();
        page.warnings = causes[..len].iter().map(|cause| QueryWarning::new("/a", *cause, 1)).collect();
        ClientResponse { id: 1, result: Ok(ResponseV3::Query(page.into())) }
    };
    for (version, len) in [(4, 0), (5, 1), (6, 3)] {
        assert_eq!(ClientCodec::new(version).decode(&node(version).encode(response(3))), Ok(response(len)));
    }
    assert!(node(6).encode(response(3)).ends_with(b"\x02/a\x08\x01\x02/a\x09\x01"));
}

#[test]
fn totals_and_indexes_since_client_protocol_4() {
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
    check(fixture, &samples, |sample| node(4).encode(sample.clone()), |frame| ClientCodec::new(4).decode(frame));

    let add = Command::AddIndex { keyspace: "k".into(), paths: paths() };
    assert_eq!(postcard::to_vec(&add).unwrap(), b"\x22\x01k\x01\x02/a");
    let remove = Command::RemoveIndex { keyspace: "k".into(), paths: paths() };
    assert_eq!(postcard::to_vec(&remove).unwrap(), b"\x23\x01k\x01\x02/a");
    assert_eq!(postcard::to_vec(&SystemRecord::Index(paths())).unwrap(), b"\x1c\x01\x02/a");
}

#[test]
fn only_client_protocol_6_carries_the_permission_for_random_ids() {
    let request = |allows_random| {
        let mut ids = polyarch_protocol::ranges::IdRequest::new("k".into(), 1);
        ids.allows_random = allows_random;
        numbered(Request::NextIds(Box::new(ids)).into())
    };
    for version in 2..=6 {
        let frame = ClientCodec::new(version).encode(&request(true));
        assert_eq!(node(version).decode(&frame).unwrap(), request(version == 6));
    }
    assert!(ClientCodec::new(6).encode(&request(true)).ends_with(b"\x15\x01k\0\x01\0\0"));
}

#[test]
fn requests_since_client_protocol_3() {
    let requests = exchanges().into_iter().filter(|(name, ..)| *name != "no-size-limit");
    let samples: Vec<_> = requests.map(|(name, request, _)| (name, numbered(request))).collect();
    let fixture = include_str!("../fixtures/client_request.v3.hex");
    check(fixture, &samples, |request| ClientCodec::new(3).encode(request), |frame| node(3).decode(frame));
}

#[test]
fn responses_since_client_protocol_3() {
    let results = exchanges().into_iter().map(|(name, _, result)| (name, result));
    let results = results.chain([("coordination", coordination())]);
    let results = results.chain([("documents", ResponseV3::of_record(document(true), "t".into()))]);
    let samples: Vec<_> = results.map(|(name, result)| (name, response(Ok(result)))).collect();
    let fixture = include_str!("../fixtures/client_response.v3.hex");
    check(fixture, &samples, |sample| node(3).encode(sample.clone()), |frame| ClientCodec::new(3).decode(frame));
}
