//! The Rust client against real nodes: keyspace handles, typed documents, scan streams and in-memory credentials.

use std::time::Duration;

use polyarch_client::serde_json::{Value, json};
use polyarch_client::{
    Bytes, Client, Credentials, Error, KeyspaceKind, Profile, Refusal, Scan, StreamExt, Supersede, TryStreamExt,
};
use polyarch_model::api::{Read, Request, Response, ScanRequest};
use polyarch_node::{Node, NodeConfig};
use serde::{Deserialize, Serialize};

use crate::support::{Cluster, EQUAL_MAX};

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct User {
    name: String,
    #[serde(default)]
    score: f64,
}

fn user(name: &str, score: f64) -> User {
    User { name: name.to_owned(), score }
}

/// Creates one keyspace of each kind, named after the kind.
async fn create_keyspaces(client: &Client) {
    use KeyspaceKind::{Counter, Doc, Lww, Mv, Set};
    for kind in [Lww, Mv, Doc, Set, Counter] {
        client.create_keyspace(kind.as_str(), kind).await.unwrap();
    }
}

async fn start(nodes: u32) -> (Cluster, Client) {
    let cluster = Cluster::start(nodes);
    let client = cluster.client_of(1);
    create_keyspaces(&client).await;
    (cluster, client)
}

async fn keys(scan: Scan) -> Vec<Bytes> {
    scan.into_stream().map_ok(|(key, _)| key).try_collect().await.unwrap()
}

#[tokio::test]
async fn typed_documents_are_written_read_patched_and_deleted() {
    let (_cluster, client) = start(1).await;
    let users = client.documents::<User>("doc");
    assert_eq!(users.get("ada").await.unwrap(), None);
    assert_eq!(users.update("ada", |_| panic!("the document does not exist")).await.unwrap(), None);

    // Spawned, to check that the handle and its futures are `Send`.
    let writer = users.clone();
    let writes = tokio::spawn(async move {
        writer.put("ada", &user("Ada", 1.5)).await?;
        writer.patch("ada", &json!({"score": 2.5})).await?;
        writer.update("ada", |user| user.name.push('!')).await
    });
    assert_eq!(writes.await.unwrap().unwrap(), Some(user("Ada!", 2.5)));
    assert_eq!(users.get("ada").await.unwrap(), Some(user("Ada!", 2.5)));

    assert!(matches!(users.put("ada", &user("Ada", f64::NAN)).await, Err(Error::Encode { .. })));
    assert!(matches!(users.update("ada", |user| user.score = f64::INFINITY).await, Err(Error::Encode { .. })));
    assert!(matches!(client.documents::<u128>("doc").put("ada", &u128::MAX).await, Err(Error::Encode { .. })));
    assert_eq!(users.get("ada").await.unwrap(), Some(user("Ada!", 2.5)));

    users.delete("ada").await.unwrap();
    assert_eq!(users.get("ada").await.unwrap(), None);
}

#[tokio::test]
async fn a_typed_update_keeps_unknown_fields_and_concurrent_changes() {
    let (cluster, client) = start(1).await;
    let (users, raw) = (client.documents::<User>("doc"), client.documents::<Value>("doc"));
    raw.put("ada", &json!({"name": "Ada", "city": "London"})).await.unwrap();
    users.update("ada", |user| user.name = "Augusta".into()).await.unwrap();
    assert_eq!(raw.get("ada").await.unwrap(), Some(json!({"name": "Augusta", "city": "London"})));

    let change = |user: &mut User| {
        cluster.polyarch(["patch", "doc", "ada", r#"{"score": 7.5}"#]).ok();
        user.name = "Ada".into();
    };
    users.update("ada", change).await.unwrap();
    assert_eq!(raw.get("ada").await.unwrap(), Some(json!({"name": "Ada", "city": "London", "score": 7.5})));
}

#[tokio::test]
async fn a_typed_update_keeps_the_unknown_members_of_line_items() {
    #[derive(Serialize, Deserialize)]
    struct Team {
        users: Vec<User>,
    }
    let (cluster, client) = start(1).await;
    let teams = client.documents::<Team>("doc");
    let raw = client.documents::<Value>("doc");
    let mut team = json!({"users": [{"name": "Ada", "city": "London"}, {"name": "Bob", "city": "Rome"}]});
    let score = |team: &mut Team| team.users[1].score = 2.5;
    raw.put("undeclared", &team).await.unwrap();
    assert!(matches!(teams.update("undeclared", score).await, Err(Error::UnknownMembers { .. })));
    assert_eq!(raw.get("undeclared").await.unwrap().as_ref(), Some(&team));

    cluster.at(1, "merge add doc /users=@list:name").ok();
    raw.put("declared", &team).await.unwrap();
    teams.update("declared", score).await.unwrap();
    team["users"][1]["score"] = json!(2.5);
    assert_eq!(raw.get("declared").await.unwrap(), Some(team));
}

#[tokio::test]
async fn an_update_resolves_no_conflict() {
    let (cluster, client) = start(1).await;
    cluster.at(1, r#"put doc ada {"name":"Ada","phone":{"home":"1"}}"#).ok();
    cluster.at(1, r#"put doc ada {"name":"Augusta","phone":"2"} --nothing-seen"#).ok();
    let users = client.documents::<User>("doc");
    let renamed = users.update("ada", |user| user.name.push('!')).await;
    assert!(matches!(renamed, Err(Error::OpenConflict { paths, .. }) if paths == ["/name"]));
    let reshaped = client.update("doc", "ada", |user| user["phone"] = json!("3")).await;
    assert!(matches!(reshaped, Err(Error::OpenConflict { .. })));

    users.update("ada", |user| user.score = 1.5).await.unwrap();
    let (ada, record) = users.get_with_record("ada").await.unwrap().unwrap();
    assert_eq!(ada, user("Augusta", 1.5));
    assert_eq!(record.conflicts().len(), 3);
}

#[tokio::test]
async fn a_field_can_be_named_as_in_a_query() {
    let (cluster, client) = start(1).await;
    cluster.at(1, "merge add doc /hours=@sum").ok();
    client.set_field("doc", "job", "hours", Some(&json!(2))).await.unwrap();
    client.add_to_field("doc", "job", "hours", 1).await.unwrap();
    assert!(client.set_field("doc", "job", "who.name", Some(&json!(2))).await.unwrap_err().is_refusal());
    assert_eq!(cluster.at(1, "get doc job").ok().json(), json!({"hours": 3}));
}

#[tokio::test]
async fn conflicts_and_values_of_another_type_are_errors() {
    let (_cluster, client) = start(1).await;
    let (values, counters) = (client.keyspace("mv"), client.keyspace("counter"));
    for value in ["1", "2", "2"] {
        values.put_with("k", value, Supersede::Nothing).await.unwrap();
    }
    let record = values.get("k").await.unwrap().unwrap();
    assert_eq!(record.single_value().unwrap_err().count, 2);
    assert!(matches!(client.documents::<u8>("mv").get("k").await, Err(Error::MultipleValues(_))));
    assert!(matches!(values.counter("k").await, Err(Error::MultipleValues(_))));

    values.put_with("k", "many", record.shown()).await.unwrap();
    assert_eq!(values.get("k").await.unwrap().unwrap().single_value().unwrap(), "many");
    assert!(matches!(values.counter("k").await, Err(Error::NotACounter { .. })));

    assert_eq!(counters.counter("k").await.unwrap(), None);
    counters.increment("k", -3).await.unwrap();
    assert_eq!(counters.counter("k").await.unwrap(), Some(-3));

    let sets = client.keyspace("set");
    sets.add("k", ["a", "b", "c"]).await.unwrap();
    sets.remove("k", ["b"]).await.unwrap();
    assert_eq!(sets.get("k").await.unwrap().unwrap().values().collect::<Vec<_>>(), ["a", "c"]);
}

#[tokio::test]
async fn a_scan_stream_follows_pages_and_stops_at_its_limit_or_a_failed_request() {
    let (_cluster, client) = start(1).await;
    let values = client.keyspace("lww");
    for key in ["a", "k1", "k2", "k3", "k4", "k5", "z"] {
        values.put(key, "v").await.unwrap();
    }
    let scan = || values.scan("k").page_records(2);
    assert_eq!(keys(scan()).await, ["k1", "k2", "k3", "k4", "k5"]);
    assert_eq!(keys(scan().after("k1").limit(3)).await, ["k2", "k3", "k4"]);
    assert_eq!(keys(scan().limit(0)).await, [""; 0]);
    assert_eq!(scan().limit(1).next_page().await.unwrap().unwrap().next.unwrap(), "k1");

    let mut failing = client.scan("missing", "").into_stream();
    assert!(matches!(failing.next().await, Some(Err(Error::Refused(Refusal::UnknownKeyspace(_))))));
    assert!(failing.next().await.is_none() && failing.next().await.is_none());
}

#[tokio::test]
async fn a_typed_scan_reports_an_invalid_document_and_continues() {
    let (_cluster, client) = start(1).await;
    let users = client.documents::<User>("doc");
    users.keyspace().put("a\x1b", r#"{"score": 1}"#).await.unwrap();
    users.put("b", &user("Bob", 0.0)).await.unwrap();
    let mut scanned = users.scan("");
    let error = scanned.next().await.unwrap().unwrap_err().to_string();
    assert!(error.contains(r"key `a\u{1b}` in keyspace `doc`") && error.contains("missing field `name`"), "{error}");
    assert_eq!(scanned.try_collect::<Vec<_>>().await.unwrap(), [("b".into(), user("Bob", 0.0))]);
}

#[tokio::test]
async fn a_node_returns_no_record_for_a_scan_limit_of_zero() {
    let mut cluster = Cluster::prepare(1);
    cluster.node(1).found();
    let node = Node::start(&NodeConfig::load(&cluster.node(1).config()).unwrap()).unwrap();
    let client = cluster.client_of(1);
    create_keyspaces(&client).await;
    client.put("lww", "k", "v").await.unwrap();
    for limit in [0, 1] {
        let scan =
            ScanRequest { keyspace: "lww".into(), prefix: Bytes::new(), after: None, limit, ..ScanRequest::default() };
        let response = node.connect("admin").call(Request::from(Read::Scan(scan))).await.unwrap();
        assert!(
            matches!(&response, Response::Page((records, _), _) if records.len() == limit as usize),
            "{response:?}"
        );
    }
    node.stop().await;
}

#[tokio::test]
async fn a_sessions_handle_never_misses_its_own_write_after_a_failover() {
    let (mut cluster, _) = start(2).await;
    cluster.wait_until_equal(&[1, 2], EQUAL_MAX);
    let client = Client::connect(Profile::load(cluster.profile()).unwrap()).unwrap();
    let session = client.session();
    cluster.isolate(1);
    session.documents::<User>("doc").put("ada", &user("Ada", 1.0)).await.unwrap();
    cluster.node(1).stop();

    assert_eq!(client.documents::<User>("doc").get("ada").await.unwrap(), None, "a plain client reads stale data");
    let impatient = session.with_timeout(Duration::from_secs(2)).documents::<User>("doc");
    let read = impatient.get("ada").await;
    assert!(matches!(read, Err(Error::Refused(Refusal::Behind { .. }) | Error::TimedOut { .. })), "{read:?}");

    cluster.node(1).serve();
    assert_eq!(session.documents::<User>("doc").get("ada").await.unwrap(), Some(user("Ada", 1.0)));
}

#[tokio::test]
async fn credentials_from_memory_are_checked_like_files() {
    let (mut cluster, _) = start(1).await;
    let profile = Profile::load(cluster.profile()).unwrap();
    let node_key = NodeConfig::load(&cluster.node(1).config()).unwrap().key;
    let [ca, cert, key, node_key] =
        [&profile.ca, &profile.cert, &profile.key, &node_key].map(|path| std::fs::read_to_string(path).unwrap());
    std::fs::remove_file(&profile.key).unwrap();

    let credentials = Credentials::from_pem(&ca, &cert, &key).unwrap();
    let builder = Client::builder_with(profile.nodes.clone(), credentials.clone());
    assert!(!format!("{builder:?}").contains(key.lines().nth(1).unwrap()));
    builder.connect().unwrap().put("lww", "k", "v").await.unwrap();
    assert!(Client::connect_with(profile.nodes, credentials.clone()).unwrap().get("lww", "k").await.unwrap().is_some());
    assert!(Client::connect_with([], credentials).unwrap_err().is_setup());

    for (pems, named) in [
        ([&key, &cert, &key], "<in-memory CA certificate>"),
        ([&ca, &ca, &key], "<in-memory certificate>"),
        ([&ca, &cert, &cert], "<in-memory private key>"),
        ([&ca, &cert, &node_key], "<in-memory private key>"),
    ] {
        let error = Credentials::from_pem(pems[0], pems[1], pems[2]).unwrap_err().to_string();
        assert!(error.contains(named) && !error.contains("BEGIN PRIVATE"), "{error}");
    }
}
