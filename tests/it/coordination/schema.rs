//! Creating, dropping, truncating, renaming and altering keyspaces, and deleting by prefix.

use serde_json::json;

use crate::coordination::ring::{ALL, SHORT_LOG, ring, while_cut};
use crate::support::Cluster;
use crate::support::records::stored_records;

#[test]
fn a_keyspace_created_on_both_sides_of_a_partition_has_the_writes_of_both() {
    let cluster = Cluster::start(2);
    while_cut(&cluster, || {
        for (id, kind) in [(1, "lww"), (2, "doc")] {
            cluster.at(id, "keyspace create orders --kind lww").ok();
            cluster.at(id, &format!("put orders from-{id} v")).ok();
            cluster.at(id, &format!("keyspace create mixed --kind {kind}")).ok();
        }
    });
    [1, 2].iter().for_each(|id| assert_eq!(cluster.keys(*id, "orders"), ["from-1", "from-2"]));

    assert!(cluster.at(2, "alarms").exits(1).text().contains("keyspace-name-shared"));
    let keyspaces = cluster.at(2, "keyspace list --json").ok().json_lines();
    let hidden = keyspaces.iter().find(|keyspace| keyspace["by_name"] == false).expect("two kinds are two keyspaces");
    cluster.at(2, &format!("keyspace rename {} other", hidden["id"].as_str().unwrap())).ok();
    assert!(!cluster.at(2, "alarms").text().contains("keyspace-name-shared"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn writes_to_a_dropped_keyspace_that_return_by_log_leave_no_record() {
    drop_while_a_member_writes(false).await;
}

async fn drop_while_a_member_writes(by_snapshot: bool) {
    let mut cluster = ring(if by_snapshot { SHORT_LOG } else { "" });
    let old = cluster.keyspace_id("k");
    cluster.at(1, "put k early v --write-concern all").ok();
    cluster.isolate(4);
    cluster.at(1, "keyspace drop k").exits(2).says("--yes");
    cluster.at(1, "keyspace drop k --yes").ok();
    cluster.at(1, "keyspace create k --kind mv").ok();
    cluster.at(1, "put k new v").ok();
    for key in ["early", "late", "new"] {
        cluster.at(4, &format!("put k {key} stale")).ok();
    }
    assert_eq!(stored_records(&cluster.client_of(4), &old).await, 3);
    if by_snapshot {
        cluster.truncate_logs(&[1, 2, 3]);
    }
    cluster.heal(4);
    cluster.converge();
    cluster.wait_until_swept(&old).await;
    cluster.converge();
    assert_eq!(cluster.has_logged(4, "merged a snapshot"), by_snapshot);
    assert!(cluster.at(1, "alarms").text().contains("late-write"));
    for id in ALL {
        assert_eq!(cluster.keys(id, "k"), ["new"]);
        assert_eq!(cluster.at(id, "get k new").ok().text(), "v");
    }
}

#[test]
fn a_keyspace_is_altered_only_under_a_quiesce_and_can_be_renamed_and_truncated() {
    let cluster = ring("");
    cluster.at(1, "put k a one").ok();
    cluster.at(1, "put k a two --nothing-seen").ok();
    let plan = cluster.at(1, "keyspace alter k --kind lww --dry-run --json").ok().json();
    assert_eq!((&plan["keys"], &plan["conflicting_keys"]), (&json!(1), &json!(1)));
    cluster.at(1, "keyspace alter k --kind doc").exits(3).says("Create a new keyspace");
    cluster.at(1, "keyspace alter k --kind lww").exits(3).says("polyarch quiesce k");
    cluster.at(1, "quiesce k").ok();
    cluster.at(2, "keyspace alter k --kind lww").ok();
    cluster.at(2, "quiesce k --release").ok();
    cluster.at(3, "keyspace rename k renamed --write-concern all").ok();
    assert_eq!(cluster.at(1, "get renamed a").ok().text(), "two");
    cluster.at(1, "get k a").exits(3);
    cluster.at(4, "keyspace truncate renamed --yes --write-concern all").ok();
    assert_eq!(cluster.at(2, "keyspace stats renamed --json").ok().json()["keys"], 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_prefix_is_deleted_in_every_kind_also_beyond_the_limits_of_one_write() {
    let limits = "[limits]\nchanges_max = 16\nvalue_bytes_max = 50000\nwrite_set_bytes_max = 65536\n";
    let cluster = Cluster::start_with(2, limits);
    for kind in ["lww", "mv", "doc", "set", "counter"] {
        cluster.at(1, &format!("keyspace create {kind} --kind {kind}")).ok();
        let line = |key: String| match kind {
            "doc" => format!("{}\n", json!({"key": key, "value": {"a": 1, "b": {"c": 2}}})),
            _ => format!("{}\n", json!({"key": key, "value": 7})),
        };
        let input: String = (0..40).map(|at| format!("p/{at}")).chain(["q".to_owned()]).map(line).collect();
        cluster.at_with_input(1, &format!("import {kind} - --write-concern all"), input.as_bytes()).ok();
    }
    // A set that spans pages, and a document that concurrent writers have made too large for one write.
    let client = cluster.client_of(1);
    for at in 0..63 {
        client.add("set", "p/0", (0..16).map(|element| format!("{at}.{element}"))).await.unwrap();
    }
    while_cut(&cluster, || {
        for id in [1, 2] {
            let fields: serde_json::Map<_, _> = (0..10).map(|at| (format!("{id}.{at:03500}"), json!(at))).collect();
            cluster.at(id, &format!("patch doc p/0 {}", json!(fields))).ok();
        }
    });
    cluster.at(2, "delete doc p/0").exits(3);

    for kind in ["lww", "mv", "doc", "set", "counter"] {
        assert_eq!(cluster.at(2, &format!("delete {kind} --prefix p/ --json")).ok().json()["deleted"], 40, "{kind}");
        assert_eq!(cluster.keys(2, kind), ["q"]);
    }
    cluster.at(2, "delete lww --prefix=").exits(2).says("--yes");
    cluster.at(2, "delete lww --prefix= --yes").ok().says("deleted 1 key");
}

#[test]
fn deleting_a_document_concurrently_with_a_patch_leaves_the_patched_fields() {
    let cluster = Cluster::start(2);
    cluster.at(1, "keyspace create users --kind doc").ok();
    cluster.at(1, r#"put users ada {"name":"Ada","city":"London"} --write-concern all"#).ok();
    while_cut(&cluster, || {
        cluster.at(1, "delete users ada").ok();
        cluster.at(2, r#"patch users ada {"city":"Paris"}"#).ok();
    });
    assert_eq!(cluster.at(1, "get users ada").ok().json(), json!({"city": "Paris"}));
}

#[test]
fn a_rename_needs_every_member_so_that_no_drop_of_the_old_name_deletes_the_keyspace() {
    let cluster = ring("");
    cluster.partition();
    for id in [1, 3] {
        cluster.at(id, "keyspace create staging --kind lww").ok();
    }
    cluster.at(1, "put staging a v").ok();
    for old in ["staging", "k"] {
        cluster.at(1, &format!("keyspace rename {old} orders --timeout 2s")).exits(4).says("did not respond");
    }
    cluster.end_partition();
    cluster.at(1, "keyspace rename staging orders").ok();
    cluster.partition();
    for command in ["drop", "truncate"] {
        cluster.at(3, &format!("keyspace {command} staging --yes")).exits(3).says("does not exist");
    }
    cluster.end_partition();
    ALL.iter().for_each(|id| assert_eq!(cluster.keys(*id, "orders"), ["a"]));
}

mod long {
    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    #[ignore = "long"]
    async fn writes_to_a_dropped_keyspace_that_return_by_snapshot_leave_no_record() {
        drop_while_a_member_writes(true).await;
    }
}
