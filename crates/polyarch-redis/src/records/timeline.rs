//! Which of a key's deadlines pass, and what they remove.
//!
//! A deadline passes when the reader's wall clock reaches it, unless a concurrent [lifetime](polyarch_crdt::lifetime)
//! extends it. It then hides the values that [precede](super::horizon) it, until the sweeper deletes them.
//!
//! A write replaces only deadlines that have not passed. The others stay as they are, because an older write can still
//! arrive, and so can a renewal of the [values that they hide](super::expired). (Rejected: a copy of such a deadline. A site
//! that had replaced the original in time would not remove the copy.)
//!
//! # Rules
//!
//! 1. Each `SET`, `EXPIRE` and `PERSIST` is a *statement*. It replaces the deadlines that its node has, and stores the
//!    times of up to seven of their statements as its `History`. A string without a deadline is a statement of an
//!    unlimited lifetime, and stores nothing.
//! 2. A lifetime *extends* a shorter one if it has a statement from before the shorter deadline, and that statement is
//!    not in the shorter one's `History`. (Rejected: storing only the start of each lifetime. A renewal would then
//!    revive a key that another site had shortened, because both lifetimes start with the same `SET`.)
//! 3. A deadline *covers* the values that are known to precede it. The first deadline that covers all strings, totals
//!    and markers of the head is the key's deadline. The *horizon* is the latest passed deadline that covers only some.
//!    Reads hide the strings, totals and elements that the horizon covers.
//! 4. A statement or the creation of the key supersedes the deadlines that have not passed. Passed deadlines keep their
//!    dots, so a site that replaced one in time removes it at all sites.
//! 5. Without a stated lifetime, totals and markers have their latest *kept* deadline: each of their writes copies the
//!    key's deadline into the field `kept`. If a write replaces a value that has a later deadline, and no statement has
//!    seen that value, the write keeps the later deadline instead.
//!
//! Release 0.3 wrote deadlines without a `History`. If all deadlines of a head have that form,
//! the rules of 0.3 apply, which `head.rs` describes.

use polyarch_crdt::expiry::{EARLY_MS_MAX, NEVER};
use polyarch_crdt::lifetime::{History, Lifetime, dropped_lifetimes};
use polyarch_crdt::{Dot, Hlc, Origin, Sibling, seeded_bug};
use serde::{Deserialize, Serialize};

use crate::records::draft::{Draft, decode};
use crate::records::ended::{Ended, LastWrites};
use crate::records::horizon::{Bound, Horizon, Undated, hides};
use crate::records::part::Part;

/// The most passed deadlines that a delete leaves. An older one matters only if all of these turn out to be extended.
const PASSED_MAX: usize = 4;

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
    /// The latest timestamp of the writer's values, if it is ahead of the writer's own. [`Writers`] replaces it.
    pub(crate) seen: Option<Hlc>,
}

/// What follows the [`Details`] since 0.5: the latest timestamp that the writer's head had of each other server, and of its
/// own if that is later than the statement.
pub(crate) type Writers = Vec<(u32, Hlc)>;

/// What follows the [`Writers`] since 0.9: the latest undated timestamp that the writer's head had of each origin.
pub(crate) type UndatedWriters = Vec<(Origin, Hlc)>;

/// What follows a [`Ttl`], as far as the writer's release stores it.
struct Statement {
    details: Details,
    writers: Option<Writers>,
    undated_writers: Option<UndatedWriters>,
}

/// An item of [`Part::Passed`], which only 0.4 writes.
#[derive(Debug, Deserialize)]
struct Passed {
    lifetime: Lifetime,
    cutoff: Hlc,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    /// Another lifetime extends it.
    Extended,
    /// The key was written after it, so it removes only a part of the values.
    Ended,
    /// It removes all values.
    Current,
}

#[derive(Debug)]
struct Entry {
    lifetime: Lifetime,
    /// Where it is stored. `None` for a string without a deadline.
    source: Option<(Part, Dot)>,
    /// The timestamp up to which 0.4 applies it to all values. `None` without [`Details`].
    cutoff: Option<Hlc>,
    state: State,
}

/// The deadlines of a head at one time. It is empty if they are all in the format of 0.3, whose rules then apply.
#[derive(Debug, Default)]
pub(crate) struct Timeline {
    entries: Vec<Entry>,
    /// The values that the writers of the deadlines had.
    stated: Vec<Bound>,
    /// All that is known of the times of the values.
    bounds: Vec<Bound>,
    /// The origin and the timestamp of each undated value.
    undated: Vec<(Origin, Hlc)>,
    /// The strings that the deadlines name.
    strings: Vec<Dot>,
    /// That of the latest deadline that has ended and passed.
    horizon: Option<Horizon>,
    /// That of the latest deadline that has ended. It differs only if a writer's clock is ahead of the reader's.
    ended: Option<Horizon>,
    /// The latest deadline that only a writer has found passed. The horizon then includes [what that writer had](Ended).
    early_ms: Option<u64>,
    /// When the next such deadline is near enough to count.
    next_early_ms: Option<u64>,
}

impl Ttl {
    pub(crate) fn string(self, stored: &Sibling) -> Option<Dot> {
        match self.subject {
            Subject::Key => None,
            Subject::OwnString => Some(stored.dot),
            Subject::String(dot) => Some(dot),
        }
    }
}

impl Statement {
    fn read(stored: &Sibling) -> Option<Self> {
        if let Some((_, details, writers, undated)) = decode::<(Ttl, Details, Writers, UndatedWriters)>(stored) {
            return Some(Self { details, writers: Some(writers), undated_writers: Some(undated) });
        }
        if let Some((_, details, writers)) = decode::<(Ttl, Details, Writers)>(stored) {
            return Some(Self { details, writers: Some(writers), undated_writers: None });
        }
        let (_, details) = decode::<(Ttl, Details)>(stored)?;
        Some(Self { details, writers: None, undated_writers: None })
    }
}

impl Timeline {
    pub(crate) fn of(draft: &Draft, now_ms: u64) -> Self {
        let mut timeline = Self::by_clock(draft, now_ms);
        for (_, ended) in draft.decoded::<Ended>(Part::Ended) {
            let mut entries = timeline.entries.iter().filter(|entry| entry.state != State::Extended);
            let entry = entries.find(|entry| entry.source == Some((Part::Ttl, ended.deadline)));
            let deadline_ms = entry.map(|entry| entry.lifetime.deadline_ms);
            let Some(deadline_ms) = deadline_ms.filter(|at_ms| *at_ms > now_ms) else { continue };
            let counts_ms = deadline_ms.saturating_sub(EARLY_MS_MAX);
            if counts_ms > now_ms {
                timeline.next_early_ms = Some(counts_ms.min(timeline.next_early_ms.unwrap_or(NEVER)));
            } else {
                timeline.horizon = Some(ended.widen(timeline.horizon.take(), &timeline.horizon_at(deadline_ms)));
                timeline.early_ms = timeline.early_ms.max(Some(deadline_ms));
            }
        }
        timeline
    }

    /// For the sweeper, to which the clock of a writer proves nothing.
    pub(crate) fn by_clock(draft: &Draft, now_ms: u64) -> Self {
        let mut timeline = Self::default();
        // With the seeded bug, the rules of 0.3 apply, under which only the kept copy protects a deadline.
        if !(draft.has(Part::Ttl) || draft.has(Part::Passed)) || seeded_bug("deadline-not-kept") {
            return timeline;
        }
        for (stored, ttl) in draft.decoded::<Ttl>(Part::Ttl) {
            let others = timeline.add_statement(stored, ttl.deadline_ms);
            timeline.strings.extend(ttl.string(stored).into_iter().chain(others));
        }
        for (stored, all) in draft.decoded::<Vec<Passed>>(Part::Passed) {
            for Passed { lifetime, cutoff } in all {
                timeline.stated.push(Bound {
                    before_ms: lifetime.deadline_ms,
                    server_id: None,
                    last: cutoff,
                    after: None,
                    undated: Undated::of_released(cutoff),
                });
                timeline.add(lifetime, Some((Part::Passed, stored.dot)), Some(cutoff));
            }
        }
        if timeline.entries.iter().all(|entry| entry.cutoff.is_none()) {
            return Self::default();
        }
        for string in draft.get(Part::Value) {
            if !timeline.names(string) {
                timeline.add(Lifetime::new(NEVER, history_of_string(draft, string)), None, None);
            }
        }
        timeline.classify(draft, now_ms);
        timeline
    }

    /// Returns the other strings that the statement names.
    fn add_statement(&mut self, stored: &Sibling, deadline_ms: u64) -> Vec<Dot> {
        let source = Some((Part::Ttl, stored.dot));
        let bound = |server_id, last, undated| Bound { before_ms: deadline_ms, server_id, last, after: None, undated };
        let Some(Statement { details, writers, undated_writers }) = Statement::read(stored) else {
            self.stated.push(bound(None, stored.hlc, Undated::of_released(stored.hlc)));
            self.add(Lifetime::new(deadline_ms, History::unknown(stored)), source, None);
            return Vec::new();
        };
        let cutoff = stored.hlc.max(details.seen.unwrap_or_default());
        let own = stored.dot.origin;
        match (writers, undated_writers) {
            (Some(writers), Some(undated_writers)) => {
                let of_servers =
                    writers.into_iter().map(|(server_id, last)| bound(Some(server_id), last, Undated::None));
                let of_origin =
                    |(origin, last): (Origin, Hlc)| bound(Some(origin.server_id), last, Undated::OfEpoch(origin.epoch));
                let of_origins = undated_writers.into_iter().chain([(own, stored.hlc)]).map(of_origin);
                self.stated.extend(of_servers.chain(of_origins));
            }
            (Some(writers), None) => {
                let all = writers.into_iter().chain([(own.server_id, stored.hlc)]);
                self.stated
                    .extend(all.map(|(server_id, last)| bound(Some(server_id), last, Undated::of_released(last))));
            }
            (None, _) => self.stated.push(bound(None, cutoff, Undated::of_released(cutoff))),
        }
        self.add(Lifetime::new(deadline_ms, details.earlier.with(details.at_ms, stored.dot)), source, Some(cutoff));
        details.other_strings
    }

    fn add(&mut self, lifetime: Lifetime, source: Option<(Part, Dot)>, cutoff: Option<Hlc>) {
        self.entries.push(Entry { lifetime, source, cutoff, state: State::Current });
    }

    fn classify(&mut self, draft: &Draft, now_ms: u64) {
        let bounds = draft.kept_bounds().chain(self.stated.iter().copied());
        self.bounds = bounds.map(|bound| draft.without_resets(bound)).collect();
        let undated = draft.written().filter(|value| value.hlc.is_undated());
        self.undated = undated.map(|value| (value.dot.origin, value.hlc)).collect();
        let is_empty = draft.written().next().is_none();
        let latest_ms = draft.committed_writes().filter(|_| seeded_bug("timestamp-passes-deadline")).map(Hlc::millis);
        let now_ms = latest_ms.fold(now_ms, u64::max);
        self.entries.sort_by_key(|entry| entry.lifetime.deadline_ms);
        for at in 0..self.entries.len() {
            let lifetime = &self.entries[at].lifetime;
            let has_passed = lifetime.deadline_ms <= now_ms;
            let horizon = self.horizon_at(lifetime.deadline_ms);
            if self.entries.iter().any(|other| other.lifetime.extends(lifetime)) {
                self.entries[at].state = State::Extended;
            } else if (is_empty && has_passed) || !draft.written().all(|value| horizon.covers(value)) {
                self.entries[at].state = State::Ended;
                if has_passed {
                    self.horizon = Some(horizon.clone());
                }
                self.ended = Some(horizon);
            }
        }
    }

    fn horizon_at(&self, deadline_ms: u64) -> Horizon {
        Horizon::new(deadline_ms, &self.bounds, &self.undated)
    }

    /// Whether a deadline covers a value that is still visible.
    pub(crate) fn ends_any(&self, draft: &Draft, deadline_ms: u64) -> bool {
        let end = self.horizon_at(deadline_ms);
        draft.written().any(|value| end.covers(value) && !hides(self.horizon(), value))
    }

    /// Whether a deadline was set for a string.
    pub(crate) fn names(&self, string: &Sibling) -> bool {
        self.strings.contains(&string.dot)
    }

    /// The horizon that the key has once it is written again: that of the last deadline that has passed. `None` if a
    /// release before 0.5 has stored it.
    pub(crate) fn horizon_after_write(&self, now_ms: u64) -> Option<Horizon> {
        let last = self
            .entries
            .iter()
            .rfind(|entry| entry.state != State::Extended && entry.lifetime.deadline_ms <= now_ms)?;
        let is_current = |entry: &Entry| entry.cutoff.is_some() && matches!(entry.source, Some((Part::Ttl, _)));
        let mut passed = self.entries.iter().filter(|entry| entry.lifetime.deadline_ms <= last.lifetime.deadline_ms);
        passed.all(is_current).then(|| self.horizon_at(last.lifetime.deadline_ms))
    }

    /// Makes the deadlines up to a horizon hide their values, also if those are all that the key has.
    pub(crate) fn end_at(&mut self, horizon: Horizon) {
        for entry in self.entries.iter_mut().filter(|entry| entry.state == State::Current) {
            if entry.is_within(Some(&horizon)) {
                entry.state = State::Ended;
            }
        }
        if self.ended.as_ref().is_none_or(|ended| ended.deadline_ms() < horizon.deadline_ms()) {
            self.ended = Some(horizon.clone());
        }
        self.horizon = Some(horizon);
    }

    /// Stores the end of the last lifetime within the horizon.
    pub(crate) fn store_end(&self, draft: &mut Draft, timestamp: Hlc, writers: LastWrites) {
        let last = self.entries.iter().rfind(|entry| entry.state != State::Extended && entry.is_within(self.horizon()));
        if let Some(((_, deadline), horizon)) = last.and_then(|entry| entry.source).zip(self.horizon())
            && !draft.decoded::<Ended>(Part::Ended).any(|(_, ended)| ended.deadline == deadline)
        {
            Ended::store(draft, deadline, horizon, timestamp, writers);
        }
    }

    pub(crate) fn has_undated(&self) -> bool {
        !self.undated.is_empty()
    }

    pub(crate) fn early_ms(&self) -> Option<u64> {
        self.early_ms
    }

    /// The horizons before and at the end of the lifetimes whose values are not kept, if there are any.
    pub(crate) fn dropped(&self) -> Option<(Horizon, Horizon)> {
        let passed = self.entries.iter().filter(|entry| entry.is_within(self.horizon()));
        let mut deadlines_ms: Vec<u64> = passed.map(|entry| entry.lifetime.deadline_ms).collect();
        deadlines_ms.dedup();
        let dropped = Some(dropped_lifetimes(deadlines_ms.len())).filter(|dropped| !dropped.is_empty())?;
        Some((self.horizon_at(deadlines_ms[dropped.start - 1]), self.horizon_at(deadlines_ms[dropped.end - 1])))
    }

    /// Removes the deadlines after one horizon and up to another. The values that only they hide return, unless the caller
    /// has deleted them.
    pub(crate) fn remove_between(&self, draft: &mut Draft, after: Option<&Horizon>, last: Option<&Horizon>) {
        let removed = self.entries.iter().filter(|entry| entry.is_within(last) && !entry.is_within(after));
        for (part, dot) in removed.filter_map(|entry| entry.source) {
            draft.remove_if(part, |stored| stored.dot == dot);
        }
        Ended::remove_unused(draft);
    }

    /// Whether the rules of 0.3 apply instead.
    pub(crate) fn is_released_format(&self) -> bool {
        self.entries.is_empty()
    }

    /// The values that are hidden although the key has not expired.
    pub(crate) fn horizon(&self) -> Option<&Horizon> {
        self.horizon.as_ref()
    }

    /// The values that are hidden, or will be before the key expires.
    pub(crate) fn ended(&self) -> Option<&Horizon> {
        self.ended.as_ref()
    }

    /// The deadline of the whole key, if any lifetime is stated for it.
    pub(crate) fn deadline_ms(&self) -> Option<u64> {
        self.entries.iter().find(|entry| entry.state == State::Current).map(|entry| entry.lifetime.deadline_ms)
    }

    /// The first deadline after `now_ms` that removes only a part of the values.
    pub(crate) fn next_horizon_ms(&self, now_ms: u64) -> Option<u64> {
        let ended = self.entries.iter().filter(|entry| entry.state == State::Ended);
        let next_ms = ended.map(|entry| entry.lifetime.deadline_ms).find(|deadline_ms| *deadline_ms > now_ms);
        next_ms.into_iter().chain(self.next_early_ms).min()
    }

    /// The first deadline that hides nothing yet, and will spare only what was written with a wrong clock.
    pub(crate) fn partial_deadline_ms(&self) -> Option<u64> {
        let is_pending = |entry: &&Entry| entry.state == State::Ended && !entry.is_within(self.horizon());
        let mut deadlines_ms = self.entries.iter().filter(is_pending).map(|entry| entry.lifetime.deadline_ms);
        deadlines_ms.find(|deadline_ms| self.early_ms.is_none_or(|early_ms| *deadline_ms > early_ms))
    }

    /// Whether [`Part::Passed`] has a deadline beyond the horizon, which would be removed with those within it.
    pub(crate) fn is_inseparable(&self) -> bool {
        let copies = self.entries.iter().filter(|entry| matches!(entry.source, Some((Part::Passed, _))));
        copies.filter(|entry| entry.state != State::Extended).any(|entry| !entry.is_within(self.horizon()))
    }

    /// Whether the writer of a deadline had a value.
    pub(crate) fn is_stated(&self, value: &Sibling) -> bool {
        let server_id = value.dot.origin.server_id;
        self.is_released_format() || self.stated.iter().any(|bound| bound.includes(server_id, value.hlc))
    }

    /// What a new statement stores of the key's current lifetime.
    pub(crate) fn history(&self, draft: &Draft) -> History {
        if !self.is_released_format() {
            let current = self.entries.iter().filter(|entry| !entry.is_within(self.horizon()));
            return History::continuing(current.map(|entry| &entry.lifetime));
        }
        let stated = draft.get(Part::Ttl).iter().map(History::unknown);
        let strings = draft.get(Part::Value).iter().map(|string| history_of_string(draft, string));
        let lifetimes: Vec<_> = stated.chain(strings).map(|history| Lifetime::new(NEVER, history)).collect();
        History::continuing(&lifetimes)
    }

    /// Removes the deadlines that a new statement replaces: all but those that hide values.
    pub(crate) fn replace(&self, draft: &mut Draft) {
        self.retain_last(draft, usize::MAX, |entry| entry.is_within(self.horizon()));
    }

    /// Removes the deadlines of a key whose values are all deleted. Those that have passed stay, unless a member would
    /// apply them to a new value with this `timestamp`.
    pub(crate) fn end(&self, draft: &mut Draft, now_ms: u64, timestamp: Option<Hlc>) {
        let Some(timestamp) = timestamp else { return self.retain_last(draft, PASSED_MAX, |_| false) };
        let origin = draft.own.origin;
        let undated = timestamp.is_undated().then_some((origin, timestamp));
        self.retain_last(draft, PASSED_MAX, |entry| {
            let deadline_ms = entry.lifetime.deadline_ms;
            entry.state != State::Extended
                && deadline_ms <= now_ms
                && entry.cutoff.is_some()
                && !Horizon::new(deadline_ms, &self.stated, undated.as_slice()).covers_write(origin, timestamp)
        });
    }

    /// What a write must not do, as a seeded bug.
    pub(crate) fn copy_passed(&self, draft: &mut Draft, now_ms: u64) {
        if let Some(entry) = self.entries.iter().rfind(|entry| entry.lifetime.deadline_ms <= now_ms) {
            draft.put_encoded(Part::Passed, &vec![(&entry.lifetime, Hlc::default())]);
        }
    }

    fn retain_last(&self, draft: &mut Draft, count_max: usize, is_retained: impl Fn(&Entry) -> bool) {
        let retained = self.entries.iter().rev().filter(|entry| is_retained(entry)).take(count_max);
        let retained: Vec<(Part, Dot)> = retained.filter_map(|entry| entry.source).collect();
        for part in [Part::Ttl, Part::Passed] {
            draft.remove_if(part, |stored| {
                let source = (part, stored.dot);
                // A value of `Part::Passed` has several deadlines.
                let mut entries = self.entries.iter().filter(|entry| entry.source == Some(source));
                !(retained.contains(&source) && entries.all(&is_retained))
            });
        }
        Ended::remove_unused(draft);
    }
}

impl Entry {
    fn is_within(&self, horizon: Option<&Horizon>) -> bool {
        horizon.is_some_and(|horizon| self.lifetime.deadline_ms <= horizon.deadline_ms())
    }
}

/// A `SET` without a deadline is a statement too. An uncommitted one has no time yet.
fn history_of_string(draft: &Draft, string: &Sibling) -> History {
    if string.dot == draft.own {
        return History::default();
    }
    History::default().with(draft.written_ms(string), string.dot)
}
