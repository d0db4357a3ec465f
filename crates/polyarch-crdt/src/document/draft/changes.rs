//! From a writer's numbers to the changes of sums.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::comparison::Comparison;
use super::{Basis, Draft, Edits};
use crate::decimal::Decimal;
use crate::document::pointer::{member_at, member_path, outer_paths};
use crate::document::{
    Declarations, Directive, DocumentError, EMPTY_OBJECT, FieldEdit, Form, defaults, elements, is_same_value,
    normalized, parse, read, sums, text, value_of,
};
use crate::totals::Amount;
use crate::{FieldPath, seeded_bug};

/// What the writer's program assumed where its read had nothing, by path.
#[derive(Debug, Default)]
pub(super) struct Assumed(BTreeMap<String, Value>);

impl Assumed {
    pub(super) const NOTHING: &Self = &Self(BTreeMap::new());

    pub(super) fn of(edits: &[FieldEdit]) -> Result<Self, DocumentError> {
        let mut values = BTreeMap::new();
        for directive in edits.iter().filter_map(Directive::of) {
            if let Directive::Default { path, text } = directive {
                values.insert(path.to_owned(), parse(text)?);
            }
        }
        Ok(Self(values))
    }

    /// Adds the other members of each assumed object that the edits create by naming only a part of it. The assumption
    /// of such an object is dropped if it `is_present`.
    pub(super) fn complete_objects(&mut self, is_present: impl Fn(&str) -> bool, edits: &mut Vec<FieldEdit>) {
        if self.0.is_empty() {
            return;
        }
        let target = |edit: &FieldEdit| sums::number_of_totals(&edit.path).unwrap_or(edit.path.as_str()).to_owned();
        let mut named: BTreeSet<String> = edits.iter().map(target).collect();
        self.0.retain(|object, default| {
            let is_replaced = outer_paths(object).chain([object.as_str()]).any(|outer| named.contains(outer));
            if is_replaced || object.is_empty() {
                return true;
            }
            if is_present(object) {
                return false;
            }
            if has_part(&named, object) {
                add_members(object, default, &named, edits);
                named.insert(object.clone());
            }
            true
        });
    }

    fn at(&self, path: &str) -> Option<&Value> {
        outer_paths(path).chain([path]).find_map(|outer| member_at(self.0.get(outer)?, &path[outer.len()..]))
    }
}

fn has_part(named: &BTreeSet<String>, object: &str) -> bool {
    let start = format!("{object}/");
    named.range(start.clone()..).next().is_some_and(|path| path.starts_with(&start))
}

/// Puts the members of an object's default that no edit has named.
fn add_members(object: &str, default: &Value, named: &BTreeSet<String>, edits: &mut Vec<FieldEdit>) {
    for (name, member) in default.as_object().into_iter().flatten() {
        let path = member_path(object, name);
        if has_part(named, &path) {
            add_members(&path, member, named, edits);
        } else if !named.contains(&path) {
            edits.push(FieldEdit { path: path.as_str().into(), put: Some(text(member)) });
        }
    }
}

impl Comparison<'_> {
    /// Adds the difference from the read to a sum. Returns false if the value must overwrite it instead.
    pub(super) fn add(&mut self, path: &str, new: &Value) -> Result<bool, DocumentError> {
        let Some(number) = sums::amount_of(new) else { return Ok(false) };
        let Some(before) = self.start_sum(path) else { return Ok(false) };
        if !number.fits_json() {
            let cause = "its new value has more digits than a JSON number; round it to 15 digits";
            return Err(DocumentError::NotASum { path: path.to_owned(), cause: cause.to_owned() });
        }
        // The read has returned the nearest JSON number of `before`.
        let is_changed = Decimal::of_json(&before.to_json()) != number;
        let was_string = !self.read.has_shown(&path.into(), new) && !self.edits.puts.contains_key(path);
        if is_changed || (was_string && new.is_number()) {
            self.edits.amounts.insert(path.into(), number.minus(&before));
        }
        Ok(true)
    }

    /// The exact number that the writer read at a sum. If the sum has no base yet, this writes one.
    pub(super) fn start_sum(&mut self, path: &str) -> Option<Decimal> {
        if let Some(number) = self.read.number(path) {
            return Some(number.clone());
        }
        if !self.node.declarations.is_sum(path) {
            return None;
        }
        if let Some(number) = self.stored_read(path).filter(Value::is_string).as_ref().and_then(sums::amount_of) {
            return Some(number);
        }
        let is_absent = !self.read.shows(path);
        let is_blank = [Value::Null, "".into()].iter().any(|blank| self.read.has_shown(&path.into(), blank));
        if !is_absent && !is_blank {
            return None;
        }
        let base = self.assumed.at(path).filter(|_| is_absent).and_then(sums::amount_of).unwrap_or_default().to_json();
        if !seeded_bug("no-first-zero") {
            // Concurrent first changes then agree on their base, and the number counts as a required field.
            let stored = text(&base.clone().into());
            self.put(path, defaults::marked(&stored));
        }
        Some(Decimal::of_json(&base))
    }

    /// The value that the writer read in a field, if the node has it.
    fn stored_read(&self, path: &str) -> Option<Value> {
        let field = FieldPath::from(path);
        self.record.siblings(&field).iter().map(value_of).find(|value| self.read.has_shown(&field, value))
    }

    /// Rejects a change of a sum inside a value that is stored as one field. Two equal changes would count once.
    pub(super) fn check_enclosed_sums(&self, path: &str, new: &Value) -> Result<(), DocumentError> {
        let declarations = self.node.declarations;
        let has_sums =
            (new.is_array() || new.is_object()) && changed_sum(declarations, path, &Value::Null, new).is_some();
        if !has_sums || self.read.has_shown(&path.into(), new) {
            return Ok(());
        }
        let read = self.stored_read(path);
        let field = FieldPath::from(path);
        let held = self.record.siblings(&field);
        // A value that lost a conflict was read but not returned. Reading again would not help.
        let has_changed = self.read.dots(&field).iter().any(|dot| held.iter().all(|sibling| sibling.dot != *dot));
        if read.is_none() && has_changed {
            return Err(DocumentError::Outdated { path: path.to_owned() });
        }
        let Some(sum) = changed_sum(declarations, path, &normalized(read.unwrap_or_default()), new) else {
            return Ok(());
        };
        Err(DocumentError::EnclosedSum {
            path: sum,
            outer: path.to_owned(),
            remedy: remedy(declarations.form(path), path, new).to_owned(),
        })
    }
}

fn remedy(declared: Option<&Form>, path: &str, value: &Value) -> &'static str {
    match declared {
        Some(Form::Whole) => "Remove its declaration `@whole`, and run `polyarch merge convert`",
        Some(Form::Array(elements::ArrayForm::List(_))) => "Run `polyarch merge convert`",
        _ if value.is_object() && !elements::is_in_array(path) => "Run `polyarch merge convert`",
        _ => "Declare the array as `@list:ID`, and run `polyarch merge convert`",
    }
}

/// The path of a declared sum that is new or has another number. Unchanged elements can move or be removed.
fn changed_sum(declarations: &Declarations, path: &str, old: &Value, new: &Value) -> Option<String> {
    let mut patterns = declarations.forms.iter().filter(|(_, form)| *form == Form::Sum);
    if path.len() > sums::PATH_BYTES_MAX || !patterns.any(|(pattern, _)| pattern.matches_within(path)) {
        return None;
    }
    match new {
        Value::Array(items) => {
            let path = member_path(path, "*");
            let kept: BTreeSet<_> = old.as_array().into_iter().flatten().map(text).collect();
            let mut changed = items
                .iter()
                .enumerate()
                .filter(|(_, item)| kept.is_empty() || !item.is_object() || !kept.contains(&text(item)));
            changed.find_map(|(index, item)| changed_sum(declarations, &path, &old[index], item))
        }
        Value::Object(members) => members
            .iter()
            .find_map(|(name, member)| changed_sum(declarations, &member_path(path, name), &old[name], member)),
        _ => {
            let number = sums::amount_of(new).filter(|_| declarations.is_sum(path))?;
            (sums::amount_of(old) != Some(number)).then(|| path.to_owned())
        }
    }
}

impl Draft<'_> {
    /// Stores as defaults the new values that the writer has only assumed.
    pub(super) fn mark_defaults(&self, edits: &mut Edits, assumed: &Assumed) {
        if assumed.0.is_empty() {
            return;
        }
        for (path, stored) in &mut edits.puts {
            let path = path.as_str();
            let is_structure = path.is_empty() || elements::is_in_array(path) || *stored == EMPTY_OBJECT;
            if is_structure || self.context.shows(path) || defaults::is_default(stored) {
                continue;
            }
            if assumed.at(path).is_some_and(|default| is_same_value(default, &read(stored))) {
                *stored = defaults::marked(stored);
            }
        }
    }

    /// Makes the resolution of a sum replace only its bases. If it reset the changes, two equal resolutions that saw
    /// different changes would lose one of them.
    pub(super) fn keep_changes(&self, edits: &mut Edits) {
        let Basis::Context(context) = self.basis else { return };
        for (path, seen) in context.totals() {
            let is_conflict = context.dots(&path.into()).len() > 1 && seen.conflicting.is_none();
            if !is_conflict || context.number(path).is_none() || edits.clear(path) || self.is_behind(path) {
                continue;
            }
            let Some(resolved) = edits.puts.get(path).and_then(|stored| sums::amount_of(&read(stored))) else {
                continue;
            };
            let exact = resolved.minus(&sums::changes_until(self.record, path, &seen.marks));
            let base = exact.to_json();
            let rest = exact.minus(&Decimal::of_json(&base));
            if rest != Decimal::default() {
                edits.amounts.insert(path.into(), rest);
            }
            edits.puts.insert(path.into(), text(&base.into()));
            edits.rebased.insert(path.into());
        }
    }
}
