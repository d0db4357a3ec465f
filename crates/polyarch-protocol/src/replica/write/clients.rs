//! The steps for clients' writes. Edits, commits and reviews determine their changes, and all end in one function.
//!
//! **Architecture Invariant:** a client's change of a document passes [`Replica::write_for_client`], which applies
//! types, guards and history.

use std::sync::Arc;

use polyarch_crdt::document::Directive;
use polyarch_model::api::commit::{Commit, Condition, KeyExpiry};
use polyarch_model::api::conflict::{ReviewAction, ReviewRequest};
use polyarch_model::api::controls::{EntryKind, Login};
use polyarch_model::api::edit::Edit;
use polyarch_model::api::{Refusal, Response, Written};
use polyarch_model::cluster::catalog::KeyspaceKind;
use polyarch_model::model::write_set::Change;
use polyarch_model::storage::Storage;

use super::edits::{self, Edited, Editor, Entries, Intent, Writer};
use super::receipts::Receipt;
use super::sizes::check_wire_count;
use crate::replica::{FieldMerger, Now, Replica, Requester};

/// The entries that the reserve can store, if their delete is the first write to find the disk full.
const RESERVED_ENTRY_BYTES_MAX: usize = 64 << 10;

/// Who makes a write, and how.
#[derive(Clone, Copy)]
struct Author<'a> {
    login: Option<&'a Login>,
    kind: EntryKind,
    is_leader: bool,
}

impl<'a> Author<'a> {
    fn of(login: &'a Login, kind: EntryKind) -> Self {
        Self { login: Some(login), kind, is_leader: false }
    }
}

impl<S: Storage> Replica<S> {
    /// Lets guards and histories see the results of merge rules. Without it, all conflicts count as open.
    pub fn set_merger(&mut self, merger: Arc<dyn FieldMerger>) {
        self.conflicts.set_merger(merger);
    }

    pub(in crate::replica) fn edit(&mut self, edits: Vec<Edit>, login: &Login, now: Now) -> Result<Written, Refusal> {
        let changes = self.changes_of(edits, &[], Intent::new(login, Writer::Application))?;
        self.write_for_client(changes, None, Author::of(login, EntryKind::Write), now)
    }

    /// Runs a commit that was routed to this node.
    pub(in crate::replica) fn answer_commit(
        &mut self,
        tag: Requester,
        commit: Commit,
        login: &Login,
        deadline_ms: u64,
        now: Now,
    ) {
        let needs_sync = edits::needs_sync(&commit);
        let concern = commit.concern;
        match (self.write_commit(commit, Some(login), Writer::Application, now), concern) {
            (Ok(written), Some(concern)) => {
                let gtid = written.dot;
                self.await_concern(tag, Response::Written(written), gtid, concern, deadline_ms);
            }
            (result, _) if needs_sync => self.answer_when_durable(tag, result.map(Response::Written)),
            (result, _) => self.answer(tag, result.map(Response::Written)),
        }
    }

    /// Checks a commit and writes its changes. The leader proposes them instead. Only the node's own writes have no login.
    pub(in crate::replica) fn write_commit(
        &mut self,
        mut commit: Commit,
        login: Option<&Login>,
        writer: Writer,
        now: Now,
    ) -> Result<Written, Refusal> {
        commit.concern.map_or(Ok(()), |concern| self.check_concern(concern))?;
        if commit.keys().next().is_none() {
            self.admission().check_empty_commit(&commit)?;
            return Ok(self.nothing_written());
        }
        let client = login.map_or("", |login| &login.name);
        if let Some(written) = self.receipts().replay(&commit, client)? {
            self.coordination.counters.replayed_writes += 1;
            return Ok(written);
        }
        let receipt = self.receipts().new_receipt(&commit, client, now)?;
        let is_leader = writer == Writer::Leader;
        if is_leader {
            edits::contexts_to_conditions(&mut commit);
        } else {
            edits::checked::check_update(&commit, &self.catalog)?;
            edits::checked::replace_checked(&mut commit, &self.catalog);
        }
        self.check_conditions(&commit.conditions)?;
        let login_or_none = login.unwrap_or(Login::NONE);
        let intent = Intent { login: login_or_none, writer, restores: commit.restores(), is_update: commit.is_update };
        let kind = if commit.is_undo() { EntryKind::Undo } else { EntryKind::Write };
        let changes = if commit.names_edits {
            let changes = self.changes_of(commit.edits.clone(), &commit.expiries, intent);
            changes.map_err(|refusal| self.naming_edits(refusal, &commit.edits, intent))?
        } else {
            self.changes_of(commit.edits, &commit.expiries, intent)?
        };
        self.write_for_client(changes, receipt, Author { login, kind, is_leader }, now)
    }

    #[inline]
    fn write_for_client(
        &mut self,
        Edited { mut changes, has_effect }: Edited,
        receipt: Option<Receipt>,
        author: Author<'_>,
        now: Now,
    ) -> Result<Written, Refusal> {
        let is_checked = !self.catalog.controls().is_empty();
        let mut entries = if is_checked { self.check_changes(&changes, author)? } else { None };
        if let Some(receipt) = receipt {
            receipt.append_to(&mut changes, has_effect, self.write_view())?;
            self.coordination.sweep.note_receipts(changes.last());
        }
        if changes.is_empty() {
            return Ok(self.nothing_written());
        }
        if let Some(entries) = &mut entries {
            if !self.has_room_for(entries) {
                entries.shorten_deletes();
            }
            entries.check_size(&changes, self.write_view())?;
        }
        let complete = |dot, hlc| {
            if let Some(entries) = entries {
                entries.add_to(&mut changes, dot, hlc);
            }
            changes
        };
        let written = if author.is_leader { self.propose(now, complete) } else { self.write_changes(now, complete) };
        if has_effect { written } else { written.map(|_| self.nothing_written()) }
    }

    /// Whether the entries of deletes can have their documents. The reserve of a disk is too small for those.
    fn has_room_for(&mut self, entries: &Entries) -> bool {
        let Some(bytes) = entries.deleted_bytes() else { return true };
        if self.is_full() {
            return false;
        }
        // After an error of the storage, the write fails too.
        bytes <= RESERVED_ENTRY_BYTES_MAX || self.storage.has_room(bytes, &self.frontier.heads).unwrap_or(false)
    }

    /// Checks guards, and returns the entries of histories.
    fn check_changes(&mut self, changes: &[Change], author: Author<'_>) -> Result<Option<Box<Entries>>, Refusal> {
        let controls = self.catalog.controls();
        let is_controlled =
            !controls.is_empty() && changes.iter().any(|change| controls.contains_key(&change.keyspace));
        let Some(login) = author.login.filter(|_| is_controlled) else { return Ok(None) };
        Ok(Some(Box::new(self.editor().apply_controls(changes, login, author.kind)?)))
    }

    /// Checks a write against this node's documents, and writes nothing.
    pub(in crate::replica) fn try_write(&mut self, commit: Commit, login: &Login) -> Result<Written, Refusal> {
        let view = self.write_view();
        for (name, _) in commit.keys() {
            let kind = view.definition(name)?.1.kind;
            if kind != KeyspaceKind::Doc {
                return Err(Refusal::WrongKind { keyspace: name.to_owned(), kind, action: "a guard".to_owned() });
            }
        }
        commit.expiries.iter().try_for_each(|expiry| view.check_not_certified(&expiry.keyspace, "expiry"))?;
        let is_certified = commit.keys().any(|(name, _)| view.is_certified(name));
        let writer = if is_certified { Writer::Leader } else { Writer::Application };
        let changes = self.changes_of(commit.edits, &commit.expiries, Intent::new(login, writer))?.changes;
        self.check_changes(&changes, Author::of(login, EntryKind::Write))?;
        Ok(self.nothing_written())
    }

    /// Returns [`Refusal::Changed`] for the first condition that does not hold.
    fn check_conditions(&mut self, conditions: &[Condition]) -> Result<(), Refusal> {
        self.write_view().check_count(conditions.len())?;
        for condition in conditions {
            let subject = self.editor().subject(condition)?;
            let summary = subject.redis_keyspace().map(|id| self.redis_summary(id, condition)).transpose()?;
            if let Some(refusal) = self.editor().violation(condition, subject, summary)? {
                self.coordination.counters.conditions_failed += 1;
                return Err(refusal);
            }
        }
        Ok(())
    }

    /// Runs the edits of Redis databases as commands, and passes the others to the editor.
    pub(super) fn changes_of(
        &mut self,
        mut edits: Vec<Edit>,
        expiries: &[KeyExpiry],
        Intent { login, writer, restores, is_update }: Intent<'_>,
    ) -> Result<Edited, Refusal> {
        self.admission().check_edits(&edits, expiries, writer)?;
        self.write_view().check_size(&edits)?;
        self.conflicts.set_gives_context(edits::gives_context(&edits));
        let mut changes = Vec::with_capacity(edits.len());
        if self.catalog.schema().has_redis_keyspaces() {
            self.resolve_redis_edits(&mut edits, expiries, writer == Writer::Reviewer, &mut changes)?;
            check_wire_count(&changes)?;
        }
        Editor { login, restores, is_update, ..self.editor() }.changes(edits, expiries, writer, changes)
    }

    pub(in crate::replica) fn review(
        &mut self,
        reviewer: &Login,
        request: ReviewRequest,
        now: Now,
    ) -> Result<Written, Refusal> {
        self.admission().check_change(false)?;
        self.check_conversion(&request.action)?;
        let (review, edit) = self.editor().accept_review(&reviewer.name, request, now)?;
        let is_conversion = edit.as_ref().is_some_and(|edit| edit.action.is_conversion());
        let kind = if is_conversion { EntryKind::Conversion } else { EntryKind::Resolution };
        let resolution = edit.map(|edit| self.changes_of_resolution(edit, reviewer)).transpose()?;
        let changes = review.changes(resolution, self.write_view())?;
        self.write_for_client(changes.into(), None, Author::of(reviewer, kind), now)
    }

    fn changes_of_resolution(&mut self, mut edit: Edit, reviewer: &Login) -> Result<Vec<Change>, Refusal> {
        let resolution = self.editor().prepare_resolution(&mut edit)?;
        let edited = self.changes_of(vec![edit], &[], Intent::new(reviewer, Writer::Reviewer))?;
        Ok(resolution.changes(edited))
    }

    /// The edits of a member that is cut off would conflict with a conversion, and its deletes would leave fragments.
    fn check_conversion(&self, action: &ReviewAction) -> Result<(), Refusal> {
        let ReviewAction::Resolve { action, .. } = action else { return Ok(()) };
        if !action.directives().any(|directive| directive == Directive::Convert { is_forced: false }) {
            return Ok(());
        }
        self.check_all_reachable()
    }
}
