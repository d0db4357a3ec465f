//! The size limits of a document.

use std::collections::BTreeMap;

use bytes::Bytes;
use polyarch_crdt::document::{elements, sums};
use polyarch_crdt::{Field, FieldPath, Sibling};

use super::Editor;
use crate::api::Refusal;
use crate::model::keyspace::RecordKey;
use crate::model::write_set::Change;
use crate::replica::write::sizes::{CHANGE_BYTES, DOT_BYTES};
use crate::storage::Storage;

impl<S: Storage> Editor<'_, S> {
    /// Rejects a write after which one write could no longer delete or replace the document. `changes` are all changes
    /// of the write, of any key.
    pub(super) fn check_document(&mut self, key: &RecordKey, changes: &[Change]) -> Result<(), Refusal> {
        let record = self.staged.record(key)?;
        let bytes = |field: &Field| ValueBytes::of(field.siblings().iter().map(|sibling| &sibling.value));
        let live = record.fields().iter().filter(|field| !field.siblings().is_empty());
        let live = live.filter(|field| changes_to_delete(field.path()) > 0);
        let held = live.map(|field| (field.path(), bytes(field)));
        let mut fields: BTreeMap<&FieldPath, ValueBytes> = held.collect();
        let before = DocumentSize::of(key, &fields);
        let changes = changes.iter().filter(|change| change.keyspace == key.keyspace() && change.key == key.key());
        for change in changes.filter(|change| changes_to_delete(&change.field) > 0) {
            let is_kept = |held: &&Sibling| change.supersedes.binary_search(&held.dot).is_err();
            let kept = record.siblings(&change.field).iter().filter(is_kept);
            let mut values = kept.map(|held| &held.value).chain(change.effect.value()).peekable();
            match values.peek() {
                None => _ = fields.remove(&change.field),
                Some(_) => _ = fields.insert(&change.field, ValueBytes::of(values)),
            }
        }
        let after = DocumentSize::of(key, &fields);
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
        match bounds.into_iter().find(|(before, after, max, _)| after > before && after > max) {
            None => Ok(()),
            Some((.., max, what)) => {
                Err(Refusal::Document(format!("a document can have at most {max} {what}; split it")))
            }
        }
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
struct DocumentSize {
    fields: usize,
    /// The approximate length of its JSON text.
    text_bytes: usize,
    /// The size of all fields as separate changes, with all their values.
    write_bytes: usize,
}

impl DocumentSize {
    fn of(key: &RecordKey, fields: &BTreeMap<&FieldPath, ValueBytes>) -> Self {
        let mut size = Self { fields: 0, text_bytes: 0, write_bytes: 0 };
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
