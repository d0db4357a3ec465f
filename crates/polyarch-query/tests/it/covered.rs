//! Totals and reports from the entries of an index, and the keys of live views, against a scan of the documents.

use std::collections::BTreeSet;

use polyarch_crdt::query::Parser;
use polyarch_model::api::query::QueryPage;
use polyarch_query::{Source, scanned_keys};
use proptest::collection::vec;
use proptest::option;
use proptest::prelude::*;
use proptest::sample::{select, subsequence};
use serde_json::{Value, json};

use super::divided::Threads;
use super::documents::Documents;

const PATHS: [&str; 3] = ["/at", "/shop", "/n"];

fn one_of(values: Value) -> impl Strategy<Value = Value> {
    let Value::Array(values) = values else { unreachable!() };
    select(values)
}

/// Most values are usual ones, which an entry shows completely.
fn document() -> impl Strategy<Value = Value> {
    let member = |usual, odd| option::weighted(0.9, prop_oneof![9 => one_of(usual), 1 => one_of(odd)]);
    let at = member(
        json!(["2026-02-28T23:30:00Z", "2026-03-01T00:00:00.000Z", "2026-03-01T18:20:00Z", "2026-03-01", "2026-04-09"]),
        json!(["2026-03-01T00:30:00+01:00", "2026-03-09T01:00:00+01:00", "2026-03-01 10:00", "soon", null, 3]),
    );
    let shop = member(json!(["north", "south", "", "7"]), json!(["North", null, 7, 7.0, true, ["a"], "x".repeat(300)]));
    let n = member(json!([0, 1, -2, 19.99, -0.07, 1e-7, 3e12]), json!(["12.50", "x", null, 1e300, u64::MAX, [1]]));
    (at, shop, n).prop_map(|(at, shop, n)| {
        [("at", at), ("shop", shop), ("n", n)].into_iter().filter_map(|(name, one)| Some((name, one?))).collect()
    })
}

fn conditions() -> impl Strategy<Value = Vec<Value>> {
    let is = |path: &str, op: &str, value: Value| json!({"path": path, "op": op, "value": value});
    let all = vec![
        is("/at", "eq", json!("2026-03")),
        is("/at", "gte", json!("2026-03-01")),
        is("/at", "lt", json!("2026-03-01T12:00:00Z")),
        is("/shop", "in", json!(["north", "7"])),
        is("/shop", "ne", json!("south")),
        is("/n", "gt", json!(0)),
        is("/n", "nin", json!([1])),
        json!({"path": "/shop", "op": "exists"}),
        is("", "any", json!([[is("/n", "lte", json!(0))], [is("/shop", "eq", json!("south"))]])),
    ];
    subsequence(all, 0..3)
}

fn query() -> impl Strategy<Value = (&'static str, Value)> {
    let totals = (option::of(select(&PATHS[..])), option::of(Just("/n")))
        .prop_map(|(by, sum)| ("totals", json!({"by": by, "sum": sum})));
    let by = subsequence(&["/shop", "/n", "/at", "/at:hour", "/at:day", "/at:month"][..], 0..3);
    let zone = option::of(select(&["Europe/Paris", "Asia/Kathmandu"][..]));
    let report = (by, zone, subsequence(&["sum", "avg", "min", "max"][..], 0..4)).prop_map(|(by, zone, functions)| {
        let mut query = json!({"by": by, "zone": zone});
        functions.into_iter().for_each(|function| query[function] = json!(["/n"]));
        ("report", query)
    });
    let others = one_of(json!([{}, {}, {"prefix": "1"}, {"start": "03"}, {"defaults": {"/shop": "North", "/n": 1}}]));
    (prop_oneof![totals, report], conditions(), others).prop_map(|((route, mut query), conditions, others)| {
        query["where"] = conditions.into();
        query.as_object_mut().unwrap().extend(others.as_object().unwrap().clone());
        (route, query)
    })
}

/// The types follow the documents, so that some values do not fit.
fn stored(documents: Vec<Value>, types: &[(&str, &str)], has_expired: bool) -> Documents {
    let stored = Documents::new();
    stored.fill(documents.into_iter().enumerate().map(|(key, document)| (format!("{key:02}"), document)));
    types.iter().for_each(|(path, declared)| stored.declare(path, declared));
    if has_expired {
        stored.expire("00");
    }
    stored
}

fn warnings(page: &QueryPage) -> BTreeSet<(&str, &str)> {
    page.warnings.iter().map(|warning| (warning.path.as_str(), warning.cause.code())).collect()
}

proptest! {
    #[test]
    fn an_index_gives_the_totals_and_reports_of_a_scan(
        documents in vec(document(), 1..24),
        types in subsequence(&[("/at", "@time"), ("/n", "@number"), ("/shop", "@text")][..], 0..=3),
        has_expired in any::<bool>(),
        index in Just(PATHS.to_vec()).prop_shuffle(),
        queries in vec(query(), 8),
    ) {
        let documents = stored(documents, &types, has_expired);
        let run = |(route, query): &(&str, Value)| documents.try_page(route, query).unwrap();
        let scanned: Vec<QueryPage> = queries.iter().map(run).collect();
        documents.add_index(&index);
        documents.threads.set(Threads::SEVERAL[2]);
        for (query, expected) in queries.iter().zip(scanned) {
            let page = run(query);
            prop_assert_eq!((&page.totals, &page.rows), (&expected.totals, &expected.rows), "{:?}", query);
            // Without conditions, both meet all values.
            if query.1["where"] == json!([]) {
                prop_assert_eq!(warnings(&page), warnings(&expected), "{:?}", query);
            }
        }
    }

    #[test]
    fn a_view_lists_the_keys_of_its_query(
        documents in vec(document(), 1..24),
        conditions in conditions(),
        limit in 1..9_usize,
        is_over in any::<bool>(),
    ) {
        let documents = stored(documents, &[("/at", "@time")], false);
        let query = json!({"where": conditions, "limit": 100});
        let mut keys = Vec::new();
        documents.with_source(|source| {
            let conditions = super::json::query("find", &query).conditions;
            let filter = Parser::new(source.declarations(), &[]).unwrap().filter(&conditions).unwrap();
            let mut next = Some(bytes::Bytes::new());
            while let Some(after) = next {
                let found;
                (found, next) = scanned_keys(source, &filter, (b"", Some(&after)), limit, &|| is_over).unwrap();
                keys.extend(found.iter().map(|key| String::from_utf8_lossy(key).into_owned()));
            }
        });
        prop_assert_eq!(keys, documents.keys(&query));
    }
}

#[test]
fn a_report_of_a_month_reads_only_the_documents_with_deadlines() {
    let order =
        |n: u32| json!({"at": format!("2026-0{}-01T00:0{}:00.000Z", 2 + n % 2, n % 10), "shop": n % 3, "n": 0.1});
    let documents = stored((0..60).map(order).collect(), &[("/at", "@time"), ("/n", "@number")], false);
    documents.add_index(&PATHS);
    documents.expire("01");
    let query = json!({"where": [{"path": "/at", "value": "2026-03"}], "by": ["/at:day", "/shop"], "sum": ["/n"]});
    let page = documents.try_page("report", &query).unwrap();
    assert_eq!(super::reports::lines(&page.rows), ["2026-03-01 0 10 1", "2026-03-01 1 9 0.9", "2026-03-01 2 10 1"]);
    assert_eq!(page.examined, 1);
}
