//! The tombstones, the renewals and the expired values of 0.9.0.
//!
//! During a partition, node 1 has removed documents and their parts, and has written keys that it found expired. Node 2
//! has edited the former, and has renewed the latter in time. The nodes of `partition.tar.gz` have not met since, so
//! the sweeper has deleted nothing. The other archives have the merged result.

use std::fs;
use std::path::Path;

use serde_json::{Value, json};
use tempfile::TempDir;

use crate::support::archives::unpack_released;
use crate::support::redis::open_gateway;
use crate::support::{Cluster, EQUAL_MAX};
use crate::{KEEP_CONFLICTS, PREFIXES, Source, open, verify};

/// What is left of a removed document that node 2 has edited. It has the only field that the model requires.
const REMNANT: &str = r#"its remnant is {"title":"Mate"}"#;

#[test]
fn the_merged_removals_and_renewals_of_0_9_0_are_read() {
    for source in Source::ALL {
        check_merged(&open("0.9.0", source), 1);
    }
}

#[test]
fn the_tombstones_and_the_expired_values_of_0_9_0_meet_the_writes_of_an_absent_member() {
    let (cluster, _) = install_partition();
    check_healing(cluster);
}

#[test]
fn a_backup_of_0_9_0_has_its_tombstones_and_its_expired_values() {
    let (mut cluster, fixture) = install_partition();
    fs::remove_dir_all(cluster.node(1).data_dir()).unwrap();
    let config = cluster.node(1).config();
    let backup = fixture.path().join("backup");
    cluster.polyarch([Path::new("restore"), &backup, Path::new("--other-ca"), Path::new("--config"), &config]).ok();
    check_healing(cluster);
}

/// Returns a stopped cluster with both data directories of `partition.tar.gz`, and the rest of that archive.
pub(crate) fn install_partition() -> (Cluster, TempDir) {
    let fixture = unpack_released("0.9.0", "partition");
    let mut cluster = Cluster::prepare(2);
    for (server_id, backend) in [(1, "sled"), (2, "fjall")] {
        let node = cluster.node(server_id);
        let storage = format!("[storage]\nstate_backend = \"{backend}\"\nlog_retention = \"all\"");
        node.configure(&format!("{storage}\n{KEEP_CONFLICTS}\n{}", open_gateway()));
        let data = node.data_dir();
        fs::create_dir_all(data.parent().unwrap()).unwrap();
        fs::rename(fixture.path().join(format!("node-{server_id}")), &data).unwrap();
        let report = verify(&cluster, &data);
        assert!(report["state_records"].as_u64() > Some(0), "the state store has a checkpoint: {report}");
    }
    (cluster, fixture)
}

/// Runs each node alone, and then both.
fn check_healing(mut cluster: Cluster) {
    cluster.node(1).serve();
    check_node_1_alone(&cluster);
    cluster.node(1).stop();

    cluster.node(2).serve();
    for prefix in PREFIXES {
        assert_eq!(document(&cluster, 2, prefix, "deleted"), parcel_with(&json!({"title": "Mate"})));
        assert_eq!(document(&cluster, 2, prefix, "rewritten"), parcel_with(&json!({})));
        // This edit has every required field, so only the tombstone at node 1 makes it a remnant.
        cluster.at(2, &format!(r#"patch parcels {prefix}/unedited {{"title":"Mate"}}"#)).ok();
    }

    cluster.node(1).serve();
    cluster.wait_until_equal(&[1, 2], EQUAL_MAX);
    for server_id in [1, 2] {
        check_merged(&cluster, server_id);
        for prefix in PREFIXES {
            for key in ["unedited", "lapsed"] {
                cluster.at(server_id, &format!("get parcels {prefix}/{key}")).exits(1).says(REMNANT);
            }
        }
    }
    cluster.stop();
    for server_id in [1, 2] {
        let data = cluster.node(server_id).data_dir();
        verify(&cluster, &data);
    }
}

/// No read returns a value that the node has found expired.
fn check_node_1_alone(cluster: &Cluster) {
    for prefix in PREFIXES {
        let get = |keyspace: &str, key: &str| cluster.at(1, &format!("get {keyspace} {prefix}/{key}"));
        for key in ["deleted", "unedited", "lapsed", "expired", "renewed"] {
            get("parcels", key).exits(1);
        }
        for key in ["expired", "renewed", "persisted"] {
            get("sessions", key).exits(1);
        }
        for (keyspace, key) in [("sessions", "rewritten"), ("offers", "rewritten"), ("offers", "replaced")] {
            assert_eq!(get(keyspace, key).ok().text(), "new", "{keyspace} {key}");
        }
        assert_eq!(document(cluster, 1, prefix, "rewritten"), json!({"title": "Tea", "scans": 2}));
        let commands = format!("PEXPIRETIME {prefix}:twice; HLEN {prefix}:rewritten; HGET {prefix}:rewritten sum");
        cluster.redis(1).expect(&commands, "4102444800001; 2; 2");
    }
    assert_eq!(conflicting_keys(cluster, 1), [""; 0]);
}

fn check_merged(cluster: &Cluster, server_id: u32) {
    for prefix in PREFIXES {
        check_tombstones(cluster, server_id, prefix);
        check_renewals(cluster, server_id, prefix);
    }
    let conflicts =
        ["offers", "sessions"].map(|keyspace| PREFIXES.map(|prefix| format!("{keyspace} {prefix}/rewritten")));
    assert_eq!(conflicting_keys(cluster, server_id), conflicts.concat());
}

/// No fragment of a removed document, object or element is returned.
fn check_tombstones(cluster: &Cluster, server_id: u32, prefix: &str) {
    cluster.at(server_id, &format!("get parcels {prefix}/deleted")).exits(1).says(REMNANT);
    let read = |key| document(cluster, server_id, prefix, key);
    for (key, remnant) in [("object", r#"{"ref":"b"}"#), ("element", r#"{"id":"a","qty":5}"#)] {
        cluster.at(server_id, &format!("get parcels {prefix}/{key}")).ok().says(&format!("its remnant is {remnant}"));
    }
    let mut unpaid = parcel_with(&json!({}));
    unpaid.as_object_mut().unwrap().remove("pay");
    assert_eq!(read("object"), unpaid);
    assert_eq!(read("element"), parcel_with(&json!({"items": [{"id": "b", "qty": 2, "note": ""}]})));
    assert_eq!(read("recreated"), json!({"title": "Jam"}));
}

fn check_renewals(cluster: &Cluster, server_id: u32, prefix: &str) {
    let get = |keyspace: &str, key: &str| cluster.at(server_id, &format!("get {keyspace} {prefix}/{key}"));
    get("sessions", "expired").exits(1);
    // The edit of node 2 has inherited the deadline.
    assert!(!get("parcels", "expired").exits(1).stderr.contains("remnant"));
    for key in ["renewed", "persisted", "twice"] {
        assert_eq!(get("sessions", key).ok().text(), "old", "{key}");
    }
    assert_eq!(get("sessions", "rewritten").ok().text(), "new");
    assert_eq!(get("offers", "replaced").ok().text(), "new");
    assert_eq!(get("offers", "rewritten").ok().text(), "old\nnew\n");
    assert_eq!(get("parcels", "renewed").ok().json(), parcel_with(&json!({})));
    let rewritten = get("parcels", "rewritten").ok().says("concurrent values in /scans");
    assert_eq!(rewritten.json(), parcel_with(&json!({"scans": 2})));

    // Node 1 has renewed `twice` last, but for 6,500 days less than node 2 has renewed both keys.
    let ttl_ms = |key: &str| {
        cluster.at(server_id, &format!("ttl sessions {prefix}/{key} --json")).ok().json()["ttl_ms"].as_u64()
    };
    assert!(ttl_ms("twice").unwrap().abs_diff(ttl_ms("renewed").unwrap()) < 3_600_000);
    assert_eq!(ttl_ms("persisted"), None);

    let mut redis = cluster.redis(server_id);
    redis.expect(&format!("EXISTS {prefix}:expired; PEXPIRETIME {prefix}:twice"), "0; 4102444800002");
    for (field, value) in [("old", "1"), ("new", "2"), ("sum", "7")] {
        redis.expect(&format!("HGET {prefix}:rewritten {field}"), value);
    }
}

/// The keyspace and the key of each conflict in the registers that have deadlines.
fn conflicting_keys(cluster: &Cluster, server_id: u32) -> Vec<String> {
    let conflicts = cluster.at(server_id, "conflicts list --all").ok().json_lines();
    let text = |value: &Value| value.as_str().unwrap().to_owned();
    let keys = conflicts.iter().map(|conflict| format!("{} {}", text(&conflict["keyspace"]), text(&conflict["key"])));
    let mut keys = Vec::from_iter(keys.filter(|key| key.starts_with("sessions ") || key.starts_with("offers ")));
    keys.sort();
    keys
}

fn document(cluster: &Cluster, server_id: u32, prefix: &str, key: &str) -> Value {
    cluster.at(server_id, &format!("get parcels {prefix}/{key}")).ok().json()
}

/// The document that every parcel was before the partition, with some fields replaced.
fn parcel_with(fields: &Value) -> Value {
    let mut parcel = json!({
        "title": "Tea", "city": "Paris", "scans": 1, "pay": {"ref": "a", "paid": true},
        "items": [{"id": "a", "qty": 1, "note": ""}, {"id": "b", "qty": 2, "note": ""}],
    });
    parcel.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
    parcel
}
