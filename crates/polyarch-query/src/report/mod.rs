//! A checked report. `tally` adds one document to it, and `table` holds its groups.
//!
//! A report finds its documents as totals do. It then visits the elements under each `*`, and evaluates the filter
//! again as if each list had only the visited element.
//!
//! Documents, cursors and placements all add rows to the table, in any order. An average therefore travels as its sum
//! and count, and the largest groups are chosen only at the end. A period is identified by its local name, so no change
//! of the clocks can split it.

pub(crate) mod table;
pub(crate) mod tally;

use polyarch_crdt::query::{Parser, Period, QueryPath, Zone};
use polyarch_model::client::Refusal;
use polyarch_model::query::{Aggregate, ReportError, ReportRequest};

pub(crate) struct Report {
    pub(crate) zone: Option<Zone>,
    pub(crate) by: Vec<(QueryPath, Option<Period>)>,
    /// The nested lists whose elements have the values of the groups, from the outermost on. Each path ends with `*`.
    lists: Vec<QueryPath>,
    measures: Vec<Measure>,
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
        let mut report = Self { zone, by: Vec::new(), lists: Vec::new(), measures: Vec::new() };
        for (text, period) in request.by.iter().map(|text| Period::split(text)) {
            report.by.push((parser.path(text)?, period));
            let mut lists = lists_of(text, parser)?;
            let shared = shared_len(&report.lists, &lists);
            if let (Some(one), Some(other)) = (report.lists.get(shared), lists.get(shared)) {
                return Err(ReportError::SeparateLists(one.as_str().into(), other.as_str().into()).into());
            }
            report.lists.extend(lists.drain(shared..));
        }
        for (function, text) in &request.measures {
            let path = parser.path(text)?;
            let lists = lists_of(text, parser)?;
            let shared = shared_len(&report.lists, &lists);
            report.measures.push(Measure { function: *function, path, lists, shared });
        }
        Ok(report)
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
