//! What holds in every document keyspace.

use serde_json::json;

use super::{Shop, path};
use crate::support::{EQUAL_MAX, eventually};

#[test]
fn an_edit_of_a_deleted_or_expired_object_is_rejected_instead_of_leaving_a_fragment() {
    let shop = Shop::start(&[], &[]);
    shop.fill(&["deleted", "expired", "line"], &json!({"name": "tea", "lines": {"a": {"qty": 1, "sku": "x"}, "b": 1}}));
    let contexts = ["deleted", "expired", "line"].map(|key| shop.read(1, key)["context"].clone());
    shop.delete(1, "deleted");
    shop.edit(1, "expired", json!({"ttl": 1})).ok();
    shop.edit(1, "line", json!({"patch": {"lines": {"a": null}}})).ok();
    eventually("the deadline", EQUAL_MAX, || (shop.api(1).get(&path("expired")).status == 404).then_some(()));

    for (key, context) in ["deleted", "expired", "line"].into_iter().zip(&contexts) {
        let document = json!({"name": "tea", "lines": {"a": {"qty": 3, "sku": "x"}, "b": 1}});
        let fields = json!([{"path": "/lines/a/qty", "value": "3"}]);
        for (name, change) in
            [("document", document), ("fields", fields), ("patch", json!({"lines": {"a": {"qty": 3}}}))]
        {
            let problem = shop.edit(1, key, json!({name: change, "context": context})).fails(412, "changed");
            assert!(problem.text().contains("read the key again"), "{}", problem.text());
        }
    }
    let api = shop.api(1).with("If-Match", "*").with("Polyarch-Context", contexts[2].as_str().unwrap());
    api.send("PATCH", &path("line"), json!({"lines": {"a": {"qty": 3}}})).fails(412, "changed");
    shop.edit(1, "line", json!({"patch": {"name": "green"}, "context": contexts[2]})).ok();
    assert_eq!(shop.read(1, "line")["document"], json!({"name": "green", "lines": {"b": 1}}));
    shop.api(1).get(&path("deleted")).is(404);
}

#[test]
fn a_node_that_is_behind_a_context_accepts_its_patch_and_keeps_the_other_fields() {
    let shop = Shop::start(&[], &[]);
    shop.sites.partition(|| {
        shop.api(1).send("PUT", &path("k"), json!({"name": "tea", "price": 1})).ok();
        shop.edit(2, "k", json!({"patch": {"price": 2}, "context": shop.read(1, "k")["context"]})).ok();
    });
    assert_eq!(shop.document("k"), json!({"name": "tea", "price": 2}));
}

#[test]
fn a_patch_of_an_equal_value_is_a_veto_and_a_superseded_shape_is_in_the_ledger() {
    let shop = Shop::start(&["/approved=all-true"], &[]);
    shop.fill(&["veto", "patched", "resolved"], &json!({"approved": false}));
    shop.sites.partition(|| {
        shop.edit(1, "veto", json!({"patch": {"approved": true}})).ok();
        shop.edit(2, "veto", json!({"patch": {"approved": false}})).ok();
        for key in ["patched", "resolved"] {
            shop.edit(1, key, json!({"patch": {"phone": "555"}})).ok();
            shop.edit(2, key, json!({"patch": {"phone": {"home": "1"}}})).ok();
        }
    });
    assert_eq!(shop.document("veto"), json!({"approved": false}));

    shop.edit(1, "patched", json!({"patch": {"phone": {"work": "2"}}})).ok();
    shop.resolve("resolved", json!({"fields": [{"path": "/phone/work", "value": "\"2\""}]})).ok();
    for key in ["patched", "resolved"] {
        assert_eq!(shop.document(key)["phone"], json!({"home": "1", "work": "2"}));
        assert_eq!(shop.conflicts(key, "open,settled"), [r#"/phone - "555""#, r#"/phone/home - "1""#]);
        assert!(shop.conflicts(key, "open").is_empty());
    }
}
