//! Registers: the keys of `lww` and `mv` keyspaces.
//!
//! A record holds values, the [markers](crate::marker) of deletes, [writers](crate::about) and [deadlines](crate::expiry).
//! [`Register`] is the one view of them. `write` has the changes of puts, deletes and renewals, and `garbage` those of the
//! sweeper.
//!
//! In `lww`, markers and expired values *compete* with the values by timestamp. If one of them is the latest, it hides all
//! values, so the key reads as if its writes had run in order. There are two exceptions. An expired value stops competing
//! once a write has found it expired, because that write can have a slower clock. An undated value is never hidden, because
//! its timestamp means nothing.
//!
//! Each marker and deadline stores whether it competes, so the view needs no kind.

mod garbage;
mod write;

use smallvec::SmallVec;

pub use self::garbage::{SWEPT_FIELD, garbage};
pub use self::write::{Life, Outdated, Replaces, Write};
use crate::context::RegisterRead;
use crate::expiry::{self, Deadlines, NEVER};
use crate::marker::{Marker, Rank, is_marker};
use crate::{CausalContext, Dot, Record, Sibling, about, lww, seeded_bug};

/// Which concurrent values a read returns.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// The latest.
    Lww,
    /// All.
    Mv,
}

/// A register at one time.
pub struct Register<'r> {
    record: &'r Record,
    deadlines: Deadlines<'r>,
    now_ms: u64,
    /// In the order of their dots.
    entries: SmallVec<Entry<'r>, 2>,
}

/// A sibling of the field of the values.
#[derive(Debug, Clone, Copy)]
struct Entry<'r> {
    sibling: &'r Sibling,
    state: State,
    deadline_ms: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    /// A value that a read returns, or that has lost to one.
    Value,
    /// A value that has lost to a marker or to an expired value.
    Hidden,
    Marker(Marker),
    /// An expired value that takes part in the absence of its key.
    Competing,
    /// Any other expired value. It only waits for a late renewal.
    Expired,
}

impl Entry<'_> {
    fn dot(&self) -> Dot {
        self.sibling.dot
    }

    fn is_value(&self) -> bool {
        self.state == State::Value
    }

    fn is_marker(&self) -> bool {
        matches!(self.state, State::Marker(_))
    }

    fn is_contender(&self) -> bool {
        self.state != State::Expired
    }

    fn has_expired(&self) -> bool {
        matches!(self.state, State::Competing | State::Expired)
    }

    /// `None` if it does not compete.
    fn rank(&self) -> Option<Rank> {
        match self.state {
            State::Marker(marker) => marker.rank(self.sibling),
            State::Expired => None,
            State::Value | State::Hidden | State::Competing => Some((self.sibling.hlc, self.sibling.dot)),
        }
    }
}

/// Whether a record has a marker, a writer or a deadline of version 2. Only a register has those.
#[inline]
pub fn has_own_forms(record: &Record) -> bool {
    record.unnamed().iter().any(|sibling| is_marker(&sibling.value))
        || !about::siblings(record).is_empty()
        || expiry::names_lives(record)
}

impl<'r> Register<'r> {
    /// The register as clients see it at a time.
    #[inline]
    pub fn at(record: &'r Record, now_ms: u64) -> Self {
        Self::with(Deadlines::at(record, now_ms), now_ms)
    }

    fn with(deadlines: Deadlines<'r>, now_ms: u64) -> Self {
        let record = deadlines.record();
        let mut register = Self { record, deadlines, now_ms, entries: SmallVec::new() };
        for sibling in record.unnamed() {
            let entry = register.entry(sibling);
            register.entries.push(entry);
        }
        if !register.entries.iter().all(Entry::is_value) {
            register.compete();
        }
        register
    }

    #[inline]
    fn entry(&self, sibling: &'r Sibling) -> Entry<'r> {
        if let Some(marker) = Marker::decode(&sibling.value) {
            return Entry { sibling, state: State::Marker(marker), deadline_ms: NEVER };
        }
        let deadline_ms = self.deadlines.get(sibling.dot);
        let state = if deadline_ms > self.now_ms {
            State::Value
        } else if self.deadlines.competes(sibling.dot) && !seeded_bug("expired-winner-yields") {
            State::Competing
        } else {
            State::Expired
        };
        Entry { sibling, state, deadline_ms }
    }

    /// Hides the values behind a later marker or expired value. Behind a value, an expired one has no effect.
    fn compete(&mut self) {
        let is_value_latest = self.latest().is_none_or(Entry::is_value);
        for entry in &mut self.entries {
            match entry.state {
                State::Competing if is_value_latest => entry.state = State::Expired,
                State::Value if !is_value_latest && !entry.sibling.hlc.is_undated() => entry.state = State::Hidden,
                _ => {}
            }
        }
    }

    /// The entry with the greatest rank. A marker outranks the value that it has replaced.
    fn latest(&self) -> Option<&Entry<'r>> {
        let competing = self.entries.iter().filter(|entry| entry.rank().is_some());
        competing.max_by_key(|entry| (entry.rank(), entry.is_marker()))
    }

    fn siblings(&self, is_wanted: fn(&Entry<'r>) -> bool) -> impl Iterator<Item = &'r Sibling> {
        self.entries.iter().filter(move |entry| is_wanted(entry)).map(|entry| entry.sibling)
    }

    /// Whether the key has no value.
    pub fn is_absent(&self) -> bool {
        self.values().next().is_none()
    }

    /// The concurrent values, in the order of their dots.
    pub fn values(&self) -> impl Iterator<Item = &'r Sibling> {
        self.siblings(Entry::is_value)
    }

    /// The value with the latest timestamp.
    pub fn winner(&self) -> Option<&'r Sibling> {
        if self.entries.iter().all(Entry::is_value) {
            return lww(self.record.unnamed());
        }
        self.values().max_by_key(|value| (value.hlc, value.dot))
    }

    /// The values that a read returns.
    pub fn shown(&self, kind: Kind) -> impl Iterator<Item = &'r Sibling> {
        let winner = self.winner().map(|winner| winner.dot);
        self.values().filter(move |value| kind == Kind::Mv || Some(value.dot) == winner)
    }

    /// The markers of the deletes that are concurrent with the values. An absent key has none.
    pub fn deletes(&self) -> impl Iterator<Item = &'r Sibling> {
        let is_present = !self.is_absent();
        self.siblings(Entry::is_marker).filter(move |_| is_present)
    }

    /// The siblings that are in conflict if they differ: all values and markers, and the expired values of a key that one of
    /// them or a marker has made absent.
    pub fn contenders(&self) -> impl Iterator<Item = &'r Sibling> {
        self.siblings(Entry::is_contender)
    }

    /// When the last value that a read returns expires, which may be [`NEVER`]. `None` if the key is absent.
    pub fn deadline_ms(&self, kind: Kind) -> Option<u64> {
        self.shown(kind).map(|value| self.deadlines.get(value.dot)).max()
    }

    /// The values that expire before the last one, each with its deadline.
    pub fn early_deadlines(&self) -> impl Iterator<Item = (Dot, u64)> {
        let deadlines = || self.entries.iter().filter(|one| one.is_value()).map(|one| (one.dot(), one.deadline_ms));
        let last_ms = deadlines().map(|(_, deadline_ms)| deadline_ms).max();
        deadlines().filter(move |(_, deadline_ms)| Some(*deadline_ms) < last_ms)
    }

    /// The context of a read, as conditions compare it. That of an absent key is empty.
    pub fn context(&self) -> CausalContext {
        if self.is_absent() {
            return CausalContext::empty();
        }
        let unexpired = self.siblings(|entry| !entry.has_expired());
        let context = CausalContext::of_register(unexpired.map(|sibling| sibling.dot).collect());
        if !self.record.has_expiry() {
            return context;
        }
        let values: Vec<Dot> = self.values().map(|value| value.dot).collect();
        context.with_expiries(&self.deadlines.renewals(&values))
    }

    /// The context with what a write needs after the values have left its node: the timestamp for a marker, and the deadline
    /// for an update. Nodes issue it from upgrade level 10.
    pub fn full_context(&self, kind: Kind) -> CausalContext {
        let winner = self.winner().filter(|_| kind == Kind::Lww);
        let latest = winner.map(|winner| (winner.hlc, winner.dot));
        let deadline_ms = if self.record.has_expiry() { self.deadline_ms(kind) } else { None };
        let deadline_ms = deadline_ms.filter(|deadline_ms| *deadline_ms != NEVER);
        self.context().with_register(RegisterRead { latest, deadline_ms })
    }
}
