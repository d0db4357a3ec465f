//! The leader's execution of [batches](crate::api::batch).
//!
//! **Architecture Invariant:** the requests of a batch that take effect run in one step, and only if the leader has no
//! receipt of it. A later copy gets the outcomes in the receipts, and runs nothing.

use bytes::Bytes;
use polyarch_crdt::{Record, seeded_bug};
use polyarch_model::api::causes::{IdempotencyError, RequestError};
use polyarch_model::api::redis::{Commands, DatabaseId, Mode, Replies};
use polyarch_model::api::{Refusal, WireLayout, Written};
use polyarch_model::model::keyspace::RecordKey;
use polyarch_model::model::write_set::Change;
use polyarch_model::storage::Storage;

use crate::api::batch::{Batch, Ticket, WatchId};
use crate::replica::coordination::certification::databases::draft::{Draft, Part};
use crate::replica::coordination::certification::databases::receipts::Receipt;
use crate::replica::redis::{Decision, Effects, Watches};
use crate::replica::write::readable;
use crate::replica::write::receipts::key_ms;
use crate::replica::{Now, Replica, StreamId};

/// No further request of a batch runs after outcomes of this size. The next receipt may have to hold them all.
const OUTCOME_BYTES_MAX: usize = 256 << 10;

/// A batch while it runs.
struct Run {
    stream: StreamId,
    ticket: Option<Ticket>,
    outcomes: Vec<Bytes>,
    layout: WireLayout,
    /// The number of receipts, and of the outcomes in them.
    receipts: u16,
    recorded: usize,
    draft: Option<Draft>,
    /// See [`Batch::events_for`].
    events_for: Option<u32>,
    /// Whether a script was stopped. No other copy may run it again.
    has_stopped: bool,
}

impl<S: Storage> Replica<S> {
    /// Runs the first requests of a batch, and returns their outcomes. Returns `None` if the first has to run again later.
    pub(super) fn run_batch(
        &mut self,
        stream: StreamId,
        batch: &mut Batch,
        now: Now,
    ) -> Result<Option<Vec<Bytes>>, Refusal> {
        if let Some(ticket) = batch.ticket
            && let Some(outcomes) = self.recorded_outcomes(ticket, batch.is_repeat)?
        {
            self.coordination.counters.replayed_writes += 1;
            return Ok(Some(outcomes));
        }
        let Batch { ticket, events_for, .. } = *batch;
        let outcomes = Vec::new();
        let layout = WireLayout::of_level(self.catalog.schema().level());
        let mut run = Run {
            stream,
            ticket,
            outcomes,
            layout,
            receipts: 0,
            recorded: 0,
            draft: None,
            events_for,
            has_stopped: false,
        };
        self.with_leader_watches(|this, watches| {
            batch.ended_watches.drain(..).for_each(|id| watches.remove(id));
            this.run_requests(&mut run, &mut batch.requests, watches, now);
        });
        if run.outcomes.is_empty() {
            return Ok(None);
        }
        if run.has_stopped && run.recorded < run.outcomes.len() {
            // Without the receipt, as on a full disk, the client still gets the outcomes.
            let _ = self.propose_outcomes(&mut run, now);
        }
        // Otherwise a delayed earlier copy could still run, and for example pop a job that no client receives.
        if let Some(ticket) = batch.ticket.filter(|_| batch.is_repeat && run.receipts == 0)
            && !seeded_bug("idle-retry-leaves-no-receipt")
        {
            let (key, held) = self.held_receipt(ticket, 0)?;
            let receipt = Receipt { number: ticket.number, outcomes: Vec::new() };
            self.propose(now, |_, _| vec![receipt.change(&key, &held, None)])?;
        }
        Ok(Some(run.outcomes))
    }

    /// Proposes a receipt of the outcomes that have none.
    fn propose_outcomes(&mut self, run: &mut Run, now: Now) -> Result<(), Refusal> {
        let Some(ticket) = run.ticket else { return Ok(()) };
        let (key, held) = self.held_receipt(ticket, run.receipts)?;
        let receipt = Receipt { number: ticket.number, outcomes: run.outcomes[run.recorded..].to_vec() };
        self.propose(now, |_, _| vec![receipt.change(&key, &held, None)])?;
        run.receipts += 1;
        Ok(())
    }

    /// Calls `use_watches` with the leadership's watches, which no proposal aborts meanwhile.
    pub(super) fn with_leader_watches<T>(&mut self, use_watches: impl FnOnce(&mut Self, &mut Watches) -> T) -> T {
        let mut watches = self.coordination.leader_watches().map(std::mem::take).unwrap_or_default();
        let result = use_watches(self, &mut watches);
        if let Some(held) = self.coordination.leader_watches() {
            *held = watches;
        }
        result
    }

    /// The outcomes in the receipts of a batch, or `None` if it has none and may run.
    fn recorded_outcomes(&mut self, ticket: Ticket, is_repeat: bool) -> Result<Option<Vec<Bytes>>, Refusal> {
        // A sweep may have deleted only some of them.
        if key_ms(ticket.session) <= self.receipts().floor_ms()? {
            return Err(if is_repeat { Refusal::RetryTooLate } else { IdempotencyError::SessionEnded.into() });
        }
        let mut outcomes: Option<Vec<Bytes>> = None;
        for index in (0..u16::MAX).take_while(|_| !seeded_bug("retry-without-receipt")) {
            match Receipt::read(&self.held_receipt(ticket, index)?.1) {
                Some(receipt) if receipt.number == ticket.number => {
                    outcomes.get_or_insert_default().extend(receipt.outcomes);
                }
                // The sender no longer waits for this batch.
                Some(receipt) if receipt.number > ticket.number && !seeded_bug("outdated-batch-runs") => {
                    return Err(Refusal::RetryTooLate);
                }
                _ => break,
            }
        }
        Ok(outcomes)
    }

    fn held_receipt(&mut self, ticket: Ticket, index: u16) -> Result<(RecordKey, Record), Refusal> {
        let key = Receipt::key(ticket, index);
        self.staged().record(&key).map(|record| (key, record))
    }

    fn run_requests(
        &mut self,
        run: &mut Run,
        requests: &mut [(Commands, Option<WatchId>)],
        watches: &mut Watches,
        now: Now,
    ) {
        let mut bytes = 0;
        for (request, watch) in requests {
            if run.draft.as_ref().is_some_and(|draft| !draft.is_independent_of(request)) {
                self.propose_draft(run, watches, now);
            }
            if bytes >= OUTCOME_BYTES_MAX || !self.coordination.certifier.has_room() {
                break;
            }
            let result = self.run_request(run, request, *watch, watches, now);
            // The proposal refreshes the indexes for the requests in the draft.
            if run.draft.as_ref().is_none_or(|draft| draft.last_index() != run.outcomes.len()) {
                self.refresh_indexes(&[]);
            }
            let Some(result) = result.transpose() else { break };
            if let Some(id) = watch.filter(|_| request.mode == Mode::Watched) {
                watches.remove(id);
            }
            run.has_stopped |= matches!(result, Err(Refusal::ScriptStopped(_)));
            let outcome = result.unwrap_or_else(|refusal| rejection(refusal, run.layout));
            bytes += outcome.len();
            run.outcomes.push(outcome);
        }
        self.propose_draft(run, watches, now);
    }

    /// Returns the outcome, or `None` if the request has to run again later.
    #[deny(clippy::wildcard_enum_match_arm)]
    fn run_request(
        &mut self,
        run: &mut Run,
        request: &mut Commands,
        watch: Option<WatchId>,
        watches: &mut Watches,
        now: Now,
    ) -> Result<Option<Bytes>, Refusal> {
        if !self.check_time(request, now)? {
            return Ok(None);
        }
        let time_ms = self.leader_time_ms();
        let no_replies = Replies::new(Vec::new(), unwritten());
        match request.mode {
            Mode::Watch | Mode::WatchMore | Mode::Unwatch => {
                watch.map_or(Ok(()), |id| self.watch_keys(watches, id, request, time_ms))?;
                return Ok(Some(outcome(no_replies, run.layout)));
            }
            // A watch that began under another leader is unknown here.
            Mode::Watched if !watch.is_some_and(|id| self.is_watch_intact(watches, id, time_ms)) => {
                return Ok(Some(outcome(no_replies.with_aborted(true), run.layout)));
            }
            Mode::Single | Mode::Transaction | Mode::Watched => {}
            _ => return Err(RequestError::Unsupported.into()),
        }
        let outcome = match self.decide_commands(run.stream, request, run.events_for.is_some(), now)? {
            Decision::Later => return Ok(None),
            Decision::After(deletes) if run.draft.is_none() => return self.propose(now, |_, _| deletes).map(|_| None),
            Decision::After(_) => None,
            Decision::Run(effects) => self.add_to_draft(run, request, effects, watches, now)?,
        };
        if outcome.is_some() {
            return Ok(outcome);
        }
        // It needs a write set of its own. Its changes can contain the dot of the draft, so it runs again.
        self.propose_draft(run, watches, now);
        self.run_request(run, request, watch, watches, now)
    }

    /// Returns the outcome of a request, or `None` if its changes do not fit the draft.
    fn add_to_draft(
        &mut self,
        run: &mut Run,
        request: &Commands,
        Effects { values, changes, modified, events }: Effects,
        watches: &mut Watches,
        now: Now,
    ) -> Result<Option<Bytes>, Refusal> {
        if changes.is_empty() && events.as_ref().is_none_or(Vec::is_empty) {
            // It may have created a key and deleted it again.
            abort_watches(watches, &modified);
            return Ok(Some(outcome(request.replies(values, unwritten()), run.layout)));
        }
        // The other requests in the draft must not fail with this one.
        readable::check_changes(&changes)?;
        let hlc = match &run.draft {
            Some(draft) => draft.hlc,
            None => self.writes.next_timestamp(now),
        };
        let written = Written { dot: Some(self.next_certified_dot()), hlc: Some(hlc), ..unwritten() };
        let own = outcome(request.replies(values, written), run.layout);
        let part = Part { index: run.outcomes.len(), changes, modified, events };
        if let Some(draft) = &mut run.draft {
            return Ok(draft.add(request, part, own.len()).then_some(own));
        }
        run.draft = Some(Draft::new(hlc, request, part, own.len(), self.redis_limits().write_set_bytes_max));
        Ok(Some(own))
    }

    /// Proposes the draft, if there is one. If that fails, the error becomes the outcome of its requests.
    fn propose_draft(&mut self, run: &mut Run, watches: &mut Watches, now: Now) {
        let Some(mut draft) = run.draft.take() else { return };
        match self.propose_with_receipt(run, &mut draft, now) {
            Ok(()) => draft.parts.iter().for_each(|part| abort_watches(watches, &part.modified)),
            Err(refusal) => {
                let outcome = rejection(refusal, run.layout);
                draft.parts.iter().for_each(|part| run.outcomes[part.index] = outcome.clone());
                self.refresh_indexes(&[]);
            }
        }
    }

    fn propose_with_receipt(&mut self, run: &mut Run, draft: &mut Draft, now: Now) -> Result<(), Refusal> {
        let mut changes: Vec<Change> = draft.parts.iter_mut().flat_map(|part| part.changes.drain(..)).collect();
        let last = draft.last_index();
        // The changes of a read only record expiries, so it can run again.
        let ticket = run.ticket.filter(|_| draft.writes);
        if let Some(ticket) = ticket {
            let (key, held) = self.held_receipt(ticket, run.receipts)?;
            let first = if seeded_bug("receipt-omits-earlier-replies") { draft.parts[0].index } else { run.recorded };
            let receipt = Receipt { number: ticket.number, outcomes: run.outcomes[first..=last].to_vec() };
            changes.push(receipt.change(&key, &held, run.events_for.zip(draft.take_events())));
        }
        self.propose_at(draft.hlc, now, |_, _| changes)?;
        if ticket.is_some() {
            run.receipts += 1;
            run.recorded = last + 1;
        }
        Ok(())
    }
}

fn abort_watches(watches: &mut Watches, modified: &[(DatabaseId, Vec<Bytes>)]) {
    if !seeded_bug("watch-not-aborted") {
        modified.iter().for_each(|(database, keys)| watches.note_modified(*database, keys));
    }
}

fn rejection(refusal: Refusal, layout: WireLayout) -> Bytes {
    layout.encode(&Err::<Replies, _>(layout.readable(refusal)))
}

fn outcome(replies: Replies, layout: WireLayout) -> Bytes {
    layout.encode(&Ok::<_, Refusal>(replies))
}

/// The response to the batch has the token.
fn unwritten() -> Written {
    Written { dot: None, hlc: None, token: Bytes::new() }
}
