//! Node selection and retries for one call.
//!
//! | event | read | write |
//! |---|---|---|
//! | no connection, or connection lost before the request was sent | next node | next node |
//! | rejected without effect: stopping, not joined, behind | next node | next node |
//! | connection lost after the request was sent | next node | outcome unknown |
//! | invalid response | protocol error | outcome unknown |
//! | deadline before the request was sent | timed out | timed out |
//! | deadline after the request was sent | timed out | outcome unknown |
//!
//! Retries continue until the deadline, with a backoff after each pass over all nodes. A session's call ends sooner if
//! every node is behind the session, because each node has already waited for its share of the time.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use polyarch_crdt::SessionToken;
use polyarch_model::api::commit::WriteConcern;
use polyarch_model::api::edit::Action;
use polyarch_model::api::{
    BucketPage, ClientRequest, Read, Refusal, Report, Request, RequestClass, Response, RetryAdvice,
};
use polyarch_model::cluster::certification::CERTIFIED_SERVER_ID;
use polyarch_model::limits::wire::{FRAME_BYTES_MAX, KEY_BYTES_MAX, WRITE_SET_BYTES_MAX};
use tokio::time::{Instant, sleep_until};

use crate::boxed::Boxed;
use crate::client::Client;
use crate::deadline::{Deadline, SHORT_TIMEOUT, Timeout};
use crate::error::{Error, Tried};
use crate::link::{Link, Unanswered};
use crate::nodes::{Nodes, backoff};
use crate::preference::written_by;
use crate::sink::{Sink, Slot};

/// A node stops waiting for a session's writes this long before the client's deadline, so that its response arrives in
/// time. The margin is at most a tenth of the remaining time, plus two round trips.
const ANSWER_MARGIN: Duration = Duration::from_millis(100);
/// The least and the most that a node's wait for other members ends before the client's deadline. The node checks its
/// deadlines ten times a second.
const MEMBERS_MARGIN: (Duration, Duration) = (Duration::from_millis(150), Duration::from_millis(500));
/// The time that voters with the default settings need to replace a leader, with a margin.
const ELECTION_MS: u32 = 4_000;
/// As a request's `timeout_ms`: the node may wait for other members until the call's deadline.
pub(crate) const UNTIL_DEADLINE: u32 = u32::MAX;

impl Client {
    /// Sends a request. `extract` converts the response, and returns `None` for a response of the wrong type.
    pub(crate) async fn call<T: Send + Sync>(
        &self,
        request: impl Into<Request>,
        extract: fn(Response) -> Option<T>,
    ) -> Result<T, Error> {
        let mut slot = Slot::new(extract);
        self.dispatch(request.into(), self.concern, &mut slot).await?;
        Ok(slot.into_value())
    }

    /// Like [`call`](Self::call) without the client's write concern, and also returns the index of the node that responded.
    pub(crate) async fn call_any<T: Send + Sync>(
        &self,
        request: impl Into<Request>,
        extract: fn(Response) -> Option<T>,
    ) -> Result<(usize, T), Error> {
        let mut slot = Slot::new(extract);
        let node = self.dispatch(request.into(), None, &mut slot).await?;
        Ok((node, slot.into_value()))
    }

    /// Sends a request, passes its response to `sink`, and returns the index of the node that responded.
    pub(crate) fn dispatch<'a>(
        &'a self,
        request: Request,
        concern: Option<WriteConcern>,
        sink: &'a mut dyn Sink,
    ) -> Boxed<'a, Result<usize, Error>> {
        match concern.filter(|_| request.class().is_write) {
            Some(concern) => Box::pin(self.call_replicated(request, concern, sink)),
            None => Box::pin(self.call_plain(request, sink)),
        }
    }

    async fn call_plain(&self, request: Request, sink: &mut dyn Sink) -> Result<usize, Error> {
        let _running = self.nodes.preference.gate.enter().await;
        let request = self.relayed(self.as_sent(request));
        let class = request.class();
        let mut deadline = Deadline::start(if class.is_bulk { self.timeout.for_bulk() } else { self.timeout });
        let token = match &self.seen {
            Some(seen) => seen.token(),
            None if class.reads_values => self.nodes.routes.take_token(),
            None => None,
        };
        let mut request = ClientRequest { id: 0, wait_ms: 0, token, home: None, request };
        if self.is_idempotent(&request.request) {
            // Boxed, so that it does not enlarge the future of every call.
            return Box::pin(self.call_idempotent(request, &mut deadline, sink)).await;
        }
        self.send(&mut request, &mut deadline, sink).await
    }

    /// Sends a request until a node responds to it, or until another attempt could repeat its effect.
    pub(crate) async fn send(
        &self,
        request: &mut ClientRequest,
        deadline: &mut Deadline,
        sink: &mut dyn Sink,
    ) -> Result<usize, Error> {
        let RequestClass { is_write, reads_values, .. } = request.request.class();
        let mut needs_leader = self.nodes.routes.certified.need_leader(&request.request);
        let can_wait = needs_leader || self.nodes.routes.can_wait(&request.request);
        let nodes = match (needs_leader, can_wait) {
            (true, _) => self.nodes.for_certified(),
            (false, true) => self.nodes.for_waiting(),
            (false, false) => &*self.nodes,
        };
        let mut course =
            Course { nodes, deadline, is_write, setbacks: 0, behind: Vec::new(), detour: None, retried: None };
        let waits_for_members =
            request.request.timeout_ms_mut().is_some_and(|timeout_ms| *timeout_ms == UNTIL_DEADLINE);
        let idempotency = request.request.commit().and_then(|commit| commit.idempotency);
        let is_decided_by_receiver = idempotency.is_some_and(|key| !key.is_retry && key.home.is_none());
        let mut owner = self.nodes.routes.owner_of(&request.request).and_then(|owner| nodes.link_of(owner));
        loop {
            let is_direct = owner.is_some();
            let (index, link) = match owner.take() {
                Some(owner) => owner,
                None => course.link().await?,
            };
            if let Some(timeout_ms) = request.request.timeout_ms_mut().filter(|_| waits_for_members) {
                *timeout_ms = course.members_timeout_ms(&link);
            }
            if needs_leader {
                request.wait_ms = course.leader_wait_ms(&link);
            } else if request.token.is_some() || is_write || course.deadline.timeout != Timeout::Default {
                request.wait_ms = course.wait_ms(&link);
            }
            if is_decided_by_receiver && let Some(commit) = request.request.commit_mut() {
                commit.idempotency.iter_mut().for_each(|key| key.home = link.server_id());
            }
            request.home = nodes.dialler().home(&link).filter(|_| is_write);
            let answer = link.call(request, course.deadline).await;
            if let Ok(Ok(response)) = &answer {
                self.nodes.note_response(index, response, is_write || reads_values);
            }
            if let Ok(result) = &answer {
                self.nodes.routes.certified.learn(&request.request, needs_leader, result);
                needs_leader |= matches!(result, Err(Refusal::NoQuorum { .. } | Refusal::LeaderChanged));
            }
            match &answer {
                Ok(Ok(response))
                    if let Some(gtid) = written_by(response)
                        && gtid.origin.server_id != CERTIFIED_SERVER_ID =>
                {
                    let is_forwarded = Some(gtid.origin.server_id) != link.server_id();
                    if is_forwarded {
                        self.nodes.learn_routes(&request.request, &link);
                    }
                    if (is_direct || (is_forwarded && can_wait)) && self.seen.is_none() {
                        self.nodes.routes.note_written(gtid);
                    }
                }
                Ok(Err(
                    Refusal::NotOwner { .. } | Refusal::OwnerUnreachable { .. } | Refusal::OutcomeUnknown { .. },
                )) => {
                    self.nodes.learn_routes(&request.request, &link);
                }
                _ => {}
            }
            match answer {
                Ok(Ok(response)) => match self.accept(request, response, sink) {
                    Ok(()) => return Ok(index),
                    Err(cause) => {
                        link.end_garbled(cause);
                        course.setback(index, &link, Unanswered::Garbled(cause.into())).await?;
                    }
                },
                Ok(Err(refusal)) => {
                    if let (Some(seen), Refusal::Unreplicated { gtid: Some(gtid), .. }) = (&self.seen, &refusal) {
                        seen.join(&SessionToken::bytes_of_write(*gtid)).ok();
                    }
                    course.refused(index, &link, refusal).await?;
                }
                Err(Unanswered::TooLong(len)) => return Err(too_long(&request.request, len)),
                Err(unanswered) => course.setback(index, &link, unanswered).await?,
            }
        }
    }

    /// Checks that a response matches the request, and adds its token to the session.
    fn accept(&self, request: &ClientRequest, response: Response, sink: &mut dyn Sink) -> Result<(), &'static str> {
        if !moves_on(&request.request, &response) {
            return Err("the listing did not advance");
        }
        let token = self.seen.as_ref().and_then(|_| response.token().cloned());
        if !sink.put(response) {
            return Err("the response does not match the request");
        }
        if let (Some(seen), Some(token)) = (&self.seen, token) {
            seen.answered(request.token.as_deref(), &token)
                .map_err(|_| "the session token in the response is invalid")?;
        }
        Ok(())
    }
}

/// The retry state of one call.
struct Course<'a> {
    nodes: &'a Nodes,
    deadline: &'a mut Deadline,
    is_write: bool,
    /// The number of failed attempts.
    setbacks: u32,
    /// Nodes that this call does not try again, such as those that are behind the session.
    behind: Vec<usize>,
    /// The node that this call tries because the current node is behind. Other calls stay on the current node.
    detour: Option<(usize, Refusal)>,
    /// The last node that rejected the call for now. Its cause is the result if the deadline ends a retry there.
    retried: Option<(usize, Refusal)>,
}

impl Course<'_> {
    async fn link(&mut self) -> Result<(usize, Arc<Link>), Error> {
        while let Some((index, refusal)) = self.detour.take() {
            // An unresponsive node must not use up the time of the remaining nodes.
            let until = Instant::now() + self.share();
            match self.nodes.link_to(index, until).await {
                Ok(link) => {
                    self.detour = Some((index, refusal));
                    return Ok((index, link));
                }
                Err(_) => self.take_detour(index, refusal)?,
            }
        }
        self.nodes.link(self.deadline).await
    }

    /// How long a node may wait for the session's writes. The nodes not yet tried share the remaining time equally.
    fn wait_ms(&self, link: &Link) -> u32 {
        let share = self.share();
        let mut wait = share.saturating_sub(ANSWER_MARGIN.min(share / 10) + 2 * link.round_trip());
        if self.deadline.timeout == Timeout::Default {
            wait = wait.min(SHORT_TIMEOUT / u32::try_from(self.nodes.len()).unwrap_or(u32::MAX));
        }
        let wait_ms = u32::try_from(wait.as_millis()).unwrap_or(u32::MAX);
        // A write also waits this long for an unreachable owner. A late rejection would leave its outcome unknown.
        if self.is_write { wait_ms.min(self.members_timeout_ms(link)) } else { wait_ms }
    }

    /// How long a node may wait for a leader: long enough for an election, if the deadline allows.
    fn leader_wait_ms(&self, link: &Link) -> u32 {
        self.wait_ms(link).max(ELECTION_MS).min(self.members_timeout_ms(link)).max(1)
    }

    /// How long a node may wait for other members.
    fn members_timeout_ms(&self, link: &Link) -> u32 {
        let remaining = self.deadline.at().saturating_duration_since(Instant::now());
        let margin = (remaining / 4).clamp(MEMBERS_MARGIN.0, MEMBERS_MARGIN.1) + 2 * link.round_trip();
        u32::try_from(remaining.saturating_sub(margin).as_millis()).unwrap_or(u32::MAX)
    }

    fn share(&self) -> Duration {
        let not_asked = self.nodes.len().saturating_sub(self.behind.len()).max(1);
        let not_asked = u32::try_from(not_asked).unwrap_or(u32::MAX);
        self.deadline.at().saturating_duration_since(Instant::now()) / not_asked
    }

    /// Moves to another node if the refusal is specific to this node. Any other refusal ends the call.
    async fn refused(&mut self, index: usize, link: &Arc<Link>, refusal: Refusal) -> Result<(), Error> {
        match (refusal.retry_advice(), &refusal) {
            (RetryAdvice::Elsewhere, _) => self.take_detour(index, refusal),
            // A late attempt would end as a timeout, which hides the cause.
            (RetryAdvice::WithQuorum, _) if self.deadline.at() > Instant::now() + 2 * MEMBERS_MARGIN.1 => {
                self.take_detour(index, refusal)
            }
            (RetryAdvice::WithNewLeader, _) => {
                self.setbacks += 1;
                sleep_until((Instant::now() + backoff(self.setbacks - 1)).min(self.deadline.at())).await;
                if self.deadline.allows_retry() { Ok(()) } else { Err(Error::Refused(refusal)) }
            }
            // A node rejects only those reads that wait for its disk, and an operator needs that cause quickly.
            (_, Refusal::Stuck) if !self.is_write => {
                self.nodes.leave(index, link, false);
                self.take_detour(index, refusal)
            }
            (RetryAdvice::AvoidingNode, _) => {
                self.nodes.leave(index, link, false);
                self.take_detour(index, refusal)
            }
            (RetryAdvice::AnyNode, _) => {
                self.nodes.leave(index, link, refusal == Refusal::Stopping);
                self.retried = Some((index, refusal.clone()));
                self.go_on(index, Error::Refused(refusal)).await
            }
            (_, Refusal::OutcomeUnknown { owner }) => {
                let cause = format!("the node forwarded it to member {owner}, which did not respond");
                Err(Error::OutcomeUnknown { node: self.nodes.address(index).clone(), cause })
            }
            (_, Refusal::StorageFailed(_)) => {
                // The node accepts no writes until it restarts. This write may be durable, so it is not resent.
                self.nodes.leave(index, link, false);
                Err(Error::Refused(refusal))
            }
            _ => Err(Error::Refused(refusal)),
        }
    }

    /// Moves to another node if the request is a read or was never sent. Otherwise ends the call.
    async fn setback(&mut self, index: usize, link: &Arc<Link>, unanswered: Unanswered) -> Result<(), Error> {
        let node = self.nodes.address(index).clone();
        let is_gone = !matches!(unanswered, Unanswered::TimedOutUnsent | Unanswered::TimedOutSent);
        self.nodes.leave(index, link, is_gone);
        let had_no_effect = !self.is_write || matches!(unanswered, Unanswered::NotSent(_));
        let after = self.deadline.timeout.duration();
        let cause = match unanswered {
            Unanswered::NotSent(cause) | Unanswered::Lost(cause) if had_no_effect => {
                let tried = vec![Tried::unanswered(node, cause.to_string())];
                return self.go_on(index, Error::Unreachable { tried }).await;
            }
            Unanswered::Garbled(cause) if had_no_effect => {
                let cause = cause.to_string();
                return Err(Error::Protocol { node, cause });
            }
            Unanswered::TimedOutSent if self.is_write => format!("no response within {after:?}"),
            Unanswered::NotSent(cause) | Unanswered::Lost(cause) | Unanswered::Garbled(cause) => cause.to_string(),
            Unanswered::TimedOutUnsent | Unanswered::TimedOutSent | Unanswered::TooLong(_) => {
                let earlier = self.retried.take().filter(|(at, _)| *at == index);
                return Err(earlier.map_or(Error::TimedOut { node, after }, |(_, refusal)| Error::Refused(refusal)));
            }
        };
        Err(Error::OutcomeUnknown { node, cause })
    }

    /// Prepares a retry on the next node. Returns `last` if the deadline has passed.
    async fn go_on(&mut self, index: usize, last: Error) -> Result<(), Error> {
        if let Some((_, refusal)) = self.detour.take() {
            return self.take_detour(index, refusal);
        }
        self.setbacks += 1;
        let nodes = u32::try_from(self.nodes.len()).unwrap_or(u32::MAX);
        if self.setbacks.is_multiple_of(nodes) {
            let until = Instant::now() + backoff(self.setbacks / nodes - 1);
            sleep_until(until.min(self.deadline.at())).await;
        }
        if self.deadline.allows_retry() { Ok(()) } else { Err(last) }
    }

    /// Selects a node that is not known to be behind. If there is none, the refusal ends the call.
    fn take_detour(&mut self, index: usize, refusal: Refusal) -> Result<(), Error> {
        self.behind.push(index);
        let nodes = self.nodes.len();
        let next = (1..nodes).map(|offset| (index + offset) % nodes).find(|next| !self.behind.contains(next));
        match next {
            Some(next) => {
                self.detour = Some((next, refusal));
                Ok(())
            }
            None => Err(Error::Refused(refusal)),
        }
    }
}

/// Whether a page ends after its starting point. Otherwise the listing would never finish.
fn moves_on(request: &Request, response: &Response) -> bool {
    let Request::Read(read) = request else { return true };
    match (read, response) {
        (Read::Scan(scan), Response::Page((_, Some(next)), _)) => {
            scan.after.as_ref().is_none_or(|after| if scan.is_reverse { next != after } else { next > after })
        }
        (Read::Query(query), Response::Query(page)) => page.next.is_none() || page.next != query.after,
        (Read::KeyspaceStats { after, .. }, Response::KeyspaceStats { next: next @ Some(_), .. }) => next > after,
        (Read::Buckets(scan), Response::Buckets(BucketPage { next: Some(next), .. })) => *next > scan.from,
        // The order of the ledger is private to the node.
        (Read::Report(Report::Conflicts(query)), Response::Conflicts(page)) => {
            query.after.is_none() || page.next != query.after
        }
        _ => true,
    }
}

/// The error for an oversized request. Sending it would make the node close the connection and fail all other calls.
fn too_long(request: &Request, len: usize) -> Error {
    let key_too_long = |len: usize| Refusal::KeyTooLong { len: len as u64, max: KEY_BYTES_MAX as u64 };
    Error::Refused(match request {
        // Splitting the write would not help.
        _ if let Some(len) = oversized_value(request) => {
            Refusal::ValueTooLong { len: len as u64, max: WRITE_SET_BYTES_MAX as u64 }
        }
        Request::Read(Read::Get { key, .. }) => key_too_long(key.len()),
        Request::Read(Read::Scan(scan)) => key_too_long(scan.prefix.len() + scan.after.as_ref().map_or(0, Bytes::len)),
        _ => Refusal::WriteTooLong { len: len as u64, max: FRAME_BYTES_MAX as u64 },
    })
}

/// The length of a value that no node accepts, whatever its configuration.
fn oversized_value(request: &Request) -> Option<usize> {
    let value_len = |action: &Action| match action {
        Action::Put(value) | Action::Patch(value) => value.len(),
        _ => 0,
    };
    let longest = request.batch()?.edits().iter().map(|edit| value_len(&edit.action)).max();
    longest.filter(|len| *len > WRITE_SET_BYTES_MAX)
}
