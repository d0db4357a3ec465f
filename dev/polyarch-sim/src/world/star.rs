//! The phases of a [`Star`], and hubs whose work takes time.

use std::ops::Range;

use polyarch_model::cluster::topology::Topology;
use polyarch_protocol::Input;

use super::faults::End;
use super::meter::Meter;
use super::{Event, Phase, World};
use crate::client_history::{Asked, Key, Over};
use crate::invariants::{Checked, Violation, converges};
use crate::scenario::Scenario;
use crate::star::{Cost, Star};
use crate::trace::Sink;

const HUBS: usize = 2;
/// A feed plan takes as long as this many inputs.
const INPUTS_PER_PLAN: u64 = 20;
/// As in the real driver, inputs get this many times the duration of a tick, up to the maximum.
const PAUSE_PER_TICK: u64 = 3;
const PAUSE_US_MAX: u64 = 1_000_000;
const START_GAP_US: u64 = 100_000;
const WRITE_GAP_MS: u64 = 5;
const IDLE_SECONDS: usize = 20;
/// Longer than any run, so that only a phase starts a node.
const DOWN_US: u64 = 1 << 40;

/// The work of the hubs.
#[derive(Debug)]
pub(super) struct Hubs {
    input_us: u64,
    busy_until_us: [u64; HUBS],
    next_tick_us: [u64; HUBS],
}

type Step = fn(&mut World) -> Checked;

const PHASES: [(&str, Step); 9] = [
    ("forming", World::form_star),
    ("a write at each site", |world| world.write_at(0..world.members())),
    ("idle", |world| (0..IDLE_SECONDS).try_for_each(|_| world.pass(1_000))),
    ("one spoke is down", World::stop_last_spoke),
    ("it returns and writes", World::start_last_spoke),
    ("the hub is killed; writes", World::kill_hub),
    ("the hub returns; writes", World::start_hub),
    ("all spokes restart; writes", World::restart_spokes),
    ("until all are confirmed", World::await_confirmations),
];

impl World {
    pub(crate) fn run_star(star: Star, report: &mut dyn FnMut(Cost)) -> Checked {
        let scenario = Scenario {
            delay_us: (5_000, 15_000),
            seeds_max: HUBS,
            down_us: (DOWN_US, DOWN_US),
            mark_bytes: 64 << 10,
            checkpoint_gap_us: (20_000_000, 60_000_000),
            ..Scenario::counted(star.sites, 0)
        };
        let mut world = Self::of(scenario, star.seed, Sink::Nowhere);
        world.hubs = Some(Hubs { input_us: star.hub_input_us, busy_until_us: [0; HUBS], next_tick_us: [0; HUBS] });
        for (phase, step) in PHASES {
            let since_us = world.now_us;
            world.meter = Some(Meter::default());
            let result = step(&mut world);
            let meter = world.meter.take().unwrap_or_default();
            report(Cost {
                sites: star.sites,
                phase,
                seconds: (world.now_us - since_us) as f64 / 1e6,
                messages: meter.control_messages,
                control_bytes: meter.control_bytes,
                feed_bytes: meter.feed_bytes,
                links: meter.links,
                plans: meter.hub_plans,
            });
            result?;
        }
        world.await_star(0)?;
        world.check_order()?;
        world.check_end()?;
        world.run_checkers()
    }

    /// Accounts for an input that a node has handled.
    pub(super) fn charge_input(&mut self, at: usize, plans: u64, is_tick: bool) {
        let Some(hubs) = self.hubs.as_mut().filter(|_| at < HUBS) else { return };
        let spent_us = hubs.input_us * (1 + INPUTS_PER_PLAN * plans);
        hubs.busy_until_us[at] = hubs.busy_until_us[at].max(self.now_us) + spent_us;
        if is_tick {
            hubs.next_tick_us[at] = hubs.busy_until_us[at] + PAUSE_US_MAX.min(PAUSE_PER_TICK * spent_us);
        }
        if let Some(meter) = &mut self.meter {
            meter.hub_plans += plans;
        }
    }

    /// How long a hub still works on its last inputs.
    pub(super) fn work_left(&self, at: usize) -> Option<u64> {
        let left_us = self.hubs.as_ref()?.busy_until_us.get(at)?.saturating_sub(self.now_us);
        (left_us > 0).then_some(left_us)
    }

    /// As in the real driver, the tick of a busy hub overtakes all inputs but the next group.
    pub(super) fn push_tick(&mut self, at: usize) {
        if self.hubs.as_ref().is_some_and(|hubs| at < HUBS && self.now_us < hubs.next_tick_us[at]) {
            return;
        }
        let is_busy = self.work_left(at).is_some();
        let group = self.scenario.inputs_max as usize;
        let Some(process) = self.nodes[at].process.as_mut().filter(|process| is_busy && !process.inputs.is_empty())
        else {
            return self.push_input(at, Input::Tick, None);
        };
        if !process.inputs.iter().any(|(input, _)| matches!(input, Input::Tick)) {
            process.inputs.insert(group.min(process.inputs.len()), (Input::Tick, None));
        }
    }

    fn form_star(&mut self) -> Checked {
        self.after(0, Event::Start { at: 0 });
        self.after(100_000, Event::Review);
        self.settle("the founding", |world| world.phase == Phase::Scripted)?;
        self.after(0, Event::Start { at: 1 });
        self.settle("the second hub", |world| world.history.node(0).member_status(2).is_some())?;
        self.order_topology(0, Topology::Star { hubs: vec![1, 2] })?;
        for at in HUBS..self.members() {
            self.after(at as u64 * START_GAP_US, Event::Start { at });
        }
        self.await_confirmations()?;
        self.await_star(0)
    }

    fn stop_last_spoke(&mut self) -> Checked {
        self.stop(self.members() - 1, End::Kill)?;
        self.pass(10_000)
    }

    fn start_last_spoke(&mut self) -> Checked {
        let last = self.members() - 1;
        self.start(last)?;
        self.write_at(last..last + 1)?;
        self.await_confirmations()
    }

    fn kill_hub(&mut self) -> Checked {
        self.stop(0, End::Kill)?;
        self.write_at(1..self.members())
    }

    fn start_hub(&mut self) -> Checked {
        self.start(0)?;
        self.write_at(0..self.members())
    }

    fn restart_spokes(&mut self) -> Checked {
        (HUBS..self.members()).try_for_each(|at| self.stop(at, End::PowerCut))?;
        (HUBS..self.members()).try_for_each(|at| self.start(at))?;
        self.write_at(0..self.members())
    }

    /// Writes once at each of these sites, and waits until all running sites have the writes.
    fn write_at(&mut self, sites: Range<usize>) -> Checked {
        for at in sites.clone() {
            self.clients[0].home = at;
            let value = self.now_us.to_string();
            self.send_request(0, Asked::write(Key::mv(format!("site-{at}")), Some(value), Over::Held));
            self.pass(WRITE_GAP_MS)?;
        }
        let written = |world: &Self| world.meter.as_ref().map_or(0, |meter| meter.written.len());
        self.settle("the writes", |world| written(world) == sites.len())?;
        let hub = self.nodes.iter().position(|node| node.process.is_some());
        self.await_star(hub.ok_or_else(|| Violation::new(converges::NAME, "no node runs"))?)
    }

    /// Waits until the sites after `hub` are linked only to it, and have the same write sets.
    fn await_star(&mut self, hub: usize) -> Checked {
        let planned: Vec<_> = (hub + 1..self.members()).map(|spoke| (hub, spoke)).collect();
        self.settle("an equal star", |world| {
            let of_hub = world.history.node(hub).staged().seen();
            let is_equal = |at| world.history.node(at).durable().seen() == of_hub;
            let is_synced = |at| world.history.node(at).unsynced().is_empty();
            world.links() == planned && (hub..world.members()).all(|at| is_synced(at) && is_equal(at))
        })
    }

    fn await_confirmations(&mut self) -> Checked {
        self.settle("the confirmations", |world| {
            world.nodes.iter().all(|node| {
                let replica = node.process.as_ref().map(|process| &process.replica);
                replica.is_some_and(|replica| replica.is_confirmed_by_all())
            })
        })
    }
}
