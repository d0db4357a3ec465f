//! The two ends of a pipeline.

use std::time::Duration;

use bytes::Bytes;
use polyarch_model::api::{ClientRequest, Request, RequestClass};
use polyarch_model::api::{ClientResponse, Refusal};

use crate::access::admission::RequestPermit;
use crate::tasks::long_work::work_on;

/// The source of a pipeline's requests and the destination of its responses. An error is the reason to end it.
pub(in crate::service) trait Transport {
    /// The next request, or `None` if the client sends no more. Cancel safe.
    async fn next(&mut self) -> Result<Option<Received>, String>;
    /// The next request, if it has arrived already.
    fn try_next(&mut self) -> Result<Option<Received>, String>;
    fn queue(&mut self, response: ClientResponse);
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

/// A request with its id, its session, and the class that the node has derived.
pub(in crate::service) struct Envelope {
    pub(super) id: u64,
    /// How long the node may wait for the token, and for an unreachable owner or leader.
    pub(super) wait_ms: u32,
    pub(super) token: Option<Bytes>,
    pub(super) home: Option<u32>,
    pub(super) class: RequestClass,
    pub(super) request: Request,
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
    #[inline]
    pub(in crate::service) fn new(sent: ClientRequest, permit: RequestPermit) -> Self {
        let ClientRequest { id, wait_ms, token, home, mut request } = sent;
        let class = match &mut request {
            Request::Redis(commands) => {
                // Every client can receive a large reply.
                commands.allow_large(true);
                work_on(size_of_val(commands.invocations()), || RequestClass::of_commands(commands))
            }
            request => request.class(),
        };
        Self::Request(Envelope { id, wait_ms, token, home, class, request }, permit)
    }

    /// The size of its list of Redis commands, through which the pipeline passes several times.
    pub(super) fn command_bytes(&self) -> usize {
        match self {
            Self::Request(Envelope { request: Request::Redis(commands), .. }, _) => size_of_val(commands.invocations()),
            _ => 0,
        }
    }
}
