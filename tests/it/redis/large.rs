//! Large commands, transactions and scripts, and what happens beyond their limits.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use tokio::io::AsyncReadExt;

use super::{WITHIN, certified, cluster, each};
use crate::certified::group::{SLOW_ELECTIONS, VOTERS, other_voters};
use crate::support::redis::{Redis, open_gateway};
use crate::support::{Cluster, as_soon_as, bytes_of, eventually, http};

/// Moves all due jobs to a list and returns them, as Laravel does before each pop.
const MIGRATE: &str = "local jobs = redis.call('zrangebyscore', KEYS[1], '-inf', '+inf')
    redis.call('zremrangebyrank', KEYS[1], 0, #jobs - 1)
    for i = 1, #jobs, 100 do redis.call('rpush', KEYS[2], unpack(jobs, i, math.min(i + 99, #jobs))) end
    return jobs";

fn eval(script: &str, keys: &str) -> String {
    format!("EVAL {} {} {keys}", script.replace(' ', "\t"), keys.split(' ').count())
}

fn fill_list(redis: &mut Redis, key: &str, elements: usize) {
    for _ in 0..elements / 10_000 {
        redis.run(&format!("RPUSH {key}{}", " x".repeat(10_000)));
    }
}

/// A transaction that sets `count` keys to 1 MiB each.
fn large_transaction(prefix: &str, count: usize) -> String {
    let value = "v".repeat(1 << 20);
    format!("MULTI; {}; EXEC", each(0..count, "; ", |key| format!("SET {prefix}{key} {value}")))
}

/// The write set, the request and the reply each exceed a frame.
fn write_many_bytes(cluster: &Cluster, server_id: u32, members: &[u32]) {
    let mut redis = cluster.redis(server_id);
    let largest = "v".repeat(16 << 20);
    redis.expect(&format!("MSET a {largest} b {largest}"), "OK");
    // A read waits only a few seconds for a forwarded write to be replicated back.
    cluster.wait_until_equal(members, WITHIN);
    redis.expect("STRLEN b", "16777216");
    let replies = redis.run("MULTI; GETDEL a; GET b; EXEC");
    assert!(replies == format!("OK; QUEUED; QUEUED; [{largest} {largest}]"), "{replies:.400}");
}

fn make_many_changes(redis: &mut Redis, commands: usize, elements: usize) {
    let replies = redis.run(&format!("MULTI; {}EXEC", "INCR count; ".repeat(commands)));
    assert!(replies.ends_with(&format!(" {commands}]")), "{}", &replies[replies.len().saturating_sub(400)..]);
    fill_list(redis, "list", elements);
    redis.expect("MULTI; LPUSH list x; LTRIM list 0 99; EXEC", &format!("OK; QUEUED; QUEUED; [{} OK]", elements + 1));
}

fn migrate_jobs(redis: &mut Redis, jobs: usize) {
    for first in (0..jobs).step_by(500) {
        redis.expect(&format!("ZADD due {}", each(first..first + 500, " ", |job| format!("1 {job:01000}"))), "500");
    }
    let reply = redis.run(&eval(MIGRATE, "due queue"));
    assert_eq!(reply.len(), 1_001 * jobs + 1, "{reply:.400}");
    redis.expect("ZCARD due; LLEN queue", &format!("0; {jobs}"));
}

/// A certified cluster, and a follower.
fn with_follower(settings: &str) -> (Cluster, u32) {
    let cluster = certified::cluster(3, settings);
    let [follower, _] = other_voters(cluster.wait_for_voters(&VOTERS));
    (cluster, follower)
}

#[test]
fn a_native_write_to_a_database_has_the_limit_of_redis_values() {
    let cluster = cluster(1);
    let mut redis = cluster.redis(1);
    redis.expect("SET k v", "OK");
    cluster.polyarch_with_input(["put", "redis-0", "k", "-"], &vec![b'v'; 5 << 20]).ok();
    redis.expect("STRLEN k", "5242880");
}

#[test]
fn a_large_bitmap_is_exported_and_imported_again() {
    let cluster = cluster(1);
    let mut redis = cluster.redis(1);
    redis.expect("SETBIT day 50000001 1", "0");
    let file = cluster.at(1, "export redis-0").ok().text();
    redis.expect("DEL day", "1");
    cluster.polyarch_with_input(["import", "redis-0", "-"], file.as_bytes()).ok();
    redis.expect("GETBIT day 50000001; STRLEN day", "1; 6250001");
}

#[test]
fn a_script_moves_megabytes_of_jobs_and_a_transaction_replaces_a_large_expired_key() {
    let cluster = cluster(1);
    let mut redis = cluster.redis(1);
    migrate_jobs(&mut redis, 9_000);
    redis.expect(&format!("ZADD scores {}", each(0..30_000, " ", |member| format!("1 {member}"))), "30000");
    let replies = redis.run("MULTI; PEXPIREAT scores 1; ZINCRBY scores 1 a; EXPIRE scores 60; ZCARD scores; EXEC");
    assert!(replies.ends_with("[1 1 1 1]"), "{replies}");
}

#[test]
fn a_rejection_is_counted_and_its_alarm_names_the_limit_and_the_key() {
    let mut cluster = Cluster::prepare(1);
    let address = cluster.unused_address();
    let limits = "value_bytes_max = 2000000\nchanges_max = 2\nwrite_set_bytes_max = 3000000\n";
    cluster.begin(&format!("{}{limits}[metrics]\nlisten = '{address}'\n", open_gateway()));
    let mut redis = cluster.redis(1);
    let value = "v".repeat(2_000_000);
    redis.expect(&format!("SET kept {value}"), "OK");
    let rejections = [
        ("value", "second", format!("MSET first v second {value}v")),
        ("changes", "set", eval("redis.call('set', 'a', 1) redis.call('sadd', 'set', 1, 2)", "declared")),
        ("write_set", "hash", format!("HSET hash a {value} b {value}")),
        ("reply", "kept", format!("MGET{}", " kept".repeat(200))),
        ("script", "deep", eval("local function f() f() end f()", "deep")),
        ("request", "", format!("MULTI; {}EXEC", "CLIENT LIST; ".repeat(17))),
    ];
    for (limit, key, commands) in rejections {
        redis.rejects(&commands, "ERR");
        redis.rejects(&commands, "ERR");
        let sample = format!("polyarch_redis_limit_rejections_total{{limit=\"{limit}\"}} 2\n");
        eventually(&sample, WITHIN, || http::get(&format!("http://{address}/metrics")).text().find(&sample));
        let alarm = format!("key '{key}' of `redis-0` was rejected at the Redis limit `{limit}`");
        eventually(&alarm, WITHIN, || cluster.at(1, "alarms").text().find(&alarm));
        assert!(std::fs::read_to_string(cluster.node(1).log()).unwrap().contains(&alarm));
    }
    redis.rejects("SETBIT bits 4000000000 1", "the limit is 16777216");
    redis.rejects(&format!("PUBLISH channel {}", value.repeat(3)), "the limit is 4194304");
    for limit in ["value", "request"] {
        let sample = format!("polyarch_redis_limit_rejections_total{{limit=\"{limit}\"}} 3\n");
        eventually(&sample, WITHIN, || http::get(&format!("http://{address}/metrics")).text().find(&sample));
    }
    redis.expect("KEYS *", "[kept]");
}

/// Kills the node `victim` once `directory` shows that a transaction has begun to arrive there.
fn kill_during_transaction(cluster: &mut Cluster, entry: u32, victim: u32, directory: &str, prefix: &str) {
    let directory = cluster.node(victim).data_dir().join(directory);
    let before = bytes_of(&directory);
    let mut redis = cluster.redis(entry);
    redis.send(&large_transaction(prefix, 40));
    as_soon_as("the transaction to reach the disk", WITHIN, || {
        (bytes_of(&directory) > before + (4 << 20)).then_some(())
    });
    cluster.node(victim).kill();
    cluster.node(victim).serve();
    let exists = format!("EXISTS {}", each(0..40, " ", |key| format!("{prefix}{key}")));
    let is_settled = |id| {
        let count = cluster.redis(id).run(&exists).parse::<u32>().ok()?;
        assert!(count == 0 || count == 40, "node {id} has {count} keys");
        Some(())
    };
    VOTERS.into_iter().for_each(|id| eventually("a reply", WITHIN, || is_settled(id)));
    cluster.wait_until_equal(&VOTERS, WITHIN);
    VOTERS.into_iter().for_each(|id| eventually("a reply", WITHIN, || is_settled(id)));
}

/// Sends `input` a number of times between `MULTI` and `EXEC`, and returns the last line of the replies.
fn repeat_in_transaction(cluster: &Cluster, input: &str, times: usize) -> String {
    let mut stream = TcpStream::connect(cluster.gateway(1, "redis")).unwrap();
    stream.set_read_timeout(Some(Duration::from_secs(120))).unwrap();
    stream.write_all(b"MULTI\r\n").unwrap();
    (0..times).for_each(|_| stream.write_all(input.as_bytes()).unwrap());
    stream.write_all(b"EXEC\r\n").unwrap();
    BufReader::new(stream).lines().nth(1 + times).unwrap().unwrap()
}

mod long {
    use super::*;

    #[test]
    #[ignore = "takes minutes"]
    fn a_killed_node_has_all_of_a_large_transaction_or_nothing() {
        let settings = "[storage]\nlog_retention = 'all'\n";
        let mut plain = Cluster::start_with(3, &format!("{}{settings}", open_gateway()));
        kill_during_transaction(&mut plain, 1, 1, "log", "origin");
        kill_during_transaction(&mut plain, 1, 2, "log", "peer");
        plain.stop();
        plain.verify_equal_histories();

        let (mut cluster, follower) = with_follower(settings);
        let leader = cluster.wait_for_voters(&VOTERS);
        kill_during_transaction(&mut cluster, follower, leader, "raft", "leader");
        let leader = cluster.wait_for_voters(&VOTERS);
        kill_during_transaction(&mut cluster, leader, other_voters(leader)[0], "raft", "follower");
        cluster.stop();
        cluster.verify_equal_histories();
    }

    #[tokio::test]
    #[ignore = "long, and needs all cores"]
    async fn a_large_message_for_many_subscribers_causes_no_election() {
        let cluster = certified::cluster(3, "");
        let leader = cluster.wait_for_voters(&VOTERS);
        let term = cluster.term(leader);
        let subscribe = |_| {
            let mut stream = TcpStream::connect(cluster.gateway(leader, "redis")).unwrap();
            stream.set_read_timeout(Some(WITHIN)).unwrap();
            stream.write_all(b"SUBSCRIBE c\r\n").unwrap();
            stream.read_exact(&mut [0; 30]).unwrap();
            stream.set_nonblocking(true).unwrap();
            tokio::net::TcpStream::from_std(stream).unwrap()
        };
        let subscribers: Vec<_> = (0..800).map(subscribe).collect();
        cluster.redis(leader).expect(&format!("PUBLISH c {}", "v".repeat(4 << 20)), "800");
        let receive = async |mut subscriber: tokio::net::TcpStream| {
            let mut part = vec![0; 64 << 10];
            for number in 0..64 {
                tokio::time::timeout(WITHIN, subscriber.read_exact(&mut part)).await.unwrap().unwrap();
                assert!(number > 0 || part.starts_with(b"*3\r\n$7\r\nmessage\r\n"));
            }
        };
        // All read concurrently, because the node disconnects a subscriber whose socket stays full for 30 s.
        futures_util::future::join_all(subscribers.into_iter().map(receive)).await;
        assert_eq!(cluster.term(leader), term);
    }

    #[test]
    #[ignore = "takes minutes"]
    fn requests_beyond_the_limits_have_no_effect_and_need_less_than_2_gib() {
        let mut cluster = cluster(1);
        let mut redis = cluster.redis(1);
        for (script, error) in [
            ("for i = 1, 1e9 do redis.call('set', i, ('v'):rep(1e7)) end", "bytes, the limit is 335544320"),
            (
                "for i = 1, 1e9 do redis.call('sadd', 's', unpack({i, -i, i + 0.5, -i - 0.5})) end",
                "nothing was written",
            ),
            ("local t = {} for i = 1, 1e9 do t[i] = ('v'):rep(1e6 + i) end", "MiB of memory"),
            ("local t = {} for i = 1, 25 do t = {t, t, t} end return t", "nothing was written"),
        ] {
            redis.rejects(&eval(&format!("redis.call('set', 'k', 1) {script}"), "k"), error);
        }
        redis.rejects(&large_transaction("k", 330), "more than 335544320 bytes");
        let set = format!("*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$1048576\r\n{}\r\n", "v".repeat(1 << 20));
        assert!(repeat_in_transaction(&cluster, &set, 3_000).starts_with("-EXECABORT"));
        assert!(repeat_in_transaction(&cluster, "INCR k\r\n", 1_100_000).starts_with("-EXECABORT"));
        redis.expect("DBSIZE", "0");
        let status = std::fs::read_to_string(format!("/proc/{}/status", cluster.node(1).pid().unwrap())).unwrap();
        let peak_kib: u64 = status.split("VmHWM:").nth(1).unwrap().split_whitespace().next().unwrap().parse().unwrap();
        assert!(peak_kib < 2 << 20, "{peak_kib} KiB");
    }

    #[test]
    #[ignore = "long"]
    fn values_of_16_mib_are_certified() {
        let (cluster, follower) = with_follower(SLOW_ELECTIONS);
        write_many_bytes(&cluster, follower, &VOTERS);
        cluster.wait_until_equal(&VOTERS, WITHIN);
    }

    #[test]
    #[ignore = "long"]
    fn a_transaction_has_more_commands_and_changes_than_a_native_write() {
        let (cluster, follower) = with_follower(SLOW_ELECTIONS);
        make_many_changes(&mut cluster.redis(follower), 70_000, 70_000);
        cluster.wait_until_equal(&VOTERS, WITHIN);
    }

    #[test]
    #[ignore = "long"]
    fn values_of_16_mib_reach_an_owner_and_its_peers_and_survive_a_restart_and_an_export() {
        let mut cluster = cluster(2);
        cluster.redis(1).expect("SET k v", "OK");
        cluster.at(1, "keyspace pin redis-0 1").ok();
        cluster.wait_until_equal(&[1, 2], WITHIN);
        write_many_bytes(&cluster, 2, &[1, 2]);
        cluster.wait_until_equal(&[1, 2], WITHIN);
        cluster.node(2).kill();
        cluster.node(2).serve();
        cluster.redis(2).expect("EXISTS a; STRLEN b", "0; 16777216");
        assert!(cluster.at(2, "export redis-0").ok().text().len() > 16 << 20);
    }
}
