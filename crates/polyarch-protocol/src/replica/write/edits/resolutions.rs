//! The values that a reviewer's write supersedes.
//!
//! A restore has the [GTIDs of its conflict](Supersede::of_conflict) instead of a sealed context. It supersedes only
//! those that are live here. A later value stays as a sibling, and where it cannot, the restore is rejected.

use std::collections::BTreeSet;

use polyarch_crdt::document::{self, Declarations, FieldEdit, elements, sums};
use polyarch_crdt::register::Register;
use polyarch_crdt::{CausalContext, Dot, FieldPath, Record, Sibling};
use polyarch_model::api::causes::ContentsError;
use polyarch_model::api::edit::{Action, Edit};
use polyarch_model::api::{Refusal, Supersede};
use polyarch_model::cluster::catalog::KeyspaceKind;
use polyarch_model::model::keyspace::RecordKey;
use polyarch_model::model::write_set::Change;
use polyarch_model::storage::Storage;

use super::{Edited, Editor};
use crate::context_scope;

/// The changes of its edit that a resolution writes.
pub(in crate::replica::write) enum Resolution {
    /// All, if they have an effect.
    Edit,
    /// All, although the key stays absent. They end the conflict that a delete or an expired value has won.
    Absence,
    /// Only the change of a counter's puts, so that the increments add to the result. It supersedes only the puts with
    /// these GTIDs, if there are any.
    CounterPuts(Option<BTreeSet<Dot>>),
}

impl Resolution {
    pub(in crate::replica::write) fn changes(self, Edited { mut changes, has_effect }: Edited) -> Vec<Change> {
        match self {
            Self::Edit if !has_effect => changes.clear(),
            Self::Edit | Self::Absence => {}
            Self::CounterPuts(dots) => {
                for change in &mut changes {
                    change.supersedes.retain(|dot| dots.as_ref().is_none_or(|dots| dots.contains(dot)));
                }
                changes.retain(|change| change.field == FieldPath::opaque());
                changes.retain(|change| change.effect.value().is_some() || !change.supersedes.is_empty());
            }
        }
        changes
    }
}

impl<S: Storage> Editor<'_, S> {
    /// Adapts the edit of a resolution to the kind of its keyspace.
    pub(in crate::replica::write) fn prepare_resolution(&mut self, edit: &mut Edit) -> Result<Resolution, Refusal> {
        let (keyspace, definition) = self.view.definition(&edit.keyspace)?;
        let kind = definition.kind;
        let dots = edit.supersede.conflict_dots();
        match (kind, &edit.action) {
            _ if keyspace.is_redis() => {}
            (KeyspaceKind::Lww | KeyspaceKind::Mv, _) => {
                return self.prepare_register(&RecordKey::new(keyspace, &edit.key), edit, dots);
            }
            // A put would skip the fields that equal the document, and leave their conflicts open.
            (KeyspaceKind::Doc, Action::Put(value)) if dots.is_some() => {
                edit.action =
                    Action::SetFields(vec![FieldEdit { path: FieldPath::opaque(), put: Some(value.clone()) }]);
            }
            (KeyspaceKind::Counter, Action::Put(_) | Action::Delete)
                if self.view.catalog.schema().is_upgrade_finished() =>
            {
                if dots.is_some() {
                    edit.supersede = Supersede::Held;
                }
                if dots.is_some() || edit.action != Action::Delete {
                    return Ok(Resolution::CounterPuts(dots));
                }
            }
            _ => {}
        }
        Ok(Resolution::Edit)
    }

    fn prepare_register(
        &mut self,
        key: &RecordKey,
        edit: &mut Edit,
        dots: Option<BTreeSet<Dot>>,
    ) -> Result<Resolution, Refusal> {
        let record = self.staged.shared_record(key)?;
        let register = Register::at(&record, self.view.state.wall_ms());
        let is_delete = edit.action == Action::Delete;
        // No read names the contenders of an absent key. The ledger keeps them all.
        if is_delete && register.is_absent() && register.contenders().nth(1).is_some() {
            edit.supersede = self.context_of(key, register.contenders());
            return Ok(Resolution::Absence);
        }
        let Some(dots) = dots else { return Ok(Resolution::Edit) };
        if is_delete && !register.is_absent() && !register.values().any(|value| dots.contains(&value.dot)) {
            return Err(ContentsError::OutsideConflict.into());
        }
        edit.supersede = self.context_of(key, register.contenders().filter(|sibling| dots.contains(&sibling.dot)));
        Ok(Resolution::Edit)
    }

    /// The context of a read that has seen these siblings of a register.
    fn context_of<'r>(&self, key: &RecordKey, siblings: impl Iterator<Item = &'r Sibling>) -> Supersede {
        let mut named = Record::default();
        named.add_siblings(&FieldPath::opaque(), siblings.cloned());
        let cluster_id = self.view.config.cluster_id.to_bytes();
        let scope = context_scope(&cluster_id, key);
        match self.view.catalog.cluster_keys().sealing() {
            Some(cluster_key) => Supersede::Shown(CausalContext::of(&named).seal(cluster_key, &scope)),
            None => Supersede::Nothing,
        }
    }
}

/// The context of a restore in a document: a read of `record` that has missed the later values of the restored fields.
///
/// # Errors
/// If the restore would reset changes of a sum, which cannot stay as siblings.
pub(super) fn context_of_restore(
    declarations: &Declarations,
    record: &Record,
    action: &Action,
    dots: &BTreeSet<Dot>,
) -> Result<CausalContext, Refusal> {
    let is_restored = |path: &str| match action {
        Action::SetFields(edits) => {
            edits.iter().any(|edit| edit.path.as_str() == path || elements::clash(edit.path.as_str(), path))
        }
        _ => true,
    };
    let numbers = record.fields().iter().filter_map(|field| sums::number_of_totals(field.path()));
    let mut changes = numbers.filter(|number| is_restored(number)).flat_map(|number| sums::changes(record, number));
    if changes.any(|(total, _)| !dots.contains(&total.dot)) {
        return Err(ContentsError::OutsideConflict.into());
    }
    let mut seen = record.clone();
    seen.retain_siblings(|path, sibling| {
        dots.contains(&sibling.dot) || !path.is_of_the_application() || !is_restored(path.as_str())
    });
    let split = declarations.required.split(record);
    let shown = document::show(&split.kept, |_, siblings| document::latest(siblings));
    Ok(CausalContext::of(&seen).with_read(declarations, record, &split, shown.as_ref()))
}
