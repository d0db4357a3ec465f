//! Certified keyspaces: the leader of a Raft group decides each of their transactions.
//!
//! The leader checks a transaction's conditions, builds its write set and proposes the bytes to Raft. Every voter applies
//! the committed write sets, and other members receive them by feeds.
//!
//! **Architecture Invariant:** a certified write set is applied only after Raft has committed it, and depends only on
//! other certified write sets and on the record that started its group.

mod databases;
mod failures;
mod group;
mod leader;
mod pending;
mod progress;
mod proposals;
mod route;
mod status;
mod steps;
#[cfg(test)]
mod tests;

use polyarch_crdt::AppliedSet;
use polyarch_model::api::voter::{Group, VoterHealth, VoterStatus};
use polyarch_model::cluster::catalog::Catalog;
use polyarch_model::cluster::certification::VoterSet;

use crate::replica::peers::Peers;
use databases::Databases;
use databases::clock::GroupClock;
pub(in crate::replica) use databases::receipts::recorded_key_events;
pub(in crate::replica) use failures::Failures;
use leader::Leadership;
use pending::{Pending, Wait};
use progress::Progress;
pub(in crate::replica) use proposals::Proposals;
use status::Health;
use steps::Start;

/// The replica's side of the Raft group. None of it is persistent.
#[derive(Debug, Default)]
pub(super) struct Certifier {
    /// What was last sent to the voter.
    group: Option<Group>,
    applied: AppliedSet,
    /// What the voter last reported.
    status: VoterStatus,
    voter_health: VoterHealth,
    voters: VoterSet,
    /// Whether the node is about to stop.
    is_leaving: bool,
    clock: GroupClock,
    leadership: Option<Leadership>,
    /// Requests that are decided, and wait for Raft.
    pending: Vec<Pending>,
    start: Option<Start>,
    health: Health,
    progress: Progress,
    pub(super) failures: Failures,
    /// The number of received write sets when this was last advanced. `None` if it is to be advanced again.
    checked_at: Option<u64>,
}

/// The certifier's state, with the rest of the replica that its decisions read. Only [`steps`] carries them out.
struct Certification<'a> {
    state: &'a Certifier,
    server_id: u32,
    catalog: &'a Catalog,
    peers: &'a Peers,
    applied: &'a AppliedSet,
}

impl Certifier {
    /// Checks what must hold between two inputs.
    pub(super) fn validate(&self) -> Result<(), &'static str> {
        if self.pending.iter().filter(|pending| matches!(pending.wait, Wait::Voters(_))).count() > 1 {
            return Err("two changes of the voters are in progress");
        }
        self.clock.validate()?;
        let Some(leadership) = &self.leadership else { return Ok(()) };
        if leadership.origin.is_some() && leadership.origin != leadership.head.map(|head| head.origin) {
            return Err("the leader's last proposal is not of its epoch");
        }
        let is_requested = |pending: &Pending| matches!(pending.wait, Wait::Confirmation { leadership: id, is_requested: true, .. } if id == leadership.id);
        if !leadership.is_confirming && self.pending.iter().any(is_requested) {
            return Err("a request waits for a confirmation that has ended");
        }
        leadership.databases.validate()
    }

    #[inline]
    pub(super) fn proposals(&self) -> Option<&Proposals> {
        self.leadership.as_ref().map(|leadership| &leadership.proposals)
    }

    pub(super) fn databases_mut(&mut self) -> Option<&mut Databases> {
        self.leadership.as_mut().map(|leadership| &mut leadership.databases)
    }

    pub(super) fn is_idle(&self) -> bool {
        self.leadership.is_none() && self.pending.is_empty()
    }

    /// Records that a quiesce has begun.
    pub(super) fn note_quiesce(&mut self) {
        self.leadership.iter_mut().for_each(|leadership| leadership.proposals.mark());
    }
}
