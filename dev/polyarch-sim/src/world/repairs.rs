//! How operators recover a node that does not start or has a suspect disk: they repair it, restore an image, or start
//! with an empty disk. Also how the process applies the salvage from a repair.

use std::collections::BTreeSet;

use polyarch_crdt::Dot;
use polyarch_model::model::write_set::WriteSet;
use polyarch_model::storage::LogPosition;
use polyarch_protocol::Input;

use super::faults::{Armed, End};
use super::{Event, Phase, World};
use crate::disk::SimSalvage;
use crate::evidence::Evidence;
use crate::history::NodeHistory;
use crate::invariants::{Checked, Violation, repair_keeps_what_is_whole, salvage_is_applied};
use crate::registers::Seen;

/// The salvage that a process has yet to apply.
pub struct Salvaging {
    reader: SimSalvage,
    /// The position of the current pass, or `None` between passes.
    at: Option<LogPosition>,
    /// The number of write sets that the pass has found and could not apply.
    left: usize,
}

impl World {
    /// Records that a node now has only the write sets of this history.
    pub(super) fn loses(&mut self, at: usize, kept: NodeHistory) {
        let member = self.member_of(at);
        self.ever_durable[member].join(self.history.node(at).durable().seen());
        self.history.set_back(at, kept);
        self.coordination.note_restore(at);
        self.note_ownership_restore(at);
        let waiting = self.evidence.iter().flat_map(|evidence| evidence.waiting().values());
        for waiting in waiting.filter(|waiting| !waiting.is_damaged) {
            self.history.is_not_lost(waiting.written.dot);
        }
        self.images[at].was_set_back = true;
        self.forget_removal();
    }

    fn waits_somewhere(&self, dot: Dot) -> bool {
        self.evidence.iter().any(|evidence| evidence.waits(dot))
    }

    /// Records the loss of the salvage on a disk that was replaced.
    pub(super) fn note_gone(&mut self, before: &Evidence) {
        let gone: Vec<Dot> = before.waiting().keys().copied().filter(|dot| !self.waits_somewhere(*dot)).collect();
        self.history.lost_with_a_disk(gone);
    }

    /// Schedules the recovery of a node that does not start.
    pub(super) fn schedule_recovery(&mut self, at: usize) {
        let delay_us = if self.is_settled_phase() { 10_000 } else { self.between((10_000, 2_000_000)) };
        self.after(delay_us, Event::RecoverDisk { at });
    }

    /// May schedule a verification of a corrupt disk.
    pub(super) fn operator_verifies(&mut self, at: usize) {
        if self.evidence[at].is_damaged() && self.rng.chance(500) {
            let (delay_us, boot) = (self.between((500_000, 5_000_000)), self.nodes[at].boot);
            self.after(delay_us, Event::Verify { at, boot });
        }
    }

    /// Stops a node whose disk is corrupt, and recovers it.
    pub(super) fn verify(&mut self, at: usize, boot: u64) -> Checked {
        let is_running = self.nodes[at].boot == boot && self.nodes[at].process.is_some();
        match is_running && self.evidence[at].is_damaged() && self.phase == Phase::Safety {
            true => {
                self.stop(at, End::Kill)?;
                self.recover_disk(at)
            }
            false => Ok(()),
        }
    }

    /// Recovers a stopped node.
    pub(super) fn recover_disk(&mut self, at: usize) -> Checked {
        if self.nodes[at].process.is_some() || !self.is_in_use(at) {
            return Ok(());
        }
        let how = self.rng.below(10);
        let is_recovered = match how {
            0 if !self.is_settled_phase() => self.lose_disk(at)?,
            1 | 2 if !self.is_settled_phase() => self.set_back_at_all(at)?,
            _ => false,
        };
        if !is_recovered {
            self.repair(at)?;
        }
        self.after(1_000, Event::Start { at });
        Ok(())
    }

    /// Runs a repair. If it is interrupted, it is run again.
    fn repair(&mut self, at: usize) -> Checked {
        let config = self.store_config();
        let cut_short = self.rng.chance(200).then(|| self.rng.below(20));
        let before = Before::new(self, at);
        let outcome = match self.nodes[at].devices.repair(&config, cut_short) {
            Err(_) if cut_short.is_some() => self.nodes[at].devices.repair(&config, None),
            outcome => outcome,
        };
        let (keeps_state, report) = outcome.map_err(|error| {
            Violation::new(repair_keeps_what_is_whole::NAME, format!("node {} is not repaired: {error}", at + 1))
        })?;
        *self.report.repairs.entry(keeps_state).or_default() += 1;
        let waiting = self.nodes[at].devices.salvaged();
        self.note(format_args!("node {} is repaired, {} write sets wait: {report:?}", at + 1, waiting.len()));
        let mut found = Vec::new();
        for (bytes, end) in waiting {
            let dot = WriteSet::peek_dot(&bytes).ok();
            let written = dot.and_then(|dot| self.history.written(dot)).filter(|written| written.bytes == bytes);
            let written =
                written.cloned().ok_or_else(|| repair_keeps_what_is_whole::from_nowhere(at as u32 + 1, dot))?;
            found.push((written, end));
        }
        let dots: BTreeSet<Dot> = found.iter().map(|(written, _)| written.dot).collect();
        let kept = before.state.filter(|_| keeps_state).unwrap_or_default();
        self.history.adoption_ends(at, &kept);
        let whole = before.whole.iter().filter(|dot| !kept.includes(**dot));
        repair_keeps_what_is_whole::check(at as u32 + 1, keeps_state, before.is_sound, whole, &dots)?;
        let len = self.history.node(at).order().iter().take_while(|written| kept.includes(written.dot)).count();
        let history = self.history.node(at).up_to(len);
        let mut evidence = Evidence::default();
        evidence.repaired(keeps_state, found);
        // Record the new salvage first, and then the losses.
        let old = std::mem::replace(&mut self.evidence[at], evidence);
        self.loses(at, history);
        self.note_gone(&old);
        self.armed[at] = Armed { has_rolled_back: true, ..Armed::default() };
        Ok(())
    }
}

/// The intact data before a repair.
struct Before {
    /// The applied-set of the state store's checkpoint.
    state: Option<Seen>,
    /// Whether the records are certain to match that checkpoint.
    is_sound: bool,
    /// The intact write sets in the log or in an earlier salvage.
    whole: BTreeSet<Dot>,
}

impl Before {
    fn new(world: &World, at: usize) -> Self {
        let devices = &world.nodes[at].devices;
        let held = devices.checkpoint();
        let (evidence, segments) = (&world.evidence[at], devices.segments());
        let earlier = evidence.waiting().keys().copied().filter(|dot| evidence.waits(*dot));
        // Unsynced write sets may be missing.
        let durable = world.history.node(at).durable().seen();
        let is_owed = |dot: &Dot| durable.includes(*dot) || evidence.waits(*dot);
        Self {
            is_sound: held.as_ref().is_some_and(|(_, is_sound)| *is_sound),
            state: held.map(|(held, _)| Seen::from(held.frontier.heads.applied())),
            whole: evidence.whole(&segments).chain(earlier).filter(is_owed).collect(),
        }
    }
}

/// Applying the salvage.
impl World {
    /// Lets a starting process find the salvage.
    pub(super) fn find_salvage(&mut self, at: usize) -> Checked {
        let boot = self.nodes[at].boot;
        match self.nodes[at].devices.open_salvage() {
            Ok(None) => {}
            Ok(Some(reader)) => {
                let Some(process) = self.nodes[at].process.as_mut() else { return Ok(()) };
                process.replica.set_salvage_waits(true);
                process.salvaging = Some(Salvaging { reader, at: Some(LogPosition::default()), left: 0 });
                let delay_us = if self.is_settled_phase() { 1_000 } else { self.between((1_000, 2_000_000)) };
                self.after(delay_us, Event::Salvage { at, boot });
            }
            Err(error) => return self.cannot_read_salvage(at, &error.to_string()),
        }
        Ok(())
    }

    /// The node continues without the salvage.
    fn cannot_read_salvage(&mut self, at: usize, why: &str) -> Checked {
        self.note(format_args!("node {}: what waits cannot be read: {why}", at + 1));
        salvage_is_applied::check_readable(at as u32 + 1, self.evidence[at].salvage_is_damaged, why)
    }

    /// Continues to apply the salvage, at a moment when nothing is staged.
    pub(super) fn salvage(&mut self, at: usize, boot: u64) -> Checked {
        if let Some(left_us) = self.pause_left(at) {
            self.after(left_us, Event::Salvage { at, boot });
            return Ok(());
        }
        let bytes_max = self.rng.weighted(&[(1, 2), (400, 2), (1 << 20, 1)]);
        let Some(process) = self.nodes[at].process_of(boot) else { return Ok(()) };
        let may_go_on = !process.has_failed
            && !process.replica.has_failed()
            && !process.replica.is_full()
            && !process.is_syncing
            && !process.is_staged();
        let Some(salvaging) = process.salvaging.as_mut().filter(|_| may_go_on) else {
            if process.salvaging.is_some() {
                self.after(5_000, Event::Salvage { at, boot });
            }
            return Ok(());
        };
        let from = salvaging.at.get_or_insert_with(|| {
            salvaging.left = 0;
            LogPosition::default()
        });
        match salvaging.reader.read(*from, bytes_max) {
            Ok((write_sets, _)) if write_sets.is_empty() => self.salvage_pass_ends(at, boot),
            Ok((write_sets, next)) => {
                *from = next;
                self.hand_salvaged_over(at, boot, &write_sets)
            }
            Err(error) => {
                process.salvaging = None;
                self.cannot_read_salvage(at, &error.to_string())
            }
        }
    }

    fn hand_salvaged_over(&mut self, at: usize, boot: u64, write_sets: &[bytes::Bytes]) -> Checked {
        self.handle(at, Input::Salvaged(write_sets.to_vec()), None)?;
        let Some(process) = self.nodes[at].process_of(boot) else { return Ok(()) };
        let applied = process.replica.frontier().heads.applied();
        let dots = write_sets.iter().filter_map(|bytes| WriteSet::peek_dot(bytes).ok());
        let left = dots.filter(|dot| !applied.includes(*dot)).count();
        if let Some(salvaging) = process.salvaging.as_mut() {
            salvaging.left += left;
        }
        self.after_handling(at, boot)?;
        let delay_us = self.between((100, 20_000));
        self.after(delay_us, Event::Salvage { at, boot });
        Ok(())
    }

    fn salvage_pass_ends(&mut self, at: usize, boot: u64) -> Checked {
        let Some(process) = self.nodes[at].process_of(boot) else { return Ok(()) };
        let Some(salvaging) = process.salvaging.as_mut() else { return Ok(()) };
        salvaging.at = None;
        if salvaging.left > 0 {
            let delay_us = self.between((50_000, 500_000));
            self.after(delay_us, Event::Salvage { at, boot });
            return Ok(());
        }
        process.salvaging = None;
        process.replica.set_salvage_waits(false);
        self.note(format_args!("node {} has applied all that a repair had found", at + 1));
        self.report.salvages_applied += 1;
        let waiting = self.evidence[at].waiting().values().filter(|waiting| !waiting.is_damaged);
        let waiting = waiting.map(|waiting| waiting.written.dot);
        salvage_is_applied::check_removed(at as u32 + 1, self.history.node(at).durable().seen(), waiting)?;
        self.nodes[at].devices.remove_salvage();
        let before = self.evidence[at].clone();
        self.evidence[at].salvage_removed();
        self.note_gone(&before);
        Ok(())
    }

    /// Checks at the end that the remaining salvage depends on write sets that are lost everywhere.
    pub(super) fn check_salvage(&self, at: usize) -> Checked {
        let waiting = self.evidence[at].waiting().values().filter(|waiting| !waiting.is_damaged);
        let waiting = waiting.map(|waiting| &*waiting.written);
        let durable = self.history.node(at).durable().seen();
        salvage_is_applied::check_end(at as u32 + 1, durable, waiting, |dot| self.history.is_lost(dot))
    }

    /// The salvaged write sets that can never be applied. [`World::check_salvage`] has checked the cause.
    pub(super) fn waiting_in_the_end(&self) -> BTreeSet<Dot> {
        let waiting = self.evidence.iter().flat_map(|evidence| evidence.waiting());
        waiting.filter(|(_, waiting)| !waiting.is_damaged).map(|(dot, _)| *dot).collect()
    }
}
