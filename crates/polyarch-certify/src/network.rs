//! Requests between voters. The replica carries them as routed calls, which can be lost.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use openraft::errors::{RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::RPCOption;
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse,
    VoteRequest, VoteResponse,
};
use openraft::{AnyError, EmptyNode, RaftNetworkFactory, RaftNetworkV2};
use parking_lot::Mutex;
use polyarch_crdt::Dot;
use polyarch_protocol::voter::FromVoter;
use serde::{Deserialize, Serialize};
use tokio::sync::oneshot;

use crate::format::{self, decode, encode};
use crate::journal::entry_bytes;
use crate::machine::Snapshot;
use crate::restart::Report;
use crate::types::{LogId, Outbox, Summary, Types, Vote, server_id};

/// The transfer rate that a first attempt allows for: 8 Mbit/s. It halves with each timeout, down to 1/32.
const BYTES_PER_MS: u64 = 1_000;
const HALVINGS_MAX: u32 = 5;

#[derive(Serialize, Deserialize)]
pub(crate) enum Message {
    Request(u64, Box<Request>),
    Response(u64, Box<Response>),
}

/// Variants are appended only.
#[derive(Serialize, Deserialize)]
pub(crate) enum Request {
    Append(#[serde(with = "format")] AppendEntriesRequest<Types>),
    Vote(#[serde(with = "format")] VoteRequest<Types>),
    PreVote(#[serde(with = "format")] VoteRequest<Types>),
    Snapshot(#[serde(with = "format")] Vote, Summary),
    Transfer(#[serde(with = "format")] TransferLeaderRequest<Types>),
    /// Requests the recipient's state on disk.
    Report,
    /// Makes a member that is not in the group start with an empty log.
    Invite {
        /// From a report of the recipient, so that a delayed invitation has no effect.
        nonce: u64,
        /// The version of the configuration that does not have the recipient yet.
        version: Option<(u64, u64)>,
        /// An entry that the sender has committed since that report.
        #[serde(with = "format")]
        floor: LogId,
    },
}

/// Variants are appended only.
#[derive(Serialize, Deserialize)]
pub(crate) enum Response {
    /// The recipient cannot serve the request now.
    Unavailable,
    Append(#[serde(with = "format")] AppendEntriesResponse<Types>),
    Vote(#[serde(with = "format")] VoteResponse<Types>),
    Snapshot(#[serde(with = "format")] SnapshotResponse<Types>),
    Transfer(#[serde(with = "format")] TransferLeaderResponse<Types>),
    Report(Report),
    Invited,
}

/// The requests that this voter is waiting on.
#[derive(Clone)]
pub(crate) struct Network(Arc<Calls>);

struct Calls {
    outbox: Outbox,
    /// The timeout of a small request.
    timeout: Duration,
    /// Starts at a random number, because a response to an earlier process can still arrive.
    next_id: AtomicU64,
    waiting: Mutex<BTreeMap<(u32, u64), oneshot::Sender<Response>>>,
}

/// Forgets a request when its caller stops waiting.
struct Waiting<'a>(&'a Calls, (u32, u64));

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.0.waiting.lock().remove(&self.1);
    }
}

impl Network {
    pub(crate) fn new(outbox: Outbox, timeout: Duration, first_id: u64) -> Self {
        Self(Arc::new(Calls { outbox, timeout, next_id: AtomicU64::new(first_id), waiting: Mutex::default() }))
    }

    /// Returns `None` if no response arrives in time.
    pub(crate) async fn call(&self, to: u32, request: Request) -> Option<Response> {
        self.call_within(to, request, self.0.timeout).await
    }

    async fn call_within(&self, to: u32, request: Request, timeout: Duration) -> Option<Response> {
        let (id, (sender, receiver)) = (self.0.next_id.fetch_add(1, Ordering::Relaxed), oneshot::channel());
        self.0.waiting.lock().insert((to, id), sender);
        let _waiting = Waiting(&self.0, (to, id));
        self.send(to, &Message::Request(id, Box::new(request)));
        tokio::time::timeout(timeout, receiver).await.ok()?.ok()
    }

    pub(crate) fn respond(&self, to: u32, id: u64, response: Response) {
        self.send(to, &Message::Response(id, Box::new(response)));
    }

    fn send(&self, to: u32, message: &Message) {
        (self.0.outbox)(FromVoter::Send { to, bytes: encode(message).into() });
    }

    /// Passes a response to its caller, or returns a request with its id.
    pub(crate) fn receive(&self, from: u32, bytes: &[u8]) -> Option<(u64, Request)> {
        match decode(bytes)? {
            Message::Request(id, request) => Some((id, *request)),
            Message::Response(id, response) => {
                // The caller may have just given up.
                let _ = self.0.waiting.lock().remove(&(from, id))?.send(*response);
                None
            }
        }
    }

    /// Fails all requests that are waiting.
    pub(crate) fn cancel_all(&self) {
        self.0.waiting.lock().clear();
    }
}

impl RaftNetworkFactory<Types> for Network {
    type Network = Peer;

    async fn new_client(&mut self, target: u64, _: &EmptyNode) -> Peer {
        Peer { network: self.clone(), to: server_id(target), timeouts: 0 }
    }
}

/// The requests of `openraft` to one voter.
pub(crate) struct Peer {
    network: Network,
    to: u32,
    /// Consecutive appends without a response.
    timeouts: u32,
}

impl Peer {
    fn unreachable(&self) -> Unreachable<Types> {
        Unreachable::new(&AnyError::error(format!("member {} is unavailable", self.to)))
    }

    async fn request_vote(&self, request: Request) -> Result<VoteResponse<Types>, RPCError<Types>> {
        match self.network.call(self.to, request).await {
            Some(Response::Vote(response)) => Ok(response),
            _ => Err(self.unreachable().into()),
        }
    }
}

impl RaftNetworkV2<Types> for Peer {
    type SnapshotData = Option<Dot>;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<Types>,
        _: RPCOption,
    ) -> Result<AppendEntriesResponse<Types>, RPCError<Types>> {
        let bytes: usize = request.entries.iter().map(entry_bytes).sum();
        let transfer = Duration::from_millis((bytes as u64 / BYTES_PER_MS) << self.timeouts.min(HALVINGS_MAX));
        let response =
            self.network.call_within(self.to, Request::Append(request), self.network.0.timeout + transfer).await;
        self.timeouts = if response.is_some() { 0 } else { self.timeouts.saturating_add(1) };
        match response {
            Some(Response::Append(response)) => Ok(response),
            _ => Err(self.unreachable().into()),
        }
    }

    async fn vote(
        &mut self,
        request: VoteRequest<Types>,
        _: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        self.request_vote(Request::Vote(request)).await
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<Types>,
        _: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        self.request_vote(Request::PreVote(request)).await
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        _: impl Future<Output = ReplicationClosed> + Send + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        match self.network.call(self.to, Request::Snapshot(vote, Summary::of(&snapshot.meta, snapshot.snapshot))).await
        {
            Some(Response::Snapshot(response)) => Ok(response),
            _ => Err(self.unreachable().into()),
        }
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<Types>,
        _: RPCOption,
    ) -> Result<TransferLeaderResponse<Types>, RPCError<Types>> {
        match self.network.call(self.to, Request::Transfer(request)).await {
            Some(Response::Transfer(response)) => Ok(response),
            _ => Err(self.unreachable().into()),
        }
    }
}
