//! The mistakes that an earlier undo did not revert, because they were overwritten.
//!
//! If the overwrite is undone later, such a mistake must not return. The earlier undo therefore leaves a *note* in the
//! log: a write without effect, whose idempotency key has a hash of the mistake.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use polyarch_crdt::document::is_within;
use polyarch_crdt::{Dot, FieldPath};
use polyarch_model::model::chain::ChainHash;
use polyarch_model::model::write_set::Change;

use crate::cell::{Form, is_deadline};
use crate::documents::{is_addition, value_path};
use crate::key::{KeyHistory, Write, Writer, by_record};
use crate::registers::is_sweep;
use crate::selection::Selection;

/// The notes of one key.
#[derive(Default)]
pub(crate) struct Notes {
    /// Those of the selected writes that the log does not have yet.
    pub(crate) missing: Vec<u64>,
    /// The noted mistakes that only selected writes have replaced, by record key and path.
    returning: BTreeMap<Bytes, BTreeMap<FieldPath, Dot>>,
}

impl Notes {
    /// A noted mistake that a revert would restore.
    pub(crate) fn returning(&self) -> Option<Dot> {
        self.returning.values().flat_map(BTreeMap::values).next().copied()
    }
}

impl KeyHistory {
    /// Examines a write after it was applied. `logged` are all notes of the history.
    pub(crate) fn track_notes(&mut self, write: &Write<'_>, selection: &Selection, logged: &BTreeSet<u64>) {
        let form = self.form;
        let dot = write.stamp.dot;
        let of_key = || hash(dot, &write.changes[0], &self.key, "*");
        let of_field = |change: &Change| hash(dot, change, &change.key, change.field.as_str());
        if write.writer == Writer::Mistake {
            let selected = write.changes.iter().filter(|change| selection.has_field(form, change));
            let notes = if selection.fields.is_empty() { vec![of_key()] } else { selected.map(of_field).collect() };
            self.notes.missing.extend(notes.into_iter().filter(|note| !logged.contains(note)));
        }
        if logged.is_empty() || matches!(write.writer, Writer::Mistake | Writer::ThisUndo) || is_sweep(&write.changes) {
            return;
        }
        let is_noted = logged.contains(&of_key());
        let has_content = write.changes.iter().any(|change| form.is_content(&change.field));
        let is_delete = || has_content && self.deadline(write.at_ms).is_none();
        if !self.notes.returning.is_empty() && (write.changes.iter().any(|one| self.sets_whole_key(one)) || is_delete())
        {
            self.notes.returning.clear();
        }
        for (record_key, changes) in by_record(&write.changes) {
            let is_increment = has_content && form.is_increment(dot, &changes);
            for change in changes {
                let path = match form {
                    _ if is_deadline(&change.field) => change.field.as_str(),
                    _ if !form.is_content(&change.field) => continue,
                    Form::Doc => value_path(&change.field),
                    _ => "",
                };
                let is_mistake = is_noted || logged.contains(&of_field(change));
                if is_mistake && !(has_content && is_deadline(&change.field)) {
                    self.notes.returning.entry(record_key.clone()).or_default().insert(path.into(), dot);
                } else if let Some(paths) = self.notes.returning.get_mut(record_key)
                    && (write.writer == Writer::OtherUndo || !(is_increment || is_addition(change)))
                {
                    paths.retain(|other, _| !is_within(other.as_str(), path) && !is_within(path, other.as_str()));
                }
            }
        }
    }
}

fn hash(dot: Dot, change: &Change, key: &[u8], field: &str) -> u64 {
    let ChainHash(bytes) =
        ChainHash::default().extended(format!("{dot} {} {field}", change.keyspace).as_bytes()).extended(key);
    u64::from_be_bytes(*bytes.first_chunk().expect("a hash has at least 8 bytes"))
}
