//! The two ends of a pipeline.

use std::time::Duration;

use polyarch_protocol::client::Refusal;

use crate::access::admission::RequestPermit;
use crate::request::{Envelope, Request};
use crate::service::edge::Outgoing;

/// The source of a pipeline's requests and the destination of its responses. An error is the reason to end it.
pub(in crate::service) trait Transport {
    /// The next request, or `None` if the client sends no more. Cancel safe.
    async fn next(&mut self) -> Result<Option<Received>, String>;
    /// The next request, if it has arrived already.
    fn try_next(&mut self) -> Result<Option<Received>, String>;
    fn queue(&mut self, response: Outgoing);
    /// Completes if the client is known to have stopped waiting for the next response.
    async fn abandoned(&mut self) {
        std::future::pending::<()>().await;
    }
    /// Whether to flush before more responses are queued.
    fn is_full(&self) -> bool;
    /// Sends the queued responses, at the client's pace.
    async fn flush(&mut self) -> Result<(), String>;
    /// Ends the stream of responses.
    async fn finish(&mut self) -> Result<(), String>;
    /// Waits until the client has received all responses.
    async fn delivered(&mut self);
    /// How long a stopping node waits for that.
    fn stop_timeout(&self) -> Duration;
}

/// A request as it comes from a transport.
pub(in crate::service) enum Received {
    Request(Envelope, RequestPermit),
    /// The transport rejected the request with this id.
    Rejected(u64, Refusal),
}

/// Why a pipeline ends its connection.
pub(in crate::service) enum End {
    /// The node stops.
    Stopping,
    /// The client's error, or the reason why the connection was lost.
    Client(String),
}

impl From<String> for End {
    fn from(reason: String) -> Self {
        Self::Client(reason)
    }
}

impl Received {
    /// Marks Redis commands whose sender can receive a large reply.
    pub(in crate::service) fn allow_large(&mut self) {
        if let Self::Request(Envelope { request: Request::Redis(commands), .. }, _) = self {
            commands.allow_large(true);
        }
    }

    /// The size of its list of Redis commands, through which the pipeline passes several times.
    pub(super) fn command_bytes(&self) -> usize {
        match self {
            Self::Request(Envelope { request: Request::Redis(commands), .. }, _) => size_of_val(commands.invocations()),
            _ => 0,
        }
    }
}
