//! The put of a document without a context. Its writer may not have read what it would overwrite.

use polyarch_crdt::document::{self, Draft, FieldWrite, sums};
use polyarch_crdt::{Field, Record};
use polyarch_model::api::Refusal;
use polyarch_model::api::causes::SupersedeError;
use polyarch_model::storage::Storage;

use super::Editor;
use super::target::EditTarget;

impl<S: Storage> Editor<'_, S> {
    /// Rejects writes that reset the changes of a sum, or that discard a value of an open conflict.
    pub(super) fn check_plain_put(
        &self,
        target: &EditTarget,
        record: &Record,
        draft: &Draft<'_>,
        writes: &[FieldWrite],
    ) -> Result<(), Refusal> {
        let kept = draft.kept();
        if kept.is_deleted() {
            return Ok(());
        }
        let key = || target.key.clone();
        let superseding = || writes.iter().filter(|write| !write.supersedes.is_empty());
        let mut reset = superseding().filter_map(|write| sums::number_of_totals(&write.path));
        if let Some(number) = reset.find(|number| !sums::changes(record, number).is_empty()) {
            return Err(SupersedeError::ChangedSum { key: key(), path: number.to_owned() }.into());
        }
        let is_open = |field: &&Field| {
            document::has_conflicting_shape(kept, field.path())
                || self.conflicts.merged(self.view.catalog, target.keyspace, field.path(), field.siblings()).is_none()
        };
        // Under the rule `review`, the put replaces only the value that reads return.
        let is_discarded = |field: &&Field| {
            let mut of_field = superseding().filter(|write| write.path == *field.path());
            of_field.any(|write| write.supersedes.len() > 1 || write.put.is_none())
        };
        match document::conflicting(kept).filter(is_discarded).find(is_open) {
            Some(field) => {
                Err(SupersedeError::OpenConflict { key: key(), path: field.path().as_str().to_owned() }.into())
            }
            None => Ok(()),
        }
    }
}
