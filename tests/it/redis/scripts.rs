//! Scripts in a node: transactions, the cache, grants, owners and limits. A tab stands for a space in a script.

use super::access::add_user;
use super::{WITHIN, cluster, each};
use crate::certified::group::{SLOW_ELECTIONS, VOTERS, certified};
use crate::support::{eventually, gateways};

/// Runs its arguments as a command.
const CALL: &str = "return(redis.call(unpack(ARGV)))";

#[test]
fn a_script_is_cached_and_keeps_its_writes_unless_it_is_stopped() {
    let cluster = cluster(1);
    let mut redis = cluster.redis(1);
    let sha = redis.run(&format!("SCRIPT LOAD {CALL}"));
    redis
        .expect(&format!("MULTI; EVALSHA {sha} 0 SET k 1; EVALSHA {sha} 0 INCR k; EXEC"), "OK; QUEUED; QUEUED; [OK 2]");
    redis.rejects(&format!("EVALSHA_RO {sha} 0 INCR k"), "read-only scripts");
    redis.rejects(&format!("EVAL #!lua\tflags=no-writes\n{CALL} 0 INCR k"), "read-only scripts");
    redis.rejects(&format!("EVALSHA {sha} 0 EVAL return 0"), "not allowed");
    redis.rejects(&format!("SCRIPT FLUSH; EVALSHA {sha} 0 GET k"), "NOSCRIPT");
    redis.rejects("SCRIPT LOAD abc", "Error compiling");
    redis.expect("SCRIPT EXISTS a9993e364706816aba3e25717850c26c9cd0d89d", "[0]");

    redis.rejects("EVAL redis.call('rpush','l','kept')error('x') 0", "user_script:1: x");
    let recursion = "redis.call('rpush','l','lost')local\tfunction\tf()f()end\tpcall(f)";
    redis.rejects(&format!("MULTI; INCR k; EVAL {recursion} 0; EXEC"), "nothing was written");
    redis.expect("GET k; LLEN l; LRANGE l 0 -1", "2; 1; [kept]");

    let page = redis.run(&format!("EVAL {CALL} 0 SCAN 0 COUNT 1"));
    let cursor = page[1..].strip_suffix(" [k]]").expect(&page);
    redis.expect(&format!("EVAL {CALL} 0 SCAN {cursor}"), "[0 [l]]");
}

#[test]
fn one_script_moves_seven_thousand_jobs() {
    let cluster = cluster(1);
    let mut redis = cluster.redis(1);
    redis.expect(&format!("EVAL {CALL} 0 ZADD failed {}", each(0..3_500, " ", |job| format!("1 a{job}"))), "3500");
    redis.expect(&format!("EVAL {CALL} 0 ZADD failed {}", each(0..3_500, " ", |job| format!("2 b{job}"))), "3500");
    let retry = "local jobs = redis.call('zrange', 'failed', 0, -1)
        for _, job in ipairs(jobs) do redis.call('xadd', 'events', '*', 'waiting', job) end
        return {redis.call('zrem', 'failed', unpack(jobs)), redis.call('lpush', 'wait', unpack(jobs))}";
    redis.expect(&format!("EVAL {} 0; XLEN events", retry.replace(' ', "\t")), "[7000 7000]; 7000");
}

#[test]
fn a_script_has_the_grants_and_the_cache_of_its_user() {
    let cluster = cluster(1);
    let mut other = cluster.redis(1);
    other.expect("MSET own 1 read 2 secret 3", "OK");
    let sha = other.run(&format!("SCRIPT LOAD {CALL}"));
    let mut redis = cluster.redis(1);
    redis.expect(
        &add_user(&cluster, "shop", "--write redis-0:own --read redis-0:read --write redis-channels:news"),
        "OK",
    );
    redis.rejects(&format!("EVALSHA {sha} 0 GET own"), "NOSCRIPT");
    for (command, reply) in [("INCR own", "2"), ("GET read", "2"), ("KEYS *", "[own read]"), ("PUBLISH news x", "0")] {
        redis.expect(&format!("EVAL {CALL} 0 {command}"), reply);
    }
    for command in ["GET secret", "DEL read", "RENAME secret own", "ZUNION 1 secret", "FLUSHDB", "PUBLISH own x"] {
        redis.rejects(&format!("EVAL {CALL} 1 own {command}"), "NOPERM");
    }
    redis.rejects(&format!("EVAL {CALL} 0 SELECT 1"), "not allowed");
    redis.expect("SCRIPT FLUSH", "OK");
    other.expect(&format!("EVALSHA {sha} 0 MGET read secret"), "[2 3]");
}

#[test]
fn a_script_runs_at_the_owner_of_its_declared_keys() {
    let cluster = cluster(2);
    let mut redis = cluster.redis(1);
    redis.expect("SET n 1", "OK");
    cluster.at(1, "ranges set redis-0 a..l=1 m..z=2").ok();
    let login = add_user(&cluster, "shop", "--write redis-0:n --write redis-0:b");
    cluster.wait_until_equal(&[1, 2], WITHIN);
    redis.expect(&login, "OK");
    let sha = redis.run(&format!("SCRIPT LOAD {CALL}"));
    redis.expect(&format!("EVALSHA {sha} 1 n2 INCR n; EVALSHA_RO {sha} 0 GET n"), "2; 2");
    redis.rejects(&format!("EVALSHA {sha} 1 n INCR b"), "member 1 owns it");
    redis.rejects(&format!("EVALSHA {sha} 0 INCR n"), "member 2 owns it");
    redis.rejects(&format!("EVALSHA {sha} 1 n GET p"), "NOPERM");
}

#[test]
fn a_forwarded_script_runs_once_after_its_owner_has_restarted() {
    let mut cluster = cluster(2);
    let mut redis = cluster.redis(1);
    redis.expect("SET n 0", "OK");
    cluster.at(1, "ranges set redis-0 a..z=2").ok();
    cluster.wait_until_equal(&[1, 2], WITHIN);
    // A short text would always be sent.
    let source = format!("{CALL}--{}", "x".repeat(1_000));
    let sha = redis.run(&format!("SCRIPT LOAD {source}"));
    let increments = format!("EVALSHA {sha} 1 n INCR n; EVAL {source} 1 n INCR n; EVALSHA {sha} 1 n INCR n");
    redis.expect(&increments, "1; 2; 3");
    cluster.redis(2).expect("SCRIPT FLUSH", "OK");
    redis.expect(&increments, "4; 5; 6");

    cluster.node(2).stop();
    cluster.node(2).serve();
    // A short script shows that the owner is reachable and confirmed.
    let read = format!("EVAL {CALL} 1 n GET n");
    eventually("the owner", WITHIN, || (redis.run(&read) == "6").then_some(()));
    redis.expect(&increments, "7; 8; 9");
}

/// Together, the scripts run for longer than the timeouts of an election and of a link.
fn run_endless_scripts(settings: &str) {
    let cluster = certified(3, settings);
    let leader = cluster.wait_for_voters(&VOTERS);
    let term = cluster.term(leader);
    let lost_links = || VOTERS.map(|id| cluster.at(id, "events --limit 1000").ok().text().matches("is down").count());
    let lost_before = lost_links();
    let bodies = ["while 1 do pcall(error) end", "string.find(('a'):rep(999), '.-.-.-.-.-b')"];
    std::thread::scope(|scope| {
        for body in bodies.iter().cycle().take(64) {
            let mut redis = cluster.redis(leader);
            let script = format!("redis.call('incr', 'k') {body}").replace(' ', "\t");
            scope.spawn(move || redis.rejects(&format!("EVAL {script} 0"), "the script was stopped"));
        }
        cluster.commit(leader, "a", "meanwhile");
    });
    cluster.redis(leader).expect("GET k", "nil");
    assert_eq!((cluster.term(leader), lost_links()), (term, lost_before));
}

mod long {
    use super::*;

    #[test]
    #[ignore = "long"]
    fn endless_scripts_cause_no_election_with_the_default_heartbeat() {
        run_endless_scripts(&gateways::settings("redis", "anonymous_role = 'write'\nscript_ms_max = 2000"));
    }

    #[test]
    #[ignore = "long"]
    fn endless_scripts_of_64_clients_cause_no_election_and_no_lost_link() {
        let gateway = gateways::settings("redis", "anonymous_role = 'write'\nscript_ms_max = 250");
        run_endless_scripts(&format!("{gateway}\n[gossip]\nidle_timeout_ms = 10000\n{SLOW_ELECTIONS}"));
    }
}
