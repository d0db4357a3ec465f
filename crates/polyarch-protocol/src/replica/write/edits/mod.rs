//! From a client's edits to the changes of a write set.

mod additions;
pub(super) mod checked;
mod conditions;
mod controls;
mod deadlines;
mod document_size;
mod documents;
mod entries;
mod parsed;
mod plain_puts;
mod registers;
mod repetitions;
mod resolutions;
mod resolve;
mod review;
mod sequence;
mod target;
#[cfg(test)]
mod tests;
mod types;
mod under_review;

use std::collections::BTreeSet;

use polyarch_crdt::document::elements;
use polyarch_crdt::{about, expiry};

use self::documents::Documents;
pub(super) use self::entries::Entries;
pub(in crate::replica) use self::parsed::ParsedWrites;
use polyarch_model::api::commit::{Check, Commit, Condition, KeyExpiry};
use polyarch_model::api::controls::Login;
use polyarch_model::api::edit::Edit;
use polyarch_model::api::{Refusal, Supersede};
use polyarch_model::ledger::remnants;
use polyarch_model::model::keyspace::{KeyspaceId, RecordKey};
use polyarch_model::model::write_set::{Change, has_duplicate_field};
use polyarch_model::storage::Storage;

use self::registers::Registers;
use self::repetitions::Repetitions;
use super::sizes::check_wire_count;
use super::staged::Staged;
use super::view::WriteView;
use crate::replica::conflicts::Conflicts;

/// The author of an edit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::replica) enum Writer {
    /// An application.
    Application,
    /// The reviewer of a conflict, whose value keeps the deadline of those that it replaces.
    Reviewer,
    /// The leader, which alone writes to certified keyspaces.
    Leader,
}

/// The author of a write, and its purpose.
#[derive(Clone, Copy)]
pub(super) struct Intent<'a> {
    pub(super) login: &'a Login,
    pub(super) writer: Writer,
    /// As [`Commit::restores`].
    pub(super) restores: bool,
    /// As [`Commit::is_update`].
    pub(super) is_update: bool,
}

impl<'a> Intent<'a> {
    pub(super) fn new(login: &'a Login, writer: Writer) -> Self {
        Self { login, writer, restores: false, is_update: false }
    }
}

/// Decides what edits change, and whether conditions hold.
pub(super) struct Editor<'a, S> {
    pub(super) view: WriteView<'a>,
    pub(super) staged: Staged<'a, S>,
    pub(super) conflicts: &'a Conflicts,
    pub(super) parsed: &'a mut ParsedWrites,
    /// As [`Commit::restores`].
    pub(super) restores: bool,
    /// As [`Commit::is_update`].
    pub(super) is_update: bool,
    /// The new documents whose types the parser has checked.
    pub(super) well_typed: BTreeSet<RecordKey>,
    pub(super) login: &'a Login,
    pub(super) registers: Registers,
}

/// The changes of a client's write.
#[derive(Debug, Default)]
pub(super) struct Edited {
    pub(super) changes: Vec<Change>,
    /// Whether they change anything that this node would return. The marker of an absent key does not.
    pub(super) has_effect: bool,
}

impl From<Vec<Change>> for Edited {
    fn from(changes: Vec<Change>) -> Self {
        Self { has_effect: !changes.is_empty(), changes }
    }
}

impl<S: Storage> Editor<'_, S> {
    /// The changes of a write: `changes`, which are those in Redis databases, and those of its other edits. Edits
    /// without effect produce none.
    pub(super) fn changes(
        &mut self,
        edits: Vec<Edit>,
        expiries: &[KeyExpiry],
        writer: Writer,
        mut changes: Vec<Change>,
    ) -> Result<Edited, Refusal> {
        sequence::check(&edits, self.view.catalog)?;
        self.view.check_count(expiries.len())?;
        self.note_register_lifetimes(expiries)?;
        let mut updates = self.deadline_updates(&edits, expiries, writer)?;
        let has_controls = !self.view.catalog.controls().is_empty();
        let repetitions = if has_controls { Repetitions::of(&edits, self.restores) } else { None };
        let mut puts = 0;
        let mut documents = Documents::new();
        let edits = additions::joined(edits);
        let count = edits.len();
        for (at, edit) in edits.into_iter().enumerate() {
            let before = changes.len();
            self.resolve(edit, writer, &mut changes, &mut documents)?;
            // One edit can become many changes, so the limits are checked after each. Only puts count: concurrent
            // writes can have created more values than one write may, and those must remain deletable.
            puts += count_values(&changes[before..]);
            self.view.check_count(puts)?;
            check_wire_count(&changes)?;
            // The documents of a batch are mostly alike.
            if at == 0 && count > 1 {
                changes.reserve(changes.len().saturating_mul(count).min(self.view.config.limits.changes_max));
            }
        }
        if !expiries.is_empty() {
            self.renew_registers(writer, &mut changes)?;
            check_wire_count(&changes)?;
        }
        if has_duplicate_field(&changes) {
            return Err(Refusal::DuplicateKey);
        }
        if let Some(repetitions) = &repetitions {
            self.drop_repetitions(&mut changes, &mut updates, repetitions, writer)?;
        }
        let mut outlived = Vec::new();
        if !updates.is_empty() {
            (changes, outlived) = self.with_deadlines(changes, updates, writer)?;
            check_wire_count(&changes)?;
        }
        self.enable_sweeps(&mut changes);
        self.check_documents(&documents, &changes)?;
        self.view.check_length(&changes)?;
        // A delete that supersedes nothing has no effect on any node.
        changes.retain(|change| change.effect.value().is_some() || !change.supersedes.is_empty());
        if documents.values().any(|remnants| !remnants.is_empty()) {
            for (key, paths) in &documents {
                changes.extend(remnants::markers(key, paths));
            }
            check_wire_count(&changes)?;
            self.view.check_length(&changes)?;
        }
        if !outlived.is_empty() {
            let unmarked = changes.len();
            changes.append(&mut outlived);
            // Without the markers, the ledger only lists more than it should.
            if check_wire_count(&changes).is_err() || self.view.check_length(&changes).is_err() {
                changes.truncate(unmarked);
            }
        }
        if !self.restores && self.view.catalog.has_types() {
            self.check_types(&changes)?;
        }
        debug_assert!(changes.len() <= polyarch_model::limits::wire::CHANGES_MAX, "peers could not read the write set");
        let is_data = |change: &&Change| change.keyspace != KeyspaceId::SYSTEM;
        let has_effect = changes.iter().filter(is_data).count() > self.registers.unnoticed_changes;
        Ok(Edited { changes, has_effect })
    }
}

/// The values that the changes of an edit count towards the limit of a write. An array is one value, in whatever form it is
/// stored.
#[inline]
fn count_values(changes: &[Change]) -> usize {
    let mut count = 0;
    let mut last_array = None;
    for change in changes.iter().filter(|change| is_counted(change)) {
        let path = change.field.as_str();
        let array = elements::is_in_array(path).then(|| elements::outermost_array(path)).flatten();
        count += usize::from(array.is_none() || array != last_array);
        last_array = array;
    }
    count
}

/// Whether a change counts towards the limit of a write. The totals, marks and positions of a document accompany fields
/// that count already, and so do the writer and the deadline of a register.
fn is_counted(change: &Change) -> bool {
    let path = change.field.as_str();
    let is_of_counter = || !path.contains('/') && path != about::FIELD && path != expiry::FIELD;
    !change.is_delete() && (change.field.is_of_the_application() || is_of_counter())
}

/// Whether the client gave the context of a read.
pub(super) fn gives_context(edits: &[Edit]) -> bool {
    edits.iter().any(|edit| edit.supersede.context().is_some())
}

/// Turns the contexts of a certified transaction into conditions.
pub(super) fn contexts_to_conditions(commit: &mut Commit) {
    commit.conditions.extend(commit.edits.iter_mut().filter_map(context_as_condition));
}

/// Whether the response waits for a sync. The outcome of a condition or a retry reveals staged writes, and must not be
/// undone by a power failure.
pub(super) fn needs_sync(commit: &Commit) -> bool {
    !commit.conditions.is_empty() || commit.idempotency.is_some_and(|key| key.is_retry)
}

/// A certified keyspace keeps no siblings, so a write replaces all values. If it names the values that its writer has
/// read, there must be no others.
fn context_as_condition(edit: &mut Edit) -> Option<Condition> {
    let check = match std::mem::take(&mut edit.supersede) {
        Supersede::Held => return None,
        all if all.is_all() => return None,
        Supersede::Nothing => Check::Absent,
        Supersede::Shown(context) => Check::Unchanged(context),
    };
    Some(Condition { keyspace: edit.keyspace.clone(), key: edit.key.clone(), check })
}
