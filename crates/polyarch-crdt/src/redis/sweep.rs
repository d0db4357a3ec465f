//! The removal of expired keys, empty heads and unused marks.

use bytes::Bytes;

use super::Place;
use super::database::{Database, Source};
use super::draft::{Draft, Part};
use crate::{Dot, Origin, Record, Sibling};

impl<S: Source> Database<'_, S> {
    /// Deletes the garbage of one record. The transaction's time must be one that all members have passed. `is_stable`
    /// returns whether all writes that were concurrent with a value have been applied.
    ///
    /// The writes are valid even if the transaction is incomplete.
    ///
    /// # Errors
    /// If the source fails.
    pub fn sweep(&mut self, record_key: Bytes, is_stable: impl Fn(&Sibling) -> bool) -> Result<(), S::Error> {
        let mut draft = self.draft(&record_key)?;
        let is_settled = draft.record.fields().iter().flat_map(|field| field.siblings()).all(&is_stable);
        draft.remove_unused_marks(is_stable);
        if is_settled && is_head(&record_key) {
            let mut head = self.interpret(record_key.clone(), draft)?;
            if head.of.is_none() {
                self.clear_keeping(&mut head, 0)?;
            }
            draft = head.draft;
        }
        // At the limit the transaction becomes incomplete, and the caller sweeps the record again.
        let _ = self.store_separable(record_key, draft);
        Ok(())
    }

    /// Whether [`Database::sweep`] would delete something of a stored record, once all its values are stable.
    ///
    /// # Errors
    /// If the source fails.
    pub fn has_garbage(&mut self, record_key: &[u8], record: &Record) -> Result<bool, S::Error> {
        let is_permanent = |part| matches!(part, Some(Part::Value | Part::Totals) | None);
        if record.fields().iter().all(|field| is_permanent(Part::of(field.path()))) {
            return Ok(false);
        }
        let mut draft = Draft::new(record.clone(), Dot::new(Origin::RESERVED, 1));
        draft.remove_unused_marks(|_| true);
        let has_unused_marks = draft.writes().next().is_some();
        Ok(has_unused_marks
            || (is_head(record_key) && self.interpret(Bytes::copy_from_slice(record_key), draft)?.of.is_none()))
    }
}

fn is_head(record_key: &[u8]) -> bool {
    Place::parse(record_key).is_some_and(|place| place.element.is_none())
}
