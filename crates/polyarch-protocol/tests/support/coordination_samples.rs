//! Named samples of the calls and system records of peer protocol 3, and of the messages of client protocol 2. Their
//! values are frozen in the fixtures.
#![allow(dead_code, reason = "each test binary compiles all of this and uses its own part")]

use bytes::Bytes;
use polyarch_crdt::expiry::Expiry;
use polyarch_crdt::{AppliedSet, Dot, Hlc, Origin, SealedContext};
use polyarch_model::api;
use polyarch_model::api::WireLayout;
use polyarch_model::api::admin::EvictionView;
use polyarch_model::api::admin::{Command, Release};
use polyarch_model::api::certificates::Revocation;
use polyarch_model::api::commit::{Check, Commit, Condition, Idempotency, KeyExpiry, Lifetime, WriteConcern};
use polyarch_model::api::conflict::{ReviewAction, ReviewRequest};
use polyarch_model::api::edit::{Action, Edit};
use polyarch_model::api::redis::{Commands, DatabaseId, Mode, Replies};
use polyarch_model::api::users::{
    Access, Account, Grant, NewToken, PasswordHash, Role, Token, UserChange, UserPart, UserRecord,
};
use polyarch_model::api::watch::{Cursor, Operation};
use polyarch_model::api::{
    Admin, ClientRequest, ClientResponse, Read, Refusal, Request, Response, ScanRequest, Supersede, Write, Written,
};
use polyarch_model::cluster::bases::BasedSet;
use polyarch_model::cluster::catalog::{KeyspaceDefinition, KeyspaceKind, SystemRecord};
use polyarch_model::cluster::certification::{Leader, VoterSet};
use polyarch_model::cluster::ownership::Boundary;
use polyarch_model::cluster::schema::Quiesce;
use polyarch_model::model::keyspace::KeyspaceId;
use polyarch_model::model::range::{KeyOrder, KeyRange, Owner, RoutingPolicy};
use polyarch_model::model::sequence::Sequence;
use polyarch_protocol::Work;
use polyarch_protocol::call::{Call, CallBody, MemberReport, Report};
use polyarch_protocol::peer::PeerMessage;
use polyarch_redis::{self as redis, CommandError, ExpireIf, KeyFilter, Page, Reply, SetOperator, Type};
use serde_json::json;

const DOT: Dot = Dot::new(Origin::new(3, 7), 42);
const ID: KeyspaceId = KeyspaceId { dot: Dot::new(Origin::new(0, 0), 1 << 60), index: 0 };
const TIME_MS: u64 = 1_764_950_400_000;
const SEQUENCE: Sequence = Sequence { increment: 3, span: 1_000_000 };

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

fn integers() -> KeyRange {
    KeyRange::integers(1, 1_000).expect("the bounds are in order")
}

fn set_voters() -> Command {
    Command::SetVoters { voters: vec![1, 2, 3], is_new_group: true }
}

fn encoded(value: &impl serde::Serialize) -> Bytes {
    WireLayout::Previous.encode(value)
}

/// A group of requests of one client, encoded as 0.9.0 does.
pub(crate) fn forward(after: AppliedSet, client: &str, requests: &[Work]) -> CallBody {
    let requests: Vec<Bytes> = requests.iter().map(|work| encoded(&(client, 4_000_u32, 100_u32, work))).collect();
    CallBody::Forward(encoded(&(after, requests)))
}

pub(crate) fn calls() -> Vec<(&'static str, PeerMessage)> {
    let reach = |report| CallBody::Reach { set: applied(), report };
    let action = ReviewAction::Resolve { action: Action::Delete, supersede: Supersede::Held };
    let requests = [
        Work::Commit(full_commit(WriteConcern::All)),
        Work::Review(ReviewRequest { keyspace: name(), key: "k".into(), action }),
        Work::Move { keyspace: name(), range: integers(), to: 2, timeout_ms: 5_000 },
    ];
    let leader_requests =
        [Work::ReadBarrier { timeout_ms: 5_000 }, Work::Certified { command: set_voters(), timeout_ms: 5_000 }];
    let written = Written { dot: Some(DOT), hlc: Some(Hlc::new(TIME_MS, 3)), token: "t".into() };
    let results = vec![Ok(written), Err(Refusal::NotOwner { owner: 2, addresses: Vec::new() })];
    let bodies = [
        ("reach", reach(Report::Nothing)),
        ("reach-node", reach(Report::Node)),
        ("reach-keyspace", reach(Report::Keyspace(ID))),
        ("reached", CallBody::Reached(None)),
        ("reached-report", CallBody::Reached(Some(report()))),
        ("forward", forward(applied(), "app", &requests)),
        ("forwarded", CallBody::Forwarded(encoded(&(results, Some(applied()), vec![vec![Reply::Integer(2)]])))),
        ("forward-to-leader", forward(applied(), "app", &leader_requests)),
        ("raft", CallBody::Raft { group: DOT, bytes: "r".into() }),
        ("forward-commands", forward(applied(), "app", &[Work::Commands(flush(Mode::Single))])),
    ];
    let call =
        |body| PeerMessage::Call(Box::new(Call { from: 1, to: 3, caller: 1 << 70, id: 300, hops_left: 6, body }));
    bodies.map(|(name, body)| (name, call(body))).into()
}

pub(crate) fn system_records() -> Vec<(&'static str, SystemRecord)> {
    let definition = KeyspaceDefinition { name: name(), kind: KeyspaceKind::Mv, created: Hlc::new(TIME_MS, 3) };
    let boundary = |order, start, owner| {
        SystemRecord::Boundary(Boundary { keyspace: ID, order, start: Bytes::from_static(start), owner })
    };
    let voters = VoterSet { version: Some((5, 300)), voters: [1, 2, 3].into(), learners: [4].into() };
    let user = |part| SystemRecord::User(UserRecord { generation: 2, part });
    vec![
        ("level", SystemRecord::Level(3)),
        ("redefined", SystemRecord::Redefined(definition.clone())),
        ("dropped", SystemRecord::Dropped(name())),
        ("expiring", SystemRecord::Expiring),
        ("quiesce", SystemRecord::Quiesce(Quiesce { keyspace: Some(ID), until_ms: TIME_MS })),
        ("boundary-first", boundary(None, b"", Owner::Nobody)),
        ("boundary-bytes", boundary(Some(KeyOrder::Bytes), b"m", Owner::Anyone)),
        ("boundary-integer", boundary(Some(KeyOrder::Integer), &[0, 0, 0, 0, 0, 0, 1, 0], Owner::Server(3))),
        ("range-order", SystemRecord::RangeOrder(KeyOrder::Integer)),
        ("routing-route", SystemRecord::Routing(RoutingPolicy::Route)),
        ("routing-refuse", SystemRecord::Routing(RoutingPolicy::Refuse)),
        ("routing-prefer", SystemRecord::Routing(RoutingPolicy::Prefer)),
        ("sequence", SystemRecord::Sequence(SEQUENCE)),
        ("revocation", SystemRecord::Revocation(revocation())),
        ("user", user(UserPart::Account(Some(Account { role: Some(Role::Admin), grants: grants() })))),
        ("user-password", user(UserPart::Password(Some(PasswordHash { salt: [1; 16], hash: [2; 32] })))),
        ("user-token", user(UserPart::Token(Token { hash: [3; 32], label: "l".into(), created_ms: 300 }))),
        ("certifier", SystemRecord::Certifier),
        ("leader", SystemRecord::Leader(Leader { group: DOT, server_id: 2, term: 6, voters })),
        (
            "certified-keyspace",
            SystemRecord::CertifiedKeyspace(KeyspaceDefinition { kind: KeyspaceKind::Lww, ..definition }),
        ),
    ]
}

fn grants() -> Vec<Grant> {
    vec![Grant::new(Access::Read, "*", ""), Grant::new(Access::Write, "k", "p")]
}

fn revocation() -> Revocation {
    Revocation { key_sha256: [7; 32], holder: "polyarch://c/node/2".into() }
}

fn full_commit(concern: WriteConcern) -> Commit {
    let (keyspace, key) = (name, || "k".into());
    let edit = Edit { keyspace: keyspace(), key: key(), action: Action::Delete, supersede: Supersede::Held };
    let checks = [Check::Absent, Check::Unchanged(SealedContext::from_bytes(vec![1, 2])), Check::Value("v".into())];
    let mut commit = Commit::from(vec![edit]);
    commit.conditions = checks.map(|check| Condition { keyspace: keyspace(), key: key(), check }).into();
    commit.expiries = vec![KeyExpiry { keyspace: keyspace(), key: key(), ttl_ms: Some(30_000) }];
    (commit.is_local, commit.concern, commit.timeout_ms) = (true, Some(concern), 5_000);
    commit.idempotency =
        (concern == WriteConcern::All).then_some(Idempotency { key: 1 << 100, home: Some(2), is_retry: true });
    commit
}

pub(crate) fn requests() -> Vec<(&'static str, ClientRequest)> {
    let administer = |command| Request::command(command, 5_000);
    let commit = |concern| Request::from(full_commit(concern));
    let user = |change| Request::from(Admin::ChangeUser { name: "u".into(), change: Box::new(change) });
    let open_range = KeyRange::bytes("m", "").expect("the last bound is open");
    let ids = build!("keyspace": name(), "is_snowflake": true, "count": 300, "concern": "All", "timeout_ms": 5_000, "allows_random": false);
    let requests = [
        ("commit", commit(WriteConcern::Members(2))),
        ("commit-majority", commit(WriteConcern::Majority)),
        ("commit-all", commit(WriteConcern::All)),
        ("finish-upgrade", administer(Command::FinishUpgrade { without: Vec::new() })),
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
        ("coordination", Request::from(api::Report::Coordination)),
        ("keyspace-stats", Request::from(Read::KeyspaceStats { keyspace: name(), after: Some("k".into()) })),
        ("lifetime", Request::from(Read::Lifetime { keyspace: name(), key: "k".into() })),
        (
            "watch",
            Request::from(Read::Watch(build!("keyspace": name(), "prefix": "k", "after": cursor(), "wait_ms": 5_000))),
        ),
        ("create", administer(Command::Create { name: name(), kind: KeyspaceKind::Mv, sequence: SEQUENCE })),
        ("set-ranges", administer(Command::SetRanges { keyspace: name(), ranges: vec![(integers(), 2)] })),
        ("move-range", administer(Command::MoveRange { keyspace: name(), range: open_range, to: 2, force: true })),
        ("set-policy", administer(Command::SetPolicy { keyspace: name(), policy: RoutingPolicy::Prefer })),
        ("pin", administer(Command::Pin { keyspace: name(), to: Some(2) })),
        ("skip-ids", administer(Command::SkipIds { keyspace: name(), count: 1_000 })),
        ("ranges", Request::from(api::Report::Ranges { keyspace: name() })),
        ("next-ids", Request::from(Write::NextIds(ids))),
        ("revoke", administer(Command::Revoke(revocation()))),
        ("users", Request::from(api::Report::Users)),
        ("user-add", user(UserChange::Add { role: Some(Role::Operate), grants: grants() })),
        ("user-set", user(UserChange::Set { role: None, grants: grants() })),
        ("user-grant", user(UserChange::Grant { role: None, grants: grants() })),
        ("user-revoke", user(UserChange::Revoke { role: None, grants: grants() })),
        ("user-create-token", user(UserChange::CreateToken { label: "l".into() })),
        ("user-revoke-token", user(UserChange::RevokeToken { id: "i".into() })),
        ("user-password", user(UserChange::SetPassword(Some("s".into())))),
        ("user-remove", user(UserChange::Remove)),
        ("certificates", Request::from(api::Report::Certificates)),
        ("disk", Request::from(api::Report::Disk)),
        (
            "create-certified",
            administer(Command::CreateCertified { name: name(), kind: KeyspaceKind::Lww, sequence: SEQUENCE }),
        ),
        ("set-voters", administer(set_voters())),
        ("stale-get", Request::from(Read::Get { keyspace: name(), key: "k".into(), is_stale: true })),
        (
            "stale-scan",
            Request::from(Read::Scan(ScanRequest {
                keyspace: "users".to_owned(),
                prefix: Bytes::from_static(b"k"),
                after: Some(Bytes::from_static(b"key")),
                limit: 300,
                is_reverse: false,
                is_stale: true,
            })),
        ),
        ("create-database", administer(Command::CreateDatabase(database()))),
        ("commands", Request::Redis(all_commands())),
        ("commands-single", Request::Redis(flush(Mode::Single))),
        ("commands-watched", Request::Redis(flush(Mode::Watched))),
        ("commands-watch", Request::Redis(typed(Mode::Watch, Vec::new()))),
        ("commands-watch-more", Request::Redis(typed(Mode::WatchMore, Vec::new()))),
    ];
    requests
        .map(|(name, request)| (name, ClientRequest { id: 300, wait_ms: 0, token: None, home: None, request }))
        .into()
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
        ("invalid-range", Refusal::InvalidRange("overlap".into())),
        ("no-owner", Refusal::NoOwner { keyspace: name(), key: "k".into() }),
        ("not-owner", Refusal::NotOwner { owner: 2, addresses: vec!["node-2:7400".into()] }),
        ("owner-unreachable", Refusal::OwnerUnreachable { owner: 2 }),
        ("owner-unavailable", Refusal::OwnerUnavailable { owner: 2, reason: "full".into() }),
        ("several-owners", Refusal::SeveralOwners { owners: vec![2, 3] }),
        ("outcome-unknown", Refusal::OutcomeUnknown { owner: 2 }),
        ("ids-exhausted", Refusal::IdsExhausted { keyspace: name(), server_id: 2, is_snowflake: true }),
        ("idempotency-unavailable", Refusal::IdempotencyUnavailable("clock".into())),
        ("idempotency-mismatch", Refusal::IdempotencyMismatch),
        ("retry-too-late", Refusal::RetryTooLate),
        ("unauthenticated", Refusal::Unauthenticated),
        ("no-such-user", Refusal::NoSuchUser("u".into())),
        ("user-exists", Refusal::UserExists("u".into())),
        ("no-such-token", Refusal::NoSuchToken("i".into())),
        ("invalid-user-change", Refusal::InvalidUserChange("l".into())),
        ("no-quorum", Refusal::NoQuorum { voters: vec![1, 2, 3] }),
        ("leader-changed", Refusal::LeaderChanged),
        ("undecided", Refusal::Undecided),
        ("no-voters", Refusal::NoVoters),
        ("mixed-transaction", Refusal::MixedTransaction { certified: name(), other: "carts".into() }),
        ("not-for-certified", Refusal::NotForCertified { keyspace: name(), feature: "expiry".into() }),
        ("invalid-voters", Refusal::InvalidVoters("twice".into())),
        ("voter-change", Refusal::VoterChange("late".into())),
        ("not-for-redis", Refusal::NotForRedis { keyspace: name(), feature: "a patch".into() }),
        ("command", Refusal::Command(CommandError::NotInteger)),
        ("reply-too-long", Refusal::ReplyTooLong { max: 300 }),
        ("transaction-too-large", Refusal::TransactionTooLarge { records_max: 300 }),
        ("delete-too-large", Refusal::DeleteTooLarge),
        ("watch-refused", Refusal::Watch("w".into())),
    ]
}

pub(crate) fn responses() -> Vec<(&'static str, ClientResponse)> {
    use Operation::{Add, Count, Delete, Put, Remove};
    let changes = [Put("v".into()), Delete, Add("e".into()), Remove("e".into()), Count]
        .map(|operation| json!({ "key": "k", "field": "/a", "operation": operation, "supersedes": [DOT] }));
    let event = json!({ "cursor": cursor(), "gtid": DOT, "hlc": Hlc::new(TIME_MS, 3), "changes": changes });
    let counters = json!({
        "calls_sent": 1, "calls_relayed": 2, "calls_dropped": 3, "concern_timeouts": 4, "conditions_failed": 5,
        "swept_dropped": 6, "swept_expired": 7, "late_writes": 8, "forwarded_writes": 9, "misrouted_writes": 10,
        "replayed_writes": 11, "swept_receipts": 12, "certified_commits": 13, "certified_aborts": 14, "no_quorum": 15,
    });
    let quiesces = [json!({ "gtid": DOT, "keyspace": name(), "until_ms": TIME_MS })];
    let lags = [json!({ "server_id": 3, "entries": 7, "lag_ms": 300 })];
    let voter =
        json!({ "role": "Leader", "term": 6, "has_leader": true, "awaited": [1], "failure": "f", "lags": lags });
    let certification = json!({
        "group": DOT, "leader": 2, "term": 6, "has_leader": true, "voters": [1, 2, 3], "learners": [4],
        "keyspaces": [ID], "voter": voter,
    });
    let view = build!(
        "is_upgraded": true, "is_confirmed": false, "excused": [2], "quiesces": quiesces, "counters": counters,
        "certification": certification, "eviction": EvictionView::default(),
    );
    let stats = build!("keys": 1, "bytes": 2, "conflicting_keys": 3, "expiring_keys": 4, "expired_keys": 5);
    let lifetime = |lifetime| Response::Lifetime { lifetime, token: "t".into() };
    let (ranges, counts) =
        ([(integers(), Owner::Server(2))], json!({ "forwarded": 1, "misrouted": 2, "misrouted_conflicts": 3 }));
    let ranges = build!("keyspace": ID, "order": "Integer", "policy": "Refuse", "ranges": ranges, "counts": counts);
    let certificates = build!(
        "key_sha256": vec![9; 32], "not_after_ms": 1, "authority_sha256": "ab", "authority_not_after_ms": 2,
        "trusted_sha256": ["ab", "cd"], "revoked": [revocation()]
    );
    let tokens = [json!({ "id": "i", "label": "l", "created_ms": 300 })];
    let user =
        build!("name": "u", "role": "admin", "grants": grants(), "has_password": true, "tokens": tokens, "groups": []);
    let token = NewToken::new("i".into(), "s".into(), Written { dot: Some(DOT), hlc: None, token: "t".into() });
    let disk = build!("backend": "sled", "used_bytes": 4, "state_bytes": 1, "log_bytes": 2, "free_bytes": 9);
    let responses = [
        ("barrier", Response::Barrier(build!("reached": applied(), "members": [report()], "token": "t"))),
        ("coordination", Response::Coordination(view)),
        ("keyspace-stats", Response::KeyspaceStats { stats, next: Some("k".into()) }),
        ("lifetime-absent", lifetime(Lifetime::Absent)),
        ("lifetime-unlimited", lifetime(Lifetime::Unlimited)),
        ("lifetime-limited", lifetime(Lifetime::Limited { deadline_ms: TIME_MS, ttl_ms: 30_000 })),
        ("changes", Response::Changes(build!("events": [event], "cursor": cursor()))),
        ("ranges", Response::Ranges(ranges)),
        ("ids", Response::Ids { ids: vec![1, 1 << 60], token: "t".into() }),
        ("users", Response::Users(vec![user])),
        ("token", Response::Token(token.into())),
        ("certificates", Response::Certificates(certificates)),
        ("disk", Response::Disk(disk)),
        ("replies", Response::Replies(all_replies())),
    ];
    let errors = refusals().into_iter().map(|(name, refusal)| (name, Err(refusal)));
    let results = responses.into_iter().map(|(name, response)| (name, Ok(response))).chain(errors);
    results.map(|(name, result)| (name, ClientResponse { id: 300, result })).collect()
}

fn database() -> DatabaseId {
    DatabaseId::try_from(15).expect("it is the last one")
}

fn flush(mode: Mode) -> Commands {
    typed(mode, vec![(database(), redis::Command::Flush { after: Some("k".into()) })])
}

fn all_commands() -> Commands {
    use redis::Command::*;
    use redis::Expiry::{At, In, Never};
    use redis::Operation::*;
    let (key, value) = (|| Bytes::from("k"), || Bytes::from("v"));
    let (keys, pairs) = (|| vec![key()], || vec![(key(), value())]);
    let page = || Page { after: Some(key()), count: 10 };
    let filter = || KeyFilter { pattern: Some("*".into()), of: Some(redis::Type::Set), prefixes: Some(keys()) };
    let operations = [
        redis::Operation::Type,
        TimeToLive,
        Deadline,
        Expire(At(300), ExpireIf { has_deadline: Some(true), is_later: Some(false) }),
        Get,
        GetAndDelete,
        GetAndExpire(Never),
        GetRange(1, -1),
        Length,
        Set { value: value(), expiry: Some(In(300)), if_exists: Some(false), returns_old: true },
        Append(value()),
        Increment(-2),
        GetField(key()),
        GetFields(keys()),
        FieldLength(key()),
        GetHash { fields: true, values: false },
        SetFields(pairs()),
        SetFieldIfAbsent(key(), value()),
        IncrementField(key(), 2),
        RemoveFields(keys()),
        HasField(key()),
        CountFields,
        ScanFields(Some(value()), page()),
        AddMembers(keys()),
        RemoveMembers(keys()),
        HasMember(key()),
        HasMembers(keys()),
        CountMembers,
        ScanMembers(None, page()),
    ];
    let others = [
        GetMany(keys()),
        SetMany(pairs()),
        SetManyIfAbsent(pairs()),
        Delete(keys()),
        Exists(keys()),
        Rename { keys: [key(), value()], if_absent: true },
        Combine(SetOperator::Intersection, keys()),
        Combine(SetOperator::Union, keys()),
        Combine(SetOperator::Difference, keys()),
        Keys(filter()),
        Count(filter()),
        Scan(filter().into(), page()),
    ];
    let commands = operations.into_iter().map(|operation| Key(key(), operation)).chain(others);
    typed(Mode::Transaction, commands.map(|command| (database(), command)).collect())
}

fn all_replies() -> Replies {
    use CommandError::{FieldNotInteger, NoSuchKey, NotInteger, Overflow, WrongType};
    let items = || vec![Bytes::from("k"), Bytes::from("v")];
    let mut replies = vec![
        Reply::Done,
        Reply::Integer(-2),
        Reply::Value(Some("v".into())),
        Reply::Values(vec![None]),
        Reply::Flags(vec![true]),
        Reply::List(items()),
        Reply::Set(items()),
        Reply::Map(items()),
        Reply::Page { items: items(), next: Some("k".into()) },
    ];
    replies.extend([Type::String, Type::Hash, Type::Set].map(|of| Reply::Type(Some(of))));
    replies.extend([WrongType, NotInteger, FieldNotInteger, Overflow, NoSuchKey].map(Reply::Error));
    Replies::new(replies, Written { dot: Some(DOT), hlc: None, token: "t".into() })
}

/// Typed commands, as a client of 0.9.0 sends them.
pub(crate) fn typed(mode: Mode, commands: Vec<(DatabaseId, redis::Command)>) -> Commands {
    postcard::from_bytes(&postcard::to_vec(&(mode, commands)).expect("they encode")).expect("they decode")
}
