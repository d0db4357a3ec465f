//! The sending end of [batches](crate::api::batch).
//!
//! A Redis client has no idempotency key, and a pop with an unknown outcome is a lost job. Its node therefore sends a batch
//! again, to whichever member leads, and accepts only the response to the latest copy. A stream has one open batch.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use bytes::Bytes;
use polyarch_crdt::{AppliedSet, SessionToken, seeded_bug};
use polyarch_model::api::WireLayout;
use polyarch_model::api::redis::{Commands, Mode, Replies};
use polyarch_model::api::{Refusal, RefusalOutcome, Response, Written};
use polyarch_redis::Reply;

use super::flight::of_leader;
use super::streams::{Queued, Rejections};
use super::{Router, Routing};
use crate::api::batch::{Batch, Ticket, WatchId};
use crate::api::forward::{self, ForwardedResults, Work};
use crate::replica::write::receipts::key_ms;
use crate::replica::{Now, Requester, StreamId};

/// How long a batch may take, so that it outlasts two elections. The wait behind earlier requests does not count.
const BATCH_MS: u64 = 10_000;
/// The longest that the leader works on one copy. If the response is lost, there is time for another.
const COPY_MS_MAX: u64 = 5_000;
/// How long a copy waits at a member that cannot run it. Only its sender knows whether the client still waits.
const COPY_WAIT_MS: u32 = 100;
/// The least time between a rejection and the next copy.
const RETRY_MS: u64 = 20;
/// A session ends when the wall clock is this far past its time, which is long before its receipts are swept.
const SESSION_MS: u64 = 60_000;
/// The most ended watches that wait for a batch. The leader evicts old watches when it has too many.
const ENDED_WATCHES_MAX: usize = 1_024;

/// What the batches of all connections share.
#[derive(Debug, Default)]
pub(super) struct Batches {
    session: Option<u128>,
    /// The floor of the receipts when a leader last rejected a session. A new session is above it, whatever the clock.
    floor_ms: u64,
    slots: u32,
    free_slots: Vec<u32>,
    /// The watches of keys in certified databases, by connection.
    watches: BTreeMap<u64, WatchId>,
    ended_watches: Vec<WatchId>,
    /// The responses of this node to its own copies, with the ids of their flights.
    pub(super) own_results: Vec<(u64, ForwardedResults)>,
}

/// Requests that have no outcome yet.
#[derive(Debug)]
pub(super) struct OpenBatch {
    requests: Vec<(Queued, Option<WatchId>)>,
    ticket: Ticket,
    /// Whether a copy may have run, or may still run.
    is_uncertain: bool,
    /// Whether the latest copy has no response.
    is_unanswered: bool,
    retry_ms: u64,
    deadline_ms: u64,
    has_copy: bool,
    /// Whether it gets no second copy, and does not wait for a leader.
    is_impatient: bool,
    /// Whether this node requests key events.
    pub(super) records_events: bool,
}

type Responses = Vec<(Requester, Result<Response, Refusal>)>;

/// What a response means for a batch.
pub(super) enum Arrival {
    /// The first requests have these responses.
    Answered(Responses),
    Retry,
    /// The leader rejects the session, and no copy has run or can still run.
    SessionRejected,
    Failed(Refusal),
}

impl Batches {
    pub(super) fn has_watch(&self, connection: u64) -> bool {
        self.watches.contains_key(&connection)
    }

    pub(super) fn end_watch(&mut self, connection: u64) {
        if let Some(id) = self.watches.remove(&connection).filter(|_| self.ended_watches.len() < ENDED_WATCHES_MAX) {
            self.ended_watches.push(id);
        }
    }

    /// Ends a batch whose requests all have their responses.
    pub(super) fn close(&mut self, batch: &OpenBatch) {
        self.free_slots.push(batch.ticket.slot);
    }

    /// Ends a batch without outcomes. `refusal` is for the requests that certainly had no effect.
    pub(super) fn give_up(&mut self, batch: OpenBatch, refusal: &Refusal) -> Rejections {
        self.close(&batch);
        let may_have_run = batch.is_uncertain || batch.is_unanswered;
        let error = |queued: &Queued| {
            if may_have_run && commands_of(queued).writes() { Refusal::Undecided } else { refusal.clone() }
        };
        batch.requests.into_iter().map(|(queued, _)| (queued.tag, error(&queued))).collect()
    }

    pub(super) fn validate(&self, open_batches: usize) -> Result<(), &'static str> {
        if self.free_slots.len() + open_batches != self.slots as usize {
            return Err("a slot is neither free nor used by a batch");
        }
        Ok(())
    }
}

impl OpenBatch {
    pub(super) fn is_empty(&self) -> bool {
        self.requests.is_empty()
    }

    pub(super) fn postpone(&mut self, ms: u64) {
        self.deadline_ms += ms;
    }

    /// Returns the time that the leader has for the next copy, or `None` if the batch has had its time.
    pub(super) fn time_left_ms(&self, now: Now) -> Option<u64> {
        let remaining_ms = self.deadline_ms.checked_sub(now.mono_ms).filter(|remaining_ms| *remaining_ms > 0)?;
        Some((remaining_ms - remaining_ms / 5).min(COPY_MS_MAX))
    }

    /// Whether it ends now because its retries were stopped.
    pub(super) fn is_abandoned(&self, has_leader: bool) -> bool {
        self.is_impatient && (self.has_copy || !has_leader)
    }

    pub(super) fn is_due(&self, now: Now) -> bool {
        now.mono_ms >= self.retry_ms
    }

    /// Records that the leader could not read the latest copy. That copy does not count as an attempt.
    pub(super) fn recall_copy(&mut self) {
        self.is_unanswered = false;
        self.has_copy = self.is_uncertain;
    }

    /// Takes the response to the latest copy, which is `None` if it is malformed. `session_of` returns what the client of a
    /// request had seen before.
    pub(super) fn arrive(
        &mut self,
        results: Option<ForwardedResults>,
        session_of: impl Fn(&Queued) -> AppliedSet,
        now: Now,
    ) -> Arrival {
        self.is_unanswered = false;
        match outcomes_of(results).and_then(|(token, outcomes)| self.answer(&token, outcomes, session_of)) {
            Ok(responses) => Arrival::Answered(responses),
            Err(Refusal::IdempotencyUnavailable(_)) if !self.is_uncertain && !seeded_bug("session-not-replaced") => {
                self.retry_ms = now.mono_ms + RETRY_MS;
                Arrival::SessionRejected
            }
            Err(refusal) if refusal.outcome() == RefusalOutcome::NoEffect && !refusal.is_retryable() => {
                Arrival::Failed(refusal)
            }
            Err(refusal) => {
                self.is_uncertain |= refusal.outcome() != RefusalOutcome::NoEffect;
                self.retry_ms = now.mono_ms + RETRY_MS;
                Arrival::Retry
            }
        }
    }

    fn answer(
        &mut self,
        token: &SessionToken,
        outcomes: Vec<Result<Replies, Refusal>>,
        session_of: impl Fn(&Queued) -> AppliedSet,
    ) -> Result<Responses, Refusal> {
        if outcomes.len() > self.requests.len() {
            return Err(Refusal::Undecided);
        }
        let answered = self.requests.drain(..outcomes.len()).zip(outcomes);
        let responses = answered.map(|((queued, _), outcome)| {
            let response = outcome.map(|Replies { replies, is_aborted, written, .. }| {
                // A certified write set does not imply the client's session.
                let mut seen = session_of(&queued);
                seen.join(&token.seen);
                let written = Written { token: SessionToken { seen }.to_bytes().into(), ..written };
                Response::Replies(commands_of(&queued).forwarded_replies(replies, written).with_aborted(is_aborted))
            });
            (queued.tag, response)
        });
        Ok(responses.collect())
    }
}

impl Routing {
    pub(super) fn stop_retries(&mut self, id: StreamId) {
        if let Some(batch) = self.streams.get_mut(&id).and_then(|stream| stream.batch.as_mut()) {
            batch.is_impatient = true;
        }
    }

    /// The stream whose batch awaits the response with this id.
    pub(super) fn stream_of_batch(&self, from: u32, id: u64) -> Option<StreamId> {
        let mut streams = self.streams.iter().filter(|(_, stream)| stream.batch.is_some());
        let awaiting = streams
            .find(|(_, stream)| stream.flight.as_ref().is_some_and(|flight| (flight.to, flight.id) == (from, id)));
        awaiting.map(|(stream, _)| *stream)
    }
}

impl Router<'_> {
    /// A batch without requests.
    pub(super) fn new_batch(&mut self, now: Now) -> OpenBatch {
        let batches = &mut self.state.batches;
        let slot = batches.free_slots.pop().unwrap_or(batches.slots);
        batches.slots = batches.slots.max(slot + 1);
        let ticket = self.ticket(slot, now);
        OpenBatch {
            requests: Vec::new(),
            ticket,
            is_uncertain: false,
            is_unanswered: false,
            retry_ms: 0,
            deadline_ms: now.mono_ms + BATCH_MS,
            has_copy: false,
            is_impatient: false,
            records_events: false,
        }
    }

    /// Appends a client's request to a batch of which no copy was sent.
    pub(super) fn add_to_batch(&mut self, batch: &mut OpenBatch, queued: Queued, now: Now) {
        let watch = match (queued.tag, commands_of(&queued).mode) {
            (Requester::Client(tag), Mode::Watch) => {
                let id = self.unique_id(now.wall_ms);
                self.state.batches.watches.insert(tag.connection, id);
                Some(id)
            }
            (Requester::Client(tag), Mode::WatchMore) => self.state.batches.watches.get(&tag.connection).copied(),
            (Requester::Client(tag), Mode::Watched) => self.state.batches.watches.remove(&tag.connection),
            _ => None,
        };
        batch.requests.push((queued, watch));
    }

    /// Makes the requests that the leader did not run a new batch. No copy of the old one can run any more.
    pub(super) fn renew_batch(&mut self, batch: &mut OpenBatch, now: Now) {
        batch.ticket = self.ticket(batch.ticket.slot, now);
        batch.is_uncertain = false;
        batch.has_copy = false;
        batch.deadline_ms = now.mono_ms + BATCH_MS;
    }

    /// Moves a batch whose session was rejected to a new session above the floor.
    pub(super) fn replace_session(&mut self, batch: &mut OpenBatch, floor_ms: u64, now: Now) {
        let batches = &mut self.state.batches;
        batches.session.take_if(|session| *session == batch.ticket.session);
        batches.floor_ms = floor_ms;
        batch.ticket = self.ticket(batch.ticket.slot, now);
        batch.has_copy = false;
    }

    /// Encodes the next copy of a batch as the only request of a forwarded group. It omits the texts of scripts that the
    /// member `abbreviates_for` has got before.
    pub(super) fn next_copy(&mut self, batch: &mut OpenBatch, timeout_ms: u64, abbreviates_for: Option<u32>) -> Bytes {
        batch.is_uncertain |= std::mem::replace(&mut batch.is_unanswered, true);
        batch.has_copy = true;
        let mut requests: Vec<_> =
            batch.requests.iter().map(|(queued, watch)| (commands_of(queued).clone(), *watch)).collect();
        if let Some(to) = abbreviates_for {
            requests.iter_mut().for_each(|(request, _)| self.state.script_texts.abbreviate(request, to));
        }
        // A late copy of a `WATCH` would revive a watch that was aborted.
        let has_effects = requests.iter().any(|(request, _)| request.writes() || request.uses_watch());
        let copy = Batch {
            ticket: has_effects.then_some(batch.ticket),
            is_repeat: batch.is_uncertain,
            requests,
            ended_watches: std::mem::take(&mut self.state.batches.ended_watches),
            events_for: None,
        };
        let request = ("", timeout_ms as u32, COPY_WAIT_MS, Work::Batch(copy));
        let layout = WireLayout::of_level(self.catalog.schema().level());
        if batch.records_events { layout.encode(&(request, self.config.server_id)) } else { layout.encode(&request) }
    }

    fn ticket(&mut self, slot: u32, now: Now) -> Ticket {
        let Batches { session, floor_ms, .. } = self.state.batches;
        let current = session.filter(|session| now.wall_ms < key_ms(*session) + SESSION_MS);
        let session = current.unwrap_or_else(|| self.unique_id(now.wall_ms.max(floor_ms.saturating_add(1))));
        self.state.batches.session = Some(session);
        Ticket { session, slot, number: self.ids.next() }
    }

    /// The time in the upper 48 bits, as in a UUIDv7, and 80 bits that no other id of any process has.
    fn unique_id(&mut self, time_ms: u64) -> u128 {
        let hash = blake3::hash(&forward::encode(&(self.config.server_id, self.config.boot_id, self.ids.next())));
        let random = u128::from_le_bytes(*hash.as_bytes().first_chunk().expect("a BLAKE3 hash has 32 bytes"));
        (u128::from(time_ms) << 80) | (random >> 48)
    }
}

pub(super) fn commands_of(queued: &Queued) -> &Commands {
    match &queued.submission.work {
        Work::Commands(request) => request,
        _ => unreachable!("only Redis commands are routed into batches"),
    }
}

/// The token and the outcomes in the leader's response.
fn outcomes_of(results: Option<ForwardedResults>) -> Result<(SessionToken, Vec<Result<Replies, Refusal>>), Refusal> {
    let ForwardedResults { mut results, mut replies, .. } = results.ok_or(Refusal::Undecided)?;
    let written = results.pop().ok_or(Refusal::Undecided)?.map_err(of_leader)?;
    let token = SessionToken::from_bytes(&written.token).map_err(|_| Refusal::Undecided)?;
    let decode = |reply| match reply {
        Reply::Value(Some(outcome)) => forward::decode_any_layout(&outcome),
        _ => None,
    };
    let outcomes = replies.pop().and_then(|last| last.replies.into_iter().map(decode).collect());
    Ok((token, outcomes.ok_or(Refusal::Undecided)?))
}
