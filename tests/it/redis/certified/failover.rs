//! What clients see when the leader or the quorum is lost.

use super::cluster;
use super::connection::{Connection, Outcome};
use crate::certified::group::{FAST_ELECTIONS, SLOW_ELECTIONS, VOTERS, other_voters};
use crate::redis::WITHIN;
use crate::redis::blocking::block;
use crate::support::eventually;

#[test]
fn without_a_quorum_only_certified_databases_fail_and_no_error_hides_an_effect() {
    let mut cluster = cluster(4, FAST_ELECTIONS);
    cluster.redis(4).expect("SET kept v", "OK");
    let leader = cluster.wait_for_voters(&VOTERS);
    other_voters(leader).into_iter().for_each(|id| cluster.node(id).kill());

    // The leader still accepts the first commands, so it cannot know their outcomes.
    let requests = [leader, 4].map(|id| {
        [format!("INCR at-{id}"), "GET kept".to_owned(), "BLPOP queue 0".to_owned()].map(|command| {
            let mut connection = Connection::new(&cluster, id, 0);
            std::thread::spawn(move || connection.request(&command))
        })
    });
    cluster.redis(leader).expect("SELECT 1; INCR visits; WAIT 1 0", "OK; 1; 1");
    cluster.redis(4).expect("SELECT 1; INCR visits", "OK; 2");
    let down = Outcome::Rejected("CLUSTERDOWN".to_owned());
    let increments = requests.map(|threads| {
        let [increment, read, pop] = threads.map(|thread| thread.join().unwrap());
        assert_eq!(read, down);
        assert!(
            [&increment, &pop].iter().all(|one| **one == down || **one == Outcome::Unknown),
            "{increment:?} {pop:?}"
        );
        increment
    });
    // Now no node leads, so a command certainly has no effect.
    assert_eq!(Connection::new(&cluster, leader, 0).request("SET rejected v"), down);

    other_voters(leader).into_iter().for_each(|id| cluster.node(id).serve());
    for id in cluster.server_ids() {
        let mut connection = Connection::new(&cluster, id, 0);
        let served = Outcome::Reply("OK".to_owned());
        eventually("the service to return", WITHIN, || (connection.request("SET back v") == served).then_some(()));
    }
    let mut redis = cluster.redis(4);
    redis.expect("MGET kept rejected", "[v nil]");
    for (id, outcome) in [leader, 4].into_iter().zip(increments) {
        let count = redis.run(&format!("GET at-{id}"));
        assert!(count == "nil" || (count == "1" && outcome == Outcome::Unknown), "{count} after {outcome:?}");
    }
}

#[test]
fn blocked_clients_and_locks_outlast_the_leader() {
    let mut cluster = cluster(3, FAST_ELECTIONS);
    let leader = cluster.wait_for_voters(&VOTERS);
    let [one, other] = other_voters(leader);
    cluster.redis(leader).expect("XGROUP CREATE s g $ MKSTREAM; SET lock first NX EX 600", "OK; OK");
    let commands = ["BLPOP list 0", "BLMOVE from to LEFT LEFT 0", "XREADGROUP GROUP g c BLOCK 0 STREAMS s >"];
    // One of these nodes becomes the leader.
    let mut blocked = [one, other].map(|id| commands.map(|command| block(cluster.redis(id), command)));
    cluster.node(leader).kill();
    cluster.wait_for_group(one, "the next leader", |status| status["has_quorum"] == true && status["leader"] != leader);

    let mut redis = cluster.redis(one);
    redis.expect("SET lock second NX; RPUSH list a b; RPUSH from c d; XADD s 1-1 f v", "nil; 2; 2; 1-1");
    // Otherwise one reader could take both entries.
    eventually("a reader", WITHIN, || redis.run("XPENDING s g").starts_with("[1 ").then_some(()));
    redis.expect("XADD s 2-1 f v", "2-1");
    let mut replies: Vec<_> = blocked.iter_mut().flatten().map(|client| client.receive()).collect();
    replies.sort();
    assert_eq!(replies, ["[[s [[1-1 [f v]]]]]", "[[s [[2-1 [f v]]]]]", "[list a]", "[list b]", "c", "d"]);
    redis.expect("EXISTS list from; LRANGE to 0 -1; XPENDING s g", "0; [d c]; [2 1-1 2-1 [[c 2]]]");
}

#[test]
fn a_watch_sees_writes_at_all_nodes_and_ends_with_its_leader() {
    let mut cluster = cluster(3, SLOW_ELECTIONS);
    let leader = cluster.wait_for_voters(&VOTERS);
    let [one, other] = other_voters(leader);
    for (watcher, writer) in [(one, other), (one, leader), (leader, one), (one, one)] {
        let [mut watcher, mut writer] = [watcher, writer].map(|id| cluster.redis(id));
        watcher.expect("WATCH k; WATCH more", "OK; OK");
        writer.expect("SET unrelated v", "OK");
        watcher.expect("MULTI; SET k 1; EXEC; WATCH k; WATCH more", "OK; QUEUED; [OK]; OK; OK");
        writer.expect("INCR k", "2");
        watcher.expect("MULTI; SET k lost; EXEC; WATCH k; UNWATCH", "OK; QUEUED; nil; OK; OK");
        writer.expect("INCR k", "3");
        watcher.expect("MULTI; INCR k; EXEC", "OK; QUEUED; [4]");
    }

    let mut watchers = [one, other].map(|id| cluster.redis(id));
    watchers.iter_mut().for_each(|watcher| watcher.expect("WATCH k", "OK"));
    cluster.node(leader).stop();
    cluster.wait_for_group(one, "the next leader", |status| status["has_quorum"] == true && status["leader"] != leader);
    watchers.iter_mut().for_each(|watcher| watcher.expect("MULTI; INCR k; EXEC", "OK; QUEUED; nil"));
    watchers[0].expect("WATCH k; MULTI; INCR k; EXEC", "OK; OK; QUEUED; [5]");
}
