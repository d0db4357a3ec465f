//! Reads and writes of the elements of collections.

use std::borrow::Cow;
use std::ops::ControlFlow::{self, Break, Continue};

use bytes::Bytes;

use crate::database::{Database, Outcome, PAGE_RECORDS};
use crate::records::draft::{CHANGE_BYTES, Draft};
use crate::records::head::Head;
use crate::records::horizon::Horizon;
use crate::records::name::{is_long_name, stored_name};
use crate::records::part::Part;
use crate::{Aborted, CollectionType, CommandError, KeyType, Place};

/// The visible elements of one type that a key has.
#[derive(Clone, Copy)]
pub(crate) struct Elements<'a> {
    pub(crate) key: &'a [u8],
    pub(crate) of: CollectionType,
    pub(crate) horizon: Option<&'a Horizon>,
}

impl Elements<'_> {
    /// The common prefix of the record keys.
    pub(crate) fn prefix(self) -> Bytes {
        self.record_key(b"")
    }

    /// The record key of an element with a [stored name](Elements::stored_name).
    pub(crate) fn record_key(self, stored_name: &[u8]) -> Bytes {
        Place::element(self.key, self.of, stored_name)
    }

    /// A name as record keys, indexes and the positions of scans have it.
    pub(crate) fn stored_name(self, name: &[u8]) -> Cow<'_, [u8]> {
        stored_name(self.key, self.of, name)
    }

    /// Whether a name needs an abbreviation, or is one.
    pub(crate) fn is_long(self, name: &[u8]) -> bool {
        is_long_name(self.key, self.of, name)
    }
}

impl Head {
    pub(crate) fn elements(&self, of: CollectionType) -> Elements<'_> {
        Elements { key: &self.record_key[1..], of, horizon: self.timeline.horizon() }
    }
}

impl Database<'_> {
    pub(crate) fn element(&mut self, key: &[u8], of: CollectionType, element: &[u8]) -> Outcome<Option<Bytes>> {
        let head = self.collection(key, of)?;
        Ok(self.element_of(&head, element)?)
    }

    pub(crate) fn element_of(&mut self, head: &Head, element: &[u8]) -> Result<Option<Bytes>, Aborted> {
        let Some(KeyType::Collection(of)) = head.of else { return Ok(None) };
        let record_key = self.element_key(head.elements(of), element)?;
        Ok(self.element_draft(head, &record_key)?.value())
    }

    /// The record key of the element that a client names.
    pub(crate) fn element_key(&mut self, elements: Elements<'_>, name: &[u8]) -> Result<Bytes, Aborted> {
        if elements.is_long(name) {
            self.count_work(name.len())?;
        }
        Ok(elements.record_key(&elements.stored_name(name)))
    }

    /// The whole name of an existing element.
    pub(crate) fn whole_name(&mut self, elements: Elements<'_>, stored_name: Bytes) -> Result<Bytes, Aborted> {
        if !elements.is_long(&stored_name) {
            return Ok(stored_name);
        }
        Ok(self.draft(&elements.record_key(&stored_name))?.long_name().unwrap_or(stored_name))
    }

    /// Stores an element that a command has written.
    pub(crate) fn store_element(
        &mut self,
        elements: Elements<'_>,
        name: &[u8],
        record_key: Bytes,
        mut draft: Draft,
    ) -> Result<(), Aborted> {
        // Each element repeats the key.
        self.reserve(record_key.len())?;
        if elements.is_long(name) {
            self.reserve(name.len())?;
            draft.set_long_name(Bytes::copy_from_slice(name));
        }
        self.store(record_key, draft);
        Ok(())
    }

    /// An element's record without the values that the key's horizon hides.
    pub(crate) fn element_draft(&mut self, head: &Head, record_key: &[u8]) -> Result<Draft, Aborted> {
        let mut draft = self.draft(record_key)?;
        draft.hide(head.timeline.horizon());
        Ok(draft)
    }

    pub(crate) fn get_elements(
        &mut self,
        key: &[u8],
        of: CollectionType,
        elements: &[Bytes],
    ) -> Outcome<Vec<Option<Bytes>>> {
        let head = self.collection(key, of)?;
        let values =
            elements.iter().map(|one| self.element_of(&head, one).and_then(|value| self.reserved_option(value)));
        Ok(values.collect::<Result<_, _>>()?)
    }

    pub(crate) fn count_elements(&mut self, key: &[u8], of: CollectionType) -> Outcome<i64> {
        let head = self.collection(key, of)?;
        if head.of.is_some()
            && let Some(len) = self.indexed_len(head.elements(of))?
        {
            return Ok(len as i64);
        }
        let mut count = 0;
        self.each_element(&head, |_, _, _| {
            count += 1;
            Ok(())
        })?;
        Ok(count)
    }

    /// Returns the number of new elements. An existing one is written again, so that it survives a concurrent removal.
    pub(crate) fn put_elements(
        &mut self,
        key: &[u8],
        of: CollectionType,
        elements: impl IntoIterator<Item = (Bytes, Bytes)>,
    ) -> Outcome<i64> {
        let (mut head, mut added) = (self.collection_to_extend(key, of)?, 0);
        for (element, value) in elements {
            added += i64::from(self.put_element(&head, of, &element, value)?);
        }
        if of.has_values() || added > 0 {
            self.note_modified(&head);
        }
        head.mark_as(of);
        self.store(head.record_key, head.draft);
        Ok(added)
    }

    /// Returns whether the element is new. The caller marks and stores the head.
    pub(crate) fn put_element(
        &mut self,
        head: &Head,
        of: CollectionType,
        element: &[u8],
        value: Bytes,
    ) -> Result<bool, Aborted> {
        self.put_part(head, of, element, Part::Value, value)
    }

    /// Like [`Database::put_element`], for a value or for state.
    pub(crate) fn put_part(
        &mut self,
        head: &Head,
        of: CollectionType,
        element: &[u8],
        part: Part,
        value: Bytes,
    ) -> Result<bool, Aborted> {
        let record_key = self.element_key(head.elements(of), element)?;
        let mut draft = self.element_draft(head, &record_key)?;
        let is_new = !draft.has_value();
        draft.reset();
        draft.delete_hidden_increments();
        draft.put(part, value);
        self.store_element(head.elements(of), element, record_key, draft)?;
        Ok(is_new)
    }

    pub(crate) fn increment_element(
        &mut self,
        key: &[u8],
        of: CollectionType,
        element: &[u8],
        amount: i64,
    ) -> Outcome<i64> {
        let mut head = self.collection_to_extend(key, of)?;
        let record_key = self.element_key(head.elements(of), element)?;
        let mut draft = self.element_draft(&head, &record_key)?;
        let sum = draft.increment(amount, CommandError::FieldNotInteger)?;
        self.store_element(head.elements(of), element, record_key, draft)?;
        head.mark_as(of);
        self.store_head(head);
        Ok(sum)
    }

    pub(crate) fn remove_elements(&mut self, key: &[u8], of: CollectionType, elements: &[Bytes]) -> Outcome<i64> {
        let head = self.collection(key, of)?;
        let mut removed = 0;
        for element in elements {
            removed += i64::from(self.remove_element(&head, element)?.is_some());
        }
        if removed > 0 {
            self.finish_removal(head)?;
        }
        Ok(removed)
    }

    /// Returns the value of the element, if it existed. The caller then calls [`Database::finish_removal`].
    pub(crate) fn remove_element(&mut self, head: &Head, element: &[u8]) -> Result<Option<Bytes>, Aborted> {
        let Some(KeyType::Collection(of)) = head.of else { return Ok(None) };
        let record_key = self.element_key(head.elements(of), element)?;
        let mut draft = self.element_draft(head, &record_key)?;
        if !draft.has_value() {
            return Ok(None);
        }
        let value = draft.value().unwrap_or_default();
        draft.reset();
        draft.delete_hidden(|_| true);
        // A count in a command can name any number of elements.
        self.reserve(CHANGE_BYTES + record_key.len())?;
        self.store(record_key, draft);
        Ok(Some(value))
    }

    /// Deletes a key whose last element was removed.
    pub(crate) fn finish_removal(&mut self, head: Head) -> Result<(), Aborted> {
        if let Some(KeyType::Collection(of)) = head.of
            && self.has_elements(head.elements(of))?
        {
            self.note_modified(&head);
            return Ok(());
        }
        self.delete_emptied(head)
    }

    /// A new collection must not inherit the elements of an expired one, or the deadline of an emptied one.
    pub(crate) fn collection_to_extend(&mut self, key: &[u8], of: CollectionType) -> Outcome<Head> {
        let mut head = self.collection(key, of)?;
        let has_deadline = head.draft.has(Part::Ttl) || head.draft.has(Part::Kept);
        if head.of.is_none() || (has_deadline && !self.has_elements(head.elements(of))?) {
            self.clear(&mut head)?;
        }
        Ok(head)
    }

    pub(crate) fn has_elements(&mut self, elements: Elements<'_>) -> Result<bool, Aborted> {
        self.source.prefer_index()?;
        let mut is_found = false;
        self.visit_records(elements, None, 1, |_, _, _| {
            is_found = true;
            Ok(Break(()))
        })?;
        Ok(is_found)
    }

    /// Visits all elements of a collection, each with its value.
    pub(crate) fn each_element(
        &mut self,
        head: &Head,
        mut visit: impl FnMut(&mut Self, Bytes, Bytes) -> Result<(), Aborted>,
    ) -> Result<(), Aborted> {
        let Some(KeyType::Collection(of)) = head.of else { return Ok(()) };
        self.visit_elements(head.elements(of), None, PAGE_RECORDS, |this, element, draft| {
            visit(this, element, draft.value().unwrap_or_default()).map(Continue)
        })
    }

    /// Visits the live elements after the stored name `after`, each with its whole name.
    pub(crate) fn visit_elements(
        &mut self,
        elements: Elements<'_>,
        after: Option<&[u8]>,
        expected: usize,
        mut visit: impl FnMut(&mut Self, Bytes, &Draft) -> Result<ControlFlow<()>, Aborted>,
    ) -> Result<(), Aborted> {
        let prefix = elements.prefix();
        self.visit_records(elements, after, expected, |this, record_key, mut draft| {
            draft.hide(elements.horizon);
            // A slice would keep a copy of the key in memory for each element.
            let name = draft.long_name().unwrap_or_else(|| Bytes::copy_from_slice(&record_key[prefix.len()..]));
            visit(this, name, &draft)
        })
    }
}
