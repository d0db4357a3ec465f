//! Live state with conditions.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::documents::Documents;
use super::oracle;
use super::stream::{View, query_parameters};
use crate::http::api::{Sites, text};
use crate::support::writers::Rng;

fn of_owner(owner: &str) -> Value {
    json!([{"path": "/owner", "value": owner}])
}

/// Waits until a view in the lean form has the items of the query, with their contexts.
#[track_caller]
fn wait_for_query(view: &mut View, documents: &Documents, conditions: &Value) {
    let pages = documents.run(&json!({"where": conditions, "limit": 100}));
    let expected: BTreeMap<String, Value> =
        pages.items().map(|item| (text(&item["key"]).to_owned(), item.clone())).collect();
    view.until(|items| *items == expected);
}

fn check_view(is_indexed: bool) {
    let sites = Sites::start(2, "");
    let [one, two] = [1, 2].map(|server_id| Documents::at(sites.admin(server_id)));
    let [lean_one, lean_two] = [&one, &two].map(|node| node.api.with("Accept", "text/event-stream; form=lean"));
    if is_indexed {
        one.add_index(&["/owner"]);
        two.wait_for_index(&["/owner"]);
    }
    let ada = of_owner("ada");
    one.fill_from(
        &json!({"a": {"owner": "ada"}, "b": {"owner": "bob"}, "c": {"owner": "ada"}, "never": {"owner": "eve"}}),
    );
    let mut view = View::filtered(&lean_one, &ada);
    assert!(view.items.keys().eq(["a", "c"]));
    one.put("never", &json!({"owner": "bob"}));
    one.delete("never");
    one.put("a", &json!({"owner": "bob"}));
    one.put("b", &json!({"owner": "ada"}));
    view.reaches(&["b", "c"]);
    one.delete("c");
    view.reaches(&["b"]);

    let mut rng = Rng(1);
    sites.partition(|| {
        for number in 0..40 {
            let key = format!("k{}", rng.below(8));
            let owner = ["ada", "bob"][rng.below(2) as usize];
            [&one, &two][number % 2].put(&key, &json!({"owner": owner, "n": number}));
        }
        one.edit("b", json!({"ttl": 1}));
        view.until(|items| !items.contains_key("b"));
        wait_for_query(&mut view, &one, &ada);
    });
    one.put("last", &json!({"owner": "ada"}));
    wait_for_query(&mut view, &one, &ada);
    assert!(!view.named.contains("never"), "{:?}", view.named);

    one.put("last", &json!({"owner": "bob"}));
    one.put("later", &json!({"owner": "ada"}));
    sites.converge();
    let mut moved = view.resumed(&lean_two, &ada);
    wait_for_query(&mut moved, &two, &ada);
    assert_eq!(moved.resets, 0);
    let mut other = moved.resumed(&lean_two, &of_owner("bob"));
    assert_eq!(other.resets, 1);
    wait_for_query(&mut other, &two, &of_owner("bob"));
}

#[test]
fn a_filtered_view_equals_the_query_once_writes_pause() {
    check_view(false);
}

#[test]
fn a_filtered_view_with_an_index_equals_the_query_once_writes_pause() {
    check_view(true);
}

#[track_caller]
fn wait_for_first(view: &mut View, documents: &Documents, query: &Value) {
    let scan = documents.scan();
    let mut keys = oracle::keys(&scan, query);
    keys.truncate(query["limit"].as_u64().unwrap() as usize);
    view.until(|items| {
        items.len() == keys.len()
            && keys.iter().all(|key| items.get(key).is_some_and(|item| item["document"] == scan[key]))
    });
    assert_eq!(view.order, keys, "{query}");
}

#[test]
fn a_limited_view_equals_its_query_after_departures_cuts_and_resumptions() {
    let sites = Sites::start(2, "");
    let nodes = [1, 2].map(|server_id| Documents::at(sites.admin(server_id)));
    let queries = [
        json!({"limit": 3, "reverse": true}),
        json!({"limit": 5, "order": ["-/n"], "where": of_owner("ada")}),
        json!({"limit": 20, "order": ["/owner", "-/n"], "where": [{"path": "", "op": "any", "value": [of_owner("bob"), [{"path": "/n", "value": 3}]]}]}),
    ];
    let mut views = queries.each_ref().map(|query| View::open(&nodes[0].api, &query_parameters(query)));
    let mut rng = Rng(1);
    for round in 0..4 {
        let [here, there] = [round, round + 1].map(|at| &nodes[at % 2]);
        let mut check = || views.iter_mut().zip(&queries).for_each(|(view, query)| wait_for_first(view, here, query));
        let mut document = || json!({"owner": (["ada", "bob"][rng.below(2) as usize]), "n": rng.below(30)});
        here.fill((0..200).map(|number| (format!("k{number}"), document())));
        check();
        sites.partition(|| {
            for number in 0..30 {
                // The other node may still have the conflicts of the last round, which would reject a plain put.
                nodes[number % 2].fill([(format!("k{}", 85 + number / 2), document())]);
            }
            // More documents leave than the node has in reserve.
            oracle::keys(&here.scan(), &queries[round % 3]).iter().take(60).for_each(|key| here.delete(key));
            check();
        });
        check();
        if round == 1 {
            here.add_index(&["/owner", "/n"]);
        }
        there.put("z", &document());
        for (view, query) in views.iter_mut().zip(&queries) {
            let api = there.api.with("Last-Event-ID", &view.stream.cursor);
            *view = View::continuing(&api, &query_parameters(query), view.items.clone());
            wait_for_first(view, there, query);
        }
    }
    nodes[0].edit("z", json!({"ttl": 1}));
    views[0].until(|items| !items.contains_key("z"));
    wait_for_first(&mut views[0], &nodes[0], &queries[0]);
}
