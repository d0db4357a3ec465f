//! Reads and removals of elements by rank.

use std::ops::Range;

use bytes::Bytes;
use polyarch_crdt::{Hlc, append_encoded};
use serde::{Deserialize, Serialize};

use crate::database::Database;
use crate::index::By;
use crate::records::head::Head;
use crate::{Aborted, Arguments, KeyType};

/// A removal of ranks that can take several batches. Ranks shift between batches, so it holds keys.
#[derive(Serialize, Deserialize)]
struct Trim {
    /// The first and the last key of each range.
    bounds: Vec<(Bytes, Bytes)>,
    /// Elements that other clients write after this time stay.
    started: Option<Hlc>,
    removed: u64,
}

/// The ranks from `first` to `last`. Negative ones count from the end.
pub(crate) fn rank_range(first: i64, last: i64, len: usize) -> Range<usize> {
    let len = len as i64;
    let absolute = |rank: i64| if rank < 0 { rank + len } else { rank };
    let start = absolute(first).clamp(0, len);
    let end = absolute(last).saturating_add(1).clamp(start, len);
    start as usize..end as usize
}

impl Database<'_> {
    /// The element or the sort key that has a rank.
    pub(crate) fn at_rank(&mut self, head: &Head, by: By, rank: usize) -> Result<Option<Bytes>, Aborted> {
        Ok(self.order(head, by)?.get(rank))
    }

    /// Removes ranges of ranks, and the key with its last element. Returns the number removed. If the command runs in
    /// batches, the ranges of its first batch apply.
    pub(crate) fn trim(
        &mut self,
        head: Head,
        by: By,
        ranges: impl IntoIterator<Item = Range<usize>>,
        args: Arguments<'_>,
    ) -> Result<i64, Aborted> {
        let started = self.start_of_removal(&head);
        let order = self.order(&head, by)?;
        let resumed: Option<Trim> =
            args.context.position.as_deref().and_then(|position| postcard::from_bytes(position).ok());
        let kept_after = resumed.as_ref().and_then(|trim| trim.started);
        let mut trim = resumed.unwrap_or_else(|| {
            let ranges = ranges.into_iter().filter(|range| !range.is_empty());
            let bounds = ranges.filter_map(|range| order.get(range.start).zip(order.get(range.end - 1)));
            Trim { bounds: bounds.collect(), started, removed: 0 }
        });
        let removed_before = trim.removed;
        for (first, last) in &trim.bounds {
            trim.removed = trim.removed.saturating_add(self.remove_between(&head, by, first, last, kept_after)?);
        }
        if self.transaction.is_incomplete {
            let mut position = Vec::new();
            append_encoded(&trim, &mut position);
            self.transaction.resume_after = Some(position.into());
            self.note_modified(&head);
        } else if trim.removed > removed_before {
            self.finish_removal(head)?;
        }
        Ok(trim.removed as i64)
    }

    /// A time that is after a key's present elements, and before those that are written between batches.
    pub(crate) fn start_of_removal(&self, head: &Head) -> Option<Hlc> {
        head.draft.committed_writes().max().max(self.transaction.timestamp)
    }

    /// Removes the elements from `first` to `last`, or as many as fit in the batch. Returns their number.
    pub(crate) fn remove_between(
        &mut self,
        head: &Head,
        by: By,
        first: &[u8],
        last: &[u8],
        kept_after: Option<Hlc>,
    ) -> Result<u64, Aborted> {
        let Some(KeyType::Collection(of)) = head.of else { return Ok(0) };
        let mut rank = self.order(head, by)?.rank(first);
        let mut removed = 0;
        while let Some(key) = self.at_rank(head, by, rank)?.filter(|key| &key[..] <= last) {
            let element = if by == By::SortKey { of.element_of_sort_key(key) } else { key };
            let record_key = head.elements(of).record_key(&element);
            let mut draft = self.draft(&record_key)?;
            if kept_after.is_some() && draft.committed_writes().max() > kept_after {
                rank += 1;
                continue;
            }
            draft.purge(head.timeline.horizon());
            if self.store_separable(record_key, draft).is_break() {
                break;
            }
            removed += 1;
        }
        Ok(removed)
    }
}
