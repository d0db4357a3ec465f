//! The operations of `polyarch update`, and their effect on one document. A second application changes nothing.

use polyarch_client::{FieldEdit, OpenConflict};
use polyarch_crdt::document::{self, ArrayForm, Declarations, Directive, Form, ValueType, member_at};
use polyarch_crdt::query::Filter;
use serde_json::Value;

use super::forms;
use super::places::{self, overlap, split_wildcards};
use super::rename::{Existing, Join, Obstacle};
use crate::formats::table::cells::{Typing, converted};
use crate::text::quoted;

/// What happens at one path, in which `*` is any element or member.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub enum Operation {
    /// Writes this value. A sum is overwritten.
    Set(Value),
    /// Writes this value if the path is absent from an object that exists. It yields to a concurrent value.
    Fill(Value),
    /// Removes the value.
    Unset,
    /// Moves the value to this path.
    Rename(String),
    /// Gives the value this type, or else the declared one.
    Convert(Option<ValueType>),
}

/// Operations on separate paths, checked against the declarations of their keyspace.
#[derive(Debug)]
#[non_exhaustive]
pub struct Update {
    operations: Vec<(String, Operation)>,
    /// They include `new_forms`.
    declarations: Declarations,
    /// The patterns that the caller must declare before the first write.
    pub new_forms: Vec<(String, Form)>,
    /// What a rename does if both paths have a value. By default, it leaves the document alone.
    pub existing: Option<Existing>,
    /// How conversions read strings.
    pub typing: Typing,
    /// The currency sign that conversions drop. An amount with another is skipped.
    pub currency: Option<char>,
    /// An operation on a path with `*` changes only the elements that meet these conditions.
    pub elements: Filter,
}

impl Update {
    /// Fails with the cause if the operations cannot be repeated safely, or contradict the declarations.
    pub fn new(operations: Vec<(String, Operation)>, declarations: Declarations) -> Result<Self, String> {
        let mut update = Self {
            operations,
            declarations,
            new_forms: Vec::new(),
            existing: None,
            typing: Typing::default(),
            currency: None,
            elements: Filter::default(),
        };
        update.check_paths()?;
        for (path, operation) in &update.operations {
            update.check_operation(path, operation)?;
            if let Operation::Rename(to) = operation {
                update.new_forms.extend(forms::missing(&update.declarations, path, to)?);
            }
        }
        for (pattern, form) in &update.new_forms {
            let pattern = pattern.parse().map_err(|error| format!("{error}"))?;
            update.declarations.forms.push((pattern, form.clone()));
        }
        Ok(update)
    }

    /// The old and the new path of each rename.
    pub fn renames(&self) -> impl Iterator<Item = (&str, &str)> {
        self.operations.iter().filter_map(|(path, operation)| match operation {
            Operation::Rename(to) => Some((path.as_str(), to.as_str())),
            _ => None,
        })
    }

    /// Whether it renames a set or a list. That brings back the elements which another site removes concurrently.
    pub fn moves_elements(&self) -> bool {
        self.moved_forms().any(|form| matches!(form, Form::Array(_)))
    }

    pub(super) fn needs_deciding_member(&self) -> bool {
        self.moved_forms().any(|form| *form != Form::Whole)
    }

    fn moved_forms(&self) -> impl Iterator<Item = &Form> {
        self.renames().flat_map(|(_, to)| forms::within(&self.declarations, to)).map(|(_, form)| form)
    }

    fn check_paths(&self) -> Result<(), String> {
        let mut paths: Vec<&str> = self.operations.iter().map(|(path, _)| path.as_str()).collect();
        paths.extend(self.renames().map(|(_, to)| to));
        for (index, path) in paths.iter().enumerate() {
            if let Some(other) = paths[..index].iter().find(|other| overlap(path, other)) {
                return Err(format!("{} and {} overlap; change them in separate runs", quoted(other), quoted(path)));
            }
            if let Some((list, name)) = path.rsplit_once("/*/")
                && self.declarations.form(list) == Some(&Form::Array(ArrayForm::List(document::unescaped(name))))
            {
                return Err(format!("{} identifies the elements of a list, so it cannot change", quoted(path)));
            }
        }
        Ok(())
    }

    fn check_operation(&self, path: &str, operation: &Operation) -> Result<(), String> {
        let (outer, rest) = split_wildcards(path);
        let cause = match operation {
            Operation::Set(value) | Operation::Fill(value) => {
                return self.declarations.types.check(path, value).map_err(|error| error.to_string());
            }
            Operation::Unset | Operation::Rename(_) if rest.is_empty() => "must end with a name",
            Operation::Rename(to) if split_wildcards(to).0 != outer => {
                "and its new path must be equal up to their last *"
            }
            Operation::Convert(None) if self.declarations.type_of(path).is_none() => {
                "has no declared type; name one, as in --convert /total=number"
            }
            Operation::Convert(Some(wanted)) if self.declarations.is_sum(path) && !wanted.is_numeric() => {
                "is a sum, so it must stay a number"
            }
            _ => return Ok(()),
        };
        Err(format!("{} {cause}", quoted(path)))
    }

    /// The fields to write. `additions` is as in [`Join`].
    pub(super) fn edits(
        &self,
        before: &Value,
        conflicts: &[OpenConflict],
        additions: Option<&[String]>,
    ) -> Result<Vec<FieldEdit>, Obstacle> {
        let after = self.applied(before, additions)?;
        if self.declarations.is_same("", before, &after) {
            return Ok(Vec::new());
        }
        let mut edits = checked_edits(&self.declarations, before, &after, conflicts)?;
        let defaults: Vec<FieldEdit> = edits.iter().filter_map(|edit| self.as_default(edit)).collect();
        edits.extend(defaults);
        Ok(edits)
    }

    /// The directive that makes a filled value yield to a concurrent one.
    fn as_default(&self, edit: &FieldEdit) -> Option<FieldEdit> {
        let path = edit.path.as_str();
        let fills = |(own, operation): &(String, Operation)| {
            // The edit of an array has other values too.
            let is_inside = path.matches('/').count() >= own.matches('/').count();
            matches!(operation, Operation::Fill(_)) && is_inside && overlap(own, path)
        };
        let text = edit.put.as_ref().filter(|_| self.operations.iter().any(fills))?;
        Some(Directive::Default { path, text }.into())
    }

    /// Whether each value of [`places::expand`] is to change. It is empty if no condition is about elements.
    fn selected(&self, document: &Value, pattern: &str) -> Result<Vec<bool>, String> {
        if pattern.is_empty() || !self.elements.has_test(&|path, _| path.has_wildcard()) {
            return Ok(Vec::new());
        }
        let selected = places::selected(document, pattern, &self.elements);
        if !selected.is_empty() && !selected.contains(&true) {
            let pattern = quoted(pattern);
            return Err(format!("no single element at {pattern} meets all conditions; --all-elements changes each"));
        }
        Ok(selected)
    }

    pub(super) fn applied(&self, before: &Value, additions: Option<&[String]>) -> Result<Value, Obstacle> {
        let mut document = before.clone();
        for (path, operation) in &self.operations {
            let (pattern, rest) = split_wildcards(path);
            let mut selected = self.selected(before, pattern)?.into_iter();
            let mut found = places::expand(&mut document, pattern, &self.declarations);
            if ![0, found.len()].contains(&selected.len()) {
                return Err(format!("another operation adds an element at {}; use two runs", quoted(pattern)).into());
            }
            found.retain(|_| selected.next().unwrap_or(true));
            for (outer, parent) in found {
                match (operation, places::take(parent, rest)?) {
                    (Operation::Fill(_), None) if !places::has_parent(parent, rest) => {}
                    (Operation::Set(value), _) | (Operation::Fill(value), None) => {
                        places::put(parent, rest, value.clone())?;
                    }
                    (Operation::Unset, _) | (_, None) => {}
                    (Operation::Fill(_), Some(old)) => places::put(parent, rest, old)?,
                    (Operation::Convert(named), Some(mut value)) => {
                        let wanted = named.or(self.declarations.type_of(path)).expect("`new` has checked it");
                        if named.is_some() || !wanted.fits(&value) {
                            value = converted(path, value, wanted, &self.typing, self.currency)?;
                        }
                        places::put(parent, rest, value)?;
                    }
                    (Operation::Rename(to), Some(mut value)) => {
                        let new_rest = split_wildcards(to).1;
                        if let Some(mut present) = places::take(parent, new_rest)? {
                            let [from, to] = [rest, new_rest].map(|rest| [&outer, rest].concat());
                            let join =
                                Join { declarations: &self.declarations, existing: self.existing, additions, from, to };
                            join.values("", value, &mut present)?;
                            value = present;
                        }
                        places::put(parent, new_rest, value)?;
                    }
                }
            }
        }
        Ok(document)
    }
}

/// The edits from one version of a document to another, unless they hide a conflict or contradict a declaration.
pub(crate) fn checked_edits(
    declarations: &Declarations,
    before: &Value,
    after: &Value,
    conflicts: &[OpenConflict],
) -> Result<Vec<FieldEdit>, String> {
    for OpenConflict { path, .. } in conflicts {
        // A hidden shape is replaced with the value above it.
        let mut paths = std::iter::once(path.as_str()).chain(path.ancestors());
        let shown = paths.find(|path| member_at(before, path).is_some()).unwrap_or_default();
        if member_at(before, shown) != member_at(after, shown) {
            return Err(conflict_cause(path.as_str()));
        }
    }
    if let Some(path) = declarations.required.missing("", after) {
        return Err(format!("{} is required", quoted(path.as_str())));
    }
    let edits = document::difference(before, after).map_err(|error| error.to_string())?;
    for FieldEdit { path, put } in &edits {
        let Some(text) = put else { continue };
        declarations.types.check_field(path.as_str(), text, || before).map_err(|error| error.to_string())?;
    }
    Ok(edits)
}

pub(super) fn conflict_cause(path: &str) -> String {
    format!("{} has an open conflict; resolve it first", quoted(path))
}
