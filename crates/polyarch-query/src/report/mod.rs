//! A checked report. `tally` adds one document to it, and `table` holds its groups.
//!
//! In each matching document, a report visits the elements under each `*`, and evaluates the filter again as if each
//! list had only the visited element.
//!
//! Totals are a report with at most one sum and one path of groups. Only the form of their groups differs: absent values
//! are apart from null, and the table has the limits and the cursor of totals.
//!
//! Documents, cursors and placements all add rows to the table, in any order. An average therefore travels as its sum
//! and count, and the largest groups are chosen only at the end. A period is identified by its local name, so no change
//! of the clocks can split it.

pub(crate) mod table;
pub(crate) mod tally;

use polyarch_crdt::document::is_within;
use polyarch_crdt::query::{Filter, Parser, Period, QueryPath, Zone};
use polyarch_model::api::Refusal;
use polyarch_model::api::query::{Aggregate, ReportError, ReportRequest, Totals};

#[derive(Default)]
pub(crate) struct Report {
    pub(crate) zone: Option<Zone>,
    pub(crate) by: Vec<(QueryPath, Option<Period>)>,
    /// The nested lists whose elements have the values of the groups, from the outermost on. Each path ends with `*`.
    lists: Vec<QueryPath>,
    measures: Vec<Measure>,
    pub(crate) is_of_totals: bool,
}

struct Measure {
    function: Aggregate,
    path: QueryPath,
    lists: Vec<QueryPath>,
    /// How many of its lists are also those of the groups.
    shared: usize,
}

impl Report {
    pub(crate) fn new(request: &ReportRequest, parser: &Parser<'_>) -> Result<Self, Refusal> {
        if request.by.len() > ReportRequest::BY_MAX || request.measures.len() > ReportRequest::MEASURES_MAX {
            return Err(ReportError::TooManyPaths.into());
        }
        if request.top.is_some_and(|top| top == 0 || request.by.is_empty()) {
            return Err(ReportError::InvalidTop.into());
        }
        let zone = request.zone.as_deref().map(zone_named).transpose()?;
        let mut report = Self { zone, ..Self::default() };
        for (text, period) in request.by.iter().map(|text| Period::split(text)) {
            report.add_grouping(text, period, parser)?;
        }
        for (function, text) in &request.measures {
            report.add_measure(*function, text, parser)?;
        }
        Ok(report)
    }

    pub(crate) fn of_totals(totals: &Totals, parser: &Parser<'_>) -> Result<Self, Refusal> {
        let mut report = Self { is_of_totals: true, ..Self::default() };
        if let Some(text) = &totals.by {
            report.add_grouping(text, None, parser)?;
        }
        if let Some(text) = &totals.sum {
            report.add_measure(Aggregate::Sum, text, parser)?;
        }
        Ok(report)
    }

    fn add_grouping(&mut self, text: &str, period: Option<Period>, parser: &Parser<'_>) -> Result<(), Refusal> {
        debug_assert!(self.measures.is_empty(), "a measure refers to the lists of all groups");
        self.by.push((parser.path(text)?, period));
        let mut lists = lists_of(text, parser)?;
        let shared = shared_len(&self.lists, &lists);
        if let (Some(one), Some(other)) = (self.lists.get(shared), lists.get(shared)) {
            return Err(ReportError::SeparateLists(one.as_str().into(), other.as_str().into()).into());
        }
        self.lists.extend(lists.drain(shared..));
        Ok(())
    }

    fn add_measure(&mut self, function: Aggregate, text: &str, parser: &Parser<'_>) -> Result<(), Refusal> {
        let path = parser.path(text)?;
        let lists = lists_of(text, parser)?;
        let shared = shared_len(&self.lists, &lists);
        self.measures.push(Measure { function, path, lists, shared });
        Ok(())
    }

    /// Whether a condition can leave out some of the elements that it groups or measures.
    pub(crate) fn selects_elements(&self, filter: &Filter) -> bool {
        let mut lists = self.lists.iter().chain(self.measures.iter().flat_map(|measure| &measure.lists));
        lists.any(|list| filter.has_test(&|path, _| is_within(path.as_str(), list.as_str())))
    }

    /// Whether it only counts documents, in groups that the entries of an index can show.
    pub(crate) fn is_count(&self, filter: &Filter) -> bool {
        let has_plain_groups = match (&self.by[..], &self.lists[..]) {
            ([], _) => true,
            ([_], []) => self.is_of_totals,
            // An index has an entry for each element of `/tags/*`, but none for an element without `/items/*/sku`.
            ([(path, _)], [list]) => self.is_of_totals && path.as_str() == list.as_str(),
            _ => false,
        };
        // The warnings about a zone need the documents.
        has_plain_groups && self.measures.is_empty() && self.zone.is_none() && !self.selects_elements(filter)
    }

    pub(crate) fn measures(&self) -> impl Iterator<Item = (Aggregate, &QueryPath)> {
        self.measures.iter().map(|measure| (measure.function, &measure.path))
    }

    pub(crate) fn paths(&self) -> impl Iterator<Item = &QueryPath> {
        self.by.iter().map(|(path, _)| path).chain(self.measures.iter().map(|measure| &measure.path))
    }
}

fn zone_named(name: &str) -> Result<Zone, ReportError> {
    let zone = (name.len() <= ReportRequest::ZONE_BYTES_MAX).then_some(name).and_then(Zone::named);
    zone.ok_or_else(|| ReportError::UnknownZone(name.chars().take(ReportRequest::ZONE_BYTES_MAX).collect()))
}

/// The beginnings of a path that end with `*`.
fn lists_of(path: &str, parser: &Parser<'_>) -> Result<Vec<QueryPath>, Refusal> {
    let names: Vec<&str> = path.split('/').collect();
    let mut lists = Vec::new();
    for end in (0..names.len()).filter(|at| names[*at] == "*") {
        if lists.len() == ReportRequest::WILDCARDS_MAX {
            return Err(ReportError::TooManyWildcards(path.to_owned()).into());
        }
        lists.push(parser.path(&names[..=end].join("/"))?);
    }
    Ok(lists)
}

fn shared_len<T: PartialEq>(one: &[T], other: &[T]) -> usize {
    one.iter().zip(other).take_while(|(one, other)| one == other).count()
}
