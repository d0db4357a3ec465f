//! The results and costs of single queries.

use serde_json::json;

use super::documents::Documents;
use super::generator::Generator;
use super::pages::Pages;
use crate::http::api::Sites;
use crate::support::writers::Rng;

/// The tests of `polyarch-query` run many more. These cover the API's options, the updates of indexes and the rendering.
#[test]
fn queries_with_every_option_equal_a_filtered_scan() {
    let sites = Sites::start(1, "");
    let documents = Documents::at(sites.admin(1));
    let mut rng = Rng::from_environment().1;
    let mut generator = Generator::new(move || rng.next());
    generator.populate(&documents);
    for _ in 0..5 {
        let index = generator.index();
        let others = [generator.path(), generator.path()];
        documents.add_index(&index);
        documents.fill(generator.documents(6));
        documents.scan().keys().filter(|_| generator.one_in(20)).for_each(|key| documents.delete(key));
        let scan = documents.scan();
        let mut all: Vec<Pages> = (0..20).map(|_| Pages::of(&generator.query(&index, &others, &scan))).collect();
        all.iter_mut().for_each(|pages| pages.advance(&documents));
        documents.remove_index(&index);
        for mut pages in all {
            pages.finish(&documents);
            pages.check(&scan);
        }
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
