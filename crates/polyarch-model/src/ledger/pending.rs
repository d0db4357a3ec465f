//! Pending ledger entries, collected while write sets are applied.

use std::hint::black_box;
use std::iter;
use std::mem;

use polyarch_crdt::{Dot, FieldPath, Hlc, Origin, SiblingRef};
use smallvec::SmallVec;

use crate::ledger::Settled;
use crate::ledger::recent_values::RecentValues;
use crate::model::keyspace::RecordKey;

/// The most capacity that is retained after the entries are removed.
const RETAINED_CAPACITY_BYTES: usize = 1 << 20;
/// The size of a CPU cache line, and how much of a field's values is worth prefetching.
const CACHE_LINE_BYTES: usize = 64;
const PREFETCHED_BYTES_MAX: usize = 512;

/// The ledger state that a storage lends to [`Frontier::apply`](crate::frontier::Frontier::apply).
#[derive(Debug, Default)]
pub struct LedgerNotes {
    /// The fields that were resolved since the storage last emptied this list.
    pub settled: SettledFields,
    pub(crate) replaced: RecentValues,
}

/// The part of an [entry](crate::ledger::Settled) that concerns one field. An entry is the [union](crate::ledger::Settled::union) of
/// all parts with its record and write set. Adding a part therefore needs no read, and is idempotent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SettledField<'a> {
    /// The record.
    pub key: &'a RecordKey,
    /// The resolving write set.
    pub dot: Dot,
    /// Its HLC timestamp.
    pub hlc: Hlc,
    /// The field.
    pub path: &'a FieldPath,
    /// As in [`Settled::values`](crate::ledger::Settled::values).
    pub values: &'a [SiblingRef<'a>],
}

/// The values of one field.
pub(crate) type Values<'a> = SmallVec<SiblingRef<'a>, 6>;

/// Contiguous copies of [`SettledField`]s. When many clients write the same keys concurrently, nearly every write adds
/// one.
///
/// The sort keys are stored apart from the values, for sorting and for lookups by record. Everything is plain bytes and
/// numbers, so the list is copied in bulk and freed without visiting its items.
#[derive(Debug, Clone, Default)]
pub struct SettledFields {
    index: Vec<IndexEntry>,
    keys: Vec<u8>,
    /// For each field: its write set with the path as the value, then its values. Each of those starts with a
    /// [`Header`].
    bodies: Vec<u8>,
}

/// A field's HLC timestamp, and the end offsets of its key and body.
#[derive(Debug, Clone, Copy, Default)]
struct IndexEntry {
    hlc: Hlc,
    key_end: usize,
    body_end: usize,
}

/// A value's origin, seq, HLC timestamp and length.
type Header = [[u8; 8]; 4];

/// A [`SettledField`] that is borrowed from [`SettledFields`].
#[derive(Debug, Clone, Copy)]
pub struct SettledCopy<'a> {
    /// The record's key, in the form of [`RecordKey::as_bytes`].
    pub key: &'a [u8],
    /// The HLC timestamp of the resolving write set.
    pub hlc: Hlc,
    body: &'a [u8],
}

impl SettledFields {
    /// Adds a copy.
    pub fn push(&mut self, SettledField { key, dot, hlc, path, values }: SettledField<'_>) {
        self.keys.extend_from_slice(key.as_bytes());
        self.push_value(SiblingRef { dot, hlc, value: path.as_str().as_bytes() });
        values.iter().for_each(|value| self.push_value(*value));
        self.index.push(IndexEntry { hlc, key_end: self.keys.len(), body_end: self.bodies.len() });
    }

    /// Moves all fields of `others` to the end of this list.
    pub fn append(&mut self, others: &mut Self) {
        let (key_start, body_start) = (self.keys.len(), self.bodies.len());
        self.index.extend(others.index.iter().map(|&IndexEntry { hlc, key_end, body_end }| IndexEntry {
            hlc,
            key_end: key_start + key_end,
            body_end: body_start + body_end,
        }));
        self.keys.extend_from_slice(&others.keys);
        self.bodies.extend_from_slice(&others.bodies);
        others.truncate(0);
    }

    /// Removes all fields, and returns them without spare capacity.
    ///
    /// A short list is copied, so that the next fields reuse its memory. (Rejected: handing over the memory. Each later
    /// push then has several cache misses.)
    #[must_use]
    pub fn take(&mut self) -> Self {
        if self.memory_bytes() > RETAINED_CAPACITY_BYTES {
            let mut taken = mem::take(self);
            taken.index.shrink_to_fit();
            taken.keys.shrink_to_fit();
            taken.bodies.shrink_to_fit();
            return taken;
        }
        let taken = self.clone();
        self.truncate(0);
        taken
    }

    /// Keeps only the first `len` fields. If none remain, a large allocation is freed.
    pub fn truncate(&mut self, len: usize) {
        if len == 0 && self.memory_bytes() > RETAINED_CAPACITY_BYTES {
            *self = Self::default();
        }
        self.index.truncate(len);
        let last = self.index.last().copied().unwrap_or_default();
        self.keys.truncate(last.key_end);
        self.bodies.truncate(last.body_end);
    }

    /// All fields, in insertion order.
    pub fn iter(&self) -> impl DoubleEndedIterator<Item = SettledCopy<'_>> {
        (0..self.len()).map(|at| self.at(at))
    }

    /// The field at this index.
    ///
    /// # Panics
    /// When the index is out of bounds.
    #[inline]
    pub fn at(&self, at: usize) -> SettledCopy<'_> {
        let before = at.checked_sub(1).map(|before| self.index[before]).unwrap_or_default();
        let IndexEntry { hlc, key_end, body_end } = self.index[at];
        SettledCopy { key: &self.keys[before.key_end..key_end], hlc, body: &self.bodies[before.body_end..body_end] }
    }

    /// The bytes of memory in use.
    pub fn filled_bytes(&self) -> usize {
        self.index.len() * size_of::<IndexEntry>() + self.keys.len() + self.bodies.len()
    }

    /// The bytes of memory allocated, including spare capacity.
    pub fn memory_bytes(&self) -> usize {
        self.index.capacity() * size_of::<IndexEntry>() + self.keys.capacity() + self.bodies.capacity()
    }

    /// The number of fields.
    pub fn len(&self) -> usize {
        self.index.len()
    }

    /// Whether there are no fields.
    pub fn is_empty(&self) -> bool {
        self.index.is_empty()
    }

    #[inline]
    fn push_value(&mut self, SiblingRef { dot: Dot { origin, seq }, hlc, value }: SiblingRef<'_>) {
        let origin = u64::from(origin.server_id) << 32 | u64::from(origin.epoch);
        let [origin, seq, len] = [origin, seq, value.len() as u64].map(u64::to_ne_bytes);
        let header: Header = [origin, seq, Settled::descending(hlc), len];
        self.bodies.extend_from_slice(header.as_flattened());
        // Most paths are empty, and many values are unknown. A call that copies nothing is still expensive.
        if !value.is_empty() {
            self.bodies.extend_from_slice(value);
        }
    }
}

impl<'a> SettledCopy<'a> {
    /// The record.
    pub fn record_key(self) -> RecordKey {
        RecordKey::from_bytes(self.key).expect("they are those of a key")
    }

    /// The resolving write set.
    #[inline]
    pub fn dot(self) -> Dot {
        self.head().dot
    }

    /// The field.
    #[inline]
    pub fn path(self) -> &'a str {
        str::from_utf8(self.head().value).expect("they are those of a path")
    }

    /// As [`SettledField::values`].
    #[inline]
    pub fn values(self) -> impl Iterator<Item = SiblingRef<'a>> {
        let mut left = self.body;
        take_value(&mut left);
        iter::from_fn(move || take_value(&mut left))
    }

    /// Loads the key and values into the CPU cache. In a loop that does nothing else, the cache misses overlap (group
    /// prefetching, Chen et al. 2004).
    pub fn prefetch(self) {
        let last = self.body.len().saturating_sub(1);
        // The number of steps is constant, because a mispredicted branch would end the overlap.
        let lines = (0..PREFETCHED_BYTES_MAX).step_by(CACHE_LINE_BYTES).map(|at| self.body[at.min(last)]);
        black_box(lines.fold(self.key[0], |all, byte| all ^ byte));
    }

    /// The write set, with the path as the value.
    #[inline]
    fn head(mut self) -> SiblingRef<'a> {
        take_value(&mut self.body).expect("a body begins with it")
    }
}

/// Reads what [`SettledFields::push_value`] wrote.
#[inline]
fn take_value<'a>(left: &mut &'a [u8]) -> Option<SiblingRef<'a>> {
    let [origin, seq, stamp, len]: Header = *left.as_chunks().0.first_chunk()?;
    let [origin, seq, len] = [origin, seq, len].map(u64::from_ne_bytes);
    let value;
    (value, *left) = left[size_of::<Header>()..].split_at(len as usize);
    let dot = Dot::new(Origin::new((origin >> 32) as u32, origin as u32), seq);
    Some(SiblingRef { dot, hlc: Settled::read_descending(stamp), value })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::keyspace::KeyspaceId;

    /// Adds a field that differs from the others in all of its parts.
    fn push(fields: &mut SettledFields, number: u8, value_len: usize) {
        let (key, path, dot, hlc, value) = numbered(number, value_len);
        let values = &[SiblingRef { dot, hlc, value: &value }, SiblingRef { dot, hlc: Hlc::default(), value: &[] }];
        fields.push(SettledField { key: &key, dot, hlc, path: &path.as_str().into(), values });
    }

    fn numbered(number: u8, value_len: usize) -> (RecordKey, String, Dot, Hlc, Vec<u8>) {
        let key = RecordKey::new(KeyspaceId::SYSTEM, &vec![number; number.into()]);
        let dot = Dot::new(Origin::new(u32::MAX - 1, number.into()), u64::MAX - u64::from(number));
        (key, "/ä".repeat(number.into()), dot, Hlc::new(1 << 47, number.into()), vec![number; value_len])
    }

    #[test]
    fn copies_are_unchanged_by_truncate_append_and_take() {
        for value_len in [0, 9, RETAINED_CAPACITY_BYTES] {
            let (mut fields, mut others) = (SettledFields::default(), SettledFields::default());
            [0, 1, 9].into_iter().for_each(|number| push(&mut fields, number, value_len));
            [2, 3].into_iter().for_each(|number| push(&mut others, number, value_len));
            [7, 2].into_iter().for_each(|len| fields.truncate(len));
            fields.append(&mut others);
            let taken = fields.take();
            assert_eq!([others.filled_bytes(), fields.filled_bytes()], [0, 0]);
            assert!(fields.memory_bytes().max(others.memory_bytes()) <= RETAINED_CAPACITY_BYTES);
            assert_eq!(taken.memory_bytes(), taken.filled_bytes());
            let read = taken.iter().map(|copy| {
                let [known, named] = copy.values().collect::<Vec<_>>()[..] else { panic!("it had two") };
                assert_eq!((known.dot, known.hlc), (copy.dot(), copy.hlc));
                assert_eq!(named, SiblingRef { dot: copy.dot(), hlc: Hlc::default(), value: &[] });
                (copy.record_key(), copy.path().to_owned(), copy.dot(), copy.hlc, known.value.to_vec())
            });
            assert!(read.eq((0..4).map(|number| numbered(number, value_len))));
        }
    }
}
