//! The source of the messages that the newest release added. The samples of the next release replace these.

use std::fs;

use polyarch_crdt::{AppliedSet, Hlc};
use polyarch_protocol::admin::Command;
use polyarch_protocol::call::{Call, CallBody, Report};
use polyarch_protocol::catalog::{Aspect, FieldChange, KeyspaceKind, SystemRecord};
use polyarch_protocol::client::{
    ClientCodec, ClientRequest, ClientResponse, NodeCodec, Refusal, Request, RequestV3, Response, ResponseV3,
    StatePage, StateRequest,
};
use polyarch_protocol::enrolment::Renewal;
use polyarch_protocol::peer::PeerMessage;
use polyarch_protocol::query::{Query, QueryFault, QueryPage, ReportError};
use polyarch_protocol::ranges::IdRequest;
use polyarch_protocol::sites::{SiteRequest, SiteResponse};
use polyarch_protocol::users::{UserChange, UserView};
use polyarch_protocol::{BasedSet, KeyspaceId};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::messages::{self, specified};
use crate::new_fixtures;

#[test]
fn peer_messages_have_the_released_bytes() {
    let samples = vec![
        ("NodeOfLevel8", CallBody::Reach { set: Default::default(), report: Report::NodeOfLevel8 }),
        ("Inquiry", CallBody::Inquiry(6, "request".into())),
        ("Inquired", CallBody::Inquired(6, "response".into())),
    ];
    check("peer_message", samples, |body| {
        PeerMessage::Call(Call { from: 1, to: 2, caller: 3, id: 4, hops_left: 5, body }.into()).encode()
    });
}

#[test]
fn system_records_have_the_released_bytes() {
    let samples = vec![
        ("ClockReset", SystemRecord::ClockReset(Hlc::new(1, 2))),
        ("set/FieldChange", SystemRecord::FieldChange(FieldChange::Set(parse(field())))),
        ("removed/FieldChange", SystemRecord::FieldChange(FieldChange::Removed("/total".into(), Aspect::Rule))),
        ("Model", SystemRecord::Model(parse(schema()["model"].take()))),
        ("Claim", SystemRecord::Claim([1; 16])),
        ("Renewal", SystemRecord::Renewal(Renewal::new([2; 32], "pem".into()))),
        ("Guard", SystemRecord::Guard(parse(guard()))),
        ("History", SystemRecord::History(parse(history()))),
        ("HistoryOf", SystemRecord::HistoryOf("shop".into())),
        ("Group", SystemRecord::Group(3)),
    ];
    check("system_record", samples, |record| record.encode().to_vec());
}

#[test]
fn requests_have_the_released_bytes() {
    let keyspace = || "shop".to_owned();
    let mut ids = IdRequest::new(keyspace(), 3);
    ids.allows_random = true;
    let mut state = Box::<StateRequest>::default();
    state.is_in_parts = true;
    state.position = parse(position());
    let mut query = Query::new("shop");
    let measures = ["Sum", "Avg", "Min", "Max"].map(|aggregate| [aggregate, "/total"]);
    query.report = parse(json!({"by": ["/a"], "measures": measures, "zone": "UTC", "top": 3}));
    let survey = json!({"keyspace": "shop", "subject": {"Mistyped": [field()]}, "prefix": "p", "after": "q"});
    let secret = SiteRequest::Secret { invitation: "name".into(), claim: Some([1; 16]), placement: Some("eu".into()) };
    let user = |change| RequestV3::Frozen(Request::ChangeUser { name: "ada".into(), change: Box::new(change) });
    let command = |command| RequestV3::Frozen(Request::Administer { command, timeout_ms: 5 });
    let login = parse(json!({"name": "ada", "groups": ["managers"], "is_admin": true}));
    let samples = vec![
        ("random/NextIds", RequestV3::Frozen(Request::NextIds(ids.into()))),
        ("Schema", RequestV3::Schema { keyspace: keyspace() }),
        ("sites/List", RequestV3::Sites(SiteRequest::List { is_fresh: true })),
        ("sites/Own", RequestV3::Sites(SiteRequest::Own)),
        ("sites/Relay", RequestV3::Sites(SiteRequest::Relay { to: 2, frame: "request".into() })),
        ("sites/Secret", RequestV3::Sites(secret)),
        ("parts/State", RequestV3::State(state)),
        ("ReportRequest", RequestV3::Query(query.into())),
        ("survey/Mistyped", RequestV3::Survey(parse(survey))),
        ("Join", user(UserChange::Join(vec!["managers".into()]))),
        ("Leave", user(UserChange::Leave(vec!["managers".into()]))),
        ("ResetTimestamps", command(Command::ResetTimestamps { force: true })),
        ("Ensure", command(Command::Ensure { keyspace: keyspace(), wanted: parse(schema()) })),
        ("ClaimInvitation", command(Command::ClaimInvitation { invitation: "name".into(), claim: [1; 16] })),
        ("Renew", command(Command::Renew(vec![Renewal::new([2; 32], "pem".into())]))),
        ("SetHistory", command(Command::SetHistory { keyspace: keyspace(), history: parse(history()) })),
        ("SetGuard", command(Command::SetGuard { keyspace: keyspace(), name: "final".into(), guard: parse(guard()) })),
        ("TryWrite", command(Command::TryWrite { login, commit: Box::default() })),
    ];
    let codec = ClientCodec::new(6);
    check("client_request", samples, |request| {
        codec.encode(&ClientRequest { id: 1, wait_ms: 0, token: None, request })
    });
}

#[test]
fn responses_have_the_released_bytes() {
    let mut report = Box::<QueryPage>::default();
    let causes = "TimeZone AllElements NotATime MissingZone NoElement";
    report.warnings = parse(causes.split(' ').map(|cause| json!({"path": "/a", "cause": cause, "count": 9})).collect());
    let values = json!(["Empty", {"Number": "1.5"}, {"Time": "2026-03-01"}, {"Average": ["7", 2]}]);
    report.rows = parse(json!([{"group": ["1"], "count": 2, "values": values}]));
    let mut partial = Box::<StatePage>::default();
    partial.position = parse(position());
    let mut large = Box::<StatePage>::default();
    large.token = vec![7; 2_000].into();
    let mut user: UserView = parse(json!({"name": "ada", "grants": [], "has_password": true, "tokens": []}));
    user.groups = vec!["managers".into()];
    let own = json!({
        "version": "0.8.0", "time_ms": 1, "unsent": 2, "free_bytes": 3, "certificate_expiry_ms": 4, "node_expiry_ms": 5,
        "alarms": ["twin"],
    });
    let site = json!({
        "server_id": 2, "name": "shop-07", "addresses": ["a:1"], "is_reachable": true, "last_contact_ms": 6,
        "report": own, "is_current": false, "clock_offset_ms": -7,
    });
    let violation = json!({
        "login": "ada", "guard": "final", "keyspace": "shop", "key": "tea", "path": "/total", "is_delete": true,
        "except": ["managers"],
    });
    let sites = |response| Ok(ResponseV3::Sites(Box::new(response)));
    let too_many = ReportError::TooManyGroups { groups_max: 1, bytes_max: 2 };
    let samples = vec![
        ("Schema", Ok(ResponseV3::Schema(parse(schema())))),
        ("sites/List", sites(SiteResponse::List(vec![parse(site)]))),
        ("sites/Own", sites(SiteResponse::Own(parse(own)))),
        ("sites/Secret", sites(SiteResponse::Secret([3; 32]))),
        ("StatePosition", Ok(ResponseV3::State(partial))),
        ("compressed/State", Ok(ResponseV3::State(large))),
        ("ReportRow", Ok(ResponseV3::Query(report))),
        ("groups/Users", Ok(ResponseV3::Frozen(Response::Users(vec![user])))),
        ("report/TooManyGroups", Err(Refusal::Report(too_many))),
        ("report/InvalidTop", Err(Refusal::Report(ReportError::InvalidTop))),
        ("Guarded", Err(Refusal::Guarded(parse(violation)))),
        ("HistoryEntry", Err(Refusal::HistoryEntry("changes".into()))),
        ("query/Limit", Err(Refusal::Query { fault: QueryFault::Limit, cause: "cause".into() })),
    ];
    check("client_response", samples, |result| NodeCodec::new(6, false, 1).encode(ClientResponse { id: 1, result }));
}

fn field() -> Value {
    json!({"pattern": "/total", "rule": "@number", "is_unlawful": false})
}

fn guard() -> Value {
    json!({"when": ["/stage=paid"], "protect": ["/total"], "becomes": ["/total<9"], "except": ["managers"]})
}

fn history() -> Value {
    json!({"into": "changes", "keep_ms": 9})
}

fn schema() -> Value {
    json!({
        "kind": KeyspaceKind::Doc, "is_certified": true, "sequence": {"increment": 1, "span": 2}, "max_bytes": 3,
        "required": ["/a"], "indexes": [["/b"]], "fields": [field()], "model": {"objects": ["/c"], "required": ["/c/d"]},
        "controls": {"history": history(), "guards": {"final": guard()}, "history_of": "orders", "has_losers": false},
    })
}

fn position() -> Value {
    let log = json!({"cluster": 1, "keyspace": KeyspaceId::SYSTEM, "passed": BasedSet::default()});
    let cursor = json!({"log": log, "ahead": AppliedSet::default(), "selection": 2, "clock_ms": 3});
    json!({"cursor": cursor, "known_at_ms": 4, "pass": {"from": log, "after": "tea"}})
}

/// Most of these types are non-exhaustive, and have no constructor.
fn parse<T: DeserializeOwned>(value: Value) -> T {
    serde_json::from_value(value).unwrap()
}

fn check<T>(kind: &str, samples: Vec<(&str, T)>, encode: impl Fn(T) -> Vec<u8>) {
    let encoded: Vec<_> = samples.into_iter().map(|(name, sample)| (name.to_owned(), encode(sample))).collect();
    if let Some(folder) = new_fixtures() {
        fs::create_dir_all(folder.join("messages")).unwrap();
        fs::write(folder.join(format!("messages/{kind}.hex")), lines(&encoded, |_, bytes| bytes.to_vec())).unwrap();
    }
    assert_eq!(lines(&encoded, specified), lines(&messages::samples("0.8.0", kind), specified));
}

/// The text of a fixture.
fn lines(samples: &[(String, Vec<u8>)], convert: fn(&str, &[u8]) -> Vec<u8>) -> String {
    let hex = |bytes: Vec<u8>| bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>();
    samples.iter().map(|(name, bytes)| format!("{name} {}\n", hex(convert(name, bytes)))).collect()
}
