//! The rename of a value whose new path has a value too, as after a late write to the old path.

use polyarch_client::{ExplainedField, FieldOutcome};
use polyarch_crdt::document::{self, ArrayForm, Declarations, Form, member_path, sums};
use polyarch_crdt::totals::Amount;
use polyarch_model::api::edit::CHANGES_RULE;
use serde_json::Value;

use crate::text::quoted;

/// The user's decision about a new path that has another value than the old path.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Existing {
    /// The value of the new path stays.
    Keep,
    /// The value of the old path replaces it.
    Replace,
    /// Two sums are added.
    Add,
}

impl std::str::FromStr for Existing {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text {
            "keep" => Ok(Self::Keep),
            "replace" => Ok(Self::Replace),
            "add" => Ok(Self::Add),
            _ => Err("expected keep, replace or add"),
        }
    }
}

/// Why a document has no new value.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Obstacle {
    /// The result depends on which sums consist only of additions.
    NeedsExplanation,
    /// The document must stay as it is, for this reason.
    Cause(String),
}

impl From<String> for Obstacle {
    fn from(cause: String) -> Self {
        Self::Cause(cause)
    }
}

/// The paths of the sums that nothing has set to a number. A stocktake of 0 has a write of its own.
pub(super) fn only_additions(fields: &[ExplainedField]) -> Vec<String> {
    let (changes, values): (Vec<_>, Vec<_>) =
        fields.iter().partition(|field| field.rule.as_deref() == Some(CHANGES_RULE));
    let is_all = |changes: &&ExplainedField| {
        let FieldOutcome::Merged(sum) = &changes.outcome else { return false };
        let mut bases = values.iter().filter(|field| field.path == changes.path).flat_map(|field| &field.siblings);
        bases.all(|base| {
            document::is_same_text(&base.value, sum) && changes.siblings.iter().any(|one| one.dot == base.dot)
        })
    };
    changes.into_iter().filter(is_all).map(|field| field.path.as_str().to_owned()).collect()
}

/// Joins the values of two paths.
pub(super) struct Join<'a> {
    pub(super) declarations: &'a Declarations,
    pub(super) existing: Option<Existing>,
    /// The result of [`only_additions`], if it was read.
    pub(super) additions: Option<&'a [String]>,
    pub(super) from: String,
    pub(super) to: String,
}

impl Join<'_> {
    /// Moves `old` into `new`. Both are at the path `inner` inside the renamed value.
    pub(super) fn values(&self, inner: &str, old: Value, new: &mut Value) -> Result<(), Obstacle> {
        let from = [&self.from, inner].concat();
        let to = [&self.to, inner].concat();
        match (old, &mut *new, self.declarations.form(&to)) {
            (Value::Object(members), Value::Object(present), None) => {
                for (name, member) in members {
                    match present.get_mut(&name) {
                        Some(other) => self.values(&member_path(inner, &name), member, other)?,
                        None => _ = present.insert(name, member),
                    }
                }
            }
            (Value::Array(items), Value::Array(present), Some(Form::Array(form))) => {
                self.elements(inner, form, items, present)?;
            }
            (old, _, form) => {
                let amounts = sums::amount_of(&old).zip(sums::amount_of(new)).filter(|_| form == Some(&Form::Sum));
                match (amounts, self.existing) {
                    (Some((one, other)), _) if self.adds(&from, &to)? => {
                        let sum = one.plus(&other);
                        if !sum.fits_json() {
                            return Err(format!("{} would have more digits than a JSON number", quoted(to)).into());
                        }
                        *new = sum.to_json().into();
                    }
                    (None, _) if document::is_same_value(&old, new) => {}
                    (_, Some(Existing::Keep)) => {}
                    (_, Some(Existing::Replace)) => *new = old,
                    _ => {
                        let [from, old, to, new] = [from, old.to_string(), to, new.to_string()].map(quoted);
                        return Err(format!("{from} has {old}, and {to} has {new}; choose with --existing").into());
                    }
                }
            }
        }
        Ok(())
    }

    fn adds(&self, from: &str, to: &str) -> Result<bool, Obstacle> {
        let additions = self.additions.ok_or(Obstacle::NeedsExplanation)?;
        Ok(self.existing == Some(Existing::Add) || additions.iter().any(|path| path == from || path == to))
    }

    fn elements(
        &self,
        inner: &str,
        form: &ArrayForm,
        items: Vec<Value>,
        present: &mut Vec<Value>,
    ) -> Result<(), Obstacle> {
        let path_of = |item: &Value| form.id_of(item).map(|id| form.element(inner, id));
        let paths: Vec<Option<String>> = present.iter().map(path_of).collect();
        for item in items {
            let path = path_of(&item);
            match (paths.iter().position(|other| *other == path), path) {
                (Some(_), _) if *form == ArrayForm::Set => {}
                (Some(index), Some(path)) => self.values(&path, item, &mut present[index])?,
                _ => present.push(item),
            }
        }
        Ok(())
    }
}
