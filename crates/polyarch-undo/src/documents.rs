//! The effect of a write that stays on the wanted version of a document.

use std::collections::{BTreeMap, BTreeSet};

use polyarch_crdt::document::{
    self, ArrayForm, EMPTY_OBJECT, FieldEdit, StoredForm, defaults, elements, is_within, sums,
};
use polyarch_crdt::{Field, FieldPath, Record, Sibling};
use polyarch_model::model::write_set::Change;
use serde_json::Value;

use crate::cell::{Cell, Form, Stamp, UNKNOWN, Wanted, differing};
use crate::sums::reset_by;

/// The fields at which a write would have replaced a value, had its writer seen that value.
struct Replaced<'a> {
    /// The changes of values, positions and deadlines.
    changes: Vec<&'a Change>,
    /// The fields of those changes, and the fields above and below that they supersede.
    fields: BTreeSet<FieldPath>,
    /// The numbers whose changes are reset, and the elements that are removed.
    removed: BTreeSet<&'a str>,
}

impl Cell {
    /// [`Cell::apply_kept`] for a document that has a wanted version.
    pub(crate) fn apply_kept_document(&mut self, stamp: Stamp<'_>, changes: &[&Change]) -> bool {
        // A sum can have very many changes, and none of them replaces anything.
        let only_adds = changes.iter().all(|change| is_addition(change) && reset_by(stamp.dot, change).is_empty());
        let before = (!only_adds).then(|| (Form::Doc.values(&self.live), self.wanted_values(Form::Doc)));
        let has_mixed_orders = self.prepare_positions(stamp, changes);
        self.apply_to_live(stamp, changes);
        let Self { live, wanted: Some(wanted), .. } = self else { return false };
        let replaced = Replaced::by(changes, live, wanted, stamp);
        wanted.sums.apply_kept(&mut wanted.record, live, stamp, changes, |number| replaced.has(number));
        let Some((live_before, wanted_before)) = before else { return false };
        wanted.supersede(live, stamp, changes, |path| replaced.has(path));
        replaced.changes.iter().for_each(|change| wanted.copy(live, stamp.dot, &change.field));
        let live_after = Form::Doc.values(&self.live);
        let wanted_after = self.wanted_values(Form::Doc);
        if let Some(wanted) = &mut self.wanted {
            wanted.was_incomplete |= wanted_after.keys().any(|path| !live_after.contains_key(path));
        }
        let is_only_added_to = |path: &FieldPath| {
            !replaced.has(path) && changes.iter().any(|one| sums::number_of_totals(&one.field) == Some(path.as_str()))
        };
        let is_replaced = |path| wanted_after.get(path) != wanted_before.get(path) && !is_only_added_to(path);
        let mut different = differing(&live_before, &wanted_before).chain(differing(&live_after, &wanted_after));
        let removed = wanted_before.keys().filter(|path| !wanted_after.contains_key(*path));
        // Without the reverted writes, there would have been no document to edit.
        let edits_absent = wanted_before.is_empty()
            && !wanted_after.is_empty()
            && replaced.changes.iter().any(|change| !change.supersedes.is_empty());
        has_mixed_orders
            || edits_absent
            || different.any(is_replaced)
            || are_nested(removed, differing(&live_before, &wanted_before))
    }

    /// A new position is relative to the live ones, so a list that has the wanted order takes those. Returns whether the
    /// write places an element in a list that reverted writes have reordered.
    fn prepare_positions(&mut self, stamp: Stamp<'_>, changes: &[&Change]) -> bool {
        let placed = changes.iter().filter(|change| change.effect.value().is_some());
        let lists: BTreeSet<&str> = placed.filter_map(|change| list_of_position(&change.field)).collect();
        let Self { live, wanted: Some(Wanted { record, .. }), .. } = self else { return false };
        if lists.is_empty() {
            return false;
        }
        let (live_orders, wanted_orders) = (orders(live), orders(record));
        let mut has_mixed_orders = false;
        for list in lists {
            let (Some(live_order), Some(wanted_order)) = (live_orders.get(list), wanted_orders.get(list)) else {
                continue;
            };
            let is_of_list = |path: &FieldPath| list_of_position(path) == Some(list);
            let positions = || live.fields_from("@/").iter().filter(|field| is_of_list(field.path()));
            let has_seen = positions().flat_map(|field| field.siblings()).all(|one| stamp.seen.includes(one.dot));
            if has_seen && live_order == wanted_order {
                record.retain_siblings(|path, _| !is_of_list(path));
                positions().for_each(|field| record.add_siblings(field.path(), field.siblings().iter().cloned()));
            }
            has_mixed_orders |= !in_both(live_order, wanted_order).eq(in_both(wanted_order, live_order));
        }
        has_mixed_orders
    }
}

impl<'a> Replaced<'a> {
    /// `live` already has the changes.
    fn by(all: &[&'a Change], live: &Record, wanted: &Wanted, stamp: Stamp<'_>) -> Self {
        // The sweeper removes the position of an element that a reverted write has removed, and an unused one is harmless.
        let is_unplacing =
            |change: &Change| elements::element_of_position(&change.field).is_some() && change.effect.value().is_none();
        let changes = all
            .iter()
            .copied()
            .filter(|change| sums::number_of_field(&change.field).is_none() && !is_unplacing(change))
            .filter(|change| !restarts_wanted_sum(change, all, &wanted.record));
        let has_seen_below = |path: &str| {
            let mut siblings = live.fields_from(&format!("{path}/")).iter().flat_map(|field| field.siblings());
            siblings.any(|one| one.dot == stamp.dot || stamp.seen.includes(one.dot))
        };
        let changes: Vec<&Change> = changes.collect();
        let mut removed = BTreeSet::new();
        for change in all.iter().copied() {
            if let Some(number) = sums::number_of_totals(&change.field) {
                if !reset_by(stamp.dot, change).is_empty() {
                    removed.insert(number);
                }
            } else if change.effect.value().is_none() && change.field.is_of_the_application() {
                removed.extend(containers_in_arrays(change.field.as_str()).filter(|outer| !has_seen_below(outer)));
            }
        }
        let keeps_members = |change: &Change| match change.effect.value() {
            // An object gets `{}` although its members stay, if it is required.
            Some(value) => value == EMPTY_OBJECT && has_seen_below(change.field.as_str()),
            // The first member of an object removes the `{}`, and not the members that a reverted write has removed.
            None => changes.iter().any(|other| other.effect.value().is_some() && other.field.is_below(&change.field)),
        };
        let edits = changes.iter().filter(|change| change.field.is_of_the_application() && !keeps_members(change));
        let edits = edits.map(|change| FieldEdit { path: change.field.clone(), put: change.effect.value().cloned() });
        let mut fields = superseded_fields(edits.collect(), wanted);
        fields.extend(changes.iter().map(|change| change.field.clone()));
        Self { changes, fields, removed }
    }

    fn has(&self, path: &FieldPath) -> bool {
        self.fields.contains(path) || self.removed.iter().any(|outer| is_within(path.as_str(), outer))
    }
}

/// The fields that a node would write for these edits if it had the wanted version.
fn superseded_fields(edits: Vec<FieldEdit>, wanted: &Wanted) -> BTreeSet<FieldPath> {
    if edits.is_empty() {
        return BTreeSet::new();
    }
    let held = wanted.record.fields().iter().map(Field::path).chain(wanted.sums.numbers());
    let seen = held.map(|path| (path.clone(), Vec::new())).collect();
    document::field_writes(edits, &seen).into_iter().map(|write| write.path).collect()
}

/// Whether a field of one group is below a field of the other. The write of one shape removes the other shape too.
fn are_nested<'a>(ones: impl Iterator<Item = &'a FieldPath>, others: impl Iterator<Item = &'a FieldPath>) -> bool {
    let ones: BTreeSet<FieldPath> = ones.cloned().collect();
    let others: BTreeSet<FieldPath> = others.cloned().collect();
    ones.iter().flat_map(FieldPath::ancestors).any(|outer| others.contains(outer))
        || others.iter().flat_map(FieldPath::ancestors).any(|outer| ones.contains(outer))
}

/// Whether a change stores the default from which an addition starts, because its writer did not see the wanted number.
fn restarts_wanted_sum(change: &Change, all: &[&Change], wanted: &Record) -> bool {
    let adds =
        |other: &&Change| is_addition(other) && sums::number_of_totals(&other.field) == Some(change.field.as_str());
    let may_be_number = |one: &Sibling| {
        one.hlc == UNKNOWN || document::parse(&one.value).is_ok_and(|value| sums::amount_of(&value).is_some())
    };
    change.effect.value().is_some_and(|value| defaults::is_default(value))
        && wanted.siblings(&change.field).iter().any(|one| !change.supersedes.contains(&one.dot) && may_be_number(one))
        && all.iter().any(adds)
}

/// The document with the latest value of each conflict, or null.
pub(crate) fn shown(record: &Record) -> Value {
    let shown = document::show(&sums::folded(record).0, |_, siblings| document::latest(siblings));
    shown.map_or(Value::Null, |shown| shown.value)
}

/// The path of the value that a stored field belongs to.
pub(crate) fn value_path(field: &FieldPath) -> &str {
    sums::number_of_field(field).or_else(|| elements::element_of_position(field)).unwrap_or(field.as_str())
}

pub(crate) fn is_addition(change: &Change) -> bool {
    sums::number_of_totals(&change.field).is_some() && change.effect.value().is_some()
}

/// The elements that contain a field, and the array if the field is its anchor.
fn containers_in_arrays(path: &str) -> impl Iterator<Item = &str> {
    let last_part = |path: &str| elements::parse(path.rsplit_once('/')?.1);
    let outer = elements::containers(path).map(|(outer, _)| outer);
    let array = path.rsplit_once('/').filter(|_| elements::is_anchor(path)).map(|(array, _)| array);
    outer.filter(move |outer| last_part(outer).is_some()).chain(array)
}

pub(crate) fn list_of_position(field: &FieldPath) -> Option<&str> {
    Some(elements::element_of_position(field)?.rsplit_once('/')?.0)
}

/// The elements of each list of a record, in order.
fn orders(record: &Record) -> BTreeMap<FieldPath, Vec<String>> {
    let shown = document::show(&sums::folded(record).0, |_, siblings| document::latest(siblings));
    let list = |(path, form): (FieldPath, StoredForm)| match form {
        StoredForm::Elements(ArrayForm::List(_), elements) => Some((path, elements)),
        _ => None,
    };
    shown.into_iter().flat_map(|shown| shown.forms).filter_map(list).collect()
}

fn in_both<'a>(order: &'a [String], other: &'a [String]) -> impl Iterator<Item = &'a String> {
    let other: BTreeSet<&String> = other.iter().collect();
    order.iter().filter(move |element| other.contains(element))
}
