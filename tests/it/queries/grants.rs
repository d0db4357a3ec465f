//! Queries by a user who may read only some prefixes.

use serde_json::{Value, json};

use super::documents::Documents;
use super::pages::Pages;
use super::stream::View;
use crate::http::api::Sites;

fn queries() -> Vec<Value> {
    let positive = json!([{"path": "/n", "op": "gt", "value": 0}]);
    let mut queries = vec![json!({"sum": "/n", "by": "/note"}), json!({"where": positive}), json!({"prefix": "c"})];
    for reverse in [false, true] {
        let selections = [
            json!({}),
            json!({"where": positive}),
            json!({"where": [{"path": "/n", "value": 3}]}),
            json!({"sort": "/n"}),
            json!({"sort": "/note"}),
            json!({"start": "c", "end": "f"}),
            json!({"prefix": "c", "sort": "/n"}),
        ];
        for mut query in selections {
            query["reverse"] = json!(reverse);
            query["limit"] = json!(1);
            query["context"] = json!(false);
            queries.push(query);
        }
    }
    queries
}

/// The complete responses, with their cursors and counts of examined documents.
fn responses(documents: &Documents) -> Vec<Vec<Value>> {
    queries().iter().map(|query| documents.run(query).responses).collect()
}

#[test]
fn no_response_depends_on_keys_that_the_user_may_not_read() {
    let sites = Sites::start(1, "");
    let admin = Documents::at(sites.admin(1));
    let grants = ["b", "d"].map(|prefix| json!({"access": "read", "keyspace": "doc", "prefix": prefix}));
    let ada = Documents::at(sites.user("ada", json!({"grants": grants})));
    admin.fill_from(&json!({"b1": {"n": 4, "note": "x"}, "b2": {"n": 2}, "d1": {"n": 2}, "d2": {"n": 6}}));
    ada.check(&queries());
    let scanned = responses(&ada);
    admin.add_index(&["/n"]);
    let indexed = responses(&ada);

    let mut view = View::filtered(&ada.api, &json!([{"path": "/n", "op": "gt", "value": 0}]));
    admin
        .fill_from(&json!({"a": {"n": 1}, "c1": {"n": 3}, "c2": {"n": 2}, "e": {"n": 9, "note": "x".repeat(600_000)}}));
    admin.post("totals", json!({"by": "/note", "start": "e"})).fails(400, "malformed");
    assert_eq!(responses(&ada), indexed);
    let index = ada.indexes().remove(0);
    assert_eq!(json!([index["paths"], index["entries"], index["bytes"]]), json!([["/n"], null, null]));
    assert_eq!(admin.indexes()[0]["entries"], 8);
    admin.remove_index(&["/n"]);
    assert_eq!(responses(&ada), scanned);

    let mut shared = Pages::of(&json!({"sort": "/n", "limit": 1}));
    shared.advance(&admin);
    shared.finish(&ada);
    assert_eq!(shared.keys(), ["a", "b2", "d1", "b1", "d2"], "the cursor of another user grants nothing");

    admin.delete("c1");
    admin.delete("b1");
    view.reaches(&["b2", "d1", "d2"]);
    assert!(view.named.iter().eq(["b1", "b2", "d1", "d2"]), "{:?}", view.named);
    for keyspace in ["lww", "missing"] {
        ada.api.post(&format!("/keyspaces/{keyspace}/find"), json!({})).fails(403, "forbidden");
        ada.api.get(&format!("/keyspaces/{keyspace}/indexes")).fails(403, "forbidden");
    }
}

#[test]
fn the_choice_of_an_index_does_not_depend_on_other_keys() {
    let sites = Sites::start(1, "");
    let admin = Documents::at(sites.admin(1));
    let ada =
        Documents::at(sites.user("ada", json!({"grants": [{"access": "read", "keyspace": "doc", "prefix": "b"}]})));
    admin.fill_from(&json!({"b1": {"n": 1, "m": 1}, "b2": {"n": 2, "m": 1}}));
    admin.add_index(&["/n"]);
    admin.add_index(&["/m"]);
    let both = json!([{"path": "/n", "value": 1}, {"path": "/m", "value": 1}]);
    let queries = [json!({"where": both}), json!({"where": both, "sort": "/n", "limit": 1, "context": false})];
    let responses = || queries.each_ref().map(|query| ada.run(query).responses);
    let before = responses();
    admin.fill((0..600).map(|number| (format!("a{number}"), json!({"n": 1, "m": "1"}))));
    assert_eq!(responses(), before);
    assert_ne!(*admin.run(&queries[0]).index(), before[0][0]["index"]);
    assert_eq!(View::open(&ada.api, "keyspace=doc&sort=/n&limit=1").order, ["b1"]);
    ada.api.get("/changes?keyspace=doc&state&key=a1").fails(403, "forbidden");
}
