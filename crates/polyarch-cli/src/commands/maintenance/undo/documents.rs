//! The effect of a write that stays on the wanted version of a document.

use std::collections::{BTreeMap, BTreeSet};

use polyarch_crdt::document::{self, ArrayForm, EMPTY_OBJECT, StoredForm, elements, is_within, sums};
use polyarch_crdt::{FieldPath, Record};
use polyarch_protocol::Change;

use super::cell::{Cell, Form, Stamp, Wanted, differing};
use super::sums::{number_of, reset_by};

/// The fields at which a write would have replaced a value, had its writer seen that value.
struct Replaced<'a> {
    /// The changes of values, positions and deadlines.
    changes: Vec<&'a Change>,
    /// The objects that get `{}` although their members stay, because they are required.
    anchored: BTreeSet<&'a FieldPath>,
    /// The numbers whose changes are reset, and the elements that are removed.
    removed: BTreeSet<&'a str>,
}

impl Cell {
    /// [`Cell::apply_kept`] for a document that has a wanted version.
    pub(super) fn apply_kept_document(&mut self, stamp: Stamp<'_>, changes: &[&Change]) -> bool {
        // A sum can have very many changes, and none of them replaces anything.
        let only_adds = changes.iter().all(|change| is_addition(change) && reset_by(stamp.dot, change).is_empty());
        let before = (!only_adds).then(|| (Form::Doc.values(&self.live), self.wanted_values(Form::Doc)));
        let has_mixed_orders = self.prepare_positions(stamp, changes);
        self.apply_to_live(stamp, changes);
        let Self { live, wanted: Some(Wanted { record, sums: wanted_sums, .. }), .. } = self else { return false };
        let replaced = Replaced::by(changes, live, stamp);
        wanted_sums.apply_kept(record, live, stamp, changes, |number| replaced.has(number));
        let Some((live_before, wanted_before)) = before else { return false };
        let is_named =
            |path: &FieldPath, dot| changes.iter().any(|one| one.field == *path && one.supersedes.contains(&dot));
        record.retain_siblings(|path, one| {
            let is_replaced = replaced.has(path) && (stamp.seen.includes(one.dot) || is_named(path, one.dot));
            !is_replaced || live.siblings(path).contains(one)
        });
        for change in &replaced.changes {
            let written = live.siblings(&change.field).iter().filter(|one| one.dot == stamp.dot);
            record.add_siblings(&change.field, written.cloned());
        }
        let live_after = Form::Doc.values(&self.live);
        let wanted_after = self.wanted_values(Form::Doc);
        let is_only_added_to = |path: &FieldPath| {
            !replaced.has(path) && changes.iter().any(|one| sums::number_of_totals(&one.field) == Some(path.as_str()))
        };
        let is_replaced = |path| wanted_after.get(path) != wanted_before.get(path) && !is_only_added_to(path);
        let mut different = differing(&live_before, &wanted_before).chain(differing(&live_after, &wanted_after));
        has_mixed_orders || different.any(is_replaced)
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
    fn by(all: &[&'a Change], live: &Record, stamp: Stamp<'_>) -> Self {
        // The sweeper removes the position of an element that a reverted write has removed, and an unused one is harmless.
        let is_unplacing =
            |change: &Change| elements::element_of_position(&change.field).is_some() && change.effect.value().is_none();
        let changes = all.iter().copied().filter(|change| number_of(&change.field).is_none() && !is_unplacing(change));
        let has_seen_below = |path: &str| {
            let mut siblings = live.fields_from(&format!("{path}/")).iter().flat_map(|field| field.siblings());
            siblings.any(|one| one.dot == stamp.dot || stamp.seen.includes(one.dot))
        };
        let mut replaced = Self { changes: changes.collect(), anchored: BTreeSet::new(), removed: BTreeSet::new() };
        for change in all.iter().copied() {
            let path = change.field.as_str();
            match (sums::number_of_totals(&change.field), change.effect.value()) {
                (Some(number), _) if !reset_by(stamp.dot, change).is_empty() => _ = replaced.removed.insert(number),
                (None, Some(value)) if value == EMPTY_OBJECT && has_seen_below(path) => {
                    replaced.anchored.insert(&change.field);
                }
                (None, None) if change.field.is_of_the_application() => {
                    replaced.removed.extend(containers_in_arrays(path).filter(|outer| !has_seen_below(outer)));
                }
                _ => {}
            }
        }
        replaced
    }

    fn has(&self, path: &FieldPath) -> bool {
        let replaces = |change: &&Change| {
            change.field == *path || (!self.anchored.contains(&change.field) && self.replaces_around(change, path))
        };
        self.changes.iter().any(replaces) || self.removed.iter().any(|outer| is_within(path.as_str(), outer))
    }

    fn replaces_around(&self, change: &Change, path: &FieldPath) -> bool {
        if !change.field.is_of_the_application() {
            return false;
        }
        let puts = |change: &Change| change.effect.value().is_some();
        // The first member of an object removes the `{}`, and not the members that a reverted write has removed.
        let fills_object =
            || !puts(change) && self.changes.iter().any(|other| puts(other) && other.field.is_below(&change.field));
        (path.is_below(&change.field) && !fills_object()) || (change.field.is_below(path) && puts(change))
    }
}

fn is_addition(change: &Change) -> bool {
    sums::number_of_totals(&change.field).is_some() && change.effect.value().is_some()
}

/// The elements that contain a field, and the array if the field is its anchor.
fn containers_in_arrays(path: &str) -> impl Iterator<Item = &str> {
    let last_part = |path: &str| elements::parse(path.rsplit_once('/')?.1);
    let outer = path.match_indices('/').map(|(end, _)| &path[..end]);
    let array = path.rsplit_once('/').filter(|_| matches!(last_part(path), Some((_, None)))).map(|(array, _)| array);
    outer.filter(move |outer| last_part(outer).is_some()).chain(array)
}

fn list_of_position(field: &FieldPath) -> Option<&str> {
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
