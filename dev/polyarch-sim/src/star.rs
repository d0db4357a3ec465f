//! The life of a star with two hubs, and what each of its phases costs.
//!
//! The sites join one after another. Each site then writes, and writes again after the first hub is killed, after it has
//! returned, and after all spokes have restarted together. All invariants apply.

use std::fmt;
use std::ops::Range;

use serde::Serialize;

use crate::formation::{Formation, draw_order};
use crate::invariants::Violation;
use crate::rng::Rng;
use crate::scenario::{Scenario, Shape};
use crate::world::World;

/// These seeds run the random faults of replication in a star that is just large enough for the rules of large clusters.
pub const SEEDS: Range<u64> = 4_000_000_000..5_000_000_000;

/// The star to run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Star {
    /// The number of sites, including both hubs.
    pub sites: usize,
    /// The microseconds that a hub needs for an input. A feed plan takes twenty times as long.
    pub hub_input_us: u64,
    /// The seed of all delays.
    pub seed: u64,
}

/// What all sites together have spent in one phase.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct Cost {
    /// The number of sites.
    pub sites: usize,
    /// The phase.
    pub phase: &'static str,
    /// Its virtual time.
    pub seconds: f64,
    /// Control messages, counted on each link that they cross.
    pub messages: u64,
    /// Their bytes.
    pub control_bytes: u64,
    /// The bytes of feeds, before compression.
    pub feed_bytes: u64,
    /// The links that were opened.
    pub links: u64,
    /// The feed plans of the hubs.
    pub plans: u64,
}

impl Star {
    /// Runs all phases, and reports each when it ends.
    ///
    /// # Errors
    /// If an invariant is violated, or a phase does not end.
    pub fn run(self, report: &mut dyn FnMut(Cost)) -> Result<(), Violation> {
        World::run_star(self, report)
    }
}

impl Scenario {
    /// Grows a replication scenario into a star.
    pub(crate) fn draw_star(&mut self, rng: &mut Rng) {
        self.nodes = rng.between((10, 12)) as usize;
        self.order = draw_order(rng, self.nodes);
        self.formation = Formation::Drawn;
        self.shape = Shape::StarWithHubs;
        self.reach = None;
        self.seeds_max = self.nodes;
        self.events_max *= 10;
        self.durability = self.durability.iter().copied().cycle().take(self.nodes).collect();
    }
}

impl Cost {
    /// The table's header, in Markdown.
    pub const HEAD: &str = "\
| sites | phase | time, s | control messages | control, kB | feeds, kB | links opened | plans of hubs |
|---:|---|---:|---:|---:|---:|---:|---:|";
}

impl fmt::Display for Cost {
    /// A row of the table.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { sites, phase, seconds, messages, links, plans, .. } = self;
        let control_kb = self.control_bytes / 1_000;
        let feed_kb = self.feed_bytes / 1_000;
        write!(f, "| {sites} | {phase} | {seconds:.1} | {messages} | {control_kb} | {feed_kb} | {links} | {plans} |")
    }
}
