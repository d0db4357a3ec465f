//! The ownership scenarios: key ranges, forwarding, compare-and-set, ids and idempotency keys.
//!
//! Like the [coordination scenarios](crate::coordination), they keep the nodes, network, faults and replication invariants
//! and replace the clients. They are a family of their own because a forwarded request takes effect on another node, and
//! later than it is received. Every write therefore has a unique value, by which the model finds its write sets.

pub mod invariants;
pub mod model;
pub mod workload;

use std::ops::Range;

use polyarch_protocol::CoordinationConfig;

use crate::fault::Fault;
use crate::rng::Rng;
use crate::scenario::{Scenario, swarm};
use workload::{OPERATIONS, Operation, REASSIGNMENTS};

/// The seeds that generate ownership scenarios.
pub const SEEDS: Range<u64> = 8_000_000_000..9_000_000_000;

/// What a seed generates for an ownership scenario, in addition to its [`Scenario`].
#[derive(Debug, Clone)]
pub struct Settings {
    /// The clients' operations, with weights.
    pub operations: Vec<(Operation, u64)>,
    /// The only node whose disk is restored or lost. Write concern 2 does not protect against two.
    pub restored: usize,
    /// The configuration of every node.
    pub config: CoordinationConfig,
    /// Whether a confirmation is stored, so that a majority can confirm the next process.
    pub stores_confirmations: bool,
    /// How many of 1,000 steps change all clocks instead of sending a request.
    pub clock_permille: u64,
}

impl Scenario {
    /// Turns a replication scenario into an ownership scenario.
    pub(crate) fn draw_ownership(&mut self, rng: &mut Rng) {
        let mut operations = swarm(rng, &OPERATIONS, 150);
        // In the other runs an owner changes only by a move, so that no conflict is excused.
        if rng.chance(500) {
            operations.extend(swarm(rng, &REASSIGNMENTS, 300));
        }
        let config = CoordinationConfig { has_peers: true, sweep_interval_ms: 500, ..CoordinationConfig::default() };
        let restored = rng.index(self.nodes);
        self.has_clones = false;
        let is_covered = |fault: Fault| !fault.may_destroy() || matches!(fault, Fault::SetBack | Fault::LoseDisk);
        self.fault_kinds.retain(|(fault, _)| is_covered(*fault));
        // A restore needs an earlier fault that takes the image.
        self.fault_kinds.iter_mut().filter(|(fault, _)| *fault == Fault::SetBack).for_each(|(_, weight)| *weight *= 8);
        // Long bursts would only fill the queues of requests that wait.
        self.burst_permille = self.burst_permille.min(300);
        // Confirmation needs every member, so most runs have pauses between their faults.
        if rng.chance(700) {
            (self.faults, self.fault_gap_us) = (12, (100_000, 2_500_000));
        }
        let stores_confirmations = rng.chance(700);
        let clock_permille = rng.weighted(&[(0, 2), (10, 1), (30, 1)]);
        self.ownership = Some(Settings { operations, restored, config, stores_confirmations, clock_permille });
    }
}

/// An event that shows that a mechanism was exercised. A long run fails if one never occurs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Outcome {
    /// A write was acknowledged with the GTID of another node.
    Forwarded,
    /// A forwarded write got no response.
    OutcomeUnknown,
    /// A write was rejected because its owner was unreachable.
    OwnerUnreachable,
    /// A write was rejected under the policy `refuse`.
    NotOwner,
    /// A write to a key in no range was rejected.
    NoOwner,
    /// A batch with two owners was rejected.
    SeveralOwners,
    /// A node wrote another member's key under the policy `prefer`.
    Misrouted,
    /// An owner moved a range.
    Moved,
    /// Owners were assigned without the present owner.
    Reassigned,
    /// A compare-and-set was acknowledged.
    Swapped,
    /// A compare-and-set was acknowledged by a node that had been restored.
    SwappedAfterRestore,
    /// A compare-and-set found another value.
    SwapFailed,
    /// A request was rejected because its node was not confirmed.
    Unconfirmed,
    /// A restarted node was confirmed by a majority.
    ConfirmedByMajority,
    /// Ids were issued.
    IdsIssued,
    /// Sequence ids were issued by a node that had been restored.
    IdsAfterRestore,
    /// A retry was answered with the GTID of an earlier attempt.
    Replayed,
    /// A retry came after its receipt was deleted.
    RetryTooLate,
}

impl Outcome {
    /// All outcomes.
    pub const ALL: [Self; 18] = [
        Self::Forwarded,
        Self::OutcomeUnknown,
        Self::OwnerUnreachable,
        Self::NotOwner,
        Self::NoOwner,
        Self::SeveralOwners,
        Self::Misrouted,
        Self::Moved,
        Self::Reassigned,
        Self::Swapped,
        Self::SwappedAfterRestore,
        Self::SwapFailed,
        Self::Unconfirmed,
        Self::ConfirmedByMajority,
        Self::IdsIssued,
        Self::IdsAfterRestore,
        Self::Replayed,
        Self::RetryTooLate,
    ];
}
