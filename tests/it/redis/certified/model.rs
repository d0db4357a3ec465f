//! The sequential specification of a counter, a queue and a lock with a deadline, for `porcupine-rs`.

use std::collections::VecDeque;

use porcupine_rs::{CheckResult, Model, Operation, check_operations_timeout};

use crate::redis::WITHIN;

/// How far the clocks of two leaders on one machine may differ, in microseconds like all times here.
const CLOCK_ERROR: i64 = 200_000;
/// The return time of a command whose outcome is unknown. If it had no effect, the checker places it last.
pub(super) const NEVER: i64 = i64::MAX / 2;
/// Deletes the lock if it has this holder. Spaces separate the words of a command, so the script has none.
const RELEASE: &str = "if(redis.call('GET',KEYS[1])==ARGV[1])then\treturn(redis.call('DEL',KEYS[1]))end\treturn(0)";

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Object {
    Counter,
    Queue,
    Lock,
}

#[derive(Debug, Clone)]
pub(super) enum Command {
    Increment,
    Count,
    Push(u64),
    Pop,
    BlockingPop,
    List,
    Acquire { token: u64, ttl_ms: i64 },
    Release(u64),
    Holder,
}

/// A command that may have run.
#[derive(Debug, Clone)]
pub(super) struct Call {
    pub(super) command: Command,
    /// `None` if the outcome is unknown.
    pub(super) reply: Option<String>,
    pub(super) sent: i64,
    pub(super) returned: i64,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
struct State {
    count: u64,
    queue: VecDeque<u64>,
    lease: Option<Lease>,
}

/// A client knows the deadline of its lock only within the duration of its command.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct Lease {
    token: u64,
    ends_min: i64,
    ends_max: i64,
}

/// Checks the calls on one key.
pub(super) fn check(calls: &[Call]) -> CheckResult {
    let operation = |call: &Call| Operation::<State> {
        client_id: None,
        call_time: call.sent,
        return_time: call.returned,
        op: call.clone(),
        metadata: None,
    };
    check_operations_timeout(&calls.iter().map(operation).collect::<Vec<_>>(), WITHIN)
}

impl Command {
    pub(super) fn object(&self) -> Object {
        match self {
            Self::Increment | Self::Count => Object::Counter,
            Self::Push(_) | Self::Pop | Self::BlockingPop | Self::List => Object::Queue,
            Self::Acquire { .. } | Self::Release(_) | Self::Holder => Object::Lock,
        }
    }

    pub(super) fn writes(&self) -> bool {
        !matches!(self, Self::Count | Self::List | Self::Holder)
    }

    pub(super) fn words(&self, key: &str) -> String {
        match self {
            Self::Increment => format!("INCR {key}"),
            Self::Count | Self::Holder => format!("GET {key}"),
            Self::Push(item) => format!("RPUSH {key} {item}"),
            Self::Pop => format!("LPOP {key}"),
            Self::BlockingPop => format!("BLMOVE {key} {key}-taken LEFT LEFT 0.05"),
            Self::List => format!("LRANGE {key} 0 -1"),
            Self::Acquire { token, ttl_ms } => format!("SET {key} {token} NX PX {ttl_ms}"),
            Self::Release(token) => format!("EVAL {RELEASE} 1 {key} {token}"),
        }
    }
}

impl Model for State {
    type State = Self;
    type Op = Call;
    type Metadata = ();

    fn init() -> Self {
        Self::default()
    }

    fn step(state: &Self, call: &Call) -> (bool, Self) {
        let lease = state.lease.filter(|_| call.command.object() == Object::Lock);
        let may_be_held = lease.is_none_or(|lease| call.sent <= lease.ends_max);
        let may_have_expired = lease.is_some_and(|lease| call.returned >= lease.ends_min);
        // The lock expires only if the reply requires that, and then it never returns.
        let mut next = state.clone();
        if may_be_held && next.explains(call) {
            return (true, next);
        }
        let mut next = Self { lease: None, ..state.clone() };
        (may_have_expired && next.explains(call), next)
    }
}

impl State {
    /// Runs the command, and returns whether the client saw its reply.
    fn explains(&mut self, call: &Call) -> bool {
        // An attempt that failed is placed last, so this one has succeeded.
        if call.reply.is_none() && matches!(call.command, Command::Acquire { .. }) && self.lease.is_some() {
            return false;
        }
        let expected = self.run(call);
        call.reply.as_ref().is_none_or(|reply| *reply == expected)
    }

    fn run(&mut self, call: &Call) -> String {
        let or_nil = |number: Option<u64>| number.map_or("nil".to_owned(), |number| number.to_string());
        match call.command {
            Command::Increment => {
                self.count += 1;
                self.count.to_string()
            }
            Command::Count => or_nil(Some(self.count).filter(|count| *count > 0)),
            Command::Push(item) => {
                self.queue.push_back(item);
                self.queue.len().to_string()
            }
            Command::Pop | Command::BlockingPop => or_nil(self.queue.pop_front()),
            Command::List => format!("[{}]", self.queue.iter().map(u64::to_string).collect::<Vec<_>>().join(" ")),
            Command::Acquire { .. } if self.lease.is_some() => "nil".to_owned(),
            Command::Acquire { token, ttl_ms } => {
                let ends_min = call.sent + 1_000 * ttl_ms - CLOCK_ERROR;
                let ends_max = call.returned + 1_000 * ttl_ms + CLOCK_ERROR;
                self.lease = Some(Lease { token, ends_min, ends_max });
                "OK".to_owned()
            }
            Command::Release(token) => u8::from(self.lease.take_if(|lease| lease.token == token).is_some()).to_string(),
            Command::Holder => or_nil(self.lease.map(|lease| lease.token)),
        }
    }
}

/// Checks calls that take 1 ms each. A call is its time in milliseconds, its command, and its reply or `?`.
fn verdict(calls: &[(i64, Command, &str)]) -> CheckResult {
    let call = |(at_ms, command, reply): &(i64, Command, &str)| {
        let reply = (*reply != "?").then(|| reply.to_string());
        let returned = if reply.is_some() { 1_000 * (at_ms + 1) } else { NEVER };
        Call { command: command.clone(), reply, sent: 1_000 * at_ms, returned }
    };
    check(&calls.iter().map(call).collect::<Vec<_>>())
}

#[test]
fn the_checker_rejects_a_lock_that_ends_early_ends_late_or_returns() {
    let acquire = |token| Command::Acquire { token, ttl_ms: 1_000 };
    let first = || (0, acquire(1), "OK");
    assert_eq!(verdict(&[first(), (500, acquire(2), "nil"), (1_000, acquire(3), "OK")]), CheckResult::Ok);
    assert_eq!(verdict(&[first(), (500, acquire(2), "OK")]), CheckResult::Illegal);
    assert_eq!(verdict(&[first(), (1_500, acquire(2), "nil")]), CheckResult::Illegal);
    assert_eq!(verdict(&[first(), (990, Command::Holder, "nil"), (1_000, Command::Holder, "1")]), CheckResult::Illegal);
}

#[test]
fn the_checker_lets_an_unknown_command_run_at_most_once() {
    for (count, expected) in [("1", CheckResult::Ok), ("2", CheckResult::Ok), ("3", CheckResult::Illegal)] {
        assert_eq!(verdict(&[(0, Command::Increment, "?"), (10, Command::Increment, count)]), expected);
    }
    for (first_pop, expected) in [("?", CheckResult::Ok), ("nil", CheckResult::Illegal)] {
        let calls = [(0, Command::Push(7), "1"), (10, Command::Pop, first_pop), (20, Command::Pop, "nil")];
        assert_eq!(verdict(&calls), expected);
    }
}
