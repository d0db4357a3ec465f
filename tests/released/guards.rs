//! The stored guards of 0.9.0 keep their meaning, even if a new guard could not have their text.

use std::fs;

use serde_json::{Value, json};

use crate::support::{Cluster, http};
use crate::{Fixture, Source, open};

/// The name of a pair of guards in `unusual`, the documents for which their condition holds, and others.
fn unusual_conditions() -> [(&'static str, Value, Value); 12] {
    [
        // /note!=
        ("empty", json!([{"note": "a"}, {"note": null}]), json!([{"note": ""}, {}])),
        // /stage!=new or paid
        ("or", json!([{"stage": "new"}, {"stage": "paid"}]), json!([{"stage": "new or paid"}, {}])),
        // /city!=North York
        ("space", json!([{"city": "North"}, {"city": "York"}]), json!([{"city": "North York"}, {}])),
        // /city none-of North York
        ("space-in-list", json!([{"city": "North"}, {"city": "York"}, {}]), json!([{"city": "North York"}])),
        // /a='x'
        ("quotes", json!([{"a": "'x'"}]), json!([{"a": "x"}, {}])),
        // /tag none-of (a,b)
        ("parentheses", json!([{"tag": "a"}, {"tag": "b"}, {"tag": "(a,b)"}]), json!([{"tag": "(a"}, {"tag": "b)"}])),
        // /a=b /c=d
        ("two-paths", json!([{"a": "b /c=d"}]), json!([{"a": "b", "c": "d"}])),
        // /stage!=new,paid
        ("comma", json!([{"stage": "new"}, {"stage": "paid"}]), json!([{"stage": "new,paid"}])),
        // /open=True
        ("capital", json!([{"open": "True"}]), json!([{"open": true}])),
        // /sku=tea*
        ("wildcard", json!([{"sku": "tea*"}]), json!([{"sku": "tea"}, {"sku": "teapot"}])),
        // /a='x' or /city=North York
        ("in-expression", json!([{"a": "'x'"}, {"city": "North York"}]), json!([{"a": "x"}, {"city": "North"}])),
        // /items has (/sku='x' and /city=North York)
        (
            "in-element",
            json!([{"items": [{"sku": "'x'", "city": "North York"}]}]),
            json!([
                {"items": [{"sku": "x", "city": "North York"}]},
                {"items": [{"sku": "'x'"}, {"city": "North York"}]},
            ]),
        ),
    ]
}

/// A new user, who writes one keyspace over HTTP.
struct Writer {
    url: String,
    authorization: String,
}

impl Writer {
    fn new(cluster: &Cluster, name: &str, keyspace: &str) -> Self {
        cluster.at(1, &format!("user add {name} --write {keyspace}")).ok();
        let token = cluster.at(1, &format!("user token {name}")).ok().text();
        Self {
            url: format!("http://{}/v1/keyspaces/{keyspace}/keys", cluster.gateway(1, "http")),
            authorization: format!("Authorization: Bearer {}", token.trim()),
        }
    }

    /// Sends a write, and returns the guard that has rejected it.
    #[track_caller]
    fn rejecting_guard(&self, method: &str, key: &str, body: &str) -> Option<String> {
        let media_type = if method == "PATCH" { "merge-patch+json" } else { "json" };
        let content_type = format!("Content-Type: application/{media_type}");
        let headers = [self.authorization.as_str(), &content_type];
        let response = http::request(method, &format!("{}/{key}", self.url), &headers, body.as_bytes());
        let status = response.status;
        if (200..300).contains(&status) {
            return None;
        }
        let error: Value = serde_json::from_slice(&response.bytes()).unwrap();
        assert_eq!(status, 403, "{method} {key} {body}: {error}");
        Some(error["guard"].as_str().unwrap_or_else(|| panic!("{error}")).to_owned())
    }
}

fn check_unusual_guards(cluster: &Cluster) {
    let eve = Writer::new(cluster, "eve", "unusual");
    for (name, matching, others) in unusual_conditions() {
        let matching = matching.as_array().unwrap().iter().map(|fields| (fields, true));
        let others = others.as_array().unwrap().iter().map(|fields| (fields, false));
        for (number, (fields, holds)) in matching.chain(others).enumerate() {
            let document = |age: &str| {
                let mut document = fields.clone();
                document[age] = json!(name);
                document.to_string()
            };
            let expected = |age: &str| holds.then(|| format!("{age}-{name}"));
            let new_key = format!("new-{name}-{number}");
            assert_eq!(eve.rejecting_guard("PUT", &new_key, &document("new")), expected("new"), "{name}: {fields}");
            let old_key = format!("old-{name}-{number}");
            assert_eq!(eve.rejecting_guard("PUT", &old_key, &document("old")), None, "{name}: {fields}");
            assert_eq!(eve.rejecting_guard("DELETE", &old_key, ""), expected("old"), "{name}: {fields}");
        }
    }
}

#[test]
fn the_guards_of_0_9_0_with_unusual_values_reject_the_same_writes() {
    for source in Source::ALL {
        let cluster = open("0.9.0", source);
        assert_eq!(cluster.at(1, "guard list unusual --json").ok().json_lines().len(), 2 * unusual_conditions().len());
        check_unusual_guards(&cluster);
    }
}

#[test]
fn an_exported_schema_changes_nothing_in_a_cluster_of_0_9_0() {
    let released = fs::read_to_string(Fixture::unpack("0.9.0", "sled").directory.path().join("exported.toml")).unwrap();
    let cluster = open("0.9.0", Source::Sled);
    // The fixture has one document that is older than its declarations, which `schema apply` would convert.
    cluster.at(1, "merge convert shop").ok();
    let export = || cluster.at(1, "schema export").ok().text();
    let current = export();
    for schema in [&released, &current] {
        assert!(schema.contains("[keyspaces.unusual.guards.new-quotes]"), "{schema}");
        for option in [" --dry-run", "", " --prune"] {
            let applied = cluster.at_with_input(1, &format!("schema apply - --json{option}"), schema.as_bytes());
            assert_eq!(applied.ok().text(), "", "{option}");
            assert_eq!(export(), current, "{option}");
        }
    }
    check_unusual_guards(&cluster);
}

#[test]
fn the_guards_of_0_9_0_with_allow_on_each_and_expressions_still_apply() {
    let two_notes = |author| json!({"notes": [{"id": "a", "author": "max"}, {"id": "b", "author": author}]});
    let lines = json!({"items": [{"id": "a", "sku": "tea", "qty": 9}, {"id": "b", "sku": "jam", "qty": 10}]});
    let writes = [
        ("PUT", "new", json!({"stage": "paid"}), Some("start-as-new")),
        ("PUT", "new", json!({"stage": "new", "total": 501}), None),
        ("PATCH", "closed", json!({"total": 1}), Some("closed-keeps-all")),
        ("PATCH", "closed", json!({"rating": 5}), None),
        ("PATCH", "open", json!({"notes": []}), Some("notes-stay")),
        ("PATCH", "open", json!({"notes": [{"id": "a", "author": "eve"}]}), Some("notes-stay")),
        ("PATCH", "open", two_notes("max"), Some("true-author")),
        ("PATCH", "open", two_notes("eve"), None),
        ("PATCH", "open", json!({"total": 501}), Some("large-orders")),
        ("PATCH", "open", json!({"items": [{"id": "a", "sku": "tea", "qty": 10}]}), Some("large-orders")),
        ("PATCH", "open", lines, None),
        ("PATCH", "open", json!({"stage": "paid", "total": 500}), None),
    ];
    for source in Source::ALL {
        let cluster = open("0.9.0", source);
        let eve = Writer::new(&cluster, "eve", "tickets");
        for (method, key, body, guard) in &writes {
            assert_eq!(eve.rejecting_guard(method, key, &body.to_string()).as_deref(), *guard, "{key}: {body}");
        }
        cluster.at(1, r#"guard try tickets closed --as eve --group managers --patch {"total":501}"#).ok();
        assert_eq!(eve.rejecting_guard("DELETE", "closed", ""), None);
    }
}

#[test]
fn an_undo_of_a_drop_restores_the_unusual_guards_of_0_9_0() {
    let cluster = open("0.9.0", Source::Sled);
    let dropped = cluster.at(1, "keyspace drop unusual --yes --json").ok().json();
    cluster.at(1, &format!("undo {} --yes", dropped["gtid"].as_str().unwrap())).ok();
    check_unusual_guards(&cluster);
}
