//! Required fields: a delete wins over a concurrent edit, which is kept as a conflict.

use std::io::{BufRead, BufReader};

use polyarch_client::{Error, FieldEdit, Refusal};
use serde::Deserialize;
use serde_json::{Value, json};

use super::{Shop, path};
use crate::http::api::{column, text};
use crate::support::{EQUAL_MAX, eventually};

/// Site 1 deletes these products while site 2 changes their prices.
fn with_remnants(keys: &[&str]) -> Shop {
    let shop = Shop::start(&[], &["/name", "/lines/*/sku"]);
    shop.fill(&[keys, &["whole"]].concat(), &json!({"name": "tea", "price": 1}));
    shop.sites.partition(|| {
        for key in keys {
            shop.delete(1, key);
            shop.change(2, key, |product| product["price"] = json!(2));
        }
    });
    shop
}

#[test]
fn a_remnant_is_absent_for_reads_scans_and_conditions_and_is_an_open_conflict() {
    let mut shop = with_remnants(&["k"]);
    shop.sites.cluster.node(1).kill();
    shop.sites.cluster.node(1).serve();
    let api = shop.api(1);
    let remnant = &api.get(&path("k")).fails(404, "not-found").json()["remnants"][0];
    assert_eq!(
        [&remnant["path"], &remnant["missing"], &remnant["value"]],
        [&json!(""), &json!("/name"), &json!({"price": 2})]
    );
    assert_eq!(remnant["fields"]["/price"][0]["server_id"], 2);
    assert_eq!(shop.conflicts("k", "open"), ["/price @required 2"]);
    assert_eq!(column(&api.get("/conflicts").ok()["items"], "key"), ["k"]);
    assert_eq!(column(&api.get("/keyspaces/shop/keys?values").ok()["items"], "key"), ["whole"]);

    let holds = |condition: Value| api.post("/batch", json!({"local": true, "conditions": [condition]})).status == 200;
    assert!(holds(json!({"keyspace": "shop", "key": "k", "absent": true})));
    assert!(!holds(json!({"keyspace": "shop", "key": "k", "value": r#"{"price":2}"#})));
    assert_eq!(shop.edit(1, "k", json!({"ttl": 1})).ok()["gtid"], Value::Null);
    let reader = shop.sites.user("other", json!({"grants": [{"keyspace": "shop", "prefix": "w", "access": "read"}]}));
    assert_eq!(reader.get("/conflicts").ok()["items"], json!([]));
}

#[test]
fn a_remnant_is_discarded_completed_or_replaced_and_the_ledger_keeps_it() {
    let shop = with_remnants(&["discarded", "completed", "created", "deleted"]);
    shop.resolve("discarded", json!({"discard": true})).ok();
    shop.resolve("completed", json!({"fields": [{"path": "/colour", "value": "1"}]})).fails(422, "document");
    shop.resolve("completed", json!({"patch": {"name": "green"}})).ok();
    shop.api(2).with("If-None-Match", "*").send("PUT", &path("created"), json!({"name": "new"})).ok();
    shop.delete(2, "deleted");
    shop.sites.converge();

    assert_eq!(shop.document("completed"), json!({"name": "green", "price": 2}));
    assert_eq!(shop.document("created"), json!({"name": "new"}));
    for key in ["discarded", "completed", "created", "deleted"] {
        assert_eq!(shop.read(2, key)["remnants"], Value::Null);
        assert_eq!(shop.conflicts(key, "settled"), ["/price @required 2"], "{key}");
    }
    assert_eq!(shop.api(1).get("/conflicts?state=open").ok()["items"], json!([]));
}

#[test]
fn an_inner_remnant_survives_a_write_back_and_an_incomplete_write_is_rejected_with_its_path() {
    let shop = Shop::start(&[], &["/name", "/lines/*/sku"]);
    shop.fill(&["k"], &json!({"name": "order", "lines": {"a": {"sku": "x", "qty": 1}, "b": {"sku": "y"}}}));
    shop.sites.partition(|| {
        shop.edit(1, "k", json!({"patch": {"lines": {"a": null}}})).ok();
        shop.edit(2, "k", json!({"patch": {"lines": {"a": {"qty": 3}}}})).ok();
    });
    shop.change(1, "k", |order| order["name"] = json!("paid"));
    let read = shop.read(1, "k");
    assert_eq!(read["document"], json!({"name": "paid", "lines": {"b": {"sku": "y"}}}));
    assert_eq!([&read["conflicts"], &read["remnants"][0]["value"]], [&json!({}), &json!({"qty": 3})]);

    for (change, missing) in [
        (json!({"document": {"lines": {}}}), "`/name`"),
        (json!({"patch": {"name": null}}), "`/name`"),
        (json!({"patch": {"lines": {"c": {"qty": 1}}}}), "`/lines/c/sku`"),
        (json!({"patch": {"lines": [{"sku": 1}, {}]}}), "`/lines/1/sku`"),
    ] {
        let problem = shop.edit(1, "k", change).fails(422, "document");
        assert!(problem.text().contains(missing), "{}", problem.text());
    }
}

#[test]
fn an_omitted_array_is_completed_as_a_whole() {
    let shop = Shop::alone(&[]);
    shop.fill(&["k"], &json!({"name": "order", "items": [{"qty": 1}]}));
    shop.api(1).send("PUT", "/keyspaces/shop/required", json!({"members": ["/items/*/id"], "force": true})).ok();
    shop.resolve("k", json!({"fields": [{"path": "/items/0/id", "value": "5"}]})).fails(422, "document");
    shop.resolve("k", json!({"patch": {"items": [{"id": 5, "qty": 1}]}})).ok();
    assert_eq!(shop.document("k"), json!({"name": "order", "items": [{"id": 5, "qty": 1}]}));
}

#[test]
fn an_edit_that_is_concurrent_with_a_deadline_becomes_a_remnant_without_a_write() {
    let shop = Shop::start(&[], &["/name"]);
    shop.fill(&["k"], &json!({"name": "tea", "price": 1}));
    shop.sites.partition(|| {
        shop.edit(1, "k", json!({"ttl": 1})).ok();
        shop.edit(2, "k", json!({"patch": {"price": 2}})).ok();
    });
    for site in [1, 2] {
        eventually("the deadline", EQUAL_MAX, || (shop.api(site).get(&path("k")).status == 404).then_some(()));
    }
    assert_eq!(shop.conflicts("k", "open"), ["/price @required 2"]);
}

#[test]
fn requiring_counts_affected_documents_resets_live_state_and_can_be_undone() {
    let shop = Shop::alone(&[]);
    shop.fill(&["a", "b"], &json!({"price": 1}));
    shop.fill(&["c"], &json!({"name": "tea"}));
    let api = shop.api(1);
    let mut events = BufReader::new(api.stream("/changes?keyspace=shop&state")).lines().map(Result::unwrap);
    let mut listing = || -> Vec<String> {
        let lines = events.by_ref().take_while(|line| !line.ends_with("synced"));
        let pages = lines.filter_map(|line| serde_json::from_str::<Value>(line.strip_prefix("data:")?).ok());
        pages.filter(|page| page["items"].is_array()).flat_map(|page| column(&page["items"], "key")).collect()
    };
    assert_eq!(listing(), ["a", "b", "c"]);

    let require = |body: Value| api.send("PUT", "/keyspaces/shop/required", body);
    let problem = require(json!({"members": ["/name"]})).fails(409, "documents-affected");
    assert!(problem.text().contains("2 documents"), "{}", problem.text());
    require(json!({"members": ["/a/*"], "force": true})).fails(422, "field-rules");
    require(json!({"members": ["/name"], "force": true})).ok();
    assert_eq!(listing(), ["c"]);
    require(json!({"members": []})).ok();
    assert_eq!(listing(), ["a", "b", "c"]);

    require(json!({"members": ["/name"], "force": true})).ok();
    api.call("POST", "/keyspaces/shop/truncate", "").ok();
    assert_eq!(text(&api.get("/keyspaces/shop/required").ok()["members"][0]), "/name");
    api.send("PUT", "/keyspaces/mv/required", json!({"members": ["/name"]})).fails(422, "wrong-kind");
}

#[derive(Debug, Deserialize)]
struct Product {
    name: String,
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_rust_client_reads_and_completes_remnants_and_names_the_remedy_for_a_fragment() {
    let shop = with_remnants(&["k"]);
    let client = shop.sites.cluster.client_of(1);
    let products = client.documents::<Product>("shop");
    assert!(products.get("k").await.unwrap().is_none());
    let read = client.get_with_remnants("shop", "k").await.unwrap();
    assert_eq!(read.remnants()[0].value(), json!({"price": 2}));

    client.set_required("shop", &["/lines/*/sku"]).await.unwrap();
    let error = products.get("k").await.unwrap_err().to_string();
    assert!(error.contains("polyarch keyspace require shop"), "{error}");
    let affected = client.set_required("shop", &["/name"]).await;
    assert!(matches!(affected, Err(Error::Refused(Refusal::DocumentsAffected { count: 1, .. }))), "{affected:?}");
    client.force_required("shop", &["/name"]).await.unwrap();

    let name = FieldEdit { path: "/name".into(), put: Some(r#""green""#.into()) };
    client.resolve_remnants("shop", "k", &read, vec![name]).await.unwrap();
    assert_eq!(products.get("k").await.unwrap().unwrap().name, "green");
}
