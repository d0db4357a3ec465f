//! The contents and the protection of entries.

use polyarch_crdt::{Dot, Hlc, Origin};
use polyarch_model::api::commit::Idempotency;
use polyarch_model::api::controls::HistoryEntry;
use polyarch_model::storage::ReserveUse;
use serde_json::json;

use super::*;
use crate::support::{Cluster, with_ttl};

#[test]
fn an_entry_has_the_changed_paths_with_their_values() {
    let node = &mut with_history("/n=@sum /l=@list:id");
    write(node, "bob", put(r#"{"a":1,"n":10,"l":[{"id":1},{"id":2},{"id":3}]}"#)).unwrap();
    let hidden = json!([{"path": "/a", "old": [null], "new": 3, "conflict": true}]);
    for (commit, kind, changes) in [
        (set("/a", Some("null")), "write", json!([{"path": "/a", "old": [1], "new": null}])),
        (set("+/n", Some("-0.5")), "write", json!([{"path": "/n", "old": [10], "added": -0.5}])),
        (set("+/n", Some("2")), "write", json!([{"path": "/n", "old": [9.5], "added": 2}])),
        (patch(r#"{"n":4}"#), "write", json!([{"path": "/n", "old": [11.5], "new": 4}])),
        (
            patch(r#"{"l":[{"id":3},{"id":1},{"id":2}]}"#),
            "write",
            json!([{"path": "/l/~[id]3", "moved": true, "index": 0, "old_index": 2}]),
        ),
        (over(set("/a", Some("3")), &Supersede::Nothing), "write", hidden),
        (set("/a", None), "write", json!([{"path": "/a", "old": [null, 3]}])),
        (with_ttl(Commit::default(), KEY, Some(9_000)), "deadline", json!([])),
        (delete(), "delete", json!([{"path": "", "old": [{"l": [{"id": 3}, {"id": 1}, {"id": 2}], "n": 4}]}])),
    ] {
        let gtid = write(node, "jwt:ada", commit).unwrap().dot.unwrap().to_string();
        let entry = entries(node).pop().unwrap();
        let found = json!([entry["by"], entry["key"], entry["gtid"], entry["kind"], entry["changes"]]);
        assert_eq!(found, json!(["jwt:ada", "k", gtid, kind, changes]));
        assert_eq!(entry["expires"].is_string(), kind == "deadline");
    }
    write(node, "jwt:ada", delete()).unwrap();
    assert_eq!(entries(node).len(), 10, "a write without effect has no entry");
}

#[test]
fn an_entry_has_one_price_of_a_long_order_and_the_largest_texts() {
    let node = &mut with_history("");
    let mut lines = Vec::from_iter((0..140).map(|line| json!({"sku": line, "price": 5})));
    write(node, "ada", put(&json!({"l": lines}).to_string())).unwrap();
    lines[7]["price"] = 4.into();
    let removed = lines.remove(2);
    write(node, "ada", put(&json!({"l": lines}).to_string())).unwrap();
    let expected = json!([{"path": "/l/2", "old": [removed]}, {"path": "/l/6/price", "old": [5], "new": 4}]);
    assert_eq!(entries(node)[1]["changes"], expected);

    let [old, new] = ["x", "y"].map(|letter| letter.repeat(1_000_000));
    for text in [&old, &new] {
        write(node, "ada", put(&json!({"a": text}).to_string())).unwrap();
    }
    assert!(entries(node)[3]["changes"] == json!([{"path": "/a", "old": [old], "new": new}]));
}

#[test]
fn a_deep_value_is_recorded_as_its_length_and_hash() {
    let value = "[".repeat(126) + &"]".repeat(126);
    let node = &mut with_history("");
    write(node, "ada", set("/a", Some(&value))).unwrap();
    let large = json!({"bytes": value.len(), "blake3": blake3::hash(value.as_bytes()).to_string()});
    assert_eq!(entries(node)[0]["changes"], json!([{"path": "/a", "new_large": large}]));
}

#[test]
fn only_an_administrator_deletes_an_entry_and_no_login_writes_one() {
    let node = &mut with_history("");
    let long = "k".repeat(4_096);
    let written = write(node, "ada", commit_of(&format!("d/{long}"), Action::Put("{}".into()))).unwrap();
    let key = HistoryEntry::key_of(long.as_bytes(), written.dot.unwrap(), written.hlc.unwrap());
    let key = format!("h/{}", str::from_utf8(&key).unwrap());
    node.command(Command::SetHistory { keyspace: "d".into(), history: None }).unwrap();
    let mut undo = commit_of(&key, Action::Delete);
    let mark = u128::from(node.now.wall_ms) << 80 | u128::from(u16::from_be_bytes(Commit::UNDO_MARK)) << 64;
    undo.idempotency = Some(Idempotency { key: mark, home: None, is_retry: false });
    for (name, commit) in [
        ("admin", undo),
        ("max", commit_of(&key, Action::Delete)),
        ("max", with_ttl(Commit::default(), &key, Some(1))),
        ("admin", commit_of(&key, Action::Patch(r#"{"by":"bob"}"#.into()))),
        ("admin", commit_of("h/new", Action::Put("{}".into()))),
    ] {
        assert_eq!(write(node, name, commit), Err(Refusal::HistoryEntry("h".into())));
    }
    write(node, "admin", with_ttl(Commit::default(), &key, Some(9_000))).unwrap();
    write(node, "admin", commit_of(&key, Action::Delete)).unwrap();
    assert!(entries(node).is_empty());
}

#[test]
fn a_batch_at_the_limit_has_its_entries_and_can_be_deleted_on_a_full_disk() {
    let node = &mut with_history("");
    let batch = |action: Action| {
        Commit::from(Vec::from_iter((0..4_096).flat_map(|key| commit_of(&format!("d/{key}"), action.clone()).edits)))
    };
    write(node, "ada", batch(Action::Put(json!({"a": "x".repeat(900)}).to_string().into()))).unwrap();
    node.replica.storage_mut().reserve_for = vec![ReserveUse::Deletes];
    node.replica.storage_mut().is_full = true;
    write(node, "ada", batch(Action::Delete)).unwrap();
    assert!(matches!(write(node, "ada", put("{}")), Err(Refusal::DiskFull { .. })));
    assert_eq!(entries(node).len(), 2 * 4_096);
    assert_eq!(entries(node)[1]["changes"][0]["old_large"][0]["bytes"], 908);
}

#[test]
fn entries_expire_also_after_a_truncation_and_expiry_makes_none() {
    let node = &mut with_history("");
    node.command(history("h", Some(1_000))).unwrap();
    node.command(Command::Truncate { keyspace: "h".into() }).unwrap();
    write(node, "ada", with_ttl(put("{}"), KEY, Some(1_000))).unwrap();
    node.command(history("h", None)).unwrap();
    assert_eq!(entries(node).len(), 1);
    node.run_ms(600_000);
    assert!(node.record(KEY).is_deleted() && entries(node).is_empty());
}

#[test]
fn an_entry_that_is_too_large_keeps_its_small_changes() {
    let node = &mut with_history("");
    let padding = Value::from_iter((0..900).map(|member| (member.to_string(), 1)));
    write(node, "ada", put(&json!({"a".repeat(4_000): padding, "total": 9}).to_string())).unwrap();
    let entry = entries(node).remove(0);
    let changes = entry["changes"].as_array().unwrap();
    assert_eq!(changes.last(), Some(&json!({"path": "/total", "new": 9})));
    assert!(entry["omitted"] == 901 - changes.len() && entry.to_string().len() < 4 << 20);
}

#[test]
fn a_key_after_an_entry_is_before_the_next_timestamp() {
    let last = Dot::new(Origin::new(u32::MAX, u32::MAX), u64::MAX);
    let key = |counter| HistoryEntry::key_of(b"a@b", last, Hlc::new(1_000, counter));
    let mut earlier = key(0);
    for seq in 1..=20 {
        let next = HistoryEntry::key_after(&earlier, &format!("1-00000007:{seq}")).unwrap();
        assert!(earlier < next && next < key(1));
        earlier = next;
    }
    assert_eq!(earlier, "a@b@1970-01-01T00:00:01.000Z-0000~00000014-1-00000007:20");
    let longest = HistoryEntry::key_after(&earlier, &last.to_string()).unwrap();
    assert_eq!(longest.len(), "a@b".len() + HistoryEntry::SUFFIX_BYTES_MAX);
    assert_eq!(HistoryEntry::key_after(b"a@b", "1-00000007:1"), None);
}

#[test]
fn an_entry_follows_those_that_its_writer_has_whatever_the_clocks() {
    const YEAR_MS: u64 = 365 * 86_400_000;
    let mut cluster = Cluster::connected(2);
    create(&mut cluster.nodes[0], "");
    cluster.command(0, history("h", None)).unwrap();
    cluster.isolate(&[0]);
    cluster.nodes[0].now.wall_ms += YEAR_MS;
    cluster.crash(0);
    let mut expected = Vec::new();
    let mut run = |cluster: &mut Cluster, at: usize, commit: Commit| {
        expected.push(json!(write(&mut cluster.nodes[at], "ada", commit).unwrap().dot.unwrap().to_string()));
    };
    run(&mut cluster, 0, put(r#"{"n":0}"#));
    for other in ["d/k@9", "d/k@example.com"] {
        write(&mut cluster.nodes[0], "ada", commit_of(other, Action::Put("{}".into()))).unwrap();
    }
    for at in [1, 0, 1] {
        cluster.heal();
        // The document keeps no value with the later timestamp, and the GTIDs get another digit.
        for n in 0..6 {
            run(&mut cluster, at, delete());
            run(&mut cluster, at, put(&json!({"n": n}).to_string()));
        }
    }
    cluster.heal();
    for node in &mut cluster.nodes {
        let listed: Vec<Value> = entries(node).into_iter().filter(|entry| entry["key"] == "k").collect();
        assert_eq!(Vec::from_iter(listed.iter().map(|entry| entry["gtid"].clone())), expected);
        assert!(listed[1]["time"].as_str() < listed[0]["time"].as_str(), "an entry keeps the time of its writer");
    }
}

#[test]
fn the_entry_of_a_delete_has_all_values_of_a_conflict() {
    let node = &mut with_history("");
    write(node, "admin", put(r#"{"price":90}"#)).unwrap();
    write(node, "admin", over(set("/price", Some("9")), &Supersede::Nothing)).unwrap();
    write(node, "admin", delete()).unwrap();
    let expected = json!([{"path": "/price", "old": [90, 9]}, {"path": "", "old": [{"price": 9}]}]);
    assert_eq!(entries(node)[2]["changes"], expected);
}
