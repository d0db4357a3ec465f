//! Which of a key's deadlines pass, and what they remove.
//!
//! A deadline acts like a `DEL` at that moment, unless a concurrent [lifetime](polyarch_crdt::lifetime) extends it. It removes the
//! values whose timestamps are up to its *cutoff*. The *horizon* is the latest cutoff that has a later write. It follows
//! from stored timestamps, so it is the same for every reader. Older values are hidden until the sweeper deletes them.
//!
//! A write that replaces such a deadline moves it to [`Part::Passed`], because an older write can still arrive. It keeps
//! the whole lifetime, because an extension can still arrive too.

use polyarch_crdt::expiry::NEVER;
use polyarch_crdt::lifetime::{History, Lifetime};
use polyarch_crdt::{Dot, Hlc, Sibling, seeded_bug};
use serde::{Deserialize, Serialize};

use crate::records::draft::{Draft, Part, decode};

/// The most deadlines in [`Part::Passed`]. An older one matters only if all of these turn out to be extended.
const PASSED_MAX: usize = 4;
/// The latest time that a timestamp can hold.
const MILLIS_MAX: u64 = (1 << 48) - 1;

/// A value of [`Part::Ttl`], as 0.3 stores it.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct Ttl {
    pub(crate) deadline_ms: u64,
    pub(crate) subject: Subject,
}

/// The value that a deadline was set for.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) enum Subject {
    /// A hash, a set, or a counter without a string.
    Key,
    /// The string of the deadline's own write set.
    OwnString,
    String(Dot),
}

/// What follows a [`Ttl`] since level 4.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Details {
    pub(crate) at_ms: u64,
    pub(crate) earlier: History,
    /// The strings that the writer had in addition to the subject.
    pub(crate) other_strings: Vec<Dot>,
    /// The latest timestamp of the writer's values, if it is ahead of the writer's own.
    pub(crate) seen: Option<Hlc>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Deadline {
    lifetime: Lifetime,
    cutoff: Hlc,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Source {
    Ttl(Dot),
    Passed,
    /// A string without a deadline.
    String,
    /// A deadline by the rules of 0.3, or a kept one.
    Assumed,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    /// Another lifetime extends it.
    Extended,
    /// It is up to the horizon.
    Past,
    /// It removes all current values, once the reader's clock reaches it.
    Pending,
}

#[derive(Debug)]
struct Entry {
    deadline: Deadline,
    source: Source,
    state: State,
}

/// The deadlines of a head. It is empty if they are all in the format of 0.3, whose rules then apply.
#[derive(Debug, Default)]
pub(crate) struct Timeline(Vec<Entry>);

impl Ttl {
    pub(crate) fn string(self, stored: &Sibling) -> Option<Dot> {
        match self.subject {
            Subject::Key => None,
            Subject::OwnString => Some(stored.dot),
            Subject::String(dot) => Some(dot),
        }
    }
}

impl Deadline {
    /// `seen` is the latest timestamp of the values that are known to precede the deadline. If a clock is ahead, it can
    /// be later than the deadline itself.
    fn new(deadline_ms: u64, history: History, seen: Hlc) -> Self {
        let last_before = Hlc::new(deadline_ms.saturating_sub(1).min(MILLIS_MAX), u16::MAX);
        Self { lifetime: Lifetime::new(deadline_ms, history), cutoff: last_before.max(seen) }
    }
}

impl Timeline {
    pub(crate) fn of(draft: &Draft) -> Self {
        // With the seeded bug, the rules of 0.3 apply, under which only the kept copy protects a deadline.
        if (draft.record.fields().len() == 1 && draft.has(Part::Value)) || seeded_bug("deadline-not-kept") {
            return Self::default();
        }
        let mut deadlines = Vec::new();
        let mut stated_strings = Vec::new();
        let mut has_details = false;
        for (stored, ttl) in draft.decoded::<Ttl>(Part::Ttl) {
            let mut seen = written_under(draft, ttl.deadline_ms).max(stored.hlc);
            let mut history = History::unknown(stored);
            stated_strings.extend(ttl.string(stored));
            if let Some((_, details)) = decode::<(Ttl, Details)>(stored) {
                has_details = true;
                seen = seen.max(details.seen.unwrap_or_default());
                history = details.earlier.with(details.at_ms, stored.dot);
                stated_strings.extend(details.other_strings);
            }
            deadlines.push((Deadline::new(ttl.deadline_ms, history, seen), Source::Ttl(stored.dot)));
        }
        if !has_details && !draft.has(Part::Passed) {
            return Self::default();
        }
        let passed = draft.decoded::<Vec<Deadline>>(Part::Passed).flat_map(|(_, passed)| passed);
        deadlines.extend(passed.map(|deadline| (deadline, Source::Passed)));
        for string in draft.get(Part::Value).iter().filter(|string| !stated_strings.contains(&string.dot)) {
            deadlines.push((Deadline::new(NEVER, history_of_string(draft, string), string.hlc), Source::String));
        }
        Self::classify(deadlines, draft.latest_write())
    }

    fn classify(deadlines: Vec<(Deadline, Source)>, latest_write: Hlc) -> Self {
        let state = |(deadline, source): &(Deadline, Source)| {
            // If clocks differ, a longer lifetime can be over before a write that the shorter one covers.
            let covers_as_much = |other: &Deadline| other.cutoff >= deadline.cutoff.min(latest_write);
            if deadlines.iter().any(|(other, _)| covers_as_much(other) && other.lifetime.extends(&deadline.lifetime)) {
                State::Extended
            } else if *source == Source::Passed || deadline.cutoff < latest_write {
                State::Past
            } else {
                State::Pending
            }
        };
        let states: Vec<State> = deadlines.iter().map(state).collect();
        let entries = deadlines.into_iter().zip(states);
        Self(entries.map(|((deadline, source), state)| Entry { deadline, source, state }).collect())
    }

    /// Whether the rules of 0.3 apply instead.
    pub(crate) fn is_released_format(&self) -> bool {
        self.0.iter().all(|entry| entry.source == Source::Assumed)
    }

    /// Values up to this timestamp are hidden.
    pub(crate) fn horizon(&self) -> Option<Hlc> {
        self.in_state(State::Past).map(|deadline| deadline.cutoff).max()
    }

    /// The deadline of the values after the horizon, if any lifetime is stated for them.
    pub(crate) fn deadline_ms(&self) -> Option<u64> {
        self.in_state(State::Pending).map(|deadline| deadline.lifetime.deadline_ms).min()
    }

    /// Adds the deadline that applies if no lifetime is stated, so that it too can pass.
    pub(crate) fn assume(&mut self, deadline_ms: u64, draft: &Draft) {
        let deadline = Deadline::new(deadline_ms, History::default(), draft.latest_write());
        self.0.push(Entry { deadline, source: Source::Assumed, state: State::Pending });
    }

    /// The time of a new statement. It must not seem to be in time for a deadline that its writer found to be past.
    pub(crate) fn statement_ms(&self, now_ms: u64) -> u64 {
        self.in_state(State::Past).map(|deadline| deadline.lifetime.deadline_ms).fold(now_ms, u64::max)
    }

    /// What a new statement stores of the key's current lifetime.
    pub(crate) fn history(&self, draft: &Draft) -> History {
        if !self.is_released_format() {
            let current = self.0.iter().filter(|entry| !self.is_obsolete(entry));
            return History::continuing(current.map(|entry| &entry.deadline.lifetime));
        }
        let stated = draft.get(Part::Ttl).iter().map(History::unknown);
        let strings = draft.get(Part::Value).iter().map(|string| history_of_string(draft, string));
        let lifetimes: Vec<_> = stated.chain(strings).map(|history| Lifetime::new(NEVER, history)).collect();
        History::continuing(&lifetimes)
    }

    /// Moves the deadlines that are past or have passed by `now_ms` to [`Part::Passed`]. `timestamp` is at most that of
    /// the write, which the horizon must not hide even if it comes from a clock that is far ahead.
    pub(crate) fn retire(&mut self, draft: &mut Draft, now_ms: u64, timestamp: Hlc) {
        let mut is_changed = false;
        for entry in &mut self.0 {
            if entry.state == State::Pending && entry.deadline.lifetime.deadline_ms <= now_ms {
                entry.state = State::Past;
            }
            if entry.state == State::Past && entry.deadline.cutoff >= timestamp {
                entry.deadline.cutoff = Hlc::new(timestamp.millis().saturating_sub(1), u16::MAX);
                is_changed = true;
            }
            is_changed |= (entry.state == State::Past) != (entry.source == Source::Passed);
        }
        if !is_changed {
            return;
        }
        let mut passed: Vec<Deadline> = self.in_state(State::Past).cloned().collect();
        passed.sort_by_key(|deadline| deadline.cutoff);
        passed.dedup();
        passed.drain(..passed.len().saturating_sub(PASSED_MAX));
        self.remove_past(draft);
        if !passed.is_empty() {
            draft.put_encoded(Part::Passed, &passed);
        }
        self.0.extend(passed.into_iter().map(|deadline| Entry {
            deadline,
            source: Source::Passed,
            state: State::Past,
        }));
    }

    /// Whether there is something to [remove](Timeline::remove_past) once all writes before `now_ms` have arrived.
    pub(crate) fn has_past_before(&self, now_ms: u64) -> bool {
        let mut obsolete = self.0.iter().filter(|entry| self.is_obsolete(entry)).peekable();
        obsolete.peek().is_some() && obsolete.all(|entry| entry.deadline.cutoff.millis() < now_ms)
    }

    /// Removes the deadlines up to the horizon. The values that they hide must be gone, or they would return.
    pub(crate) fn remove_past(&mut self, draft: &mut Draft) {
        let obsolete: Vec<Source> =
            self.0.iter().filter(|entry| self.is_obsolete(entry)).map(|entry| entry.source).collect();
        draft.remove_if(Part::Ttl, |stored| obsolete.contains(&Source::Ttl(stored.dot)));
        draft.remove(Part::Passed);
        self.0.retain(|entry| !obsolete.contains(&entry.source));
    }

    /// Forgets the current lifetime, whose statements the caller has removed.
    pub(crate) fn end_lifetime(&mut self) {
        self.0.retain(|entry| entry.source == Source::Passed);
    }

    fn is_obsolete(&self, entry: &Entry) -> bool {
        let ends_no_later = |past: &Deadline| entry.deadline.cutoff <= past.cutoff;
        match entry.state {
            State::Past => true,
            State::Extended => entry.source == Source::Passed || self.in_state(State::Past).any(ends_no_later),
            State::Pending => false,
        }
    }

    fn in_state(&self, state: State) -> impl Iterator<Item = &Deadline> {
        self.0.iter().filter(move |entry| entry.state == state).map(|entry| &entry.deadline)
    }
}

/// A `SET` without a deadline is a statement too, at the time of its timestamp. An uncommitted one has no time yet.
fn history_of_string(draft: &Draft, string: &Sibling) -> History {
    if string.dot == draft.own { History::default() } else { History::default().with(string.hlc.millis(), string.dot) }
}

/// The latest timestamp of the totals and markers whose writers knew that `deadline_ms` had not passed.
fn written_under(draft: &Draft, deadline_ms: u64) -> Hlc {
    let under = draft.decoded::<u64>(Part::Kept).filter(|(_, kept_ms)| *kept_ms <= deadline_ms);
    under.map(|(kept, _)| kept.hlc).max().unwrap_or_default()
}
