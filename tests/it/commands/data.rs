//! Scans, keyspace creation and input limits.

use std::fs;

use polyarch_client::Refusal;
use serde_json::json;

use crate::support::{Cluster, Finished};

fn run(cluster: &Cluster, line: &str) -> Finished {
    cluster.polyarch(line.split(' '))
}

#[test]
fn a_scan_selects_a_range_and_counts_keys() {
    let cluster = Cluster::start(1);
    let scan = |options: &str| run(&cluster, &format!("scan {options}")).ok().text();
    run(&cluster, "keyspace create k --kind mv").ok();
    for key in ["a", "b1", "b2", "b3", "c"] {
        run(&cluster, &format!("put k {key} v")).ok();
    }
    run(&cluster, "put k b2 w --nothing-seen").ok();
    assert_eq!(scan("k --after b1 --before c"), "b2\tv\nb2\tw\nb3\tv\n");
    assert_eq!(scan("k --keys-only --before b2"), "a\nb1\n");
    assert_eq!(scan("k --keys-only --prefix b --after 0 --limit 2"), "b1\nb2\n");
    assert_eq!(scan("k --keys-only --json --after b3"), "{\"key\":\"c\"}\n");
    for empty in ["k --limit 0", "k --prefix b --after c", "k --after c --before a"] {
        assert_eq!(scan(empty), "", "{empty}");
    }
    assert_eq!([scan("k --count"), scan("k --count --limit 2"), scan("k --count --prefix x")], ["5\n", "2\n", "0\n"]);
    assert_eq!(scan("k --count --json --prefix b"), "{\"count\":3}\n");

    run(&cluster, "keyspace create s --kind set").ok();
    for line in ["add s a 1 2 3", "put s b 1", "put s b 2", "add s c 1"] {
        run(&cluster, line).ok();
    }
    assert_eq!(scan("s --count"), "3\n");
    assert_eq!(scan("s --keys-only --before c"), "a\nb\n");
    assert_eq!(scan("s --limit 2"), "a\t1\na\t2\n", "a limit counts elements");
    run(&cluster, "scan s --limit 2").ok().says("has cut off the set `a`");
    assert_eq!(scan("s --limit 2 --keys-only"), "a\nb\n");
    assert_eq!(scan("s --limit 2 --after a"), "b\t1\nb\t2\n", "`put` adds to a set");
}

#[test]
fn if_not_exists_accepts_only_the_same_kind() {
    let cluster = Cluster::start(1);
    let create = |kind: &str| run(&cluster, &format!("keyspace create k --kind {kind} --if-not-exists --json"));
    assert!(create("mv").ok().json()["gtid"].is_string());
    let again = create("mv").ok().keeps_silent().json();
    assert_eq!((&again["gtid"], &again["hlc"]), (&json!(null), &json!(null)));
    run(&cluster, &format!("put k a v --token {}", again["token"].as_str().unwrap())).ok();
    create("doc").exits(3).says("already exists with kind mv, not doc");
    assert_eq!(run(&cluster, "keyspace list --json").ok().json_lines().len(), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn input_beyond_a_limit_is_rejected_with_that_limit() {
    let cluster = Cluster::start(1);
    run(&cluster, "keyspace create k --kind mv").ok();
    run(&cluster, "put k a v --context @/dev/zero").exits(2).says("longer than the limit of 25165824 bytes");
    let value = vec![b'x'; 20 << 20];
    cluster.polyarch_with_input(["put", "k", "a", "-"], &value).exits(2).says("value_bytes_max");
    cluster.polyarch_with_input(["put", "k", "a", "-"], &value[..2 << 20]).exits(3).says("value_bytes_max");
    let error = cluster.client_of(1).put("k", "a", value).await.unwrap_err();
    assert!(matches!(error.refusal(), Some(Refusal::ValueTooLong { len, .. }) if *len == 20 << 20), "{error}");

    run(&cluster, "put k a first").ok();
    let (read, file) = (run(&cluster, "get k a --json").ok().json(), cluster.directory().join("context"));
    fs::write(&file, format!("\u{feff}{}\r\n", read["context"].as_str().unwrap())).unwrap();
    cluster.polyarch(["put", "k", "a", "second", "--context", &format!("@{}", file.display())]).ok();
    assert_eq!(run(&cluster, "get k a").ok().text(), "second");
}
