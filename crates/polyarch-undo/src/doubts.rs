//! The later writes whose meaning the log does not show.
//!
//! A form that corrects a sum stores the same change as a sale. Reverting the mistake is right after the sale, and
//! wrong after the correction, so only the user can decide.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use polyarch_crdt::document::{self, elements, member_at, sums};
use polyarch_crdt::{FieldPath, Record};
use polyarch_model::model::write_set::Change;
use polyarch_redis::STREAM;
use serde_json::Value;

use crate::cell::{Cell, Form, Stamp, Values, first};
use crate::documents::{is_addition, list_of_position, shown, value_path};
use crate::key::{KeyHistory, Write, Writer};
use crate::plan::Unsafe;
use crate::transactions::is_certified;

/// How many wrong elements of an array are looked for at other positions.
const MOVED_MAX: usize = 64;

/// The doubts about one key.
#[derive(Default)]
pub(crate) struct Doubts {
    /// By record key, and by the path in a document.
    open: BTreeMap<(Bytes, FieldPath), Doubt>,
    /// Whether only the sign or the size of an increment has shown that it is no correction.
    pub(crate) has_guessed: bool,
}

enum Doubt {
    /// A write may have corrected the value in a way that adds to a revert. The revert can have missed a concurrent one.
    Repaired { is_concurrent: bool },
    /// A certified write has replaced a wrong number. An addition is stored in that way too.
    Computed,
    /// A write has replaced this wrong array or whole object, and may have kept its wrong part.
    Copied { right: Value, wrong: Value },
    /// A write has edited this document or element, which would not exist without the mistake.
    Fragment,
}

impl KeyHistory {
    /// Examines a write that stays, before it is applied. `is_absent` is whether reads return no value.
    pub(crate) fn note_doubts(&mut self, write: &Write<'_>, is_absent: bool) {
        let Write { stamp, changes, .. } = write;
        if !self.has_seen_mistake(*stamp) {
            return;
        }
        // That revert may have selected only other fields.
        let has_seen_revert = self.has_seen_revert(*stamp);
        let is_concurrent = !has_seen_revert && (self.is_planned || self.first_revert.is_some());
        for (record_key, changes) in crate::key::by_record(changes) {
            let Some(cell) = self.cells.get(record_key) else { continue };
            let Some(wanted) = &cell.wanted else { continue };
            // The undo's own import of a stream has no mark.
            if self.collection_of(record_key) == Some(STREAM) {
                continue;
            }
            let is_increment = self.form.is_increment(stamp.dot, &changes);
            let overwrites = |change: &&Change| {
                let is_wrong = match self.form {
                    Form::Doc => differs(&cell.live, &wanted.record, &change.field),
                    form => !has_seen_revert || form.values(&cell.live) != cell.wanted_values(form),
                };
                is_wrong && !is_addition(change) && !(is_absent && change.effect.value().is_none())
            };
            self.later.has_overwritten |= !is_increment && changes.iter().any(overwrites);
            let found = match self.form {
                _ if write.writer != Writer::Application => continue,
                Form::Doc => of_document(cell, *stamp, &changes, is_absent, is_concurrent),
                form if is_increment && compensates(form, cell, *stamp, &changes, is_absent) => {
                    vec![(FieldPath::opaque(), Doubt::Repaired { is_concurrent })]
                }
                form => {
                    self.doubts.has_guessed |= is_increment && form.values(&cell.live) != cell.wanted_values(form);
                    continue;
                }
            };
            for (path, doubt) in found {
                self.doubts.open.entry((record_key.clone(), path)).or_insert(doubt);
            }
        }
    }

    /// Fails if a doubt still matters. A further overwrite can have ended it.
    pub(crate) fn check_doubts(&self, needs_write: bool) -> Result<(), Unsafe> {
        let mut documents = None;
        for ((record_key, path), doubt) in &self.doubts.open {
            let Some(cell) = self.cells.get(record_key) else { continue };
            let Some(wanted) = &cell.wanted else { continue };
            let is_reverted_too =
                matches!(doubt, Doubt::Repaired { is_concurrent: true }) && self.first_revert.is_some() && !needs_write;
            if self.form != Form::Doc {
                if is_reverted_too {
                    return Err(Unsafe::RepairedTwice(String::new()));
                }
                if needs_write && self.form.values(&cell.live) != cell.wanted_values(self.form) {
                    return Err(Unsafe::Repaired(String::new()));
                }
                continue;
            }
            let versions =
                documents.get_or_insert_with(|| [&cell.live, &wanted.record, &cell.old].map(|one| shown(one)));
            let [live, wanted, old] = versions.each_ref().map(|document| at(document, path.as_str()));
            let place = described(path, old);
            match doubt {
                Doubt::Repaired { .. } if needs_write && live != wanted => return Err(Unsafe::Repaired(place)),
                _ if is_reverted_too => return Err(Unsafe::RepairedTwice(place)),
                Doubt::Fragment if needs_write && !wanted.is_null() && is_missing_members(wanted, live) => {
                    return Err(Unsafe::Fragment(place));
                }
                Doubt::Computed if !live.is_null() => return Err(Unsafe::Computed(place)),
                Doubt::Copied { right, wrong } if keeps_error(right, wrong, wanted) => {
                    return Err(Unsafe::Copied(place));
                }
                _ => {}
            }
        }
        Ok(())
    }
}

fn of_document(
    cell: &Cell,
    stamp: Stamp<'_>,
    changes: &[&Change],
    is_absent: bool,
    is_concurrent: bool,
) -> Vec<(FieldPath, Doubt)> {
    let Cell { live, wanted: Some(wanted), .. } = cell else { return Vec::new() };
    let mut found = Vec::new();
    let mut documents = None;
    let mut extended = BTreeSet::new();
    for (path, value) in changes.iter().filter_map(|change| Some((&change.field, change.effect.value()?))) {
        let mut containers =
            elements::containers(value_path(path)).map(|(outer, _)| outer).filter(|outer| is_unit(outer));
        if let Some(created) = containers.find(|outer| has_members(live, outer) && !has_members(&wanted.record, outer))
        {
            found.extend((!is_absent).then(|| (created.into(), Doubt::Fragment)));
        }
        if let Some(number) = sums::number_of_totals(path).map(FieldPath::from) {
            if wanted.sums.has(&number) || live.siblings(&number) != wanted.record.siblings(&number) {
                found.push((number, Doubt::Repaired { is_concurrent }));
            }
        } else if let Some(list) = list_of_position(path) {
            extended.extend(live.siblings(path).is_empty().then_some(list));
        } else if path.is_of_the_application() {
            // The document was entered again.
            if is_absent && !wanted.record.siblings(path).is_empty() {
                found.push((FieldPath::opaque(), Doubt::Repaired { is_concurrent: false }));
            }
            let value = document::read(value);
            if is_certified(stamp.dot) && sums::amount_of(&value).is_some() && differs(live, &wanted.record, path) {
                found.push((path.clone(), Doubt::Computed));
            } else if value.is_array() || value.as_object().is_some_and(|members| !members.is_empty()) {
                let versions = documents.get_or_insert_with(|| [shown(&wanted.record), shown(live)]);
                let [right, wrong] = versions.each_ref().map(|document| at(document, path.as_str()).clone());
                found.extend((right != wrong).then(|| (path.clone(), Doubt::Copied { right, wrong })));
            }
        }
    }
    // A removed element may have been entered again, with a new id.
    for list in extended {
        let positions = wanted.record.fields_from(&format!("@{list}/")).iter();
        let all = positions.filter_map(|field| elements::element_of_position(field.path()));
        let missing = all.filter(|element| live.fields_from(&format!("{element}/")).is_empty());
        found.extend(missing.map(|element| (element.into(), Doubt::Repaired { is_concurrent: false })));
    }
    found
}

/// Whether a path is that of the document or of an element, whose members belong together.
fn is_unit(path: &str) -> bool {
    path.rsplit_once('/').is_none_or(|(_, last)| elements::parse(last).is_some())
}

fn has_members(record: &Record, path: &str) -> bool {
    let has_values = |prefix: &str| record.fields_from(prefix).iter().any(|field| !field.siblings().is_empty());
    has_values(&format!("{path}/")) || has_values(&format!("+{path}/"))
}

fn is_missing_members(part: &Value, whole: &Value) -> bool {
    whole.as_object().is_some_and(|members| {
        members.iter().any(|(name, member)| part.get(name).is_none_or(|own| is_missing_members(own, member)))
    })
}

/// Whether an increment reduces a counter's error. A step of 1 counts an event, unless the error is about as small.
fn compensates(form: Form, cell: &Cell, stamp: Stamp<'_>, changes: &[&Change], is_absent: bool) -> bool {
    let number = |values: Values| first(&values).and_then(|text| str::from_utf8(text).ok()?.parse().ok());
    let before: f64 = number(form.values(&cell.live)).filter(|_| !is_absent).unwrap_or(0.0);
    let amount = number(form.values(&cell.live_after(stamp, changes))).unwrap_or(0.0) - before;
    let missing = number(cell.wanted_values(form)).unwrap_or(0.0) - before;
    amount * missing > 0.0 && (amount.abs() != 1.0 || missing.abs() < 2.0)
}

/// Whether a later value equals the wrong one in any part in which that differs from the right one.
fn keeps_error(right: &Value, wrong: &Value, later: &Value) -> bool {
    match (wrong, later) {
        _ if wrong == right || later == right => false,
        (Value::Object(members), Value::Object(_)) => {
            let mut names = members.keys().chain(right.as_object().into_iter().flat_map(|right| right.keys()));
            names.any(|name| keeps_error(&right[name], &wrong[name], &later[name]))
        }
        (Value::Array(items), Value::Array(later_items)) => {
            let texts = |array: &Value| array.as_array().into_iter().flatten().map(document::text).collect();
            let [rights, wrongs, laters]: [BTreeSet<Bytes>; 3] = [right, wrong, later].map(texts);
            // An element can have been moved and edited.
            let edited = (0..items.len()).filter(|index| right[index].is_object() && right[index] != wrong[index]);
            let is_moved = |index: usize| {
                let mut new = later_items.iter().filter(|item| !rights.contains(&document::text(item)));
                new.any(|item| keeps_error(&right[index], &wrong[index], item))
            };
            wrongs.difference(&rights).any(|added| laters.contains(added))
                || (wrongs.len() < rights.len() && rights.difference(&wrongs).any(|removed| !laters.contains(removed)))
                || (0..items.len()).any(|index| keeps_error(&right[index], &wrong[index], &later[index]))
                || edited.take(MOVED_MAX).any(is_moved)
        }
        _ => later == wrong,
    }
}

fn differs(one: &Record, other: &Record, path: &FieldPath) -> bool {
    let [ones, others] = [one, other].map(|record| record.siblings(path).iter().map(|sibling| &sibling.value));
    !ones.eq(others)
}

fn at<'a>(document: &'a Value, path: &str) -> &'a Value {
    member_at(document, path).unwrap_or(&Value::Null)
}

/// The field for a message, with its old value if that is a number.
fn described(path: &FieldPath, old: &Value) -> String {
    match document::printable(path.as_str()) {
        _ if path.as_str().is_empty() => String::new(),
        name if old.is_number() => format!(" in `{name}`, which was {old}"),
        name => format!(" in `{name}`"),
    }
}
