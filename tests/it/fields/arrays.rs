//! Sets and lists.

use polyarch_client::{StreamExt, WatchEvent};
use serde_json::{Value, json};

use super::{Shop, path};

const DECLARED: [&str; 3] = ["/tags=@set", "/items=@list:id", "/items/*/qty=@sum"];

fn item(id: &str, qty: u32) -> Value {
    json!({"id": id, "qty": qty})
}

fn items(order: &mut Value) -> &mut Vec<Value> {
    order["items"].as_array_mut().unwrap()
}

#[test]
fn concurrent_changes_of_elements_merge() {
    let shop = Shop::start(&DECLARED, &[]);
    let keys = ["tags", "added", "moved-edited", "moved-removed", "removed-edited"];
    shop.fill(&keys, &json!({"tags": ["b", "a", "b"], "items": [item("a", 1), item("b", 1)]}));
    assert_eq!(shop.document("tags")["tags"], json!(["a", "b"]));
    shop.sites.partition(|| {
        shop.change(1, "tags", |order| order["tags"] = json!(["b"]));
        shop.edit(2, "tags", json!({"patch": {"tags": ["a", "c"]}})).ok();
        shop.change(1, "added", |order| items(order).push(item("c", 1)));
        shop.change(2, "added", |order| items(order).insert(0, item("d", 1)));
        for key in ["moved-edited", "moved-removed"] {
            shop.change(1, key, |order| items(order).reverse());
        }
        shop.change(2, "moved-removed", |order| _ = items(order).remove(0));
        shop.change(1, "removed-edited", |order| _ = items(order).remove(0));
        for key in ["moved-edited", "removed-edited"] {
            shop.change(2, key, |order| order["items"][0]["qty"] = json!(3));
        }
    });
    assert_eq!(shop.document("tags")["tags"], json!(["c"]));
    assert_eq!(shop.document("added")["items"], json!([item("d", 1), item("a", 1), item("b", 1), item("c", 1)]));
    assert_eq!(shop.document("moved-edited")["items"], json!([item("b", 1), item("a", 3)]));
    assert_eq!(shop.document("moved-removed")["items"], json!([item("b", 1)]));
    assert_eq!(shop.document("removed-edited")["items"], json!([item("b", 1), item("a", 2)]));
    assert_eq!(shop.api(1).get("/conflicts").ok()["items"], json!([]));

    shop.api(1).send("PUT", "/keyspaces/shop/required", json!({"members": ["/items/*/id"], "force": true})).ok();
    shop.sites.converge();
    assert_eq!(shop.document("removed-edited")["items"], json!([item("b", 1)]));
    assert_eq!(shop.conflicts("removed-edited", "open"), [r#"/items/~[id]"a"/qty @required 2"#]);
    shop.resolve("removed-edited", json!({"fields": [{"path": r#"/items/~[id]"a"/id"#, "value": "\"a\""}]})).ok();
    assert_eq!(shop.document("removed-edited")["items"], json!([item("b", 1), item("a", 2)]));
}

#[test]
fn a_conflict_inside_an_element_or_between_forms_is_resolved_and_recorded() {
    let shop = Shop::start(&DECLARED, &[]);
    shop.fill(&["note", "form"], &json!({"items": [{"id": "a/~]", "note": "new"}]}));
    shop.sites.partition(|| {
        for site in [1, 2] {
            shop.change(site, "note", |order| order["items"][0]["note"] = json!(site));
        }
        shop.change(1, "form", |order| order["items"] = json!({"x": 1}));
        shop.change(2, "form", |order| order["items"][0]["note"] = json!(2));
    });
    let note = r#"/items/~[id]"a~1~0]"/note"#;
    assert_eq!(shop.conflicts("note", "open"), [format!("{note} - 1 2")]);
    shop.resolve("note", json!({"sibling": shop.read(1, "note")["conflicts"][note][0]["gtid"]})).ok();
    assert_eq!(shop.document("note"), json!({"items": [{"id": "a/~]", "note": 1}]}));

    let shapes = ["/items/x - 1".to_owned(), format!("{note} - 2")];
    assert_eq!(shop.conflicts("form", "open"), shapes);
    shop.change(1, "form", |order| items(order).push(json!({"id": "b"})));
    shop.sites.converge();
    assert!(shop.conflicts("form", "open").is_empty());
    assert_eq!(shop.conflicts("form", "settled"), shapes);
}

#[test]
fn elements_without_distinct_ids_and_edits_of_absent_elements_are_rejected() {
    let shop = Shop::alone(&DECLARED);
    shop.fill(&["k"], &json!({"items": [item("a", 1)]}));
    for list in [json!([1]), json!([{"qty": 1}]), json!([{"id": null}]), json!([{"id": 1}, {"id": 1.0}])] {
        let problem = shop.api(1).send("PUT", &path("k"), json!({"items": list})).fails(422, "document");
        assert!(problem.text().contains("member `id`"), "{}", problem.text());
    }
    for field in [r#"/items/~[id]"b"/note"#, r#"/items/~[id]"a"/id"#, r#"/items/~[id]"a""#, "/items/~[id]a/note"] {
        shop.edit(1, "k", json!({"fields": [{"path": field, "value": "1"}]})).fails(422, "document");
    }
    shop.api(1).post("/keyspaces/shop/rules", json!({"fields": "/x", "rule": "@list"})).fails(422, "field-rules");
    assert_eq!(shop.document("k"), json!({"items": [item("a", 1)]}));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_change_of_one_item_among_500_replicates_only_that_item() {
    let shop = Shop::start(&DECLARED, &["/items/*/id"]);
    let client = shop.sites.cluster.client_of(1);
    let line = |id| json!({"id": id, "qty": 1, "sku": "tea", "price": 2.5, "note": ""});
    client.update("shop", "k", |order| *order = json!({"items": (0..500).map(line).collect::<Value>()})).await.unwrap();
    let mut watch = client.watch("shop", "").await.unwrap();
    let change = |order: &mut Value| {
        order["items"][7]["note"] = json!("gift");
        order["items"][7]["qty"] = json!(2);
        let last = items(order).pop().unwrap();
        items(order).insert(0, last);
    };
    client.update("shop", "k", change).await.unwrap();
    let WatchEvent::Write(event) = watch.next().await.unwrap().unwrap() else { panic!("no write") };
    let fields: Vec<&str> = event.changes.iter().map(|change| change.field.as_str()).collect();
    assert_eq!(fields, ["/items/~[id]7/qty", "/items/~[id]7/note", "/items/~[id]499"]);
    shop.sites.converge();
    let order = shop.document("k");
    assert_eq!([&order["items"][0]["id"], &order["items"][8]["qty"]], [499, 2]);
}

#[test]
fn an_index_in_a_field_edit_is_rejected_instead_of_replacing_the_array() {
    let shop = Shop::alone(&["/items/*/qty=@sum"]);
    let order = json!({"items": [item("a", 1)], "tags": ["a"]});
    let add = json!({"path": "/items/0/qty", "add": 1});
    shop.fill(&["old"], &order);
    shop.edit(1, "old", json!({"fields": [add]})).fails(422, "document");
    DECLARED.into_iter().for_each(|declaration| shop.declare(declaration));
    shop.fill(&["new"], &order);
    for key in ["old", "new"] {
        for edit in [add.clone(), json!({"path": "/tags/0", "value": "1"}), json!({"path": "/tags/0"})] {
            let problem = shop.edit(1, key, json!({"fields": [edit]})).fails(422, "document");
            assert!(problem.text().contains("have no index"), "{}", problem.text());
        }
        assert_eq!(shop.document(key), order);
    }
}

#[test]
fn a_position_that_outlasts_its_document_gives_no_deadline_to_the_next() {
    let shop = Shop::start(&DECLARED, &[]);
    let order = json!({"items": [item("a", 1), item("b", 1)]});
    shop.edit(1, "k", json!({"document": order, "ttl": 600})).ok();
    let context = shop.read(1, "k")["context"].clone();
    shop.edit(1, "k", json!({"patch": {"items": [item("b", 1), item("a", 1)]}})).ok();
    shop.edit(1, "k", json!({"delete": true, "context": context})).ok();
    assert_eq!(shop.edit(1, "k", json!({"ttl": 60})).ok()["gtid"], Value::Null);
    shop.edit(1, "k", json!({"patch": {"name": "new"}})).ok();
    let read = shop.read(1, "k");
    assert_eq!([&read["document"], &read["expires_ms"]], [&json!({"name": "new"}), &Value::Null]);
}

#[test]
fn a_set_that_two_sites_created_can_be_removed_under_review() {
    let shop = Shop::start(&["/tags=@set", "/**=review"], &[]);
    shop.fill(&["k"], &json!({"name": "tea"}));
    shop.sites
        .partition(|| [1, 2].into_iter().for_each(|site| shop.change(site, "k", |all| all["tags"] = json!([site]))));
    shop.edit(1, "k", json!({"patch": {"tags": null}})).ok();
    assert_eq!(shop.read(1, "k")["document"], json!({"name": "tea"}));
}
