//! The steps that the replica takes for the handlers of the write path: write sets, proposals, responses and events.

use bytes::Bytes;
use polyarch_crdt::{AppliedSet, ClusterKey, Dot, Hlc, SessionToken};
use polyarch_model::api::controls::Login;
use polyarch_model::api::event::Event;
use polyarch_model::api::ranges::IdRequest;
use polyarch_model::api::{Refusal, Response, Written};
use polyarch_model::cluster::catalog::MemberStatus;
use polyarch_model::cluster::level::Level;
use polyarch_model::model::keyspace::KeyspaceId;
use polyarch_model::model::range::KeyOrder;
use polyarch_model::model::write_set::{Change, WriteSet};
use polyarch_model::storage::{Storage, StorageError};

use super::admission::{Admission, Standing};
use super::catalog::{self, CatalogEditor, Decision};
use super::clock::LinkedClock;
use super::edits::Editor;
use super::epoch::Sequencer;
use super::ids::{IdIssuer, Issue, Mark};
use super::readable;
use super::receipts::Receipts;
use super::staged::Staged;
use super::view::WriteView;
use crate::replica::faults::{adds_no_data, mostly_deletes};
use crate::replica::{Now, Replica, Requester};

impl<S: Storage> Replica<S> {
    #[inline]
    pub(in crate::replica) fn write_view(&self) -> WriteView<'_> {
        WriteView::new(&self.writes, &self.config, &self.catalog, &self.frontier, &self.redis_limits)
    }

    #[inline]
    pub(in crate::replica) fn staged(&mut self) -> Staged<'_, S> {
        Staged { storage: &mut self.storage, proposals: self.coordination.proposals() }
    }

    #[inline]
    pub(in crate::replica) fn admission(&self) -> Admission<'_> {
        Admission {
            standing: self.standing(),
            catalog: &self.catalog,
            faults: &self.faults,
            clock: &self.writes.clock,
            twins: self.peers.own_twins(),
        }
    }

    #[inline]
    fn standing(&self) -> Standing {
        Standing {
            server_id: self.config.server_id,
            status: self.own_status(),
            is_reported_removed: self.membership.removal_reported_by().is_some(),
            is_loading: self.is_loading(),
            only_follows: self.only_follows(),
            is_in_reserve: self.is_full() && self.storage.has_reserve(),
            is_too_full_to_certify: self.is_too_full_to_certify(),
        }
    }

    #[inline]
    pub(in crate::replica) fn sequencer(&mut self) -> Sequencer<'_> {
        Sequencer { state: &mut self.writes.epochs, config: &self.config, frontier: &self.frontier, peers: &self.peers }
    }

    #[inline]
    pub(super) fn editor(&mut self) -> Editor<'_, S> {
        Editor {
            view: WriteView::new(&self.writes, &self.config, &self.catalog, &self.frontier, &self.redis_limits),
            staged: Staged { storage: &mut self.storage, proposals: self.coordination.proposals() },
            conflicts: &self.conflicts,
            parsed: &mut self.parsed,
            restores: false,
            is_update: false,
            well_typed: Default::default(),
            login: Login::NONE,
            registers: Default::default(),
        }
    }

    #[inline]
    pub(in crate::replica) fn receipts(&mut self) -> Receipts<'_, S> {
        Receipts {
            view: WriteView::new(&self.writes, &self.config, &self.catalog, &self.frontier, &self.redis_limits),
            staged: Staged { storage: &mut self.storage, proposals: self.coordination.proposals() },
            faults: &self.faults,
            peers: &self.peers,
        }
    }

    fn id_issuer(&mut self) -> IdIssuer<'_, S> {
        IdIssuer {
            view: WriteView::new(&self.writes, &self.config, &self.catalog, &self.frontier, &self.redis_limits),
            staged: Staged { storage: &mut self.storage, proposals: self.coordination.proposals() },
        }
    }

    /// Lets `plan` use the catalog editor. If it cannot read the system keyspace, the storage fails permanently.
    pub(in crate::replica) fn plan_catalog<T>(
        &mut self,
        plan: impl FnOnce(&mut CatalogEditor<'_, S>) -> Result<T, Refusal>,
    ) -> Result<T, Refusal> {
        let admission = Admission {
            standing: self.standing(),
            catalog: &self.catalog,
            faults: &self.faults,
            clock: &self.writes.clock,
            twins: self.peers.own_twins(),
        };
        let view = WriteView::new(&self.writes, &self.config, &self.catalog, &self.frontier, &self.redis_limits);
        let result = plan(&mut CatalogEditor { view, admission, storage: &mut self.storage });
        if let Err(Refusal::StorageFailed(reason)) = &result {
            self.fail(reason.clone());
        }
        result
    }

    /// Carries out a decision of the catalog editor.
    pub(in crate::replica) fn change_catalog(
        &mut self,
        now: Now,
        decide: impl FnOnce(&mut CatalogEditor<'_, S>) -> Result<Decision, Refusal>,
    ) -> Result<Written, Refusal> {
        match self.plan_catalog(decide)? {
            Decision::Nothing => Ok(self.nothing_written()),
            Decision::Write(changes) => self.write_changes(now, changes),
            Decision::Propose(changes) => self.propose(now, changes),
        }
    }

    /// The reason why client writes are rejected, if they are. It is a full disk only if there is no other reason.
    pub fn writes_refused(&self) -> Option<Refusal> {
        self.admission().writes_refused()
    }

    pub(in crate::replica) fn nothing_written(&self) -> Written {
        self.write_view().nothing_written()
    }

    /// Checks that every member that accepts writes is reachable.
    pub(super) fn check_all_reachable(&self) -> Result<(), Refusal> {
        let own = self.config.server_id;
        let writing =
            self.catalog.members().filter(|member| member.status.takes_writes()).map(|member| member.server_id);
        let missing: Vec<u32> = writing.filter(|id| *id != own && !self.peers.has_route(own, *id)).collect();
        if missing.is_empty() { Ok(()) } else { Err(Refusal::MembersMissing { missing }) }
    }

    pub(in crate::replica) fn check_id_request(&mut self, request: &IdRequest) -> Result<KeyspaceId, Refusal> {
        self.admission().check_change(false)?;
        request.concern.map_or(Ok(()), |concern| self.check_concern(concern))?;
        self.id_issuer().check(request)
    }

    pub(in crate::replica) fn answer_ids(&mut self, tag: Requester, request: &IdRequest, deadline_ms: u64, now: Now) {
        let (ids, mark) = match self.issue_ids(request, now) {
            Ok(issued) => issued,
            Err(refusal) => return self.answer(tag, Err(refusal)),
        };
        // The token includes the mark, so a node that has a later write of this session also has the mark.
        let response = Response::Ids { ids, token: self.nothing_written().token };
        match request.concern {
            Some(concern) => self.await_concern(tag, response, Some(mark), concern, deadline_ms),
            None if self.durable.applied.includes(mark) => self.answer(tag, Ok(response)),
            None => self.answer_when_durable(tag, Ok(response)),
        }
    }

    /// Whether a request can get random ids. They would be outside the integer ranges that keep inserts local.
    pub(in crate::replica) fn allows_random_ids(&self, request: &IdRequest) -> bool {
        let ownership = self.catalog.keyspace(&request.keyspace).and_then(|(id, _)| self.catalog.ownership(id));
        request.allows_random
            && !request.is_snowflake
            && ownership.is_none_or(|ownership| ownership.order() != Some(KeyOrder::Integer))
    }

    pub(in crate::replica) fn answer_random_ids(&mut self, tag: Requester, count: u32, now: Now) {
        let ids = self.writes.id_blocks.random(count, self.config.boot_id, now);
        self.answer(tag, Ok(Response::Ids { ids, token: self.nothing_written().token }));
    }

    /// Returns the ids, and the write set that reserved them.
    fn issue_ids(&mut self, request: &IdRequest, now: Now) -> Result<(Vec<u64>, Dot), Refusal> {
        self.admission().check_sole_process()?;
        let keyspace = self.check_id_request(request)?;
        let Issue { ids, mark, rest } = self.id_issuer().issue(request, keyspace, now)?;
        let mark = match mark {
            Mark::Raised(dot) => dot,
            Mark::Raise(change) => {
                self.write_changes(now, |_, _| vec![change])?.dot.expect("a write set was committed")
            }
        };
        self.writes.id_blocks.keep(rest, mark);
        Ok((ids, mark))
    }

    /// Raises the sequence mark of every member by `count`.
    pub(in crate::replica) fn skip_ids(&mut self, name: &str, count: u64, now: Now) -> Result<Written, Refusal> {
        self.admission().check_writable()?;
        let changes = self.id_issuer().skip(name, count)?;
        self.write_unless_empty(changes, now)
    }

    pub(in crate::replica) fn found(&mut self, key: ClusterKey, level: Level, now: Now) {
        assert!(self.frontier.heads.applied().is_empty(), "only an empty node founds a cluster");
        let changes = catalog::founding(key, level, self.own_member(MemberStatus::Active));
        // The driver reports a failure when it waits for the sync.
        let _ = self.write_changes(now, |_, _| changes);
    }

    /// Withdraws a custom rule that does not terminate. No member applies it from now on, so all return the same
    /// values.
    pub(in crate::replica) fn withdraw_rule(&mut self, rule: &str) {
        self.config.merge_rules.retain(|(name, _)| name != rule);
    }

    /// Records the custom rules of this member's binary, unless the catalog already has them.
    pub(in crate::replica) fn announce_rules(&mut self, now: Now) {
        if let Some(record) = catalog::rules::announcement(&self.config, &self.catalog, &self.admission()) {
            // A storage failure is already reported, and no client waits for a response.
            let _ = self.write_system(&record, now);
        }
    }

    fn write_unless_empty(&mut self, changes: Vec<Change>, now: Now) -> Result<Written, Refusal> {
        if changes.is_empty() { Ok(self.nothing_written()) } else { self.write_changes(now, |_, _| changes) }
    }

    /// Commits changes as a write set of this process's epoch.
    pub(in crate::replica) fn write_changes(
        &mut self,
        now: Now,
        changes: impl FnOnce(Dot, Hlc) -> Vec<Change>,
    ) -> Result<Written, Refusal> {
        // No other member would ever get the write.
        if self.only_follows() {
            return Err(Refusal::Restricted);
        }
        let dot = self.dot_of_next_write(now);
        debug_assert_eq!(dot.origin.server_id, self.config.server_id);
        let hlc = self.writes.next_timestamp(now);
        let write_set =
            WriteSet { dot, hlc, dependencies: self.sequencer().dependencies(dot), changes: changes(dot, hlc) };
        let bytes = match self.encode_own(&write_set) {
            Ok(bytes) => bytes,
            Err(refusal) => {
                self.writes.epochs.restore_dependencies(write_set.dependencies);
                return Err(refusal);
            }
        };
        debug_assert!(bytes.len() <= super::sizes::bytes_max(&write_set), "the size limits rely on this estimate");
        let mut result = self.commit(&write_set, &bytes, now);
        // A delete can be the first write to find the disk full: after a restart, or if another placement has filled it.
        if let Err(StorageError::Full(reason)) = &result
            && !self.is_full()
            && self.storage.has_reserve()
            && (adds_no_data(&write_set, &self.catalog) || mostly_deletes(&write_set, &self.catalog))
        {
            self.event(Event::DiskFull { reason: reason.clone() });
            self.faults.open_reserve(reason.clone(), WriteSet::applied_bytes(&bytes));
            result = self.commit(&write_set, &bytes, now);
        }
        match result {
            Ok(_) => self.counters.written += 1,
            Err(StorageError::Full(reason)) => {
                self.writes.epochs.restore_dependencies(write_set.dependencies);
                // A delete that is too large for the reserve does not stop replication.
                if !self.is_full() {
                    self.stop_for_full_disk(reason.clone(), WriteSet::applied_bytes(&bytes), now);
                }
                return Err(Refusal::DiskFull { reason });
            }
            Err(StorageError::Failed(reason)) => {
                self.fail(reason.clone());
                return Err(Refusal::StorageFailed(reason));
            }
        }
        Ok(Written { dot: Some(dot), hlc: Some(hlc), token: SessionToken::bytes_of_write(dot).into() })
    }

    /// The bytes of a write set that this node has made. Earlier checks should leave none malformed, and the node's own
    /// writes have no client that would learn of it, so that is an alarm.
    pub(in crate::replica) fn encode_own(&mut self, write_set: &WriteSet) -> Result<Bytes, Refusal> {
        let result = readable::encode(write_set);
        if let Err(Refusal::Malformed(reason)) = &result {
            self.event(Event::WriteMalformed { reason: reason.to_string() });
        }
        result
    }

    /// The GTID of this process's next write set.
    pub(in crate::replica) fn dot_of_next_write(&mut self, now: Now) -> Dot {
        let (dot, opened) = self.sequencer().next_dot(now);
        if let Some(event) = opened {
            self.event(event);
        }
        dot
    }

    /// Closes the epoch if a peer has more of it than this process, which was therefore rolled back.
    pub(in crate::replica) fn close_epoch_if_overtaken(&mut self, seen: &AppliedSet) {
        if let Some(event) = self.writes.epochs.close_if_overtaken(self.frontier.heads.applied(), seen) {
            self.lose_confirmation();
            self.event(event);
        }
    }

    /// Compares this node's clock with those that linked members have reported.
    pub(in crate::replica) fn compare_clocks(&mut self) {
        let sessions = self.peers.established();
        let linked = sessions.filter_map(|(_, session)| {
            let offset_ms = session.clock.proven_ms()?;
            Some(LinkedClock { server_id: session.server_id, offset_ms, agreed_ms: session.clock.agreed_ms() })
        });
        if let Some(event) = self.writes.clock.compare(self.catalog.present(), linked, &self.config) {
            self.event(event);
        }
    }
}
