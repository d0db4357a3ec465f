//! One key's dot store.
//!
//! A record holds, per field, the *siblings* that are live and the dots it must *absorb*: those that a write superseded
//! before they arrived here. The rules, checked against the oracle "a register contains the writes that no applied
//! write superseded":
//!
//! - [`Record::apply`] drops the siblings a change supersedes, records each superseded dot that is not yet applied
//!   here, and adds the new sibling unless its dot is to be absorbed;
//! - an absorb entry is obsolete (*void*) once its dot is applied, but it is *kept* until a checkpoint has it in its
//!   applied-set ([`Record::drop_void_absorb`]): a crash returns to the checkpoint and replays over records that may be
//!   newer, and without the entry a superseded value would reappear;
//! - [`Record::join`] is the join of two delta-state dot stores, with both sides' absorb entries.
//!
//! Absorb is kept per field because one dot is shared by all the fields of a write set.

use std::borrow::{Borrow, Cow};
use std::fmt;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use smallvec::SmallVec;

use crate::document::{DocumentError, elements};
use crate::few::{self, Few};
use crate::{AppliedSet, Dot, Hlc, marker, seeded_bug};

/// The maximum encoded size of a dot: 5, 5 and 10 bytes.
const DOT_BYTES: usize = 20;
/// The maximum encoded size of a sibling without its value: dot, timestamp and length.
const SIBLING_BYTES: usize = DOT_BYTES + 15;
/// The number of absorb entries that stay together in one piece of a record.
const ABSORB_PER_PIECE: usize = 1_024;
/// A search for the end of a prefix looks this far first.
const NEAR_FIELDS: usize = 8;

/// A field of a record: empty for an opaque value, a JSON Pointer within a document.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct FieldPath(Box<str>);

impl FieldPath {
    /// The single field of an opaque value.
    pub fn opaque() -> Self {
        Self::default()
    }

    /// The path as text.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Whether concurrent values of this field are a conflict: true for application fields, false for the fields that
    /// store the parts of a counter.
    pub fn is_of_the_application(&self) -> bool {
        self.0.is_empty() || self.0.starts_with('/')
    }

    /// Checks that this is a JSON Pointer.
    ///
    /// # Errors
    /// [`DocumentError::NotAPointer`] when it is not.
    pub fn check_pointer(&self) -> Result<(), DocumentError> {
        let is_escaped = self.0.split('~').skip(1).all(|rest| rest.starts_with(['0', '1']));
        match is_escaped && (self.0.is_empty() || self.0.starts_with('/')) {
            true => Ok(()),
            false => Err(DocumentError::NotAPointer(self.0.to_string())),
        }
    }

    /// The fields that contain this field, nearest first.
    pub fn ancestors(&self) -> impl Iterator<Item = &str> {
        self.0.bytes().enumerate().rev().filter(|(_, byte)| *byte == b'/').map(|(at, _)| &self.0[..at])
    }

    /// Whether another field contains this field.
    pub fn is_below(&self, other: &Self) -> bool {
        self.0.strip_prefix(&*other.0).is_some_and(|rest| rest.starts_with('/'))
    }

    /// The start of the contiguous range of paths that this field contains.
    pub fn children_from(&self) -> Self {
        Self([&self.0, "/"].concat().into())
    }
}

// Paths are ordered and hashed as their text is.
impl Borrow<str> for FieldPath {
    fn borrow(&self) -> &str {
        &self.0
    }
}

impl From<&str> for FieldPath {
    fn from(path: &str) -> Self {
        Self(path.into())
    }
}

impl fmt::Debug for FieldPath {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", &*self.0)
    }
}

/// A live value of a field: written, and not superseded by any write applied here.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sibling {
    /// The write set that put it.
    pub dot: Dot,
    /// That write set's timestamp.
    pub hlc: Hlc,
    /// The value's bytes.
    pub value: Bytes,
}

/// A [`Sibling`] with a borrowed value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SiblingRef<'a> {
    /// The write set that put it.
    pub dot: Dot,
    /// That write set's timestamp.
    pub hlc: Hlc,
    /// The value's bytes.
    pub value: &'a [u8],
}

impl<'a> From<&'a Sibling> for SiblingRef<'a> {
    fn from(Sibling { dot, hlc, value }: &'a Sibling) -> Self {
        Self { dot: *dot, hlc: *hlc, value }
    }
}

impl From<SiblingRef<'_>> for Sibling {
    fn from(SiblingRef { dot, hlc, value }: SiblingRef<'_>) -> Self {
        Self { dot, hlc, value: Bytes::copy_from_slice(value) }
    }
}

/// The live siblings of one field and the dots it absorbs. Both are sorted by dot.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "ReadField")]
pub struct Field {
    path: FieldPath,
    #[serde(serialize_with = "few::serialize")]
    siblings: Few<Sibling>,
    #[serde(serialize_with = "few::serialize")]
    absorb: Few<Dot>,
}

/// A [`Field`] before its validation.
#[derive(Deserialize)]
struct ReadField {
    path: FieldPath,
    #[serde(deserialize_with = "few::deserialize")]
    siblings: Few<Sibling>,
    #[serde(deserialize_with = "few::deserialize")]
    absorb: Few<Dot>,
}

impl TryFrom<ReadField> for Field {
    type Error = &'static str;

    fn try_from(ReadField { path, siblings, absorb }: ReadField) -> Result<Self, Self::Error> {
        let field = Self { path, siblings, absorb };
        // No node writes an empty field. It takes three bytes encoded, and a million of them would use a hundred times
        // as much memory.
        if field.is_empty() { Err("a field is empty") } else { Ok(field) }
    }
}

/// What one key holds. An empty record is the same as no record.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    // Sorted by path; a field with neither siblings nor absorb is not kept.
    #[serde(with = "few")]
    fields: Few<Field>,
}

/// What one write set does to one field of a record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FieldChange<'a> {
    /// The field.
    pub path: &'a FieldPath,
    /// The exact dots its writer read and replaces.
    pub supersedes: &'a [Dot],
    /// The new value; `None` deletes.
    pub put: Option<&'a Bytes>,
}

/// What [`Record::apply`] did.
#[derive(Debug, Clone, PartialEq, Eq)]
#[must_use]
pub struct Outcome {
    /// The siblings that were live before and are no longer.
    pub dropped: SmallVec<Sibling, 1>,
    /// Whether the change's value is now live and was not before.
    pub added: bool,
    /// Whether the value was absorbed: a write that saw it arrived here first.
    pub absorbed: bool,
    /// How many siblings the field has now.
    pub siblings: usize,
}

impl Outcome {
    /// Whether the field now has values that were written concurrently.
    pub fn is_conflict(&self) -> bool {
        self.added && self.siblings > 1
    }
}

impl Record {
    /// Applies the change that write set `dot` makes to one field.
    ///
    /// `applied` is the applied-set before `dot` is added to it. A caller applies each dot once per field, in causal
    /// order. Applying a dot again during replay over a newer record is harmless.
    pub fn apply(&mut self, dot: Dot, hlc: Hlc, change: &FieldChange<'_>, applied: &AppliedSet) -> Outcome {
        let at = self.field_index(change.path);
        let field = &mut self.fields[at];
        let dropped = match change.put {
            None if seeded_bug("delete-removes-all") => std::mem::take(&mut field.siblings),
            _ => field.drop_superseded(change.supersedes),
        };
        if !seeded_bug("no-absorb") {
            let early = change.supersedes.iter().copied();
            field.note_absorb(early.filter(|old| *old != dot && !applied.includes(*old)));
        }
        let absorbed = change.put.is_some() && field.absorb.binary_search(&dot).is_ok();
        let added = match change.put {
            Some(value) if !absorbed => field.insert(Sibling { dot, hlc, value: value.clone() }),
            _ => false,
        };
        let outcome = Outcome { dropped, added, absorbed, siblings: field.siblings.len() };
        if field.is_empty() {
            self.fields.remove(at);
        }
        outcome
    }

    /// The record that a write set creates with one value in each field. The paths must ascend.
    pub fn of_values<'a>(dot: Dot, hlc: Hlc, values: impl Iterator<Item = (&'a FieldPath, &'a Bytes)>) -> Self {
        let record = Self::of_sorted(values.map(|(path, value)| {
            let siblings = [Sibling { dot, hlc, value: value.clone() }].into();
            Field { path: path.clone(), siblings, absorb: Few::new() }
        }));
        debug_assert_eq!(record.validate(), Ok(()));
        record
    }

    /// Adds siblings to a field. Of two with the same dot, the first stays. This supersedes nothing and ignores absorb
    /// entries, so it is for records that have none, such as those of the conflict ledger.
    pub fn add_siblings(&mut self, path: &FieldPath, siblings: impl IntoIterator<Item = Sibling>) {
        let mut siblings = siblings.into_iter().peekable();
        if siblings.peek().is_some() {
            let at = self.field_index(path);
            self.fields[at].add_siblings(siblings);
        }
    }

    /// Replaces the siblings of a field with at least one other.
    pub(crate) fn replace_siblings(&mut self, path: &FieldPath, siblings: Vec<Sibling>) {
        debug_assert!(!siblings.is_empty(), "a record keeps no empty field");
        let at = self.field_index(path);
        self.fields[at].siblings.clear();
        self.fields[at].add_siblings(siblings.into_iter());
    }

    /// The join of this record under `applied` with `other` under `other_applied`.
    ///
    /// A sibling stays when the other side has it too or never applied it, and the other side does
    /// not absorb it (Almeida et al. 2018, with absorb).
    pub fn join(&self, applied: &AppliedSet, other: &Record, other_applied: &AppliedSet) -> Record {
        let mut paths: Vec<&FieldPath> = self.fields.iter().chain(&other.fields).map(|f| &f.path).collect();
        paths.sort_unstable();
        paths.dedup();
        let nothing = Field::default();
        let fields = paths.into_iter().map(|path| {
            let (mine, theirs) = (self.field(path).unwrap_or(&nothing), other.field(path).unwrap_or(&nothing));
            let mut joined = Field { path: path.clone(), ..Field::default() };
            for (one, two, two_applied) in [(mine, theirs, other_applied), (theirs, mine, applied)] {
                joined.add_siblings(one.siblings.iter().filter(|s| two.keeps(s.dot, two_applied)).cloned());
                if !seeded_bug("absorb-left-out-of-join") {
                    joined.note_absorb(one.absorb.iter().copied());
                }
            }
            joined
        });
        Record { fields: fields.filter(|f| !f.is_empty()).collect() }
    }

    /// The values, with their fields, that a join with `other` drops because a write there superseded them before they
    /// arrived.
    pub fn absorbed_by<'a>(&'a self, other: &'a Record) -> impl Iterator<Item = (&'a FieldPath, &'a Sibling)> {
        let absorbing = other.fields.iter().filter(|field| !field.absorb.is_empty());
        absorbing.flat_map(|field| {
            let came_late = |sibling: &&Sibling| field.absorb.binary_search(&sibling.dot).is_ok();
            self.siblings(&field.path).iter().filter(came_late).map(|sibling| (&field.path, sibling))
        })
    }

    /// The values, with their fields, that have siblings or conflict with another shape here, and no longer do in a
    /// `later` record. There they are either removed or alone.
    pub fn siblings_parted_in<'a>(&'a self, later: &'a Record) -> impl Iterator<Item = (&'a FieldPath, &'a Sibling)> {
        let has_several =
            |record: &Self, path: &FieldPath| record.siblings(path).len() > 1 || record.has_another_shape(path);
        self.fields.iter().filter(move |field| has_several(self, &field.path)).flat_map(move |field| {
            let together = if has_several(later, &field.path) { later.siblings(&field.path) } else { &[] };
            let is_parted = move |sibling: &&Sibling| together.binary_search_by_key(&sibling.dot, |s| s.dot).is_err();
            field.siblings.iter().filter(is_parted).map(|sibling| (&field.path, sibling))
        })
    }

    /// Adds another piece of the same record, as a union. Neither side supersedes values of the other, so use this only
    /// for pieces of one record ([`Record::pieces`]).
    pub fn unite(&mut self, piece: Record) {
        for field in piece.fields {
            let at = self.field_index(&field.path);
            let mine = &mut self.fields[at];
            mine.note_absorb(field.absorb.into_iter());
            mine.add_siblings(field.siblings.into_iter());
        }
        // A dot that is live in one piece and absorbed in another was superseded between the two.
        for field in &mut self.fields {
            let absorb = &field.absorb;
            field.siblings.retain(|sibling| absorb.binary_search(&sibling.dot).is_err());
        }
    }

    /// Splits the record into pieces of about `bytes_max` bytes each, in order; [`Record::unite`] reassembles them.
    /// Each piece has at least one sibling or absorb entry, so a long value makes its piece longer.
    pub fn pieces(&self, bytes_max: usize) -> Vec<Record> {
        let (mut pieces, mut piece, mut bytes) = (Vec::new(), Record::default(), 0);
        for field in &self.fields {
            let siblings = field.siblings.iter().map(|sibling| {
                let part = Field { path: field.path.clone(), siblings: [sibling.clone()].into(), absorb: Few::new() };
                (part, SIBLING_BYTES + sibling.value.len())
            });
            let absorb = field.absorb.chunks(ABSORB_PER_PIECE).map(|dots| {
                let part = Field { path: field.path.clone(), siblings: Few::new(), absorb: dots.into() };
                (part, dots.len() * DOT_BYTES)
            });
            for (part, part_bytes) in siblings.chain(absorb) {
                let part_bytes = part_bytes + field.path.0.len();
                if bytes > 0 && bytes + part_bytes > bytes_max {
                    pieces.push(std::mem::take(&mut piece));
                    bytes = 0;
                }
                bytes += part_bytes;
                piece.unite(Record { fields: [part].into() });
            }
        }
        pieces.push(piece);
        pieces
    }

    /// The approximate encoded size in bytes.
    pub fn encoded_bytes(&self) -> usize {
        let field = |field: &Field| {
            let values: usize = field.siblings.iter().map(|sibling| SIBLING_BYTES + sibling.value.len()).sum();
            field.path.0.len() + values + field.absorb.len() * DOT_BYTES
        };
        self.fields.iter().map(field).sum()
    }

    /// Drops the absorb entries that `checkpointed` includes: the applied-set that the newest checkpoint holds (and the
    /// start set of every running scan). Returns whether anything was dropped.
    pub fn drop_void_absorb(&mut self, checkpointed: &AppliedSet) -> bool {
        let before = self.absorb_len();
        for field in &mut self.fields {
            field.absorb.retain(|dot| !checkpointed.includes(*dot));
        }
        self.fields.retain(|field| !field.is_empty());
        self.absorb_len() != before
    }

    /// The field at `path`, if it has siblings or absorbs.
    pub fn field(&self, path: &FieldPath) -> Option<&Field> {
        self.fields.binary_search_by(|f| f.path.cmp(path)).ok().map(|at| &self.fields[at])
    }

    /// The live siblings at `path`, in the order of their dots.
    pub fn siblings(&self, path: &FieldPath) -> &[Sibling] {
        self.field(path).map_or(&[], |f| &f.siblings)
    }

    /// The live siblings of the field with the empty path, which holds an opaque value.
    #[inline]
    pub fn unnamed(&self) -> &[Sibling] {
        self.fields.first().filter(|field| field.path.0.is_empty()).map_or(&[], |field| &field.siblings)
    }

    /// The fields whose paths begin with a prefix, in order.
    pub fn fields_from<'a>(&'a self, prefix: &str) -> &'a [Field] {
        let rest = &self.fields[self.fields.partition_point(|field| field.path.as_str() < prefix)..];
        if !rest.first().is_some_and(|first| first.path.as_str().starts_with(prefix)) {
            return &[];
        }
        // Most prefixes have few fields.
        let is_within = |field: &Field| field.path.as_str().starts_with(prefix);
        let near = rest.get(..NEAR_FIELDS).filter(|near| !is_within(&near[NEAR_FIELDS - 1])).unwrap_or(rest);
        &near[..near.partition_point(is_within)]
    }

    /// All fields, in the order of their paths.
    pub fn fields(&self) -> &[Field] {
        &self.fields
    }

    /// The fields that concurrent writes left in conflict: they have different values, or another shape of the document
    /// exists above or below them.
    pub fn contested(&self) -> impl Iterator<Item = &Field> {
        let is_contested = |field: &&Field| {
            field.is_in_conflict() || !field.siblings.is_empty() && self.has_another_shape(&field.path)
        };
        self.fields.iter().filter(is_contested)
    }

    /// Whether a document has values above a field or below it, so that only one of the two can be returned.
    pub fn has_another_shape(&self, path: &FieldPath) -> bool {
        self.has_another_shape_with(path, |_| true)
    }

    /// Like `has_another_shape`, but considers only the values that the predicate accepts.
    pub fn has_another_shape_with(&self, path: &FieldPath, counts: impl Fn(&Sibling) -> bool) -> bool {
        // A record that is not a document has one field, or internal fields that are not the application's.
        if self.fields.iter().all(|field| field.path == *path) || !path.is_of_the_application() {
            return false;
        }
        let is_live = |path: &str| {
            let found = self.fields.binary_search_by(|field| field.path.as_str().cmp(path));
            found.is_ok_and(|at| self.fields[at].siblings.iter().any(&counts))
        };
        // A new document gets its fields in order. Elements and the fields below this one would follow it.
        if self.fields.last().is_some_and(|last| last.path == *path) && path.0.bytes().all(|byte| byte < b'~') {
            return path.ancestors().any(|above| above >= self.fields[0].path.as_str() && is_live(above));
        }
        let behind = &self.fields[self.fields.partition_point(|field| field.path <= *path)..];
        let mut beginning_alike = behind.iter().take_while(|field| field.path.0.starts_with(&*path.0));
        path.ancestors().any(is_live)
            || beginning_alike.any(|field| field.path.is_below(path) && field.siblings.iter().any(&counts))
            || elements::has_another_form(self, path, &counts)
    }

    /// Whether no field has a live sibling.
    pub fn is_deleted(&self) -> bool {
        self.fields.iter().all(|f| f.siblings.is_empty())
    }

    /// Whether nothing needs to be kept for this key.
    pub fn is_empty(&self) -> bool {
        self.fields.is_empty()
    }

    /// How many absorb entries the record holds.
    pub fn absorb_len(&self) -> usize {
        self.fields.iter().map(|f| f.absorb.len()).sum()
    }

    /// Validates a record from an untrusted source: its order, duplicates, empty fields, and siblings that their own
    /// field absorbs.
    pub fn validate(&self) -> Result<(), &'static str> {
        let paths_rise = self.fields.windows(2).all(|pair| pair[0].path < pair[1].path);
        let dots_rise = self.fields.iter().all(|f| {
            f.siblings.windows(2).all(|pair| pair[0].dot < pair[1].dot)
                && f.absorb.windows(2).all(|pair| pair[0] < pair[1])
        });
        let shows_absorbed = |f: &Field| f.siblings.iter().any(|s| f.absorb.binary_search(&s.dot).is_ok());
        match (paths_rise, dots_rise) {
            (false, _) => Err("fields are not in order"),
            (_, false) => Err("siblings or absorb entries are not in order"),
            _ if self.fields.iter().any(Field::is_empty) => Err("a field is empty"),
            _ if self.fields.iter().any(shows_absorbed) => Err("a sibling is also an absorb entry"),
            _ => Ok(()),
        }
    }

    /// Removes the siblings for which `keep` does not hold.
    pub fn retain_siblings(&mut self, keep: impl Fn(&FieldPath, &Sibling) -> bool) {
        for Field { path, siblings, .. } in &mut self.fields {
            siblings.retain(|sibling| keep(path, sibling));
        }
        self.fields.retain(|field| !field.is_empty());
    }

    /// Like [`Record::retain_siblings`], but examines only the fields whose paths begin with a prefix.
    pub(crate) fn retain_siblings_from(&mut self, prefix: &str, keep: impl Fn(&FieldPath, &Sibling) -> bool) {
        let first = self.fields.partition_point(|field| field.path.as_str() < prefix);
        for at in (first..first + self.fields_from(prefix).len()).rev() {
            let Field { path, siblings, .. } = &mut self.fields[at];
            siblings.retain(|sibling| keep(path, sibling));
            if self.fields[at].is_empty() {
                self.fields.remove(at);
            }
        }
    }

    /// A copy of some fields of one record, which can be in any order and repeated.
    pub(crate) fn of_fields(mut fields: Vec<&Field>) -> Self {
        fields.sort_unstable_by_key(|field| &field.path);
        fields.dedup_by_key(|field| &field.path);
        Self::of_sorted(fields.into_iter().cloned())
    }

    /// A record with these siblings of an opaque value.
    pub(crate) fn of_register<'a>(siblings: impl Iterator<Item = &'a Sibling>) -> Self {
        let mut record = Self::default();
        record.add_siblings(&FieldPath::opaque(), siblings.cloned());
        record
    }

    pub(crate) fn of_sorted(fields: impl Iterator<Item = Field>) -> Self {
        Self { fields: fields.collect() }
    }

    fn field_index(&mut self, path: &FieldPath) -> usize {
        // A new document gets its fields in order.
        let is_last = self.fields.len() > 1 && self.fields.last().is_some_and(|last| last.path < *path);
        let found = if is_last { Err(self.fields.len()) } else { self.fields.binary_search_by(|f| f.path.cmp(path)) };
        match found {
            Ok(at) => at,
            Err(at) => {
                self.fields.insert(at, Field { path: path.clone(), ..Field::default() });
                at
            }
        }
    }
}

impl Field {
    /// The field's path.
    pub fn path(&self) -> &FieldPath {
        &self.path
    }

    /// The live siblings, in the order of their dots.
    pub fn siblings(&self) -> &[Sibling] {
        &self.siblings
    }

    /// The dots that will not become live when they arrive, in order.
    pub fn absorb(&self) -> &[Dot] {
        &self.absorb
    }

    /// Whether it has different values that were written concurrently.
    pub fn is_in_conflict(&self) -> bool {
        self.siblings.windows(2).any(|pair| !marker::agree(&pair[0].value, &pair[1].value))
            && self.path.is_of_the_application()
    }

    fn is_empty(&self) -> bool {
        self.siblings.is_empty() && self.absorb.is_empty()
    }

    /// Whether this side allows `dot` to be live.
    fn keeps(&self, dot: Dot, applied: &AppliedSet) -> bool {
        let live = self.siblings.binary_search_by_key(&dot, |s| s.dot).is_ok();
        let absorbs = self.absorb.binary_search(&dot).is_ok() && !seeded_bug("absorb-left-out-of-join");
        !absorbs && (live || !applied.includes(dot))
    }

    fn drop_superseded(&mut self, supersedes: &[Dot]) -> Few<Sibling> {
        if supersedes.is_empty() {
            return Few::new();
        }
        // Nodes list the dots in order, but the format does not require it, and there can be millions.
        let mut supersedes = Cow::Borrowed(supersedes);
        if !supersedes.is_sorted() {
            supersedes.to_mut().sort_unstable();
        }
        let is_superseded = |dot: Dot| match seeded_bug("context-is-a-maximum") {
            true => supersedes.iter().any(|old| old.origin == dot.origin && old.seq >= dot.seq),
            false => supersedes.binary_search(&dot).is_ok(),
        };
        // The common case.
        if self.siblings.iter().all(|sibling| is_superseded(sibling.dot)) {
            return std::mem::take(&mut self.siblings);
        }
        let (dropped, kept) = std::mem::take(&mut self.siblings).into_iter().partition(|s| is_superseded(s.dot));
        self.siblings = kept;
        dropped
    }

    fn note_absorb(&mut self, dots: impl Iterator<Item = Dot>) {
        extend_in_order(&mut self.absorb, dots, |dot| *dot);
    }

    fn add_siblings(&mut self, siblings: impl Iterator<Item = Sibling>) {
        extend_in_order(&mut self.siblings, siblings, |sibling| sibling.dot);
    }

    fn insert(&mut self, sibling: Sibling) -> bool {
        match self.siblings.binary_search_by_key(&sibling.dot, |s| s.dot) {
            Ok(_) => false,
            Err(at) => {
                self.siblings.insert(at, sibling);
                true
            }
        }
    }
}

/// Adds unsorted items to a list that is sorted by dot, and skips duplicates. It sorts once, because inserting each
/// item separately would take quadratic time.
fn extend_in_order<T>(items: &mut Few<T>, others: impl Iterator<Item = T>, dot: impl Fn(&T) -> Dot) {
    let last = items.len().saturating_sub(1);
    items.extend(others);
    if !items[last..].is_sorted_by(|one, next| dot(one) < dot(next)) {
        // The sort is stable, so of two items with the same dot the first stays.
        items.sort_by_key(&dot);
        items.dedup_by_key(|item| dot(item));
    }
}
