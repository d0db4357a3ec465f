//! A visit of the entries that allowed keys have in some spans of an index, a few under each lock.

use std::borrow::Borrow;
use std::ops::{Bound, Range};
use std::sync::Arc;

use parking_lot::Mutex;
use polyarch_crdt::query::successor;

use crate::index::journal::Journal;
use crate::index::search::is_in;
use crate::index::{Entries, Entry, Flags};
use crate::selection::KeyRange;

/// It meets a document that has one entry exactly once, whatever changes meanwhile.
pub(super) struct Walk {
    /// In order. A walk by value removes the parts that it has passed.
    spans: Vec<Range<Vec<u8>>>,
    order: Order,
}

enum Order {
    ByValue(Arc<Mutex<Journal>>),
    /// With the last key that was visited.
    ByKey(Option<Vec<u8>>),
}

impl Walk {
    /// It goes by key if few keys are allowed. The results do not show that, so they reveal nothing of the other keys.
    pub(super) fn new(entries: &Entries, mut spans: Vec<Range<Vec<u8>>>, allowed: &KeyRange) -> Self {
        spans.retain(|span| span.start < span.end);
        let has_fewer = |limit: usize| {
            let in_spans = spans.iter().flat_map(|span| entries.range(span, false)).take(limit).count();
            let own = allowed.count(entries, limit);
            (own < limit || in_spans < limit).then_some(own < in_spans)
        };
        let mut limits = std::iter::successors(Some(256_usize), |limit| limit.checked_mul(8));
        let is_by_key = !allowed.is_everything() && limits.find_map(has_fewer) == Some(true);
        let order = if is_by_key { Order::ByKey(None) } else { Order::ByValue(entries.journals.start()) };
        Self { spans, order }
    }

    pub(super) fn is_finished(&self) -> bool {
        self.spans.is_empty()
    }

    /// Passes the next entries, up to a limit, if their columns are these and stand for the same values. Returns their
    /// number. It only follows the tree, so it is much faster than a visit.
    pub(super) fn skip_equal(&mut self, entries: &Entries, allowed: &KeyRange, columns: &[u8], limit: usize) -> usize {
        let (Order::ByValue(journal), Some(span)) = (&self.order, self.spans.first_mut()) else { return 0 };
        if !entries.are_regular() || !allowed.is_everything() || !span.start.starts_with(columns) {
            return 0;
        }
        let mut equal = span.start.clone()..successor(columns).min(span.end.clone());
        let mut rest = entries.range(&equal, false);
        let live = rest.by_ref().take(limit).count();
        if let Some(next) = rest.next() {
            equal.end = Borrow::<[u8]>::borrow(next).to_vec();
        }
        let journal = journal.lock();
        let passed = (Bound::Included(&equal.start[..]), Bound::Excluded(&equal.end[..]));
        if journal.removed.range::<[u8], _>(passed).any(|entry| entry.flags() != Flags::default()) {
            return 0;
        }
        let [added, removed] = [&journal.added, &journal.removed].map(|set| set.range::<[u8], _>(passed).count());
        span.start = equal.end;
        self.spans.retain(|span| span.start < span.end);
        live + removed - added
    }

    /// Passes about `limit` entries.
    pub(super) fn advance(
        &mut self,
        entries: &Entries,
        allowed: &KeyRange,
        limit: usize,
        mut visit: impl FnMut(&Entry),
    ) {
        match &mut self.order {
            Order::ByValue(journal) => {
                let journal = journal.lock();
                let is_everything = allowed.is_everything();
                let mut visit = |entry: &Entry| {
                    if is_everything || allowed.contains(entry.key()) {
                        visit(entry);
                    }
                };
                let span = &mut self.spans[0];
                let mut rest = entries.range(span, false);
                rest.by_ref().take(limit).filter(|entry| !journal.added.contains::<Entry>(entry)).for_each(&mut visit);
                let end = rest.next().map_or(&span.end[..], Borrow::borrow).to_vec();
                let passed = (Bound::Included(&span.start[..]), Bound::Excluded(&end[..]));
                journal.removed.range::<[u8], _>(passed).for_each(visit);
                if end == span.end {
                    self.spans.remove(0);
                } else {
                    span.start = end;
                }
            }
            Order::ByKey(after) => {
                let parts = allowed.parts(after.as_deref(), false, entries.last_key());
                let mut last: Option<&[u8]> = None;
                for (at, entry) in parts.iter().flat_map(|part| entries.of_keys(part, false)).enumerate() {
                    if at >= limit && last != Some(entry.key()) {
                        *after = last.map(<[u8]>::to_vec);
                        return;
                    }
                    last = Some(entry.key());
                    if is_in(&self.spans, entry) {
                        visit(entry);
                    }
                }
                self.spans.clear();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn a_document_is_visited_once_while_writers_move_it(
            moves in vec(vec((0..24_u8, 1..9_u8), 0..6), 24),
            end in prop::option::of(0..24_u8),
            limit in 1..5_usize,
        ) {
            let mut entries = Entries::default();
            let set = |entries: &mut Entries, key: u8, value: u8| {
                entries.set(&[key], [vec![value]].into(), Default::default());
            };
            (0..24).for_each(|key| set(&mut entries, key, 1 + key % 8));
            let prefixes = vec![Default::default()];
            let allowed = KeyRange { prefixes, start: Default::default(), end: end.map(|end| vec![end].into()) };
            let mut walk = Walk::new(&entries, vec![vec![1]..vec![4], vec![4]..vec![9]], &allowed);
            let mut visits = BTreeMap::new();
            let mut moves = moves.into_iter();
            while !walk.is_finished() {
                moves.next().into_iter().flatten().for_each(|(key, value)| set(&mut entries, key, value));
                walk.advance(&entries, &allowed, limit, |entry| *visits.entry(entry.key()[0]).or_default() += 1);
            }
            prop_assert_eq!(visits, (0..end.unwrap_or(24)).map(|key| (key, 1)).collect::<BTreeMap<_, u32>>());
        }

        #[test]
        fn skipped_entries_count_as_they_were_at_the_start(moves in vec((0..40_u8, 1..3_u8), 40), limit in 1..5_usize) {
            let mut entries = Entries::default();
            (0..40).for_each(|key| entries.set(&[key], [vec![1 + key % 2]].into(), Flags::default()));
            let allowed = KeyRange { prefixes: vec![Default::default()], start: Default::default(), end: None };
            let mut walk = Walk::new(&entries, Vec::from([vec![1]..vec![3]]), &allowed);
            let mut counts = [0; 3];
            let mut visits = 0;
            for (key, value) in moves {
                entries.set(&[key], [vec![value]].into(), Flags::default());
                if !walk.is_finished() {
                    walk.advance(&entries, &allowed, 1, |entry| {
                        counts[usize::from(entry.columns()[0])] += 1;
                        visits += 1;
                    });
                }
                (1..3).for_each(|value| counts[usize::from(value)] += walk.skip_equal(&entries, &allowed, &[value], limit));
            }
            prop_assert!(walk.is_finished() && visits < 40);
            prop_assert_eq!(counts, [0, 20, 20]);
        }
    }
}
