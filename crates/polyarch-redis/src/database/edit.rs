//! Edits of single elements by the values that native reads show. They resolve conflicts.

use bytes::Bytes;

use crate::database::Database;
use crate::records::name::is_abbreviation;
use crate::{Aborted, CollectionType, KeyType};

/// Why an element cannot be edited.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EditError {
    /// The key has another type.
    WrongType,
    /// The type does not allow the write that this text describes.
    Unsupported(&'static str),
}

impl Database<'_> {
    /// Sets an element, or removes it if `shown` is `None`. An absent key is created, if its type allows a new element.
    /// A long element can be named by its abbreviation.
    ///
    /// # Errors
    /// If the source fails.
    pub fn edit_element(
        &mut self,
        key: &[u8],
        of: CollectionType,
        element: &[u8],
        shown: Option<Bytes>,
    ) -> Result<Result<(), EditError>, Aborted> {
        let mut head = self.head(key)?;
        if head.of.is_some_and(|held| held != KeyType::Collection(of)) {
            return Ok(Err(EditError::WrongType));
        }
        let mut element = Bytes::copy_from_slice(element);
        if is_abbreviation(key, of, &element) {
            element = match self.draft(&head.elements(of).record_key(&element))?.long_name() {
                Some(name) => name,
                None if shown.is_none() => return Ok(Ok(())),
                None => return Ok(Err(EditError::Unsupported("writing a deleted element by its abbreviated name"))),
            };
        }
        let element = &element;
        let Some(shown) = shown else {
            if self.remove_element(&head, element)?.is_some() {
                self.finish_removal(head)?;
            }
            return Ok(Ok(()));
        };
        let value = match of.stored_value(shown, self.element_of(&head, element)?.as_deref()) {
            Ok(value) => value,
            Err(edit) => return Ok(Err(EditError::Unsupported(edit))),
        };
        if head.of.is_none() {
            self.clear(&mut head)?;
        }
        self.put_element(&head, of, element, value)?;
        head.mark_as(of);
        self.store_head(head);
        Ok(Ok(()))
    }
}
