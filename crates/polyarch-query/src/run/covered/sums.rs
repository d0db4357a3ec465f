//! What the entries of an index add to totals or to a report. The tally of documents is the oracle of its tests.

use std::collections::BTreeMap;

use polyarch_crdt::decimal::Decimal;
use polyarch_crdt::document::{self, ValueType};
use polyarch_crdt::query::{
    ABSENT, Period, QueryPath, Spelling, Test, Zone, amount_of_key, kind, millionths_of_key, string_of_key,
};
use polyarch_model::api::Refusal;
use polyarch_model::api::query::{Aggregate, Measured, ReportRow};
use polyarch_model::model::index::INDEX_PATHS_MAX;
use serde_json::Value;

use crate::index::{Entry, Flags, STEM_BYTES_MAX, first_column};
use crate::report::table::{Table, combine, initial};
use crate::selection::Selection;
use crate::warnings::{Usage, Warnings, is_quiet};

/// The groups after which they are added to the table, which enforces the limits.
const GROUPS_MAX: usize = 4_096;
const RECENT_LEN: usize = 256;
/// The length of `2026-03-01` and of `2026-03-01T09`.
const DATE_BYTES: usize = 10;
const HOUR_BYTES: usize = 13;

/// What remains to be done for an entry.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Outcome {
    Done,
    NeedsDocument,
    /// A group of totals has the spelling of its first document, and this entry does not show its own.
    NeedsKeyOrder,
}

pub(super) struct Sums {
    columns: Columns,
    by: Vec<Grouping>,
    /// Each with the place of its column.
    measures: Vec<(Aggregate, QueryPath, usize)>,
    is_of_totals: bool,
    groups: Vec<Group>,
    /// The place of each group, by its columns and the names of its periods.
    places: BTreeMap<Vec<u8>, usize>,
    /// Some of those places by a hash, which spares most searches.
    recent: Vec<usize>,
    /// The buffers of one entry.
    id: Vec<u8>,
    amounts: Vec<Option<Amount>>,
    /// The flags and the columns of the last entry, and its group. Equal entries are adjacent.
    repeated: Option<(Flags, Option<usize>)>,
    repeated_columns: Vec<u8>,
}

/// The paths of the index, each with whether a value was seen.
struct Columns(Vec<(String, bool)>);

struct Grouping {
    path: QueryPath,
    place: usize,
    period: Option<Period>,
    /// The beginning of the last time's key, and the name of its period.
    named: (Vec<u8>, Option<String>),
}

struct Group {
    id: Vec<u8>,
    /// The order key of a group of totals.
    key: Vec<u8>,
    /// A group of totals has none if its documents have none.
    values: Vec<Value>,
    count: u64,
    measures: Vec<Partial>,
}

enum Amount {
    Millionths(i64),
    Other(Decimal),
}

/// A measure so far. Most numbers need no arithmetic of decimals.
struct Partial {
    /// The sum, the least or the greatest of that many numbers.
    millionths: i128,
    len: u64,
    others: Measured,
}

/// The columns of an entry.
struct Row<'a> {
    flags: Flags,
    columns: [&'a [u8]; INDEX_PATHS_MAX],
}

impl Sums {
    /// `None` unless an index with these paths has one entry for each document, and all paths of the selection.
    pub(super) fn new(paths: &[QueryPath], selection: &Selection) -> Option<Self> {
        let columns = Columns(paths.iter().map(|path| (path.as_str().to_owned(), false)).collect());
        let filter = &selection.filter;
        let has_all = !filter.has_test(&|path, _| columns.place(path).is_none());
        if paths.iter().any(QueryPath::has_wildcard) || !has_all || filter.decide(&mut |_, _| Some(true)).is_none() {
            return None;
        }
        let report = selection.report.as_ref()?;
        let mut by = Vec::new();
        for (path, period) in &report.by {
            let place = columns.place(path)?;
            by.push(Grouping { path: path.clone(), place, period: *period, named: Default::default() });
        }
        let mut measures = Vec::new();
        for (function, path) in report.measures() {
            // The least and the greatest time are returned as they are spelled.
            let place = columns.place(path).filter(|_| path.value_type().is_none_or(ValueType::is_numeric))?;
            measures.push((function, path.clone(), place));
        }
        Some(Self {
            columns,
            by,
            measures,
            is_of_totals: report.is_of_totals,
            groups: Vec::new(),
            places: BTreeMap::new(),
            recent: vec![0; RECENT_LEN],
            id: Vec::new(),
            amounts: Vec::new(),
            repeated: None,
            repeated_columns: Vec::new(),
        })
    }

    #[inline]
    pub(super) fn add(&mut self, entry: &Entry, selection: &Selection, warnings: &mut Warnings) -> Outcome {
        let (flags, columns, _) = entry.parts();
        let group = match self.repeated {
            Some((same, group)) if same == flags && *self.repeated_columns == *columns => group,
            _ => match self.examine(flags, columns, selection, warnings) {
                Ok(group) => group,
                Err(outcome) => return outcome,
            },
        };
        if let Some(group) = group.map(|place| &mut self.groups[place]) {
            group.count += 1;
            for ((partial, amount), (function, ..)) in group.measures.iter_mut().zip(&self.amounts).zip(&self.measures)
            {
                partial.add(*function, amount.as_ref());
            }
        }
        Outcome::Done
    }

    /// The columns of the last entry, if it was regular and further such entries only need counting.
    pub(super) fn repeated_columns(&self) -> Option<&[u8]> {
        let is_counted = self.measures.is_empty() && self.repeated.is_some_and(|(flags, _)| flags == Flags::default());
        is_counted.then_some(&self.repeated_columns)
    }

    /// Counts that many such entries.
    pub(super) fn repeat(&mut self, count: u64) {
        if let Some((_, Some(place))) = self.repeated {
            self.groups[place].count += count;
        }
    }

    /// Finds the group of an entry that matches, and its amounts.
    fn examine(
        &mut self,
        flags: Flags,
        columns: &[u8],
        selection: &Selection,
        warnings: &mut Warnings,
    ) -> Result<Option<usize>, Outcome> {
        self.repeated = None;
        let row = Row::of(flags, columns);
        let matches = if flags.is_uncertain { None } else { self.matches(&row, selection, warnings) };
        let is_spelled = |one: &Grouping| {
            matches!(flags.spelling(one.place), Spelling::Exact | Spelling::Date)
                && row.column(one.place, &one.path).is_some()
        };
        if self.is_of_totals && matches != Some(false) && !self.by.iter().all(is_spelled) {
            return Err(Outcome::NeedsKeyOrder);
        }
        let mut group = None;
        if matches.ok_or(Outcome::NeedsDocument)? {
            let zone = selection.report.as_ref().and_then(|report| report.zone.as_ref());
            self.read_amounts(&row, warnings).ok_or(Outcome::NeedsDocument)?;
            group = Some(self.group(&row, zone, warnings).ok_or(Outcome::NeedsDocument)?);
        }
        // A warning counts the documents without a path, until one has it.
        if !self.columns.0.iter().zip(row.columns).any(|((_, is_seen), column)| !is_seen && column == ABSENT) {
            self.repeated = Some((flags, group));
            columns.clone_into(&mut self.repeated_columns);
        }
        Ok(group)
    }

    fn matches(&mut self, row: &Row<'_>, selection: &Selection, warnings: &mut Warnings) -> Option<bool> {
        let has_zone = selection.has_zone();
        let mut has_warning = false;
        let matches = selection.filter.decide(&mut |path: &QueryPath, test: &Test| {
            let place = self.columns.place(path)?;
            let column = row.column(place, path)?;
            if !test.is_about_presence() {
                self.columns.observe(place, path, Usage::Test(test), column, warnings);
            }
            if column == ABSENT {
                return Some(test.holds(ABSENT));
            }
            let holds = test.decide_spelled(column, row.flags.spelling(place));
            has_warning |=
                !is_quiet(path, test, column, has_zone) || (holds.is_none() && matches!(test, Test::During(_)));
            holds.map(|holds| holds && !test.excludes_misfit(path, column))
        });
        matches.filter(|_| !has_warning)
    }

    fn read_amounts(&mut self, row: &Row<'_>, warnings: &mut Warnings) -> Option<()> {
        self.amounts.clear();
        for (_, path, place) in &self.measures {
            let column = row.column(*place, path)?;
            self.amounts.push(match column[0] {
                kind::NUMBER => Some(Amount::of(column)?),
                ..=kind::NULL => None,
                _ => return None,
            });
            self.columns.observe(*place, path, Usage::Group, column, warnings);
        }
        Some(())
    }

    fn group(&mut self, row: &Row<'_>, zone: Option<&Zone>, warnings: &mut Warnings) -> Option<usize> {
        self.id.clear();
        for one in &mut self.by {
            let column = row.column(one.place, &one.path)?;
            let spelling = row.flags.spelling(one.place);
            if one.period.is_some() && column[0] > kind::NULL {
                self.id.extend_from_slice(one.period_of(column, spelling, zone)?.as_bytes());
                self.id.push(0);
            } else if matches!(spelling, Spelling::Exact | Spelling::Date) {
                self.id.extend_from_slice(column);
            } else {
                return None;
            }
            self.columns.observe(one.place, &one.path, Usage::Group, column, warnings);
        }
        let hash = self.id.iter().fold(0_usize, |hash, byte| hash.wrapping_mul(31).wrapping_add(usize::from(*byte)));
        let recent = &mut self.recent[hash % RECENT_LEN];
        if self.groups.get(*recent).is_some_and(|group| group.id == self.id) {
            return Some(*recent);
        }
        if let Some(place) = self.places.get(&self.id) {
            *recent = *place;
            return Some(*place);
        }
        let mut values = Vec::new();
        for one in &self.by {
            match (row.columns[one.place], one.period) {
                (ABSENT, _) if self.is_of_totals => {}
                (ABSENT | [kind::NULL], _) => values.push(Value::Null),
                (_, Some(_)) => values.push(one.named.1.clone()?.into()),
                (column, None) => values.push(row.flags.spelling(one.place).value(column)?),
            }
        }
        let key = self.by.first().map_or(ABSENT, |one| row.columns[one.place]).to_vec();
        let partial =
            |(function, ..): &(Aggregate, _, _)| Partial { millionths: 0, len: 0, others: initial(*function) };
        self.groups.push(Group {
            id: self.id.clone(),
            key,
            values,
            count: 0,
            measures: self.measures.iter().map(partial).collect(),
        });
        self.places.insert(self.id.clone(), self.groups.len() - 1);
        Some(self.groups.len() - 1)
    }

    pub(super) fn is_full(&self) -> bool {
        self.groups.len() >= GROUPS_MAX
    }

    /// Moves its groups into a table.
    pub(super) fn flush(&mut self, table: &mut Table) -> Result<(), Refusal> {
        self.places.clear();
        self.repeated = None;
        for Group { key, values, count, measures, .. } in self.groups.drain(..) {
            let mut row = ReportRow::default();
            row.group = values.iter().map(document::text).collect();
            row.count = count;
            let functions = self.measures.iter().map(|(function, ..)| *function);
            row.values = measures.into_iter().zip(functions).map(|(one, function)| one.finish(function)).collect();
            table.add_at(if self.is_of_totals { key } else { table.key(&values) }, row)?;
        }
        Ok(())
    }
}

impl Columns {
    #[inline]
    fn place(&self, path: &QueryPath) -> Option<usize> {
        self.0.iter().position(|(own, _)| own == path.as_str())
    }

    /// Records whether a path has a value. That matters only until one is found.
    #[inline]
    fn observe(&mut self, place: usize, path: &QueryPath, usage: Usage<'_>, column: &[u8], warnings: &mut Warnings) {
        match &mut self.0[place].1 {
            true => {}
            false if column == ABSENT => warnings.observe(path, usage, ABSENT),
            is_seen => {
                *is_seen = true;
                warnings.confirm(path);
            }
        }
    }
}

impl<'a> Row<'a> {
    #[inline]
    fn of(flags: Flags, mut rest: &'a [u8]) -> Self {
        let columns = std::array::from_fn(|_| {
            let column = first_column(rest);
            rest = &rest[column.len()..];
            column
        });
        Self { flags, columns }
    }

    /// The order key at a path, unless it is incomplete or a default replaces it.
    #[inline]
    fn column(&self, place: usize, path: &QueryPath) -> Option<&'a [u8]> {
        let column = self.columns[place];
        (column.len() <= STEM_BYTES_MAX && !(path.has_defaults() && column == ABSENT)).then_some(column)
    }
}

impl Grouping {
    /// The name of a time's period, unless it is no time or its offset can cause a warning.
    fn period_of(&mut self, column: &[u8], spelling: Spelling, zone: Option<&Zone>) -> Option<&str> {
        let period = self.period?;
        let is_typed = self.path.value_type() == Some(ValueType::Time) && self.path.fits_key(column);
        let len = match spelling {
            Spelling::Date => DATE_BYTES,
            Spelling::Utc => HOUR_BYTES,
            Spelling::Other if is_typed && (zone.is_some() || period == Period::Hour) => HOUR_BYTES,
            _ => return None,
        };
        let (start, name) = &mut self.named;
        if **start != column[..=len] {
            let text = string_of_key(column)?;
            let shared =
                if len == DATE_BYTES { period.of(&text[..len], zone) } else { period.of_hour(&text[..len], zone) };
            *start = if shared.is_some() { column[..=len].to_vec() } else { Vec::new() };
            *name = shared.or_else(|| period.of(&text, zone));
        }
        name.as_deref()
    }
}

impl Amount {
    #[inline]
    fn of(key: &[u8]) -> Option<Self> {
        millionths_of_key(key).map(Self::Millionths).or_else(|| amount_of_key(key).map(Self::Other))
    }
}

impl Partial {
    #[inline]
    fn add(&mut self, function: Aggregate, amount: Option<&Amount>) {
        match amount {
            None => {}
            Some(Amount::Other(number)) => combine(function, &mut self.others, measured(function, number.clone(), 1)),
            Some(Amount::Millionths(millionths)) => {
                let millionths = i128::from(*millionths);
                self.millionths = match function {
                    Aggregate::Min if self.len > 0 => self.millionths.min(millionths),
                    Aggregate::Max if self.len > 0 => self.millionths.max(millionths),
                    _ => self.millionths + millionths,
                };
                self.len += 1;
            }
        }
    }

    fn finish(mut self, function: Aggregate) -> Measured {
        if self.len > 0 {
            let number =
                Decimal::parse(format!("{}e-6", self.millionths).as_bytes()).expect("it has at most 39 digits");
            combine(function, &mut self.others, measured(function, number, self.len));
        }
        self.others
    }
}

/// The result of a function for some numbers.
fn measured(function: Aggregate, number: Decimal, len: u64) -> Measured {
    if function == Aggregate::Avg { Measured::Average(number, len) } else { Measured::Number(number) }
}
