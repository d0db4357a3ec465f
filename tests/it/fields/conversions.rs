//! Conversions that meet other writers.

use serde_json::json;

use super::Shop;

fn unconverted() -> Shop {
    let shop = Shop::start(&[], &[]);
    shop.fill(&["k"], &json!({"tags": ["a"], "items": [{"id": 1, "qty": 1}], "address": {"city": "Rome"}}));
    for declaration in ["/tags=@set", "/items=@list:id", "/items/*/qty=@sum", "/address=@whole"] {
        shop.declare(declaration);
    }
    shop.sites.converge();
    shop
}

#[test]
fn a_conversion_runs_under_a_quiesce_and_outdates_only_the_edits_of_what_it_converts() {
    let shop = unconverted();
    let context = shop.read(2, "k")["context"].clone();
    let patch = |patch| shop.edit(2, "k", json!({"patch": patch, "context": context}));
    let raise = json!({"items": [{"id": 1, "qty": 2}]});
    assert!(patch(raise.clone()).text().contains("Run `polyarch merge convert`"));

    let cluster = &shop.sites.cluster;
    cluster.at(1, "quiesce shop --for 5m").ok();
    cluster.at(1, "merge convert shop").ok().says("converted 1 of 1");
    cluster.at(1, "quiesce --release").ok();
    shop.sites.converge();
    for change in [raise, json!({"tags": ["a", "b"]}), json!({"tags": null}), json!({"address": {"city": "Bari"}})] {
        patch(change).fails(412, "changed");
    }
    shop.edit(2, "k", json!({"delete": true, "context": context})).fails(412, "changed");
    patch(json!({"note": "new"})).ok();
    shop.sites.converge();
    assert_eq!(shop.conflicts("k", "open"), [""; 0]);
}

#[test]
fn a_conversion_needs_every_member_or_force_and_its_conflict_has_two_arrays() {
    let shop = unconverted();
    shop.sites.partition(|| {
        shop.change(2, "k", |document| document["tags"] = json!(["q"]));
        shop.sites.cluster.at(1, "merge convert shop --timeout 2s").exits(4).says("--force");
        // A later page has no barrier.
        shop.api(1).post("/keyspaces/shop/convert", json!({"after": "YQ"})).fails(503, "members-missing");
        shop.sites.cluster.at(1, "merge convert shop --force").ok();
        shop.change(1, "k", |document| document["tags"] = json!(["a", "p"]));
    });
    let conflicts = shop.read(2, "k")["conflicts"].clone();
    assert_eq!(conflicts.as_object().unwrap().len(), 1, "{conflicts}");
    assert_eq!([0, 1].map(|at| conflicts["/tags"][at]["value"].clone()), [json!(["a", "p"]), json!(["q"])]);
    assert_eq!(shop.conflicts("k", "open"), [r#"/tags - ["a","p"] ["q"]"#]);
    shop.resolve("k", json!({"patch": {"tags": ["a", "p", "q"]}})).ok();
    assert_eq!(shop.document("k")["tags"], json!(["a", "p", "q"]));
    assert_eq!(shop.conflicts("k", "open"), [""; 0]);

    shop.fill(&["long"], &json!({"codes": (0..5_000).collect::<Vec<_>>()}));
    shop.declare("/codes=@set");
    shop.sites.cluster.at(1, "merge convert shop").exits(6).says("`long` does not convert").says("4096");
}
