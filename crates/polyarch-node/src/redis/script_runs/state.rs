//! Which script runs, which may be killed, and which are discarded.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::time::Duration;

use bytes::Bytes;
use polyarch_model::api::event::Event;
use polyarch_protocol::call::KillOutcome;
use polyarch_redis::{Caller, Script, Stop, Value};
use tokio::time::Instant;

/// A kill spares a request that ends within this time, so that it does not hit the ordinary scripts of a busy node.
const KILL_AGE_MIN: Duration = Duration::from_millis(100);
/// A request that has run for this long raises the alarm.
const SLOW: Duration = Duration::from_secs(2);
/// How long an alarm outlasts its last report.
const ALARM_KEPT: Duration = Duration::from_millis(1_200);
/// A client counts as gone at a stop if its departure is known this much later.
const DEPARTURE_DELAY_MAX: Duration = Duration::from_secs(1);
/// The most departures that are remembered. The older half is forgotten at this number.
const DEPARTURES_MAX: usize = 16_384;

#[derive(Default)]
pub(super) struct State {
    /// The ids of this node's connections that have sent scripts.
    pub(super) connected: HashSet<u64>,
    running: Option<Run>,
    /// When clients of any member have left with unanswered requests.
    departures: HashMap<u64, Instant>,
    /// For each user, when a script was last killed or has reached the time limit.
    stops: HashMap<Bytes, Instant>,
    /// The alarm of each member, and when it was last reported.
    alarms: BTreeMap<u32, (Event, Instant)>,
}

struct Run {
    source: Bytes,
    caller: Option<Caller>,
    /// When its request began.
    since: Instant,
    is_killed: bool,
}

impl State {
    /// Registers a run, unless its client was gone when a script of its user was stopped. A worker that times out and
    /// connects again leaves many such scripts.
    pub(super) fn start(&mut self, script: &Script<'_>, since: Instant) -> Result<(), Stop> {
        if let Some(caller) = &script.caller
            && let Some(left) = self.departures.get(&caller.connection)
            && self.stops.get(&caller.user).is_some_and(|stopped| *left <= *stopped + DEPARTURE_DELAY_MAX)
        {
            return Err(Stop::Discarded);
        }
        self.running =
            Some(Run { source: script.source.clone(), caller: script.caller.clone(), since, is_killed: false });
        Ok(())
    }

    /// The result of the run at the node `server_id`. A killed script fails even if it has finished in the meantime.
    pub(super) fn end(&mut self, result: Result<Value, Stop>, server_id: u32) -> Result<Value, Stop> {
        self.alarms.remove(&server_id);
        let Some(run) = self.running.take() else { return result };
        let result = if run.is_killed { Err(Stop::Killed) } else { result };
        if let (Err(Stop::Killed | Stop::Time(_)), Some(caller)) = (&result, run.caller) {
            self.stops.insert(Bytes::copy_from_slice(&caller.user), Instant::now());
        }
        result
    }

    /// From when the running script can be killed.
    pub(super) fn killable_at(&self) -> Option<Instant> {
        self.running.as_ref().map(|run| run.since + KILL_AGE_MIN)
    }

    /// Marks the running script as killed, if it belongs to `user` or that is `None`.
    pub(super) fn kill(&mut self, user: Option<&str>, now: Instant) -> KillOutcome {
        let Some(run) = self.running.as_mut().filter(|run| now >= run.since + KILL_AGE_MIN) else {
            return KillOutcome::NotBusy;
        };
        if user.is_some_and(|user| run.caller.as_ref().is_none_or(|caller| caller.user != user)) {
            return KillOutcome::Forbidden;
        }
        run.is_killed = true;
        KillOutcome::Killed
    }

    pub(super) fn note_departure(&mut self, connection: u64, now: Instant) {
        if self.departures.len() >= DEPARTURES_MAX {
            let mut times: Vec<Instant> = self.departures.values().copied().collect();
            let median = *times.select_nth_unstable(DEPARTURES_MAX / 2).1;
            self.departures.retain(|_, left| *left > median);
        }
        self.departures.insert(connection, now);
    }

    /// The text and the user of the running script, if it is slow.
    pub(super) fn slow_run(&self, now: Instant) -> Option<(Bytes, Bytes)> {
        let run = self.running.as_ref().filter(|run| now >= run.since + SLOW)?;
        Some((run.source.clone(), run.caller.as_ref().map(|caller| caller.user.clone()).unwrap_or_default()))
    }

    /// Returns whether the member had no such alarm.
    pub(super) fn note_alarm(&mut self, server_id: u32, alarm: Event, now: Instant) -> bool {
        let is_new = self.alarms.get(&server_id).is_none_or(|(last, _)| *last != alarm);
        self.alarms.insert(server_id, (alarm, now));
        is_new
    }

    pub(super) fn has_alarm(&self, server_id: u32) -> bool {
        self.running.is_some() && self.alarms.contains_key(&server_id)
    }

    pub(super) fn alarms(&mut self, now: Instant) -> Vec<Event> {
        self.alarms.retain(|_, (_, reported)| now < *reported + ALARM_KEPT);
        self.alarms.values().map(|(alarm, _)| alarm.clone()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn start(state: &mut State, connection: u64, user: &'static str, since: Instant) -> Result<(), Stop> {
        let source = Bytes::new();
        let mut script = Script::new(&source, &[], &[]);
        script.caller = Some(Caller::new(connection, user.into()));
        state.start(&script, since)
    }

    #[test]
    fn only_its_user_or_an_administrator_kills_a_script_and_then_it_fails() {
        let mut state = State::default();
        let now = Instant::now();
        assert_eq!(state.kill(None, now), KillOutcome::NotBusy);
        for killer in [None, Some("worker")] {
            start(&mut state, 1, "worker", now).unwrap();
            assert_eq!(state.kill(killer, now), KillOutcome::NotBusy);
            assert_eq!(state.kill(Some("other"), now + KILL_AGE_MIN), KillOutcome::Forbidden);
            assert_eq!(state.kill(killer, now + KILL_AGE_MIN), KillOutcome::Killed);
            assert_eq!(state.end(Ok(Value::OK), 1), Err(Stop::Killed));
        }
        start(&mut state, 1, "worker", now).unwrap();
        assert_eq!(state.end(Ok(Value::OK), 1), Ok(Value::OK));
    }

    #[test]
    fn a_stop_discards_only_the_scripts_of_that_user_whose_clients_had_left() {
        let mut state = State::default();
        let now = Instant::now();
        (1..=3).for_each(|connection| state.note_departure(connection, now));
        state.note_departure(4, now + 60 * DEPARTURE_DELAY_MAX);
        start(&mut state, 1, "worker", now).unwrap();
        assert!(state.end(Err(Stop::Time(SLOW)), 1).is_err());
        assert_eq!(start(&mut state, 1, "worker", now), Err(Stop::Discarded));
        assert_eq!(start(&mut state, 2, "worker", now), Err(Stop::Discarded));
        for (connection, user) in [(3, "other"), (4, "worker"), (5, "worker")] {
            assert_eq!(start(&mut state, connection, user, now), Ok(()));
        }
    }
}
