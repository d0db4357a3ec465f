//! Conversions to the declared forms, which rewrite a wrong value without replacing it.
//!
//! The wanted version ignores such a rewrite and keeps the old form, because a plan compares what reads return. It then
//! cannot follow a later edit of the new form.

use polyarch_crdt::FieldPath;
use polyarch_crdt::document::{self, is_within, member_at, sums};
use polyarch_model::model::write_set::Change;

use crate::cell::Form;
use crate::documents::{is_addition, shown, value_path};
use crate::key::{KeyHistory, Write};

impl KeyHistory {
    /// If a write is a conversion, returns the paths of the wrong values that it rewrites. The log does not mark one.
    pub(crate) fn note_conversion(&mut self, write: &Write<'_>) -> Option<Vec<FieldPath>> {
        let cell = self.cells.values().next().filter(|_| self.form == Form::Doc)?;
        let wanted = cell.wanted.as_ref().filter(|_| !write.changes.iter().all(is_addition))?;
        let before = document::show(&sums::folded(&cell.live).0, |_, siblings| document::latest(siblings))?;
        let due = write.declarations.conversion(&cell.live, &before);
        let mut paths: Vec<FieldPath> = due.into_iter().map(|edit| edit.path).collect();
        let content: Vec<&Change> = write.changes.iter().filter(|change| Form::Doc.is_content(&change.field)).collect();
        if content.is_empty() || !content.iter().all(|change| is_within_any(change, &paths)) {
            return None;
        }
        let after = shown(&cell.live_after(write.stamp, &Vec::from_iter(&write.changes)));
        if !write.declarations.is_same("", &before.value, &after) {
            return None;
        }
        let wanted = shown(&wanted.record);
        paths.retain(|path| member_at(&before.value, path.as_str()) != member_at(&wanted, path.as_str()));
        let has_new_form = |path: &&FieldPath| member_at(&after, path.as_str()).is_some_and(|value| !value.is_number());
        self.converted.extend(paths.iter().filter(has_new_form).cloned());
        Some(paths)
    }

    /// Examines any other write that stays, before it is applied.
    pub(crate) fn note_converted_edit(&mut self, write: &Write<'_>) {
        if !write.changes.iter().any(|change| is_within_any(change, &self.converted)) {
            return;
        }
        self.converted.clear();
        let has_seen_revert = self.has_seen_revert(write.stamp);
        for cell in self.cells.values_mut() {
            let live = shown(&cell.live);
            cell.wanted.take_if(|one| has_seen_revert && write.declarations.is_same("", &live, &shown(&one.record)));
            self.later.has_edited_converted |= cell.wanted.is_some();
        }
    }
}

pub(crate) fn is_within_any(change: &Change, paths: &[FieldPath]) -> bool {
    paths.iter().any(|outer| is_within(value_path(&change.field), outer.as_str()))
}
