//! The voters of the group in force, and this node's place among them.

use std::collections::BTreeSet;

use polyarch_model::api::Refusal;
use polyarch_model::api::voter::{Group, Quorum, VoterHealth, VoterRole, VoterStatus};
use polyarch_model::cluster::catalog::MemberStatus;
use polyarch_model::cluster::certification::{VOTERS_MAX, VoterSet};

use super::progress::Progress;
use super::{Certification, Certifier};
use crate::replica::coordination::writing_members;

impl Certifier {
    /// Returns whether the voter must be sent this group. A new group ends all state of the previous one.
    pub(super) fn follow(&mut self, group: &Group) -> bool {
        if self.group.as_ref() == Some(group) {
            return false;
        }
        if self.group.as_ref().is_some_and(|followed| followed.id != group.id) {
            self.leadership = None;
            self.status = VoterStatus::default();
            self.voter_health = VoterHealth::default();
            self.voters = VoterSet::default();
            self.progress = Progress::default();
        }
        self.group = Some(group.clone());
        true
    }
}

impl Certification<'_> {
    /// The group in force with its circumstances. `excused` are the members that an operator has excused.
    pub(super) fn group(&self, excused: &BTreeSet<u32>, accepts_writes: bool) -> Option<Group> {
        let certification = self.catalog.certification();
        let id = certification.group()?;
        let removed = self.catalog.members().filter(|member| member.status == MemberStatus::Removed);
        Some(Group {
            id,
            voters: certification.leader().map(|leader| leader.voters.clone()).unwrap_or_default(),
            members: writing_members(self.catalog, self.server_id),
            excused: removed.map(|member| member.server_id).chain(excused.iter().copied()).collect(),
            unreachable: self.unreachable_voters(),
            can_lead: self.can_lead(accepts_writes),
            restore_witness: self.peers.lost_writes_witness(),
        })
    }

    /// Whether a member is a voter or a learner.
    pub(super) fn is_voter(&self, server_id: u32) -> bool {
        self.catalog.certification().leader().is_some_and(|leader| leader.voters.nodes().contains(&server_id))
    }

    pub(super) fn check_voters(&self, voters: &[u32]) -> Result<BTreeSet<u32>, Refusal> {
        let set: BTreeSet<u32> = voters.iter().copied().collect();
        let status = |server_id: u32| self.catalog.member(server_id).map(|member| member.status);
        let problem = match set.iter().find(|server_id| status(**server_id) != Some(MemberStatus::Active)) {
            _ if set.len() != voters.len() => "a server id is listed twice".to_owned(),
            _ if !(1..=VOTERS_MAX).contains(&set.len()) => format!("a group has 1 to {VOTERS_MAX} voters"),
            None => return Ok(set),
            Some(server_id) => match status(*server_id) {
                Some(status) => format!("member {server_id} is {status}, and a voter must be active"),
                None => format!("server {server_id} is not a member"),
            },
        };
        Err(Refusal::InvalidVoters(problem))
    }

    /// The other recorded voters to which no route is known.
    pub(super) fn unreachable_voters(&self) -> BTreeSet<u32> {
        let own = self.server_id;
        let voters = self.catalog.certification().leader().into_iter().flat_map(|leader| &leader.voters.voters);
        voters.copied().filter(|voter| *voter != own && !self.peers.has_route(own, *voter)).collect()
    }

    /// Whether a stop should wait: this node still leads, and the other voters could continue without it.
    pub(super) fn is_handing_over(&self) -> bool {
        let certifier = &self.state;
        let Some(leader) = self.catalog.certification().leader() else { return false };
        let voters = leader.voters.voters.len();
        let remaining = voters.saturating_sub(1 + self.unreachable_voters().len());
        let leads = leader.server_id == self.server_id || certifier.status.role == VoterRole::Leader;
        certifier.is_leaving && leads && 2 * remaining > voters && !self.has_diverged()
    }

    /// Whether another voter can be stopped as far as this node is concerned: it is no voter, or it has caught up, or no
    /// leader could bring it up to date.
    pub(super) fn is_voter_ready(&self) -> bool {
        !self.votes(self.server_id) || self.state.voter_health.is_ready
    }

    /// Whether a member is a voter, and not merely a learner.
    pub(super) fn votes(&self, server_id: u32) -> bool {
        self.catalog.certification().leader().is_some_and(|leader| leader.voters.voters.contains(&server_id))
    }

    /// A leader that has lost its majority still sends heartbeats, so the voters are counted too.
    pub(super) fn quorum(&self) -> Quorum {
        let voters = self.catalog.certification().leader().map_or(0, |leader| leader.voters.voters.len());
        if 2 * self.unreachable_voters().len() >= voters {
            Quorum::NoMajority
        } else if self.has_leader() {
            Quorum::Present
        } else {
            Quorum::NoLeader
        }
    }
}
