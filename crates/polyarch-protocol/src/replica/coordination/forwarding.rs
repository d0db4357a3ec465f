//! Both ends of a forwarded group of requests.
//!
//! A group is sent once. If its response does not arrive, the outcome is unknown, and the requests never run on the
//! forwarding node instead. A member never forwards a forwarded request: it returns [`Refusal::NotOwner`], and the
//! forwarding node routes the request again when it has applied that member's boundaries.

use std::collections::BTreeMap;

use bytes::Bytes;
use polyarch_crdt::{AppliedSet, seeded_bug};

use super::calls::Caller;
use super::routing::{Route, Target};
use super::streams::{Queued, Stream};
use crate::api::forward::{self, ForwardedGroup, ForwardedReplies, ForwardedResults, Submission, Work};
use crate::api::{Refusal, Response};
use crate::limits::wire;
use crate::replica::{Now, Replica, RequestTag};
use crate::replication::LinkId;
use crate::replication::call::CallBody;
use crate::storage::Storage;

/// A group ends when it has this many requests or bytes.
const GROUP_REQUESTS_MAX: usize = 1_024;
const GROUP_BYTES: usize = 256 << 10;
/// The longest request that is forwarded. With a group before it and a token, it still fits in a frame.
const REQUEST_BYTES_MAX: usize = wire::WRITE_SET_BYTES_MAX - wire::TOKEN_BYTES_MAX;
/// Bytes of forwarded groups that may be waiting on this node. Each counts as at least [`SERVED_BYTES_MIN`].
const SERVED_BYTES_MAX: usize = 64 << 20;
const SERVED_BYTES_MIN: usize = 4 << 10;
/// The longest client name in a group. It becomes part of a write set, and certificates allow far less.
const CLIENT_BYTES_MAX: usize = 255;
/// How long a response may take after the owner's deadline, or after its route has changed, on a LAN.
const RESPONSE_MS: u64 = 1_000;
/// A former leader responds when it learns of its successor, so only this fraction of that time is waited for.
const FORMER_LEADER_DIVISOR: u64 = 4;
/// The slowest link that a large group is given time for: 256 kbit/s.
const BYTES_PER_MS_MIN: u64 = 32;
/// The connection numbers of groups that other members forwarded to this node.
const SERVED_CONNECTIONS: std::ops::Range<u64> = 1 << 62..1 << 63;

impl RequestTag {
    /// Whether another member forwarded the request.
    pub(in crate::replica) fn is_forwarded(self) -> bool {
        SERVED_CONNECTIONS.contains(&self.connection)
    }
}

/// A group that this node has forwarded.
#[derive(Debug)]
pub(super) struct Flight {
    id: u64,
    to: u32,
    /// Whether the recipient is the leader instead of an owner.
    is_leader: bool,
    /// The first link of its route, and the process of its recipient.
    route: Option<(LinkId, Option<u128>)>,
    requests: Vec<Queued>,
    until_ms: u64,
}

/// The groups that other members forwarded to this node, by their connection numbers.
#[derive(Debug, Default)]
pub(super) struct Served {
    groups: BTreeMap<u64, ServedGroup>,
    bytes: usize,
}

#[derive(Debug)]
struct ServedGroup {
    caller: Caller,
    bytes: usize,
    len: usize,
    results: BTreeMap<u64, Result<Response, Refusal>>,
}

impl<S: Storage> Replica<S> {
    /// Sends `first`, and the requests after it that have the same target and write concern.
    pub(super) fn forward(&mut self, stream: &mut Stream, first: Queued, mut target: Target, now: Now) {
        let (to, is_leader, concern) = (target.server_id, target.is_leader, first.submission.work.concern());
        let (mut group, mut requests) =
            (ForwardedGroup { after: Default::default(), requests: Vec::new() }, Vec::new());
        let (mut queued, mut bytes) = (first, 0);
        loop {
            let encoded = encode_request(&queued, now);
            if encoded.len() > REQUEST_BYTES_MAX {
                match requests.is_empty() {
                    true => return self.answer(queued.tag, Err(too_long(&encoded))),
                    false => break stream.queue.push_front(queued),
                }
            }
            group.after.join(&target.after);
            // The leader has every certified write set, and needs no other.
            if !is_leader {
                group.after.join(&self.session_of(&queued.submission));
            }
            self.coordination.counters.forwarded_writes +=
                u64::from(!(is_leader && queued.submission.work.is_repeatable()));
            target.keyspace.into_iter().for_each(|keyspace| self.routing_counts(keyspace).forwarded += 1);
            bytes += encoded.len();
            group.requests.push(encoded);
            let is_last = queued.submission.work.has_large_result();
            requests.push(queued);

            let has_room = !is_last && requests.len() < GROUP_REQUESTS_MAX && bytes < GROUP_BYTES;
            let Some(next) = stream.queue.pop_front_if(|next| has_room && next.submission.work.concern() == concern)
            else {
                break;
            };
            match self.route(&next, now) {
                Route::Forward(next_target) if (next_target.server_id, next_target.is_leader) == (to, is_leader) => {
                    (queued, target) = (next, next_target);
                }
                _ => break stream.queue.push_front(next),
            }
        }
        let (id, route) = (self.coordination.next_id(), self.route_of(to));
        let deadline_ms = requests.iter().map(|queued| queued.deadline_ms).max().unwrap_or(0).max(now.mono_ms);
        let until_ms = deadline_ms + self.response_ms(route) + bytes as u64 / BYTES_PER_MS_MIN;
        stream.flight = Some(Flight { id, to, is_leader, route, requests, until_ms });
        let names_staged = !self.durable.applied.includes_all(&group.after);
        self.call_member(to, id, CallBody::Forward(forward::encode(&group)), names_staged);
    }

    fn route_of(&self, to: u32) -> Option<(LinkId, Option<u128>)> {
        let process = self.peers.link_states().entries().find(|entry| entry.server_id == to).map(|entry| entry.boot_id);
        Some((self.peers.route_to(self.config.server_id, to)?, process))
    }

    fn response_ms(&self, route: Option<(LinkId, Option<u128>)>) -> u64 {
        RESPONSE_MS + route.map_or(0, |(link, _)| self.peers.delay_ms_max(link))
    }

    /// Gives up on a stream's group if its response is overdue. A change of its route shortens the wait.
    pub(super) fn check_flight(&mut self, stream: &mut Stream, now: Now) {
        let Some(flight) = &mut stream.flight else { return };
        let route = self.route_of(flight.to);
        let is_restarted = route.zip(flight.route).is_some_and(|((_, is), (_, was))| was.is_some() && is != was);
        if route.is_none() || is_restarted || flight.route.is_none_or(|(link, _)| !self.is_established(link)) {
            flight.until_ms = flight.until_ms.min(now.mono_ms + self.response_ms(route));
        }
        if flight.is_leader && self.catalog.certification().leader().is_some_and(|leader| leader.server_id != flight.to)
        {
            flight.until_ms = flight.until_ms.min(now.mono_ms + self.response_ms(route) / FORMER_LEADER_DIVISOR);
        }
        if let Some(flight) = stream.flight.take_if(|flight| now.mono_ms >= flight.until_ms) {
            let is_repeatable =
                flight.is_leader && flight.requests.iter().all(|queued| queued.submission.work.is_repeatable());
            match is_repeatable || seeded_bug("unanswered-forward-repeated") {
                true => flight.requests.into_iter().rev().for_each(|queued| stream.queue.push_front(queued)),
                false => self.lose_flight(flight),
            }
        }
    }

    pub(super) fn lose_flight(&mut self, Flight { to, requests, .. }: Flight) {
        requests.into_iter().for_each(|queued| self.answer(queued.tag, Err(Refusal::OutcomeUnknown { owner: to })));
    }

    /// Passes an owner's results on to the clients.
    pub(super) fn take_results(&mut self, from: u32, id: u64, body: &[u8], now: Now) {
        let is_it = |flight: &Flight| flight.id == id && flight.to == from;
        let mut streams = self.coordination.streams.by_connection.iter_mut();
        let Some((&connection, stream)) = streams.find(|(_, stream)| stream.flight.as_ref().is_some_and(is_it)) else {
            return;
        };
        let Some(ForwardedResults { results, applied, replies }) = forward::decode(body) else { return };
        let Some(mut flight) = stream.flight.take_if(|flight| flight.requests.len() == results.len()) else { return };
        let not_run = results.iter().position(|result| matches!(result, Err(Refusal::NotOwner { .. })));
        let mut late = Vec::new();
        for queued in flight.requests.split_off(not_run.unwrap_or(results.len())).into_iter().rev() {
            match now.mono_ms < queued.deadline_ms {
                true => stream.queue.push_front(queued),
                false => late.push(queued.tag),
            }
        }
        stream.awaited = applied;
        if flight.is_leader {
            let decisions = flight.requests.iter().zip(results);
            decisions.for_each(|(queued, result)| self.pass_on_decision(queued, result.map_err(of_leader)));
            late.into_iter().for_each(|tag| self.answer(tag, Err(Refusal::LeaderChanged)));
            return self.advance_stream(connection, now);
        }
        let mut replies = replies.into_iter();
        for (queued, result) in flight.requests.into_iter().zip(results) {
            let response = |written| match &queued.submission.work {
                Work::Commands(request) => {
                    Response::Replies(request.forwarded_replies(replies.next().unwrap_or_default().replies, written))
                }
                _ => Response::Written(written),
            };
            self.answer(queued.tag, result.map(response).map_err(|refusal| of_owner(from, refusal)));
        }
        let moving = || Refusal::OwnerUnavailable { owner: from, reason: "the range has moved".to_owned() };
        late.into_iter().for_each(|tag| self.answer(tag, Err(moving())));
        self.advance_stream(connection, now);
    }

    /// Runs a group that another member has forwarded.
    pub(super) fn serve_group(&mut self, caller: Caller, body: &[u8], now: Now) {
        let group = forward::decode(body).filter(|group: &ForwardedGroup| !group.requests.is_empty());
        let Some(ForwardedGroup { after, requests }) = group else { return };
        let (connection, bytes) =
            (SERVED_CONNECTIONS.start + self.coordination.next_id(), body.len().max(SERVED_BYTES_MIN));
        let served = &mut self.coordination.served;
        let is_full = served.bytes > SERVED_BYTES_MAX;
        served.bytes += bytes;
        served.groups.insert(connection, ServedGroup { caller, bytes, len: requests.len(), results: BTreeMap::new() });
        let awaited = Some(after).filter(|_| !seeded_bug("owner-ignores-session"));
        let mut stream = Stream { awaited, ..Stream::default() };
        for (request, encoded) in (0..).zip(requests) {
            let tag = RequestTag { connection, request };
            let Some(mut queued) = decode_request(tag, &encoded, now) else {
                self.answer(tag, Err(Refusal::Malformed("the forwarded request is invalid".to_owned())));
                continue;
            };
            match !is_full && self.coordination.streams.admit(&mut queued) {
                true => stream.queue.push_back(queued),
                false => self.answer(tag, Err(Refusal::Busy)),
            }
        }
        self.coordination.streams.by_connection.insert(connection, stream);
        self.advance_stream(connection, now);
    }

    /// Keeps the result of a forwarded request, and responds when its group is complete.
    pub(in crate::replica) fn collect_result(&mut self, tag: RequestTag, result: Result<Response, Refusal>) {
        let served = &mut self.coordination.served;
        let Some(group) = served.groups.get_mut(&tag.connection) else { return };
        group.results.insert(tag.request, result);
        if group.results.len() < group.len {
            return;
        }
        let Some(ServedGroup { caller, bytes, results, .. }) = served.groups.remove(&tag.connection) else { return };
        served.bytes -= bytes;
        let mut replies = Vec::new();
        let written = |result| match result? {
            Response::Written(written) => Ok(written),
            Response::Replies(result) => {
                replies.push(ForwardedReplies { replies: result.encoded().into_owned() });
                Ok(result.written)
            }
            _ => Err(Refusal::Busy),
        };
        let results: Vec<_> = results.into_values().map(written).collect();
        let has_moved = results.iter().any(|result| matches!(result, Err(Refusal::NotOwner { .. })));
        let applied = has_moved.then(|| self.frontier.heads.applied().beyond_base());
        self.reply(caller, CallBody::Forwarded(forward::encode(&ForwardedResults { results, applied, replies })));
    }
}

/// The owner's timeout ends early enough for its response to arrive.
fn encode_request(queued: &Queued, now: Now) -> Bytes {
    let remaining_ms = queued.deadline_ms.saturating_sub(now.mono_ms);
    let timeout_ms = u32::try_from(remaining_ms - remaining_ms / 5).unwrap_or(u32::MAX);
    let wait_ms = match queued.submission.wait_ms {
        0 => 0,
        _ => {
            u32::try_from(queued.reach_until_ms.saturating_sub(now.mono_ms)).unwrap_or(u32::MAX).min(timeout_ms).max(1)
        }
    };
    forward::encode(&(&queued.submission.client, timeout_ms, wait_ms, &queued.submission.work))
}

fn decode_request(tag: RequestTag, encoded: &[u8], now: Now) -> Option<Queued> {
    let (client, timeout_ms, wait_ms, work): (String, u32, u32, Work) = forward::decode(encoded)?;
    let is_local = matches!(work, Work::Ids(_)) || matches!(&work, Work::Commands(request) if request.uses_watch());
    let is_valid = client.len() <= CLIENT_BYTES_MAX && !is_local;
    let submission = Submission { work, client, seen: Some(AppliedSet::new()), wait_ms };
    is_valid
        .then(|| Queued::new(tag, submission, now.mono_ms + u64::from(wait_ms), now.mono_ms + u64::from(timeout_ms)))
}

fn too_long(request: &[u8]) -> Refusal {
    Refusal::WriteTooLong { len: request.len() as u64, max: REQUEST_BYTES_MAX as u64 }
}

/// Like [`of_owner`]. A leader that rejects writes hands over to another voter.
fn of_leader(refusal: Refusal) -> Refusal {
    match of_owner(0, refusal) {
        Refusal::OutcomeUnknown { .. } => Refusal::Undecided,
        Refusal::OwnerUnavailable { .. } => Refusal::LeaderChanged,
        refusal => refusal,
    }
}

/// Rewords the errors that a client would take to be about the node that it is connected to.
fn of_owner(owner: u32, refusal: Refusal) -> Refusal {
    match refusal {
        Refusal::StorageFailed(_) => Refusal::OutcomeUnknown { owner },
        Refusal::MemberIs(_)
        | Refusal::Twin { .. }
        | Refusal::DiskFull { .. }
        | Refusal::ClockAhead { .. }
        | Refusal::Stopping
        | Refusal::NotJoined
        | Refusal::WritesStopped(_) => Refusal::OwnerUnavailable { owner, reason: refusal.to_string() },
        refusal => refusal,
    }
}
