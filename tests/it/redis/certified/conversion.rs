//! `polyarch keyspace certify` with data and under load, interrupted at each step.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::path::PathBuf;
use std::process::{Child, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use super::connection::{Connection, Outcome};
use super::{certified_keyspaces, cluster, is_certified};
use crate::certified::group::{VOTERS, other_voters};
use crate::coordination::ring::ALL;
use crate::redis::{WITHIN, each};
use crate::support::redis::Redis;
use crate::support::{Cluster, as_soon_as, command, eventually, programs};

/// The member that is no voter.
const NON_VOTER: u32 = 4;
/// Each fills most of a page, so that the copy lasts long enough to be interrupted.
const LARGE_STRINGS: usize = 16;
const READS: &str = "GET string; PEXPIRETIME string; GET counter; PEXPIRETIME counter; HGETALL hash; PEXPIRETIME hash; \
    SMEMBERS set; ZRANGE zset 0 -1 WITHSCORES; LRANGE list 0 -1; XRANGE stream - +; XINFO GROUPS stream; \
    XPENDING stream group; PFCOUNT visitors; EXISTS expired deleted; LRANGE long 0 -1; PEXPIRETIME long";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Step {
    /// The leader waits for a member before it reserves the name.
    Reach,
    /// The name is reserved, and the barrier waits for a member.
    Barrier,
    Copy,
}

#[derive(Debug, Clone, Copy)]
enum Victim {
    Leader,
    Member,
    Command,
}

#[test]
fn an_interrupted_conversion_loses_no_write() {
    interrupt(&[(Step::Barrier, Victim::Member), (Step::Copy, Victim::Leader)]);
}

#[test]
fn a_conversion_without_a_member_changes_nothing() {
    let mut cluster = cluster(4, "");
    let mut redis = select(&cluster, 1, 1);
    redis.expect("INCR k", "1");
    cluster.node(NON_VOTER).kill();
    let mut conversion = Conversion::start(&cluster, 1, 1);
    conversion.wait_for_member(NON_VOTER);
    redis.expect("INCR k", "2");
    assert!(!conversion.succeeds());
    assert!(conversion.output().contains("the database was not changed"), "{}", conversion.output());
    redis.expect("INCR k", "3");
    assert_eq!(certified_keyspaces(&cluster), ["redis-0"]);
}

#[test]
fn a_certified_database_can_be_created_and_has_no_size_limit() {
    let cluster = cluster(3, "");
    cluster.decided(2, "keyspace create redis-1 --kind redis --certified").ok();
    cluster.decided(2, "keyspace create redis-1 --kind redis --certified").exits(3).says("exists");
    cluster.decided(2, "keyspace create redis-1 --kind redis --certified --if-not-exists").ok();
    cluster.decided(2, "keyspace certify redis-1").ok();
    select(&cluster, 3, 1).expect("SET lock one NX", "OK");
    select(&cluster, 1, 1).expect("SET lock two NX", "nil");
    assert!(is_certified(&cluster, "redis-1"));
    cluster.at(1, "keyspace limit redis-1 1GiB").exits(3).says("certified");

    cluster.at(1, "keyspace limit redis-2 1GiB").ok();
    cluster.wait_until_equal(&VOTERS, WITHIN);
    cluster.decided(2, "keyspace certify redis-2").exits(3).says("size limit");
    select(&cluster, 1, 2).expect("SET k v", "OK");
    cluster.at(1, "keyspace limit redis-2 --remove").ok();
    cluster.wait_until_equal(&VOTERS, WITHIN);
    cluster.decided(2, "keyspace certify redis-2").ok();
    select(&cluster, 3, 2).expect("GET k", "v");
    cluster.at(1, "keyspace certify lww").exits(2).says("redis-0 to redis-15");
    cluster.decided(2, "keyspace certify redis-2 --cancel").exits(3).says("cannot be undone");
    cluster.at(1, "keyspace create redis-3 --kind lww").ok();
    cluster.at(1, "keyspace certify redis-3 --cancel").exits(3).says("not a Redis database");
}

/// Converts one database for each interruption.
fn interrupt(interruptions: &[(Step, Victim)]) {
    let mut cluster = cluster(4, "");
    for (database, (step, victim)) in (1..).zip(interruptions) {
        let expected = populate(&cluster, database);
        let load = Load::start(&cluster, database);
        let leader = cluster.wait_for_voters(&VOTERS);
        let mut conversion = Conversion::run_until(&mut cluster, leader, database, *step);
        let killed = match victim {
            Victim::Leader => Some(leader),
            Victim::Member => Some(NON_VOTER),
            Victim::Command => None,
        };
        match killed {
            Some(id) => cluster.node(id).kill(),
            None => conversion.process.kill().unwrap(),
        }
        if killed != Some(NON_VOTER) {
            cluster.node(NON_VOTER).signal("CONT");
        }
        killed.into_iter().for_each(|id| cluster.node(id).serve());
        cluster.wait_for_links(WITHIN);
        let has_succeeded = conversion.succeeds();
        eprintln!("{victim:?} killed at {step:?}; success: {has_succeeded}\n{}", conversion.output());
        if !has_succeeded {
            cluster.decided(leader, &format!("keyspace certify redis-{database}")).ok();
        }
        load.finish_and_check(&cluster, database);
        assert!(is_certified(&cluster, &format!("redis-{database}")));
        assert_eq!(certified_keyspaces(&cluster).len(), 1 + usize::from(database), "no unfinished copy remains");
        assert_contents(&cluster, database, &expected);
        let mut redis = select(&cluster, NON_VOTER, database);
        redis.expect("INCR counter; RPUSH list d; LPOP list; XACK stream group 1-1", "13; 4; a; 1");
    }
}

fn select(cluster: &Cluster, server_id: u32, database: u8) -> Redis {
    let mut redis = cluster.redis(server_id);
    redis.expect(&format!("SELECT {database}"), "OK");
    redis
}

/// Writes keys of every type at two nodes, and returns their [`contents`].
fn populate(cluster: &Cluster, database: u8) -> String {
    let [mut one, mut other] = [1, NON_VOTER].map(|id| select(cluster, id, database));
    one.expect("SET string v EX 9000; INCRBY counter 5; HSET hash a 1 b 2; SADD set a b", "OK; 5; 2; 2");
    one.expect("ZADD zset 2 a 1 b; RPUSH list a b c; PFADD visitors a b; SET deleted v", "2; 3; 1; OK");
    one.expect("XADD stream 1-1 f v; XADD stream 2-1 f v; XGROUP CREATE stream group 0", "1-1; 2-1; OK");
    one.expect("XREADGROUP GROUP group c COUNT 1 STREAMS stream >", "[[stream [[1-1 [f v]]]]]");
    one.expect(&format!("RPUSH long {}", each(0..600, " ", |item| format!("{item:01000}"))), "600");
    for key in 0..LARGE_STRINGS {
        one.expect(&format!("SETRANGE large-{key} 200000 end"), "200003");
    }
    cluster.wait_until_equal(&ALL, WITHIN);
    other.expect("INCRBY counter 7; HINCRBY hash a 2; SREM set a; ZINCRBY zset 5 b; DEL deleted", "12; 3; 1; 6; 1");
    other.expect("EXPIRE counter 9000; EXPIRE hash 9000; EXPIRE long 9000; SET expired v PX 1", "1; 1; 1; OK");
    cluster.wait_until_equal(&ALL, WITHIN);
    contents(&mut other)
}

fn contents(redis: &mut Redis) -> String {
    let ends = each(0..LARGE_STRINGS, "; ", |key| format!("GETRANGE large-{key} 200000 -1"));
    redis.run(&format!("{READS}; {ends}"))
}

#[track_caller]
fn assert_contents(cluster: &Cluster, database: u8, expected: &str) {
    let actual = contents(&mut select(cluster, NON_VOTER, database));
    for (actual, expected) in actual.split("; ").zip(expected.split("; ")) {
        assert!(actual == expected, "{actual:.300} was {expected:.300}");
    }
}

/// A running `polyarch keyspace certify`.
struct Conversion {
    process: Child,
    stderr: PathBuf,
}

impl Conversion {
    fn start(cluster: &Cluster, server_id: u32, database: u8) -> Self {
        let stderr = cluster.directory().join("conversion.log");
        let mut command = command();
        command.args(["keyspace", "certify", &format!("redis-{database}"), "--node", &cluster.address(server_id)]);
        command.env("POLYARCH_PROFILE", cluster.profile()).stdout(Stdio::null()).stderr(File::create(&stderr).unwrap());
        Self { process: command.spawn().unwrap(), stderr }
    }

    /// Starts a conversion at a follower. Before the copy, a paused [`NON_VOTER`] holds it at the step.
    fn run_until(cluster: &mut Cluster, leader: u32, database: u8, step: Step) -> Self {
        let [follower, other] = other_voters(leader);
        if step == Step::Copy {
            return Self::run_until_copy(cluster, follower, database);
        }
        let first = if step == Step::Reach { NON_VOTER } else { other };
        cluster.node(first).pause();
        let conversion = Self::start(cluster, follower, database);
        conversion.wait_for_member(first);
        if step == Step::Barrier {
            // It has responded once, and is asked again after the reservation.
            cluster.node(NON_VOTER).pause();
            cluster.node(first).signal("CONT");
            conversion.wait_for_member(NON_VOTER);
        }
        conversion
    }

    /// The copy is a certified keyspace from its start.
    fn run_until_copy(cluster: &Cluster, server_id: u32, database: u8) -> Self {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let client = runtime.block_on(async { cluster.client_of(server_id) });
        let count = || runtime.block_on(client.certification()).unwrap().keyspaces.len();
        let before = count();
        let conversion = Self::start(cluster, server_id, database);
        as_soon_as("the copy", WITHIN, || (count() > before).then_some(()));
        conversion
    }

    /// Waits until the conversion waits for only this member.
    fn wait_for_member(&self, server_id: u32) {
        let line = format!("waiting for these members: {server_id}\n");
        eventually(&line, WITHIN, || self.output().ends_with(&line).then_some(()));
    }

    fn succeeds(&mut self) -> bool {
        eventually("the command to end", WITHIN, || self.process.try_wait().unwrap()).success()
    }

    fn output(&self) -> String {
        fs::read_to_string(&self.stderr).unwrap()
    }
}

impl Drop for Conversion {
    fn drop(&mut self) {
        programs::kill(&mut self.process);
    }
}

/// One client at each node, which appends the numbers from 0 to its own list.
struct Load {
    is_stopped: Arc<AtomicBool>,
    writers: Vec<Writer>,
}

struct Writer {
    acknowledged: Arc<AtomicUsize>,
    thread: JoinHandle<Vec<Outcome>>,
}

impl Load {
    fn start(cluster: &Cluster, database: u8) -> Self {
        let is_stopped = Arc::<AtomicBool>::default();
        let start = |id| Writer::start(Connection::new(cluster, id, database), id, is_stopped.clone());
        let load = Self { writers: ALL.map(start).into(), is_stopped };
        load.advance();
        load
    }

    /// Waits for another write at each node.
    fn advance(&self) {
        for Writer { acknowledged, .. } in &self.writers {
            let before = acknowledged.load(Ordering::Relaxed);
            eventually("a write", WITHIN, || (acknowledged.load(Ordering::Relaxed) > before).then_some(()));
        }
    }

    /// Asserts that each list has the acknowledged numbers once and in order, and no rejected one.
    fn finish_and_check(mut self, cluster: &Cluster, database: u8) {
        self.advance();
        self.is_stopped.store(true, Ordering::Relaxed);
        let all: Vec<_> = self.writers.drain(..).map(|writer| writer.thread.join().unwrap()).collect();
        cluster.wait_until_equal(&ALL, WITHIN);
        let mut redis = select(cluster, 1, database);
        for (id, outcomes) in ALL.into_iter().zip(all) {
            let list: Vec<usize> =
                redis::cmd("LRANGE").arg(format!("at-{id}")).arg(0).arg(-1).query(&mut redis.0).unwrap();
            assert!(list.is_sorted_by(|one, next| one < next), "node {id}: {list:?}");
            let stored = BTreeSet::from_iter(list);
            for (number, outcome) in outcomes.iter().enumerate().filter(|(_, outcome)| **outcome != Outcome::Unknown) {
                let is_acknowledged = matches!(outcome, Outcome::Reply(_));
                assert_eq!(stored.contains(&number), is_acknowledged, "write {number} at node {id}: {outcome:?}");
            }
        }
    }
}

impl Drop for Load {
    fn drop(&mut self) {
        self.is_stopped.store(true, Ordering::Relaxed);
    }
}

impl Writer {
    fn start(mut connection: Connection, server_id: u32, is_stopped: Arc<AtomicBool>) -> Self {
        let acknowledged = Arc::<AtomicUsize>::default();
        let count = acknowledged.clone();
        let thread = std::thread::spawn(move || {
            let mut outcomes = Vec::new();
            while !is_stopped.load(Ordering::Relaxed) {
                let outcome = connection.request(&format!("RPUSH at-{server_id} {}", outcomes.len()));
                count.fetch_add(usize::from(matches!(outcome, Outcome::Reply(_))), Ordering::Relaxed);
                outcomes.push(outcome);
                std::thread::sleep(Duration::from_millis(5));
            }
            outcomes
        });
        Self { acknowledged, thread }
    }
}

mod long {
    use super::*;

    #[test]
    #[ignore = "long"]
    fn a_conversion_loses_no_write_whatever_is_killed_at_any_step() {
        let victims = [Victim::Leader, Victim::Member, Victim::Command];
        interrupt(
            [Step::Reach, Step::Barrier, Step::Copy].map(|step| victims.map(|victim| (step, victim))).as_flattened(),
        );
    }

    #[test]
    #[ignore = "long"]
    fn a_cancelled_conversion_leaves_an_active_active_database_with_all_writes() {
        let mut cluster = cluster(4, "");
        let expected = populate(&cluster, 1);
        let load = Load::start(&cluster, 1);
        let leader = cluster.wait_for_voters(&VOTERS);
        let mut conversion = Conversion::run_until(&mut cluster, leader, 1, Step::Barrier);
        select(&cluster, leader, 1).rejects("SET rejected v", "LOADING");
        cluster.decided(leader, "keyspace certify redis-1 --cancel").ok();
        assert!(!conversion.succeeds());
        assert!(conversion.output().contains("was cancelled"), "{}", conversion.output());

        cluster.node(NON_VOTER).signal("CONT");
        load.finish_and_check(&cluster, 1);
        assert!(!is_certified(&cluster, "redis-1"));
        assert_contents(&cluster, 1, &expected);
        cluster.isolate(NON_VOTER);
        select(&cluster, NON_VOTER, 1).expect("SET rejected v NX", "OK");
        cluster.heal(NON_VOTER);
        cluster.wait_for_links(WITHIN);

        cluster.decided(leader, "keyspace certify redis-1").ok();
        cluster.decided(leader, "keyspace certify redis-1 --cancel").exits(3).says("has finished");
        select(&cluster, leader, 1).expect("GET rejected", "v");
    }
}
