//! The part of one index that has the candidates of some conditions.

use std::ops::Range;

use polyarch_crdt::query::{Filter, QueryPath, Test, kind, successor};
use polyarch_model::model::index::INDEX_PATHS_MAX;

use crate::index::search::Search;
use crate::index::{Entries, Entry, STEM_BYTES_MAX, column, first_column, stem};
use crate::selection::KeyRange;
use crate::selection::order::{Order, is_complete};
use crate::warnings::{Usage, Warnings};

/// The most combinations of values that are looked up.
const PREFIXES_MAX: usize = 1_000;
/// For its warnings, a query inspects this many entries of a wrong type, strings outside its range, and combinations.
const INSPECTED_MAX: usize = 1_000;
const INSPECTED_STRINGS_MAX: usize = 32;
const INSPECTED_PREFIXES_MAX: usize = 16;

/// Conditions that must all hold.
type Tests = [(QueryPath, Test)];

/// Equalities on the first paths of an index, and then a range or the sort.
pub(crate) struct Lookup {
    /// The place of the index in its plan.
    pub(crate) index: usize,
    paths: Vec<QueryPath>,
    /// The conditions on the paths that it restricts.
    pub(crate) tests: Vec<(QueryPath, Test)>,
    equalities: usize,
    /// The columns of each combination of their values.
    prefixes: Vec<Vec<u8>>,
    /// The range of the next column, if conditions restrict it.
    range: Option<Range<Vec<u8>>>,
    /// How many of the next columns are those of the sort.
    pub(crate) sorted: usize,
}

impl Lookup {
    pub(crate) fn new(index: usize, paths: &[QueryPath], tests: &Tests, sort: &[QueryPath]) -> Self {
        let mut prefixes = vec![Vec::new()];
        let mut equalities = 0;
        for path in paths.iter().take_while(|path| Some(*path) != sort.first()) {
            let Some(keys) = equal_keys(tests, path).filter(|keys| keys.len() * prefixes.len() <= PREFIXES_MAX) else {
                break;
            };
            prefixes =
                prefixes.iter().flat_map(|prefix| keys.iter().map(|key| [prefix, &*column(key)].concat())).collect();
            prefixes.sort_unstable();
            equalities += 1;
        }
        let range = paths.get(equalities).and_then(|path| column_range(tests, path));
        let sorted = paths[equalities..].iter().zip(sort).take_while(|(own, wanted)| own == wanted).count();
        let restricted = &paths[..equalities + usize::from(range.is_some())];
        let tests = tests.iter().filter(|(path, _)| restricted.contains(path)).cloned().collect();
        debug_assert!(prefixes.len() <= PREFIXES_MAX);
        Self { index, paths: paths.to_vec(), tests, equalities, prefixes, range, sorted }
    }

    /// Of two lookups with as many entries, the one with the greater rank is faster.
    pub(crate) fn rank(&self) -> impl Ord + use<> {
        (self.equalities, self.sorted, self.range.is_some(), std::cmp::Reverse(self.paths.len()))
    }

    /// Whether it has only the entries that meet all these conditions, apart from long values.
    pub(crate) fn serves(&self, filter: &Filter) -> bool {
        let is_served = |(path, test): &(QueryPath, Test)| {
            let is_equality = self.paths[..self.equalities].contains(path);
            let is_alone = tests_of(&self.tests, path).count() == 1;
            match test {
                Test::OneOf(_) => is_equality && is_alone,
                Test::Within(_) => !is_equality && (is_alone || !path.has_wildcard()),
                _ => false,
            }
        };
        filter.choices().is_empty() && self.tests.len() == filter.tests().len() && self.tests.iter().all(is_served)
    }

    /// Its first entries of allowed keys.
    pub(crate) fn sample<'e>(&self, entries: &'e Entries, allowed: &KeyRange, limit: usize) -> Vec<&'e Entry> {
        Search { spans: self.spans(), allowed, after: None, is_reverse: false, limit }.sample(entries)
    }

    /// The ranges of its entries, in order.
    pub(crate) fn spans(&self) -> Vec<Range<Vec<u8>>> {
        self.prefixes.iter().map(|prefix| self.span(prefix)).collect()
    }

    /// Runs a search in its spans. With the order keys of a `window`, it finds only the keys that may have those.
    pub(crate) fn keys<'e>(&self, entries: &'e Entries, window: &[Vec<u8>], mut search: Search<'_>) -> Vec<&'e [u8]> {
        let window = &window[..window.len().min(self.sorted)];
        let has_all_columns =
            self.equalities + window.len() == self.paths.len() && window.last().is_none_or(|last| is_complete(last));
        let span = |prefix: &Vec<u8>| match window {
            [] if !has_all_columns => self.span(prefix),
            _ => starting_with([&prefix[..], &window.concat()].concat()),
        };
        search.spans = self.prefixes.iter().map(span).collect();
        search.by_value(entries, has_all_columns).unwrap_or_else(|| search.by_key(entries))
    }

    /// The first window that an allowed key has, from a sort value or window on. `includes`: whether that one counts.
    pub(crate) fn next_window(&self, walk: &Walk<'_>, from: &[u8], includes: bool) -> Option<Vec<u8>> {
        let from = walk.order.split(from);
        let windows = self.prefixes.iter().filter_map(|prefix| self.window_below(walk, prefix, 0, &from, includes));
        if walk.order.is_reverse { windows.max() } else { windows.min() }
    }

    /// The rest of that window, for the sort's paths from `place` on. `prefix` has the earlier columns.
    fn window_below(
        &self,
        walk: &Walk<'_>,
        prefix: &[u8],
        place: usize,
        from: &[Vec<u8>],
        mut includes: bool,
    ) -> Option<Vec<u8>> {
        debug_assert!(place < self.sorted);
        let Walk { entries, order, allowed } = walk;
        let continues = |key: &[u8]| place + 1 < self.sorted && key.len() <= STEM_BYTES_MAX;
        let below = |key: &[u8], from: &[Vec<u8>], includes| {
            let rest = self.window_below(walk, &[prefix, key].concat(), place + 1, from, includes)?;
            Some([order.directed(place, key), rest].concat())
        };
        let mut span = if place == 0 { self.span(prefix) } else { starting_with(prefix.to_vec()) };
        if let [own, rest @ ..] = from {
            if !rest.is_empty() {
                if continues(own)
                    && let Some(window) = below(own, rest, includes)
                {
                    return Some(window);
                }
                includes = !continues(own);
            }
            let Range { start, end } = starting_with([prefix, stem(own)].concat());
            if order.descends(place) {
                span.end = span.end.min(if includes { end } else { start });
            } else {
                span.start = span.start.max(if includes { start } else { end });
            }
        }
        let entry = entries.range(&span, order.descends(place)).find(|entry| allowed.contains(entry.key()))?;
        let column = entry.column(self.equalities + place);
        if continues(column) { below(column, &[], true) } else { Some(order.directed(place, stem(column))) }
    }

    /// Shows `warnings` the values that the lookup excludes by their type, and a few of the others.
    pub(crate) fn inspect(&self, entries: &Entries, allowed: &KeyRange, warnings: &mut Warnings) {
        for (place, path) in self.paths.iter().enumerate().take(self.equalities + 1) {
            let usage = match tests_of(&self.tests, path).find(|test| !test.is_about_presence()) {
                Some(test) => Usage::Test(test),
                None if place == self.equalities && self.sorted > 0 => Usage::Sort,
                None => continue,
            };
            let len = |prefix: &[u8]| (0..place).fold(0, |len, _| len + first_column(&prefix[len..]).len());
            let mut starts: Vec<&[u8]> = self.prefixes.iter().map(|prefix| &prefix[..len(prefix)]).collect();
            starts.dedup();
            starts.truncate(INSPECTED_PREFIXES_MAX);
            // Most columns have one kind, which their first and last entries show.
            let ends = starts.iter().flat_map(|start| {
                let span = if start.is_empty() { Vec::new()..vec![u8::MAX] } else { starting_with(start.to_vec()) };
                [false, true].map(|is_reverse| entries.range(&span, is_reverse).next())
            });
            let kinds: Vec<u8> = ends.flatten().map(|entry| entry.column(place)[0]).collect();
            let Some((first, last)) = kinds.iter().min().zip(kinds.iter().max()) else { continue };
            for own in *first..=*last {
                let spans = starts.iter().map(|start| starting_with([*start, &[own]].concat())).collect();
                let limit = match usage {
                    Usage::Test(test) if own > kind::NULL && !test.compares(own) => INSPECTED_MAX,
                    Usage::Test(test) if own == kind::STRING && test.is_range() => INSPECTED_STRINGS_MAX,
                    _ => 1,
                };
                for entry in (Search { spans, allowed, after: None, is_reverse: false, limit }).sample(entries) {
                    warnings.observe(path, usage, stem(entry.column(place)));
                }
            }
        }
    }

    /// The entries with a prefix whose next column is in the range.
    fn span(&self, prefix: &[u8]) -> Range<Vec<u8>> {
        match &self.range {
            Some(range) => [prefix, &range.start].concat()..[prefix, &range.end].concat(),
            None if prefix.is_empty() => Vec::new()..vec![u8::MAX],
            None => starting_with(prefix.to_vec()),
        }
    }
}

/// What the search for the next window reads.
pub(crate) struct Walk<'a> {
    pub(crate) entries: &'a Entries,
    pub(crate) order: &'a Order,
    pub(crate) allowed: &'a KeyRange,
}

fn starting_with(prefix: Vec<u8>) -> Range<Vec<u8>> {
    let end = successor(&prefix);
    prefix..end
}

fn tests_of<'a>(tests: &'a Tests, path: &'a QueryPath) -> impl Iterator<Item = &'a Test> {
    tests.iter().filter(|(other, _)| other.as_str() == path.as_str()).map(|(_, test)| test)
}

/// The shortest list of keys of which a matching document has one at a path.
fn equal_keys<'a>(tests: &'a Tests, path: &'a QueryPath) -> Option<&'a Vec<Vec<u8>>> {
    let lists = tests_of(tests, path).filter_map(|test| if let Test::OneOf(keys) = test { Some(keys) } else { None });
    lists.min_by_key(|keys| keys.len())
}

/// A range in which a matching document has a column for a path.
fn column_range(tests: &Tests, path: &QueryPath) -> Option<Range<Vec<u8>>> {
    let ranges = tests_of(tests, path).filter_map(|test| match test {
        Test::Within(range) => Some(range.clone()),
        Test::During(periods) => periods.candidates(),
        Test::OneOf(keys) => Some(keys.first()?.clone()..successor(keys.last()?)),
        _ => None,
    });
    // Under `*`, each condition can hold for another value.
    let ranges = ranges.take(if path.has_wildcard() { 1 } else { usize::MAX });
    let Range { start, end } = ranges.reduce(|one, other| one.start.max(other.start)..one.end.min(other.end))?;
    let end = if end.len() > STEM_BYTES_MAX { successor(stem(&end)) } else { end };
    Some(stem(&start).to_vec()..end)
}

/// The paths of the index that would serve a query best.
pub(crate) fn ideal_index(tests: &Tests, sort: &[QueryPath]) -> Vec<String> {
    let tested = || tests.iter().map(|(path, _)| path);
    let mut equal: Vec<&QueryPath> = tested().filter(|path| equal_keys(tests, path).is_some()).collect();
    equal.sort_by_key(|path| path.as_str());
    let range = tested().find(|path| !equal.contains(path) && column_range(tests, path).is_some());
    let last = sort.first().or(range);
    let mut combinations = 1;
    equal.dedup();
    equal.retain(|path| {
        let more = combinations * equal_keys(tests, path).map_or(1, Vec::len);
        combinations = if more <= PREFIXES_MAX { more } else { combinations };
        more <= PREFIXES_MAX
    });
    let mut paths: Vec<&QueryPath> = Vec::new();
    let equal = equal
        .into_iter()
        .filter(|path| Some(*path) != sort.first())
        .take(INDEX_PATHS_MAX - usize::from(last.is_some()));
    for path in equal.chain(last).chain(sort.iter().skip(1)) {
        if !paths.iter().any(|other| *other == path || (other.has_wildcard() && path.has_wildcard())) {
            paths.push(path);
        }
    }
    paths.into_iter().take(INDEX_PATHS_MAX).map(|path| path.as_str().to_owned()).collect()
}
