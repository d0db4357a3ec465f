//! The documents that queries read when they have several indexes.

use serde_json::{Value, json};

use super::documents::Documents;

#[test]
fn each_query_of_a_list_screen_reads_only_its_results() {
    let users = Documents::new();
    let url = |n: u32| format!("https://example.com/{}{n}", "a/".repeat(200));
    let user =
        |n: u32| json!({"email": n, "created": n, "team": n % 50, "active": !n.is_multiple_of(10), "url": url(n)});
    users.fill((0..1_000).map(|n| (n.to_string(), user(n))));
    for paths in [&["/email"][..], &["/created"], &["/active"], &["/url"], &["/team", "/email"]] {
        users.add_index(paths);
    }
    let is = |path: &str, value: Value| json!({"path": path, "value": value});
    let active = is("/active", json!(true));
    let either = json!({"path": "", "op": "any", "value": [[is("/email", json!(7))], [is("/created", json!(8))]]});
    for (route, query, index, examined) in [
        ("find", json!({"where": [active, is("/email", json!(7))]}), "/email", 1),
        ("find", json!({"where": [active], "sort": "-/created", "limit": 20}), "/created", 20),
        ("find", json!({"where": [is("/team", json!(7))], "sort": "-/created", "limit": 5}), "/team", 5),
        ("find", json!({"order": ["/team", "-/email"], "limit": 5}), "/team", 5),
        ("find", json!({"where": [is("/url", json!(url(7)))]}), "/url", 1),
        ("find", json!({"where": [active, either]}), "/created", 2),
        ("totals", json!({"where": [active, {"path": "/team", "op": "nin", "value": [1]}]}), "/active", 0),
        ("report", json!({"where": [active, {"path": "/team", "op": "nin", "value": [1]}]}), "/active", 0),
        ("totals", json!({}), "/active", 0),
        ("totals", json!({"by": "/active"}), "/active", 0),
    ] {
        let page = users.page(route, &query);
        assert_eq!(json!([page["index"][0], page["examined"]]), json!([index, examined]), "{query}");
    }
    let wide = vec![json!([{"path": "/email", "op": "gte", "value": 0}]); 200];
    let query = json!({"where": [{"path": "", "op": "any", "value": wide}], "limit": 1});
    assert!(users.page("find", &query)["index"].is_null());
    users.expire("7");
    assert_eq!(users.run(&json!({"where": [active]})).totals()[0]["count"], 899);
}

#[test]
fn totals_scan_instead_of_reading_most_documents_by_an_index() {
    let orders = Documents::new();
    orders.fill((0..6_000).map(|n| (format!("{n:04}"), json!({"n": n, "total": 2}))));
    orders.add_index(&["/n"]);
    for (first, sum, index, examined) in
        [(0, "/total", Value::Null, 6_000), (5_000, "/total", json!(["/n"]), 1_000), (0, "/n", json!(["/n"]), 0)]
    {
        let pages = orders.run(&json!({"where": [{"path": "/n", "op": "gte", "value": first}], "sum": sum}));
        assert_eq!((pages.index(), pages.examined()), (&index, examined), "{first} {sum}");
        assert_eq!(pages.totals()[0]["count"], 6_000 - first);
    }
}
