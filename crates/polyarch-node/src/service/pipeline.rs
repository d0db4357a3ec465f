//! The path of all client requests: authorization, the wait for a session token, ordering and group commit.
//!
//! Requests take effect in order, and responses leave in the same order. A read is evaluated when the writes before it
//! are answered, and a later write that it could see waits for it ([`PendingReads`]).

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use polyarch_crdt::{AppliedSet, SessionToken};
use polyarch_protocol::client::{ClientRequest, ClientResponse, Refusal, Request, Response, WatchRequest};
use polyarch_protocol::redis::Commands;
use polyarch_protocol::users::NewToken;
use polyarch_protocol::{Input, RequestTag, Watcher, Work};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep_until, timeout, timeout_at};

use super::access::principal::{CachedPermissions, Principal};
use super::admission::{Client, Room};
use super::pending_reads::{PendingReads, ReadScope};
use super::reads::Read;
use super::redis::{self, Attempt};
use super::submission::{self, is_immediate, is_routed, named_write_sets};
use super::{Service, blocking};
use crate::channels::ToDriver;
use crate::channels::answers::Answer;

/// The longest a request may ask the node to wait for a token.
const WAIT_MAX: Duration = Duration::from_secs(60);
/// How long a read waits for the forwarded writes of its connection to be replicated to this node.
const FORWARDED_WAIT_MAX: Duration = Duration::from_secs(4);
/// No request is received while a read waits for a leader. If none is found, the requests that start within this time have
/// used up an unknown part of their deadlines, so they do not wait for a leader again.
const BACKLOG_TIME: Duration = Duration::from_millis(200);
/// A request for more ids starts only when all earlier responses are sent, so that large responses do not accumulate.
const PIPELINED_IDS_MAX: u32 = 128;
/// The same for a Redis request, if the earlier ones can return this many stored values.
const PIPELINED_VALUES_MAX: usize = 32;

/// The source of a pipeline's requests and the destination of its responses. An error is the reason to end it.
pub(super) trait Transport {
    /// The next request, or `None` if the client sends no more. Cancel safe.
    async fn next(&mut self) -> Result<Option<Received>, String>;
    /// The next request, if it has arrived already.
    fn try_next(&mut self) -> Result<Option<Received>, String>;
    fn queue(&mut self, response: ClientResponse);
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
pub(super) enum Received {
    Request(ClientRequest, Room),
    /// The transport rejected the request with this id.
    Rejected(u64, Refusal),
}

/// Why a pipeline ends its connection.
pub(super) enum End {
    /// The node stops.
    Stopping,
    /// What the client did, or how the connection was lost.
    Client(String),
}

impl From<String> for End {
    fn from(reason: String) -> Self {
        Self::Client(reason)
    }
}

/// The requests of one connection or stream.
pub(super) struct Pipeline<T> {
    service: Arc<Service>,
    client: Arc<Client>,
    permissions: CachedPermissions,
    transport: T,
    /// This pipeline's number towards the driver.
    number: u64,
    answers: mpsc::UnboundedReceiver<Vec<Answer>>,
    /// Requests that go to the driver together, before this pipeline waits for anything.
    unsent: Vec<Input>,
    /// Requests whose responses are not queued yet, in order.
    pending: VecDeque<Pending>,
    reads: PendingReads,
    next_tag: u64,
    /// A request that cannot start yet. No later request is received meanwhile.
    held: Option<Held>,
    advanced: watch::Receiver<u64>,
    /// The position of the last watch request in the log.
    watcher: Option<Watcher>,
    /// The forwarded writes of this connection that later reads wait for.
    forwarded: AppliedSet,
    /// When a read last waited for a leader in vain.
    no_quorum_at: Option<Instant>,
    /// Whether the replica may hold a Redis watch of this connection.
    has_watched_keys: bool,
    /// The most values that the Redis requests since `pending` was last empty can return.
    pending_values: usize,
}

/// A request that has started.
enum Pending {
    /// With the driver, under this tag. A write has the time at which it started.
    Sent { tag: u64, id: u64, written_since: Option<Instant>, _room: Room },
    /// Evaluated once it is first.
    Deferred { id: u64, request: Request, since: Instant, wait: Duration, room: Room },
    /// A response that waits for those before it.
    Ready(ClientResponse),
}

struct Held {
    request: ClientRequest,
    room: Room,
    /// The session token that it waits for, and until when. Without one, it waits for earlier reads.
    token: Option<(SessionToken, Instant)>,
    since: Instant,
}

impl<T: Transport> Pipeline<T> {
    pub(super) fn new(service: Arc<Service>, principal: Principal, transport: T) -> Self {
        let number = service.next_stream.fetch_add(1, Ordering::Relaxed);
        let (sender, answers) = mpsc::unbounded_channel();
        // A driver that has stopped answers nothing, which the pipeline then finds out.
        let _ = service.driver.send(ToDriver::OpenClient(number, sender));
        let advanced = service.view.advanced();
        let (unsent, pending, reads) = Default::default();
        Self {
            service,
            client: principal.client.clone(),
            permissions: CachedPermissions::new(principal),
            transport,
            number,
            answers,
            unsent,
            pending,
            reads,
            next_tag: 0,
            held: None,
            advanced,
            watcher: None,
            forwarded: AppliedSet::new(),
            no_quorum_at: None,
            has_watched_keys: false,
            pending_values: 0,
        }
    }

    /// Serves requests until the client sends no more or the node stops.
    pub(super) async fn run(mut self) -> Result<(), End> {
        self.service.open_streams.send_modify(|open| *open += 1);
        let result = self.serve().await;
        if self.has_watched_keys {
            let unwatch = self.commands_input(Commands::unwatch());
            self.unsent.push(unwatch);
        }
        // What came before a bad frame is taken, however the bytes were parted on their way.
        self.send_requests();
        self.service.open_streams.send_modify(|open| *open -= 1);
        let _ = self.service.driver.send(ToDriver::CloseClient(self.number));
        result
    }

    async fn serve(&mut self) -> Result<(), End> {
        let mut answers = Vec::new();
        self.receive_arrived()?;
        loop {
            self.send_requests();
            self.send_answers().await?;
            if self.release_held() {
                self.receive_arrived()?;
                continue;
            }
            let may_read = self.may_read();
            let token_until = self.held.as_ref().and_then(|held| Some(held.token.as_ref()?.1));
            tokio::select! {
                biased;
                // Without anything pending too: so a pipeline that is idle learns that the driver has ended.
                received = self.answers.recv_many(&mut answers, 1_024) => {
                    if received == 0 {
                        return self.stop().await;
                    }
                    self.answered(answers.drain(..).flatten());
                }
                request = self.transport.next(), if may_read => match request? {
                    Some(first) => {
                        self.receive(first);
                        self.receive_arrived()?;
                    }
                    None => return self.finish().await,
                },
                _ = self.advanced.changed(), if token_until.is_some() => {}
                () = sleep_until(token_until.unwrap_or_else(Instant::now)), if token_until.is_some() => {}
            }
        }
    }

    fn may_read(&self) -> bool {
        self.held.is_none() && self.pending.len() < self.service.requests_max
    }

    /// Receives the requests that have arrived already, so that they share a sync.
    fn receive_arrived(&mut self) -> Result<(), String> {
        while self.may_read()
            && let Some(request) = self.transport.try_next()?
        {
            self.receive(request);
        }
        Ok(())
    }

    fn receive(&mut self, received: Received) {
        let (request, room) = match received {
            Received::Request(request, room) => (request, room),
            Received::Rejected(id, refusal) => return self.reject(id, refusal),
        };
        if let Err(refusal) = self.service.authorize(self.permissions.current(), &request.request) {
            return self.reject(request.id, refusal);
        }
        match request.token.as_deref().map(SessionToken::from_bytes).transpose() {
            Err(_) => self.reject(request.id, Refusal::Token),
            Ok(Some(token)) if !self.has_reached(&token) => {
                let until = Instant::now() + Duration::from_millis(u64::from(request.wait_ms)).min(WAIT_MAX);
                self.held = Some(Held { request, room, token: Some((token, until)), since: Instant::now() });
            }
            Ok(_) => self.start(request, room),
        }
    }

    fn reject(&mut self, id: u64, refusal: Refusal) {
        self.pending.push_back(Pending::Ready(ClientResponse { id, result: Err(refusal) }));
    }

    fn has_reached(&self, token: &SessionToken) -> bool {
        self.service.view.published().applied.includes_all(&token.seen)
    }

    /// Starts the held request if it may start, or rejects it if its token is late. Returns whether either happened.
    fn release_held(&mut self) -> bool {
        let Some(mut held) = self.held.take() else { return false };
        match &held.token {
            _ if let Err(refusal) = self.service.authorize(self.permissions.current(), &held.request.request) => {
                self.reject(held.request.id, refusal);
            }
            Some((token, until)) if !self.has_reached(token) => {
                if Instant::now() < *until {
                    self.held = Some(held);
                } else {
                    let missing = missing(&token.seen, &self.service.view.published().applied);
                    self.reject(held.request.id, Refusal::Behind { missing });
                }
            }
            _ => {
                if let Some(timeout_ms) = held.request.request.timeout_ms_mut() {
                    *timeout_ms =
                        timeout_ms.saturating_sub(u32::try_from(held.since.elapsed().as_millis()).unwrap_or(u32::MAX));
                }
                self.start(held.request, held.room);
            }
        }
        self.held.is_none()
    }

    fn start(&mut self, mut request: ClientRequest, room: Room) {
        let id = request.id;
        if self.no_quorum_at.is_some_and(|at| at.elapsed() < BACKLOG_TIME) {
            request.wait_ms = 1;
        }
        let mut values = 0;
        if let Request::Commands(commands) = &mut request.request {
            if let Err(refusal) = redis::restrict(commands, self.permissions.current()) {
                return self.reject(id, refusal);
            }
            values = commands.returned_values_max();
            self.has_watched_keys |= commands.uses_watch();
        }
        if !is_immediate(&request.request) && !self.joins_group(&request.request) {
            self.reads.add(&ReadScope::of(&request.request));
            return self.pending.push_back(Pending::Deferred {
                id,
                request: request.request,
                since: Instant::now(),
                wait: Duration::from_millis(u64::from(request.wait_ms)).min(WAIT_MAX),
                room,
            });
        }
        let routes_writes = self.service.view.routes_writes();
        let is_sent = |pending: &Pending| matches!(pending, Pending::Sent { .. });
        let could_overtake = routes_writes && !is_routed(&request.request) && self.pending.iter().any(is_sent);
        let is_large = matches!(&request.request, Request::NextIds(ids) if ids.count > PIPELINED_IDS_MAX)
            || (values > 0 && self.pending_values >= PIPELINED_VALUES_MAX);
        if could_overtake || (is_large && !self.pending.is_empty()) || self.reads.would_see(&request.request) {
            self.held = Some(Held { request, room, token: None, since: Instant::now() });
            return;
        }
        self.pending_values = values.saturating_add(if self.pending.is_empty() { 0 } else { self.pending_values });
        let tag = self.take_tag();
        let written_since = is_routed(&request.request).then(Instant::now);
        let input = submission::input(tag, request, &self.client.name, routes_writes);
        self.pending.push_back(Pending::Sent { tag: tag.request, id, written_since, _room: room });
        self.unsent.push(input);
    }

    /// Whether a Redis read goes to the driver with the writes before it, so that later writes share their sync.
    fn joins_group(&self, request: &Request) -> bool {
        matches!(request, Request::Commands(commands) if !commands.reads_range())
            && matches!(self.pending.back(), Some(Pending::Sent { .. }))
            && !self.service.view.routes_writes()
    }

    fn commands_input(&mut self, commands: Commands) -> Input {
        Input::Submit(self.take_tag(), Box::new(Work::Commands(commands).into()))
    }

    fn take_tag(&mut self) -> RequestTag {
        self.next_tag += 1;
        RequestTag { connection: self.number, request: self.next_tag }
    }

    /// Hands over what came together, which then shares a sync.
    fn send_requests(&mut self) {
        if !self.unsent.is_empty() {
            // A driver that has ended answers nothing, which the stream then finds out.
            let _ = self.service.driver.send(ToDriver::Requests(std::mem::take(&mut self.unsent)));
        }
    }

    fn answered(&mut self, answers: impl IntoIterator<Item = Answer>) {
        let (now, mut last) = (Instant::now(), 0);
        for (answered, result) in answers {
            // Nearly all come in the order of their requests.
            let mut places = (last..self.pending.len()).chain(0..last);
            let sent = places.find(|at| matches!(self.pending[*at], Pending::Sent { tag, .. } if tag == answered));
            if let Some(at) = sent
                && let Pending::Sent { id, written_since, .. } = self.pending[at]
            {
                if let Some(since) = written_since {
                    self.service.latencies.writes.note(now - since);
                    let of_others =
                        named_write_sets(&result).iter().filter(|dot| dot.origin.server_id != self.service.server_id);
                    of_others.for_each(|dot| self.forwarded.reach(*dot));
                }
                self.pending[at] = Pending::Ready(ClientResponse { id, result });
                last = at;
            }
        }
    }

    /// Sends all responses that are due, some at a time.
    async fn send_answers(&mut self) -> Result<(), String> {
        while self.is_due() {
            let client = self.client.clone();
            let mut turn = client.answering().await;
            while self.is_due() && !self.transport.is_full() {
                match self.pending.pop_front() {
                    Some(Pending::Ready(response)) => self.transport.queue(response),
                    Some(Pending::Deferred { id, request, since, wait, room }) => {
                        let scope = ReadScope::of(&request);
                        let result = match request {
                            Request::Watch(request) => {
                                self.transport.flush().await?;
                                // The client's other streams must not wait for a change.
                                drop(turn);
                                let result = self.watch(&request).await;
                                turn = client.answering().await;
                                result
                            }
                            request if self.must_wait(&request) => {
                                self.transport.flush().await?;
                                drop(turn);
                                let waited = self.wait_to_read(&request, since, wait).await;
                                turn = client.answering().await;
                                match waited {
                                    Ok(()) => self.evaluate(request, since).await?,
                                    Err(refusal) => Err(refusal),
                                }
                            }
                            request => self.evaluate(request, since).await?,
                        };
                        self.reads.remove(scope);
                        let result = result.map(|response| self.permissions.current().filter_listing(response));
                        self.transport.queue(ClientResponse { id, result });
                        drop(room);
                    }
                    Some(Pending::Sent { .. }) | None => unreachable!("a response is due"),
                }
            }
            self.transport.flush().await?;
            drop(turn);
        }
        Ok(())
    }

    fn is_due(&self) -> bool {
        self.pending.front().is_some_and(|first| !matches!(first, Pending::Sent { .. }))
    }

    /// Whether a read waits for other members.
    fn must_wait(&mut self, request: &Request) -> bool {
        is_record_read(request) && (!self.has_forwarded_writes() || self.service.needs_barrier(request))
    }

    async fn wait_to_read(&mut self, request: &Request, since: Instant, wait: Duration) -> Result<(), Refusal> {
        if self.service.needs_barrier(request) {
            let passed = self.service.pass_barrier(since, wait).await;
            // A shortened wait must not shorten others, or no read could succeed again.
            if matches!(passed, Err(Refusal::NoQuorum { .. })) && since.elapsed() >= BACKLOG_TIME {
                self.no_quorum_at = Some(Instant::now());
            }
            passed?;
        }
        self.await_forwarded_writes().await
    }

    /// Whether this node has applied the writes that it forwarded for this connection.
    fn has_forwarded_writes(&mut self) -> bool {
        if !self.forwarded.is_empty() {
            self.forwarded = self.forwarded.since(&self.service.view.published().applied);
        }
        self.forwarded.is_empty()
    }

    /// Only one read fails if they do not arrive: reads must continue while the owner is unreachable.
    async fn await_forwarded_writes(&mut self) -> Result<(), Refusal> {
        let until = Instant::now() + FORWARDED_WAIT_MAX;
        while !self.has_forwarded_writes() {
            if !matches!(timeout_at(until, self.advanced.changed()).await, Ok(Ok(()))) {
                return Err(Refusal::Behind {
                    missing: missing(&std::mem::take(&mut self.forwarded), &AppliedSet::new()),
                });
            }
        }
        Ok(())
    }

    async fn watch(&mut self, request: &WatchRequest) -> Result<Response, Refusal> {
        tokio::select! {
            biased;
            // No request is with the driver, so this returns only when the driver has ended.
            _ = self.answers.recv() => Err(Refusal::Stopping),
            result = self.service.watch(request, &mut self.watcher, &mut self.permissions) => result,
        }
    }

    /// Evaluates a deferred request. Before a slow one, it sends the responses that are queued.
    async fn evaluate(&mut self, request: Request, since: Instant) -> Result<Result<Response, Refusal>, String> {
        if self.answers.is_closed() {
            // Queued scans must not keep a stopping node's store open.
            return Ok(Err(Refusal::Stopping));
        }
        // Access may have been revoked while the request waited.
        if let Err(refusal) = self.service.authorize(self.permissions.current(), &request) {
            return Ok(Err(refusal));
        }
        if !is_record_read(&request) {
            self.transport.flush().await?;
            return Ok(self.report(request).await);
        }
        if let Request::Commands(commands) = request {
            let result = self.read_commands(commands).await;
            self.service.latencies.reads.note(since.elapsed());
            return Ok(result);
        }
        let result = match self.service.read(request) {
            Ok(Read::Done(response)) => Ok(response),
            Ok(Read::Range(read)) => {
                self.transport.flush().await?;
                self.service.clone().read_range(read, self.permissions.current().clone()).await
            }
            Err(refusal) => Err(refusal),
        };
        self.service.latencies.reads.note(since.elapsed());
        Ok(result)
    }

    async fn read_commands(&mut self, commands: Commands) -> Result<Response, Refusal> {
        match self.service.clone().read_commands(commands).await? {
            Attempt::Done(response) => Ok(response),
            Attempt::Interrupted(commands) => {
                let input = self.commands_input(commands);
                self.call_driver(input.into()).await
            }
        }
    }

    /// Evaluates a deferred request that needs the driver or a blocking thread.
    async fn report(&mut self, request: Request) -> Result<Response, Refusal> {
        let (service, tag) = (self.service.clone(), self.take_tag());
        let message = match request {
            Request::Conflicts(query) => {
                let permissions = self.permissions.current().clone();
                return blocking(move || service.granted_conflicts(query, &permissions)).await;
            }
            Request::Users => return Ok(Response::Users(service.view.published().catalog.users().views())),
            Request::ChangeUser { name, change } => {
                let (update, token) = service.user_update(*change).await?;
                return Ok(
                    match (self.call_driver(Input::UpdateUser(tag, name, update.into()).into()).await?, token) {
                        (Response::Written(written), Some((id, secret))) => {
                            Response::Token(NewToken::new(id, secret, written).into())
                        }
                        (response, _) => response,
                    },
                );
            }
            Request::ConflictValue(query) => return blocking(move || service.conflict_value(&query)).await,
            Request::CheckMergeRule { rule, keyspace } => {
                let check = move || service.check_merge_rule(&rule, keyspace.as_deref());
                return blocking(check).await.map(|()| Response::Done);
            }
            Request::SetFieldRules { keyspace, rules } => {
                let check = move || Ok((service.check_field_rules(&keyspace, rules)?, keyspace));
                let (rules, keyspace) = blocking(check).await?;
                Input::SetFieldRules(tag, keyspace, rules).into()
            }
            Request::Disk => return blocking(move || Ok(Response::Disk(Box::new(service.host.disk())))).await,
            Request::Status => Input::Status(tag).into(),
            Request::Condition => Input::Condition(tag).into(),
            Request::Coordination => Input::Coordination(tag).into(),
            Request::Ranges { keyspace } => Input::Ranges(tag, keyspace).into(),
            Request::Digest => Input::Digest(tag).into(),
            Request::ConflictRates => Input::ConflictRates(tag).into(),
            Request::ChainHash { dot } => ToDriver::ChainHash(tag, dot),
            Request::Events { limit } => ToDriver::Events(tag, limit as usize),
            Request::Alarms => ToDriver::Alarms(tag, service.certificates.alarms()),
            Request::Certificates => {
                let view = service.certificates.view(&service.view.published().catalog);
                return Ok(Response::Certificates(Box::new(view)));
            }
            _ => return Err(Refusal::Malformed("this node does not support the request".to_owned())),
        };
        self.call_driver(message).await
    }

    async fn call_driver(&mut self, message: ToDriver) -> Result<Response, Refusal> {
        self.service.driver.send(message).map_err(|_| Refusal::Stopping)?;
        // All earlier requests are answered and all later writes wait, so the next answer is to this request.
        let answer = self.answers.recv().await.and_then(|mut answers| answers.pop());
        answer.map_or(Err(Refusal::Stopping), |(_, result)| result)
    }

    /// The client sends no more: answers what is pending, then ends the stream.
    async fn finish(&mut self) -> Result<(), End> {
        while !self.pending.is_empty() {
            let Some(answers) = self.answers.recv().await else { return self.stop().await };
            self.answered(answers);
            self.send_answers().await?;
        }
        Ok(self.transport.finish().await?)
    }

    /// The driver has ended. It answered all that it took; what it did not take was not done.
    async fn stop(&mut self) -> Result<(), End> {
        for pending in &mut self.pending {
            if let Pending::Sent { id, .. } = *pending {
                *pending = Pending::Ready(ClientResponse { id, result: Err(Refusal::Stopping) });
            }
        }
        if let Some(held) = self.held.take() {
            self.reject(held.request.id, Refusal::Stopping);
        }
        let stop_timeout = self.transport.stop_timeout();
        let last_answers = async {
            if self.send_answers().await.is_ok() && self.transport.finish().await.is_ok() {
                self.transport.delivered().await;
            }
        };
        // A client that does not take them learns nothing more from this node.
        let _ = timeout(stop_timeout, last_answers).await;
        Err(End::Stopping)
    }
}

/// Whether a deferred request reads the published records.
fn is_record_read(request: &Request) -> bool {
    matches!(
        request,
        Request::Get { .. }
            | Request::StaleGet { .. }
            | Request::StaleScan(_)
            | Request::Explain { .. }
            | Request::GetFieldRules { .. }
            | Request::Scan(_)
            | Request::ScanBuckets(_)
            | Request::ListKeyspaces
            | Request::Commands(_)
            | Request::KeyspaceStats { .. }
            | Request::Lifetime { .. }
    )
}

/// The write sets that `wanted` has and `applied` has not, in words; a few of them.
pub(super) fn missing(wanted: &AppliedSet, applied: &AppliedSet) -> String {
    let lacking = wanted.since(applied);
    let shown: Vec<String> = lacking.iter().take(3).map(|dot| dot.to_string()).collect();
    let more = lacking.len().saturating_sub(shown.len());
    match more {
        0 => shown.join(", "),
        more => format!("{} and {more} more", shown.join(", ")),
    }
}
