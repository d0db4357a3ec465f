//! The head record of a key: its type and its deadline.
//!
//! A deadline is a field of its own, so `EXPIRE` never rewrites a value and cannot undo a concurrent delete. The key's
//! [`Timeline`] decides among concurrent deadlines. If a concurrent write has removed them all, totals and markers have
//! the deadline under which they were written: otherwise an increment that races with expiry would leave a counter that
//! never expires.
//!
//! Deadlines in the format of 0.3 have no history, and keep the rules of that release. A string has the latest of those
//! that name it, and other values have the latest that names no live string, or else their kept deadline.

use std::collections::BTreeMap;

use bytes::Bytes;
use polyarch_crdt::decimal::Decimal;
use polyarch_crdt::expiry::NEVER;
use polyarch_crdt::lifetime::{CLOCK_OFFSET_MS_MAX, History};
use polyarch_crdt::{Dot, Hlc, Origin, Sibling, lww, seeded_bug};

use crate::records::draft::{DORMANT, Draft};
use crate::records::ended::LastWrites;
use crate::records::horizon::{Horizon, hides};
use crate::records::hyperloglog::HyperLogLog;
use crate::records::kept::marks_reset;
use crate::records::part::{Part, Parts};
use crate::records::timeline::{Details, Subject, Timeline, Ttl, UndatedWriters, Writers};
use crate::{CollectionType, KeyType};

/// An undated write leaves this many undated markers of its server's earlier processes, so that deadlines list them.
const UNDATED_MARKERS_MAX: usize = 4;

/// The time of a transaction.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Clock {
    pub(crate) now_ms: u64,
    /// At most the timestamp of the commit. `None` if deadlines are written without histories.
    pub(crate) timestamp: Option<Hlc>,
    /// Whether earlier writes of this server can have later timestamps.
    pub(crate) is_after_reset: bool,
}

impl Clock {
    /// The time of a transaction that writes no histories.
    pub(crate) fn at(now_ms: u64) -> Self {
        Self { now_ms, timestamp: None, is_after_reset: false }
    }

    /// Whether the node does not know the time, so that `now_ms` must not be recorded.
    fn is_undated(self) -> bool {
        self.timestamp.is_some_and(Hlc::is_undated)
    }

    /// Whether the timestamp of the commit is unfit to stand for its time.
    fn is_timestamp_unfit(self) -> bool {
        !self.is_undated() && (self.is_after_reset || self.is_timestamp_ahead())
    }

    /// Whether a horizon would hide the values of the commit.
    fn is_covered(self, origin: Origin, horizon: &Horizon) -> bool {
        match self.timestamp {
            Some(timestamp) if self.marks_reset() => timestamp.millis() < horizon.deadline_ms(),
            timestamp => timestamp.is_some_and(|timestamp| horizon.covers_write(origin, timestamp)),
        }
    }

    /// Whether the commit's timestamp must not be compared with the server's greater ones.
    fn marks_reset(self) -> bool {
        self.is_after_reset && !self.is_timestamp_ahead()
    }

    fn is_timestamp_ahead(self) -> bool {
        self.timestamp.is_some_and(|timestamp| timestamp.millis() > self.now_ms.saturating_add(CLOCK_OFFSET_MS_MAX))
    }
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
    /// Whether clearing the key leaves what its horizon hides.
    keeps_expired: bool,
    /// The writers of the elements that it then leaves.
    pub(crate) element_writers: LastWrites,
    /// What a write takes over from the totals and markers that it may replace.
    inherited: Inherited,
}

#[derive(Debug, Default)]
struct Inherited {
    /// The latest of their kept deadlines, except where a statement has replaced it.
    deadline_ms: u64,
    /// The latest of their times.
    written_ms: u64,
}

impl Head {
    pub(crate) fn new(record_key: Bytes, draft: Draft, timeline: Timeline, of: Option<KeyType>, clock: Clock) -> Self {
        let inherited = Inherited::default();
        let mut head = Self {
            record_key,
            draft,
            of,
            deadline_ms: NEVER,
            expired_at_ms: None,
            timeline,
            clock,
            keeps_expired: false,
            element_writers: LastWrites::new(),
            inherited,
        };
        if of.is_none() {
            return head;
        }
        let deadline_ms = head.stored_deadline_ms();
        if deadline_ms <= clock.now_ms {
            head.of = None;
            head.expired_at_ms = Some(deadline_ms);
            return head;
        }
        head.deadline_ms = deadline_ms;
        if head.records_time() {
            head.inherited = head.inherit();
        }
        head
    }

    /// The deadline of the stored values, whether or not the key exists.
    pub(crate) fn stored_deadline_ms(&self) -> u64 {
        self.timeline.deadline_ms().unwrap_or_else(|| self.unstated_deadline())
    }

    /// The deadline that `TTL` reports and `PERSIST` removes. If the key has none, a part of it can still have one.
    pub(crate) fn pending_deadline_ms(&self) -> u64 {
        if self.of.is_none() || self.deadline_ms != NEVER {
            return self.deadline_ms;
        }
        self.timeline.partial_deadline_ms().unwrap_or(NEVER)
    }

    pub(crate) fn key(&self) -> Bytes {
        self.record_key.slice(1..)
    }

    pub(crate) fn string(&self) -> Option<Bytes> {
        if self.of == Some(KeyType::String) { self.draft.value() } else { None }
    }

    /// The deadline that a value gets if it replaces the key's and continues its lifetime. A node that does not know the
    /// time cannot tell whether that has ended.
    pub(crate) fn continued_deadline_ms(&self) -> u64 {
        if self.clock.is_undated() { NEVER } else { self.deadline_ms }
    }

    /// Hides all that has expired, and makes [`Head::clear`] and [`Head::delete`] leave it. Returns false if nothing has,
    /// or if its deadline would also hide the next write.
    pub(crate) fn keep_expired(&mut self) -> bool {
        let horizon = self.timeline.horizon_after_write(self.clock.now_ms);
        let origin = self.draft.own.origin;
        let Some(horizon) = horizon.filter(|horizon| !self.clock.is_covered(origin, horizon)) else { return false };
        self.draft.hide(Some(&horizon));
        self.timeline.end_at(horizon);
        self.keeps_expired = true;
        true
    }

    /// Whether a type has a marker that stays with its expired elements.
    pub(crate) fn keeps_marker(&self, of: CollectionType) -> bool {
        let mut markers = self.draft.get(Part::Marker(of)).iter();
        self.keeps_expired && markers.any(|marker| hides(self.timeline.horizon(), marker))
    }

    /// Removes the expired values and deadlines between two horizons. The caller has deleted such elements.
    pub(crate) fn drop_between(&mut self, after: &Horizon, last: &Horizon) {
        let is_dropped = |one: &Sibling| last.covers(one) && !after.covers(one);
        self.draft.delete_hidden(is_dropped);
        // Earlier elements need a marker too.
        for part in Part::markers() {
            if self.draft.get(part).iter().any(|marker| !is_dropped(marker) && hides(self.timeline.horizon(), marker)) {
                self.draft.remove_if(part, is_dropped);
            }
        }
        let markers: Vec<Dot> = self.draft.values(Parts::MARKERS).map(|marker| marker.dot).collect();
        self.draft.remove_if(Part::Kept, |one| is_dropped(one) && !markers.contains(&one.dot));
        self.timeline.remove_between(&mut self.draft, Some(after), Some(last));
    }

    /// Removes the values and the lifetime. The caller has deleted the elements. Without a timestamp, no deadline stays.
    pub(crate) fn clear(&mut self) {
        self.clear_values();
        let Clock { now_ms, timestamp, .. } = self.clock;
        if self.keeps_expired {
            self.timeline.replace(&mut self.draft);
        } else {
            self.timeline.end(&mut self.draft, now_ms, timestamp);
        }
        if seeded_bug("passed-deadline-copied") {
            self.timeline.copy_passed(&mut self.draft, now_ms);
        }
        self.timeline = Timeline::of(&self.draft, now_ms);
        if self.keeps_expired {
            // A string that no deadline names has an unlimited lifetime.
            let unnamed = self.draft.hidden_strings().filter(|string| !self.timeline.names(string));
            let unnamed: Vec<Dot> = unnamed.map(|string| string.dot).collect();
            self.draft.delete_hidden(|one| unnamed.contains(&one.dot));
            if self.keep_expired() {
                self.timeline.store_end(&mut self.draft, timestamp.unwrap_or_default(), self.element_writers.clone());
            }
        }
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
        self.draft.reset();
        if self.keeps_expired {
            for part in Part::markers().chain([Part::Kept]) {
                self.draft.remove_if(part, |one| !hides(self.timeline.horizon(), one));
            }
        } else {
            self.draft.delete_hidden(|_| true);
            self.draft.remove_all(Parts::MARKERS.union(Parts::of(Part::Kept)));
        }
        self.of = None;
        self.deadline_ms = NEVER;
        self.inherited = Inherited::default();
    }

    /// Gives a cleared head its string.
    pub(crate) fn set_string(&mut self, value: Bytes) {
        self.draft.set_value(value);
        self.of = Some(KeyType::String);
        if self.clock.is_timestamp_unfit() {
            self.draft.put_kept(NEVER, Some(self.clock.now_ms), self.clock.marks_reset());
        }
    }

    /// What a new deadline stores of the key's current lifetime.
    pub(crate) fn history(&self) -> History {
        if self.of.is_some() { self.timeline.history(&self.draft).until(self.clock.now_ms) } else { History::default() }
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
        let strings = self.draft.get(Part::Value).iter().chain(self.draft.hidden_strings()).map(|string| string.dot);
        let details = Details {
            at_ms: self.clock.now_ms,
            earlier,
            other_strings: strings.filter(|dot| Some(*dot) != shown).collect(),
            seen: self.draft.committed_writes().max().filter(|seen| *seen > timestamp),
        };
        let (writers, undated_writers) = self.writers(timestamp);
        self.timeline.replace(&mut self.draft);
        self.draft.put_encoded(Part::Ttl, &(ttl, details, writers, undated_writers));
    }

    /// Records the write of an element.
    pub(crate) fn mark_as(&mut self, of: CollectionType) {
        // A marker stands for the time of its elements, so one stays if the new marker cannot stand for that.
        let own = self.draft.own;
        let is_undated_here =
            |marker: &&Sibling| marker.hlc.is_undated() && marker.dot.origin.server_id == own.origin.server_id;
        let undated: Vec<Hlc> =
            self.draft.get(Part::Marker(of)).iter().filter(is_undated_here).map(|one| one.hlc).collect();
        let stays = |marker: &Sibling| {
            let is_foreign = marker.dot.origin.server_id != own.origin.server_id;
            let is_later = self.clock.timestamp.is_some_and(|timestamp| is_foreign && marker.hlc > timestamp);
            let is_recent = undated.iter().filter(|other| **other > marker.hlc).count() < UNDATED_MARKERS_MAX;
            let is_of_other_process = marker.dot.origin != own.origin && is_recent;
            let is_undated = marker.hlc.is_undated() && (is_foreign || is_of_other_process || !self.clock.is_undated());
            let is_dormant = marker.value.starts_with(DORMANT);
            let matters = is_later || (is_undated && self.clock.timestamp.is_some());
            marker.dot != own && (hides(self.timeline.horizon(), marker) || (matters && !is_dormant))
        };
        let part = Part::Marker(of);
        let name = Bytes::from_static(of.name().as_bytes());
        if self.draft.get(part).iter().any(stays) {
            self.draft.remove_if(part, |marker| !stays(marker));
            self.draft.put(part, name);
        } else {
            self.draft.replace(part, name);
        }
        self.of = Some(KeyType::Collection(of));
        self.keep_deadline();
    }

    /// Stores the deadline and the time of the total or marker that was just written, and removes those of replaced ones.
    pub(crate) fn keep_deadline(&mut self) {
        let Clock { now_ms, timestamp, .. } = self.clock;
        let own = self.draft.own;
        // The write of a clock that is far behind must not fall under a deadline that its client was not shown.
        let is_covered = |ended: &&Horizon| self.clock.is_covered(own.origin, ended);
        let passed = self.timeline.horizon().filter(|horizon| !is_covered(horizon));
        let covering = self.timeline.ended().filter(is_covered);
        // A deadline that an undated write has outlived may be a renewal, which must still extend concurrent deadlines.
        let renewed = covering.filter(|_| self.timeline.has_undated()).map(|_| self.history());
        self.timeline.remove_between(&mut self.draft, passed, covering);
        if let Some(earlier) = renewed {
            self.set_deadline(self.deadline_ms, earlier);
        }
        let others: Vec<Dot> = self.draft.written().map(|one| one.dot).filter(|dot| *dot != own).collect();
        // The time of a replaced marker still matters to its server's elements if their timestamps are or were ahead.
        let is_needed = |one: &Sibling| {
            let is_unfit = one.hlc.millis() > now_ms || marks_reset(one);
            let is_foreign = one.dot.origin.server_id != own.origin.server_id;
            others.contains(&one.dot) || (is_foreign && is_unfit) || hides(self.timeline.horizon(), one)
        };
        self.draft.remove_if(Part::Kept, |one| !is_needed(one));
        if (self.continued_deadline_ms() != NEVER || self.records_time()) && !seeded_bug("deadline-not-kept") {
            // A marker stands for older elements too, so it is no earlier than they are, however slow this clock is.
            let at_ms = now_ms.max(self.inherited.written_ms).min(self.deadline_ms.saturating_sub(1));
            self.draft.put_kept(
                self.deadline_ms.max(self.inherited.deadline_ms),
                timestamp.map(|_| at_ms),
                self.clock.marks_reset(),
            );
        }
    }

    /// Removes the horizon and what it hides. The caller has deleted the hidden elements.
    pub(crate) fn remove_horizon(&mut self) {
        self.draft.delete_hidden(|_| true);
        let horizon = self.timeline.horizon();
        for part in Part::markers().chain([Part::Kept]) {
            self.draft.remove_if(part, |one| hides(horizon, one));
        }
        if !self.timeline.is_inseparable() {
            self.timeline.remove_between(&mut self.draft, None, horizon);
            self.draft.note_swept_deadlines();
        }
    }

    /// The stored deadlines that can apply to the key's value.
    pub(crate) fn deadlines(&self) -> impl Iterator<Item = (&Sibling, u64)> {
        let shown = self.shown_string();
        let is_live = |dot: &Dot| self.draft.get(Part::Value).iter().any(|string| string.dot == *dot);
        let applying = self.draft.decoded::<Ttl>(Part::Ttl).filter(move |(sibling, ttl)| {
            if self.timeline.is_released_format() {
                return ttl.string(sibling).filter(is_live) == shown;
            }
            self.timeline.horizon().is_none_or(|horizon| horizon.deadline_ms() < ttl.deadline_ms)
        });
        applying.map(|(sibling, ttl)| (sibling, ttl.deadline_ms))
    }

    fn records_time(&self) -> bool {
        self.clock.timestamp.is_some() && (self.continued_deadline_ms() != NEVER || self.clock.is_timestamp_unfit())
    }

    fn inherit(&self) -> Inherited {
        let unstated = self.totals_and_markers().filter(|one| !self.timeline.is_stated(one));
        let deadline_ms = unstated.map(|one| self.draft.kept_deadline_ms(one)).max().unwrap_or(0);
        let committed = self.draft.written().filter(|one| one.dot != self.draft.own && !one.hlc.is_undated());
        let written_ms = committed.map(|one| self.draft.written_ms(one)).max().unwrap_or(0);
        Inherited { deadline_ms, written_ms }
    }

    /// The statement's own `timestamp` bounds the values of this server, unless it has reset its timestamps.
    fn writers(&self, timestamp: Hlc) -> (Writers, UndatedWriters) {
        let mut writers = BTreeMap::<u32, Hlc>::new();
        let mut undated = BTreeMap::<Origin, Hlc>::new();
        let own = self.draft.own;
        for one in self.draft.written().chain(self.draft.get(Part::Kept)).filter(|one| one.dot != own) {
            let last = writers.entry(one.dot.origin.server_id).or_default();
            *last = one.hlc.max(*last);
            if one.hlc.is_undated() {
                let last = undated.entry(one.dot.origin).or_default();
                *last = one.hlc.max(*last);
            }
        }
        let is_own = |one: &&Sibling| one.dot.origin.server_id == own.origin.server_id;
        let has_reset = self.draft.get(Part::Kept).iter().filter(is_own).any(marks_reset);
        writers.retain(|server_id, last| *server_id != own.origin.server_id || *last > timestamp || has_reset);
        (writers.into_iter().collect(), undated.into_iter().collect())
    }

    /// The deadline of a key whose timeline has none.
    fn unstated_deadline(&self) -> u64 {
        if self.timeline.is_released_format()
            && let Some(latest_ms) = self.deadlines().map(|(_, deadline_ms)| deadline_ms).max()
        {
            return latest_ms;
        }
        let is_lasting = |string: &Sibling| !hides(self.timeline.ended(), string);
        if self.of == Some(KeyType::String) && self.draft.get(Part::Value).iter().any(is_lasting) {
            return NEVER;
        }
        self.totals_and_markers().map(|one| self.draft.kept_deadline_ms(one)).max().unwrap_or(NEVER)
    }

    fn shown_string(&self) -> Option<Dot> {
        lww(self.draft.get(Part::Value)).filter(|_| self.of == Some(KeyType::String)).map(|latest| latest.dot)
    }

    /// Those that no deadline removes before the whole key.
    fn totals_and_markers(&self) -> impl Iterator<Item = &Sibling> {
        let all = self.draft.values(Parts::INCREMENTS.union(Parts::MARKERS));
        all.filter(|one| !hides(self.timeline.ended(), one))
    }
}
