//! Caches that follow the writes of a keyspace.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use crate::http::api::{Api, Sites, text};
use crate::http::changes::Events;

const KEYSPACES: [&str; 4] = ["lww", "mv", "doc", "counter"];
/// The key that is written after all others.
const LAST_KEY: &str = "last";

fn path(keyspace: &str, key: &str) -> String {
    format!("/keyspaces/{keyspace}/keys/{key}")
}

/// The latest `current` of each key, once the last key has arrived.
fn follow(events: &mut Events) -> BTreeMap<String, Value> {
    let mut cache = BTreeMap::new();
    while !cache.contains_key(LAST_KEY) {
        let event = events.next("message");
        for change in event["changes"].as_array().unwrap().iter().filter(|change| !change["current"].is_null()) {
            cache.insert(text(&change["key"]).to_owned(), change["current"].clone());
        }
    }
    cache
}

fn assert_equals_read(api: &Api, path: &str, current: &Value) {
    if current["siblings"] == json!([]) {
        api.get(path).is(404);
        return;
    }
    let read = api.get(path).ok();
    for member in ["siblings", "deletes", "expires_ms", "document", "conflicts"] {
        assert_eq!(current[member], read[member], "`{member}` of {path}");
    }
}

#[test]
fn caches_at_two_nodes_equal_their_reads_after_a_cut() {
    let sites = Sites::start(2, "");
    let apis = [sites.admin(1), sites.admin(2)];
    let [one, two] = &apis;
    let open = |api| KEYSPACES.map(|keyspace| Events::open(api, &format!("keyspace={keyspace}")));
    let mut streams = apis.each_ref().map(open);
    for (keyspace, key) in [("lww", "session"), ("lww", "renewed"), ("mv", "cart")] {
        one.put(&path(keyspace, key), "before").ok();
    }
    sites.converge();

    sites.partition(|| {
        for (api, value) in [(two, "1"), (one, "2")] {
            api.put(&path("lww", "k"), value).ok();
            api.put(&path("mv", "k"), value).ok();
            api.put(&path("doc", "k"), format!(r#"{{"both": {value}, "only{value}": true}}"#)).ok();
            api.post("/keyspaces/counter/keys/k/edit", json!({"increment": 3})).ok();
        }
        for (keyspace, key) in [("lww", "session"), ("mv", "cart")] {
            two.put(&path(keyspace, key), "edited").ok();
            one.call("DELETE", &path(keyspace, key), "").ok();
        }
        two.post("/keyspaces/lww/keys/renewed/edit", json!({"ttl": 3600})).ok();
    });
    for keyspace in KEYSPACES {
        one.put(&path(keyspace, LAST_KEY), "0").ok();
    }

    for (api, streams) in apis.iter().zip(&mut streams) {
        let caches = streams.each_mut().map(follow);
        for (keyspace, cache) in KEYSPACES.iter().zip(&caches) {
            cache.iter().for_each(|(key, current)| assert_equals_read(api, &path(keyspace, key), current));
        }
        let [lww, mv, doc, counter] = caches;
        assert_eq!(lww["k"]["siblings"][0]["value"], "2");
        assert_eq!(lww["session"]["siblings"], json!([]));
        assert!(lww["renewed"]["expires_ms"].is_u64());
        assert_eq!(mv["k"]["siblings"].as_array().unwrap().len(), 2);
        assert_eq!(mv["cart"]["siblings"][0]["value"], "edited");
        assert_eq!(mv["cart"]["deletes"][0]["server_id"], 1);
        assert_eq!(doc["k"]["document"], json!({"both": 2, "only1": true, "only2": true}));
        assert_eq!(counter["k"]["siblings"][0]["value"], "6");
    }
}
