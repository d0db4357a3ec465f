//! Edits of single elements by the names and values that native reads show. They resolve conflicts.

use bytes::Bytes;

use crate::database::Database;
use crate::{Aborted, KeyType};

impl Database<'_> {
    /// Sets an element of an existing collection, or removes it if `shown` is `None`. The inner error describes an edit
    /// that is not possible. Returns `None` if the key has no elements with values.
    ///
    /// # Errors
    /// If the source fails.
    pub fn edit_element(
        &mut self,
        key: &[u8],
        name: &[u8],
        shown: Option<Bytes>,
    ) -> Result<Option<Result<(), &'static str>>, Aborted> {
        let mut head = self.head(key)?;
        let Some(of) = head.of.and_then(KeyType::collection).filter(|of| of.has_values()) else { return Ok(None) };
        let Some(element) = of.element_named(name) else {
            return Ok(Some(Err("a field that is not a position of the list or an id of the stream")));
        };
        if let Some(shown) = shown {
            let value = match of.stored_value(shown, self.element_of(&head, &element)?.as_deref()) {
                Ok(value) => value,
                Err(edit) => return Ok(Some(Err(edit))),
            };
            self.put_element(&head, of, &element, value)?;
            head.mark_as(of);
            self.store_head(head);
        } else if self.remove_element(&head, &element)?.is_some() {
            self.finish_removal(head)?;
        }
        Ok(Some(Ok(())))
    }
}
