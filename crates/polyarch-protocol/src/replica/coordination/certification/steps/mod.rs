//! The replica's steps for certification: they carry out the decisions of [`Certification`], and talk to the voter.

mod batches;
mod clock;
mod conversion;
mod proposing;
mod responses;
mod sweep;
mod voters;

use bytes::Bytes;
use polyarch_crdt::{Dot, Origin};
use polyarch_model::api::Refusal;
use polyarch_model::api::commit::Commit;
use polyarch_model::api::voter::{CertificationView, FromVoter, Quorum, ToVoter};
use polyarch_model::cluster::catalog::Catalog;
use polyarch_model::cluster::certification::CERTIFIED_SERVER_ID;
use polyarch_model::model::write_set::WriteSet;
use polyarch_model::storage::Storage;

use super::Certification;
use super::leader::Leadership;
use super::route::Unrouted;
use super::status::leader_changes;
use crate::api::forward::Work;
use crate::replica::coordination::routing::{Queued, Route};
use crate::replica::{Now, Output, Replica};
use crate::replication::call::CallBody;
pub(super) use voters::Start;

impl<S: Storage> Replica<S> {
    fn certification(&self) -> Certification<'_> {
        Certification {
            state: &self.coordination.certifier,
            server_id: self.config.server_id,
            catalog: &self.catalog,
            peers: &self.peers,
            applied: self.frontier.heads.applied(),
        }
    }

    /// Whether a stop should wait: this node still leads, and the other voters could continue without it.
    pub fn is_handing_over(&self) -> bool {
        self.certification().is_handing_over()
    }

    /// Whether this node is no voter, or has caught up, or has no leader that could bring it up to date.
    pub fn is_voter_ready(&self) -> bool {
        self.certification().is_voter_ready()
    }

    /// Whether this node is one of the voters.
    pub fn votes(&self) -> bool {
        self.certification().votes(self.config.server_id)
    }

    /// Whether this node reaches a majority of the voters, and their leader.
    pub fn quorum(&self) -> Quorum {
        self.certification().quorum()
    }

    /// Whether a voter to which the topology plans a link is reachable only through other members.
    pub fn is_missing_a_voter_link(&self) -> bool {
        let is_reachable = |server_id| self.peers.has_route(self.config.server_id, server_id);
        let mut unlinked = self.members_to_dial().map(|member| member.server_id);
        unlinked.any(|server_id| self.certification().votes(server_id) && is_reachable(server_id))
    }

    /// Whether a member is a voter or a learner.
    pub(in crate::replica) fn is_voter(&self, server_id: u32) -> bool {
        self.certification().is_voter(server_id)
    }

    /// The origin of the write sets that this node certifies.
    pub(in crate::replica) fn leading_origin(&self) -> Option<Origin> {
        self.coordination.certifier.leading_origin()
    }

    pub(in crate::replica::coordination) fn has_proposals_before_quiesce(&self) -> bool {
        self.certification().has_proposals_before_quiesce(self.writes.wall_ms())
    }

    pub(in crate::replica::coordination) fn certification_view(&self) -> CertificationView {
        self.certification().view()
    }

    /// Stops certifying, and makes the voter transfer any leadership. Requests wait for the successor.
    pub(in crate::replica) fn begin_handover(&mut self) {
        self.coordination.certifier.is_leaving = true;
        self.follow_group();
    }

    /// Sends the voter the group in force and its circumstances, if they have changed.
    pub(in crate::replica::coordination) fn follow_group(&mut self) {
        let excused = self.coordination.confirmation.excused();
        if let Some(group) = self.certification().group(excused, self.admission().can_certify())
            && self.coordination.certifier.follow(&group)
        {
            self.send_to_voter(ToVoter::Follow(group));
            if self.coordination.certifier.leadership.is_none() {
                self.drop_certified_indexes();
            }
        }
    }

    pub(in crate::replica::coordination) fn log_leader_changes(&mut self, before: &Catalog, after: &Catalog) {
        for event in leader_changes(before, after) {
            self.event(event);
        }
    }

    /// Raises an alarm for a certified write set that does not continue the certified history of this node. Call it before
    /// the write set is applied.
    pub(in crate::replica) fn check_certified_history(&mut self, write_set: &WriteSet) {
        if let Some(alarm) = self.coordination.certifier.check_history(&self.frontier, write_set) {
            self.event(alarm);
        }
    }

    /// Routes a request for which [`Replica::needs_leader`] holds.
    pub(in crate::replica::coordination) fn route_to_leader(
        &mut self,
        queued: &Queued,
        now: Now,
    ) -> Result<Route, Refusal> {
        match self.certification().route(queued, self.admission().can_certify(), now) {
            Ok(route) => Ok(route),
            Err(Unrouted::NoVoters) => Err(Refusal::NoVoters),
            Err(Unrouted::OtherLeader(server_id)) => Err(self.not_owner(server_id)),
            Err(Unrouted::Busy) => Err(Refusal::Busy),
            Err(Unrouted::NoQuorum) => Err(self.no_quorum()),
        }
    }

    /// Whether the leader must run a request.
    pub(in crate::replica::coordination) fn needs_leader(&self, work: &Work) -> Result<bool, Refusal> {
        match work {
            Work::Commit(commit) if !self.catalog.certification().keyspaces().is_empty() => self.is_transaction(commit),
            Work::ReadBarrier { .. } | Work::Certified { .. } | Work::Batch(_) => Ok(true),
            _ => Ok(false),
        }
    }

    fn is_transaction(&self, commit: &Commit) -> Result<bool, Refusal> {
        let Some((certified, _)) = commit.keys().find(|(name, _)| self.write_view().is_certified(name)) else {
            return Ok(false);
        };
        if let Some((other, _)) = commit.keys().find(|(name, _)| !self.write_view().is_certified(name)) {
            self.write_view().keyspace_id(other)?;
            return Err(Refusal::MixedTransaction { certified: certified.to_owned(), other: other.to_owned() });
        }
        commit
            .expiries
            .iter()
            .try_for_each(|expiry| self.write_view().check_not_certified(&expiry.keyspace, "expiry"))?;
        if !commit.edits.is_empty() {
            self.admission().check_certified_change(commit.only_deletes())?;
        }
        Ok(true)
    }

    pub(in crate::replica::coordination) fn no_quorum(&mut self) -> Refusal {
        self.coordination.counters.no_quorum += 1;
        let voters = self.catalog.certification().leader().map(|leader| leader.voters.voters.iter().copied().collect());
        Refusal::NoQuorum { voters: voters.unwrap_or_default() }
    }

    fn send_to_voter(&mut self, message: ToVoter) {
        self.output(Output::Voter(message));
    }

    /// Passes the voter of another member's message to this node's voter.
    pub(in crate::replica::coordination) fn take_raft_message(&mut self, from: u32, group: Dot, bytes: Bytes) {
        if self.followed_group() == Some(group) {
            self.send_to_voter(ToVoter::Message { from, bytes });
        }
    }

    /// The group whose messages reach the voter.
    pub(in crate::replica::coordination) fn followed_group(&self) -> Option<Dot> {
        let followed = self.coordination.certifier.group.as_ref()?;
        (!self.certification().has_diverged()).then_some(followed.id)
    }

    pub(in crate::replica) fn take_from_voter(&mut self, group: Dot, message: FromVoter, now: Now) {
        // A group ends on each member when that member applies the record of the next one.
        if self.catalog.certification().group() != Some(group) {
            return;
        }
        let certifier = &mut self.coordination.certifier;
        match message {
            FromVoter::Send { to, bytes, is_ordered } => {
                let (id, body) = CallBody::of_voter(group, bytes, is_ordered);
                return self.call_member(to, id, body, false);
            }
            FromVoter::PartCommitted { .. } => return certifier.progress.note_part_committed(),
            FromVoter::Health(health) => return certifier.voter_health = health,
            FromVoter::Status(status) => return certifier.status = status,
            FromVoter::Committed(mut write_sets) => {
                let applied = self.frontier.heads.applied();
                write_sets.retain(|bytes| WriteSet::peek_dot(bytes).is_ok_and(|dot| !applied.includes(dot)));
                self.ticks.note_activity();
                self.apply_if_due(&write_sets, now);
                self.coordination.certifier.progress.note_committed(&write_sets, self.frontier.heads.applied());
            }
            FromVoter::Voters(voters) => certifier.voters = voters,
            FromVoter::Leading { leadership, term, last } => {
                certifier.leadership = Some(Leadership::new(leadership, term, last));
                self.drop_certified_indexes();
            }
            FromVoter::Deposed => {
                certifier.leadership = None;
                self.drop_certified_indexes();
            }
            FromVoter::Confirmed { leadership, last } => certifier.take_confirmation(leadership, last),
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
    pub(in crate::replica::coordination) fn advance_certifier(&mut self, now: Now) {
        let received = Some(self.counters.received);
        if std::mem::replace(&mut self.coordination.certifier.checked_at, received) != received {
            self.advance_leadership(now);
            self.finish_pending(now);
        }
    }

    pub(in crate::replica::coordination) fn tick_certifier(&mut self, now: Now) {
        if self.catalog.certification().group().is_none() {
            return;
        }
        self.update_group_clock(now);
        self.follow_group();
        self.tick_database_sweep(now);
        if self.coordination.certifier.applied != self.durable.applied {
            self.coordination.certifier.applied = self.durable.applied.clone();
            self.send_to_voter(ToVoter::Applied(self.durable.applied.clone()));
        }
        if !self.coordination.certifier.is_idle() {
            self.wake_certifier();
        }
        let has_leader = self.certification().has_leader();
        // A snapshot is applied only at its end, and has its own alarm if it fails.
        let expects_progress = has_leader && self.fetches_snapshot_from().is_none();
        if expects_progress {
            self.measure_progress(now);
        }
        self.coordination.certifier.failures.tick(!expects_progress, now);
        let status = self.certification().voter_status();
        // The other alarms would be consequences, with remedies that do not help.
        let new_alarms = match self.certification().divergence_alarm() {
            Some(alarm) => self.coordination.certifier.replace_alarms(vec![alarm]),
            None => self.coordination.certifier.update_alarms(has_leader, &status, now),
        };
        for alarm in new_alarms {
            self.event(alarm);
        }
    }

    fn measure_progress(&mut self, now: Now) {
        let step = self.certification().awaited_step(self.admission().can_certify());
        let origin = self.frontier.newest_epoch(CERTIFIED_SERVER_ID);
        let head = origin.map(|origin| Dot::new(origin, self.frontier.heads.applied().seq(origin)));
        let progress = &mut self.coordination.certifier.progress;
        progress.note_head(head);
        progress.wait_for(step, now);
    }
}
