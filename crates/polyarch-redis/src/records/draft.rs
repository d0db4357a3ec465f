//! A record with the changes that a transaction has made to it.

use std::sync::Arc;

use bytes::Bytes;
use polyarch_crdt::document::FieldWrite;
use polyarch_crdt::{Dot, Hlc, Origin, Record, Sibling, append_encoded};
use serde::Serialize;
use serde::de::DeserializeOwned;
use smallvec::SmallVec;

use crate::CollectionType;
use crate::records::expired::Expired;
use crate::records::horizon::{Horizon, hides};
use crate::records::part::{Part, Parts};

/// The timestamp of values that are not committed yet. They are later than all others, and dated.
const UNCOMMITTED: Hlc = Hlc::new(u64::MAX, u16::MAX / 2);
/// The first byte of totals, marks and deadlines.
pub(super) const VERSION: u8 = 1;
/// A buffer of this size holds most of them without growing.
const ENCODED_BYTES_EXPECTED: usize = 32;
/// What precedes the name of the type in the marker of a collection that stays hidden although the key is absent.
pub(crate) const DORMANT: &[u8] = b"hidden ";
/// Upper bounds of what a change and a superseded dot add to a write set.
pub(crate) const CHANGE_BYTES: usize = 50;
const DOT_BYTES: usize = 20;

/// A record as a transaction sees it. It is cheap to move, and a clone copies the record only when it changes it.
#[derive(Debug, Clone)]
pub struct Draft {
    shared: Arc<Shared>,
    /// The dot of the transaction's own values.
    pub(crate) own: Dot,
    /// The parts of which the record has values. Most lookups are of others, and need not compare paths.
    present: Parts,
    /// Whether the change is a delete that may be committed ahead of the rest of its command.
    pub(crate) is_separable: bool,
}

#[derive(Debug, Clone)]
struct Shared {
    record: Record,
    /// Each dot with its one part.
    superseded: SmallVec<(Parts, Dot), 2>,
    expired: Expired,
}

impl Draft {
    pub(crate) fn new(record: Record, own: Dot) -> Self {
        let present = Parts::of_record(&record);
        let shared = Arc::new(Shared { record, superseded: SmallVec::new(), expired: Expired::default() });
        Self { shared, own, present, is_separable: false }
    }

    pub(crate) fn record(&self) -> &Record {
        &self.shared.record
    }

    pub(crate) fn read_only(record: Record) -> Self {
        Self::new(record, Dot::new(Origin::RESERVED, 1))
    }

    pub(super) fn expired(&self) -> &Expired {
        &self.shared.expired
    }

    pub(super) fn expired_mut(&mut self) -> &mut Expired {
        &mut Arc::make_mut(&mut self.shared).expired
    }

    /// Those of some parts of which the record has values.
    pub(super) fn parts_among(&self, parts: Parts) -> impl Iterator<Item = Part> + use<> {
        self.present.intersection(parts).iter()
    }

    /// Whether the record had a part before the transaction.
    pub(crate) fn was_stored(&self, part: Part) -> bool {
        self.get(part).iter().any(|one| one.dot != self.own) || self.superseded_parts().contains(part)
    }

    /// Whether an element has a value after a key's horizon.
    pub(crate) fn is_visible(&self, horizon: Option<&Horizon>) -> bool {
        match horizon {
            Some(horizon) => self.values(Parts::CONTENT).any(|one| !horizon.covers(one)),
            None => self.has_value(),
        }
    }

    /// The markers of a head after its horizon. A marker is no earlier than its elements.
    pub(crate) fn markers(&self, of: CollectionType, horizon: Option<&Horizon>) -> impl Iterator<Item = &Sibling> {
        self.get(Part::Marker(of)).iter().filter(move |marker| !hides(horizon, marker))
    }

    /// Whether a head has a marker that can give the key its type.
    pub(crate) fn is_marked(&self, of: CollectionType, horizon: Option<&Horizon>) -> bool {
        self.markers(of, horizon).any(|marker| !marker.value.starts_with(DORMANT))
    }

    #[inline]
    pub(crate) fn get(&self, part: Part) -> &[Sibling] {
        if !self.has(part) {
            return &[];
        }
        match self.record().fields() {
            [only] => only.siblings(),
            _ => part.siblings(self.record()),
        }
    }

    /// The values of several parts.
    pub(crate) fn values(&self, parts: Parts) -> impl Iterator<Item = &Sibling> {
        self.present.intersection(parts).iter().flat_map(|part| self.get(part))
    }

    #[inline]
    pub(crate) fn has(&self, part: Part) -> bool {
        self.present.contains(part)
    }

    pub(crate) fn has_any(&self, parts: Parts) -> bool {
        !self.present.intersection(parts).is_empty()
    }

    pub(crate) fn has_value(&self) -> bool {
        self.has_any(Parts::CONTENT)
    }

    /// The types whose markers the record has.
    pub(crate) fn collections(&self) -> impl Iterator<Item = CollectionType> {
        self.present.intersection(Parts::MARKERS).iter().filter_map(|part| match part {
            Part::Marker(of) => Some(of),
            _ => None,
        })
    }

    /// The timestamps of the strings, totals and markers of other transactions.
    pub(crate) fn committed_writes(&self) -> impl Iterator<Item = Hlc> {
        self.written().filter(|one| one.dot != self.own).map(|one| one.hlc)
    }

    /// The strings, totals and markers.
    pub(crate) fn written(&self) -> impl Iterator<Item = &Sibling> {
        self.values(Parts::CONTENT.union(Parts::MARKERS))
    }

    /// The readable values of a part that holds structured data.
    pub(crate) fn decoded<T: DeserializeOwned>(&self, part: Part) -> impl Iterator<Item = (&Sibling, T)> {
        self.get(part).iter().filter_map(|sibling| Some((sibling, decode(sibling)?)))
    }

    #[inline]
    pub(crate) fn remove_if(&mut self, part: Part, is_removed: impl Fn(&Sibling) -> bool) {
        if self.has(part) {
            self.remove_present_if(part, &is_removed);
        }
    }

    fn remove_present_if(&mut self, part: Part, is_removed: &dyn Fn(&Sibling) -> bool) {
        let dots: SmallVec<Dot, 2> = self.get(part).iter().filter(|one| is_removed(one)).map(|one| one.dot).collect();
        self.take_out(part, &dots);
        for dot in dots {
            self.name_as_superseded(part, dot);
        }
    }

    /// Removes values from the draft without superseding them.
    pub(super) fn take_out(&mut self, part: Part, dots: &[Dot]) {
        if dots.is_empty() {
            return;
        }
        if dots.len() == self.get(part).len() {
            self.present = self.present.difference(Parts::of(part));
        }
        let record = &mut Arc::make_mut(&mut self.shared).record;
        record.retain_siblings(|path, one| !dots.contains(&one.dot) || path.as_str() != part.path());
    }

    pub(super) fn insert(&mut self, part: Part, sibling: Sibling) {
        Arc::make_mut(&mut self.shared).record.add_siblings(&part.path().into(), [sibling]);
        self.present = self.present.union(Parts::of(part));
    }

    pub(super) fn superseded(&self, part: Part) -> impl Iterator<Item = Dot> {
        self.shared.superseded.iter().filter(move |(of, _)| of.contains(part)).map(|(_, dot)| *dot)
    }

    /// Lists a dot among those that the change of a part supersedes, though the part has no value with it.
    pub(crate) fn name_as_superseded(&mut self, part: Part, dot: Dot) {
        if dot != self.own {
            Arc::make_mut(&mut self.shared).superseded.push((Parts::of(part), dot));
        }
    }

    pub(crate) fn remove(&mut self, part: Part) {
        self.remove_if(part, |_| true);
    }

    pub(crate) fn remove_all(&mut self, parts: Parts) {
        for part in self.present.intersection(parts).iter() {
            self.remove(part);
        }
    }

    /// Adds a value, which replaces only an earlier one of this transaction.
    pub(crate) fn put(&mut self, part: Part, value: Bytes) {
        let dot = self.own;
        self.remove_if(part, |one| one.dot == dot);
        self.insert(part, Sibling { dot, hlc: UNCOMMITTED, value });
    }

    /// Replaces all values of a part. Repeating it changes nothing, and so copies nothing.
    pub(crate) fn replace(&mut self, part: Part, value: Bytes) {
        let is_repeated = matches!(self.get(part), [only] if only.dot == self.own && only.value == value);
        if !is_repeated {
            self.remove(part);
            self.put(part, value);
        }
    }

    pub(crate) fn put_encoded(&mut self, part: Part, value: &impl Serialize) {
        let mut bytes = Vec::with_capacity(ENCODED_BYTES_EXPECTED);
        bytes.push(VERSION);
        append_encoded(value, &mut bytes);
        self.put(part, bytes.into());
    }

    pub(crate) fn writes(&self) -> impl Iterator<Item = FieldWrite> {
        self.present.union(self.superseded_parts()).iter().filter_map(|part| {
            let put = self.get(part).iter().find(|one| one.dot == self.own).map(|one| one.value.clone());
            let mut supersedes: Vec<Dot> = self.superseded(part).collect();
            supersedes.sort_unstable();
            supersedes.dedup();
            (put.is_some() || !supersedes.is_empty()).then(|| FieldWrite { path: part.path().into(), supersedes, put })
        })
    }

    fn superseded_parts(&self) -> Parts {
        self.shared.superseded.iter().map(|(part, _)| *part).fold(Parts::default(), Parts::union)
    }

    /// An upper bound of the size of the changes in a write set.
    pub(crate) fn write_bytes(&self, record_key: &[u8]) -> usize {
        let bytes = |write: FieldWrite| write.supersedes.len() * DOT_BYTES + write.put.map_or(0, |value| value.len());
        self.writes().map(|write| CHANGE_BYTES + record_key.len() + bytes(write)).sum()
    }
}

pub(crate) fn decode<T: DeserializeOwned>(sibling: &Sibling) -> Option<T> {
    postcard::from_bytes(sibling.value.strip_prefix(&[VERSION])?).ok()
}
