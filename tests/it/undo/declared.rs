//! Documents with required fields, whole objects, sums, sets and lists.

use serde_json::{Value, json};

use super::{gtid_of, period_of, run, undo};
use crate::support::{Cluster, EQUAL_MAX};

fn start_shop(nodes: u32) -> Cluster {
    let cluster = Cluster::start(nodes);
    cluster.at(1, "keyspace create shop --kind doc --require /name --require /items/*/id").ok();
    cluster.at(1, "merge set shop /stock=@sum /tags=@set /items=@list:id /items/*/qty=@sum /address=@whole").ok();
    cluster
}

fn all(cluster: &Cluster, server_id: u32, lines: &[&str]) {
    for line in lines {
        cluster.at(server_id, line).ok();
    }
}

fn settle(cluster: &Cluster) {
    cluster.wait_until_equal(&cluster.server_ids(), EQUAL_MAX);
}

#[track_caller]
fn get(cluster: &Cluster, key: &str) -> Value {
    cluster.at(1, &format!("get shop {key}")).ok().json()
}

/// Writes a document, and returns the GTID.
fn put(cluster: &Cluster, key: &str, document: &Value) -> String {
    gtid_of(cluster.at(1, &format!("put shop {key} {document} --replace --json")))
}

fn add(cluster: &Cluster, server_id: u32, key: &str, amount: &str) -> String {
    gtid_of(cluster.at(server_id, &format!("increment shop {key} {amount} --field /stock --json")))
}

fn order() -> Value {
    json!({
        "name": "n",
        "stock": 10,
        "tags": ["a", "b"],
        "address": {"city": "Rome", "street": "Via"},
        "items": [{"id": "z", "qty": 1}, {"id": "a", "qty": 2, "note": "n"}, {"id": "m", "qty": 3}],
    })
}

fn with(member: &str, value: Value) -> Value {
    let mut document = order();
    document[member] = value;
    document
}

fn items(ids: &str) -> Value {
    ids.chars().map(|id| json!({"id": id.to_string()})).collect()
}

#[test]
fn sets_lists_and_whole_objects_are_reverted_or_reported() {
    let cluster = start_shop(1);
    for key in ["address", "lines", "moved", "tags"] {
        put(&cluster, key, &order());
    }
    put(&cluster, "order", &with("items", items("abc")));
    let mut lines = order()["items"].clone();
    let period = period_of(|| {
        put(&cluster, "tags", &with("tags", json!(["b", "bad"])));
        put(&cluster, "order", &with("items", items("cab")));
        put(&cluster, "lines", &with("items", json!([{"id": "a", "qty": 2}, {"id": "m", "qty": 30}])));
        all(
            &cluster,
            1,
            &[r#"patch shop address {"address":{"city":"bad"}}"#, r#"patch shop moved {"address":{"city":"bad"}}"#],
        );
        put(&cluster, "new", &json!({"name": "bad"}));
    });
    put(&cluster, "tags", &with("tags", json!(["b", "bad", "later"])));
    put(&cluster, "lines", &with("items", json!([{"id": "m", "qty": 30}, {"id": "later"}])));
    all(&cluster, 1, &[r#"increment shop lines 1 --field /items/~[id]"m"/qty"#, r#"patch shop new {"price":1}"#]);
    cluster.at(1, r#"patch shop moved {"address":{"street":"later"}}"#).ok();

    let member = format!("{period} --field /address/city --prefix address");
    assert_eq!(undo(&cluster, &member, 6), ["unresolved shop address"]);
    run(&cluster, &format!("undo {period} --dry-run")).exits(6).says("cannot revert `lines` and 2 more keys");
    let period = format!("{period} --trust-other-writes");
    let listed = ["kept shop lines", "kept shop moved", "unresolved shop new", "merged shop tags"];
    assert_eq!(undo(&cluster, &period, 6), listed);
    lines.as_array_mut().unwrap().splice(1.., [json!({"id": "m", "qty": 4}), json!({"id": "later"})]);
    assert_eq!(get(&cluster, "lines"), with("items", lines));
    assert_eq!(get(&cluster, "tags"), with("tags", json!(["a", "b", "later"])));
    assert_eq!(get(&cluster, "order"), with("items", items("abc")));
    assert_eq!(get(&cluster, "address"), order());
    assert_eq!(get(&cluster, "moved")["address"], json!({"city": "bad", "street": "later"}));
    assert_eq!(get(&cluster, "new"), json!({"name": "bad", "price": 1}));

    put(&cluster, "order", &with("items", items("abxc")));
    run(&cluster, &format!("undo {period} --yes --prefix order")).ok().says("reverted 0 keys");
    assert_eq!(get(&cluster, "order"), with("items", items("abxc")));
}

#[test]
fn a_star_selects_a_field_of_every_element_and_an_unmatched_field_is_reported() {
    let cluster = start_shop(1);
    cluster.at(1, "keyspace create plain --kind doc").ok();
    let priced = |price: u32, note: &str| {
        with("items", json!([{"id": "a", "price": price, "note": note}, {"id": "b", "price": price, "qty": price}]))
    };
    let write = |document: &Value| {
        put(&cluster, "k", document);
        cluster.at(1, &format!("put plain k {document}")).ok();
    };
    write(&priced(5, "old"));
    let period = period_of(|| write(&priced(1, "new")));

    run(&cluster, &format!("undo {period} --field * --yes")).exits(1).says("no write of data matches");
    let selection = format!("{period} --field /items/*/price --field /items/*/qty");
    run(&cluster, &format!("undo {selection} --keyspace shop --field typo --dry-run"))
        .exits(6)
        .says("no selected write changes the field `/typo`");
    assert!(undo(&cluster, &format!("{selection} --keyspace shop"), 0).is_empty());
    assert_eq!(get(&cluster, "k"), priced(5, "new"));
    assert_eq!(undo(&cluster, &format!("{selection} --keyspace plain"), 6), ["unresolved plain k"]);
    assert_eq!(cluster.at(1, "get plain k").ok().json(), priced(1, "new"));
}

#[test]
fn a_dropped_or_truncated_keyspace_returns_with_its_declarations_and_conflicts() {
    let cluster = start_shop(2);
    cluster.at(1, "merge remove shop /address").ok();
    put(&cluster, "unconverted", &order());
    cluster.at(1, "merge add shop /address=@whole").ok();
    put(&cluster, "a", &order());
    settle(&cluster);
    cluster.cut(1, 2);
    for server_id in [1, 2] {
        cluster
            .at(server_id, &format!(r#"patch shop a {{"price":{server_id},"address":{{"city":"c{server_id}"}}}}"#))
            .ok();
        add(&cluster, server_id, "a", "-1");
    }
    cluster.mend(1, 2);
    settle(&cluster);
    let state = || {
        let settings = cluster.at(1, "merge list shop --json").ok().json();
        let conflicts = cluster.at(1, "get shop a --json").ok().json()["conflicts"].clone();
        let counts = ["/address", "/price"].map(|field| conflicts[field].as_array().map(Vec::len));
        (
            settings["rules"].clone(),
            settings["required"].clone(),
            ["a", "unconverted"].map(|key| get(&cluster, key)),
            counts,
        )
    };
    let before = state();
    assert_eq!((&before.2[0]["stock"], before.3), (&json!(8), [Some(2); 2]));

    for verb in ["truncate", "drop"] {
        let mistake = gtid_of(cluster.at(1, &format!("keyspace {verb} shop --yes --json")));
        assert!(undo(&cluster, &mistake, 0).is_empty());
        assert_eq!(state(), before, "{verb}");
        run(&cluster, &format!("undo {mistake}")).ok().says("reverted 0 keys");
    }
}

#[test]
fn a_stock_that_was_corrected_after_the_undo_of_another_field_stays() {
    let cluster = start_shop(1);
    let right = json!({"name": "right", "stock": 10});
    put(&cluster, "k", &right);
    let mistake = put(&cluster, "k", &json!({"name": "wrong", "stock": 100}));
    assert!(undo(&cluster, &format!("{mistake} --field name"), 0).is_empty());
    add(&cluster, 1, "k", "-90");
    assert!(run(&cluster, &format!("undo {mistake} --yes")).exits(6).text().contains("`/stock`, which was 10"));
    assert_eq!(get(&cluster, "k"), right);
}

#[test]
fn the_undo_of_a_delete_completes_what_a_tombstone_hides() {
    let sites = crate::http::api::Sites::start(2, "");
    let run = |line: &str| sites.cluster.at(1, line);
    let model = serde_json::json!({"properties": {"title": {}, "paid": {}}, "required": ["title"]});
    sites.admin(1).post("/schema/ensure", serde_json::json!({"keyspace": "orders", "model": model})).ok();
    run(r#"put orders 1 {"title":"Tae","paid":true}"#).ok();
    sites.converge();
    let mut deleted = serde_json::Value::Null;
    sites.partition(|| {
        deleted = run("delete orders 1 --json").ok().json();
        sites.cluster.at(2, r#"patch orders 1 {"title":"Tea"}"#).ok();
    });
    assert_eq!(run("report orders").ok().text(), "count\n0\n");
    run(&format!("undo {} --yes", deleted["gtid"].as_str().unwrap())).ok();
    assert_eq!(run("get orders 1").ok().text(), "{\"paid\":true,\"title\":\"Tea\"}");
}
