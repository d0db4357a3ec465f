//! What one document adds to totals.

use std::collections::BTreeMap;

use bytes::Bytes;
use polyarch_crdt::decimal::Decimal;
use polyarch_crdt::document::{self, sums};
use polyarch_crdt::query::{ABSENT, Evaluation, QueryPath, kind};
use polyarch_crdt::totals::Amount as _;
use polyarch_model::client::Refusal;
use polyarch_model::query::WarningCause;
use serde_json::Value;

use crate::report::table::{TOTALS_GROUPS_MAX as GROUPS_MAX, Table};
use crate::report::tally;
use crate::selection::Selection;
use crate::warnings::{Usage, Warnings};

/// The steps of one exact addition.
const ADDITION_STEPS: usize = 12;

/// Adds a document to its groups, and returns whether it matches.
pub(super) fn count(
    selection: &Selection,
    document: &Evaluation<'_>,
    table: &mut Table,
    warnings: &mut Warnings,
) -> Result<bool, Refusal> {
    if !selection.matches(document, warnings) {
        return Ok(false);
    }
    if let Some(report) = &selection.report {
        tally::Tally { report, filter: &selection.filter, document }.add_to(table, warnings)?;
        return Ok(true);
    }
    let mut tally = Tally { selection, document, warnings, totals: table, groups: BTreeMap::new(), numbers: 0 };
    if let Some(elements) = &selection.grouped_elements {
        document.any(elements, None, &mut |element| tally.add(Some((elements, element))));
    }
    if tally.groups.is_empty() {
        tally.add(None);
    }
    if let Some(path) = selection.sum.as_ref().filter(|_| selection.sums_tested_elements && tally.numbers > 1) {
        tally.warnings.add(path, WarningCause::AllElements);
    }
    for (key, (value, sum)) in tally.groups {
        table.add_total(key, value, 1, sum)?;
    }
    Ok(true)
}

struct Tally<'a> {
    selection: &'a Selection,
    document: &'a Evaluation<'a>,
    warnings: &'a mut Warnings,
    totals: &'a Table,
    /// The sum of each group by its order key, with the JSON text of a group that is new.
    groups: BTreeMap<Vec<u8>, (Option<Bytes>, Decimal)>,
    /// How many were added.
    numbers: usize,
}

impl Tally<'_> {
    /// Adds an element, or else the document. Returns whether there are too many groups.
    fn add(&mut self, element: Option<(&QueryPath, &Value)>) -> bool {
        let Self { selection, document, .. } = *self;
        let mut sum = Decimal::default();
        visit(document, selection.sum.as_ref(), element, (self.warnings, Usage::Sum), |value, key| {
            if let Some(amount) = value.filter(|_| key[0] == kind::NUMBER).and_then(sums::amount_of) {
                document.steps().take(ADDITION_STEPS);
                sum = sum.plus(&amount);
                self.numbers += 1;
            }
        });
        visit(document, selection.by.as_ref(), element, (self.warnings, Usage::Group), |value, key| {
            if let Some((_, earlier)) = self.groups.get_mut(key) {
                // A document with one value twice adds its sum once.
                if element.is_some() {
                    *earlier = earlier.plus(&sum);
                }
            } else if self.groups.len() <= GROUPS_MAX {
                let new = value.filter(|_| !self.totals.has(key));
                let text = new.map(|value| document::text(&document::normalized(value.clone())));
                self.groups.insert(key.to_vec(), (text, sum.clone()));
            }
        });
        self.groups.len() > GROUPS_MAX
    }
}

/// Visits each value at a path with its order key, or else its absence.
fn visit(
    document: &Evaluation<'_>,
    path: Option<&QueryPath>,
    element: Option<(&QueryPath, &Value)>,
    (warnings, usage): (&mut Warnings, Usage<'_>),
    mut visit: impl FnMut(Option<&Value>, &[u8]),
) {
    let Some(path) = path else { return visit(None, ABSENT) };
    let mut is_absent = true;
    document.any_keyed(path, element, &mut |value, key| {
        is_absent = false;
        warnings.observe(path, usage, key);
        visit(Some(value), key);
        false
    });
    if is_absent {
        warnings.observe(path, usage, ABSENT);
        visit(None, ABSENT);
    }
}
