//! Changes of the voters. A new voter first receives the log as a learner, and joint consensus then makes the change.
//!
//! A new leader completes a change that was interrupted in joint consensus.
//!
//! An invited member starts with an empty log. If it was a voter before, voters that missed its removal could form a
//! majority with it. The invitation therefore names an entry that the leader has just committed, and the member stores
//! that entry's id and term.
//!
//! **Architecture Invariant:** an invited voter supports no candidate, itself included, whose last entry is below the
//! entry that its invitation names.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use openraft::{ChangeMembers, EmptyNode, ServerState};
use polyarch_model::api::voter::VoterChange;
use polyarch_model::cluster::certification::VoterSet;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use crate::error::ChangeError;
use crate::messages::{Request, Response};
use crate::network::Network;
use crate::types::{Outbox, Raft, server_id, voter_set};

const POLL: Duration = Duration::from_millis(20);
/// How long the removal of learners may take after a failed change.
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(5);

pub(crate) struct Reconfiguration {
    pub(crate) raft: Raft,
    pub(crate) network: Network,
    pub(crate) outbox: Outbox,
}

impl Reconfiguration {
    /// Creates the group with this node as its only voter, and then changes the voters.
    pub(crate) async fn start_group(self, change: VoterChange) {
        let started = async {
            self.raft.initialize(BTreeSet::from([*self.raft.node_id()])).await.ok()?;
            // This commits the first configuration, which a change requires.
            while self.raft.write_blank().await.is_err() {
                sleep(POLL).await;
            }
            Some(())
        };
        match timeout(Duration::from_millis(change.timeout_ms), started).await {
            Ok(Some(())) => self.change(change).await,
            _ => (self.outbox)(ChangeError::NotCreated.into()),
        }
    }

    pub(crate) async fn change(self, VoterChange { voters, timeout_ms }: VoterChange) {
        if let Err(reason) = self.try_change(&voters, Instant::now() + Duration::from_millis(timeout_ms)).await {
            (self.outbox)(reason.into());
            // If this fails too, the next change removes them.
            let _ = timeout(CLEANUP_TIMEOUT, self.remove_learners_except(&BTreeSet::new())).await;
        }
    }

    /// A restarted voter waits for learners too, so none may be left.
    async fn remove_learners_except(&self, kept: &BTreeSet<u32>) -> Result<(), ChangeError> {
        let membership = self.raft.metrics().borrow_watched().membership_config.clone();
        let learners = membership.membership().non_write_voter_ids();
        let removed: BTreeSet<u64> = learners.filter(|id| !kept.contains(&server_id(*id))).collect();
        if removed.is_empty() { Ok(()) } else { self.apply(ChangeMembers::RemoveNodes(removed)).await }
    }

    /// A leader that has removed itself leads a little longer, and must change nothing more.
    async fn check_is_voter(&self) -> Result<(), ChangeError> {
        let own = *self.raft.node_id();
        let is_voter =
            self.raft.with_raft_state(move |state| state.membership_state.effective().voter_ids().any(|id| id == own));
        if is_voter.await == Ok(true) { Ok(()) } else { Err(ChangeError::LeaderRemoved) }
    }

    fn present(&self) -> VoterSet {
        voter_set(&self.raft.metrics().borrow_watched().membership_config)
    }

    async fn try_change(&self, voters: &BTreeSet<u32>, deadline: Instant) -> Result<(), ChangeError> {
        let late = |_| ChangeError::NoMajority;
        timeout_at(deadline, self.remove_learners_except(voters)).await.map_err(late)??;
        self.check_is_voter().await?;
        let present = self.present();
        if present.voters == *voters
            && self.raft.metrics().borrow_watched().membership_config.get_joint_config().len() == 1
        {
            return Ok(());
        }
        let new = voters - &present.nodes();
        for member in new.iter().copied() {
            let invited = timeout_at(deadline, self.invite(member)).await;
            invited.map_err(|_| ChangeError::NoResponse(member))??;
        }
        if !new.is_empty() {
            let nodes: BTreeMap<u64, EmptyNode> = new.iter().map(|member| (u64::from(*member), EmptyNode {})).collect();
            timeout_at(deadline, self.apply(ChangeMembers::AddNodes(nodes))).await.map_err(late)??;
        }
        self.catch_up(voters, &present.voters, deadline).await?;
        let replacement = ChangeMembers::ReplaceAllVoters(voters.iter().copied().map(u64::from).collect());
        timeout_at(deadline, self.apply(replacement)).await.map_err(late)?
    }

    async fn apply(&self, change: ChangeMembers<u64, EmptyNode>) -> Result<(), ChangeError> {
        self.check_is_voter().await?;
        let changed = self.raft.change_membership(change, false).await;
        changed.map(drop).map_err(|error| match error.forward_to_leader() {
            Some(_) => ChangeError::Deposed,
            None => ChangeError::Raft(Box::new(error)),
        })
    }

    /// An invitation empties the member's log, so a commit confirms the leadership between its report and the invitation.
    async fn invite(&self, member: u32) -> Result<(), ChangeError> {
        loop {
            if let Some(Response::Report(report)) = self.network.call(member, Request::Report).await {
                let floor = self.raft.write_blank().await.map_err(|_| ChangeError::Deposed)?.log_id;
                let present = self.present();
                let invitation = Request::Invite { nonce: report.nonce, version: present.version, floor };
                if present.nodes().contains(&member)
                    || matches!(self.network.call(member, invitation).await, Some(Response::Invited))
                {
                    return Ok(());
                }
            }
            sleep(POLL).await;
        }
    }

    /// Waits until each new voter and a majority of `voters` have a new entry. Joint consensus could not end otherwise.
    async fn catch_up(
        &self,
        voters: &BTreeSet<u32>,
        old: &BTreeSet<u32>,
        deadline: Instant,
    ) -> Result<(), ChangeError> {
        let blank = timeout_at(deadline, self.raft.write_blank()).await.ok().and_then(Result::ok);
        let target = Some(blank.ok_or(ChangeError::Deposed)?.log_id);
        loop {
            let metrics = self.raft.metrics().borrow_watched().clone();
            let matched =
                metrics.replication.filter(|_| metrics.state == ServerState::Leader).ok_or(ChangeError::Deposed)?;
            let current = matched.into_iter().filter(|(_, matched)| *matched >= target).map(|(id, _)| server_id(id));
            let behind = voters - &current.chain([server_id(metrics.id)]).collect();
            match behind.iter().find(|member| !old.contains(member) || 2 * behind.len() >= voters.len()) {
                None => return Ok(()),
                Some(member) if Instant::now() >= deadline => {
                    return Err(ChangeError::Lagging(*member));
                }
                Some(_) => sleep(POLL).await,
            }
        }
    }
}
