//! Faults that last: relays with a full or hanging disk, and sites that restart in a cut with any clock.

use polyarch_model::cluster::topology::Topology;
use polyarch_protocol::peer::PeerMessage;
use polyarch_protocol::{BLOCKED_MS, Input};

use super::network::Parcel;
use super::{Phase, Replace, World};
use crate::client_history::LWW;
use crate::invariants::{Checked, sound_sites_keep_working};
use crate::node::EPOCH_MS;
use crate::rng::Rng;
use crate::scenario::Scenario;
use crate::trace::Sink;

const DAYS: usize = 3;
const YEAR_MS: i64 = 365 * 86_400_000;
const CLOCK_ERRORS_MS: [i64; 6] = [-(EPOCH_MS as i64), -26 * YEAR_MS, -7_200_000, 0, 3_000_000, YEAR_MS];
/// The interval of the real driver's watchdog.
const WATCH_MS: u64 = 500;
/// More than a log has allocated in advance.
const VALUE_BYTES: usize = 5_000;

impl World {
    /// Runs the bad days of a seed, in a topology of 5 to 11 sites. All invariants apply.
    ///
    /// # Errors
    /// If an invariant is violated.
    pub fn run_bad_days(seed: u64, sink: Sink) -> Checked {
        let mut rng = Rng::stream(seed, "bad days", &[]);
        let sites = 5 + rng.index(7);
        let chain = Topology::Custom { edges: (1..sites as u32).map(|id| (id, id + 1)).collect() };
        let topologies = [
            Topology::Star { hubs: vec![1, 2] },
            Topology::Ring,
            chain,
            Topology::Star { hubs: vec![] },
            Topology::Mesh,
        ];
        let scenario = Scenario { delay_us: (1_000, 20_000), ..Scenario::counted(sites, 0) };
        let mut world = Self { has_bad_days: true, clocks_were_far_off: true, ..Self::of(scenario, seed, sink) };
        world.begin();
        world.settle("the founding", |world| world.phase == Phase::Scripted)?;
        world.settle("the mesh", |world| world.check_order().is_ok())?;
        world.order_topology(0, topologies[seed as usize % topologies.len()].clone())?;
        world.await_planned_links()?;
        for _ in 0..DAYS {
            world.bad_day(&mut rng)?;
            world.await_planned_links()?;
        }
        world.settle("the last input", |world| {
            world.nodes.iter().flat_map(|node| &node.process).all(|process| process.is_at_rest())
        })?;
        world.check_end()?;
        world.run_checkers()
    }

    /// How much longer a sync hangs. The watchdog acts as in the real driver.
    pub(super) fn hang(&mut self, at: usize) -> Option<u64> {
        let hung_ms = self.armed[at].hangs_ms?;
        self.armed[at].hangs_ms = Some(hung_ms + WATCH_MS);
        if hung_ms == BLOCKED_MS {
            let process = self.nodes[at].process.as_ref()?;
            let message = PeerMessage::LinkStates(vec![process.replica.link_state().clone().without_relaying()]);
            let links = process.links.keys().copied().filter(|link| process.replica.is_established(*link));
            for link in links.collect::<Vec<_>>() {
                self.send(at, link.0, Parcel::Control(message.encode().into()));
            }
            self.push_input(at, Input::Blocked, None);
        }
        Some(WATCH_MS * 1_000)
    }

    fn bad_day(&mut self, rng: &mut Rng) -> Checked {
        let mut sound: Vec<usize> = (0..self.members()).collect();
        let shop = sound.remove(2 + rng.index(sound.len() - 2));
        for other in sound.clone() {
            self.cut(shop, other)?;
        }
        self.nodes[shop].clock.offset_ms = CLOCK_ERRORS_MS[rng.index(CLOCK_ERRORS_MS.len())];
        self.power_cut(shop)?;
        self.sell_at(&[shop])?;

        // The first hub fails, and then any other member.
        for at in [sound[0], sound[1 + rng.index(sound.len() - 1)]] {
            sound.retain(|other| *other != at);
            if rng.chance(500) {
                self.armed[at].hangs_ms = Some(0);
            } else {
                self.nodes[at].devices.files().set_space(Some(0));
                self.armed[at].disk_was_full = true;
            }
            self.sell_at(&sound)?;
            self.pass(rng.below(15_000))?;
            self.sell_at(&sound)?;
        }

        if rng.chance(500) {
            self.nodes[shop].clock.offset_ms = 0;
        }
        self.restore_network()?;
        sound.push(shop);
        self.sell_at(&sound)?;
        for at in 0..self.members() {
            self.nodes[at].clock.offset_ms = 0;
            self.nodes[at].devices.files().set_space(None);
            self.armed[at].hangs_ms = None;
        }
        self.pass(2 * WATCH_MS)?;
        self.sell_at(&(0..self.members()).collect::<Vec<_>>())
    }

    /// Writes at each of these sites, and waits until they are equal.
    fn sell_at(&mut self, sites: &[usize]) -> Checked {
        let since_us = self.now_us;
        for at in sites {
            let value = format!("{:VALUE_BYTES$}", self.now_us);
            let response = self.write(*at, LWW, &format!("sale-{}", at % 3), Some(&value), Replace::Held)?;
            sound_sites_keep_working::check_write(self.nodes[*at].server_id, &response)?;
        }
        while !self.are_equal(sites) {
            let day = format!("{sites:?} in {}, with the links {:?}", self.history.node(0).topology(), self.links());
            sound_sites_keep_working::check_wait((self.now_us - since_us) / 1_000, &day)?;
            self.pass(100)?;
        }
        Ok(())
    }

    fn are_equal(&self, sites: &[usize]) -> bool {
        let seen = |at: usize| self.history.node(at).durable().seen();
        sites.iter().all(|at| seen(*at) == seen(sites[0]))
    }

    fn await_planned_links(&mut self) -> Checked {
        let all: Vec<usize> = (0..self.members()).collect();
        self.settle("the planned links", |world| world.are_equal(&all) && world.check_order().is_ok())
    }
}
