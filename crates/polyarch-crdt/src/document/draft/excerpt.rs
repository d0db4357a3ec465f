//! The part of a record on which a patch or a field edit depends.
//!
//! A [`Draft`](super::Draft) renders and flattens its record. On an excerpt it yields the same writes, at the cost of the
//! touched members only.
//!
//! An excerpt has these parts of the record:
//!
//! - The touched fields, and the required fields of each object above them.
//! - One other field of each such object, which shows that the object does not become empty.
//! - Of a set or a list, the anchor and the touched elements.
//! - All of any other value that has a declared form or several shapes.
//!
//! If the excerpt has a remnant, or the record a tombstone, the write uses the whole record. The property tests in `tests/it/shortcuts.rs` compare
//! the writes from an excerpt with those from the whole record.

use std::collections::{BTreeMap, BTreeSet};

use super::Operation;
use crate::document::elements::form_of;
use crate::document::in_place::PREFIXES;
use crate::document::{DOCUMENT_DEPTH_MAX, Declarations, Directive, FieldEdit, leaves, sums, tombstones};
use crate::{Field, FieldPath, Record};

/// The excerpt for an operation on the node's document. `None` if the operation needs the whole record.
pub fn excerpt(declarations: &Declarations, record: &Record, operation: Operation<'_>) -> Option<Record> {
    let patched;
    let touched: Vec<&str> = match operation {
        Operation::Patch(patch) => {
            patched = leaves(patch).ok()?;
            patched.keys().map(FieldPath::as_str).collect()
        }
        Operation::Fields(edits) => edits.iter().filter_map(touched_by).collect(),
        _ => return None,
    };
    let is_valid = |path: &&str| path.starts_with('/') && path.matches('/').count() <= DOCUMENT_DEPTH_MAX;
    if record.is_empty() || tombstones::all(record).next().is_some() || !touched.iter().all(is_valid) {
        return None;
    }
    let mut selection = Selection { declarations, record, fields: Vec::new() };
    selection.add_object("", &touched);
    let excerpt = Record::of_fields(selection.fields);
    // A write can discard a remnant, with all its fields.
    let required = &declarations.required;
    (required.is_empty() || required.split(&excerpt).remnants.is_empty()).then_some(excerpt)
}

/// A default can complete the object that it describes.
fn touched_by(edit: &FieldEdit) -> Option<&str> {
    match Directive::of(edit) {
        Some(Directive::Default { path, .. }) => Some(path),
        Some(_) => None,
        None => Some(sums::number_of_totals(&edit.path).unwrap_or(edit.path.as_str())),
    }
}

struct Selection<'a> {
    declarations: &'a Declarations,
    record: &'a Record,
    fields: Vec<&'a Field>,
}

impl<'a> Selection<'a> {
    /// Adds what the writes of the `touched` paths, which are within `path`, depend on.
    fn add_object(&mut self, path: &str, touched: &[&str]) {
        if let Some(anchor) = self.anchor_of_elements(path, touched) {
            self.fields.push(anchor);
            let elements: BTreeSet<&str> =
                touched.iter().map(|one| &one[..path.len() + 1 + member(path, one).len()]).collect();
            return elements.into_iter().for_each(|element| self.add_all(element));
        }
        let constraints: Vec<(&str, bool)> = self.declarations.required.constraints(path).collect();
        let is_unit = |touched: &&str| touched.len() == path.len() || !form_of(member(path, touched)).is_empty();
        if touched.iter().any(is_unit) || constraints.iter().any(|(name, _)| *name == "*") || !self.is_object(path) {
            return self.add_all(path);
        }
        let mut named: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
        for touched in touched {
            named.entry(member(path, touched)).or_default().push(touched);
        }
        for (name, touched) in &named {
            self.add_object(&touched[0][..path.len() + 1 + name.len()], touched);
        }
        for (name, _) in constraints.iter().filter(|(name, is_required)| *is_required && !named.contains_key(name)) {
            self.add_all(&format!("{path}/{name}"));
        }
        // Whether the object has any other member decides what remains of it. One that can be a remnant proves nothing.
        let named: BTreeSet<&str> = named.into_keys().collect();
        let skipped = named.iter().copied().chain(constraints.iter().map(|(name, _)| *name)).collect();
        let witness = self.others(path, &skipped).find(|field| !field.siblings().is_empty());
        if let Some(witness) = witness {
            return self.fields.push(witness);
        }
        for prefix in PREFIXES {
            let others: Vec<&Field> = self.others(&[prefix, path].concat(), &named).collect();
            self.fields.extend(others);
        }
    }

    /// The anchor of the array at a path, if that has no other shape than its declared one, and only elements are touched.
    /// The anchor keeps the array, so the other elements do not matter.
    fn anchor_of_elements(&self, path: &str, touched: &[&str]) -> Option<&'a Field> {
        let anchor = self.declarations.array_form(path)?.anchor(path);
        let has_one_shape = |prefix: &str| {
            let own = FieldPath::from(&*[prefix, path].concat());
            let elements = self.record.fields_from(&[prefix, &anchor].concat());
            self.record.field(&own).is_none()
                && self.record.fields_from(own.children_from().as_str()).len() == elements.len()
        };
        let is_element =
            |one: &&str| one.strip_prefix(&anchor).is_some_and(|id| !id.is_empty() && !id.starts_with('/'));
        let field = self.record.field(&anchor.as_str().into()).filter(|field| !field.siblings().is_empty())?;
        (touched.iter().all(is_element) && PREFIXES.into_iter().all(has_one_shape)).then_some(field)
    }

    /// Whether the value at a path has no other shape or declared form than an object that is stored by its members.
    fn is_object(&self, path: &str) -> bool {
        let has_other_shape = |path: &str| {
            self.record.field(&path.into()).is_some() || !self.record.fields_from(&[path, "/~["].concat()).is_empty()
        };
        let has_totals = !self.record.fields_from("+").is_empty();
        self.declarations.form(path).is_none()
            && !has_other_shape(path)
            && !(has_totals && has_other_shape(sums::totals_field(path).as_str()))
    }

    fn add_all(&mut self, path: &str) {
        for prefix in PREFIXES {
            let own = FieldPath::from(&*[prefix, path].concat());
            self.fields.extend(self.record.field(&own));
            self.fields.extend(self.record.fields_from(&[own.as_str(), "/"].concat()));
        }
    }

    /// The fields below a path, except those of some members.
    fn others<'s>(&self, path: &'s str, skipped: &'s BTreeSet<&str>) -> impl Iterator<Item = &'a Field> + use<'a, 's> {
        let skipped: &'s BTreeSet<&'s str> = skipped;
        let mut rest = self.record.fields_from(&[path, "/"].concat());
        std::iter::from_fn(move || {
            loop {
                let (first, after) = rest.split_first()?;
                rest = after;
                let name = member(path, first.path().as_str());
                if !skipped.contains(name) {
                    return Some(first);
                }
                if let Some(start) = first.path().as_str().get(..path.len() + name.len() + 2) {
                    rest = &rest[rest.partition_point(|field| field.path().as_str().starts_with(start))..];
                }
            }
        })
    }
}

/// The part of a path that follows one of its outer paths.
fn member<'p>(outer: &str, path: &'p str) -> &'p str {
    let rest = &path[outer.len() + 1..];
    rest.split_once('/').map_or(rest, |(name, _)| name)
}
