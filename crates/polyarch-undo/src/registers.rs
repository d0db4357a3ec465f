//! The parts of a history that are specific to `lww` and `mv` keys: markers, their sweeps, and writers.
//!
//! Both versions of a record store markers as a node does, and [`Register`] decides what they hide. A wanted version
//! therefore has the values that a reverted delete has hidden, and a delete that stays hides values in it too.

use polyarch_crdt::about::{self, WriterId};
use polyarch_crdt::marker::{Marker, is_marker};
use polyarch_crdt::outlived::marked_path;
use polyarch_crdt::register::{Register, SWEPT_FIELD};
use polyarch_crdt::{Dot, FieldPath, Record, Sibling, expiry};
use polyarch_model::model::write_set::Change;

use crate::cell::{Cell, Form, UNKNOWN};
use crate::key::{KeyHistory, Write};

/// The wanted values of an `mv` key that a plain put would have left, because they belong to other writers.
pub(crate) struct SparedValues {
    /// The values and their writers.
    record: Record,
    /// Whether a version of the key had a deadline before the put.
    had_deadline: bool,
}

/// Whether changes are the sweeper's, and remove markers or hidden values. A sweep of expired values alone has the changes
/// of a delete.
pub(crate) fn is_sweep(changes: &[Change]) -> bool {
    changes.iter().any(|change| change.field.as_str() == SWEPT_FIELD)
}

/// Whether the changes of a field only list the siblings of another field.
pub(crate) fn is_annotation(field: &FieldPath) -> bool {
    field.as_str() == SWEPT_FIELD || marked_path(field).is_some()
}

/// The marker that the changes of one key store. Only a client's delete has one.
pub(crate) fn marker_in(changes: &[Change]) -> Option<Marker> {
    changes.iter().filter(|change| change.is_delete()).find_map(|change| Marker::decode(change.effect.value()?))
}

/// A register before any of its deadlines. The history of a key accounts for those separately.
pub(crate) fn before_expiry(record: &Record) -> Register<'_> {
    Register::at(record, 0)
}

/// Replaces the expired values that hide others with markers, so that their losers stay hidden without a deadline.
pub(crate) fn mark_expired(record: &mut Record, now_ms: u64) {
    let has_expired = |one: &&Sibling| !is_marker(&one.value) && expiry::deadline_of_value(record, one.dot) <= now_ms;
    let as_marker = |one: &Sibling| Sibling { value: Marker::Latest.encode(), ..*one };
    let markers: Vec<Sibling> = Register::at(record, now_ms).contenders().filter(has_expired).map(as_marker).collect();
    record.retain_siblings(|path, one| !(path.as_str().is_empty() && markers.iter().any(|new| new.dot == one.dot)));
    record.add_siblings(&FieldPath::opaque(), markers);
}

impl KeyHistory {
    /// Examines a write that stays, before it is applied. `None` unless it can be a plain put in `mv`.
    ///
    /// The log does not distinguish a plain put from a `replace` that has found no value of another writer.
    pub(crate) fn spared_values(&self, write: &Write<'_>) -> Option<SparedValues> {
        let cell = self.cells.values().next().filter(|_| self.form == Form::Mv)?;
        let wanted = &cell.wanted.as_ref()?.record;
        let change_of = |field: &str| write.changes.iter().find(|change| change.field.as_str() == field);
        let writer = change_of(about::FIELD)?.effect.value().filter(|stored| stored.len() > size_of::<WriterId>())?;
        let others = |record: &Record| -> Vec<Dot> {
            let is_other = |dot: &Dot| match record.siblings(&about::FIELD.into()).iter().find(|one| one.dot == *dot) {
                Some(stored) => stored.hlc != UNKNOWN && stored.value != *writer,
                None => dot.origin.server_id != write.stamp.dot.origin.server_id,
            };
            before_expiry(record).values().map(|value| value.dot).filter(is_other).collect()
        };
        let replaced = &change_of("")?.supersedes;
        if others(&cell.live).iter().any(|dot| replaced.contains(dot)) {
            return None;
        }
        let mut spared = others(wanted);
        // A `replace` that was concurrent with the mistake still had the old values.
        spared.retain(|dot| !replaced.contains(dot));
        let mut record = Record::clone(wanted);
        record.retain_siblings(|path, one| path.as_str() != expiry::FIELD && spared.contains(&one.dot));
        Some(SparedValues { record, had_deadline: wanted.has_expiry() || cell.live.has_expiry() })
    }

    /// Returns the spared values to the wanted version, after the put was applied.
    pub(crate) fn restore_spared(&mut self, SparedValues { record, had_deadline }: SparedValues) {
        let Some(Cell { live, wanted: Some(wanted), .. }) = self.cells.values_mut().next().map(|cell| &mut **cell)
        else {
            return;
        };
        if had_deadline || live.has_expiry() {
            let missing = record.unnamed().iter().filter(|value| !live.unnamed().contains(value));
            self.deadlines.undetermined_values.extend(missing.map(|value| value.dot));
        }
        for field in record.fields() {
            wanted.record.add_siblings(field.path(), field.siblings().iter().cloned());
        }
    }

    /// Whether a value is wanted whose deadline differs from that of the key, or may differ.
    pub(crate) fn wants_undetermined_value(&self) -> bool {
        self.wanted_records().flat_map(Record::unnamed).any(|one| self.deadlines.undetermined_values.contains(&one.dot))
    }

    /// Whether a delete takes its timestamp from a reverted write, so that it may hide more than it would have.
    pub(crate) fn has_wrong_rank(&self, write: &Write<'_>) -> bool {
        let Some(Marker::Replacing((_, latest))) = marker_in(&write.changes) else { return false };
        self.wanted_records().any(|wanted| wanted.unnamed().iter().all(|one| one.dot != latest))
    }

    /// A write that stays can leave the live key absent, and the wanted one with a value that a reverted delete hides.
    pub(crate) fn note_hidden_deadline(&mut self) {
        let is_hidden = self.form.of_register().is_some() && !self.has_content() && !self.wants_no_value();
        if is_hidden && self.wanted_deadline_ms.is_none() {
            let deadline_ms = self.wanted_records().next().map(|wanted| self.deadlines.corrected(self.form, wanted));
            self.wanted_deadline_ms = deadline_ms;
        }
    }

    fn wanted_records(&self) -> impl Iterator<Item = &Record> {
        self.cells.values().filter_map(|cell| cell.wanted.as_ref()).map(|wanted| &*wanted.record)
    }
}
