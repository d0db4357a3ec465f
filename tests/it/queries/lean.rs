//! The lean form of reads has the content of the full form.

use serde_json::{Value, json};

use super::documents::Documents;
use super::stream::View;
use crate::http::api::{Api, Sites, text};

/// The parameters of `Accept`, and whether they request contexts.
const FORMS: [(&str, bool); 2] = [("form=lean", true), ("form=lean; context=false", false)];
const KEYS: [&str; 8] = ["a/1", "a/2", "b/1", "conflict", "expiring", "null", "remnant", "text"];

fn start() -> (Sites, Documents) {
    let sites = Sites::start(1, "");
    let documents = Documents::at(sites.admin(1));
    documents.fill_from(&json!({
        "a/1": {"a b": 1, "a": {"b/~": [20.0, {}], "": "\"\n\u{0}é"}}, "a/2": {}, "b/1": {"n": u64::MAX}, "null": null,
        "remnant": {"name": "x", "items": {"a": {"n": 1}}}, "text": "plain",
    }));
    documents.edit("expiring", json!({"document": {"n": 1}, "ttl": 3_600}));
    let absent = documents.api.get(&documents.path("keys/conflict")).json();
    for number in [1, 2] {
        documents.edit("conflict", json!({"document": {"n": number}, "context": absent["context"]}));
    }
    let binary = json!({"keyspace": "doc", "key_base64": "/w==", "document": [1]});
    documents.api.post("/batch", json!({"edits": [binary]})).ok();
    documents.api.send("PUT", &documents.path("required"), json!({"members": ["/items/*/id"], "force": true})).ok();
    (sites, documents)
}

fn accepting(api: &Api, form: &str) -> Api {
    api.with("Accept", &format!("application/json; {form}"))
}

/// What the lean form keeps of a full item.
fn lean_item(full: &Value, has_context: bool) -> Value {
    let mut item = full.as_object().unwrap().clone();
    item.remove("siblings");
    item.retain(|name, value| name != "conflicts" || *value != json!({}));
    item.retain(|name, _| name != "context" || has_context);
    item.into()
}

fn lean_items(full: &[Value], has_context: bool) -> Vec<Value> {
    full.iter().map(|item| lean_item(item, has_context)).collect()
}

/// The items and the prefixes of all pages.
fn listing(api: &Api, parameters: &str) -> (Vec<Value>, Vec<Value>) {
    let mut items = Vec::new();
    let mut prefixes = Vec::new();
    let mut after = String::new();
    for _ in 0..100 {
        let page = api.get(&format!("/keyspaces/doc/keys?{parameters}&after={after}")).ok();
        items.extend_from_slice(page["items"].as_array().unwrap());
        prefixes.extend_from_slice(page["prefixes"].as_array().unwrap());
        let Some(next) = page["next"].as_str() else { return (items, prefixes) };
        next.clone_into(&mut after);
    }
    panic!("the listing with {parameters} does not end");
}

#[test]
fn a_lean_read_has_the_content_of_a_full_one() {
    let (_sites, documents) = start();
    let full = &documents.api;
    let path = |key: &str| documents.path(&format!("keys/{}", key.replace('/', "%2F")));
    assert!(full.get(&path("conflict")).ok()["conflicts"]["/n"].is_array());
    assert!(full.get(&path("remnant")).ok()["remnants"].is_array());
    full.put("/keyspaces/mv/keys/k", "v").ok();
    for (form, has_context) in FORMS {
        let lean = accepting(full, form);
        for path in KEYS.map(path).into_iter().chain([path("conflict") + "?explain"]) {
            assert_eq!(lean.get(&path).ok(), lean_item(&full.get(&path).ok(), has_context), "{path}, {form}");
        }
        assert_eq!(lean.get(&path("absent")).is(404).json(), full.get(&path("absent")).json());
        let version = full.get(&path("text"));
        lean.with("If-None-Match", version.header("etag")).get(&path("text")).is(304);

        let keys: Vec<Value> =
            KEYS.iter().chain(&["absent"]).map(|key| json!({"keyspace": "doc", "key": key})).collect();
        let read = |api: &Api| api.post("/read", json!({"keys": keys})).ok()["items"].as_array().unwrap().clone();
        assert_eq!(read(&lean), lean_items(&read(full), has_context), "{form}");

        let [other_kind, expected] = [&lean, full].map(|api| api.get("/keyspaces/mv/keys/k").ok());
        assert_eq!(other_kind["siblings"], expected["siblings"]);
        assert_eq!(other_kind["context"].is_string(), has_context);
    }
}

#[test]
fn a_lean_listing_has_the_content_of_a_full_one() {
    let (_sites, documents) = start();
    let selections = ["prefix=", "prefix=a", "separator=/", "start=a/2&end=null", "separator=/&start=b&end=text"];
    for selection in selections {
        for options in ["values&limit=100", "values&limit=2", "values&limit=1&reverse", "limit=2", "limit=2&reverse"] {
            let parameters = format!("{selection}&{options}");
            let (items, prefixes) = listing(&documents.api, &parameters);
            assert!(!items.is_empty(), "{parameters}");
            for (form, has_context) in FORMS {
                let expected = (lean_items(&items, has_context), prefixes.clone());
                assert_eq!(listing(&accepting(&documents.api, form), &parameters), expected, "{parameters}, {form}");
            }
        }
    }
}

#[test]
fn lean_live_state_has_the_content_of_the_full_form() {
    let (_sites, documents) = start();
    let binary = json!({"keyspace": "doc", "key_base64": "/w==", "delete": true});
    documents.api.post("/batch", json!({"edits": [binary]})).ok();
    let open =
        |form: &str| View::open(&documents.api.with("Accept", &format!("text/event-stream; {form}")), "keyspace=doc");
    let mut full = View::open(&documents.api, "keyspace=doc");
    let views = FORMS.map(|(form, has_context)| (open(form), has_context));
    documents.delete("text");
    documents.put("new", &json!({"n": 1}));
    let keys = ["a/1", "a/2", "b/1", "conflict", "expiring", "new", "null", "remnant"];
    full.reaches(&keys);
    for (mut view, has_context) in views {
        view.reaches(&keys);
        for key in keys {
            assert_eq!(view.items[key], lean_item(&full.items[key], has_context));
        }
    }
}

#[test]
fn a_write_with_a_lean_context_keeps_a_concurrent_edit() {
    let sites = Sites::start(1, "");
    let documents = Documents::at(sites.admin(1));
    let lean = accepting(&documents.api, "form=lean");
    documents.put("k", &json!({"own": 0, "other": 0}));
    for (number, route) in [(1, "keys/k"), (2, "keys?values")] {
        let response = lean.get(&documents.path(route)).ok();
        let read = response.pointer("/items/0").unwrap_or(&response);
        let mut document = read["document"].clone();
        document["own"] = json!(number);
        documents.edit("k", json!({"patch": {"other": number}}));
        documents.edit("k", json!({"document": document, "context": text(&read["context"])}));
        assert_eq!(documents.scan()["k"], json!({"own": number, "other": number}));
    }
}
