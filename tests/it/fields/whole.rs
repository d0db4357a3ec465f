//! Objects that are stored as one value.

use serde_json::{Value, json};

use super::Shop;

fn paris() -> Value {
    json!({"address": {"street": "1 Rue Amelot", "city": "Paris"}})
}

fn edit_apart(shop: &Shop, key: &str) {
    shop.sites.partition(|| {
        shop.change(1, key, |customer| customer["address"] = json!({"street": "5 Via Appia", "city": "Rome"}));
        shop.edit(2, key, json!({"patch": {"address": {"street": "9 Rue Cler"}}})).ok();
    });
}

#[test]
fn concurrent_changes_of_a_whole_object_conflict_instead_of_mixing() {
    let shop = Shop::start(&[], &[]);
    shop.fill(&["old"], &paris());
    shop.declare("/address=@whole");
    shop.fill(&["new"], &paris());
    for key in ["old", "new"] {
        edit_apart(&shop, key);
        assert_eq!(shop.document(key), json!({"address": {"street": "9 Rue Cler", "city": "Paris"}}));
        let both = r#"/address - {"city":"Paris","street":"9 Rue Cler"} {"city":"Rome","street":"5 Via Appia"}"#;
        assert_eq!(shop.conflicts(key, "open"), [both]);
    }

    let rome = "for _, one in ipairs(candidates) do if one.value.city == 'Rome' then return one end end";
    shop.api(1).send("PUT", "/merge-rules/rome", json!({"source": rome})).ok();
    shop.declare("/address=rome");
    assert_eq!(shop.read(1, "new")["document"]["address"]["street"], "5 Via Appia");
    let floor = json!({"address": {"floor": 2}});
    shop.edit(1, "new", json!({"patch": floor})).fails(412, "changed");
    shop.edit(1, "new", json!({"patch": floor, "context": shop.read(1, "new")["context"]})).ok();
    assert_eq!(
        shop.read(1, "new")["document"]["address"],
        json!({"street": "5 Via Appia", "city": "Rome", "floor": 2})
    );

    let mixing = "return {street = candidates[1].value.street, city = candidates[2].value.city}";
    shop.api(1).send("PUT", "/merge-rules/rome", json!({"source": mixing})).ok();
    assert_eq!(shop.read(1, "old")["conflicts"]["/address"].as_array().map(Vec::len), Some(2));
}

#[test]
fn an_edit_of_one_leaf_needs_the_object_that_was_read() {
    let shop = Shop::alone(&["/address=@whole"]);
    shop.fill(&["k"], &paris());
    let context = shop.read(1, "k")["context"].clone();
    let street = json!({"fields": [{"path": "/address/street", "value": "\"9 Rue Cler\""}], "context": context});
    shop.edit(1, "k", json!({"patch": {"address": {"city": "Rome"}}})).ok();
    shop.edit(1, "k", street).fails(412, "changed");
    shop.edit(1, "k", json!({"patch": {"address": {"street": null}}, "context": context})).fails(412, "changed");
    shop.edit(1, "k", json!({"patch": {"address": {"street": null}}})).ok();
    assert_eq!(shop.read(1, "k")["document"], json!({"address": {"city": "Rome"}}));
}

#[test]
fn a_conversion_changes_no_read_skips_conflicts_and_leaves_no_conflict_in_the_ledger() {
    let shop = Shop::start(&[], &[]);
    let document =
        json!({"address": {"city": "Paris", "zip": 1}, "tags": ["a"], "items": [{"id": 2}, {"id": 1}], "n": 1});
    let keys: Vec<String> = (0..300).map(|number| format!("k{number}")).collect();
    let edits: Vec<Value> =
        keys.iter().map(|key| json!({"keyspace": "shop", "key": key, "document": document})).collect();
    shop.api(1).post("/batch", json!({"edits": edits})).ok();
    shop.fill(&["twins"], &json!({"items": [{"id": 1}, {"id": 1}]}));
    shop.sites
        .partition(|| [1, 2].into_iter().for_each(|site| shop.change(site, "k0", |all| all["n"] = json!(site + 1))));
    ["/address=@whole", "/tags=@set", "/items=@list:id"].into_iter().for_each(|declaration| shop.declare(declaration));

    assert_eq!(shop.convert(), [299, 2]);
    assert_eq!(shop.convert(), [0, 2]);
    assert_eq!(shop.document("k7"), document);
    let fields = shop.api(2).get("/keyspaces/shop/keys/k7?explain").ok()["fields"].clone();
    let stored = ["/address", "/items/~[id]1/id", "/items/~[id]2/id", "/n", r#"/tags/~[]"a""#];
    assert_eq!(crate::http::api::column(&fields, "path"), stored);
    assert_eq!(shop.api(2).get("/conflicts?state=settled,benign").ok()["items"], json!([]));

    shop.api(1).send("PUT", "/keyspaces/shop/rules", json!({"rules": []})).ok();
    assert_eq!(shop.document("k7"), document);
    assert_eq!(shop.convert(), [299, 0]);
    assert_eq!(shop.document("k7"), document);
}
