//! The head record of a key: its type and its deadline.
//!
//! A deadline is a field of its own, so `EXPIRE` never rewrites a value and cannot undo a concurrent delete. The key's
//! [`Timeline`] decides among concurrent deadlines. If a concurrent write has removed them all, totals and markers have
//! the deadline under which they were written: otherwise an increment that races with expiry would leave a counter that
//! never expires.
//!
//! Deadlines in the format of 0.3 have no history, and keep the rules of that release. A string has the latest of those
//! that name it, and other values have the latest that names no live string.

use bytes::Bytes;
use polyarch_crdt::expiry::NEVER;
use polyarch_crdt::lifetime::History;
use polyarch_crdt::{Dot, Hlc, Sibling, lww, seeded_bug};

use crate::records::decimal::Decimal;
use crate::records::draft::{Draft, Part};
use crate::records::hyperloglog::HyperLogLog;
use crate::records::timeline::{Details, Subject, Timeline, Ttl};
use crate::{CollectionType, KeyType};

/// The time of a transaction.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Clock {
    pub(crate) now_ms: u64,
    /// At most the timestamp of the commit. `None` if deadlines are written in the format of 0.3.
    pub(crate) timestamp: Option<Hlc>,
}

/// A head record, as a command finds it.
#[derive(Debug)]
pub(crate) struct Head {
    pub(crate) record_key: Bytes,
    /// Without the strings and totals that the horizon hides.
    pub(crate) draft: Draft,
    /// `None` if the key is absent or has expired.
    pub(crate) of: Option<KeyType>,
    /// [`NEVER`] if the key is absent or has no deadline.
    pub(crate) deadline_ms: u64,
    /// The deadline of a key that has expired.
    pub(crate) expired_at_ms: Option<u64>,
    pub(crate) timeline: Timeline,
    clock: Clock,
}

impl Head {
    pub(crate) fn new(record_key: Bytes, draft: Draft, timeline: Timeline, of: Option<KeyType>, clock: Clock) -> Self {
        let mut head = Self { record_key, draft, of, deadline_ms: NEVER, expired_at_ms: None, timeline, clock };
        if of.is_none() {
            return head;
        }
        let stated_ms = head.timeline.deadline_ms();
        let deadline_ms = stated_ms.unwrap_or_else(|| head.unstated_deadline());
        if deadline_ms > clock.now_ms {
            head.deadline_ms = deadline_ms;
            return head;
        }
        head.of = None;
        head.expired_at_ms = Some(deadline_ms);
        if stated_ms.is_none() {
            head.timeline.assume(deadline_ms, &head.draft);
        }
        head
    }

    pub(crate) fn key(&self) -> Bytes {
        self.record_key.slice(1..)
    }

    pub(crate) fn string(&self) -> Option<Bytes> {
        if self.of == Some(KeyType::String) { self.draft.value() } else { None }
    }

    /// Removes the values and the lifetime. The caller has deleted the elements.
    pub(crate) fn clear(&mut self) {
        self.clear_values();
        self.draft.remove(Part::Ttl);
        self.timeline.end_lifetime();
    }

    /// As [`Head::clear`], but a counter or a collection leaves its deadline for the writes that are concurrent with the
    /// delete. Their clients saw an existing key, so they set none. The next write that creates the key removes it.
    pub(crate) fn delete(&mut self) {
        let can_be_added_to =
            self.string().is_none_or(|value| Decimal::is_valid(&value) || HyperLogLog::has_header(&value));
        let has_deadline = !self.timeline.is_released_format() && self.timeline.deadline_ms() != Some(NEVER);
        if can_be_added_to && has_deadline {
            self.clear_values();
        } else {
            self.clear();
        }
    }

    fn clear_values(&mut self) {
        self.retire_deadlines();
        self.draft.reset();
        Part::markers().chain([Part::Kept]).for_each(|part| self.draft.remove(part));
        self.of = None;
        self.deadline_ms = NEVER;
    }

    /// What a new deadline stores of the key's current lifetime.
    pub(crate) fn history(&self) -> History {
        if self.of.is_some() { self.timeline.history(&self.draft) } else { History::default() }
    }

    /// Replaces the deadlines that apply. [`NEVER`] is stored too, so that it wins over a concurrent deadline.
    pub(crate) fn set_deadline(&mut self, deadline_ms: u64, earlier: History) {
        let shown = self.shown_string();
        let subject = match shown {
            None => Subject::Key,
            Some(dot) if dot == self.draft.own => Subject::OwnString,
            Some(dot) => Subject::String(dot),
        };
        let ttl = Ttl { deadline_ms, subject };
        self.deadline_ms = deadline_ms;
        let Some(timestamp) = self.clock.timestamp else {
            let replaced: Vec<Dot> = self.deadlines().map(|(sibling, _)| sibling.dot).collect();
            self.draft.remove_if(Part::Ttl, |one| replaced.contains(&one.dot));
            self.draft.put_encoded(Part::Ttl, &ttl);
            return;
        };
        self.retire_deadlines();
        let strings = self.draft.get(Part::Value).iter().map(|string| string.dot);
        let details = Details {
            at_ms: self.timeline.statement_ms(self.clock.now_ms),
            earlier,
            other_strings: strings.filter(|dot| Some(*dot) != shown).collect(),
            seen: self.draft.committed_writes().max().filter(|seen| *seen > timestamp),
        };
        self.draft.remove(Part::Ttl);
        self.draft.put_encoded(Part::Ttl, &(ttl, details));
    }

    /// Records the write of an element.
    pub(crate) fn mark_as(&mut self, of: CollectionType) {
        self.draft.remove(Part::Marker(of));
        self.draft.put(Part::Marker(of), Bytes::from_static(of.name().as_bytes()));
        self.of = Some(KeyType::Collection(of));
        self.keep_deadline();
    }

    /// Copies the deadline for the total or marker that was just written, and removes the copies of replaced ones.
    pub(crate) fn keep_deadline(&mut self) {
        self.retire_deadlines();
        let others: Vec<Dot> = self.totals_and_markers().filter(|dot| *dot != self.draft.own).collect();
        self.draft.remove_if(Part::Kept, |one| !others.contains(&one.dot));
        if self.deadline_ms != NEVER && !seeded_bug("deadline-not-kept") {
            self.draft.put_encoded(Part::Kept, &self.deadline_ms);
        }
    }

    /// Removes the horizon and the markers that it hides. The caller has deleted the hidden elements.
    pub(crate) fn remove_horizon(&mut self) {
        let horizon = self.timeline.horizon();
        for part in Part::markers().chain([Part::Kept]) {
            self.draft.remove_if(part, |one| Some(one.hlc) <= horizon);
        }
        self.timeline.remove_past(&mut self.draft);
    }

    /// The stored deadlines that can apply to the key's value.
    pub(crate) fn deadlines(&self) -> impl Iterator<Item = (&Sibling, u64)> {
        let shown = self.shown_string();
        let is_live = |dot: &Dot| self.draft.get(Part::Value).iter().any(|string| string.dot == *dot);
        let applying = self.draft.decoded::<Ttl>(Part::Ttl).filter(move |(sibling, ttl)| {
            !self.timeline.is_released_format() || ttl.string(sibling).filter(is_live) == shown
        });
        applying.map(|(sibling, ttl)| (sibling, ttl.deadline_ms))
    }

    fn retire_deadlines(&mut self) {
        if let Some(timestamp) = self.clock.timestamp {
            self.timeline.retire(&mut self.draft, self.clock.now_ms, timestamp);
        }
    }

    /// The deadline of a key whose timeline has none.
    fn unstated_deadline(&self) -> u64 {
        if self.timeline.is_released_format()
            && let Some(latest_ms) = self.deadlines().map(|(_, deadline_ms)| deadline_ms).max()
        {
            return latest_ms;
        }
        if self.shown_string().is_some() {
            return NEVER;
        }
        let kept = |dot| self.draft.decoded(Part::Kept).find(|(one, _)| one.dot == dot).map_or(NEVER, |(_, kept)| kept);
        self.totals_and_markers().map(kept).max().unwrap_or(NEVER)
    }

    fn shown_string(&self) -> Option<Dot> {
        lww(self.draft.get(Part::Value)).filter(|_| self.of == Some(KeyType::String)).map(|latest| latest.dot)
    }

    /// Those after the horizon.
    fn totals_and_markers(&self) -> impl Iterator<Item = Dot> {
        let horizon = self.timeline.horizon();
        let all = Part::INCREMENTS.into_iter().chain(Part::markers()).flat_map(|part| self.draft.get(part));
        all.filter(move |one| Some(one.hlc) > horizon).map(|one| one.dot)
    }
}
