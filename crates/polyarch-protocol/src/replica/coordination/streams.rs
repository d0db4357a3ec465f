//! Requests that wait: for their owner, for confirmation, or for earlier requests of their connection.
//!
//! A connection has a *stream* only while one of its requests waits. The stream runs its requests in order, and has at most
//! one group of them at another member, so pipelined writes keep their order. A group that another member forwarded to
//! this node is a stream too.

use std::collections::{BTreeMap, VecDeque};

use polyarch_crdt::AppliedSet;

use super::budget::{Budget, Reservation};
use super::forwarding::Flight;
use super::routing::Route;
use crate::api::forward::{Submission, Work};
use crate::api::{Refusal, Response};
use crate::replica::{Now, Replica, RequestTag};
use crate::storage::Storage;

/// How long a request without a timeout of its own may wait.
const DEFAULT_TIMEOUT_MS: u32 = 5_000;

/// The streams, by connection.
#[derive(Debug, Default)]
pub(super) struct Streams {
    pub(super) by_connection: BTreeMap<u64, Stream>,
    /// The number of received write sets when the streams were last checked. `None` if they are to be checked again.
    checked_at: Option<u64>,
    budget: Budget,
}

#[derive(Debug, Default)]
pub(super) struct Stream {
    pub(super) queue: VecDeque<Queued>,
    /// The group that is at another member.
    pub(super) flight: Option<Flight>,
    /// What this node must apply before the next request.
    pub(super) awaited: Option<AppliedSet>,
}

#[derive(Debug)]
pub(super) struct Queued {
    pub(super) tag: RequestTag,
    pub(super) submission: Submission,
    /// Until when it waits for an unreachable owner.
    pub(super) reach_until_ms: u64,
    /// Until when it waits for anything else.
    pub(super) deadline_ms: u64,
    /// `None` until it has to wait.
    reservation: Option<Reservation>,
}

impl Queued {
    pub(super) fn new(tag: RequestTag, submission: Submission, reach_until_ms: u64, deadline_ms: u64) -> Self {
        Self { tag, submission, reach_until_ms, deadline_ms, reservation: None }
    }
}

impl Streams {
    pub(super) fn is_idle(&self) -> bool {
        self.by_connection.is_empty()
    }

    /// Reserves memory for a request that has to wait. Returns false if too many are waiting.
    pub(super) fn admit(&self, queued: &mut Queued) -> bool {
        queued.reservation = queued.reservation.take().or_else(|| self.budget.reserve(&queued.submission));
        queued.reservation.is_some()
    }

    pub(super) fn wake(&mut self) {
        self.checked_at = None;
    }
}

impl<S: Storage> Replica<S> {
    /// Whether a plain write may have to wait or be forwarded.
    #[inline]
    pub(in crate::replica) fn routes_writes(&self) -> bool {
        self.catalog.routes_writes() || !self.coordination.streams.is_idle()
    }

    /// Runs a request now if it can, and otherwise queues it.
    pub(in crate::replica) fn submit(&mut self, tag: RequestTag, mut submission: Submission, now: Now) {
        if let Work::Commands(request) = &mut submission.work
            && self.answer_or_prepare_commands(tag, request, now)
        {
            return;
        }
        let timeout_ms = match submission.work.timeout_ms() {
            0 if submission.work.concern().is_none() => submission.wait_ms.max(DEFAULT_TIMEOUT_MS),
            timeout_ms => timeout_ms,
        };
        let reach_until_ms = now.mono_ms + u64::from(submission.wait_ms.min(timeout_ms));
        let mut queued = Queued::new(tag, submission, reach_until_ms, now.mono_ms + u64::from(timeout_ms));
        let streams = &mut self.coordination.streams;
        if streams.by_connection.contains_key(&tag.connection) && !streams.admit(&mut queued) {
            return self.answer(tag, Err(Refusal::Busy));
        }
        let stream = streams.by_connection.entry(tag.connection).or_default();
        stream.queue.push_back(queued);
        if stream.queue.len() == 1 {
            self.advance_stream(tag.connection, now);
        }
    }

    /// The write sets that a request's session may have seen.
    pub(super) fn session_of(&self, submission: &Submission) -> AppliedSet {
        submission.seen.clone().unwrap_or_else(|| self.frontier.heads.applied().beyond_base())
    }

    pub(super) fn advance_streams(&mut self, now: Now) {
        let streams = &mut self.coordination.streams;
        if streams.checked_at.replace(self.counters.received) != Some(self.counters.received) {
            let connections: Vec<u64> = streams.by_connection.keys().copied().collect();
            connections.into_iter().for_each(|connection| self.advance_stream(connection, now));
        }
    }

    pub(super) fn advance_stream(&mut self, connection: u64, now: Now) {
        let Some(mut stream) = self.coordination.streams.by_connection.remove(&connection) else { return };
        self.check_flight(&mut stream, now);
        while stream.flight.is_none() && self.run_first(&mut stream, now) {}
        if stream.flight.is_some() || !stream.queue.is_empty() {
            self.coordination.streams.by_connection.insert(connection, stream);
            self.coordination.is_busy = true;
        }
    }

    /// Runs, forwards or rejects the first request. Returns false if there is none or it has to wait.
    fn run_first(&mut self, stream: &mut Stream, now: Now) -> bool {
        let Some(mut first) = stream.queue.pop_front() else { return false };
        let applied = self.frontier.heads.applied();
        stream.awaited.take_if(|awaited| applied.includes_all(awaited));
        let route = match &stream.awaited {
            Some(_) if now.mono_ms < first.deadline_ms => Route::Wait,
            Some(_) if self.needs_leader(&first.submission.work) == Ok(true) => Route::Reject(self.no_quorum()),
            Some(awaited) => {
                let missing = awaited.since(applied).iter().next().map(|dot| dot.to_string()).unwrap_or_default();
                Route::Reject(Refusal::Behind { missing })
            }
            None => self.route(&first, now),
        };
        let waits = matches!(route, Route::Wait | Route::Forward(_));
        let mut unfinished = None;
        match route {
            _ if waits && !self.coordination.streams.admit(&mut first) => self.answer(first.tag, Err(Refusal::Busy)),
            Route::Here => unfinished = self.run(first, now),
            Route::Certify => self.certify(first, now),
            Route::Misrouted(keyspace) => {
                self.routing_counts(keyspace).misrouted += 1;
                self.coordination.counters.misrouted_writes += 1;
                unfinished = self.run(first, now);
            }
            Route::Forward(target) => self.forward(stream, first, target, now),
            Route::Wait => {
                stream.queue.push_front(first);
                return false;
            }
            // The member that forwarded the group sends the rest again, in order.
            Route::Reject(refusal @ Refusal::NotOwner { .. }) if first.tag.is_forwarded() => {
                let rest = std::mem::take(&mut stream.queue);
                [first].into_iter().chain(rest).for_each(|queued| self.answer(queued.tag, Err(refusal.clone())));
            }
            Route::Reject(refusal) => self.answer(first.tag, Err(refusal)),
        }
        let Some(unfinished) = unfinished else { return true };
        stream.queue.push_front(unfinished);
        false
    }

    /// Returns the request if it is a large delete that needs another batch.
    fn run(&mut self, mut queued: Queued, now: Now) -> Option<Queued> {
        if let Work::Commands(request) = &mut queued.submission.work {
            return (!self.answer_commands(queued.tag, request, now)).then_some(queued);
        }
        let Queued { tag, submission, deadline_ms, .. } = queued;
        let Submission { work, client, .. } = submission;
        match work {
            Work::Commit(commit) => self.answer_commit(tag, commit, &client, deadline_ms, now),
            Work::Review(request) => {
                let result = self.review(&client, request, now);
                self.answer(tag, result.map(Response::Written));
            }
            Work::Move { keyspace, range, to, .. } => {
                let result = self.move_range(&keyspace, range, to, now);
                self.answer_when_durable(tag, result.map(Response::Written));
            }
            Work::Ids(request) => self.answer_ids(tag, &request, deadline_ms, now),
            Work::ReadBarrier { .. } | Work::Certified { .. } => {
                self.answer(tag, Ok(Response::Written(self.nothing_written())));
            }
            Work::Commands(_) => unreachable!("commands have returned above"),
        }
        None
    }

    /// Responds to every waiting request. `refusal` is for those that certainly had no effect.
    pub(super) fn abandon_streams(&mut self, refusal: &Refusal) {
        for stream in std::mem::take(&mut self.coordination.streams).by_connection.into_values() {
            stream.flight.into_iter().for_each(|flight| self.lose_flight(flight));
            stream.queue.into_iter().for_each(|queued| self.answer(queued.tag, Err(refusal.clone())));
        }
    }
}
