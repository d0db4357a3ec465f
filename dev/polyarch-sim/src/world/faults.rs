//! Starting, timing and ending faults.

use polyarch_protocol::Input;
use polyarch_store::state::Rollback;

use super::{Drawn, Event, Phase, World};
use crate::fault::Fault;
use crate::invariants::Checked;
use crate::scenario::LogRemoval;

/// Faults stop at this multiple of the scenario's number, so that the clients can finish.
const FAULTS_MAX_FACTOR: usize = 8;

/// The clock offset beyond which a timestamp may not follow one from another node. It is half of what nodes follow.
pub(super) const CLOCK_OFF_MAX_MS: u64 = 500;

/// How a process ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum End {
    /// The power fails.
    PowerCut,
    /// The power fails during a checkpoint, a part of which may persist.
    PowerCutInCheckpoint,
    /// The power fails, and the state store reopens at an earlier checkpoint.
    RollBack,
    /// The process is killed, and its machine keeps running.
    Kill,
}

/// A fault that ends later.
#[derive(Debug)]
pub(super) enum Lasting {
    Blocked(Vec<(usize, usize)>),
    Flapping(Flapping),
    SlowNetwork,
    ClockStep(usize),
    ClockFreeze(usize),
    DiskFull(usize),
    ClockStrobe(usize),
    OperatorCut(usize, u32),
    Clone,
}

/// A path that fails and recovers repeatedly.
#[derive(Debug)]
pub(super) struct Flapping {
    between: (usize, usize),
    /// The number of remaining changes.
    changes: u64,
    is_down: bool,
    down_us: u64,
    up_us: u64,
}

/// The faults that are armed on a node and wait for their trigger.
#[derive(Debug, Clone, Default)]
pub(super) struct Armed {
    /// The disk loses power at some call, and the process ends when it detects that.
    pub(super) power_cut: bool,
    /// The next start loses power after this many disk operations.
    pub(super) in_recovery: Option<u64>,
    /// The next checkpoint loses power.
    pub(super) in_checkpoint: bool,
    /// The next merge of a snapshot loses power.
    pub(super) in_join: bool,
    /// The next installation of a snapshot loses power.
    pub(super) in_adoption: bool,
    /// The process ends after sending this many more parts of a snapshot.
    pub(super) in_walk: Option<u64>,
    /// The process ends after receiving this many more parts of a snapshot.
    pub(super) in_fetch: Option<u64>,
    /// The node's link breaks after it has received this many more groups.
    pub(super) in_feed: Option<u64>,
    /// The power fails some time after the next start.
    pub(super) soon_after_start: bool,
    /// The disk was full during the current process.
    pub(super) disk_was_full: bool,
    /// The disk is full, and the process has not run out of space yet.
    pub(super) fills: bool,
    /// While syncs do not return, for how many milliseconds one has not.
    pub(super) hangs_ms: Option<u64>,
    /// A disk failure was injected during the current process.
    pub(super) disk_fails: bool,
    /// The state store rolled back and has had no checkpoint since.
    pub(super) has_rolled_back: bool,
    /// A power cut once left a partial batch in the state store.
    pub(super) was_torn: bool,
}

impl World {
    pub(super) fn fault(&mut self) -> Checked {
        if self.phase != Phase::Safety || self.report.fault_count() >= FAULTS_MAX_FACTOR * self.scenario.faults {
            return Ok(());
        }
        let gap_us = self.between(self.scenario.fault_gap_us);
        self.after(gap_us, Event::Fault);
        let kind = self.rng.weighted(&self.scenario.fault_kinds);
        let at = self.rng.index(self.nodes.len());
        let nth = self.streams.faults_drawn();
        if !self.case.keeps_fault(nth) {
            return Ok(());
        }
        self.has_happened(Drawn::Fault(nth), format!("{kind:?} (node {})", self.nodes[at].server_id));
        if self.cause(kind, at)? {
            self.count_fault(kind);
        }
        Ok(())
    }

    /// Counts a fault.
    pub(super) fn count_fault(&mut self, kind: Fault) {
        *self.report.faults.entry(kind).or_default() += 1;
    }

    /// Counts a power failure during an operation, whether the disk or the state store detected it first.
    pub(super) fn power_fails_within(&mut self, at: usize, kind: Fault) {
        self.nodes[at].devices.files().take_struck();
        self.count_fault(kind);
    }

    /// Counts the injected disk faults that have occurred.
    fn note_struck(&mut self, at: usize) {
        let struck = self.nodes[at].devices.files().take_struck();
        let kinds =
            [(struck.power, Fault::PowerCutInSync), (struck.sync, Fault::SyncFails), (struck.write, Fault::WriteFails)];
        kinds.into_iter().filter(|(has_struck, _)| *has_struck).for_each(|(_, kind)| self.count_fault(kind));
    }

    /// Causes a fault, and returns whether it happened. An armed fault is counted when it is triggered.
    fn cause(&mut self, kind: Fault, at: usize) -> Result<bool, crate::invariants::Violation> {
        let needs_process = !matches!(
            kind,
            Fault::LoseLink
                | Fault::OneWay
                | Fault::Isolate
                | Fault::Halves
                | Fault::Flapping
                | Fault::DoubleLink
                | Fault::SlowNetwork
                | Fault::PowerCutAll
                | Fault::SetBack
                | Fault::SetBackAll
                | Fault::Clone
                | Fault::DamageLog
                | Fault::DamageMarks
                | Fault::DamageSnapshot
                | Fault::DamageSalvage
                | Fault::LoseDisk
                | Fault::CutAllLogs
        );
        if !self.is_in_use(at) {
            return Ok(false);
        }
        let is_yet_to_join = self.nodes[at].boot == 0;
        if (needs_process && self.nodes[at].process.is_none())
            || (is_yet_to_join && matches!(kind, Fault::SetBack | Fault::LoseDisk))
        {
            return Ok(false);
        }
        let server_id = self.nodes[at].server_id;
        self.note(format_args!("fault: {kind:?} (node {server_id})"));
        match kind {
            Fault::LoseLink => return Ok(self.lose_a_link()),
            Fault::OneWay => {
                let to = self.other_than(at);
                self.block(vec![(at, to)]);
            }
            Fault::Isolate => {
                let others = (0..self.nodes.len()).filter(|other| *other != at);
                self.block(others.flat_map(|other| [(at, other), (other, at)]).collect());
            }
            Fault::Halves => self.block_between_halves(),
            Fault::Flapping => return self.flap(at),
            Fault::DoubleLink => return Ok(self.double_a_link()),
            Fault::LoseLinkInFeed => return Ok(self.arm(at, |armed| &mut armed.in_feed, 4)),
            Fault::SlowNetwork => {
                self.network.extra_delay_us = self.between((10_000, 700_000));
                self.lasts(Lasting::SlowNetwork);
            }
            Fault::PowerCut => self.stop(at, End::PowerCut)?,
            Fault::PowerCutAll => {
                for at in (0..self.nodes.len())
                    .filter(|at| self.nodes[*at].boot > 0 && self.is_in_use(*at))
                    .collect::<Vec<_>>()
                {
                    self.stop(at, End::PowerCut)?;
                }
            }
            Fault::PowerCutInSync => {
                let changes = self.rng.below(8);
                self.nodes[at].devices.files().stop_after(changes);
                self.armed[at].power_cut = true;
                self.armed[at].disk_fails = true;
                let (delay_us, boot) = (self.between((10_000, 2_000_000)), self.nodes[at].boot);
                self.after(delay_us, Event::Stop { at, boot, how: End::PowerCut });
                return Ok(false);
            }
            Fault::PowerCutInRecovery => {
                self.armed[at].in_recovery = Some(self.rng.below(6));
                self.stop(at, End::PowerCut)?;
                self.count_fault(Fault::PowerCut);
                return Ok(false);
            }
            Fault::PowerCutInCheckpoint => {
                self.armed[at].in_checkpoint = true;
                return Ok(false);
            }
            Fault::Kill => {
                self.armed[at].soon_after_start = self.rng.chance(400);
                self.stop(at, End::Kill)?;
            }
            Fault::SyncFails => {
                let syncs = self.rng.below(2);
                self.nodes[at].devices.files().fail_sync_after(syncs);
                self.armed[at].disk_fails = true;
                return Ok(false);
            }
            Fault::WriteFails => {
                self.nodes[at].devices.files().fail_write_after(0);
                self.armed[at].disk_fails = true;
                return Ok(false);
            }
            Fault::DiskFull => {
                self.fill_disk(at);
                return Ok(false);
            }
            Fault::StateRollsBack => self.stop(at, End::RollBack)?,
            Fault::StateDamaged => return self.damage_state(at),
            Fault::DamageLog | Fault::DamageMarks | Fault::DamageSnapshot | Fault::DamageSalvage => {
                return self.damage(at, kind);
            }
            Fault::ClockAhead | Fault::ClockBack if self.scenario.has_wrong_clocks() => self.step_clock(kind, at)?,
            Fault::ClockAhead | Fault::ClockBack | Fault::ClockFreeze | Fault::ClockStrobe => {
                self.disturb_clock(kind, at);
            }
            Fault::Pause => {
                let lasts_us = self.between(self.scenario.fault_lasts_us);
                self.nodes[at].paused_until_us = self.now_us + lasts_us;
            }
            Fault::OperatorCut => self.operator_cuts(at),
            Fault::SetBack => return self.image_or_set_back(self.disk_to_replace(at)),
            Fault::SetBackAll => return self.set_back_all(),
            Fault::LoseDisk => return self.lose_disk(self.disk_to_replace(at)),
            Fault::Clone => return Ok(self.clone_node(at)),
            Fault::CutLog => return Ok(self.cut_log(at)),
            Fault::CutAllLogs => {
                let cut = (0..self.nodes.len()).filter(|at| self.cut_log(*at)).count();
                return Ok(cut > 0);
            }
            Fault::PowerCutInJoin => {
                self.armed[at].in_join = true;
                return Ok(false);
            }
            Fault::PowerCutInAdoption => {
                self.armed[at].in_adoption = true;
                return Ok(false);
            }
            Fault::KillDonor => return Ok(self.arm(at, |armed| &mut armed.in_walk, 8)),
            Fault::KillReceiver => return Ok(self.arm(at, |armed| &mut armed.in_fetch, 8)),
        }
        Ok(true)
    }

    /// Arms a fault for one of the next `within` occasions. It is counted when it is triggered.
    fn arm(&mut self, at: usize, which: impl FnOnce(&mut Armed) -> &mut Option<u64>, within: u64) -> bool {
        let after = self.rng.below(within);
        *which(&mut self.armed[at]) = Some(after);
        false
    }

    /// Whether an armed fault is triggered now.
    pub(super) fn is_triggered(
        &mut self,
        at: usize,
        which: impl FnOnce(&mut Armed) -> &mut Option<u64>,
        kind: Fault,
    ) -> bool {
        let armed = which(&mut self.armed[at]);
        let happens = *armed == Some(0);
        *armed = armed.and_then(|left| left.checked_sub(1));
        if happens {
            self.count_fault(kind);
            self.note(format_args!("fault: {kind:?} (node {}), as it was to", at + 1));
        }
        happens
    }

    fn lasts(&mut self, lasting: Lasting) {
        self.lasts_for(self.scenario.fault_lasts_us, lasting);
    }

    /// A random other machine.
    fn other_than(&mut self, at: usize) -> usize {
        (at + 1 + self.rng.index(self.nodes.len() - 1)) % self.nodes.len()
    }

    pub(super) fn lasts_for(&mut self, range: (u64, u64), lasting: Lasting) {
        let delay_us = self.between(range);
        self.after(delay_us, Event::FaultEnds(lasting));
    }

    fn lose_a_link(&mut self) -> bool {
        let links = self.network.ids();
        let Some(link) = self.rng.pick(&links) else { return false };
        self.break_link(*link);
        true
    }

    /// Dials again between two nodes that already have a link.
    fn double_a_link(&mut self) -> bool {
        let links = self.network.ids();
        let Some([one, two]) = self.rng.pick(&links).and_then(|link| self.network.link(*link)).map(|link| link.ends)
        else {
            return false;
        };
        let (from, to) = if self.rng.chance(500) { (one, two) } else { (two, one) };
        let delay_us = self.rng.below(20_000);
        self.after(delay_us, Event::Connect { from, to });
        true
    }

    /// Makes the path to a random other node flap.
    fn flap(&mut self, at: usize) -> Result<bool, crate::invariants::Violation> {
        let others: Vec<usize> =
            (0..self.nodes.len()).filter(|to| *to != at && self.network.may_reach(at, *to)).collect();
        let Some(to) = self.rng.pick(&others).copied() else { return Ok(false) };
        let flapping = Flapping {
            between: (at, to),
            changes: 2 * self.between((2, 8)),
            is_down: false,
            down_us: self.rng.weighted(&[(2_000, 1), (100_000, 2), (1_500_000, 2)]),
            up_us: self.rng.weighted(&[(5_000, 1), (150_000, 2), (800_000, 2)]),
        };
        self.toggle_path(flapping)?;
        Ok(true)
    }

    /// Closes or opens a flapping path. Half of the time its links break immediately, as when a router reports that
    /// there is no route.
    fn toggle_path(&mut self, mut flapping: Flapping) -> Checked {
        let (one, two) = flapping.between;
        flapping.is_down = !flapping.is_down;
        flapping.changes -= 1;
        for (from, to) in [(one, two), (two, one)] {
            match flapping.is_down {
                true => self.network.block(from, to),
                false => self.network.unblock(from, to),
            }
        }
        match flapping.is_down {
            true if self.rng.chance(500) => {
                for link in self.network.ids().into_iter().filter(|link| self.is_cut(*link)).collect::<Vec<_>>() {
                    self.break_link(link);
                }
            }
            true => self.schedule_link_timeouts(),
            false => self.release()?,
        }
        if flapping.changes > 0 {
            let mean_us = if flapping.is_down { flapping.down_us } else { flapping.up_us };
            let delay_us = self.between((mean_us / 2, mean_us * 2));
            self.after(delay_us, Event::FaultEnds(Lasting::Flapping(flapping)));
        }
        Ok(())
    }

    fn block_between_halves(&mut self) {
        let mut order: Vec<usize> = (0..self.nodes.len()).collect();
        let at = self.rng.index(order.len());
        order.rotate_left(at);
        let (one, other) = order.split_at(1 + self.rng.index(order.len() - 1));
        let directions = one.iter().flat_map(|a| other.iter().flat_map(|b| [(*a, *b), (*b, *a)]));
        self.block(directions.collect());
    }

    /// Blocks directions for a while. Links that stay idle for too long break.
    pub(super) fn block(&mut self, directions: Vec<(usize, usize)>) {
        for (from, to) in &directions {
            self.network.block(*from, *to);
        }
        self.schedule_link_timeouts();
        self.lasts(Lasting::Blocked(directions));
    }

    fn schedule_link_timeouts(&mut self) {
        for link in self.network.ids() {
            let is_cut = self.is_cut(link);
            if is_cut {
                let link_timeout_us = self.scenario.link_timeout_us + self.rng.below(100_000);
                self.after(link_timeout_us, Event::LinkTimeout { link });
            }
        }
    }

    fn is_cut(&self, link: u64) -> bool {
        self.network.link(link).is_some_and(|link| {
            let [(one, _), (two, _)] = link.ends;
            self.network.is_blocked(one, two) || self.network.is_blocked(two, one)
        })
    }

    pub(super) fn time_out_link(&mut self, link: u64) -> Checked {
        if self.is_cut(link) {
            self.break_link(link);
        }
        Ok(())
    }

    fn fill_disk(&mut self, at: usize) {
        use polyarch_store::files::Files;
        let files = self.nodes[at].devices.files();
        let names = files.list().unwrap_or_default();
        let used: usize = names.iter().filter_map(|name| files.contents(name)).map(|bytes| bytes.len()).sum();
        files.set_space(Some(used as u64 + self.rng.below(5_000)));
        self.armed[at].disk_was_full = true;
        self.armed[at].fills = true;
        self.lasts(Lasting::DiskFull(at));
    }

    fn disturb_clock(&mut self, kind: Fault, at: usize) {
        let by_ms = self.rng.weighted(&[(50, 3), (1_500, 3), (90_000, 2), (7_200_000, 1)]);
        let by_ms = by_ms + self.rng.below(by_ms) as i64 as u64;
        let (now_us, every_us) = (self.now_us, 1_000 + self.rng.below(800_000));
        let clock = &mut self.nodes[at].clock;
        self.clocks_were_far_off |= clock.offset_ms.unsigned_abs() + by_ms > CLOCK_OFF_MAX_MS;
        match kind {
            Fault::ClockAhead => clock.offset_ms += by_ms as i64,
            Fault::ClockBack => clock.offset_ms -= by_ms as i64,
            Fault::ClockStrobe => {
                clock.strobe = Some((every_us, by_ms as i64));
                self.lasts(Lasting::ClockStrobe(at));
            }
            _ => {
                self.clocks_were_far_off = true;
                clock.frozen_ms = Some(clock.read(now_us));
                self.lasts(Lasting::ClockFreeze(at));
            }
        }
    }

    /// Sets a clock wrong until it is corrected. The node may also restart with it.
    fn step_clock(&mut self, kind: Fault, at: usize) -> Checked {
        let by_ms = self.rng.weighted(&[(2_000, 1), (120_000, 2), (3_000_000, 1), (31_536_000_000_i64, 1)]);
        self.clocks_were_far_off |= by_ms.unsigned_abs() > CLOCK_OFF_MAX_MS;
        self.nodes[at].clock.offset_ms = if kind == Fault::ClockAhead { by_ms } else { -by_ms };
        self.lasts(Lasting::ClockStep(at));
        if self.rng.chance(300) { self.stop_if(at, self.nodes[at].boot, End::Kill) } else { Ok(()) }
    }

    fn operator_cuts(&mut self, at: usize) {
        let peer = (at + 1 + self.rng.index(self.members() - 1)) % self.members();
        let server_id = self.nodes[peer].server_id;
        let tag = self.admin_tag();
        self.push_input(at, Input::CutLink(tag, server_id), None);
        self.lasts(Lasting::OperatorCut(at, server_id));
    }

    /// Kills a process, or cuts its machine's power.
    pub(super) fn end_suddenly(&mut self, at: usize) -> Checked {
        let how = if self.rng.chance(500) { End::Kill } else { End::PowerCut };
        self.stop(at, how)
    }

    pub(super) fn stop_if(&mut self, at: usize, boot: u64, how: End) -> Checked {
        match self.nodes[at].boot == boot && self.nodes[at].process.is_some() {
            true => self.stop(at, how),
            false => Ok(()),
        }
    }

    /// Ends a node's process, and starts another after a while.
    pub(super) fn stop(&mut self, at: usize, how: End) -> Checked {
        let process = self.nodes[at].process.take();
        self.report.snapshots.crashes_within += usize::from(process.as_ref().is_some_and(|p| p.snapshots.is_in_use()));
        let was_running = process.is_some();
        drop(process);
        self.note_struck(at);
        self.forget_ownership_requests(at);
        let server_id = self.nodes[at].server_id;
        self.note(format_args!("node {server_id} stops: {how:?}"));
        let rollback = match (how, self.rng.below(10)) {
            (End::RollBack, _) if self.scenario.log_removal == LogRemoval::Nothing && !self.evidence[at].is_cut_off => {
                Rollback::Flushes(1 + self.rng.index(3))
            }
            // The log reaches back to the checkpoint before last, and no further.
            (End::RollBack, _) if !std::mem::replace(&mut self.armed[at].has_rolled_back, true) => Rollback::Flushes(1),
            _ if self.evidence[at].log_is_damaged() => Rollback::Unflushed,
            (End::PowerCutInCheckpoint, 0..=7) | (_, 0..=3) => Rollback::Torn(self.rng.bits()),
            _ => Rollback::Unflushed,
        };
        self.armed[at].was_torn |= matches!(rollback, Rollback::Torn(_)) && how != End::Kill;
        match how {
            End::Kill => self.nodes[at].devices.kill(),
            End::PowerCut | End::PowerCutInCheckpoint | End::RollBack => {
                let (is_torn, is_reordered) = self.nodes[at].devices.power_cut(rollback);
                self.report.torn += usize::from(is_torn);
                self.report.reordered += usize::from(is_reordered);
            }
        }
        self.nodes[at].devices.files().set_space(None);
        self.armed[at].power_cut = false;
        self.armed[at].disk_was_full = false;
        self.armed[at].fills = false;
        self.armed[at].disk_fails = false;
        self.armed[at].in_checkpoint = false;
        self.nodes[at].paused_until_us = 0;
        for link in self.network.links_of(at) {
            self.break_link(link);
        }
        if was_running || self.armed[at].in_recovery.is_none() {
            let down_us = if self.is_settled_phase() { 1_000 } else { self.between(self.scenario.down_us) };
            self.after(down_us, Event::Start { at });
        }
        Ok(())
    }

    pub(super) fn fault_ends(&mut self, lasting: Lasting) -> Checked {
        match lasting {
            Lasting::Blocked(directions) => {
                if self.phase == Phase::Safety {
                    for (from, to) in directions {
                        self.network.unblock(from, to);
                    }
                    self.release()?;
                }
            }
            Lasting::Flapping(flapping) => {
                if self.phase == Phase::Safety {
                    self.toggle_path(flapping)?;
                }
            }
            Lasting::Clone => {
                if self.phase == Phase::Safety {
                    self.end_clone()?;
                }
            }
            Lasting::SlowNetwork => self.network.extra_delay_us = 0,
            Lasting::DiskFull(at) => self.nodes[at].devices.files().set_space(None),
            Lasting::ClockStep(at) => self.nodes[at].clock.offset_ms = 0,
            Lasting::ClockFreeze(at) => self.nodes[at].clock.frozen_ms = None,
            Lasting::ClockStrobe(at) => self.nodes[at].clock.strobe = None,
            Lasting::OperatorCut(at, server_id) => {
                let tag = self.admin_tag();
                self.push_input(at, Input::HealLink(tag, server_id), None);
            }
        }
        Ok(())
    }

    /// Delivers what was held.
    fn release(&mut self) -> Checked {
        for (link, side, parcel) in self.network.release() {
            self.deliver(link, side, parcel)?;
        }
        Ok(())
    }

    /// Ends all faults.
    pub(super) fn heal(&mut self) -> Checked {
        self.note(format_args!("all faults end"));
        self.phase = Phase::Liveness { until_us: u64::MAX, rest_since_us: None };
        self.network.unblock_all();
        self.network.extra_delay_us = 0;
        // Slow networks and disks are faults too. The convergence bound covers only the protocol's own delays.
        self.scenario.slow_permille = 0;
        self.scenario.delay_us = (50, 2_000);
        self.scenario.sync_us = (100, 1_000);
        self.scenario.walk_gap_us = (1, 1_000);
        self.scenario.sync_interval_us = self.scenario.sync_interval_us.min(100_000);
        self.release()?;
        self.end_clone()?;
        for at in 0..self.members() {
            self.nodes[at].clock.frozen_ms = None;
            self.nodes[at].clock.strobe = None;
            self.nodes[at].clock.offset_ms = 0;
            self.nodes[at].paused_until_us = 0;
            self.armed[at].in_checkpoint = false;
            self.armed[at].in_join = false;
            self.armed[at].in_adoption = false;
            (self.armed[at].in_walk, self.armed[at].in_fetch, self.armed[at].in_feed) = (None, None, None);
            self.armed[at].in_recovery = None;
            self.armed[at].soon_after_start = false;
            // A restart clears the armed faults of a disk, and a repair clears its corruption.
            if self.evidence[at].is_damaged() {
                self.stop_for_recovery(at)?;
            } else if self.nodes[at].process.is_some() {
                self.stop_or_keep(at)?;
            } else {
                self.after(1_000, Event::Start { at });
            }
            for server_id in 1..=self.members() as u32 {
                let tag = self.admin_tag();
                self.push_input(at, Input::HealLink(tag, server_id), None);
            }
        }
        Ok(())
    }

    fn stop_for_recovery(&mut self, at: usize) -> Checked {
        if self.nodes[at].process.is_some() {
            self.stop(at, End::Kill)?;
        }
        self.recover_disk(at)
    }

    fn stop_or_keep(&mut self, at: usize) -> Checked {
        let has_failed = self.nodes[at].process.as_ref().is_some_and(|process| process.has_failed);
        match has_failed || self.armed[at].power_cut || self.rng.chance(300) {
            true => self.stop(at, End::Kill),
            false => {
                self.nodes[at].devices.files().set_space(None);
                Ok(())
            }
        }
    }
}
