//! The types of paths, and the schema file.

use serde_json::json;

use crate::shared::{cluster, cluster_with};

#[test]
fn types_apply_to_writes_merge_rules_and_queries() {
    let cluster = cluster_with("bids", "doc");
    cluster.at(1, "keyspace type bids /bid=number /at=time").ok();
    cluster.at(1, "merge add bids /bid=max").ok();
    cluster.at(1, r#"put bids 1 {"bid":"120.00","at":"2026-03-01T00:30:00+01:00"}"#).ok();
    cluster.everywhere(r#"put bids 1 {"bid":"99.50"} --nothing-seen"#);
    cluster.prints(2, "report bids /at=2026-03[Europe/Paris] --sum /bid", "count\tsum(/bid)\n1\t120");
    cluster.at(2, "find bids /at=2026-03").ok().says("name the zone");
    cluster.at(2, r#"put bids 2 {"bid":"high"}"#).exits(3).says("has the type number");
}

#[test]
fn a_schema_is_applied_and_a_batch_adds_to_its_sum() {
    let cluster = cluster();
    let schema = "[keyspaces.tills]\nkind = \"doc\"\n\n[keyspaces.tills.fields]\n\"/cash\" = { merge = \"sum\" }";
    cluster.at_with_input(1, "schema apply -", schema.as_bytes()).ok();
    cluster.prints(1, "schema export tills", schema);
    let addition = json!({"op": "increment", "keyspace": "tills", "key": "1", "field": "/cash", "amount": 0.1});
    cluster.at_with_input(1, "batch -", format!("{addition}\n").repeat(3).as_bytes()).ok();
    cluster.prints(1, "get tills 1", r#"{"cash":0.3}"#);
}
