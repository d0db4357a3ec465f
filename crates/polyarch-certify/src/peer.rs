//! The network as `openraft` uses it.

use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::stream::BoxStream;
use futures_util::{FutureExt, Stream, StreamExt};
use openraft::errors::{RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::RPCOption;
use openraft::raft::{
    AppendEntriesRequest, SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse, VoteRequest, VoteResponse,
};
use openraft::{AnyError, EmptyNode, RaftNetworkFactory, RaftNetworkV2};
use polyarch_crdt::Dot;
use tokio::sync::watch;

use crate::evidence::Position;
use crate::machine::Snapshot;
use crate::messages::{Request, Response};
use crate::network::Network;
use crate::pipeline::{Appended, Pipeline};
use crate::types::{LogId, Summary, Types, Vote, server_id};

pub(crate) struct Peers {
    pub(crate) network: Network,
    /// See [`Peer::horizon`].
    pub(crate) horizon: watch::Receiver<Option<LogId>>,
    pub(crate) heartbeat: Duration,
}

impl RaftNetworkFactory<Types> for Peers {
    type Network = Peer;

    async fn new_client(&mut self, target: u64, _: &EmptyNode) -> Peer {
        Peer {
            network: self.network.clone(),
            to: server_id(target),
            horizon: self.horizon.clone(),
            timeout: self.network.timeout(),
            timeouts: 0,
        }
    }

    /// `openraft` sends no heartbeat while one is in flight. With a longer timeout, one lost heartbeat would end the lease.
    async fn new_heartbeat_client(&mut self, target: u64, node: &EmptyNode) -> Peer {
        Peer { timeout: self.heartbeat, ..self.new_client(target, node).await }
    }
}

/// The requests of `openraft` to one voter.
pub(crate) struct Peer {
    pub(crate) network: Network,
    pub(crate) to: u32,
    /// The entry up to which the log must be purged. A voter that is further behind gets no more entries.
    pub(crate) horizon: watch::Receiver<Option<LogId>>,
    /// The timeout of a small append.
    pub(crate) timeout: Duration,
    /// Consecutive appends without a response.
    pub(crate) timeouts: u32,
}

impl Peer {
    pub(crate) fn unreachable(&self) -> Unreachable<Types> {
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

    async fn append_entries(&mut self, request: AppendEntriesRequest<Types>, _: RPCOption) -> Appended {
        let appended = Pipeline::new(self, futures_util::stream::iter([request])).next().await;
        appended.unwrap_or_else(|| Err(self.unreachable().into()))
    }

    fn stream_append<'s, S>(
        &'s mut self,
        requests: S,
        _: RPCOption,
    ) -> BoxFuture<'s, Result<BoxStream<'s, Appended>, RPCError<Types>>>
    where
        S: Stream<Item = AppendEntriesRequest<Types>> + Send + Unpin + 'static,
    {
        let responses = futures_util::stream::unfold(Pipeline::new(self, requests), |mut pipeline| async move {
            let appended = pipeline.next().await?;
            Some((appended, pipeline))
        });
        std::future::ready(Ok(responses.boxed())).boxed()
    }

    async fn vote(
        &mut self,
        request: VoteRequest<Types>,
        _: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        let response = self.request_vote(Request::Vote(request)).await?;
        if response.vote_granted {
            self.network.evidence().note(self.to, Position::new(response.vote.leader_id.term, None));
        }
        Ok(response)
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
