//! `SCRIPT KILL`, and the alarm of a slow script.

use crate::certified::group::{VOTERS, other_voters};
use crate::redis::WITHIN;
use crate::redis::access::add_user;
use crate::support::redis::{Redis, text};
use crate::support::{Cluster, eventually, gateways};

/// It writes first, and catches every error.
const ENDLESS: &str = "EVAL redis.call('set','k','v');while\t1\tdo\tpcall(function()while\t1\tdo\tend\tend)end 1 k";
const KILLED: &str = "a client ended it with SCRIPT KILL";

/// Repeats `SCRIPT KILL` until a script has started, and returns the reply.
fn kill(redis: &mut Redis) -> String {
    eventually("a running script", WITHIN, || Some(redis.run("SCRIPT KILL")).filter(|r| !r.starts_with("NOTBUSY")))
}

#[test]
fn a_script_in_a_certified_database_is_killed_at_another_node_and_other_clients_continue() {
    let cluster = super::certified::cluster(3, "");
    let leader = cluster.wait_for_voters(&VOTERS);
    let [caller, other] = other_voters(leader);
    let [mut script, mut counter, mut killer] = [caller, leader, other].map(|id| cluster.redis(id));
    killer.rejects("SCRIPT KILL", "NOTBUSY");
    script.send(&format!("{ENDLESS}; SET after 1"));
    for id in [other, leader] {
        eventually("the alarm", WITHIN, || {
            let alarms = cluster.at(id, "alarms").text();
            (alarms.contains("ALARM slow-script") && alarms.contains(&format!("holds up node {leader}"))).then_some(())
        });
    }
    counter.send("INCR n");
    killer.expect("SCRIPT KILL", "OK");
    assert!(script.receive().contains(KILLED));
    assert_eq!([script.receive(), counter.receive()], ["OK", "1"]);
    killer.expect("MGET k after n; EVAL return\t1 0", "[nil 1 1]; 1");
    eventually("the end of the alarm", WITHIN, || {
        let alarms = cluster.at(leader, "alarms").text();
        (alarms.contains("past  slow-script") && !alarms.contains("ALARM slow-script")).then_some(())
    });
}

#[test]
fn only_its_user_and_administrators_kill_a_script() {
    let cluster = Cluster::start_with(2, &gateways::settings("redis", ""));
    let users = [("worker", "--write redis-3"), ("other", "--role operate"), ("root", "--role admin")];
    let [worker, other, root] = users.map(|(name, access)| add_user(&cluster, name, access));
    cluster.wait_until_equal(&[1, 2], WITHIN);
    let logged_in = |id, login: &str| {
        let mut redis = cluster.redis(id);
        redis.expect(login, "OK");
        redis
    };
    let mut script = logged_in(1, &worker);
    script.expect("SELECT 3", "OK");
    for (id, killer) in [(1, &worker), (2, &worker), (2, &root)] {
        let mut pool: Vec<Redis> = (0..40).map(|_| logged_in(1, &worker)).collect();
        script.send(&format!("MULTI; SET first v; {ENDLESS}; EXEC"));
        assert!(kill(&mut logged_in(id, &other)).starts_with("NOPERM"));
        // Each of these waits for the driver.
        pool.iter_mut().for_each(|redis| _ = redis.send("SELECT 3; EVAL_RO return 0"));
        logged_in(id, &other).rejects("SCRIPT KILL", "NOPERM");
        logged_in(id, killer).expect("SCRIPT KILL", "OK");
        let replies = [(); 4].map(|()| script.receive());
        assert!(replies[3].contains(KILLED), "{replies:?}");
        script.expect("EXISTS first k", "0");
    }
    assert!(!cluster.at(1, "alarms").text().contains("redis-limit"));
}

#[test]
fn the_queued_scripts_of_clients_that_have_left_are_discarded() {
    let cluster = super::certified::cluster(3, "");
    let leader = cluster.wait_for_voters(&VOTERS);
    let [caller, other] = other_voters(leader);
    for (database, runs_at) in [(0, leader), (1, caller)] {
        let select = format!("SELECT {database}");
        for _ in 0..3 {
            let mut worker = cluster.redis(caller);
            worker.expect(&select, "OK");
            worker.send(&[ENDLESS; 4].join("; "));
        }
        eventually("the alarm", WITHIN, || {
            let alarms = cluster.at(other, "alarms").text();
            let is_active =
                |alarm: &str| alarm.starts_with("ALARM slow-script") && alarm.contains(&format!("up node {runs_at}"));
            let lines: Vec<&str> = alarms.lines().collect();
            lines.windows(2).any(|alarm| is_active(&alarm.concat())).then_some(())
        });
        let mut redis = cluster.redis(other);
        redis.expect("SCRIPT KILL", "OK");
        // Scripts take turns, so each of these would wait for an endless one, and the later ones would be rejected.
        let mut later = cluster.redis(caller);
        later.expect(&select, "OK");
        (0..4).for_each(|_| later.expect("EVAL return\tredis.call('exists','k') 0", "0"));
        redis.rejects("SCRIPT KILL", "NOTBUSY");
    }
}

#[test]
fn a_killed_script_does_not_run_again_if_its_response_is_lost() {
    let cluster = super::certified::cluster(3, "");
    let leader = cluster.wait_for_voters(&VOTERS);
    let [caller, other] = other_voters(leader);
    let mut script = cluster.redis(caller);
    script.send(ENDLESS);
    eventually("the alarm", WITHIN, || cluster.at(other, "alarms").text().contains("ALARM slow-script").then_some(()));
    [leader, other].into_iter().for_each(|peer| cluster.on_end(caller, peer, &["cut"]));
    cluster.redis(other).expect("SCRIPT KILL; SET after 1", "OK; OK");
    [leader, other].into_iter().for_each(|peer| cluster.on_end(caller, peer, &["heal", "--no-wait"]));
    // The connection closes if its node has given up on the leader.
    if let Ok(reply) = script.0.recv_response() {
        assert!(text(&reply).contains(KILLED), "{reply:?}");
    }
    cluster.redis(other).rejects("GET after; SCRIPT KILL", "1; NOTBUSY");
}
