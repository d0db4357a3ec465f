//! The steps that the replica takes for the [`Router`]: it runs requests, responds, and calls other members.

mod batches;

use bytes::Bytes;
use polyarch_crdt::AppliedSet;
use polyarch_model::api::WireLayout;
use polyarch_model::api::causes::OwnerError;
use polyarch_model::api::conflict::{ReviewAction, ReviewRequest};
use polyarch_model::api::controls::Login;
use polyarch_model::api::redis::Mode;
use polyarch_model::api::{Refusal, Response};
use polyarch_model::storage::Storage;

use super::flight::{Arrival, Departure, Group};
use super::route::{self, Needs};
use super::served::Unaccepted;
use super::streams::{Rejections, Stream};
use super::{Queued, Route, Router, Target};
use crate::api::forward::{self, Submission, Work};
use crate::replica::coordination::Coordination;
use crate::replica::coordination::calls::Caller;
use crate::replica::redis::check_script_delay;
use crate::replica::{Now, Replica, RequestTag, StreamId};
use crate::replication::call::CallBody;

impl<S: Storage> Replica<S> {
    fn router(&mut self) -> Router<'_> {
        let Coordination { routing, ids, counters, .. } = &mut self.coordination;
        Router {
            state: routing,
            ids,
            counters,
            config: &self.config,
            catalog: &self.catalog,
            peers: &self.peers,
            applied: self.frontier.heads.applied(),
        }
    }

    /// Whether a plain write may have to wait or be forwarded.
    #[inline]
    pub(in crate::replica) fn routes_writes(&self) -> bool {
        self.catalog.routes_writes() || !self.coordination.routing.is_idle()
    }

    /// Runs a request now if it can, and otherwise queues it.
    pub(in crate::replica) fn submit(&mut self, tag: RequestTag, mut submission: Submission, now: Now) {
        if let Work::Commands(request) = &mut submission.work
            && self.answer_unrouted_commands(tag.into(), request, now)
        {
            return;
        }
        match self.coordination.routing.enqueue(Queued::of_client(tag, submission, now)) {
            Ok(true) => self.advance_stream(StreamId::Connection(tag.connection), now),
            Ok(false) => {}
            Err(refusal) => self.answer(tag, Err(refusal)),
        }
    }

    pub(in crate::replica::coordination) fn advance_streams(&mut self, now: Now) {
        self.take_own_results(now);
        for id in self.coordination.routing.due_streams(self.counters.received) {
            self.advance_stream(id, now);
        }
    }

    pub(in crate::replica) fn advance_stream(&mut self, id: StreamId, now: Now) {
        let Some(mut stream) = self.coordination.routing.take_stream(id) else { return };
        let lost = self.router().check_flight(&mut stream, now);
        self.reject_all(lost);
        while stream.flight.is_none() && self.take_step(&mut stream, now) {}
        self.coordination.is_busy |= self.coordination.routing.keep_stream(id, stream);
    }

    /// Returns false if the stream has to wait.
    fn take_step(&mut self, stream: &mut Stream, now: Now) -> bool {
        if stream.batch.is_some() { self.advance_batch(stream, now) } else { self.run_first(stream, now) }
    }

    /// Runs, forwards or rejects the first request. Returns false if there is none or it has to wait.
    fn run_first(&mut self, stream: &mut Stream, now: Now) -> bool {
        let Some(mut first) = stream.queue.pop_front() else { return false };
        let applied = self.frontier.heads.applied();
        let route = match stream.missing(applied) {
            Some(_) if now.mono_ms < first.deadline_ms => Route::Wait,
            Some(_) if self.needs_leader(&first.submission.work) == Ok(true) => Route::Reject(self.no_quorum()),
            Some(awaited) => {
                let missing = awaited.since(applied).iter().next().map(|dot| dot.to_string()).unwrap_or_default();
                Route::Reject(Refusal::Behind { missing })
            }
            None => self.route(&first, now),
        };
        let waits = matches!(route, Route::Wait | Route::Forward(_) | Route::Batch);
        let mut unfinished = None;
        match route {
            _ if waits && !self.coordination.routing.admit(&mut first) => self.answer(first.tag, Err(Refusal::Busy)),
            Route::Here => unfinished = self.run(first, now),
            Route::Certify => unfinished = self.certify(first, now),
            Route::Batch => self.open_batch(stream, first, now),
            Route::Misrouted(keyspace) => {
                self.router().count_misrouted(keyspace);
                unfinished = self.run(first, now);
            }
            Route::Forward(target) => self.forward(stream, first, &target, now),
            Route::Wait => unfinished = Some(first),
            // The member that forwarded the group sends the rest again, in order.
            Route::Reject(refusal @ Refusal::NotOwner { .. }) if first.tag.is_forwarded() => {
                let rest = std::mem::take(&mut stream.queue);
                [first].into_iter().chain(rest).for_each(|queued| self.answer(queued.tag, Err(refusal.clone())));
            }
            Route::Reject(refusal) => self.reject(&first, refusal),
        }
        let Some(unfinished) = unfinished else { return true };
        stream.queue.push_front(unfinished);
        false
    }

    fn reject(&mut self, queued: &Queued, refusal: Refusal) {
        if let Work::Commands(request) = &queued.submission.work {
            self.report_limit(&refusal, request);
        }
        self.answer(queued.tag, Err(refusal));
    }

    fn route(&mut self, queued: &Queued, now: Now) -> Route {
        let needs_members = |route: &Route| !matches!(route, Route::Here | Route::Reject(_));
        match self.find_route(queued, now).unwrap_or_else(Route::Reject) {
            route if self.only_follows() && needs_members(&route) => Route::Reject(Refusal::Restricted),
            route => route,
        }
    }

    fn find_route(&mut self, queued: &Queued, now: Now) -> Result<Route, Refusal> {
        if self.needs_leader(&queued.submission.work)? {
            return self.route_to_leader(queued, now);
        }
        if let Some(route) = self.route_to_database(queued, now)? {
            return Ok(route);
        }
        let Some(needs) = self.needs_of(queued)? else { return Ok(Route::Here) };
        let has_random_ids = matches!(&queued.submission.work, Work::Ids(request) if self.allows_random_ids(request));
        if needs.needs_sole_process() && !has_random_ids {
            self.admission().check_sole_process()?;
        } else if has_random_ids && self.admission().check_sole_process().is_err() {
            return Ok(Route::Here);
        }
        let route = self.router().choose(queued, &needs, now)?;
        if route != Route::Here
            || !self.router().needs_confirmation(&needs)
            || self.coordination.confirmation.covers(needs.tenures())
        {
            return Ok(route);
        }
        self.start_confirmation(now);
        if has_random_ids {
            let waits = now.mono_ms < queued.deadline_ms && self.expects_confirmation(now);
            return Ok(if waits { Route::Wait } else { Route::Here });
        }
        if needs.always_needs_confirmation() {
            return if now.mono_ms < queued.deadline_ms { Ok(Route::Wait) } else { Err(self.reject_unconfirmed()) };
        }
        let is_prompt = self.coordination.confirmation.is_prompt(now);
        self.router().await_first_attempt(queued, &needs, is_prompt, now)
    }

    fn can_issue_sequence_ids(&self) -> bool {
        self.coordination.confirmation.is_confirmed() && self.admission().check_sole_process().is_ok()
    }

    /// Checks a request as far as its route depends on it. Returns `None` if any member can run it.
    fn needs_of(&mut self, queued: &Queued) -> Result<Option<Needs>, Refusal> {
        let needs = match &queued.submission.work {
            Work::Commit(commit) => {
                if commit.keys().next().is_none()
                    || self.receipts().replay(commit, queued.submission.client())?.is_some()
                {
                    return Ok(None);
                }
                self.admission().check_change(commit.only_deletes())?;
                self.router().commit_needs(commit)?
            }
            Work::Review(ReviewRequest { keyspace, key, action: ReviewAction::Resolve { .. } }) => {
                self.admission().check_change(false)?;
                self.router().key_needs(keyspace, key)?
            }
            Work::Review(_) | Work::ReadBarrier { .. } | Work::Certified { .. } | Work::Batch(_) => return Ok(None),
            Work::Move { keyspace, range, to, .. } => {
                let (keyspace, range) = self.plan_catalog(|editor| editor.check_move(keyspace, range.clone(), *to))?;
                self.router().move_needs(queued, keyspace, &range, *to)?
            }
            Work::Commands(request) => {
                if request.writes() {
                    self.admission().check_change(request.only_deletes())?;
                } else if !matches!(request.mode, Mode::Watch | Mode::WatchMore) {
                    return Ok(None);
                }
                self.router().commands_needs(request)?
            }
            Work::Ids(request) => {
                let keyspace = self.check_id_request(request)?;
                if queued.tag.is_forwarded() && self.catalog.id_owners(keyspace).is_empty() {
                    return Err(OwnerError::RangesChanged.into());
                }
                self.router().ids_needs(keyspace, request.is_snowflake)
            }
        };
        Ok(Some(needs))
    }

    /// Returns the request if it is a large delete that needs another batch.
    fn run(&mut self, mut queued: Queued, now: Now) -> Option<Queued> {
        if let Work::Commands(request) = &mut queued.submission.work {
            let overdue_ms = now.mono_ms.saturating_sub(queued.deadline_ms - queued.postponed_ms);
            if let Err(refusal) = check_script_delay(request, overdue_ms) {
                self.reject(&queued, refusal);
                return None;
            }
            return (!self.answer_commands(queued.tag, request, now)).then_some(queued);
        }
        let Queued { tag, submission, deadline_ms, .. } = queued;
        let Submission { work, login, .. } = submission;
        let login = login.as_deref().unwrap_or(Login::NONE);
        match work {
            Work::Commit(commit) => self.answer_commit(tag, commit, login, deadline_ms, now),
            Work::Review(request) => {
                let result = self.review(login, request, now);
                self.answer(tag, result.map(Response::Written));
            }
            Work::Move { keyspace, range, to, .. } => {
                let result = self.change_catalog(now, |editor| editor.move_range(&keyspace, range, to));
                self.answer_when_durable(tag, result.map(Response::Written));
            }
            Work::Ids(request) if self.allows_random_ids(&request) && !self.can_issue_sequence_ids() => {
                self.answer_random_ids(tag, request.count, now);
            }
            Work::Ids(request) => self.answer_ids(tag, &request, deadline_ms, now),
            Work::ReadBarrier { .. } | Work::Certified { .. } | Work::Batch(_) => {
                self.answer(tag, Ok(Response::Written(self.nothing_written())));
            }
            Work::Commands(_) => unreachable!("commands have returned above"),
        }
        None
    }

    /// Sends `first`, and the requests after it that have the same target and write concern.
    fn forward(&mut self, stream: &mut Stream, first: Queued, target: &Target, now: Now) {
        let mut group = Group::new(&first, target);
        let to = target.server_id;
        let abbreviates_for = self.router().may_abbreviate(&mut stream.needs_texts, to).then_some(to);
        let encoded = self.router().encode_for_group(&first, abbreviates_for, now);
        match encoded {
            Ok(encoded) => self.router().add_to_group(&mut group, first, encoded, target),
            Err(refusal) => return self.reject(&first, refusal),
        }
        while let Some(next) = stream.queue.pop_front_if(|next| group.has_room_for(next)) {
            if let Route::Forward(target) = self.route(&next, now)
                && group.goes_to(&target)
                && let Ok(encoded) = self.router().encode_for_group(&next, abbreviates_for, now)
            {
                self.router().add_to_group(&mut group, next, encoded, &target);
            } else {
                stream.queue.push_front(next);
                break;
            }
        }
        let Departure { to, id, message } = self.router().depart(stream, group, now);
        let names_staged = !self.durable.applied.includes_all(&message.after);
        self.call_member(to, id, CallBody::Forward(forward::encode(&message)), names_staged);
    }

    /// Passes another member's results on to the clients.
    pub(in crate::replica::coordination) fn take_results(&mut self, from: u32, id: u64, body: &[u8], now: Now) {
        if let Some(stream) = self.coordination.routing.stream_of_batch(from, id) {
            return self.take_batch_results(stream, forward::decode_any_layout(body), now);
        }
        let Some(Arrival { stream, decisions, responses }) = self.coordination.routing.arrive(from, id, body, now)
        else {
            return;
        };
        decisions.into_iter().for_each(|(queued, result)| self.pass_on_decision(&queued, result));
        responses.into_iter().for_each(|(tag, result)| self.answer(tag, result));
        self.advance_stream(stream, now);
    }

    /// Sends a group or a batch again, whose recipient is missing the text of a script.
    pub(in crate::replica::coordination) fn repeat_with_texts(&mut self, from: u32, id: u64, now: Now) {
        if let Some(stream) = self.coordination.routing.recall(from, id) {
            self.advance_stream(stream, now);
        }
    }

    /// Runs a group that another member has forwarded.
    pub(in crate::replica::coordination) fn serve_group(&mut self, caller: Caller, body: Bytes, now: Now) {
        let accepted = self.router().accept_group(caller, &body, now);
        // A large request needs the memory.
        drop(body);
        match accepted {
            Ok((stream, rejections)) => {
                self.reject_all(rejections);
                self.advance_stream(stream, now);
            }
            Err(Unaccepted::ScriptMissing) => self.reply(caller, CallBody::ScriptMissing),
            Err(Unaccepted::Invalid) => {}
        }
    }

    /// Keeps the result of a forwarded request, and responds when its group is complete.
    pub(in crate::replica) fn collect_result(&mut self, group: u64, index: usize, result: Result<Response, Refusal>) {
        let Some((caller, results)) = self.router().collect(group, index, result) else { return };
        if caller.server_id == self.config.server_id {
            self.coordination.routing.batches.own_results.push((caller.id, results));
        } else {
            self.reply(
                caller,
                CallBody::Forwarded(WireLayout::of_level(self.catalog.schema().level()).encode(&results)),
            );
        }
    }

    /// Responds to every waiting request. `refusal` is for those that certainly had no effect.
    pub(in crate::replica::coordination) fn abandon_streams(&mut self, refusal: &Refusal) {
        let rejections = self.coordination.routing.abandon(refusal);
        self.reject_all(rejections);
    }

    fn reject_all(&mut self, rejections: Rejections) {
        rejections.into_iter().for_each(|(tag, refusal)| self.answer(tag, Err(refusal)));
    }

    /// The write sets that a request's session may have seen.
    pub(in crate::replica::coordination) fn session_of(&self, submission: &Submission) -> AppliedSet {
        super::session_of(submission, self.frontier.heads.applied())
    }

    pub(in crate::replica::coordination) fn not_owner(&self, owner: u32) -> Refusal {
        route::not_owner(&self.catalog, owner)
    }
}
