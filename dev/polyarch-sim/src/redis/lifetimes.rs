//! Sets with deadlines under wrong clocks: the commands, and what a client may conclude from their replies.
//!
//! The checker knows the commands, their causal order and the wall clock of the node that ran each. It knows no HLC
//! timestamps, and none of the rules by which concurrent deadlines merge.

use std::collections::BTreeMap;
use std::rc::Rc;

use polyarch_redis::{Invocation, Value};

use super::queues::invocation;
use crate::coordination::model::STEP_BACK_MS_MAX;
use crate::invariants::{Checked, require};
use crate::registers::{Seen, Written};
use crate::rng::Rng;

/// A member stays until a delete has seen it, or until a wall clock has reached a deadline that can apply to it.
pub const MEMBERS_STAY_UNTIL_A_DEADLINE: &str = "members_stay_until_a_deadline";

pub(crate) const KEYS: [&str; 6] = ["set-0", "set-1", "set-2", "set-3", "set-4", "set-5"];

/// One transaction. It reads its set, and then deletes it, adds a member and sets a deadline, in that order.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Request {
    key: usize,
    deletes: bool,
    member: Option<u64>,
    deadline_ms: Option<u64>,
}

/// The time at which a node acted.
#[derive(Debug, Clone, Copy, Default)]
struct Reading {
    wall_ms: u64,
    /// Later than `wall_ms` after a step back that the node may ignore.
    latest_ms: u64,
}

#[derive(Debug)]
struct Event {
    request: Request,
    clock: Reading,
    written: Rc<Written>,
}

/// The requests of a run, and the writes that they led to.
#[derive(Debug, Default)]
pub(crate) struct Lifetimes {
    requests: BTreeMap<u64, Request>,
    events: Vec<Event>,
    /// By node, the greatest time that its clock has shown.
    clocks_max_ms: BTreeMap<usize, u64>,
    /// The time of the input that is being handled.
    clock: Reading,
    /// By request, the members that its read must return.
    expected: BTreeMap<u64, Vec<u64>>,
}

impl Event {
    fn saw(&self, other: &Self) -> bool {
        self.written.saw.includes(other.written.dot)
    }

    /// A deadline in the past deletes the key.
    fn has_past_deadline(&self) -> bool {
        self.request.deadline_ms.is_some_and(|deadline_ms| deadline_ms <= self.clock.latest_ms)
    }
}

impl Lifetimes {
    /// Generates the transaction with the number `serial`, for a node whose clock shows `wall_ms`.
    pub(crate) fn request(&mut self, serial: u64, wall_ms: u64, rng: &mut Rng) -> Vec<Invocation> {
        let key = rng.index(KEYS.len());
        let member = Some(serial);
        let deadline_ms = Some(wall_ms + rng.between((300, 4_000)));
        let read = Request { key, ..Request::default() };
        let request = rng.weighted(&[
            (read, 3),
            (Request { member, ..read }, 4),
            (Request { member, deadline_ms, ..read }, 2),
            (Request { member, deletes: true, ..read }, 2),
            (Request { deadline_ms, ..read }, 1),
            (Request { deletes: true, ..read }, 1),
        ]);
        self.requests.insert(serial, request);
        let key = KEYS[key];
        let lines = [
            Some(format!("SMEMBERS {key}")),
            request.deletes.then(|| format!("DEL {key}")),
            request.member.map(|member| format!("SADD {key} {member}")),
            request.deadline_ms.map(|deadline_ms| format!("PEXPIREAT {key} {deadline_ms}")),
        ];
        lines.iter().flatten().map(|line| invocation(line)).collect()
    }

    /// Records that a node, which has `applied`, handles an input. `serial` is the number of a request.
    pub(crate) fn note_input(&mut self, at: usize, wall_ms: u64, serial: Option<u64>, applied: &Seen) {
        let max_ms = self.clocks_max_ms.entry(at).or_default();
        *max_ms = wall_ms.max(*max_ms);
        self.clock = Reading { wall_ms, latest_ms: (wall_ms + STEP_BACK_MS_MAX).min(*max_ms) };
        let Some((serial, request)) = serial.and_then(|serial| self.requests.get_key_value(&serial)) else { return };
        let is_known = |event: &&Event| event.request.key == request.key && applied.includes(event.written.dot);
        let events: Vec<&Event> = self.events.iter().filter(is_known).collect();
        let staying = events.iter().filter(|write| !may_be_gone(write, &events, self.clock));
        self.expected.insert(*serial, staying.filter_map(|write| write.request.member).collect());
    }

    /// Records a write set of the last input. One without a request is the sweeper's, and one with an unknown request is
    /// the delete that ends the run.
    pub(crate) fn note_write(&mut self, serial: Option<u64>, written: &Rc<Written>) {
        if let Some(&request) = serial.and_then(|serial| self.requests.get(&serial)) {
            self.events.push(Event { request, clock: self.clock, written: written.clone() });
            return;
        }
        // One wrong clock must not make the sweeper delete anything.
        let mut clocks_ms: Vec<u64> = self.clocks_max_ms.values().copied().collect();
        clocks_ms.sort_unstable();
        let clock = Reading { wall_ms: u64::MAX, latest_ms: clocks_ms[clocks_ms.len().saturating_sub(2)] };
        for (key, name) in KEYS.into_iter().enumerate() {
            if written.changes.iter().any(|change| *change.place.key.logical_key() == *name.as_bytes()) {
                let request = Request { key, deletes: serial.is_some(), ..Request::default() };
                self.events.push(Event { request, clock, written: written.clone() });
            }
        }
    }

    /// Checks the replies to a request.
    pub(crate) fn check(&mut self, serial: u64, replies: &[Value]) -> Checked {
        let Some(expected) = self.expected.remove(&serial) else { return Ok(()) };
        let is_returned = |member: &u64| matches!(replies.first(), Some(Value::Set(members)) if members.contains(&Value::Bulk(member.to_string().into())));
        let lost: Vec<u64> = expected.into_iter().filter(|member| !is_returned(member)).collect();
        require(MEMBERS_STAY_UNTIL_A_DEADLINE, lost.is_empty(), || {
            format!("request {serial} does not find {lost:?} in {}", KEYS[self.requests[&serial].key])
        })
    }
}

/// Whether a reader that has `events` may miss the member of `write`.
fn may_be_gone(write: &Event, events: &[&Event], reader: Reading) -> bool {
    let later = || events.iter().filter(|later| later.saw(write));
    if write.has_past_deadline() || later().any(|later| later.request.deletes || later.has_past_deadline()) {
        return true;
    }
    let written_ms = later().map(|later| later.clock.wall_ms).fold(write.clock.wall_ms, u64::min);
    let reached_ms = later().map(|later| later.clock.latest_ms).fold(reader.latest_ms, u64::max);
    // A key that is created again does not have the deadlines of the old one.
    let of_this_key = events.iter().filter(|statement| !(write.request.deletes && write.saw(statement)));
    of_this_key
        .filter_map(|statement| statement.request.deadline_ms)
        .any(|deadline_ms| written_ms < deadline_ms && deadline_ms <= reached_ms)
}
