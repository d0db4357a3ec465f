//! Reads and writes of each kind of data.

use serde_json::json;

use crate::shared::cluster_with;
use crate::support::watcher::Watcher;
use crate::support::{EQUAL_MAX, eventually};

#[tokio::test]
async fn the_rust_client_writes_what_the_cli_reads() {
    let cluster = cluster_with("notes", "lww");
    cluster.client_of(2).session().put("notes", "a", "one").await.unwrap();
    cluster.prints(2, "get notes a", "one");
}

#[test]
fn a_session_reads_its_batch_at_another_node() {
    let cluster = cluster_with("pairs", "lww");
    let put = |key| json!({"op": "put", "keyspace": "pairs", "key": key, "value": "v"});
    let batch = format!("{}\n{}\n", put("a"), put("b"));
    let written = cluster.at_with_input(1, "batch - --json", batch.as_bytes()).ok().json();
    let token = written["token"].as_str().unwrap();
    cluster.prints(3, &format!("scan pairs --reverse --keys-only --token {token}"), "b\na");
}

#[test]
fn a_set_has_the_changes_of_two_nodes() {
    let cluster = cluster_with("tags", "set");
    cluster.everywhere("add tags tea green old");
    cluster.at(2, "remove tags tea old").ok();
    cluster.prints(2, "get tags tea", "green");
}

#[test]
fn a_repeated_increment_with_an_idempotency_key_counts_once() {
    let cluster = cluster_with("visits", "counter");
    let key = cluster.at(1, "id next --scheme uuid7").ok().text();
    for _ in 0..2 {
        cluster.at(1, &format!("increment visits ada 5 --idempotency-key {}", key.trim())).ok();
    }
    cluster.prints(1, "get visits ada", "5");
}

#[test]
fn a_rule_in_lua_merges_concurrent_values() {
    let cluster = cluster_with("jobs", "doc");
    cluster.at(1, r#"put jobs 1 {"stage":"repaired"}"#).ok();
    cluster.at(1, r#"put jobs 1 {"stage":"diagnosed"} --nothing-seen"#).ok();
    let rule = include_bytes!("../../examples/repairs/stage.lua");
    cluster.at_with_input(1, r#"merge define stage - --sample "diagnosed" --sample "repaired""#, rule).ok();
    cluster.everywhere("merge add jobs /stage=stage");
    cluster.prints(2, "get jobs 1", r#"{"stage":"repaired"}"#);
}

#[test]
fn a_query_sorts_sums_and_uses_an_index() {
    let cluster = cluster_with("orders", "doc");
    for (key, customer, total) in [(1, "ada", 20), (2, "bob", 7), (3, "ada", 3)] {
        cluster.at(1, &format!("put orders {key} {}", json!({"customer": customer, "total": total}))).ok();
    }
    cluster.prints(1, "find orders /customer=ada --sort /total --keys-only", "3\n1");
    cluster.prints(1, "report orders --sum /total", "count\tsum(/total)\n3\t30");
    cluster.at(1, "index add orders /customer").ok();
    assert_eq!(cluster.at(1, "find orders /customer=bob --explain --json").ok().json()["examined"], 1);
}

#[test]
fn a_watch_and_a_live_view_receive_the_write_of_another_node() {
    let cluster = cluster_with("cards", "doc");
    let node = cluster.address(2);
    let changes = Watcher::start(&cluster, &["cards", "--node", &node]);
    let view = Watcher::start(&cluster, &["cards", "--state", "--where", "/assignee=ada", "--node", &node]);
    cluster.at(1, r#"put cards 1 {"assignee":"bob"}"#).ok();
    cluster.at(1, r#"put cards 2 {"assignee":"ada"}"#).ok();
    assert_eq!(changes.line()["changes"][0]["key"], "1");
    let item = eventually("a matching card", EQUAL_MAX, || view.line()["items"].get(0).cloned());
    assert_eq!(item["key"], "2");
}

#[test]
fn a_key_expires_at_another_node() {
    let cluster = cluster_with("sessions", "lww");
    cluster.everywhere("put sessions ada open --ttl 1h");
    cluster.prints(2, "get sessions ada", "open");
    cluster.at(1, "expire sessions ada 1s").ok();
    eventually("the expiry", EQUAL_MAX, || (cluster.at(2, "get sessions ada").code == Some(1)).then_some(()));
}

#[test]
fn an_imported_table_is_exported_and_imported_again() {
    let cluster = cluster_with("people", "doc");
    cluster.at_with_input(1, "import people - --key-field id", b"id,name\r\n007,Grace\r\n").ok();
    let export = cluster.at(1, "export people").ok().stdout;
    cluster.at(1, "keyspace create people-copy --kind doc").ok();
    cluster.at_with_input(1, "import people-copy -", &export).ok();
    cluster.prints(1, "get people-copy 007", r#"{"id":"007","name":"Grace"}"#);
}

#[test]
fn undo_reverts_a_write_and_keeps_a_later_one() {
    let cluster = cluster_with("prices", "doc");
    cluster.at(1, r#"put prices tea {"price":4}"#).ok();
    let mistake = cluster.at(1, r#"patch prices tea {"price":0} --json"#).ok().json();
    cluster.at(1, r#"patch prices tea {"name":"Tea"}"#).ok();
    let gtid = mistake["gtid"].as_str().unwrap();
    assert!(cluster.at(1, "log find prices").ok().text().contains(gtid));
    cluster.at(1, &format!("undo {gtid} --yes")).ok();
    cluster.prints(1, "get prices tea", r#"{"name":"Tea","price":4}"#);
}
