//! Channels, on one node and across sites.

use crate::redis::access::add_user;
use crate::redis::blocking::block;
use crate::redis::limits::{output, send};
use crate::redis::{WITHIN, cluster, each};
use crate::support::{Cluster, eventually, gateways};

#[test]
fn subscribers_receive_the_messages_of_commands_that_took_effect() {
    let cluster = cluster(1);
    let [mut redis, mut subscriber] = [1, 1].map(|id| cluster.redis(id));
    subscriber.expect(
        "UNSUBSCRIBE; SUBSCRIBE a; PSUBSCRIBE [ab]; SSUBSCRIBE a; PING x",
        "[unsubscribe nil 0]; [subscribe a 1]; [psubscribe [ab] 2]; [ssubscribe a 1]; [pong x]",
    );
    subscriber.rejects("GET k", "Can't execute 'get'");
    redis.expect("PUBSUB CHANNELS; PUBSUB NUMSUB a b; PUBSUB NUMPAT; PUBSUB SHARDCHANNELS b*", "[a]; [a 1 b 0]; 1; []");
    redis.expect("WATCH k; SET k v; MULTI; PUBLISH a aborted; EXEC", "OK; OK; OK; QUEUED; nil");
    redis.rejects(&format!("MULTI; PUBLISH a rejected; SET {} v; EXEC", "k".repeat(20_000)), "the limit is 16384");
    redis.rejects(&format!("PUBLISH a {}", "m".repeat(5 << 20)), "the limit is 4194304");
    redis.rejects(&format!("SUBSCRIBE {}", "c".repeat(5_000)), "the limit is 4096");
    redis.rejects(&format!("PSUBSCRIBE {}", each(0..4_000, " ", |n| format!("*{n}??*"))), "patterns of a node");
    redis.expect("PUBLISH a 1; MULTI; SET k v; PUBLISH b 2; EXEC; SPUBLISH a 3", "2; OK; QUEUED; QUEUED; [OK 1]; 1");
    for message in ["[message a 1]", "[pmessage [ab] a 1]", "[pmessage [ab] b 2]", "[smessage a 3]"] {
        assert_eq!(subscriber.receive(), message);
    }
    subscriber.expect("PUNSUBSCRIBE; RESET; PUBLISH a 4", "[punsubscribe [ab] 1]; RESET; 0");

    let resp3 =
        output(send(&cluster, "HELLO 3\r\nSUBSCRIBE a\r\nPUBLISH a m\r\nMULTI\r\nUNSUBSCRIBE\r\nEXEC\r\nQUIT\r\n"));
    let expected = ">3 $9 subscribe $1 a :1 :1 >3 $7 message $1 a $1 m +OK +QUEUED *1 *3 $11 unsubscribe $1 a :0 +OK ";
    assert!(resp3.replace("\r\n", " ").ends_with(expected), "{resp3}");
}

#[test]
fn the_work_of_matching_patterns_is_limited() {
    let cluster = Cluster::start_with(1, &gateways::settings("redis", "anonymous_role = 'write'\nscript_ms_max = 1"));
    let [mut redis, mut subscriber] = [1, 1].map(|id| cluster.redis(id));
    let long = "a".repeat(4_000);
    subscriber.run(&each(0..10, "; ", |n| format!("SUBSCRIBE {long}{n}")));
    redis.rejects(&format!("PUBSUB CHANNELS *{long}?*"), "a long pattern");
    subscriber.rejects(&each(0..5, "; ", |n| format!("PSUBSCRIBE *{n}{long}?*")), "patterns of a node");
    redis.rejects(&format!("MULTI; {}EXEC", format!("PUBLISH {long} m; ").repeat(2_000)), "time limit");
}

#[test]
fn messages_reach_every_site_once_and_in_order_over_a_ring_and_a_star() {
    let cluster = cluster(4);
    let ids = [1, 2, 3, 4];
    let mut subscribers = ids.map(|id| cluster.redis(id));
    subscribers.iter_mut().for_each(|subscriber| subscriber.expect("SUBSCRIBE c", "[subscribe c 1]"));
    for (topology, links) in [("ring", 4), ("star --hubs 2", 3)] {
        cluster.at(1, &format!("topology set {topology}")).ok();
        let settled = format!("{links} links up, 0 planned but down, 0 unplanned");
        for id in ids {
            eventually("the topology", WITHIN, || {
                cluster.at(id, "topology show").ok().text().contains(&settled).then_some(())
            });
        }
        for id in ids {
            let mut redis = cluster.redis(id);
            eventually("all sites to answer", WITHIN, || (redis.run("PUBSUB NUMSUB c") == "[c 4]").then_some(()));
            let write = |n: usize| if n % 100 == 50 { "INCR n; " } else { "" };
            redis.run(&each(0..300, "; ", |n| format!("{}PUBLISH c {id}-{n}", write(n))));
            for subscriber in &mut subscribers {
                (0..300).for_each(|n| assert_eq!(subscriber.receive(), format!("[message c {id}-{n}]")));
            }
        }
    }
    cluster.at(1, "keyspace pin redis-0 3").ok();
    cluster.wait_until_equal(&ids, WITHIN);
    cluster
        .redis(1)
        .expect("MULTI; SET k v; PUBLISH c forwarded; EXEC; PUBLISH c last", "OK; QUEUED; QUEUED; [OK 1]; 1");
    for subscriber in &mut subscribers {
        assert_eq!([subscriber.receive(), subscriber.receive()], ["[message c forwarded]", "[message c last]"]);
    }
}

#[test]
fn a_subscriber_that_does_not_read_is_disconnected_and_delays_no_other() {
    let cluster = cluster(2);
    let [mut redis, mut stalled, mut reader] = [1, 1, 2].map(|id| cluster.redis(id));
    [&mut stalled, &mut reader].into_iter().for_each(|subscriber| subscriber.expect("SUBSCRIBE c", "[subscribe c 1]"));
    let publish = format!("PUBLISH c {}", "m".repeat(1 << 20));
    let is_disconnected = (0..100).any(|_| {
        let receivers = redis.run(&publish);
        assert!(reader.0.recv_response().unwrap().as_sequence().is_some_and(|message| message.len() == 3));
        receivers == "0"
    });
    assert!(is_disconnected);
    assert!((0..100).any(|_| stalled.0.recv_response().is_err()));
}

#[test]
fn grants_apply_to_each_message_and_to_clients_that_already_wait() {
    let cluster = Cluster::start_with(1, &gateways::settings("redis", ""));
    let [mut root, mut tenant, mut waiter] = [1, 1, 1].map(|id| cluster.redis(id));
    root.expect(&add_user(&cluster, "root", "--role admin"), "OK");
    let login = add_user(&cluster, "tenant", "--write redis-*:t");
    tenant.expect(&format!("{login}; PUBLISH t m"), "OK; 0");
    for command in ["PUBLISH x m", "MULTI; SPUBLISH x m; EXEC", "SUBSCRIBE t x", "PUBSUB NUMSUB x"] {
        tenant.rejects(command, "NOPERM");
    }
    root.expect("SUBSCRIBE x; SUBSCRIBE t", "[subscribe x 1]; [subscribe t 2]");
    tenant.expect("PUBSUB CHANNELS; PSUBSCRIBE *", "[t]; [psubscribe * 1]");
    root.run("UNSUBSCRIBE x; UNSUBSCRIBE t; PUBLISH x secret; PUBLISH t m");
    assert_eq!(tenant.receive(), "[pmessage * t m]");

    waiter.expect(&login, "OK");
    let mut waiter = block(waiter, "BLPOP t 0");
    cluster.at(1, "user remove tenant").ok();
    assert!(waiter.receive().starts_with("NOAUTH"));
    root.run("PUBLISH t late");
    assert!(tenant.receive().starts_with("NOAUTH"));
}

#[test]
fn a_script_publishes_within_its_grants_and_only_if_it_takes_effect() {
    let cluster = Cluster::start_with(2, &gateways::settings("redis", "anonymous_role = 'read'"));
    let [mut redis, mut near, mut far] = [1, 1, 2].map(|id| cluster.redis(id));
    [&mut near, &mut far].into_iter().for_each(|subscriber| subscriber.expect("PSUBSCRIBE *", "[psubscribe * 1]"));
    redis.expect(&add_user(&cluster, "tenant", "--write redis-*:t"), "OK");
    redis.rejects("EVAL redis.call('publish','x','forbidden') 0", "NOPERM");
    redis.rejects("EVAL redis.call('publish','t','rejected');redis.call('set',('t'):rep(20000),'v') 0", "the limit");
    redis.expect("EVAL redis.call('set','t','v');return(redis.call('publish','t','m')) 0", "1");
    assert_eq!([near.receive(), far.receive()], ["[pmessage * t m]"; 2]);
}
