//! Live state with conditions.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::documents::Documents;
use super::stream::View;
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

#[test]
fn a_listing_from_an_index_has_all_its_pages() {
    let sites = Sites::start(1, "");
    let documents = Documents::at(sites.admin(1));
    let owner = |number: u32| if number < 1_100 { "ada" } else { "bob" };
    documents.fill((0..1_200).map(|number| (number.to_string(), json!({"owner": owner(number)}))));
    documents.add_index(&["/owner"]);
    let view = View::filtered(&documents.api, &of_owner("ada"));
    assert_eq!((view.items.len(), view.named.len()), (1_100, 1_100));
}
