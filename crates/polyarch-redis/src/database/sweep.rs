//! The removal of expired keys and values, empty heads and unused marks.

use std::ops::ControlFlow::Continue;

use bytes::Bytes;
use polyarch_crdt::expiry::NEVER;
use polyarch_crdt::{Record, Sibling};

use crate::database::{Database, PAGE_RECORDS};
use crate::records::draft::Draft;
use crate::records::head::Head;
use crate::records::horizon::hides;
use crate::records::part::Part;
use crate::records::timeline::Timeline;
use crate::{Aborted, Place};

/// As far as timestamps follow those of other members.
const SKIP_MS_MAX: u64 = 1_000;

impl Database<'_> {
    /// Deletes the garbage of one record. The transaction's time must be one that all members have passed. `is_stable`
    /// returns whether all writes that were concurrent with a value have been applied.
    ///
    /// The writes are valid even if the transaction is incomplete.
    ///
    /// # Errors
    /// If the source fails.
    pub fn sweep(&mut self, record_key: Bytes, is_stable: impl Fn(&Sibling) -> bool) -> Result<(), Aborted> {
        let mut draft = self.draft(&record_key)?;
        let is_settled = draft.record().fields().iter().flat_map(|field| field.siblings()).all(&is_stable);
        draft.remove_unused_marks(is_stable);
        if Place::is_head(&record_key) {
            let mut head = self.interpret_by_clock(record_key.clone(), draft.clone())?;
            let is_unused = self.is_unused(&head)?;
            if is_unused && is_settled {
                self.delete_elements(&head, 0)?;
                head.clear();
                draft = head.draft;
            } else if !is_unused && head.timeline.horizon().is_some() {
                self.delete_hidden_elements(&head)?;
                head.remove_horizon();
                draft = head.draft;
            }
        }
        // At the limit the transaction becomes incomplete, and the caller sweeps the record again.
        let _ = self.store_separable(record_key, draft);
        Ok(())
    }

    /// Prepares a key for a write whose clock has not reached a deadline that another has. A write that is only a
    /// little early skips to the deadline. An earlier one would fall under it, so the ended lifetime is deleted.
    ///
    /// A write that sets the deadline `renewal_ms` skips neither that, nor the end of any contents that it renews.
    pub(super) fn leave_ended(
        &mut self,
        mut head: Head,
        deadline_ms: u64,
        renewal_ms: Option<u64>,
    ) -> Result<Head, Aborted> {
        let timestamp = self.transaction.timestamp.unwrap_or_default();
        if timestamp.is_undated() {
            return Ok(head);
        }
        let is_near = timestamp.millis() >= deadline_ms && deadline_ms - self.now_ms() <= SKIP_MS_MAX;
        let is_harmless = |renewal_ms| deadline_ms < renewal_ms && !head.timeline.ends_any(&head.draft, deadline_ms);
        if is_near && renewal_ms.is_none_or(is_harmless) {
            self.transaction.now_ms = deadline_ms;
        } else {
            self.delete_hidden_elements(&head)?;
            head.remove_horizon();
            head.draft.remove_if(Part::Ended, |_| true);
            self.store(head.record_key.clone(), head.draft.clone());
        }
        let draft = self.draft(&head.record_key)?;
        self.interpret(head.record_key, draft)
    }

    fn interpret_by_clock(&mut self, record_key: Bytes, draft: Draft) -> Result<Head, Aborted> {
        let timeline = Timeline::by_clock(&draft, self.now_ms());
        self.interpret_with(record_key, draft, timeline)
    }

    fn delete_hidden_elements(&mut self, head: &Head) -> Result<(), Aborted> {
        let horizon = head.timeline.horizon();
        for of in head.draft.collections() {
            let is_marked = head.draft.markers(of, horizon).next().is_some();
            self.scan(&Place::element(&head.key(), of, b""), None, PAGE_RECORDS, |this, record_key, mut draft| {
                if draft.written().all(|one| is_marked && !hides(horizon, one)) {
                    return Ok(Continue(()));
                }
                if is_marked {
                    draft.hide(horizon);
                    draft.delete_hidden(|_| true);
                } else {
                    draft.purge(horizon);
                }
                Ok(this.store_separable(record_key, draft))
            })?;
        }
        Ok(())
    }

    /// Whether [`Database::sweep`] would delete something of a stored record, once all its values are stable.
    ///
    /// # Errors
    /// If the source fails.
    pub fn has_garbage(&mut self, record_key: &[u8], record: &Record) -> Result<bool, Aborted> {
        Ok(self.garbage_due_ms(record_key, record)? == 0)
    }

    /// When a stored record will [have garbage](Database::has_garbage) if nothing is written: 0 if it has some now, or a
    /// later time than the transaction's, which can be [`NEVER`].
    ///
    /// # Errors
    /// If the source fails.
    pub fn garbage_due_ms(&mut self, record_key: &[u8], record: &Record) -> Result<u64, Aborted> {
        let is_permanent = |part: Option<Part>| part.is_none_or(Part::is_content);
        if record.fields().iter().all(|field| is_permanent(Part::of(field.path()))) {
            return Ok(NEVER);
        }
        let mut draft = Draft::read_only(record.clone());
        draft.remove_unused_marks(|_| true);
        if draft.writes().next().is_some() {
            return Ok(0);
        }
        if !Place::is_head(record_key) {
            return Ok(NEVER);
        }
        let head = self.interpret_by_clock(Bytes::copy_from_slice(record_key), draft)?;
        if self.is_unused(&head)? || head.timeline.horizon().is_some() {
            return Ok(0);
        }
        Ok(head.stored_deadline_ms().min(head.timeline.next_horizon_ms(self.now_ms()).unwrap_or(NEVER)))
    }
}
