//! What a context records about the declared forms and the remnants of a document, and the queries that writes need.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::{CausalContext, shown_hash};
use crate::decimal::Decimal;
use crate::document::sums::{self, Mark, Total};
use crate::document::{self, ArrayForm, Declarations, ShownDocument, Split, StoredForm, elements};
use crate::{Dot, FieldPath, Record};

/// The parts of a document that were not stored as leaves, or not returned.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Structure {
    pub(super) parts: BTreeMap<FieldPath, Part>,
    pub(super) remnants: BTreeSet<FieldPath>,
}

/// What a write needs to know about one field, in addition to its dots and its hash.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Part {
    /// An object that is stored as one value.
    Whole,
    /// An array that is stored by elements.
    Array(ArrayForm),
    /// The exact value of a number that the reading node declared as a sum.
    Number(Decimal),
    /// The position of an element.
    Position(Vec<u8>),
    /// The totals of a number.
    Totals(SeenTotals),
}

/// The totals of a number, as a read saw them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SeenTotals {
    /// The marks that reset them.
    pub(crate) marks: Vec<Mark>,
    /// Their value, if they were part of a remnant or conflicted with something that is not a number.
    pub(crate) conflicting: Option<(Dot, Decimal)>,
}

impl SeenTotals {
    /// The totals of a number in a record without expired values.
    pub(crate) fn of(record: &Record, split: &Split<'_>, number: &str) -> Self {
        let path = FieldPath::from(number);
        let totals = record.siblings(&sums::totals_field(number));
        let marks =
            totals.iter().filter_map(|one| Some(Mark { dot: one.dot, sum: sums::decode::<Total>(&one.value)?.sum }));
        // A number among the overwrites would have taken the changes.
        let stands_alone = split.kept.siblings(&path).len() > record.siblings(&path).len();
        let is_conflicting = stands_alone
            && (split.kept.siblings(&path).len() > 1 || document::has_conflicting_shape(&split.kept, &path));
        let omitted = split.remnants.iter().find_map(|remnant| sums::folded_number(&remnant.values, &path));
        let value = omitted.or_else(|| sums::folded_number(&split.kept, &path).filter(|_| is_conflicting));
        let conflicting = value.and_then(|value| {
            let (_, latest) = sums::changes(record, number).iter().map(|(total, _)| (total.hlc, total.dot)).max()?;
            Some((latest, Decimal::of_json(&value)))
        });
        Self { marks: marks.collect(), conflicting }
    }
}

impl CausalContext {
    /// Adds what the client read of a document: `shown`, which is assembled from the `split` of `record`.
    #[must_use]
    pub fn with_read(
        mut self,
        declarations: &Declarations,
        record: &Record,
        split: &Split<'_>,
        shown: Option<&ShownDocument>,
    ) -> Self {
        let Structure { parts, remnants } = &mut self.structure;
        remnants.extend(split.remnants.iter().map(|remnant| remnant.path.clone()));
        for (number, totals) in sums::all_totals(record) {
            parts.insert(totals.path().clone(), Part::Totals(SeenTotals::of(record, split, number)));
        }
        for (element, position) in elements::positions(record) {
            parts.insert(elements::position_field(element), Part::Position(position.to_vec()));
        }
        let Some(shown) = shown else { return self };
        for (path, value) in shown.leaves() {
            let part = match (shown.forms.get(&path), value) {
                (Some(StoredForm::Whole), _) => Some(Part::Whole),
                (Some(StoredForm::Elements(form, _)), _) => Some(Part::Array(form.clone())),
                (None, Value::Number(_) | Value::String(_)) if declarations.is_sum(path.as_str()) => {
                    split.exact_sum(path.as_str(), value).map(Part::Number)
                }
                _ => None,
            };
            parts.extend(part.map(|part| (path.clone(), part)));
            self.shown.insert(path, shown_hash(&document::text(value)));
        }
        self
    }

    /// Whether the read had only leaves, and returned all of them.
    pub(crate) fn is_plain(&self) -> bool {
        let Structure { parts, remnants } = &self.structure;
        parts.is_empty() && remnants.is_empty()
    }

    pub(crate) fn remnants(&self) -> impl Iterator<Item = &FieldPath> {
        self.structure.remnants.iter()
    }

    /// Whether the client read an object at this path that is stored as one value.
    pub(crate) fn is_whole(&self, path: &str) -> bool {
        self.structure.parts.get(path) == Some(&Part::Whole)
    }

    /// The form of the array that the client read at a path, if it is stored by elements.
    pub(crate) fn array_form(&self, path: &str) -> Option<&ArrayForm> {
        if let Some(Part::Array(form)) = self.structure.parts.get(path) { Some(form) } else { None }
    }

    /// The paths of the whole objects, and of the arrays that are stored by elements.
    pub(crate) fn declared_paths(&self) -> impl Iterator<Item = &FieldPath> {
        let parts = self.structure.parts.iter();
        parts.filter(|(_, part)| matches!(part, Part::Whole | Part::Array(_))).map(|(path, _)| path)
    }

    /// Whether the client read a sum, a set, a list or a whole object below a path.
    pub(crate) fn has_forms_below(&self, path: &str) -> bool {
        entries_from(&self.structure.parts, [path, "/"].concat()).next().is_some()
    }

    /// The value of the sum that the client read at a path.
    pub(crate) fn number(&self, path: &str) -> Option<&Decimal> {
        if let Some(Part::Number(number)) = self.structure.parts.get(path) { Some(number) } else { None }
    }

    pub(crate) fn position(&self, element: &str) -> Option<&[u8]> {
        let part = self.structure.parts.get(&elements::position_field(element));
        if let Some(Part::Position(position)) = part { Some(position) } else { None }
    }

    /// The totals that the read saw, each with the path of its number.
    pub(crate) fn totals(&self) -> impl Iterator<Item = (&str, &SeenTotals)> {
        self.structure.parts.iter().filter_map(|(field, part)| match part {
            Part::Totals(totals) => Some((sums::number_of_totals(field)?, totals)),
            _ => None,
        })
    }

    /// Whether the client read a value at a path or below it.
    pub(crate) fn shows(&self, path: &str) -> bool {
        self.shows_leaf(path) || self.shown_below(path).next().is_some()
    }

    /// Whether the client read a value at a path that has a hash of its own.
    pub(crate) fn shows_leaf(&self, path: &str) -> bool {
        self.shown.contains_key(path)
    }

    /// The fields below a path that the client read.
    pub(crate) fn shown_below<'a>(&'a self, path: &str) -> impl Iterator<Item = &'a FieldPath> + use<'a> {
        entries_from(&self.shown, [path, "/"].concat()).map(|(field, _)| field)
    }

    /// The paths of the members or elements that the client read at a path.
    pub(crate) fn members(&self, path: &str) -> BTreeSet<&str> {
        let start = path.len() + 1;
        let fields = self.shown_below(path).map(FieldPath::as_str);
        fields.map(|field| field[start..].find('/').map_or(field, |len| &field[..start + len])).collect()
    }

    /// The dots at a path and below it, each with its field.
    pub(crate) fn dots_within<'a>(&'a self, path: &str) -> impl Iterator<Item = (&'a FieldPath, Dot)> + use<'a> {
        let fields =
            self.fields.get_key_value(path).into_iter().chain(entries_from(&self.fields, [path, "/"].concat()));
        fields.flat_map(|(field, dots)| dots.iter().map(move |dot| (field, *dot)))
    }

    /// The fields below a path that are part of another form than this one.
    pub(crate) fn other_forms<'a>(&'a self, path: &str, form: &str) -> impl Iterator<Item = &'a FieldPath> + use<'a> {
        let all = [path, "/"].concat();
        let own = format!("{all}{form}");
        let candidates: Vec<&FieldPath> = if form.is_empty() {
            entries_from(&self.fields, format!("{all}~[")).map(|(field, _)| field).collect()
        } else {
            // No element has a part that sorts after this one.
            let after = FieldPath::from(&*format!("{own}{}", char::MAX));
            let before = entries_from(&self.fields, all.clone()).take_while(|(field, _)| field.as_str() < &*own);
            let after = self.fields.range(after..).take_while(|(field, _)| field.as_str().starts_with(&all));
            before.chain(after).map(|(field, _)| field).collect()
        };
        candidates.into_iter()
    }

    /// Whether the context has the dots of all values of a record, and no others.
    pub(crate) fn lists_exactly(&self, record: &Record) -> bool {
        let fields = record.fields().iter().filter(|field| sums::number_of_marks(field.path()).is_none());
        let held = fields.flat_map(|field| field.siblings().iter().map(|one| (field.path(), one.dot)));
        self.fields.iter().flat_map(|(path, dots)| dots.iter().map(move |dot| (path, *dot))).eq(held)
    }
}

/// The entries whose paths begin with a prefix.
fn entries_from<V>(map: &BTreeMap<FieldPath, V>, prefix: String) -> impl Iterator<Item = (&FieldPath, &V)> {
    let entries = map.range::<str, _>((Bound::Included(&*prefix), Bound::Unbounded));
    entries.take_while(move |(field, _)| field.as_str().starts_with(&prefix))
}
