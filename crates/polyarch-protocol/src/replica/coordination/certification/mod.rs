//! Certified keyspaces: the leader of a Raft group decides each of their transactions.
//!
//! The leader checks a transaction's conditions, builds its write set and proposes the bytes to Raft. Every voter applies
//! the committed write sets, and other members receive them by feeds.
//!
//! **Architecture Invariant:** a certified write set is applied only after Raft has committed it, and depends only on
//! other certified write sets and on the record that started its group.

mod handover;
mod leader;
mod pending;
mod proposals;
mod status;
mod voters;

use std::collections::BTreeSet;

use bytes::Bytes;
use polyarch_crdt::{AppliedSet, Dot, Record, seeded_bug};

use super::routing::{Queued, Route, Target};
use crate::api::Refusal;
use crate::api::commit::Commit;
use crate::api::forward::Work;
use crate::api::voter::{FromVoter, Group, ToVoter, VoterHealth, VoterStatus};
use crate::cluster::catalog::MemberStatus;
use crate::cluster::certification::VoterSet;
use crate::cluster::level::Feature;
use crate::model::keyspace::RecordKey;
use crate::model::write_set::WriteSet;
use crate::replica::{Now, Output, Replica};
use crate::replication::call::{CallBody, ORDERED_RAFT_ID};
use crate::storage::Storage;
use leader::Leadership;
use pending::Pending;
use status::Health;
use voters::Start;

/// The replica's side of the Raft group. None of it is persistent.
#[derive(Debug, Default)]
pub(super) struct Certifier {
    /// What was last sent to the voter.
    group: Option<Group>,
    applied: AppliedSet,
    /// What the voter last reported.
    status: VoterStatus,
    voter_health: VoterHealth,
    voters: VoterSet,
    /// Whether the node is about to stop.
    is_leaving: bool,
    leadership: Option<Leadership>,
    /// Requests that are decided, and wait for Raft.
    pending: Vec<Pending>,
    start: Option<Start>,
    health: Health,
    /// The number of received write sets when this was last advanced. `None` if it is to be advanced again.
    checked_at: Option<u64>,
}

impl Certifier {
    pub(super) fn is_idle(&self) -> bool {
        self.leadership.is_none() && self.pending.is_empty()
    }

    /// Records that a quiesce has begun.
    pub(super) fn note_quiesce(&mut self) {
        self.leadership.iter_mut().for_each(|leadership| leadership.proposals.mark());
    }
}

impl<S: Storage> Replica<S> {
    /// A record as it is once the leader's proposals are committed, if they change it.
    #[inline]
    pub(in crate::replica) fn proposed_record(&self, key: &RecordKey) -> Option<&Record> {
        self.coordination.certifier.leadership.as_ref()?.proposals.record(key)
    }

    /// Whether write sets that this node proposed before a quiesce began can still be committed. Once its leadership has
    /// ended, also by a restart, only the record of the next leader rules that out.
    pub(super) fn has_proposals_before_quiesce(&self) -> bool {
        let (certification, now_ms) = (self.catalog.certification(), self.writes.wall_ms());
        let is_quiesced = |id| self.catalog.schema().quiesced_until(Some(id), now_ms).is_some();
        match &self.coordination.certifier.leadership {
            Some(leadership) if self.is_recorded_leader() => leadership.proposals.has_marked(),
            _ => {
                certification.leader().is_some_and(|leader| leader.server_id == self.config.server_id)
                    && certification.keyspaces().iter().copied().any(is_quiesced)
            }
        }
    }

    /// Whether the keyspace of this name is certified.
    pub(in crate::replica) fn is_certified(&self, name: &str) -> bool {
        self.catalog.keyspace(name).is_some_and(|(id, _)| self.catalog.certification().certifies(id))
    }

    /// Rejects `feature` for a certified keyspace.
    pub(in crate::replica) fn check_not_certified(&self, name: &str, feature: &str) -> Result<(), Refusal> {
        match self.is_certified(name) {
            true => Err(Refusal::NotForCertified { keyspace: name.to_owned(), feature: feature.to_owned() }),
            false => Ok(()),
        }
    }

    /// Whether the leader must run a request.
    pub(super) fn needs_leader(&self, work: &Work) -> Result<bool, Refusal> {
        match work {
            Work::Commit(commit) if !self.catalog.certification().keyspaces().is_empty() => self.is_transaction(commit),
            Work::ReadBarrier { .. } | Work::Certified { .. } => Ok(true),
            _ => Ok(false),
        }
    }

    fn is_transaction(&self, commit: &Commit) -> Result<bool, Refusal> {
        let Some((certified, _)) = commit.keys().find(|(name, _)| self.is_certified(name)) else { return Ok(false) };
        if let Some((other, _)) = commit.keys().find(|(name, _)| !self.is_certified(name)) {
            self.keyspace_id(other)?;
            return Err(Refusal::MixedTransaction { certified: certified.to_owned(), other: other.to_owned() });
        }
        commit.expiries.iter().try_for_each(|expiry| self.check_not_certified(&expiry.keyspace, "expiry"))?;
        if !commit.edits.is_empty() {
            self.check_writable()?;
        }
        Ok(true)
    }

    /// Routes a request for which [`Replica::needs_leader`] holds.
    pub(super) fn route_to_leader(&mut self, queued: &Queued, now: Now) -> Result<Route, Refusal> {
        let (own, certification) = (self.config.server_id, self.catalog.certification());
        if certification.group().is_none() {
            return Err(Refusal::NoVoters);
        }
        let leader = certification.leader().map(|leader| leader.server_id).zip(certification.leader_dot());
        let is_reachable = |server_id| self.peers.route_to(own, server_id).is_some();
        let is_ready = self.is_ready_leader();
        match leader {
            _ if matches!(queued.submission.work, Work::ReadBarrier { .. }) && seeded_bug("read-barrier-skipped") => {
                return Ok(Route::Here);
            }
            _ if is_ready && self.has_room_to_certify() => return Ok(Route::Certify),
            // A former leader keeps requests until it can name its successor.
            Some((server_id, _)) if server_id == own => {}
            Some((server_id, _)) if queued.tag.is_forwarded() => return Err(self.not_owner(server_id)),
            Some((server_id, dot)) if is_reachable(server_id) && now.mono_ms < queued.deadline_ms => {
                let after = [dot].into_iter().collect();
                return Ok(Route::Forward(Target { server_id, after, keyspace: None, is_leader: true }));
            }
            _ => {}
        }
        let until_ms = if queued.submission.wait_ms == 0 { queued.deadline_ms } else { queued.reach_until_ms };
        match now.mono_ms < until_ms {
            true => Ok(Route::Wait),
            false => Err(if is_ready { Refusal::Busy } else { self.no_quorum() }),
        }
    }

    pub(super) fn no_quorum(&mut self) -> Refusal {
        self.coordination.counters.no_quorum += 1;
        let voters = self.catalog.certification().leader().map(|leader| leader.voters.voters.iter().copied().collect());
        Refusal::NoQuorum { voters: voters.unwrap_or_default() }
    }

    fn send_to_voter(&mut self, message: ToVoter) {
        self.output(Output::Voter(message));
    }

    /// Passes the voter of another member's message to this node's voter.
    pub(super) fn take_raft_message(&mut self, from: u32, group: Dot, bytes: Bytes) {
        if self.coordination.certifier.group.as_ref().is_some_and(|followed| followed.id == group) {
            self.send_to_voter(ToVoter::Message { from, bytes });
        }
    }

    pub(in crate::replica) fn take_from_voter(&mut self, group: Dot, message: FromVoter, now: Now) {
        // A group ends on each member when that member applies the record of the next one.
        if self.catalog.certification().group() != Some(group) {
            return;
        }
        let certifier = &mut self.coordination.certifier;
        match message {
            FromVoter::Send { to, bytes, is_ordered } => {
                let id = if is_ordered { ORDERED_RAFT_ID } else { 0 };
                return self.call_member(to, id, CallBody::Raft { group, bytes }, false);
            }
            FromVoter::Health(health) => return certifier.voter_health = health,
            FromVoter::Status(status) => return certifier.status = status,
            FromVoter::Committed(mut write_sets) => {
                let applied = self.frontier.heads.applied();
                write_sets.retain(|bytes| WriteSet::peek_dot(bytes).is_ok_and(|dot| !applied.includes(dot)));
                self.ticks.note_activity();
                self.apply_if_due(&write_sets, now);
            }
            FromVoter::Voters(voters) => certifier.voters = voters,
            FromVoter::Leading { leadership, term, last } => {
                certifier.leadership = Some(Leadership::new(leadership, term, last));
            }
            FromVoter::Deposed => certifier.leadership = None,
            FromVoter::Confirmed { leadership, last } => self.take_confirmation(leadership, last),
            FromVoter::ChangeFailed(reason) => self.fail_voter_changes(&reason),
        }
        self.wake_certifier();
        self.coordination.routing.wake();
    }

    fn wake_certifier(&mut self) {
        self.coordination.certifier.checked_at = None;
        self.coordination.is_busy = true;
    }

    /// Continues whatever waited for a write set or for the voter.
    pub(super) fn advance_certifier(&mut self, now: Now) {
        let received = Some(self.counters.received);
        if std::mem::replace(&mut self.coordination.certifier.checked_at, received) != received {
            self.advance_leadership(now);
            self.finish_pending(now);
        }
    }

    pub(super) fn tick_certifier(&mut self, now: Now) {
        if self.catalog.certification().group().is_none() {
            return;
        }
        self.follow_group();
        if self.coordination.certifier.applied != self.durable.applied {
            self.coordination.certifier.applied = self.durable.applied.clone();
            self.send_to_voter(ToVoter::Applied(self.durable.applied.clone()));
        }
        if !self.coordination.certifier.is_idle() {
            self.wake_certifier();
        }
        self.check_certifier_health(now);
    }

    fn can_lead(&self) -> bool {
        !self.coordination.certifier.is_leaving && self.writes_refused().is_none()
    }

    /// The other recorded voters to which no route is known.
    fn unreachable_voters(&self) -> BTreeSet<u32> {
        let own = self.config.server_id;
        let voters = self.catalog.certification().leader().into_iter().flat_map(|leader| &leader.voters.voters);
        voters.copied().filter(|voter| *voter != own && self.peers.route_to(own, *voter).is_none()).collect()
    }

    /// Sends the voter the group in force and its circumstances, if they have changed.
    pub(super) fn follow_group(&mut self) {
        let certification = self.catalog.certification();
        let Some(id) = certification.group() else { return };
        let removed = self.catalog.members().filter(|member| member.status == MemberStatus::Removed);
        let excused = self.coordination.confirmation.excused().iter().copied();
        let group = Group {
            id,
            voters: certification.leader().map(|leader| leader.voters.clone()).unwrap_or_default(),
            members: self.writing_members(),
            excused: removed.map(|member| member.server_id).chain(excused).collect(),
            unreachable: self.unreachable_voters(),
            can_lead: self.can_lead(),
            keeps_evidence: self.catalog.schema().supports(Feature::RestartEvidence),
        };
        let certifier = &mut self.coordination.certifier;
        if certifier.group.as_ref().is_some_and(|followed| followed.id != id) {
            (certifier.leadership, certifier.status, certifier.voters) = Default::default();
            certifier.voter_health = VoterHealth::default();
        }
        if certifier.group.as_ref() != Some(&group) {
            certifier.group = Some(group.clone());
            self.send_to_voter(ToVoter::Follow(group));
        }
    }
}
