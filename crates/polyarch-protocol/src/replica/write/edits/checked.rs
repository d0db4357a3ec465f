//! What the conditions and the purpose of a commit mean for its edits.

use std::collections::BTreeMap;

use polyarch_model::api::causes::SupersedeError;
use polyarch_model::api::commit::{Check, Commit};
use polyarch_model::api::{Refusal, Supersede};
use polyarch_model::cluster::catalog::{Catalog, KeyspaceKind};

use super::registers::has_one_writer;

/// Lets the edits replace all values whose writer knows them: those with a condition on these values, and those of an undo.
pub(in crate::replica::write) fn replace_checked(commit: &mut Commit, catalog: &Catalog) {
    let is_undo = commit.is_undo();
    if !is_undo && commit.conditions.is_empty() {
        return;
    }
    let checks: BTreeMap<_, _> = commit.conditions.iter().map(|one| ((&one.keyspace, &one.key), &one.check)).collect();
    for edit in commit.edits.iter_mut().filter(|edit| edit.supersede == Supersede::Held) {
        let Some((_, definition)) = catalog.keyspace(&edit.keyspace) else { continue };
        edit.supersede = match (definition.kind, checks.get(&(&edit.keyspace, &edit.key))) {
            // The value has the data of other writers, so it must have no owner.
            (KeyspaceKind::Mv, Some(Check::Unchanged(context))) => Supersede::Shown(context.clone()),
            (KeyspaceKind::Mv | KeyspaceKind::Doc, check)
                if is_undo || check.is_some_and(|check| check.compares_values()) =>
            {
                Supersede::all()
            }
            _ => continue,
        };
    }
}

/// Rejects an update in an `lww` keyspace, unless an owner checks that the key is as the update has read it.
pub(in crate::replica::write) fn check_update(commit: &Commit, catalog: &Catalog) -> Result<(), Refusal> {
    for edit in commit.edits.iter().filter(|_| commit.is_update) {
        let Some((id, definition)) = catalog.keyspace(&edit.keyspace) else { continue };
        let is_owned = catalog.ownership(id).is_some_and(|ownership| has_one_writer(ownership, &edit.key));
        let mut conditions = commit.conditions.iter().filter(|one| one.check != Check::Present);
        let is_checked = is_owned && conditions.any(|one| one.keyspace == edit.keyspace && one.key == edit.key);
        if definition.kind == KeyspaceKind::Lww && !is_checked {
            return Err(SupersedeError::UpdateInLww { keyspace: definition.name.clone() }.into());
        }
    }
    Ok(())
}
