//! The documents that a query selects.

use std::ops::Range;

use bytes::Bytes;
use polyarch_crdt::query::{ABSENT, Condition, Document, Filter, QueryPath, successor};
use polyarch_crdt::{FieldPath, Record, Sibling};
use polyarch_protocol::catalog::KeyspaceKind;
use polyarch_protocol::client::Refusal;
use polyarch_protocol::query::Query;

use super::cursor::Cursor;
use super::warnings::{Usage, Warnings};
use crate::service::merge::Merging;
use crate::service::reads::Found;

/// A checked query.
pub(super) struct Selection {
    pub(super) found: Found,
    pub(super) range: KeyRange,
    pub(super) filter: Filter,
    pub(super) sort: Option<QueryPath>,
    pub(super) sum: Option<QueryPath>,
    pub(super) by: Option<QueryPath>,
}

/// The keys that a query names and its client may read.
pub(super) struct KeyRange {
    /// In order, and without overlaps.
    pub(super) prefixes: Vec<Bytes>,
    pub(super) start: Bytes,
    pub(super) end: Option<Bytes>,
}

impl KeyRange {
    /// The keys of each prefix that follow `after` in a direction. `last` is the greatest key that exists.
    pub(super) fn parts(&self, after: Option<&[u8]>, is_reverse: bool, last: &[u8]) -> Vec<Range<Vec<u8>>> {
        let next = |key: &[u8]| [key, &[0]].concat();
        let start = after.filter(|_| !is_reverse).map(next).unwrap_or_default().max(self.start.to_vec());
        let ends = after.filter(|_| is_reverse).into_iter().chain(self.end.as_deref());
        let end = ends.map(<[u8]>::to_vec).fold(next(last), Ord::min);
        let part = |prefix: &Bytes| {
            let own_end = prefix.iter().any(|byte| *byte < u8::MAX).then(|| successor(prefix));
            prefix.to_vec().max(start.clone())..own_end.into_iter().fold(end.clone(), Ord::min)
        };
        let mut parts: Vec<_> = self.prefixes.iter().map(part).collect();
        if is_reverse {
            parts.reverse();
        }
        parts
    }

    pub(super) fn contains(&self, key: &[u8]) -> bool {
        let last = self.prefixes.partition_point(|prefix| **prefix <= *key).checked_sub(1);
        last.is_some_and(|last| key.starts_with(&self.prefixes[last]))
            && *self.start <= *key
            && self.end.as_deref().is_none_or(|end| key < end)
    }
}

impl Selection {
    pub(super) fn new(found: Found, query: &Query, prefixes: Vec<Bytes>) -> Result<Self, Refusal> {
        let filter = parse_filter(&found, &query.keyspace, &query.conditions)?;
        let path = |text: Option<&String>| {
            let parsed =
                text.map(|text| QueryPath::parse(text).map(|path| path.typed(found.declarations()))).transpose();
            parsed.map_err(|error| Refusal::Malformed(error.to_string()))
        };
        let sort = path(query.sort.as_ref())?;
        let sum = path(query.totals.as_ref().and_then(|totals| totals.sum.as_ref()))?;
        let by = path(query.totals.as_ref().and_then(|totals| totals.by.as_ref()))?;
        let has_wildcard = |path: &Option<QueryPath>| path.as_ref().is_some_and(QueryPath::has_wildcard);
        let fault = if has_wildcard(&sort) {
            "the path of a sort cannot have `*`, because a document needs one value to be sorted by"
        } else if has_wildcard(&sum) && has_wildcard(&by) {
            "the paths of a sum and of its groups cannot both have `*`, because each group would get the whole sum"
        } else if query.totals.is_some() && (sort.is_some() || query.is_reverse) {
            "totals cannot be sorted; they are in the order of their groups"
        } else {
            let range = KeyRange { prefixes, start: query.start.clone(), end: query.end.clone() };
            return Ok(Self { found, range, filter, sort, sum, by });
        };
        Err(Refusal::Malformed(fault.to_owned()))
    }

    pub(super) fn matches(&self, document: Document<'_>, warnings: &mut Warnings) -> bool {
        self.filter.matches_observed(document, &mut |path, test, key| warnings.observe(path, Usage::Test(test), key))
    }

    /// The value by which a matching document is ordered. It is empty without a sort.
    pub(super) fn sort_value(&self, document: Document<'_>, warnings: &mut Warnings) -> Option<Vec<u8>> {
        if !self.matches(document, warnings) {
            return None;
        }
        let key_of = |path: &QueryPath| {
            let key = path.values(document).first().map_or_else(|| ABSENT.to_vec(), |value| path.key(value));
            warnings.observe(path, Usage::Sort, &key);
            key
        };
        Some(self.sort.as_ref().map(key_of).unwrap_or_default())
    }

    /// The types on which the content of a cursor depends. It is empty if there are none.
    pub(super) fn types(&self) -> String {
        let declared = self.sum.iter().filter(|path| self.found.declarations().types.at(path.as_str()).is_some());
        let paths = self.sort.iter().chain(&self.by).chain(declared);
        paths.filter_map(|path| Some(format!("{}={}", path.as_str(), path.value_type()?))).collect()
    }

    /// Reads the cursor of a query. One of release 0.6 has other order keys for sums and for times in UTC.
    pub(super) fn cursor(&self, query: &Query) -> Result<Cursor, Refusal> {
        let read = |types: &str| Cursor::of(query, self.found.keyspace, types);
        let Some(sort) = self.sort.as_ref().filter(|path| self.found.declarations().types.at(path.as_str()).is_none())
        else {
            return read(&self.types());
        };
        let Ok(mut cursor) = read("") else { return read(&self.types()) };
        let respelled = cursor.after.as_ref().and_then(|after| sort.respelled(&after.value));
        if respelled.is_some() || sort.value_type().is_some() {
            cursor.finished = None;
            cursor.ranking = None;
        }
        if let Some((after, value)) = cursor.after.as_mut().zip(respelled) {
            after.value = value;
        }
        Ok(cursor)
    }
}

/// Checks the conditions of a request for the keyspace `name`.
pub(in crate::service) fn parse_filter(found: &Found, name: &str, conditions: &[Condition]) -> Result<Filter, Refusal> {
    if found.kind != KeyspaceKind::Doc {
        return Err(Refusal::WrongKind { keyspace: name.to_owned(), kind: found.kind, action: "a query".to_owned() });
    }
    Filter::typed(conditions, found.declarations()).map_err(|error| Refusal::Malformed(error.to_string()))
}

/// Presents the records of a keyspace as reads see them.
#[derive(Clone, Copy)]
pub(in crate::service) struct Documents<'a> {
    pub(in crate::service) merging: &'a Merging,
    pub(in crate::service) found: &'a Found,
}

impl Documents<'_> {
    /// `visible` is a record without its expired values.
    pub(in crate::service) fn inspect<T>(self, visible: &Record, inspect: impl FnOnce(Document<'_>) -> T) -> T {
        let Found { catalog, keyspace, .. } = self.found;
        let merge = |path: &FieldPath, siblings: &[Sibling]| {
            self.merging.field(catalog, *keyspace, path, siblings).merged.into_value()
        };
        inspect(Document { kept: &self.found.declarations().required.split(visible).kept, merge: &merge })
    }
}

/// The intersections of prefixes with one other prefix.
pub(in crate::service) fn within(prefixes: Vec<Bytes>, other: &Bytes) -> Vec<Bytes> {
    if prefixes.iter().any(|prefix| other.starts_with(prefix)) {
        return vec![other.clone()];
    }
    prefixes.into_iter().filter(|prefix| prefix.starts_with(other)).collect()
}
