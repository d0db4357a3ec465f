//! What an import does to keys that exist, and what it reports.

use serde_json::json;

use crate::import::fixture::Fixture;

#[test]
fn a_key_with_another_value_is_left_alone_without_replace() {
    let node = Fixture::start();
    let file = "key,value\nabsent,1\nequal,2\nother,3\nabsent,4\n";
    for kind in ["lww", "mv", "doc", "counter"] {
        node.run(&format!("put {kind} equal 2"), "").ok();
        node.run(&format!("put {kind} other 30"), "").ok();
        let mut expected = json!({
            "records": 3, "put": 1, "unchanged": 1, "newer": 0, "skipped": 1, "replaced": 0,
            "invalid_contexts": 0, "repeated": 1, "dropped": 0, "expired": 0, "dry_run": true
        });
        assert_eq!(node.run(&format!("import {kind} - --json --dry-run --repeated first"), file).ok().json(), expected);
        node.run(&format!("import {kind} - --replace --dry-run --repeated last"), file)
            .ok()
            .says("nothing was written")
            .says("the value of 1 key would be replaced: `other` (line 4)");
        assert_eq!(node.contents(kind), ["equal=2", "other=30"]);

        expected["dry_run"] = false.into();
        let imported = node.run(&format!("import {kind} - --json --repeated first"), file).ok();
        assert_eq!(
            imported.says("`other` (line 4)").says("earlier record with the same key: `absent` (line 5)").json(),
            expected
        );
        assert_eq!(node.contents(kind), ["absent=1", "equal=2", "other=30"]);

        let replaced = node.run(&format!("import {kind} - --replace --repeated last"), file).ok();
        replaced.says("1 record overwritten by a later record with the same key: `absent` (line 5)");
        assert_eq!(node.contents(kind), ["absent=4", "equal=2", "other=3"]);
    }
    node.run("import set - --dry-run", file).ok();
    assert!(node.contents("set").is_empty());
}

#[test]
fn replace_overwrites_siblings_sums_and_conflicts() {
    let node = Fixture::start();
    for command in [
        "merge add doc /stock=@sum",
        r#"put doc k {"name":"tea","stock":10}"#,
        r#"put doc k {"name":"jam"} --nothing-seen"#,
        "increment doc k -3 --field /stock",
        "put mv k tea --nothing-seen",
        "put mv k jam --nothing-seen",
    ] {
        node.run(command, "").ok();
    }
    for kind in ["doc", "mv", "doc", "mv"] {
        node.run(&format!("import {kind} - --replace"), r#"{"key":"k","value":{"name":"milk","stock":10}}"#).ok();
        assert_eq!(node.contents(kind), [r#"k={"name":"milk","stock":10}"#]);
    }
}

#[test]
fn a_newer_export_replaces_an_older_lww_value_without_a_conflict() {
    let node = Fixture::start();
    node.run("put lww k first", "").ok();
    let mut record = node.run("export lww", "").ok().json();
    node.run("put lww k older", "").ok();
    record["siblings"][0]["value"] = "newer".into();
    record["siblings"][0]["hlc"] = "5000000000000.0".into();
    assert_eq!(node.run("import lww - --json", record.to_string()).ok().json()["replaced"], 1);
    assert_eq!(node.contents("lww"), ["k=newer"]);
    assert!(node.run("conflicts list --all --json", "").ok().json_lines().is_empty());
}

#[test]
fn a_document_is_unchanged_in_any_spelling() {
    let node = Fixture::start();
    node.run("put doc a -", r#"{"x":1.5,"y":"é"}"#).ok();
    node.run("import doc -", r#"{"a": {"y": "\u00e9", "x": 1.50}}"#).ok().says("1 record: 0 put, 1 unchanged");
}

#[test]
fn an_export_of_another_kind_loses_nothing_silently() {
    let node = Fixture::start();
    let siblings = json!({"key": "k", "context": null, "siblings": [
        {"value": "late", "gtid": "1-0000000a:5", "hlc": "1800000000002.0", "server_id": 1},
        {"value": "early", "gtid": "2-0000000b:5", "hlc": "1800000000001.7", "server_id": 2},
    ]});
    node.run("import lww - --replace", siblings.to_string()).ok().says("1 older value dropped");
    assert_eq!(node.contents("lww"), ["k=late"]);
    assert_eq!(node.imported("mv", "", siblings.to_string()), ["k=late", "k=early"]);

    node.run("add set s a b c", "").ok();
    let elements = node.run("export set", "").ok().stdout;
    node.run("import lww - --replace", &elements).exits(2).says("an earlier record has the same key");
    node.run("import lww - --replace --repeated last", &elements).ok().says("2 records overwritten");

    node.run("increment counter visits 10", "").ok();
    let counters = node.run("export counter", "").ok().stdout;
    node.run("delete counter visits", "").ok();
    node.run("import counter -", &counters).ok().says("imported 1 record\n");
    node.run("import counter -", &counters).ok().says("1 unchanged");
    assert_eq!(node.contents("counter"), ["visits=10"]);
}

#[test]
fn a_context_from_another_keyspace_is_ignored() {
    let node = Fixture::start();
    for kind in ["lww", "mv", "doc"] {
        let copy = node.keyspace(kind);
        node.run(&format!("put {copy} taken 9"), "").ok();
        node.run(&format!("import {kind} -"), "key,value\nfree,1\ntaken,2\n").ok();
        let imported = node.transfer(kind, &format!("{copy} -")).ok();
        imported.says("from another keyspace or cluster").says("read 2 records: 1 put");
        assert_eq!(node.contents(&copy), ["free=1", "taken=9"]);
    }
    node.run("import set -", r#"{"s":["x","y"]}"#).ok().says("imported 2 set elements");
}
