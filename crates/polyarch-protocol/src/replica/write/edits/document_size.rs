//! The size limits of a document.

use std::collections::BTreeMap;

use bytes::Bytes;
use polyarch_crdt::document::{FieldWrite, elements, sums};
use polyarch_crdt::{Field, FieldPath, Record, Sibling};
use polyarch_model::api::Refusal;
use polyarch_model::api::causes::ContentsError;
use polyarch_model::model::keyspace::RecordKey;
use polyarch_model::model::write_set::Change;
use polyarch_model::storage::Storage;

use super::Editor;
use super::documents::Documents;
use crate::replica::write::sizes::{CHANGE_BYTES, DOT_BYTES};

impl<S: Storage> Editor<'_, S> {
    /// Rejects a write after which one write could no longer delete or replace one of its documents.
    pub(super) fn check_documents(&mut self, documents: &Documents, changes: &[Change]) -> Result<(), Refusal> {
        if documents.is_empty() {
            return Ok(());
        }
        if let (1, Some(key)) = (documents.len(), documents.keys().next()) {
            let keyspace = key.keyspace();
            return self
                .check_bound(key, changes.iter().filter(|one| one.keyspace == keyspace && one.key == key.key()));
        }
        let mut runs: BTreeMap<RecordKey, Vec<&[Change]>> = BTreeMap::new();
        for run in changes.chunk_by(Change::shares_record) {
            runs.entry(run[0].record_key()).or_default().push(run);
        }
        for (key, runs) in runs.iter().filter(|(key, _)| documents.contains_key(key)) {
            self.check_bound(key, runs.iter().copied().flatten())?;
        }
        Ok(())
    }

    /// Whether one write could still delete a record that keeps its expired values and gets these writes.
    pub(super) fn has_room_for_expired(&self, key: &RecordKey, record: &Record, writes: &[FieldWrite]) -> bool {
        let held = record.fields().iter().map(|field| (field.path(), field.siblings().len()));
        let added = writes.iter().filter(|write| record.siblings(&write.path).is_empty()).map(|write| (&write.path, 1));
        let mut size = DocumentSize::default();
        for (path, dots) in held.chain(added) {
            size.fields += usize::from(path.is_of_the_application());
            // A field can also need a marker.
            size.write_bytes += 2 * (CHANGE_BYTES + dots * DOT_BYTES + key.key().len() + path.as_str().len());
        }
        self.exceeded_limit(&DocumentSize::default(), &size).is_none()
    }

    fn check_bound<'c>(
        &mut self,
        key: &RecordKey,
        changes: impl Iterator<Item = &'c Change> + Clone,
    ) -> Result<(), Refusal> {
        if self.view.catalog.history_of(key.keyspace()).is_some() {
            return Ok(());
        }
        let record = self.staged.shared_record(key)?;
        let held =
            record.fields().iter().flat_map(|field| field.siblings().iter().map(|one| (field.path(), &one.value)));
        let put = changes.clone().filter_map(|change| Some((&change.field, change.effect.value()?)));
        // Most documents are far from every limit.
        if self.exceeded_limit(&DocumentSize::default(), &DocumentSize::at_most(key, held.chain(put))).is_some() {
            self.check_document(key, &record.visible(self.view.state.wall_ms()), changes)?;
        }
        Ok(())
    }

    fn check_document<'c>(
        &self,
        key: &RecordKey,
        record: &Record,
        changes: impl Iterator<Item = &'c Change>,
    ) -> Result<(), Refusal> {
        let bytes = |field: &Field| ValueBytes::of(field.siblings().iter().map(|sibling| &sibling.value));
        let live = record.fields().iter().filter(|field| !field.siblings().is_empty());
        let live = live.filter(|field| changes_to_delete(field.path()) > 0);
        let held = live.map(|field| (field.path(), bytes(field)));
        let mut fields: BTreeMap<&FieldPath, ValueBytes> = held.collect();
        let before = DocumentSize::of(key, &fields);
        for change in changes.filter(|change| changes_to_delete(&change.field) > 0) {
            let is_kept = |held: &&Sibling| change.supersedes.binary_search(&held.dot).is_err();
            let kept = record.siblings(&change.field).iter().filter(is_kept);
            let mut values = kept.map(|held| &held.value).chain(change.effect.value()).peekable();
            match values.peek() {
                None => _ = fields.remove(&change.field),
                Some(_) => _ = fields.insert(&change.field, ValueBytes::of(values)),
            }
        }
        match self.exceeded_limit(&before, &DocumentSize::of(key, &fields)) {
            None => Ok(()),
            Some((max, unit)) => Err(ContentsError::DocumentTooLarge { max, unit: unit.to_owned() }.into()),
        }
    }

    /// A limit beyond which a document grows, and its unit.
    fn exceeded_limit(&self, before: &DocumentSize, after: &DocumentSize) -> Option<(usize, &'static str)> {
        let limits = &self.view.config.limits;
        let bounds = [
            (before.fields, after.fields, limits.changes_max, "fields"),
            (before.text_bytes, after.text_bytes, limits.value_bytes_max, "bytes"),
            // A write set also needs space for its dependencies.
            (
                before.write_bytes,
                after.write_bytes,
                limits.write_set_bytes_max / 8 * 7,
                "bytes, including the path of each field",
            ),
        ];
        let exceeded = bounds.into_iter().find(|(before, after, max, _)| after > before && after > max);
        exceeded.map(|(.., max, what)| (max, what))
    }
}

/// The number of changes that the delete of a document needs for a field. Totals leave marks.
fn changes_to_delete(field: &FieldPath) -> usize {
    if sums::number_of_totals(field).is_some() {
        return 2;
    }
    usize::from(field.is_of_the_application() || elements::element_of_position(field).is_some())
}

/// The bytes of a field's values.
#[derive(Default)]
struct ValueBytes {
    longest: usize,
    all: usize,
}

impl ValueBytes {
    fn of<'a>(values: impl Iterator<Item = &'a Bytes>) -> Self {
        values.fold(Self::default(), |sum, value| Self {
            longest: sum.longest.max(value.len()),
            all: sum.all + value.len(),
        })
    }
}

/// The size of a document.
#[derive(Default)]
struct DocumentSize {
    fields: usize,
    /// The approximate length of its JSON text.
    text_bytes: usize,
    /// The size of all fields as separate changes, with all their values.
    write_bytes: usize,
}

impl DocumentSize {
    /// An upper bound for a document with any of these values.
    fn at_most<'a>(key: &RecordKey, values: impl Iterator<Item = (&'a FieldPath, &'a Bytes)>) -> Self {
        let mut size = Self::default();
        for (path, value) in values {
            size.fields += 1;
            size.text_bytes += path.as_str().len() + value.len();
        }
        size.write_bytes = 2 * (size.fields * (CHANGE_BYTES + DOT_BYTES + key.key().len()) + size.text_bytes);
        size
    }

    fn of(key: &RecordKey, fields: &BTreeMap<&FieldPath, ValueBytes>) -> Self {
        let mut size = Self::default();
        let mut last = "";
        for (path, values) in fields {
            let change_bytes = CHANGE_BYTES + DOT_BYTES + key.key().len() + path.as_str().len() + values.all;
            size.write_bytes += changes_to_delete(path) * change_bytes;
            if !path.is_of_the_application() {
                continue;
            }
            size.fields += 1;
            let path = path.as_str();
            // The name of an object occurs only once in the text.
            let named = path.bytes().zip(last.bytes()).take_while(|(one, other)| one == other).count();
            size.text_bytes += path.len() - named + values.longest;
            last = path;
        }
        size
    }
}
