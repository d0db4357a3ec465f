//! The memory in which a generation keeps keys and records.
//!
//! A short record is stored after its key, in the state store's encoding, and the next version overwrites it. Finding
//! and replacing it therefore touches one location, a checkpoint has nothing to encode, and a generation is freed in a
//! few pieces. (Rejected: separate allocations for key, record and value. They used twice the memory, and cache misses
//! were most of a write's cost here.) A long record stays decoded and is shared with its readers, which would otherwise
//! copy it while they hold a lock.
//!
//! Scans share the pieces. A write to a piece that a scan still reads replaces the piece with a copy.
//!
//! ```text
//! cell   key's length (4) | capacity (2) | record's length (2) | key | record, and its unused capacity
//! ```

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use polyarch_crdt::Record;
use polyarch_model::ledger::OpenEntry;
use polyarch_model::model::keyspace::RecordKey;

use super::Entry;
use crate::state::{BatchRecord, StateError, StoredRecord, decode, record_footprint};

/// The capacity of a piece of memory. A longer cell gets a piece of its own length.
const PIECE_BYTES: usize = 64 << 10;
/// A record is long if its [`Record::encoded_bytes`] exceeds this.
const SHORT_BYTES_MAX: usize = 4 << 10;
/// The open entry of a long record with at most this many fields is built while the writer waits.
const FEW_FIELDS_MAX: usize = 16;
const HEADER_BYTES: usize = 8;
/// Spare space after a record, because the numbers in its next version can be longer.
const SPARE_BYTES: usize = 4;
/// The length value that marks a long record.
const LONG: u16 = u16::MAX;

/// Cells, each with a key and a record. None is ever freed or moved.
#[derive(Debug, Default, Clone)]
pub(super) struct Arena {
    pieces: Vec<Arc<Vec<u8>>>,
    long: BTreeMap<Cell, Arc<Record>>,
    /// The encoding buffer of the record that is being stored.
    encoded: Vec<u8>,
    bytes: usize,
}

/// The location of a key and its record in an [`Arena`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Cell {
    piece: u32,
    offset: u32,
}

struct SharedCell {
    piece: Arc<Vec<u8>>,
    record: Range<usize>,
}

impl AsRef<[u8]> for SharedCell {
    fn as_ref(&self) -> &[u8] {
        &self.piece[self.record.clone()]
    }
}

/// A record as a generation stores it.
#[derive(Debug, Clone, Copy)]
pub(super) enum Stored<'a> {
    /// A deleted record, which hides a key that the state store may still have.
    Empty,
    /// A short record without absorb entries.
    Encoded(&'a [u8]),
    /// A long record, or one with absorb entries, which checkpoints inspect.
    Decoded(&'a Arc<Record>),
    /// The ledger's open entry of a record.
    Open(OpenEntry),
    /// The open entry, if any, of this document with many fields. A scan builds it after releasing the lock.
    OpenOf(&'a Arc<Record>),
}

impl Arena {
    /// Replaces the record of `key` in `cell`, or stores it in a new cell, and returns its cell. An abandoned cell
    /// keeps its key.
    pub(super) fn put(&mut self, key: &[u8], cell: Option<Cell>, record: Arc<Record>) -> Cell {
        let is_long = record.encoded_bytes() > SHORT_BYTES_MAX || record.absorb_len() > 0;
        self.encoded.clear();
        if !is_long && !record.is_empty() {
            self.encoded.push(StoredRecord::VERSION);
            record.append_encoded(&mut self.encoded);
        }
        let cell = self.vacant(key, cell, self.encoded.len());
        let header = Header { len: if is_long { LONG } else { short(self.encoded.len()) }, ..self.header(cell) };
        let bytes = &mut Arc::make_mut(&mut self.pieces[cell.piece as usize])[cell.offset as usize..];
        bytes[..HEADER_BYTES].copy_from_slice(&header.to_bytes());
        bytes[header.key_end()..][..self.encoded.len()].copy_from_slice(&self.encoded);
        if is_long {
            self.bytes += record_footprint(&record);
            self.long.insert(cell, record);
        }
        cell
    }

    pub(super) fn key(&self, cell: Cell) -> &[u8] {
        &self.bytes_from(cell)[HEADER_BYTES..self.header(cell).key_end()]
    }

    pub(super) fn record(&self, cell: Cell) -> Stored<'_> {
        let header = self.header(cell);
        match header.len {
            0 => Stored::Empty,
            LONG => Stored::Decoded(&self.long[&cell]),
            len => Stored::Encoded(&self.bytes_from(cell)[header.key_end()..][..len.into()]),
        }
    }

    /// The record of a cell, without a copy of its bytes.
    pub(super) fn shared(&self, cell: Cell) -> StoredRecord {
        let record = self.record(cell);
        let Stored::Encoded(bytes) = record else { return record.copied() };
        let start = cell.offset as usize + self.header(cell).key_end();
        let piece = Arc::clone(&self.pieces[cell.piece as usize]);
        StoredRecord::Shared(Bytes::from_owner(SharedCell { piece, record: start..start + bytes.len() }))
    }

    /// The approximate memory use in bytes.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// A cell with space for `len` bytes: the old cell without its record, if it is large enough.
    fn vacant(&mut self, key: &[u8], old: Option<Cell>, len: usize) -> Cell {
        let Some(old) = old else { return self.append(key, len + SPARE_BYTES) };
        let header = self.header(old);
        if header.len == LONG {
            self.bytes -= self.long.remove(&old).map_or(0, |record| record_footprint(&record));
        }
        match usize::from(header.room) {
            room if room >= len => old,
            // With this growth, the abandoned cells of a growing record total at most twice its last cell.
            room => self.append(key, (len + SPARE_BYTES).max(room + room / 2)),
        }
    }

    fn append(&mut self, key: &[u8], room: usize) -> Cell {
        let len = HEADER_BYTES + key.len() + room;
        let left = self.pieces.last().map_or(0, |piece| PIECE_BYTES.saturating_sub(piece.len()));
        if left < len {
            self.bytes += left;
            self.pieces.push(Arc::default());
        }
        self.bytes += len;
        let last = self.pieces.len() - 1;
        let piece = Arc::make_mut(&mut self.pieces[last]);
        // A new piece has no spare capacity, and neither has a copy.
        piece.reserve_exact(len.max(PIECE_BYTES - piece.len()));
        // Keys arrive in frames, which are much shorter than 4 GiB, and 2^32 pieces are 256 TiB.
        let cell = Cell { piece: last as u32, offset: piece.len() as u32 };
        piece.extend_from_slice(&Header { key_len: key.len() as u32, room: short(room), len: 0 }.to_bytes());
        piece.extend_from_slice(key);
        piece.resize(piece.len() + room, 0);
        cell
    }

    fn header(&self, cell: Cell) -> Header {
        Header::from_bytes(*self.bytes_from(cell).first_chunk().expect("a cell begins with one"))
    }

    fn bytes_from(&self, cell: Cell) -> &[u8] {
        &self.pieces[cell.piece as usize][cell.offset as usize..]
    }
}

impl<'a> Stored<'a> {
    pub(super) fn may_be_empty(self) -> bool {
        matches!(self, Self::Empty | Self::OpenOf(_))
    }

    /// The approximate encoded size, without decoding. An open entry has no value and counts as 0.
    pub(super) fn encoded_bytes(self) -> usize {
        match self {
            Self::Empty | Self::Open(_) | Self::OpenOf(_) => 0,
            Self::Encoded(bytes) => bytes.len(),
            Self::Decoded(record) => record.encoded_bytes(),
        }
    }

    /// The open entry of this record.
    pub(super) fn open_entry(self) -> Self {
        match self {
            Self::Decoded(record) if record.fields().len() > FEW_FIELDS_MAX => Self::OpenOf(record),
            other => OpenEntry::of(&other.to_record()).map_or(Self::Empty, Self::Open),
        }
    }

    pub(super) fn to_record(self) -> Arc<Record> {
        match self {
            Self::Empty => Arc::default(),
            Self::Encoded(bytes) => {
                Arc::new(decode(bytes, |what| StateError::Damaged(what.into())).expect("it was encoded here"))
            }
            Self::Decoded(record) => Arc::clone(record),
            Self::Open(entry) => Arc::new(entry.to_record()),
            Self::OpenOf(record) => Arc::new(OpenEntry::of(record).map(OpenEntry::to_record).unwrap_or_default()),
        }
    }

    pub(super) fn copied(self) -> StoredRecord {
        match self {
            Self::Encoded(bytes) => StoredRecord::Encoded(bytes.into()),
            _ => StoredRecord::Decoded(self.to_record()),
        }
    }

    /// The record as a batch entry for the state store.
    pub(super) fn to_batch(self) -> Option<BatchRecord<'a>> {
        match self {
            Self::Empty => None,
            Self::Encoded(bytes) => Some(BatchRecord::Encoded(Cow::Borrowed(bytes))),
            Self::Decoded(_) | Self::Open(_) => Some(BatchRecord::Decoded(self.to_record())),
            Self::OpenOf(record) => Self::Open(OpenEntry::of(record)?).to_batch(),
        }
    }
}

/// Records that are copied under a lock and decoded after its release.
pub(super) struct Copies {
    bytes: Vec<u8>,
    records: Vec<(RecordKey, Copied)>,
}

enum Copied {
    Empty,
    Encoded(Range<usize>),
    Decoded(Arc<Record>),
    OpenOf(Arc<Record>),
}

impl Copies {
    pub(super) fn of<'a>(records: impl Iterator<Item = (RecordKey, Stored<'a>)>) -> Self {
        let mut bytes = Vec::new();
        let mut copy = |record| match record {
            Stored::Empty => Copied::Empty,
            Stored::Encoded(encoded) => {
                bytes.extend_from_slice(encoded);
                Copied::Encoded(bytes.len() - encoded.len()..bytes.len())
            }
            Stored::Decoded(_) | Stored::Open(_) => Copied::Decoded(record.to_record()),
            Stored::OpenOf(record) => Copied::OpenOf(Arc::clone(record)),
        };
        let records = records.map(|(key, record)| (key, copy(record))).collect();
        Self { bytes, records }
    }

    pub(super) fn decoded(self) -> Vec<Entry> {
        let decode = |record| match record {
            Copied::Empty => Arc::default(),
            Copied::Encoded(place) => Stored::Encoded(&self.bytes[place]).to_record(),
            Copied::Decoded(record) => record,
            Copied::OpenOf(record) => Stored::OpenOf(&record).to_record(),
        };
        self.records.into_iter().map(|(key, record)| (key, decode(record))).collect()
    }
}

#[derive(Clone, Copy)]
struct Header {
    key_len: u32,
    room: u16,
    len: u16,
}

impl Header {
    fn from_bytes(bytes: [u8; HEADER_BYTES]) -> Self {
        let word = u64::from_le_bytes(bytes);
        Self { key_len: word as u32, room: (word >> 32) as u16, len: (word >> 48) as u16 }
    }

    fn to_bytes(self) -> [u8; HEADER_BYTES] {
        (u64::from(self.key_len) | u64::from(self.room) << 32 | u64::from(self.len) << 48).to_le_bytes()
    }

    fn key_end(self) -> usize {
        HEADER_BYTES + self.key_len as usize
    }
}

fn short(len: usize) -> u16 {
    u16::try_from(len).expect("a short record and its room are some KiB")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::memtable::tests::any_record;

    #[test]
    fn a_record_that_repeatedly_grows_and_shrinks_uses_bounded_memory_and_leaves_its_neighbours_intact() {
        let (mut arena, long_key) = (Arena::default(), vec![7; 2 * PIECE_BYTES]);
        let first = arena.put(b"k", None, Arc::default());
        let neighbours = [&b"next"[..], &long_key].map(|key| (key, arena.put(key, None, any_record(Some(9), 1))));
        let (before, mut cell) = (arena.bytes(), first);
        for len in (0..3).flat_map(|_| (0..2 * SHORT_BYTES_MAX).map(Some).chain([None])) {
            cell = arena.put(b"k", Some(cell), any_record(len, 2));
            assert_eq!(arena.record(cell).to_record(), any_record(len, 2));
        }
        assert!(arena.long.is_empty() && arena.bytes() - before < 5 * SHORT_BYTES_MAX, "{}", arena.bytes() - before);
        assert_eq!([arena.key(first), arena.key(cell)], [b"k"; 2]);
        for (key, cell) in neighbours {
            assert_eq!((arena.key(cell), arena.record(cell).to_record()), (key, any_record(Some(9), 1)));
        }
    }
}
