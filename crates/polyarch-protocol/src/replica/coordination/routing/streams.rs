//! Requests that wait: for their owner, for confirmation, or for earlier requests of their connection.
//!
//! A connection has a *stream* only while one of its requests waits. The stream runs its requests in order, and has at most
//! one group of them at another member, so pipelined writes keep their order. A group that another member forwarded to
//! this node is a stream too.
//!
//! A *group* consists of consecutive requests for one owner. A request that waits also delays the later requests of its
//! connection. Later reads on the connection wait until the entry node has applied the owner's write.

use std::collections::VecDeque;

use polyarch_crdt::AppliedSet;
use polyarch_model::api::Refusal;

use super::Routing;
use super::batches::OpenBatch;
use super::budget::Reservation;
use super::flight::Flight;
use crate::api::forward::Submission;
use crate::replica::{Now, RequestTag, Requester, StreamId};

/// How long a request without a timeout of its own may wait.
const DEFAULT_TIMEOUT_MS: u32 = 5_000;

/// Requests that have ended with an error, in the order of their responses.
pub(super) type Rejections = Vec<(Requester, Refusal)>;

#[derive(Debug, Default)]
pub(super) struct Stream {
    pub(super) queue: VecDeque<Queued>,
    /// The group that is at another member.
    pub(super) flight: Option<Flight>,
    /// The requests for certified databases that precede the queue. A copy of them is a flight without requests.
    pub(super) batch: Option<OpenBatch>,
    /// What this node must apply before the next request.
    pub(super) awaited: Option<AppliedSet>,
    /// Whether its next message has the texts of all its scripts, because a recipient was missing one.
    pub(super) needs_texts: bool,
}

/// A request in a stream.
#[derive(Debug)]
pub(in crate::replica::coordination) struct Queued {
    pub(in crate::replica::coordination) tag: Requester,
    pub(in crate::replica::coordination) submission: Submission,
    /// Until when it waits for an unreachable owner.
    pub(in crate::replica::coordination) reach_until_ms: u64,
    /// Until when it waits for anything else.
    pub(in crate::replica::coordination) deadline_ms: u64,
    /// How much later stalls have made that deadline.
    pub(in crate::replica::coordination) postponed_ms: u64,
    /// `None` until it has to wait.
    reservation: Option<Reservation>,
}

impl Queued {
    pub(super) fn new(tag: Requester, submission: Submission, reach_until_ms: u64, deadline_ms: u64) -> Self {
        Self { tag, submission, reach_until_ms, deadline_ms, postponed_ms: 0, reservation: None }
    }

    pub(super) fn postpone(&mut self, ms: u64) {
        self.deadline_ms += ms;
        self.postponed_ms += ms;
    }

    /// A request that a client of this node has just sent.
    pub(in crate::replica::coordination) fn of_client(tag: RequestTag, submission: Submission, now: Now) -> Self {
        let timeout_ms = match submission.work.timeout_ms() {
            0 if submission.work.concern().is_none() => submission.wait_ms.max(DEFAULT_TIMEOUT_MS),
            timeout_ms => timeout_ms,
        };
        let reach_until_ms = now.mono_ms + u64::from(submission.wait_ms.min(timeout_ms));
        Self::new(tag.into(), submission, reach_until_ms, now.mono_ms + u64::from(timeout_ms))
    }
}

impl Stream {
    /// The write sets that the next request still waits for.
    pub(super) fn missing(&mut self, applied: &AppliedSet) -> Option<&AppliedSet> {
        self.awaited.take_if(|awaited| applied.includes_all(awaited));
        self.awaited.as_ref()
    }

    fn is_finished(&self) -> bool {
        self.flight.is_none() && self.batch.is_none() && self.queue.is_empty()
    }

    /// Checks only the ends of the queue, so that the time does not grow with its length.
    pub(super) fn validate(&self, id: StreamId) -> Result<(), &'static str> {
        if self.is_finished() {
            return Err("a stream without requests is kept");
        }
        if self.queue.front().into_iter().chain(self.queue.back()).any(|queued| queued.tag.stream() != id) {
            return Err("a request waits in the stream of another connection");
        }
        if self.queue.len() > 1 && self.queue.back().is_some_and(|last| last.reservation.is_none()) {
            return Err("a request waits for an earlier one without reserved memory");
        }
        if self.flight.is_some() && matches!(id, StreamId::Group(_)) {
            return Err("a forwarded request was forwarded again");
        }
        Ok(())
    }
}

impl Routing {
    /// Appends a request to its stream. Returns whether it is the only one in the queue.
    pub(super) fn enqueue(&mut self, mut queued: Queued) -> Result<bool, Refusal> {
        let id = queued.tag.stream();
        if self.streams.contains_key(&id) && !self.admit(&mut queued) {
            return Err(Refusal::Busy);
        }
        let stream = self.streams.entry(id).or_default();
        stream.queue.push_back(queued);
        Ok(stream.queue.len() == 1)
    }

    /// Reserves memory for a request that has to wait. Returns false if too many are waiting.
    pub(super) fn admit(&self, queued: &mut Queued) -> bool {
        queued.reservation = queued.reservation.take().or_else(|| self.budget.reserve(&queued.submission));
        queued.reservation.is_some()
    }

    /// Moves the deadlines of all waiting requests.
    pub(in crate::replica::coordination) fn postpone(&mut self, ms: u64) {
        for stream in self.streams.values_mut() {
            stream.queue.iter_mut().for_each(|queued| queued.postpone(ms));
            stream.flight.iter_mut().for_each(|flight| flight.postpone(ms));
            stream.batch.iter_mut().for_each(|batch| batch.postpone(ms));
        }
    }

    /// The streams to advance, now that this node has received this many write sets.
    pub(super) fn due_streams(&mut self, received: u64) -> Vec<StreamId> {
        if self.checked_at.replace(received) == Some(received) {
            return Vec::new();
        }
        self.streams.keys().copied().collect()
    }

    /// Takes a stream out while its requests run.
    pub(super) fn take_stream(&mut self, id: StreamId) -> Option<Stream> {
        self.streams.remove(&id)
    }

    /// Keeps a stream if it has requests left, and returns whether it has.
    pub(super) fn keep_stream(&mut self, id: StreamId, stream: Stream) -> bool {
        if stream.is_finished() {
            return false;
        }
        self.streams.insert(id, stream);
        true
    }

    /// Ends every waiting request. `refusal` is for those that certainly had no effect.
    pub(super) fn abandon(&mut self, refusal: &Refusal) -> Rejections {
        self.wake();
        let mut rejections = Vec::new();
        for stream in std::mem::take(&mut self.streams).into_values() {
            rejections.extend(stream.flight.into_iter().flat_map(Flight::lose));
            if let Some(batch) = stream.batch {
                rejections.extend(self.batches.give_up(batch, refusal));
            }
            rejections.extend(stream.queue.into_iter().map(|queued| (queued.tag, refusal.clone())));
        }
        rejections
    }
}
