//! What follows from what clients were told, by the promises alone.
//!
//! The heart of it is the *past* of an answer: what the node that gave it must have had. A session's token says that
//! it has all that the session has seen (promise 9), and whoever has a write has all that its writer had when it
//! wrote (promise 7). So a read's past holds what its session had been told before, and of each value that it shows
//! the write and that one's past. Happened-before, as Lamport has it (1978), over what clients can know.

use std::collections::{BTreeMap, BTreeSet};

use polyarch_crdt::{Hlc, Origin};

use super::Testimony;
use crate::client_history::{Answer, Asked, Change, ClientHistory, Key, Moment, Operation, Over, Value};

/// The clients' history, and what follows from it.
pub(super) struct Facts<'a> {
    history: &'a ClientHistory,
    /// Who put a value.
    writers: BTreeMap<&'a str, usize>,
    /// Who changed a key, and how, as far as that may have happened.
    changes: BTreeMap<&'a Key, Vec<(usize, &'a Change)>>,
    /// Who may have added to a counter.
    increments: BTreeMap<&'a Key, Vec<usize>>,
    /// Stamps that clients were told.
    stamps: BTreeMap<usize, (Hlc, Origin)>,
    times: Vec<Times>,
    pasts: Vec<Past>,
    looks: Vec<Look<'a>>,
    /// What every node has in the end.
    end: Past,
    missing: Vec<Missing>,
    clocks_agree: bool,
}

/// What a node showed of a key.
pub(super) struct Look<'a> {
    pub(super) key: &'a Key,
    pub(super) node: u32,
    /// The request; `None` in the end.
    pub(super) asked: Option<usize>,
    /// Who had put the values that it showed.
    pub(super) shown: Vec<usize>,
    /// The number that it showed, of a counter.
    pub(super) counted: Option<i128>,
    heard_at: usize,
}

/// A value that was not shown, though the node had it and nobody can have replaced it.
#[derive(Clone, Copy)]
pub(super) struct Missing {
    look: usize,
    writer: usize,
    through: Through,
}

/// How it is known that the node had it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Through {
    /// The session had written it, or seen it in the same key.
    Session,
    /// The session had seen another part of its batch, in another key.
    Batch,
    /// The session had seen what came after it.
    Effect,
    /// It was acknowledged, and all is over.
    End,
}

/// When a request was sent and answered, counted in moments.
#[derive(Clone, Copy)]
struct Times {
    asked: usize,
    heard: usize,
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

/// How they are found.
impl<'a> Facts<'a> {
    /// What follows from a testimony of which each value was written by somebody.
    pub(super) fn of(testimony: &'a Testimony<'a>) -> Self {
        let history = testimony.history;
        let len = history.operations().len();
        let mut facts = Self {
            history,
            writers: BTreeMap::new(),
            changes: BTreeMap::new(),
            increments: BTreeMap::new(),
            stamps: BTreeMap::new(),
            times: vec![Times { asked: 0, heard: usize::MAX }; len],
            pasts: vec![Past::default(); len],
            looks: Vec::new(),
            end: Past::default(),
            missing: Vec::new(),
            clocks_agree: testimony.clocks_agree,
        };
        facts.note_changes();
        let sessions = facts.follow_sessions();
        facts.follow_to_the_end(testimony, &sessions);
        facts.missing = facts.look_for_all();
        facts
    }

    fn note_changes(&mut self) {
        for (number, operation) in self.history.operations().iter().enumerate() {
            if matches!(operation.answer, Answer::Refused | Answer::Written(None)) {
                continue;
            }
            if let Answer::Written(Some((dot, hlc))) = operation.answer {
                self.stamps.insert(number, (hlc, dot.origin));
            }
            if let Asked::Increment(key) = &operation.asked {
                self.increments.entry(key).or_default().push(number);
            }
            for change in operation.asked.changes() {
                self.changes.entry(&change.key).or_default().push((number, change));
                self.writers.extend(change.put.as_deref().map(|value| (value, number)));
            }
        }
    }

    /// Works out the past of each answer; returns what each client's session has seen in the end.
    fn follow_sessions(&mut self) -> BTreeMap<usize, Past> {
        let mut sessions = BTreeMap::<usize, Past>::new();
        for (at, moment) in self.history.moments().iter().enumerate() {
            match *moment {
                Moment::BeginsSession(client) => _ = sessions.remove(&client),
                Moment::Asks(number) => {
                    self.times[number].asked = at;
                    let operation = self.operation(number);
                    if let Some(seen) = sessions.get(&operation.client).filter(|_| operation.has_token) {
                        self.pasts[number] = seen.clone();
                    }
                }
                Moment::Hears(number) => {
                    self.times[number].heard = at;
                    self.hear(number, at);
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

    /// Takes in what an answer shows.
    fn hear(&mut self, number: usize, heard_at: usize) {
        let operation = self.operation(number);
        let (node, asked) = (operation.node, Some(number));
        let look = |key, shown| Look { key, node, asked, shown, counted: None, heard_at };
        match (&operation.asked, &operation.answer) {
            (Asked::Get(key), Answer::Shown(values)) => {
                let shown = self.note_values(values);
                let mut past = std::mem::take(&mut self.pasts[number]);
                self.join_writers(&mut past, &shown);
                self.pasts[number] = past;
                self.looks.push(look(key, shown));
            }
            (Asked::Get(key), Answer::Counted(number)) => {
                self.looks.push(Look { counted: Some(*number), ..look(key, Vec::new()) });
            }
            (Asked::Write(changes), Answer::Written(None)) => {
                // There was nothing to delete.
                let of_all = changes.iter().filter(|change| change.over == Over::Held || change.key.is_lww());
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

    /// Works out what all nodes have in the end: what was acknowledged, but for what a fault destroyed, and what the
    /// sessions have seen that are served.
    fn follow_to_the_end(&mut self, testimony: &'a Testimony<'a>, sessions: &BTreeMap<usize, Past>) {
        let mut end = Past::default();
        for (number, operation) in self.history.operations().iter().enumerate() {
            if let Answer::Written(Some((dot, _))) = &operation.answer
                && !testimony.destroyed.contains(dot)
            {
                self.join_writers(&mut end, &[number]);
            }
        }
        let is_served = |client: &usize| testimony.sessions.get(client).is_some_and(BTreeSet::is_empty);
        sessions.iter().filter(|(client, _)| is_served(client)).for_each(|(_, seen)| end.join(seen));
        // All nodes answer alike.
        for last in testimony.ends.iter().take(1) {
            for (key, values) in &last.shown {
                let shown = self.note_values(values);
                self.join_writers(&mut end, &shown);
                let (node, heard_at) = (last.node, usize::MAX);
                self.looks.push(Look { key, node, asked: None, shown, counted: None, heard_at });
            }
            for (key, number) in &last.counted {
                let (node, counted) = (last.node, Some(*number));
                self.looks.push(Look { key, node, asked: None, shown: Vec::new(), counted, heard_at: usize::MAX });
            }
        }
        self.end = end;
    }

    /// Looks for every value of `mv` keys wherever it should be seen.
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

    /// How it is known that the node had a value when it showed a key.
    fn through(&self, look: &Look<'_>, writer: usize) -> Through {
        let Some(asked) = look.asked else { return Through::End };
        let client = self.operation(asked).client;
        let earlier = self.looks.iter().filter(|earlier| self.goes_on_from(look, earlier));
        let is_own = |earlier: &&Look<'_>| earlier.asked.is_some_and(|asked| self.operation(asked).client == client);
        let mut seen = earlier.filter(is_own).filter(|earlier| earlier.shown.contains(&writer)).map(|look| look.key);
        match self.operation(writer).client == client || seen.clone().any(|key| key == look.key) {
            true => Through::Session,
            false if seen.next().is_some() => Through::Batch,
            false => Through::Effect,
        }
    }

    /// What a node may have had of a key and need not show any more: somebody may have replaced it who had it in view,
    /// and somebody that one, and so on up to a delete or to what is shown. Followed from there back, each change once.
    fn may_be_gone(&self, look: &Look<'_>) -> Past {
        let is_last = |by: usize, change: &Change| change.put.is_none() || look.shown.contains(&by);
        let mut rest = self.changes(look.key).to_vec();
        rest.retain(|(by, _)| self.was_asked_before(*by, look));
        let mut open: Vec<_> = rest.iter().copied().filter(|(by, change)| is_last(*by, change)).collect();
        let mut gone = Past::default();
        // The newest first: it may have replaced the most.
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
        let may_have_met = by != of && self.times[of].asked < self.times[by].heard && !self.came_before(by, of);
        may_have_met
            && match change.over {
                Over::Shown(read) => self.showed(read, of),
                Over::Nothing => false,
                Over::Held => true,
            }
    }

    /// Whether a read had shown what a request put.
    fn showed(&self, read: usize, writer: usize) -> bool {
        match &self.operation(read).answer {
            Answer::Shown(values) => values.iter().any(|value| self.writers.get(value.text.as_str()) == Some(&writer)),
            _ => false,
        }
    }
}

/// What judges ask.
impl<'a> Facts<'a> {
    /// A request, by its number.
    pub(super) fn operation(&self, number: usize) -> &'a Operation {
        &self.history.operations()[number]
    }

    /// Whatever may have changed a key, in the order in which it was asked for.
    pub(super) fn changes(&self, key: &Key) -> &[(usize, &'a Change)] {
        self.changes.get(key).map_or(&[], Vec::as_slice)
    }

    /// Whoever may have added 1 to a counter, in the order in which they asked.
    pub(super) fn increments(&self, key: &Key) -> &[usize] {
        self.increments.get(key).map_or(&[], Vec::as_slice)
    }

    /// All that nodes showed, in order; behind that what they show in the end.
    pub(super) fn looks(&self) -> &[Look<'a>] {
        &self.looks
    }

    /// Values that were not shown and should have been, as far as it is known in this way that the node had them.
    pub(super) fn missing(&self, through: Through) -> impl Iterator<Item = (&Look<'a>, usize)> {
        let missing = self.missing.iter().filter(move |missing| missing.through == through);
        missing.map(|missing| (&self.looks[missing.look], missing.writer))
    }

    /// What the node had that showed a key.
    pub(super) fn past(&self, look: &Look<'_>) -> &Past {
        look.asked.map_or(&self.end, |asked| &self.pasts[asked])
    }

    /// Whether the node had all that another one had when it showed a key earlier.
    pub(super) fn goes_on_from(&self, look: &Look<'_>, earlier: &Look<'_>) -> bool {
        earlier.asked.is_some_and(|asked| self.past(look).has(asked))
    }

    /// Whether a request was sent before an answer came.
    pub(super) fn was_asked_before(&self, number: usize, look: &Look<'_>) -> bool {
        self.times[number].asked < look.heard_at
    }

    /// Whether a write was there where another one was made, and before it.
    pub(super) fn came_before(&self, earlier: usize, later: usize) -> bool {
        self.pasts[later].has(earlier)
    }

    /// Whether a change replaced what another request put, wherever both are.
    pub(super) fn surely_replaces(&self, by: usize, change: &Change, of: usize) -> bool {
        let had_it = by != of && self.came_before(of, by);
        match change.over {
            Over::Shown(read) => self.showed(read, of) || (change.key.is_lww() && had_it),
            Over::Nothing => change.key.is_lww() && had_it,
            Over::Held => had_it,
        }
    }

    /// A write's stamp and origin, if any client was told.
    pub(super) fn stamp(&self, writer: usize) -> Option<(Hlc, Origin)> {
        self.stamps.get(&writer).copied()
    }

    /// Whether stamps follow on what a node had, because no clock was far off.
    pub(super) fn clocks_agree(&self) -> bool {
        self.clocks_agree
    }

    /// What a request put into a key.
    pub(super) fn value(&self, writer: usize, key: &Key) -> Option<&'a str> {
        let change = self.operation(writer).asked.changes().iter().find(|change| change.key == *key);
        change.and_then(|change| change.put.as_deref())
    }

    /// The same in words, with who asked for it.
    pub(super) fn words(&self, writer: usize, key: &Key) -> String {
        let Operation { client, node, at_us, .. } = self.operation(writer);
        let what = self.value(writer, key).unwrap_or("a delete");
        format!("{what} (request {writer}, client {client} to node {node} at {} ms)", at_us / 1_000)
    }
}
