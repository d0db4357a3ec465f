//! The source of the messages that the newest release added. The samples of the next release replace these.

use std::fs;

use polyarch_crdt::{AppliedSet, Dot, Origin};
use polyarch_model::api::WireLayout;
use polyarch_model::api::admin::Command;
use polyarch_model::api::commit::Commit;
use polyarch_model::api::edit::{Action, Edit};
use polyarch_model::api::keyspace_schema::KeyspaceSchema;
use polyarch_model::api::query::QueryPage;
use polyarch_model::api::sites::{SiteRequest, SiteResponse};
use polyarch_model::api::{ClientRequest, ClientResponse, Refusal, Request, Response, Supersede};
use polyarch_model::cluster::catalog::{KeyspaceKind, MemberStatus, SystemRecord};
use polyarch_model::model::keyspace::KeyspaceId;
use polyarch_model::replication::undo_filter::UndoFilter;
use polyarch_protocol::call::{Call, CallBody, Report};
use polyarch_protocol::peer::PeerMessage;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::messages::{self, specified};
use crate::new_fixtures;

#[test]
fn peer_messages_have_the_released_bytes() {
    let samples = vec![("NodeOfLevel9", CallBody::Reach { set: Default::default(), report: Report::NodeOfLevel9 })];
    check("peer_message", samples, |body| {
        PeerMessage::Call(Call { from: 1, to: 2, caller: 3, id: 4, hops_left: 5, body }.into()).encode()
    });
}

#[test]
fn system_records_have_the_released_bytes() {
    let samples = vec![
        ("Level", SystemRecord::Level(9)),
        ("Strict", SystemRecord::Strict),
        ("Site", SystemRecord::Site(parse(site_record(None)))),
        ("site/Drained", SystemRecord::Site(parse(site_record(Some("Drained"))))),
        ("site/Forced", SystemRecord::Site(parse(site_record(Some("Forced"))))),
        ("RevokedMachine", SystemRecord::RevokedMachine(parse(revoked_machine()))),
        ("SiteCopy", SystemRecord::SiteCopy(parse(json!({"server_id": 2, "addresses": ["a:1", "b:1"]})))),
        ("Restriction", SystemRecord::Restriction(parse(restriction()))),
        ("extended/Guard", SystemRecord::Guard(parse(guard()))),
    ];
    check("system_record", samples, |record| record.encode().to_vec());
}

#[test]
fn requests_have_the_released_bytes() {
    let keyspace = || "shop".to_owned();
    let command = |command| Request::command(command, 5);
    let action = Action::Put("milk".into());
    let commit =
        Commit::from(vec![Edit { keyspace: keyspace(), key: "ada".into(), action, supersede: Supersede::all() }]);
    let status = Some(MemberStatus::Active);
    let samples = vec![
        ("replace/Commit", Request::from(commit)),
        ("sites/Table", Request::from(SiteRequest::Table)),
        ("sites/Gaps", Request::from(SiteRequest::Gaps)),
        ("sites/Hosts", Request::from(SiteRequest::Hosts)),
        ("sites/KnownTable", Request::from(SiteRequest::KnownTable)),
        ("sites/Linked", Request::from(SiteRequest::Linked)),
        ("sites/Changes", Request::from(SiteRequest::Changes(2))),
        ("sites/Copies", Request::from(SiteRequest::Copies)),
        ("sites/Renewal", Request::from(SiteRequest::Renewal([2; 32]))),
        ("SetStrict", command(Command::SetStrict { keyspace: keyspace(), is_strict: true })),
        ("RecordSite", command(Command::RecordSite(parse(site_record(None))))),
        ("RecordRevokedMachine", command(Command::RecordRevokedMachine(parse(revoked_machine())))),
        ("AbandonMachines", command(Command::AbandonMachines(2))),
        ("Restrict", command(Command::Restrict(parse(restriction())))),
        ("AdvertiseSite", command(Command::AdvertiseSite { placement: "eu".into(), server_id: 2, status })),
        ("Reclaim", command(Command::Reclaim { hubs: vec![1], others: vec![2, 3] })),
        (
            "extended/SetGuard",
            command(Command::SetGuard { keyspace: keyspace(), name: "final".into(), guard: parse(guard()) }),
        ),
    ];
    check("client_request", samples, |request| {
        ClientRequest { id: 1, wait_ms: 0, token: None, home: None, request }.encode_as(WireLayout::Previous).unwrap()
    });
}

#[test]
fn responses_have_the_released_bytes() {
    let mut strict = Box::new(KeyspaceSchema::new(Some(KeyspaceKind::Mv)));
    strict.is_strict = true;
    let mut warned = Box::<QueryPage>::default();
    warned.warnings = parse(json!([{"path": "/a", "cause": "DateAndText", "count": 9}]));
    let site = json!({
        "server_id": 2, "name": "shop-07", "addresses": ["a:1"], "is_reachable": true, "last_contact_ms": 6,
        "report": null, "is_current": false, "clock_offset_ms": -7,
    });
    let row = |state| parse(json!({"site": site, "state": state, "alarms": ["twin"], "is_restricted": true}));
    let sites = |response| Ok(Response::Sites(Box::new(response)));
    let table = |state| sites(SiteResponse::Table(vec![row(state)]));
    let samples = vec![
        ("strict/Schema", Ok(Response::Schema(Some(strict)))),
        ("DateAndText", Ok(Response::Query(warned))),
        ("sites/Table", table(Value::Null)),
        ("sites/Invited", table(json!("Invited"))),
        ("sites/Expired", table(json!("Expired"))),
        ("sites/Revoked", table(json!("Revoked"))),
        ("sites/Member", table(json!({"Member": MemberStatus::Active}))),
        ("sites/Gaps", sites(SiteResponse::Gaps(parse(json!({"missing": [2], "alarms": ["text"]}))))),
        ("sites/Hosts", sites(SiteResponse::Hosts(vec!["till.example".into()]))),
        ("sites/Changes", sites(SiteResponse::Changes(vec!["strict/shop".into()]))),
        ("sites/Linked", sites(SiteResponse::Linked(vec![2, 3]))),
        ("sites/Copies", sites(SiteResponse::Copies(vec!["eu".into()]))),
        ("sites/Renewal", sites(SiteResponse::Renewal(Some("pem".into())))),
        ("ClockBehind", Err(Refusal::ClockBehind { server_id: 2, behind_ms: 3 })),
        ("Stuck", Err(Refusal::Stuck)),
        ("Restricted", Err(Refusal::Restricted)),
    ];
    check("client_response", samples, |result| ClientResponse { id: 1, result }.encode_as(WireLayout::Previous));
}

#[test]
fn the_filter_of_an_undo_has_the_released_bytes() {
    let mut filter = UndoFilter::default();
    filter.gtids.insert(Dot { origin: Origin { server_id: 1, epoch: 2 }, seq: 3 });
    filter.periods.push((4, 5));
    filter.marks.push("mark".into());
    filter.keys.insert(KeyspaceId::RECEIPTS, ["tea".into()].into());
    filter.until = Some(AppliedSet::default());
    check("undo_filter", vec![("UndoFilter", filter)], |filter| filter.encode());
}

fn guard() -> Value {
    json!({
        "when": ["/stage=paid or /items has (/sku=tea and /qty>9)"], "protect": ["/items/*/qty"],
        "becomes": ["/items/*/qty<9"], "except": ["managers"], "allow": ["/note"], "on": ["create", "update"],
        "each": "/items/*",
    })
}

fn site_record(end: Option<&str>) -> Value {
    json!({"server_id": 2, "name": "shop-07", "key_sha256": vec![3; 32], "expiry_ms": 4, "end": end})
}

fn revoked_machine() -> Value {
    json!({"server_id": 2, "key_sha256": vec![3; 32], "address": "a:1", "is_abandoned": true})
}

fn restriction() -> Value {
    json!({"server_id": 2, "placements": ["eu"], "is_pending": true})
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
    assert_eq!(lines(&encoded, specified), lines(&messages::samples("0.9.0", kind), specified));
}

/// The text of a fixture.
fn lines(samples: &[(String, Vec<u8>)], convert: fn(&str, &[u8]) -> Vec<u8>) -> String {
    let hex = |bytes: Vec<u8>| bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>();
    samples.iter().map(|(name, bytes)| format!("{name} {}\n", hex(convert(name, bytes)))).collect()
}
