//! Scripts in the replica, and their share of the driver's time.
//!
//! All other writes wait for a script. Once scripts have used a *turn* of that time, further ones wait in
//! their streams until the driver has served its inbox, and then run in the order of their arrival.
//!
//! A turn ends after 20 ms of scripts. After a turn of 80 ms or more, scripts also pause for half of that time, at most
//! 200 ms.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use polyarch_model::api::Refusal;
use polyarch_model::api::redis::Commands;
use polyarch_model::cluster::ownership::{Ownership, Tenure};
use polyarch_model::model::range::Owner;
use polyarch_model::storage::Storage;
use polyarch_redis::{
    CheckOwner, ErrorReply, Flag, Invocation, KeySpec, ScriptRunner, Scripts, Source, Stop, Transaction, Value, echoed,
};

use crate::replica::{Now, Replica, StreamId};

/// No script starts in a turn in which scripts have run for this long.
const TURN: Duration = Duration::from_millis(20);
/// After a turn of this length, scripts pause for half as long. An exchange between members takes several turns.
const LONG_TURN: Duration = Duration::from_millis(80);
/// The longest pause. Unlike a stall, it counts towards the timeouts of the scripts that wait.
const PAUSE_MS_MAX: u64 = 200;

#[derive(Debug, Default)]
pub(in crate::replica) struct Scripting {
    /// `None` if the driver has no interpreter.
    runner: Option<ScriptRunner>,
    /// The reason of the last stop of a script.
    last_stop: Option<Stop>,
    spent: Duration,
    paused_until_ms: Option<u64>,
    queue: VecDeque<StreamId>,
    /// The members of the queue.
    queued: BTreeSet<StreamId>,
}

impl Scripting {
    /// Starts a request that has scripts. Returns false instead if it has to wait for a later turn.
    pub(super) fn start_request(&mut self, stream: StreamId) -> bool {
        if self.has_time() {
            self.runner.iter_mut().for_each(ScriptRunner::start_request);
            return true;
        }
        if self.queued.insert(stream) {
            self.queue.push_back(stream);
        }
        false
    }

    pub(super) fn end_request(&mut self) {
        self.spent += self.runner.as_ref().map_or(Duration::ZERO, ScriptRunner::elapsed);
    }

    /// Runs one command of a request, which can be a script.
    pub(super) fn run(
        &mut self,
        transaction: &mut Transaction,
        source: impl Source<Error = Refusal>,
        invocation: &mut Invocation,
        check_owner: CheckOwner<'_>,
    ) -> Result<Value, Refusal> {
        let Some(runner) = self.runner.as_mut().filter(|_| invocation.has(Flag::Script)) else {
            return transaction.run(source, invocation);
        };
        match transaction.with(source, |database| runner.run(database, invocation, check_owner))? {
            Ok(value) => Ok(transaction.attach_messages(value)),
            Err(stop) => {
                self.last_stop = Some(stop);
                Err(Refusal::ScriptStopped(stop.to_string()))
            }
        }
    }

    /// Whether the last script that was stopped must not run again.
    pub(super) fn was_killed(&self) -> bool {
        matches!(self.last_stop, Some(Stop::Killed | Stop::Discarded))
    }

    fn has_time(&self) -> bool {
        self.spent < TURN && self.paused_until_ms.is_none()
    }

    fn start_turn(&mut self, now_ms: u64) {
        let spent = std::mem::take(&mut self.spent);
        self.paused_until_ms.take_if(|until_ms| *until_ms <= now_ms);
        if spent >= LONG_TURN {
            self.paused_until_ms = Some(now_ms + PAUSE_MS_MAX.min(spent.as_millis() as u64 / 2));
        }
    }

    fn next_stream(&mut self) -> Option<StreamId> {
        if !self.has_time() {
            return None;
        }
        self.queued.take(&self.queue.pop_front()?)
    }

    pub(in crate::replica) fn validate(&self) -> Result<(), &'static str> {
        if self.queue.len() != self.queued.len() {
            return Err("a stream waits twice for a turn");
        }
        if self.has_time() && !self.queue.is_empty() {
            return Err("a script waits although the turn has time left");
        }
        Ok(())
    }
}

impl<S: Storage> Replica<S> {
    /// Enables Redis scripts. The driver must then follow [`Replica::script_turn_due_ms`].
    pub fn set_interpreter(&mut self, interpreter: Box<dyn Scripts>) {
        self.scripting.runner = Some(ScriptRunner::new(interpreter));
    }

    /// The monotonic time from which [`Input::ScriptTurn`](crate::Input::ScriptTurn) is due, if it is needed.
    pub fn script_turn_due_ms(&self) -> Option<u64> {
        self.scripting.paused_until_ms.or((!self.scripting.spent.is_zero()).then_some(0))
    }

    pub(in crate::replica) fn start_script_turn(&mut self, now: Now) {
        self.scripting.start_turn(now.mono_ms);
        while let Some(stream) = self.scripting.next_stream() {
            self.advance_stream(stream, now);
        }
    }
}

/// Requests outlive their connections, so without this a backlog of endless scripts could take hours.
pub(in crate::replica) fn check_script_delay(request: &Commands, overdue_ms: u64) -> Result<(), Refusal> {
    if overdue_ms > 60_000 && request.has(Flag::Script) {
        return Err(Refusal::ScriptStopped("it has waited more than a minute for other scripts".to_owned()));
    }
    Ok(())
}

/// A script is routed by the keys that it declares. Any other key that it uses must need no other route.
pub(super) fn check_owner(
    ownership: Option<&Ownership>,
    own: u32,
    is_confirmed: impl Fn(Tenure) -> bool,
    call: &Invocation,
) -> Result<(), ErrorReply> {
    let Some(ownership) = ownership else { return Ok(()) };
    let problem = |(tenure, owner): (Tenure, Owner)| match owner {
        Owner::Anyone => None,
        Owner::Server(owner) if owner != own => Some(format!("member {owner} owns it. Declare it in KEYS")),
        Owner::Server(_) if is_confirmed(tenure) => None,
        Owner::Server(_) => Some("its owner is not confirmed yet. Declare it in KEYS".to_owned()),
        Owner::Nobody => Some("it has no owner".to_owned()),
    };
    if call.spec().keys == KeySpec::Database && ownership.tenures().any(|range| problem(range).is_some()) {
        return Err(ErrorReply::new(format_args!("the script runs at member {own}, which does not own all keys")));
    }
    call.keys().try_for_each(|key| match ownership.tenure_of(key).and_then(problem) {
        Some(problem) => Err(ErrorReply::new(format_args!("the script cannot use key '{}': {problem}", echoed(key)))),
        None => Ok(()),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn streams_take_turns_in_the_order_of_their_arrival() {
        let mut scripting = Scripting { spent: TURN, ..Scripting::default() };
        for connection in [3, 1, 3, 2] {
            assert!(!scripting.start_request(StreamId::Connection(connection)));
        }
        for stream in [3, 1, 2, 3].map(StreamId::Connection) {
            assert_eq!(scripting.next_stream(), None);
            scripting.start_turn(0);
            assert_eq!(scripting.next_stream(), Some(stream));
            assert!(scripting.start_request(stream));
            scripting.spent = TURN;
            assert!(!scripting.start_request(stream));
            assert_eq!(scripting.validate(), Ok(()));
        }
    }

    #[test]
    fn scripts_pause_after_a_long_turn() {
        let mut scripting = Scripting { spent: Duration::from_millis(400), ..Scripting::default() };
        for (now_ms, has_time) in [(1_000, false), (1_199, false), (1_200, true)] {
            scripting.start_turn(now_ms);
            assert_eq!(scripting.has_time(), has_time);
        }
    }
}
