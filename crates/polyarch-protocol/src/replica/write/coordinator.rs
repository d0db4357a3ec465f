//! The write coordinator, which validates a client's write and turns it into a write set.

use std::collections::BTreeSet;

use bytes::Bytes;
use polyarch_crdt::{ClusterKey, Dot, FieldPath, Hlc, SessionToken};

use super::resolve::Writer;
use super::sizes::check_wire_count;
use crate::api::commit::{Check, Commit, Condition, KeyExpiry};
use crate::api::edit::{Edit, EditRequest};
use crate::api::{Refusal, Response, Supersede, Written};
use crate::cluster::catalog::{self, MemberStatus, SystemRecord};
use crate::model::keyspace::KeyspaceId;
use crate::model::write_set::{Change, Effect, has_duplicate_field};
use crate::replica::{Now, Replica, Requester};
use crate::storage::Storage;

/// The scope for which a context is sealed. The context is valid for no other record.
pub fn context_scope<'a>(cluster_id: &'a [u8; 16], record_key: &'a crate::RecordKey) -> [&'a [u8]; 2] {
    [cluster_id, record_key.as_bytes()]
}

impl<S: Storage> Replica<S> {
    pub(in crate::replica) fn edit(&mut self, request: EditRequest, now: Now) -> Result<Written, Refusal> {
        let changes = self.changes_of(request, &[], Writer::Application)?;
        if changes.is_empty() { Ok(self.nothing_written()) } else { self.write_changes(now, |_, _| changes) }
    }

    /// Runs a commit that was routed to this node.
    pub(in crate::replica) fn answer_commit(
        &mut self,
        tag: Requester,
        commit: Commit,
        client: &str,
        deadline_ms: u64,
        now: Now,
    ) {
        // The outcome of a condition or a retry reveals staged writes, and must not be undone by a power failure.
        let needs_sync = !commit.conditions.is_empty() || commit.idempotency.is_some_and(|key| key.is_retry);
        let concern = commit.concern;
        match (self.write_commit(commit, client, Writer::Application, now), concern) {
            (Ok(written), Some(concern)) => {
                let gtid = written.dot;
                self.await_concern(tag, Response::Written(written), gtid, concern, deadline_ms);
            }
            (result, _) if needs_sync => self.answer_when_durable(tag, result.map(Response::Written)),
            (result, _) => self.answer(tag, result.map(Response::Written)),
        }
    }

    /// Checks a transaction as the leader, and proposes its write set.
    pub(in crate::replica) fn certify_commit(
        &mut self,
        commit: Commit,
        client: &str,
        now: Now,
    ) -> Result<Written, Refusal> {
        self.write_commit(commit, client, Writer::Leader, now)
    }

    fn write_commit(&mut self, mut commit: Commit, client: &str, writer: Writer, now: Now) -> Result<Written, Refusal> {
        commit.concern.map_or(Ok(()), |concern| self.check_concern(concern))?;
        if commit.keys().next().is_none() {
            // A draining member accepts no writes, but can wait for its own to replicate.
            let checked = if commit.concern.is_some() { self.check_administrable() } else { self.check_writable() };
            return checked.map(|()| self.nothing_written());
        }
        if let Some(written) = self.receipt(&commit, client)? {
            self.coordination.counters.replayed_writes += 1;
            return Ok(written);
        }
        let receipt = self.new_receipt(&commit, client, now)?;
        let is_certified = writer == Writer::Leader;
        if is_certified {
            commit.conditions.extend(commit.edits.iter_mut().filter_map(context_as_condition));
        }
        self.check_conditions(&commit.conditions)?;
        let mut changes = self.changes_of(EditRequest { edits: commit.edits }, &commit.expiries, writer)?;
        let has_effect = !changes.is_empty();
        if let Some(receipt) = receipt {
            changes.push(receipt.into_change(has_effect));
            check_wire_count(&changes)?;
            self.check_length(&changes)?;
            self.coordination.sweep.note_receipts(changes.last());
        }
        let written =
            (!changes.is_empty()).then(|| self.write_or_propose(is_certified, now, |_, _| changes)).transpose()?;
        Ok(written.filter(|_| has_effect).unwrap_or_else(|| self.nothing_written()))
    }

    /// Converts a client's edits into the changes of a write set. Edits without effect produce none.
    pub(super) fn changes_of(
        &mut self,
        mut request: EditRequest,
        expiries: &[KeyExpiry],
        writer: Writer,
    ) -> Result<Vec<Change>, Refusal> {
        if writer == Writer::Leader {
            // The disk of the member that received the request decides whether it may add data.
            self.check_certified_change(true)?;
        } else {
            self.check_change(expiries.is_empty() && request.edits.iter().all(Edit::only_deletes))?;
        }
        self.check_size(&request)?;
        let gives_context = |edit: &Edit| matches!(edit.supersede, Supersede::Shown(_));
        self.conflicts.set_gives_context(request.edits.iter().any(gives_context));
        let mut changes = Vec::with_capacity(request.edits.len());
        if self.catalog.schema().has_redis_keyspaces() {
            self.resolve_redis_edits(&mut request.edits, expiries, writer == Writer::Reviewer, &mut changes)?;
            check_wire_count(&changes)?;
        }
        let updates = self.deadline_updates(&request.edits, expiries, writer)?;
        let mut puts = 0;
        let mut documents = BTreeSet::new();
        for edit in request.edits {
            let before = changes.len();
            documents.extend(self.resolve(edit, writer, &mut changes)?);
            // One edit can become many changes, so the limits are checked after each. Only puts count: concurrent
            // writes can have created more values than one write may, and those must remain deletable.
            puts += changes[before..].iter().filter(|change| change.effect.value().is_some()).count();
            self.check_count(puts)?;
            check_wire_count(&changes)?;
        }
        if has_duplicate_field(&changes) {
            return Err(Refusal::DuplicateKey);
        }
        if !updates.is_empty() {
            changes = self.with_deadlines(changes, updates)?;
            check_wire_count(&changes)?;
        }
        documents.iter().try_for_each(|document| self.check_document(document, &changes))?;
        self.check_length(&changes)?;
        // A delete that supersedes nothing has no effect on any node.
        changes.retain(|change| change.effect.value().is_some() || !change.supersedes.is_empty());
        Ok(changes)
    }

    pub(in crate::replica) fn found(&mut self, key: ClusterKey, now: Now) {
        assert!(self.frontier.heads.applied().is_empty(), "only an empty node founds a cluster");
        let changes = vec![
            system_change(catalog::cluster_key_key(key.id), Vec::new(), &SystemRecord::ClusterKey(key)),
            system_change(
                catalog::member_key(self.config.server_id),
                Vec::new(),
                &SystemRecord::Member(self.own_member(MemberStatus::Active)),
            ),
        ];
        // The driver reports a failure when it waits for the sync.
        let _ = self.write_changes(now, |_, _| changes);
    }

    /// The response to a write without effect. Its token covers all that this node has applied.
    pub(in crate::replica) fn nothing_written(&self) -> Written {
        let token = SessionToken { seen: self.frontier.heads.applied().beyond_base() };
        Written { dot: None, hlc: None, token: token.to_bytes().into() }
    }

    pub(super) fn write_or_propose(
        &mut self,
        is_certified: bool,
        now: Now,
        changes: impl FnOnce(Dot, Hlc) -> Vec<Change>,
    ) -> Result<Written, Refusal> {
        if is_certified { self.propose(now, changes) } else { self.write_changes(now, changes) }
    }
}

/// A certified keyspace keeps no siblings, so a write replaces all values. If it names the values that its writer has
/// read, there must be no others.
fn context_as_condition(edit: &mut Edit) -> Option<Condition> {
    let check = match std::mem::take(&mut edit.supersede) {
        Supersede::Held => return None,
        Supersede::Nothing => Check::Absent,
        Supersede::Shown(context) => Check::Unchanged(context),
    };
    Some(Condition { keyspace: edit.keyspace.clone(), key: edit.key.clone(), check })
}

pub(in crate::replica) fn system_change(key: Bytes, supersedes: Vec<Dot>, record: &SystemRecord) -> Change {
    Change {
        keyspace: KeyspaceId::SYSTEM,
        key,
        field: FieldPath::opaque(),
        supersedes,
        effect: Effect::Put(record.encode()),
    }
}
