//! Commands that wait for a key.

use std::collections::BTreeSet;

use crate::redis::{WITHIN, cluster, each};
use crate::support::redis::Redis;
use crate::support::{Cluster, eventually};

/// A client whose first command has blocked: the reply to the `PING` before it leaves after the first attempt.
pub(super) fn block(mut redis: Redis, commands: &str) -> Redis {
    redis.send(&format!("PING; {commands}"));
    assert_eq!(redis.receive(), "PONG");
    redis
}

/// A first attempt can wait behind that of a woken client, and has no place in the order before it has found nothing.
fn wait_for_blocked(redis: &mut Redis, clients: usize) {
    let line = format!(r"blocked_clients:{clients}\r");
    eventually("the clients to block", WITHIN, || redis.run("INFO clients").contains(&line).then_some(()));
}

#[test]
fn blocked_clients_are_served_in_order_and_one_that_disconnects_takes_nothing() {
    let cluster = cluster(1);
    let mut redis = cluster.redis(1);
    let blocked = |commands: &str| block(cluster.redis(1), commands);
    let mut gone = blocked("BLPOP q 0");
    gone.send(&"LPOP q; ".repeat(20_000));
    let mut first = blocked("BLPOP other q 0; ECHO next");
    let mut second = blocked("BLMOVE q moved LEFT LEFT 0");
    let mut third = blocked("BRPOP moved 0");
    drop(gone);
    eventually("the disconnect", WITHIN, || redis.run("INFO clients").contains(r"blocked_clients:3\r").then_some(()));
    redis.expect("RPUSH q a b c d; BLPOP q 0; LRANGE q 0 -1", "4; [q c]; [d]");
    assert_eq!(
        [first.receive(), first.receive(), second.receive(), third.receive()],
        ["[q a]", "next", "b", "[moved b]"]
    );
    redis.expect("BLPOP none 0.01; MULTI; BLPOP none 0; EXEC", "nil; OK; QUEUED; [nil]");
}

#[test]
fn a_client_stays_blocked_while_its_key_has_another_type() {
    let cluster = cluster(1);
    let mut redis = cluster.redis(1);
    redis.expect("SET text v; XGROUP CREATE s g $ MKSTREAM", "OK; OK");
    let [mut list, mut sorted, mut mover, mut group] =
        ["BLPOP changed k 0", "BZPOPMIN k 0", "BRPOPLPUSH from text 0", "XREADGROUP GROUP g c BLOCK 0 STREAMS s >"]
            .map(|command| block(cluster.redis(1), command));
    redis.rejects("SET k v; BLPOP k 0", "WRONGTYPE");
    redis.expect("DEL k; ZADD k 1 m", "1; 1");
    assert_eq!(sorted.receive(), "[k m 1]");
    redis.expect("SET changed v; RPUSH k a; RPUSH from b; SET s v", "OK; 1; 1; OK");
    assert_eq!(list.receive(), "[k a]");
    assert!(mover.receive().starts_with("WRONGTYPE") && group.receive().starts_with("WRONGTYPE"));
}

#[test]
fn a_write_at_another_node_wakes_waiters_and_no_timeout_loses_an_element() {
    let cluster = cluster(2);
    let mut redis = cluster.redis(1);
    let [mut popper, mut one, mut other] = ["BRPOP q 0", "XREAD BLOCK 0 STREAMS s $", "XREAD BLOCK 0 STREAMS s $"]
        .map(|command| block(cluster.redis(2), command));
    redis.expect("LPUSH q a; XADD s 1-1 f v", "1; 1-1");
    assert_eq!(popper.receive(), "[q a]");
    assert_eq!([one.receive(), other.receive()], ["[[s [[1-1 [f v]]]]]"; 2]);

    cluster.at(1, "keyspace pin redis-0 1").ok();
    cluster.wait_until_equal(&[1, 2], WITHIN);
    eventually("the owner to be confirmed", WITHIN, || (redis.run("SETNX s v") == "0").then_some(()));
    let workers = [(1, "0.001"), (2, "0.001"), (2, "0")].map(|(id, timeout)| work(&cluster, id, timeout));
    (0..100).for_each(|job| _ = redis.run(&format!("RPUSH jobs {job}")));
    redis.run(&each(0..3, "; ", |_| "RPUSH jobs end".to_owned()));
    let taken = workers.map(|worker| worker.join().unwrap()).concat();
    assert_eq!(taken.len(), 100, "{taken:?}");
    assert_eq!(BTreeSet::from_iter(taken), (0..100).map(|job| format!("[jobs {job}]")).collect());
}

fn work(cluster: &Cluster, server_id: u32, timeout: &str) -> std::thread::JoinHandle<Vec<String>> {
    let mut redis = cluster.redis(server_id);
    let command = format!("BLPOP jobs {timeout}");
    std::thread::spawn(move || {
        let replies = (0..100_000).map(|_| redis.run(&command));
        replies.take_while(|reply| reply != "[jobs end]").filter(|reply| reply != "nil").collect()
    })
}

#[test]
fn waiters_keep_their_order_at_the_first_write_of_a_database() {
    let cluster = cluster(1);
    let mut waiters: Vec<_> = (0..100).map(|_| block(cluster.redis(1), "BLPOP q 0")).collect();
    wait_for_blocked(&mut cluster.redis(1), 100);
    cluster.redis(1).expect(&format!("RPUSH q {}", each(0..100, " ", |job| job.to_string())), "100");
    for (job, waiter) in waiters.iter_mut().enumerate() {
        assert_eq!(waiter.receive(), format!("[q {job}]"));
    }
}

#[test]
fn each_group_serves_its_consumers_in_order_and_its_end_wakes_all_of_them() {
    let cluster = cluster(1);
    let mut redis = cluster.redis(1);
    redis.expect("XGROUP CREATE s g $ MKSTREAM; XGROUP CREATE s h $", "OK; OK");
    let consumer =
        |group, n| block(cluster.redis(1), &format!("XREADGROUP COUNT 1 GROUP {group} {n} BLOCK 0 STREAMS s >"));
    let mut groups = ["g", "h"].map(|group| (1..=20).map(|n| consumer(group, n)).collect::<Vec<_>>());
    wait_for_blocked(&mut redis, 40);
    redis.run(&each(1..11, "; ", |n| format!("XADD s {n}-1 f v")));
    for consumers in &mut groups {
        (1..=10).for_each(|n| assert_eq!(consumers.remove(0).receive(), format!("[[s [[{n}-1 [f v]]]]]")));
    }
    redis.expect("XGROUP DESTROY s g; DEL s", "1; 1");
    groups.iter_mut().flatten().for_each(|consumer| assert!(consumer.receive().starts_with("NOGROUP")));
}

mod long {
    use super::*;

    #[test]
    #[ignore = "long"]
    fn blocked_and_subscribed_clients_outlast_the_stall_timeout_and_do_not_delay_a_stop() {
        let mut cluster = cluster(1);
        let mut waiter = block(cluster.redis(1), "BLPOP q 0; BLPOP q 0");
        let mut subscriber = cluster.redis(1);
        subscriber.expect("SUBSCRIBE c", "[subscribe c 1]");
        cluster.redis(1).expect("BLPOP timer 35; RPUSH q a; PUBLISH c m", "nil; 1; 1");
        assert_eq!([waiter.receive(), subscriber.receive()], ["[q a]", "[message c m]"]);
        cluster.stop();
        assert!(waiter.0.recv_response().is_err());
    }
}
