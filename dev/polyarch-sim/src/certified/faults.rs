//! The faults, and the changes of the voters between them. Most faults end by themselves, so they overlap.

use std::collections::{BTreeMap, BTreeSet};

use polyarch_model::api::admin::Command;
use polyarch_model::api::voter::VoterRole;
use polyarch_protocol::Input;
use polyarch_store::state::Rollback;

use super::cluster::{Cluster, Event, server_id};
use crate::disk::{Image, contents, disk_with};
use crate::invariants::Checked;

const DURATION_MS: (u64, u64) = (100, 4_000);
const DOWNTIME_MS: (u64, u64) = (0, 1_500);
const CHANGE_TIMEOUT_MS: u32 = 6_000;

type RaftFiles = Vec<(String, Vec<u8>)>;

#[derive(Default)]
pub(super) struct Faults {
    /// How many of 1,000 messages between voters are delayed by seconds, across restarts and partitions.
    pub(super) held_permille: u64,
    /// The images of each machine's disks.
    images: BTreeMap<usize, Vec<(Image, RaftFiles)>>,
    /// The machine that was restored last, and when.
    restored: Option<(usize, u64)>,
    ever_restored: BTreeSet<usize>,
    /// For each machine: how many of its images the other voters have seen it surpass.
    surpassed: BTreeMap<usize, usize>,
    /// The number of configurations at that time. A later voter has not seen it.
    surpassed_in: u64,
}

impl Faults {
    pub(super) fn was_restored(&self, at: usize) -> bool {
        self.ever_restored.contains(&at)
    }

    /// Records that all voters have seen each other advance since the last images were taken.
    pub(super) fn note_surpassed(&mut self, configurations: u64) {
        self.surpassed = self.images.iter().map(|(at, images)| (*at, images.len())).collect();
        self.surpassed_in = configurations;
    }
}

impl Cluster {
    /// Injects one fault, or changes the voters.
    pub(super) fn inject_fault(&mut self) -> Checked {
        type Inject = fn(&mut Cluster, usize) -> Checked;
        let majority_weight = if self.needs_only_a_majority() { 3 } else { 0 };
        let faults: [(Inject, u64); 14] = [
            (Self::partition_around, 4),
            (Self::disturb_link, 2),
            (Self::pause, 2),
            (Self::crash, 3),
            (Self::crash_all, 2),
            (Self::tear_raft_log, 1),
            (Self::restore, 4),
            (Self::restore_beside_stale_voters, 3),
            (Self::restore_during_restart_checks, 2),
            (Self::reinvite_beside_stale_voters, self.settings.change_weight / 3),
            (Self::request_other_voters, self.settings.change_weight),
            (Self::restart_without_a_minority, majority_weight),
            (Self::restore_recent_image, majority_weight),
            (Self::restore_while_holders_are_down, majority_weight),
        ];
        let any = self.rng.index(self.machines.len());
        let target = if self.rng.chance(400) { self.leader() } else { any };
        self.take_image(any);
        self.counts.faults += 1;
        self.rng.weighted(&faults)(self, target)
    }

    pub(super) fn end_faults(&mut self) {
        self.note(format_args!("the faults end"));
        self.faults.held_permille = 0;
        self.network.partitions.clear();
    }

    /// The machine that led in the greatest term.
    pub(super) fn leader(&self) -> usize {
        self.observations.leaders.values().last().map_or(0, |(at, _)| *at)
    }

    /// The followers, in a random order.
    pub(super) fn followers(&mut self) -> Vec<usize> {
        let mut followers = self.draw_machines(self.machines.len());
        followers.retain(|at| *at != self.leader() && self.machines[*at].status.role == VoterRole::Follower);
        followers
    }

    /// `count` different machines.
    pub(super) fn draw_machines(&mut self, count: usize) -> Vec<usize> {
        let mut rest: Vec<usize> = (0..self.machines.len()).collect();
        (0..count).map(|_| rest.swap_remove(self.rng.index(rest.len()))).collect()
    }

    pub(super) fn partition_around(&mut self, at: usize) -> Checked {
        let others = self.rng.index(self.machines.len() / 2);
        let side = self.draw_machines(others).into_iter().chain([at]).collect();
        let partition = self.partition(side);
        self.schedule_within(DURATION_MS, Event::Heal(partition));
        Ok(())
    }

    pub(super) fn disturb_link(&mut self, at: usize) -> Checked {
        let (other, stalls) = (self.rng.index(self.machines.len()), self.rng.chance(600));
        let verb = if stalls { "stalls" } else { "breaks" };
        self.note(format_args!("FAULT the link from node {} to node {} {verb}", server_id(at), server_id(other)));
        match stalls {
            true => self.stall(at, other),
            false => self.break_links(|one, peer| [(at, other), (other, at)].contains(&(one, peer))),
        }
        Ok(())
    }

    pub(super) fn pause(&mut self, at: usize) -> Checked {
        let duration_ms = self.rng.between(DURATION_MS);
        self.note(format_args!("FAULT node {} pauses for {duration_ms} ms", server_id(at)));
        self.machines[at].node.paused_until_us = (self.now_ms + duration_ms) * 1_000;
        Ok(())
    }

    pub(super) fn crash(&mut self, at: usize) -> Checked {
        if self.machines[at].is_losing_power || self.rng.chance(500) {
            self.cut_power(at);
        } else {
            self.note(format_args!("FAULT node {} is killed", server_id(at)));
            self.kill(at);
            self.schedule_within(DOWNTIME_MS, Event::Start(at));
        }
        Ok(())
    }

    pub(super) fn crash_all(&mut self, _: usize) -> Checked {
        match self.rng.chance(500) {
            true => (0..self.machines.len()).for_each(|at| self.cut_power(at)),
            false => (0..self.machines.len()).try_for_each(|at| self.crash(at))?,
        }
        Ok(())
    }

    pub(super) fn cut_power(&mut self, at: usize) {
        self.note(format_args!("FAULT node {} loses power", server_id(at)));
        self.kill(at);
        let machine = &mut self.machines[at];
        machine.node.devices.power_cut(Rollback::Unflushed);
        machine.raft_disk.crash();
        machine.is_losing_power = false;
        self.schedule_within(DOWNTIME_MS, Event::Start(at));
    }

    /// A power cut in the middle of a write to the Raft log.
    fn tear_raft_log(&mut self, at: usize) -> Checked {
        self.note(format_args!("FAULT the Raft disk of node {} stops", server_id(at)));
        self.machines[at].is_losing_power = true;
        self.machines[at].raft_disk.stop_after(self.rng.below(4));
        self.schedule_within((100, 400), Event::PowerCut(at));
        Ok(())
    }

    pub(super) fn take_image(&mut self, at: usize) {
        let machine = &self.machines[at];
        let images = self.faults.images.entry(at).or_default();
        images.push((machine.node.devices.image(), contents(&machine.raft_disk)));
        let number = images.len() - 1;
        self.note(format_args!("image {number} of node {} is taken", server_id(at)));
    }

    /// Whether all machines but `at` have caught up since their restore. Raft tolerates no more.
    fn may_restore(&self, at: usize) -> bool {
        let Some((last, restored_ms)) = self.faults.restored.filter(|(last, _)| *last != at) else { return true };
        let recorded = self.process(last).and_then(|process| process.catalog.certification().leader());
        let is_outside = recorded.is_some_and(|leader| {
            self.observations.leaders[&leader.term].1 > restored_ms && !leader.voters.nodes().contains(&server_id(last))
        });
        is_outside || self.observations.reached_ms.get(&last).is_some_and(|reached_ms| *reached_ms > restored_ms)
    }

    /// Replaces a machine's disks with an image, with a backup (which has no Raft log), or with empty ones.
    fn restore(&mut self, at: usize) -> Checked {
        if !self.may_restore(at) {
            return Ok(());
        }
        let images = &self.faults.images[&at];
        let number = if self.rng.chance(500) { images.len() - 1 } else { self.rng.index(images.len()) };
        let is_surpassed = self.faults.surpassed_in == self.counts.configurations
            && self.faults.surpassed.get(&at).is_some_and(|surpassed| number < *surpassed);
        let (image, raft) = images[number].clone();
        let (image, raft, what) = match self.rng.below(5) {
            0 => (Image::default(), Vec::new(), "emptied".to_owned()),
            1 => (image, Vec::new(), format!("restored from image {number} without its Raft log")),
            _ => (image, raft, format!("restored from image {number}")),
        };
        // The default rule promises nothing if no member has seen the voter since the image was taken.
        if self.needs_only_a_majority() && !raft.is_empty() && !is_surpassed {
            self.settle()?;
        }
        self.note(format_args!("FAULT node {} is {what}", server_id(at)));
        self.replace_disks(at, &image, &raft);
        Ok(())
    }

    pub(super) fn restore_last_image(&mut self, at: usize) {
        let (image, raft) = self.faults.images[&at].last().expect("an image was taken").clone();
        self.note(format_args!("FAULT node {} is restored from its last image", server_id(at)));
        self.replace_disks(at, &image, &raft);
    }

    fn replace_disks(&mut self, at: usize, image: &Image, raft: &RaftFiles) {
        self.kill(at);
        self.machines[at].node.devices.restore(image, true);
        self.machines[at].raft_disk = disk_with(self.rng.bits(), raft);
        self.faults.restored = Some((at, self.now_ms));
        self.faults.ever_restored.insert(at);
        self.counts.restores += 1;
        self.schedule_within(DOWNTIME_MS, Event::Start(at));
    }

    /// Restores a voter of a bare majority, so that it and the others form a majority without the last commits.
    fn restore_beside_stale_voters(&mut self, _: usize) -> Checked {
        let (leader, mut followers) = (self.leader(), self.followers());
        let stale: BTreeSet<usize> = followers.drain(..followers.len() / 2).collect();
        let Some(restored) = followers.pop().filter(|at| self.may_restore(*at)) else { return Ok(()) };
        self.take_image(restored);
        if self.needs_only_a_majority() {
            self.settle()?;
        }
        let partition = self.partition(stale);
        self.run_within((500, 2_000))?;
        self.restore(restored)?;
        self.heal(partition);
        let limit_ms = self.rng.between((0, 4_000));
        self.run_until(limit_ms, |cluster| cluster.machines[restored].status.role == VoterRole::Follower)?;
        let partition = self.partition(followers.into_iter().chain([leader]).collect());
        self.schedule_within((2_000, 5_000), Event::Heal(partition));
        Ok(())
    }

    /// Restores the only voter that has some entries, after it has reported them to the other, restarted voters.
    fn restore_during_restart_checks(&mut self, _: usize) -> Checked {
        self.note(format_args!("FAULT a restore during the restart checks"));
        let leader = self.leader();
        let partition = self.partition([leader].into());
        self.run_within((200, 600))?;
        self.crash_all(leader)?;
        self.heal(partition);
        self.run_until(5_000, |cluster| cluster.machines[leader].status.role == VoterRole::Follower)?;
        self.run_within((0, 600))?;
        self.restore(leader)
    }

    /// Removes a majority of the voters, of which only one learns of it. That one is then invited again, which empties its
    /// log, and is left alone with the others.
    fn reinvite_beside_stale_voters(&mut self, _: usize) -> Checked {
        self.settle()?;
        let three = self.draw_machines(3);
        self.command(&set_voters(&three))?;
        self.settle()?;
        let (leader, mut followers) = (self.leader(), self.followers());
        let mut removed: BTreeSet<usize> = followers.drain(..followers.len() / 2).collect();
        let mut voters: Vec<usize> = (0..self.machines.len()).filter(|at| !removed.contains(at)).collect();
        let Some(invited) = followers.pop().filter(|_| voters.len() > 2) else { return Ok(()) };
        self.note(format_args!("FAULT node {} is removed and invited again", server_id(invited)));
        let partition = self.partition(removed.clone());
        self.run_within((1_500, 2_000))?;
        voters.retain(|at| *at != invited);
        self.request_voters(leader, &voters);
        if self.run_until(3_000, |cluster| cluster.machines[invited].status.role == VoterRole::NonVoter)? {
            voters.push(invited);
            self.request_voters(leader, &voters);
            let starts = self.observations.empty_starts;
            self.run_until(3_000, |cluster| cluster.observations.empty_starts > starts)?;
            removed.insert(invited);
            // Otherwise the stale voters would learn of their removal from the invited one's replica.
            self.network.feeds_stall_until_ms = self.now_ms + 2_000;
            let partition = self.partition(removed);
            self.schedule_within((2_000, 5_000), Event::Heal(partition));
        }
        self.heal(partition);
        Ok(())
    }

    fn request_voters(&mut self, at: usize, voters: &[usize]) {
        let command = set_voters(voters);
        self.note(format_args!("node {} is asked for {command:?}", server_id(at)));
        self.administer(at, |tag| Input::Administer(tag, command, CHANGE_TIMEOUT_MS));
    }

    fn request_other_voters(&mut self, at: usize) -> Checked {
        let count = self.rng.weighted(&[(2, 1), (3, 6), (4, 1), (5, 3)]).min(self.machines.len());
        let voters = self.draw_machines(count);
        self.request_voters(at, &voters);
        // The next fault then often hits the change itself.
        if self.rng.chance(500) {
            self.run_within((0, 300))?;
            self.inject_fault()?;
        }
        Ok(())
    }
}

pub(super) fn set_voters(machines: &[usize]) -> Command {
    Command::SetVoters { voters: machines.iter().copied().map(server_id).collect(), is_new_group: false }
}
