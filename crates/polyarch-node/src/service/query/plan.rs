//! The choice of an index for a query, and the parts of it that the query reads.

use std::borrow::Borrow;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use polyarch_crdt::query::{Filter, QueryPath, Test, key_len, kind, successor};
use polyarch_protocol::query::INDEX_PATHS_MAX;

use super::index::{COLUMN_BYTES_MAX, Entries, Entry, Index, column};
use super::selection::KeyRange;
use super::warnings::{Usage, Warnings};

/// The most combinations of values that are looked up.
const PREFIXES_MAX: usize = 1_000;
/// The entries that one search visits in the order of their values, in addition to four for each wanted key.
const VISITS_MAX: usize = 16_384;
/// The most entries of one type that a query inspects for its warnings.
const INSPECTED_MAX: usize = 1_000;
/// The entries of other keys that a sample passes before it visits the allowed keys instead.
const SAMPLE_VISITS_MAX: usize = 256;
/// A range with every column.
const ALL: Range<u8> = 0..u8::MAX;

/// How a query uses an index: equalities on its first paths, and then a range or the sort.
pub(super) struct Plan {
    pub(super) index: Arc<Index>,
    equalities: usize,
    /// The columns of each combination of their values.
    prefixes: Vec<Vec<u8>>,
    /// The range of the next column, if conditions restrict it.
    range: Option<Range<Vec<u8>>>,
    /// Whether the next column is that of the sort.
    pub(super) is_sorted: bool,
}

impl Plan {
    /// The plan with the most equalities, if any index helps. `needs_order`: whether serving the sort comes first.
    pub(super) fn best(
        indexes: Vec<Arc<Index>>,
        filter: &Filter,
        sort: Option<&QueryPath>,
        needs_order: bool,
    ) -> Option<Self> {
        let plans = indexes.into_iter().map(|index| Self::new(index, filter, sort));
        let useful = plans.filter(|plan| plan.equalities > 0 || plan.is_sorted || plan.range.is_some());
        let rank = |plan: &Self| {
            let unused_paths = plan.index.paths.len() - plan.equalities;
            (
                needs_order && plan.is_sorted,
                plan.equalities,
                plan.is_sorted,
                plan.range.is_some(),
                std::cmp::Reverse(unused_paths),
            )
        };
        useful.max_by_key(rank)
    }

    fn new(index: Arc<Index>, filter: &Filter, sort: Option<&QueryPath>) -> Self {
        let mut prefixes = vec![Vec::new()];
        let mut equalities = 0;
        for path in index.paths.iter().take_while(|path| Some(*path) != sort) {
            let Some(keys) = equal_keys(filter, path).filter(|keys| keys.len() * prefixes.len() <= PREFIXES_MAX) else {
                break;
            };
            prefixes =
                prefixes.iter().flat_map(|prefix| keys.iter().map(|key| [prefix, column(key)].concat())).collect();
            prefixes.dedup();
            equalities += 1;
        }
        let next = index.paths.get(equalities);
        let range = next.and_then(|path| column_range(filter, path));
        let is_sorted = next.is_some() && next == sort;
        Self { index, equalities, prefixes, range, is_sorted }
    }

    /// The first `limit` distinct keys that follow `after` in a direction. With a `window`, they are those that have this
    /// column for the sort.
    pub(super) fn keys(
        &self,
        window: Option<&[u8]>,
        allowed: &KeyRange,
        (after, is_reverse): (Option<&[u8]>, bool),
        limit: usize,
    ) -> Vec<Bytes> {
        let window = window.filter(|_| self.is_sorted);
        let has_all_columns = self.equalities + usize::from(window.is_some()) == self.index.paths.len();
        let span = |prefix: &Vec<u8>| match window {
            Some(window) => starting_with([prefix, window].concat()),
            None if has_all_columns => starting_with(prefix.clone()),
            None => self.span(prefix),
        };
        let search = Search { spans: self.prefixes.iter().map(span).collect(), allowed, after, is_reverse, limit };
        // The lock is held throughout, so that a document whose entry moves is not missed.
        let entries = self.index.entries.read();
        let keys = search.by_value(&entries, has_all_columns).unwrap_or_else(|| search.by_key(&entries));
        keys.into_iter().map(Bytes::copy_from_slice).collect()
    }

    /// The first column of the sort that an allowed key has, from a column on. `includes`: whether that one counts.
    pub(super) fn next_window(
        &self,
        from: Option<(&[u8], bool)>,
        allowed: &KeyRange,
        is_reverse: bool,
    ) -> Option<Vec<u8>> {
        let entries = self.index.entries.read();
        let windows = self.prefixes.iter().filter_map(|prefix| {
            let mut span = self.span(prefix);
            if let Some((from, includes)) = from {
                let Range { start, end } = starting_with([prefix, from].concat());
                if is_reverse {
                    span.end = span.end.min(if includes { end } else { start });
                } else {
                    span.start = span.start.max(if includes { start } else { end });
                }
            }
            let entry = entries.range(&span, is_reverse).find(|entry| allowed.contains(entry.key()))?;
            Some(first_column(&entry.columns()[prefix.len()..]))
        });
        (if is_reverse { windows.max() } else { windows.min() }).map(<[u8]>::to_vec)
    }

    /// Shows `warnings` the values that the plan excludes by their type, and one of each other type.
    pub(super) fn inspect(&self, filter: &Filter, allowed: &KeyRange, warnings: &mut Warnings) {
        let entries = self.index.entries.read();
        let Some(combination) = self.prefixes.first() else { return };
        let mut start = 0;
        for path in self.index.paths.iter().take(self.equalities + usize::from(self.range.is_some())) {
            if let Some(test) = tests_of(filter, path).find(|test| !test.is_about_presence()) {
                for own in 0..=kind::OBJECT {
                    let spans = vec![starting_with([&combination[..start], &[own]].concat())];
                    let limit = if own <= kind::NULL || test.compares(own) { 1 } else { INSPECTED_MAX };
                    for entry in (Search { spans, allowed, after: None, is_reverse: false, limit }).sample(&entries) {
                        warnings.observe(path, Usage::Test(test), first_column(&entry.columns()[start..]));
                    }
                }
            }
            start += first_column(&combination[start..]).len();
        }
    }

    /// The entries with a prefix whose next column is in the range.
    fn span(&self, prefix: &[u8]) -> Range<Vec<u8>> {
        match &self.range {
            Some(range) => [prefix, &range.start].concat()..[prefix, &range.end].concat(),
            None => [prefix, &[ALL.start]].concat()..[prefix, &[ALL.end]].concat(),
        }
    }
}

/// A search for the first keys that have an entry in any of some spans.
struct Search<'a> {
    /// In order, and without overlaps.
    spans: Vec<Range<Vec<u8>>>,
    allowed: &'a KeyRange,
    after: Option<&'a [u8]>,
    is_reverse: bool,
    limit: usize,
}

impl Search<'_> {
    /// Visits the spans. `is_in_key_order`: whether the entries of each have the same columns. Returns `None` if they have
    /// so many entries that [`Search::by_key`] is faster.
    fn by_value<'e>(&self, entries: &'e Entries, is_in_key_order: bool) -> Option<Vec<&'e [u8]>> {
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
    fn sample<'e>(&self, entries: &'e Entries) -> Vec<&'e Entry> {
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
    fn by_key<'e>(&self, entries: &'e Entries) -> Vec<&'e [u8]> {
        let is_selected = |entry: &&Entry| is_in(&self.spans, entry);
        let parts = self.allowed.parts(self.after, self.is_reverse, entries.last_key());
        let selected = parts.iter().flat_map(|part| entries.of_keys(part, self.is_reverse)).filter(is_selected);
        let mut last = None;
        selected.map(Entry::key).filter(|key| last.replace(*key) != Some(key)).take(self.limit).collect()
    }
}

/// `spans` are in order, and without overlaps.
fn is_in(spans: &[Range<Vec<u8>>], entry: &Entry) -> bool {
    let bytes: &[u8] = entry.borrow();
    spans.get(spans.partition_point(|span| *span.end <= *bytes)).is_some_and(|span| *span.start <= *bytes)
}

fn first_column(columns: &[u8]) -> &[u8] {
    let rest = column(columns);
    &rest[..key_len(rest)]
}

fn starting_with(prefix: Vec<u8>) -> Range<Vec<u8>> {
    let end = successor(&prefix);
    prefix..end
}

fn tests_of<'a>(filter: &'a Filter, path: &'a QueryPath) -> impl Iterator<Item = &'a Test> {
    filter.tests().iter().filter(|(other, _)| other.as_str() == path.as_str()).map(|(_, test)| test)
}

/// The shortest list of keys of which a matching document has one at a path.
fn equal_keys<'a>(filter: &'a Filter, path: &'a QueryPath) -> Option<&'a Vec<Vec<u8>>> {
    let lists = tests_of(filter, path).filter_map(|test| if let Test::OneOf(keys) = test { Some(keys) } else { None });
    lists.min_by_key(|keys| keys.len())
}

/// A range in which a matching document has a column for a path.
fn column_range(filter: &Filter, path: &QueryPath) -> Option<Range<Vec<u8>>> {
    let ranges = tests_of(filter, path).filter_map(|test| match test {
        Test::Within(range) => Some(range.clone()),
        Test::OneOf(keys) => Some(keys.first()?.clone()..successor(keys.last()?)),
        _ => None,
    });
    // Under `*`, each condition can hold for another value.
    let ranges = ranges.take(if path.has_wildcard() { 1 } else { usize::MAX });
    let Range { start, end } = ranges.reduce(|one, other| one.start.max(other.start)..one.end.min(other.end))?;
    let end = if end.len() > COLUMN_BYTES_MAX { successor(column(&end)) } else { end };
    Some(column(&start).to_vec()..end)
}

/// The paths of the index that would serve a query best.
pub(super) fn ideal_index(filter: &Filter, sort: Option<&QueryPath>) -> Vec<String> {
    let tested = || filter.tests().iter().map(|(path, _)| path);
    let mut equal: Vec<&QueryPath> = tested().filter(|path| equal_keys(filter, path).is_some()).collect();
    equal.sort_by_key(|path| path.as_str());
    let last = sort.or_else(|| tested().find(|path| !equal.contains(path) && column_range(filter, path).is_some()));
    let mut combinations = 1;
    equal.dedup();
    equal.retain(|path| {
        let more = combinations * equal_keys(filter, path).map_or(1, Vec::len);
        combinations = if more <= PREFIXES_MAX { more } else { combinations };
        more <= PREFIXES_MAX
    });
    let mut paths: Vec<&QueryPath> = Vec::new();
    let equal =
        equal.into_iter().filter(|path| Some(*path) != sort).take(INDEX_PATHS_MAX - usize::from(last.is_some()));
    for path in equal.chain(last) {
        if !paths.iter().any(|other| *other == path || (other.has_wildcard() && path.has_wildcard())) {
            paths.push(path);
        }
    }
    paths.into_iter().map(|path| path.as_str().to_owned()).collect()
}

#[cfg(test)]
mod tests {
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
            documents.into_iter().for_each(|(key, rows)| entries.set(&key, rows));
            let bounds: Vec<u8> = bounds.into_iter().collect();
            let spans = bounds.chunks_exact(2).map(|pair| vec![pair[0]]..vec![pair[1]]).collect();
            let allowed = KeyRange { prefixes: vec![prefix.into()], start: start.into(), end: end.map(Bytes::from) };
            let search = Search { spans, allowed: &allowed, after: after.as_deref(), is_reverse, limit };
            prop_assert_eq!(search.by_value(&entries, false), Some(search.by_key(&entries)));
        }
    }

    fn key() -> impl Strategy<Value = Vec<u8>> {
        vec(prop::sample::select(&[0, 1, u8::MAX][..]), 0..3)
    }
}
