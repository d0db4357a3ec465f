//! Concurrent commands at several sites.

use std::collections::BTreeSet;

use crate::redis::{WITHIN, cluster, each};
use crate::support::eventually;

/// Before the cut, at site A, later at site B, the reads afterwards with their replies, and whether it is a conflict. `K`
/// is the row's key, and `@` starts a time in the year 2096.
const OUTCOMES: &[(&str, &str, &str, &str, &str, bool)] = &[
    ("", "SET K x EXAT @10", "SET K y", "GET K; TTL K", "y; -1", true),
    ("", "SET K 5", "SET K 7", "GET K", "7", true),
    ("SET K 10", "INCRBY K 1", "INCRBY K 2", "GET K", "13", false),
    ("HSET K f 10", "HINCRBY K f 1", "HINCRBY K f 2", "HGET K f", "13", false),
    ("INCRBY K 15", "INCR K", "SET K 100", "GET K", "101", false),
    ("SET K 10", "SET K abc", "INCR K", "GET K", "abc", true),
    ("HSET K f 10", "HSET K f abc", "HINCRBY K f 5", "HGET K f", "abc", true),
    ("INCRBY K 15", "INCR K", "DEL K", "GET K; TTL K", "1; -1", false),
    ("SET K 15 EXAT @10", "INCR K", "DEL K", "GET K; EXPIRETIME K", "1; @10", false),
    ("SET K x", "SET K y", "DEL K", "GET K", "y", false),
    ("", "SET K 0 NX EXAT @60; INCR K", "SET K 0 NX EXAT @60; INCR K", "GET K; EXPIRETIME K", "2; @60", false),
    ("", "HSET K f 1", "HSET K g 2", "HGETALL K", "[f 1 g 2]", false),
    ("", "HSET K f 1", "HSET K f 2", "HGETALL K", "[f 2]", true),
    ("HSET K f 1", "HSET K g 2", "DEL K", "HGETALL K", "[g 2]", false),
    ("SADD K m", "SADD K m", "SREM K m", "SMEMBERS K", "[m]", false),
    ("SADD K m n", "SREM K m", "SREM K n", "EXISTS K; TYPE K", "0; none", false),
    ("", "SET K x", "HSET K f 1", "TYPE K; HGETALL K", "hash; [f 1]", true),
    ("", "SADD K m", "HSET K f 1", "TYPE K; HGETALL K", "hash; [f 1]", true),
    ("", "HSET K f 1", "INCR K", "TYPE K; HGETALL K", "hash; [f 1]", true),
    ("", "SET K x", "SET K y EXAT @10", "GET K; TTL K", "y; -1", true),
    ("INCR K", "EXPIREAT K @10; DEL K", "INCR K", "GET K; EXPIRETIME K", "1; @10", false),
    ("SET K x EXAT @05", "EXPIREAT K @50", "EXPIREAT K @10", "EXPIRETIME K", "@50", false),
    ("SET K x EXAT @05", "PERSIST K", "EXPIREAT K @10", "TTL K", "-1", false),
    ("SET K x", "SET K y", "EXPIREAT K @10", "GET K; TTL K", "y; -1", false),
    ("SET K x", "DEL K", "EXPIREAT K @50", "EXISTS K", "0", false),
    ("INCR K", "EXPIREAT K @10", "INCR K", "GET K; EXPIRETIME K", "2; @10", false),
    ("SET K 1", "INCRBYFLOAT K 0.1", "INCRBYFLOAT K 0.2", "GET K", "1.3", false),
    ("HINCRBYFLOAT K f 1.5", "HINCRBYFLOAT K f 0.1", "DEL K", "HGET K f", "0.1", false),
    ("", "SET K abc", "INCRBYFLOAT K 0.5", "GET K", "abc", true),
    ("", "ZADD K inf m", "ZINCRBY K 1 m", "ZSCORE K m", "inf", true),
    ("PFADD K a", "PFADD K b", "PFADD K c", "PFCOUNT K", "3", false),
    ("", "PFADD K a", "SET K abc", "GET K", "abc", true),
    ("", "PFADD K a", "INCR K", "PFCOUNT K", "1", true),
    ("", "SETBIT K 0 1", "SETBIT K 1 1", "BITPOS K 1", "1", true),
];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_commands_have_the_documented_outcomes_and_a_flush_leaves_no_record() {
    let cluster = cluster(3);
    let [mut a, mut b] = [1, 2].map(|id| cluster.redis(id));
    let fill = |row: usize, text: &str| text.replace(" K", &format!(" row-{row}")).replace('@', "40000000");
    let rows = || OUTCOMES.iter().enumerate();
    rows().filter(|(_, outcome)| !outcome.0.is_empty()).for_each(|(row, outcome)| _ = a.run(&fill(row, outcome.0)));
    a.expect("WAIT 2 0", "2");
    cluster.isolate(1);
    rows().for_each(|(row, outcome)| _ = a.run(&fill(row, outcome.1)));
    a.expect("SELECT 5; INCR new; SELECT 0; WAIT 1 50", "OK; 1; OK; 0");
    rows().for_each(|(row, outcome)| _ = b.run(&fill(row, outcome.2)));
    b.expect("SELECT 5; INCR new", "OK; 1");
    cluster.heal(1);
    cluster.wait_until_equal(&[1, 2, 3], WITHIN);

    b.expect("GET new", "2");
    assert!(a.run("POLYARCH.EXPLAIN row-18").contains("part value rule sum result nil"));
    let conflicts = |id| -> BTreeSet<String> {
        let listed = cluster.at(id, "conflicts list --all --json").ok().json_lines();
        let differing = listed.iter().filter(|conflict| conflict["state"] != "benign");
        differing.map(|conflict| conflict["key"].as_str().unwrap().to_owned()).collect()
    };
    let expected = rows().filter(|(_, outcome)| outcome.5).map(|(row, _)| format!("row-{row}")).collect();
    for id in [1, 2, 3] {
        let mut redis = cluster.redis(id);
        rows().for_each(|(row, outcome)| redis.expect(&fill(row, outcome.3), &fill(row, outcome.4)));
        assert_eq!(conflicts(id), expected);
    }
    a.expect("FLUSHDB", "OK");
    assert_eq!(conflicts(1), expected);
    cluster.wait_until_swept(&cluster.keyspace_id("redis-0")).await;
}

#[test]
fn a_token_carries_a_session_to_another_node() {
    let cluster = cluster(2);
    let [mut a, mut b] = [1, 2].map(|id| cluster.redis(id));
    cluster.cut(1, 2);
    a.expect("SET k v; WAITAOF 1 1 50", "OK; [1 0]");
    let token = a.run("POLYARCH.TOKEN");
    b.rejects(&format!("POLYARCH.AFTER {token} 50"), "behind the session");
    cluster.mend(1, 2);
    b.expect(&format!("POLYARCH.AFTER {token} 60000; GET k"), "OK; v");
}

#[test]
fn a_restored_owner_issues_no_number_twice() {
    let mut cluster = cluster(3);
    cluster.redis(1).expect("SET invoice 10", "OK");
    cluster.at(1, "keyspace pin redis-0 1").ok();
    let image = cluster.node(1).stop_and_take_image();
    cluster.node(1).serve();
    cluster.redis(1).expect("INCRBY invoice 90; WAIT 2 0", "100; 2");
    cluster.stop();
    cluster.node(1).restore_image(&image);
    cluster.node(1).serve();
    let mut owner = cluster.redis(1);
    owner.rejects("INCR invoice", "not confirmed");
    owner.expect("SET plain v; GET plain; SELECT 1; INCR unowned; SELECT 0", "OK; v; OK; 1; OK");
    for server_id in [2, 3] {
        cluster.node(server_id).serve();
    }
    let reply = eventually("the confirmation", WITHIN, || owner.run("INCR invoice").parse::<u64>().ok());
    assert_eq!(reply, 101);
}

#[test]
fn set_nx_in_a_pinned_database_is_a_cluster_wide_lock() {
    let cluster = cluster(3);
    let mut sites = [1, 2, 3].map(|id| cluster.redis(id));
    sites[0].expect("SET first v", "OK");
    cluster.at(1, "keyspace pin redis-0 2").ok();
    cluster.wait_until_equal(&[1, 2, 3], WITHIN);
    let locks = each(0..100, "; ", |lock| format!("SET lock-{lock} mine NX"));
    let replies = std::thread::scope(|scope| {
        sites.each_mut().map(|site| scope.spawn(|| site.run(&locks))).map(|site| site.join().unwrap())
    });
    assert_eq!(["OK", "nil"].map(|reply| replies.concat().matches(reply).count()), [100, 200], "{replies:?}");

    let [other, owner, _] = &mut sites;
    other.expect("INCR n; GET n; GETSET n 5; INCR n; GET n", "1; 1; 1; 6; 6");
    other.rejects("WATCH n", "member 2 owns");
    other.rejects("MULTI; SET n 0; EXEC", "EXECABORT");
    owner.expect("WATCH n; MULTI; INCR n; EXEC", "OK; OK; QUEUED; [7]");
    cluster.isolate(1);
    eventually("the owner to be unreachable", WITHIN, || {
        other.run("SET late v NX").contains("unreachable").then_some(())
    });
    other.expect("GET first; SELECT 1; SET free v", "v; OK; OK");
}

mod long {
    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    #[ignore = "long"]
    async fn a_session_that_one_site_extends_survives_and_expired_keys_leave_no_record() {
        let cluster = cluster(2);
        let [mut a, mut b] = [1, 2].map(|id| cluster.redis(id));
        b.run(&each(0..2_000, "; ", |key| {
            format!("INCR n{key}; HINCRBY h{key} f 1; EXPIRE n{key} 1; EXPIRE h{key} 1")
        }));
        b.expect("WAIT 1 0; SELECT 1; SET session v EX 15; WAIT 1 0", "1; OK; OK; 1");
        cluster.cut(1, 2);
        b.expect("EXPIRE session 3600", "1");
        // Long enough for a pass of the sweeper after the old deadline, and for its barrier to time out.
        a.run("SELECT 1; SET timer v EX 40");
        eventually("the timer", WITHIN, || (a.run("EXISTS timer session") == "0").then_some(()));
        cluster.mend(1, 2);
        cluster.wait_until_swept(&cluster.keyspace_id("redis-0")).await;
        [a, b].iter_mut().for_each(|redis| redis.expect("GET session", "v"));
    }
}
