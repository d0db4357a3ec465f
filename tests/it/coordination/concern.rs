//! Write concern and conditional writes.

use polyarch_client::WriteConcern;
use serde_json::json;

use crate::coordination::ring::{ALL, WITHIN, ring, single_node};
use crate::support::eventually;

#[test]
fn a_write_concern_that_times_out_reports_the_members_and_the_write_stands() {
    let cluster = ring("");
    cluster.at(1, "put k never v --write-concern 5").exits(3).says("nothing was written");
    cluster.partition();
    cluster.at(1, "put k a v --write-concern 2").ok();
    let late = cluster.at(1, "put k b v --write-concern majority --timeout 2s --json").exits(5).says("stands").json();
    assert_eq!((&late["have"], &late["missing"]), (&json!([1, 2]), &json!([3, 4])));
    for (command, input) in [
        ("batch -", r#"{"op": "put", "keyspace": "k", "key": "c", "value": "v"}"#),
        ("import k -", r#"{"key": "d", "value": "v"}"#),
        // The repetition writes nothing, and still has to wait.
        ("import k -", r#"{"key": "d", "value": "v"}"#),
        ("keyspace create other --kind lww", ""),
        ("keyspace create other --kind lww --if-not-exists", ""),
        ("put other a v", ""),
        ("delete other --prefix a", ""),
        ("delete other --prefix a", ""),
    ] {
        cluster.at_with_input(1, &format!("{command} --write-concern all --timeout 1s"), input.as_bytes()).exits(5);
    }
    cluster.at(1, "put k a w --nothing-seen").ok();
    cluster.at(1, "conflicts resolve --replace k/a --value x --write-concern all --timeout 1s").exits(5);
    cluster.end_partition();
    assert_eq!(cluster.keys(4, "k"), ["a", "b", "c", "d"]);
    assert_eq!(cluster.at(4, "get k b --json").ok().json()["siblings"][0]["gtid"], late["gtid"]);
}

#[test]
fn a_conditional_write_needs_local_and_writes_nothing_if_a_condition_fails() {
    let cluster = single_node();
    cluster.at(1, "put k a one --if-absent").exits(3).says("--local");
    let first = cluster.at(1, "put k a one --if-absent --local --json").ok().json();
    let failed = cluster.at(1, "put k a two --if-absent --local --json").exits(3).json();
    assert_eq!(failed, json!({"error": "condition-failed", "keyspace": "k", "key": "a", "current": [first["gtid"]]}));
    let read = cluster.at(1, "get k a --json").ok().json();
    let unchanged = format!("put k a two --local --if-unchanged {}", read["context"].as_str().unwrap());
    cluster.at(1, &unchanged).ok();
    cluster.at(1, &unchanged).exits(3);
    cluster.at(1, "delete k a --if-value one --local").exits(3);

    let batch = |check: &str| {
        let input = format!(
            r#"{{"op": "put", "keyspace": "k", "key": "b", "value": "v", "if_absent": true, "ttl": "1h"}}
               {{"op": "check", "keyspace": "k", "key": "a", {check}}}"#
        );
        cluster.at_with_input(1, "batch - --local", input.as_bytes())
    };
    batch(r#""if_unchanged": null"#).exits(2).says("line 2");
    batch(r#""if_value": "one""#).exits(3).says("line 2");
    batch(r#""if_value": "two""#).ok();
    assert!(cluster.at(1, "ttl k b --json").ok().json()["ttl_ms"].as_u64() > Some(3_000_000));
    cluster.at(1, "delete k a --if-value two --local").ok();

    for (kind, write, value) in
        [("counter", "increment counter a 2", "2"), ("doc", r#"patch doc a {"n":1}"#, r#"{"n":1}"#)]
    {
        cluster.at(1, &format!("keyspace create {kind} --kind {kind}")).ok();
        cluster.at(1, &format!("{write} --if-absent --local")).ok();
        cluster.at(1, &format!("{write} --if-absent --local")).exits(3);
        cluster.at(1, &format!("{write} --if-value {value} --local")).ok();
    }
}

mod long {
    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    #[ignore = "long"]
    async fn with_write_concern_2_the_loss_of_the_coordinators_disk_loses_nothing() {
        let mut cluster = ring("");
        let keys = ["a", "b", "c", "d", "e", "f"];
        for (key, id) in keys.into_iter().zip([2, 3, 4].into_iter().cycle()) {
            let client = cluster.client_of(id).with_write_concern(WriteConcern::Members(2));
            client.put("k", key, vec![b'x'; 500_000]).await.expect("two members have it");
            let node = cluster.node(id);
            node.kill();
            std::fs::remove_dir_all(node.data_dir()).expect("the directory can be removed");
            node.found();
            node.serve();
            eventually("the node to rejoin", WITHIN, || cluster.status(id).filter(|s| s["writes_refused"].is_null()));
            cluster.converge();
        }
        ALL.iter().for_each(|id| assert_eq!(cluster.keys(*id, "k"), keys));
    }
}
