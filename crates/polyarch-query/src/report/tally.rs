//! What one matching document adds to a report or to totals. Each of its values counts at most once in a group.

use std::collections::BTreeMap;

use bytes::Bytes;
use polyarch_crdt::document::{self, sums};
use polyarch_crdt::query::{ABSENT, Element, Evaluation, Filter, Period, QueryPath, kind, unix_nanos};
use polyarch_model::api::Refusal;
use polyarch_model::api::query::{Aggregate, Measured, ReportError, ReportRequest, ReportRow, WarningCause};
use serde_json::Value;

use super::table::{Table, combine, initial};
use super::{Measure, Report, shared_len};
use crate::warnings::{Usage, Warnings};

/// The steps that add one value to a row.
const VALUE_STEPS: usize = 12;

type Visit<'a> = dyn FnMut(&[Element<'_>], &mut Warnings) -> Result<(), Refusal> + 'a;

pub(crate) struct Tally<'a> {
    pub(crate) report: &'a Report,
    pub(crate) filter: &'a Filter,
    pub(crate) document: &'a Evaluation<'a>,
}

impl Tally<'_> {
    pub(crate) fn add_to(&self, table: &mut Table, warnings: &mut Warnings) -> Result<(), Refusal> {
        // For each group, the addresses of the last elements that were in it.
        let mut visited = BTreeMap::new();
        self.each(&self.report.lists, &[], warnings, &mut |chosen, warnings| {
            let (key, texts) = if self.report.is_of_totals {
                self.group_of_totals(table, chosen, warnings)
            } else {
                self.group(table, chosen, warnings)?
            };
            // The group already has the values of the document, and of this many of the chosen elements.
            let mut counted = None;
            if !self.report.lists.is_empty() {
                let addresses: Vec<_> = chosen.iter().map(|(_, value)| std::ptr::from_ref(*value)).collect();
                counted = visited.insert(key.clone(), addresses.clone()).map(|last| shared_len(&last, &addresses));
            }
            let mut row = ReportRow::default();
            row.group = texts;
            row.count = u64::from(counted.is_none());
            row.values.reserve_exact(self.report.measures.len());
            for measure in &self.report.measures {
                let shared = measure.shared.min(chosen.len());
                let is_new = counted.is_none_or(|counted| counted < shared);
                row.values.push(if is_new {
                    self.total(measure, &chosen[..shared], warnings)?
                } else {
                    Measured::Empty
                });
            }
            table.add_at(key, row)
        })
    }

    /// The key of the group of the chosen elements, and the JSON texts of its values.
    fn group(
        &self,
        table: &Table,
        chosen: &[Element<'_>],
        warnings: &mut Warnings,
    ) -> Result<(Vec<u8>, Vec<Bytes>), Refusal> {
        let mut values = Vec::new();
        let mut texts = Vec::new();
        for (path, period) in &self.report.by {
            let value = self.group_value(path, *period, chosen, warnings);
            let text = document::text(&value);
            if text.len() > ReportRequest::GROUP_BYTES_MAX {
                return Err(ReportError::GroupTooLong(path.as_str().to_owned()).into());
            }
            self.document.steps().take(VALUE_STEPS + text.len());
            texts.push(text);
            values.push(value);
        }
        Ok((table.key(&values), texts))
    }

    /// The same for totals. Only a new group with a value has a text.
    fn group_of_totals(&self, table: &Table, chosen: &[Element<'_>], warnings: &mut Warnings) -> (Vec<u8>, Vec<Bytes>) {
        let mut found = None;
        let mut texts = Vec::new();
        if let Some((path, _)) = self.report.by.first() {
            self.document.any_keyed(path, path.innermost(chosen, None), &mut |value, key| {
                if !table.has(key) {
                    texts.push(document::text(&document::normalized(value.clone())));
                }
                found = Some(key.to_vec());
                true
            });
            self.document.steps().take(VALUE_STEPS);
            warnings.observe(path, Usage::Group, found.as_deref().unwrap_or(ABSENT));
        }
        (found.unwrap_or_else(|| ABSENT.to_vec()), texts)
    }

    /// Visits each element of nested lists that meets the conditions, with the elements around it. If a list is empty,
    /// it visits those alone.
    fn each(
        &self,
        lists: &[QueryPath],
        chosen: &[Element<'_>],
        warnings: &mut Warnings,
        visit: &mut Visit<'_>,
    ) -> Result<(), Refusal> {
        let Some(list) = lists.get(chosen.len()) else { return visit(chosen, warnings) };
        let mut is_empty = true;
        let mut has_match = false;
        let mut result = Ok(());
        self.document.any(list, chosen.last().copied(), &mut |element| {
            is_empty = false;
            let chosen = [chosen, &[(list, element)]].concat();
            if self.filter.matches_elements(self.document, &chosen) {
                has_match = true;
                result = self.each(lists, &chosen, warnings, visit);
            }
            result.is_err()
        });
        if is_empty {
            return visit(chosen, warnings);
        }
        if !has_match {
            warnings.add(list, WarningCause::NoElement);
        }
        result
    }

    /// Converts the one value at a path, unless it is absent or null. `convert` also receives its order key.
    fn read<T>(
        &self,
        path: &QueryPath,
        chosen: &[Element<'_>],
        warnings: &mut Warnings,
        convert: impl Fn(&Value, &[u8], &mut Warnings) -> Option<T>,
    ) -> Option<T> {
        let mut result = None;
        let is_present = self.document.any_keyed(path, path.innermost(chosen, None), &mut |value, key| {
            warnings.confirm(path);
            if !value.is_null() {
                result = convert(value, key, warnings);
            }
            true
        });
        if !is_present {
            warnings.observe(path, Usage::Group, ABSENT);
        }
        result
    }

    fn group_value(
        &self,
        path: &QueryPath,
        period: Option<Period>,
        chosen: &[Element<'_>],
        warnings: &mut Warnings,
    ) -> Value {
        let zone = self.report.zone.as_ref();
        let value = self.read(path, chosen, warnings, |value, _, warnings| {
            let Some(period) = period else {
                if value.is_array() {
                    warnings.add(path, WarningCause::Array);
                }
                return Some(document::normalized(value.clone()));
            };
            let text = value.as_str().unwrap_or_default();
            let Some(name) = period.of(text, zone) else {
                warnings.add(path, WarningCause::NotATime);
                return None;
            };
            if zone.is_none() && period.differs_locally(text, &name) {
                warnings.add(path, WarningCause::MissingZone);
            }
            Some(name.into())
        });
        value.unwrap_or_default()
    }

    fn total(&self, measure: &Measure, chosen: &[Element<'_>], warnings: &mut Warnings) -> Result<Measured, Refusal> {
        let mut total = initial(measure.function);
        self.each(&measure.lists, chosen, warnings, &mut |chosen, warnings| {
            let value = self.read(&measure.path, chosen, warnings, |value, key, warnings| {
                let measured = measured(measure, value, key);
                if measured.is_none() {
                    warnings.observe(&measure.path, Usage::Sum, key);
                }
                measured
            });
            self.document.steps().take(VALUE_STEPS);
            combine(measure.function, &mut total, value.unwrap_or(Measured::Empty));
            Ok(())
        })?;
        Ok(total)
    }
}

/// The result of a measure for one value, if it takes such values.
fn measured(measure: &Measure, value: &Value, key: &[u8]) -> Option<Measured> {
    match (measure.function, key[0]) {
        _ if !measure.path.fits_key(key) => None,
        (Aggregate::Avg, kind::NUMBER) => sums::amount_of(value).map(|number| Measured::Average(number, 1)),
        (_, kind::NUMBER) => sums::amount_of(value).map(Measured::Number),
        (Aggregate::Min | Aggregate::Max, _) => {
            value.as_str().filter(|text| unix_nanos(text).is_some()).map(|text| Measured::Time(text.to_owned()))
        }
        _ => None,
    }
}
