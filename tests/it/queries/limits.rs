//! Invalid queries and indexes, and the limits of valid ones.

use serde_json::json;

use super::documents::Documents;
use crate::http::api::{Reply, Sites, text};

#[track_caller]
fn assert_malformed(reply: Reply, cause: &str) {
    let problem = reply.fails(400, "malformed").json();
    assert!(text(&problem["detail"]).contains(cause), "`{cause}` is not in {problem}");
}

#[test]
fn an_invalid_query_is_rejected_with_its_cause() {
    let sites = Sites::start(1, "");
    let documents = Documents::at(sites.admin(1));
    let conditions = [
        (json!({"path": "name", "value": 1}), "`name` is not a path"),
        (json!({"path": "/a~2", "value": 1}), "is not a path"),
        (json!({"path": "/**", "value": 1}), "is not a path"),
        (json!({"path": "/a"}), "needs a value"),
        (json!({"path": "/a", "op": "exists", "value": null}), "takes no value"),
        (json!({"path": "/a", "op": "like", "value": 1}), "like"),
        (json!({"path": "/a", "op": "in", "value": 1}), "must be an array"),
        (json!({"path": "/a", "op": "in", "value": vec![1; 1_001]}), "at most 1000 values"),
        (json!({"path": "/a", "op": "prefix", "value": 1}), "must be a string"),
    ];
    for (condition, cause) in conditions {
        for route in ["find", "totals"] {
            assert_malformed(documents.post(route, json!({"where": [condition]})), cause);
        }
    }
    let requests = [
        ("find", json!({"where": vec![json!({"path": "/a", "value": 1}); 33]}), "at most 32 conditions"),
        ("find", json!({"sort": "/tags/*"}), "cannot have `*`"),
        ("find", json!({"limit": 1_001}), "limit"),
        ("find", json!({"selector": {}}), "selector"),
        ("find", json!({"sort": "/a", "after": "AAAA"}), "cursor"),
        ("totals", json!({"sum": "/*/*/*/*/*"}), "too many `*`"),
        ("indexes", json!({"paths": []}), "1 to 4 paths"),
        ("indexes", json!({"paths": ["/a/*", "/b/*"]}), "at most one path"),
        ("indexes", json!({"paths": ["/a", "/a"]}), "each path once"),
        ("indexes/remove", json!({"paths": ["/a"]}), "no index with these paths"),
    ];
    for (route, body, cause) in requests {
        assert_malformed(documents.post(route, body), cause);
    }
    assert_malformed(documents.api.get("/changes?keyspace=doc&where=%5B%5D"), "state");
    assert_malformed(documents.api.get("/changes?keyspace=doc&state&where=1"), "where");
    for (route, body) in [("find", json!({})), ("totals", json!({})), ("indexes", json!({"paths": ["/a"]}))] {
        documents.api.post(&format!("/keyspaces/lww/{route}"), body.clone()).fails(422, "wrong-kind");
        documents.api.post(&format!("/keyspaces/missing/{route}"), body).fails(404, "unknown-keyspace");
    }

    documents.fill_from(&json!({"a": {"n": 1}, "b": {"n": 2}, "c": {"n": 3}}));
    let next = documents.post("find", json!({"sort": "/n", "limit": 1})).ok()["next"].take();
    assert_malformed(documents.post("find", json!({"sort": "/n", "reverse": true, "after": next})), "cursor");
    assert_eq!(documents.keys(&json!({"sort": "/n", "limit": 5, "after": next})), ["b", "c"]);
}

#[test]
fn each_kind_of_error_has_its_code() {
    let sites = Sites::start(1, "");
    let documents = Documents::at(sites.admin(1));
    let deep = (0..5).fold(json!([]), |inner, _| json!([{"path": "", "op": "any", "value": [inner]}]));
    for (query, reason) in [
        (json!({"where": deep}), "query-limit"),
        (json!({"limit": 1001}), "query-limit"),
        (json!({"limit": 0}), "invalid-query"),
        (json!({"after": "nil"}), "invalid-cursor"),
        (json!({"where": [{"path": "/a", "op": "like"}]}), "invalid-query"),
        (json!({"skip": 100_001}), "query-limit"),
        (json!({"order": vec!["/a"; 9]}), "query-limit"),
        (json!({"sort": "/a", "skip": 10_000}), "missing-index"),
        (json!({"sort": "/a", "after": "AAAA"}), "invalid-cursor"),
        (json!({"where": [{"path": "", "op": "any", "value": [[{"value": 1}]]}]}), "invalid-query"),
        (json!({"where": [{"path": "/a", "op": "element", "value": [{"path": "b", "value": 1}]}]}), "invalid-query"),
    ] {
        assert_eq!(documents.post("find", query.clone()).fails(400, "malformed").json()["reason"], reason, "{query}");
    }
    for (parameters, cause) in
        [("sort=/a", "needs a limit"), ("limit=1001", "from 1 to 1000"), ("key=", "needs that key")]
    {
        assert_malformed(documents.api.get(&format!("/changes?keyspace=doc&state&{parameters}")), cause);
    }
}
