//! Conversions to the declared forms, and the writes that were read before one.

use std::collections::BTreeSet;

use serde_json::Value;

use super::{Assumed, Basis, Draft, Edits};
use crate::FieldPath;
use crate::document::{DocumentError, FieldEdit, StoredForm, member_at, parse};

impl Draft<'_> {
    /// The edits of a conversion. With a context, `planned` has the values that merge rules have selected.
    pub(super) fn conversion(&self, planned: &[FieldEdit]) -> Result<Edits, DocumentError> {
        let rewrites = if matches!(self.basis, Basis::Held) {
            self.document().map(|shown| self.node.declarations.conversion(self.record, shown)).unwrap_or_default()
        } else {
            let is_as_read = |edit: &FieldEdit| {
                let value = edit.put.as_ref().and_then(|text| parse(text).ok());
                value.is_some_and(|value| !self.differs(edit.path.as_str(), &value))
            };
            if !self.context.lists_exactly(self.record) || !planned.iter().all(is_as_read) {
                return Err(DocumentError::Outdated { path: String::new() });
            }
            planned.to_vec()
        };
        if rewrites.is_empty() {
            return Ok(Edits::default());
        }
        self.stored(self.resolution(self.leaves(&rewrites)?)?, Assumed::NOTHING, &|_| false, true)
    }

    /// Rejects the edit of a value that was converted since the read. It would conflict with the conversion.
    pub(super) fn check_forms(&self, edits: &Edits) -> Result<(), DocumentError> {
        let Some(shown) = self.document() else { return Ok(()) };
        let paths: BTreeSet<&FieldPath> = shown.forms.keys().chain(self.context.declared_paths()).collect();
        for field in paths {
            let path = field.as_str();
            let form = shown.forms.get(path);
            let has_same_form = match form {
                Some(StoredForm::Elements(form, _)) => self.context.array_form(path) == Some(form),
                Some(StoredForm::Whole) => self.context.is_whole(path),
                None => false,
            };
            if has_same_form || !edits.touch(path) || self.is_behind(path) || self.has_all_read(path) {
                continue;
            }
            let was_converted = match member_at(&shown.value, path) {
                // An array without elements gets its form from any write.
                Some(Value::Array(_)) => {
                    let is_blank =
                        [Value::Null, Value::Array(Vec::new())].map(|one| self.context.has_shown(field, &one));
                    self.context.shows_leaf(path) && !is_blank.contains(&true)
                }
                // So does an object, so only an unchanged one was converted.
                Some(object @ Value::Object(_)) => !self.differs(path, object),
                _ => false,
            };
            if was_converted {
                return Err(DocumentError::Outdated { path: path.to_owned() });
            }
        }
        Ok(())
    }

    /// Whether the node still has every value that the writer read at a path. A conversion would have replaced them.
    fn has_all_read(&self, path: &str) -> bool {
        let mut dots = self.context.dots_within(path);
        dots.all(|(field, dot)| self.record.siblings(field).iter().any(|sibling| sibling.dot == dot))
    }
}
