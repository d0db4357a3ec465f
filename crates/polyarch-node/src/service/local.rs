//! Connections from within the node's process.
//!
//! **Architecture Invariant:** gateways reach data only through a `LocalConnection`, which authorizes every request.

use std::collections::VecDeque;
use std::fmt;
use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::future::{BoxFuture, FutureExt};
use parking_lot::Mutex;
use polyarch_client::{EmbeddedConnection, EmbeddedResponse};
use polyarch_model::api::redis::{COMMANDS_MAX, Commands, DatabaseId, LARGE_REQUEST_BYTES_MAX, Replies};
use polyarch_model::api::redis_limit::RedisLimit;
use polyarch_model::api::{ClientRequest, ClientResponse, Execution, Read, Refusal, Request, RequestClass, Response};
use polyarch_model::limits::wire;
use polyarch_redis::Invocation;
use tokio::runtime::Handle;
use tokio::sync::{mpsc, oneshot};

use super::Service;
use super::pipeline::{Pipeline, Received, Transport};
use super::principal::Principal;
use crate::access::admission::Client;
use crate::access::credential::CachedPermissions;
use crate::reads::Step;
use crate::redis::blocking::KeyWaiter;
use crate::tasks::long_work::work_on;

type Caller = oneshot::Sender<Result<Response, Refusal>>;

/// A connection to a node in this process, from [`Node::connect`](crate::Node::connect).
///
/// Its requests have the same authorization, limits and group commit as those of a QUIC client, and take effect in the
/// order in which they were sent. Clones share the connection, and it closes when the last one is dropped.
#[derive(Clone)]
pub struct LocalConnection {
    client: Arc<Client>,
    number: u64,
    home: Option<u32>,
    requests: mpsc::Sender<(Received, Caller)>,
    /// For what bypasses the pipeline. A connection must not keep the store of a stopped node open.
    direct: Option<(Weak<Service>, Arc<Mutex<CachedPermissions>>)>,
}

/// The future response to a request that was sent. Dropping it does not cancel the request.
#[derive(Debug)]
#[must_use = "the request may be rejected"]
pub struct PendingResponse(oneshot::Receiver<Result<Response, Refusal>>);

impl LocalConnection {
    pub(crate) fn open(service: Arc<Service>, principal: Principal, runtime: &Handle) -> Self {
        let (requests, receiver) = mpsc::channel(service.streams.requests_max);
        let channel = Channel { requests: receiver, callers: VecDeque::new() };
        let client = principal.client.clone();
        let direct = Some((Arc::downgrade(&service), Arc::new(Mutex::new(principal.cached_permissions()))));
        let pipeline = Pipeline::new(service, principal, channel);
        let number = pipeline.number;
        // The callers learn of the node's stop from their responses.
        runtime.spawn(async move { drop(pipeline.run().await) });
        Self { client, number, home: None, requests, direct }
    }

    /// A connection to a node that has stopped.
    pub(crate) fn closed(client: Arc<Client>) -> Self {
        Self { client, number: 0, home: None, requests: mpsc::channel(1).0, direct: None }
    }

    /// The number by which the node knows this connection.
    pub fn number(&self) -> u64 {
        self.number
    }

    /// Makes this handle write for a client that first reached another server. With the login, that *home* identifies the
    /// writer of plain puts in `mv` keyspaces. `None` stands for this node.
    #[must_use]
    pub fn with_home(self, home: Option<u32>) -> Self {
        Self { home, ..self }
    }

    /// Sends a request and waits for its response.
    ///
    /// # Errors
    /// The reason why the node rejected the request. After the node has stopped it is [`Refusal::Stopping`]. Only
    /// [`Refusal::StorageFailed`] leaves it unknown whether a write took effect.
    pub async fn call(&self, request: impl Into<Request>) -> Result<Response, Refusal> {
        self.send(request.into()).await.await
    }

    /// Runs one Redis command, or several as `MULTI` and `EXEC` do. Their replies are in [`Replies::values`].
    ///
    /// # Errors
    /// As for [`call`](Self::call). A command that fails alone has an error as its value, and the others still run.
    pub async fn redis_call(
        &self,
        database: DatabaseId,
        commands: impl IntoIterator<Item = Invocation>,
    ) -> Result<Replies, Refusal> {
        match self.call(Request::Redis(Commands::in_database(database, commands)?)).await? {
            Response::Replies(replies) => Ok(replies),
            _ => unreachable!("the response to commands has their replies"),
        }
    }

    /// Sends a request without waiting for its response, so that several writes can share a sync. Waits while the client
    /// has too many unanswered requests.
    pub async fn send(&self, request: Request) -> PendingResponse {
        self.submit(ClientRequest { home: self.home, ..request.into() }).await
    }

    /// [`send`](Self::send) for Redis commands that need not wait for the client's limits. It moves the request less often.
    ///
    /// # Errors
    /// The request, which must then be passed to `send`.
    pub fn try_send(&self, request: Request) -> Result<PendingResponse, Box<Request>> {
        let Request::Redis(commands) = request else { return Err(Box::new(request)) };
        let permit = admissible_bytes(&commands).and_then(|bytes| self.client.try_reserve(bytes));
        let (Some(permit), Ok(slot)) = (permit, self.requests.try_reserve()) else {
            return Err(Box::new(Request::Redis(commands)));
        };
        let (caller, response) = oneshot::channel();
        slot.send((Received::new(commands.into(), Some(permit)), caller));
        Ok(PendingResponse(response))
    }

    /// [`send`](Self::send) within a session: the request starts when the node has applied all that `token` names.
    ///
    /// Tokens come from responses of any node. If the node is still behind after `wait`, which counts as at most 60 s,
    /// the response is [`Refusal::Behind`]. Later requests of this connection and its clones wait too, so give each session
    /// a connection of its own.
    pub async fn send_after(&self, request: Request, token: Bytes, wait: Duration) -> PendingResponse {
        let wait_ms = u32::try_from(wait.as_millis()).unwrap_or(u32::MAX);
        self.submit(ClientRequest { id: 0, wait_ms, token: Some(token), home: self.home, request }).await
    }

    /// Runs a Redis read of a few records on the calling thread, with the same authorization as any request. It does not
    /// wait for unanswered requests of this connection. Returns `None` if the request must be [sent](Self::send).
    pub fn try_read(&self, request: &mut Request) -> Option<Result<Response, Refusal>> {
        let Request::Redis(commands) = request else { return None };
        commands.allow_large(true);
        let class = RequestClass::of_commands(commands);
        let is_read = class.execution == Execution::Published;
        let (service, permissions) = self.direct.as_ref().filter(|_| is_read && !self.requests.is_closed())?;
        // Only the pipeline knows which forwarded writes a read must wait for.
        let service = service.upgrade().filter(|service| !service.view.has_ranges())?;
        service.authorize_commands(permissions.lock().current(), commands, class).ok()?;
        let since = Instant::now();
        service.read_commands_now(commands).inspect(|_| service.meters.latencies.reads.note(since.elapsed()))
    }

    /// Reads a key's lifetime from this node's state, also in a certified keyspace, with the same authorization as any
    /// request. It does not wait for unanswered requests of this connection.
    ///
    /// # Errors
    /// As for [`call`](Self::call).
    pub async fn stale_lifetime(&self, keyspace: String, key: Bytes) -> Result<Response, Refusal> {
        let read = Read::Lifetime { keyspace, key };
        let (service, permissions) = self.direct()?;
        let permissions = permissions.lock().current().clone();
        service.authorize_direct(&permissions, &read.clone().into())?;
        match service.reads.read(read)? {
            Step::Done(response) => Ok(response),
            Step::Range(read) => service.reads.clone().read_range(read, permissions).await,
        }
    }

    /// Puts a blocking Redis command in the queues of its keys. Its attempts are requests, which are authorized as usual.
    ///
    /// # Errors
    /// If the node serves no data.
    pub fn wait_for_keys(&self, database: DatabaseId, invocation: &Invocation) -> Result<KeyWaiter, Refusal> {
        Ok(self.direct()?.0.view.waiters.join(database, invocation, &self.client.name))
    }

    /// Raises the alarm for a Redis request that a gateway has rejected for its size.
    pub fn report_large_request(&self, database: DatabaseId, key: &[u8], reason: &str) {
        if let Ok((service, _)) = self.direct() {
            service.report_rejection(RedisLimit::Request.alarm(database, key, reason));
        }
    }

    /// The service of a node that serves data, and this connection's permissions.
    pub(super) fn direct(&self) -> Result<(Arc<Service>, &Mutex<CachedPermissions>), Refusal> {
        let (service, permissions) =
            self.direct.as_ref().filter(|_| !self.requests.is_closed()).ok_or(Refusal::Stopping)?;
        let service = service.upgrade().ok_or(Refusal::Stopping)?;
        match service.view.availability.get().refusal() {
            Some(refusal) => Err(refusal),
            None => Ok((service, permissions.as_ref())),
        }
    }

    async fn submit(&self, request: ClientRequest) -> PendingResponse {
        let received = match &request.request {
            // Within these bounds members can decode all commands, so they need not be encoded.
            Request::Redis(commands) if let (None, Some(bytes)) = (&request.token, admissible_bytes(commands)) => {
                let permit = self.client.reserve(bytes).await;
                Received::new(request, permit)
            }
            _ => self.admit(&request.encode()).await,
        };
        self.enqueue(received).await
    }

    async fn enqueue(&self, received: Received) -> PendingResponse {
        let (caller, response) = oneshot::channel();
        // If the node has stopped, the dropped sender reports that.
        let _ = self.requests.send((received, caller)).await;
        PendingResponse(response)
    }

    /// The decoder enforces the limits of the wire format, on which the replica and its peers rely.
    async fn admit(&self, frame: &[u8]) -> Received {
        if frame.len() > wire::FRAME_BYTES_MAX {
            let len = frame.len() as u64;
            let max = wire::FRAME_BYTES_MAX as u64;
            return Received::Rejected(0, Refusal::WriteTooLong { len, max });
        }
        let permit = self.client.reserve(frame.len()).await;
        match ClientRequest::decode(frame) {
            Ok(request) => Received::new(request, permit),
            Err(error) => Received::Rejected(0, error.into()),
        }
    }
}

impl EmbeddedConnection for LocalConnection {
    #[expect(clippy::async_yields_async, reason = "the next request is queued before this response arrives")]
    fn send_frame<'a>(&'a self, frame: &'a [u8]) -> BoxFuture<'a, EmbeddedResponse> {
        async move { self.enqueue(self.admit(frame).await).await.boxed() }.boxed()
    }
}

/// The encoded size of commands, if their number and that size are within the limits.
fn admissible_bytes(commands: &Commands) -> Option<usize> {
    let invocations = commands.invocations();
    let bytes = work_on(size_of_val(invocations), || commands.encoded_bytes());
    (invocations.len() <= COMMANDS_MAX && bytes <= LARGE_REQUEST_BYTES_MAX).then_some(bytes)
}

impl fmt::Debug for LocalConnection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LocalConnection").field("client", &self.client.name).finish_non_exhaustive()
    }
}

impl Future for PendingResponse {
    type Output = Result<Response, Refusal>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        // A pipeline answers each request that it has started, so one that was dropped had no effect.
        Pin::new(&mut self.0).poll(context).map(|result| result.unwrap_or(Err(Refusal::Stopping)))
    }
}

/// The pipeline's end of a [`LocalConnection`].
struct Channel {
    requests: mpsc::Receiver<(Received, Caller)>,
    /// One for each request that the pipeline has received and not answered, in order.
    callers: VecDeque<Caller>,
}

impl Channel {
    fn accept(&mut self, (received, caller): (Received, Caller)) -> Received {
        self.callers.push_back(caller);
        received
    }
}

impl Drop for Channel {
    /// Callers remain only if the pipeline's task was cancelled. The driver may still commit their writes.
    fn drop(&mut self) {
        for caller in self.callers.drain(..) {
            let _ = caller.send(Err(Refusal::StorageFailed("the node's runtime was shut down".to_owned())));
        }
    }
}

impl Transport for Channel {
    async fn next(&mut self) -> Result<Option<Received>, String> {
        Ok(self.requests.recv().await.map(|request| self.accept(request)))
    }

    fn try_next(&mut self) -> Result<Option<Received>, String> {
        Ok(self.requests.try_recv().ok().map(|request| self.accept(request)))
    }

    fn queue(&mut self, response: ClientResponse) {
        if let Some(caller) = self.callers.pop_front() {
            // The caller may have dropped its future.
            let _ = caller.send(response.result);
        }
    }

    async fn abandoned(&mut self) {
        if let Some(caller) = self.callers.front_mut() {
            caller.closed().await;
        }
    }

    fn is_full(&self) -> bool {
        false
    }

    async fn flush(&mut self) -> Result<(), String> {
        Ok(())
    }

    async fn finish(&mut self) -> Result<(), String> {
        Ok(())
    }

    async fn delivered(&mut self) {}

    fn stop_timeout(&self) -> Duration {
        // No client can delay the last responses, and a committed write must not be reported as rejected.
        Duration::MAX
    }
}
