//! The leader's epoch and record.
//!
//! Each leadership writes under a new epoch of server 0, as each process does under its own server id. A GTID therefore
//! names one payload even if all voters are restored from old images.

use polyarch_crdt::{Dot, Origin};
use polyarch_model::cluster::certification::Leader;

use super::databases::Databases;
use super::proposals::Proposals;
use super::{Certification, Certifier};

/// Requests that may wait for Raft on one node.
const PENDING_MAX: usize = 65_536;

/// An uninterrupted period in which this node leads.
#[derive(Debug)]
pub(super) struct Leadership {
    pub(super) id: u64,
    term: u64,
    /// `None` until the first proposal.
    pub(super) origin: Option<Origin>,
    /// The last write set that is committed or proposed.
    pub(super) head: Option<Dot>,
    pub(super) proposals: Proposals,
    /// Whether the voter is checking the leadership with a majority.
    pub(super) is_confirming: bool,
    pub(super) databases: Databases,
}

impl Leadership {
    pub(super) fn new(id: u64, term: u64, head: Option<Dot>) -> Self {
        let databases = Databases::default();
        Self { id, term, origin: None, head, proposals: Proposals::default(), is_confirming: false, databases }
    }
}

impl Certifier {
    /// The origin of the write sets that this node certifies.
    pub(super) fn leading_origin(&self) -> Option<Origin> {
        self.leadership.as_ref()?.origin
    }

    pub(super) fn can_lead(&self, accepts_writes: bool) -> bool {
        accepts_writes && !self.is_leaving
    }

    pub(super) fn has_room(&self) -> bool {
        self.pending.len() < PENDING_MAX && self.leadership.as_ref().is_some_and(|held| held.proposals.has_room())
    }
}

impl Certification<'_> {
    /// Whether this node has applied the record of its leadership, and with it every earlier committed write set.
    pub(super) fn is_recorded_leader(&self) -> bool {
        let recorded = self.catalog.certification().leader_dot().map(|dot| dot.origin);
        recorded.is_some() && recorded == self.state.leading_origin()
    }

    /// A leader that has removed itself from the voters is about to step down, so requests wait for its successor.
    pub(super) fn is_ready_leader(&self, accepts_writes: bool) -> bool {
        self.is_recorded_leader() && self.is_voter(self.server_id) && self.can_lead(accepts_writes)
    }

    pub(super) fn can_lead(&self, accepts_writes: bool) -> bool {
        self.state.can_lead(accepts_writes) && !self.has_diverged()
    }

    pub(super) fn has_diverged(&self) -> bool {
        self.catalog.certification().diverged_voters().is_some()
    }

    /// Whether the recorded leader is missing from the Raft history of this node's leadership. Its record must then remain
    /// as a sibling, which stops the group.
    pub(super) fn has_foreign_record(&self) -> bool {
        let head = self.state.leadership.as_ref().and_then(|leadership| leadership.head);
        let certification = self.catalog.certification();
        let Some((dot, recorded)) = certification.leader_dot().zip(certification.leader()) else { return false };
        head.is_none_or(|head| head.origin != dot.origin) && !recorded.voters.shares_sole_node(&self.state.voters)
    }

    /// Whether write sets that this node proposed before a quiesce began can still be committed. Once its leadership has
    /// ended, also by a restart, only the record of the next leader rules that out.
    pub(super) fn has_proposals_before_quiesce(&self, now_ms: u64) -> bool {
        let certification = self.catalog.certification();
        let is_quiesced = |id| self.catalog.schema().quiesced_until(Some(id), now_ms).is_some();
        match &self.state.leadership {
            Some(leadership) if self.is_recorded_leader() => leadership.proposals.has_marked(),
            _ => {
                certification.leader().is_some_and(|leader| leader.server_id == self.server_id)
                    && certification.keyspaces().iter().copied().any(is_quiesced)
            }
        }
    }

    /// The leader's record, if the catalog has another one and it can be proposed now.
    pub(super) fn due_record(&self) -> Option<Leader> {
        let leadership = self.state.leadership.as_ref().filter(|_| !self.has_diverged())?;
        let group = self.state.group.as_ref()?.id;
        let certification = self.catalog.certification();
        let is_recorded = self.is_recorded_leader();
        if is_recorded && certification.leader().is_some_and(|leader| leader.voters == self.state.voters) {
            return None;
        }
        let is_caught_up = is_recorded || leadership.head.is_none_or(|head| self.applied.includes(head));
        if !is_caught_up || !leadership.proposals.has_room() || certification.group() != Some(group) {
            return None;
        }
        Some(Leader { group, server_id: self.server_id, term: leadership.term, voters: self.state.voters.clone() })
    }
}
