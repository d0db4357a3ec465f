//! Scenarios that continue after the three faults: a restore that no reachable member notices, so that the voters commit
//! two histories.
//!
//! Nothing is promised until the members have met again. The clients then begin a new history on unused keys, which must be
//! strictly serializable and keep every acknowledged transaction under further faults.

use polyarch_crdt::AppliedSet;
use polyarch_model::api::admin::Command;
use polyarch_model::api::voter::VoterRole;
use polyarch_protocol::Now;

use super::checks::COMMITS_OR_NAMES_THE_REPAIR;
use super::cluster::{Cluster, Event, server_id};
use super::faults::set_voters;
use super::{FAULTS, PROGRESS_MS};
use crate::bugs::Bug;
use crate::invariants::{Checked, Violation, require};

/// The seeded bugs that these scenarios detect.
pub const BUGS: [Bug; 1] = [Bug { name: "divergence-ignored", what: "voters with two histories continue" }];

/// What an alarm must contain to name the repair.
const REPAIR: &str = "--new-group";
/// The time that the voters have to meet after their replicas have. A delayed message is held for less.
const MEETING_MS: u64 = 5_000;

/// Whether a seed restores a former sole voter. The others restore one voter of a bare majority.
pub fn restores_a_sole_voter(seed: u64) -> bool {
    seed % 3 == 2
}

impl Cluster {
    pub(super) fn run_three_faults(&mut self, seed: u64) -> Checked {
        self.start_clients();
        self.settle()?;
        if restores_a_sole_voter(seed) {
            self.restore_former_sole_voter()?;
        } else {
            self.restore_unnoticed()?;
        }
        self.let_members_meet()?;
        self.disturb_leaders()?;
        if !self.commits_again()? {
            self.repair()?;
            self.disturb_leaders()?;
        }
        self.recover()
    }

    /// Restores a voter of a bare majority, and lets it continue with the voters that missed that majority's commits.
    fn restore_unnoticed(&mut self) -> Checked {
        let (restored, stale, mut holders) = self.split_voters().expect("a settled group has followers");
        stale.iter().for_each(|at| self.kill(*at));
        self.take_image(restored);
        // The restored voter then forgets a vote too, and the next term has two leaders.
        if self.rng.chance(600) {
            self.crash(self.leader())?;
        }
        self.run_within((1_000, 10_000))?;
        if self.rng.chance(700) {
            holders.extend((0..self.machines.len()).filter(|at| *at != restored && !stale.contains(at)));
        }
        self.partition(holders.clone());
        if self.rng.chance(500) {
            holders.iter().for_each(|at| self.kill(*at));
        }
        self.restore_without_promise(restored);
        stale.into_iter().for_each(|at| self.schedule(self.now_ms, Event::Start(at)));
        self.run_within((3_000, 12_000))
    }

    /// Restores a voter that is cut off to the time when it was the only one.
    fn restore_former_sole_voter(&mut self) -> Checked {
        let voters = self.draw_machines(self.settings.voters);
        let sole = voters[0];
        self.command(&set_voters(&[sole]))?;
        self.run_within((1_000, 2_000))?;
        self.take_image(sole);
        self.command(&set_voters(&voters))?;
        self.run_within((500, 3_000))?;
        self.partition([sole].into());
        self.restore_without_promise(sole);
        // Each restart raises its term. With a greater one than the others, it would remain a sole voter.
        for _ in 0..self.rng.below(4) {
            self.expect("the sole voter leads", |cluster| cluster.machines[sole].status.role == VoterRole::Leader)?;
            self.run_within((0, 500))?;
            self.crash(sole)?;
        }
        self.run_within((3_000, 12_000))
    }

    fn restore_without_promise(&mut self, at: usize) {
        self.observations.has_two_histories = true;
        self.clients.are_unchecked = true;
        self.restore_last_image(at);
    }

    /// Ends the faults, and begins the checked history once every node has what any node had.
    fn let_members_meet(&mut self) -> Checked {
        self.end_faults();
        self.start_all()?;
        self.run_within((MEETING_MS, MEETING_MS))?;
        self.clients.are_stopping = true;
        self.expect("every request gets a response", |cluster| cluster.clients.are_idle())?;
        let mut all = AppliedSet::new();
        (0..self.machines.len()).filter_map(|at| self.process(at)).for_each(|process| all.join(&process.published));
        self.expect_of_all("the members meet", |cluster, at| {
            cluster.process(at).is_some_and(|process| process.published.includes_all(&all))
        })?;
        self.note(format_args!("the members have met"));
        self.begin_history();
        Ok(())
    }

    /// Cuts off and restarts leaders, and restarts all nodes.
    fn disturb_leaders(&mut self) -> Checked {
        self.faults.held_permille = self.settings.held_permille;
        for _ in 0..FAULTS {
            self.run_within((1_000, 5_000))?;
            let machines = self.draw_machines(self.machines.len());
            let leader = machines.iter().find(|at| self.machines[**at].status.role == VoterRole::Leader);
            let at = *leader.unwrap_or(&machines[0]);
            self.counts.faults += 1;
            match self.rng.below(8) {
                0 => self.crash_all(at)?,
                1 | 2 => self.crash(at)?,
                _ => {
                    let partition = self.partition([at].into());
                    self.schedule_within((2_000, 5_000), Event::Heal(partition));
                }
            }
        }
        self.run_within((2_000, 4_000))?;
        self.end_faults();
        Ok(())
    }

    /// Whether every node commits. Otherwise every node must name the repair.
    fn commits_again(&mut self) -> Result<bool, Violation> {
        let ended_ms = self.now_ms;
        let nodes = self.machines.len();
        let commits = |cluster: &Self| cluster.clients.committed_ms.values().filter(|at_ms| **at_ms > ended_ms).count();
        let names_repair = |cluster: &Self| (0..nodes).all(|at| cluster.names_repair(at));
        let is_decided = self.run_until(PROGRESS_MS, |cluster| commits(cluster) == nodes || names_repair(cluster))?;
        require(COMMITS_OR_NAMES_THE_REPAIR, is_decided, || format!("{} of {nodes} nodes commit", commits(self)))?;
        Ok(commits(self) == nodes)
    }

    /// Requires that the alarm outlasts a restart of all nodes, and that a new group ends it.
    fn repair(&mut self) -> Checked {
        self.restart_all()?;
        self.expect_of_all("the alarm outlasts a restart", Self::names_repair)?;
        let voters = self.draw_machines(self.settings.voters).into_iter().map(server_id).collect();
        self.command(&Command::SetVoters { voters, is_new_group: true })?;
        self.expect_of_all("the alarm ends", |cluster, at| !cluster.names_repair(at))?;
        self.counts.repairs += 1;
        // No message of the old group's voters follows this.
        self.restart_all()?;
        self.observations.begin_group();
        Ok(())
    }

    fn names_repair(&self, at: usize) -> bool {
        let now = Now { wall_ms: self.machines[at].node.clock.read(self.now_ms * 1_000), mono_ms: self.now_ms };
        let alarms = self.process(at).map(|process| process.replica.alarms(now)).unwrap_or_default();
        alarms.iter().any(|alarm| alarm.to_string().contains(REPAIR))
    }

    fn expect_of_all(&mut self, what: &str, holds: impl Fn(&Self, usize) -> bool) -> Checked {
        self.expect(what, |cluster| (0..cluster.machines.len()).all(|at| holds(cluster, at)))
    }

    fn restart_all(&mut self) -> Checked {
        (0..self.machines.len()).for_each(|at| self.kill(at));
        self.start_all()
    }

    fn start_all(&mut self) -> Checked {
        (0..self.machines.len()).try_for_each(|at| self.start(at))
    }
}
