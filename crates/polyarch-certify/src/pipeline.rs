//! Appends to one voter, several at a time.
//!
//! Every commit is followed by a request that carries only the commit index. With one request in flight, the next entry
//! would wait for its response, and a commit would take two round trips.
//!
//! Consecutive proposals share a Raft entry, and a proposal above 1 MiB takes several. Up to 16 appends or 1 MiB are in
//! flight to each voter.

use std::collections::VecDeque;
use std::time::Duration;

use futures_util::{Stream, StreamExt};
use openraft::errors::RPCError;
use openraft::raft::{AppendEntriesRequest, AppendResult};
use tokio::time::{Instant, sleep_until};

use crate::evidence::Position;
use crate::journal::entry_bytes;
use crate::messages::{Request, Response};
use crate::network::Call;
use crate::peer::Peer;
use crate::types::{LogId, Types};

/// No further request is sent while this many are in flight, or this many bytes.
const REQUESTS_MAX: usize = 16;
const BYTES_MAX: usize = 1 << 20;
/// The transfer rate that a first attempt allows for: 8 Mbit/s. It halves with each timeout, down to 1/32.
const BYTES_PER_MS: u64 = 1_000;
const HALVINGS_MAX: u32 = 5;

pub(crate) type Appended = Result<AppendResult<Types>, RPCError<Types>>;

pub(crate) struct Pipeline<'p, S> {
    peer: &'p mut Peer,
    requests: S,
    /// Whether no further request is taken.
    is_ending: bool,
    in_flight: VecDeque<Sent>,
}

struct Sent {
    call: Call,
    term: u64,
    previous: Option<LogId>,
    last: Option<LogId>,
    bytes: usize,
}

impl<'p, S: Stream<Item = AppendEntriesRequest<Types>> + Unpin> Pipeline<'p, S> {
    pub(crate) fn new(peer: &'p mut Peer, requests: S) -> Self {
        Self { peer, requests, is_ending: false, in_flight: VecDeque::new() }
    }

    /// The result of the oldest request. There is none after a result other than complete success.
    pub(crate) async fn next(&mut self) -> Option<Appended> {
        if self.in_flight.is_empty() && !self.is_ending {
            let request = self.requests.next().await?;
            self.send(request);
        }
        // The time of a request begins when those before it are done, because they share the link.
        let transfer_ms = (self.in_flight.front()?.bytes as u64 / BYTES_PER_MS) << self.peer.timeouts.min(HALVINGS_MAX);
        let deadline = Instant::now() + self.peer.timeout + Duration::from_millis(transfer_ms);
        loop {
            let has_room = self.has_room();
            let oldest = self.in_flight.front_mut()?;
            let previous = oldest.previous;
            let has_entries = oldest.bytes > 0;
            let is_too_far_behind = async { self.peer.horizon.wait_for(|horizon| *horizon > previous).await.is_ok() };
            let request = tokio::select! {
                biased;
                true = is_too_far_behind, if has_entries => break Some(self.finish(None)),
                response = oldest.call.response() => {
                    self.peer.timeouts = 0;
                    break Some(self.finish(response));
                }
                () = sleep_until(deadline) => {
                    self.peer.timeouts = self.peer.timeouts.saturating_add(1);
                    break Some(self.finish(None));
                }
                request = self.requests.next(), if has_room => request,
            };
            match request {
                Some(request) => self.send(request),
                None => self.is_ending = true,
            }
        }
    }

    /// After a timeout, the link may still hold the earlier requests.
    fn has_room(&self) -> bool {
        let bytes: usize = self.in_flight.iter().map(|sent| sent.bytes).sum();
        !self.is_ending && self.peer.timeouts == 0 && self.in_flight.len() < REQUESTS_MAX && bytes < BYTES_MAX
    }

    fn send(&mut self, request: AppendEntriesRequest<Types>) {
        let term = request.vote.leader_id.term;
        let previous = request.prev_log_id;
        let last = request.last_log_id();
        let bytes = request.entries.iter().map(entry_bytes).sum();
        // Only a heartbeat may overtake.
        let is_ordered = bytes > 0 || !self.in_flight.is_empty();
        let call = self.peer.network.begin_call(self.peer.to, Request::Append(request), is_ordered);
        self.in_flight.push_back(Sent { call, term, previous, last, bytes });
    }

    /// Ends the oldest request, and unless it succeeded, all others.
    fn finish(&mut self, response: Option<Response>) -> Appended {
        let answered = match (self.in_flight.pop_front(), response) {
            (Some(sent), Some(Response::Append(response))) => {
                response.into_result(sent.previous, sent.last).zip(Some(sent))
            }
            _ => None,
        };
        let Some((result, sent)) = answered else {
            self.abort();
            return Err(self.peer.unreachable().into());
        };
        if result == Ok(sent.last) {
            self.peer.network.evidence().note(self.peer.to, Position::new(sent.term, sent.last));
        } else {
            self.abort();
        }
        Ok(result)
    }

    fn abort(&mut self) {
        self.is_ending = true;
        self.in_flight.clear();
    }
}
