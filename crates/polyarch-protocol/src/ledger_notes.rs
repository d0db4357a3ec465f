//! What applying write sets leaves for the conflict ledger, beside the records.

use std::ops::Range;

use polyarch_crdt::{Dot, FieldPath, Hlc, SiblingRef};
use smallvec::SmallVec;

use crate::keyspace::RecordKey;
use crate::replaced::Replaced;

/// Room that stays when what was settled has been taken: for so many fields and values, and so many bytes.
const ROOM_KEPT: usize = 4_096;
const ROOM_KEPT_BYTES: usize = 1 << 20;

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

/// Copies of [`SettledField`]s, in memory that is used again and again: where many write the same keys at once nearly each
/// write makes one.
#[derive(Debug, Default)]
pub struct SettledFields {
    fields: Vec<CopiedField>,
    values: Vec<CopiedValue>,
    bytes: Vec<u8>,
}

#[derive(Debug)]
struct CopiedField {
    key: RecordKey,
    dot: Dot,
    hlc: Hlc,
    path: FieldPath,
    values: Range<usize>,
}

#[derive(Debug)]
struct CopiedValue {
    dot: Dot,
    hlc: Hlc,
    bytes: Range<usize>,
}

impl SettledFields {
    /// Adds a copy.
    pub fn push(&mut self, SettledField { key, dot, hlc, path, values }: SettledField<'_>) {
        let first = self.values.len();
        for SiblingRef { dot, hlc, value } in values {
            let start = self.bytes.len();
            self.bytes.extend_from_slice(value);
            self.values.push(CopiedValue { dot: *dot, hlc: *hlc, bytes: start..self.bytes.len() });
        }
        let values = first..self.values.len();
        self.fields.push(CopiedField { key: key.clone(), dot, hlc, path: path.clone(), values });
    }

    /// Calls `take` with each, in the order in which they came, and forgets them.
    pub fn drain(&mut self, mut take: impl FnMut(SettledField<'_>)) {
        let lend = |CopiedValue { dot, hlc, bytes }: &CopiedValue| SiblingRef {
            dot: *dot,
            hlc: *hlc,
            value: &self.bytes[bytes.clone()],
        };
        for CopiedField { key, dot, hlc, path, values } in &self.fields {
            let values: Values<'_> = self.values[values.clone()].iter().map(lend).collect();
            take(SettledField { key, dot: *dot, hlc: *hlc, path, values: &values });
        }
        self.fields.clear();
        self.fields.shrink_to(ROOM_KEPT);
        self.values.clear();
        self.values.shrink_to(ROOM_KEPT);
        self.bytes.clear();
        self.bytes.shrink_to(ROOM_KEPT_BYTES);
    }

    /// How many there are.
    pub fn len(&self) -> usize {
        self.fields.len()
    }

    /// Whether there are none.
    pub fn is_empty(&self) -> bool {
        self.fields.is_empty()
    }
}
