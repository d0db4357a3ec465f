//! The order of results, with literal expectations.

use serde_json::{Value, json};

use super::documents::Documents;

/// Runs `check` without indexes, and then with each index alone.
pub(super) fn with_each_index(documents: &Documents, indexes: &[&[&str]], check: impl Fn()) {
    check();
    for index in indexes {
        documents.add_index(index);
        check();
        documents.remove_index(index);
    }
}

#[test]
fn values_compare_within_their_type_and_a_missing_field_hides_no_document() {
    let documents = Documents::new();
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
    let documents = Documents::new();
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
fn totals_group_and_add_only_the_elements_that_meet_their_conditions() {
    let documents = Documents::new();
    documents.fill_from(&json!({
        "1": {"items": [{"sku": "tea", "qty": 1}, {"sku": "jam", "qty": 10}]},
        "2": {"items": [{"sku": "tea", "qty": 2}, {"sku": "tea", "qty": 4}, {"qty": 100}]},
    }));
    let element = json!({"path": "/items", "op": "element", "value": [{"path": "/sku", "value": "tea"}]});
    let conditions = [json!({"path": "/items/*/sku", "value": "tea"}), element];
    let (qty, sku) = ("/items/*/qty", "/items/*/sku");
    let check = |query: Value, totals: Value| {
        let page = documents.page("totals", &query);
        assert_eq!((&page["totals"], &page["warnings"]), (&totals, &json!([])), "{query}");
    };
    with_each_index(&documents, &[&[sku]], || {
        for tea in &conditions {
            check(json!({"where": [tea], "sum": qty}), json!([{"count": 2, "sum": 7.0}]));
            check(json!({"where": [tea], "sum": qty, "by": sku}), json!([{"group": "tea", "count": 2, "sum": 7.0}]));
            check(json!({"where": [tea], "by": sku}), json!([{"group": "tea", "count": 2, "sum": null}]));
        }
        let totals = json!([
            {"count": 1, "sum": 100.0}, {"group": "jam", "count": 1, "sum": 10.0}, {"group": "tea", "count": 2, "sum": 7.0},
        ]);
        check(json!({"sum": qty, "by": sku}), totals);
    });
}

#[test]
fn a_count_from_an_index_has_the_groups_of_the_elements() {
    let documents = Documents::new();
    let both = json!({"tags": ["a", "b"], "items": [{"sku": "tea"}, {}]});
    documents.fill_from(&json!({"1": both, "2": both, "3": both}));
    let counts = |query: Value| {
        let page = documents.page("totals", &query);
        Value::from_iter(page["totals"].as_array().unwrap().iter().map(|one| json!([one["group"], one["count"]])))
    };
    with_each_index(&documents, &[&["/tags/*"], &["/items/*/sku"]], || {
        assert_eq!(counts(json!({"by": "/tags/*"})), json!([["a", 3], ["b", 3]]));
        assert_eq!(counts(json!({"by": "/tags/*", "where": [{"path": "/tags/*", "value": "a"}]})), json!([["a", 3]]));
        assert_eq!(counts(json!({"by": "/items/*/sku"})), json!([[null, 3], ["tea", 3]]));
    });
}
