//! A text selects the same documents at each entrance, or is rejected at each.

use serde_json::{Value, json};

use super::{Documents, assert_contents, load};
use crate::support::{Cluster, gateways, http};

const REJECTED: [(&str, &str); 10] = [
    ("/stage!=paid /shop=Rome", "several conditions"),
    ("/stage!=", "empty value"),
    ("/stage starts-with ", "empty value"),
    (r#"/city none-of "Paris, TX",Lyon"#, "quotation mark"),
    ("/stage!=paid or new", "none-of new,paid"),
    ("/stage!=paid|new", "none-of new,paid"),
    ("/stage!=new,paid", "none-of new,paid"),
    ("/stage none-of (new,paid)", "bracket"),
    ("/stage none-of new paid", "commas"),
    ("", "the condition is empty"),
];

fn orders() -> (Cluster, Documents) {
    let cluster = Cluster::start_with(1, &gateways::settings("http", "anonymous_role = 'read'"));
    cluster.at(1, "keyspace create orders --kind doc").ok();
    let documents = json!({
        "1": {"stage": "paid", "shop": "Rome", "city": "Paris, TX", "cost": "9,50"},
        "2": {"stage": "paid", "shop": "Oslo", "city": "North York", "cost": "100,00"},
        "3": {"stage": "draft", "shop": "Rome", "city": "York"},
        "4": {"stage": "new", "shop": "Oslo", "city": "Lyon"},
    });
    let documents = serde_json::from_value(documents).unwrap();
    load(&cluster, "orders", &documents);
    (cluster, documents)
}

fn find_over_http(cluster: &Cluster, text: &str) -> Value {
    let url = format!("http://{}/v1/keyspaces/orders/find", cluster.gateway(1, "http"));
    let response =
        http::request("POST", &url, &["Content-Type: application/json"], json!({"where": text}).to_string().as_bytes());
    serde_json::from_slice(&response.bytes()).unwrap()
}

fn schema_with_guard(text: &str) -> Vec<u8> {
    format!("[keyspaces.orders]\nkind = 'doc'\nguards.g = {{ when = [{}] }}", json!(text)).into_bytes()
}

#[test]
fn a_text_selects_the_same_documents_for_a_query_a_guard_and_a_delete() {
    let (cluster, documents) = orders();
    for (text, keys) in [
        (r#"/stage!=paid and /shop="Rome""#, &["3"][..]),
        (r#"/stage!=paid AND /shop="Rome""#, &["3"]),
        ("/stage!=paid\r", &["3", "4"]),
        ("/city one-of North York,Lyon or (/shop=Rome /stage=draft)", &["2", "3", "4"]),
    ] {
        let found = cluster.polyarch(["find", "orders", text, "--keys-only"]).ok().text();
        assert_eq!(Vec::from_iter(found.lines()), keys, "{text}");
        let page = find_over_http(&cluster, text);
        assert_eq!(Vec::from_iter(page["items"].as_array().unwrap().iter().map(|item| &item["key"])), keys, "{text}");
        let covered = format!("covers {} of 4", keys.len());
        cluster.at_with_input(1, "schema apply -", &schema_with_guard(text)).ok().says(&covered);
        cluster.polyarch(["delete", "orders", "--yes", "--where", text]).ok();
        let mut remaining = documents.clone();
        remaining.retain(|key, _| !keys.contains(&key.as_str()));
        assert_contents(&cluster, "orders", &remaining);
        load(&cluster, "orders", &documents);
    }
}

#[test]
fn an_ambiguous_text_is_rejected_at_each_entrance() {
    let (cluster, documents) = orders();
    for (text, cause) in REJECTED {
        for command in ["delete orders --yes --where", "update orders --set=/a=1 --yes", "watch orders --state --where"]
        {
            cluster.polyarch(command.split(' ').chain([text])).exits(2).says(cause);
        }
        let problem = find_over_http(&cluster, text);
        assert!(problem["reason"] == "invalid-query" && problem.to_string().contains(cause), "{problem}");
        let applied = cluster.at_with_input(1, "schema apply -", &schema_with_guard(text));
        assert_ne!(applied.code, Some(0), "{text}");
        applied.says(cause);
    }
    for command in ["find orders", "report orders", "mirror archive orders"] {
        cluster.polyarch(command.split(' ').chain(["/stage!="])).exits(2).says(r#"/stage!="""#);
    }
    assert_eq!(find_over_http(&cluster, &"/a=1 and ".repeat(2_000))["reason"], "query-limit");
    assert_eq!(cluster.at(1, "guard list orders --json").ok().json_lines(), [] as [Value; 0]);
    assert_contents(&cluster, "orders", &documents);
}

#[test]
fn live_state_over_http_takes_a_text() {
    let (cluster, _) = orders();
    let url = format!("http://{}/v1/changes?keyspace=orders&state=true&seconds=1&where=", cluster.gateway(1, "http"));
    let events = http::get(&format!("{url}/stage!=paid%20and%20/shop=Rome")).text();
    assert_eq!(
        Vec::from_iter(["1", "2", "3", "4"].map(|key| events.contains(&format!(r#""key":"{key}""#)))),
        [false, false, true, false]
    );
    assert_eq!(http::get(&format!("{url}/stage!=")).status, 400);
}

#[test]
fn a_bulk_change_by_a_range_of_text_needs_a_type() {
    let (cluster, mut documents) = orders();
    for options in ["--yes", "--yes --allow-unlike", "--dry-run"] {
        cluster.at(1, &format!("delete orders --where /cost<20,00 {options}")).exits(2).says("/cost=number");
    }
    cluster.at(1, "update orders /city<M --set /a=1 --yes").exits(2).says("/city=number");
    assert_contents(&cluster, "orders", &documents);
    cluster.at(1, r#"put orders 5 {"at":"2026-03-01T10:00:00Z"}"#).ok();
    cluster.at(1, "delete orders --where /at>2026-03-01 --yes").exits(2).says("unlike");
    cluster.at(1, "delete orders --where /at>=2026-03-01 --yes").ok();
    cluster.at(1, "keyspace type orders /city=string").ok();
    cluster.at(1, "delete orders --where /city<M --yes").ok();
    documents.remove("4");
    assert_contents(&cluster, "orders", &documents);
}
