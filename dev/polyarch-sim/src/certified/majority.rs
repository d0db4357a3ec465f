//! Faults for the default restart rule. Each begins in a settled cluster, so that it is known which members have evidence.

use std::collections::BTreeSet;

use polyarch_certify::RestartRule;
use polyarch_model::api::voter::VoterRole;

use super::PROGRESS_MS;
use super::checks::MAJORITY_COMMITS;
use super::cluster::{Cluster, Event, server_id};
use crate::invariants::{Checked, require};

/// Every pause, stall and delayed message has ended after this time.
const FAULTS_END_MS: u64 = 4_500;

impl Cluster {
    pub(super) fn needs_only_a_majority(&self) -> bool {
        self.settings.restart_rule == RestartRule::Majority
    }

    /// Ends all faults, and runs until the voters have seen each other advance and have stored that.
    pub(super) fn settle(&mut self) -> Checked {
        self.end_faults();
        self.run_within((FAULTS_END_MS, FAULTS_END_MS))?;
        let ended_ms = self.now_ms;
        self.expect("every voter commits", |cluster| {
            let has_committed = |at| cluster.observations.reached_ms.get(&at).is_some_and(|at_ms| *at_ms > ended_ms);
            let is_outside = |at: usize| cluster.machines[at].status.role == VoterRole::NonVoter;
            (0..cluster.machines.len()).all(|at| cluster.process(at).is_some() && (has_committed(at) || is_outside(at)))
                && has_committed(cluster.leader())
        })?;
        let stored_ms = 4 * self.settings.heartbeat_ms;
        self.run_within((stored_ms, stored_ms))?;
        self.faults.note_surpassed(self.counts.configurations);
        self.faults.held_permille = self.settings.held_permille;
        Ok(())
    }

    /// Keeps a minority of the voters down, restarts some of the others, and requires a commit.
    pub(super) fn restart_without_a_minority(&mut self, _: usize) -> Checked {
        self.settle()?;
        let mut voters = self.followers();
        let place = self.rng.index(voters.len() + 1);
        voters.insert(place, self.leader());
        let down: Vec<usize> = voters.drain(..(voters.len() - 1) / 2).collect();
        for at in &down {
            self.note(format_args!("FAULT node {} stays down", server_id(*at)));
            self.kill(*at);
        }
        for _ in 0..self.rng.between((1, 4)) {
            self.run_within((0, 2_000))?;
            let at = voters[self.rng.index(voters.len())];
            self.crash(at)?;
        }
        let crashed_ms = self.now_ms;
        let has_committed = |cluster: &Self| {
            voters.iter().all(|at| cluster.observations.reached_ms.get(at).is_some_and(|at_ms| *at_ms > crashed_ms))
        };
        let has_committed = self.run_until(PROGRESS_MS, has_committed)?;
        require(MAJORITY_COMMITS, has_committed, || format!("no commit without machines {down:?}"))?;
        down.into_iter().for_each(|at| self.schedule(self.now_ms, Event::Start(at)));
        Ok(())
    }

    /// Restores a voter of a bare majority from an image that only the leader has seen it surpass. The leader responds to
    /// it, and is then cut off.
    pub(super) fn restore_recent_image(&mut self, _: usize) -> Checked {
        self.settle()?;
        self.faults.held_permille = 0;
        let Some((restored, stale, holders)) = self.split_voters() else { return Ok(()) };
        let partition = self.partition(stale.clone());
        self.take_image(restored);
        self.run_within((200, 1_500))?;
        self.restore_last_image(restored);
        self.run_until(PROGRESS_MS, |cluster| {
            let status = &cluster.machines[restored].status;
            let is_stale = |member: &u32| stale.contains(&(*member as usize - 1));
            status.role != VoterRole::NonVoter && status.awaited.iter().all(is_stale)
        })?;
        self.heal(partition);
        let partition = self.partition(holders);
        self.schedule_within((3_000, 6_000), Event::Heal(partition));
        self.faults.held_permille = self.settings.held_permille;
        Ok(())
    }

    /// Restores a voter of a bare majority whose other members are down. The stale voters have only stored evidence.
    pub(super) fn restore_while_holders_are_down(&mut self, _: usize) -> Checked {
        self.settle()?;
        let Some((restored, stale, holders)) = self.split_voters() else { return Ok(()) };
        self.take_image(restored);
        self.settle()?;
        stale.iter().for_each(|at| self.kill(*at));
        self.run_within((500, 2_000))?;
        for at in holders {
            self.kill(at);
            self.schedule_within((6_000, 10_000), Event::Start(at));
        }
        self.restore_last_image(restored);
        stale.into_iter().for_each(|at| self.schedule(self.now_ms, Event::Start(at)));
        self.run_within((6_000, 10_000))
    }

    /// A follower, the largest minority of other followers, and the remaining voters.
    pub(super) fn split_voters(&mut self) -> Option<(usize, BTreeSet<usize>, BTreeSet<usize>)> {
        let mut followers = self.followers();
        let stale = followers.drain(..followers.len() / 2).collect();
        let restored = followers.pop()?;
        Some((restored, stale, followers.into_iter().chain([self.leader()]).collect()))
    }
}
