//! All operations of a batch, from the command line and from the client.

use polyarch_client::{Error, Refusal};
use serde_json::json;

use crate::import::fixture::{Fixture, windows_encodings};

#[test]
fn a_batch_applies_all_operations_or_none() {
    let node = Fixture::start();
    node.run("add set s old", "").ok();
    let changes = [
        json!({"op": "put", "keyspace": "lww", "key": "a", "value": "é"}),
        json!({"op": "patch", "keyspace": "doc", "key": "d", "patch": {"n": 1}}),
        json!({"op": "add", "keyspace": "set", "key": "s", "elements": ["x", "y"]}),
        json!({"op": "remove", "keyspace": "set", "key": "s", "value": "old"}),
        json!({"op": "increment", "keyspace": "counter", "key": "down", "amount": -2}),
        json!({"op": "increment", "keyspace": "counter", "key": "up"}),
    ];
    let lines: String = changes.iter().map(|change| format!("{change}\n")).collect();
    let unknown = json!({"op": "delete", "keyspace": "nowhere", "key": "k"});
    node.run("batch -", format!("{lines}{unknown}")).exits(3).says("line 7").says("`nowhere`");
    let array = json!({"op": "put", "keyspace": "set", "key": "t", "value": ["x"]});
    node.run("batch -", format!("{lines}{array}")).exits(2).says("line 7").says("\"add\"");
    assert!(node.contents("counter").is_empty());

    for input in windows_encodings(&lines) {
        node.run("batch -", input).ok();
    }
    node.run("batch -", format!("{:#}", json!(changes))).ok();
    let contents = ["lww", "doc", "set", "counter"].map(|keyspace| node.contents(keyspace)).concat();
    assert_eq!(contents, ["a=é", r#"d={"n":1}"#, "s=x", "s=y", "down=-8", "up=4"]);
}

#[tokio::test]
async fn the_client_batches_all_operations_and_names_the_limit() {
    let node = Fixture::start();
    let client = node.cluster.client_of(1);
    client.add("set", "s", ["old"]).await.unwrap();
    let batch = client.batch().patch("doc", "d", r#"{"n":1}"#).add("set", "s", ["x"]).remove("set", "s", ["old"]);
    batch.increment("counter", "c", 3).commit().await.unwrap();

    let names = || (0..100_000).map(|number| number.to_string());
    let puts = names().fold(client.batch(), |batch, key| batch.put("lww", key, "v"));
    for result in [puts.commit().await, client.add("set", "large", names()).await] {
        assert!(matches!(result, Err(Error::Refused(Refusal::TooManyChanges { len: 100_000, .. }))), "{result:?}");
    }
    let contents = ["lww", "doc", "set", "counter"].map(|keyspace| node.contents(keyspace)).concat();
    assert_eq!(contents, [r#"d={"n":1}"#, "s=x", "c=3"]);
}

#[test]
fn a_rejected_change_is_named_by_line_and_key() {
    let node = Fixture::start();
    let change = |op, keyspace, value| json!({"op": op, "keyspace": keyspace, "key": "k", "value": value});
    let valid = [("put", "lww", json!("v")), ("add", "set", json!("x")), ("add", "set", json!("y"))];
    let valid: String = valid.map(|(op, keyspace, value)| format!("{}\n", change(op, keyspace, value))).concat();
    for (last, place) in [
        (change("put", "lww", json!("w")), "lines 1 and 4: key `k`"),
        (change("add", "set", json!("x")), "lines 2 and 4: key `k`"),
        (change("increment", "lww", json!(1)), "line 4: key `k`"),
        (change("put", "doc", json!("oops")), "line 4: key `k`"),
        (change("put", "counter", json!("oops")), "line 4: key `k`"),
        (json!({"op": "put", "keyspace": "lww", "key": "k".repeat(5_000), "value": "v"}), "line 4: key `kkk"),
    ] {
        node.run("batch -", format!("{valid}{last}")).exits(3).says(place);
    }
}
