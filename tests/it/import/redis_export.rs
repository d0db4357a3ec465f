//! Exports of Redis databases, and their import.

use std::collections::{BTreeMap, BTreeSet};

use redis::Commands;

use crate::import::redis_fixture::{Redis, cluster, run};
use crate::support::{Cluster, Finished};

/// Each key with its type, deadline and content.
type Dump = BTreeMap<Vec<u8>, (String, i64, BTreeSet<(Vec<u8>, Vec<u8>)>)>;

fn dump(redis: &mut Redis, database: u8) -> Dump {
    redis.script(&format!("SELECT {database}"));
    let mut dump = Dump::new();
    for key in redis.query::<Vec<Vec<u8>>>("KEYS *") {
        let connection = &mut redis.0;
        let (of, deadline): (String, i64) =
            redis::pipe().cmd("TYPE").arg(&key).cmd("PEXPIRETIME").arg(&key).query(connection).unwrap();
        let content = match of.as_str() {
            "string" => BTreeSet::from([(Vec::new(), connection.get(&key).unwrap())]),
            "hash" => connection.hgetall::<_, BTreeMap<_, _>>(&key).unwrap().into_iter().collect(),
            _ => {
                connection.smembers::<_, Vec<Vec<u8>>>(&key).unwrap().into_iter().map(|one| (one, Vec::new())).collect()
            }
        };
        dump.insert(key, (of, deadline, content));
    }
    dump
}

fn import(cluster: &Cluster, arguments: &str, file: impl AsRef<[u8]>) -> Finished {
    cluster.polyarch_with_input(format!("import {arguments}").split(' '), file.as_ref())
}

#[test]
fn a_database_is_exported_from_a_node_or_a_backup_and_imported_again() {
    let cluster = cluster(1);
    let mut redis = Redis::of(&cluster, 1);
    let words: String = (0..2_500).map(|index| format!("w{index} ")).collect();
    let binary = &b"\0\xff\r\n"[..];
    redis.script(&format!("MSET {words}; HSET hash {words}; SADD set {words}; EXPIRE hash 9000; EXPIRE set 8000"));
    redis.script("SET text a EX 7000; INCRBY visits 41; HINCRBY hash n 3; SET gone 1; DEL gone");
    redis::pipe()
        .set("", "")
        .set(binary, binary)
        .hset("h", binary, binary)
        .sadd("s", binary)
        .exec(&mut redis.0)
        .unwrap();
    for index in 0..7 {
        redis.script(&format!("HSET large {index} {}", index.to_string().repeat(900_000)));
    }
    let original = dump(&mut redis, 0);

    let file = run(&cluster, "export redis-0").ok().stdout;
    let backup = cluster.directory().join("backup");
    run(&cluster, &format!("backup {} --node {}", backup.display(), cluster.address(1))).ok();
    assert!(run(&cluster, &format!("export redis-0 --from-backup {}", backup.display())).ok().stdout == file);

    assert_eq!(import(&cluster, "redis-1 - --json --dry-run", &file).ok().json()["put"], original.len());
    assert!(dump(&mut redis, 1).is_empty());
    assert_eq!(import(&cluster, "redis-1 - --json", &file).ok().json()["put"], original.len());
    assert!(dump(&mut redis, 1) == original);
    assert_eq!(import(&cluster, "redis-1 - --json", &file).ok().json()["unchanged"], original.len());

    assert_eq!(redis.query::<i64>("INCR visits"), 42);
    redis.script("HSET hash extra 1; PERSIST set; SET s text");
    assert_eq!(import(&cluster, "redis-1 - --json", &file).ok().json()["skipped"], 2);
    import(&cluster, "redis-1 - --replace", &file).ok();
    assert!(dump(&mut redis, 1) == original);
}

#[test]
fn an_expired_truncated_or_oversized_key_replaces_nothing() {
    let cluster = cluster(1);
    let mut redis = Redis::of(&cluster, 1);
    redis.script("HSET k old 1");
    let before = dump(&mut redis, 0);
    let line = |value: &str, more: &str| {
        format!(r#"{{"key":"k","redis_type":"hash","elements":[{{"name":"f","value":"{value}"}}]{more}}}"#)
    };
    let stream = |item: &str| format!(r#"{{"key":"k","redis_type":"stream","items":[{item}]}}"#);
    let first = line("1", r#","more":true"#);
    for (file, status, words) in [
        (line("1", r#","deadline_ms":1000"#), 0, "deadline has passed"),
        (first.clone(), 2, "line 1: the last line of key `k` is missing"),
        (format!("{first}\n{{\"key\":\"other\",\"value\":1}}"), 2, "is missing"),
        (format!("{first}\n{}", line(&"v".repeat(17 << 20), "")), 3, "over the size limits"),
        (first.replace("hash", "tree"), 2, "not string, hash, set, list, zset or stream"),
        (line("1", ","), 2, "invalid JSON"),
        (first.replace("hash", "list"), 2, "has no `name`"),
        (line("nan", "").replace("hash", "zset").replace("value", "score"), 2, "score `nan` is not a number"),
        (stream(r#"{"entry":{"id":"0-0","fields":["f","v"]}}"#), 2, "must ascend"),
        (stream(r#"{"entry":{"id":"1-0","fields":["f"]}}"#), 2, "a value after each"),
        (stream(r#"{"consumer":{"group":"g","name":"c"}}"#), 2, "group `g` must precede"),
    ] {
        import(&cluster, "redis-0 - --replace", file).exits(status).says(words);
        assert_eq!(dump(&mut redis, 0), before);
    }
    import(&cluster, "redis-0 - --replace --dry-run", line("1", "")).ok().says("would be replaced");
    run(&cluster, "keyspace create notes --kind lww").ok();
    import(&cluster, "notes -", line("1", "")).exits(2).says("redis-0 to redis-15");
}

#[test]
fn a_key_that_would_expire_before_its_exported_deadline_is_not_called_unchanged() {
    let cluster = cluster(1);
    let mut redis = Redis::of(&cluster, 1);
    redis.script("SET text v EX 9000; HSET hash f v; EXPIRE hash 9000; RPUSH list v; SET longer v EX 9000");
    run(&cluster, "keyspace create k --kind lww").ok();
    run(&cluster, "put k session v --ttl 9000s").ok();
    run(&cluster, "put k lasting v").ok();
    let files = ["redis-0", "k"].map(|keyspace| run(&cluster, &format!("export {keyspace}")).ok().stdout);
    redis.script("EXPIRE text 900; EXPIRE hash 900; EXPIRE list 900; EXPIRE longer 90000");
    run(&cluster, "expire k session 900s").ok();
    run(&cluster, "expire k lasting 900s").ok();

    import(&cluster, "redis-0 -", &files[0]).says("0 put, 1 unchanged, 3 skipped").says("another value or deadline");
    import(&cluster, "k -", &files[1]).says("0 put, 0 unchanged, 2 skipped");
    assert!(redis.query::<i64>("TTL text") <= 900);
}
