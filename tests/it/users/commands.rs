//! `polyarch user` on node processes.

use std::fs;

use polyarch_client::{Client, Error, IdScheme, Profile, Refusal, StreamExt};
use serde_json::json;
use tokio::time::timeout;

use crate::support::placements::contains;
use crate::support::{Cluster, EQUAL_MAX, Finished};

fn run(cluster: &Cluster, line: &str) -> Finished {
    cluster.polyarch(line.split(' '))
}

/// A client of node 2 with the certificate `shop`, which `[roles]` does not list.
fn shop(cluster: &Cluster) -> Client {
    cluster.polyarch(["certs", "client", "--name", "shop", "--dir", cluster.directory().to_str().unwrap()]).ok();
    let path = cluster.directory().join("shop.toml");
    fs::write(&path, fs::read_to_string(cluster.profile()).unwrap().replace("admin", "shop")).unwrap();
    Client::connect(Profile::load(path).unwrap()).unwrap().only(&cluster.address(2).parse().unwrap())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn grants_reach_a_certificate_at_another_node_and_a_revocation_outlasts_a_partition() {
    let mut cluster = Cluster::start(2);
    let (shop, [one, two]) = (shop(&cluster), [1, 2].map(|id| cluster.address(id)));
    let is_forbidden = |error: polyarch_client::Error| matches!(error.refusal(), Some(Refusal::Forbidden { .. }));
    run(&cluster, &format!("keyspace create carts --kind lww --node {one}")).ok();
    assert!(shop.keyspaces().await.is_err_and(is_forbidden));
    run(&cluster, &format!("user add shop --write carts:eu/ --node {one}")).ok();
    shop.put("carts", "eu/1", "v").await.unwrap();
    assert!(shop.put("carts", "us/1", "v").await.is_err_and(is_forbidden));
    let mut watch = shop.watch("carts", "").await.unwrap();

    cluster.cut(1, 2);
    run(&cluster, &format!("user revoke shop --write carts:eu/ --timeout 2s --node {one}")).exits(5);
    run(&cluster, &format!("user grant shop --write carts --timeout 2s --node {two}")).exits(5);
    cluster.mend(1, 2);
    assert!(timeout(EQUAL_MAX, watch.next()).await.unwrap().unwrap().is_err_and(is_forbidden));
    assert!(shop.get("carts", "eu/1").await.is_err_and(is_forbidden));

    cluster.node(2).kill();
    cluster.node(2).serve();
    assert_eq!(run(&cluster, &format!("user list --node {two}")).ok().text(), "shop\n  no access\n");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_user_with_only_grants_is_shown_what_is_granted_or_the_missing_role() {
    let cluster = Cluster::start(2);
    drop(shop(&cluster));
    for line in
        ["keyspace create carts --kind mv", "keyspace create other --kind mv", "user add shop --write carts:eu/"]
    {
        cluster.at(1, line).ok();
    }
    let profile = cluster.directory().join("shop.toml");
    let as_shop = |line: &str| cluster.polyarch(line.split(' ').chain(["--profile", profile.to_str().unwrap()]));

    let listed = as_shop("keyspace list --json").ok().says("role `operate`").json();
    assert_eq!((&listed["name"], &listed["certified"]), (&json!("carts"), &json!(null)));
    let statuses = as_shop("status --all").ok().says("role `operate`").text();
    assert!(statuses.contains("node 2 (") && !statuses.contains("NO RESPONSE"), "{statuses}");
    assert_eq!(as_shop("status --json").ok().json()["server_id"], 1);
    assert_eq!(as_shop("node list --json").ok().json_lines().len(), 2);
    let diagnosis = as_shop("doctor").ok().says("role `operate`").text();
    assert!(diagnosis.starts_with("no completely granted keyspace"), "{diagnosis}");
    for line in ["upgrade status", "certify status", "alarms", "events", "quarantine list"] {
        assert_eq!(as_shop(line).exits(3).says("not permitted").says("role `operate`").text(), "", "{line}");
    }
    as_shop("user list").exits(3).says("role `admin`");

    cluster.at(1, "user remove shop").ok();
    let statuses = as_shop("status --all").exits(3).says("not permitted").text();
    assert!(statuses.contains("rejected the request") && !statuses.contains("respon"), "{statuses}");
}

#[test]
fn users_are_managed_from_the_command_line_and_no_secret_is_stored() {
    let mut cluster = Cluster::start(1);
    let added = run(&cluster, r"user add ops --role operate --read redis-*:a:\xff").ok();
    assert_eq!(added.text(), "ops\n  role      operate\n  grant     read redis-*:a:\\xff\n");
    let token = run(&cluster, "user token ops --label web --json").ok().json();
    cluster.polyarch_with_input(["user", "password", "ops"], b"short\n").exits(3).says("8 to 1024 bytes");
    cluster.polyarch_with_input(["user", "password", "ops"], b"long enough\r\n").ok();
    let listed = run(&cluster, "user list --json").ok().json();
    assert_eq!(listed["grants"], json!([{ "access": "read", "keyspace": "redis-*", "prefix_base64": "YTr/" }]));
    assert_eq!((&listed["has_password"], &listed["tokens"][0]["id"]), (&json!(true), &token["id"]));
    for (line, status, cause) in [
        ("user add ops", 3, "already exists"),
        ("user add Ops", 3, "lower-case"),
        ("user token nobody", 3, "does not exist"),
        ("user token ops --revoke 00", 3, "no token"),
        ("user revoke ops --read redis-0", 3, "does not have the grant `read redis-0`"),
        ("user grant ops", 2, "--role"),
        ("user grant ops --read k:", 2, "the prefix is empty"),
        ("user grant ops --read k:a*", 2, "not a pattern"),
        ("user password ops", 2, "has no password"),
    ] {
        run(&cluster, line).exits(status).says(cause);
    }
    run(&cluster, &format!("user token ops --revoke {}", token["id"].as_str().unwrap())).ok();
    assert_eq!(run(&cluster, "user password ops --remove").ok().text(), added.text());
    run(&cluster, "user remove ops").ok();
    assert_eq!(run(&cluster, "user list").ok().text(), "");
    let events = run(&cluster, "events --json").ok().json_lines();
    assert!(events.iter().any(|event| event["text"] == "user `ops`: removed" && event["alarm"] == false), "{events:?}");

    cluster.stop();
    let is_stored = |text: &str| contains(cluster.directory(), text);
    assert_eq!(
        ["user/ops/password", "long enough", token["secret"].as_str().unwrap()].map(is_stored),
        [true, false, false]
    );
}

#[test]
fn concurrent_grants_to_one_user_both_hold_and_a_concurrent_revocation_too() {
    let cluster = Cluster::start(2);
    cluster.at(1, "user add shop --read products").ok();
    cluster.cut(1, 2);
    cluster.at(1, "user grant shop --write carts --timeout 2s").exits(5);
    cluster.at(2, "user grant shop --write orders --timeout 2s").exits(5);
    cluster.at(2, "user revoke shop --read products --timeout 2s").exits(5);
    cluster.mend(1, 2);
    cluster.wait_until_equal(&[1, 2], EQUAL_MAX);
    for id in [1, 2] {
        let listed = cluster.at(id, "user list").ok().text();
        assert_eq!(listed, "shop\n  grant     write carts\n  grant     write orders\n");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_user_with_a_prefix_cannot_exhaust_the_sequence_of_a_keyspace() {
    let cluster = Cluster::start(2);
    let shop = shop(&cluster);
    cluster.at(1, "keyspace create orders --kind lww --id-span 1000").ok();
    cluster.at(1, "user add shop --write orders:1").ok();
    let taken = shop.next_ids("orders", IdScheme::Sequence, 999).await.map(drop);
    let inserted = shop.insert("orders", IdScheme::Sequence, "v").await.map(drop);
    for result in [taken, inserted] {
        assert!(result.unwrap_err().to_string().contains("write access to all keys"));
    }
    shop.next_id("orders", IdScheme::Snowflake).await.unwrap();
    assert_eq!(cluster.at(2, "insert orders v").ok().text(), "1001\n");
    cluster.at(1, "user grant shop --write orders").ok();
    shop.insert("orders", IdScheme::Sequence, "v").await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_reverse_scan_returns_and_names_only_granted_keys() {
    let cluster = Cluster::start(2);
    let shop = shop(&cluster);
    for (keyspace, verb) in [("lww", "put"), ("set", "add")] {
        run(&cluster, &format!("keyspace create {keyspace} --kind {keyspace}")).ok();
        for key in ["a/1", "a/2", "b/hidden", "c/", "c/2", "d/hidden"] {
            run(&cluster, &format!("{verb} {keyspace} {key} v")).ok();
        }
    }
    run(&cluster, "user add shop --read *:a/ --read *:c/ --read *:e/").ok();
    cluster.wait_until_equal(&[1, 2], EQUAL_MAX);
    for (keyspace, page_records) in [("lww", 1), ("lww", 5), ("set", 1), ("set", 5)] {
        let mut scan = shop.scan(keyspace, "").reverse().page_records(page_records);
        let mut keys = Vec::new();
        while let Some(page) = scan.next_page().await.unwrap() {
            assert!(page.next.is_none_or(|next| next.starts_with(b"a/") || next.starts_with(b"c/")));
            keys.extend(page.records.into_iter().map(|(key, _)| key));
        }
        assert_eq!(keys, ["c/2", "c/", "a/2", "a/1"]);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn an_audited_batch_needs_an_administrator_and_is_routed_and_retried_like_any_write() {
    let cluster = Cluster::start(2);
    let shop = shop(&cluster);
    run(&cluster, "keyspace create stock --kind counter").ok();
    run(&cluster, "keyspace pin stock 2").ok();
    run(&cluster, "user add shop --write stock").ok();
    cluster.wait_until_equal(&[1, 2], EQUAL_MAX);
    let key = polyarch_client::Uuid::now_v7();
    let durable = shop.with_write_concern(polyarch_client::WriteConcern::All);
    let batch = durable.batch().increment("stock", "eu/1", 5).idempotency_key(key).audited("stocktake\n");
    let forbidden = batch.clone().commit().await.unwrap_err();
    assert!(matches!(forbidden.refusal(), Some(Refusal::Forbidden { .. })), "{forbidden}");

    run(&cluster, "user grant shop --role admin --write-concern all").ok();
    let gtid = batch.clone().commit().await.unwrap().dot.unwrap();
    assert_eq!(gtid.origin.server_id, 2);
    assert_eq!(batch.commit().await.unwrap().dot, Some(gtid));
    assert_eq!(cluster.client_of(1).counter("stock", "eu/1").await.unwrap(), Some(5));
    let entries = run(&cluster, "audit --action write --json").ok().json_lines();
    let outcomes: Vec<_> = entries.iter().map(|entry| entry["outcome"].as_str().unwrap()).collect();
    assert_eq!(outcomes, ["forbidden", "ok", "ok"]);
    assert_eq!(entries[1]["detail"], r#""stocktake\n""#);
    assert_eq!(entries[1]["gtid"], gtid.to_string());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_writer_cannot_restore_values_that_bypass_the_types() {
    let cluster = Cluster::start(2);
    for line in ["keyspace create bids --kind doc", "user add shop", "user grant shop --write bids"] {
        cluster.at(2, line).ok();
    }
    let writer = shop(&cluster);
    let batch = || writer.batch().put("bids", "1", "{}");
    batch().commit().await.unwrap();
    assert!(matches!(batch().restoring().commit().await, Err(Error::Refused(Refusal::Forbidden { .. }))));
}
