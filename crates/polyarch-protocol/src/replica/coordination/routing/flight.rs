//! The sending end of forwarding.
//!
//! A group is sent once, unless its recipient reports that it has not run. If its response does not arrive, the outcome
//! is unknown, and the requests never run on the forwarding node instead. A member never forwards a forwarded request: it
//! returns [`Refusal::NotOwner`], and the forwarding node routes the request again when it has applied that member's
//! boundaries.

use bytes::Bytes;
use polyarch_crdt::{AppliedSet, seeded_bug};
use polyarch_model::api::causes::RequestError;
use polyarch_model::api::commit::WriteConcern;
use polyarch_model::api::redis::{Commands, LARGE_REQUEST_BYTES_MAX};
use polyarch_model::api::{Refusal, RefusalOutcome, Response, WireLayout, Written};
use polyarch_model::limits::wire;
use polyarch_redis::{Flag, Reply};

use super::streams::{Queued, Rejections, Stream};
use super::{Router, Routing, Target, session_of};
use crate::api::forward::{self, ForwardedGroup, ForwardedResults, Work};
use crate::replica::{Now, Requester, StreamId};
use crate::replication::LinkId;

/// A group ends when it has this many requests or bytes.
const GROUP_REQUESTS_MAX: usize = 1_024;
const GROUP_BYTES: usize = 256 << 10;
/// The longest request that is forwarded. With a group before it and a token, it still fits in a frame.
const REQUEST_BYTES_MAX: usize = wire::WRITE_SET_BYTES_MAX - wire::TOKEN_BYTES_MAX;
/// How long a response may take after the owner's deadline, or after its route has changed, on a LAN.
const RESPONSE_MS: u64 = 1_000;
/// A former leader responds when it learns of its successor, so only this fraction of that time is waited for.
const FORMER_LEADER_DIVISOR: u64 = 4;
/// The slowest link that a large group is given time for: 256 kbit/s.
const BYTES_PER_MS_MIN: u64 = 32;

/// Consecutive requests of a stream with the same recipient and write concern, before they are sent.
pub(super) struct Group {
    to: u32,
    is_leader: bool,
    concern: Option<WriteConcern>,
    message: ForwardedGroup,
    requests: Vec<Queued>,
    bytes: usize,
}

/// The call that forwards a group.
pub(super) struct Departure {
    pub(super) to: u32,
    pub(super) id: u64,
    pub(super) message: ForwardedGroup,
}

/// A group that this node has forwarded.
#[derive(Debug)]
pub(super) struct Flight {
    pub(super) id: u64,
    pub(super) to: u32,
    /// Whether the recipient is the leader instead of an owner.
    is_leader: bool,
    path: Option<Path>,
    requests: Vec<Queued>,
    until_ms: u64,
    /// Whether its path has broken or its leader was replaced. No stall then postpones its end.
    is_cut_short: bool,
}

/// The way to another member.
#[derive(Debug, Clone, Copy)]
struct Path {
    first_link: LinkId,
    /// The member's process, if it is known.
    boot_id: Option<u128>,
}

/// What another member returned for a stream's group.
pub(super) struct Arrival {
    pub(super) stream: StreamId,
    /// The leader's decisions, which may have to wait for their write sets.
    pub(super) decisions: Vec<(Queued, Result<Written, Refusal>)>,
    /// The responses that follow them.
    pub(super) responses: Vec<(Requester, Result<Response, Refusal>)>,
}

impl Group {
    /// An empty group for `first`.
    pub(super) fn new(first: &Queued, target: &Target) -> Self {
        Self {
            to: target.server_id,
            is_leader: target.is_leader,
            concern: first.submission.work.concern(),
            message: ForwardedGroup { after: AppliedSet::new(), requests: Vec::new() },
            requests: Vec::new(),
            bytes: 0,
        }
    }

    /// Whether the group can take this request, if it has the same recipient.
    pub(super) fn has_room_for(&self, next: &Queued) -> bool {
        self.requests.len() < GROUP_REQUESTS_MAX
            && self.bytes < GROUP_BYTES
            && !self.requests.last().is_some_and(|last| last.submission.work.has_large_result())
            && next.submission.work.concern() == self.concern
    }

    pub(super) fn goes_to(&self, target: &Target) -> bool {
        self.to == target.server_id && self.is_leader == target.is_leader
    }
}

impl Flight {
    pub(super) fn postpone(&mut self, ms: u64) {
        self.requests.iter_mut().for_each(|queued| queued.postpone(ms));
        if !self.is_cut_short {
            self.until_ms += ms;
        }
    }

    fn cut_short(&mut self, until_ms: u64) {
        self.until_ms = self.until_ms.min(until_ms);
        self.is_cut_short = true;
    }

    /// Gives up on the response.
    pub(super) fn lose(self) -> Rejections {
        self.requests.iter().map(|queued| (queued.tag, Refusal::OutcomeUnknown { owner: self.to })).collect()
    }
}

impl Router<'_> {
    /// Like [`encode_request`], but without the texts of scripts that the member `abbreviates_for` has got before.
    pub(super) fn encode_for_group(
        &mut self,
        queued: &Queued,
        abbreviates_for: Option<u32>,
        now: Now,
    ) -> Result<Bytes, Refusal> {
        let layout = WireLayout::of_level(self.catalog.schema().level());
        match (&queued.submission.work, abbreviates_for) {
            (Work::Commands(request), Some(to)) if request.has(Flag::Script) => {
                let mut request = request.clone();
                self.state.script_texts.abbreviate(&mut request, to);
                encode_work(queued, &Work::Commands(request), (), layout, now)
            }
            (work @ Work::Commit(_), _)
                if let Some(login) = &queued.submission.login
                    && let Some(home) = login.home.filter(|_| layout == WireLayout::Current) =>
            {
                encode_work(queued, work, (&login.groups, login.is_admin, home), layout, now)
            }
            (work @ (Work::Commit(_) | Work::Review(_)), _)
                if let Some(login) = &queued.submission.login
                    && (login.is_admin || !login.groups.is_empty()) =>
            {
                encode_work(queued, work, (&login.groups, login.is_admin), layout, now)
            }
            _ => encode_request(queued, layout, now),
        }
    }

    /// Adds a request that [`encode_request`] has accepted.
    pub(super) fn add_to_group(&mut self, group: &mut Group, queued: Queued, encoded: Bytes, target: &Target) {
        group.message.after.join(&target.after);
        // The leader has every certified write set, and needs no other.
        if !group.is_leader {
            group.message.after.join(&session_of(&queued.submission, self.applied));
        }
        self.counters.forwarded_writes += u64::from(!(group.is_leader && queued.submission.work.is_repeatable()));
        if let Some(keyspace) = target.keyspace {
            self.state.counts_mut(keyspace).forwarded += 1;
        }
        group.bytes += encoded.len();
        group.message.requests.push(encoded);
        group.requests.push(queued);
    }

    /// Makes a group the stream's flight.
    pub(super) fn depart(&mut self, stream: &mut Stream, group: Group, now: Now) -> Departure {
        let Group { to, is_leader, message, requests, bytes, .. } = group;
        let deadline_ms = requests.iter().map(|queued| queued.deadline_ms).max().unwrap_or(0).max(now.mono_ms);
        let flight = Flight { is_leader, requests, ..self.flight_to_leader(to, bytes, deadline_ms) };
        let id = stream.flight.insert(flight).id;
        Departure { to, id, message }
    }

    /// A flight without requests, for a message of `bytes` bytes that the leader `to` answers by `deadline_ms`.
    pub(super) fn flight_to_leader(&mut self, to: u32, bytes: usize, deadline_ms: u64) -> Flight {
        let path = self.path_to(to);
        let until_ms = deadline_ms + self.response_ms(path) + bytes as u64 / BYTES_PER_MS_MIN;
        Flight { id: self.ids.next(), to, is_leader: true, path, requests: Vec::new(), until_ms, is_cut_short: false }
    }

    /// Gives up on a stream's group if its response is overdue. A change of its path shortens the wait.
    pub(super) fn check_flight(&self, stream: &mut Stream, now: Now) -> Rejections {
        let Some(flight) = &mut stream.flight else { return Vec::new() };
        let path = self.path_to(flight.to);
        let is_intact = path.zip(flight.path).is_some_and(|(current, taken)| {
            let is_restarted = taken.boot_id.is_some() && current.boot_id != taken.boot_id;
            !is_restarted && self.peers.is_established(taken.first_link)
        });
        if !is_intact && flight.to != self.config.server_id {
            flight.cut_short(now.mono_ms + self.response_ms(path));
        }
        if flight.is_leader && self.catalog.certification().leader().is_some_and(|leader| leader.server_id != flight.to)
        {
            flight.cut_short(now.mono_ms + self.response_ms(path) / FORMER_LEADER_DIVISOR);
        }
        let Some(flight) = stream.flight.take_if(|flight| now.mono_ms >= flight.until_ms) else { return Vec::new() };
        let is_repeatable =
            flight.is_leader && flight.requests.iter().all(|queued| queued.submission.work.is_repeatable());
        if is_repeatable || seeded_bug("unanswered-forward-repeated") {
            flight.requests.into_iter().rev().for_each(|queued| stream.queue.push_front(queued));
            return Vec::new();
        }
        flight.lose()
    }

    fn path_to(&self, to: u32) -> Option<Path> {
        let first_link = self.peers.route_to(self.config.server_id, to)?;
        let boot_id = self.peers.link_states().entries().find(|entry| entry.server_id == to).map(|entry| entry.boot_id);
        Some(Path { first_link, boot_id })
    }

    fn response_ms(&self, path: Option<Path>) -> u64 {
        RESPONSE_MS + path.map_or(0, |path| self.peers.delay_ms_max(path.first_link))
    }
}

impl Routing {
    /// Ends a flight whose recipient ran none of its requests because it is missing the text of a script. Returns the
    /// stream that has to send them again.
    pub(super) fn recall(&mut self, from: u32, id: u64) -> Option<StreamId> {
        let is_awaited = |flight: &Flight| flight.id == id && flight.to == from;
        let (stream_id, stream) =
            self.streams.iter_mut().find(|(_, stream)| stream.flight.as_ref().is_some_and(is_awaited))?;
        let flight = stream.flight.take()?;
        flight.requests.into_iter().rev().for_each(|queued| stream.queue.push_front(queued));
        if let Some(batch) = &mut stream.batch {
            batch.recall_copy();
        }
        stream.needs_texts = true;
        Some(*stream_id)
    }

    /// Ends the flight that a response belongs to, and queues the requests again that the member did not run. Returns
    /// `None` for a late or invalid response.
    pub(super) fn arrive(&mut self, from: u32, id: u64, body: &[u8], now: Now) -> Option<Arrival> {
        let is_awaited = |flight: &Flight| flight.id == id && flight.to == from;
        let (stream_id, stream) =
            self.streams.iter_mut().find(|(_, stream)| stream.flight.as_ref().is_some_and(is_awaited))?;
        let ForwardedResults { results, applied, replies } = forward::decode_any_layout(body)?;
        let mut flight = stream.flight.take_if(|flight| flight.requests.len() == results.len())?;
        let not_run = results.iter().position(|result| matches!(result, Err(Refusal::NotOwner { .. })));
        let mut late = Vec::new();
        for queued in flight.requests.split_off(not_run.unwrap_or(results.len())).into_iter().rev() {
            if now.mono_ms < queued.deadline_ms {
                stream.queue.push_front(queued);
            } else {
                late.push(queued.tag);
            }
        }
        stream.awaited = applied;

        let mut arrival = Arrival { stream: *stream_id, decisions: Vec::new(), responses: Vec::new() };
        let finished = flight.requests.into_iter().zip(results);
        if flight.is_leader {
            arrival.decisions.extend(finished.map(|(queued, result)| (queued, result.map_err(of_leader))));
            arrival.responses.extend(late.into_iter().map(|tag| (tag, Err(Refusal::LeaderChanged))));
            return Some(arrival);
        }
        let mut replies = replies.into_iter();
        for (queued, result) in finished {
            let response = |written: polyarch_model::api::Written| match &queued.submission.work {
                Work::Commands(request) => {
                    Response::Replies(request.forwarded_replies(replies.next().unwrap_or_default().replies, written))
                }
                Work::Ids(_) => {
                    let ids = replies.next().and_then(|reply| match &reply.replies[..] {
                        [Reply::Value(Some(ids))] => forward::decode(ids),
                        _ => None,
                    });
                    Response::Ids { ids: ids.unwrap_or_default(), token: written.token }
                }
                _ => Response::Written(written),
            };
            arrival.responses.push((queued.tag, result.map(response).map_err(|refusal| of_owner(from, refusal))));
        }
        let moved = || Refusal::OwnerUnavailable { owner: from, reason: "the range has moved".to_owned() };
        arrival.responses.extend(late.into_iter().map(|tag| (tag, Err(moved()))));
        Some(arrival)
    }
}

/// Encodes a request for a group. The owner's timeout ends early enough for its response to arrive.
pub(super) fn encode_request(queued: &Queued, layout: WireLayout, now: Now) -> Result<Bytes, Refusal> {
    encode_work(queued, &queued.submission.work, (), layout, now)
}

fn encode_work(
    queued: &Queued,
    work: &Work,
    rest: impl serde::Serialize,
    layout: WireLayout,
    now: Now,
) -> Result<Bytes, Refusal> {
    if layout == WireLayout::Previous && matches!(work, Work::Commit(commit) if commit.has_new_check()) {
        return Err(RequestError::NodeTooOld.into());
    }
    let remaining_ms = queued.deadline_ms.saturating_sub(now.mono_ms);
    let timeout_ms = u32::try_from(remaining_ms - remaining_ms / 5).unwrap_or(u32::MAX);
    let wait_ms = match queued.submission.wait_ms {
        0 => 0,
        _ => {
            u32::try_from(queued.reach_until_ms.saturating_sub(now.mono_ms)).unwrap_or(u32::MAX).min(timeout_ms).max(1)
        }
    };
    let encoded = layout.encode(&(queued.submission.client(), timeout_ms, wait_ms, work, rest));
    if let Work::Commands(request) = work {
        check_commands(request, encoded.len())?;
    } else if encoded.len() > REQUEST_BYTES_MAX {
        return Err(Refusal::WriteTooLong { len: encoded.len() as u64, max: REQUEST_BYTES_MAX as u64 });
    }
    Ok(encoded)
}

/// Rejects commands that their recipient could not read in a message of `bytes` bytes.
pub(super) fn check_commands(request: &Commands, bytes: usize) -> Result<(), Refusal> {
    let count = request.invocations().len();
    if !request.may_be_large() && count > wire::CHANGES_MAX {
        return Err(Refusal::TooManyChanges { len: count as u64, max: wire::CHANGES_MAX as u64 });
    }
    let max = if request.may_be_large() { LARGE_REQUEST_BYTES_MAX + REQUEST_BYTES_MAX } else { REQUEST_BYTES_MAX };
    if bytes > max { Err(Refusal::WriteTooLong { len: bytes as u64, max: max as u64 }) } else { Ok(()) }
}

/// Like [`of_owner`]. A leader that rejects writes hands over to another voter.
pub(super) fn of_leader(refusal: Refusal) -> Refusal {
    match of_owner(0, refusal) {
        Refusal::OutcomeUnknown { .. } => Refusal::Undecided,
        Refusal::OwnerUnavailable { .. } => Refusal::LeaderChanged,
        refusal => refusal,
    }
}

/// Rewords the errors that a client would take to be about the node that it is connected to.
fn of_owner(owner: u32, refusal: Refusal) -> Refusal {
    match refusal.outcome() {
        _ if !refusal.is_of_node() => refusal,
        RefusalOutcome::NoEffect => Refusal::OwnerUnavailable { owner, reason: refusal.to_string() },
        _ => Refusal::OutcomeUnknown { owner },
    }
}
