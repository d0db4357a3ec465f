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
use polyarch_crdt::{Dot, Field, FieldPath, Hlc, Origin, Outcome, Record, Sibling, seeded_bug};

use crate::keyspace::{KeyspaceId, RecordKey, elements_prefix, elements_prefix_len, sets_prefix, split_element};
use crate::review::Review;
use crate::storage::{Records, StorageError};
use crate::write_set::{Change, WriteSet};

/// The field of an entry under which the name stands of who settled it by a review. No document has it.
const REVIEWER: &str = "reviewer";

/// An entry: the values of one record that one write superseded together.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Settled {
    /// The record.
    pub key: RecordKey,
    /// The write set that settled them.
    pub dot: Dot,
    /// Its stamp.
    pub hlc: Hlc,
    /// By fields, the values; those that are not known here have no stamp ([`Hlc::default`]) and are empty.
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
        value.hlc != Hlc::default()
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
    let origin = u64::from(dot.origin.server_id) << 32 | u64::from(dot.origin.epoch);
    let place = [falling(hlc), origin, dot.seq].map(u64::to_be_bytes);
    RecordKey::of_element(KeyspaceId::SETTLED, key.as_bytes(), place.as_flattened())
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
        if let Some(replaced) = records.ledger()
            && replaced.is_wanted(self.write_set.hlc, is_of_a_conflict)
        {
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
        let own = self.change.effect.value().filter(|value| self.outcome.absorbed && !is_element(self.key, value));
        let late = own.map(|value| Sibling { dot: self.write_set.dot, hlc: self.write_set.hlc, value: value.clone() });
        let mut values = match self.change.supersedes.len() {
            0 => Vec::new(),
            1 if !self.settles_shape => Vec::new(),
            _ => self.settled(records),
        };
        let is_without_value = |sibling: &Sibling| is_element(self.key, &sibling.value) && Settled::knows(sibling);
        if late.is_none() && values.iter().all(is_without_value) {
            return Ok(());
        }
        values.extend(late);
        let key = settled_key(self.key, self.write_set.hlc, self.write_set.dot);
        match self.write_set.changes.len() {
            1 => records.add_settled(key, Record::of_siblings(self.change.field.clone(), values)),
            _ => records.new_record_mut(&key).map(|entry| entry.add_siblings(&self.change.field, values)),
        }
    }

    /// What it superseded, in order of dots; known is what was live here or is remembered.
    fn settled(&self, records: &mut impl Records) -> Vec<Sibling> {
        let named = |dot: &Dot| Sibling { dot: *dot, hlc: Hlc::default(), value: Bytes::new() };
        let mut settled: Vec<Sibling> = self.change.supersedes.iter().map(named).collect();
        settled.sort_unstable_by_key(|sibling| sibling.dot);
        // The format allows it to name one twice.
        settled.dedup_by_key(|sibling| sibling.dot);
        for value in &self.outcome.dropped {
            if let Ok(at) = settled.binary_search_by_key(&value.dot, |sibling| sibling.dot) {
                settled[at].clone_from(value);
            }
        }
        if let Some(replaced) = records.ledger() {
            for unknown in settled.iter_mut().filter(|sibling| !Settled::knows(sibling)) {
                if let Some(value) = replaced.find(unknown.dot, self.key, &self.change.field) {
                    *unknown = value;
                }
            }
        }
        settled
    }
}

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
