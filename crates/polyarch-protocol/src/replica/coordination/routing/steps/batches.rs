//! The steps of a client's node for certified Redis databases: it collects requests in batches, and sends their copies.

use polyarch_model::api::Refusal;
use polyarch_model::api::causes::{RedisWatchError, RequestError};
use polyarch_model::api::redis::{Commands, DatabaseId, Mode};
use polyarch_model::storage::Storage;

use crate::api::forward::{self, ForwardedGroup, ForwardedResults, Work};
use crate::replica::coordination::calls::Caller;
use crate::replica::coordination::routing::batches::{Arrival, commands_of};
use crate::replica::coordination::routing::flight::check_commands;
use crate::replica::coordination::routing::streams::Stream;
use crate::replica::coordination::routing::{Queued, Route, session_of};
use crate::replica::{Now, Replica, Requester, StreamId};
use crate::replication::call::CallBody;

/// A batch ends when it has this many requests or bytes.
const BATCH_REQUESTS_MAX: usize = 256;
const BATCH_BYTES: usize = 512 << 10;

impl<S: Storage> Replica<S> {
    /// Routes Redis commands that concern a certified database. Returns `None` for any other request.
    pub(super) fn route_to_database(&mut self, queued: &Queued, now: Now) -> Result<Option<Route>, Refusal> {
        let Work::Commands(request) = &queued.submission.work else { return Ok(None) };
        let databases = || request.invocations().iter().map(|(database, _)| *database);
        let plain = databases().find(|database| database.is_active_active(&self.catalog));
        let certified = databases().find(|database| !database.is_active_active(&self.catalog));
        let Requester::Client(tag) = queued.tag else {
            // The member that forwarded them to an owner has not learned of the conversion.
            return certified.map_or(Ok(None), |database| Err(converting(database)));
        };
        if let Some((certified, other)) = certified.zip(plain) {
            let (certified, other) = (certified.keyspace().to_owned(), other.keyspace().to_owned());
            return Err(Refusal::MixedTransaction { certified, other });
        }
        let is_watched = self.follow_watch(tag.connection, request, certified.is_some(), plain.is_some())?;
        if certified.is_none() && !is_watched {
            return Ok(None);
        }
        if let Some(database) = databases().find(|database| !database.is_certified(&self.catalog)) {
            // The conversion of a small database is over before the client notices it.
            return if now.mono_ms < queued.deadline_ms { Ok(Some(Route::Wait)) } else { Err(converting(database)) };
        }
        if request.writes() {
            self.admission().check_certified_change(request.only_deletes())?;
        }
        check_commands(request, BATCH_BYTES + request.encoded_bytes())?;
        Ok(Some(Route::Batch))
    }

    /// Ends the watch that a request replaces. Returns whether the request continues a watch that the leader has.
    #[deny(clippy::wildcard_enum_match_arm)]
    fn follow_watch(
        &mut self,
        connection: u64,
        request: &Commands,
        has_certified: bool,
        has_plain: bool,
    ) -> Result<bool, Refusal> {
        let batches = &mut self.coordination.routing.batches;
        let is_at_leader = batches.has_watch(connection);
        let is_here = self.watches.contains(connection.into());
        let is_mixed = (is_at_leader && has_plain) || (is_here && has_certified);
        match request.mode {
            Mode::Single | Mode::Transaction => return Ok(false),
            Mode::WatchMore | Mode::Watched if !is_mixed => return Ok(is_at_leader),
            Mode::Watch | Mode::Unwatch | Mode::WatchMore | Mode::Watched => {}
            _ => return Err(RequestError::Unsupported.into()),
        }
        batches.end_watch(connection);
        self.watches.remove(connection.into());
        if matches!(request.mode, Mode::Watch | Mode::Unwatch) {
            return Ok(false);
        }
        Err(RedisWatchError::MixedDatabases.into())
    }

    /// Makes `first`, and the requests for certified databases that follow it, the stream's batch.
    pub(super) fn open_batch(&mut self, stream: &mut Stream, first: Queued, now: Now) {
        let mut batch = self.router().new_batch(now);
        batch.records_events = self.has_key_subscribers();
        let mut bytes = commands_of(&first).encoded_bytes();
        self.router().add_to_batch(&mut batch, first, now);
        for _ in 1..BATCH_REQUESTS_MAX {
            // Routing a request that uses a watch has effects, so such a request only starts a batch.
            let is_simple =
                |next: &mut Queued| matches!(&next.submission.work, Work::Commands(one) if !one.uses_watch());
            let Some(next) = stream.queue.pop_front_if(|next| bytes < BATCH_BYTES && is_simple(next)) else { break };
            if self.route_to_database(&next, now) != Ok(Some(Route::Batch)) {
                stream.queue.push_front(next);
                break;
            }
            bytes += commands_of(&next).encoded_bytes();
            self.router().add_to_batch(&mut batch, next, now);
        }
        stream.batch = Some(batch);
    }

    /// Sends a copy of the stream's batch, or gives up on it. Returns false if the batch has to wait.
    pub(super) fn advance_batch(&mut self, stream: &mut Stream, now: Now) -> bool {
        let Some(batch) = &mut stream.batch else { return true };
        let own = self.config.server_id;
        let certification = self.catalog.certification();
        let leader = certification.leader().map(|leader| leader.server_id).zip(certification.leader_dot());
        let reachable = leader.filter(|(to, _)| *to == own || self.peers.has_route(own, *to));
        let Some(timeout_ms) = batch.time_left_ms(now).filter(|_| !batch.is_abandoned(reachable.is_some())) else {
            let refusal = self.no_quorum();
            self.give_up_batch(stream, &refusal, now);
            return true;
        };
        let Some((to, leader_dot)) = reachable.filter(|_| batch.is_due(now)) else { return false };
        let abbreviates_for = self.router().may_abbreviate(&mut stream.needs_texts, to).then_some(to);
        let copy = self.router().next_copy(batch, timeout_ms, abbreviates_for);
        let flight = self.router().flight_to_leader(to, copy.len(), now.mono_ms + timeout_ms);
        let id = stream.flight.insert(flight).id;
        let body = forward::encode(&ForwardedGroup { after: [leader_dot].into_iter().collect(), requests: vec![copy] });
        if to == own {
            self.serve_group(Caller { server_id: own, boot_id: self.config.boot_id, id }, body, now);
        } else {
            self.call_member(to, id, CallBody::Forward(body), false);
        }
        true
    }

    pub(in crate::replica) fn stop_retries(&mut self, connection: u64, now: Now) {
        let id = StreamId::Connection(connection);
        self.coordination.routing.stop_retries(id);
        self.advance_stream(id, now);
    }

    /// Rejects the requests of a batch. The requests that wait behind it must not take effect in its place.
    fn give_up_batch(&mut self, stream: &mut Stream, refusal: &Refusal, now: Now) {
        let Some(batch) = stream.batch.take() else { return };
        let rejections = self.coordination.routing.batches.give_up(batch, refusal);
        self.reject_all(rejections);
        let is_simple = |next: &mut Queued| matches!(&next.submission.work, Work::Commands(one) if !one.uses_watch());
        while let Some(next) = stream.queue.pop_front_if(is_simple) {
            if self.route_to_database(&next, now) != Ok(Some(Route::Batch)) {
                return stream.queue.push_front(next);
            }
            self.answer(next.tag, Err(refusal.clone()));
        }
    }

    /// Takes the responses of this node to its own copies. They wait for this step, because they can arise while their
    /// stream is being advanced.
    pub(super) fn take_own_results(&mut self, now: Now) {
        for (id, results) in std::mem::take(&mut self.coordination.routing.batches.own_results) {
            if let Some(stream) = self.coordination.routing.stream_of_batch(self.config.server_id, id) {
                self.take_batch_results(stream, Some(results), now);
            }
        }
    }

    /// Passes the leader's outcomes on to the client. `results` is `None` if the response is malformed.
    pub(super) fn take_batch_results(&mut self, id: StreamId, results: Option<ForwardedResults>, now: Now) {
        let Some(mut stream) = self.coordination.routing.take_stream(id) else { return };
        stream.flight = None;
        let applied = self.frontier.heads.applied();
        let session_of = |queued: &Queued| session_of(&queued.submission, applied);
        match stream.batch.as_mut().map(|batch| batch.arrive(results, session_of, now)) {
            Some(Arrival::Answered(responses)) => {
                for (tag, result) in responses {
                    self.coordination.certified_failures().note_decision(&result);
                    self.answer(tag, result);
                }
                if let Some(finished) = stream.batch.take_if(|batch| batch.is_empty()) {
                    self.coordination.routing.batches.close(&finished);
                }
                stream.batch.iter_mut().for_each(|rest| self.router().renew_batch(rest, now));
            }
            Some(Arrival::SessionRejected) => {
                // If this node has not received the leader's floor yet, the next copy is rejected too.
                let floor_ms = self.receipts().floor_ms().unwrap_or(0);
                stream.batch.iter_mut().for_each(|batch| self.router().replace_session(batch, floor_ms, now));
            }
            Some(Arrival::Failed(refusal)) => self.give_up_batch(&mut stream, &refusal, now),
            Some(Arrival::Retry) | None => {}
        }
        self.coordination.routing.keep_stream(id, stream);
        self.advance_stream(id, now);
    }
}

fn converting(database: DatabaseId) -> Refusal {
    Refusal::Converting(database.keyspace().to_owned())
}
