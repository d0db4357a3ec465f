//! The documents that a query selects.

pub(crate) mod order;

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use polyarch_crdt::query::{ABSENT, Evaluation, Filter, Parser, QueryPath, Test, successor};
use polyarch_model::api::Refusal;
use polyarch_model::api::query::{PAGE_DOCUMENTS_MAX, Query, QueryFault, SKIP_MAX, WarningCause};
use polyarch_model::cluster::catalog::Catalog;
use polyarch_model::model::keyspace::KeyspaceId;

use crate::index::Entries;
use crate::report::Report;
use crate::report::table::Table;
use crate::report::tally::Tally;
use crate::run::cursor::{Cursor, invalid_cursor};
use crate::selection::order::Order;
use crate::warnings::{Usage, Warnings};

const FIELDS_MAX: usize = 256;

/// A checked query.
pub struct Selection {
    pub(crate) catalog: Arc<Catalog>,
    pub(crate) keyspace: KeyspaceId,
    pub(crate) range: KeyRange,
    pub(crate) filter: Filter,
    pub(crate) order: Order,
    pub(crate) fields: Vec<QueryPath>,
    /// What totals or a report compute.
    pub(crate) report: Option<Report>,
    /// Whether the entries of indexes can show all that a document adds to those.
    pub(crate) is_count: bool,
}

/// The keys that a query names and its client may read.
pub(crate) struct KeyRange {
    /// In order, and without overlaps.
    pub(crate) prefixes: Vec<Bytes>,
    pub(crate) start: Bytes,
    pub(crate) end: Option<Bytes>,
}

impl KeyRange {
    /// The keys of each prefix that follow `after` in a direction. `last` is the greatest key that exists.
    pub(crate) fn parts(&self, after: Option<&[u8]>, is_reverse: bool, last: &[u8]) -> Vec<Range<Vec<u8>>> {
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

    pub(crate) fn is_everything(&self) -> bool {
        self.start.is_empty() && self.end.is_none() && self.prefixes.first().is_some_and(Bytes::is_empty)
    }

    /// The number of entries that its keys have, up to a limit.
    pub(crate) fn count(&self, entries: &Entries, limit: usize) -> usize {
        if self.is_everything() {
            return entries.len().min(limit);
        }
        let parts = self.parts(None, false, entries.last_key());
        parts.iter().flat_map(|part| entries.of_keys(part, false)).take(limit).count()
    }

    pub(crate) fn contains(&self, key: &[u8]) -> bool {
        // With AVX-512, `memcmp` takes over 100 ns for an empty slice, whose address is not mapped.
        if self.is_everything() {
            return true;
        }
        let last = self.prefixes.partition_point(|prefix| **prefix <= *key).checked_sub(1);
        last.is_some_and(|last| key.starts_with(&self.prefixes[last]))
            && *self.start <= *key
            && self.end.as_deref().is_none_or(|end| key < end)
    }
}

impl Selection {
    /// Checks a query of a document keyspace. `prefixes` are those that it may read, as [`within`] returns them.
    ///
    /// # Errors
    /// If the query is invalid, or exceeds a limit.
    pub fn new(
        catalog: Arc<Catalog>,
        keyspace: KeyspaceId,
        query: &Query,
        prefixes: Vec<Bytes>,
    ) -> Result<Self, Refusal> {
        debug_assert!(prefixes.is_sorted_by(|one, next| one < next && !next.starts_with(one)));
        check_limits(query)?;
        let mut parser = Parser::new(catalog.declarations(keyspace), &query.options.defaults)?;
        let report = match (&query.report, &query.totals) {
            (Some(request), _) => Some(Report::new(request, &parser)?),
            (None, Some(totals)) => Some(Report::of_totals(totals, &parser)?),
            (None, None) => None,
        };
        parser.set_zone(report.as_ref().and_then(|report| report.zone.clone()));
        let filter = parser.filter(&query.conditions)?;
        let order = Order::of(query, &parser)?;
        let fields = query.options.fields.iter().map(|text| parser.path(text)).collect::<Result<_, _>>()?;
        let fault = if query.totals.is_some() && query.report.is_some() {
            "a query has either totals or a report"
        } else if query.is_aggregate() && (query.sort.is_some() || query.is_reverse || query.options.skip > 0) {
            "totals cannot be sorted or skipped; they are in the order of their groups"
        } else {
            let range = KeyRange { prefixes, start: query.start.clone(), end: query.end.clone() };
            let is_count = report.as_ref().is_some_and(|report| report.is_count(&filter));
            return Ok(Self { catalog, keyspace, range, filter, order, fields, report, is_count });
        };
        Err(QueryFault::Invalid.refusal(fault))
    }

    /// Its conditions.
    pub fn filter(&self) -> &Filter {
        &self.filter
    }

    /// Whether its positions descend.
    pub fn is_reverse(&self) -> bool {
        self.order.is_reverse
    }

    pub(crate) fn has_zone(&self) -> bool {
        self.report.as_ref().is_some_and(|report| report.zone.is_some())
    }

    pub(crate) fn matches(&self, document: &Evaluation<'_>, warnings: &mut Warnings) -> bool {
        self.filter.matches_observed(document, &mut |path, test, value, key| {
            warnings.observe(path, Usage::Test(test), key);
            if self.has_zone() {
                warnings.observe_in_zone(path, test, key);
            }
            if let (Test::During(periods), Some(value)) = (test, value)
                && periods.depends_on_zone(value, key)
            {
                warnings.add(path, WarningCause::TimeZone);
            }
        })
    }

    /// Adds a document to the totals or the report, and returns whether it matches.
    pub(crate) fn count(
        &self,
        document: &Evaluation<'_>,
        table: &mut Table,
        warnings: &mut Warnings,
    ) -> Result<bool, Refusal> {
        if !self.matches(document, warnings) {
            return Ok(false);
        }
        let report = self.report.as_ref().expect("a query with a table has a report");
        Tally { report, filter: &self.filter, document }.add_to(table, warnings)?;
        Ok(true)
    }

    /// The value by which a matching document is ordered. It is empty without a sort.
    pub fn sort_value(&self, document: &Evaluation<'_>) -> Option<Vec<u8>> {
        self.sort_value_observed(document, &mut Warnings::default())
    }

    pub(crate) fn sort_value_observed(&self, document: &Evaluation<'_>, warnings: &mut Warnings) -> Option<Vec<u8>> {
        if !self.matches(document, warnings) {
            return None;
        }
        let mut value = Vec::new();
        for (place, path) in self.order.paths.iter().enumerate() {
            let mut append = |key: &[u8]| {
                warnings.observe(path, Usage::Sort, key);
                // Rankings and cursors copy the value several times.
                if document.steps().take(2 * key.len()) {
                    value.extend(self.order.directed(place, key));
                }
                true
            };
            if !document.any_keyed(path, None, &mut |_, key| append(key)) {
                append(ABSENT);
            }
        }
        Some(value)
    }

    /// The types on which the content of a cursor depends. It is empty if there are none.
    pub(crate) fn types(&self) -> String {
        let totals = self.report.as_ref().filter(|report| report.is_of_totals);
        let report = self.report.as_ref().filter(|report| !report.is_of_totals);
        let summed = totals.into_iter().flat_map(Report::measures).map(|(_, path)| path);
        let tested = self.filter.tests().iter().map(|(path, _)| path);
        let declared = summed.chain(tested).filter(|path| self.is_declared(path));
        let paths = self.order.paths.iter().chain(self.totals_by()).chain(declared);
        let paths = paths.chain(report.into_iter().flat_map(Report::paths));
        let mut types: String =
            paths.filter_map(|path| Some(format!("{}={}", path.as_str(), path.value_type()?))).collect();
        // Release 0.9 adds all elements, so neither release may continue such totals of the other.
        if totals.is_some_and(|totals| totals.selects_elements(&self.filter)) {
            types.push('*');
        }
        // Release 0.7 reads a date as an instant, so it must not continue such totals.
        if self.filter.has_test(&|_, test| matches!(test, Test::During(_))) { types + "\0" } else { types }
    }

    /// The path of the groups of totals.
    pub(crate) fn totals_by(&self) -> Option<&QueryPath> {
        let totals = self.report.as_ref().filter(|report| report.is_of_totals)?;
        totals.by.first().map(|(path, _)| path)
    }

    fn is_declared(&self, path: &QueryPath) -> bool {
        self.catalog.declarations(self.keyspace).types.at(path.as_str()).is_some()
    }

    /// Reads the cursor of a query.
    pub(crate) fn cursor(&self, query: &Query) -> Result<Cursor, Refusal> {
        if let Some(request) = &query.report {
            let table = Table::new(request, self.catalog.declarations(self.keyspace));
            return Cursor::of_report(query, self.keyspace, &self.types(), table).ok_or_else(invalid_cursor);
        }
        let mut cursor = self.respelled_cursor(query)?;
        if let Some(totals) = &query.totals {
            cursor.table = Some(std::mem::take(&mut cursor.groups).into_table(totals.sum.is_some())?);
        }
        Ok(cursor)
    }

    /// A cursor of release 0.6 has other order keys for sums and for times in UTC.
    fn respelled_cursor(&self, query: &Query) -> Result<Cursor, Refusal> {
        let read = |types: &str| Cursor::of(query, self.keyspace, types);
        let path = match (&self.order.paths[..], self.totals_by()) {
            ([path], _) | (_, Some(path)) if !self.is_declared(path) && query.after.is_some() => path,
            _ => return read(&self.types()),
        };
        let Ok(mut cursor) = read("") else { return read(&self.types()) };
        if cursor.order_keys().all(|key| path.respelled(key).is_none()) {
            return Ok(cursor);
        }
        if self.totals_by().is_some() {
            return Err(invalid_cursor());
        }
        cursor.finished = None;
        cursor.ranking = None;
        if let Some(after) = &mut cursor.after
            && let Some(value) = path.respelled(&after.value)
        {
            after.value = value;
        }
        Ok(cursor)
    }
}

fn check_limits(query: &Query) -> Result<(), Refusal> {
    let cause = if !(1..=PAGE_DOCUMENTS_MAX).contains(&query.limit) {
        format!("the limit of a page or a view is from 1 to {PAGE_DOCUMENTS_MAX}")
    } else if query.options.skip > SKIP_MAX {
        format!("a query can skip at most {SKIP_MAX} documents; continue with the cursor of a page")
    } else if query.options.fields.len() > FIELDS_MAX {
        format!("a query can select at most {FIELDS_MAX} fields")
    } else {
        return Ok(());
    };
    Err(QueryFault::Limit.refusal(cause))
}

/// The intersections of prefixes with one other prefix.
pub fn within(prefixes: Vec<Bytes>, other: &Bytes) -> Vec<Bytes> {
    if prefixes.iter().any(|prefix| other.starts_with(prefix)) {
        return vec![other.clone()];
    }
    prefixes.into_iter().filter(|prefix| prefix.starts_with(other)).collect()
}
