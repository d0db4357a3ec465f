//! The copy of a database into an empty certified one. It has what reads return, without siblings or hidden values.

use std::ops::ControlFlow::{Break, Continue};

use bytes::Bytes;
use polyarch_crdt::Record;
use polyarch_crdt::document::FieldWrite;
use polyarch_crdt::expiry::NEVER;

use crate::database::{Database, PAGE_RECORDS};
use crate::records::draft::{CHANGE_BYTES, Draft};
use crate::records::head::{Clock, Head};
use crate::records::timeline::Timeline;
use crate::{Aborted, KeyType, Place};

/// Where the next page of a copy begins. The default is the start.
#[derive(Debug, Clone, Default)]
pub struct CopyPosition {
    /// The last key whose head was examined.
    key: Option<Bytes>,
    /// The stored name of the last element of that key that was copied, if more may follow.
    element: Option<Bytes>,
}

/// A part of a copy.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct CopyPage {
    /// The writes of the target database, each with its record key.
    pub writes: Vec<(Bytes, FieldWrite)>,
    /// The number of keys that begin in this page.
    pub keys: u64,
    /// `None` after the last page.
    pub next: Option<CopyPosition>,
    bytes: usize,
}

impl CopyPage {
    fn push(&mut self, record_key: &Bytes, draft: &Draft) {
        self.bytes += draft.write_bytes(record_key);
        self.writes.extend(draft.writes().map(|write| (record_key.clone(), write)));
    }
}

impl Database<'_> {
    /// Copies about `bytes_max` bytes. The writes must be committed under this transaction's dot. All pages of one copy need
    /// the same time, so that no key expires halfway.
    ///
    /// # Errors
    /// If the source fails.
    pub fn copy_page(&mut self, from: &CopyPosition, bytes_max: usize) -> Result<CopyPage, Aborted> {
        let mut page = CopyPage::default();
        if let (Some(key), Some(element)) = (&from.key, &from.element) {
            let head = self.head(key)?;
            self.copy_elements(&head, Some(element), &mut page, bytes_max)?;
            if page.next.is_some() {
                return Ok(page);
            }
        }
        let after = from.key.as_deref().map(Place::head);
        self.scan(&Place::head(b""), after, PAGE_RECORDS, |this, record_key, draft| {
            // A page must not pass over any number of absent keys.
            page.bytes += CHANGE_BYTES;
            let head = this.interpret(record_key, draft)?;
            this.copy_head(&head, &mut page);
            this.copy_elements(&head, None, &mut page, bytes_max)?;
            if page.next.is_none() && page.bytes >= bytes_max {
                page.next = Some(CopyPosition { key: Some(head.key()), element: None });
            }
            Ok(if page.next.is_some() { Break(()) } else { Continue(()) })
        })?;
        Ok(page)
    }

    fn copy_head(&self, source: &Head, page: &mut CopyPage) {
        let Some(of) = source.of else { return };
        let clock = Clock::at(self.now_ms());
        let mut head = Head::new(source.record_key.clone(), self.empty_draft(), Timeline::default(), None, clock);
        match of {
            KeyType::String => head.set_string(source.string().unwrap_or_default()),
            KeyType::Collection(of) => head.mark_as(of),
        }
        if source.deadline_ms != NEVER {
            head.set_deadline(source.deadline_ms, head.history());
        }
        page.push(&head.record_key, &head.draft);
        page.keys += 1;
    }

    fn copy_elements(
        &mut self,
        head: &Head,
        after: Option<&[u8]>,
        page: &mut CopyPage,
        bytes_max: usize,
    ) -> Result<(), Aborted> {
        let Some(KeyType::Collection(of)) = head.of else { return Ok(()) };
        let elements = head.elements(of);
        self.visit_elements(elements, after, PAGE_RECORDS, |this, element, source| {
            let (part, value) = source.content();
            let mut draft = this.empty_draft();
            draft.put(part, value);
            if let Some(name) = source.long_name() {
                draft.set_long_name(name);
            }
            let stored_name = elements.stored_name(&element);
            page.push(&elements.record_key(&stored_name), &draft);
            if page.bytes < bytes_max {
                return Ok(Continue(()));
            }
            page.next = Some(CopyPosition { key: Some(head.key()), element: Some(stored_name.into_owned().into()) });
            Ok(Break(()))
        })
    }

    fn empty_draft(&self) -> Draft {
        Draft::new(Record::default(), self.dot())
    }
}
