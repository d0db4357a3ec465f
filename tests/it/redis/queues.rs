//! Lists, sorted sets and streams at several sites, and after a restart.

use crate::redis::{WITHIN, cluster};

/// Before the cut, at site A, later at site B, a part of the replies at both, and the reads afterwards with their replies.
/// `K` is the row's key.
const OUTCOMES: &[[&str; 6]] = &[
    ["", "ZADD K 1 m", "ZADD K 2 m", "1", "ZSCORE K m", "2"],
    ["ZADD K 1.1 m", "ZINCRBY K 1 m", "ZINCRBY K 1 m", "2.1", "ZSCORE K m", "3.1"],
    ["ZADD K 4.1 m", "ZREM K m", "ZINCRBY K 2 m", "1", "ZRANGE K 0 -1 WITHSCORES", "[m 2]"],
    ["", "RPUSH K a", "RPUSH K b", "1", "LRANGE K 0 -1", "[a b]"],
    ["RPUSH K x w", "LINSERT K AFTER x y", "LINSERT K AFTER x z", "3", "LRANGE K 0 -1", "[x y z w]"],
    ["RPUSH K x", "RPOP K", "RPOP K", "x", "EXISTS K", "0"],
    ["RPUSH K x", "LMOVE K K-to LEFT LEFT", "LMOVE K K-to LEFT LEFT", "x", "LRANGE K-to 0 -1", "[x x]"],
    ["RPUSH K x", "LPUSH K y", "DEL K", "", "LRANGE K 0 -1", "[y]"],
    ["", "XADD K * f a", "XADD K * f b", "-", "XLEN K", "2"],
    [GROUP, READ, READ, "[f v]", "XACK K g 1-1; XREADGROUP GROUP g c STREAMS K >", "1; nil"],
    [PENDING, "XACK K g 1-1", "XCLAIM K g other 0 1-1", "1", "XPENDING K g", "[1 1-1 1-1 [[other 1]]]"],
    [
        "XADD K 1-1 f v",
        "DEL K",
        "XGROUP CREATE K g 0",
        "",
        "TYPE K; XLEN K; XPENDING K g",
        "stream; 0; [0 nil nil nil]",
    ],
    ["PFADD K a", "PFADD K b", "PFADD K c", "1", "PFCOUNT K", "3"],
    ["SET K 1.5", "INCRBYFLOAT K 0.25", "INCRBYFLOAT K 0.25", "1.75", "GET K", "2"],
    ["", "SETBIT K 1 1", "SETBIT K 2 1", "0", "BITPOS K 1", "2"],
];
const GROUP: &str = "XADD K 1-1 f v; XGROUP CREATE K g 0";
const READ: &str = "XREADGROUP GROUP g c STREAMS K >";
const PENDING: &str = "XADD K 1-1 f v; XGROUP CREATE K g 0; XREADGROUP GROUP g c STREAMS K >";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_commands_on_lists_sorted_sets_and_streams_have_the_documented_outcomes() {
    let mut cluster = cluster(2);
    let with_key = |(row, texts): (usize, &[&str; 6])| texts.map(|text| text.replace(" K", &format!(" row-{row}")));
    let rows: Vec<_> = OUTCOMES.iter().enumerate().map(with_key).collect();
    let mut first = cluster.redis(1);
    rows.iter().filter(|row| !row[0].is_empty()).for_each(|row| _ = first.run(&row[0]));
    first.expect("WAIT 1 0", "1");
    cluster.isolate(1);
    for id in [1, 2] {
        let mut redis = cluster.redis(id);
        for row in &rows {
            let replies = redis.run(&row[id as usize]);
            assert!(replies.contains(&row[3]) && !replies.contains("ERR"), "{row:?}: {replies}");
        }
        redis.expect("WAIT 1 10", "0");
    }
    cluster.heal(1);
    cluster.wait_until_equal(&[1, 2], WITHIN);

    let listed = cluster.at(1, "conflicts list --all --json").ok().json_lines();
    let differing = listed.iter().filter(|conflict| conflict["state"] != "benign");
    let mut keys: Vec<_> = differing.map(|conflict| conflict["key"].as_str().unwrap()).collect();
    keys.sort_unstable();
    assert_eq!(keys, ["row-0", "row-14"]);

    // One node has kept its indexes up to date, and the other builds them again.
    cluster.isolate(1);
    cluster.node(2).kill();
    rows.iter().for_each(|row| first.expect(&row[4], &row[5]));
    cluster.node(2).serve();
    let mut second = cluster.redis(2);
    rows.iter().for_each(|row| second.expect(&row[4], &row[5]));
    cluster.heal(1);
    cluster.wait_until_equal(&[1, 2], WITHIN);
    first.expect("FLUSHDB", "OK");
    cluster.wait_until_swept(&cluster.keyspace_id("redis-0")).await;
}
