//! Requests that may have to run on another member, and the messages that take them there.

use std::sync::Arc;

use bytes::Bytes;
use polyarch_crdt::AppliedSet;
use polyarch_model::api::admin::Command;
use polyarch_model::api::commit::{Commit, WriteConcern};
use polyarch_model::api::conflict::ReviewRequest;
use polyarch_model::api::controls::Login;
use polyarch_model::api::ranges::IdRequest;
use polyarch_model::api::redis::Commands;
use polyarch_model::api::{Refusal, WireLayout, Written};
use polyarch_model::codec;
use polyarch_redis::Reply;
use serde::{Deserialize, Serialize};

use crate::api::batch::Batch;
pub(crate) use polyarch_model::codec::encode_unframed as encode;
use polyarch_model::model::range::KeyRange;

/// A client's request, with what is needed to forward it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Submission {
    /// The request.
    pub work: Work,
    /// The client. `None` stands for [`Login::NONE`].
    pub login: Option<Arc<Login>>,
    /// The client's session token, which the owner waits for. With `None` it waits for all that this node has applied.
    pub seen: Option<AppliedSet>,
    /// How long to wait for an unreachable owner, in milliseconds.
    pub wait_ms: u32,
}

impl Submission {
    /// The name of the client.
    pub(crate) fn client(&self) -> &str {
        self.login.as_ref().map_or("", |login| &login.name)
    }

    /// A request of a login without groups or a role.
    pub fn by(name: String, work: Work) -> Self {
        Self { login: Some(Arc::new(Login::new(name, Vec::new(), false))), ..work.into() }
    }
}

impl From<Work> for Submission {
    fn from(work: Work) -> Self {
        Self { work, login: None, seen: None, wait_ms: 0 }
    }
}

/// A request that can depend on ownership, confirmation or the leader. Variants are appended only.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Work {
    /// A write.
    Commit(Commit),
    /// A claim or a resolution of a conflict.
    Review(ReviewRequest),
    /// A change of a range's owner, which its present owner writes.
    Move {
        /// The keyspace's name, or its id as text.
        keyspace: String,
        /// The range.
        range: KeyRange,
        /// The new owner.
        to: u32,
        /// How long the node may wait for other members, in milliseconds.
        timeout_ms: u32,
    },
    /// A request for ids. A request for Snowflake ids is never forwarded.
    Ids(IdRequest),
    /// A request to the leader for a token that includes every committed transaction.
    ReadBarrier {
        /// How long the node may wait for the leader, in milliseconds.
        timeout_ms: u32,
    },
    /// A command that the leader runs.
    Certified {
        /// The command.
        command: Command,
        /// How long the node may wait for the leader, in milliseconds.
        timeout_ms: u32,
    },
    /// Redis commands. Commands that use a watch are forwarded only in a batch.
    Commands(#[serde(deserialize_with = "polyarch_model::api::redis::forms::forwarded_commands")] Commands),
    /// Redis commands for certified databases, which the client's node has sent to the leader. They are forwarded from
    /// level 4 on.
    ///
    /// The replies are one `Reply::Value(Some(outcome))` for each request that ran. From level 6 on, the sender's
    /// server id can follow the batch, and requests key events in its receipts.
    Batch(Batch),
}

impl Work {
    pub(crate) fn concern(&self) -> Option<WriteConcern> {
        match self {
            Self::Commit(commit) => commit.concern,
            Self::Ids(request) => request.concern,
            Self::Review(_)
            | Self::Move { .. }
            | Self::ReadBarrier { .. }
            | Self::Certified { .. }
            | Self::Commands(_)
            | Self::Batch(_) => None,
        }
    }

    pub(crate) fn timeout_ms(&self) -> u32 {
        match self {
            Self::Commit(Commit { timeout_ms, .. }) | Self::Ids(IdRequest { timeout_ms, .. }) => *timeout_ms,
            Self::Move { timeout_ms, .. } | Self::ReadBarrier { timeout_ms } | Self::Certified { timeout_ms, .. } => {
                *timeout_ms
            }
            Self::Review(_) | Self::Commands(_) | Self::Batch(_) => 0,
        }
    }

    /// Whether the result can fill a frame.
    pub(crate) fn has_large_result(&self) -> bool {
        matches!(self, Self::Commands(request) if request.returned_values_max() > 0)
    }

    /// Whether the leader can run the request twice without harm.
    pub(crate) fn is_repeatable(&self) -> bool {
        match self {
            Self::ReadBarrier { .. } | Self::Certified { command: Command::SetVoters { .. }, .. } => true,
            Self::Certified { command, .. } => command.is_idempotent(),
            Self::Commit(commit) => commit.edits.is_empty(),
            _ => false,
        }
    }
}

/// The body of [`CallBody::Forward`](crate::call::CallBody::Forward): consecutive requests of one client connection.
#[derive(Debug, Serialize, Deserialize)]
#[serde(bound(deserialize = "R: Deserialize<'de>"))]
pub(crate) struct ForwardedGroup<R = Bytes> {
    /// What the recipient applies first: the client's session, and the boundaries that make it the owner.
    pub(crate) after: AppliedSet,
    /// Each is an encoded `(client name, timeout in milliseconds, wait for a quorum in milliseconds, Work)`. From level
    /// 8, the groups of its login and whether that is an administrator can follow a write. From level 10, its home can
    /// follow those, and is otherwise the sender. A group has at most 4,096 requests, and a name at most 255 bytes.
    #[serde(deserialize_with = "codec::link_states")]
    pub(crate) requests: Vec<R>,
}

/// The body of [`CallBody::Forwarded`](crate::call::CallBody::Forwarded).
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct ForwardedResults {
    /// One for each request. From the first [`Refusal::NotOwner`] on, none was run.
    #[serde(deserialize_with = "codec::link_states")]
    pub(crate) results: Vec<Result<Written, Refusal>>,
    /// With [`Refusal::NotOwner`]: the recipient's applied-set, which includes its newer boundaries.
    pub(crate) applied: Option<AppliedSet>,
    /// One list for each [`Work::Commands`] or [`Work::Batch`] that succeeded, in order.
    #[serde(deserialize_with = "codec::link_states")]
    pub(crate) replies: Vec<ForwardedReplies>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct ForwardedReplies {
    #[serde(deserialize_with = "codec::many_changes")]
    pub(crate) replies: Vec<Reply>,
}

pub(crate) fn decode<'a, T: Deserialize<'a>>(bytes: &'a [u8]) -> Option<T> {
    match postcard::take_from_bytes(bytes) {
        Ok((value, [])) => Some(value),
        _ => None,
    }
}

/// Reads a value that [`WireLayout::encode`] wrote.
pub(crate) fn decode_any_layout<'a, T: Deserialize<'a>>(bytes: &'a [u8]) -> Option<T> {
    match WireLayout::take_from_bytes(bytes) {
        Some((value, [])) => Some(value),
        _ => None,
    }
}
