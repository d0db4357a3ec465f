//! `import --from-redis`, from a real server.

use std::collections::{BTreeMap, BTreeSet};
use std::net::TcpListener;
use std::process::Command;

use serde_json::{Value, json};

use crate::import::redis_fixture::{PASSWORD, Redis, RedisServer, cluster, run};
use crate::support::programs::send_signal;
use crate::support::{Cluster, START_MAX, command, eventually, finish, gateways};

fn import(cluster: &Cluster, url: &str, options: &str) -> Value {
    run(cluster, &format!("import --from-redis {url} --json {options}")).ok().json()
}

/// Put, unchanged and skipped keys.
fn counts(summary: &Value) -> [u64; 3] {
    ["put", "unchanged", "skipped"].map(|name| summary[name].as_u64().unwrap())
}

fn words(count: usize) -> String {
    (0..count).map(|index| format!("w{index} ")).collect()
}

#[test]
#[ignore = "needs redis-server and openssl"]
fn all_types_databases_and_deadlines_are_copied_once() {
    let (cluster, (server, mut source)) = (cluster(1), RedisServer::start());
    let (mut target, many, binary) = (Redis::of(&cluster, 1), words(10_000), &b"\0\xff\r\n"[..]);
    source.script(&format!("MSET {}; HSET hash {many}; SADD set {many}", words(3_000)));
    source.script("SET visits 41 EX 9000; EXPIRE hash 9000; SELECT 15");
    redis::pipe().set("", "").hset(binary, binary, binary).exec(&mut source.0).unwrap();
    source.script("SELECT 0");

    assert_eq!(counts(&import(&cluster, &server.url(), "--dry-run")), [1_505, 0, 0]);
    assert_eq!(run(&cluster, "keyspace list").ok().text(), "");
    assert_eq!(counts(&import(&cluster, &format!("{}/15", server.url()), "")), [2, 0, 0]);
    assert_eq!(counts(&import(&cluster, &server.url(), "--write-concern 1")), [1_503, 2, 0]);

    assert_eq!(target.query::<BTreeMap<String, String>>("HGETALL hash"), source.query("HGETALL hash"));
    for listing in ["SMEMBERS set", "KEYS *"] {
        assert_eq!(target.query::<BTreeSet<String>>(listing), source.query(listing));
    }
    assert!(["TTL visits", "TTL hash"].iter().all(|ttl| (8_000..9_100).contains(&target.query::<i64>(ttl))));
    assert_eq!(target.query::<i64>("TTL set"), -1);

    let token: String = target.query("POLYARCH.TOKEN");
    assert_eq!(counts(&import(&cluster, &server.url(), "")), [0, 1_505, 0]);
    assert_eq!(target.query::<String>("POLYARCH.TOKEN"), token, "nothing was written");
    assert_eq!(target.query::<i64>("INCR visits"), 42);
    target.script("SELECT 15");
    let values: (String, Vec<u8>) = redis::pipe().get("").hget(binary, binary).query(&mut target.0).unwrap();
    assert_eq!(values, (String::new(), binary.to_vec()));
}

#[test]
#[ignore = "needs redis-server and openssl"]
fn existing_values_stay_unless_they_are_replaced() {
    let (cluster, (server, mut source)) = (cluster(1), RedisServer::start());
    let mut target = Redis::of(&cluster, 1);
    source.script("SET text theirs; HSET hash a theirs b theirs; SADD partial a b; SET large theirs");
    target.script("SET text ours; HSET hash a ours c ours; SADD partial a");
    for letter in ["x", "y"] {
        target.script(&format!("SADD large {}", words(500).replace('w', &letter.repeat(3_000))));
    }
    let state = |target: &mut Redis| {
        ["MGET text", "HVALS hash", "SMEMBERS partial"].map(|line| target.query::<Vec<String>>(line).join(" "))
    };

    let partial = run(&cluster, &format!("import --from-redis {} --json", server.url())).exits(6);
    assert_eq!(counts(&partial.json()), [1, 0, 3]);
    assert_eq!(state(&mut target), ["ours", "ours theirs ours", "a b"]);
    assert_eq!(counts(&import(&cluster, &server.url(), "--replace")), [4, 0, 0]);
    assert_eq!(state(&mut target), ["theirs", "theirs theirs", "a b"]);
    assert_eq!(target.query::<String>("GET large"), "theirs");
}

#[test]
#[ignore = "needs redis-server and openssl"]
fn another_database_and_an_oversized_string_make_an_import_partial() {
    let (cluster, (server, mut source)) = (cluster(1), RedisServer::start());
    source.script("SETRANGE huge 30000000 x; SET fits 1; SELECT 17; SET far 1");
    let summary = run(&cluster, &format!("import --from-redis {} --json", server.url())).exits(6).json();
    assert_eq!(["put", "too_large", "unsupported", "other_databases"].map(|name| &summary[name]), [1, 1, 0, 1]);
    assert_eq!(Redis::of(&cluster, 1).query::<Vec<String>>("KEYS *"), ["fits"]);
}

#[test]
#[ignore = "needs redis-server and openssl"]
fn long_keys_and_members_are_copied() {
    let (cluster, (server, mut source)) = (cluster(1), RedisServer::start());
    let key = "k".repeat(16 << 10);
    let member = "m".repeat(700_000);
    source.script(&format!("ZADD jobs 1 {} 1 {member}b 1 {member}a; SADD {key} {member}", &member[..5_000]));
    source.script(&format!("HSET hash {member} v; RPUSH l{} {member} {member}", &key[1..]));
    assert_eq!(counts(&import(&cluster, &server.url(), "--dry-run")), [4, 0, 0]);
    assert_eq!(counts(&import(&cluster, &server.url(), "")), [4, 0, 0]);
    assert_eq!(counts(&import(&cluster, &server.url(), "")), [0, 4, 0]);
    let mut target = Redis::of(&cluster, 1);
    for read in ["ZRANGE jobs 0 -1", "HGETALL hash", &format!("SMEMBERS {key}")] {
        assert!(target.query::<Vec<String>>(read) == source.query::<Vec<String>>(read), "{read:.20}");
    }
}

#[test]
#[ignore = "needs redis-server and openssl"]
fn a_deadline_that_alone_has_changed_is_reported_and_copied_with_replace() {
    let (cluster, (server, mut source)) = (cluster(1), RedisServer::start());
    let mut target = Redis::of(&cluster, 1);
    source.script("SET text v; HSET hash f v; SADD set m; ZADD zset 1 m; RPUSH list v; XADD log 1 f v");
    source.script(&format!("SADD large-set {0}; RPUSH large-list {0}", words(2_500)));
    let keys: Vec<String> = source.query("KEYS *");
    import(&cluster, &server.url(), "--replace");
    for (command, argument) in [("EXPIRE", "900000"), ("EXPIRE", "9000"), ("PERSIST", "")] {
        keys.iter().for_each(|key| source.script(format!("{command} {key} {argument}").trim_end()));
        run(&cluster, &format!("import --from-redis {}", server.url()))
            .exits(6)
            .says("8 keys with another value or deadline");
        assert_eq!(counts(&import(&cluster, &server.url(), "--replace")), [8, 0, 0]);
        assert_eq!(counts(&import(&cluster, &server.url(), "")), [0, 8, 0]);
        let expected = argument.parse::<i64>().map_or(-1..0, |seconds| seconds - 1_000..seconds + 1_000);
        for key in &keys {
            assert!(expected.contains(&target.query::<i64>(&format!("TTL {key}"))), "{command} {key} {argument}");
        }
    }
}

#[test]
#[ignore = "needs redis-server and openssl"]
fn a_key_that_cannot_be_imported_completely_replaces_nothing() {
    let limits =
        "[limits]\nkey_bytes_max = 3500\nvalue_bytes_max = 2000\nchanges_max = 500\nwrite_set_bytes_max = 1500000\n";
    let cluster = Cluster::start_with(1, &(gateways::settings("redis", "anonymous_role = 'write'") + limits));
    let (server, mut source) = RedisServer::start();
    let mut target = Redis::of(&cluster, 1);
    let many = words(6_000);
    let name = "n".repeat(3_600);
    let value = "v".repeat(2_001);
    // Redis scans a collection in random order, so the oversized element is in a late chunk of some of these.
    for index in 0..3 {
        source.script(&format!("HSET value{index} {many} f{index} {value}; SADD member{index} {many} {name}{index}"));
    }
    source.script(&format!(
        "HSET field {many} {name} 1; HSET small f {value}; SET text {value}; RPUSH list {many} {value}"
    ));
    source.script(&format!("HSET default {many} f {}; SETRANGE huge 30000000 x", "v".repeat(17 << 20)));
    let keys: Vec<String> = source.query("KEYS *");
    keys.iter().for_each(|key| target.script(&format!("HSET {key} old 1")));
    // This hash is too large to delete in one write, and has the oversized field too.
    for letter in ["x", "y", "z"] {
        target.script(&format!("HSET wide {}", words(800).replace('w', &letter.repeat(1_500))));
    }
    target.script("HSET wide a 1 b 1");
    source.script(&format!("HSET wide b {value}; SADD fits {many}"));
    target.script("SET fits old");

    let replace = format!("import --from-redis {} --replace --json", server.url());
    let summary = run(&cluster, &replace).exits(3).says("cannot replace 13 keys").json();
    assert_eq!(["put", "too_large", "unsupported", "not_replaced"].map(|name| &summary[name]), [1, 13, 0, 13]);
    for key in keys {
        assert_eq!(target.query::<Vec<String>>(&format!("HGETALL {key}")), ["old", "1"], "{key}");
    }
    assert_eq!(["HLEN wide", "SCARD fits"].map(|line| target.query::<u64>(line)), [1_202, 6_000]);
    run(&cluster, &format!("{replace} --dry-run")).exits(3).says("cannot replace 2 keys");
}

#[test]
#[ignore = "needs redis-server and openssl"]
fn a_shard_or_an_unsynchronized_replica_is_reported_to_a_user_who_can_only_read() {
    let cluster = cluster(1);
    let import_as_reader = |server: &RedisServer, source: &mut Redis, more: &str| {
        source.script(&format!("ACL SETUSER reader on >{PASSWORD} ~* +@read +select {more}"));
        run(&cluster, &format!("import --from-redis redis://reader:{PASSWORD}@{}", server.ports.address(2)))
    };
    let (shard, mut source) = RedisServer::start_with(|port| format!("--cluster-enabled yes --cluster-port {port}"));
    import_as_reader(&shard, &mut source, "").ok().says("one node of a Redis Cluster");

    let (replica, mut source) = RedisServer::start_with(|port| format!("--replicaof 127.0.0.1 {port}"));
    import_as_reader(&replica, &mut source, "").exits(3).says("may never have synchronized");
    source.script("CONFIG SET replica-read-only no; SET old 1");
    import_as_reader(&replica, &mut source, "").ok().says("is a replica").says("+info");
    import_as_reader(&replica, &mut source, "+info").ok().says("not connected to its primary");
    source.script("REPLICAOF NO ONE");
    assert!(!import_as_reader(&replica, &mut source, "-info").ok().stderr.contains("replica"));
}

#[test]
#[ignore = "needs redis-server and openssl"]
fn tls_and_restricted_users_work_and_no_error_shows_the_password() {
    let (cluster, (server, mut source)) = (cluster(1), RedisServer::start());
    source.script(&format!("HSET a f 1; ACL SETUSER reader on >{PASSWORD} ~* +@read +select -memory"));
    source.script(&format!("ACL SETUSER app on >{PASSWORD} ~app:* +@read +select"));
    source.script("ACL SETUSER open on nopass ~* +@read +select");
    let [plain, tls, closed] = [2, 3, 4].map(|index| server.ports.address(index));
    run(&cluster, &format!("import --from-redis redis://open@{plain} --dry-run")).ok().says("1 key");
    for (url, status, words) in [
        (format!("redis://app:{PASSWORD}@{plain}"), 3, "needs the permissions `~* +@read +select`"),
        (format!("redis://reader@{plain}"), 3, "REDISCLI_AUTH"),
        (format!("redis://:{PASSWORD}x@{plain}"), 3, "REDISCLI_AUTH"),
        (format!("redis://{plain}"), 3, "REDISCLI_AUTH"),
        (format!("redis://:{PASSWORD}@{closed}"), 4, "refused"),
        (format!("rediss://:{PASSWORD}@{tls}"), 4, "certificate"),
        (format!("redis://:{PASSWORD}@{plain}/16"), 2, "0 to 15"),
        (format!("redis://:a/{PASSWORD}@{plain}"), 2, "percent-encode"),
        (format!("http://:{PASSWORD}@{plain}"), 2, "needs a URL"),
        (format!("redis://:{PASSWORD}@{plain} --format csv"), 2, "cannot be used with"),
    ] {
        let failed = run(&cluster, &format!("import --from-redis {url}")).exits(status).says(words);
        assert!(!(failed.text() + &failed.stderr).contains(PASSWORD), "{failed:?}");
    }
    let mut trusting = import_command(&cluster, &format!("rediss://reader@{tls}"));
    trusting.env("SSL_CERT_FILE", server.directory.path().join("cert.pem")).env("REDISCLI_AUTH", PASSWORD);
    finish(trusting, b"").ok().says("imported 1 key");
}

#[test]
fn ctrl_c_stops_an_import_from_a_stalled_server() {
    let (cluster, stalled) = (cluster(1), TcpListener::bind("127.0.0.1:0").unwrap());
    stalled.set_nonblocking(true).unwrap();
    let mut import = import_command(&cluster, &format!("redis://{}", stalled.local_addr().unwrap())).spawn().unwrap();
    let _connection = eventually("the import's connection", START_MAX, || stalled.accept().ok());
    send_signal("INT", import.id());
    assert_eq!(import.wait().unwrap().code(), Some(130));
}

fn import_command(cluster: &Cluster, url: &str) -> Command {
    let mut command = command();
    command.env("POLYARCH_PROFILE", cluster.profile()).args(["import", "--from-redis", url]);
    command
}

mod long {
    use super::*;

    #[test]
    #[ignore = "long, and needs redis-server and openssl"]
    fn other_databases_and_oversized_keys_are_left_out_completely_and_reported() {
        let (cluster, (server, mut source)) = (cluster(1), RedisServer::start());
        let (long, value) = ("k".repeat(20_000), "v".repeat(17 << 20));
        source.script(&format!(
            "SET {long} 1; SADD set a {value}; SET value {value}; HSET hash {} f {value}",
            words(8_000)
        ));
        source.script(&format!("RPUSH jobs {} {value}; XADD log 1 f v; XADD log 2 f {value}", words(3_000)));
        source.script("SETRANGE huge 30000000 x; SET fits 1; SELECT 17; SET far 1");
        for options in ["--dry-run", "", "--replace"] {
            let summary = import(&cluster, &server.url(), &format!("{options} --allow-partial"));
            assert_eq!(["put", "too_large", "unsupported", "other_databases"].map(|name| &summary[name]), [1, 7, 0, 1]);
            let jobs = json!({"database": 0, "key": "jobs", "reason": "too_large"});
            assert!(summary["left_out"].as_array().unwrap().contains(&jobs));
        }
        assert_eq!(Redis::of(&cluster, 1).query::<Vec<String>>("KEYS *"), ["fits"]);
        run(&cluster, &format!("import --from-redis {}", server.url()))
            .exits(6)
            .says("left out 7 keys")
            .says("left out 8 keys");
    }
}
