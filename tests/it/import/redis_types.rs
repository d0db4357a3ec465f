//! Lists, sorted sets, streams, HyperLogLogs and bitmaps in imports and exports.

use crate::import::redis_fixture::{RedisServer, cluster, run};
use crate::support::redis::Redis;
use crate::support::{Cluster, EQUAL_MAX};

const READS: &str = "LRANGE jobs 0 -1; LRANGE small 0 -1; ZRANGE board 0 -1; ZMSCORE board top half 7; \
    ZCOUNT board 0.1 0.1; XRANGE log - +; XPENDING log workers; XLEN empty; TYPE empty; XINFO GROUPS empty; \
    PFCOUNT sparse; PFCOUNT dense; BITPOS bits 1";

fn fill(source: &mut Redis) {
    let each = |text: fn(usize) -> String| (1..2_300).map(text).collect::<String>();
    let numbers = each(|number| format!(" {number}"));
    source.run(&format!("RPUSH jobs{numbers} 1 1; PFADD dense{numbers}; PFADD sparse a b; SETBIT bits 1000 1"));
    source.run(&format!("ZADD board inf top -0.5 half 0.1 tenth{}", each(|number| format!(" {number} {number}"))));
    source.run(&each(|number| format!("XADD log {number}-1 n {number} n again; ")));
    let binary = &b"\0\xff"[..];
    let mut pipeline = redis::pipe();
    pipeline.rpush("small", binary).rpush("small", "").cmd("XADD").arg(&["log", "3000-0", "f"]).arg(binary);
    pipeline.exec(&mut source.0).unwrap();
    source.run(
        "XGROUP CREATE log workers 0; XREADGROUP GROUP workers ada COUNT 1100 STREAMS log >; XACK log workers 2-1; \
         XCLAIM log workers bob 0 3-1 IDLE 5000000 RETRYCOUNT 7; XGROUP CREATECONSUMER log workers idle; \
         XADD log 4000-0 f v; XDEL log 4000-0; XGROUP CREATE empty g $ MKSTREAM; EXPIRE jobs 9000; EXPIRE log 9000",
    );
}

/// Put, unchanged and skipped keys.
fn import(cluster: &Cluster, arguments: &str, file: &[u8]) -> [u64; 3] {
    let summary =
        cluster.polyarch_with_input(format!("import {arguments} --json --allow-partial").split(' '), file).ok().json();
    ["put", "unchanged", "skipped"].map(|name| summary[name].as_u64().unwrap())
}

#[test]
#[ignore = "needs redis-server and openssl"]
fn every_type_survives_an_import_from_redis_an_export_and_its_import() {
    let cluster = cluster(1);
    let (server, source) = RedisServer::start();
    let mut source = Redis(source.0);
    fill(&mut source);
    let mut check = |target: &mut Redis| {
        READS.split("; ").for_each(|read| target.expect(read, &source.run(read)));
        let claimed = target.run("XPENDING log workers IDLE 4000000 - + 9");
        assert!(claimed.starts_with("[[3-1 bob ") && claimed.ends_with(" 7]]"), "{claimed}");
        let info = target.run("XINFO STREAM log; XINFO GROUPS log");
        assert!(info.contains("id 4000-0 max-deleted-entry-id 4000-0 entries-added 2301"), "{info}");
        assert!(info.contains("consumers 3 pending 1099 last-delivered-id 1100-1 entries-read 1100"), "{info}");
        assert!(["TTL jobs", "TTL log"].iter().all(|ttl| target.run(ttl).parse::<i64>().unwrap() > 0));
    };
    let mut target = cluster.redis(1);
    for counts in [[8, 0, 0], [0, 8, 0]] {
        assert_eq!(import(&cluster, &format!("--from-redis {}", server.url()), b""), counts);
    }
    check(&mut target);

    let file = run(&cluster, "export redis-0").ok().stdout;
    let backup = cluster.directory().join("backup");
    run(&cluster, &format!("backup {} --node {}", backup.display(), cluster.address(1))).ok();
    assert!(run(&cluster, &format!("export redis-0 --from-backup {}", backup.display())).ok().stdout == file);

    // The list and the stream are as an interrupted import leaves them.
    target.run("SELECT 2; RPUSH jobs 1 2; XADD log 1-1 n 1 n again; EXPIRE jobs 9000; EXPIRE log 9000");
    assert_eq!(import(&cluster, "redis-2 -", &file), [8, 0, 0]);
    check(&mut target);
    target.run("LPOP jobs; RPUSH small more; ZINCRBY board 1 half; XREADGROUP GROUP workers ada COUNT 1 STREAMS log >");
    assert_eq!(import(&cluster, "redis-2 -", &file), [0, 4, 4]);
    import(&cluster, "redis-2 - --replace", &file);
    assert!(run(&cluster, "export redis-2").ok().stdout == file);
}

#[test]
fn a_stream_without_items_is_created() {
    let cluster = cluster(1);
    let file = br#"{"key": "s", "redis_type": "stream", "items": []}"#;
    assert_eq!(import(&cluster, "redis-0 -", file), [1, 0, 0]);
    assert_eq!(import(&cluster, "redis-0 -", file), [0, 1, 0]);
    cluster.redis(1).expect("EXISTS s; XLEN s", "1; 0");
}

#[test]
fn a_trimmed_stream_is_skipped_without_a_change() {
    let cluster = cluster(1);
    let mut redis = cluster.redis(1);
    redis.run("XADD s 1-0 f a; XGROUP CREATE s g 0");
    let file = run(&cluster, "export redis-0").ok().stdout;
    redis.run("XTRIM s MAXLEN 0; XGROUP DESTROY s g");
    assert_eq!(import(&cluster, "redis-0 -", &file), [0, 0, 1]);
    redis.expect("XLEN s; XINFO GROUPS s", "0; []");
}

#[test]
fn a_copy_of_a_group_delivers_an_entry_that_arrived_late() {
    let cluster = cluster(2);
    let mut redis = cluster.redis(1);
    cluster.cut(1, 2);
    redis.run("XADD s 1-0 f a; XADD s 9-0 f c; XGROUP CREATE s g 0; XREADGROUP GROUP g ada NOACK STREAMS s >");
    cluster.redis(2).expect("XADD s 5-0 f b", "5-0");
    cluster.mend(1, 2);
    cluster.wait_until_linked(EQUAL_MAX);
    import(&cluster, &format!("redis-2 - --node {}", cluster.address(1)), &run(&cluster, "export redis-0").ok().stdout);
    redis.expect("SELECT 2; XREADGROUP GROUP g ada COUNT 1 STREAMS s >", "OK; [[s [[5-0 [f b]]]]]");
}
