//! What each role and grant allows, and what listings show.

use polyarch_client::{Access, Bytes, Grant, KeyspaceKind, Role, UserChange};
use polyarch_client::{ConflictOrder, ConflictQuery, Dot, Origin, ReviewAction, ReviewRequest};
use polyarch_model::api::admin::Command;
use polyarch_model::api::commit::{Check, Commit, Condition, KeyExpiry};
use polyarch_model::api::conflict::ConflictValueQuery;
use polyarch_model::api::ranges::IdRequest;
use polyarch_model::api::watch::WatchRequest;
use polyarch_model::api::{Admin, BucketScan, Read, Refusal, Report, Request, Response, ScanRequest, Write};

use crate::users::embedded::{Embedded, edits, is_forbidden, put, watch};

const KEYS: [&str; 6] = ["a/1", "a/2", "b/hidden", "c/1", "c/2", "d/hidden"];

fn scan(keyspace: &str, limit: u32) -> ScanRequest {
    ScanRequest { keyspace: keyspace.into(), prefix: Bytes::new(), after: None, limit, ..ScanRequest::default() }
}

fn conflicts(keyspace: Option<&str>, key: Option<&'static str>) -> ConflictQuery {
    let (keyspace, key, order) = (keyspace.map(Into::into), key.map(Into::into), ConflictOrder::Ledger);
    ConflictQuery { keyspace, key, states: Vec::new(), since_ms: 0, limit: 1, order, after: None }
}

/// The requests that read one key.
fn reads(name: &str, text: &'static str) -> Vec<Request> {
    let (keyspace, key, dot) = (|| name.to_owned(), || Bytes::from(text), Dot::new(Origin::new(1, 1), 1));
    vec![
        Request::from(Read::Get { keyspace: keyspace(), key: key(), is_stale: false }),
        Request::from(Read::Get { keyspace: keyspace(), key: key(), is_stale: true }),
        Request::from(Read::Explain { keyspace: keyspace(), key: key() }),
        Request::from(Read::Lifetime { keyspace: keyspace(), key: key() }),
        Request::from(Report::Conflicts(Box::new(conflicts(Some(name), Some(text))))),
        Request::from(Report::ConflictValue(Box::new(ConflictValueQuery {
            keyspace: keyspace(),
            key: key(),
            field: Default::default(),
            dot,
        }))),
    ]
}

/// The writes that involve one key, most of them after a granted key.
fn writes(keyspace: &str, key: &'static str) -> Vec<Request> {
    let granted = edits("mv", &["a/0"], "v");
    let both = [granted.clone(), edits(keyspace, &[key], "v")].concat();
    let (mut expiry, mut condition) = (Commit::from(granted.clone()), Commit::from(granted));
    expiry.expiries.push(KeyExpiry { keyspace: keyspace.into(), key: key.into(), ttl_ms: None });
    condition.conditions.push(Condition { keyspace: keyspace.into(), key: key.into(), check: Check::Absent });
    let review = ReviewRequest { keyspace: keyspace.into(), key: key.into(), action: ReviewAction::Release };
    let commits = [both.clone().into(), expiry, condition].map(Request::from);
    [&commits[..], &[both.into(), Write::Review(Box::new(review)).into()]].concat()
}

fn keyspace_reads(name: &str) -> Vec<Request> {
    let mut watch = Box::<WatchRequest>::default();
    watch.keyspace = name.into();
    vec![
        Request::from(Read::Scan(scan(name, 1))),
        Request::from(Read::Scan(ScanRequest { is_stale: true, ..scan(name, 1) })),
        Request::from(Read::Watch(watch)),
        Request::from(Report::Conflicts(Box::new(conflicts(Some(name), None)))),
        Request::from(Read::FieldRules { keyspace: name.into() }),
        Request::from(Report::Ranges { keyspace: name.into() }),
    ]
}

#[tokio::test]
async fn each_request_is_allowed_to_exactly_its_users() {
    let node = Embedded::start("").await;
    let users = [
        // This user has only its name in common with the certificate that `[roles]` lists.
        ('n', node.user("admin", None, &[]).await),
        ('r', node.user("reader", None, &[Grant::new(Access::Read, "m*", "a/")]).await),
        ('w', node.user("writer", None, &[Grant::new(Access::Write, "mv", "a/")]).await),
        ('*', node.user("all", None, &[Grant::new(Access::Write, "*", "")]).await),
        ('o', node.user("operator", Some(Role::Operate), &[]).await),
        ('a', node.user("root", Some(Role::Admin), &[]).await),
        ('?', node.node.connector().connect(&node.node.connector().anonymous(Access::Read))),
    ];
    let Response::Keyspaces(all) = node.admin(Request::from(Read::Keyspaces)).await else { panic!("no keyspaces") };
    let [mv, other] = ["mv", "other"].map(|name| all.iter().find(|it| it.name == name).unwrap().id.to_string());
    let ids = |name: &str| vec![Request::from(Write::NextIds(IdRequest::new(name.into(), 1).into()))];
    let buckets = Request::from(Read::Buckets(BucketScan { buckets: Vec::new(), from: Bytes::new(), limit: 1 }));
    let table = [
        ("rw*a?", [reads("mv", "a/1"), reads(&mv, "a/1"), keyspace_reads("mv"), keyspace_reads(&mv)].concat()),
        ("*a?", [reads("mv", "a"), reads("other", "a/1"), reads(&other, "a/1"), keyspace_reads("other")].concat()),
        ("*a?", vec![Request::from(Read::KeyspaceStats { keyspace: "mv".into(), after: None })]),
        ("r*a?", reads("mv2", "a/1")),
        ("w*a", [writes("mv", "a/1"), writes(&mv, "a/1")].concat()),
        ("*a", [ids("mv"), ids(&mv)].concat()),
        ("*a", [writes("mv", "b/1"), writes("other", "a/1"), writes(&other, "a/1"), ids("other")].concat()),
        (
            "nrw*oa?",
            vec![Request::from(Report::Status), Request::from(Read::Keyspaces), Request::from(Report::ConflictRates)],
        ),
        (
            "oa?",
            vec![
                Request::from(Report::Events { limit: 1 }),
                Request::from(Report::Alarms),
                Request::from(Report::Digest),
                Request::from(Report::Condition),
                buckets,
            ],
        ),
        ("oa", vec![Request::from(Admin::CutLink { server_id: 2 }), Request::from(Admin::RetryOrigin(None))]),
        (
            "a",
            vec![
                Request::from(Report::Users),
                Request::from(Admin::ChangeUser { name: "x".into(), change: UserChange::Remove.into() }),
            ],
        ),
        ("a", vec![Request::command(Command::Drop { keyspace: "mv".into() }, 0)]),
        ("a", vec![Request::from(Admin::CreateKeyspace { name: "mv".into(), kind: KeyspaceKind::Mv })]),
    ];
    for (allowed, requests) in table {
        for request in requests {
            for (user, connection) in &users {
                let result = connection.call(request.clone()).await;
                assert_eq!(!is_forbidden(&result), allowed.contains(*user), "{user}: {request:?}: {result:?}");
            }
        }
    }
}

#[tokio::test]
async fn pages_and_their_positions_show_only_granted_keys() {
    let node = Embedded::start("").await;
    let grants = ["a/", "a/1", "bb", "c/", "e/"].map(|prefix| Grant::new(Access::Read, "*", prefix));
    let user = node.user("u", None, &grants).await;
    for (keyspace, value) in [("mv", "x"), ("mv", "y"), ("set", "x"), ("set", "y")] {
        node.admin(put(keyspace, &KEYS, value)).await;
    }
    for (keyspace, limit) in [("mv", 1), ("mv", 9), ("set", 1), ("set", 3), ("set", 9)] {
        let (mut request, mut keys) = (scan(keyspace, limit), Vec::new());
        while let Response::Page((records, next), _) =
            user.call(Request::from(Read::Scan(request.clone()))).await.unwrap()
        {
            keys.extend(records.iter().flat_map(|(key, record)| record.view.siblings.iter().map(|_| key.clone())));
            let Some(next) = next else { break };
            assert!(Some(&next) > request.after.as_ref() && !format!("{next:?}").contains("hidden"), "{next:?}");
            request.after = Some(next);
        }
        assert_eq!(keys, ["a/1", "a/1", "a/2", "a/2", "c/1", "c/1", "c/2", "c/2"], "{keyspace} by {limit}");
    }
    let (mut query, mut keys) = (conflicts(None, None), Vec::new());
    while let Response::Conflicts(page) =
        user.call(Request::from(Report::Conflicts(Box::new(query.clone())))).await.unwrap()
    {
        keys.extend(page.conflicts.into_iter().map(|conflict| conflict.key));
        let Some(next) = page.next else { break };
        assert!(!next.ends_with(keys.last().unwrap()), "the position is not encrypted");
        query.after = Some(next);
    }
    assert_eq!(keys, ["a/1", "a/2", "c/1", "c/2"]);
    assert_eq!(user.call(Request::from(Report::ConflictRates)).await, Ok(Response::ConflictRates(Vec::new())));
}

#[tokio::test]
async fn a_watch_shows_only_granted_keys_and_follows_only_granted_keyspaces() {
    let node = Embedded::start("").await;
    let user = node.user("u", None, &[Grant::new(Access::Read, "mv*", "c/")]).await;
    let Ok(Response::Keyspaces(listed)) = user.call(Request::from(Read::Keyspaces)).await else {
        panic!("no keyspaces")
    };
    assert!(listed.iter().map(|keyspace| &keyspace.name).eq(["mv"]), "{listed:?}");

    let mut request = watch(&user, "mv").await;
    let waiting = user.send(Request::from(Read::Watch(request.clone()))).await;
    node.admin(put("mv", &["b/hidden"], "x")).await;
    node.admin(put("mv", &KEYS, "x")).await;
    let Ok(Response::Changes(page)) = waiting.await else { panic!("no changes") };
    assert_eq!(page.events.len(), 1);
    assert!(page.events[0].changes.iter().map(|change| &change.key).eq(["c/1", "c/2"]), "{page:?}");

    let mut foreign = watch(&node.node.connect("admin"), "other").await;
    foreign.keyspace = "mv-unknown".into();
    assert!(is_forbidden(&user.call(Request::from(Read::Watch(foreign))).await));

    node.admin(Request::command(Command::Drop { keyspace: "mv".into() }, 0)).await;
    request.keyspace = listed[0].id.to_string();
    assert_eq!(user.call(Request::from(Read::Watch(request))).await, Err(Refusal::KeyspaceDropped("mv".into())));
}
