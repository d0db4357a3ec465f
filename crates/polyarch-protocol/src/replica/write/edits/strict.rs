//! What a write without a context replaces in a strict `mv` keyspace.

use std::collections::BTreeSet;

use polyarch_crdt::FieldPath;
use polyarch_model::api::causes::SupersedeError;
use polyarch_model::api::commit::Commit;
use polyarch_model::api::edit::{Action, Edit};
use polyarch_model::api::{Refusal, Supersede};
use polyarch_model::cluster::catalog::KeyspaceKind;
use polyarch_model::model::keyspace::RecordKey;
use polyarch_model::storage::Storage;

use super::Editor;

/// Lets the edits replace all values whose writer knows them: those with a condition on their key, and those of an undo.
pub(in crate::replica::write) fn replace_checked(commit: &mut Commit) {
    let is_undo = commit.is_undo();
    let checked: BTreeSet<_> = commit.conditions.iter().map(|one| (&one.keyspace, &one.key)).collect();
    for edit in commit.edits.iter_mut().filter(|edit| edit.supersede == Supersede::Held) {
        if is_undo || checked.contains(&(&edit.keyspace, &edit.key)) {
            edit.supersede = Supersede::all();
        }
    }
}

impl<S: Storage> Editor<'_, S> {
    /// Gives an edit the meaning that it has in its keyspace. [`Supersede::Held`] then replaces all values everywhere.
    #[inline]
    pub(in crate::replica::write) fn apply_strictness(&mut self, edit: &mut Edit) -> Result<(), Refusal> {
        if edit.supersede.is_all() {
            edit.supersede = Supersede::Held;
        } else if self.view.catalog.has_strict_keyspaces() && edit.supersede == Supersede::Held {
            self.replace_nothing(edit)?;
        }
        Ok(())
    }

    fn replace_nothing(&mut self, edit: &mut Edit) -> Result<(), Refusal> {
        let Some((id, definition)) = self.view.catalog.keyspace(&edit.keyspace) else { return Ok(()) };
        if definition.kind != KeyspaceKind::Mv || !self.view.catalog.is_strict(id) {
            return Ok(());
        }
        edit.supersede = Supersede::Nothing;
        let is_delete = match &edit.action {
            Action::SetFields(fields) => fields.iter().all(|field| field.put.is_none()),
            action => *action == Action::Delete,
        };
        if !is_delete {
            return Ok(());
        }
        let record = self.staged.record(&RecordKey::new(id, &edit.key))?;
        if self.view.visible_part(record).siblings(&FieldPath::opaque()).is_empty() {
            return Ok(());
        }
        Err(SupersedeError::Strict { keyspace: definition.name.clone(), key: edit.key.clone() }.into())
    }
}
