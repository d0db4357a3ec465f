//! The channels between the driver's thread and the node's tasks.

pub(crate) mod answers;
pub(crate) mod call_router;
pub(crate) mod calls;
mod inquiries;
pub(crate) mod link;
mod sentinels;

use std::sync::mpsc;

use polyarch_crdt::{AppliedSet, Dot};
use polyarch_model::api::event::Event;
use polyarch_model::api::{Refusal, Response};
use polyarch_protocol::peer::PeerMessage;
use polyarch_protocol::{Input, LinkId, RequestTag};
use polyarch_store::Pin;
use polyarch_store::files::Directory;
use serde::{Deserialize, Serialize};
use tokio::sync::{OwnedSemaphorePermit, mpsc as tokio_mpsc, oneshot};

use answers::Answer;
use link::LinkHandle;

/// The bytes of a feed that count as one input of the driver's group. Staged records take about five times their bytes
/// in the log, and a feed can fill a group much faster than clients can.
const FEED_BYTES_PER_INPUT: usize = 256;

/// A message to the driver.
pub(crate) enum ToDriver {
    Input(Box<Input>),
    /// Requests that arrived together on a client's stream, in order.
    Requests(Vec<Input>),
    /// The same, if some of their documents are parsed.
    ParsedRequests(Vec<Input>, Box<Parsed>),
    /// A new client stream, and the channel for its responses.
    OpenClient(u64, tokio_mpsc::UnboundedSender<Vec<Answer>>),
    CloseClient(u64),
    OpenLink(LinkId, LinkHandle),
    CloseLink(LinkId),
    /// A peer's message. The permit limits how many messages of its link are in flight.
    PeerMessage(LinkId, PeerMessage, OwnedSemaphorePermit),
    /// A request for the last events, with their maximum number.
    Events(RequestTag, usize),
    /// A request for the alarms, with the active ones that the driver does not track.
    Alarms(RequestTag, Vec<Event>),
    /// A request for a chain hash.
    ChainHash(RequestTag, Dot),
    /// An event for the event log.
    LogEvent(Event),
    /// A response that another thread computed.
    Response(RequestTag, Result<Response, Refusal>),
    /// The result of the running checkpoint is ready.
    Checkpointed,
    /// Whether the member on a link may request a snapshot.
    IsEstablished(LinkId, oneshot::Sender<bool>),
    /// Pin the state that a snapshot scan starting now needs.
    Pin(oneshot::Sender<Pinned>),
    /// A client has received a backup.
    BackedUp(SentBackup),
    /// A snapshot is complete in its files, or its fetch failed.
    SnapshotFetched(Result<Box<Incoming>, FetchError>),
    /// The result of the running snapshot merge is ready.
    Joined,
    /// Transfers any Raft leadership, and signals when another voter leads.
    HandOver(oneshot::Sender<()>),
    /// Sync and exit.
    Stop,
}

pub(crate) type ToDriverSender = mpsc::Sender<ToDriver>;

impl From<Input> for ToDriver {
    fn from(input: Input) -> Self {
        Self::Input(Box::new(input))
    }
}

impl ToDriver {
    /// The number of inputs that it counts as in a group.
    pub(crate) fn inputs(&self) -> usize {
        match self {
            Self::Requests(inputs) | Self::ParsedRequests(inputs, _) => inputs.len(),
            Self::Input(input) if let Input::FeedGroup { write_sets, .. } = &**input => {
                1 + write_sets.iter().map(|bytes| bytes.len()).sum::<usize>() / FEED_BYTES_PER_INPUT
            }
            _ => 1,
        }
    }
}

/// Documents that were parsed for the driver, in the order of their edits.
#[derive(Debug, Default)]
pub(crate) struct Parsed {
    pub(crate) writes: Vec<polyarch_crdt::document::ParsedWrite>,
    /// Their parts of the memory for such documents.
    pub(crate) permits: Vec<tokio::sync::OwnedSemaphorePermit>,
}

/// The state from which a snapshot scan starts, and which it retains.
pub(crate) struct Pinned {
    pub(crate) pin: Pin,
}

/// A backup that this node has sent.
#[derive(Serialize, Deserialize)]
pub(crate) struct SentBackup {
    /// The backup has at least these write sets.
    pub(crate) applied: AppliedSet,
    pub(crate) is_increment: bool,
}

/// A snapshot that is being received.
pub(crate) type Incoming = polyarch_store::SnapshotReceiver<Directory>;

/// Why a fetch ended without a complete snapshot.
#[derive(Debug)]
pub(crate) enum FetchError {
    /// The stream broke after more of the snapshot was stored.
    Interrupted(String),
    Failed(String),
}

impl From<String> for FetchError {
    fn from(reason: String) -> Self {
        Self::Failed(reason)
    }
}

impl From<FetchError> for Input {
    fn from(error: FetchError) -> Self {
        match error {
            FetchError::Interrupted(reason) => Self::SnapshotInterrupted(reason),
            FetchError::Failed(reason) => Self::SnapshotFailed(reason),
        }
    }
}
