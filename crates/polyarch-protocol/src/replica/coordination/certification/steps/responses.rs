//! Responses to the requests that wait for Raft.

use polyarch_crdt::{SessionToken, seeded_bug};
use polyarch_model::api::redis::Replies;
use polyarch_model::api::voter::ToVoter;
use polyarch_model::api::{Refusal, Response, Written};
use polyarch_model::storage::Storage;
use polyarch_redis::Reply;

use crate::api::forward::Work;
use crate::replica::coordination::certification::pending::{Outcome, Pending, Wait};
use crate::replica::coordination::routing::Queued;
use crate::replica::{Now, Replica};

impl<S: Storage> Replica<S> {
    pub(super) fn wait_for_raft(&mut self, pending: Pending) {
        if matches!(pending.wait, Wait::Commit { .. }) && seeded_bug("acknowledged-before-commit") {
            return self.finish(pending, &Outcome::Stands);
        }
        if pending.outcomes.is_some()
            && !matches!(pending.wait, Wait::Commit { .. })
            && seeded_bug("answer-before-basis")
        {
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
        self.coordination.certified_failures().note_decision(&result);
        let (tag, deadline_ms, mut seen) = (queued.tag, queued.deadline_ms, self.session_of(&queued.submission));
        let Ok(mut written) = result else { return self.answer(tag, result.map(Response::Written)) };
        seen.join(&SessionToken::from_bytes(&written.token).unwrap_or_default().seen);
        match (&queued.submission.work, written.dot) {
            // The client's next request to this node may name the keyspace.
            (Work::Certified { .. }, Some(dot)) => {
                let wait = Wait::Arrival(dot);
                self.wait_for_raft(Pending {
                    tag,
                    result: Ok(written),
                    outcomes: None,
                    seen,
                    concern: None,
                    deadline_ms,
                    wait,
                });
            }
            _ => {
                written.token = SessionToken { seen }.to_bytes().into();
                self.answer(tag, Ok(Response::Written(written)));
            }
        }
    }

    /// Responds to the requests whose wait has ended, and requests one confirmation for all that need a new one.
    pub(super) fn finish_pending(&mut self, now: Now) {
        let mut waiting = Vec::new();
        for pending in std::mem::take(&mut self.coordination.certifier.pending) {
            let overdue = (now.mono_ms >= pending.deadline_ms).then_some(Outcome::Overdue);
            match self.certification().outcome(&pending.wait).or(overdue) {
                Some(outcome) => self.finish(pending, &outcome),
                None => waiting.push(pending),
            }
        }
        self.coordination.certifier.pending = waiting;
        if let Some(leadership) = self.coordination.certifier.request_confirmation() {
            self.send_to_voter(ToVoter::Confirm { leadership });
        }
    }

    fn finish(&mut self, pending: Pending, outcome: &Outcome) {
        let Pending { tag, result, outcomes, mut seen, concern, deadline_ms, wait } = pending;
        let result = match (outcome, &wait) {
            (Outcome::Stands, _) | (Outcome::Overdue, Wait::Arrival(_)) => result,
            // Earlier write sets of the batch may be committed.
            (Outcome::Void, Wait::Commit { .. }) if outcomes.is_some() => Err(Refusal::Undecided),
            (Outcome::Void, _) => Err(Refusal::LeaderChanged),
            (Outcome::Overdue, Wait::Commit { .. }) => Err(Refusal::Undecided),
            (Outcome::Overdue, Wait::Voters(_)) => Err(Refusal::VoterChange("it did not finish in time".to_owned())),
            (Outcome::Overdue, _) => Err(self.no_quorum()),
        };
        self.coordination.certified_failures().note_decision(&result);
        let counters = &mut self.coordination.counters;
        counters.certified_commits += u64::from(result.is_ok() && matches!(wait, Wait::Commit { .. }));
        counters.certified_aborts += u64::from(matches!(result, Err(Refusal::Changed { .. })));
        let Ok(mut written) = result else { return self.answer_when_durable(tag, result.map(Response::Written)) };
        let basis = match wait {
            Wait::Commit { dot, .. } | Wait::Arrival(dot) => (!seeded_bug("acknowledged-before-commit")).then_some(dot),
            Wait::Confirmation { head, .. } | Wait::Basis { head, .. } => head,
            Wait::Voters(_) => self.catalog.certification().leader_dot(),
        };
        basis.into_iter().for_each(|dot| seen.reach(dot));
        written.token = SessionToken { seen }.to_bytes().into();
        if let Some(outcomes) = outcomes {
            let outcomes = outcomes.into_iter().map(|outcome| Reply::Value(Some(outcome))).collect();
            return self.answer_when_durable(tag, Ok(Response::Replies(Replies::new(outcomes, written))));
        }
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
        self.drop_certified_indexes();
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
