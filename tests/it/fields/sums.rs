//! Numbers whose concurrent changes add up.

use std::time::Duration;

use polyarch_client::{BucketScan, Client, DIGEST_BUCKETS, RecordOutline};
use serde_json::{Value, json};

use super::{Shop, path};
use crate::http::api::{Sites, text};
use crate::support::{EQUAL_MAX, eventually};

/// A pass of the sweeper begins every ten seconds, and a mark needs two of them.
const SWEPT_WITHIN: Duration = Duration::from_secs(120);

fn sell(shop: &Shop, site: u32, key: &str) {
    shop.change(site, key, |product| product["stock"] = json!(product["stock"].as_i64().unwrap_or(0) - 1));
}

#[test]
fn changes_add_up_and_an_overwrite_resets_those_that_it_saw() {
    let shop = Shop::start(&["/stock=@sum"], &[]);
    let keys = ["both", "stocktake", "stocktakes", "deleted", "expired", "text"];
    shop.fill(&keys, &json!({"stock": 11}));
    keys.iter().for_each(|key| sell(&shop, 2, key));
    shop.sites.converge();
    shop.sites.partition(|| {
        sell(&shop, 1, "both");
        sell(&shop, 1, "absent");
        for key in ["stocktake", "stocktakes"] {
            shop.edit(1, key, json!({"patch": {"stock": 50}})).ok();
        }
        shop.edit(2, "stocktakes", json!({"patch": {"stock": 60}})).ok();
        shop.delete(1, "deleted");
        shop.edit(1, "expired", json!({"ttl": 1})).ok();
        shop.change(1, "text", |product| product["stock"] = json!("unknown"));
        keys.iter().chain(&["absent"]).for_each(|key| sell(&shop, 2, key));
    });
    for site in [1, 2] {
        eventually("the deadline", EQUAL_MAX, || (shop.read(site, "expired")["document"]["stock"] == -1).then_some(()));
    }
    for (key, stock) in [("both", 8), ("absent", -2), ("stocktake", 49), ("stocktakes", 59), ("deleted", -1)] {
        assert_eq!(shop.document(key), json!({"stock": stock}), "{key}");
    }
    assert_eq!(shop.conflicts("stocktakes", "open"), ["/stock - 49 59"]);
    assert_eq!(shop.conflicts("text", "open"), [r#"/stock - "unknown" -1"#]);
    assert_eq!(shop.api(1).get("/conflicts").ok()["items"].as_array().map(Vec::len), Some(2));
    shop.resolve("text", json!({"fields": [{"path": "/stock", "value": "7"}]})).ok();
    assert_eq!(shop.document("text"), json!({"stock": 7}));
    assert_eq!(shop.conflicts("text", "settled"), [r#"/stock - "unknown" -1"#]);
}

#[test]
fn a_sale_that_is_concurrent_with_a_delete_is_a_remnant_whose_amount_the_ledger_keeps() {
    let shop = Shop::start(&["/stock=@sum"], &["/stock"]);
    shop.fill(&["k"], &json!({"stock": 11}));
    sell(&shop, 2, "k");
    shop.sites.converge();
    shop.sites.partition(|| {
        shop.delete(1, "k");
        sell(&shop, 2, "k");
    });
    assert_eq!(shop.document("k"), Value::Null);
    assert_eq!(shop.conflicts("k", "open"), ["/stock @required -1"]);
    shop.fill(&["k"], &json!({"stock": 5}));
    assert_eq!(shop.document("k"), json!({"stock": 5}));
    assert_eq!(shop.conflicts("k", "settled"), ["/stock @required -1"]);
}

#[test]
fn a_put_that_would_add_needs_an_idempotency_key_and_then_counts_once() {
    let shop = Shop::alone(&["/stock=@sum"]);
    shop.fill(&["k"], &json!({"stock": 10, "name": "tea"}));
    let api = shop.api(1).with("Polyarch-Context", text(&shop.read(1, "k")["context"]));
    let sold = json!({"stock": 9, "name": "tea"});
    api.send("PUT", &path("k"), &sold).fails(428, "idempotency-required");
    api.send("PATCH", &path("k"), json!({"stock": 9})).fails(428, "idempotency-required");
    let etag = shop.api(1).get(&path("k")).header("etag").to_owned();
    api.with("If-Match", &etag).send("PUT", &path("k"), &sold).fails(428, "idempotency-required");
    let keyed = api.with("Idempotency-Key", &polyarch_client::Uuid::now_v7().to_string());
    assert_eq!(keyed.send("PUT", &path("k"), &sold).ok(), keyed.send("PUT", &path("k"), &sold).ok());
    api.send("PUT", &path("k"), json!({"stock": 10, "name": "green"})).ok();
    assert_eq!(shop.read(1, "k")["document"], json!({"stock": 9, "name": "green"}));
}

#[test]
fn additions_are_exact_decimals_and_only_for_declared_numbers() {
    let shop = Shop::start(&["/total=@sum", "/name=@sum"], &[]);
    shop.fill(&["k"], &json!({"name": "tea", "price": 1}));
    let add =
        |site, path: &str, amount: Value| shop.edit(site, "k", json!({"fields": [{"path": path, "add": amount}]}));
    shop.sites.partition(|| {
        for (site, amount) in [(1, 0.1), (1, 0.2), (2, 19.99), (2, -0.29)] {
            add(site, "/total", json!(amount)).ok();
        }
    });
    assert_eq!(shop.document("k")["total"], 20);
    for (path, amount) in [("/price", json!(1)), ("/name", json!(1)), ("/total", json!("1"))] {
        add(1, path, amount).fails(422, "document");
    }
    let fields = shop.api(1).get("/keyspaces/shop/keys/k?explain").ok()["fields"].clone();
    let changes = fields.as_array().unwrap().iter().find(|field| field["rule"] == "@sum").unwrap();
    assert_eq!(crate::http::api::column(&changes["siblings"], "value"), ["0.3", "19.7"]);
}

#[test]
fn changes_of_a_number_that_was_stored_as_a_string_add_up() {
    let shop = Shop::start(&["/stock=@sum"], &[]);
    shop.fill(&["k"], &json!({"stock": "12"}));
    shop.sites.partition(|| [1, 2].into_iter().for_each(|site| shop.change(site, "k", |all| all["stock"] = json!(11))));
    assert_eq!(shop.document("k"), json!({"stock": 10}));
    assert!(shop.conflicts("k", "open").is_empty());
}

#[test]
fn a_batch_cannot_change_one_sum_twice() {
    let shop = Shop::alone(&["/stock=@sum"]);
    shop.fill(&["k"], &json!({"stock": 10}));
    let batch = |name: &str, second: Value| {
        let add = json!({"keyspace": "shop", "key": "k", "fields": [{"path": "/stock", "add": -1}]});
        shop.api(1).post("/batch", json!({"edits": [add, {"keyspace": "shop", "key": "k", name: second}]}))
    };
    for (name, second) in [("patch", json!({"stock": 50})), ("delete", json!(true))] {
        assert_eq!(batch(name, second).json()["code"], "duplicate-key");
    }
    batch("patch", json!({"name": "tea"})).ok();
    assert_eq!(shop.read(1, "k")["document"], json!({"name": "tea", "stock": 9}));
}

#[test]
fn a_patch_in_a_resolution_overwrites_a_sum() {
    let shop = Shop::start(&["/stock=@sum"], &[]);
    shop.sites.partition(|| {
        [1, 2].into_iter().for_each(|site| _ = shop.edit(site, "k", json!({"patch": {"stock": site}})).ok());
    });
    shop.resolve("k", json!({"patch": {"stock": 7}})).ok();
    assert_eq!(shop.document("k"), json!({"stock": 7}));
    assert_eq!(shop.conflicts("k", "open,settled"), ["/stock - 1 2"]);
    assert!(shop.conflicts("k", "open").is_empty());
}

/// The stored records of the keyspace.
async fn records(client: &Client) -> Vec<RecordOutline> {
    let keyspace = client.keyspaces().await.unwrap().into_iter().find(|keyspace| keyspace.name == "shop").unwrap().id;
    let scan = BucketScan { buckets: (0..DIGEST_BUCKETS as u16).collect(), from: Default::default(), limit: 1_000 };
    let mut records = client.scan_buckets(scan).await.unwrap().records;
    records.retain(|record| record.key.keyspace() == keyspace && !record.siblings.is_empty());
    records
}

/// Adds 1 this often at site 2, in each of several processes. Then converts and deletes the document.
async fn check_growth(processes: u64, additions: u64) {
    // One record never fills the memtable. Without checkpoints, each start would replay all earlier additions.
    let settings = "[storage]\ncheckpoint_log_mib = 1\n";
    let mut shop = Shop::of(Sites::start(2, settings), &["/stock=@sum", "/items=@list:id"], &[]);
    shop.fill(&["k"], &json!({"stock": 0, "items": [{"id": 1}]}));
    for _ in 0..processes {
        let client = shop.sites.cluster.client_of(2).with_plain_increments();
        for _ in 0..additions / 100 {
            let calls = (0..100).map(|_| client.add_to_field("shop", "k", "/stock", 1));
            futures_util::future::try_join_all(calls).await.unwrap();
        }
        shop.sites.cluster.node(2).kill();
        shop.sites.cluster.node(2).serve();
    }
    shop.sites.cluster.wait_until_linked(EQUAL_MAX);
    assert_eq!(shop.convert(), [1, 0]);
    assert_eq!(shop.document("k")["stock"], processes * additions);

    let client = shop.sites.cluster.client_of(1);
    let wait_for = async |siblings: usize| {
        let swept = async {
            while records(&client).await.iter().map(|record| record.siblings.len()).sum::<usize>() != siblings {
                tokio::time::sleep(Duration::from_millis(200)).await;
            }
        };
        tokio::time::timeout(SWEPT_WITHIN, swept).await.expect("the sweeper removes marks and positions");
    };
    // The number, and the list's anchor, id and position.
    wait_for(4).await;
    sell(&shop, 2, "k");
    shop.sites.converge();
    shop.delete(1, "k");
    wait_for(0).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_conversion_folds_the_totals_of_many_processes_and_a_deleted_document_leaves_nothing() {
    check_growth(17, 100).await;
}

mod long {
    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    #[ignore = "long"]
    async fn a_million_changes_and_a_hundred_restarts_leave_a_small_record() {
        check_growth(100, 10_000).await;
    }
}
