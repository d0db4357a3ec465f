//! The messages between voters.

use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse,
    VoteRequest, VoteResponse,
};
use serde::{Deserialize, Serialize};

use crate::evidence::Position;
use crate::format;
use crate::restart::Report;
use crate::types::{LogId, Summary, Types, Vote};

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
    /// As [`Request::Report`], and also requests what the recipient has seen of the sender.
    Evidence,
    /// Notifies the leader that the sender's last sync was slow. The sender ignores the response.
    SlowDisk,
}

/// Variants are appended only.
#[derive(Serialize, Deserialize)]
pub(crate) enum Response {
    /// The recipient cannot serve the request now.
    Unavailable,
    Append(AppendResponse),
    Vote(#[serde(with = "format")] VoteResponse<Types>),
    Snapshot(#[serde(with = "format")] SnapshotResponse<Types>),
    Transfer(#[serde(with = "format")] TransferLeaderResponse<Types>),
    Report(Report),
    Invited,
    Evidence(Report, Position),
}

/// The response to [`Request::Append`].
#[derive(Serialize, Deserialize)]
pub(crate) enum AppendResponse {
    Success,
    Partial(#[serde(with = "format")] Option<LogId>),
    Conflict,
    HigherVote(#[serde(with = "format")] Vote),
}

impl AppendResponse {
    /// `last` is the last log id of the request.
    pub(crate) fn new(result: &AppendResult<Types>, last: Option<LogId>) -> Self {
        match *result {
            Ok(accepted) if accepted == last => Self::Success,
            Ok(accepted) => Self::Partial(accepted),
            Err(AppendError::Conflict { .. }) => Self::Conflict,
            Err(AppendError::HigherVote(vote)) => Self::HigherVote(vote),
        }
    }

    /// Returns `None` if this cannot be the response to a request for the entries after `previous` up to `last`.
    pub(crate) fn into_result(self, previous: Option<LogId>, last: Option<LogId>) -> Option<AppendResult<Types>> {
        match self {
            Self::Success => Some(Ok(last)),
            Self::Partial(accepted) => (previous..=last).contains(&accepted).then_some(Ok(accepted)),
            Self::Conflict => Some(Err(AppendError::Conflict { log_id: previous?, hint: None })),
            Self::HigherVote(vote) => Some(Err(AppendError::HigherVote(vote))),
        }
    }
}

impl Request {
    /// The vote that the sender of a request of Raft has on disk.
    pub(crate) fn stored_vote(&self) -> Option<Vote> {
        match self {
            Self::Append(append) => Some(append.vote),
            Self::Vote(request) => Some(request.vote),
            Self::Snapshot(vote, _) => Some(*vote),
            Self::PreVote(_)
            | Self::Transfer(_)
            | Self::Report
            | Self::Invite { .. }
            | Self::Evidence
            | Self::SlowDisk => None,
        }
    }
}
