//! The channels between the driver's thread and the node's tasks.

pub(crate) mod answers;
pub(crate) mod calls;
pub(crate) mod link;

use std::sync::mpsc;

use polyarch_crdt::Dot;
use polyarch_protocol::client::{Refusal, Response};
use polyarch_protocol::peer::PeerMessage;
use polyarch_protocol::{Event, Input, LinkId, RequestTag};
use polyarch_store::Pin;
use polyarch_store::files::Directory;
use tokio::sync::{OwnedSemaphorePermit, mpsc as tokio_mpsc, oneshot};

use answers::Answer;
use link::LinkHandle;

/// A message to the driver.
pub(crate) enum ToDriver {
    Input(Box<Input>),
    /// What came together on a client's stream, in order.
    Requests(Vec<Input>),
    /// A client's stream, to be answered here.
    OpenClient(u64, tokio_mpsc::UnboundedSender<Vec<Answer>>),
    CloseClient(u64),
    OpenLink(LinkId, LinkHandle),
    CloseLink(LinkId),
    /// What a peer said; its link may say only so much before this is dropped.
    Said(LinkId, PeerMessage, OwnedSemaphorePermit),
    /// A question for the last events, at most so many.
    Events(RequestTag, usize),
    /// A request for the alarms, with the active ones that the driver does not track.
    Alarms(RequestTag, Vec<Event>),
    /// A question for the hash of a chain.
    ChainHash(RequestTag, Dot),
    /// Something for the operator.
    Tell(Event),
    /// The answer to a question, which somebody else found.
    Answered(RequestTag, Result<Response, Refusal>),
    /// The result of the running checkpoint is there.
    Checkpointed,
    /// Whether the member on a link may ask for a snapshot.
    IsEstablished(LinkId, oneshot::Sender<bool>),
    /// Keep what a walk over the records needs that begins now.
    Pin(oneshot::Sender<Pinned>),
    /// A snapshot is whole in its files, or there is none, for this reason.
    SnapshotFetched(Result<Box<Incoming>, FetchError>),
    /// The result of the running join is there.
    Joined,
    /// Transfers any Raft leadership, and signals when another voter leads.
    HandOver(oneshot::Sender<()>),
    /// Sync, and end.
    Stop,
}

pub(crate) type ToDriverSender = mpsc::Sender<ToDriver>;

impl From<Input> for ToDriver {
    fn from(input: Input) -> Self {
        Self::Input(Box::new(input))
    }
}

impl ToDriver {
    /// For how many inputs it counts in a group.
    pub(crate) fn inputs(&self) -> usize {
        match self {
            Self::Requests(inputs) => inputs.len(),
            _ => 1,
        }
    }
}

/// What a walk begins from, and keeps.
pub(crate) struct Pinned {
    pub(crate) pin: Pin,
}

/// A snapshot on its way in.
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
