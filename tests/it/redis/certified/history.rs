//! Histories of counters, queues and locks from clients at all nodes, under the faults of a [`Trial`], checked for
//! linearizability.
//!
//! `POLYARCH_CERTIFIED_SECONDS` is the least duration of the long runs. `POLYARCH_SEED` repeats the random choices.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, LazyLock};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use porcupine_rs::CheckResult;

use super::connection::{Connection, Outcome};
use super::model::{Call, Command, NEVER, Object, check};
use crate::certified::history::faults::Fault;
use crate::certified::history::trial::Trial;
use crate::coordination::ring::ALL;
use crate::redis::WITHIN;
use crate::support::writers::{Rng, size};
use crate::support::{Cluster, eventually};

const CLIENTS_PER_NODE: usize = 2;
const SHORT_TTL_MS: i64 = 400;
/// Outlasts an election.
const LONG_TTL_MS: i64 = 8_000;
/// Bounds the length of a history, and leaves CPU time to other tests.
const PAUSE: Duration = Duration::from_millis(5);

#[test]
fn histories_under_kills_pauses_and_partitions_are_linearizable() {
    run("mesh", false, &[Fault::IsolateLeader, Fault::Pause, Fault::KillOne, Fault::Partition], 0);
}

#[test]
fn the_checker_rejects_the_histories_of_an_active_active_database() {
    let mut cluster = super::prepare(2);
    cluster.begin("");
    let mut clients = [1, 2].map(|id| Client::new(&cluster, id));
    clients[0].call(0, Command::Push(7));
    cluster.wait_until_equal(&[1, 2], WITHIN);
    cluster.cut(1, 2);
    let mut history = History::default();
    for (token, mut client) in (0..).zip(clients) {
        for command in [Command::Increment, Command::Pop, Command::Acquire { token, ttl_ms: 600_000 }] {
            assert!(matches!(client.call(0, command), Outcome::Reply(_)));
        }
        history.merge(client.history);
    }
    let verdicts: Vec<_> = history.calls.values().map(|calls| check(calls)).collect();
    assert_eq!(verdicts, [CheckResult::Illegal, CheckResult::Illegal, CheckResult::Illegal]);
}

fn all_faults() -> Vec<Fault> {
    Fault::ALL.into_iter().filter(|fault| !fault.needs_disks()).collect()
}

/// Injects the faults in turn, each at least once.
fn run(topology: &str, is_lossy: bool, faults: &[Fault], seconds: u64) {
    let mut trial = Trial::start_prepared(super::prepare(4), topology, false, "", &[]);
    trial.cluster.decided(1, "keyspace certify redis-0").ok();
    let load = Load::start(&trial);
    let started = Instant::now();
    for (round, fault) in faults.iter().cycle().enumerate() {
        if round >= faults.len() && started.elapsed().as_secs() >= seconds {
            break;
        }
        trial.relay.rule_where(
            |_, _| is_lossy,
            |rules| {
                rules.late_ms = (10, 40);
                rules.lost = 30;
                rules.doubled = 10;
                rules.overtaken = 30;
            },
        );
        load.control.round.store(round, Ordering::Relaxed);
        load.wait_for_all_nodes();
        eprintln!("{:.0?}: {fault:?}", started.elapsed());
        trial.suffer(*fault);
    }
    load.wait_for_all_nodes();
    let mut history = load.finish();

    // A later fault must not lose the writes of an earlier round.
    let mut reader = Client::new(&trial.cluster, 4);
    for (round, object) in history.calls.keys() {
        let read = match object {
            Object::Counter => Command::Count,
            Object::Queue => Command::List,
            Object::Lock => Command::Holder,
        };
        eventually("a final read", WITHIN, || {
            matches!(reader.call(*round, read.clone()), Outcome::Reply(_)).then_some(())
        });
    }
    history.merge(reader.history);
    history.assert_linearizable(&mut trial.cluster);
    trial.cluster.assert_one_history(&ALL);
}

#[derive(Default)]
struct History {
    /// By key. Each round has its own keys, because the search is exponential in the unknown outcomes on one key.
    calls: BTreeMap<(usize, Object), Vec<Call>>,
    /// The number of errors by code. Their commands are not calls, so the checker rejects any effect.
    errors: BTreeMap<String, usize>,
}

impl History {
    fn merge(&mut self, other: Self) {
        other.calls.into_iter().for_each(|(key, calls)| self.calls.entry(key).or_default().extend(calls));
        other.errors.into_iter().for_each(|(code, count)| *self.errors.entry(code).or_default() += count);
    }

    fn assert_linearizable(&mut self, cluster: &mut Cluster) {
        let all = || self.calls.values().flatten();
        let unknown = all().filter(|call| call.reply.is_none()).count();
        println!("{} calls, {unknown} of them unknown; errors: {:?}", all().count(), self.errors);
        for (key, calls) in &mut self.calls {
            let verdict = check(calls);
            if verdict != CheckResult::Ok {
                calls.sort_by_key(|call| call.sent);
                let path = cluster.directory().join("history.txt");
                std::fs::write(&path, calls.iter().map(|call| format!("{call:?}\n")).collect::<String>()).unwrap();
                cluster.keep_files();
                panic!("{}: the verdict on {key:?} is {verdict:?}", path.display());
            }
        }
        let is_temporary = |code: &String| ["CLUSTERDOWN", "LOADING", "READONLY"].contains(&code.as_str());
        assert!(self.errors.keys().all(is_temporary), "{:?}", self.errors);
    }
}

/// Clients that send random commands until the load is finished or dropped.
struct Load {
    control: Arc<Control>,
    threads: Vec<JoinHandle<History>>,
}

#[derive(Default)]
struct Control {
    round: AtomicUsize,
    is_stopped: AtomicBool,
    /// The number of replies at each node.
    replies: [AtomicUsize; 4],
}

impl Load {
    fn start(trial: &Trial) -> Self {
        let (_, mut rng) = Rng::from_environment();
        let control = Arc::<Control>::default();
        let spawn = |server_id| {
            let client = Client::new(&trial.cluster, server_id);
            let (control, writes, rng) = (control.clone(), trial.other_writes.clone(), Rng(rng.next()));
            std::thread::spawn(move || client.work(&control, &writes, rng))
        };
        let threads = ALL.repeat(CLIENTS_PER_NODE).into_iter().map(spawn).collect();
        Self { control, threads }
    }

    /// Waits until each node has served several more commands.
    fn wait_for_all_nodes(&self) {
        let goals = self.control.replies.each_ref().map(|replies| replies.load(Ordering::Relaxed) + 10);
        for (replies, goal) in self.control.replies.iter().zip(goals) {
            eventually("replies at each node", WITHIN, || (replies.load(Ordering::Relaxed) >= goal).then_some(()));
        }
    }

    fn finish(mut self) -> History {
        self.control.is_stopped.store(true, Ordering::Relaxed);
        let mut history = History::default();
        self.threads.drain(..).for_each(|thread| history.merge(thread.join().unwrap()));
        history
    }
}

impl Drop for Load {
    fn drop(&mut self) {
        self.control.is_stopped.store(true, Ordering::Relaxed);
    }
}

struct Client {
    server_id: u32,
    connection: Connection,
    history: History,
}

impl Client {
    fn new(cluster: &Cluster, server_id: u32) -> Self {
        Self { server_id, connection: Connection::new(cluster, server_id, 0), history: History::default() }
    }

    fn work(mut self, control: &Control, writes: &AtomicUsize, mut rng: Rng) -> History {
        let mut held = None;
        while !control.is_stopped.load(Ordering::Relaxed) {
            let command = random_command(&mut held, &mut rng);
            let outcome = self.call(control.round.load(Ordering::Relaxed), command.clone());
            if let Outcome::Reply(reply) = outcome {
                control.replies[self.server_id as usize - 1].fetch_add(1, Ordering::Relaxed);
                writes.fetch_add(usize::from(matches!(command, Command::Increment)), Ordering::Relaxed);
                // Half of the short locks are left to expire.
                if let Command::Acquire { token, ttl_ms } = command
                    && reply == "OK"
                    && (ttl_ms == LONG_TTL_MS || rng.below(2) == 0)
                {
                    held = Some(token);
                }
            }
            std::thread::sleep(PAUSE);
        }
        self.history
    }

    fn call(&mut self, round: usize, command: Command) -> Outcome {
        let object = command.object();
        let sent = now();
        let outcome = self.connection.request(&command.words(&format!("{object:?}-{round}")));
        let call = match &outcome {
            Outcome::Reply(reply) => Some(Call { command, reply: Some(reply.clone()), sent, returned: now() }),
            Outcome::Unknown if command.writes() => Some(Call { command, reply: None, sent, returned: NEVER }),
            Outcome::Rejected(code) => {
                *self.history.errors.entry(code.clone()).or_default() += 1;
                None
            }
            Outcome::Unknown | Outcome::NotSent => None,
        };
        self.history.calls.entry((round, object)).or_default().extend(call);
        outcome
    }
}

/// Pops outnumber pushes, so that the queue stays short. `held` is the token of the client's lock.
fn random_command(held: &mut Option<u64>, rng: &mut Rng) -> Command {
    match rng.below(16) {
        0..3 => Command::Increment,
        3 => Command::Count,
        4..7 => Command::Push(rng.next()),
        7..9 => Command::Pop,
        9..11 => Command::BlockingPop,
        11 => Command::Holder,
        _ => {
            let ttl_ms = if rng.below(2) == 0 { SHORT_TTL_MS } else { LONG_TTL_MS };
            held.take().map_or(Command::Acquire { token: rng.next(), ttl_ms }, Command::Release)
        }
    }
}

/// The time in microseconds.
fn now() -> i64 {
    static EPOCH: LazyLock<Instant> = LazyLock::new(Instant::now);
    EPOCH.elapsed().as_micros() as i64
}

mod long {
    use super::*;

    #[test]
    #[ignore = "long"]
    fn histories_under_all_faults_are_linearizable() {
        run("mesh", false, &all_faults(), size("POLYARCH_CERTIFIED_SECONDS", 90));
    }

    #[test]
    #[ignore = "long"]
    fn histories_in_a_ring_of_slow_and_lossy_links_are_linearizable() {
        run("ring", true, &all_faults(), size("POLYARCH_CERTIFIED_SECONDS", 90));
    }
}
