//! Old values that the log no longer has.

use std::fs;

use serde_json::json;

use super::{gtid_of, period_of, run, undo};
use crate::support::redis::open_gateway;
use crate::support::{Cluster, EQUAL_MAX};

#[test]
fn values_that_are_older_than_the_log_are_reported_and_come_from_a_backup() {
    let mut cluster = Cluster::start_with(1, &open_gateway());
    for line in ["keyspace create d --kind doc", "keyspace create gone --kind set", "add gone s a"] {
        cluster.at(1, line).ok();
    }
    let oldest = gtid_of(cluster.at(1, r#"put d old {"a":1,"b":1} --json"#));
    cluster.redis(1).run("SET s old; SET n 100; HSET h a 1 b 1; SADD m a; SET t old");
    run(&cluster, "backup monday").ok();
    // A restored node's log begins at the end of the backup.
    cluster.node(1).stop();
    fs::remove_dir_all(cluster.node(1).data_dir()).unwrap();
    run(&cluster, "restore monday --config node-1.toml").ok();
    cluster.node(1).serve();
    cluster.wait_until_equal(&[1], EQUAL_MAX);

    let mut redis = cluster.redis(1);
    cluster.at(1, r#"patch d old {"b":2}"#).ok();
    redis.run("HSET h b 2");
    let period = period_of(|| {
        cluster.at(1, r#"patch d old {"b":3}"#).ok();
        redis.run("SET s bad; INCRBY n 5; HSET h b 3 c 3; SREM m a; PEXPIRE t 1000000");
    });
    fs::write(cluster.directory().join("tuesday.tar"), run(&cluster, "backup - --since monday").ok().stdout).unwrap();
    let drop = gtid_of(cluster.at(1, "keyspace drop gone --yes --json"));

    run(&cluster, &format!("undo {oldest} --yes")).exits(3).says("older than the log");
    run(&cluster, "undo --since 1h --until now --yes").exits(3).says("reaches back only to");
    run(&cluster, &format!("undo {drop} --yes")).exits(3).says("--from-backup");
    assert_eq!(undo(&cluster, &period, 6), ["unresolved redis-0 s"]);
    assert_eq!(cluster.at(1, "get d old").ok().json(), json!({"a": 1, "b": 2}));
    redis.expect("MGET s n; HGETALL h; SMEMBERS m; TTL t", "[bad 100]; [a 1 b 2]; [a]; -1");

    let chain = "--from-backup monday --from-backup tuesday.tar";
    run(&cluster, &format!("undo {oldest} {chain} --yes")).exits(3).says("than the full backup");
    assert!(undo(&cluster, &format!("{period} {chain}"), 0).is_empty());
    assert!(undo(&cluster, &format!("{drop} {chain}"), 0).is_empty());
    redis.expect("MGET s n", "[old 100]");
    assert_eq!(cluster.at(1, "get gone s").ok().text(), "a");
}
