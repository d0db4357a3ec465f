//! Writes of whole keys, which commands of all types share.

use std::ops::ControlFlow;

use bytes::Bytes;
use polyarch_crdt::Sibling;
use polyarch_crdt::expiry::NEVER;

use crate::database::{Database, Outcome, PAGE_RECORDS};
use crate::records::ended::{LastWrites, note_hidden};
use crate::records::head::Head;
use crate::{Aborted, CollectionType, Part};

/// The most expired elements that a write reads. A slower clock can still show the others until their deadline.
const WRITER_RECORDS_MAX: usize = 10_000;

impl Database<'_> {
    pub(crate) fn put_string(&mut self, mut head: Head, value: Bytes, deadline_ms: u64) -> Result<(), Aborted> {
        if self.transaction.keeps_expired && deadline_ms > self.now_ms() && head.keep_expired() {
            head.draft.delete_hidden_increments();
        }
        self.put_string_if_absent(head, value, deadline_ms)
    }

    /// For a command that would not have replaced an existing key. It leaves expired increments, as a counter's first value.
    pub(crate) fn put_string_if_absent(
        &mut self,
        mut head: Head,
        value: Bytes,
        deadline_ms: u64,
    ) -> Result<(), Aborted> {
        if deadline_ms <= self.now_ms() {
            return self.delete(head);
        }
        let history = (deadline_ms != NEVER).then(|| head.history());
        self.clear(&mut head)?;
        head.set_string(value);
        if let Some(history) = history {
            head.set_deadline(deadline_ms, history);
        }
        self.store_head(head);
        Ok(())
    }

    /// Reserves a new value of a head. It frees the previous one, if this transaction wrote that too.
    pub(crate) fn reserve_rewrite(&mut self, head: &Head, part: Part, len: usize) -> Result<(), Aborted> {
        let own = head.draft.get(part).iter().find(|one| one.dot == self.dot());
        self.reserve(len.saturating_sub(own.map_or(0, |own| own.value.len())))
    }

    /// Replaces a key of any type with a collection that has no deadline. Returns the number of its elements.
    pub(crate) fn replace_with_elements(
        &mut self,
        key: &[u8],
        of: CollectionType,
        elements: Vec<(Bytes, Bytes)>,
    ) -> Outcome<i64> {
        let head = self.head(key)?;
        self.vacate(head)?;
        if elements.is_empty() { Ok(0) } else { self.put_elements(key, of, elements) }
    }

    /// Returns whether anything was written.
    pub(crate) fn change_deadline(&mut self, mut head: Head, deadline_ms: u64) -> Result<bool, Aborted> {
        if head.of.is_none() || (head.pending_deadline_ms(), deadline_ms) == (NEVER, NEVER) {
            return Ok(false);
        }
        if deadline_ms <= self.now_ms() {
            return self.delete(head).map(|()| true);
        }
        head.set_deadline(deadline_ms, head.history());
        self.store_head(head);
        Ok(true)
    }

    /// Also deletes a key that has expired here, because another node may have extended it.
    pub(crate) fn delete(&mut self, mut head: Head) -> Result<(), Aborted> {
        if head.of.is_some() {
            self.note_modified(&head);
            self.transaction.record_deleted();
        } else if head.draft.record().is_empty() && head.draft.writes().next().is_none() {
            return Ok(());
        }
        if self.is_deleted_later(&head)? {
            self.end_lifetime(head);
            return Ok(());
        }
        self.delete_elements(&head, 1)?;
        head.delete();
        self.store(head.record_key, head.draft);
        Ok(())
    }

    /// Like [`Database::delete`], for a command that only moves or replaces what it has found. Expired values stay.
    pub(crate) fn vacate(&mut self, mut head: Head) -> Result<(), Aborted> {
        if self.transaction.keeps_expired && head.keep_expired() && head.of.is_none() {
            return Ok(());
        }
        self.delete(head)
    }

    /// Deletes the values of a key before it gets new ones, including those of other types. The caller stores the head.
    pub(crate) fn clear(&mut self, head: &mut Head) -> Result<(), Aborted> {
        if self.transaction.keeps_expired && head.keep_expired() {
            self.drop_lifetimes(head)?;
            self.note_element_writers(head)?;
        }
        self.delete_elements(head, 1)?;
        head.clear();
        Ok(())
    }

    /// The head has only the latest writers of a collection.
    fn note_element_writers(&mut self, head: &mut Head) -> Result<(), Aborted> {
        let Some(horizon) = head.timeline.horizon() else { return Ok(()) };
        let mut writers = LastWrites::new();
        let mut left = WRITER_RECORDS_MAX;
        for of in head.draft.collections() {
            self.scan(&head.elements(of).prefix(), None, PAGE_RECORDS, |_, _, draft| {
                note_hidden(&mut writers, &draft, horizon);
                left = left.saturating_sub(1);
                Ok(if left == 0 { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
            })?;
        }
        head.element_writers = writers;
        Ok(())
    }

    /// Deletes the values of the ended lifetimes that exceed the limit.
    fn drop_lifetimes(&mut self, head: &mut Head) -> Result<(), Aborted> {
        let Some((after, last)) = head.timeline.dropped() else { return Ok(()) };
        let is_dropped = |one: &Sibling| last.covers(one) && !after.covers(one);
        for of in head.draft.collections() {
            self.scan(&head.elements(of).prefix(), None, PAGE_RECORDS, |this, record_key, mut draft| {
                if !draft.written().any(is_dropped) {
                    return Ok(ControlFlow::Continue(()));
                }
                draft.hide(head.timeline.horizon());
                draft.delete_hidden(is_dropped);
                Ok(this.store_separable(record_key, draft))
            })?;
        }
        head.drop_between(&after, &last);
        Ok(())
    }

    /// `inseparable` is the number of visible elements of each type that are deleted only together with the head. With
    /// one, the key exists until the last batch.
    pub(crate) fn delete_elements(&mut self, head: &Head, inseparable: usize) -> Result<(), Aborted> {
        head.draft.collections().try_for_each(|of| self.delete_elements_of(head, of, inseparable))
    }

    pub(super) fn delete_elements_of(
        &mut self,
        head: &Head,
        of: CollectionType,
        inseparable: usize,
    ) -> Result<(), Aborted> {
        let elements = head.elements(of);
        let keeps_expired = head.keeps_marker(of);
        let mut deleted = 0;
        self.visit_records(elements, None, PAGE_RECORDS, |this, record_key, mut draft| {
            if keeps_expired {
                draft.hide(elements.horizon);
                draft.reset();
            } else {
                draft.purge(elements.horizon);
            }
            deleted += 1;
            if deleted > inseparable {
                return Ok(this.store_separable(record_key, draft));
            }
            this.store(record_key, draft);
            Ok(ControlFlow::Continue(()))
        })?;
        if keeps_expired || self.transaction.is_incomplete || !self.may_hide_elements(elements) {
            return Ok(());
        }
        self.scan(&elements.prefix(), None, PAGE_RECORDS, |this, record_key, mut draft| {
            if !draft.has_value() {
                return Ok(ControlFlow::Continue(()));
            }
            draft.purge(elements.horizon);
            Ok(this.store_separable(record_key, draft))
        })
    }
}
