//! The certification of requests, and the proposal of their write sets.

use polyarch_crdt::{AppliedSet, Dot, Hlc, Origin, seeded_bug};
use polyarch_model::api::admin::Command;
use polyarch_model::api::controls::Login;
use polyarch_model::api::voter::ToVoter;
use polyarch_model::api::{Refusal, Written};
use polyarch_model::cluster::catalog::SystemRecord;
use polyarch_model::cluster::certification::{CERTIFIED_SERVER_ID, leader_key};
use polyarch_model::model::write_set::{Change, Dependencies, WriteSet};
use polyarch_model::storage::Storage;

use crate::api::forward::{Submission, Work};
use crate::replica::coordination::certification::leader::Leadership;
use crate::replica::coordination::certification::pending::{Pending, Wait};
use crate::replica::coordination::certification::proposals::changed_records;
use crate::replica::coordination::routing::Queued;
use crate::replica::write::catalog::system_change;
use crate::replica::write::edits::Writer;
use crate::replica::{Now, Replica};

impl<S: Storage> Replica<S> {
    /// Proposes the leader's record if the catalog has another one.
    pub(super) fn advance_leadership(&mut self, now: Now) {
        let Some(leadership) = &mut self.coordination.certifier.leadership else { return };
        leadership.proposals.prune(self.frontier.heads.applied());
        if let Some(leader) = self.certification().due_record()
            && self.admission().can_certify()
            && let Ok(mut held) = self.held(&leader_key())
        {
            if self.certification().has_foreign_record() && !seeded_bug("divergence-ignored") {
                held.clear();
            }
            let record = SystemRecord::Leader(leader);
            // After an error the next tick tries again.
            let _ = self.propose(now, |_, _| vec![system_change(leader_key(), held, &record)]);
        }
        self.advance_conversions(now);
        self.hurry_database_sweep(now);
    }

    /// Decides a request as the leader. The response waits until Raft has confirmed the decision. Returns the request if it
    /// has to run again later.
    pub(in crate::replica::coordination) fn certify(&mut self, mut queued: Queued, now: Now) -> Option<Queued> {
        let (tag, deadline_ms) = (queued.tag, queued.deadline_ms);
        let is_overdue = now.mono_ms >= deadline_ms;
        let seen = self.session_of(&queued.submission);
        let head = |replica: &Self| replica.coordination.certifier.leadership.as_ref().and_then(|l| l.head);
        let (before, concern) = (head(self), queued.submission.work.concern());
        let Submission { work, login, .. } = &mut queued.submission;
        let login = login.as_deref().unwrap_or(Login::NONE);
        let reads_proposals = !matches!(work, Work::ReadBarrier { .. });
        let mut outcomes = None;
        let result = match work {
            Work::Commit(commit) => self.write_commit(std::mem::take(commit), Some(login), Writer::Leader, now),
            Work::Batch(batch) => match self.run_batch(tag.stream(), batch, now) {
                Ok(None) if !is_overdue => return Some(queued),
                Ok(None) => Err(Refusal::Busy),
                Ok(Some(ran)) => {
                    outcomes = Some(ran);
                    Ok(Written { dot: None, hlc: None, token: Default::default() })
                }
                Err(refusal) => Err(refusal),
            },
            Work::Certified { command: Command::SetVoters { voters, .. }, .. } => {
                self.change_voters(tag, voters, deadline_ms, now);
                return None;
            }
            &mut Work::Certified {
                command: Command::CertifyDatabase(database) | Command::ContinueConversion(database),
                timeout_ms,
            } => {
                let continuation = Work::Certified { command: Command::ContinueConversion(database), timeout_ms };
                let is_new = std::mem::replace(work, continuation) != *work;
                match self.convert_database(database, is_new, now) {
                    Ok(()) => Ok(self.nothing_written()),
                    Err(Refusal::ConversionRunning { .. }) if !is_overdue => return Some(queued),
                    Err(refusal) => {
                        self.answer(tag, Err(refusal));
                        return None;
                    }
                }
            }
            Work::Certified { command, .. } => self.change_certified_schema(command.clone(), now),
            _ => Ok(self.nothing_written()),
        };
        let leadership = self.coordination.certifier.leadership.as_ref()?;
        let wait = match leadership.head {
            Some(dot) if leadership.head != before => Wait::Commit { dot, leadership: leadership.id },
            head => Wait::Confirmation {
                head: head.filter(|_| reads_proposals),
                leadership: leadership.id,
                is_requested: false,
            },
        };
        self.wait_for_raft(Pending { tag, result, outcomes, seen, concern, deadline_ms, wait });
        None
    }

    fn change_certified_schema(&mut self, command: Command, now: Now) -> Result<Written, Refusal> {
        match command {
            Command::CreateCertified { name, kind, sequence } => {
                self.change_catalog(now, |editor| editor.create_keyspace_as(name, kind, sequence, true))
            }
            Command::CancelConversion(database) => self.cancel_conversion(database, now),
            // The name may have passed to another keyspace since the request was routed.
            Command::Drop { keyspace } | Command::Truncate { keyspace } | Command::Rename { keyspace, .. }
                if !self.write_view().is_certified(&keyspace) =>
            {
                Err(Refusal::UnknownKeyspace(keyspace))
            }
            Command::Drop { keyspace } => self.change_catalog(now, |editor| editor.drop_keyspace(&keyspace)),
            Command::Truncate { keyspace } => self.change_catalog(now, |editor| editor.truncate_keyspace(&keyspace)),
            Command::Rename { keyspace, name } => {
                self.change_catalog(now, |editor| editor.rename_keyspace(&keyspace, name))
            }
            _ => Err(Refusal::Malformed("the command does not concern a certified keyspace".into())),
        }
    }

    /// Whether this node leads, and can propose a write set now.
    pub(super) fn can_propose(&self) -> bool {
        self.certification().is_ready_leader(self.admission().can_certify()) && self.coordination.certifier.has_room()
    }

    /// The GTID of the next proposal of a leader that has recorded its leadership.
    pub(in crate::replica) fn next_certified_dot(&self) -> Dot {
        let head = self.coordination.certifier.leadership.as_ref().and_then(|leadership| leadership.head);
        head.map_or(Dot::new(Origin::RESERVED, 1), |head| Dot::new(head.origin, head.seq + 1))
    }

    /// Makes changes into the leader's next write set, and proposes it to Raft.
    pub(in crate::replica) fn propose(
        &mut self,
        now: Now,
        changes: impl FnOnce(Dot, Hlc) -> Vec<Change>,
    ) -> Result<Written, Refusal> {
        let hlc = self.writes.next_timestamp(now);
        self.propose_at(hlc, now, changes)
    }

    /// The same with a timestamp that was taken since the last proposal.
    pub(super) fn propose_at(
        &mut self,
        hlc: Hlc,
        now: Now,
        changes: impl FnOnce(Dot, Hlc) -> Vec<Change>,
    ) -> Result<Written, Refusal> {
        let Some(Leadership { id, origin, head, .. }) = self.coordination.certifier.leadership else {
            return Err(Refusal::LeaderChanged);
        };
        let (dot, dependencies) = match origin.zip(head) {
            Some((origin, head)) => (Dot::new(origin, head.seq + 1), Dependencies::Changed(AppliedSet::new())),
            None => {
                (Dot::new(self.sequencer().unused_origin(CERTIFIED_SERVER_ID, now), 1), self.first_dependencies(head))
            }
        };
        let write_set = WriteSet { dot, hlc, dependencies, changes: changes(dot, hlc) };
        let bytes = self.encode_own(&write_set)?;
        self.check_space_to_propose(&write_set, WriteSet::applied_bytes(&bytes))?;
        let changed = changed_records(&write_set, |key| self.staged().record(key))?;
        if let Some(leadership) = &mut self.coordination.certifier.leadership {
            (leadership.origin, leadership.head) = (Some(dot.origin), Some(dot));
            leadership.proposals.push(dot, WriteSet::applied_bytes(&bytes), changed);
            leadership.databases.watches.note_changes(&write_set.changes, &self.catalog);
        }
        self.refresh_indexes(&write_set.changes);
        self.send_to_voter(ToVoter::Propose { leadership: id, after: head, write_set: bytes });
        Ok(Written { dot: Some(dot), hlc: Some(hlc), token: Default::default() })
    }

    /// An epoch's first write set depends on all certified write sets that the leader has. That includes those of earlier
    /// groups, and any that a restore of all voters removed from the Raft log.
    fn first_dependencies(&self, head: Option<Dot>) -> Dependencies {
        let (heads, group) = (&self.frontier.heads, self.catalog.certification().group());
        let newest = self.frontier.newest_epoch(CERTIFIED_SERVER_ID);
        let predecessor = newest.map(|origin| Dot::new(origin, heads.head(origin).seq));
        let beyond_base = heads.applied().beyond_base();
        let certified = beyond_base.iter().filter(|dot| dot.origin.server_id == CERTIFIED_SERVER_ID);
        Dependencies::Whole { predecessor, applied: certified.chain(predecessor).chain(head).chain(group).collect() }
    }
}
