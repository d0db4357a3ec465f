//! The write coordinator, which validates a client's write and turns it into a write set.

use std::collections::BTreeSet;

use bytes::Bytes;
use polyarch_crdt::{AppliedSet, ClusterKey, Dot, FieldPath, Hlc, Origin, SessionToken, seeded_bug};

use super::Epoch;
use super::resolve::Writer;
use crate::api::commit::{Check, Commit, Condition, KeyExpiry};
use crate::api::edit::{Edit, EditRequest};
use crate::api::event::Event;
use crate::api::{Refusal, Response, Supersede, Written};
use crate::cluster::catalog::{self, MemberStatus, SystemRecord};
use crate::limits::wire;
use crate::model::keyspace::KeyspaceId;
use crate::model::write_set::{Change, Dependencies, Effect, WriteSet, has_a_place_twice};
use crate::replica::{Now, Replica, RequestTag};
use crate::storage::{Storage, StorageError};

/// The most that a dot takes in a write set: 5, 5 and 10 bytes.
pub(super) const DOT_BYTES: usize = 20;
/// The most that a change takes beside its key, value and dots: the keyspace's id and lengths.
pub(super) const CHANGE_BYTES: usize = 40;
/// The most that a write set takes beside its changes and dependencies.
const WRITE_SET_BYTES: usize = 64;

/// The scope a context is sealed for: it opens for no other record.
pub fn context_scope<'a>(cluster_id: &'a [u8; 16], record_key: &'a crate::RecordKey) -> [&'a [u8]; 2] {
    [cluster_id, record_key.as_bytes()]
}

impl<S: Storage> Replica<S> {
    pub(in crate::replica) fn edit(&mut self, request: EditRequest, now: Now) -> Result<Written, Refusal> {
        let changes = self.changes_of(request, &[], Writer::Application)?;
        match changes.is_empty() {
            true => Ok(self.nothing_written()),
            false => self.write_changes(now, |_, _| changes),
        }
    }

    /// Runs a commit that was routed to this node.
    pub(in crate::replica) fn answer_commit(
        &mut self,
        tag: RequestTag,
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
        let receipt = self.new_receipt(&commit, client)?;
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
            self.note_receipts(changes.last());
        }
        let written =
            (!changes.is_empty()).then(|| self.write_or_propose(is_certified, now, |_, _| changes)).transpose()?;
        Ok(written.filter(|_| has_effect).unwrap_or_else(|| self.nothing_written()))
    }

    /// What a client's changes become; nothing where they change nothing.
    pub(super) fn changes_of(
        &mut self,
        mut request: EditRequest,
        expiries: &[KeyExpiry],
        writer: Writer,
    ) -> Result<Vec<Change>, Refusal> {
        self.check_writable()?;
        self.check_size(&request)?;
        let gives_context = |edit: &Edit| matches!(edit.supersede, Supersede::Shown(_));
        self.conflicts.set_gives_context(request.edits.iter().any(gives_context));
        let mut changes = Vec::with_capacity(request.edits.len());
        if self.catalog.schema().has_redis_keyspaces() {
            self.resolve_redis_edits(&mut request.edits, expiries, writer == Writer::Reviewer, &mut changes)?;
            check_wire_count(&changes)?;
        }
        let updates = self.deadline_updates(&request.edits, expiries, writer)?;
        let (mut puts, mut documents) = (0, BTreeSet::new());
        for edit in request.edits {
            let before = changes.len();
            documents.extend(self.resolve(edit, writer, &mut changes)?);
            // One may become many, and what is too much is not to be read to its end. What others wrote together may be
            // more than one writes here, and is to be deleted all the same.
            puts += changes[before..].iter().filter(|change| change.effect.value().is_some()).count();
            self.check_count(puts)?;
            check_wire_count(&changes)?;
        }
        if has_a_place_twice(&changes) {
            return Err(Refusal::DuplicateKey);
        }
        if !updates.is_empty() {
            changes = self.with_deadlines(changes, updates)?;
            check_wire_count(&changes)?;
        }
        documents.iter().try_for_each(|document| self.check_document(document, &changes))?;
        self.check_length(&changes)?;
        // A delete of nothing changes nothing anywhere.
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
        // A failure is reported where the driver waits for the sync.
        let _ = self.write_changes(now, |_, _| changes);
    }

    /// The answer to a write that changes nothing: a session that passes it on sees what is here.
    pub(in crate::replica) fn nothing_written(&self) -> Written {
        let token = SessionToken { seen: self.frontier.heads.applied().beyond_base() };
        Written { dot: None, hlc: None, token: token.to_bytes().into() }
    }

    pub(in crate::replica) fn check_writable(&self) -> Result<(), Refusal> {
        self.writes_refused().map_or(Ok(()), Err)
    }

    /// Whether this node may write records of the system keyspace: draining it may, removed it may
    /// not, for nobody would hear of it.
    pub(in crate::replica) fn check_administrable(&self) -> Result<(), Refusal> {
        let removed = self.own_status().filter(|status| *status == MemberStatus::Removed);
        self.system_writes_refused().or(removed.map(Refusal::MemberIs)).map_or(Ok(()), Err)
    }

    /// Whether this node may take its own removal back: only where there is no other member. The
    /// others would not hear of it, and go on refusing it.
    pub(in crate::replica) fn check_rejoinable(&self) -> Result<(), Refusal> {
        let is_alone = self.catalog.present().into_iter().all(|id| id == self.config.server_id);
        match is_alone && self.membership.removal_reported_by().is_none() {
            true => self.system_writes_refused().map_or(Ok(()), Err),
            false => self.check_administrable(),
        }
    }

    fn check_size(&self, request: &EditRequest) -> Result<(), Refusal> {
        let limits = &self.config.limits;
        self.check_count(request.edits.iter().map(|edit| edit.action.changes()).sum())?;
        for edit in &request.edits {
            self.check_key(&edit.key)?;
            let value = edit.action.value_bytes();
            if value > limits.value_bytes_max {
                return Err(Refusal::ValueTooLong { len: value as u64, max: limits.value_bytes_max as u64 });
            }
        }
        Ok(())
    }

    pub(in crate::replica) fn check_key(&self, key: &[u8]) -> Result<(), Refusal> {
        let (len, max) = (key.len(), self.config.limits.key_bytes_max);
        match len {
            0 => Err(Refusal::KeyEmpty),
            _ if len > max => Err(Refusal::KeyTooLong { len: len as u64, max: max as u64 }),
            _ => Ok(()),
        }
    }

    pub(in crate::replica) fn check_count(&self, changes: usize) -> Result<(), Refusal> {
        match changes > self.config.limits.changes_max {
            true => Err(Refusal::TooManyChanges { len: changes as u64, max: self.config.limits.changes_max as u64 }),
            false => Ok(()),
        }
    }

    /// Refuses what would not fit its write set, before anything of the epoch is touched. Counts at
    /// least what the encoded form takes: a longer one could not be kept here nor read elsewhere.
    pub(in crate::replica) fn check_length(&self, changes: &[Change]) -> Result<(), Refusal> {
        let applied = self.frontier.heads.applied();
        let depends_on = match &self.writes.epoch {
            Some(epoch) if applied.seq(epoch.origin) > 0 => epoch.unsaid.len(),
            _ => applied.len_beyond_base(),
        };
        let dependencies = depends_on * DOT_BYTES;
        let (len, max) = (
            WRITE_SET_BYTES + dependencies + changes.iter().map(change_bytes).sum::<usize>(),
            self.config.limits.write_set_bytes_max,
        );
        match len > max {
            true => Err(Refusal::WriteTooLong { len: len as u64, max: max as u64 }),
            false => Ok(()),
        }
    }

    pub(super) fn write_or_propose(
        &mut self,
        is_certified: bool,
        now: Now,
        changes: impl FnOnce(Dot, Hlc) -> Vec<Change>,
    ) -> Result<Written, Refusal> {
        if is_certified { self.propose(now, changes) } else { self.write_changes(now, changes) }
    }

    /// Makes changes into a write set of this process's epoch and commits it.
    pub(in crate::replica) fn write_changes(
        &mut self,
        now: Now,
        changes: impl FnOnce(Dot, Hlc) -> Vec<Change>,
    ) -> Result<Written, Refusal> {
        let dot = self.dot_of_next_write(now);
        let hlc = self.writes.clock.tick(now.wall_ms);
        let write_set = WriteSet { dot, hlc, dependencies: self.dependencies(dot), changes: changes(dot, hlc) };
        debug_assert_eq!(write_set.check(), Ok(()), "what is written here is read everywhere");
        let bytes = write_set.encode();
        match self.commit(&write_set, &bytes, now) {
            Ok(_) => self.counters.written += 1,
            Err(StorageError::Full(reason)) => {
                self.writes.take_back(write_set.dependencies);
                self.fill(reason.clone(), bytes.len(), now);
                return Err(Refusal::DiskFull { reason });
            }
            Err(StorageError::Failed(reason)) => {
                self.fail(reason.clone());
                return Err(Refusal::StorageFailed(reason));
            }
        }
        Ok(Written { dot: Some(dot), hlc: Some(hlc), token: SessionToken::bytes_of_write(dot).into() })
    }

    /// The GTID of this process's next write set.
    pub(in crate::replica) fn dot_of_next_write(&mut self, now: Now) -> Dot {
        let origin = match &self.writes.epoch {
            Some(epoch) => epoch.origin,
            None => self.open_epoch(now),
        };
        Dot::new(origin, self.frontier.heads.applied().seq(origin) + 1)
    }

    fn dependencies(&mut self, dot: Dot) -> Dependencies {
        if dot.seq == 1 {
            let predecessor =
                self.frontier.newest_epoch(self.config.server_id).map(|o| Dot::new(o, self.frontier.heads.head(o).seq));
            return Dependencies::Whole { predecessor, applied: self.frontier.heads.applied().beyond_base() };
        }
        let unsaid = self.writes.epoch.as_mut().map(|epoch| std::mem::take(&mut epoch.unsaid));
        Dependencies::Changed(unsaid.filter(|_| !seeded_bug("dependencies-left-out")).unwrap_or_default())
    }

    fn open_epoch(&mut self, now: Now) -> Origin {
        let server_id = self.config.server_id;
        if let (true, Some(used)) = (seeded_bug("epoch-reused"), self.frontier.newest_epoch(server_id)) {
            self.writes.epoch = Some(Epoch { origin: used, unsaid: AppliedSet::new() });
            return used;
        }
        let origin = self.unused_origin(server_id, now);
        let predecessor = self.frontier.newest_epoch(server_id).map(|o| Dot::new(o, self.frontier.heads.head(o).seq));
        self.writes.epoch = Some(Epoch { origin, unsaid: AppliedSet::new() });
        self.event(Event::EpochOpened { origin, predecessor });
        origin
    }

    /// Draws an epoch that was never used, as far as this node, its peers or chance can tell. The
    /// time is drawn from too: a machine put back with its memory has the boot id it had before.
    pub(in crate::replica) fn unused_origin(&mut self, server_id: u32, now: Now) -> Origin {
        loop {
            let mut hasher = blake3::Hasher::new();
            hasher
                .update(&self.config.boot_id.to_le_bytes())
                .update(&self.writes.epochs_drawn.to_le_bytes())
                .update(&now.wall_ms.to_le_bytes());
            self.writes.epochs_drawn += 1;
            let [a, b, c, d, ..] = *hasher.finalize().as_bytes();
            let origin = Origin::new(server_id, u32::from_le_bytes([a, b, c, d]));
            let known = self.peers.heartbeats().map(|h| &h.applied).chain([self.frontier.heads.applied()]);
            if known.map(|applied| applied.seq(origin)).all(|seq| seq == 0) && origin != Origin::RESERVED {
                return origin;
            }
        }
    }

    /// A peer has more of this process's epoch than the process: it was set back. The next write opens another.
    pub(in crate::replica) fn close_epoch_if_overtaken(&mut self, seen: &AppliedSet) {
        let Some(origin) = self.writes.open_origin() else {
            return;
        };
        let (had, peer_has) = (self.frontier.heads.applied().seq(origin), seen.seq(origin));
        if peer_has > had {
            self.writes.epoch = None;
            self.lose_confirmation();
            self.event(Event::EpochClosed { origin, had, peer_has });
        }
    }

    /// Why clients' writes are refused now, if they are.
    pub fn writes_refused(&self) -> Option<Refusal> {
        let refusing = self.own_status().filter(|status| !status.takes_writes() && !seeded_bug("drained-takes-writes"));
        let loading = self.is_loading().then_some(Refusal::NotJoined);
        self.system_writes_refused().or(refusing.map(Refusal::MemberIs)).or(loading)
    }

    /// Why no write at all can be made now, if none can.
    fn system_writes_refused(&self) -> Option<Refusal> {
        if let Some(reason) = self.faults.failure() {
            return Some(Refusal::WritesStopped(reason.to_owned()));
        }
        if let Some(addresses) = self.peers.own_twins().filter(|_| !seeded_bug("twins-take-writes")) {
            return Some(Refusal::Twin { addresses: addresses.to_vec() });
        }
        if let Some(reason) = self.faults.full_reason() {
            return Some(Refusal::DiskFull { reason: reason.to_owned() });
        }
        self.catalog
            .cluster_keys()
            .sealing()
            .is_none()
            .then_some(Refusal::NotJoined)
            .or_else(|| self.writes.clock_refusal())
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

pub(in crate::replica) fn check_wire_count(changes: &[Change]) -> Result<(), Refusal> {
    match changes.len() > wire::CHANGES_MAX {
        true => Err(Refusal::TooManyChanges { len: changes.len() as u64, max: wire::CHANGES_MAX as u64 }),
        false => Ok(()),
    }
}

/// An upper bound of a change's encoded size.
pub(in crate::replica) fn change_bytes(change: &Change) -> usize {
    let place = change.key.len() + change.field.as_str().len();
    CHANGE_BYTES + place + change.effect.value().map_or(0, Bytes::len) + change.supersedes.len() * DOT_BYTES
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
