//! The coordination scenarios: barriers, schema changes, quiesce, write concern, conditions, expiry
//! and watch.
//!
//! They use the nodes, network and faults of the replication scenarios, and every invariant about replicated write
//! sets. They replace the clients, because the history checkers assume that keyspaces are permanent and that only
//! clients delete.
//!
//! To cover another mechanism, add an [`Operation`] and its request to [`workload`], a file to [`invariants`], an
//! [`Outcome`] that shows that the mechanism ran, and a seeded bug.

pub mod invariants;
pub mod model;
pub mod workload;

use std::ops::Range;

use polyarch_protocol::CoordinationConfig;

use crate::fault::Fault;
use crate::rng::Rng;
use crate::scenario::{Scenario, swarm};
use workload::{OPERATIONS, Operation};

/// The seeds that generate coordination scenarios.
pub const SEEDS: Range<u64> = 9_000_000_000..10_000_000_000;

/// What a seed generates for a coordination scenario, in addition to its [`Scenario`].
#[derive(Debug, Clone)]
pub struct Settings {
    /// The clients' operations, with weights.
    pub operations: Vec<(Operation, u64)>,
    /// The range of times to live, in milliseconds.
    pub ttl_ms: (u64, u64),
    /// The configuration of every node.
    pub config: CoordinationConfig,
}

impl Scenario {
    /// Turns a replication scenario into a coordination scenario.
    pub(crate) fn draw_coordination(&mut self, rng: &mut Rng) {
        self.coordination = Some(Settings {
            operations: swarm(rng, &OPERATIONS, 200),
            ttl_ms: rng.weighted(&[((50, 1_000), 1), ((500, 4_000), 2)]),
            config: CoordinationConfig {
                has_peers: true,
                is_confirmed: false,
                was_confirmed: false,
                confirmed_tenures: Vec::new(),
                confirms_early: false,
                corrects_time: false,
                expiry_grace_ms: rng.weighted(&[(2_000, 1), (24 * 3_600_000, 3)]),
                sweep_interval_ms: rng.weighted(&[(200, 2), (1_500, 1)]),
            },
        });
        // The barrier gives no guarantee for duplicate server ids, and corruption can remove what a member has
        // confirmed.
        self.has_clones = false;
        self.fault_kinds
            .retain(|(fault, _)| !matches!(fault, Fault::Clone | Fault::StateDamaged) && !fault.may_need_snapshots());
        // Confirmation exists for restored images, and a restore needs an earlier fault that takes the image.
        self.fault_kinds.iter_mut().filter(|(fault, _)| *fault == Fault::SetBack).for_each(|(_, weight)| *weight *= 8);
        // In some runs, partitions outlast the sweeper's wait for its barrier.
        if rng.chance(250) {
            (self.fault_lasts_us, self.fault_gap_us) = ((8_000_000, 16_000_000), (1_000_000, 4_000_000));
            // With more keys, an expired value is not overwritten during that wait.
            (self.faults, self.think_us, self.keys) = (10, (100_000, 500_000), 12);
            self.fault_kinds.push((Fault::Isolate, self.fault_kinds.iter().map(|(_, weight)| weight / 3).sum()));
        }
    }
}

/// An event that shows that a mechanism was exercised. A long run fails if one never occurs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Outcome {
    /// A barrier returned every member's report.
    BarrierPassed,
    /// A barrier timed out.
    BarrierFailed,
    /// A process was confirmed on a node that had been restored from an image.
    ConfirmedAfterRestore,
    /// A second node created a keyspace with the same derived id.
    CreatedTwice,
    /// A keyspace was dropped or truncated.
    Dropped,
    /// A keyspace was renamed.
    Renamed,
    /// A keyspace changed its kind.
    Altered,
    /// A node received a write to a dropped keyspace.
    LateWrite,
    /// The sweeper deleted a value of a dropped keyspace.
    SweptDropped,
    /// The sweeper deleted an expired value.
    SweptExpired,
    /// A quiesce rejected a write.
    WritePaused,
    /// All members were quiesced and reported equal digests.
    QuiesceProved,
    /// A write concern was met.
    ConcernMet,
    /// A write concern timed out.
    ConcernMissed,
    /// A conditional write succeeded.
    ConditionHeld,
    /// A conditional write was rejected.
    ConditionFailed,
    /// A watcher received a write set.
    WatchEvent,
    /// A watcher was notified of a gap.
    WatchGap,
}

impl Outcome {
    /// All outcomes.
    pub const ALL: [Self; 18] = [
        Self::BarrierPassed,
        Self::BarrierFailed,
        Self::ConfirmedAfterRestore,
        Self::CreatedTwice,
        Self::Dropped,
        Self::Renamed,
        Self::Altered,
        Self::LateWrite,
        Self::SweptDropped,
        Self::SweptExpired,
        Self::WritePaused,
        Self::QuiesceProved,
        Self::ConcernMet,
        Self::ConcernMissed,
        Self::ConditionHeld,
        Self::ConditionFailed,
        Self::WatchEvent,
        Self::WatchGap,
    ];
}
