//! Keyspace notifications.

use std::collections::BTreeSet;
use std::process::{Command, Stdio};

use crate::certified::group::{VOTERS, other_voters};
use crate::import::redis_fixture::{PASSWORD, RedisServer};
use crate::redis::access::add_user;
use crate::redis::{WITHIN, cluster, differential, each};
use crate::support::clock::Clock;
use crate::support::redis::Redis;
use crate::support::writers::{Rng, size};
use crate::support::{Cluster, eventually, gateways, http, programs};

/// Commands of all types, each line with the events of Redis.
const COMMANDS: &[(&str, &str)] = &[
    ("SET a 1; SET a 2 EX 900; SET a 3 KEEPTTL; SET a 4 NX", "set a, set a, expire a, set a"),
    ("INCR a; DECRBY a 2; INCRBYFLOAT a 0.5; APPEND a 0", "incrby a, incrby a, incrbyfloat a, append a"),
    ("PERSIST a; PERSIST a; SETEX b 900 v; EXPIRE b -1", "persist a, set b, expire b, del b"),
    ("RENAME a b; COPY b c; DEL a b c", "rename_from a, rename_to b, copy_to c, del b, del c"),
    ("HSET h f 1; HINCRBY h f 1; HDEL h g; HDEL h f", "hset h, hincrby h, hdel h, del h"),
    ("MULTI; SET t 1; DEL t; EXEC; MULTI; SET t 1; DISCARD", "set t, del t"),
    ("EVAL redis.call('set','e',1);redis.call('unlink','e') 0", "set e, del e"),
    ("SADD s 1 2; SADD s 1; SMOVE s u 1; SPOP s", "sadd s, srem s, sadd u, spop s, del s"),
    ("SUNIONSTORE v u; SINTERSTORE v u s", "sunionstore v, del v"),
    ("RPUSH l 1 2 3; LMOVE l m LEFT RIGHT; BRPOP l 1", "rpush l, rpush m, lpop l, rpop l"),
    ("LSET l 0 x; LMPOP 2 none l LEFT; LTRIM m 1 0", "lset l, lpop l, del l, ltrim m, del m"),
    ("ZADD z 1 a 2 incr; ZADD z INCR 1 a; ZMPOP 1 z MAX; ZREM z a", "zadd z, zincr z, zpopmax z, zrem z, del z"),
    ("XADD x 1 f v; XADD x 2 f v; XDEL x 1; XTRIM x MAXLEN 0", "xadd x, xadd x, xdel x, xtrim x"),
    ("PFADD p a; SETBIT bits 1 1; FLUSHDB", "pfadd p, setbit bits"),
];

/// Enables all events at a node, and subscribes to the keyevent channels of database 0.
fn subscribe(mut redis: Redis) -> Redis {
    redis.expect("CONFIG SET notify-keyspace-events KEA", "OK");
    redis.expect("PSUBSCRIBE __keyevent@0__:*", "[psubscribe __keyevent@0__:* 1]");
    redis
}

/// The next event of such a subscriber, as `EVENT KEY`.
fn next(subscriber: &mut Redis) -> String {
    let message = subscriber.receive();
    let event = message.strip_prefix("[pmessage __keyevent@0__:* __keyevent@0__:").expect(&message);
    event.strip_suffix(']').unwrap().to_owned()
}

/// The events up to a last write, which shows that no more follow.
fn events(subscriber: &mut Redis, writer: &mut Redis) -> String {
    writer.expect("SET end 1", "OK");
    let events = std::iter::repeat_with(|| next(subscriber)).take_while(|event| event != "set end");
    events.collect::<Vec<_>>().join(", ")
}

fn check_commands(mut writer: Redis, subscriber: Redis) {
    let mut subscriber = subscribe(subscriber);
    for (commands, expected) in COMMANDS {
        writer.run(commands);
        assert_eq!(events(&mut subscriber, &mut writer), *expected, "{commands}");
    }
    writer.run("MULTI; SET a 1 PX 200; HSET h f 1; PEXPIRE h 900; SET kept 1 PX 100; PERSIST kept; EXEC");
    let expected = ["set a", "expire a", "hset h", "expire h", "set kept", "expire kept", "persist kept", "expired a"];
    assert_eq!(expected.map(|_| next(&mut subscriber)), expected);
    writer.expect("GET a", "nil");
    assert_eq!(next(&mut subscriber), "expired h");
    writer.expect("EXISTS h; SET a 2", "0; OK");
    assert_eq!(events(&mut subscriber, &mut writer), "set a");
}

#[test]
fn commands_have_the_events_of_redis() {
    let cluster = cluster(1);
    check_commands(cluster.redis(1), cluster.redis(1));
}

#[test]
fn commands_have_the_events_of_redis_in_a_certified_database_at_a_follower() {
    let cluster = super::certified::cluster(3, "");
    let [follower, _] = other_voters(cluster.wait_for_voters(&VOTERS));
    check_commands(cluster.redis(follower), cluster.redis(follower));
}

#[test]
fn every_site_announces_a_change_once_with_the_nearest_event() {
    let cluster = super::certified::cluster(3, "");
    // A subscriber at the writer's node changes nothing at the others.
    let _local = subscribe(cluster.redis(1));
    for (database, writes_at) in [(0, 1), (1, 2)] {
        let pattern = format!("__keyspace@{database}__:*");
        let mut writer = cluster.redis(writes_at);
        let mut subscriber = cluster.redis(3);
        let mut reader = cluster.redis(3);
        writer.expect(&format!("SELECT {database}"), "OK");
        reader.expect(&format!("SELECT {database}"), "OK");
        subscriber.run(&format!("CONFIG SET notify-keyspace-events KA; PSUBSCRIBE {pattern}"));
        for (command, expected, read, value) in [
            ("SET a 1 EX 900", "a set, a expire", "GET a", "1"),
            ("APPEND a 0", "a set", "GET a", "10"),
            ("DECR a", "a incrby", "GET a", "9"),
            ("PERSIST a", "a persist", "TTL a", "-1"),
            ("RENAME a b", "a del, b set", "GET b", "9"),
            ("HSET h f 1 g 2", "h hset", "HLEN h", "2"),
            ("HDEL h f", "h hdel", "HLEN h", "1"),
            ("PEXPIRE h 1500", "h expire, h expired", "EXISTS h", "0"),
            ("LPUSH l 1 2", "l rpush", "LLEN l", "2"),
            ("UNLINK l", "l del", "DBSIZE", "1"),
            ("FLUSHDB", "b del", "DBSIZE", "0"),
        ] {
            writer.run(command);
            for event in expected.split(", ") {
                assert_eq!(subscriber.receive(), format!("[pmessage {pattern} __keyspace@{database}__:{event}]"));
            }
            reader.expect(read, value);
        }
    }
}

#[test]
fn a_node_that_catches_up_announces_only_the_keys_that_have_expired() {
    let cluster = cluster(2);
    let mut writer = cluster.redis(1);
    writer.expect("SET first 1; WAIT 1 0", "OK; 1");
    let mut subscriber = subscribe(cluster.redis(2));
    cluster.isolate(2);
    writer.expect(
        "MULTI; SET a v PX 1000; SET b v PX 1000; SET c v PX 1000; EXEC; PEXPIRE a 1100; PERSIST a; DEL b",
        "OK; QUEUED; QUEUED; QUEUED; [OK OK OK]; 1; 1; 1",
    );
    writer.expect("SET clock v PX 2000", "OK");
    eventually("the deadlines", WITHIN, || (writer.run("EXISTS clock") == "0").then_some(()));
    cluster.heal(2);
    let written =
        "set a, expire a, set b, expire b, set c, expire c, expire a, persist a, del b, set clock, expire clock";
    let expected: Vec<&str> = written.split(", ").chain(["expired c", "expired clock"]).collect();
    assert_eq!(expected.iter().map(|_| next(&mut subscriber)).collect::<Vec<_>>(), expected);
    assert_eq!(events(&mut subscriber, &mut writer), "");
}

#[test]
fn a_node_without_a_quorum_announces_no_expiry_of_a_certified_key() {
    let cluster = super::certified::cluster(3, "");
    let leader = cluster.wait_for_voters(&VOTERS);
    let [cut_off, _] = other_voters(leader);
    let mut writer = cluster.redis(leader);
    let mut subscriber = subscribe(cluster.redis(cut_off));
    writer.expect("MULTI; SET renewed v EX 10; SET timer v EX 11; EXEC", "OK; QUEUED; QUEUED; [OK OK]");
    let expected = ["set renewed", "expire renewed", "set timer", "expire timer"];
    assert_eq!(expected.map(|_| next(&mut subscriber)), expected);
    cluster.isolate(cut_off);
    writer.expect("PERSIST renewed", "1");
    eventually("the deadlines", WITHIN, || (writer.run("EXISTS timer") == "0").then_some(()));
    cluster.heal(cut_off);
    let expected = ["persist renewed", "expired timer"];
    assert_eq!(expected.map(|_| next(&mut subscriber)), expected);
}

#[test]
fn keys_from_before_a_restart_and_before_the_subscription_expire_once_each() {
    let settings = "anonymous_role = 'write'\nnotify_keyspace_events = 'Ex'";
    let mut cluster = Cluster::start_with(1, &gateways::settings("redis", settings));
    let mut redis = cluster.redis(1);
    redis.run(&each(0..5_000, "; ", |n| format!("SET k{n} v EX 900")));
    redis.expect("CONFIG SET notify-keyspace-events KEA; SET gone v PX 1", "OK; OK");
    cluster.node(1).stop();
    cluster.node(1).serve();
    let [mut redis, mut subscriber] = [1, 1].map(|id| cluster.redis(id));
    redis.expect("CONFIG GET notify*", "[notify-keyspace-events xE]");
    // No subscriber follows these deadlines yet, so the scan has to find them.
    let shorten = "for\tn=0,4998\tdo\tredis.call('pexpire','k'..n,4000)end";
    redis.send(&format!("EVAL {shorten} 0"));
    redis.receive();
    subscriber.run("PSUBSCRIBE __keyevent@0__:*");
    let expired: BTreeSet<String> = (0..4_999).map(|_| next(&mut subscriber)).collect();
    assert_eq!(expired, (0..4_999).map(|n| format!("expired k{n}")).collect());
    redis.expect("DEL k0 k1; PEXPIRE k4999 1", "0; 1");
    assert_eq!(next(&mut subscriber), "expired k4999");
}

#[test]
fn an_evicted_key_is_announced_as_such() {
    let cluster = cluster(1);
    let [mut redis, mut subscriber] = [1, 1].map(|id| cluster.redis(id));
    redis.run(&each(0..50, "; ", |n| format!("SET k{n} {}", "v".repeat(1_000))));
    subscriber.run("CONFIG SET notify-keyspace-events Enge; PSUBSCRIBE __keyevent@0__:*");
    redis.expect("SET k49 w; SET created v", "OK; OK");
    assert_eq!(next(&mut subscriber), "new created");
    cluster.at(1, "keyspace limit redis-0 10KiB").ok();
    assert!(next(&mut subscriber).starts_with("evicted k"));
}

#[test]
fn a_user_receives_only_the_events_of_readable_keys_and_cannot_disable_those_of_others() {
    let cluster = Cluster::start_with(1, &gateways::settings("redis", ""));
    let [mut root, mut tenant, mut news] = [1, 1, 1].map(|id| cluster.redis(id));
    root.expect(&add_user(&cluster, "root", "--role admin"), "OK");
    tenant.expect(&add_user(&cluster, "tenant", "--write redis-0:t"), "OK");
    news.expect(&add_user(&cluster, "news", "--read redis-channels"), "OK");
    root.expect("CONFIG SET notify-keyspace-events K$", "OK");
    tenant.expect("CONFIG SET notify-keyspace-events Egx; CONFIG GET notify*", "OK; [notify-keyspace-events g$xKE]");
    tenant.rejects("CONFIG SET notify-keyspace-events Kq", "'q' is not a flag");
    root.rejects("CONFIG SET maxmemory 1", "changes only notify-keyspace-events");
    for channel in ["__keyspace@0__:secret", "__keyevent@1__:set", "news"] {
        tenant.rejects(&format!("SUBSCRIBE {channel}"), "NOPERM");
    }
    news.rejects("CONFIG SET notify-keyspace-events KEA", "NOPERM");
    news.run("PSUBSCRIBE *");
    tenant.run("SUBSCRIBE __keyevent@0__:set; PSUBSCRIBE __keyspace@*");
    root.run("SET secret 1; SELECT 1; SET t 1; SELECT 0; SET t 1; PUBLISH news last");
    assert_eq!(tenant.receive(), "[pmessage __keyspace@* __keyspace@0__:t set]");
    assert_eq!(tenant.receive(), "[message __keyevent@0__:set t]");
    assert_eq!(news.receive(), "[pmessage * news last]");
    cluster.at(1, "user remove tenant").ok();
    root.run("SET t 2");
    assert!(tenant.receive().starts_with("NOAUTH"));
}

#[test]
fn a_grant_on_channels_does_not_reach_the_events_of_foreign_keys() {
    let cluster = Cluster::start_with(1, &gateways::settings("redis", ""));
    let [mut root, mut tenant] = [1, 1].map(|id| cluster.redis(id));
    root.expect(&add_user(&cluster, "root", "--role admin"), "OK");
    tenant.expect(&add_user(&cluster, "tenant", "--write redis-0:t --read redis-0:r --write redis-channels"), "OK");
    root.run("SUBSCRIBE __keyspace@0__:secret; SUBSCRIBE __keyspace@0__:t; SUBSCRIBE __keyevent@1__:del");
    tenant.expect("PUBSUB CHANNELS", "[__keyspace@0__:t]");
    tenant.rejects("PUBSUB NUMSUB __keyspace@0__:secret", "NOPERM");
    for event in ["__keyspace@0__:secret del", "__keyspace@0__:r del", "__keyevent@0__:del r", "__keyevent@1__:del t"] {
        tenant.rejects(&format!("PUBLISH {event}"), "NOPERM");
        tenant.rejects(&format!("MULTI; PUBLISH {event}; EXEC"), "NOPERM");
        tenant.rejects(&format!("EVAL return(redis.call(unpack(ARGV))) 0 PUBLISH {event}"), "NOPERM");
    }
    tenant.expect("PUBLISH __keyevent@0__:del t; PUBLISH __keyspace@0__:t del", "0; 1");
    assert_eq!(root.receive(), "[message __keyspace@0__:t del]");
}

#[test]
fn a_placement_has_its_own_events_and_scripts() {
    let cluster = Cluster::start_holding(&["eu", "eu"], &gateways::settings("redis", "anonymous_role = 'write'"));
    cluster.create_placement("eu", &[1, 2]);
    cluster.at(1, "user add app --write * --placement eu").ok();
    let login = format!("AUTH {}", cluster.at(1, "user token app --placement eu").ok().text().trim());
    cluster.wait_until_equal_in("eu", &[1, 2]);
    let [mut writer, inside, mut killer] = [1, 2, 2].map(|id| {
        let mut redis = cluster.redis(id);
        redis.expect(&login, "OK");
        redis
    });
    let mut inside = subscribe(inside);
    let mut outside = subscribe(cluster.redis(2));
    writer.send("EVAL while\t1\tdo\tend 0; SET k v");
    eventually("the kill", WITHIN, || {
        cluster.redis(2).rejects("SCRIPT KILL", "NOTBUSY");
        (killer.run("SCRIPT KILL") == "OK").then_some(())
    });
    assert!(writer.receive().contains("SCRIPT KILL") && writer.receive() == "OK");
    assert_eq!(events(&mut inside, &mut writer), "set k");
    assert_eq!(events(&mut outside, &mut cluster.redis(1)), "");
}

mod long {
    use super::*;

    #[test]
    #[ignore = "needs libfaketime, named by POLYARCH_FAKETIME"]
    fn keys_expire_at_their_deadlines_after_a_clock_was_ahead() {
        let library = std::env::var("POLYARCH_FAKETIME").expect("POLYARCH_FAKETIME names libfaketime.so.1");
        let mut cluster = cluster(1);
        cluster.node(1).stop();
        let clock = Clock::of(&mut cluster, 1, &library);
        cluster.node(1).serve();
        let mut redis = cluster.redis(1);
        let mut subscriber = cluster.redis(1);
        subscriber.run("CONFIG SET notify-keyspace-events Ex; PSUBSCRIBE __keyevent@0__:*");
        redis.expect("SET early v EX 600", "OK");
        clock.set_ahead(1_800);
        assert_eq!(next(&mut subscriber), "expired early");
        clock.set_ahead(0);
        eventually("the correct time", WITHIN, || (redis.run("EXISTS early") == "1").then_some(()));
        redis.expect("SET later v PX 1500", "OK");
        assert_eq!(next(&mut subscriber), "expired later");
    }

    #[test]
    #[ignore = "needs traefik"]
    fn traefik_follows_the_changes_of_another_site() {
        struct Traefik(std::process::Child);
        impl Drop for Traefik {
            fn drop(&mut self) {
                programs::kill(&mut self.0);
            }
        }

        let cluster = cluster(2);
        let mut redis = cluster.redis(1);
        let router = |name: &str, options: &str| {
            let key = format!("traefik/http/routers/{name}");
            format!("MULTI; SET {key}/rule Path(`/{name}`){options}; SET {key}/service noop@internal{options}; EXEC")
        };
        redis.run(&format!("{}; WAIT 1 0", router("first", "")));
        let address = cluster.unused_address();
        let mut command = Command::new("traefik");
        command.args(["--global.checkNewVersion=false", "--global.sendAnonymousUsage=false"]);
        command.arg(format!("--entryPoints.web.address={address}"));
        command.arg(format!("--providers.redis.endpoints={}", cluster.gateway(2, "redis")));
        let _traefik = Traefik(command.stdout(Stdio::null()).spawn().unwrap());
        eventually("Traefik's port", WITHIN, || std::net::TcpStream::connect(&address).ok());
        let wait_for = |name: &str, status: u16| {
            let url = format!("http://{address}/{name}");
            eventually(&format!("{status} from {url}"), WITHIN, || (http::get(&url).status == status).then_some(()));
        };
        // Its service for tests responds with 418.
        wait_for("first", 418);
        eventually("its subscription", WITHIN, || (redis.run("PUBSUB NUMPAT") != "0").then_some(()));
        redis.run(&router("second", " EX 900"));
        wait_for("second", 418);
        redis.run(&router("second", " PX 3000"));
        wait_for("second", 404);
    }

    #[test]
    #[ignore = "long, and needs redis-server and openssl"]
    fn the_expected_events_and_those_of_random_commands_are_those_of_redis() {
        let (server, _) = RedisServer::start();
        let connect = || {
            let mut redis = Redis::connect(server.ports.address(2));
            redis.expect(&format!("AUTH {PASSWORD}"), "OK");
            redis
        };
        check_commands(connect(), connect());
        let cluster = crate::redis::certified::cluster(3, "");
        let [follower, _] = other_voters(cluster.wait_for_voters(&VOTERS));
        let (seed, mut rng) = Rng::from_environment();
        for database in [0, 1] {
            let mut servers = [[connect(), connect()], [follower; 2].map(|id| cluster.redis(id))];
            for [writer, subscriber] in &mut servers {
                writer.expect(&format!("SELECT {database}; CONFIG SET notify-keyspace-events KEA"), "OK; OK");
                subscriber.run(&format!("PSUBSCRIBE __key*@{database}__:*"));
            }
            for _ in 0..size("POLYARCH_SEQUENCES", 12) {
                let commands = differential::commands_with_events(&mut rng);
                let [expected, actual] = servers.each_mut().map(|[writer, subscriber]| {
                    differential::replies(&mut writer.0, &commands);
                    writer.run("SET end 1");
                    let messages = std::iter::repeat_with(|| subscriber.receive());
                    messages.take_while(|message| !message.ends_with("__:set end]")).collect::<Vec<_>>()
                });
                assert!(!expected.is_empty());
                assert_eq!(actual, expected, "POLYARCH_SEED={seed}, database {database}: {commands:?}");
            }
        }
    }
}
