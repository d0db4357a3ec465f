//! The part of a run that only [coordination scenarios](crate::coordination) have.

mod clients;
mod closing;
mod observer;
mod watches;

use std::collections::BTreeMap;

use bytes::Bytes;
use polyarch_model::api::admin::Command;

use super::World;
use crate::coordination::Outcome;
use crate::coordination::invariants::one_name_is_one_keyspace::Schemas;
use crate::coordination::invariants::quiesce_proof_is_true::Proofs;
use crate::coordination::model::{Handled, Model, NodeModel};
use crate::coordination::workload::{Read, Request};

/// The connection of all requests of a coordination scenario.
pub(super) const CONNECTION: u64 = u64::MAX - 1;

/// The state of the clients and the invariants.
#[derive(Debug, Default)]
pub(super) struct Coordination {
    model: Model,
    schemas: Schemas,
    proofs: Proofs,
    /// The requests in a process's queue, by their ids.
    queued: BTreeMap<u64, Queued>,
    /// The requests that wait for their response, by their ids.
    handled: BTreeMap<u64, Handled>,
    /// The last read of each key, by keyspace name and key.
    reads: BTreeMap<(String, Bytes), Read>,
    /// By client.
    watches: BTreeMap<usize, watches::Watch>,
    /// By node, the commands that must still succeed after all faults have ended.
    closing: Vec<Vec<Command>>,
    /// A wall-clock time that every node had reached when all faults ended.
    healed_ms: u64,
}

#[derive(Debug)]
struct Queued {
    server_id: u32,
    request: Request,
    read: Option<Read>,
}

impl Coordination {
    pub(super) fn new(nodes: usize) -> Self {
        Self { model: Model { nodes: vec![NodeModel::default(); nodes], ..Model::default() }, ..Self::default() }
    }

    /// Records that a member's disk was replaced, so it no longer has what it had.
    pub(super) fn note_restore(&mut self, at: usize) {
        self.model.nodes[at].was_restored = true;
        let at_start = self.model.nodes.iter_mut().map(|node| &mut node.on_disk_at_start);
        for on_disk in at_start.chain(self.handled.values_mut().map(|handled| &mut handled.on_disk)) {
            on_disk.remove(&(at as u32 + 1));
        }
    }

    /// A request that a node has not responded to.
    fn waiting_at(&self, server_id: u32) -> Option<&Request> {
        let queued = self.queued.values().map(|queued| (queued.server_id, &queued.request));
        let mut all = queued.chain(self.handled.values().map(|handled| (handled.server_id, &handled.request)));
        all.find(|(at, _)| *at == server_id).map(|(_, request)| request)
    }
}

impl World {
    pub(super) fn is_coordinating(&self) -> bool {
        self.scenario.coordination.is_some()
    }

    pub(super) fn count_outcome(&mut self, outcome: Outcome) {
        *self.report.outcomes.entry(outcome).or_default() += 1;
    }
}
