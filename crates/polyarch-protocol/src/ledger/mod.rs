//! The conflict ledger: concurrently written values and their resolution.
//!
//! A *conflict* is two different values of one field, neither of whose writers had seen the other's. It is *open* while
//! both are live, and then the record itself says all there is to say: the ledger notes only where to look. It is
//! *settled* by the write that supersedes both: then they are gone from the record, and the ledger keeps them.
//!
//! So which conflicts there are follows from the applied write sets alone, in whatever order they came, and **nodes with
//! equal applied-sets list the same ones**. (Rejected: to note which values met where. Of a hundred writes that one side
//! made while it was cut off, the other side sees each meet its own value, and a third sees one.)
//!
//! Its entries are read as records in keyspaces of their own, behind all others. They are noted by
//! [`crate::Frontier::apply`], in the same step as the change that makes them, and published with it: so they come and go with
//! the other records in checkpoints, snapshots and recovery. They are not replicated, since each node comes to the same, and
//! no digest counts them.
//!
//! ```text
//! OPEN     the record's key                                    the latest value in conflict, without the value
//! SETTLED  the record's key, as a set's; time falling; GTID    by fields, the values that this write superseded together
//! ```
//!
//! Two kinds of values are noted under their own GTIDs, where they tell of no conflict and are there for entries that name
//! them: one that comes after the write which settled its conflict, and one that is replaced or left alone of its siblings.
//! So **a node that has shown siblings keeps their values**, within a quota (`replica/conflicts/quota.rs`). What a third write had
//! replaced before a conflict is settled is looked for among the last values that were (`recent_values.rs`), and is otherwise named
//! by its GTID only. Whoever reads the ledger finds it in another entry of the record, in the log, or at another member.

pub(crate) mod pending;
pub(crate) mod recent_values;
pub(crate) mod review;

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use polyarch_crdt::{Dot, Field, FieldPath, Hlc, Origin, Outcome, Record, Sibling, SiblingRef, seeded_bug};
use polyarch_redis::{Place, with_hidden_increments};

use crate::ledger::pending::{LedgerNotes, SettledField, Values};
use crate::ledger::recent_values::RecentValues;
use crate::ledger::review::Review;
use crate::model::keyspace::{
    KeyspaceId, RecordKey, append_elements_prefix, elements_prefix, elements_prefix_len, sets_prefix, split_element,
};
use crate::model::write_set::{Change, WriteSet};

/// The field of an entry under which the name stands of who settled it by a review. No document has it.
const REVIEWER: &str = "reviewer";
/// The stamp of a value that is known by its GTID alone.
const UNKNOWN: Hlc = Hlc::new(0, 0);
/// With so many bytes of notes that are not published, values that were replaced before are only named. Any number of short
/// write sets may name the same long ones.
const NOTED_BYTES_MAX: usize = 16 << 20;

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
        let (key, hlc, gtid) = Self::split_key(ledger_key)?;
        let ([origin, seq], []) = gtid.as_chunks() else { return None };
        let origin = u64::from_be_bytes(*origin);
        let dot = Dot::new(Origin::new((origin >> 32) as u32, origin as u32), u64::from_be_bytes(*seq));
        Some(Self { key, dot, hlc, values })
    }

    /// The entry that keeps a value for others that name it, under the value's own GTID. It is forgotten with what was
    /// settled at `hlc`. `None` where there is no conflict to tell of.
    pub fn of_value(key: &RecordKey, path: &FieldPath, value: &Sibling, hlc: Hlc) -> Option<Self> {
        let is_told = key.keyspace().is_of_clients() && path.is_of_the_application() && !is_element(key, &value.value);
        is_told.then(|| {
            let mut values = Record::default();
            values.add_siblings(path, [value.clone()]);
            Self { key: key.clone(), dot: value.dot, hlc, values }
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

    /// The client who settled them by a review.
    pub fn reviewer(&self) -> Option<String> {
        let name = self.values.siblings(&REVIEWER.into()).first()?;
        Some(String::from_utf8_lossy(&name.value).into_owned())
    }

    /// The entry of which these are parts, or which several nodes have so: each value that one of them knows is known.
    pub fn united<'a>(parts: impl IntoIterator<Item = &'a Record>) -> Record {
        let mut fields: Vec<&Field> = parts.into_iter().flat_map(Record::fields).collect();
        fields.sort_by_key(|field| field.path());
        let mut united = Record::default();
        for alike in fields.chunk_by(|one, next| one.path() == next.path()) {
            let values = alike.iter().flat_map(|field| field.siblings());
            let known = values.clone().filter(|value| Self::knows(value));
            // Of two with one dot the first stays.
            united.add_siblings(alike[0].path(), known.chain(values.filter(|value| !Self::knows(value))).cloned());
        }
        united
    }

    /// The key in the ledger of what the write set with this stamp and GTID settled of a record.
    pub fn key(of: &RecordKey, hlc: Hlc, dot: Dot) -> RecordKey {
        let origin = u64::from(dot.origin.server_id) << 32 | u64::from(dot.origin.epoch);
        Self::key_with_rest(of, hlc, [origin, dot.seq].map(u64::to_be_bytes).as_flattened())
    }

    /// As [`Settled::key`], with other bytes in the place of the GTID.
    pub fn key_with_rest(of: &RecordKey, hlc: Hlc, rest: &[u8]) -> RecordKey {
        let stamp = Self::falling(hlc);
        let mut bytes = Vec::with_capacity(2 * (of.as_bytes().len() + 1) + stamp.len() + rest.len());
        append_elements_prefix(of.as_bytes(), &mut bytes);
        bytes.extend_from_slice(&stamp);
        bytes.extend_from_slice(rest);
        RecordKey::new(KeyspaceId::SETTLED, &bytes)
    }

    /// What [`Settled::key_with_rest`] made a key of; `None` for any other.
    pub fn split_key(ledger_key: &RecordKey) -> Option<(RecordKey, Hlc, &[u8])> {
        let (of, behind) = split_element(ledger_key.key()).filter(|_| ledger_key.keyspace() == KeyspaceId::SETTLED)?;
        let (stamp, rest) = behind.split_first_chunk()?;
        Some((RecordKey::from_bytes(of)?, Self::read_falling(*stamp), rest))
    }

    /// A stamp as keys have it: the newest comes first.
    pub fn falling(hlc: Hlc) -> [u8; 8] {
        (!(hlc.millis() << 16 | u64::from(hlc.counter()))).to_be_bytes()
    }

    /// The stamp that is [falling](Settled::falling) so.
    pub fn read_falling(bytes: [u8; 8]) -> Hlc {
        let stamp = !u64::from_be_bytes(bytes);
        Hlc::new(stamp >> 16, stamp as u16)
    }
}

/// A part of the ledger.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LedgerScope {
    /// All of it.
    Everything,
    /// Of one keyspace.
    Keyspace(KeyspaceId),
    /// Of one record: what is settled comes the newest first.
    Key(RecordKey),
    /// Of the records whose keys start with this one, such as the fields of a Redis hash.
    Prefix(RecordKey),
}

impl LedgerScope {
    /// Whether a record is of this part.
    pub fn includes(&self, key: &RecordKey) -> bool {
        match self {
            Self::Everything => true,
            Self::Keyspace(keyspace) => key.keyspace() == *keyspace,
            Self::Key(only) => key == only,
            Self::Prefix(prefix) => key.as_bytes().starts_with(prefix.as_bytes()),
        }
    }

    /// What entries of [`KeyspaceId::OPEN`] begin with; the first is the one that is looked for, if there is one.
    pub fn open_prefix(&self) -> Vec<u8> {
        match self {
            Self::Everything => Vec::new(),
            Self::Keyspace(keyspace) => keyspace.to_bytes().to_vec(),
            Self::Key(key) | Self::Prefix(key) => key.as_bytes().to_vec(),
        }
    }

    /// What entries of [`KeyspaceId::SETTLED`] begin with.
    pub fn settled_prefix(&self) -> Vec<u8> {
        match self {
            Self::Everything => Vec::new(),
            Self::Keyspace(keyspace) => sets_prefix(&keyspace.to_bytes()),
            Self::Key(key) => elements_prefix(key.as_bytes()),
            Self::Prefix(prefix) => sets_prefix(prefix.as_bytes()),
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
    key.keyspace().is_of_clients().then(|| OpenEntry::of(record))?.map(OpenEntry::to_record)
}

/// An [`open_entry`], before it is a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct OpenEntry {
    dot: Dot,
    hlc: Hlc,
}

impl OpenEntry {
    /// Of a record in a keyspace of clients.
    pub fn of(record: &Record) -> Option<Self> {
        let record = with_hidden_increments(record);
        let latest = record.contested().flat_map(Field::siblings).max_by_key(|sibling| (sibling.hlc, sibling.dot))?;
        Some(Self { dot: latest.dot, hlc: latest.hlc })
    }

    /// As it is read and stored.
    pub fn to_record(self) -> Record {
        let mut entry = Record::default();
        entry.add_siblings(&FieldPath::opaque(), [Sibling { dot: self.dot, hlc: self.hlc, value: Bytes::new() }]);
        entry
    }
}

/// Elements of sets have no values, and are in no conflict. They are known by their form: a change is applied also where the
/// definition of its keyspace has not come.
pub(crate) fn is_element(key: &RecordKey, value: &[u8]) -> bool {
    let has_the_form = || match key.keyspace().is_redis() {
        true => Place::is_member(key.key()),
        false => elements_prefix_len(key.key()).is_some(),
    };
    value.is_empty() && has_the_form()
}

/// Whether concurrent values of a changed field can differ. Those of Redis type markers and set members cannot.
pub(crate) fn can_differ(change: &Change) -> bool {
    match change.keyspace.is_redis() {
        true => change.field.as_str().is_empty() && !Place::is_member(&change.key),
        false => change.field.is_of_the_application(),
    }
}

/// What a change did to a record, as far as the ledger asks.
pub(crate) struct Noted<'a> {
    pub(crate) key: &'a RecordKey,
    pub(crate) write_set: &'a WriteSet,
    pub(crate) change: &'a Change,
    pub(crate) outcome: &'a Outcome,
    /// Whether the record has another shape there, above or below the field.
    pub(crate) meets_shape: bool,
    /// Whether that is not the write set's own.
    pub(crate) meets_shape_of_others: bool,
    /// The value that it has left of several. Whatever replaces that will not know that it had siblings.
    pub(crate) left_alone: Option<Sibling>,
    /// Whether another change of the write set takes the place of such a shape ([`settled_shapes`]).
    pub(crate) settles_shape: bool,
    /// The Redis increments that the record had, if the change may have superseded them together with a string.
    pub(crate) increments: &'a [Sibling],
}

impl Noted<'_> {
    /// Notes what the ledger has of it. Says whether the record may have come into a conflict or out of one.
    pub(crate) fn write(&self, notes: &mut LedgerNotes, keeps_lone_value: impl FnMut() -> bool) -> bool {
        if self.change.keyspace == KeyspaceId::REVIEWS {
            self.note_reviewer(notes);
        }
        if !self.change.keyspace.is_of_clients() || !self.change.field.is_of_the_application() {
            return false;
        }
        let is_of_a_conflict = self.is_of_a_conflict();
        if is_of_a_conflict {
            self.note_settled(notes);
            self.note_lone_values(notes, keeps_lone_value);
        }
        notes.replaced.count(self.write_set.hlc, self.outcome.dropped.len(), is_of_a_conflict);
        self.outcome.dropped.iter().for_each(|value| notes.replaced.remember(self.key, &self.change.field, value));
        is_of_a_conflict
    }

    /// Whether there is, or was, more than one value. Asked of each change, so it looks at lengths only.
    fn is_of_a_conflict(&self) -> bool {
        let settles_several = self.change.supersedes.len() > 1 && !seeded_bug("early-settlement-unnoted");
        let has_several = settles_several || self.outcome.siblings > 1 || self.siblings_before() > 1;
        ((has_several || self.outcome.absorbed) && can_differ(self.change)) || self.meets_shape || self.settles_shape
    }

    fn siblings_before(&self) -> usize {
        self.outcome.siblings + self.outcome.dropped.len() - usize::from(self.outcome.added)
    }

    fn settles(&self) -> bool {
        (self.change.supersedes.len() > 1 && can_differ(self.change)) || self.settles_shape
    }

    fn note_settled(&self, LedgerNotes { settled, replaced }: &mut LedgerNotes) {
        let Self { key, write_set, change, .. } = *self;
        let late = change.effect.value().filter(|value| self.outcome.absorbed && !is_element(key, value));
        let mut values = Values::new();
        if self.settles() {
            self.add_settled((settled.filled_bytes() < NOTED_BYTES_MAX).then_some(replaced), &mut values);
        }
        let is_without_value = |sibling: &SiblingRef<'_>| is_element(key, sibling.value) && sibling.hlc != UNKNOWN;
        if late.is_none() && values.iter().all(is_without_value) {
            return;
        }
        if let Some(value) = late
            && let Err(at) = values.binary_search_by_key(&write_set.dot, |sibling| sibling.dot)
        {
            values.insert(at, SiblingRef { dot: write_set.dot, hlc: write_set.hlc, value });
        }
        settled.push(SettledField {
            key,
            dot: write_set.dot,
            hlc: write_set.hlc,
            path: &change.field,
            values: &values,
        });
    }

    /// Keeps values that leave a conflict without its being settled, replaced alone or left alone: whoever was shown it may
    /// settle it yet. They have the stamp of this write, since the ledger forgets the oldest first.
    fn note_lone_values(&self, notes: &mut LedgerNotes, mut keeps: impl FnMut() -> bool) {
        let Self { key, write_set, change, .. } = *self;
        let was_contested = self.siblings_before() > 1 || self.meets_shape_of_others;
        let replaced_alone = self.outcome.dropped.first().filter(|_| was_contested && !self.settles());
        for value in replaced_alone.into_iter().chain(&self.left_alone) {
            if !is_element(key, &value.value) && keeps() && !seeded_bug("lone-value-unnoted") {
                let (dot, hlc, path) = (value.dot, write_set.hlc, &change.field);
                notes.settled.push(SettledField { key, dot, hlc, path, values: &[value.into()] });
            }
        }
    }

    /// Notes who settled conflicts, where the change says so.
    fn note_reviewer(&self, notes: &mut LedgerNotes) {
        let Some((key, reviewer)) = Review::settled(self.change) else { return };
        let WriteSet { dot, hlc, .. } = *self.write_set;
        let values = &[SiblingRef { dot, hlc, value: reviewer.as_bytes() }];
        notes.settled.push(SettledField { key: &key, dot, hlc, path: &REVIEWER.into(), values });
    }

    /// Adds what it superseded, in order of dots; known is what was live here or is among the `replaced`.
    fn add_settled<'a>(&'a self, replaced: Option<&'a RecentValues>, settled: &mut Values<'a>) {
        let dropped = &self.outcome.dropped;
        let value = |dot: &Dot| match dropped.binary_search_by_key(dot, |sibling| sibling.dot) {
            Ok(at) => (&dropped[at]).into(),
            Err(_) if let Some(hidden) = self.increments.iter().find(|total| total.dot == *dot) => hidden.into(),
            Err(_) => {
                let named = SiblingRef { dot: *dot, hlc: UNKNOWN, value: &[] };
                replaced.and_then(|replaced| replaced.find(*dot, self.key, &self.change.field)).unwrap_or(named)
            }
        };
        self.change.supersedes.iter().for_each(|dot| settled.push(value(dot)));
        // Nodes name them in order, and each once. The format does not ask for it.
        if !settled.is_sorted_by(|one, next| one.dot < next.dot) {
            settled.sort_unstable_by_key(|sibling| sibling.dot);
            settled.dedup_by_key(|sibling| sibling.dot);
        }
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
