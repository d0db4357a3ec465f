//! One stored record in two versions: as the cluster has it, and as it would be without the reverted writes.
//!
//! The second version ignores a reverted change. Any other change of a field also replaces the values that its writer
//! would have seen without the reverted changes. An increment instead adds the same amount to both versions.

use std::collections::BTreeMap;

use bytes::Bytes;
use polyarch_crdt::document::{EMPTY_OBJECT, sums};
use polyarch_crdt::marker::is_marker;
use polyarch_crdt::register::{Kind, Register};
use polyarch_crdt::{AppliedSet, Dot, FieldPath, Hlc, Record, Sibling, counter, expiry, lww};
use polyarch_model::cluster::catalog::KeyspaceKind;
use polyarch_model::model::keyspace::KeyspaceId;
use polyarch_model::model::write_set::Change;
use polyarch_redis::{Part, Place, Sum, cell_value, is_new_total};

use crate::packed::PackedRecord;
use crate::registers::before_expiry;
use crate::sums::WantedSums;

/// The timestamp of a value that is older than the history, and of which only the dot is known.
pub(crate) const UNKNOWN: Hlc = Hlc::new(0, 0);

/// How the records of a keyspace are read and written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Form {
    Lww,
    Mv,
    Doc,
    Set,
    Counter,
    Redis,
}

/// What reads return of a record, by field. Conflicting values are oldest first.
pub(crate) type Values = BTreeMap<FieldPath, Vec<Bytes>>;

/// The write set of a change.
#[derive(Clone, Copy)]
pub(crate) struct Stamp<'a> {
    pub(crate) dot: Dot,
    pub(crate) hlc: Hlc,
    /// The write sets that its writer had applied.
    pub(crate) seen: &'a AppliedSet,
}

#[derive(Default)]
pub(crate) struct Cell {
    pub(crate) live: PackedRecord,
    /// The record before the first reverted write of its key.
    pub(crate) old: PackedRecord,
    /// `None` if it equals `live`.
    pub(crate) wanted: Option<Wanted>,
}

pub(crate) struct Wanted {
    pub(crate) record: PackedRecord,
    /// It replaces the totals in `record`.
    pub(crate) sum: Option<Sum>,
    /// The increments that have contributed to `sum`.
    increments: AppliedSet,
    /// The sums of a document.
    pub(crate) sums: WantedSums,
    /// Whether a write that stays has left a document without a wanted field. A put would have removed that field.
    pub(crate) was_incomplete: bool,
}

impl Form {
    pub(crate) fn of(id: KeyspaceId, kind: KeyspaceKind) -> Self {
        match kind {
            _ if id.is_redis() => Self::Redis,
            KeyspaceKind::Lww => Self::Lww,
            KeyspaceKind::Mv => Self::Mv,
            KeyspaceKind::Doc => Self::Doc,
            KeyspaceKind::Set => Self::Set,
            KeyspaceKind::Counter => Self::Counter,
        }
    }

    /// `None` for the forms that are no register.
    pub(crate) fn of_register(self) -> Option<Kind> {
        match self {
            Self::Lww => Some(Kind::Lww),
            Self::Mv => Some(Kind::Mv),
            _ => None,
        }
    }

    /// The deadline of a register or a document, which can be [`expiry::NEVER`]. `None` if it is absent.
    pub(crate) fn deadline(self, record: &Record, now_ms: u64) -> Option<u64> {
        match self.of_register() {
            Some(kind) => Register::at(record, now_ms).deadline_ms(kind),
            None => expiry::deadline(record, now_ms),
        }
    }

    /// Whether the bytes of a sibling are the marker of a delete.
    pub(crate) fn is_marker(self, sibling: &Sibling) -> bool {
        self.of_register().is_some() && is_marker(&sibling.value)
    }

    /// Whether a field holds data, and not a deadline, a writer, a type or the marks of a counter.
    pub(crate) fn is_content(self, path: &FieldPath) -> bool {
        match self {
            Self::Redis | Self::Counter => Part::of(path).is_some_and(Part::is_content),
            Self::Doc => path.is_of_the_application() || sums::number_of_totals(path).is_some(),
            _ => path.is_of_the_application(),
        }
    }

    /// The sum of the increments, without the number that they add to.
    pub(crate) fn sum(self, record: &Record) -> Option<Sum> {
        match self {
            Self::Counter => counter::increments(record).map(Sum::from),
            Self::Redis => Sum::of(record),
            _ => None,
        }
    }

    pub(crate) fn values(self, record: &Record) -> Values {
        let value = match self {
            Self::Doc => return document_values(record),
            Self::Mv => return conflicting_values(&record.visible(0)),
            Self::Lww => before_expiry(record).winner().map(|winner| winner.value.clone()),
            Self::Set => lww(record.unnamed()).map(|latest| latest.value.clone()),
            Self::Counter => counter::value(record).map(|number| number.to_string().into()),
            Self::Redis => cell_value(record),
        };
        single(value)
    }

    /// Whether the changes of one record only add to its sum.
    pub(crate) fn is_increment(self, dot: Dot, changes: &[&Change]) -> bool {
        let adds = |change: &&Change| {
            let Some(total) = change.effect.value() else { return false };
            let continues = self == Self::Counter || change.supersedes.is_empty() || !is_new_total(dot, total);
            is_total(&change.field) && continues && !changes.iter().any(|other| is_reset_mark(other))
        };
        changes.iter().filter(|change| self.is_content(&change.field)).all(adds)
    }
}

impl Cell {
    pub(crate) fn pack(&mut self) {
        self.live.pack();
        self.old.pack();
        if let Some(wanted) = &mut self.wanted {
            wanted.record.pack();
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.live.is_empty() && self.old.is_empty() && self.wanted.is_none()
    }

    pub(crate) fn wanted_values(&self, form: Form) -> Values {
        let Some(Wanted { record, sum, .. }) = &self.wanted else { return form.values(&self.live) };
        let mut record = Record::clone(record);
        record.retain_siblings(|path, _| !is_total(path));
        let values = form.values(&record);
        let Some(sum) = sum else { return values };
        let base = first(&values).map_or(Some(Sum::default()), |string| Sum::parse(string));
        base.map_or(values, |base| single(Some(base.plus(sum).to_string().into())))
    }

    /// Whether a reverted write or a revert has replaced a wanted value.
    pub(crate) fn has_removed_content(&self, form: Form) -> bool {
        let fields = self.wanted.iter().flat_map(|wanted| wanted.record.fields());
        let mut content = fields.filter(|field| form.is_content(field.path()));
        content.any(|field| {
            let is_removed = |one: &Sibling| !form.is_marker(one) && !self.live.siblings(field.path()).contains(one);
            field.siblings().iter().any(is_removed)
        })
    }

    /// Whether a value is wanted that is older than the history.
    pub(crate) fn wants_unknown(&self, form: Form, record_key: &[u8]) -> bool {
        // The record key of a member says all about it.
        let is_member = form == Form::Set || form == Form::Redis && Place::is_member(record_key);
        let matters = |path: &FieldPath| {
            form.is_content(path) && !is_member || is_deadline(path) || path.as_str() == Part::Name.path()
        };
        let fields = self.wanted.iter().flat_map(|wanted| wanted.record.fields());
        fields.filter(|field| matters(field.path())).any(|field| {
            let is_lost = |one: &Sibling| one.hlc == UNKNOWN && !self.live.siblings(field.path()).contains(one);
            field.siblings().iter().any(is_lost)
        })
    }

    pub(crate) fn apply_reverted(&mut self, form: Form, stamp: Stamp<'_>, changes: &[&Change]) {
        let as_live = || Wanted {
            record: Record::clone(&self.live).into(),
            sum: form.sum(&self.live),
            increments: totals(&self.live).map(|total| total.dot).collect(),
            sums: WantedSums::default(),
            was_incomplete: false,
        };
        let wanted = self.wanted.get_or_insert_with(as_live);
        if form == Form::Doc {
            wanted.sums.apply_reverted(&mut wanted.record, &self.live, stamp.dot, changes);
        }
        self.apply_to_live(stamp, changes);
    }

    /// Applies changes that stay. Returns whether they replace a value that would otherwise be reverted.
    pub(crate) fn apply_kept(&mut self, form: Form, stamp: Stamp<'_>, changes: &[&Change]) -> bool {
        if self.wanted.is_none() {
            self.apply_to_live(stamp, changes);
            return false;
        }
        if form == Form::Doc {
            return self.apply_kept_document(stamp, changes);
        }
        let wanted_before = self.wanted_values(form);
        let live_before = form.values(&self.live);
        let sum_before = form.sum(&self.live).unwrap_or_default();
        self.apply_to_live(stamp, changes);
        let Self { live, wanted: Some(wanted), .. } = self else { return false };
        let is_increment = form.is_increment(stamp.dot, changes);
        let is_reset = !is_increment && matches!(form, Form::Counter | Form::Redis);
        let is_determined = |path: &FieldPath| {
            if is_total(path) || (is_reset && form.is_content(path)) {
                return is_reset;
            }
            changes.iter().any(|change| change.field == *path)
        };
        let copied = changes.iter().filter(|change| is_reset || !is_total(&change.field));
        wanted.supersede(live, stamp, changes, is_determined);
        copied.for_each(|change| wanted.copy(live, stamp.dot, &change.field));
        if totals(live).any(|total| total.dot == stamp.dot) {
            wanted.increments.reach(stamp.dot);
        }
        if is_increment {
            if let Some(sum) = form.sum(live).filter(|_| changes.iter().any(|change| is_total(&change.field))) {
                wanted.sum = Some(wanted.sum.take().unwrap_or_default().plus(&sum.minus(&sum_before)));
            }
            return false;
        }
        wanted.reset_sum(form, live, stamp);
        // The reset has not seen these increments, and some of them may be reverted ones.
        let has_concurrent_totals = totals(live).any(|one| one.dot != stamp.dot);
        let wanted_after = self.wanted_values(form);
        let live_after = form.values(&self.live);
        let is_replaced = |path| has_concurrent_totals || wanted_after.get(path) != wanted_before.get(path);
        differing(&live_before, &wanted_before).chain(differing(&live_after, &wanted_after)).any(is_replaced)
    }

    /// A copy of the live record with these changes.
    pub(crate) fn live_after(&self, Stamp { dot, hlc, seen }: Stamp<'_>, changes: &[&Change]) -> Record {
        let mut record = Record::clone(&self.live);
        changes.iter().for_each(|change| _ = record.apply(dot, hlc, &change.as_field_change(), seen));
        record
    }

    pub(crate) fn apply_to_live(&mut self, Stamp { dot, hlc, seen }: Stamp<'_>, changes: &[&Change]) {
        for change in changes {
            let _ = self.live.apply(dot, hlc, &change.as_field_change(), seen);
        }
    }
}

impl Wanted {
    /// Removes the values that a writer has named or would have seen, from the fields that it replaces. `live` already
    /// has its changes.
    pub(crate) fn supersede(
        &mut self,
        live: &Record,
        stamp: Stamp<'_>,
        changes: &[&Change],
        replaces: impl Fn(&FieldPath) -> bool,
    ) {
        let is_named =
            |path: &FieldPath, dot| changes.iter().any(|one| one.field == *path && one.supersedes.contains(&dot));
        self.record.retain_siblings(|path, one| {
            let is_replaced = replaces(path) && (stamp.seen.includes(one.dot) || is_named(path, one.dot));
            !is_replaced || live.siblings(path).contains(one)
        });
    }

    /// Takes the sum that a reset has left, unless all its increments are reverted ones.
    pub(crate) fn reset_sum(&mut self, form: Form, live: &Record, Stamp { dot, seen, .. }: Stamp<'_>) {
        if seen.includes_all(&self.increments) && totals(live).all(|one| one.dot != dot && !seen.includes(one.dot)) {
            self.sum = None;
        } else if self.sum.is_some() || totals(live).any(|one| one.dot == dot) {
            self.sum = form.sum(live);
        }
    }

    /// Adds the value that a write set has put into a live field.
    pub(crate) fn copy(&mut self, live: &Record, dot: Dot, path: &FieldPath) {
        self.record.add_siblings(path, live.siblings(path).iter().filter(|one| one.dot == dot).cloned());
    }
}

/// The fields in which two versions differ, in order.
pub(crate) fn differing<'a>(one: &'a Values, other: &'a Values) -> impl Iterator<Item = &'a FieldPath> {
    let paths = one.keys().chain(other.keys().filter(|path| !one.contains_key(*path)));
    paths.filter(|path| one.get(*path) != other.get(*path))
}

/// The value of a record that has one field without conflicts.
pub(crate) fn first(values: &Values) -> Option<&Bytes> {
    values.values().flatten().next()
}

fn single(value: Option<Bytes>) -> Values {
    value.map(|value| (FieldPath::opaque(), vec![value])).into_iter().collect()
}

fn conflicting_values(record: &Record) -> Values {
    let mut values = Values::new();
    for field in record.fields().iter().filter(|field| field.path().is_of_the_application()) {
        let mut siblings = field.siblings().to_vec();
        siblings.sort_by_key(|one| (one.hlc, one.dot));
        for sibling in siblings {
            values.entry(field.path().clone()).or_default().push(sibling.value);
        }
    }
    values
}

fn document_values(record: &Record) -> Values {
    let mut values = conflicting_values(&sums::folded(record).0);
    // Several empty objects are no conflict, and a write need not reduce them to one.
    for held in values.values_mut() {
        held.dedup_by(|one, other| one == other && *one == EMPTY_OBJECT);
    }
    // An empty object yields to the fields below it.
    let parents: Vec<FieldPath> = values.keys().flat_map(FieldPath::ancestors).map(FieldPath::from).collect();
    for parent in parents {
        if values.get(&parent).is_some_and(|held| held.iter().all(|value| value == EMPTY_OBJECT)) {
            values.remove(&parent);
        }
    }
    values
}

/// The kind `counter` names its fields as the kind `redis` does.
pub(crate) fn is_total(path: &FieldPath) -> bool {
    matches!(Part::of(path), Some(Part::Totals | Part::Floats))
}

pub(crate) fn totals(record: &Record) -> impl Iterator<Item = &Sibling> {
    record.fields().iter().filter(|field| is_total(field.path())).flat_map(|field| field.siblings())
}

pub(crate) fn is_reset_mark(change: &Change) -> bool {
    matches!(Part::of(&change.field), Some(Part::Marks | Part::FloatMarks)) && change.effect.value().is_some()
}

pub(crate) fn is_deadline(path: &FieldPath) -> bool {
    [expiry::FIELD, Part::Ttl.path()].contains(&path.as_str())
}
