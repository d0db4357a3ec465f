//! The Sentinel port, with the commands that Jedis, Lettuce, Redisson, go-redis and StackExchange.Redis send.

use super::WITHIN;
use super::sentinel::{FIND_CERTIFIED, FIND_PLAIN, assert_closed, await_reply, client_of, own_address};
use crate::certified::group::{VOTERS, certified, other_voters};
use crate::support::redis::{Redis, open_gateway};
use crate::support::{Cluster, eventually, gateways};

const SENTINEL_LISTEN: &str = "sentinel_listen = '127.0.0.1:0'\n";

fn settings() -> String {
    format!("{}{SENTINEL_LISTEN}", open_gateway())
}

fn sentinel(cluster: &Cluster, server_id: u32) -> Redis {
    Redis::connect(cluster.gateway(server_id, "sentinel"))
}

/// Waits until the nodes list exactly each other, and name the same one of them. Returns that master.
fn common_master(cluster: &Cluster, nodes: &[u32], lookup: &str) -> u32 {
    eventually("a common master", WITHIN, || {
        let mut replies = Vec::new();
        for node in nodes {
            let mut client = sentinel(cluster, *node);
            let list = client.run("SENTINEL SENTINELS polyarch");
            let entry = |other: &u32| format!("ip 127.0.0.1 port {} ", cluster.gateway(*other, "sentinel").port());
            let has_others = nodes.iter().all(|other| other == node || list.contains(&entry(other)));
            if !has_others || list.matches("flags sentinel").count() != nodes.len() - 1 {
                return None;
            }
            replies.push(client.run(lookup));
        }
        nodes.iter().copied().find(|node| replies.iter().all(|reply| *reply == own_address(cluster, *node)))
    })
}

/// Skips other events, which a stall of the machine can cause.
fn await_event(subscriber: &mut Redis, event: &str) {
    eventually(event, WITHIN, || (subscriber.receive() == event).then_some(()));
}

#[test]
fn the_port_identifies_itself_as_a_sentinel_and_serves_no_data() {
    let cluster = Cluster::start_with(1, &settings());
    let mut client = sentinel(&cluster, 1);

    // StackExchange.Redis's handshake.
    client.expect("CLIENT SETNAME app; CLIENT SETINFO lib-name SE.Redis; INFO replication; PING", "OK; OK; ; PONG");
    assert!(client.run("SENTINEL MASTERS").starts_with("[[name polyarch "));
    assert!(client.run("INFO server").contains("redis_mode:sentinel"));
    assert!(cluster.redis(1).run("SENTINEL MASTERS; INFO server").contains("redis_mode:standalone"));
    client.expect(FIND_PLAIN, &own_address(&cluster, 1));
    client.expect("SENTINEL REPLICAS polyarch; ROLE", "[]; [sentinel [polyarch polyarch-certified]]");

    // Redisson asks the next Sentinel after an error, but not after nil.
    client.rejects(FIND_CERTIFIED, "no master for 'polyarch-certified'");
    for command in ["GET key", "SET key value", "MULTI", "SELECT 1", "PUBLISH +switch-master elsewhere"] {
        client.rejects(command, "This is a Sentinel port");
    }
    let hello = sentinel(&cluster, 1).run("HELLO 3");
    assert!(hello.contains("{mode sentinel}") && !hello.contains("role"), "{hello}");

    client.expect("SUBSCRIBE +switch-master; PSUBSCRIBE *", "[subscribe +switch-master 1]; [psubscribe * 2]");
    cluster.redis(1).expect("PUBLISH +switch-master elsewhere", "0");
    client.expect("PING", "[pong ]");
    client.rejects(FIND_PLAIN, "Can't execute 'sentinel'");
    client.rejects(&format!("SUBSCRIBE {}", "x".repeat(257)), "256 bytes each");
    client.rejects(&format!("SUBSCRIBE {}", super::each(0..63, " ", |number| number.to_string())), "64 subscriptions");
    client.expect("UNSUBSCRIBE; PUNSUBSCRIBE *; PING", "[unsubscribe +switch-master 1]; [punsubscribe * 0]; PONG");
}

#[test]
fn all_ports_name_one_master_and_announce_its_successor() {
    let mut cluster = Cluster::start_with(3, &settings());
    let all = cluster.server_ids();
    let first = common_master(&cluster, &all, FIND_PLAIN);
    let mut jedis = sentinel(&cluster, first);
    jedis.expect("SUBSCRIBE +switch-master", "[subscribe +switch-master 1]");
    let port = |cluster: &Cluster, node: u32| cluster.gateway(node, "redis").port();

    cluster.decided(first, &format!("node drain {first}")).ok();
    let second = eventually("another master", WITHIN, || {
        Some(common_master(&cluster, &all, FIND_PLAIN)).filter(|master| *master != first)
    });
    let third = all.iter().copied().find(|node| ![first, second].contains(node)).unwrap();
    let [first_port, second_port, third_port] = [first, second, third].map(|node| port(&cluster, node));
    await_event(
        &mut jedis,
        &format!("[message +switch-master polyarch 127.0.0.1 {first_port} 127.0.0.1 {second_port}]"),
    );

    // Lettuce asks only the first Sentinel that it reaches.
    let entry = sentinel(&cluster, first).run("SENTINEL MASTER polyarch");
    assert!(entry.contains(&format!(" port {second_port} ")) && entry.contains(" flags master "), "{entry}");
    let mut lettuce = sentinel(&cluster, third);
    lettuce.expect("PSUBSCRIBE *", "[psubscribe * 1]");
    cluster.node(second).kill();
    let switch = format!("polyarch 127.0.0.1 {second_port} 127.0.0.1 {third_port}");
    await_event(&mut lettuce, &format!("[pmessage * +sdown master polyarch 127.0.0.1 {second_port}]"));
    await_event(&mut lettuce, &format!("[pmessage * +switch-master {switch}]"));
    await_event(&mut jedis, &format!("[message +switch-master {switch}]"));
    assert_eq!(common_master(&cluster, &[first, third], FIND_PLAIN), third);

    // A restarted node does not take the clients back.
    let old_address = cluster.gateway(second, "sentinel");
    cluster.node(second).serve();
    eventually("the new port", WITHIN, || (cluster.gateway(second, "sentinel") != old_address).then_some(()));
    assert_eq!(common_master(&cluster, &all, FIND_PLAIN), third);
}

#[test]
fn a_master_that_is_cut_off_closes_the_clients_that_another_node_has_sent() {
    let cluster = certified(3, &settings());
    cluster.decided(1, "keyspace certify redis-1").ok();
    cluster.wait_until_equal(&VOTERS, WITHIN);
    // Looking up the certified service would make this host known as a Sentinel client's.
    let master = common_master(&cluster, &VOTERS, FIND_PLAIN);
    let others = other_voters(master);
    await_reply(&mut sentinel(&cluster, others[0]), FIND_CERTIFIED, &own_address(&cluster, master));
    let mut lettuce = client_of(&cluster, master);
    lettuce.expect("SET key value", "OK");
    let mut stack_exchange = client_of(&cluster, master);
    assert!(stack_exchange.run("SENTINEL MASTERS; GET key").ends_with("; value"));

    for other in others {
        cluster.cut(master, other);
    }
    assert_closed(lettuce);
    assert_closed(stack_exchange);
    let successor = common_master(&cluster, &others, FIND_CERTIFIED);
    client_of(&cluster, successor).expect("GET key", "value");
    assert_eq!(common_master(&cluster, &[master], FIND_PLAIN), master);
    sentinel(&cluster, master).rejects(FIND_CERTIFIED, "has no quorum. Ask another node");
}

#[test]
fn the_port_needs_a_login_and_names_a_holder_of_its_placement() {
    let mut cluster = Cluster::prepare(2);
    cluster.permit(2, "eu");
    cluster.begin(&gateways::settings("redis", SENTINEL_LISTEN));
    cluster.create_placement("eu", &[2]);
    let token = |placement: &str| {
        cluster.at(2, &format!("user add app --write other{placement}")).ok();
        cluster.at(2, &format!("user token app{placement}")).ok().text()
    };

    let mut client = sentinel(&cluster, 2);
    // Redisson sends its password only after `NOAUTH`.
    for command in ["PING", FIND_PLAIN, "SENTINEL SENTINELS polyarch", "SUBSCRIBE +switch-master"] {
        client.rejects(command, "NOAUTH");
    }
    client.expect(&format!("AUTH {}", token("").trim()), "OK");
    await_reply(&mut client, FIND_PLAIN, &own_address(&cluster, 1));
    client.expect(&format!("AUTH {}", token(" --placement eu").trim()), "OK");
    await_reply(&mut client, FIND_PLAIN, &own_address(&cluster, 2));
    client.expect("SENTINEL SENTINELS polyarch", "[]");
}
