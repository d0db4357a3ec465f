//! The check of a client's changes against the declared types. Replicated writes are never checked.

use std::cell::LazyCell;

use polyarch_crdt::document::{self, ValueType, sums};
use polyarch_crdt::{FieldChange, Hlc, Record};
use polyarch_model::api::Refusal;
use polyarch_model::model::write_set::Change;
use polyarch_model::storage::Storage;
use serde_json::Value;

use super::Editor;

impl<S: Storage> Editor<'_, S> {
    pub(super) fn check_types(&mut self, changes: &[Change]) -> Result<(), Refusal> {
        for of_key in changes.chunk_by(Change::shares_record) {
            let has_types = !self.view.catalog.declarations(of_key[0].keyspace).types.is_empty();
            if has_types && !self.well_typed.contains(&of_key[0].record_key()) {
                self.check_document_types(of_key)?;
            }
        }
        Ok(())
    }

    fn check_document_types(&mut self, changes: &[Change]) -> Result<(), Refusal> {
        let view = self.view;
        let types = &view.catalog.declarations(changes[0].keyspace).types;
        let stored = self.staged.shared_record(&changes[0].record_key())?;
        let document = |record: &Record| {
            let visible = record.visible(view.state.wall_ms());
            document::show(&sums::folded(&visible).0, |_, all| document::latest(all))
                .map_or(Value::Null, |one| one.value)
        };
        // Only a value that does not fit needs these.
        let before = LazyCell::new(|| document(&stored));
        let after = LazyCell::new(|| {
            let mut record = Record::clone(&stored);
            for Change { field: path, supersedes, effect, .. } in changes {
                let change = FieldChange { path, supersedes, put: effect.value() };
                let _ = record.apply(view.next_dot(), Hlc::new(view.state.wall_ms(), 0), &change, view.applied);
            }
            document(&record)
        });
        for change in changes {
            let Some(value) = change.effect.value() else { continue };
            let adds_integer = || {
                let earlier = stored.siblings(&change.field);
                sums::is_integer_total(value) && earlier.iter().all(|one| sums::is_integer_total(&one.value))
            };
            if change.field.is_of_the_application() {
                types.check_field(change.field.as_str(), value, || &before)?;
            } else if let Some(path) = sums::number_of_totals(&change.field)
                && let Some(expected) = types.at(path).filter(|expected| *expected != ValueType::Number)
                && !(expected == ValueType::Integer && adds_integer())
            {
                types.check(path, document::member_at(&after, path).unwrap_or(&Value::Null))?;
            }
        }
        Ok(())
    }
}
