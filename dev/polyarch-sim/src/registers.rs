//! The expected state of the nodes, derived from external observations.
//!
//! **Architecture Invariant:** nothing here calls the apply, the join, the applied-set or the views of the code under
//! test. Everything follows from one rule: *a register has the writes that no applied write superseded*. Some
//! of those are the markers of deletes, which [`values`] leaves out.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::rc::Rc;

use bytes::Bytes;
use polyarch_crdt::marker::{Marker, Rank};
use polyarch_crdt::{AppliedSet, Dot, FieldPath, Hlc, Origin, Record};
use polyarch_model::model::keyspace::{KeyspaceId, RecordKey};
use polyarch_model::model::write_set::Change;

/// The address of a register: a record and a field. The field of an opaque value has no name.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct FieldKey {
    /// The record.
    pub key: RecordKey,
    /// The field.
    pub field: FieldPath,
}

impl FieldKey {
    /// The register of a change.
    pub fn of(change: &Change) -> Self {
        Self { key: change.record_key(), field: change.field.clone() }
    }

    /// The register of a system record.
    pub fn system(key: &[u8]) -> Self {
        Self { key: RecordKey::new(KeyspaceId::SYSTEM, key), field: FieldPath::opaque() }
    }
}

/// An applied-set, kept by the checkers themselves.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Seen(BTreeMap<Origin, u64>);

impl Seen {
    /// The last seq of an origin; 0 for none.
    pub fn seq(&self, origin: Origin) -> u64 {
        self.0.get(&origin).copied().unwrap_or(0)
    }

    /// Whether the write set was applied.
    pub fn includes(&self, dot: Dot) -> bool {
        dot.seq <= self.seq(dot.origin)
    }

    /// Adds a write set and, because there are no gaps, all earlier ones of its origin.
    pub fn add(&mut self, dot: Dot) {
        let seq = self.0.entry(dot.origin).or_default();
        *seq = (*seq).max(dot.seq);
    }

    /// Adds all write sets of another set.
    pub fn join(&mut self, other: &Self) {
        other.iter().for_each(|dot| self.add(dot));
    }

    /// The first dot of `other` that is missing here.
    pub fn missing_of(&self, other: &Self) -> Option<Dot> {
        other.iter().find(|dot| !self.includes(*dot))
    }

    /// The last dot of each origin.
    pub fn iter(&self) -> impl Iterator<Item = Dot> + '_ {
        self.0.iter().map(|(origin, seq)| Dot::new(*origin, *seq))
    }
}

impl From<&AppliedSet> for Seen {
    fn from(applied: &AppliedSet) -> Self {
        Self(applied.iter().map(|dot| (dot.origin, dot.seq)).collect())
    }
}

impl fmt::Debug for Seen {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.iter()).finish()
    }
}

/// A write set as the simulator observed its creation.
#[derive(Debug)]
pub struct Written {
    /// Its identity.
    pub dot: Dot,
    /// Its HLC timestamp.
    pub hlc: Hlc,
    /// The bytes under that identity.
    pub bytes: Bytes,
    /// What its origin had applied when it wrote it, observed and not read from the write set.
    pub saw: Seen,
    /// Its intended changes.
    pub changes: Vec<Meant>,
}

/// A change as the client intended it.
#[derive(Debug)]
pub struct Meant {
    /// The register.
    pub place: FieldKey,
    /// The writes that the client's context named, or that the node held if the client replaced all values.
    pub names: Vec<Dot>,
    /// The value, or the marker of a delete. `None` for a delete that leaves none.
    pub put: Option<Bytes>,
}

/// A live value or marker.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Shown {
    /// The write set that put it.
    pub dot: Dot,
    /// Its HLC timestamp.
    pub hlc: Hlc,
    /// The value.
    pub value: Bytes,
}

impl Shown {
    /// Whether it is the marker of a delete.
    pub fn is_marker(&self) -> bool {
        Marker::decode(&self.value).is_some()
    }

    /// Its place in the order of an `lww` register. The marker of an `mv` delete has none.
    pub fn rank(&self) -> Option<Rank> {
        match Marker::decode(&self.value) {
            None | Some(Marker::Latest) => Some((self.hlc, self.dot)),
            Some(Marker::Replacing(rank)) => Some(rank),
            Some(Marker::Listed) => None,
        }
    }
}

/// The values among live siblings that have no deadline. If a marker is the latest sibling, it hides all dated values.
pub fn values(live: &[Shown]) -> Vec<Shown> {
    let ranked = live.iter().filter(|sibling| sibling.rank().is_some());
    let is_deleted = ranked.max_by_key(|sibling| (sibling.rank(), sibling.is_marker())).is_some_and(Shown::is_marker);
    let is_value = |sibling: &&Shown| !sibling.is_marker() && (!is_deleted || sibling.hlc.is_undated());
    live.iter().filter(is_value).cloned().collect()
}

/// The value that an `lww` register with these siblings returns.
pub fn winner(live: &[Shown]) -> Option<Shown> {
    values(live).into_iter().max_by_key(Shown::rank)
}

/// All registers under a set of applied writes.
#[derive(Debug, Clone, Default)]
pub struct Registers {
    seen: Seen,
    registers: BTreeMap<FieldKey, Register>,
}

#[derive(Debug, Clone, Default)]
struct Register {
    live: BTreeMap<Dot, (Hlc, Bytes)>,
    superseded: BTreeSet<Dot>,
}

impl Registers {
    /// The registers under these writes, whatever their order.
    pub fn of<'a>(writes: impl IntoIterator<Item = &'a Rc<Written>>) -> Self {
        let mut registers = Self::default();
        writes.into_iter().for_each(|written| registers.apply(written));
        registers
    }

    /// Applies one write.
    pub fn apply(&mut self, written: &Written) {
        self.seen.add(written.dot);
        for change in &written.changes {
            let register = self.registers.entry(change.place.clone()).or_default();
            for named in &change.names {
                register.live.remove(named);
                register.superseded.insert(*named);
            }
            if let Some(value) = &change.put
                && !register.superseded.contains(&written.dot)
            {
                register.live.insert(written.dot, (written.hlc, value.clone()));
            }
        }
    }

    /// The applied writes.
    pub fn seen(&self) -> &Seen {
        &self.seen
    }

    /// The expected values of a register, in the order of dots.
    pub fn live(&self, place: &FieldKey) -> Vec<Shown> {
        let Some(register) = self.registers.get(place) else { return Vec::new() };
        let shown =
            register.live.iter().map(|(dot, (hlc, value))| Shown { dot: *dot, hlc: *hlc, value: value.clone() });
        shown.collect()
    }

    /// The expected dots of a register.
    pub fn live_dots(&self, place: &FieldKey) -> Vec<Dot> {
        self.registers.get(place).map_or_else(Vec::new, |register| register.live.keys().copied().collect())
    }

    /// Whether a write is superseded in this register, even if it has not arrived yet.
    pub fn is_superseded(&self, place: &FieldKey, dot: Dot) -> bool {
        self.registers.get(place).is_some_and(|register| register.superseded.contains(&dot))
    }

    /// The registers that have a live value.
    pub fn live_places(&self) -> impl Iterator<Item = &FieldKey> {
        self.registers.iter().filter(|(_, register)| !register.live.is_empty()).map(|(place, _)| place)
    }
}

/// What a record of the code under test holds for a field, in the same form.
pub fn shown_of(record: &Record, field: &FieldPath) -> Vec<Shown> {
    let siblings = record.siblings(field).iter();
    siblings.map(|sibling| Shown { dot: sibling.dot, hlc: sibling.hlc, value: sibling.value.clone() }).collect()
}
