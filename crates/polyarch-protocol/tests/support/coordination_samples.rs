//! Named samples of the calls and system records of peer protocol 3, and of the messages of client protocol 2. Their
//! values are frozen in the fixtures.
#![allow(dead_code, reason = "each test binary compiles all of this and uses its own part")]

use polyarch_crdt::expiry::Expiry;
use polyarch_crdt::{AppliedSet, Dot, Hlc, Origin, SealedContext};
use polyarch_protocol::admin::{Command, Release};
use polyarch_protocol::call::{Call, CallBody, MemberReport, Report};
use polyarch_protocol::catalog::{KeyspaceDefinition, KeyspaceKind, SystemRecord};
use polyarch_protocol::client::{
    ClientRequest, ClientResponse, Cursor, Operation, Refusal, Request, Response, Supersede,
};
use polyarch_protocol::commit::{Check, Commit, Condition, KeyExpiry, Lifetime, WriteConcern};
use polyarch_protocol::edit::{Action, Edit};
use polyarch_protocol::peer::PeerMessage;
use polyarch_protocol::schema::Quiesce;
use polyarch_protocol::{BasedSet, KeyspaceId};
use serde_json::json;

const DOT: Dot = Dot::new(Origin::new(3, 7), 42);
const ID: KeyspaceId = KeyspaceId { dot: Dot::new(Origin::new(0, 0), 1 << 60), index: 0 };
const TIME_MS: u64 = 1_764_950_400_000;

/// Builds a non-exhaustive struct from its named fields.
macro_rules! build {
    ($($fields:tt)*) => { serde_json::from_value(json!({ $($fields)* })).expect("the fields are those of the type") };
}

fn name() -> String {
    "orders".to_owned()
}

fn applied() -> AppliedSet {
    [DOT].into_iter().collect()
}

fn report() -> MemberReport {
    build!("server_id": 3, "applied": applied(), "digest": 500, "is_quiesced": true, "clock_ms": TIME_MS)
}

pub(crate) fn cursor() -> Cursor {
    build!("cluster": 9, "keyspace": ID, "passed": BasedSet { base: Some(DOT), rest: applied() })
}

pub(crate) fn expiry() -> Expiry {
    Expiry { deadline_ms: TIME_MS, dots: vec![DOT] }
}

pub(crate) fn calls() -> Vec<(&'static str, PeerMessage)> {
    let reach = |report| CallBody::Reach { set: applied(), report };
    let bodies = [
        ("reach", reach(Report::Nothing)),
        ("reach-node", reach(Report::Node)),
        ("reach-keyspace", reach(Report::Keyspace(ID))),
        ("reached", CallBody::Reached(None)),
        ("reached-report", CallBody::Reached(Some(report()))),
    ];
    let call =
        |body| PeerMessage::Call(Box::new(Call { from: 1, to: 3, caller: 1 << 70, id: 300, hops_left: 6, body }));
    bodies.map(|(name, body)| (name, call(body))).into()
}

pub(crate) fn system_records() -> Vec<(&'static str, SystemRecord)> {
    let definition = KeyspaceDefinition { name: name(), kind: KeyspaceKind::Mv, created: Hlc::new(TIME_MS, 3) };
    vec![
        ("level", SystemRecord::Level(3)),
        ("redefined", SystemRecord::Redefined(definition)),
        ("dropped", SystemRecord::Dropped(name())),
        ("expiring", SystemRecord::Expiring),
        ("quiesce", SystemRecord::Quiesce(Quiesce { keyspace: Some(ID), until_ms: TIME_MS })),
    ]
}

fn commit(concern: WriteConcern) -> Request {
    let (keyspace, key) = (name, || "k".into());
    let edit = Edit { keyspace: keyspace(), key: key(), action: Action::Delete, supersede: Supersede::Held };
    let checks = [Check::Absent, Check::Unchanged(SealedContext::from_bytes(vec![1, 2])), Check::Value("v".into())];
    let mut commit = Commit::from(vec![edit]);
    commit.conditions = checks.map(|check| Condition { keyspace: keyspace(), key: key(), check }).into();
    commit.expiries = vec![KeyExpiry { keyspace: keyspace(), key: key(), ttl_ms: Some(30_000) }];
    (commit.is_local, commit.concern, commit.timeout_ms) = (true, Some(concern), 5_000);
    Request::Commit(Box::new(commit))
}

pub(crate) fn requests() -> Vec<(&'static str, ClientRequest)> {
    let administer = |command| Request::Administer { command, timeout_ms: 5_000 };
    let requests = [
        ("commit", commit(WriteConcern::Members(2))),
        ("commit-majority", commit(WriteConcern::Majority)),
        ("commit-all", commit(WriteConcern::All)),
        ("finish-upgrade", administer(Command::FinishUpgrade)),
        ("confirm", administer(Command::Confirm { without: vec![2, 3] })),
        ("drop", administer(Command::Drop { keyspace: name() })),
        ("truncate", administer(Command::Truncate { keyspace: name() })),
        ("rename", administer(Command::Rename { keyspace: name(), name: "new".into() })),
        ("alter", administer(Command::Alter { keyspace: name(), kind: KeyspaceKind::Lww, is_dry_run: true })),
        ("quiesce", administer(Command::Quiesce { keyspace: Some(name()), for_ms: 60_000 })),
        ("release-all", administer(Command::Release(Release::All))),
        ("release-keyspace", administer(Command::Release(Release::Keyspace(name())))),
        ("release-one", administer(Command::Release(Release::One(DOT)))),
        ("barrier", administer(Command::Barrier { keyspace: Some(name()) })),
        ("coordination", Request::Coordination),
        ("keyspace-stats", Request::KeyspaceStats { keyspace: name(), after: Some("k".into()) }),
        ("lifetime", Request::Lifetime { keyspace: name(), key: "k".into() }),
        ("watch", Request::Watch(build!("keyspace": name(), "prefix": "k", "after": cursor(), "wait_ms": 5_000))),
    ];
    requests.map(|(name, request)| (name, ClientRequest { id: 300, wait_ms: 0, token: None, request })).into()
}

pub(crate) fn refusals() -> Vec<(&'static str, Refusal)> {
    let (from, to) = (KeyspaceKind::Lww, KeyspaceKind::Doc);
    vec![
        ("upgrade-not-finished", Refusal::UpgradeNotFinished { feature: "expiry".into() }),
        ("members-missing", Refusal::MembersMissing { missing: vec![2, 3] }),
        ("unconfirmed", Refusal::Unconfirmed { server_id: 1, missing: vec![2] }),
        ("quiesced", Refusal::Quiesced { keyspace: name(), remaining_ms: 4_000 }),
        ("not-quiesced", Refusal::NotQuiesced { keyspace: name() }),
        ("kind-change", Refusal::KindChange { keyspace: name(), from, to }),
        ("joining", Refusal::Joining),
        ("unreplicated", Refusal::Unreplicated { gtid: Some(DOT), copies: 2, have: vec![3], missing: vec![1, 2] }),
        ("concern-too-high", Refusal::ConcernTooHigh { copies: 4, members: 3 }),
        ("changed", Refusal::Changed { keyspace: name(), key: "k".into(), dots: vec![DOT] }),
        ("condition-not-local", Refusal::ConditionNotLocal { keyspace: name(), key: "k".into() }),
        ("busy", Refusal::Busy),
        ("watch-gap", Refusal::WatchGap),
        ("foreign-cursor", Refusal::ForeignCursor),
        ("keyspace-dropped", Refusal::KeyspaceDropped(name())),
    ]
}

pub(crate) fn responses() -> Vec<(&'static str, ClientResponse)> {
    use Operation::{Add, Count, Delete, Put, Remove};
    let changes = [Put("v".into()), Delete, Add("e".into()), Remove("e".into()), Count]
        .map(|operation| json!({ "key": "k", "field": "/a", "operation": operation, "supersedes": [DOT] }));
    let event = json!({ "cursor": cursor(), "gtid": DOT, "hlc": Hlc::new(TIME_MS, 3), "changes": changes });
    let counters = json!({
        "calls_sent": 1, "calls_relayed": 2, "calls_dropped": 3, "concern_timeouts": 4, "conditions_failed": 5,
        "swept_dropped": 6, "swept_expired": 7, "late_writes": 8,
    });
    let quiesces = [json!({ "gtid": DOT, "keyspace": name(), "until_ms": TIME_MS })];
    let view =
        build!("is_upgraded": true, "is_confirmed": false, "excused": [2], "quiesces": quiesces, "counters": counters);
    let stats = build!("keys": 1, "bytes": 2, "conflicting_keys": 3, "expiring_keys": 4, "expired_keys": 5);
    let lifetime = |lifetime| Response::Lifetime { lifetime, token: "t".into() };
    let responses = [
        ("barrier", Response::Barrier(build!("reached": applied(), "members": [report()], "token": "t"))),
        ("coordination", Response::Coordination(view)),
        ("keyspace-stats", Response::KeyspaceStats { stats, next: Some("k".into()) }),
        ("lifetime-absent", lifetime(Lifetime::Absent)),
        ("lifetime-unlimited", lifetime(Lifetime::Unlimited)),
        ("lifetime-limited", lifetime(Lifetime::Limited { deadline_ms: TIME_MS, ttl_ms: 30_000 })),
        ("changes", Response::Changes(build!("events": [event], "cursor": cursor()))),
    ];
    let errors = refusals().into_iter().map(|(name, refusal)| (name, Err(refusal)));
    let results = responses.into_iter().map(|(name, response)| (name, Ok(response))).chain(errors);
    results.map(|(name, result)| (name, ClientResponse { id: 300, result })).collect()
}
