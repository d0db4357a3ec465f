//! Certified transactions, which are reverted completely or not at all.

use std::collections::BTreeSet;

use polyarch_client::Client;

use super::{gtid_of, instant, period_of, run, start, undo};

async fn set_balances(client: &Client, keyspace: &str, [a, b]: [u32; 2]) -> String {
    let account = |balance| format!(r#"{{"balance":{balance}}}"#);
    let batch = client.batch().put(keyspace, "a", account(a)).put(keyspace, "b", account(b));
    batch.commit().await.unwrap().dot.unwrap().to_string()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_transfer_is_reverted_in_one_write_or_reported() {
    let cluster = start(1);
    let client = cluster.client_of(1);
    for kind in ["doc", "lww"] {
        cluster.decided(1, &format!("keyspace create {kind} --kind {kind} --certified")).ok();
        let balances =
            || ["a", "b"].map(|key| cluster.at(1, &format!("get {kind} {key}")).ok().json()["balance"].clone());
        let unresolved = ["a", "b"].map(|key| format!("unresolved {kind} {key}"));
        set_balances(&client, kind, [100, 100]).await;
        let transfer = set_balances(&client, kind, [50, 150]).await;
        assert_eq!(undo(&cluster, &format!("{transfer} --prefix a"), 6), unresolved[..1]);
        let since = instant();
        for _ in 0..2 {
            assert!(undo(&cluster, &transfer, 0).is_empty());
        }
        assert_eq!(balances(), [100, 100]);
        let writes = run(&cluster, &format!("log find {kind} --since {since} --json")).ok().json_lines();
        assert_eq!(BTreeSet::from_iter(writes.iter().map(|write| write["gtid"].to_string())).len(), 1);

        // The second charge leaves the old balance.
        for charged in [145, 100] {
            set_balances(&client, kind, [200, 100]).await;
            let transfer = set_balances(&client, kind, [150, 150]).await;
            cluster.at(1, &format!(r#"put {kind} b {{"balance":{charged}}}"#)).ok();
            assert_eq!(undo(&cluster, &transfer, 6), unresolved);
            assert_eq!(balances(), [150, charged]);
            undo(&cluster, &format!("{transfer} --split-transactions --trust-other-writes"), 0);
            assert_eq!(balances(), [200, charged]);
        }
    }
    let [wrong, _] =
        [50, 5].map(|amount| gtid_of(cluster.at(1, &format!("increment doc a {amount} --field /balance --json"))));
    assert_eq!(undo(&cluster, &wrong, 6), ["unresolved doc a"]);
}

#[test]
fn a_redis_transfer_is_reverted_after_an_increment_and_reported_after_an_overwrite() {
    let cluster = start(1);
    let mut redis = cluster.redis(1);
    redis.run("SELECT 1; MSET a 100 b 100");
    for (later, status, expected) in [("INCRBY b 5", 0, "[100 105 nil]; 0"), ("SET b 140", 6, "[50 140 50]; 1")] {
        let period = period_of(|| _ = redis.run("MULTI; DECRBY a 50; INCRBY b 50; SET last 50; RPUSH all 50; EXEC"));
        redis.run(later);
        for _ in 0..2 {
            undo(&cluster, &period, status);
            redis.expect("MGET a b last; LLEN all", expected);
        }
    }
}

#[test]
fn an_overwritten_mistake_does_not_return_with_the_undo_of_the_overwrite() {
    let cluster = start(1);
    cluster.at(1, "keyspace create plain --kind lww").ok();
    cluster.decided(1, "keyspace create exact --kind lww --certified").ok();
    for keyspace in ["plain", "exact", "redis-1"] {
        let [_, first, second] =
            [10, 20, 30].map(|price| gtid_of(cluster.at(1, &format!("put {keyspace} k {price} --json"))));
        assert_eq!(undo(&cluster, &first, 0), [format!("kept {keyspace} k")]);
        assert!(run(&cluster, &format!("undo {second} --yes")).exits(6).text().contains(&first));
        assert!(undo(&cluster, &format!("{first} {second}"), 0).is_empty());
        assert_eq!(cluster.at(1, &format!("get {keyspace} k")).ok().text().trim(), "10");
    }
}

#[test]
fn a_transfer_within_one_key_is_not_split() {
    let cluster = start(1);
    let mut redis = cluster.redis(1);
    redis.run("SELECT 1; HSET h a 100 b 100");
    let period = period_of(|| _ = redis.run("HSET h a 50 b 150"));
    undo(&cluster, &format!("{period} --field a"), 6);
    redis.run("HSET h b 145");
    undo(&cluster, &period, 6);
    redis.expect("HMGET h a b", "[50 145]");

    cluster.decided(1, "keyspace create d --kind doc --certified").ok();
    let versions = [r#"{"state":"open","cash":100}"#, r#"{"state":"paid","cash":50}"#, r#"{"state":"sent"}"#];
    let [_, payment, _] = versions.map(|version| gtid_of(cluster.at(1, &format!("patch d k {version} --json"))));
    assert_eq!(undo(&cluster, &payment, 6), ["unresolved d k"]);
}
