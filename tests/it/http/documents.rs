//! Reads of documents with their open conflicts, and writes with the contexts of those reads.

use polyarch_client::Record;
use serde_json::{Value, json};

use crate::http::api::{Api, Sites, text};

const PATH: &str = "/keyspaces/doc/keys/k";
/// `doc/k` in base64url.
const CONFLICT: &str = "/conflicts/ZG9jL2s";

/// Writes each document with the context of one read, so that the writes are concurrent.
fn write_concurrently(api: &Api, documents: &[Value]) {
    let context = api.get(PATH).json()["context"].take();
    for document in documents {
        write(api, document, &context);
    }
}

fn write(api: &Api, document: &Value, context: &Value) -> Value {
    api.post(&format!("{PATH}/edit"), json!({"document": document, "context": context})).ok()
}

/// The values of each open conflict of a read.
fn conflicts(read: &Value) -> Value {
    let values = |candidates: &Value| -> Value {
        candidates.as_array().unwrap().iter().map(|candidate| candidate["value"].clone()).collect()
    };
    read["conflicts"].as_object().unwrap().iter().map(|(path, candidates)| (path.clone(), values(candidates))).collect()
}

fn set_rule(api: &Api, fields: &str, rule: &str) {
    api.send("PUT", "/keyspaces/doc/rules", json!({"rules": [{"fields": fields, "rule": rule}]})).ok();
}

#[test]
fn the_first_writers_of_a_key_do_not_erase_each_other() {
    let sites = Sites::start(1, "");
    let api = sites.admin(1);
    api.send("PUT", "/voters", json!({"voters": [1]})).ok();
    api.send("PUT", "/keyspaces/bank", json!({"kind": "doc", "certified": true})).is(201);
    for (keyspace, second_status, expected) in [
        ("doc", 200, vec![r#"{"city":"Paris","phone":"1"}"#]),
        ("mv", 200, vec![r#"{"city":"Paris"}"#, r#"{"phone":"1"}"#]),
        ("bank", 412, vec![r#"{"phone":"1"}"#]),
    ] {
        let path = format!("/keyspaces/{keyspace}/keys/k");
        let absent = api.get(&path).fails(404, "not-found");
        let context = absent.header("polyarch-context");
        let read = api.post("/read", json!({"keys": [{"keyspace": keyspace, "key": "k"}]})).ok();
        assert_eq!([&absent.json()["context"], &read["items"][0]["context"]], [context, context]);
        assert!(read["items"][0].get("document").is_none(), "{read}");
        api.with("Polyarch-Context", context).put(&path, r#"{"phone":"1"}"#).ok();
        api.with("Polyarch-Context", context).put(&path, r#"{"city":"Paris"}"#).is(second_status);
        assert_eq!(api.values(&path), expected);
    }
}

#[test]
fn every_read_has_the_document_and_the_conflicts_that_no_rule_merges() {
    let sites = Sites::start(1, "");
    let api = sites.admin(1);
    set_rule(&api, "/n", "max");
    let last = json!({"n": 1, "stage": "repaired", "same": null, "phone": {"home": 9_007_199_254_740_993_u64}});
    write_concurrently(&api, &[json!({"n": 2, "stage": "diagnosed", "same": null, "phone": "1"}), last.clone()]);
    let reader = sites.user("ada", json!({"grants": [{"access": "read", "keyspace": "doc", "prefix": "k"}]}));
    let reads = [
        api.get(PATH).ok(),
        api.post("/read", json!({"keys": [{"keyspace": "doc", "key": "k"}]})).ok()["items"][0].take(),
        api.get("/keyspaces/doc/keys?values").ok()["items"][0].take(),
        reader.get("/keyspaces/doc/keys?values").ok()["items"][0].take(),
    ];
    let mut document = last;
    document["n"] = json!(2);
    let open =
        json!({"/phone": ["1"], "/phone/home": [document["phone"]["home"]], "/stage": ["diagnosed", "repaired"]});
    for read in &reads {
        assert_eq!(read["document"], document);
        assert_eq!(conflicts(read), open);
        assert_eq!(read["conflicts"]["/stage"][1]["gtid"], read["siblings"][0]["gtid"]);
    }
    assert_eq!(api.get("/keyspaces/doc/keys").ok()["items"], json!([{"key": "k"}]));
    assert!(api.get(CONFLICT).ok()["conflicts"].is_array());
    let raw = api.raw().get(PATH).is(200);
    assert_eq!(raw.header("polyarch-conflicts"), "3");

    // The rule changes neither the document nor its context.
    api.send(
        "PUT",
        "/keyspaces/doc/rules",
        json!({"rules": [{"fields": "/n", "rule": "max"}, {"fields": "/stage", "rule": "lww"}]}),
    )
    .ok();
    let read = api.with("If-None-Match", raw.header("etag")).get(PATH).ok();
    assert_eq!(read["document"], document);
    assert!(read["conflicts"].get("/stage").is_none(), "{read}");

    api.put("/keyspaces/lww/keys/k", "{}").ok();
    let opaque = api.get("/keyspaces/lww/keys/k").ok();
    assert!(opaque.get("document").is_none() && opaque.get("conflicts").is_none(), "{opaque}");
}

#[test]
fn a_write_reports_the_conflicts_that_it_leaves_open() {
    let sites = Sites::start(1, "");
    let api = sites.admin(1);
    set_rule(&api, "/note", "review");
    write_concurrently(&api, &[json!({"note": "nuts", "n": 1}), json!({"note": "door", "n": 2})]);
    let unresolved = |fields: &[&str]| json!([{"keyspace": "doc", "key": "k", "fields": fields}]);
    let read = api.get(PATH).ok();
    let unchanged = write(&api, &read["document"], &read["context"]);
    assert_eq!(unchanged, json!({"gtid": null, "hlc": null, "unresolved": unresolved(&["/n", "/note"])}));

    let changed = write(&api, &json!({"note": "door, please", "n": 3}), &read["context"]);
    assert_eq!(changed["unresolved"], unresolved(&["/note"]));
    let read = api.get(PATH).ok();
    assert_eq!(conflicts(&read), json!({"/note": ["nuts", "door, please"]}));
    assert_eq!(api.get("/conflicts?state=open").ok()["items"][0]["field"], "/note");

    let decision = json!({"context": read["context"], "document": read["document"]});
    assert!(api.post(&format!("{CONFLICT}/resolve"), decision).ok().get("unresolved").is_none());
    let resolved = api.get(PATH).ok();
    assert_eq!([&resolved["document"], &resolved["conflicts"]], [&read["document"], &json!({})]);
}

#[test]
fn a_number_that_lost_its_fraction_is_not_a_change() {
    let sites = Sites::start(1, "");
    let api = sites.admin(1);
    api.put(PATH, r#"{"name":"tea","price":20.0}"#).ok();
    let condition = json!({"keyspace": "doc", "key": "k", "value": r#"{"name":"tea","price":20}"#});
    api.post("/batch", json!({"conditions": [condition], "local": true})).ok();
    let context = api.get(PATH).ok()["context"].take();
    api.call("PATCH", PATH, r#"{"price":25}"#).ok();
    write(&api, &json!({"name": "green tea", "price": 20}), &context);
    let read = api.get(PATH).ok();
    assert_eq!([&read["document"], &read["conflicts"]], [&json!({"name": "green tea", "price": 25}), &json!({})]);
}

#[test]
fn an_emptied_object_that_gains_a_member_is_no_conflict_anywhere() {
    let sites = Sites::start(1, "");
    let api = sites.admin(1);
    api.put(PATH, r#"{"tags":{"a":true}}"#).ok();
    write_concurrently(&api, &[json!({"tags": {}}), json!({"tags": {"a": true, "b": true}})]);
    let read = api.get(&format!("{PATH}?explain")).ok();
    assert_eq!([&read["document"], &read["conflicts"]], [&json!({"tags": {"b": true}}), &json!({})]);
    assert_eq!(read["fields"].as_array().unwrap().len(), 1, "{read}");
    assert_eq!(api.get("/conflicts").ok()["items"], json!([]));
    let condition = json!({"keyspace": "doc", "key": "k", "value": read["siblings"][0]["value"]});
    api.post("/batch", json!({"conditions": [condition], "local": true})).ok();
    // This write supersedes both `{}` and the member.
    write(&api, &json!({"tags": {"b": false}}), &read["context"]);
    assert_eq!(api.get("/conflicts").ok()["items"], json!([]));
}

#[test]
fn plain_json_in_the_place_of_text_is_rejected_with_the_remedy() {
    let sites = Sites::start(1, "");
    let api = sites.admin(1);
    for body in [json!({"value": {"a": 1}}), json!({"fields": [{"path": "/a", "value": 1}]})] {
        let problem = api.post(&format!("{PATH}/edit"), body).fails(400, "malformed").json();
        assert!(text(&problem["detail"]).contains("send it as `document`"), "{problem}");
    }
    api.post("/batch", json!({"edits": [{"keyspace": "doc", "key": "k", "value": null, "document": "text"}]})).ok();
    assert_eq!(api.get(PATH).ok()["document"], "text");
}

#[test]
fn the_command_line_notes_open_conflicts() {
    let sites = Sites::start(1, "");
    let run = |arguments: &[&str]| sites.cluster.polyarch(arguments);
    let absent = run(&["get", "doc", "k", "--json"]).exits(1).json();
    run(&["put", "doc", "k", r#"{"note":"nuts"}"#, "--context", text(&absent["context"])]).ok().keeps_silent();
    run(&["put", "doc", "k", r#"{"note":"door"}"#, "--context", text(&absent["context"])]).ok().says("in /note");
    assert_eq!(run(&["get", "doc", "k"]).ok().says("note: concurrent values in /note").text(), r#"{"note":"door"}"#);
    run(&["scan", "doc"]).ok().says("concurrent values in 1 document;");
    let read = run(&["get", "doc", "k", "--json"]).ok().keeps_silent().json();
    let scanned = run(&["scan", "doc", "--json"]).ok();
    for read in [&read, &scanned.json()] {
        assert_eq!(conflicts(read), json!({"/note": ["nuts", "door"]}));
    }
    sites.cluster.polyarch_with_input(["import", "lww", "-"], &scanned.stdout).ok();
    assert_eq!(run(&["get", "lww", "k"]).ok().text(), r#"{"note":"door"}"#);
    run(&["put", "doc", "k", r#"{"note":"door"}"#, "--context", text(&read["context"])]).ok().says("conflicts resolve");
    run(&["patch", "doc", "k", r#"{"note":"door"}"#]).ok().keeps_silent();
    run(&["get", "doc", "k"]).ok().keeps_silent();
}

#[tokio::test(flavor = "multi_thread")]
async fn the_rust_client_reads_and_resolves_open_conflicts() {
    let sites = Sites::start(1, "");
    set_rule(&sites.admin(1), "/note", "review");
    write_concurrently(&sites.admin(1), &[json!({"note": "nuts"}), json!({"note": "door"})]);
    let client = sites.cluster.client_of(1);
    let documents = client.documents::<Value>("doc");
    let (document, record): (Value, Record) = documents.get_with_record("k").await.unwrap().unwrap();
    assert_eq!(document, json!({"note": "door"}));
    let [conflict] = record.conflicts() else { panic!("{record:?}") };
    assert_eq!(conflict.path.as_str(), "/note");
    assert_eq!(conflict.siblings.iter().map(|one| &one.value).collect::<Vec<_>>(), [r#""nuts""#, r#""door""#]);
    assert_eq!(client.scan("doc", "").next().await.unwrap(), Some(("k".into(), record.clone())));

    client.resolve("doc", "k", &record, [("/note", Some(json!("door")))]).await.unwrap();
    let (resolved, record) = documents.get_with_record("k").await.unwrap().unwrap();
    assert_eq!(resolved, document);
    assert!(record.conflicts().is_empty(), "{record:?}");
}
