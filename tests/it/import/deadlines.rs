//! Deadlines in exports and imports.

use serde_json::{Value, json};

use crate::import::fixture::Fixture;

/// The deadline of each exported value.
fn deadlines(node: &Fixture, arguments: &str) -> Vec<Option<u64>> {
    let records = node.shell(&format!("polyarch export {arguments}")).ok().json_lines();
    let siblings = records.iter().flat_map(|record| record["siblings"].as_array().unwrap());
    siblings.map(|sibling| sibling["deadline_ms"].as_u64()).collect()
}

/// An import sends a time to live, so a deadline moves by the latency of its write.
#[track_caller]
fn assert_close(imported: &[Option<u64>], exported: &[Option<u64>]) {
    let is_close = |pair: (&Option<u64>, &Option<u64>)| match pair {
        (Some(imported), Some(exported)) => imported.abs_diff(*exported) < 120_000,
        (imported, exported) => imported == exported,
    };
    assert!(
        imported.len() == exported.len() && imported.iter().zip(exported).all(is_close),
        "{imported:?} {exported:?}"
    );
}

fn back_up(node: &Fixture) {
    node.shell(&format!("polyarch backup saved --node {}", node.cluster.address(1))).ok();
}

#[test]
fn a_key_keeps_its_deadline_through_export_and_import() {
    let node = Fixture::start();
    let kinds = ["lww", "mv", "doc"];
    for kind in kinds {
        node.run(&format!("put {kind} a {{\"n\":1}} --ttl 1h"), "").ok();
        node.run(&format!("put {kind} b {{\"n\":2}}"), "").ok();
    }
    back_up(&node);
    for kind in kinds {
        let expected = [node.run(&format!("ttl {kind} a --json"), "").ok().json()["deadline_ms"].as_u64(), None];
        assert!(expected[0].is_some());
        assert_eq!(deadlines(&node, kind), expected);
        assert_eq!(deadlines(&node, &format!("{kind} --from-backup saved")), expected);

        let copy = node.keyspace(kind);
        node.transfer(kind, &format!("{copy} -")).ok();
        assert_close(&deadlines(&node, &copy), &expected);
        node.run(&format!("persist {copy} a"), "").ok();
        node.run(&format!("expire {copy} b 5h"), "").ok();
        node.transfer(kind, &format!("{copy} - --replace")).ok();
        assert_close(&deadlines(&node, &copy), &expected);

        node.run(&format!("delete {kind} a"), "").ok();
        node.transfer(&format!("{kind} --from-backup saved"), &format!("{kind} -")).ok();
        assert_close(&deadlines(&node, kind), &expected);
    }
}

#[test]
fn each_sibling_in_a_backup_keeps_its_own_deadline() {
    let node = Fixture::start();
    for arguments in ["put mv k 1 --ttl 1h", "put mv k 2 --nothing-seen", "put mv k 3 --nothing-seen --ttl 9h"] {
        node.run(arguments, "").ok();
    }
    back_up(&node);
    let exported = deadlines(&node, "mv --from-backup saved");
    assert!(matches!(exported[..], [Some(first), None, Some(third)] if first < third), "{exported:?}");

    let copy = node.keyspace("mv");
    node.transfer("mv --from-backup saved", &format!("{copy} -")).ok();
    node.shell("rm -r saved").ok();
    back_up(&node);
    assert_close(&deadlines(&node, &format!("{copy} --from-backup saved")), &exported);
}

#[test]
fn expired_values_are_omitted_and_replace_nothing() {
    let node = Fixture::start();
    let record = |key: &str, siblings: Value| format!("{}\n", json!({"key": key, "siblings": siblings}));
    let expired = json!({"value": "1", "deadline_ms": 1_000});
    let file = record("a", json!([expired])) + &record("b", json!([{"value": "2"}, expired]));
    for kind in ["lww", "mv", "doc"] {
        node.run(&format!("put {kind} a 0"), "").ok();
        let imported = node.run(&format!("import {kind} - --replace --json"), &file).ok().says("deadline has passed");
        assert_eq!(["records", "expired"].map(|name| imported.json()[name].clone()), [1, 2]);
        assert_eq!(node.contents(kind), ["a=0", "b=2"]);
    }
    let lasting = record("a", json!([{"value": "1", "deadline_ms": 5_000_000_000_000_u64}]));
    for kind in ["counter", "set"] {
        node.run(&format!("import {kind} -"), &lasting).exits(2).says("no expiry");
    }
}
