//! Reads and writes on one node.

use serde_json::{Value, json};

use crate::http::api::{Api, Sites, column, text};
use crate::support::{EQUAL_MAX, eventually};

#[test]
fn binary_keys_and_values_survive_the_round_trip() {
    let sites = Sites::start(1, "");
    let (api, bytes) = (sites.admin(1), (0..=255).rev().collect::<Vec<u8>>());
    let path = bytes.iter().fold("/keyspaces/lww/keys/".to_owned(), |path, byte| format!("{path}%{byte:02x}"));
    api.put(&path, &bytes).ok();
    assert_eq!(api.raw().get(&path).is(200).body, bytes);
    let item = &api.get("/keyspaces/lww/keys?prefix=%ff%fe&values").ok()["items"][0];
    assert!(text(&item["key_base64"]).starts_with("//79"));
    let copy = json!({"keyspace": "mv", "key_base64": item["key_base64"], "value_base64": item["siblings"][0]["value_base64"]});
    api.post("/batch", json!({"edits": [copy, {"keyspace": "mv", "key": "..", "value": ""}]})).ok();
    assert_eq!(api.raw().get(&path.replace("lww", "mv")).is(200).body, bytes);
    let read =
        api.post("/read", json!({"keys": [{"keyspace": "mv", "key": ".."}, {"keyspace": "mv", "key": "."}]})).ok();
    assert_eq!(column(&read["items"][0]["siblings"], "value"), [""]);
    assert_eq!(read["items"][1]["siblings"], json!([]));
}

#[test]
fn documents_sets_counters_and_lifetimes_can_be_edited() {
    let sites = Sites::start(1, "");
    let api = sites.admin(1);
    let edit = |keyspace: &str, body| api.post(&format!("/keyspaces/{keyspace}/keys/k/edit"), body);
    api.put("/keyspaces/doc/keys/k?ttl=3600", r#"{"a":1,"b":2,"c":3}"#).ok();
    api.call("PATCH", "/keyspaces/doc/keys/k", r#"{"a":null}"#).ok();
    edit("doc", json!({"fields": [{"path": "/b"}, {"path": "/d", "value": "[4]"}]})).ok();
    assert_eq!(api.values("/keyspaces/doc/keys/k"), [r#"{"c":3,"d":[4]}"#]);
    let explained = api.get("/keyspaces/doc/keys/k?explain").ok();
    assert_eq!(column(&explained["fields"], "path"), ["/c", "/d"]);
    assert!(explained["expires_ms"].is_u64());
    edit("doc", json!({"persist": true})).ok();
    assert!(api.get("/keyspaces/doc/keys/k").ok()["expires_ms"].is_null());
    edit("doc", json!({"ttl": 1})).ok();
    edit("set", json!({"add": ["a", "b"]})).ok();
    edit("set", json!({"add_base64": ["Yw=="], "remove": ["a"]})).ok();
    assert_eq!(api.values("/keyspaces/set/keys/k"), ["b", "c"]);
    api.put("/keyspaces/counter/keys/k", "10").ok();
    edit("counter", json!({"increment": i64::MAX})).ok();
    assert_eq!(api.values("/keyspaces/counter/keys/k"), ["9223372036854775817"]);
    edit("lww", json!({"increment": 1})).fails(422, "wrong-kind");
    eventually("the key to expire", EQUAL_MAX, || (api.get("/keyspaces/doc/keys/k").status == 404).then_some(()));
}

#[test]
fn of_several_writes_with_one_etag_only_one_succeeds() {
    let sites = Sites::start(1, "");
    let api = sites.admin(1);
    for path in &["lww", "mv", "doc", "counter"].map(|kind| format!("/keyspaces/{kind}/keys/k")) {
        api.with("If-Match", "*").put(path, "1").fails(412, "changed");
        api.with("If-None-Match", "*").put(path, "1").ok();
        api.with("If-None-Match", "*").put(path, "1").fails(412, "changed");
        let read = api.get(path);
        api.with("If-None-Match", read.header("etag")).get(path).is(304);
        let writer = &api.with("If-Match", read.header("etag"));
        let mut statuses = std::thread::scope(|scope| {
            ["2", "3", "4"]
                .map(|value| scope.spawn(move || writer.put(path, value).status))
                .map(|one| one.join().unwrap())
        });
        statuses.sort_unstable();
        assert_eq!(statuses, [200, 412, 412], "{path}");
        api.with("If-None-Match", read.header("etag")).get(path).is(200);
        api.with("If-Match", api.get(path).header("etag")).call("DELETE", path, "").ok();
        api.get(path).fails(404, "not-found");
    }
}

fn all_pages(api: &Api, query: &str, list: &str, member: &str) -> Vec<String> {
    let (mut all, mut after) = (Vec::new(), json!(""));
    while let Value::String(position) = after {
        let mut page = api.get(&format!("{query}&after={position}")).ok();
        all.extend(column(&page[list], member));
        assert!(all.len() < 20, "{all:?}");
        after = page["next"].take();
    }
    all
}

#[test]
fn pages_list_each_key_prefix_and_element_once() {
    let sites = Sites::start(1, "");
    let (api, keys) = (sites.admin(1), ["a", "a b", "a/1", "a/2", "a/3/x", "a0", "b\0\u{1}/1", "b\0\u{1}/2", "c"]);
    api.post("/batch", json!({"edits": keys.map(|key| json!({"keyspace": "lww", "key": key, "value": "v"}))})).ok();
    api.post(
        "/batch",
        json!({"edits": keys.map(|key| json!({"keyspace": "set", "key": key, "add": ["x", "y", "z"]}))}),
    )
    .ok();
    for (keyspace, limit) in [("lww", 1), ("lww", 3), ("set", 1), ("set", 4)] {
        let list = |more: &str, list| {
            let query = format!("/keyspaces/{keyspace}/keys?limit={limit}{more}");
            let mut ascending = all_pages(&api, &query, list, "key");
            let mut descending = all_pages(&api, &format!("{query}&reverse"), list, "key");
            // The elements of a set can continue on the next page.
            if keyspace == "set" && more.ends_with("&values") {
                ascending.dedup();
                descending.dedup();
            }
            assert!(descending.iter().rev().eq(&ascending), "{query}: {descending:?}");
            ascending
        };
        assert_eq!(list("", "items"), keys);
        assert_eq!(list("&prefix=a+", "items"), ["a b"]);
        assert_eq!(list("&separator=/", "items"), ["a", "a b", "a0", "c"]);
        assert_eq!(list("&separator=/", "prefixes"), ["a/", "b\0\u{1}/"]);
        assert_eq!(list("&separator=/&prefix=a/", "prefixes"), ["a/3/"]);
        assert_eq!(list("&end=a/2", "items"), ["a", "a b", "a/1"]);
        assert_eq!(list("&start=a/2&end=c", "items"), keys[3..8]);
        assert_eq!(list("&start=a%00&end=a0&values", "items").first().unwrap(), "a b");
        assert_eq!(list("&start=a0&end=", "items"), keys[5..]);
        assert_eq!(list("&prefix=a/&start=a&end=a/3", "items"), ["a/1", "a/2"]);
        assert_eq!(list("&separator=/&start=a/2&end=b", "prefixes"), ["a/"]);
        assert!(list("&start=c&end=a", "items").is_empty());
        let last_page = api.get(&format!("/keyspaces/{keyspace}/keys?limit={limit}&end=a")).ok();
        assert_eq!(last_page, json!({"items": [], "prefixes": [], "next": null}));
        let elements = format!("/keyspaces/set/keys/a/elements?limit={limit}");
        assert_eq!(all_pages(&api, &elements, "items", "value"), ["x", "y", "z"]);
    }
}

#[test]
fn a_request_that_would_be_misunderstood_is_rejected_with_its_cause() {
    let sites = Sites::start(1, "");
    let (api, path) = (sites.admin(1), "/keyspaces/lww/keys/k");
    let batch = |second| api.post("/batch", json!({"edits": [{"keyspace": "lww", "key": "k", "value": "v"}, second]}));
    for (reply, cause) in [
        (api.put(&format!("{path}?tll=5"), "v"), "`tll`"),
        (api.put(&format!("{path}?ttl=0"), "v"), "`ttl`"),
        (api.with("Idempotency-Key", "1").put(path, "v"), "version 7"),
        (api.with("Polyarch-Write-Concern", "most").put(path, "v"), "majority"),
        (api.with("If-Match", "*").call("DELETE", "/keyspaces/lww", ""), "`If-Match`"),
        (batch(json!({"keyspace": "lww", "key": "j", "vaule": "v"})), "`vaule`"),
        (batch(json!({"keyspace": "lww", "key": "j", "value": "v", "delete": true})), "edits[1]"),
    ] {
        assert!(reply.fails(400, "malformed").text().contains(cause), "{cause}");
    }
    api.with("Polyarch-Token", "AAAA").put(path, "v").fails(400, "token");
    api.call("POST", "/batch", "{}").fails(415, "media-type");
    let posted = api.call("POST", path, "").fails(405, "unknown-method");
    assert!(posted.header("allow").contains("PUT") && posted.text().contains("PUT"));
    api.get("/keyspaces/lww/keys/a/b").fails(404, "unknown-route");
    let probe = Api::new(api.url.replace("/v1", "")).get("/readyz").fails(404, "unknown-route");
    assert!(probe.text().contains("[metrics]"));
    api.get("/keyspaces/other/keys/k").fails(404, "unknown-keyspace");
    api.get(path).fails(404, "not-found");
}
