//! A page of live state, while its keys are read and rendered.

use std::collections::BTreeMap;
use std::mem::take;

use bytes::Bytes;
use polyarch_model::api::Refusal;
use polyarch_model::api::state::{StatePage, StatePosition};

use super::changed::{Cause, memory_bytes};
use super::reader::{Fetched, KeyReader};
use super::sent::SentKeys;
use crate::rules::lua::RuleBudget;

/// The size of a page without the key that crosses it.
pub(super) const PAGE_BYTES_MAX: usize = 4 << 20;

/// A page that is not sent yet.
#[derive(Default)]
pub(super) struct Draft {
    pub(super) page: StatePage,
    /// Whether the client's copy is incomplete, so that the keys need not arrive together.
    pub(super) is_listing: bool,
    /// The position for the keys that are sent before the others are rendered. A resumption repeats them.
    pub(super) start: Option<StatePosition>,
    /// The latest read of each key that is not rendered yet.
    keys: BTreeMap<Bytes, (Fetched, Cause)>,
    bytes: usize,
}

impl Draft {
    pub(super) fn is_full(&self) -> bool {
        self.bytes > PAGE_BYTES_MAX
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn contains(&self, key: &Bytes) -> bool {
        self.keys.contains_key(key)
    }

    pub(super) fn insert(&mut self, key: Bytes, fetched: Fetched, cause: Cause) {
        let key_bytes = memory_bytes(&key);
        self.bytes += key_bytes + fetched.bytes();
        if let Some((earlier, _)) = self.keys.insert(key, (fetched, cause)) {
            self.bytes -= key_bytes + earlier.bytes();
        }
    }

    pub(super) fn clear(&mut self) {
        self.keys.clear();
        self.bytes = 0;
    }

    /// Moves keys to the page, and returns whether it is complete. It stops early if merge rules or conditions are slow.
    pub(super) fn render(&mut self, reader: &KeyReader<'_>, sent: &mut SentKeys, now_ms: u64) -> Result<bool, Refusal> {
        let rules = RuleBudget::start();
        while !rules.is_spent()
            && !reader.steps.is_exceeded()
            && let Some((key, (fetched, cause))) = self.keys.pop_first()
        {
            let read = reader.render(&key, fetched, cause, now_ms)?;
            if !read.view.siblings.is_empty() {
                sent.insert(&key);
            } else if cause == Cause::Listed || !sent.remove(&key) {
                continue;
            }
            self.page.keys.push((key, read));
        }
        Ok(self.keys.is_empty())
    }

    /// Removes the part that can be sent before all keys are rendered.
    pub(super) fn take_partial_page(&mut self) -> StatePage {
        let mut partial = StatePage::default();
        if self.is_listing {
            partial.is_reset = take(&mut self.page.is_reset);
            partial.keys = take(&mut self.page.keys);
            partial.position.clone_from(&self.start);
        }
        partial
    }
}

#[cfg(test)]
mod tests {
    use polyarch_model::api::documents::RecordRead;

    use super::*;

    #[test]
    fn only_a_listing_is_sent_in_parts_and_no_part_is_repeated() {
        let mut draft = Draft::default();
        draft.page.keys.push(("a".into(), RecordRead::default()));
        assert_eq!(draft.take_partial_page(), StatePage::default());

        draft.is_listing = true;
        draft.page.is_reset = true;
        let rendered = draft.page.clone();
        assert_eq!(draft.take_partial_page(), rendered);
        assert_eq!(draft.page, StatePage::default());
    }
}
