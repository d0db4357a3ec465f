//! Patches, field edits and resolutions, which name only a part of a document.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use serde_json::{Map, Value};

use super::comparison::Comparison;
use super::{Assumed, Basis, Draft, Edits, is_addition};
use crate::decimal::Decimal;
use crate::document::pointer::{self, is_within, member_at, member_path, outer_paths, parts};
use crate::document::{
    ArrayForm, DocumentError, FieldEdit, checked_with, elements, normalized, parse, patch_edits, read, sums, text,
};
use crate::totals::Amount;
use crate::{CausalContext, Field, FieldPath, seeded_bug};

impl Draft<'_> {
    /// The objects of the read to which a patch applies. A patch writes every leaf that it names, so the values of leaves
    /// do not matter.
    pub(super) fn patch_target(&self, patch: &Value) -> Result<Cow<'_, Value>, DocumentError> {
        let has_only_dots = self.context.is_plain() && !self.context.is_empty() && !self.context.shows("");
        if matches!(self.basis, Basis::Held) || has_only_dots {
            return Ok(Cow::Borrowed(self.value().unwrap_or(&Value::Null)));
        }
        let empty = Value::Object(Map::new());
        let mut target = Value::Null;
        for path in self.context.shown_fields().filter(|path| !elements::is_in_array(path.as_str())) {
            let is_patched = member_at(patch, path.as_str()).is_some_and(Value::is_object);
            let value = if is_patched && self.context.is_whole(path.as_str()) {
                let outdated = || DocumentError::Outdated { path: path.as_str().to_owned() };
                self.value_read(path, &|_| false).ok_or_else(outdated)?.clone()
            } else if is_patched && self.context.has_shown(path, &empty) {
                empty.clone()
            } else {
                Value::Bool(false)
            };
            pointer::set(&mut target, path.as_str(), value);
        }
        Ok(Cow::Owned(target))
    }

    /// The leaves of a reviewer's patch, which also applies to the remnants.
    pub(super) fn patch_with_remnants(&self, patch: &Value) -> Result<Edits, DocumentError> {
        let mut target = self.patch_target(patch)?.into_owned();
        for remnant in &self.held.remnants {
            let path = remnant.path.as_str();
            if !self.context.shows(path) && !elements::is_in_array(path) {
                pointer::set(&mut target, path, remnant.value());
            }
        }
        Ok(Edits::new(patch_edits(&target, patch)?))
    }

    /// Replaces the edit of an object that the writer read with those of its changed members. A rewrite would overwrite
    /// sums, and bring back elements that were removed concurrently.
    pub(super) fn narrowed(&self, edits: Vec<FieldEdit>) -> Result<Vec<FieldEdit>, DocumentError> {
        let Basis::Context(context) = self.basis else { return Ok(edits) };
        let mut narrowed = Vec::with_capacity(edits.len());
        for edit in edits {
            let path = edit.path.as_str();
            let is_compared = || {
                let is_declared = path.is_empty() || context.has_forms_below(path);
                // An object that was deleted since the read is written again.
                let is_object = || context.array_form(path).is_none() && self.returns(path, "");
                is_declared && context.shows(path) && (is_object() || self.is_behind(path))
            };
            match &edit.put {
                Some(text) if is_compared() => self.narrow(path, &parse(text)?, &mut narrowed),
                _ => narrowed.push(edit),
            }
        }
        Ok(narrowed)
    }

    fn narrow(&self, path: &str, new: &Value, edits: &mut Vec<FieldEdit>) {
        if !self.differs(path, new) {
            return;
        }
        let mut removed = self.context.members(path);
        let is_unit = removed.is_empty() || self.context.shows_leaf(path) || self.node.declarations.is_whole(path);
        let Some(members) = new.as_object().filter(|members| !members.is_empty() && !is_unit) else {
            return edits.push(FieldEdit { path: path.into(), put: Some(text(new)) });
        };
        for (name, member) in members {
            let path = member_path(path, name);
            removed.remove(&*path);
            self.narrow(&path, member, edits);
        }
        edits.extend(removed.into_iter().map(|path| FieldEdit { path: path.into(), put: None }));
    }

    /// Rejects a value at an index of an array that is stored as one field. It would turn the array into an object.
    pub(super) fn check_indexes(&self, edits: &[FieldEdit]) -> Result<(), DocumentError> {
        let removed: BTreeSet<&str> =
            edits.iter().filter(|edit| edit.put.is_none()).map(|edit| edit.path.as_str()).collect();
        for path in edits.iter().filter(|edit| edit.put.is_some()).map(|edit| edit.path.as_str()) {
            let steps = outer_paths(path).zip(parts(path)).take_while(|(outer, _)| !removed.contains(outer));
            let mut indexed = steps.filter(|(_, name)| *name == "-" || name.parse::<usize>().is_ok());
            let was_array = |outer: &str| {
                let held = self.value().and_then(|document| member_at(document, outer));
                held.is_some_and(Value::is_array) && self.context.shown_below(outer).next().is_none()
            };
            if indexed.any(|(outer, _)| was_array(outer)) {
                return Err(DocumentError::ArrayIndex { path: path.to_owned() });
            }
        }
        Ok(())
    }

    /// The leaves and the additions of an application's field edits.
    pub(super) fn field_edits(&self, edits: &[FieldEdit]) -> Result<Edits, DocumentError> {
        let mut amounts: BTreeMap<FieldPath, Decimal> = BTreeMap::new();
        // An addition is checked like the put of the number that it starts from.
        let mut plain: Vec<FieldEdit> = edits.iter().filter(|edit| !is_addition(edit)).cloned().collect();
        for FieldEdit { path, put } in edits {
            let Some(number) = sums::number_of_totals(path) else { continue };
            let amount = self.amount(number, put.as_ref())?;
            if let Some(earlier) = amounts.get_mut(number) {
                *earlier = earlier.plus(&amount);
                continue;
            }
            if plain.iter().any(|edit| is_within(number, edit.path.as_str())) {
                return Err(DocumentError::Overlap { above: number.to_owned(), below: path.as_str().to_owned() });
            }
            amounts.insert(FieldPath::from(number), amount);
            plain.push(FieldEdit { path: number.into(), put: Some(Bytes::from_static(b"0")) });
        }
        let mut leaves = self.leaves(&plain)?;
        let is_in_absent_element = |path: &&FieldPath| element_paths(path.as_str()).any(|one| !self.context.shows(one));
        if let Some(path) = leaves.puts.keys().find(is_in_absent_element) {
            return Err(DocumentError::NoElement { path: path.as_str().to_owned() });
        }
        leaves.puts.retain(|path, _| !amounts.contains_key(path) || !self.context.shows(path.as_str()));
        leaves.amounts = amounts;
        Ok(leaves)
    }

    fn amount(&self, number: &str, text: Option<&Bytes>) -> Result<Decimal, DocumentError> {
        let declarations = self.node.declarations;
        let cause = if !declarations.is_sum(number) {
            "it is not declared as `@sum`"
        } else if outer_paths(number).any(|outer| declarations.is_whole(outer) || self.context.is_whole(outer)) {
            "it is inside a whole object"
        } else if self.comparison(&mut Edits::default()).start_sum(number).is_none() {
            "its value is not a number"
        } else if self.kept().siblings(&number.into()).iter().any(|base| is_long_decimal(&base.value)) {
            "its value has more digits than a JSON number; round it to 15 digits"
        } else if self.replaced_values(number).any(|value| !self.is_array(value)) {
            "it is inside a value that is not an object"
        } else if let Some(Value::Number(amount)) = text.map(|text| parse(text)).transpose()? {
            return Ok(Decimal::of_json(&amount));
        } else {
            "the amount is not a number"
        };
        Err(DocumentError::NotASum { path: number.to_owned(), cause: cause.to_owned() })
    }

    /// The leaves of a resolution. The edits inside a remnant that the writer has read become a rewrite of it.
    pub(super) fn resolution(&self, mut leaves: Edits) -> Result<Edits, DocumentError> {
        for remnant in self.held.remnants.iter().rev() {
            let path = remnant.path.as_str();
            let is_replaced =
                leaves.clear(path) || outer_paths(path).chain([path]).any(|at| leaves.puts.contains_key(at));
            if is_replaced || self.context.shows(path) || !leaves.put_within(path) {
                continue;
            }
            let mut seen = remnant.clone();
            seen.values.retain_siblings(|field, sibling| {
                let totals = self.context.dots(&sums::totals_field(field.as_str()));
                self.context.dots(field).contains(&sibling.dot) || totals.contains(&sibling.dot)
            });
            let mut document = Value::Null;
            if !seen.values.is_deleted() {
                pointer::set(&mut document, path, seen.value());
            }
            let is_array = |(at, form): (&str, &str)| {
                form.is_empty() && !leaves.clear(at) && member_at(&document, at).is_some_and(Value::is_array)
            };
            if let Some(path) = leaves.puts.keys().find(|put| elements::containers(put.as_str()).any(is_array)) {
                return Err(DocumentError::ArrayIndex { path: path.as_str().to_owned() });
            }
            leaves.apply_to(&mut document);
            leaves.puts.retain(|field, _| !field.is_below(&remnant.path));
            let put = member_at(&document, path).map(text);
            let rewrite = self.leaves(&[FieldEdit { path: remnant.path.clone(), put }])?;
            leaves.puts.extend(rewrite.puts);
            leaves.cleared.extend(rewrite.cleared);
        }
        let arrays = leaves.puts.iter().filter(|(_, value)| value.starts_with(b"["));
        leaves.cleared.extend(arrays.map(|(path, _)| path.clone()));
        Ok(leaves)
    }

    /// Splits edits into leaves. They can name elements, but not change their ids.
    pub(super) fn leaves(&self, edits: &[FieldEdit]) -> Result<Edits, DocumentError> {
        let check_path = if self.is_plain { FieldPath::check_pointer } else { elements::check_path };
        let leaves = Edits::new(checked_with(edits, check_path)?);
        if let Some((path, _)) = leaves.puts.iter().find(|(path, value)| changes_identity(path.as_str(), value)) {
            return Err(DocumentError::NoElement { path: path.as_str().to_owned() });
        }
        // A field that the context has is part of a conflicting shape.
        let has_index = |path: &&FieldPath| {
            self.replaced_values(path.as_str()).any(|value| self.is_array(value) && !leaves.clear(value))
                && self.context.dots_within(path.as_str()).next().is_none()
        };
        if let Some(path) = edits.iter().map(|edit| &edit.path).find(has_index) {
            return Err(DocumentError::ArrayIndex { path: path.as_str().to_owned() });
        }
        Ok(leaves)
    }

    /// The values of the read that a put at a path would replace with an object.
    fn replaced_values<'p>(&self, path: &'p str) -> impl Iterator<Item = &'p str> {
        let objects = elements::containers(path).filter(|(_, form)| form.is_empty()).map(|(object, _)| object);
        objects.filter(|object| {
            self.context.shows_leaf(object)
                && !self.context.is_whole(object)
                && !self.context.has_shown(&FieldPath::from(*object), &Value::Object(Map::new()))
        })
    }

    fn is_array(&self, path: &str) -> bool {
        self.context.array_form(path).is_some() || self.node.declarations.array_form(path).is_some()
    }

    /// Stores edits of leaves in the declared forms. In a resolution, all of them are rewrites.
    pub(super) fn stored(
        &self,
        mut leaves: Edits,
        assumed: &Assumed,
        has_rule: &dyn Fn(&FieldPath) -> bool,
        is_resolution: bool,
    ) -> Result<Edits, DocumentError> {
        // The first member of an empty object replaces nothing.
        let empty = Value::Object(Map::new());
        let is_filled = |path: &FieldPath| self.context.has_shown(path, &empty) && leaves.put_within(path.as_str());
        leaves.cleared = leaves.cleared.iter().filter(|path| is_resolution || !is_filled(path)).cloned().collect();

        let result = self.result(&leaves, has_rule)?;
        self.check_members(&result, leaves.puts.contains_key(&FieldPath::opaque()))?;
        let mut values: BTreeMap<FieldPath, Value> = BTreeMap::new();
        let mut edits = Edits { amounts: leaves.amounts.clone(), ..Edits::default() };
        for (path, put) in leaves.all() {
            match (self.whole_above(path, put.is_some(), &leaves).map(FieldPath::from), put) {
                (Some(object), _) if !values.contains_key(&object) => {
                    let value = member_at(&result, object.as_str());
                    let value = value.filter(|value| put.is_some() || !self.context.has_shown(&object, value));
                    values.extend(value.map(|value| (object, value.clone())));
                }
                (Some(_), _) => {}
                (None, Some(value)) => _ = values.insert(path.clone(), read(value)),
                (None, None) => _ = edits.cleared.insert(path.clone()),
            }
        }
        let nothing = CausalContext::empty();
        // An object that replaces `null` is new, so its sums start like any others.
        let is_rewritten = |path: &str| {
            leaves.cleared.contains(path)
                && self.context.shows(path)
                && !self.context.has_shown(&path.into(), &Value::Null)
        };
        edits.amounts.retain(|_, amount| *amount != Decimal::default());
        for path in leaves.amounts.keys() {
            values.remove(path);
            Comparison { assumed, ..self.comparison(&mut edits) }.start_sum(path.as_str());
        }
        for (path, value) in &values {
            let mut paths = outer_paths(path.as_str()).chain([path.as_str()]);
            let is_rewrite = is_resolution || paths.any(is_rewritten);
            let mut comparison = Comparison { assumed, ..self.comparison(&mut edits) };
            if is_rewrite {
                comparison = Comparison { read: &nothing, adds: false, ..comparison };
            }
            comparison.store(path.as_str(), value)?;
        }
        Ok(edits)
    }

    /// The read with the edits. A context has only hashes, so unchanged leaves are `null`, except in the whole objects
    /// that the edits change. An array has only the elements that the edits name.
    fn result(&self, leaves: &Edits, has_rule: &dyn Fn(&FieldPath) -> bool) -> Result<Value, DocumentError> {
        let mut result = Value::Null;
        let named: BTreeSet<&str> = leaves.all().flat_map(|(path, _)| element_paths(path.as_str())).collect();
        for path in self.context.shown_fields().map(FieldPath::as_str) {
            if element_paths(path).all(|element| named.contains(element)) {
                pointer::entry(&mut result, path);
            }
        }
        let objects = leaves.all().filter_map(|(path, put)| self.whole_above(path, put.is_some(), leaves));
        for object in objects.collect::<BTreeSet<&str>>().into_iter().filter(|object| !leaves.clear(object)) {
            let own = FieldPath::from(object);
            let fields =
                self.context.is_whole(object).then_some(&own).into_iter().chain(self.context.shown_below(object));
            for path in fields.filter(|path| !elements::is_in_array(&path.as_str()[object.len()..])) {
                let value = self.value_read(path, has_rule);
                let value = value.ok_or_else(|| DocumentError::Outdated { path: object.to_owned() })?;
                pointer::set(&mut result, path.as_str(), value.clone());
            }
        }
        leaves.apply_to(&mut result);
        Ok(result)
    }

    /// The value that the writer read in a field, if the node has it.
    fn value_read(&self, path: &FieldPath, has_rule: &dyn Fn(&FieldPath) -> bool) -> Option<&Value> {
        let is_conflicting = self.kept().field(path).is_some_and(Field::is_in_conflict);
        if matches!(self.basis, Basis::Held) && is_conflicting && has_rule(path) {
            return None;
        }
        let value = member_at(self.value()?, path.as_str())?;
        (self.context.has_shown(path, value) || seeded_bug("completes-from-any")).then_some(value)
    }

    /// The outermost object that contains an edit and is stored as one value. A rewrite uses only the declared form.
    fn whole_above<'p>(&self, path: &'p FieldPath, is_put: bool, leaves: &Edits) -> Option<&'p str> {
        let was_whole = |path: &str| self.context.is_whole(path) && !leaves.clear(path);
        let objects = elements::containers(path.as_str()).filter(|(_, form)| form.is_empty());
        let objects: Vec<&str> = objects.map(|(object, _)| object).collect();
        // The removal of a value that the read did not return changes no object.
        if !is_put && !self.context.shows(path.as_str()) && !objects.iter().any(|object| was_whole(object)) {
            return None;
        }
        objects.into_iter().find(|object| was_whole(object) || self.node.declarations.is_whole(object))
    }
}

impl Edits {
    /// The removals, and then the puts.
    pub(super) fn all(&self) -> impl Iterator<Item = (&FieldPath, Option<&Bytes>)> {
        self.cleared.iter().map(|path| (path, None)).chain(self.puts.iter().map(|(path, value)| (path, Some(value))))
    }

    fn apply_to(&self, document: &mut Value) {
        for (path, put) in self.all() {
            match put {
                Some(value) => pointer::set(document, path.as_str(), read(value)),
                None => pointer::remove(document, path.as_str()),
            }
        }
    }
}

/// Whether a stored value is a decimal string that a changed sum would return rounded.
fn is_long_decimal(stored: &[u8]) -> bool {
    stored.starts_with(b"\"") && sums::amount_of(&read(stored)).is_some_and(|number| !number.fits_json())
}

/// The elements and anchors that a path names or is inside.
fn element_paths(path: &str) -> impl Iterator<Item = &str> {
    let paths = outer_paths(path).skip(1).chain([path]);
    paths.zip(parts(path)).filter(|(_, part)| !elements::form_of(part).is_empty()).map(|(element, _)| element)
}

/// Whether a leaf would give an element another id than its path has.
fn changes_identity(path: &str, value: &[u8]) -> bool {
    let names: Vec<&str> = parts(path).collect();
    names.iter().enumerate().any(|(at, part)| match (elements::parse(part), &names[at + 1..]) {
        (None, _) => false,
        (Some((ArrayForm::List(name), Some(id))), [member, rest @ ..]) => {
            *member == pointer::escaped(&name) && (!rest.is_empty() || normalized(read(value)) != id)
        }
        (Some((ArrayForm::List(_), Some(_))), []) => true,
        (Some(_), _) => value != b"true",
    })
}
