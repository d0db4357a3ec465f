//! Collections that a concurrent type hides.
//!
//! The ledger has only their type, so their elements stay stored until a command deletes or creates the key. When the
//! visible collection loses its last element, the key must be absent, so the others get *dormant* markers.

use crate::database::Database;
use crate::database::edit::EditError;
use crate::records::draft::DORMANT;
use crate::records::head::Head;
use crate::{Aborted, CollectionType, KeyType, Part};

impl Database<'_> {
    /// Makes a stored collection the key's value. `marker` is the value of one of its markers. Other types become hidden.
    ///
    /// # Errors
    /// If the source fails.
    pub fn choose_type(&mut self, key: &[u8], marker: &[u8]) -> Result<Result<(), EditError>, Aborted> {
        let mut head = self.head(key)?;
        let name = marker.strip_prefix(DORMANT).unwrap_or(marker);
        let Some(of) = self.stored_collections(&head)?.into_iter().find(|of| of.name().as_bytes() == name) else {
            return Ok(Err(EditError::Unsupported("choosing a collection that was deleted or has expired")));
        };
        let latest = head.draft.committed_writes().max();
        let is_shown = head.of == Some(KeyType::Collection(of));
        if !is_shown && self.transaction.timestamp.is_some_and(|timestamp| latest >= Some(timestamp)) {
            return Ok(Err(EditError::Unsupported("choosing a type at a node whose timestamps are behind the key's")));
        }
        head.mark_as(of);
        self.store_head(head);
        Ok(Ok(()))
    }

    /// Deletes a key whose visible collection has no more elements.
    pub(super) fn delete_emptied(&mut self, mut head: Head) -> Result<(), Aborted> {
        let has_others = head.draft.collections().any(|of| head.of != Some(KeyType::Collection(of)));
        if !(has_others && self.transaction.timestamp.is_some()) {
            return self.vacate(head);
        }
        let hidden = self.stored_collections(&head)?;
        if hidden.is_empty() {
            return self.vacate(head);
        }
        for of in head.draft.collections().filter(|of| !hidden.contains(of)) {
            self.delete_elements_of(&head, of, 0)?;
        }
        head.draft.reset();
        Part::markers().for_each(|part| head.draft.remove(part));
        for of in hidden {
            head.draft.put(Part::Marker(of), [DORMANT, of.name().as_bytes()].concat().into());
        }
        head.keep_deadline();
        self.store_head(head);
        self.transaction.record_deleted();
        Ok(())
    }

    /// Whether a head has no value that a client can read or restore.
    pub(super) fn is_unused(&mut self, head: &Head) -> Result<bool, Aborted> {
        Ok(head.of.is_none() && self.stored_collections(head)?.is_empty())
    }

    /// The types that have elements and have not expired.
    fn stored_collections(&mut self, head: &Head) -> Result<Vec<CollectionType>, Aborted> {
        let mut stored = Vec::new();
        if head.expired_at_ms.is_some() || head.stored_deadline_ms() <= self.now_ms() {
            return Ok(stored);
        }
        for of in head.draft.collections() {
            if head.draft.markers(of, head.timeline.horizon()).next().is_some()
                && self.has_elements(head.elements(of))?
            {
                stored.push(of);
            }
        }
        Ok(stored)
    }
}
