//! The facts that follow from the responses to clients and from the promises alone.
//!
//! The central concept is the *past* of a response: the writes that the responding node must have had. A session token
//! guarantees that the node has everything that the session has seen (promise 9), and a node with a write has
//! everything that the writer had (promise 7). A read's past therefore contains the session's earlier responses, and
//! for each returned value the write and its past. This is Lamport's happened-before relation (1978), restricted to
//! what clients can know.

use std::collections::{BTreeMap, BTreeSet};

use polyarch_crdt::{Hlc, Origin};

use super::CheckerInput;
use crate::client_history::{Answer, Asked, Change, ClientHistory, Key, Moment, Operation, Over, Value};

/// The clients' history, and what follows from it.
pub(super) struct Facts<'a> {
    history: &'a ClientHistory,
    /// The request that put each value.
    writers: BTreeMap<&'a str, usize>,
    /// The requests that may have changed each key, with their changes.
    changes: BTreeMap<&'a Key, Vec<(usize, &'a Change)>>,
    /// The requests that may have incremented each counter.
    increments: BTreeMap<&'a Key, Vec<usize>>,
    /// The timestamps that clients received.
    stamps: BTreeMap<usize, (Hlc, Origin)>,
    times: Vec<Times>,
    pasts: Vec<Past>,
    looks: Vec<Observation<'a>>,
    /// What every node has in the end.
    end: Past,
    missing: Vec<Missing>,
    clocks_agree: bool,
}

/// A node's response for one key.
pub(super) struct Observation<'a> {
    pub(super) key: &'a Key,
    pub(super) node: u32,
    /// The request, or `None` for the final read.
    pub(super) asked: Option<usize>,
    /// The requests that put the returned values.
    pub(super) shown: Vec<usize>,
    /// The returned value of a counter.
    pub(super) counted: Option<i128>,
    answered_at: usize,
}

/// A value that was not returned, although the node had it and no write can have replaced it.
#[derive(Clone, Copy)]
pub(super) struct Missing {
    look: usize,
    writer: usize,
    through: Through,
}

/// The evidence that the node had a value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Through {
    /// The session had written it, or seen it in the same key.
    Session,
    /// The session had seen another part of its batch, in another key.
    Batch,
    /// The session had seen a write that depends on it.
    Effect,
    /// It was acknowledged, and the run has ended.
    End,
}

/// When a request was sent and answered, counted in moments.
#[derive(Clone, Copy)]
struct Times {
    asked: usize,
    answered: usize,
}

/// A set of requests.
#[derive(Debug, Clone, Default)]
pub(super) struct Past(Vec<u64>);

impl Past {
    fn add(&mut self, number: usize) {
        let word = number / 64;
        if self.0.len() <= word {
            self.0.resize(word + 1, 0);
        }
        self.0[word] |= 1 << (number % 64);
    }

    fn join(&mut self, other: &Self) {
        if self.0.len() < other.0.len() {
            self.0.resize(other.0.len(), 0);
        }
        self.0.iter_mut().zip(&other.0).for_each(|(word, more)| *word |= more);
    }

    pub(super) fn has(&self, number: usize) -> bool {
        self.0.get(number / 64).is_some_and(|word| word >> (number % 64) & 1 == 1)
    }
}

/// Deriving the facts.
impl<'a> Facts<'a> {
    /// Derives the facts. Every value in the input must have a writer.
    pub(super) fn of(input: &'a CheckerInput<'a>) -> Self {
        let history = input.history;
        let len = history.operations().len();
        let mut facts = Self {
            history,
            writers: BTreeMap::new(),
            changes: BTreeMap::new(),
            increments: BTreeMap::new(),
            stamps: BTreeMap::new(),
            times: vec![Times { asked: 0, answered: usize::MAX }; len],
            pasts: vec![Past::default(); len],
            looks: Vec::new(),
            end: Past::default(),
            missing: Vec::new(),
            clocks_agree: input.clocks_agree,
        };
        facts.note_changes();
        let sessions = facts.follow_sessions();
        facts.follow_to_the_end(input, &sessions);
        facts.missing = facts.look_for_all();
        facts
    }

    fn note_changes(&mut self) {
        for (number, operation) in self.history.operations().iter().enumerate() {
            if operation.answer == Answer::Refused {
                continue;
            }
            if let Answer::Written(Some((dot, hlc))) = operation.answer {
                self.stamps.insert(number, (hlc, dot.origin));
            }
            let has_gtid = operation.answer != Answer::Written(None);
            if let Asked::Increment(key) = &operation.asked
                && has_gtid
            {
                self.increments.entry(key).or_default().push(number);
            }
            // A blind delete in `lww` also hides the earlier values that its node has yet to receive.
            let has_effect = |change: &&Change| has_gtid || (change.key.is_lww() && change.over == Over::Held);
            for change in operation.asked.changes().iter().filter(has_effect) {
                self.changes.entry(&change.key).or_default().push((number, change));
                self.writers.extend(change.put.as_deref().map(|value| (value, number)));
            }
        }
    }

    /// Computes the past of each response. Returns what each client's session has seen at the end.
    fn follow_sessions(&mut self) -> BTreeMap<usize, Past> {
        let mut sessions = BTreeMap::<usize, Past>::new();
        for (at, moment) in self.history.moments().iter().enumerate() {
            match *moment {
                Moment::BeginsSession(client) => _ = sessions.remove(&client),
                Moment::Sends(number) => {
                    self.times[number].asked = at;
                    let operation = self.operation(number);
                    if let Some(seen) = sessions.get(&operation.client).filter(|_| operation.has_token) {
                        self.pasts[number] = seen.clone();
                    }
                }
                Moment::Receives(number) => {
                    self.times[number].answered = at;
                    self.note_response(number, at);
                    let operation = self.operation(number);
                    if !matches!(operation.answer, Answer::Unknown | Answer::Refused) {
                        let seen = sessions.entry(operation.client).or_default();
                        seen.join(&self.pasts[number]);
                        seen.add(number);
                    }
                }
            }
        }
        sessions
    }

    /// Records the contents of a response.
    fn note_response(&mut self, number: usize, answered_at: usize) {
        let operation = self.operation(number);
        let (node, asked) = (operation.node, Some(number));
        let look = |key, shown| Observation { key, node, asked, shown, counted: None, answered_at };
        match (&operation.asked, &operation.answer) {
            (Asked::Get(key), Answer::Shown(values)) => {
                let shown = self.note_values(values);
                let mut past = std::mem::take(&mut self.pasts[number]);
                self.join_writers(&mut past, &shown);
                self.pasts[number] = past;
                self.looks.push(look(key, shown));
            }
            (Asked::Get(key), Answer::Counted(number)) => {
                self.looks.push(Observation { counted: Some(*number), ..look(key, Vec::new()) });
            }
            (Asked::Write(changes), Answer::Written(None)) => {
                // There was nothing to delete.
                let of_all = changes.iter().filter(|change| change.over == Over::Held);
                self.looks.extend(of_all.map(|change| look(&change.key, Vec::new())));
            }
            _ => {}
        }
    }

    /// The writers of values.
    fn note_values(&mut self, values: &[Value]) -> Vec<usize> {
        let mut writers = Vec::with_capacity(values.len());
        for value in values {
            if let Some(writer) = self.writers.get(value.text.as_str()).copied() {
                self.stamps.insert(writer, (value.hlc, value.dot.origin));
                writers.push(writer);
            }
        }
        writers
    }

    fn join_writers(&self, past: &mut Past, writers: &[usize]) {
        for writer in writers {
            past.add(*writer);
            past.join(&self.pasts[*writer]);
        }
    }

    /// Computes what all nodes must have at the end: the acknowledged writes that no fault destroyed, and everything
    /// that the served sessions have seen.
    fn follow_to_the_end(&mut self, input: &'a CheckerInput<'a>, sessions: &BTreeMap<usize, Past>) {
        let mut end = Past::default();
        for (number, operation) in self.history.operations().iter().enumerate() {
            if let Answer::Written(Some((dot, _))) = &operation.answer
                && !input.destroyed.contains(dot)
            {
                self.join_writers(&mut end, &[number]);
            }
        }
        let is_served = |client: &usize| input.sessions.get(client).is_some_and(BTreeSet::is_empty);
        sessions.iter().filter(|(client, _)| is_served(client)).for_each(|(_, seen)| end.join(seen));
        // All nodes return the same, so one is enough.
        for last in input.ends.iter().take(1) {
            for (key, values) in &last.shown {
                let shown = self.note_values(values);
                self.join_writers(&mut end, &shown);
                let (node, answered_at) = (last.node, usize::MAX);
                self.looks.push(Observation { key, node, asked: None, shown, counted: None, answered_at });
            }
            for (key, number) in &last.counted {
                let (node, counted) = (last.node, Some(*number));
                self.looks.push(Observation {
                    key,
                    node,
                    asked: None,
                    shown: Vec::new(),
                    counted,
                    answered_at: usize::MAX,
                });
            }
        }
        self.end = end;
    }

    /// Looks for each value of the `mv` keys in every response that should have it.
    fn look_for_all(&self) -> Vec<Missing> {
        let mut missing = Vec::new();
        for (at, look) in self.looks.iter().enumerate().filter(|(_, look)| !look.key.is_lww()) {
            let past = self.past(look);
            let had = |(writer, change): &&(usize, &Change)| change.put.is_some() && past.has(*writer);
            let mut unseen =
                self.changes(look.key).iter().filter(had).filter(|(w, _)| !look.shown.contains(w)).peekable();
            if unseen.peek().is_none() {
                continue;
            }
            let gone = self.may_be_gone(look);
            for (writer, _) in unseen {
                if !gone.has(*writer) {
                    missing.push(Missing { look: at, writer: *writer, through: self.through(look, *writer) });
                }
            }
        }
        missing
    }

    /// The evidence that the node had a value when it returned a key.
    fn through(&self, look: &Observation<'_>, writer: usize) -> Through {
        let Some(asked) = look.asked else { return Through::End };
        let client = self.operation(asked).client;
        let earlier = self.looks.iter().filter(|earlier| self.includes_response(look, earlier));
        let is_own =
            |earlier: &&Observation<'_>| earlier.asked.is_some_and(|asked| self.operation(asked).client == client);
        let mut seen = earlier.filter(is_own).filter(|earlier| earlier.shown.contains(&writer)).map(|look| look.key);
        match self.operation(writer).client == client || seen.clone().any(|key| key == look.key) {
            true => Through::Session,
            false if seen.next().is_some() => Through::Batch,
            false => Through::Effect,
        }
    }

    /// The values of a key that a node may have had and need not return: those that a chain of possible replacements
    /// connects to a delete or to a returned value. The search follows the chains backwards, and visits each change
    /// once.
    fn may_be_gone(&self, look: &Observation<'_>) -> Past {
        let is_last = |by: usize, change: &Change| change.put.is_none() || look.shown.contains(&by);
        let mut rest = self.changes(look.key).to_vec();
        rest.retain(|(by, _)| self.was_asked_before(*by, look));
        let mut open: Vec<_> = rest.iter().copied().filter(|(by, change)| is_last(*by, change)).collect();
        let mut gone = Past::default();
        // Start with the newest change, which may have replaced the most.
        while let Some((by, change)) = open.pop() {
            rest.retain(|(of, replaced)| {
                let is_replaced = self.may_replace(by, change, *of);
                if is_replaced {
                    gone.add(*of);
                    if !is_last(*of, replaced) {
                        open.push((*of, *replaced));
                    }
                }
                !is_replaced
            });
        }
        gone
    }

    /// Whether a change of an `mv` key may have replaced what another request put.
    fn may_replace(&self, by: usize, change: &Change, of: usize) -> bool {
        let may_have_met = by != of && self.times[of].asked < self.times[by].answered && !self.came_before(by, of);
        may_have_met
            && match change.over {
                Over::Shown(read) => self.showed(read, of),
                Over::Nothing => false,
                Over::Held => true,
            }
    }

    /// Whether a read returned the value of a request.
    fn showed(&self, read: usize, writer: usize) -> bool {
        match &self.operation(read).answer {
            Answer::Shown(values) => values.iter().any(|value| self.writers.get(value.text.as_str()) == Some(&writer)),
            _ => false,
        }
    }
}

/// Queries for the checkers.
impl<'a> Facts<'a> {
    /// A request, by its number.
    pub(super) fn operation(&self, number: usize) -> &'a Operation {
        &self.history.operations()[number]
    }

    /// The requests that may have changed a key, in the order in which they were sent.
    pub(super) fn changes(&self, key: &Key) -> &[(usize, &'a Change)] {
        self.changes.get(key).map_or(&[], Vec::as_slice)
    }

    /// The requests that may have added 1 to a counter, in the order in which they were sent.
    pub(super) fn increments(&self, key: &Key) -> &[usize] {
        self.increments.get(key).map_or(&[], Vec::as_slice)
    }

    /// All responses for keys in order, followed by the final reads.
    pub(super) fn looks(&self) -> &[Observation<'a>] {
        &self.looks
    }

    /// The values that should have been returned and were not, for one kind of evidence.
    pub(super) fn missing(&self, through: Through) -> impl Iterator<Item = (&Observation<'a>, usize)> {
        let missing = self.missing.iter().filter(move |missing| missing.through == through);
        missing.map(|missing| (&self.looks[missing.look], missing.writer))
    }

    /// The past of a response.
    pub(super) fn past(&self, look: &Observation<'_>) -> &Past {
        look.asked.map_or(&self.end, |asked| &self.pasts[asked])
    }

    /// Whether the past of a response includes an earlier response.
    pub(super) fn includes_response(&self, look: &Observation<'_>, earlier: &Observation<'_>) -> bool {
        earlier.asked.is_some_and(|asked| self.past(look).has(asked))
    }

    /// Whether a request was sent before a response arrived.
    pub(super) fn was_asked_before(&self, number: usize, look: &Observation<'_>) -> bool {
        self.times[number].asked < look.answered_at
    }

    /// Whether the node of the later write already had the earlier one.
    pub(super) fn came_before(&self, earlier: usize, later: usize) -> bool {
        self.pasts[later].has(earlier)
    }

    /// Whether a change replaces the value of another request on every node that has both. In `lww`, it is enough that the
    /// value loses for good.
    pub(super) fn surely_replaces(&self, by: usize, change: &Change, of: usize) -> bool {
        let had_it = by != of && self.came_before(of, by);
        let outranks_it = had_it && change.key.is_lww() && change.put.is_some() && self.clocks_agree;
        match change.over {
            Over::Shown(read) => self.showed(read, of) || outranks_it,
            Over::Nothing => outranks_it,
            Over::Held => had_it,
        }
    }

    /// A write's timestamp and origin, if any client received them.
    pub(super) fn stamp(&self, writer: usize) -> Option<(Hlc, Origin)> {
        self.stamps.get(&writer).copied()
    }

    /// Whether timestamps follow causality, because no clock was far off.
    pub(super) fn clocks_agree(&self) -> bool {
        self.clocks_agree
    }

    /// What a request put into a key.
    pub(super) fn value(&self, writer: usize, key: &Key) -> Option<&'a str> {
        let change = self.operation(writer).asked.changes().iter().find(|change| change.key == *key);
        change.and_then(|change| change.put.as_deref())
    }

    /// Describes that value and its request.
    pub(super) fn words(&self, writer: usize, key: &Key) -> String {
        let Operation { client, node, at_us, .. } = self.operation(writer);
        let what = self.value(writer, key).unwrap_or("a delete");
        format!("{what} (request {writer}, client {client} to node {node} at {} ms)", at_us / 1_000)
    }
}
