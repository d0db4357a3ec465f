//! The guards and the history of the documents that a client changes. Replicated writes are never checked.

use std::cell::{Cell, LazyCell};
use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use polyarch_crdt::controls::Transition;
use polyarch_crdt::document::WritingNode;
use polyarch_crdt::expiry::{self, NEVER};
use polyarch_crdt::{FieldPath, Record, Sibling};
use polyarch_model::api::Refusal;
use polyarch_model::api::controls::{EntryKind, GuardViolation, HistoryEntry, Login};
use polyarch_model::cluster::catalog::StoredControls;
use polyarch_model::model::keyspace::KeyspaceId;
use polyarch_model::model::write_set::Change;
use polyarch_model::storage::Storage;

use super::Editor;
use super::entries::Entries;

/// Merge rules run in the driver here, so one document gets only this many calls. Its further conflicts count as open.
const MERGES_MAX: usize = 128;

impl<S: Storage> Editor<'_, S> {
    /// Checks the guards of each changed document, and returns the entries. `kind` is that of the request.
    pub(in crate::replica::write) fn apply_controls(
        &mut self,
        changes: &[Change],
        login: &Login,
        kind: EntryKind,
    ) -> Result<Entries, Refusal> {
        let all = self.view.catalog.controls();
        // The changes of one document need not be adjacent.
        let mut documents: BTreeMap<(KeyspaceId, &Bytes), Vec<&Change>> = BTreeMap::new();
        for change in changes.iter().filter(|change| all.contains_key(&change.keyspace)) {
            documents.entry((change.keyspace, &change.key)).or_default().push(change);
        }
        let mut entries = Entries::default();
        for ((keyspace, key), changes) in documents {
            let controls = &all[&keyspace];
            if controls.history_of.is_some() {
                self.check_entry_write(&changes, login, kind)?;
            } else if let Some(entry) = self.examine(&changes, controls, login, kind)? {
                entries.push(key, entry, controls, self.view, &mut self.staged)?;
            }
        }
        Ok(entries)
    }

    /// Passes the effect of a document's changes to `examine`. If it `merges`, it has the results of the merge rules.
    pub(super) fn with_transition<T>(
        &self,
        stored: &Record,
        changes: &[&Change],
        merges: bool,
        examine: impl FnOnce(&Transition<'_>) -> T,
    ) -> T {
        let view = self.view;
        let keyspace = changes[0].keyspace;
        let written = LazyCell::new(|| BTreeSet::from_iter(changes.iter().map(|change| &change.field)));
        let guards = view.catalog.controls()[&keyspace].guards.values();
        let calls = Cell::new(0);
        let merged = |path: &FieldPath, siblings: &[Sibling]| {
            let is_relevant = written.contains(path) || guards.clone().any(|guard| guard.reads(path));
            if !merges || !is_relevant || calls.replace(calls.get() + 1) >= MERGES_MAX {
                return None;
            }
            self.conflicts.merged(view.catalog, keyspace, path, siblings)
        };
        let declarations = view.catalog.declarations(keyspace);
        let node =
            WritingNode { declarations, applied: view.applied, dot: view.next_dot(), now_ms: view.state.wall_ms() };
        let fields = changes.iter().map(|change| change.as_field_change());
        Transition::examine_merged(stored, fields, node, view.state.next_timestamp_min(), &merged, examine)
    }

    /// An administrator can delete an entry, or change its deadline. An undo writes entries only to revert the truncation of their keyspace. That of 0.7 would delete them.
    fn check_entry_write(&self, changes: &[&Change], login: &Login, kind: EntryKind) -> Result<(), Refusal> {
        let stores = changes.iter().any(|one| one.effect.value().is_some() && one.field.as_str() != expiry::FIELD);
        if login.is_admin && stores == (kind == EntryKind::Undo) {
            return Ok(());
        }
        Err(Refusal::HistoryEntry(self.view.catalog.name_of(changes[0].keyspace)))
    }

    fn examine(
        &mut self,
        changes: &[&Change],
        controls: &StoredControls,
        login: &Login,
        kind: EntryKind,
    ) -> Result<Option<HistoryEntry>, Refusal> {
        let view = self.view;
        let guards = controls.guards.iter().filter(|(_, guard)| !login.is_exempt(guard.definition()));
        if controls.entries.is_none() && guards.clone().next().is_none() {
            return Ok(None);
        }
        let Change { keyspace, key, .. } = changes[0];
        let stored = self.staged.shared_record(&changes[0].record_key())?;
        self.with_transition(&stored, changes, true, |write| {
            let is_kept = write.new_deadline_ms() == Some(NEVER)
                && controls.guards.values().any(|guard| guard.begins_to_keep(write));
            for (name, guard) in guards {
                let subject = login.subject();
                let found =
                    if is_kept { guard.violation_of_values(write, subject) } else { guard.violation(write, subject) };
                let Some(path) = found else { continue };
                let mut violation = Box::<GuardViolation>::default();
                violation.login.clone_from(&login.name);
                violation.guard.clone_from(name);
                violation.keyspace = view.catalog.name_of(*keyspace);
                violation.key = key.clone();
                violation.path = path;
                violation.is_delete = write.is_delete();
                violation.except.clone_from(&guard.definition().except);
                return Err(Refusal::Guarded(violation));
            }
            Ok(controls.entries.map(|_| entry_of(write, login, kind)))
        })
    }
}

fn entry_of(write: &Transition<'_>, login: &Login, kind: EntryKind) -> HistoryEntry {
    let mut entry = HistoryEntry::default();
    entry.by.clone_from(&login.name);
    entry.changes = write.changes();
    entry.expires = write.new_deadline_ms().map(|ms| (ms != NEVER).then(|| HistoryEntry::time_of(ms)));
    entry.kind = match kind {
        EntryKind::Undo => kind,
        _ if write.is_delete() => EntryKind::Delete,
        EntryKind::Write if entry.changes.is_empty() && entry.expires.is_some() => EntryKind::Deadline,
        _ => kind,
    };
    entry
}
