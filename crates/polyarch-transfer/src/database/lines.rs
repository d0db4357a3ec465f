//! Joins the lines of an export into Redis keys.

use polyarch_client::redis::DatabaseId;

use super::elements::Elements;
use super::stream::OrderCheck;
use super::{Deadline, Key};
use crate::error::InputError;
use crate::json::redis::{RedisPage, Type};
use crate::text::quoted;

/// A key with the content of all its lines.
pub(crate) struct JoinedKey {
    pub(crate) key: Key,
    pub(crate) of: Type,
    pub(crate) elements: Elements,
    pub(crate) first_line: u64,
}

/// Holds a collection back until its last line, so that a truncated file replaces no key with a part of one.
#[derive(Default)]
pub(crate) struct Joiner {
    unfinished: Option<JoinedKey>,
    order: OrderCheck,
}

impl Joiner {
    /// Returns the key that this line completes.
    pub(crate) fn push(
        &mut self,
        database: DatabaseId,
        line: u64,
        page: RedisPage,
    ) -> Result<Option<JoinedKey>, InputError> {
        let RedisPage { key: name, of, deadline_ms, elements, has_more } = page;
        let mut joined = match self.unfinished.take_if(|joined| joined.key.name == name && joined.of == of) {
            Some(joined) => joined,
            None => {
                self.check_is_finished()?;
                self.order = OrderCheck::default();
                let key = Key { database, name, deadline: deadline_ms.map_or(Deadline::Never, Deadline::At) };
                JoinedKey { key, of, elements: Elements::default(), first_line: line }
            }
        };
        if of == Type::Stream {
            elements
                .iter()
                .try_for_each(|item| self.order.check(item))
                .map_err(|cause| InputError::new(line, cause))?;
        }
        joined.elements.extend(elements).map_err(|error| {
            InputError::new(line, format_args!("cannot buffer a large collection in $TMPDIR: {error}"))
        })?;
        if has_more {
            self.unfinished = Some(joined);
            return Ok(None);
        }
        Ok(Some(joined))
    }

    /// Fails if the previous line announced more elements.
    pub(crate) fn check_is_finished(&self) -> Result<(), InputError> {
        let Some(JoinedKey { key, first_line, .. }) = &self.unfinished else { return Ok(()) };
        let cause = format!("the last line of key {} is missing, so the key was not imported", quoted(&key.name));
        Err(InputError::new(*first_line, cause).hint("the file is truncated or reordered; export the database again"))
    }
}
