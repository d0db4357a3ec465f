//! The results and costs of single queries, with literal expectations.

use serde_json::{Value, json};

use super::documents::Documents;
use crate::http::api::{Sites, text};

/// Runs `check` without indexes, and then with each index alone.
fn with_each_index(documents: &Documents, indexes: &[&[&str]], check: impl Fn()) {
    check();
    for index in indexes {
        documents.add_index(index);
        check();
        documents.remove_index(index);
    }
}

#[test]
fn values_compare_within_their_type_and_a_missing_field_hides_no_document() {
    let sites = Sites::start(1, "");
    let documents = Documents::at(sites.admin(1));
    documents.fill_from(&json!({
        "absent": {"w": 1}, "null": {"v": null}, "false": {"v": false}, "nine": {"v": 9}, "float": {"v": 20.0},
        "integer": {"v": 20}, "even": {"v": 9_007_199_254_740_992_u64}, "odd": {"v": 9_007_199_254_740_993_u64},
        "text": {"v": "20"}, "array": {"v": [20, 20.0, 1]}, "object": {"v": {"op": "exists"}},
    }));
    let matching = |path: &str, operator: &str, value: Value| {
        documents.keys(&json!({"where": [{"path": path, "op": operator, "value": value}], "limit": 1})).join(" ")
    };
    with_each_index(&documents, &[&["/v"], &["/v", "/missing"], &["/missing", "/v"], &["/v/*"]], || {
        let sorted = documents.keys(&json!({"sort": "/v", "limit": 4})).join(" ");
        assert_eq!(sorted, "absent null false nine float integer even odd text array object");
        assert_eq!(matching("/v", "eq", json!(20)), "float integer");
        assert_eq!(matching("/v", "eq", json!(null)), "null");
        assert_eq!(matching("/v", "gt", json!(9_007_199_254_740_992_u64)), "odd");
        assert_eq!(matching("/v", "lt", json!(20)), "nine");
        assert_eq!(matching("/v", "ne", json!(20)), "array even false nine null object odd text");
        assert_eq!(matching("/v", "in", json!([])), "");
        assert_eq!(matching("/v", "eq", json!({"op": "exists"})), "object");
        assert_eq!(matching("/v/*", "gte", json!(0)), "array");
    });
}

#[test]
fn ties_and_long_values_keep_their_order_across_pages_in_both_directions() {
    let sites = Sites::start(1, "");
    let documents = Documents::at(sites.admin(1));
    let long = |end: &str| json!({"kind": 1, "v": "x".repeat(300) + end});
    let tie = json!({"kind": 1, "v": "a"});
    documents.fill_from(
        &json!({"k": tie, "k0": tie, "k00": tie, "k1": tie, "a": long("3"), "b": long("1"), "c": long("2")}),
    );
    with_each_index(&documents, &[&["/v"], &["/kind"], &["/kind", "/v"], &["/v", "/kind"]], || {
        let conditions = json!([{"path": "/kind", "value": 1}]);
        for (reverse, expected) in [(false, "k k0 k00 k1 b c a"), (true, "a c b k1 k00 k0 k")] {
            for limit in [1, 3] {
                let query = json!({"where": conditions, "sort": "/v", "reverse": reverse, "limit": limit});
                assert_eq!(documents.keys(&query).join(" "), expected, "{query}");
            }
        }
    });
}

#[test]
fn a_query_reads_only_the_candidates_of_its_best_index() {
    let sites = Sites::start(1, "");
    let documents = Documents::at(sites.admin(1));
    documents.fill((0..200).map(|n| (format!("{n:03}"), json!({"customer": n % 10, "created": n}))));
    let customer = json!({"path": "/customer", "value": 3});
    let newest = json!({"where": [customer], "sort": "/created", "reverse": true, "limit": 2});
    let between = json!({"limit": 100, "where": [
        {"path": "/created", "op": "gte", "value": 100}, {"path": "/created", "op": "lt", "value": 120}, customer,
    ]});
    assert_eq!(documents.run(&between).examined(), 200);
    documents.add_index(&["/created"]);
    let pages = documents.run(&between);
    assert_eq!((pages.index(), pages.examined()), (&json!(["/created"]), 20));
    documents.add_index(&["/customer", "/created"]);
    let pages = documents.run(&between);
    assert_eq!((pages.index(), pages.examined()), (&json!(["/customer", "/created"]), 2));
    assert_eq!(pages.keys(), ["103", "113"]);
    assert_eq!(documents.run(&newest).examined(), 20);

    documents.delete("103");
    documents.put("113", &json!({"customer": 4, "created": 113}));
    let pages = documents.run(&between);
    assert_eq!((pages.keys().len(), pages.examined()), (0, 0));
    for index in documents.indexes() {
        assert_eq!((text(&index["state"]), index["entries"].as_u64()), ("ready", Some(199)));
        assert!(index["bytes"].as_u64().unwrap() > 0);
    }
}

#[test]
fn a_sum_is_exact_and_a_document_counts_once_in_each_of_its_groups() {
    let sites = Sites::start(1, "");
    let documents = Documents::at(sites.admin(1));
    documents.fill_from(&json!({
        "a": {"n": 0.1, "tags": ["x", "x", "y"]}, "b": {"n": 0.2, "tags": ["x"]}, "c": {"n": "5", "tags": [null]},
        "d": {"n": 7}, "e": {"big": u64::MAX}, "f": {"big": u64::MAX},
    }));
    let expected = json!([
        {"count": 3, "sum": 7}, {"group": null, "count": 1, "sum": 0},
        {"group": "x", "count": 2, "sum": 0.3}, {"group": "y", "count": 1, "sum": 0.1},
    ]);
    assert_eq!(*documents.run(&json!({"sum": "/n", "by": "/tags/*"})).totals(), expected);
    assert_eq!(*documents.run(&json!({"prefix": "z"})).totals(), json!([{"count": 0}]));
    let body = documents.post("totals", json!({"sum": "/big"})).is(200).text();
    assert!(body.contains(r#""sum":36893488147419103230"#), "{body}");
}

#[test]
fn a_result_can_be_edited_and_saved_with_its_context() {
    let sites = Sites::start(1, "");
    let documents = Documents::at(sites.admin(1));
    documents.put("k", &json!({"stage": "new", "note": "a"}));
    let found = documents.post("find", json!({"where": [{"path": "/stage", "value": "new"}]})).ok();
    documents.edit("k", json!({"patch": {"note": "b"}}));
    documents.edit("k", json!({"document": {"stage": "paid", "note": "a"}, "context": found["items"][0]["context"]}));
    let items = &documents.post("find", json!({"context": false})).ok()["items"];
    assert_eq!(*items, json!([{"key": "k", "document": {"stage": "paid", "note": "b"}}]));
}
