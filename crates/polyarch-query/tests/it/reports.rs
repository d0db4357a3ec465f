//! Reports with literal expectations, their warnings and their limits.

use polyarch_model::api::Refusal;
use polyarch_model::api::query::{QueryFault, ReportError, ReportRow};
use serde_json::{Value, json};

use super::allocator::measured;
use super::documents::Documents;

pub(super) fn rows(documents: &Documents, query: &Value) -> Vec<ReportRow> {
    let mut query = query.clone();
    loop {
        let page = documents.try_page("report", &query).unwrap();
        if page.next.is_none() {
            return page.rows;
        }
        query["after"] = super::json::page(&page)["next"].take();
    }
}

pub(super) fn lines(rows: &[ReportRow]) -> Vec<String> {
    let line = |row: &ReportRow| {
        let group = row.group.iter().map(|text| String::from_utf8_lossy(text).replace('"', ""));
        Vec::from_iter(group.chain([row.count.to_string()]).chain(row.values.iter().map(ToString::to_string))).join(" ")
    };
    rows.iter().map(line).collect()
}

/// Each expectation has the rows, and then the warnings.
#[track_caller]
fn check(documents: &Documents, cases: &[(Value, &str)]) {
    for (query, expected) in cases {
        let page = documents.try_page("report", query).unwrap();
        let mut found = lines(&page.rows);
        found.extend(page.warnings.iter().map(|warning| warning.cause.code().to_owned()));
        assert_eq!(found.join(", "), *expected, "{query}");
    }
}

#[test]
fn conditions_select_elements_and_no_value_counts_twice_in_a_group() {
    let documents = Documents::new();
    documents.fill_from(&json!({
        "1": {"total": 5, "tags": ["a", "a"], "items": [{"sku": "tea", "qty": 1}, {"sku": "jam", "qty": 10}]},
        "2": {"total": 7, "items": [{"sku": "tea", "qty": 2, "with": ["x", "y", "x"]}, {"sku": "tea", "qty": 4, "with": ["x"]}]},
    }));
    let tea = json!({"path": "/items/*/sku", "value": "tea"});
    let several = json!({"path": "/items", "op": "element", "value": [{"path": "/qty", "op": "gt", "value": 2}]});
    let either = json!({"path": "", "op": "any", "value": [[{"path": "/items/*/qty", "value": 1}], [{"path": "/total", "value": 7}]]});
    let sums = ["/items/*/qty", "/total"];
    check(
        &documents,
        &[
            (json!({"where": [tea], "sum": sums, "prefix": "1"}), "1 1 5"),
            (json!({"where": [several], "sum": sums}), "2 14 12"),
            (json!({"where": [either], "sum": sums}), "2 7 12"),
            (json!({"where": [tea, several], "by": ["/items/*/sku"], "sum": sums}), "tea 1 4 7, no-element"),
            (json!({"where": [tea, several], "sum": sums, "prefix": "1"}), "1 0 5, no-element"),
            (json!({"by": ["/items/*/with/*"], "sum": sums}), "null 1 11 5, x 1 6 7, y 1 2 7"),
            (json!({"where": [tea], "by": ["/tags/*"], "sum": sums}), "null 1 6 7, a 1 1 5"),
            (json!({"by": ["/items/*/sku"], "sum": ["/items/*/n"], "defaults": {"/items/*/n": 1}}), "jam 1 1, tea 2 3"),
        ],
    );
}

#[test]
fn a_condition_on_another_list_is_not_repeated_for_each_element() {
    let documents = Documents::new();
    documents.fill_from(&json!({"1": {"a": vec![1; 3_000], "b": Value::from_iter(0..3_000)}}));
    check(&documents, &[(json!({"where": [{"path": "/b/*", "value": 2_999}], "sum": ["/a/*"]}), "1 3000")]);
}

#[test]
fn values_that_a_report_cannot_use_cause_warnings() {
    let documents = Documents::new();
    documents.fill_from(&json!({
        "a": {"at": "2026-03-01T00:30:00+01:00", "n": "120", "a:day": [1]},
        "b": {"at": "2026-02-28T23:45:00Z", "n": 9},
        "c": {"at": "2026-03-01", "n": null},
        "d": {"at": "2026-03-01 10:00", "n": 2},
    }));
    let march = json!({"path": "/at", "op": "gte", "value": "2026-03"});
    check(
        &documents,
        &[
            (json!({"by": ["/at:month"]}), "null 1, 2026-02 2, 2026-03 1, not-a-time, missing-zone"),
            (json!({"by": ["/at:day"], "zone": "-05:00", "end": "d"}), "2026-02-28 2, 2026-03-01 1"),
            (json!({"by": ["/at:hour"], "end": "d"}), "2026-02-28T23:00:00+00:00 2, 2026-03-01 1"),
            (json!({"where": [march], "zone": "Europe/Paris", "prefix": "b"}), "0, time-as-string"),
            (json!({"min": ["/at"], "max": ["/at"]}), "4 2026-03-01T00:30:00+01:00 2026-03-01, other-type"),
            (json!({"avg": ["/n"], "max": ["/n"]}), "4 5.5 9, number-as-string"),
            (json!({"by": ["/at:days"]}), "null 4, missing-path"),
            (json!({"by": ["/a:day:value"]}), "null 3, [1] 1, array"),
        ],
    );
}

#[test]
fn a_missing_path_with_a_colon_gets_advice_on_its_spelling() {
    let documents = Documents::new();
    documents.fill_from(&json!({"1": {"at": "2026-03-01"}}));
    for (path, advice) in [("/dc:a.b", "`/dc:a/b`"), ("/dc:a", "its spelling"), ("/at:day", "Only the groups")] {
        let page = documents.try_page("report", &json!({"max": [path]})).unwrap();
        let message = page.warnings[0].message("sales");
        assert!(message.contains(advice), "{message}");
    }
}

#[test]
fn types_and_deadlines_apply_and_a_cursor_belongs_to_its_report() {
    let documents = Documents::new();
    documents.declare("/name", "@text");
    documents.declare("/n", "@number");
    documents.fill_from(&json!({
        "a": {"name": "zoé", "n": "20000000000000000.0000000000004"}, "b": {"name": "Zoe", "n": 3}, "c": {"n": 1},
    }));
    documents.expire("c");
    let mut query = json!({"by": ["/name"], "avg": ["/n"], "min": ["/n"]});
    check(&documents, &[(query.clone(), "Zoe 2 10000000000000001.5000000000002 3")]);
    documents.steps_max.set(1);
    query["after"] = documents.page("report", &query)["next"].take();
    query["zone"] = json!("Asia/Tokyo");
    assert_eq!(QueryFault::of(&documents.try_page("report", &query).unwrap_err()), Some(QueryFault::Cursor));
}

#[test]
fn a_request_past_a_limit_is_rejected_without_any_document() {
    let documents = Documents::new();
    check(&documents, &[(json!({"by": vec!["/*/*/*/*"; 4], "sum": vec!["/a"; 16]}), "")]);
    for (query, error) in [
        (json!({"by": vec!["/a"; 5]}), ReportError::TooManyPaths),
        (json!({"sum": vec!["/a"; 16], "max": ["/a"]}), ReportError::TooManyPaths),
        (json!({"avg": ["/*/*/*/*/*"]}), ReportError::TooManyWildcards("/*/*/*/*/*".into())),
        (json!({"by": ["/a/*", "/b/*/c"]}), ReportError::SeparateLists("/a/*".into(), "/b/*".into())),
        (json!({"zone": "UTC+1"}), ReportError::UnknownZone("UTC+1".into())),
        (json!({"zone": "x".repeat(1 << 20)}), ReportError::UnknownZone("x".repeat(64))),
        (json!({"top": 1}), ReportError::InvalidTop),
    ] {
        assert_eq!(documents.try_page("report", &query), Err(Refusal::Report(error)));
    }
}

#[test]
fn groups_and_elements_past_their_limits_end_a_report_in_bounded_memory() {
    let documents = Documents::new();
    documents.fill_from(&json!({
        "a": {"list": Value::from_iter(0..100_000), "n": 1e300},
        "b": {"list": [-1], "text": "x".repeat(16 << 10)},
        "c": {"one": Value::from_iter(0..2_000), "other": vec!["x".repeat(8_000); 100]},
    }));
    assert_eq!(rows(&documents, &json!({"by": ["/list/*"], "prefix": "a"})).len(), 100_000);
    for (query, cause) in [
        (json!({"by": ["/list/*"], "top": 1}), "100000 groups"),
        (json!({"by": ["/list/*"], "sum": vec!["/n"; 16], "prefix": "a"}), "8388608 bytes"),
        (json!({"by": ["/text"]}), "exceeds 16384 bytes"),
        (json!({"by": ["/one/*"], "sum": ["/other/*"]}), "steps for the document `c`"),
    ] {
        let (error, usage) = measured(|| documents.try_page("report", &query).unwrap_err());
        assert!(error.to_string().contains(cause), "{error}");
        assert_eq!(QueryFault::of(&error), Some(QueryFault::Limit));
        assert!(usage.peak_bytes < 100 << 20, "{query}: {}", usage.peak_bytes);
    }
}
