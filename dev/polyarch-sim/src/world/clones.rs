//! Clones: another machine starts from a copy of a member's disk while the member keeps running, so both have the same
//! server id. The clone's index follows those of the members.

use std::collections::{BTreeMap, BTreeSet};

use super::World;
use super::faults::{Armed, End, Lasting};
use super::images::Images;
use crate::history::NodeHistory;
use crate::invariants::{Checked, Violation, twins_are_detected};
use crate::scenario::Scenario;

/// The state of clones in a run.
#[derive(Debug, Default)]
pub(super) struct Clones {
    /// The member that currently has a clone.
    of: Option<usize>,
    /// Members that ever had one.
    pub(super) ever: BTreeSet<usize>,
    /// The members that can reach both the original and the clone, with the boots of the three processes and the start
    /// time.
    in_reach: BTreeMap<usize, ([u64; 3], u64)>,
}

impl Scenario {
    /// The number of machines, including the one for clones.
    pub(super) fn machines(&self) -> usize {
        self.nodes + usize::from(self.has_clones)
    }
}

impl World {
    /// The number of members, which are the first machines.
    pub(super) fn members(&self) -> usize {
        self.scenario.nodes
    }

    /// The member that a machine is, or is a clone of.
    pub(super) fn member_of(&self, at: usize) -> usize {
        self.nodes[at].server_id as usize - 1
    }

    /// Whether a machine is in use. The machine for clones is in use only while there is a clone.
    pub(super) fn is_in_use(&self, at: usize) -> bool {
        at < self.members() || self.clones.of.is_some()
    }

    /// Whether a member currently has a clone.
    pub(super) fn has_clone(&self) -> bool {
        self.clones.of.is_some()
    }

    /// Records which members can reach both the original and the clone, and since when.
    pub(super) fn review_twins(&mut self) {
        let before = std::mem::take(&mut self.clones.in_reach);
        let Some(at) = self.clones.of.filter(|_| self.network.extra_delay_us == 0) else { return };
        let twin = self.members();
        for other in (0..twin).filter(|other| *other != at && self.operators.away != Some(*other)) {
            if [at, twin].iter().all(|one| self.can_talk(other, *one)) {
                let boots = [at, twin, other].map(|machine| self.nodes[machine].boot);
                let since_us = before.get(&other).filter(|(known, _)| *known == boots).map(|(_, since_us)| *since_us);
                self.clones.in_reach.insert(other, (boots, since_us.unwrap_or(self.now_us)));
            }
        }
    }

    /// Whether two machines are running and can reach each other.
    fn can_talk(&self, one: usize, other: usize) -> bool {
        let at_work = |at: usize| {
            let process = self.nodes[at].process.as_ref().filter(|process| !process.has_failed);
            process.filter(|_| self.pause_left(at).is_none())
        };
        let (Some(a), Some(b)) = (at_work(one), at_work(other)) else { return false };
        let is_cut = a.replica.cut().contains(&self.nodes[other].server_id)
            || b.replica.cut().contains(&self.nodes[one].server_id);
        !is_cut && !self.network.is_blocked(one, other) && !self.network.is_blocked(other, one)
    }

    /// Checks that a node which accepted a client's write is not a duplicate that should have been detected.
    pub(super) fn check_twins(&self, at: usize) -> Checked {
        let is_twin = self.clones.of.is_some_and(|of| of == self.member_of(at));
        let since_us = self.clones.in_reach.values().map(|(_, since_us)| *since_us).min();
        let knows = self.nodes[at].process.as_ref().is_some_and(|process| process.replica.has_twin());
        let Some(since_us) = since_us.filter(|_| is_twin && !knows) else { return Ok(()) };
        let scenario = &self.scenario;
        let slowest_us = match scenario.slow_permille {
            0 => scenario.delay_us.1,
            _ => scenario.delay_us.1.max(scenario.slow_delay_us.1),
        };
        let within_ms = twins_are_detected::found_within_ms(slowest_us / 1_000, scenario.link_timeout_us / 1_000);
        twins_are_detected::check(self.nodes[at].server_id, (self.now_us - since_us) / 1_000, within_ms)
    }

    /// The machine that a connection to a member reaches: the original or its clone.
    pub(super) fn one_of_twins(&mut self, at: usize) -> usize {
        match self.clones.of == Some(at) && self.rng.chance(500) {
            true => self.members(),
            false => at,
        }
    }

    /// Starts a machine from a copy of a running member's disk. Returns whether it did.
    pub(super) fn clone_node(&mut self, at: usize) -> bool {
        let twin = self.members();
        if !self.scenario.has_clones || self.clones.of.is_some() || at >= twin {
            return false;
        }
        // The contents of a disk after a failed sync or a crash are not known exactly.
        let is_sound = self.nodes[at].process.as_ref().is_some_and(|process| !process.has_failed);
        if !is_sound || !self.is_known_outside(&[twin]) {
            return false;
        }
        self.note(format_args!("node {} is cloned", at + 1));
        let image = self.nodes[at].devices.image();
        self.nodes[twin].server_id = self.nodes[at].server_id;
        self.nodes[twin].clock = self.nodes[at].clock.clone();
        self.nodes[twin].devices.restore(&image, true);
        self.evidence[twin] = self.evidence[at].clone();
        // Some staged write sets may be on the disk, because a group that spans segments is written up to its last
        // segment.
        let history = self.history.node(at).clone();
        self.history.set_back(twin, history);
        self.armed[twin] = Armed { has_rolled_back: true, ..Armed::default() };
        self.clones.of = Some(at);
        self.forget_removal();
        self.clones.ever.insert(at);
        // Each of the two receives the other's writes, and has not lost what it never had.
        self.images[at].was_set_back = true;
        self.images[twin].was_set_back = true;
        let delay_us = self.between((1_000, 1_000_000));
        self.after(delay_us, super::Event::Start { at: twin });
        self.lasts_for((2_000_000, 20_000_000), Lasting::Clone);
        true
    }

    /// Stops the original or the clone permanently, and wipes its disk.
    pub(super) fn end_clone(&mut self) -> Checked {
        let Some(at) = self.clones.of.take() else { return Ok(()) };
        self.clones.in_reach.clear();
        let twin = self.members();
        let knows_all = |machine: usize| {
            let history = self.history.node(machine).durable().seen();
            history.missing_of(&self.founding).is_none() && !self.evidence[machine].is_damaged()
        };
        let may_stay = knows_all(twin) || self.is_known_outside(&[at]);
        let stays = if may_stay && self.rng.chance(500) { twin } else { at };
        self.note(format_args!("the clone of node {} ends; machine {} stays", at + 1, stays + 1));
        self.stop(twin, End::Kill)?;
        if stays == twin {
            self.stop(at, End::Kill)?;
            let (members, twins) = self.nodes.split_at_mut(twin);
            std::mem::swap(&mut members[at].devices, &mut twins[0].devices);
            self.history.swap(at, twin);
            self.evidence.swap(at, twin);
            self.armed[at] = Armed { has_rolled_back: true, ..Armed::default() };
            self.forget_removal();
        }
        self.nodes[twin].devices.restore(&Default::default(), true);
        let before = std::mem::take(&mut self.evidence[twin]);
        self.loses(twin, NodeHistory::default());
        self.note_gone(&before);
        self.images[twin] = Images::default();
        Ok(())
    }

    /// Checks at the end that every node accepts writes again.
    pub(super) fn check_writes_are_taken(&self) -> Checked {
        for node in &self.nodes[..self.members()] {
            let refused = node.process.as_ref().and_then(|process| process.replica.writes_refused());
            if let Some(refusal) = refused {
                let what = format!("in the end node {} takes no writes: {refusal}", node.server_id);
                return Err(Violation::new(crate::invariants::members_come_back::NAME, what));
            }
        }
        Ok(())
    }
}
