//! `update` and `delete --where`. The crate `polyarch-transfer` tests the new value of one document.

mod conditions;
mod guards;
mod rename;
mod runs;
mod selection;

use std::collections::BTreeMap;

use serde_json::{Value, json};

use crate::support::{Cluster, EQUAL_MAX};

type Documents = BTreeMap<String, Value>;

/// A cluster whose keyspace `shop` has a sum, and a list with sums.
fn shop(nodes: u32) -> Cluster {
    let cluster = Cluster::start(nodes);
    cluster.at(1, "keyspace create shop --kind doc").ok();
    for declaration in ["/qty=@sum", "/items=@list:id", "/items/*/n=@sum"] {
        cluster.at(1, &format!("merge add shop {declaration}")).ok();
    }
    cluster
}

fn key(number: usize) -> String {
    format!("{number:06}")
}

fn numbered(count: usize, document: impl Fn(usize) -> Value) -> Documents {
    (0..count).map(|number| (key(number), document(number))).collect()
}

fn load(cluster: &Cluster, keyspace: &str, documents: &Documents) {
    let lines: Vec<String> =
        documents.iter().map(|(key, value)| json!({"key": key, "value": value}).to_string()).collect();
    for part in lines.chunks(10_000) {
        cluster.at_with_input(1, &format!("import {keyspace} - --replace"), part.join("\n").as_bytes()).ok();
    }
    converge(cluster);
}

fn converge(cluster: &Cluster) {
    cluster.wait_until_equal(&cluster.server_ids(), 4 * EQUAL_MAX);
}

#[track_caller]
fn assert_contents(cluster: &Cluster, keyspace: &str, expected: &Documents) {
    converge(cluster);
    let records = cluster.at(1, &format!("scan {keyspace} --json")).ok().json_lines();
    assert_eq!(records.len(), expected.len());
    for record in records {
        let document: Value = serde_json::from_str(record["siblings"][0]["value"].as_str().unwrap()).unwrap();
        assert_eq!(document, expected[record["key"].as_str().unwrap()], "{}", record["key"]);
    }
}
