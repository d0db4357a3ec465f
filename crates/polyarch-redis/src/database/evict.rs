//! The removal of keys from a database that exceeds its size limit.

use std::ops::ControlFlow::Continue;

use bytes::Bytes;
use polyarch_crdt::{Dot, Hlc, Origin, Record, Sibling};

use crate::database::{Database, PAGE_RECORDS};
use crate::records::draft::Draft;
use crate::records::head::{Clock, Head};
use crate::records::part::Part;
use crate::records::timeline::Timeline;
use crate::{Aborted, KeyType, Place};

/// The time of the last write of a key's value, elements or deadline. `None` if its head has only what a delete leaves.
pub fn last_write(head: &Record) -> Option<Hlc> {
    let mut parts =
        head.fields().iter().filter(|field| !field.siblings().is_empty()).map(|field| Part::of(field.path()));
    if !parts.any(|part| part.is_some_and(|part| part.is_content() || matches!(part, Part::Marker(_)))) {
        return None;
    }
    values(head).map(|value| value.hlc).max()
}

/// Whether the deadline in a key's head has passed.
pub fn has_expired(head: &Record, now_ms: u64) -> bool {
    let mut draft = Draft::new(head.clone(), Dot::new(Origin::RESERVED, 0));
    let timeline = Timeline::of(&draft, now_ms);
    draft.hide(timeline.horizon());
    let of = draft.collections().next().map_or(KeyType::String, KeyType::Collection);
    Head::new(Bytes::new(), draft, timeline, Some(of), Clock::at(now_ms)).expired_at_ms.is_some()
}

impl Database<'_> {
    /// Deletes a key as `DEL` does, if all values of its head are old. Returns whether they are.
    ///
    /// # Errors
    /// If the source fails.
    pub fn evict(&mut self, key: &[u8], is_old: impl Fn(&Sibling) -> bool) -> Result<bool, Aborted> {
        let record_key = Place::head(key);
        let draft = self.draft(&record_key)?;
        if last_write(draft.record()).is_none() || !values(draft.record()).all(is_old) {
            return Ok(false);
        }
        let head = self.interpret(record_key, draft)?;
        self.delete(head)?;
        Ok(true)
    }

    /// Finishes the eviction of a collection that was written between two of its batches. Only the elements that were
    /// written remain, as after a concurrent `DEL`. Otherwise an arbitrary part of the old ones would.
    ///
    /// # Errors
    /// If the source fails.
    pub fn evict_elements(&mut self, key: &[u8], is_old: impl Fn(&Sibling) -> bool) -> Result<(), Aborted> {
        let head = self.head(key)?;
        for of in head.draft.collections() {
            self.visit_records(head.elements(of), None, PAGE_RECORDS, |this, record_key, mut draft| {
                if !values(draft.record()).all(&is_old) {
                    return Ok(Continue(()));
                }
                draft.purge(head.timeline.horizon());
                Ok(this.store_separable(record_key, draft))
            })?;
        }
        Ok(())
    }
}

fn values(record: &Record) -> impl Iterator<Item = &Sibling> {
    record.fields().iter().flat_map(|field| field.siblings())
}
