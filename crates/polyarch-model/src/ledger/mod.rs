//! The conflict ledger: concurrently written values and their resolution.
//!
//! A *conflict* is two different values of one field, neither of whose writers had seen the other's. It is *open* while
//! both are live. The record then has all the details, and the ledger only indexes it. The write that supersedes both
//! values *resolves* (settles) the conflict: the values leave the record, and the ledger keeps them.
//!
//! The conflicts therefore follow from the applied write sets alone, in any order of arrival, and **nodes with equal
//! applied-sets list the same conflicts**. (Rejected: recording which values met on each node. If one side of a
//! partition made a hundred writes, the other side sees each of them meet its own value, and a third node sees only
//! one.)
//!
//! Ledger entries are read as records in dedicated keyspaces, which sort after all others. [`crate::frontier::Frontier::apply`]
//! records them in the same step as the change that causes them, and they are published with that change. Checkpoints,
//! snapshots and recovery therefore treat them like other records. They are not replicated, because each node derives
//! the same entries, and no digest includes them.
//!
//! ```text
//! OPEN     the record's key                                    the latest conflicting value's dot and timestamp
//! SETTLED  the record's key, escaped; time, descending; GTID   each field's values that this write superseded
//! ```
//!
//! Two kinds of values are recorded under their own GTIDs: a value that arrives after the write that resolved its
//! conflict, and a sibling that is superseded singly or remains as the only one. Such an entry is not a conflict; it
//! supplies the value to entries that refer to it. So **a node that has returned siblings keeps their values**, within
//! a quota (`replica/conflicts/quota.rs`), unless their own writer overwrites them. A value that a third write superseded before the resolution is looked up
//! among the recently overwritten values (`recent_values.rs`), and is otherwise recorded by its GTID only. A reader of
//! the ledger then finds the value in another entry of the record, in the log, or on another member.
//!
//! Readers and snapshots see the entries under these keys. Sizes are in bytes, and numbers are big-endian. Timestamps
//! are inverted, so that the newest sorts first.
//!
//! ```text
//! open entry       17 bytes FF | FE | the record's keyspace id (18) | the record's key
//! resolved entry   prefix | the write's timestamp (8) | its server id (4), epoch (4) and seq (8)
//! prefix           18 bytes FF | the record's keyspace id and key, each zero byte as 00 FF | 00 01
//! ```
//!
//! The record of an open entry has one unnamed field with an empty value, and the state store holds it in this form. A
//! snapshot merge recomputes the open entries. So does a start with a checkpoint of version 1, which has no ledger.
//!
//! The record of a resolved entry has the fields that the write changed, each with the values that the write
//! superseded. A sibling with the entry's own dot is a value that is recorded under its own GTID. The key then has the
//! GTID of the value, and the timestamp of the write that replaced or isolated the value. If a snapshot merge did so,
//! the key has the merge's greatest timestamp. The field `reviewer` holds the name of the client that resolved the
//! conflict, under the write's own dot.

pub mod outlived;
pub mod pending;
pub(crate) mod recent_values;
pub mod remnants;
pub mod review;
pub(crate) mod scores;

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use polyarch_crdt::document::{elements, sums};
use polyarch_crdt::{Dot, Field, FieldPath, Hlc, Origin, Outcome, Record, Sibling, SiblingRef, about, seeded_bug};
use polyarch_redis::{Place, as_listed};

use crate::ledger::pending::{LedgerNotes, SettledField, Values};
use crate::ledger::recent_values::RecentValues;
use crate::ledger::review::Review;
use crate::model::keyspace::{
    KeyspaceId, RecordKey, append_elements_prefix, elements_prefix, elements_prefix_len, sets_prefix, split_element,
};
use crate::model::write_set::{Change, WriteSet};

/// The field of an entry that holds the name of the reviewer who resolved it. No document has this field.
const REVIEWER: &str = "reviewer";
/// The HLC timestamp of a value of which only the GTID is known.
const UNKNOWN: Hlc = Hlc::new(0, 0);
/// Above this size of unpublished entries, previously superseded values are recorded by GTID only. Any number of short
/// write sets may refer to the same long values.
const PENDING_BYTES_MAX: usize = 16 << 20;

/// An entry: the values of one record that one write superseded together.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Settled {
    /// The record.
    pub key: RecordKey,
    /// The resolving write set.
    pub dot: Dot,
    /// Its HLC timestamp.
    pub hlc: Hlc,
    /// The values of each field. A value that is unknown here is empty and has the timestamp 0.
    pub values: Record,
}

impl Settled {
    /// Reads an entry; `None` if the key is not that of an entry.
    pub fn read(ledger_key: &RecordKey, values: Record) -> Option<Self> {
        let (key, hlc, gtid) = Self::split_key(ledger_key)?;
        let ([origin, seq], []) = gtid.as_chunks() else { return None };
        let origin = u64::from_be_bytes(*origin);
        let dot = Dot::new(Origin::new((origin >> 32) as u32, origin as u32), u64::from_be_bytes(*seq));
        Some(Self { key, dot, hlc, values })
    }

    /// The entry that keeps a value under its own GTID, for other entries that refer to it. It is pruned with the
    /// conflicts that were resolved at `hlc`. `None` if the value cannot be part of a conflict.
    pub fn of_value(key: &RecordKey, path: &FieldPath, value: &Sibling, hlc: Hlc) -> Option<Self> {
        let can_conflict =
            key.keyspace().is_of_clients() && path.is_of_the_application() && !is_element(key, &value.value);
        can_conflict.then(|| {
            let mut values = Record::default();
            values.add_siblings(path, [value.clone()]);
            Self { key: key.clone(), dot: value.dot, hlc, values }
        })
    }

    /// The resolved fields, each with its superseded values.
    pub fn fields(&self) -> impl Iterator<Item = (&FieldPath, Vec<&Sibling>)> {
        let fields = self.values.fields().iter().map(|field| {
            let settled: Vec<&Sibling> = field.siblings().iter().filter(|sibling| sibling.dot != self.dot).collect();
            (field.path(), settled)
        });
        fields.filter(|(_, settled)| !settled.is_empty())
    }

    /// Whether a value that an entry refers to is known here.
    pub fn knows(value: &Sibling) -> bool {
        value.hlc != UNKNOWN
    }

    /// The client that resolved the conflict in a review.
    pub fn reviewer(&self) -> Option<String> {
        let name = self.values.siblings(&REVIEWER.into()).first()?;
        Some(String::from_utf8_lossy(&name.value).into_owned())
    }

    /// Whether a field of the entry was part of a remnant.
    pub fn is_of_remnant(&self, field: &FieldPath) -> bool {
        self.is_marked(field) && !self.is_marked(&remnants::of_shape(field))
    }

    /// Whether the write set has named a field as part of a remnant or of a removed shape.
    pub fn is_marked(&self, field: &FieldPath) -> bool {
        remnants::marker_fields(field).any(|marker| self.values.field(&marker).is_some())
    }

    /// Merges the parts of an entry, or the copies of several nodes. A value is known if any of them knows it.
    pub fn union<'a>(parts: impl IntoIterator<Item = &'a Record>) -> Record {
        let mut fields: Vec<&Field> = parts.into_iter().flat_map(Record::fields).collect();
        fields.sort_by_key(|field| field.path());
        let mut united = Record::default();
        for alike in fields.chunk_by(|one, next| one.path() == next.path()) {
            let values = alike.iter().flat_map(|field| field.siblings());
            let known = values.clone().filter(|value| Self::knows(value));
            // Of two values with the same dot, the first is kept.
            united.add_siblings(alike[0].path(), known.chain(values.filter(|value| !Self::knows(value))).cloned());
        }
        united
    }

    /// The ledger key of a record's conflicts that the write set with this HLC timestamp and GTID resolved.
    pub fn key(of: &RecordKey, hlc: Hlc, dot: Dot) -> RecordKey {
        let origin = u64::from(dot.origin.server_id) << 32 | u64::from(dot.origin.epoch);
        Self::key_with_rest(of, hlc, [origin, dot.seq].map(u64::to_be_bytes).as_flattened())
    }

    /// Like [`Settled::key`], with other bytes instead of the GTID.
    pub fn key_with_rest(of: &RecordKey, hlc: Hlc, rest: &[u8]) -> RecordKey {
        let stamp = Self::descending(hlc);
        let mut bytes = Vec::with_capacity(2 * (of.as_bytes().len() + 1) + stamp.len() + rest.len());
        append_elements_prefix(of.as_bytes(), &mut bytes);
        bytes.extend_from_slice(&stamp);
        bytes.extend_from_slice(rest);
        RecordKey::new(KeyspaceId::SETTLED, &bytes)
    }

    /// The inverse of [`Settled::key_with_rest`]; `None` for any other key.
    pub fn split_key(ledger_key: &RecordKey) -> Option<(RecordKey, Hlc, &[u8])> {
        let (of, suffix) = split_element(ledger_key.key()).filter(|_| ledger_key.keyspace() == KeyspaceId::SETTLED)?;
        let (stamp, rest) = suffix.split_first_chunk()?;
        Some((RecordKey::from_bytes(of)?, Self::read_descending(*stamp), rest))
    }

    /// Encodes an HLC timestamp for a key, so that the newest sorts first.
    pub fn descending(hlc: Hlc) -> [u8; 8] {
        (!(hlc.millis() << 16 | u64::from(hlc.counter()))).to_be_bytes()
    }

    /// The inverse of [`Settled::descending`].
    pub fn read_descending(bytes: [u8; 8]) -> Hlc {
        let stamp = !u64::from_be_bytes(bytes);
        Hlc::new(stamp >> 16, stamp as u16)
    }
}

/// A part of the ledger.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LedgerScope {
    /// The entire ledger.
    Everything,
    /// One keyspace.
    Keyspace(KeyspaceId),
    /// One record. Its resolved conflicts are ordered newest first.
    Key(RecordKey),
    /// The records whose keys start with this key, such as the fields of a Redis hash.
    Prefix(RecordKey),
}

impl LedgerScope {
    /// Whether a record is in this scope.
    pub fn includes(&self, key: &RecordKey) -> bool {
        match self {
            Self::Everything => true,
            Self::Keyspace(keyspace) => key.keyspace() == *keyspace,
            Self::Key(only) => key == only,
            Self::Prefix(prefix) => key.as_bytes().starts_with(prefix.as_bytes()),
        }
    }

    /// The key prefix of the scope's entries in [`KeyspaceId::OPEN`]. A single record's entry, if any, is the first
    /// match.
    pub fn open_prefix(&self) -> Vec<u8> {
        match self {
            Self::Everything => Vec::new(),
            Self::Keyspace(keyspace) => keyspace.to_bytes().to_vec(),
            Self::Key(key) | Self::Prefix(key) => key.as_bytes().to_vec(),
        }
    }

    /// The key prefix of the scope's entries in [`KeyspaceId::SETTLED`].
    pub fn settled_prefix(&self) -> Vec<u8> {
        match self {
            Self::Everything => Vec::new(),
            Self::Keyspace(keyspace) => sets_prefix(&keyspace.to_bytes()),
            Self::Key(key) => elements_prefix(key.as_bytes()),
            Self::Prefix(prefix) => sets_prefix(prefix.as_bytes()),
        }
    }
}

/// Whether the bytes of a [`RecordKey`] belong to the ledger, which sorts after all other keys.
pub fn is_of_the_ledger(key: &[u8]) -> bool {
    key >= KeyspaceId::OPEN.to_bytes().as_slice()
}

/// Whether this is the key of an [`open_entry`]. A node rebuilds those entries when it merges a snapshot.
pub fn is_open_entry(key: &RecordKey) -> bool {
    key.keyspace() == KeyspaceId::OPEN
}

/// The ledger key that shows whether a record has an open conflict.
pub fn open_key(key: &RecordKey) -> RecordKey {
    RecordKey::new(KeyspaceId::OPEN, key.as_bytes())
}

/// The entry at [`open_key`]: the dot and HLC timestamp of the latest conflicting value. `None` without a conflict.
pub fn open_entry(key: &RecordKey, record: &Record) -> Option<Record> {
    key.keyspace().is_of_clients().then(|| OpenEntry::of(record))?.map(OpenEntry::to_record)
}

/// An [`open_entry`] before its conversion to a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct OpenEntry {
    dot: Dot,
    hlc: Hlc,
}

impl OpenEntry {
    /// The entry for a record in a client keyspace.
    pub fn of(record: &Record) -> Option<Self> {
        let record = as_listed(record);
        let (record, _) = sums::folded(&record);
        let latest = record.contested().flat_map(Field::siblings).max_by_key(|sibling| (sibling.hlc, sibling.dot))?;
        Some(Self { dot: latest.dot, hlc: latest.hlc })
    }

    /// The form in which the entry is read and stored.
    pub fn to_record(self) -> Record {
        let mut entry = Record::default();
        entry.add_siblings(&FieldPath::opaque(), [Sibling { dot: self.dot, hlc: self.hlc, value: Bytes::new() }]);
        entry
    }
}

/// Set elements have no values and never conflict. They are recognized by their form, because a change is applied even
/// if the definition of its keyspace has not arrived.
pub(crate) fn is_element(key: &RecordKey, value: &[u8]) -> bool {
    let has_the_form = || match key.keyspace().is_redis() {
        true => Place::is_member(key.key()),
        false => elements_prefix_len(key.key()).is_some(),
    };
    value.is_empty() && has_the_form()
}

/// Whether concurrent values of a changed field can differ. Those of Redis type markers and set members cannot.
pub fn can_differ(change: &Change) -> bool {
    match change.keyspace.is_redis() {
        true => change.field.as_str().is_empty() && !Place::is_member(&change.key),
        false => change.field.is_of_the_application(),
    }
}

/// The effect of a change on a record, as far as it concerns the ledger.
pub(crate) struct AppliedChange<'a> {
    pub(crate) key: &'a RecordKey,
    pub(crate) write_set: &'a WriteSet,
    pub(crate) change: &'a Change,
    pub(crate) outcome: &'a Outcome,
    /// Whether the record has another shape: a value above or below the field.
    pub(crate) meets_shape: bool,
    /// Whether that shape is from another write set.
    pub(crate) meets_shape_of_others: bool,
    /// The only sibling that the change left. The write that supersedes it will not know that it had siblings.
    pub(crate) left_alone: Option<Sibling>,
    /// As [`overwrites_own_value`].
    pub(crate) overwrites_own: bool,
    /// Whether another change of the write set supersedes such a shape ([`settled_shapes`]), or marks the field as part
    /// of a remnant.
    pub(crate) settles_shape: bool,
    /// The Redis increments that the record had, if the change may have superseded them together with a string.
    pub(crate) increments: &'a [Sibling],
    /// Whether the field had several [scores] that merged.
    pub(crate) had_merged_scores: bool,
    /// Whether the change supersedes only [scores] that merged where it was written.
    pub(crate) supersedes_merged_scores: bool,
}

impl AppliedChange<'_> {
    /// Records the change's ledger entries. Returns whether the record may have entered or left a conflict.
    pub(crate) fn write(&self, notes: &mut LedgerNotes, keeps_lone_value: impl FnMut() -> bool) -> bool {
        if self.change.keyspace == KeyspaceId::REVIEWS {
            self.note_reviewer(notes);
        }
        if remnants::is_marker(self.change) {
            let WriteSet { dot, hlc, .. } = *self.write_set;
            let values = &[SiblingRef { dot, hlc, value: &[] }];
            notes.settled.push(SettledField { key: self.key, dot, hlc, path: &self.change.field, values });
        }
        if let Some((number, value)) = sums::reset_number(&self.change.field)
            && let [dot] = self.change.supersedes[..]
            && self.change.keyspace.is_of_clients()
        {
            let WriteSet { dot: settler, hlc, .. } = *self.write_set;
            let values = &[SiblingRef { dot, hlc, value: value.as_bytes() }];
            notes.settled.push(SettledField { key: self.key, dot: settler, hlc, path: &number.into(), values });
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

    /// Whether there is, or was, more than one value. It runs for each change, so it only compares lengths.
    fn is_of_a_conflict(&self) -> bool {
        let settles_several = self.change.supersedes.len() > 1 && !seeded_bug("early-settlement-unnoted");
        let has_several = settles_several || self.outcome.siblings > 1 || self.siblings_before() > 1;
        ((has_several || self.outcome.absorbed) && can_differ(self.change)) || self.meets_shape || self.settles_shape
    }

    fn siblings_before(&self) -> usize {
        self.outcome.siblings + self.outcome.dropped.len() - usize::from(self.outcome.added)
    }

    fn settles(&self) -> bool {
        let supersedes_several = self.change.supersedes.len() > 1 && can_differ(self.change);
        (supersedes_several && !self.supersedes_merged_scores) || self.settles_shape
    }

    fn note_settled(&self, LedgerNotes { settled, replaced }: &mut LedgerNotes) {
        let Self { key, write_set, change, .. } = *self;
        let late = change.effect.value().filter(|value| self.outcome.absorbed && !is_element(key, value));
        let mut values = Values::new();
        if self.settles() {
            self.add_settled((settled.filled_bytes() < PENDING_BYTES_MAX).then_some(replaced), &mut values);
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

    /// Keeps values that leave a conflict without a resolution, because they are superseded singly or remain alone. A
    /// client that read the conflict may still resolve it. The entries have this write's HLC timestamp, because the
    /// ledger prunes the oldest first.
    fn note_lone_values(&self, notes: &mut LedgerNotes, mut keeps: impl FnMut() -> bool) {
        if self.had_merged_scores {
            return;
        }
        let Self { key, write_set, change, .. } = *self;
        let was_contested = self.siblings_before() > 1 || self.meets_shape_of_others;
        let replaced_alone =
            self.outcome.dropped.first().filter(|_| was_contested && !self.settles() && !self.overwrites_own);
        for value in replaced_alone.into_iter().chain(&self.left_alone) {
            if !is_element(key, &value.value) && keeps() && !seeded_bug("lone-value-unnoted") {
                let (dot, hlc, path) = (value.dot, write_set.hlc, &change.field);
                notes.settled.push(SettledField { key, dot, hlc, path, values: &[value.into()] });
            }
        }
    }

    /// Records the reviewer who resolved conflicts, if the change identifies one.
    fn note_reviewer(&self, notes: &mut LedgerNotes) {
        let Some((key, reviewer)) = Review::settled(self.change) else { return };
        let WriteSet { dot, hlc, .. } = *self.write_set;
        let values = &[SiblingRef { dot, hlc, value: reviewer.as_bytes() }];
        notes.settled.push(SettledField { key: &key, dot, hlc, path: &REVIEWER.into(), values });
    }

    /// Adds the superseded values, ordered by dot. A value is known if it was live here or is in `replaced`.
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
        // Nodes list the dots in order and without duplicates, but the format does not require that.
        if !settled.is_sorted_by(|one, next| one.dot < next.dot) {
            settled.sort_unstable_by_key(|sibling| sibling.dot);
            settled.dedup_by_key(|sibling| sibling.dot);
        }
    }
}

/// Whether the first change replaces only an earlier plain put of its own writer. That is the normal use of an `mv` key with
/// several writers, so copies of such values would push the real losers out of the ledger.
pub(crate) fn overwrites_own_value(changes: &[Change], record: &Record) -> bool {
    let [change, rest @ ..] = changes else { return false };
    let [replaced] = change.supersedes[..] else { return false };
    // The writer follows the value, or else the list of its outlived values.
    let mut of_key = rest.iter().take(2).filter(|next| next.keyspace == change.keyspace && next.key == change.key);
    let writer = of_key.find(|next| next.field.as_str() == about::FIELD).and_then(|next| next.effect.value());
    writer.is_some_and(|writer| about::has_same_writer(record, replaced, writer))
}

/// Whether the ledger gets an entry for these changes of a write set.
pub fn settles_conflicts(changes: &[Change]) -> bool {
    let changes = &*outlived::without_outlived(changes);
    let settles = |(at, change): (usize, &Change)| {
        change.supersedes.len() > 1 && can_differ(change) && !scores::supersedes_merged(&changes[at..])
    };
    changes.iter().enumerate().any(settles)
        || !settled_shapes(changes).is_empty()
        || changes.iter().any(remnants::is_marker)
}

/// The changes that together supersede different shapes of a document. Those are values above and below each other, or
/// parts of different forms of an array, which only concurrent writes can produce.
pub(crate) fn settled_shapes(changes: &[Change]) -> BTreeSet<usize> {
    let mut shapes = BTreeSet::new();
    // Most write sets change no documents, or one field.
    if changes.len() < 2 || changes.iter().all(|change| !change.field.as_str().starts_with('/')) {
        return shapes;
    }
    // The elements of a Redis collection have no shapes, and a write set can delete very many.
    let has_shapes = |change: &Change| {
        change.field.is_of_the_application() && (!change.keyspace.is_redis() || Place::is_head(&change.key))
    };
    let superseding =
        changes.iter().enumerate().filter(|(_, change)| !change.supersedes.is_empty() && has_shapes(change));
    let place = |change: &'_ Change| (change.keyspace, change.key.clone());
    let places: BTreeMap<_, usize> =
        superseding.map(|(at, change)| ((place(change), change.field.as_str()), at)).collect();
    for ((record, path), at) in &places {
        let mut above = path.rmatch_indices('/').map(|(end, _)| &path[..end]);
        if let Some(above) = above.find_map(|above| places.get(&(record.clone(), above))) {
            shapes.extend([*at, *above]);
        }
    }
    if places.keys().any(|(_, path)| elements::is_in_array(path)) {
        let mut containers: BTreeMap<_, BTreeMap<&str, Vec<usize>>> = BTreeMap::new();
        for ((record, path), at) in &places {
            for (container, form) in elements::containers(path) {
                containers.entry((record, container)).or_default().entry(form).or_default().push(*at);
            }
        }
        shapes.extend(containers.values().filter(|forms| forms.len() > 1).flat_map(BTreeMap::values).flatten());
    }
    shapes
}
