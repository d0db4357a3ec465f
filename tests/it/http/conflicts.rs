//! Conflicts between two nodes, and their review.

use serde_json::json;

use crate::http::api::{Sites, column, text};
use crate::support::gateways;

fn conflict(sites: &Sites, path: &str, values: [&str; 2]) -> String {
    sites.partition(|| (1..).zip(values).for_each(|(id, value)| _ = sites.admin(id).put(path, value).ok()));
    format!("/conflicts/{}", text(&sites.admin(2).get("/conflicts?state=open,merged").ok()["items"][0]["id"]))
}

#[test]
fn a_conflict_shows_both_values_and_a_write_with_its_context_resolves_it_everywhere() {
    let (sites, path) = (Sites::start(2, ""), "/keyspaces/mv/keys/cart");
    conflict(&sites, path, ["apples", "pears"]);
    let nodes = [sites.admin(1), sites.admin(2)];
    nodes.iter().for_each(|node| assert_eq!(node.values(path), ["apples", "pears"]));
    let read = nodes[0].raw().get(path).fails(409, "multiple-values");
    let writer = nodes[1].with("Polyarch-Context", read.header("polyarch-context"));
    writer.put(path, "both").ok();
    sites.converge();
    nodes.iter().for_each(|node| assert_eq!(node.values(path), ["both"]));
    writer.put(path, "late").ok();
    assert_eq!(nodes[1].values(path), ["both", "late"], "a context replaces only what its read returned");
}

#[test]
fn a_reviewer_claims_resolves_and_restores() {
    let sites = Sites::start(2, "");
    let (ada, admin) = (sites.user("ada", json!({"grants": [{"access": "write", "keyspace": "*"}]})), sites.admin(1));
    let values = [r#"{"a":1,"b":1}"#, r#"{"a":2,"b":2}"#];
    for path in &["lww", "mv", "doc"].map(|kind| format!("/keyspaces/{kind}/keys/a%2F%ff")) {
        let id = conflict(&sites, path, values);
        let shown = ada.get(&id).ok();
        let gtids = column(&shown["conflicts"][0]["values"], "gtid");
        let (resolve, decision) = (format!("{id}/resolve"), json!({"context": shown["context"], "sibling": gtids[0]}));
        admin.post(&format!("{id}/claim"), json!({})).ok();
        ada.post(&resolve, decision.clone()).fails(409, "claimed");
        ada.post(&format!("{id}/claim"), json!({"take_over": true})).ok();
        ada.post(&resolve, decision.clone()).ok();
        admin.post(&resolve, decision).fails(409, "no-conflict");
        sites.converge();
        assert_eq!(sites.admin(2).values(path), [values[0]]);
        assert_eq!(sites.admin(2).get(&id).ok()["conflicts"][0]["settled_by"]["reviewer"], "ada");
        ada.post(&format!("{id}/restore"), json!({"gtid": gtids[1]})).ok();
        // The resolution is a later write, so it stays.
        let expected = if path.contains("/mv/") { &values[..] } else { &values[1..] };
        assert_eq!(ada.values(path), expected);
        let unresolved = ada.get(&id).ok();
        assert_eq!(column(&unresolved["conflicts"][0]["values"], "gtid").len(), 2);
        assert!(unresolved["conflicts"][0]["settled_by"].is_null(), "{unresolved}");
        let decision = json!({"context": unresolved["context"], "value": values[1]});
        ada.post(&resolve, decision).ok();
    }
    let page = admin.get("/conflicts?limit=1").ok();
    assert_eq!(json!([column(&page["items"], "keyspace"), page["has_more"]]), json!([["doc"], true]));
}

#[test]
fn the_document_that_was_read_resolves_all_its_fields() {
    let (sites, path) = (Sites::start(2, ""), "/keyspaces/doc/keys/k");
    let (id, api) = (conflict(&sites, path, [r#"{"a":1,"b":{"c":1}}"#, r#"{"a":2,"b":2}"#]), sites.admin(1));
    let shown = api.get(&id).ok();
    let document = text(&shown["siblings"][0]["value"]);
    api.post(&format!("{id}/resolve"), json!({"context": shown["context"], "value": document})).ok();
    assert_eq!(api.get("/conflicts?state=open").ok()["items"], json!([]));
    assert_eq!(api.values(path), [document]);
}

#[test]
fn a_conflict_in_a_redis_hash_is_resolved_by_field() {
    let (sites, path) =
        (Sites::start(2, &gateways::settings("redis", "anonymous_role = 'write'")), "/keyspaces/redis-0/keys/h");
    let hset = |id: u32, field: &str| {
        let mut client = redis::Client::open(format!("redis://{}", sites.cluster.gateway(id, "redis"))).unwrap();
        redis::cmd("HSET").arg("h").arg(field).arg(id).exec(&mut client).unwrap();
    };
    sites.partition(|| [(1, "f"), (2, "f"), (2, "g")].into_iter().for_each(|(id, field)| hset(id, field)));
    let api = sites.admin(1);
    assert_eq!(api.get("/keyspaces/redis-0").ok()["kind"], "redis");
    assert_eq!(column(&api.get("/keyspaces/redis-0/keys").ok()["items"], "key"), ["h"]);
    let id = format!("/conflicts/{}", text(&api.get("/conflicts").ok()["items"][0]["id"]));
    let shown = api.get(&id).ok();
    let gtids = column(&shown["conflicts"][0]["values"], "gtid");
    api.post(&format!("{id}/resolve"), json!({"context": shown["context"], "sibling": gtids[0]})).ok();
    assert_eq!(api.raw().get(path).ok()["fields"], json!({"f": "1", "g": "2"}));
    api.post(&format!("{id}/restore"), json!({"gtid": gtids[1]})).ok();
    assert_eq!(api.raw().get(path).ok()["fields"], json!({"f": "2", "g": "2"}));
}
