//! The rule scenarios: merge rules in Lua are defined, replaced, assigned and removed while clients write documents.
//!
//! Like the [coordination scenarios](crate::coordination), they keep the nodes, network, faults and replication invariants
//! and replace the clients.

pub mod documents_follow_rules;
pub(crate) mod workload;

use std::ops::Range;

use polyarch_protocol::CoordinationConfig;

use crate::fault::Fault;
use crate::rng::Rng;
use crate::scenario::{Act, Scenario};

/// The seeds that generate rule scenarios.
pub const SEEDS: Range<u64> = 6_000_000_000..7_000_000_000;

impl Scenario {
    /// Turns a replication scenario into a rule scenario.
    pub(crate) fn draw_rules(&mut self, rng: &mut Rng) {
        self.has_clones = false;
        self.fault_kinds.retain(|(fault, _)| !fault.may_destroy() && *fault != Fault::Isolate);
        self.acts.retain(|(act, _)| !matches!(act, Act::Remove | Act::Drain));
        self.faults = 12;
        self.fault_gap_us = (100_000, 2_500_000);
        let others: u64 = self.fault_kinds.iter().map(|(_, weight)| weight).sum();
        self.fault_kinds.push((Fault::Isolate, (others / rng.between((1, 3))).max(1)));
        self.think_us = (20_000, 500_000);
        self.burst_permille = self.burst_permille.min(300);
        self.operations = 300;
        self.rules = Some(CoordinationConfig { has_peers: true, ..CoordinationConfig::default() });
    }
}

/// An event that shows that a mechanism was exercised. A long run fails if one never occurs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Outcome {
    /// A rule merged a field.
    Merged,
    /// A rule raised an error.
    Failed,
    /// A rule reached a limit.
    ReachedLimit,
    /// A rule with concurrent definitions was applied.
    DefinedTwice,
}

impl Outcome {
    /// All outcomes.
    pub const ALL: [Self; 4] = [Self::Merged, Self::Failed, Self::ReachedLimit, Self::DefinedTwice];
}
