//! Pending ledger entries, collected while write sets are applied.

use std::hint::black_box;
use std::iter;
use std::mem;

use polyarch_crdt::{Dot, FieldPath, Hlc, Origin, SiblingRef};
use smallvec::SmallVec;

use crate::ledger::Settled;
use crate::ledger::recent_values::RecentValues;
use crate::model::keyspace::RecordKey;

/// Room that stays at most when what was settled has been taken.
const ROOM_KEPT_BYTES: usize = 1 << 20;
/// What a processor's cache takes at once, and how much of a field's values is worth fetching ahead.
const CACHE_LINE_BYTES: usize = 64;
const PREFETCHED_BYTES_MAX: usize = 512;

/// What a storage that keeps a ledger lends to [`Frontier::apply`](crate::Frontier::apply).
#[derive(Debug, Default)]
pub struct LedgerNotes {
    /// What was settled since the storage emptied this.
    pub settled: SettledFields,
    pub(crate) replaced: RecentValues,
}

/// The part of an [entry](crate::Settled) that is of one field. An entry is all that was noted of its record and write
/// set, [united](crate::Settled::united): so nobody has to look for one before adding to it, and to add the same twice does
/// no harm.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SettledField<'a> {
    /// The record.
    pub key: &'a RecordKey,
    /// The write set that settled it.
    pub dot: Dot,
    /// Its stamp.
    pub hlc: Hlc,
    /// The field.
    pub path: &'a FieldPath,
    /// As in [`Settled::values`](crate::Settled::values).
    pub values: &'a [SiblingRef<'a>],
}

/// Those of one field.
pub(crate) type Values<'a> = SmallVec<[SiblingRef<'a>; 6]>;

/// Copies of [`SettledField`]s, one behind the other: where many write the same keys at once nearly each write makes one.
///
/// What orders them lies apart from the rest, for whoever sorts them or looks for a record. All is plain bytes and numbers,
/// so many are copied at one go, and freed without a look at any.
#[derive(Debug, Clone, Default)]
pub struct SettledFields {
    places: Vec<Place>,
    keys: Vec<u8>,
    /// Of each its write set with the path for a value, and then its values; each behind a [`Header`].
    bodies: Vec<u8>,
}

/// A field's stamp, and where its key and its body end.
#[derive(Debug, Clone, Copy, Default)]
struct Place {
    hlc: Hlc,
    key_end: usize,
    body_end: usize,
}

/// A value's origin, seq, stamp and length.
type Header = [[u8; 8]; 4];

/// A [`SettledField`] as [`SettledFields`] lend it.
#[derive(Debug, Clone, Copy)]
pub struct SettledCopy<'a> {
    /// The record, as [`RecordKey::as_bytes`] has it.
    pub key: &'a [u8],
    /// The stamp of the write set that settled it.
    pub hlc: Hlc,
    body: &'a [u8],
}

impl SettledFields {
    /// Adds a copy.
    pub fn push(&mut self, SettledField { key, dot, hlc, path, values }: SettledField<'_>) {
        self.keys.extend_from_slice(key.as_bytes());
        self.push_value(SiblingRef { dot, hlc, value: path.as_str().as_bytes() });
        values.iter().for_each(|value| self.push_value(*value));
        self.places.push(Place { hlc, key_end: self.keys.len(), body_end: self.bodies.len() });
    }

    /// Moves all of `others` behind its own.
    pub fn append(&mut self, others: &mut Self) {
        let (key_start, body_start) = (self.keys.len(), self.bodies.len());
        self.places.extend(others.places.iter().map(|&Place { hlc, key_end, body_end }| Place {
            hlc,
            key_end: key_start + key_end,
            body_end: body_start + body_end,
        }));
        self.keys.extend_from_slice(&others.keys);
        self.bodies.extend_from_slice(&others.bodies);
        others.truncate(0);
    }

    /// Takes all, in no more memory than they fill.
    ///
    /// Unless they are many they are copied, so that the next are written where these were. (Rejected: to give their memory
    /// away. Whoever adds one then waits for memory that is far from the processor, several times.)
    #[must_use]
    pub fn take(&mut self) -> Self {
        if self.memory_bytes() > ROOM_KEPT_BYTES {
            let mut taken = mem::take(self);
            taken.places.shrink_to_fit();
            taken.keys.shrink_to_fit();
            taken.bodies.shrink_to_fit();
            return taken;
        }
        let taken = self.clone();
        self.truncate(0);
        taken
    }

    /// Forgets all but the first `len`. With the last it gives back its memory, if that is much.
    pub fn truncate(&mut self, len: usize) {
        if len == 0 && self.memory_bytes() > ROOM_KEPT_BYTES {
            *self = Self::default();
        }
        self.places.truncate(len);
        let last = self.places.last().copied().unwrap_or_default();
        self.keys.truncate(last.key_end);
        self.bodies.truncate(last.body_end);
    }

    /// All, in the order in which they came.
    pub fn iter(&self) -> impl DoubleEndedIterator<Item = SettledCopy<'_>> {
        (0..self.len()).map(|at| self.at(at))
    }

    /// The one that came after so many others.
    ///
    /// # Panics
    /// When there are not so many.
    #[inline]
    pub fn at(&self, at: usize) -> SettledCopy<'_> {
        let before = at.checked_sub(1).map(|before| self.places[before]).unwrap_or_default();
        let Place { hlc, key_end, body_end } = self.places[at];
        SettledCopy { key: &self.keys[before.key_end..key_end], hlc, body: &self.bodies[before.body_end..body_end] }
    }

    /// The bytes of memory that they fill.
    pub fn filled_bytes(&self) -> usize {
        self.places.len() * size_of::<Place>() + self.keys.len() + self.bodies.len()
    }

    /// The same, and the room for more.
    pub fn memory_bytes(&self) -> usize {
        self.places.capacity() * size_of::<Place>() + self.keys.capacity() + self.bodies.capacity()
    }

    /// How many there are.
    pub fn len(&self) -> usize {
        self.places.len()
    }

    /// Whether there are none.
    pub fn is_empty(&self) -> bool {
        self.places.is_empty()
    }

    #[inline]
    fn push_value(&mut self, SiblingRef { dot: Dot { origin, seq }, hlc, value }: SiblingRef<'_>) {
        let origin = u64::from(origin.server_id) << 32 | u64::from(origin.epoch);
        let [origin, seq, len] = [origin, seq, value.len() as u64].map(u64::to_ne_bytes);
        let header: Header = [origin, seq, Settled::falling(hlc), len];
        self.bodies.extend_from_slice(header.as_flattened());
        // Most paths are empty, and many values unknown: a call to copy nothing is dear.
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

    /// The write set that settled it.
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

    /// Brings its key and values into the processor's cache. In a loop that does nothing else the processor waits for many at once,
    /// and not for one after the other (group prefetching, Chen et al. 2004).
    pub fn prefetch(self) {
        let last = self.body.len().saturating_sub(1);
        // As many steps for each: a jump that was guessed wrong would end that.
        let lines = (0..PREFETCHED_BYTES_MAX).step_by(CACHE_LINE_BYTES).map(|at| self.body[at.min(last)]);
        black_box(lines.fold(self.key[0], |all, byte| all ^ byte));
    }

    /// Its write set, with the path for a value.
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
    Some(SiblingRef { dot, hlc: Settled::read_falling(stamp), value })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::keyspace::KeyspaceId;

    /// Adds one that is told from others by all it has.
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
    fn copies_stay_as_they_were_through_a_cut_an_append_and_being_taken() {
        for value_len in [0, 9, ROOM_KEPT_BYTES] {
            let (mut fields, mut others) = (SettledFields::default(), SettledFields::default());
            [0, 1, 9].into_iter().for_each(|number| push(&mut fields, number, value_len));
            [2, 3].into_iter().for_each(|number| push(&mut others, number, value_len));
            [7, 2].into_iter().for_each(|len| fields.truncate(len));
            fields.append(&mut others);
            let taken = fields.take();
            assert_eq!([others.filled_bytes(), fields.filled_bytes()], [0, 0]);
            assert!(fields.memory_bytes().max(others.memory_bytes()) <= ROOM_KEPT_BYTES);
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
