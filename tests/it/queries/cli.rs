//! Queries and indexes on the command line, in the Rust client, and in the reports for operators.

use std::time::Duration;

use polyarch_client::{
    Client, Error, Filter, IndexState, KeyspaceKind, Refusal, StateEvent, StateUpdate, StateWatch, StreamExt,
    TryStreamExt,
};
use serde_json::{Value, json};

use crate::support::watcher::Watcher;
use crate::support::{Cluster, EQUAL_MAX, Finished, eventually, http};

fn orders() -> [(&'static str, Value); 4] {
    [
        ("a", json!({"customer": "ada", "total": 100, "shop": "north", "zip": "8001", "tags": ["sale"]})),
        ("b", json!({"customer": "ada", "total": 0.1, "shop": "north", "note": null})),
        ("c", json!({"customer": "ada", "total": 250, "shop": "south"})),
        ("d", json!({"customer": "eve", "total": 0.2})),
    ]
}

async fn put_orders(client: &Client) {
    client.create_keyspace("orders", KeyspaceKind::Doc).await.unwrap();
    for (key, order) in orders() {
        client.put("orders", key, order.to_string()).await.unwrap();
    }
}

fn find(cluster: &Cluster, arguments: &[&str]) -> Finished {
    cluster.polyarch([&["find", "orders"], arguments].concat())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_commands_find_and_index_documents() {
    let cluster = Cluster::start(1);
    let client = cluster.client_of(1);
    put_orders(&client).await;
    conditions_select_documents(&cluster);
    totals_are_exact(&cluster);
    a_filtered_watch_reports_a_document_that_stops_matching(&cluster);
    an_index_is_used_listed_restored_and_removed(&cluster);

    client.create_keyspace("events", KeyspaceKind::Doc).await.unwrap();
    let put = |batch: polyarch_client::Batch, n: u32| batch.put("events", n.to_string(), json!({"n": n}).to_string());
    (0..1_000).fold(client.batch(), put).commit().await.unwrap();
    // A slow node divides a scan into requests that are too short to count.
    eventually("a suggestion", EQUAL_MAX, || {
        cluster.at(1, "find events /n=7").ok();
        cluster.at(1, "doctor").ok().text().contains("`polyarch index add events /n`").then_some(())
    });
    assert_eq!(cluster.at(1, "doctor --json").ok().json()["missing_index"], json!(["/n"]));
    cluster.at(1, "index add events /n --no-wait").ok();
    assert_eq!(cluster.at(1, "doctor --json").ok().text(), "");
}

fn conditions_select_documents(cluster: &Cluster) {
    let cases: [(&[&str], &str); 14] = [
        (&["/customer=ada", "(", "/total<1", "or", "/shop=south", ")"], "b c"),
        (&["/shop none-of north"], "c d"),
        (&["/shop contains ut"], "c"),
        (&["/tags has", "(", r#"""=sale"#, ")"], "a"),
        (&["--sort", "-/customer,/total", "--skip", "1"], "b a c"),
        (&["/customer=ada", "/total>=100", "--sort", "/total", "--reverse"], "c a"),
        (&["/customer!=ada"], "d"),
        (&["/total<1", "--limit", "1"], "b"),
        (&["/shop one-of south,west"], "c"),
        (&["/shop starts-with no"], "a b"),
        (&["/note exists"], "b"),
        (&["/shop absent"], "d"),
        (&["/tags/*=sale"], "a"),
        (&["--after", "a", "--before", "d"], "b c"),
    ];
    for (arguments, expected) in cases {
        let keys = find(cluster, &[arguments, &["--keys-only"]].concat()).ok().text();
        assert_eq!(keys.lines().collect::<Vec<_>>().join(" "), expected, "{arguments:?}");
    }
    assert_eq!(find(cluster, &[]).ok().text(), cluster.at(1, "scan orders").ok().text());
    assert!(find(cluster, &["--prefix", "d", "--json"]).ok().json()["context"].is_string());
    assert_eq!(find(cluster, &["/zip=8001", "/total=100"]).ok().says(r#"'/zip="8001"'"#).text(), "");
    assert_eq!(find(cluster, &["/total=250", "--fields", "/shop"]).ok().text(), "c\t{\"shop\":\"south\"}\n");
    find(cluster, &["/zip=9"]).ok().says("had a number in a string");
    find(cluster, &["/total=9"]).ok().keeps_silent();
    find(cluster, &["/total"]).exits(2).says("has no operator");
    find(cluster, &["--sort", "/tags/*"]).exits(3).says("cannot have `*`");
}

fn totals_are_exact(cluster: &Cluster) {
    let report = |arguments: &str| cluster.at(1, &format!("report orders {arguments}")).ok();
    assert_eq!(report("/customer=ada").text(), "count\n3\n");
    assert_eq!(report("/total<1 --sum /total").text(), "count\tsum(/total)\n2\t0.3\n");
    let groups = report("--sum /total --by /shop").text();
    assert_eq!(groups, "/shop\tcount\tsum(/total)\nnull\t1\t0.2\n\"north\"\t2\t100.1\n\"south\"\t1\t250\n");
    let row = json!({"group": ["south"], "count": 1, "sum": [], "avg": [], "min": [], "max": []});
    assert_eq!(report("/total>100 --by /shop --json").json(), row);
}

fn a_filtered_watch_reports_a_document_that_stops_matching(cluster: &Cluster) {
    let watcher = Watcher::start(cluster, &["orders", "--state", "--where", "/customer=eve"]);
    assert_eq!(watcher.line()["event"], "reset");
    let listed = watcher.line();
    assert_eq!((listed["items"].as_array().unwrap().len(), &listed["items"][0]["key"]), (1, &json!("d")));
    assert_eq!(watcher.line()["event"], "synced");
    cluster.at(1, r#"patch orders d {"customer":"bob"}"#).ok();
    assert_eq!(watcher.line()["gone"], json!([{"key": "d"}]));
}

fn an_index_is_used_listed_restored_and_removed(cluster: &Cluster) {
    let plan = || find(cluster, &["/customer=ada", "--explain", "--json"]).ok().json();
    assert_eq!(plan(), json!({"index": null, "examined": 4, "results": 3}));
    cluster.at(1, "index add orders /customer /total").ok();
    assert_eq!(plan(), json!({"index": ["/customer", "/total"], "examined": 3, "results": 3}));
    let listed = cluster.at(1, "index list").ok().text();
    assert!(listed.starts_with("orders\t/customer /total\tready\t4 entries\t"), "{listed}");
    let status = cluster.at(1, "status").ok().text();
    assert!(status.contains("  index     orders /customer /total: ready, 4 entries, "), "{status}");
    assert_eq!(cluster.at(1, "status --json").ok().json()["indexes"][0]["entries"], 4);

    let dropped = cluster.at(1, "keyspace drop orders --yes --json").ok().json();
    let old_values = cluster.directory().join("old");
    cluster
        .polyarch(["undo", dropped["gtid"].as_str().unwrap(), "--yes", "--old-values", old_values.to_str().unwrap()])
        .ok();
    assert_eq!(cluster.at(1, "index list orders --json").ok().json()["paths"], json!(["/customer", "/total"]));

    cluster.at(1, "index remove orders /customer").exits(3).says("no index with these paths");
    cluster.at(1, "index remove orders /customer /total").ok();
    assert_eq!(cluster.at(1, "index list orders").ok().text(), "");
    let audited = cluster.at(1, "audit --action index-remove").ok().text();
    assert!(audited.contains(r#"index-remove "orders" "/customer" "/total""#), "{audited}");
}

#[test]
fn a_dropped_index_returns_after_the_delete_of_a_large_document() {
    let cluster = Cluster::start_with(1, "[indexes]\nmemory_mib = 1");
    cluster.at(1, "keyspace create orders --kind doc").ok();
    cluster.at(1, r#"put orders small {"tags":[1]}"#).ok();
    let tags: Vec<u32> = (0..20_000).collect();
    cluster.at(1, &format!("put orders large {}", serde_json::json!({"tags": tags}))).ok();
    cluster.at(1, "index add orders /tags/*").exits(3).says("indexes.memory_mib");
    cluster.at(1, "delete orders large").ok();
    eventually("the index", 2 * EQUAL_MAX, || {
        cluster.at(1, "index list orders").text().contains("ready").then_some(())
    });
    assert_eq!(cluster.at(1, "find orders /tags/*=1 --keys-only").ok().text(), "small\n");
    cluster.at(1, "alarms").ok();
}

#[test]
fn an_index_over_the_memory_limit_is_an_alarm_until_the_limit_is_raised() {
    let mut cluster = Cluster::prepare(1);
    let address = cluster.unused_address();
    cluster.begin(&format!("[indexes]\nmemory_mib = 0\n[metrics]\nlisten = \"{address}\""));
    let await_metric = |line: &str| {
        eventually(line, EQUAL_MAX, || {
            http::get(&format!("http://{address}/metrics")).text().contains(line).then_some(())
        });
    };
    cluster.at(1, "keyspace create orders --kind doc").ok();
    cluster.at(1, r#"put orders a {"n":1}"#).ok();
    cluster.at(1, "index add orders /n").exits(3).says("indexes.memory_mib");
    let alarms = cluster.at(1, "alarms").exits(1).text();
    assert!(alarms.contains("index-dropped") && alarms.contains("index `/n` of keyspace `orders`"), "{alarms}");
    await_metric(r#"polyarch_active_alarms{alarm="index-dropped"} 1"#);
    await_metric(r#"polyarch_index_state{keyspace="orders",paths="/n",state="dropped"} 1"#);
    assert_eq!(cluster.at(1, "find orders /n=1 --keys-only").ok().text(), "a\n");

    cluster.node(1).stop();
    cluster.node(1).set_environment("POLYARCH_INDEXES_MEMORY_MIB", "1");
    cluster.node(1).serve();
    await_metric(r#"polyarch_index_entries{keyspace="orders",paths="/n"} 1"#);
    cluster.at(1, "alarms").ok();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_rust_client_pages_across_nodes_within_its_session() {
    let cluster = Cluster::start(2);
    let first = cluster.client_of(1).session();
    put_orders(&first).await;
    first.add_index("orders", &["customer", "total"]).await.unwrap();
    let second = cluster.client_of(2).resume(&first.token()).unwrap();
    let of_ada = || Filter::new().equal("customer", "ada");

    let mut head = first.find("orders", of_ada()).sort("total").limit(1);
    let mut pages = Vec::new();
    while let Some(page) = head.next_page().await.unwrap() {
        pages.push(page);
    }
    let last = pages.pop().unwrap();
    assert_eq!(last.records[0].0, "b");
    let rest =
        second.documents::<Value>("orders").find(of_ada()).sort("total").after(last.next.unwrap()).page_records(1);
    let totals: Vec<Value> =
        rest.into_stream().map_ok(|(_, order)| order["total"].clone()).try_collect().await.unwrap();
    assert_eq!(totals, [100, 250]);
    assert_eq!(second.find("orders", of_ada()).sum("total").await.unwrap(), "350.1");
    assert_eq!(second.find("orders", Filter::new().equal("total", json!({"gt": 0}))).count().await.unwrap(), 0);
    let error = second.find("orders", of_ada()).skip(100_001).next_page().await.unwrap_err();
    assert!(
        matches!(error.refusal(), Some(Refusal::Query { fault: polyarch_client::QueryFault::Limit, .. })),
        "{error:?}"
    );
    assert_ne!(second.indexes("orders").await.unwrap()[0].state, IndexState::Dropped);

    let mut watch = second.watch_matching("orders", "", Filter::new().absent("shop"), None).await.unwrap();
    assert_eq!(watch.next().await.unwrap().unwrap(), StateEvent::Reset);
    let event = watch.next().await.unwrap().unwrap();
    assert!(
        matches!(&event, StateEvent::Keys(update) if update.keys.len() == 1 && update.keys[0].0 == "d"),
        "{event:?}"
    );

    // A session that has only found a write does not continue at a node that is missing it.
    cluster.cut(1, 2);
    first.put("orders", "e", r#"{"customer":"ada"}"#).await.unwrap();
    let reader = cluster.client_of(1).session();
    assert_eq!(reader.find("orders", of_ada()).count().await.unwrap(), 4);
    let behind = cluster.client_of(2).with_timeout(Duration::from_secs(1)).resume(&reader.token()).unwrap();
    let result = behind.find("orders", of_ada()).count().await;
    assert!(matches!(result, Err(Error::Refused(Refusal::Behind { .. }) | Error::TimedOut { .. })), "{result:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_rust_client_follows_the_first_documents_and_one_key() {
    async fn next_update(watch: &mut StateWatch) -> StateUpdate {
        loop {
            if let StateEvent::Keys(update) = watch.next().await.unwrap().unwrap() {
                return update;
            }
        }
    }

    let cluster = Cluster::start(1);
    let client = cluster.client_of(1);
    put_orders(&client).await;
    let northern = client.find("orders", Filter::new().equal("shop", "north")).with_default("shop", "north");
    let mut largest = northern.sort("-total").limit(2).watch().await.unwrap();
    let mut one = client.watch_key("orders", "a").await.unwrap();
    assert_eq!(next_update(&mut largest).await.order.unwrap(), ["a", "d"]);
    assert!(next_update(&mut one).await.keys[0].1.is_some());
    client.delete("orders", "a").await.unwrap();
    assert_eq!(next_update(&mut largest).await.order.unwrap(), ["d", "b"]);
    assert_eq!(next_update(&mut one).await.keys, [("a".into(), None)]);
}
