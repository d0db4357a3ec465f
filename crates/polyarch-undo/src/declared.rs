//! The revert of a document with sums, sets, lists, whole objects or required fields.
//!
//! A revert is stored in the declared forms, which need not be those of the old values. The two versions are therefore
//! compared as reads return them, and not field by field. One round makes the returned documents equal, and the next
//! one their conflicts.

use std::collections::BTreeSet;

use bytes::Bytes;
use polyarch_crdt::decimal::Decimal;
use polyarch_crdt::document::{
    self, ArrayForm, Declarations, FieldEdit, Form, ShownDocument, Split, StoredForm, elements, is_within, member_at,
    member_path, sums,
};
use polyarch_crdt::totals::Amount;
use polyarch_crdt::{Field, FieldPath, Record};
use polyarch_model::api::edit::Action;
use serde_json::Value;

use crate::cell::{Cell, UNKNOWN, Values, differing, is_deadline};
use crate::key::KeyHistory;
use crate::plan::{Deadlines, Revert, Unsafe};

/// A record as reads return it, with the latest value of each conflict.
struct Version<'a> {
    split: Split<'a>,
    shown: Option<ShownDocument>,
    conflicts: Values,
}

/// Collects the edits that turn the live document into the wanted one.
struct Comparison<'a> {
    declarations: &'a Declarations,
    live: &'a Version<'a>,
    edits: Vec<FieldEdit>,
}

/// Whether a record has a value that is not stored as a plain leaf.
pub(crate) fn has_declared_form(record: &Record) -> bool {
    let is_declared = |field: &Field| {
        let path = field.path();
        !(path.is_of_the_application() || is_deadline(path))
            || elements::is_in_array(path.as_str())
            || document::has_whole_object(field.siblings())
    };
    record.fields().iter().any(is_declared)
}

/// Whether [`plan`] applies to a document.
pub(crate) fn applies(cell: &Cell, declarations: &Declarations) -> bool {
    !declarations.is_empty()
        || has_declared_form(&cell.live)
        || cell.wanted.as_ref().is_some_and(|wanted| has_declared_form(&wanted.record))
}

/// `None` if the document has the wanted value.
pub(crate) fn plan(
    key: &KeyHistory,
    cell: &Cell,
    declarations: &Declarations,
    deadlines: Deadlines,
    now_ms: u64,
) -> Result<Option<Revert>, Unsafe> {
    if key.later.has_partial_expiry {
        return Err(Unsafe::PartlyExpired);
    }
    if key.has_unselected_members {
        return Err(Unsafe::WholeObject);
    }
    let wanted_record: &Record = if let Some(wanted) = &cell.wanted { &wanted.record } else { &cell.live };
    let visible = cell.live.visible(now_ms);
    let live = Version::of(&visible, declarations);
    let wanted = Version::of(wanted_record, declarations);
    let mut positions = wanted.split.kept.fields_from("@/").iter().flat_map(Field::siblings);
    if positions.any(|position| position.hlc == UNKNOWN) {
        return Err(Unsafe::Unknown);
    }
    check_remnants(&wanted, [&live, &Version::of(&cell.old, declarations)])?;
    check_conflicts(&live, &wanted, declarations)?;
    let has_totals = |path: &FieldPath| {
        [&*visible, wanted_record].iter().any(|record| !record.siblings(&sums::totals_field(path.as_str())).is_empty())
    };
    if key.later.has_other_undo {
        // The other undo may have subtracted a change that this one selects too.
        let values = [&live, &wanted].map(|version| crate::cell::Form::Doc.values(&version.split.kept));
        if differing(&values[0], &values[1]).any(has_totals) {
            return Err(Unsafe::OtherUndo);
        }
    }
    let deadline_ms = deadlines.changed();
    if wanted.shown.is_none() {
        return Ok(live.shown.map(|_| Revert::Replace { edits: vec![Action::Delete], deadline_ms: None }));
    }
    let mut comparison = Comparison { declarations, live: &live, edits: Vec::new() };
    comparison.compare("", live.value(), wanted.value());
    let mut layers = vec![comparison.edits];
    if layers[0].is_empty() {
        layers = conflict_layers(&live, &wanted);
    }
    Ok(revert(layers, deadline_ms, declarations))
}

impl<'a> Version<'a> {
    fn of(record: &'a Record, declarations: &Declarations) -> Self {
        let split = declarations.required.split(record);
        let shown = document::show(&split.kept, |_, siblings| document::latest(siblings));
        let entry = |field: &Field| (field.path().clone(), distinct_values(field));
        let conflicts = document::conflicting(&split.kept).map(entry).collect();
        Self { split, shown, conflicts }
    }

    fn value(&self) -> Option<&Value> {
        self.shown.as_ref().map(|shown| &shown.value)
    }

    fn form(&self, path: &str) -> Option<&StoredForm> {
        self.shown.as_ref()?.forms.get(path)
    }

    fn remnant_fields(&self) -> impl Iterator<Item = &FieldPath> {
        self.split.remnants.iter().flat_map(|remnant| remnant.values.fields()).map(Field::path)
    }

    fn is_whole(&self, path: &str, declarations: &Declarations) -> bool {
        self.form(path) == Some(&StoredForm::Whole) || declarations.is_whole(path)
    }
}

impl Comparison<'_> {
    fn compare(&mut self, path: &str, live: Option<&Value>, wanted: Option<&Value>) {
        match (live, wanted) {
            (Some(live), Some(wanted)) if self.declarations.is_same(path, live, wanted) => {}
            (Some(Value::Object(live)), Some(Value::Object(wanted)))
                if !wanted.is_empty() && !self.live.is_whole(path, self.declarations) =>
            {
                for name in live.keys().chain(wanted.keys()).collect::<BTreeSet<_>>() {
                    self.compare(&member_path(path, name), live.get(name), wanted.get(name));
                }
            }
            (Some(Value::Array(live)), Some(Value::Array(wanted)))
                if let Some(elements) = self.common_elements(path, wanted) =>
            {
                for ((element, live), wanted) in elements.iter().zip(live).zip(wanted) {
                    self.compare(element, Some(live), Some(wanted));
                }
            }
            (Some(Value::Number(live)), Some(Value::Number(wanted)))
                if self.declarations.is_sum(path) && !self.live.conflicts.contains_key(path) =>
            {
                let amount = Decimal::of_json(wanted).minus(&Decimal::of_json(live)).to_json();
                self.edits
                    .push(FieldEdit { path: sums::totals_field(path), put: Some(document::text(&amount.into())) });
            }
            _ => self.edits.push(FieldEdit { path: path.into(), put: wanted.map(document::text) }),
        }
    }

    /// The paths of the live list's elements, if the wanted items have the same ids in the same order.
    fn common_elements(&self, path: &str, wanted: &[Value]) -> Option<Vec<String>> {
        let Some(StoredForm::Elements(form @ ArrayForm::List(_), live)) = self.live.form(path) else { return None };
        let wanted: Option<Vec<String>> =
            wanted.iter().map(|item| Some(form.element(path, form.id_of(item)?))).collect();
        wanted.filter(|wanted| wanted == live)
    }
}

/// No write creates a remnant, so wanted values that reads would omit must be, or have been, omitted anyway.
fn check_remnants(wanted: &Version<'_>, others: [&Version<'_>; 2]) -> Result<(), Unsafe> {
    let omitted: BTreeSet<&FieldPath> = others.into_iter().flat_map(Version::remnant_fields).collect();
    if wanted.remnant_fields().all(|path| omitted.contains(path)) { Ok(()) } else { Err(Unsafe::Incomplete) }
}

/// A conflict can be written again only if each of its values replaces exactly its field.
fn check_conflicts(live: &Version<'_>, wanted: &Version<'_>, declarations: &Declarations) -> Result<(), Unsafe> {
    for (path, values) in wanted.conflicts.iter().filter(|(path, values)| live.conflicts.get(*path) != Some(*values)) {
        let is_one_field = match declarations.form(path.as_str()) {
            Some(form) => *form == Form::Whole,
            None => !values.iter().any(|value| document::is_whole_object(value)),
        };
        if !is_one_field
            || document::has_conflicting_shape(&wanted.split.kept, path)
            || path.ancestors().any(|outer| live.is_whole(outer, declarations))
        {
            return Err(Unsafe::Conflict);
        }
    }
    Ok(())
}

/// The concurrent writes that give the live document the wanted conflicts, and no others.
fn conflict_layers(live: &Version<'_>, wanted: &Version<'_>) -> Vec<Vec<FieldEdit>> {
    let mut layers: Vec<Vec<FieldEdit>> = Vec::new();
    let mut written: Vec<&FieldPath> = Vec::new();
    for path in differing(&live.conflicts, &wanted.conflicts).collect::<BTreeSet<_>>() {
        if written.iter().any(|outer| is_within(path.as_str(), outer.as_str())) {
            continue;
        }
        written.push(path);
        let puts: Vec<Option<Bytes>> = match wanted.conflicts.get(path) {
            Some(values) => values.iter().cloned().map(Some).collect(),
            None => vec![wanted.value().and_then(|value| member_at(value, path.as_str())).map(document::text)],
        };
        layers.resize_with(layers.len().max(puts.len()), Vec::new);
        layers.iter_mut().zip(puts).for_each(|(layer, put)| layer.push(FieldEdit { path: path.clone(), put }));
    }
    layers
}

fn revert(layers: Vec<Vec<FieldEdit>>, deadline_ms: Option<u64>, declarations: &Declarations) -> Option<Revert> {
    let Some(first) = layers.first() else {
        return deadline_ms.map(|_| Revert::Replace { edits: Vec::new(), deadline_ms });
    };
    let only_adds = first.iter().all(|edit| sums::number_of_totals(&edit.path).is_some());
    let can_overwrite_sum = |edit: &FieldEdit| {
        declarations.is_sum(edit.path.as_str())
            || edit.put.as_ref().is_some_and(|put| put.starts_with(b"{") || put.starts_with(b"["))
    };
    let overwrites = first.iter().any(can_overwrite_sum);
    let edits = layers.into_iter().map(Action::SetFields).collect();
    if only_adds && deadline_ms.is_none() {
        return Some(Revert::Edit(edits));
    }
    Some(Revert::Declared { edits, overwrites, deadline_ms })
}

/// The different values of a field, oldest first.
fn distinct_values(field: &Field) -> Vec<Bytes> {
    let mut siblings = field.siblings().to_vec();
    siblings.sort_by_key(|one| (one.hlc, one.dot));
    let mut values: Vec<Bytes> = Vec::new();
    for sibling in siblings {
        values.retain(|value| *value != sibling.value);
        values.push(sibling.value);
    }
    values
}
