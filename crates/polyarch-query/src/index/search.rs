//! The search for allowed keys in spans of an index.

use std::borrow::Borrow;
use std::ops::Range;

use crate::index::{Entries, Entry};
use crate::selection::KeyRange;

/// The entries that one search visits in the order of their values, in addition to four for each wanted key.
const VISITS_MAX: usize = 16_384;
/// The entries of other keys that a sample passes before it visits the allowed keys instead.
const SAMPLE_VISITS_MAX: usize = 256;

/// A search for the first keys that have an entry in any of some spans.
pub(crate) struct Search<'a> {
    /// In order, and without overlaps.
    pub(crate) spans: Vec<Range<Vec<u8>>>,
    pub(crate) allowed: &'a KeyRange,
    pub(crate) after: Option<&'a [u8]>,
    pub(crate) is_reverse: bool,
    pub(crate) limit: usize,
}

impl Search<'_> {
    fn has_ordered_spans(&self) -> bool {
        self.spans.is_sorted_by(|one, next| one.end <= next.start)
    }

    /// Visits the spans. `is_in_key_order`: whether the entries of each have the same columns. Returns `None` if they have
    /// so many entries that [`Search::by_key`] is faster.
    pub(crate) fn by_value<'e>(&self, entries: &'e Entries, is_in_key_order: bool) -> Option<Vec<&'e [u8]>> {
        debug_assert!(self.has_ordered_spans());
        let Self { after, is_reverse, limit, .. } = *self;
        let follows = |key: &[u8], other: &[u8]| if is_reverse { key < other } else { key > other };
        let mut visits_left = VISITS_MAX + 4 * limit;
        let mut keys = Vec::new();
        for span in &self.spans {
            let rest = after.filter(|_| is_in_key_order).map(|after| {
                let position = [&span.start, after].concat();
                if is_reverse { span.start.clone()..position } else { position..span.end.clone() }
            });
            let enough = if is_in_key_order { keys.len() + limit } else { usize::MAX };
            for key in entries.range(rest.as_ref().unwrap_or(span), is_reverse).map(Entry::key) {
                visits_left = visits_left.checked_sub(1)?;
                if after.is_none_or(|after| follows(key, after)) && self.allowed.contains(key) {
                    keys.push(key);
                }
                if keys.len() == enough {
                    break;
                }
            }
        }
        keys.sort_by(|one, other| if is_reverse { other.cmp(one) } else { one.cmp(other) });
        keys.dedup();
        keys.truncate(limit);
        Some(keys)
    }

    /// The first entries of allowed keys, in the order of their values. Other keys affect only the cost.
    pub(crate) fn sample<'e>(&self, entries: &'e Entries) -> Vec<&'e Entry> {
        debug_assert!(self.has_ordered_spans());
        let is_allowed = |entry: &&Entry| self.allowed.contains(entry.key());
        let mut rest = self.spans.iter().flat_map(|span| entries.range(span, false)).peekable();
        let mut found: Vec<&Entry> =
            rest.by_ref().take(SAMPLE_VISITS_MAX + self.limit).filter(is_allowed).take(self.limit).collect();
        if found.len() == self.limit || rest.peek().is_none() {
            return found;
        }
        // If few keys are allowed, they are quicker to visit than the others.
        let parts = self.allowed.parts(None, false, entries.last_key());
        let mut own: Vec<&Entry> =
            parts.iter().flat_map(|part| entries.of_keys(part, false)).take(VISITS_MAX).collect();
        if own.len() == VISITS_MAX {
            found.extend(rest.filter(is_allowed).take(self.limit - found.len()));
            return found;
        }
        own.retain(|entry| is_in(&self.spans, entry));
        own.sort_unstable();
        own.truncate(self.limit);
        own
    }

    /// Visits the allowed keys.
    pub(crate) fn by_key<'e>(&self, entries: &'e Entries) -> Vec<&'e [u8]> {
        let is_selected = |entry: &&Entry| is_in(&self.spans, entry);
        let parts = self.allowed.parts(self.after, self.is_reverse, entries.last_key());
        let selected = parts.iter().flat_map(|part| entries.of_keys(part, self.is_reverse)).filter(is_selected);
        let mut last = None;
        selected.map(Entry::key).filter(|key| last.replace(*key) != Some(key)).take(self.limit).collect()
    }
}

/// `spans` are in order, and without overlaps.
pub(crate) fn is_in(spans: &[Range<Vec<u8>>], entry: &Entry) -> bool {
    let bytes: &[u8] = entry.borrow();
    spans.get(spans.partition_point(|span| *span.end <= *bytes)).is_some_and(|span| *span.start <= *bytes)
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use proptest::collection::{btree_set, vec};
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn both_searches_find_the_same_keys(
            documents in vec((key(), btree_set(vec(1..6_u8, 1), 0..3)), 0..30),
            bounds in btree_set(0..7_u8, 0..5),
            (prefix, start, end, after) in (key(), key(), prop::option::of(key()), prop::option::of(key())),
            is_reverse in any::<bool>(),
            limit in 1..9_usize,
        ) {
            let mut entries = Entries::default();
            documents.into_iter().for_each(|(key, rows)| entries.set(&key, rows, Default::default()));
            let bounds: Vec<u8> = bounds.into_iter().collect();
            let spans = bounds.as_chunks().0.iter().map(|[start, end]| vec![*start]..vec![*end]).collect();
            let allowed = KeyRange { prefixes: vec![prefix.into()], start: start.into(), end: end.map(Bytes::from) };
            let search = Search { spans, allowed: &allowed, after: after.as_deref(), is_reverse, limit };
            prop_assert_eq!(search.by_value(&entries, false), Some(search.by_key(&entries)));
        }
    }

    fn key() -> impl Strategy<Value = Vec<u8>> {
        vec(prop::sample::select(&[0, 1, u8::MAX][..]), 0..3)
    }
}
