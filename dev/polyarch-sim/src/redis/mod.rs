//! The Redis scenarios: counters, collections, deadlines and the sweeper.
//!
//! Like the [coordination scenarios](crate::coordination), they keep the nodes, network, faults and replication invariants
//! and replace the clients.

pub mod invariants;
pub(crate) mod model;
pub mod queues;
pub(crate) mod workload;

use std::ops::Range;

use polyarch_protocol::CoordinationConfig;
use polyarch_protocol::peer::PeerVersion;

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
}

impl Scenario {
    /// Turns a replication scenario into a Redis scenario.
    pub(crate) fn draw_redis(&mut self, rng: &mut Rng) {
        let config = CoordinationConfig { has_peers: true, sweep_interval_ms: 200, ..CoordinationConfig::default() };
        self.redis = Some(Settings { steps: swarm(rng, &STEPS, 150), config });
        self.versions.fill(PeerVersion::NEWEST);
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
