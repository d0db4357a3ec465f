//! The Redis scenarios: counters, collections, deadlines and the sweeper.
//!
//! Like the [coordination scenarios](crate::coordination), they keep the nodes, network, faults and replication invariants
//! and replace the clients.

pub mod invariants;
pub mod lifetimes;
pub(crate) mod model;
pub mod queues;
pub(crate) mod workload;

use std::ops::Range;

use polyarch_protocol::CoordinationConfig;

use crate::fault::Fault;
use crate::rng::Rng;
use crate::scenario::{Act, Scenario, swarm};
use workload::{STEPS, Step};

/// The seeds that generate Redis scenarios.
pub const SEEDS: Range<u64> = 7_000_000_000..8_000_000_000;

/// What a seed generates for a Redis scenario, in addition to its [`Scenario`].
#[derive(Debug, Clone)]
pub struct Settings {
    /// The clients' steps, with weights.
    pub(crate) steps: Vec<(Step, u64)>,
    /// The configuration of every node.
    pub(crate) config: CoordinationConfig,
    /// Whether clocks are wrong by up to a year, and the clients run only the commands of [`lifetimes`].
    pub(crate) has_wrong_clocks: bool,
}

impl Scenario {
    /// Turns a replication scenario into a Redis scenario.
    pub(crate) fn draw_redis(&mut self, rng: &mut Rng) {
        let config = CoordinationConfig { has_peers: true, sweep_interval_ms: 200, ..CoordinationConfig::default() };
        let steps = swarm(rng, &STEPS, 150);
        // The sweeper's barrier covers neither destroyed data nor members that have left.
        self.has_clones = false;
        self.fault_kinds.retain(|(fault, _)| !fault.may_destroy());
        self.acts.retain(|(act, _)| !matches!(act, Act::Remove | Act::Drain));
        // The deadlines and timestamps of a clock that is far ahead would outlast the run.
        self.fault_kinds.retain(|(fault, _)| !matches!(fault, Fault::ClockAhead | Fault::ClockStrobe));
        self.clock_offset_ms = self.clock_offset_ms.min(2_000);
        // The faults determine the length of a run, and a key that is written all the time is never swept.
        (self.think_us, self.burst_permille) = ((20_000, 500_000), self.burst_permille.min(300));
        self.operations = 300;
        // A sweep needs every member, so most runs have pauses between their faults.
        if rng.chance(700) {
            (self.faults, self.fault_gap_us) = (12, (100_000, 2_500_000));
        }
        let has_wrong_clocks = rng.chance(350);
        if has_wrong_clocks {
            let weight = self.fault_kinds.iter().map(|(_, weight)| weight).sum::<u64>().div_ceil(4).max(1);
            self.fault_kinds.retain(|(fault, _)| !matches!(fault, Fault::ClockBack | Fault::Isolate));
            self.fault_kinds.extend([Fault::ClockAhead, Fault::ClockBack, Fault::Isolate].map(|kind| (kind, weight)));
            (self.faults, self.fault_gap_us) = (12, (100_000, 2_500_000));
        }
        self.redis = Some(Settings { steps, config, has_wrong_clocks });
    }

    /// See [`Settings::has_wrong_clocks`].
    pub(crate) fn has_wrong_clocks(&self) -> bool {
        self.redis.as_ref().is_some_and(|settings| settings.has_wrong_clocks)
    }
}

/// An event that shows that a mechanism was exercised while clients were writing. A long run fails if one never occurs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Outcome {
    /// A reset marked the total of another origin.
    Marked,
    /// The sweeper deleted a mark.
    SweptMark,
    /// The sweeper deleted a deadline.
    SweptDeadline,
}

impl Outcome {
    /// All outcomes.
    pub const ALL: [Self; 3] = [Self::Marked, Self::SweptMark, Self::SweptDeadline];
}
