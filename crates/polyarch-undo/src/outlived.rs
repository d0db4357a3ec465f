//! The expired values that a write has left in its key for a renewal.
//!
//! After the first reverted write, the history takes such a write for one that has deleted them, and ignores their later
//! sweep. A renewal that does arrive makes the key [uncertain](crate::deadlines).

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use polyarch_crdt::document::{FieldWrite, sums};
use polyarch_crdt::outlived::marked_path;
use polyarch_crdt::{Dot, FieldChange, FieldPath, Record, expiry, register};
use polyarch_model::model::write_set::{Change, Effect};
use polyarch_redis::{Part, Place, has_expired};

use crate::cell::{Form, is_deadline, is_reset_mark};
use crate::key::{KeyHistory, Write, Writer};
use crate::registers::is_annotation;

/// The values that the history has deleted and the nodes may still store, by record key and field.
#[derive(Default)]
pub(crate) struct Outlived(BTreeSet<(Bytes, FieldPath, Dot)>);

impl Outlived {
    /// Adds the values that a record had, and no longer has.
    pub(crate) fn insert_removed(&mut self, record_key: &Bytes, before: &Record, after: &Record) {
        for field in before.fields() {
            let removed = field.siblings().iter().filter(|one| !after.siblings(field.path()).contains(one));
            self.insert(record_key, field.path(), removed.map(|one| one.dot));
        }
    }

    fn insert(&mut self, record_key: &Bytes, path: &FieldPath, dots: impl IntoIterator<Item = Dot>) {
        self.0.extend(dots.into_iter().map(|dot| (record_key.clone(), path.clone(), dot)));
    }
}

/// Whether all visible values of a record were written after its other values had expired, and no sum has expired.
pub(crate) fn has_begun_again(record: &Record, now_ms: u64) -> bool {
    let shown = record.visible(now_ms);
    let is_of_sum = |path: &&FieldPath| sums::number_of_totals(path).or_else(|| sums::number_of_marks(path)).is_some();
    let paths = record.fields().iter().chain(shown.fields()).map(|field| field.path());
    if paths.filter(is_of_sum).any(|path| record.siblings(path) != shown.siblings(path)) {
        return false;
    }
    let values = record.fields().iter().filter(|field| !is_deadline(field.path())).flat_map(|field| field.siblings());
    let values = values.map(|one| (one.hlc.millis(), expiry::deadline_of_value(record, one.dot)));
    let (expired, visible): (Vec<_>, Vec<_>) = values.partition(|(_, deadline_ms)| *deadline_ms <= now_ms);
    let ended_ms = expired.iter().map(|(_, deadline_ms)| *deadline_ms).max();
    ended_ms.is_some_and(|ended_ms| visible.iter().all(|(written_ms, _)| *written_ms >= ended_ms))
}

/// The deletes of the expired values that hide nothing, and of their deadlines and writers.
fn garbage(record: &Record, now_ms: u64) -> Vec<FieldWrite> {
    if !register::has_own_forms(record) {
        return expiry::garbage(record, now_ms);
    }
    let mut deletes = register::garbage(record, now_ms, &|_| false);
    let has_value = deletes.iter().any(|delete| delete.path.is_of_the_application());
    deletes.retain(|delete| has_value && !is_annotation(&delete.path));
    deletes
}

impl KeyHistory {
    /// Makes a write delete the expired values that it has found, and nothing that an earlier write has found.
    pub(crate) fn remove_outlived(&mut self, write: &mut Write<'_>) {
        let has_content = |write: &Write<'_>| {
            write.changes.iter().any(|change| self.form.is_content(&change.field) && !is_reset_mark(change))
        };
        let had_content = has_content(write);
        write.changes.retain_mut(|change| {
            let was_void = change.supersedes.is_empty();
            let is_outlived = |dot: &Dot| self.outlived.0.contains(&(change.key.clone(), change.field.clone(), *dot));
            change.supersedes.retain(|dot| !is_outlived(dot));
            let is_void = change.effect == Effect::Delete && change.supersedes.is_empty() && !was_void;
            !is_void && marked_path(&change.field).is_none()
        });
        if had_content && !has_content(write) {
            write.changes.retain(|change| !is_reset_mark(change));
        }
        let stores = |change: &Change| {
            change.effect != Effect::Delete && (self.form.is_content(&change.field) || is_deadline(&change.field))
        };
        if !write.changes.iter().any(stores) || (self.mistake_ms.is_none() && write.writer != Writer::Mistake) {
            return;
        }
        let found = if self.form == Form::Redis { self.expired_in_redis(write) } else { self.expired_in_record(write) };
        let keyspace = write.changes[0].keyspace;
        let places = write.changes.iter().enumerate().map(|(at, one)| ((one.key.clone(), one.field.clone()), at));
        let places: BTreeMap<_, _> = places.collect();
        for (record_key, delete) in found {
            self.deadlines.note_outlived(write.stamp, write.at_ms);
            self.outlived.insert(&record_key, &delete.path, delete.supersedes.iter().copied());
            let Some(at) = places.get(&(record_key.clone(), delete.path.clone())) else {
                write.changes.push(Change::of_field(keyspace, record_key, delete));
                continue;
            };
            let supersedes = &mut write.changes[*at].supersedes;
            supersedes.extend(delete.supersedes);
            supersedes.sort_unstable();
            supersedes.dedup();
        }
    }

    fn expired_in_record(&self, write: &Write<'_>) -> Vec<(Bytes, FieldWrite)> {
        let record_key = &write.changes[0].key;
        if !self.cells.get(record_key).is_some_and(|cell| cell.live.has_expiry()) {
            return Vec::new();
        }
        let mut deletes = garbage(&self.as_written(record_key, write, true), write.at_ms);
        deletes.iter_mut().for_each(|delete| delete.supersedes.retain(|dot| *dot != write.stamp.dot));
        deletes.retain(|delete| delete.put.is_some() || !delete.supersedes.is_empty());
        deletes.into_iter().map(|delete| (record_key.clone(), delete)).collect()
    }

    fn expired_in_redis(&self, write: &Write<'_>) -> Vec<(Bytes, FieldWrite)> {
        // The timestamp alone proves no expiry, because it can be ahead of the writer's clock.
        let head = Place::head(&self.key);
        let was_expired = has_expired(&self.as_seen(&head, write), write.at_ms);
        let is_expired = |with_puts| has_expired(&self.as_written(&head, write, with_puts), write.at_ms);
        if !was_expired || !is_expired(false) || is_expired(true) {
            return Vec::new();
        }
        let mut deletes = Vec::new();
        for (record_key, cell) in &self.cells {
            let is_value = |part: Part| part.is_content() || matches!(part, Part::Marker(_) | Part::Kept);
            for field in cell.live.fields().iter().filter(|field| Part::of(field.path()).is_some_and(is_value)) {
                let seen = field.siblings().iter().map(|one| one.dot).filter(|dot| write.stamp.seen.includes(*dot));
                let delete = FieldWrite { path: field.path().clone(), supersedes: seen.collect(), put: None };
                deletes.extend((!delete.supersedes.is_empty()).then(|| (record_key.clone(), delete)));
            }
        }
        deletes
    }

    /// A record at the site of a write, before that write.
    fn as_seen(&self, record_key: &Bytes, write: &Write<'_>) -> Record {
        let mut record = self.cells.get(record_key).map(|cell| Record::clone(&cell.live)).unwrap_or_default();
        record.retain_siblings(|_, one| write.stamp.seen.includes(one.dot));
        record
    }

    /// The same after that write.
    fn as_written(&self, record_key: &Bytes, write: &Write<'_>, with_puts: bool) -> Record {
        let stamp = write.stamp;
        let mut record = self.as_seen(record_key, write);
        for Change { field: path, supersedes, effect, .. } in write.changes.iter().filter(|one| one.key == record_key) {
            let change = FieldChange { path, supersedes, put: effect.value().filter(|_| with_puts) };
            let _ = record.apply(stamp.dot, stamp.hlc, &change, stamp.seen);
        }
        record
    }
}
