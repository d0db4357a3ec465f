//! Responses that wait for Raft.

use std::collections::BTreeSet;

use polyarch_crdt::{AppliedSet, Dot, SessionToken, seeded_bug};

use crate::api::commit::WriteConcern;
use crate::api::forward::Work;
use crate::api::voter::ToVoter;
use crate::api::{Refusal, Response, Written};
use crate::replica::coordination::routing::Queued;
use crate::replica::{Now, Replica, Requester};
use crate::storage::Storage;

/// A request that is decided.
#[derive(Debug)]
pub(super) struct Pending {
    pub(super) tag: Requester,
    pub(super) result: Result<Written, Refusal>,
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

enum Outcome {
    Stands,
    /// The decision was based on proposals that may never be committed, or its own proposal never will be.
    Void,
    Overdue,
}

impl<S: Storage> Replica<S> {
    pub(super) fn wait_for_raft(&mut self, pending: Pending) {
        if matches!(pending.wait, Wait::Commit { .. }) && seeded_bug("acknowledged-before-commit") {
            return self.finish(pending, &Outcome::Stands);
        }
        // A commit arrives later in any case, and wakes the certifier then.
        if !matches!(pending.wait, Wait::Commit { .. }) {
            self.wake_certifier();
        }
        self.coordination.certifier.pending.push(pending);
        self.ticks.note_activity();
    }

    /// Responds with the result that the leader returned for a forwarded request.
    pub(in crate::replica::coordination) fn pass_on_decision(
        &mut self,
        queued: &Queued,
        result: Result<Written, Refusal>,
    ) {
        let (tag, deadline_ms, mut seen) = (queued.tag, queued.deadline_ms, self.session_of(&queued.submission));
        let Ok(mut written) = result else { return self.answer(tag, result.map(Response::Written)) };
        seen.join(&SessionToken::from_bytes(&written.token).unwrap_or_default().seen);
        match (&queued.submission.work, written.dot) {
            // The client's next request to this node may name the keyspace.
            (Work::Certified { .. }, Some(dot)) => {
                let wait = Wait::Arrival(dot);
                self.wait_for_raft(Pending { tag, result: Ok(written), seen, concern: None, deadline_ms, wait });
            }
            _ => {
                written.token = SessionToken { seen }.to_bytes().into();
                self.answer(tag, Ok(Response::Written(written)));
            }
        }
    }

    pub(super) fn take_confirmation(&mut self, confirmed: u64, last: Option<Dot>) {
        let certifier = &mut self.coordination.certifier;
        let Some(leadership) = certifier.leadership.as_mut().filter(|leadership| leadership.id == confirmed) else {
            return;
        };
        leadership.is_confirming = false;
        for pending in &mut certifier.pending {
            if let Wait::Confirmation { head, leadership, is_requested: true } = pending.wait
                && leadership == confirmed
            {
                // Other voters may have applied it before this replica.
                last.into_iter().for_each(|last| pending.seen.reach(last));
                pending.wait = Wait::Basis { head, leadership };
            }
        }
    }

    /// Responds to the requests whose wait has ended, and requests one confirmation for all that need a new one.
    pub(super) fn finish_pending(&mut self, now: Now) {
        let mut waiting = Vec::new();
        for pending in std::mem::take(&mut self.coordination.certifier.pending) {
            match self.outcome(&pending.wait).or((now.mono_ms >= pending.deadline_ms).then_some(Outcome::Overdue)) {
                Some(outcome) => self.finish(pending, &outcome),
                None => waiting.push(pending),
            }
        }
        let certifier = &mut self.coordination.certifier;
        certifier.pending = waiting;
        let Some(leadership) = certifier.leadership.as_mut().filter(|leadership| !leadership.is_confirming) else {
            return;
        };
        for pending in &mut certifier.pending {
            if let Wait::Confirmation { is_requested, .. } = &mut pending.wait {
                (*is_requested, leadership.is_confirming) = (true, true);
            }
        }
        if leadership.is_confirming {
            let leadership = leadership.id;
            self.send_to_voter(ToVoter::Confirm { leadership });
        }
    }

    fn outcome(&self, wait: &Wait) -> Option<Outcome> {
        let (applied, certification) = (self.frontier.heads.applied(), self.catalog.certification());
        let has_ended = |id: u64| self.coordination.certifier.leadership.as_ref().is_none_or(|held| held.id != id);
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

    fn finish(&mut self, pending: Pending, outcome: &Outcome) {
        let Pending { tag, result, mut seen, concern, deadline_ms, wait } = pending;
        let result = match (outcome, &wait) {
            (Outcome::Stands, _) | (Outcome::Overdue, Wait::Arrival(_)) => result,
            (Outcome::Void, _) => Err(Refusal::LeaderChanged),
            (Outcome::Overdue, Wait::Commit { .. }) => Err(Refusal::Undecided),
            (Outcome::Overdue, Wait::Voters(_)) => Err(Refusal::VoterChange("it did not finish in time".to_owned())),
            (Outcome::Overdue, _) => Err(self.no_quorum()),
        };
        let counters = &mut self.coordination.counters;
        counters.certified_commits += u64::from(result.is_ok() && matches!(wait, Wait::Commit { .. }));
        counters.certified_aborts += u64::from(matches!(result, Err(Refusal::Changed { .. })));
        let Ok(mut written) = result else { return self.answer_when_durable(tag, result.map(Response::Written)) };
        let basis = match wait {
            Wait::Commit { dot, .. } | Wait::Arrival(dot) => {
                Some(dot).filter(|_| !seeded_bug("acknowledged-before-commit"))
            }
            Wait::Confirmation { head, .. } | Wait::Basis { head, .. } => head,
            Wait::Voters(_) => self.catalog.certification().leader_dot(),
        };
        basis.into_iter().for_each(|dot| seen.reach(dot));
        written.token = SessionToken { seen }.to_bytes().into();
        let gtid = written.dot;
        match concern {
            Some(concern) => self.await_concern(tag, Response::Written(written), gtid, concern, deadline_ms),
            None => self.answer_when_durable(tag, Ok(Response::Written(written))),
        }
    }

    pub(super) fn fail_voter_changes(&mut self, reason: &str) {
        let pending = &mut self.coordination.certifier.pending;
        let changes: Vec<_> = pending.extract_if(.., |pending| matches!(pending.wait, Wait::Voters(_))).collect();
        changes.into_iter().for_each(|change| self.answer(change.tag, Err(Refusal::VoterChange(reason.to_owned()))));
    }

    /// Responds to every waiting request. `refusal` is for those that certainly had no effect.
    pub(in crate::replica::coordination) fn abandon_certifier(&mut self, refusal: &Refusal) {
        let certifier = &mut self.coordination.certifier;
        (certifier.leadership, certifier.start) = (None, None);
        for pending in std::mem::take(&mut certifier.pending) {
            match pending.wait {
                Wait::Confirmation { .. } | Wait::Basis { .. } => self.answer(pending.tag, Err(refusal.clone())),
                _ => self.finish(pending, &Outcome::Overdue),
            }
        }
    }
}
