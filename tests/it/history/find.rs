//! `polyarch log find`.

use std::fs;

use polyarch_client::{Client, KeyspaceKind, LogQuery, Profile, Refusal};

use super::columns;
use crate::support::redis::open_gateway;
use crate::support::{Cluster, EQUAL_MAX};

fn find(cluster: &Cluster, arguments: &str) -> Vec<String> {
    let lines = cluster.at(1, &format!("log find --json {arguments}")).ok().json_lines();
    columns(&lines, &["server_id", "keyspace", "op", "keys", "deletes", "key"])
}

#[test]
fn flushes_and_large_deletes_stand_out_with_their_node_and_the_keys_of_users() {
    let cluster = Cluster::start_with(2, &open_gateway());
    let mut redis = cluster.redis(2);
    redis.expect("MSET a 1 b 2; HSET h f 1 g 2; INCR n; DEL a; SET b 3; FLUSHALL", "OK; 2; 1; 1; OK; OK");
    for line in [
        "keyspace create docs --kind doc",
        r#"put docs eu/1 {"a":1,"b":2}"#,
        r#"put docs eu/2 {"a":1}"#,
        r#"put docs us/1 {"a":1}"#,
        "delete docs --prefix eu/ --yes",
        "keyspace truncate docs --yes",
        "keyspace drop docs --yes",
    ] {
        cluster.at(1, line).ok();
    }
    cluster.wait_until_equal(&[1, 2], EQUAL_MAX);

    assert_eq!(find(&cluster, "redis-0 --min-deletes 2"), ["2 redis-0 write 3 4 b"]);
    assert_eq!(find(&cluster, "redis-0 h --since 1h"), ["2 redis-0 write 1 0 h", "2 redis-0 write 1 2 h"]);
    assert_eq!(
        find(&cluster, "docs --min-deletes 1"),
        ["1 docs write 2 2 eu/1", "1 docs truncate 0 0 null", "1 docs drop 0 0 null"]
    );
    assert_eq!(find(&cluster, "docs --prefix us --limit 1"), ["1 docs write 1 0 us/1"]);
    assert!(find(&cluster, "--until 1d").is_empty());
    let text = cluster.at(1, "log find redis-0").ok().says("the log of node 1 reaches back to ").text();
    assert!(text.starts_with("TIME ") && text.ends_with("  4  redis-0   b and 2 more keys\n"), "{text}");
    cluster.at(1, "log find dcos").exits(3).says("dcos");
    cluster.at(1, "log find --since 1h --until 2h").exits(2).says("is after --until");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn pages_have_each_granted_key_once_and_a_cursor_is_valid_only_where_it_began() {
    const WRITES: usize = 40;
    let mut cluster = Cluster::start(1);
    let admin = cluster.client_of(1);
    admin.create_keyspace("k", KeyspaceKind::Lww).await.unwrap();
    for number in 0..WRITES {
        let batch = admin.batch().put("k", format!("a-secret-{number}"), "v");
        batch.put("k", format!("eu/{number:02}"), vec![b'v'; 300_000]).commit().await.unwrap();
    }
    cluster.at(1, "user add shop --read k:eu/").ok();
    cluster.polyarch(["certs", "client", "--name", "shop", "--dir", cluster.directory().to_str().unwrap()]).ok();
    let profile = cluster.directory().join("shop.toml");
    fs::write(&profile, fs::read_to_string(cluster.profile()).unwrap().replace("admin", "shop")).unwrap();
    let shop = Client::connect(Profile::load(profile).unwrap()).unwrap();

    let mut query = LogQuery::default();
    let first = shop.find_writes(&query).await.unwrap();
    query.after = Some(first.next.expect("a page reads a part of the log"));
    let second = shop.find_writes(&query).await.unwrap();
    assert_eq!(second.next, None);
    let found: Vec<_> = first.writes.into_iter().chain(second.writes).map(|one| (one.keys, one.first_key)).collect();
    let expected: Vec<_> = (0..WRITES).map(|number| (1, Some(format!("eu/{number:02}").into()))).collect();
    assert_eq!(found, expected);

    let is_forbidden = |error: polyarch_client::Error| matches!(error.refusal(), Some(Refusal::Forbidden { .. }));
    assert!(shop.audit_trail(&Default::default()).await.is_err_and(is_forbidden));
    let mut other = LogQuery::default();
    other.keyspace = Some("other".to_owned());
    assert!(shop.find_writes(&other).await.is_err_and(is_forbidden));

    cluster.node(1).stop();
    cluster.node(1).serve();
    let error = cluster.client_of(1).find_writes(&query).await.unwrap_err();
    assert!(error.to_string().contains("before a restart"), "{error}");
}
