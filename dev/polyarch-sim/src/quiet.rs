//! The generated properties of a scenario that shrinking can disable one by one.

use polyarch_protocol::Durability;
use serde::{Deserialize, Serialize};

use crate::formation::Formation;
use crate::scenario::{Scenario, Shape};
use crate::workloads::Workload;

/// A property that a case disables, or resets to that of a healthy cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Quiet {
    /// No node joins late.
    LateJoin,
    /// The topology is a mesh, and the network is fully connected.
    Topology,
    /// Every node syncs before it acknowledges.
    Interval,
    /// No request and no response is lost.
    Loss,
    /// No message is slow.
    SlowMessages,
    /// Messages take a millisecond at most.
    Delays,
    /// Syncs take a millisecond at most.
    Syncs,
    /// Wall clocks agree.
    Clocks,
    /// Clients send one request at a time.
    Pipelines,
    /// Clients stay with their nodes.
    Switches,
    /// There is one key.
    Keys,
    /// The parts of snapshots are large, and follow each other immediately.
    Parts,
    /// The groups of feeds are large, and all of them can be buffered.
    Groups,
    /// All clients run the general workload on shared keys.
    Workloads,
    /// No link has limited bandwidth.
    SlowLinks,
}

impl Quiet {
    /// All properties that can be disabled.
    pub const ALL: [Self; 15] = [
        Self::LateJoin,
        Self::Topology,
        Self::Interval,
        Self::Loss,
        Self::SlowMessages,
        Self::Delays,
        Self::Syncs,
        Self::Clocks,
        Self::Pipelines,
        Self::Switches,
        Self::Keys,
        Self::Parts,
        Self::Groups,
        Self::Workloads,
        Self::SlowLinks,
    ];

    /// Disables the property in a scenario.
    pub fn disable(self, scenario: &mut Scenario) {
        let nodes = scenario.nodes;
        match self {
            Self::LateJoin => scenario.joins_late_us = None,
            Self::Topology => {
                (scenario.formation, scenario.shape, scenario.reach) = (Formation::Drawn, Shape::Mesh, None);
            }
            Self::Interval => scenario.durability = vec![Durability::Sync; nodes],
            Self::SlowLinks => scenario.slow_links = None,
            Self::Loss => scenario.lost_permille = 0,
            Self::SlowMessages => scenario.slow_permille = 0,
            Self::Delays => scenario.delay_us = (200, 1_000),
            Self::Syncs => scenario.sync_us = (200, 400),
            Self::Clocks => (scenario.clock_offset_ms, scenario.clock_step_ms) = (0, 1),
            Self::Pipelines => scenario.pipeline = 1,
            Self::Switches => scenario.switch_permille = 0,
            Self::Keys => scenario.keys = 1,
            Self::Parts => (scenario.part_bytes, scenario.walk_gap_us) = (64 << 10, (1_000, 1_000)),
            Self::Workloads => scenario.workloads = vec![(Workload::Anything, 1)],
            Self::Groups => (scenario.feed_group_bytes, scenario.feed_waiting_bytes) = (256 << 10, 16 << 20),
        }
    }
}

/// Reduces a scenario to its first `nodes` nodes, which are then fully connected.
pub(crate) fn leave_nodes(scenario: &mut Scenario, nodes: usize) {
    if nodes < scenario.nodes {
        (scenario.formation, scenario.reach) = (Formation::Drawn, None);
        scenario.order.retain(|server_id| *server_id as usize <= nodes);
    }
    scenario.nodes = scenario.nodes.min(nodes);
    scenario.seeds_max = scenario.seeds_max.min(scenario.nodes);
    scenario.durability.truncate(scenario.nodes);
}
