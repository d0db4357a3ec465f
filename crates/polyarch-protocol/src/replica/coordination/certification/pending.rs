//! Requests that are decided, and what their responses wait for.

use std::collections::BTreeSet;

use bytes::Bytes;
use polyarch_crdt::{AppliedSet, Dot};
use polyarch_model::api::commit::WriteConcern;
use polyarch_model::api::{Refusal, Written};

use super::{Certification, Certifier};
use crate::replica::Requester;

/// A request that is decided.
#[derive(Debug)]
pub(super) struct Pending {
    pub(super) tag: Requester,
    pub(super) result: Result<Written, Refusal>,
    /// For a batch, the outcomes of the requests that have run.
    pub(super) outcomes: Option<Vec<Bytes>>,
    /// The client's session. A certified write set does not imply it, so the response's token repeats it.
    pub(super) seen: AppliedSet,
    pub(super) concern: Option<WriteConcern>,
    pub(super) deadline_ms: u64,
    pub(super) wait: Wait,
}

/// What a response waits for.
#[derive(Debug)]
pub(super) enum Wait {
    /// The commit of the request's own write set.
    Commit { dot: Dot, leadership: u64 },
    /// A majority's confirmation of the leadership, for a request that wrote nothing. It was decided after `head`.
    Confirmation { head: Option<Dot>, leadership: u64, is_requested: bool },
    /// The commit of the proposals on which a confirmed decision was based.
    Basis { head: Option<Dot>, leadership: u64 },
    /// The arrival of a schema change that the leader has committed.
    Arrival(Dot),
    /// A leader's record with these voters.
    Voters(BTreeSet<u32>),
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    Stands,
    /// The decision was based on proposals that may never be committed, or its own proposal never will be.
    Void,
    Overdue,
}

impl Certifier {
    pub(in crate::replica::coordination) fn postpone(&mut self, ms: u64) {
        self.pending.iter_mut().for_each(|pending| pending.deadline_ms += ms);
    }

    pub(super) fn take_confirmation(&mut self, confirmed: u64, last: Option<Dot>) {
        let Some(leadership) = self.leadership.as_mut().filter(|leadership| leadership.id == confirmed) else {
            return;
        };
        leadership.is_confirming = false;
        self.progress.note_confirmation();
        for pending in &mut self.pending {
            if let Wait::Confirmation { head, leadership, is_requested: true } = pending.wait
                && leadership == confirmed
            {
                // Other voters may have applied it before this replica.
                last.into_iter().for_each(|last| pending.seen.reach(last));
                pending.wait = Wait::Basis { head, leadership };
            }
        }
    }

    /// The leadership to confirm, once for all requests that need a new confirmation.
    pub(super) fn request_confirmation(&mut self) -> Option<u64> {
        let leadership = self.leadership.as_mut().filter(|leadership| !leadership.is_confirming)?;
        for pending in &mut self.pending {
            if let Wait::Confirmation { is_requested, .. } = &mut pending.wait {
                *is_requested = true;
                leadership.is_confirming = true;
            }
        }
        leadership.is_confirming.then_some(leadership.id)
    }
}

impl Certification<'_> {
    pub(super) fn outcome(&self, wait: &Wait) -> Option<Outcome> {
        let (applied, certification) = (self.applied, self.catalog.certification());
        let has_ended = |id: u64| self.state.leadership.as_ref().is_none_or(|held| held.id != id);
        match wait {
            Wait::Commit { dot, .. } | Wait::Arrival(dot) if applied.includes(*dot) => Some(Outcome::Stands),
            // The record of the next leader depends on every write set that was committed before it.
            Wait::Commit { dot, leadership } => {
                let is_succeeded = certification.leader_dot().is_some_and(|next| next.origin != dot.origin);
                (has_ended(*leadership) && is_succeeded).then_some(Outcome::Void)
            }
            Wait::Basis { head, .. } if head.is_none_or(|head| applied.includes(head)) => Some(Outcome::Stands),
            Wait::Confirmation { leadership, .. } | Wait::Basis { leadership, .. } => {
                has_ended(*leadership).then_some(Outcome::Void)
            }
            Wait::Arrival(_) => None,
            Wait::Voters(voters) => {
                let recorded = certification.leader().map(|leader| &leader.voters);
                recorded
                    .is_some_and(|held| held.voters == *voters && held.learners.is_empty())
                    .then_some(Outcome::Stands)
            }
        }
    }
}
