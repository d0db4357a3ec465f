//! The replies that the Redis clients received, and their comparison with the committed states.
//!
//! Raft gives the order of the writes, and a reply names its write set, so no order has to be searched for. A request that
//! wrote nothing takes the earliest state that explains its reply, which leaves the most room for later requests. A
//! write set that several requests share counts as one step for each.

use std::collections::{BTreeMap, BTreeSet};

use polyarch_crdt::Dot;
use polyarch_model::api::redis::Mode;
use polyarch_model::cluster::certification::CERTIFIED_SERVER_ID;

use super::checks::{
    CONVERSION_KEEPS_WRITES, EXPIRED_KEY_NEVER_RETURNS, LEASES_KEEP_THE_CLOCK_BOUND, LINEARIZABLE,
    ONE_EFFECT_PER_REQUEST, WATCH_SEES_CHANGES,
};
use super::model::{self, Reply, State};
use super::requests::{COPIED_KEYS, Request, TTL_MS};
use super::states::Step;
use super::times::{ANY_TIME, ClockHistory, Times};
use crate::invariants::{Checked, Violation, require};

#[derive(Default)]
pub(in crate::certified) struct History {
    /// Indexed by their numbers.
    operations: Vec<Operation>,
    /// The operations that have replies, in the order of their responses.
    responses: Vec<usize>,
    pub(super) clocks: ClockHistory,
}

#[derive(Debug)]
struct Operation {
    request: Request,
    connection: u64,
    /// The `WATCH` of a watched transaction.
    watch: Option<usize>,
    sent_ms: u64,
    /// How many responses preceded it.
    responses_before: usize,
    outcome: Outcome,
}

impl Operation {
    fn may_share_with(&self, other: &Self) -> bool {
        self.connection == other.connection && self.has_other_keys_than(other)
    }

    fn has_other_keys_than(&self, other: &Self) -> bool {
        self.request.keys().is_disjoint(&other.request.keys())
    }

    /// The state `before`, with this request's keys as they are `after` a shared write set.
    fn part_of_step(&self, before: &State, after: &State) -> State {
        let keys = self.request.keys();
        let others = before.iter().filter(|(key, _)| !keys.contains(*key));
        let own = after.iter().filter(|(key, _)| keys.contains(*key));
        others.chain(own).map(|(key, entry)| (key.clone(), entry.clone())).collect()
    }
}

#[derive(Debug)]
pub(super) enum Outcome {
    Unknown,
    /// It had no effect on the certified database or on what was copied into it.
    Void,
    Replied(Response),
}

#[derive(Debug)]
pub(super) struct Response {
    /// A `WATCH` and an aborted transaction have none.
    pub(super) replies: Vec<Reply>,
    pub(super) dot: Option<Dot>,
    pub(super) at_ms: u64,
}

impl Response {
    pub(super) fn is_plain(&self) -> bool {
        self.dot.is_some_and(|dot| dot.origin.server_id != CERTIFIED_SERVER_ID)
    }
}

impl History {
    pub(super) fn next_id(&self) -> usize {
        self.operations.len()
    }

    pub(super) fn request(&self, id: usize) -> &Request {
        &self.operations[id].request
    }

    pub(super) fn has_replies(&self, id: usize) -> bool {
        self.response(id).is_some()
    }

    pub(super) fn invoke(&mut self, connection: u64, request: Request, watch: Option<usize>, sent_ms: u64) {
        let responses_before = self.responses.len();
        let outcome = Outcome::Unknown;
        self.operations.push(Operation { request, connection, watch, sent_ms, responses_before, outcome });
    }

    pub(super) fn complete(&mut self, id: usize, outcome: Outcome) {
        if matches!(outcome, Outcome::Replied(_)) {
            self.responses.push(id);
        }
        self.operations[id].outcome = outcome;
    }

    /// Whether a response has the write set of the last one that had any.
    pub(super) fn names_last_write_set(&self, response: &Response) -> bool {
        let mut dots = self.responses.iter().rev().filter_map(|id| self.response(*id)?.dot);
        response.dot.is_some() && response.dot == dots.next()
    }

    fn response(&self, id: usize) -> Option<&Response> {
        if let Outcome::Replied(response) = &self.operations[id].outcome { Some(response) } else { None }
    }

    fn describe(&self, id: usize) -> String {
        format!("request {id} ({:?})", self.operations[id])
    }

    pub(super) fn check(&self, steps: &[Step]) -> Checked {
        let copied = self.check_conversion(&steps[0].state)?;
        let (steps, places) = self.split_shared(steps)?;
        let mut checker = Checker { history: self, steps: &steps, places, floors: vec![0] };
        checker.place_responses()?;
        checker.explain_other_steps(&copied)
    }

    /// Returns the steps with one for each reply that names a write set, and the index of the step of each such request.
    fn split_shared(&self, steps: &[Step]) -> Result<(Vec<Step>, BTreeMap<usize, usize>), Violation> {
        let mut writers: BTreeMap<Dot, Vec<usize>> = BTreeMap::new();
        for &id in &self.responses {
            if let Some(dot) = self.response(id).and_then(|response| response.dot) {
                writers.entry(dot).or_default().push(id);
            }
        }
        let mut split: Vec<Step> = Vec::new();
        let mut places = BTreeMap::new();
        for step in steps {
            let ids = writers.remove(&step.dot).unwrap_or_default();
            for (position, &id) in ids.iter().enumerate() {
                let operation = &self.operations[id];
                let may_share =
                    ids[..position].iter().all(|earlier| operation.may_share_with(&self.operations[*earlier]));
                require(ONE_EFFECT_PER_REQUEST, may_share, || {
                    format!("{} names another's write set", self.describe(id))
                })?;
                places.insert(id, split.len());
                if let Some(before) = split.last().filter(|_| position + 1 < ids.len()) {
                    let state = operation.part_of_step(&before.state, &step.state);
                    split.push(Step { state, ..*step });
                }
            }
            split.push(step.clone());
        }
        Ok((split, places))
    }

    /// Returns the requests whose elements were copied.
    fn check_conversion(&self, first: &State) -> Result<BTreeSet<usize>, Violation> {
        let items = |key: &str| first.get(key).map_or(&[][..], |entry| &entry.items);
        let mut copied = BTreeSet::new();
        for key in COPIED_KEYS {
            for id in items(key).iter().map(|id| *id as usize) {
                let is_unknown = matches!(self.operations[id].outcome, Outcome::Unknown);
                let may_have_run = is_unknown || self.response(id).is_some_and(Response::is_plain);
                let problem = || format!("{key} has {:?}, despite {}", items(key), self.describe(id));
                require(CONVERSION_KEEPS_WRITES, may_have_run && copied.insert(id), problem)?;
            }
        }
        for id in self.responses.iter().copied().filter(|id| !copied.contains(id)) {
            let is_lost = self.response(id).is_some_and(Response::is_plain)
                && COPIED_KEYS.contains(&self.request(id).first_key());
            require(CONVERSION_KEEPS_WRITES, !is_lost, || format!("the copy lacks {}", self.describe(id)))?;
        }
        // Each member was added together with an increment.
        let is_exact = items("counter").iter().sum::<i64>() == items("members").len() as i64;
        require(CONVERSION_KEEPS_WRITES, is_exact, || format!("the counter differs from the members in {first:?}"))?;
        Ok(copied)
    }
}

/// Gives each operation a *place*: the index of its own step, or of the step whose state it read.
struct Checker<'a> {
    history: &'a History,
    steps: &'a [Step],
    /// The step of each request whose reply names a committed write set.
    places: BTreeMap<usize, usize>,
    /// For each number of responses, the greatest place among those.
    floors: Vec<usize>,
}

impl Checker<'_> {
    fn place_responses(&mut self) -> Checked {
        let history = self.history;
        // The last request of each connection, and its place.
        let mut last: BTreeMap<u64, (usize, usize)> = BTreeMap::new();
        for &id in &history.responses {
            let operation = &history.operations[id];
            let response = history.response(id).expect("it has replies");
            let (previous, previous_place) = last.get(&operation.connection).copied().unwrap_or_default();
            require(LINEARIZABLE, previous <= id, || format!("request {previous} overtook {}", history.describe(id)))?;
            let floor = self.floors[operation.responses_before].max(previous_place);
            let place = match response.dot {
                _ if response.is_plain() || response.replies.is_empty() => floor,
                Some(_) => self.place_write(id, response, floor)?,
                None => self.place_read(id, response, floor)?,
            };
            if !response.replies.is_empty() {
                operation.watch.map_or(Ok(()), |watch| self.check_watch(watch, id, place))?;
            }
            last.insert(operation.connection, (id, place));
            self.floors.push(place.max(self.floors[self.floors.len() - 1]));
        }
        Ok(())
    }

    fn place_write(&self, id: usize, response: &Response, floor: usize) -> Result<usize, Violation> {
        let described = || self.history.describe(id);
        let place = self.places.get(&id).copied();
        let place = place.ok_or_else(|| Violation::new(LINEARIZABLE, format!("{} is not committed", described())))?;
        let Operation { request, sent_ms, .. } = &self.history.operations[id];
        let step = &self.steps[place];
        let is_in_order = place > floor && step.proposed_ms >= *sent_ms;
        require(LINEARIZABLE, is_in_order, || format!("{} must follow {}", described(), self.steps[floor].dot))?;
        let before = &self.steps[place - 1].state;
        let times = self.history.clocks.times(request, step.proposed_ms, step.proposed_ms);
        let expected = (step.state.clone(), response.replies.clone());
        if results(before, request, &step.state, &times).any(|result| result == expected) {
            return Ok(place);
        }
        let invariant = diagnose(before, request, &expected, &times);
        Err(Violation::new(invariant, format!("{} changes {before:?} to {:?} at {times:?}", described(), step.state)))
    }

    fn place_read(&self, id: usize, response: &Response, floor: usize) -> Result<usize, Violation> {
        let Operation { request, sent_ms, .. } = &self.history.operations[id];
        let times = self.history.clocks.times(request, *sent_ms, response.at_ms);
        let mut invariant = LINEARIZABLE;
        let end = self.steps_until(response.at_ms).max(floor + 1);
        for (place, step) in self.steps[..end].iter().enumerate().skip(floor) {
            let state = &step.state;
            let expected = (state.clone(), response.replies.clone());
            if results(state, request, state, &times).any(|result| result == expected) {
                return Ok(place);
            }
            if invariant == LINEARIZABLE {
                invariant = diagnose(state, request, &expected, &times);
            }
        }
        let Step { dot, state, .. } = &self.steps[floor];
        Err(Violation::new(
            invariant,
            format!("no state from {dot} on explains {}: {state:?}", self.history.describe(id)),
        ))
    }

    /// The number of steps that were proposed by this time.
    fn steps_until(&self, at_ms: u64) -> usize {
        self.steps.partition_point(|step| step.proposed_ms <= at_ms)
    }

    /// Checks the steps between the response to a `WATCH` and its transaction, which has run.
    fn check_watch(&self, watch: usize, id: usize, place: usize) -> Checked {
        let Some(Response { at_ms, .. }) = self.history.response(watch) else { return Ok(()) };
        let key = self.history.request(watch).first_key();
        let wrote = self.history.response(id).is_some_and(|response| response.dot.is_some());
        for at in self.steps_until(*at_ms).max(1)..place + usize::from(!wrote) {
            let before = self.steps[at - 1].state.get(key);
            let after = self.steps[at].state.get(key);
            // The key may have been expired already when the watch began.
            let was_absent = before.is_none_or(|entry| entry.has_expired(self.history.clocks.latest_ms(*at_ms)));
            require(WATCH_SEES_CHANGES, before == after || (was_absent && after.is_none()), || {
                format!("{} runs although {} changed {key}", self.history.describe(id), self.steps[at].dot)
            })?;
        }
        Ok(())
    }

    /// Requires that each step without a reply only expires keys, or is the effect of requests with unknown outcomes.
    fn explain_other_steps(&self, copied: &BTreeSet<usize>) -> Checked {
        let operations = self.history.operations.iter().enumerate();
        let mut unknown: Vec<&Operation> = operations
            .filter(|(id, one)| matches!(one.outcome, Outcome::Unknown) && !copied.contains(id))
            .map(|(_, one)| one)
            .filter(|one| one.request.mode != Mode::Watch)
            .collect();
        let claimed: BTreeSet<usize> = self.places.values().copied().collect();
        for place in (1..self.steps.len()).filter(|place| !claimed.contains(place)) {
            let before = &self.steps[place - 1].state;
            let Step { dot, proposed_ms, state } = &self.steps[place];
            let times = |request: &Request| self.history.clocks.times(request, *proposed_ms, *proposed_ms);
            if only_expires(before, state, self.history.clocks.latest_ms(*proposed_ms)) {
                continue;
            }
            let is_in_time = |one: &Operation| one.sent_ms <= *proposed_ms && self.floors[one.responses_before] < place;
            let candidates: Vec<_> = unknown.iter().copied().enumerate().filter(|(_, one)| is_in_time(one)).collect();
            let Some(found) = explain(before, state, &times, &candidates) else {
                let is_early = only_expires(before, state, u64::MAX);
                let invariant = if is_early { LEASES_KEEP_THE_CLOCK_BOUND } else { ONE_EFFECT_PER_REQUEST };
                let problem = format!("no request explains {dot} at {proposed_ms} ms, from {before:?} to {state:?}");
                return Err(Violation::new(invariant, problem));
            };
            found.into_iter().for_each(|position| _ = unknown.remove(position));
        }
        Ok(())
    }
}

/// Finds one request, or else several with disjoint keys, whose effect is a step. Returns their numbers, the greatest
/// first.
fn explain(
    before: &State,
    after: &State,
    times: &impl Fn(&Request) -> Times,
    candidates: &[(usize, &Operation)],
) -> Option<Vec<usize>> {
    let leads_to = |one: &Operation, state: &State| {
        results(before, &one.request, state, &times(&one.request)).any(|(next, _)| next == *state)
    };
    if let Some((number, _)) = candidates.iter().find(|(_, one)| leads_to(one, after)) {
        return Some(vec![*number]);
    }
    candidates.iter().enumerate().find_map(|(position, (number, first))| {
        let middle = first.part_of_step(before, after);
        if middle == *before || !leads_to(first, &middle) {
            return None;
        }
        let later = candidates[position + 1..].iter().copied();
        // The connection does not count, because an earlier step may have taken an equal request of another one.
        let later: Vec<_> = later.filter(|(_, one)| one.has_other_keys_than(first)).collect();
        let mut numbers = explain(&middle, after, times, &later)?;
        numbers.push(*number);
        Some(numbers)
    })
}

/// The model's results at the times that matter: the first, each deadline, and each time that sets a deadline of `after`.
fn results(
    before: &State,
    request: &Request,
    after: &State,
    times: &Times,
) -> impl Iterator<Item = (State, Vec<Reply>)> {
    let reached = before.values().filter_map(|entry| entry.deadline_ms);
    let set = after.values().filter_map(|entry| entry.deadline_ms?.checked_sub(TTL_MS));
    let candidates = [*times.start()].into_iter().chain(reached).chain(set);
    candidates.filter(|time_ms| times.contains(time_ms)).map(|time_ms| model::run(before, request, time_ms))
}

/// The invariant that is broken if the model does not give the `expected` result.
fn diagnose(before: &State, request: &Request, expected: &(State, Vec<Reply>), times: &Times) -> &'static str {
    let (after, replies) = expected;
    if results(before, request, after, &ANY_TIME).any(|result| result == *expected) {
        return LEASES_KEEP_THE_CLOCK_BOUND;
    }
    let keeps_expired =
        |result: (State, Vec<Reply>)| result.1 == *replies && only_expires(after, &result.0, *times.end());
    if results(before, request, after, times).any(keeps_expired) { EXPIRED_KEY_NEVER_RETURNS } else { LINEARIZABLE }
}

/// Whether `after` is `before` without some keys that have expired by `time_ms`.
fn only_expires(before: &State, after: &State, time_ms: u64) -> bool {
    after.iter().all(|(key, entry)| before.get(key) == Some(entry))
        && before.iter().all(|(key, entry)| after.contains_key(key) || entry.has_expired(time_ms))
}
