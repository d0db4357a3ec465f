//! Ordinary requests that the clients' shared scenarios cannot make.

use serde_json::json;

use super::{Shop, path};

#[test]
fn an_object_that_is_written_back_with_its_context_changes_only_what_differs() {
    let shop = Shop::start(&["/shelf/stock=@sum", "/tags=@set"], &[]);
    shop.fill(&["k"], &json!({"shelf": {"stock": 10}, "tags": ["1", "2"]}));
    shop.sites.partition(|| {
        for (site, kept) in [(1, "1"), (2, "2")] {
            let fields = json!([{"path": "/shelf", "value": r#"{"stock":9}"#}]);
            shop.edit(site, "k", json!({"fields": fields, "context": shop.read(site, "k")["context"]})).ok();
            let document = json!({"shelf": {"stock": 9}, "tags": [kept], "note": "n"});
            let context = &shop.read(site, "k")["context"];
            shop.edit(site, "k", json!({"document": document, "context": context, "keep_ttl": true})).ok();
        }
    });
    assert_eq!(shop.document("k"), json!({"shelf": {"stock": 8}, "tags": [], "note": "n"}));

    shop.api(1).send("PUT", &path("long"), json!({"x".repeat(4_095): 1})).ok();
    assert!(shop.api(1).send("PUT", &path("long"), json!({"x".repeat(4_096): 1})).text().contains("4097 bytes"));
}

#[test]
fn a_concurrent_write_hides_neither_a_deadline_nor_a_removed_shape() {
    let shop = Shop::start(&[], &[]);
    shop.fill(&["cart", "ada"], &json!({"a": 1}));
    shop.sites.partition(|| {
        shop.edit(1, "cart", json!({"ttl": 3_600})).ok();
        shop.edit(2, "cart", json!({"patch": {"b": 2}})).ok();
        shop.edit(1, "ada", json!({"patch": {"phone": {"home": "555-0111"}}})).ok();
        shop.edit(2, "ada", json!({"patch": {"phone": "555-0100"}})).ok();
    });
    assert!(!shop.sites.cluster.at(2, "ttl shop cart").ok().text().contains("none"));
    shop.resolve("ada", json!({"fields": [{"path": "/phone/home"}]})).ok();
    assert_eq!(shop.document("ada")["phone"], "555-0100");
    assert_eq!(shop.conflicts("ada", "open,settled"), [r#"/phone/home - "555-0111""#]);
}

#[test]
fn the_undo_of_a_first_sale_keeps_the_default_for_the_next() {
    let shop = Shop::alone(&["/stock=@sum"]);
    shop.fill(&["k"], &json!({"name": "Tea"}));
    let sell = || shop.edit(1, "k", json!({"fields": [{"path": "/stock", "add": -1, "default": "10"}]})).ok();
    let first = sell();
    sell();
    shop.sites.cluster.at(1, &format!("undo {} --trust-other-writes --yes", first["gtid"].as_str().unwrap())).ok();
    assert_eq!(shop.read(1, "k")["document"]["stock"], 9);
}
