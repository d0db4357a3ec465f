//! The conflict ledger: which values were written concurrently, and what became of them.
//!
//! A *conflict* is two different values of one field, neither of whose writers had seen the other's. It is *open* while
//! both are live, and then the record itself says all there is to say: the ledger notes only where to look. It is
//! *settled* by the write that supersedes both: then they are gone from the record, and the ledger keeps them.
//!
//! So which conflicts there are follows from the applied write sets alone, in whatever order they came, and **nodes with
//! equal applied-sets list the same ones**. (Rejected: to note which values met where. Of a hundred writes that one side
//! made while it was cut off, the other side sees each meet its own value, and a third sees one.)
//!
//! Its entries are records in keyspaces of their own, behind all others. They are written by [`crate::Frontier::apply`],
//! in the same step as the change that makes them (those of [`KeyspaceId::OPEN`] at the latest when that is published), so
//! they come and go with the other records in checkpoints, snapshots and recovery. They are not replicated, since each node
//! comes to the same, and no digest counts them.
//!
//! ```text
//! OPEN     the record's key                                    the latest value in conflict, without the value
//! SETTLED  the record's key, as a set's; time falling; GTID    by fields, the values that this write superseded together
//! ```
//!
//! (Of time, the finest part comes last: so what was settled at about the same time begins alike, and whoever keeps it can
//! keep it together.)
//!
//! A value that comes after the write which settled its conflict is absorbed, and noted under its own GTID: the entry of
//! that write names it. One that a third write had replaced here before is looked for among the last that were
//! ([`crate::Replaced`]), and is otherwise named by its GTID only. Where another entry of the record has it, or the log, whoever
//! reads the ledger finds it there.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use polyarch_crdt::{
    Dot, Field, FieldPath, Hlc, Origin, Outcome, Record, Sibling, SiblingRef, append_encoded, seeded_bug,
};
use smallvec::SmallVec;

use crate::keyspace::{
    KeyspaceId, RecordKey, append_elements_prefix, elements_prefix, elements_prefix_len, sets_prefix, split_element,
};
use crate::replaced::Replaced;
use crate::review::Review;
use crate::storage::{Records, StorageError};
use crate::write_set::{Change, WriteSet};

/// The field of an entry under which the name stands of who settled it by a review. No document has it.
const REVIEWER: &str = "reviewer";
/// The stamp of a value that is known by its GTID alone.
const UNKNOWN: Hlc = Hlc::new(0, 0);

/// An entry: the values of one record that one write superseded together.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Settled {
    /// The record.
    pub key: RecordKey,
    /// The write set that settled them.
    pub dot: Dot,
    /// Its stamp.
    pub hlc: Hlc,
    /// By fields, the values; those that are not known here have the stamp 0 and are empty.
    pub values: Record,
}

impl Settled {
    /// Reads an entry; `None` for what is none.
    pub fn read(ledger_key: &RecordKey, values: Record) -> Option<Self> {
        let (key, place) = split_element(ledger_key.key())?;
        let (hlc, dot) = read_place(place)?;
        let key = RecordKey::from_bytes(key)?;
        (ledger_key.keyspace() == KeyspaceId::SETTLED).then_some(Self { key, dot, hlc, values })
    }

    /// The entry of a value that came after the write which settled its conflict, under the value's own GTID. `None`
    /// where there is no conflict to tell of.
    pub fn late(key: &RecordKey, path: &FieldPath, value: &Sibling) -> Option<(RecordKey, Record)> {
        let is_told = key.keyspace().is_of_clients() && path.is_of_the_application() && !is_element(key, &value.value);
        is_told.then(|| {
            let mut entry = Record::default();
            entry.add_siblings(path, [value.clone()]);
            (settled_key(key, value.hlc, value.dot), entry)
        })
    }

    /// The fields that it settled, each with the values that it superseded there.
    pub fn fields(&self) -> impl Iterator<Item = (&FieldPath, Vec<&Sibling>)> {
        let fields = self.values.fields().iter().map(|field| {
            let settled: Vec<&Sibling> = field.siblings().iter().filter(|sibling| sibling.dot != self.dot).collect();
            (field.path(), settled)
        });
        fields.filter(|(_, settled)| !settled.is_empty())
    }

    /// Whether a value that an entry names is known here.
    pub fn knows(value: &Sibling) -> bool {
        value.hlc != UNKNOWN
    }

    /// When an entry's conflicts were settled, in milliseconds since 1970 and rounded down to 16: by its key, of which
    /// [`Settled::coarse_key_len`] is enough. `None` for the key of anything else.
    pub fn coarse_millis(ledger_key: &RecordKey) -> Option<u64> {
        let end = Self::coarse_key_len(ledger_key)?;
        let mut falling = [0xff; 8];
        falling[..COARSE_BYTES].copy_from_slice(&ledger_key.as_bytes()[end - COARSE_BYTES..end]);
        Some(read_falling(u64::from_be_bytes(falling)).millis())
    }

    /// The length of an entry's key up to the fine part of its stamp. Entries of one record whose keys are the same so far
    /// were settled within 16 ms, and have 256 different stamps at most. `None` for the key of anything else.
    pub fn coarse_key_len(ledger_key: &RecordKey) -> Option<usize> {
        // Asked of each record that is written to a state.
        if !ledger_key.as_bytes().starts_with(&KeyspaceId::SETTLED.to_bytes()) {
            return None;
        }
        let end = KeyspaceId::BYTES + elements_prefix_len(ledger_key.key())? + COARSE_BYTES;
        (end <= ledger_key.as_bytes().len()).then_some(end)
    }

    /// No entry of the same record that comes behind this one has a later stamp.
    pub fn latest_behind(&self) -> Hlc {
        Hlc::new(self.hlc.millis() | FINE, u16::MAX)
    }

    /// The client who settled them by a review.
    pub fn reviewer(&self) -> Option<String> {
        let name = self.values.siblings(&REVIEWER.into()).first()?;
        Some(String::from_utf8_lossy(&name.value).into_owned())
    }

    /// The entry of two nodes that each have it: what one of them knows, both do.
    pub fn united(one: &Record, other: &Record) -> Record {
        let mut united = Record::default();
        let fields = [one, other].into_iter().flat_map(Record::fields);
        for is_known in [true, false] {
            for field in fields.clone() {
                let siblings = field.siblings().iter().filter(|sibling| Self::knows(sibling) == is_known);
                united.add_siblings(field.path(), siblings.cloned());
            }
        }
        united
    }
}

/// An entry on its way to the storage: its key and its record, encoded, in one piece of memory. Where many write the same
/// keys at once nearly each write makes one, and hardly any is ever read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EncodedEntry {
    bytes: Vec<u8>,
    coarse_key_len: usize,
    key_len: usize,
}

impl EncodedEntry {
    /// Of one that is a record already; `None` under the key of anything else.
    pub fn of(ledger_key: &RecordKey, values: &Record) -> Option<Self> {
        let coarse_key_len = Settled::coarse_key_len(ledger_key)?;
        let mut bytes = ledger_key.as_bytes().to_vec();
        append_encoded(values, &mut bytes);
        Some(Self { bytes, coarse_key_len, key_len: ledger_key.as_bytes().len() })
    }

    /// Of what a write set settled at one field of a record.
    fn of_field(key: &RecordKey, write_set: &WriteSet, path: &FieldPath, values: &[SiblingRef<'_>]) -> Self {
        /// More than the numbers of a sibling take, and those of the record.
        const NUMBERS_BYTES: usize = 40;
        let values_bytes: usize = values.iter().map(|sibling| NUMBERS_BYTES + sibling.value.len()).sum();
        let room = settled_key_bytes_max(key) + NUMBERS_BYTES + path.as_str().len() + values_bytes;
        let mut bytes = Vec::with_capacity(room);
        append_settled_key(key, write_set.hlc, write_set.dot, &mut bytes);
        let key_len = bytes.len();
        Record::encode_siblings(path, values, &mut bytes);
        Self { bytes, coarse_key_len: key_len - PLACE_BYTES + COARSE_BYTES, key_len }
    }

    /// Its key.
    pub fn key(&self) -> RecordKey {
        RecordKey::from_bytes(&self.bytes[..self.key_len]).expect("it begins with a keyspace")
    }

    /// The bytes of its key: the [coarse part](Settled::coarse_key_len), and the rest.
    pub fn parted_key(&self) -> (&[u8], &[u8]) {
        self.bytes[..self.key_len].split_at(self.coarse_key_len)
    }

    /// Its record.
    pub fn record(&self) -> Record {
        postcard::from_bytes(self.record_bytes()).expect("it was encoded here")
    }

    /// Its record in postcard.
    pub fn record_bytes(&self) -> &[u8] {
        &self.bytes[self.key_len..]
    }
}

/// A part of the ledger.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LedgerScope {
    /// All of it.
    Everything,
    /// Of one keyspace.
    Keyspace(KeyspaceId),
    /// Of one record: what is settled comes the newest first, but for the order within 16 ms.
    Key(RecordKey),
}

impl LedgerScope {
    /// Whether a record is of this part.
    pub fn includes(&self, key: &RecordKey) -> bool {
        match self {
            Self::Everything => true,
            Self::Keyspace(keyspace) => key.keyspace() == *keyspace,
            Self::Key(only) => key == only,
        }
    }

    /// What entries of [`KeyspaceId::OPEN`] begin with; the first is the one that is looked for, if there is one.
    pub fn open_prefix(&self) -> Vec<u8> {
        match self {
            Self::Everything => Vec::new(),
            Self::Keyspace(keyspace) => keyspace.to_bytes().to_vec(),
            Self::Key(key) => key.as_bytes().to_vec(),
        }
    }

    /// What entries of [`KeyspaceId::SETTLED`] begin with.
    pub fn settled_prefix(&self) -> Vec<u8> {
        match self {
            Self::Everything => Vec::new(),
            Self::Keyspace(keyspace) => sets_prefix(&keyspace.to_bytes()),
            Self::Key(key) => elements_prefix(key.as_bytes()),
        }
    }
}

/// Whether the bytes of a [`RecordKey`] are of the ledger, which lies behind all else.
pub fn is_of_the_ledger(key: &[u8]) -> bool {
    key >= KeyspaceId::OPEN.to_bytes().as_slice()
}

/// Whether this is an [`open_entry`], which a node that joined records makes anew.
pub fn is_open_entry(key: &RecordKey) -> bool {
    key.keyspace() == KeyspaceId::OPEN
}

/// Where the ledger says whether a record is in a conflict.
pub fn open_key(key: &RecordKey) -> RecordKey {
    RecordKey::new(KeyspaceId::OPEN, key.as_bytes())
}

/// What the ledger has there: of the values that are in conflict the latest, without the value itself. `None` when there
/// are none.
pub fn open_entry(key: &RecordKey, record: &Record) -> Option<Record> {
    if !key.keyspace().is_of_clients() {
        return None;
    }
    let latest = record.contested().flat_map(Field::siblings).max_by_key(|sibling| (sibling.hlc, sibling.dot))?;
    let mut entry = Record::default();
    entry.add_siblings(&FieldPath::opaque(), [Sibling { value: Bytes::new(), ..*latest }]);
    Some(entry)
}

/// Elements of sets have no values, and are in no conflict. They are known by their form: a change is applied also where the
/// definition of its keyspace has not come.
pub(crate) fn is_element(key: &RecordKey, value: &[u8]) -> bool {
    value.is_empty() && elements_prefix_len(key.key()).is_some()
}

/// What of the milliseconds of a stamp, and of its counter, comes behind all else: four bits each.
const FINE: u64 = 0xf;
/// What the rest takes of an entry's key.
const COARSE_BYTES: usize = 7;
/// What stamp and GTID take of it.
const PLACE_BYTES: usize = 24;

/// A stamp as entries have it in their keys: the newest first.
fn falling(hlc: Hlc) -> u64 {
    let (millis, counter) = (hlc.millis(), u64::from(hlc.counter()));
    !((millis & !FINE) << 16 | (counter & !FINE) << 4 | (millis & FINE) << 4 | counter & FINE)
}

fn read_falling(falling: u64) -> Hlc {
    let stamp = !falling;
    let millis = stamp >> 16 & !FINE | stamp >> 4 & FINE;
    let counter = stamp >> 4 & !FINE | stamp & FINE;
    Hlc::new(millis, counter as u16)
}

fn settled_key(key: &RecordKey, hlc: Hlc, dot: Dot) -> RecordKey {
    let mut bytes = Vec::with_capacity(settled_key_bytes_max(key));
    append_settled_key(key, hlc, dot, &mut bytes);
    RecordKey::from_bytes(bytes).expect("it begins with a keyspace")
}

fn settled_key_bytes_max(key: &RecordKey) -> usize {
    KeyspaceId::BYTES + 2 * (key.as_bytes().len() + 1) + PLACE_BYTES
}

fn append_settled_key(key: &RecordKey, hlc: Hlc, dot: Dot, bytes: &mut Vec<u8>) {
    let origin = u64::from(dot.origin.server_id) << 32 | u64::from(dot.origin.epoch);
    bytes.extend_from_slice(&KeyspaceId::SETTLED.to_bytes());
    append_elements_prefix(key.as_bytes(), bytes);
    bytes.extend_from_slice([falling(hlc), origin, dot.seq].map(u64::to_be_bytes).as_flattened());
}

fn read_place(place: &[u8]) -> Option<(Hlc, Dot)> {
    let (chunks, []) = place.as_chunks::<8>() else { return None };
    let [falling, origin, seq] = chunks else { return None };
    let (hlc, origin) = (read_falling(u64::from_be_bytes(*falling)), u64::from_be_bytes(*origin));
    Some((hlc, Dot::new(Origin::new((origin >> 32) as u32, origin as u32), u64::from_be_bytes(*seq))))
}

/// What a change did to a record, as far as the ledger asks.
pub(crate) struct Noted<'a> {
    pub(crate) key: &'a RecordKey,
    pub(crate) write_set: &'a WriteSet,
    pub(crate) change: &'a Change,
    pub(crate) outcome: &'a Outcome,
    /// Whether the record has another shape there, above or below the field.
    pub(crate) meets_shape: bool,
    /// Whether another change of the write set takes the place of such a shape ([`settled_shapes`]).
    pub(crate) settles_shape: bool,
}

impl Noted<'_> {
    /// Writes what the ledger has of it, where there is one. Says whether the record may have come into a conflict or out
    /// of one.
    pub(crate) fn write(&self, records: &mut impl Records) -> Result<bool, StorageError> {
        if records.ledger().is_none() {
            return Ok(false);
        }
        if self.change.keyspace == KeyspaceId::REVIEWS {
            return note_reviewer(records, self.write_set, self.change).map(|()| false);
        }
        if !self.change.keyspace.is_of_clients() || !self.change.field.is_of_the_application() {
            return Ok(false);
        }
        let is_of_a_conflict = self.is_of_a_conflict();
        if is_of_a_conflict {
            self.note_settled(records)?;
        }
        if let Some(replaced) = records.ledger() {
            replaced.count(self.write_set.hlc, self.outcome.dropped.len(), is_of_a_conflict);
            self.outcome.dropped.iter().for_each(|value| replaced.remember(self.key, &self.change.field, value));
        }
        Ok(is_of_a_conflict)
    }

    /// Whether there is, or was, more than one value. Asked of each change, so it looks at lengths only.
    fn is_of_a_conflict(&self) -> bool {
        let Outcome { dropped, siblings, added, absorbed } = self.outcome;
        let before = siblings + dropped.len() - usize::from(*added);
        let settles_several = self.change.supersedes.len() > 1 && !seeded_bug("early-settlement-unnoted");
        let has_several = settles_several || *siblings > 1 || before > 1;
        has_several || *absorbed || self.meets_shape || self.settles_shape
    }

    fn note_settled(&self, records: &mut impl Records) -> Result<(), StorageError> {
        let Self { key, write_set, change, .. } = *self;
        let Some(replaced) = records.ledger() else { return Ok(()) };
        let late = change.effect.value().filter(|value| self.outcome.absorbed && !is_element(key, value));
        let mut values = match change.supersedes.len() > 1 || self.settles_shape {
            true => self.settled(replaced),
            false => Values::new(),
        };
        let is_without_value = |sibling: &SiblingRef<'_>| is_element(key, sibling.value) && sibling.hlc != UNKNOWN;
        if late.is_none() && values.iter().all(is_without_value) {
            return Ok(());
        }
        if let Some(value) = late
            && let Err(at) = values.binary_search_by_key(&write_set.dot, |sibling| sibling.dot)
        {
            values.insert(at, SiblingRef { dot: write_set.dot, hlc: write_set.hlc, value });
        }
        if write_set.changes.len() == 1 {
            let entry = EncodedEntry::of_field(key, write_set, &change.field, &values);
            drop(values);
            return records.add_settled(entry);
        }
        let values: Vec<Sibling> = values.into_iter().map(Sibling::from).collect();
        records.new_record_mut(&settled_key(key, write_set.hlc, write_set.dot))?.add_siblings(&change.field, values);
        Ok(())
    }

    /// What it superseded, in order of dots; known is what was live here or is remembered.
    fn settled<'a>(&'a self, replaced: &'a Replaced) -> Values<'a> {
        let dropped = &self.outcome.dropped;
        let value = |dot: &Dot| match dropped.binary_search_by_key(dot, |sibling| sibling.dot) {
            Ok(at) => (&dropped[at]).into(),
            Err(_) => {
                let named = SiblingRef { dot: *dot, hlc: UNKNOWN, value: &[] };
                replaced.find(*dot, self.key, &self.change.field).unwrap_or(named)
            }
        };
        let mut settled: Values<'_> = self.change.supersedes.iter().map(value).collect();
        // Nodes name them in order, and each once. The format does not ask for it.
        if !settled.is_sorted_by(|one, next| one.dot < next.dot) {
            settled.sort_unstable_by_key(|sibling| sibling.dot);
            settled.dedup_by_key(|sibling| sibling.dot);
        }
        settled
    }
}

/// Those of one field.
type Values<'a> = SmallVec<[SiblingRef<'a>; 6]>;

/// The changes that together take the place of different shapes of a document: of values above and below each other, which
/// nobody can have written who had seen both.
pub(crate) fn settled_shapes(changes: &[Change]) -> BTreeSet<usize> {
    let mut shapes = BTreeSet::new();
    // Most write sets change no documents, or one field.
    if changes.len() < 2 || changes.iter().all(|change| change.field.as_str().is_empty()) {
        return shapes;
    }
    let superseding = changes.iter().enumerate().filter(|(_, change)| !change.supersedes.is_empty());
    let place = |change: &'_ Change| (change.keyspace, change.key.clone());
    let places: BTreeMap<_, usize> =
        superseding.map(|(at, change)| ((place(change), change.field.as_str()), at)).collect();
    for ((record, path), at) in &places {
        let mut above = path.rmatch_indices('/').map(|(end, _)| &path[..end]);
        if let Some(above) = above.find_map(|above| places.get(&(record.clone(), above))) {
            shapes.extend([*at, *above]);
        }
    }
    shapes
}

/// Notes who settled conflicts, where a change says so.
fn note_reviewer(records: &mut impl Records, write_set: &WriteSet, change: &Change) -> Result<(), StorageError> {
    let Some((key, reviewer)) = Review::settled(change) else { return Ok(()) };
    let entry = records.new_record_mut(&settled_key(&key, write_set.hlc, write_set.dot))?;
    let value = Bytes::copy_from_slice(reviewer.as_bytes());
    entry.add_siblings(&REVIEWER.into(), [Sibling { dot: write_set.dot, hlc: write_set.hlc, value }]);
    Ok(())
}
