//! The part of a run that only [ownership scenarios](crate::ownership) have.

mod clients;
mod clocks;
mod closing;
mod observer;
mod restarts;

use std::collections::BTreeMap;
use std::ops::Range;

use super::World;
use crate::ownership::Outcome;
use crate::ownership::invariants::ids_are_unique::Ids;
use crate::ownership::model::Model;
use crate::ownership::workload::{Operation, Request};
use crate::scenario::Act;

/// The connections of all requests of an ownership scenario.
pub(super) const CONNECTIONS: Range<u64> = 1 << 40..1 << 41;

/// The state of the clients and the invariants.
#[derive(Debug, Default)]
pub(super) struct Ownership {
    model: Model,
    ids: Ids,
    handling: observer::Handling,
    /// The requests without a response, by their ids.
    pending: BTreeMap<u64, Pending>,
    /// The connection of each client to each process, by client, node and boot.
    connections: BTreeMap<(usize, usize, u64), u64>,
    /// The indexes of the writes with an idempotency key.
    retriable: Vec<usize>,
    /// By node, the operations that must still succeed after all faults have ended.
    closing: Vec<Vec<Operation>>,
    restarts: BTreeMap<usize, restarts::Restart>,
}

#[derive(Debug)]
struct Pending {
    at: usize,
    operation: Operation,
    request: Request,
    /// Whether it is the first request of its connection, and so waits behind no other.
    is_first: bool,
}

impl World {
    fn count_ownership(&mut self, outcome: Outcome) {
        *self.report.ownership_outcomes.entry(outcome).or_default() += 1;
    }

    /// How often a node's disk was restored or lost.
    fn restores_of(&self, at: usize) -> usize {
        if self.images[at].was_set_back { self.ownership.model.restores_us.len() } else { 0 }
    }

    /// A barrier does not ask a member that was removed by force. After a restore, it also misses a member that has left
    /// with the only other copy of a write, or whose join the other members have not learned of. A majority misses
    /// a restore if all members that have the lost writes are absent.
    fn barriers_were_complete(&self) -> bool {
        let model = &self.ownership.model;
        let may_have_left = !model.restores_us.is_empty() && self.report.acts.contains_key(&Act::Drain);
        self.operators.ever_removed.is_empty()
            && !may_have_left
            && !model.restored_during_join
            && !model.restore_was_missed
    }
}
