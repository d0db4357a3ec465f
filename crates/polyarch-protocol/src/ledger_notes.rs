//! What applying write sets leaves for the conflict ledger, beside the records.

use std::hint::black_box;
use std::mem;
use std::ops::Range;

use polyarch_crdt::{Dot, FieldPath, Hlc, Origin, SiblingRef};
use smallvec::SmallVec;

use crate::keyspace::RecordKey;
use crate::ledger::Settled;
use crate::replaced::Replaced;

/// Room that stays when what was settled has been taken: for so many fields, and so many bytes.
const ROOM_KEPT: usize = 4_096;
const ROOM_KEPT_BYTES: usize = 1 << 20;
/// What a processor's cache takes at once, and how much of a field's values is worth fetching ahead.
const CACHE_LINE_BYTES: usize = 64;
const PREFETCHED_BYTES_MAX: usize = 512;

/// What a storage that keeps a ledger lends to [`Frontier::apply`](crate::Frontier::apply).
#[derive(Debug, Default)]
pub struct LedgerNotes {
    /// What was settled since the storage emptied this.
    pub settled: SettledFields,
    pub(crate) replaced: Replaced,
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
#[derive(Debug, Clone, Default)]
pub struct SettledFields {
    fields: Vec<CopiedField>,
    /// Each value behind its [`Header`], so that those of a field are in one place for whoever reads them in another order.
    values: Vec<u8>,
    /// What keys and paths take that lie elsewhere.
    names_bytes: usize,
}

/// A [`SettledField`] as [`SettledFields`] lend it.
#[derive(Debug, Clone, Copy)]
pub struct SettledCopy<'a> {
    /// The record.
    pub key: &'a RecordKey,
    /// The write set that settled it.
    pub dot: Dot,
    /// Its stamp.
    pub hlc: Hlc,
    /// The field.
    pub path: &'a str,
    values: &'a [u8],
}

#[derive(Debug, Clone)]
struct CopiedField {
    key: RecordKey,
    dot: Dot,
    hlc: Hlc,
    path: FieldPath,
    values: Range<usize>,
}

/// A value's origin, seq, stamp and length.
type Header = [[u8; 8]; 4];

impl SettledFields {
    /// Adds a copy.
    pub fn push(&mut self, SettledField { key, dot, hlc, path, values }: SettledField<'_>) {
        let start = self.values.len();
        for SiblingRef { dot: Dot { origin, seq }, hlc, value } in values {
            let origin = u64::from(origin.server_id) << 32 | u64::from(origin.epoch);
            let [origin, seq, len] = [origin, *seq, value.len() as u64].map(u64::to_ne_bytes);
            let header: Header = [origin, seq, Settled::falling(*hlc), len];
            self.values.extend_from_slice(header.as_flattened());
            self.values.extend_from_slice(value);
        }
        self.names_bytes += names_bytes(key, path);
        self.fields.push(CopiedField {
            key: key.clone(),
            dot,
            hlc,
            path: path.clone(),
            values: start..self.values.len(),
        });
    }

    /// All, in the order in which they came.
    pub fn iter(&self) -> impl DoubleEndedIterator<Item = SettledCopy<'_>> {
        self.fields.iter().map(|field| self.lend(field))
    }

    /// The one that came after so many others.
    pub fn get(&self, at: usize) -> Option<SettledCopy<'_>> {
        self.fields.get(at).map(|field| self.lend(field))
    }

    /// Calls `take` with each, in the order in which they came, and forgets them.
    pub fn drain(&mut self, mut take: impl FnMut(SettledField<'_>)) {
        for field @ CopiedField { key, dot, hlc, path, .. } in &self.fields {
            let values: Values<'_> = self.lend(field).values().collect();
            take(SettledField { key, dot: *dot, hlc: *hlc, path, values: &values });
        }
        self.truncate(0);
        self.fields.shrink_to(ROOM_KEPT);
        self.values.shrink_to(ROOM_KEPT_BYTES);
    }

    /// Takes all, and leaves room for about as many.
    #[must_use]
    pub fn take(&mut self) -> Self {
        fn like<T>(filled: &[T], room_max: usize) -> Vec<T> {
            Vec::with_capacity(room_max.min(filled.len() + filled.len() / 4))
        }
        let (fields, values) = (like(&self.fields, ROOM_KEPT), like(&self.values, ROOM_KEPT_BYTES));
        let mut taken = mem::replace(self, Self { fields, values, names_bytes: 0 });
        taken.fields.shrink_to_fit();
        taken.values.shrink_to_fit();
        taken
    }

    /// Forgets all but the first `len`.
    pub fn truncate(&mut self, len: usize) {
        let Some(first) = self.fields.get(len) else { return };
        self.values.truncate(first.values.start);
        self.names_bytes -= self.fields.drain(len..).map(|field| names_bytes(&field.key, &field.path)).sum::<usize>();
    }

    /// The bytes of memory that they fill.
    pub fn filled_bytes(&self) -> usize {
        self.fields.len() * size_of::<CopiedField>() + self.values.len() + self.names_bytes
    }

    /// The same, and the room for more.
    pub fn memory_bytes(&self) -> usize {
        self.fields.capacity() * size_of::<CopiedField>() + self.values.capacity() + self.names_bytes
    }

    /// How many there are.
    pub fn len(&self) -> usize {
        self.fields.len()
    }

    /// Whether there are none.
    pub fn is_empty(&self) -> bool {
        self.fields.is_empty()
    }

    fn lend<'a>(&'a self, CopiedField { key, dot, hlc, path, values }: &'a CopiedField) -> SettledCopy<'a> {
        SettledCopy { key, dot: *dot, hlc: *hlc, path: path.as_str(), values: &self.values[values.clone()] }
    }
}

impl<'a> SettledCopy<'a> {
    /// As [`SettledField::values`].
    pub fn values(self) -> impl Iterator<Item = SiblingRef<'a>> {
        let mut left = self.values;
        std::iter::from_fn(move || {
            let [origin, seq, stamp, len]: Header = *left.as_chunks().0.first_chunk()?;
            let [origin, seq, len] = [origin, seq, len].map(u64::from_ne_bytes);
            let value;
            (value, left) = left[size_of::<Header>()..].split_at(len as usize);
            let dot = Dot::new(Origin::new((origin >> 32) as u32, origin as u32), seq);
            Some(SiblingRef { dot, hlc: Settled::read_falling(stamp), value })
        })
    }

    /// Brings its key and values into the processor's cache. In a loop that does nothing else the processor waits for many at once,
    /// and not for one after the other (group prefetching, Chen et al. 2004).
    pub fn prefetch(self) {
        black_box(self.key.as_bytes().len());
        // As many steps for each: a jump that was guessed wrong would end that.
        let last = self.values.len().saturating_sub(1);
        for at in (0..PREFETCHED_BYTES_MAX).step_by(CACHE_LINE_BYTES) {
            black_box(self.values.get(at.min(last)).copied());
        }
    }
}

fn names_bytes(key: &RecordKey, path: &FieldPath) -> usize {
    key.memory_bytes() - size_of::<RecordKey>() + path.as_str().len()
}
