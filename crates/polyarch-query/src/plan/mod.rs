//! The choice of indexes for a query.
//!
//! One *access* proposes the keys: a lookup, or for an OR one for each alternative. The entries of all indexes then exclude
//! keys before their documents are read. A poor choice therefore costs entries, but hardly any documents.
//!
//! The planner uses the conditions that a filter implies for stored values, without defaults and without groups on one
//! element. An index that serves all of them and the sort wins immediately. Otherwise the planner counts the granted
//! entries of each access up to 16, 256 and 4,096, and takes the smallest.
//!
//! An index of the sort always supplies the order. If another access has under an eighth of its entries, the request
//! copies the sort's entries for those few keys, and scans the copy.
//!
//! All indexes of a keyspace change under their locks together, so a union misses no document that moves between them.
//!
//! A query that examines all its candidates scans instead if they are over a quarter of the documents. Totals need no
//! candidates if one index has all their paths (`run/covered/`).
//!
//! If several indexes have the paths of a count, it reads only one document of each group, and the documents with a deadline or
//! a long value. Defaults, `has`, and `contains` without the type `text` can also need the documents.

pub(crate) mod lookup;
pub(crate) mod scans;

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::RwLockReadGuard;
use polyarch_crdt::query::{ABSENT, Filter, QueryPath, Test};

use crate::index::search::Search;
use crate::index::{Entries, Entry, Index, STEM_BYTES_MAX, column, stem};
use crate::plan::lookup::{Lookup, Walk};
use crate::selection::KeyRange;
use crate::selection::order::Order;
use crate::warnings::{Usage, Warnings};

/// Entries are counted up to each of these numbers in turn, until one access has fewer.
const COUNTED: [usize; 3] = [16, 256, 4_096];
/// The lookups that one plan counts. Only many alternatives with many indexes have more.
const COUNTS_MAX: usize = 512;
/// The most lookups of an access with many entries. Each can visit a complete index, while its updates wait.
const WIDE_LOOKUPS_MAX: usize = 8;
/// An index of the sort is narrowed to the keys of another access if it has this many times their entries.
const NARROWING_FACTOR: usize = 8;
/// Reading a candidate costs as much as scanning this many documents.
pub(crate) const SCANNED_PER_CANDIDATE: usize = 4;
/// A document with more entries in one index is read instead, which has a limit of steps.
const DECIDING_ENTRIES_MAX: usize = 128;

/// Each matching document has an entry in one of these.
type Access = Vec<Lookup>;
type Locked<'a> = Vec<RwLockReadGuard<'a, Entries>>;

pub(crate) struct Plan {
    indexes: Vec<Arc<Index>>,
    access: Access,
    /// The access to whose keys the index of the sort is narrowed, and the entries that remain.
    narrowed: Option<(Access, Entries)>,
    /// [`Filter::implied`].
    implied: Filter,
    is_exact: bool,
    /// Whether [`Plan::decide`] can spare a read.
    decides: bool,
}

impl Plan {
    /// `None` if a scan is as good. `is_count`: whether the query needs nothing but the number of its documents.
    pub(crate) fn best(
        indexes: Vec<Arc<Index>>,
        filter: &Filter,
        order: &Order,
        allowed: &KeyRange,
        is_count: bool,
    ) -> Option<Self> {
        let (implied, is_exact) = filter.implied();
        let mut planner = Planner { indexes: &indexes, entries: lock(&indexes), allowed, counts: 0 };
        let (access, narrowed) = planner.choose(&implied, &order.paths).or_else(|| {
            let mut is_indexed = |path: &QueryPath, _: &Test| place_of(&indexes, path).map(|_| true);
            let needs_no_reads = is_count && is_exact && implied.decide(&mut is_indexed).is_some();
            let whole = indexes.first().filter(|_| needs_no_reads)?;
            Some((vec![Lookup::new(0, &whole.paths, &[], &[])], None))
        })?;
        drop(planner);
        debug_assert!(
            narrowed.is_none() || matches!(&access[..], [only] if only.sorted > 0),
            "only a sort is narrowed"
        );
        let decides = is_count || !matches!(&access[..], [only] if only.serves(&implied));
        Some(Self { indexes, access, narrowed, implied, is_exact, decides })
    }

    /// The number of its candidates, if they are few.
    pub(crate) fn few_candidates(&self, allowed: &KeyRange) -> Option<usize> {
        let [.., limit] = COUNTED;
        let planner = Planner { indexes: &self.indexes, entries: lock(&self.indexes), allowed, counts: 0 };
        Some(planner.sample(&self.access, limit).len()).filter(|count| *count < limit)
    }

    /// Whether a scan of the allowed keys is faster than reading all candidates.
    pub(crate) fn is_slower_than_scan(&self, allowed: &KeyRange) -> bool {
        if self.few_candidates(allowed).is_some() {
            return false;
        }
        let locked = lock(&self.indexes);
        // Every document has an entry in each index.
        let shortest = locked.iter().min_by_key(|entries| entries.len()).expect("a plan has an index");
        let enough = allowed.count(shortest, usize::MAX) / SCANNED_PER_CANDIDATE;
        let spans = self.access.iter().flat_map(|lookup| lookup.spans().into_iter().map(|span| (lookup.index, span)));
        let entries = spans.flat_map(|(index, span)| locked[index].range(&span, false));
        let is_everything = allowed.is_everything();
        entries.filter(|entry| is_everything || allowed.contains(entry.key())).nth(enough).is_some()
    }

    /// Whether the access supplies windows in order.
    pub(crate) fn is_sorted(&self) -> bool {
        self.access.first().is_some_and(|lookup| lookup.sorted > 0)
    }

    /// The paths of the indexes that select the keys.
    pub(crate) fn paths(&self) -> Vec<String> {
        let access = self.narrowed.as_ref().map_or(&self.access, |(other, _)| other);
        let used: BTreeSet<usize> = access.iter().map(|lookup| lookup.index).collect();
        used.into_iter().flat_map(|at| &self.indexes[at].paths).map(|path| path.as_str().to_owned()).collect()
    }

    /// The first `limit` distinct keys that follow `after` in a direction. `window` is as for [`Lookup::keys`].
    pub(crate) fn keys(
        &self,
        window: &[Vec<u8>],
        allowed: &KeyRange,
        (after, is_reverse): (Option<&[u8]>, bool),
        limit: usize,
    ) -> Vec<Bytes> {
        // The locks are held throughout, so that a document whose entry moves is not missed.
        let locked = lock(&self.indexes);
        let mut keys = Vec::new();
        for lookup in &self.access {
            let search = Search { spans: Vec::new(), allowed, after, is_reverse, limit };
            keys.extend(lookup.keys(self.entries(&locked, lookup), window, search));
            keys.sort_by(|one, other| if is_reverse { other.cmp(one) } else { one.cmp(other) });
            keys.dedup();
            keys.truncate(limit);
        }
        debug_assert!(keys.iter().all(|key| allowed.contains(key)));
        debug_assert!(
            keys.first().zip(after).is_none_or(|(first, after)| *first != after && (*first < after) == is_reverse),
            "a pass would not end"
        );
        keys.into_iter().map(Bytes::copy_from_slice).collect()
    }

    /// As [`Lookup::next_window`], for a plan that is sorted.
    pub(crate) fn next_window(
        &self,
        order: &Order,
        allowed: &KeyRange,
        from: &[u8],
        includes: bool,
    ) -> Option<Vec<u8>> {
        debug_assert!(self.is_sorted() && self.access.len() == 1);
        let locked = lock(&self.indexes);
        let lookup = &self.access[0];
        lookup.next_window(&Walk { entries: self.entries(&locked, lookup), order, allowed }, from, includes)
    }

    /// Whether the document of a key matches, if its entries show that. `warnings` receives their values.
    pub(crate) fn decide(&self, key: &[u8], warnings: &mut Warnings) -> Option<bool> {
        if !self.decides {
            return None;
        }
        let locked = lock(&self.indexes);
        let Some(any) = locked[0].of_key(key).next() else { return Some(false) };
        let result = self.implied.decide(&mut |path, test| {
            let (index, place) = place_of(&self.indexes, path)?;
            // One such result decides. Of a document with deadlines, the entries only show that no value passes.
            let decisive = !test.is_about_all() || any.flags().is_uncertain;
            let mut result = Some(!decisive);
            for (at, column) in locked[index].of_key(key).map(|entry| entry.column(place)).enumerate() {
                if at == DECIDING_ENTRIES_MAX {
                    return None;
                }
                if column != ABSENT {
                    warnings.observe(path, Usage::Test(test), stem(column));
                }
                let is_misfit = column.len() <= STEM_BYTES_MAX && test.excludes_misfit(path, column);
                // A long column does not show whether its value fits.
                let is_known = column.len() <= STEM_BYTES_MAX || !test.excludes_misfit(path, stem(column));
                match if is_misfit { Some(false) } else { decide_column(test, column).filter(|_| is_known) } {
                    Some(own) if own == decisive => return Some(own),
                    own => result = result.and(own),
                }
            }
            result
        });
        result.filter(|matches| !matches || (self.is_exact && !any.flags().is_uncertain))
    }

    /// The order keys that the document of a key has at a path, if an index has them completely.
    pub(crate) fn keys_at(&self, key: &[u8], path: &QueryPath) -> Option<BTreeSet<Vec<u8>>> {
        let (index, place) = place_of(&self.indexes, path)?;
        let is_known = |column: &&[u8]| column.len() <= STEM_BYTES_MAX;
        let entries = self.indexes[index].entries.read();
        entries.of_key(key).map(|entry| Some(entry.column(place)).filter(is_known).map(<[u8]>::to_vec)).collect()
    }

    /// Shows `warnings` the values that the lookups hide.
    pub(crate) fn inspect(&self, allowed: &KeyRange, warnings: &mut Warnings) {
        let locked = lock(&self.indexes);
        for lookup in self.access.iter().chain(self.narrowed.iter().flat_map(|(other, _)| other)) {
            lookup.inspect(&locked[lookup.index], allowed, warnings);
        }
    }

    fn entries<'a>(&'a self, locked: &'a Locked<'_>, lookup: &Lookup) -> &'a Entries {
        self.narrowed.as_ref().map_or(&locked[lookup.index], |(_, entries)| entries)
    }
}

/// The first `limit` keys with a prefix that follow `after`, and that the indexes propose for a filter. `None` if no index
/// serves the filter.
pub fn proposed_keys(
    indexes: Vec<Arc<Index>>,
    filter: &Filter,
    prefix: &Bytes,
    after: Option<&[u8]>,
    limit: usize,
) -> Option<Vec<Bytes>> {
    let range = KeyRange { prefixes: vec![prefix.clone()], start: Bytes::new(), end: None };
    let plan = Plan::best(indexes, filter, &Order::default(), &range, false)?;
    Some(plan.keys(&[], &range, (after, false), limit))
}

/// Compares accesses by their entries. It counts only those of allowed keys, so its choice reveals no other.
struct Planner<'a> {
    indexes: &'a [Arc<Index>],
    entries: Locked<'a>,
    allowed: &'a KeyRange,
    counts: usize,
}

impl Planner<'_> {
    /// Returns [`Plan::access`] and [`Plan::narrowed`].
    fn choose(&mut self, filter: &Filter, sort: &[QueryPath]) -> Option<(Access, Option<(Access, Entries)>)> {
        self.indexes.first()?;
        let mut sorted = if sort.is_empty() { Vec::new() } else { self.lookups(filter.tests(), sort) };
        let most = sorted.iter().map(|lookup| lookup.sorted).fold(1, usize::max);
        sorted.retain(|lookup| lookup.sorted == most);
        if let Some(at) = sorted.iter().position(|lookup| lookup.serves(filter)) {
            return Some((vec![sorted.swap_remove(at)], None));
        }
        let selective = self.selective(filter, &[]);
        let Some(access) = self.smallest(sorted.into_iter().map(|lookup| vec![lookup]).collect()) else {
            return selective.map(|access| (access, None));
        };
        let narrowed = selective.and_then(|other| self.narrow(&access, &other).map(|entries| (other, entries)));
        Some((access, narrowed))
    }

    /// The access with the fewest entries. `outer` are the conditions around an alternative.
    fn selective(&mut self, filter: &Filter, outer: &[(QueryPath, Test)]) -> Option<Access> {
        // Each alternative has its own copy of these.
        let is_small = |(_, test): &&(QueryPath, Test)| matches!(test, Test::OneOf(keys) if keys.len() == 1 && keys[0].len() <= STEM_BYTES_MAX);
        let tests: Vec<_> = outer.iter().filter(is_small).chain(filter.tests()).cloned().collect();
        let mut lookups = self.lookups(&tests, &[]);
        lookups.retain(|lookup| !lookup.tests.is_empty());
        if let Some(at) = lookups.iter().position(|lookup| outer.is_empty() && lookup.serves(filter)) {
            return Some(vec![lookups.swap_remove(at)]);
        }
        let mut accesses: Vec<Access> = lookups.into_iter().map(|lookup| vec![lookup]).collect();
        for choice in filter.choices() {
            let parts: Option<Vec<Access>> = choice.iter().map(|one| self.selective(one, &tests)).collect();
            accesses.extend(parts.map(|parts| parts.into_iter().flatten().collect()));
        }
        let [.., limit] = COUNTED;
        accesses.retain(|access| access.len() <= WIDE_LOOKUPS_MAX || self.sample(access, limit).len() < limit);
        self.smallest(accesses)
    }

    /// One for each index whose first path the query has, with the best rank first.
    fn lookups(&self, tests: &[(QueryPath, Test)], sort: &[QueryPath]) -> Vec<Lookup> {
        let is_named = |first: &QueryPath| sort.first() == Some(first) || tests.iter().any(|(path, _)| path == first);
        let named = self.indexes.iter().enumerate().filter(|(_, index)| is_named(&index.paths[0]));
        let mut lookups: Vec<Lookup> = named.map(|(at, index)| Lookup::new(at, &index.paths, tests, sort)).collect();
        lookups.sort_by_key(|lookup| std::cmp::Reverse(lookup.rank()));
        lookups
    }

    /// The first wins a tie.
    fn smallest(&mut self, mut accesses: Vec<Access>) -> Option<Access> {
        for limit in COUNTED {
            if accesses.len() < 2 || self.counts > COUNTS_MAX {
                break;
            }
            self.counts += accesses.len();
            let (count, at) = accesses.iter().map(|access| self.sample(access, limit).len()).zip(0..).min()?;
            if count < limit {
                return Some(accesses.swap_remove(at));
            }
        }
        accesses.into_iter().next()
    }

    /// The entries that the index of the sort has for the keys of another access, if those are few.
    fn narrow(&self, sorted: &Access, other: &Access) -> Option<Entries> {
        let [.., limit] = COUNTED;
        let few = self.sample(other, limit);
        let many = NARROWING_FACTOR * few.len();
        if few.len() == limit || self.sample(sorted, many + 1).len() <= many {
            return None;
        }
        let mut entries = Entries::default();
        for key in few.into_iter().map(Entry::key).collect::<BTreeSet<_>>() {
            self.entries[sorted[0].index].of_key(key).for_each(|entry| entries.insert(entry.clone()));
        }
        Some(entries)
    }

    fn sample(&self, access: &Access, limit: usize) -> Vec<&Entry> {
        let parts = access.iter().flat_map(|lookup| lookup.sample(&self.entries[lookup.index], self.allowed, limit));
        parts.take(limit).collect()
    }
}

fn lock(indexes: &[Arc<Index>]) -> Locked<'_> {
    indexes.iter().map(|index| index.entries.read()).collect()
}

/// The first index that has a path, and the path's place in it.
fn place_of(indexes: &[Arc<Index>], path: &QueryPath) -> Option<(usize, usize)> {
    indexes.iter().enumerate().find_map(|(at, index)| Some((at, index.paths.iter().position(|own| own == path)?)))
}

/// The result of a test for the values that have a column.
fn decide_column(test: &Test, own: &[u8]) -> Option<bool> {
    let may_be = |key: &Vec<u8>| key.starts_with(stem(own)) && column(key) == own;
    let is_open = match test {
        _ if own.len() <= STEM_BYTES_MAX => return test.decide(own),
        Test::OneOf(keys) | Test::NoneOf(keys) => keys.iter().any(may_be),
        Test::Other(key) => may_be(key),
        Test::Within(range) => range.start.starts_with(stem(own)) || range.end.starts_with(stem(own)),
        _ => true,
    };
    (!is_open).then(|| test.holds(stem(own)))
}
