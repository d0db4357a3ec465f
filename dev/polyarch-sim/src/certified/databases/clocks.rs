//! Wrong clocks: one while other faults occur, and all at once. Each is corrected later.

use polyarch_model::api::redis::DatabaseId;

use super::checks::CORRECTION_ENDS_EFFECTS;
use super::database;
use super::requests::{Request, TTL_MS};
use super::times::{CLOCK_BOUND_MS, WrongClocks};
use crate::certified::cluster::{Cluster, Event, server_id};
use crate::certified::faults::set_voters;
use crate::invariants::{Checked, require};

const HOUR_MS: i64 = 3_600_000;
const YEAR_MS: i64 = 365 * 24 * HOUR_MS;
/// How far a wrong clock is off, with weights.
const ERRORS_MS: [(i64, u64); 6] =
    [(20_000, 3), (-20_000, 2), (HOUR_MS / 2, 1), (-HOUR_MS / 2, 1), (YEAR_MS, 1), (-YEAR_MS, 1)];
/// A node notices within this time that a clock was set.
const NOTICED_MS: u64 = 2_500;
/// A corrected clock has no effect after this time, even if its node has been unreachable since.
const CORRECTED_MS: u64 = 6_000;

impl Cluster {
    /// Sets a clock within the bound.
    pub(super) fn nudge_clock(&mut self, at: usize) -> Checked {
        let offset_ms = self.rng.below(CLOCK_BOUND_MS) as i64;
        self.step_clock(at, offset_ms - self.clock_offset_ms(at));
        self.run_within((2_000, 4_000))
    }

    /// Sets one clock far off while its node may be elected, or while other faults occur.
    pub(super) fn set_clock_wrong(&mut self, at: usize) -> Checked {
        self.elect_voters(3)?;
        let error_ms = self.rng.weighted(&ERRORS_MS);
        self.with_wrong_clock(at, error_ms, |cluster| {
            // A write carries the time into the HLC of every member.
            cluster.send_alone(at, DatabaseId::default(), |id| Request::new(format!("SET clock{id} {id}")));
            cluster.run_within((0, NOTICED_MS))?;
            // A node that is hours ahead accepts no writes, so the faults that wait for commits would not end.
            match cluster.rng.below(if error_ms < HOUR_MS { 3 } else { 1 }) {
                0 => (0..2).try_for_each(|_| cluster.interrupt_any())?,
                1 => cluster.inject_fault()?,
                _ => cluster.offer_leadership(at)?,
            }
            cluster.run_within((2_000, 4_000))
        })
    }

    /// Keeps the leader of three voters down, and restarts the others. The one with the longer log has a wrong clock.
    pub(super) fn restart_with_wrong_clock(&mut self) -> Checked {
        self.elect_voters(3)?;
        let leader = self.leader();
        let [wrong, correct] = self.followers()[..] else { return Ok(()) };
        self.note(format_args!("FAULT node {} stays down, and the other voters restart", server_id(leader)));
        self.kill(correct);
        self.run_within((300, 600))?;
        self.kill(leader);
        self.kill(wrong);
        let error_ms = self.rng.weighted(&ERRORS_MS);
        self.with_wrong_clock(wrong, error_ms, |cluster| {
            cluster.start(wrong)?;
            cluster.start(correct)?;
            // Under the other rule, no voter resumes before all have started.
            if cluster.needs_only_a_majority() {
                cluster.run_within((6_000, 10_000))?;
            }
            cluster.schedule_within((0, 2_000), Event::Start(leader));
            cluster.run_within((2_000, 5_000))
        })
    }

    /// Sets all clocks far off until the receipts of that time are swept, and requires writes after their correction.
    pub(super) fn set_all_clocks_wrong(&mut self) -> Checked {
        self.elect_voters(self.settings.voters)?;
        let correct_ms: Vec<i64> = self.machines.iter().map(|machine| machine.node.clock.offset_ms).collect();
        let error_ms = self.rng.weighted(&[(2 * HOUR_MS, 3), (YEAR_MS, 1), (-YEAR_MS, 1)]);
        self.connections.history.clocks.begin(WrongClocks::All, self.now_ms);
        (0..self.machines.len()).for_each(|at| self.step_clock(at, error_ms));
        let restarted = self.rng.index(self.machines.len());
        self.crash(restarted)?;
        self.run_within((4_000, 5_000))?;
        // The sweeper may learn of a receipt only after the first wait.
        for duration_ms in [500, 4_000] {
            self.note(format_args!("FAULT the lifetime of receipts passes"));
            self.machines.iter_mut().for_each(|machine| machine.node.clock.wait_long());
            self.run_within((duration_ms, duration_ms))?;
        }
        for (at, offset_ms) in correct_ms.into_iter().enumerate() {
            self.step_clock(at, offset_ms - self.clock_offset_ms(at));
        }
        self.connections.history.clocks.end(self.now_ms);
        self.run_within((NOTICED_MS, NOTICED_MS))?;
        self.require_locks_everywhere()?;
        self.faults.held_permille = self.settings.held_permille;
        Ok(())
    }

    /// Ends all faults, and makes `count` machines the voters.
    fn elect_voters(&mut self, count: usize) -> Checked {
        self.settle()?;
        self.end_faults();
        let voters = self.draw_machines(count);
        self.command(&set_voters(&voters))?;
        self.run_within((1_000, 1_000))
    }

    fn with_wrong_clock(&mut self, at: usize, error_ms: i64, run: impl FnOnce(&mut Self) -> Checked) -> Checked {
        self.connections.history.clocks.begin(WrongClocks::One, self.now_ms);
        self.step_clock(at, error_ms);
        run(self)?;
        self.step_clock(at, -error_ms);
        self.run_within((CORRECTED_MS, CORRECTED_MS))?;
        self.connections.history.clocks.end(self.now_ms);
        self.faults.held_permille = self.settings.held_permille;
        Ok(())
    }

    /// Replaces the leader with three voters, of which `at` is one.
    fn offer_leadership(&mut self, at: usize) -> Checked {
        let leader = self.leader();
        let others = (0..self.machines.len()).filter(|other| ![at, leader].contains(other));
        let successors: Vec<usize> = [at].into_iter().chain(others).take(3).collect();
        if at == leader || successors.len() < 3 {
            return Ok(());
        }
        self.command(&set_voters(&successors))
    }

    /// Takes a lock at each node, and removes the keys whose deadlines the wrong clocks have set.
    fn require_locks_everywhere(&mut self) -> Checked {
        let lock = |id| Request::new(format!("DEL lock0; DEL recent; SET lock1 {id} PX {TTL_MS}"));
        let ids: Vec<usize> = (0..self.machines.len()).map(|at| self.send_alone(at, database(), lock)).collect();
        let have_replies = |cluster: &Self| ids.iter().all(|id| cluster.connections.history.has_replies(*id));
        let have_replies = self.run_until(10_000 - NOTICED_MS, have_replies)?;
        require(CORRECTION_ENDS_EFFECTS, have_replies, || format!("one of the requests {ids:?} has no reply"))
    }

    fn clock_offset_ms(&self, at: usize) -> i64 {
        self.machines[at].node.clock.offset_ms
    }

    fn step_clock(&mut self, at: usize, by_ms: i64) {
        let offset_ms = self.clock_offset_ms(at) + by_ms;
        self.note(format_args!("FAULT the clock of node {} is off by {offset_ms} ms", server_id(at)));
        self.counts.faults += 1;
        self.machines[at].node.clock.offset_ms = offset_ms;
    }
}
