//! The head record of a key: its type and its deadline.
//!
//! A deadline is a field of its own, so `EXPIRE` never rewrites a value and cannot undo a concurrent delete. A string has
//! the latest of the deadlines that name it. Other values have the latest deadline that names no live string. If a
//! concurrent delete has removed those, they have the deadline under which they were written: otherwise an increment
//! that races with expiry would leave a counter that never expires.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::Type;
use super::draft::{Draft, Part};
use crate::expiry::NEVER;
use crate::{Dot, Sibling, lww, seeded_bug};

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
struct Ttl {
    deadline_ms: u64,
    subject: Subject,
}

/// The value that a deadline is for.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
enum Subject {
    /// A hash, a set, or a counter without a string.
    Key,
    /// The string of the deadline's own write set.
    OwnString,
    String(Dot),
}

/// A head record, as a command finds it.
#[derive(Debug)]
pub(super) struct Head {
    pub(super) record_key: Bytes,
    pub(super) draft: Draft,
    /// `None` if the key is absent or has expired.
    pub(super) of: Option<Type>,
    /// [`NEVER`] if the key is absent or has no deadline.
    pub(super) deadline_ms: u64,
}

impl Type {
    /// The part of a head that shows this type.
    pub(super) fn part(self) -> Part {
        match self {
            Self::String => Part::Value,
            Self::Hash => Part::Hash,
            Self::Set => Part::Set,
        }
    }
}

impl Head {
    pub(super) fn new(record_key: Bytes, draft: Draft, of: Option<Type>, now_ms: u64) -> Self {
        let mut head = Self { record_key, draft, of, deadline_ms: NEVER };
        match of.map(|_| head.stored_deadline()) {
            Some(deadline_ms) if deadline_ms > now_ms => head.deadline_ms = deadline_ms,
            _ => head.of = None,
        }
        head
    }

    pub(super) fn key(&self) -> Bytes {
        self.record_key.slice(1..)
    }

    pub(super) fn string(&self) -> Option<Bytes> {
        if self.of == Some(Type::String) { self.draft.value() } else { None }
    }

    /// Removes everything but the marks. The caller has deleted the elements.
    pub(super) fn clear(&mut self) {
        self.draft.reset();
        [Part::Hash, Part::Set, Part::Ttl, Part::Kept].into_iter().for_each(|part| self.draft.remove(part));
        (self.of, self.deadline_ms) = (None, NEVER);
    }

    /// Replaces the deadlines that apply. [`NEVER`] is stored too, so that it wins over a concurrent deadline.
    pub(super) fn set_deadline(&mut self, deadline_ms: u64) {
        let subject = match self.shown_string() {
            None => Subject::Key,
            Some(dot) if dot == self.draft.own => Subject::OwnString,
            Some(dot) => Subject::String(dot),
        };
        let replaced: Vec<Dot> = self.deadlines().map(|(sibling, _)| sibling.dot).collect();
        self.draft.remove_if(Part::Ttl, |one| replaced.contains(&one.dot));
        self.draft.put_encoded(Part::Ttl, &Ttl { deadline_ms, subject });
        self.deadline_ms = deadline_ms;
    }

    /// Records the write of a hash field or a set member.
    pub(super) fn mark_as(&mut self, of: Type) {
        self.draft.remove(of.part());
        self.draft.put(of.part(), Bytes::from_static(of.as_str().as_bytes()));
        self.of = Some(of);
        self.keep_deadline();
    }

    /// Copies the deadline for the total or marker that was just written, and removes the copies of replaced ones.
    pub(super) fn keep_deadline(&mut self) {
        let others: Vec<Dot> = self.totals_and_markers().filter(|dot| *dot != self.draft.own).collect();
        self.draft.remove_if(Part::Kept, |one| !others.contains(&one.dot));
        if self.deadline_ms != NEVER && !seeded_bug("deadline-not-kept") {
            self.draft.put_encoded(Part::Kept, &self.deadline_ms);
        }
    }

    /// The deadlines that apply to the key's value.
    pub(super) fn deadlines(&self) -> impl Iterator<Item = (&Sibling, u64)> {
        let shown = self.shown_string();
        let applying = self.draft.decoded::<Ttl>(Part::Ttl).filter(move |(sibling, ttl)| {
            let named = match ttl.subject {
                Subject::Key => None,
                Subject::OwnString => Some(sibling.dot),
                Subject::String(dot) => Some(dot),
            };
            named.filter(|dot| self.draft.get(Part::Value).iter().any(|string| string.dot == *dot)) == shown
        });
        applying.map(|(sibling, ttl)| (sibling, ttl.deadline_ms))
    }

    fn stored_deadline(&self) -> u64 {
        let kept = |dot| self.draft.decoded(Part::Kept).find(|(one, _)| one.dot == dot).map_or(NEVER, |(_, kept)| kept);
        match self.deadlines().map(|(_, deadline_ms)| deadline_ms).max() {
            Some(deadline_ms) => deadline_ms,
            None if self.shown_string().is_some() => NEVER,
            None => self.totals_and_markers().map(kept).max().unwrap_or(NEVER),
        }
    }

    fn shown_string(&self) -> Option<Dot> {
        lww(self.draft.get(Part::Value)).filter(|_| self.of == Some(Type::String)).map(|latest| latest.dot)
    }

    fn totals_and_markers(&self) -> impl Iterator<Item = Dot> {
        [Part::Totals, Part::Hash, Part::Set].into_iter().flat_map(|part| self.draft.get(part)).map(|one| one.dot)
    }
}
