//! Records with the open conflicts and the remnants of documents.

use bytes::Bytes;
use polyarch_crdt::document::{self, FieldEdit, Remnant};
use polyarch_crdt::{Dot, FieldPath, Hlc};
use serde::{Deserialize, Serialize};

use crate::api::{RecordView, SiblingView};
use crate::codec;

/// A field of a document whose concurrent values no rule merges.
///
/// If the conflict is between two shapes, such as a string at `/phone` and a field at `/phone/home`, each of those
/// fields is listed with its own values.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct OpenConflict {
    /// The field, a JSON Pointer.
    pub path: FieldPath,
    /// The field's values as JSON text, in GTID order.
    #[serde(deserialize_with = "codec::large_items")]
    pub siblings: Vec<SiblingView>,
}

impl OpenConflict {
    /// The conflict of a field with these values.
    pub fn new(path: FieldPath, siblings: Vec<SiblingView>) -> Self {
        Self { path, siblings }
    }
}

/// A record and its open conflicts, from one read.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct RecordRead {
    /// The record.
    pub view: RecordView,
    /// The open conflicts in the order of their fields, if the record is known to be of a `doc` keyspace.
    pub conflicts: Option<Vec<OpenConflict>>,
    /// The parts of a document that are omitted because they are missing a required field. Only the read of a single
    /// key has them.
    #[serde(deserialize_with = "crate::codec::large_items")]
    pub remnants: Vec<Remnant>,
    /// The deletes that are concurrent with the values of an `mv` key, in GTID order. A write with the read's context replaces
    /// them. An absent key has none.
    #[serde(deserialize_with = "crate::codec::large_items")]
    pub deletes: Vec<DeleteView>,
    /// The values of an `mv` key that expire before the key does, each with its deadline in Unix milliseconds.
    #[serde(deserialize_with = "crate::codec::large_items")]
    pub early_deadlines: Vec<(Dot, u64)>,
}

/// A delete that has not seen all values of its key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeleteView {
    /// The write set of the delete.
    pub dot: Dot,
    /// The write set's HLC timestamp.
    pub hlc: Hlc,
}

/// The keys of a page with their records, and the position of the next page.
pub type PageRead = (Vec<(Bytes, RecordRead)>, Option<Bytes>);

impl RecordRead {
    /// A document, which may be absent.
    pub fn document(view: RecordView, conflicts: Vec<OpenConflict>) -> Self {
        Self { conflicts: Some(conflicts), ..view.into() }
    }

    /// Adds the remnants of a document.
    #[must_use]
    pub fn with_remnants(self, remnants: Vec<Remnant>) -> Self {
        Self { remnants, ..self }
    }

    /// Adds the concurrent deletes of an `mv` key.
    #[must_use]
    pub fn with_deletes(self, deletes: Vec<DeleteView>) -> Self {
        Self { deletes, ..self }
    }

    /// Adds the deadlines of the values that expire before their key.
    #[must_use]
    pub fn with_early_deadlines(self, early_deadlines: Vec<(Dot, u64)>) -> Self {
        Self { early_deadlines, ..self }
    }

    /// The edits of a resolution that discards all remnants, and changes nothing that the read returned.
    pub fn discarding(&self) -> Vec<FieldEdit> {
        let shown = self.view.siblings.first().map(|shown| document::read(&shown.value));
        let mut edits: Vec<FieldEdit> = Vec::new();
        for Remnant { path, .. } in &self.remnants {
            if !edits.iter().any(|edit| path.is_below(&edit.path)) {
                // A concurrent value at the same path can be complete.
                let returned = shown.as_ref().and_then(|shown| document::member_at(shown, path.as_str()));
                edits.push(FieldEdit { path: path.clone(), put: returned.map(document::text) });
            }
        }
        edits
    }

    /// The open conflicts. Only a document has any.
    pub fn open_conflicts(&self) -> &[OpenConflict] {
        self.conflicts.as_deref().unwrap_or_default()
    }
}

impl From<RecordView> for RecordRead {
    fn from(view: RecordView) -> Self {
        Self { view, conflicts: None, remnants: Vec::new(), deletes: Vec::new(), early_deadlines: Vec::new() }
    }
}
