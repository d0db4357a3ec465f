//! The evaluation of a guard's conditions on one version of a document. In doubt, a condition holds.

use serde_json::Value;

use super::conditions::filter;
use super::difference::{overlaps, values_at};
use super::transition::{Version, document_of};
use crate::document::{Declarations, ValueType, is_within};
use crate::query::text::{Clause, Leaf};
use crate::query::{DocumentSource, Evaluation, Filter, QueryPath, Test};
use crate::{FieldPath, Record, Sibling};

/// A version of a document, as the conditions of one login see it.
#[derive(Clone, Copy)]
pub(super) struct Reading<'a> {
    pub(super) version: &'a Version<'a>,
    pub(super) declarations: &'a Declarations,
    pub(super) subject: &'a str,
    /// Whether the values count that an open conflict or a remnant hides.
    pub(super) counts_hidden: bool,
}

/// The element for which a `*` stands.
#[derive(Clone, Copy)]
pub(super) struct Bound<'a> {
    pub(super) path: &'a str,
    pub(super) value: &'a Value,
}

/// A clause whose parts are evaluated as far as they depend on no element.
pub(super) enum Check<'a> {
    Known(bool),
    Leaf {
        elements: &'a QueryPath,
        filter: Filter,
        /// The fields with a hidden value for which it holds.
        hidden: Vec<&'a FieldPath>,
    },
    Any(Vec<Vec<Check<'a>>>),
    /// The names lead from the bound element to its own elements.
    Element(&'a [String], Vec<Check<'a>>),
}

impl<'a> Reading<'a> {
    /// One check for each clause. `elements` is the path whose last `*` will be bound.
    pub(super) fn checks(self, clauses: &'a [Clause], elements: Option<&'a QueryPath>) -> Vec<Check<'a>> {
        clauses.iter().map(|clause| self.check(clause, elements)).collect()
    }

    /// Whether all checks hold. Without an element, none of those on an element does.
    pub(super) fn all_hold(self, checks: &[Check<'_>], bound: Option<Bound<'_>>) -> bool {
        checks.iter().all(|check| self.holds(check, bound))
    }

    pub(super) fn holds(self, check: &Check<'_>, bound: Option<Bound<'_>>) -> bool {
        match (check, bound) {
            (Check::Known(result), _) => *result,
            (Check::Any(groups), _) => groups.iter().any(|group| self.all_hold(group, bound)),
            (_, None) => false,
            (Check::Leaf { elements, filter, hidden }, Some(Bound { path, value })) => {
                let is_own = |field: &&FieldPath| is_within(field.as_str(), path) || is_within(path, field.as_str());
                hidden.iter().any(is_own) || in_doubt(|observe| filter.matches_element((elements, value), observe))
            }
            (Check::Element(names, inner), Some(Bound { path, value })) => {
                let elements = values_at(self.declarations, path, names, value);
                elements.iter().any(|(path, value)| self.all_hold(inner, Some(Bound { path, value })))
            }
        }
    }

    fn check(self, clause: &'a Clause, elements: Option<&'a QueryPath>) -> Check<'a> {
        let around = |path: &QueryPath| elements.filter(|above| path.names().starts_with(above.names()));
        match clause {
            Clause::Leaf(leaf) => self.check_leaf(leaf, around(&leaf.path)),
            Clause::Any(groups) => Check::Any(groups.iter().map(|group| self.checks(group, elements)).collect()),
            Clause::Element(path, inner) => {
                let inner = self.checks(inner, Some(path));
                // With `each = "/items/*"`, `/items has` is still about any element.
                if let Some(above) = around(path).filter(|above| above.names().len() < path.names().len()) {
                    return Check::Element(&path.names()[above.names().len()..], inner);
                }
                let document = self.version.shown().map(|value| Bound { path: "", value });
                Check::Known(self.holds(&Check::Element(path.names(), inner), document))
            }
        }
    }

    fn check_leaf(self, leaf: &'a Leaf, elements: Option<&'a QueryPath>) -> Check<'a> {
        let Some(filter) = self.filter(leaf) else { return Check::Known(true) };
        let mut hidden = Vec::new();
        for field in self.version.folded.fields().iter().filter(|_| self.counts_hidden) {
            let path = field.path();
            let holds = |sibling: &Sibling| may_match(&filter, &record_of(path, sibling.clone()));
            if overlaps(&leaf.path, path) && self.version.is_unsettled(path) && field.siblings().iter().any(holds) {
                hidden.push(path);
            }
        }
        match elements {
            Some(elements) => Check::Leaf { elements, filter, hidden },
            None => Check::Known(!hidden.is_empty() || may_match(&filter, &self.version.kept)),
        }
    }

    fn filter(self, leaf: &Leaf) -> Option<Filter> {
        let personal = leaf.with_subject(self.subject);
        let condition = personal.as_ref().unwrap_or(&leaf.condition);
        // As text, `Ada` would be the login `ada`.
        let is_exact = personal.is_some() && self.declarations.type_of(&condition.path) == Some(ValueType::Text);
        let typed = filter(condition, self.declarations).ok().filter(|_| !is_exact);
        typed.or_else(|| filter(condition, &Declarations::NONE).ok())
    }
}

fn may_match(filter: &Filter, record: &Record) -> bool {
    let document = Evaluation::new(DocumentSource::Decoded(document_of(record)), usize::MAX);
    in_doubt(|observe| filter.matches_observed(&document, observe))
}

/// Unlike in a query, a value that cannot be ordered counts, or `"50"` would get around `/discount>20`.
fn in_doubt(matches: impl FnOnce(&mut dyn FnMut(&QueryPath, &Test, Option<&Value>, &[u8])) -> bool) -> bool {
    let mut is_unordered = false;
    let is_match = matches(&mut |_, test, value, key| {
        is_unordered |= test.is_range() && value.is_some_and(|value| !value.is_null()) && !test.compares(key[0]);
    });
    is_match || is_unordered
}

pub(super) fn record_of(path: &FieldPath, sibling: Sibling) -> Record {
    let mut record = Record::default();
    record.add_siblings(path, [sibling]);
    record
}
