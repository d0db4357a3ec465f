//! The current values in a page of a watch, and the limits of their size.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use crate::api::response_size::{PAGE_BYTES, VIEW_BYTES};
use crate::api::watch::{Current, KeyChange, Operation, WatchPage};
use crate::api::{Refusal, SiblingView};
use crate::limits::wire;

/// Bytes of changes and current values in one page. The rest of a frame is for the cursors.
const PAGE_BYTES_MAX: usize = wire::WRITE_SET_BYTES_MAX;

impl WatchPage {
    /// Calls `read` once for each key, and gives the result to the last change of that key.
    ///
    /// A page that grows large ends at an earlier event. One event cannot be split, because no cursor is inside it, so its
    /// keys that do not fit a frame are [omitted](Current::Omitted).
    ///
    /// # Errors
    /// Those of `read`.
    pub fn with_current(mut self, mut read: impl FnMut(&[u8]) -> Result<Current, Refusal>) -> Result<Self, Refusal> {
        let mut currents = BTreeMap::new();
        let mut bytes = 0;
        let mut event_count = 0;
        for event in &self.events {
            bytes += event.changes.iter().map(bytes_of_change).sum::<usize>();
            for change in &event.changes {
                let Entry::Vacant(entry) = currents.entry(change.key.clone()) else { continue };
                let current = if bytes <= PAGE_BYTES_MAX { read(&change.key)? } else { Current::Omitted };
                bytes += bytes_of_current(&current);
                entry.insert(if bytes <= PAGE_BYTES_MAX { current } else { Current::Omitted });
            }
            // The event has more space at the start of the next page.
            if bytes > PAGE_BYTES_MAX && event_count > 0 {
                break;
            }
            event_count += 1;
            if bytes >= PAGE_BYTES {
                break;
            }
        }
        if event_count < self.events.len() {
            self.events.truncate(event_count);
            self.cursor = self.events[event_count - 1].cursor.clone();
        }
        for change in self.events.iter_mut().flat_map(|event| &mut event.changes).rev() {
            change.current = currents.remove(&change.key);
        }
        Ok(self)
    }
}

fn bytes_of_change(change: &KeyChange) -> usize {
    let value_bytes = match &change.operation {
        Operation::Put(value) | Operation::Add(value) | Operation::Remove(value) => value.len(),
        Operation::Delete | Operation::Count | Operation::Expire => 0,
    };
    change.key.len() + change.field.as_str().len() + value_bytes + (1 + change.supersedes.len()) * VIEW_BYTES
}

fn bytes_of_current(current: &Current) -> usize {
    let Current::Present(record) = current else { return 0 };
    let read = &record.read;
    let context_bytes = read.view.context.as_ref().map_or(0, |context| context.as_bytes().len());
    let conflicts = read.open_conflicts().iter();
    let conflict_bytes: usize =
        conflicts.map(|conflict| conflict.path.as_str().len() + bytes_of_siblings(&conflict.siblings)).sum();
    bytes_of_siblings(&read.view.siblings) + context_bytes + conflict_bytes + read.deletes.len() * VIEW_BYTES
}

fn bytes_of_siblings(siblings: &[SiblingView]) -> usize {
    siblings.iter().map(|sibling| VIEW_BYTES + sibling.value.len()).sum()
}
