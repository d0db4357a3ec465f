//! Redis data and deadlines during a rolling upgrade from the binary that `POLYARCH_OLD_BINARY` names.

use crate::old_binary::{OldBinary, upgrade};
use crate::support::redis::open_gateway;
use crate::support::{Cluster, EQUAL_MAX};

const NODES: [u32; 3] = [1, 2, 3];

/// Writes every type at every node, with node 3 cut off, and compares what all nodes return afterwards.
fn write_and_compare(cluster: &Cluster, round: u32) {
    cluster.wait_for_links(EQUAL_MAX);
    cluster.isolate(3);
    for id in NODES {
        let deadline = 4_000_000_000 + 10 * round + id;
        let replies = cluster.redis(id).run(&format!(
            "INCR count; EXPIREAT count {deadline}; HINCRBY hash f 1; EXPIREAT hash {deadline}; SADD set {round}-{id}; \
             SET text {id} EXAT {deadline}; INCR gone; EXPIRE gone 900; DEL gone"
        ));
        assert!(replies.ends_with("1; OK; 1; 1; 1"), "{replies}");
    }
    cluster.heal(3);
    cluster.wait_until_equal(&NODES, EQUAL_MAX);
    let writes = 3 * round;
    let deadline = 4_000_000_003 + 10 * round;
    for id in NODES {
        cluster.redis(id).expect(
            "GET count; HGET hash f; SCARD set; EXISTS gone; EXPIRETIME count; EXPIRETIME hash; GET text; EXPIRETIME text",
            &format!("{writes}; {writes}; {writes}; 0; {deadline}; {deadline}; 3; {deadline}"),
        );
    }
}

#[test]
#[ignore = "needs a released binary in POLYARCH_OLD_BINARY"]
fn all_releases_return_the_same_redis_data_during_an_upgrade() {
    let older = OldBinary::previous();
    let mut cluster = Cluster::start_of(&older.path, 3, &open_gateway());
    write_and_compare(&cluster, 1);
    for id in NODES {
        upgrade(&mut cluster, id);
        write_and_compare(&cluster, id + 1);
    }
    cluster.at(1, "upgrade finish").ok();
    write_and_compare(&cluster, 5);
}

#[test]
#[ignore = "needs a released binary in POLYARCH_OLD_BINARY"]
fn a_large_transaction_reaches_a_member_of_the_previous_release() {
    let older = OldBinary::previous();
    let mut cluster = Cluster::start_of(&older.path, 2, &open_gateway());
    cluster.at(1, "keyspace create redis-1 --kind redis").ok();
    cluster.at(1, "keyspace pin redis-1 2").ok();
    upgrade(&mut cluster, 1);
    cluster.wait_until_equal(&[1, 2], EQUAL_MAX);
    let large = format!("MSET a {0} b {0}", "v".repeat(9 << 20));
    let many = format!("SADD s {}", (0..70_000).map(|member| member.to_string()).collect::<Vec<_>>().join(" "));
    let mut redis = cluster.redis(1);
    redis.expect(&format!("SELECT 0; {large}; {many}; SELECT 1; {large}"), "OK; OK; 70000; OK; OK");
    cluster.wait_until_equal(&[1, 2], EQUAL_MAX);
}

/// Database `N` is pinned to node `N`, and each node writes to that of the other.
fn forward_both_ways(cluster: &Cluster) {
    cluster.wait_for_links(EQUAL_MAX);
    for (id, owner) in [(1, 2), (2, 1)] {
        let mut redis = cluster.redis(id);
        redis.expect(
            &format!(
                "SELECT {owner}; FLUSHDB; SET k 1 EXAT 4000000000; SET k 2 NX GET; HMSET h f 1; INCR h; SET k v EX 0"
            ),
            "OK; OK; OK; 1; OK; WRONGTYPE Operation against a key holding the wrong kind of value; \
             ERR invalid expire time in 'set' command",
        );
        let replies =
            redis.run("MULTI; INCR k; EXPIRETIME k; HSCAN h 0 NOVALUES; SCAN 0 TYPE list; KEYS *; TYPE h; EXEC");
        assert!(replies.ends_with("[2 4000000000 [0 [f]] [0 []] [h k] hash]"), "{replies}");
    }
}

#[test]
#[ignore = "needs a released binary in POLYARCH_OLD_BINARY"]
fn redis_commands_reach_an_owner_of_either_release() {
    let older = OldBinary::previous();
    let mut cluster = Cluster::start_of(&older.path, 2, &open_gateway());
    cluster.wait_for_links(EQUAL_MAX);
    for id in [1, 2] {
        cluster.at(1, &format!("keyspace create redis-{id} --kind redis")).ok();
        cluster.at(1, &format!("keyspace pin redis-{id} {id}")).ok();
    }
    cluster.wait_until_equal(&[1, 2], EQUAL_MAX);
    for id in [1, 2] {
        upgrade(&mut cluster, id);
        forward_both_ways(&cluster);
    }
}

#[test]
#[ignore = "needs a released binary in POLYARCH_OLD_BINARY"]
fn messages_pass_between_upgraded_nodes_and_the_older_node_keeps_its_links() {
    let mut cluster = Cluster::start_of(&OldBinary::previous().path, 3, &open_gateway());
    [1, 2].into_iter().for_each(|id| upgrade(&mut cluster, id));
    cluster.wait_until_linked(EQUAL_MAX);
    let log = cluster.node(3).log();
    let logged = std::fs::read_to_string(&log).unwrap().len();
    let [mut redis, mut subscriber] = [1, 2].map(|id| cluster.redis(id));
    subscriber.expect("SUBSCRIBE c", "[subscribe c 1]");
    redis.expect("PUBLISH c 1; MULTI; SET k v; PUBLISH c 2; EXEC; WAIT 2 0", "0; OK; QUEUED; QUEUED; [OK 0]; 2");
    assert_eq!([subscriber.receive(), subscriber.receive()], ["[message c 1]", "[message c 2]"]);
    let since = &std::fs::read_to_string(&log).unwrap()[logged..];
    assert!(!since.contains("link closed") && !since.contains("snapshot"), "{since}");
}
