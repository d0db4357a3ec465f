//! The confirmation that a node stores for its next process, and the gap in the promise of a majority.

use bytes::Bytes;
use polyarch_protocol::CoordinationConfig;

use crate::invariants::Checked;
use crate::ownership::Outcome;
use crate::ownership::invariants::restore_needs_every_member;
use crate::world::World;

/// What is known about one node's restarts.
#[derive(Debug, Default)]
pub(super) struct Restart {
    /// The file in the data directory.
    stored: Option<Bytes>,
    /// Until a majority confirms the process: how many nodes had none of its lost writes at its start.
    unaware: Option<usize>,
}

impl World {
    pub(in crate::world) fn stored_confirmation(&self, at: usize) -> Option<Bytes> {
        self.ownership.restarts.get(&at)?.stored.clone()
    }

    pub(in crate::world) fn replace_confirmation(&mut self, at: usize, stored: Option<Bytes>) {
        self.ownership.restarts.entry(at).or_default().stored = stored;
    }

    pub(in crate::world) fn with_confirmation(&self, at: usize, config: &CoordinationConfig) -> CoordinationConfig {
        let stored = self.stored_confirmation(at);
        let confirmed_tenures = stored.as_deref().unwrap_or_default().to_vec();
        CoordinationConfig { was_confirmed: stored.is_some(), confirmed_tenures, ..config.clone() }
    }

    /// The number of nodes that have writes of a node which that node is missing.
    fn holders_of_lost_writes(&self, at: usize) -> usize {
        let own = self.history.node(at).staged().seen();
        let holds = |other: &usize| {
            let mut dots = self.history.node(*other).durable().seen().iter();
            dots.any(|dot| dot.origin.server_id == self.nodes[at].server_id && !own.includes(dot))
        };
        (0..self.members()).filter(holds).count()
    }

    pub(in crate::world) fn note_ownership_start(&mut self, at: usize) {
        if self.scenario.ownership.is_some() {
            let unaware = self.members() - self.holders_of_lost_writes(at);
            self.ownership.restarts.entry(at).or_default().unaware = Some(unaware);
        }
    }

    /// Stores the confirmation as a driver does, and checks one that a majority has just given.
    pub(in crate::world) fn observe_restart(&mut self, at: usize) -> Checked {
        let is_stored = self.scenario.ownership.as_ref().is_some_and(|settings| settings.stores_confirmations);
        let Some(process) = self.nodes[at].process.as_ref().filter(|_| is_stored) else { return Ok(()) };
        let replica = &process.replica;
        let restart = self.ownership.restarts.entry(at).or_default();
        let tenures = replica.confirmed_tenures();
        if tenures.is_none() || !(process.is_staged() || replica.has_excused_members()) {
            restart.stored = tenures;
        }
        let Some(unaware) = restart.unaware.take_if(|_| replica.is_confirmed_by_majority()) else { return Ok(()) };
        let members = replica.catalog().members().filter(|member| member.status.takes_writes()).count();
        restore_needs_every_member::check(self.nodes[at].server_id, members, unaware)?;
        self.ownership.model.restore_was_missed |= self.holders_of_lost_writes(at) > 0;
        self.count_ownership(Outcome::ConfirmedByMajority);
        Ok(())
    }
}
