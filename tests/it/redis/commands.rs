//! The commands at one node.

use std::process::Command;

use polyarch::client::redis::{DatabaseId, Invocation, Value};
use polyarch_client::{Action, Error, Refusal, ReviewAction, ReviewRequest};
use redis::Commands as _;

use crate::redis::{WITHIN, cluster, each};
use crate::support::redis::open_gateway;
use crate::support::{Cluster, eventually, finish};

#[test]
fn commands_have_the_replies_of_redis() {
    let cluster = cluster(1);
    let mut redis = cluster.redis(1);
    for (commands, replies) in [
        ("GET k; SET k 1; GET k; SET k 2 GET; SET k 3 NX; SET j 3 XX; GETDEL k", "nil; OK; 1; 1; nil; nil; 2"),
        ("APPEND k abc; APPEND k de; GETRANGE k 1 -2; STRLEN k; GETSET k x", "3; 5; bcd; 5; abcde"),
        ("SET k abcde; SUBSTR k 1 -2; SUBSTR absent 0 -1", "OK; bcd; "),
        ("SETRANGE k 5 ; EXISTS k; SETRANGE k 2 ab; SETRANGE k 1 x; GET k", r"0; 0; 4; 4; \x00xab"),
        ("INCRBY n 15; EXPIREAT n 4000000000; SETRANGE n 0 2; INCR n; EXPIRETIME n", "15; 1; 2; 26; 4000000000"),
        ("SET a 1; COPY a b; INCR b; COPY a b; COPY absent b REPLACE; MGET a b", "OK; 1; 2; 0; 0; [1 2]"),
        (
            "HSET h f 1; EXPIREAT h 4000000000; SADD s m; COPY h s REPLACE; DEL h; HGETALL s; EXPIRETIME s",
            "1; 1; 1; 1; 1; [f 1]; 4000000000",
        ),
        (
            "RANDOMKEY; SET a 1; SADD s m; DEL a; RANDOMKEY; MULTI; DEL s; RANDOMKEY; EXEC",
            "nil; OK; 1; 1; s; OK; QUEUED; QUEUED; [1 nil]",
        ),
        ("MSET a 1 b 2; MSETNX b 3 c 4; SETNX c 5; MGET a b c d", "OK; 0; 1; [1 2 5 nil]"),
        ("INCR n; SET n 10; INCRBY n 5; DECR n; DECRBY n 4; DEL n; INCR n", "1; OK; 15; 14; 10; 1; 1"),
        ("SET k 1 EXAT 4000000000; INCR k; APPEND k 0; SET k 5 KEEPTTL; EXPIRETIME k", "OK; 2; 2; OK; 4000000000"),
        (
            "SETEX k 500 v; EXPIRE k 9 GT; EXPIRE k 900 NX; PERSIST k; TTL k; EXPIRE k 0; TTL k",
            "OK; 0; 0; 1; -1; 1; -2",
        ),
        (
            "HSET h f 1 g 2; HINCRBY h f 4; HSETNX h g 9; HGETALL h; HLEN h; HMGET h g x",
            "2; 5; 0; [f 5 g 2]; 2; [2 nil]",
        ),
        ("HSET h f 1; EXPIRE h 500; HDEL h f; EXISTS h; HSET h g 1; TTL h", "1; 1; 1; 0; 1; -1"),
        (
            "SADD a 1 2; SADD b 2 3; SINTER a b; SUNION a b; SDIFF a b; SMISMEMBER a 1 3",
            "2; 2; [2]; [1 2 3]; [1]; [1 0]",
        ),
        (
            "HSET h f 1; EXPIREAT h 4000000000; RENAME h i; HGET i f; EXPIRETIME i; TYPE h",
            "1; 1; OK; 1; 4000000000; none",
        ),
        ("HSET h f 1 g 2; HSCAN h 0 MATCH g; HSCAN h 0 NOVALUES COUNT 5", "2; [0 [g 2]]; [0 [f g]]"),
        ("SADD k m; SET k v; DEL k; SADD k n; SMEMBERS k", "1; OK; 1; 1; [n]"),
        ("MSET ab 1 ac 1 b* 1; KEYS a[^c]; KEYS ?\\*; KEYS *[a-b]*c; DBSIZE", "OK; [ab]; [b*]; [ac]; 3"),
        ("SET k 0; SELECT 1; GET k; SET k 1; FLUSHDB; SELECT 0; GET k", "OK; OK; nil; OK; OK; OK; 0"),
        ("MULTI; SADD k m; DEL k; HSET k f 1; HKEYS k; EXEC", "OK; QUEUED; QUEUED; QUEUED; QUEUED; [1 1 1 [f]]"),
        (
            "SET a\0\x01 \r\n+OK\r\n; SADD a x; SET  empty; KEYS *; GET a\0\x01",
            r"OK; 1; OK; [ a a\x00\x01]; \r\n+OK\r\n",
        ),
    ] {
        redis.expect(commands, replies);
        redis.expect("FLUSHALL", "OK");
    }
    redis.rejects("SADD s m; GET s", "WRONGTYPE");
    redis.rejects("SET n 9223372036854775807; INCR n", "overflow");
    redis.rejects("SET n 01; INCR n", "not an integer");
    redis.rejects("SETRANGE r -1 v", "out of range");
    redis.rejects("SETRANGE r 9223372036854775807 v", "maximum allowed size");
    redis.rejects("SETRANGE r 20000000 v", "the limit is");
    redis.rejects("SETRANGE r 500000000 v", "ERR");
    redis.rejects("COPY s s", "are the same");
    redis.rejects("COPY s t DB 1", "only within a database");
    redis.rejects("MULTI; SET x 1; NOSUCH l 1; EXEC", "EXECABORT");
    redis.run("HELLO 3; HSET h f 1");
    redis.expect("SMEMBERS s; HGETALL h; GET x", "(m); {f 1}; nil");
}

#[test]
fn a_transaction_runs_only_if_its_watched_keys_are_unchanged() {
    let cluster = cluster(1);
    let [mut redis, mut other] = [1, 1].map(|id| cluster.redis(id));
    for (change, runs) in
        [("SET k 1; DEL k", false), ("SET j 1", true), ("SADD k m", false), ("SADD k m", true), ("FLUSHDB", false)]
    {
        redis.expect("WATCH k", "OK");
        other.run(change);
        redis.expect("MULTI; SET done 1; EXEC", if runs { "OK; QUEUED; [OK]" } else { "OK; QUEUED; nil" });
    }
}

#[test]
fn a_transaction_is_one_write_set_and_survives_a_kill() {
    let mut cluster = cluster(1);
    cluster.redis(1).run("MULTI; SET a 1; INCR b; HSET c f 1; EXEC");
    cluster.node(1).kill();
    cluster.node(1).serve();
    let gtids = ["a", "b", "c"]
        .map(|key| cluster.at(1, &format!("get redis-0 {key} --json")).ok().json()["siblings"][0]["gtid"].clone());
    assert!(gtids[0].is_string() && gtids.iter().all(|gtid| *gtid == gtids[0]), "{gtids:?}");
    cluster.redis(1).expect("GET a; INCR b; HGET c f", "1; 2; 1");
}

#[test]
fn a_read_of_several_keys_sees_whole_writes() {
    let cluster = cluster(1);
    let [mut writer, mut reader] = [1, 1].map(|id| cluster.redis(id));
    let keys: Vec<usize> = (0..200).collect();
    let write = move || {
        (0..100).for_each(|round| {
            writer.expect(&format!("MSET {}", each(0..200, " ", |key| format!("{key} {round}"))), "OK");
        });
    };
    let writing = std::thread::spawn(write);
    while !writing.is_finished() {
        let values: Vec<Option<u32>> = reader.0.mget(&keys).unwrap();
        assert!(values.iter().all(|value| *value == values[0]), "{values:?}");
    }
    writing.join().unwrap();
}

#[test]
fn a_collection_larger_than_a_write_set_is_scanned_and_deleted_in_pipeline_order() {
    let cluster = Cluster::start_with(1, &format!("{}write_set_bytes_max = 4000000\n", open_gateway()));
    let mut redis = cluster.redis(1);
    let fill =
        each(0..6, "; ", |part| format!("SADD big {}", each(0..1_000, " ", |member| format!("{part}-{member:0900}"))));
    for (delete, reply) in [("DEL big", "1"), ("FLUSHALL", "OK")] {
        redis.run(&fill);
        assert_eq!(redis.0.sscan::<_, String>("big").unwrap().count(), 6_000);
        redis.rejects("MULTI; DEL big; EXEC", "a separate DEL");
        redis.rejects(&format!("SET big {}", "x".repeat(17 << 20)), "the limit is 16777216");
        redis.expect("SCARD big", "6000");
        redis.expect(&format!("{delete}; SADD big new; SMEMBERS big; DEL big"), &format!("{reply}; 1; [new]; 1"));
    }
}

#[test]
fn native_commands_use_logical_keys() {
    let cluster = cluster(1);
    let mut redis = cluster.redis(1);
    redis.run("SET brief v PX 1; HSET h f 1; INCRBY n 5");
    eventually("expiry", WITHIN, || (redis.run("EXISTS brief") == "0").then_some(()));
    cluster.at(1, "put redis-0 k v --ttl 1h").ok();
    assert_eq!(cluster.at(1, "scan redis-0 --keys-only").ok().text(), "h\nk\nn\n");
    assert_eq!(cluster.at(1, "get redis-0 n").ok().text(), "5");
    assert!(cluster.at(1, "get redis-0 h").ok().text().contains(r#""fields":{"f":"1"}"#));
    cluster.at(1, "put redis-0 h text").says("delete the key first");
    cluster.at(1, "delete redis-0 h").ok();
    redis.expect("GET k; PERSIST k; HLEN h", "v; 1; 0");
    cluster.at(1, "keyspace create redis-1 --kind doc").ok();
    redis.rejects("SELECT 1; SET k v", "keyspace `redis-1` of kind `doc`");
}

#[test]
#[ignore = "needs redis-cli"]
fn redis_cli_pipes_and_scans() {
    let cluster = cluster(1);
    let cli = |arguments: &str, input: &str| {
        let mut command = Command::new("redis-cli");
        command.args(["-u", &format!("redis://{}", cluster.gateway(1, "redis"))]).args(arguments.split(' '));
        finish(command, input.as_bytes()).ok().text()
    };
    let piped = cli("--pipe", &each(0..2_000, "", |key| format!("SET k{key} \"a b\\x21\"\r\n")));
    assert!(piped.contains("errors: 0, replies: 2000"), "{piped}");
    assert_eq!(cli("--scan --pattern k1*", "").lines().count(), 1_111);
    assert_eq!(cli("-3 get k7", ""), "a b!\n");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_resolution_does_not_replace_a_later_write() {
    let cluster = cluster(1);
    let (mut redis, client) = (cluster.redis(1), cluster.client_of(1));
    redis.run("HSET h f 1");
    let supersede = client.get("redis-0", "h").await.unwrap().unwrap().shown();
    redis.run("HSET h later 2");
    let action = ReviewAction::Resolve { action: Action::Delete, supersede };
    let result = client.review(ReviewRequest { keyspace: "redis-0".into(), key: "h".into(), action }).await;
    assert!(matches!(result, Err(Error::Refused(Refusal::Changed { .. }))), "{result:?}");
    redis.expect("HGET h later", "2");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_sends_argument_lists_and_continues_a_scan() {
    let cluster = cluster(1);
    let client = cluster.client_of(1);
    let call = async |invocations| client.redis_call(DatabaseId::default(), invocations).await.unwrap().values;
    let parse = |line: &'static str| Invocation::new(line.split(' ')).unwrap();
    let values = call(vec![parse("MSET a 1 b 2"), parse("HGET a f"), parse("MGET a c")]).await;
    let [done, Value::Error(error), read] = &values[..] else { panic!("{values:?}") };
    assert_eq!((done, read), (&Value::OK, &Value::Array(vec![Value::bulk(1), Value::Null])));
    assert!(error.text().starts_with("WRONGTYPE"));

    let mut scan = parse("SCAN 0 COUNT 1");
    assert_eq!(call(vec![scan.clone()]).await, [Value::Page { items: vec!["a".into()], next: Some("a".into()) }]);
    scan.set_position("a".into());
    assert_eq!(call(vec![scan]).await, [Value::Page { items: vec!["b".into()], next: None }]);
}

#[test]
fn fields_and_members_come_in_byte_order() {
    let cluster = cluster(1);
    let mut redis = cluster.redis(1);
    redis.expect("HSET h b 1 a 2 B 3; SADD s 9 10 -1; SADD t 2 10 9", "3; 3; 3");
    redis.expect("HGETALL h; HKEYS h; HVALS h; HSCAN h 0", "[B 3 a 2 b 1]; [B a b]; [3 2 1]; [0 [B 3 a 2 b 1]]");
    redis.expect("SMEMBERS s; SSCAN s 0", "[-1 10 9]; [0 [-1 10 9]]");
    redis.expect("SUNION t s; SINTER t s; SDIFF s absent", "[-1 10 2 9]; [10 9]; [-1 10 9]");
}
