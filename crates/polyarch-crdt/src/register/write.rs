//! The changes of a put, a delete or a renewal of a register.
//!
//! A write leaves the expired values that it does not name, because a renewal may be on its way. It stores that it has
//! found them expired, and names them for the ledger in a [marker of outlived values](crate::outlived).

use std::collections::BTreeSet;

use bytes::Bytes;

use super::{Entry, Kind, Register, State};
use crate::about::{self, Writer};
use crate::document::FieldWrite;
use crate::expiry::{self, NEVER, NewExpiry};
use crate::lifetime::dropped_lifetimes;
use crate::marker::Marker;
use crate::{CausalContext, Dot, FieldPath, outlived, seeded_bug};

/// The siblings that a write replaces.
#[derive(Debug, Clone, Copy)]
pub enum Replaces<'a> {
    /// All that the node has, also the expired values.
    All,
    /// The values and markers that the node has.
    Held,
    /// The plain puts of a writer, or nothing.
    Own(Option<Writer>),
    /// Those of a read.
    Read {
        /// The read's context.
        context: &'a CausalContext,
        /// Its dots that the write lists, in order.
        dots: &'a [Dot],
        /// Whether the node has yet to receive one of them.
        is_ahead: bool,
    },
}

/// The life to which a new value belongs. A renewal extends only the lives that its node had.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Life {
    /// The value begins one.
    New,
    /// It stays in those of the values that were read, and takes the deadline of that read.
    Read,
    /// As [`Life::Read`], for a client that can read again. Its values must still be there, because a put after a delete
    /// looks like an overwrite.
    Updated,
    /// It stays in that of the value that it repeats, or else in those of all that it replaces, and takes their latest
    /// deadline.
    Resolved,
}

/// A client's change of a register.
#[derive(Debug, Clone)]
pub struct Write<'a> {
    /// The kind of the keyspace.
    pub kind: Kind,
    /// The new value. `None` deletes.
    pub value: Option<Bytes>,
    /// What it replaces.
    pub replaces: Replaces<'a>,
    /// Whose plain put the value is, in `mv`.
    pub owner: Option<Writer>,
    /// The life of the value.
    pub life: Life,
    /// The deadline that the client states, which may be [`NEVER`]. That of a delete is for the values that stay.
    pub deadline_ms: Option<u64>,
    /// Whether another node can write the key without this node's knowledge.
    pub is_shared: bool,
}

/// The values that a write has read are gone, and their lives may have ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Outdated;

impl<'r> Register<'r> {
    /// The dots that a write supersedes, in order. It is the only place that chooses them.
    pub fn replaced(&self, write: &Write<'_>) -> Vec<Dot> {
        let is_delete = write.value.is_none();
        let is_own = |entry: &Entry<'_>, writer: Option<Writer>| {
            !entry.is_marker() && writer.is_some_and(|writer| writer.owns(self.record, entry.dot()))
        };
        // A put to an absent key ends its conflict, so that the ledger has it. An expired value alone can still be renewed.
        let ends_conflict = !is_delete && self.is_absent();
        let is_conflict = self.contenders().nth(1).is_some();
        let is_ended = |entry: &Entry<'_>| entry.is_contender() && (is_conflict || !entry.has_expired());
        let is_replaced = |entry: &&Entry<'_>| match write.replaces {
            Replaces::All => true,
            Replaces::Held => is_delete || is_ended(entry),
            _ if ends_conflict && is_ended(entry) => true,
            Replaces::Own(writer) if is_delete => entry.is_marker() || is_own(entry, writer),
            Replaces::Own(writer) => entry.is_value() && is_own(entry, writer),
            Replaces::Read { .. } => false,
        };
        let mut dots: Vec<Dot> = self.entries.iter().filter(is_replaced).map(Entry::dot).collect();
        if let Replaces::Read { dots: read, .. } = write.replaces {
            dots.extend_from_slice(read);
            dots.sort_unstable();
            dots.dedup();
        }
        dots
    }

    /// Whether a delete removes a value, here or on arrival. `replaced` are its dots.
    pub fn removes_value(&self, write: &Write<'_>, replaced: &[Dot]) -> bool {
        matches!(write.replaces, Replaces::Read { is_ahead: true, .. })
            || self.values().any(|value| has(replaced, value.dot))
    }

    /// Passes the writes of the record's fields to `emit`, in the order of their paths. `replaced` is the result of
    /// [`Register::replaced`].
    ///
    /// # Errors
    /// If the life that the value should stay in has ended. Nothing is emitted then.
    #[inline]
    pub fn write(
        &self,
        write: &Write<'_>,
        mut replaced: Vec<Dot>,
        mut emit: impl FnMut(FieldWrite),
    ) -> Result<(), Outdated> {
        let put = match &write.value {
            Some(value) => Some(value.clone()),
            None if self.has_no_effect(write, &replaced) => {
                self.renew(write.kind, write.deadline_ms, write.is_shared).into_iter().for_each(emit);
                return Ok(());
            }
            None => self.marker(write, &replaced).map(Marker::encode),
        };
        let mut outlived = None;
        let mut deadlines = None;
        if self.record.has_expiry() || write.deadline_ms.is_some() || write.life != Life::New {
            let expiry = self.new_expiry(write, &replaced)?;
            let expired = self.outlived(write, &replaced);
            self.drop_expired(&expired, write.is_shared, &mut replaced);
            deadlines = self.write_deadlines(expiry, &expired, &replaced, put.is_some(), write.is_shared);
            let is_replaced_alone = self.entries.len() == 1 && has(&replaced, self.entries[0].dot());
            outlived = outlived::marker("", expired).filter(|_| !is_replaced_alone);
        }
        let writers = self.write_writers(write, &replaced);
        emit(FieldWrite { path: FieldPath::opaque(), supersedes: replaced, put });
        [outlived, writers, deadlines].into_iter().flatten().for_each(emit);
        Ok(())
    }

    /// The write that gives all values a deadline, unless there is none to give or to change.
    pub fn renew(&self, kind: Kind, deadline_ms: Option<u64>, is_shared: bool) -> Option<FieldWrite> {
        let renewal = self.renewal(kind, deadline_ms, &[])?;
        let expired: Vec<Dot> = self.siblings(|entry| !entry.is_contender()).map(|one| one.dot).collect();
        self.write_deadlines(Some(renewal), &expired, &[], true, is_shared)
    }

    /// A blind delete in `lww` also beats a value that its node has yet to receive.
    fn has_no_effect(&self, delete: &Write<'_>, replaced: &[Dot]) -> bool {
        match (delete.kind, delete.replaces) {
            (_, Replaces::Read { is_ahead: true, .. }) => false,
            (Kind::Lww, Replaces::All | Replaces::Held) => replaced.is_empty() && !delete.is_shared,
            _ => !self.entries.iter().any(|entry| !entry.is_marker() && has(replaced, entry.dot())),
        }
    }

    fn marker(&self, delete: &Write<'_>, replaced: &[Dot]) -> Option<Marker> {
        if !delete.is_shared || seeded_bug("delete-without-marker") {
            return None;
        }
        Some(match (delete.kind, delete.replaces) {
            (Kind::Mv, _) => Marker::Listed,
            (Kind::Lww, Replaces::Read { context, .. }) => {
                let ranks = self.entries.iter().filter(|entry| has(replaced, entry.dot())).filter_map(Entry::rank);
                ranks.chain(context.register().latest).max().map_or(Marker::Listed, Marker::Replacing)
            }
            (Kind::Lww, _) => Marker::Latest,
        })
    }

    /// The expired values that are no part of a conflict that the write resolves, and that compete no longer.
    fn outlived(&self, write: &Write<'_>, replaced: &[Dot]) -> Vec<Dot> {
        let is_outlived = |entry: &&Entry<'_>| match entry.state {
            State::Expired => true,
            State::Competing => write.value.is_some() && !has(replaced, entry.dot()),
            State::Value | State::Hidden | State::Marker(_) => false,
        };
        self.entries.iter().filter(is_outlived).map(Entry::dot).collect()
    }

    /// Adds the outlived values for which no renewal can arrive, or that would make the record grow without end.
    fn drop_expired(&self, outlived: &[Dot], is_shared: bool, replaced: &mut Vec<Dot>) {
        let staying = || self.entries.iter().filter(|entry| has(outlived, entry.dot()) && !has(replaced, entry.dot()));
        let lifetimes = Vec::from_iter(staying().map(|entry| entry.deadline_ms).collect::<BTreeSet<_>>());
        let dropped = if is_shared { &lifetimes[dropped_lifetimes(lifetimes.len())] } else { &lifetimes };
        let dropped: Vec<Dot> =
            staying().filter(|entry| dropped.contains(&entry.deadline_ms)).map(Entry::dot).collect();
        replaced.extend(dropped);
        replaced.sort_unstable();
    }

    /// The terms of a put, or the renewal that a delete states for the other values.
    fn new_expiry(&self, write: &Write<'_>, replaced: &[Dot]) -> Result<Option<NewExpiry>, Outdated> {
        if write.value.is_none() {
            return Ok(self.renewal(write.kind, write.deadline_ms, replaced));
        }
        let competes = write.kind == Kind::Lww;
        let continued = self.continued(write, replaced)?;
        Ok(match write.deadline_ms {
            Some(NEVER) => None,
            Some(deadline_ms) => {
                let overwritten: Vec<Dot> =
                    self.values().map(|one| one.dot).filter(|dot| has(replaced, *dot)).collect();
                Some(self.deadlines.beginning(deadline_ms, &overwritten, self.now_ms, competes))
            }
            None => continued
                .filter(|(deadline_ms, _)| *deadline_ms != NEVER)
                .map(|(deadline_ms, parents)| self.deadlines.continuing(deadline_ms, &parents, competes)),
        })
    }

    /// The deadline that a put takes, and the values whose lives it stays in.
    fn continued(&self, put: &Write<'_>, replaced: &[Dot]) -> Result<Option<(u64, Vec<Dot>)>, Outdated> {
        let is_replaced = |dot: &Dot| has(replaced, *dot);
        let shown = || self.shown(put.kind).map(|value| value.dot);
        let mut parents: Vec<Dot> = match put.life {
            Life::New => return Ok(None),
            Life::Read | Life::Updated => shown().filter(is_replaced).collect(),
            Life::Resolved => self.resolved(put, replaced),
        };
        if parents.is_empty() {
            if let (Life::Read | Life::Updated, Replaces::Read { context, is_ahead, .. }) = (put.life, put.replaces) {
                let deadline_ms = context.register().deadline_ms.unwrap_or(NEVER);
                // The deadline of a replaced value can have changed since the read.
                let is_replaced_here = !context.is_empty() && !is_ahead;
                let has_expired = self.entries.iter().any(|entry| entry.has_expired() && has(replaced, entry.dot()));
                let can_continue = put.life == Life::Read && deadline_ms == NEVER && !self.is_absent() && !has_expired;
                if (is_replaced_here && !can_continue) || deadline_ms <= self.now_ms {
                    return Err(Outdated);
                }
                return Ok(Some((deadline_ms, context.iter().collect())));
            }
            parents.extend(shown());
        }
        let deadline_ms = parents.iter().map(|dot| self.deadlines.get(*dot)).max();
        Ok(deadline_ms.map(|deadline_ms| (deadline_ms, parents)))
    }

    /// The values that a resolution continues: the one that it chooses, or else all that it replaces.
    fn resolved(&self, put: &Write<'_>, replaced: &[Dot]) -> Vec<Dot> {
        let unexpired = self.siblings(|entry| matches!(entry.state, State::Value | State::Hidden));
        let (chosen, others): (Vec<_>, Vec<_>) =
            unexpired.filter(|one| has(replaced, one.dot)).partition(|one| put.value.as_ref() == Some(&one.value));
        let continued = if chosen.is_empty() { others } else { chosen };
        continued.into_iter().map(|value| value.dot).collect()
    }

    fn renewal(&self, kind: Kind, deadline_ms: Option<u64>, replaced: &[Dot]) -> Option<NewExpiry> {
        let deadline_ms = deadline_ms?;
        let staying = || self.entries.iter().filter(|entry| entry.is_value() && !has(replaced, entry.dot()));
        if staying().all(|entry| entry.deadline_ms == NEVER && deadline_ms == NEVER) {
            return None;
        }
        let values = staying().map(Entry::dot).collect();
        Some(self.deadlines.renewing(deadline_ms, values, self.now_ms, kind == Kind::Lww))
    }

    /// `leaves_sibling`: whether the write stores anything that could have a slower clock than the `outlived` values.
    fn write_deadlines(
        &self,
        expiry: Option<NewExpiry>,
        outlived: &[Dot],
        replaced: &[Dot],
        leaves_sibling: bool,
        is_shared: bool,
    ) -> Option<FieldWrite> {
        let is_staying = |dot: &Dot| !has(replaced, *dot);
        let staying: Vec<Dot> = self.entries.iter().map(Entry::dot).filter(is_staying).collect();
        let ended: Vec<Dot> = outlived.iter().copied().filter(|dot| leaves_sibling && is_staying(dot)).collect();
        let supersedes = self.deadlines.unneeded(&staying, expiry.as_ref(), self.now_ms, is_shared);
        let put = self.deadlines.encode(expiry, &ended);
        (put.is_some() || !supersedes.is_empty()).then(|| FieldWrite { path: expiry::FIELD.into(), supersedes, put })
    }

    /// The writer of a value that has yet to arrive must be absorbed with it.
    #[inline]
    fn write_writers(&self, write: &Write<'_>, replaced: &[Dot]) -> Option<FieldWrite> {
        let stored = about::siblings(self.record);
        if write.kind == Kind::Lww && stored.is_empty() {
            return None;
        }
        let supersedes: Vec<Dot> = match write.replaces {
            Replaces::Read { is_ahead: true, .. } => replaced.to_vec(),
            _ => stored.iter().map(|about| about.dot).filter(|dot| has(replaced, *dot)).collect(),
        };
        let put = (write.kind == Kind::Mv && write.value.is_some()).then(|| about::encode(write.owner));
        (put.is_some() || !supersedes.is_empty()).then(|| FieldWrite { path: about::FIELD.into(), supersedes, put })
    }
}

fn has(sorted: &[Dot], dot: Dot) -> bool {
    sorted.binary_search(&dot).is_ok()
}
