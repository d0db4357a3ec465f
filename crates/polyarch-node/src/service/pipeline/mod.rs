//! The path of all client requests: authorization, the wait for a session token, ordering and group commit.
//!
//! The QUIC service has one pipeline for each stream. The gateways, the in-process `Node::connect(name)` and
//! `Node::client()`, and the metrics collector use pipelines too. A request is a read, a write, Redis commands or
//! administration. The pipeline also enforces limits and parses documents. Writes that arrive together go to the driver
//! in one message, and consecutive responses return in one.

mod audits;
mod commands;
mod deferred;
mod order;
mod parsing;
mod pending_reads;
mod submission;
mod transport;
mod waits;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use polyarch_crdt::{AppliedSet, Dot, SessionToken};
use polyarch_model::api::{ClientResponse, Execution, Read, Refusal, Request, Verb, Write};
use polyarch_protocol::{Input, RequestTag};
use tokio::sync::{OwnedSemaphorePermit, mpsc, watch};
use tokio::time::{Instant, sleep_until, timeout};

use super::Service;
use super::principal::Principal;
use super::redis::is_script_kill;
use super::repetition::select_deciding_member;
use crate::access::admission::{Client, PERMIT_UNIT_BYTES, RequestPermit};
use crate::access::credential::CachedPermissions;
use crate::channels::answers::Answer;
use crate::channels::{Parsed, ToDriver};
use crate::live::{Follower, Watch};
use crate::tasks::long_work::work_on;
use audits::Audits;
use order::{Deferred, Due, Order, Sent, Start};
use submission::named_write_sets;
use transport::Envelope;
pub(super) use transport::{End, Received, Transport};
pub(super) use waits::missing;
use waits::{BACKLOG_TIME, Held};

/// The longest a request may ask the node to wait for a token.
const WAIT_MAX: Duration = Duration::from_secs(60);

/// The requests of one connection or stream.
pub(super) struct Pipeline<T> {
    service: Arc<Service>,
    client: Arc<Client>,
    permissions: CachedPermissions,
    homed_login: submission::HomedLogin,
    audits: Audits,
    transport: T,
    /// The connection number by which the driver knows this pipeline.
    pub(super) number: u64,
    answers: mpsc::UnboundedReceiver<Vec<Answer>>,
    /// Requests that go to the driver together, before this pipeline waits for anything.
    unsent: Vec<Input>,
    /// Those of their documents that are parsed.
    parsed: Parsed,
    order: Order,
    next_tag: u64,
    /// A request that cannot start yet. No later request is received meanwhile.
    held: Option<Held>,
    advanced: watch::Receiver<u64>,
    /// The position of the last watch request in the log.
    watcher: Option<Box<Watch>>,
    /// The client's copy after the last request for live state.
    follower: Option<Box<Follower>>,
    /// The forwarded writes of this connection that later reads wait for.
    forwarded: AppliedSet,
    /// When a read last waited for a leader in vain.
    no_quorum_at: Option<Instant>,
    /// The last time that the driver rejected a request because there was no quorum.
    rejected_at: Option<Instant>,
    /// Whether the replica may hold a Redis watch of this connection.
    has_watched_keys: bool,
    /// The last write set of this connection's Redis commands.
    last_write: Option<Dot>,
}

impl<T: Transport> Pipeline<T> {
    pub(super) fn new(service: Arc<Service>, principal: Principal, transport: T) -> Self {
        let number = service.streams.take_number();
        let (sender, answers) = mpsc::unbounded_channel();
        // If the driver has stopped, the closed channel reports that.
        let _ = service.driver.send(ToDriver::OpenClient(number, sender));
        let advanced = service.view.advanced();
        Self {
            audits: Audits::new(service.access.audit.clone(), &principal),
            service,
            permissions: principal.cached_permissions(),
            client: principal.client,
            transport,
            number,
            answers,
            homed_login: Default::default(),
            unsent: Vec::new(),
            parsed: Parsed::default(),
            order: Order::default(),
            next_tag: 0,
            held: None,
            advanced,
            watcher: None,
            follower: None,
            forwarded: AppliedSet::new(),
            no_quorum_at: None,
            rejected_at: None,
            has_watched_keys: false,
            last_write: None,
        }
    }

    /// Serves requests until the client sends no more or the node stops.
    pub(super) async fn run(mut self) -> Result<(), End> {
        self.service.streams.count_opened();
        let result = self.serve().await;
        self.service.redis.script_runs.remove_connection(self.number, !self.order.is_empty());
        self.unwatch_keys();
        // Requests before an invalid frame take effect, however the bytes were divided into packets.
        self.send_requests();
        self.service.streams.count_closed();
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
                // Also polled when nothing is pending, so that an idle pipeline notices that the driver has ended.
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
        self.held.is_none() && self.order.len() < self.service.streams.requests_max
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
        work_on(received.command_bytes(), || self.admit(received));
    }

    fn admit(&mut self, received: Received) {
        let (envelope, permit) = match received {
            Received::Request(envelope, permit) => (envelope, permit),
            Received::Rejected(id, refusal) => return self.reject(id, refusal),
        };
        if let Err(refusal) = self.service.authorize(self.permissions.current(), &envelope.request, envelope.class) {
            self.audits.reject(&envelope.request, &refusal);
            return self.reject(envelope.id, refusal);
        }
        match envelope.token.as_deref().map(SessionToken::from_bytes).transpose() {
            Err(_) => self.reject(envelope.id, Refusal::Token),
            Ok(Some(token)) if !self.has_reached(&token) => {
                let until = Instant::now() + wait_of(&envelope);
                self.held = Some(Held { envelope, permit, token: Some((token, until)), since: Instant::now() });
            }
            Ok(_) => self.start(envelope, permit),
        }
    }

    fn reject(&mut self, id: u64, refusal: Refusal) {
        self.order.push_rejected(id, refusal);
    }

    fn start(&mut self, mut envelope: Envelope, permit: RequestPermit) {
        let Envelope { id, class, .. } = envelope;
        if self.has_backlog() {
            envelope.wait_ms = 1;
        }
        if let Request::Redis(commands) = &mut envelope.request
            && let Err(refusal) = self.prepare_commands(commands)
        {
            return self.reject(id, refusal);
        }
        if let Request::Write(write) = &mut envelope.request {
            select_deciding_member(&self.service.reads, write);
        }
        let routes_writes = self.service.view.routes_writes();
        let start = match &envelope.request {
            _ if is_script_kill(&envelope.request) => Start::Defer,
            Request::Redis(commands) if routes_writes => self.order_commands(&envelope.request, commands, class),
            _ => self.order.start(&envelope.request, class, routes_writes),
        };
        match start {
            Start::Defer => {
                let wait = wait_of(&envelope);
                let since = Instant::now();
                self.order.push_deferred(Deferred { id, request: envelope.request, class, since, wait, permit });
            }
            Start::Hold => self.held = Some(Held { envelope, permit, token: None, since: Instant::now() }),
            Start::Send if self.service.view.stalls.is_stuck() => {
                self.audits.reject(&envelope.request, &Refusal::Stuck);
                self.reject(id, Refusal::Stuck);
            }
            Start::Send => {
                let tag = self.take_tag();
                // The class of a read does not show that it is routed to the leader of a certified database.
                let is_commands = matches!(envelope.request, Request::Redis(_));
                let written_since = (class.execution == Execution::Routed || is_commands).then(Instant::now);
                let is_read = class.verb == Verb::Read;
                if !is_read {
                    let units = permit.as_ref().map_or(1, OwnedSemaphorePermit::num_permits);
                    self.client.usage.note_write(units * PERMIT_UNIT_BYTES);
                }
                self.order.push_sent(Sent { tag: tag.request, id, written_since, is_read, _permit: permit });
                if let Request::Write(Write::Batch(batch)) = &mut envelope.request
                    && let Some(note) = self.permissions.last().note_of_deleted_entries(batch)
                {
                    batch.audit_note = Some(note);
                }
                self.audits.send(tag.request, &envelope.request);
                parsing::parse_ahead(&self.service.view, &envelope.request, &mut self.parsed);
                let login = self.homed_login.of(self.permissions.last().login(), envelope.home);
                self.unsent.push(submission::input(tag, envelope, login, routes_writes));
            }
        }
    }

    fn take_tag(&mut self) -> RequestTag {
        self.next_tag += 1;
        RequestTag { connection: self.number, request: self.next_tag }
    }

    /// Sends the requests that arrived together to the driver, so that they share a sync.
    fn send_requests(&mut self) {
        if !self.unsent.is_empty() {
            // The rest of a long pipeline must not wait for a leader again, group after group.
            if self.rejected_at.take().is_some_and(|at| at.elapsed() < BACKLOG_TIME) {
                self.unsent.push(Input::StopRetries(self.number));
            }
            let inputs = std::mem::take(&mut self.unsent);
            let message = if self.parsed.writes.is_empty() {
                ToDriver::Requests(inputs)
            } else {
                ToDriver::ParsedRequests(inputs, Box::new(std::mem::take(&mut self.parsed)))
            };
            // If the driver has ended, the closed channel reports that.
            let _ = self.service.driver.send(message);
        }
    }

    fn answered(&mut self, answers: impl IntoIterator<Item = Answer>) {
        let now = Instant::now();
        for (tag, mut result) in answers {
            self.audits.complete(tag, &mut result);
            if matches!(result, Err(Refusal::NoQuorum { .. })) {
                self.rejected_at = Some(now);
            }
            self.order.complete(tag, result, |sent, result| {
                if let Some(since) = sent.written_since {
                    let latencies = &self.service.meters.latencies;
                    let histogram = if sent.is_read { &latencies.reads } else { &latencies.writes };
                    histogram.note(now - since);
                    let of_others =
                        named_write_sets(result).iter().filter(|dot| dot.origin.server_id != self.service.server_id);
                    of_others.for_each(|dot| self.forwarded.reach(*dot));
                }
            });
        }
    }

    /// Sends all responses that are due, some at a time.
    async fn send_answers(&mut self) -> Result<(), String> {
        while self.order.is_due() {
            // The client's other streams may hold all turns while they wait for the script.
            if self.order.first_deferred().is_some_and(is_script_kill)
                && let Some(Due::Deferred(Deferred { id, request, class, since, .. })) = self.order.pop_due()
            {
                let result = self.evaluate(request, class, since).await?;
                self.transport.queue(ClientResponse { id, result });
                self.transport.flush().await?;
                continue;
            }
            let client = self.client.clone();
            let mut turn = client.answering().await;
            while !self.transport.is_full()
                && let Some(due) = self.order.pop_due()
            {
                let Deferred { id, request, class, since, wait, permit } = match due {
                    Due::Ready(mut response) => {
                        self.publish_messages(&mut response.result);
                        self.transport.queue(response);
                        continue;
                    }
                    Due::Deferred(deferred) => deferred,
                };
                if let Request::Read(Read::State(request)) = &request {
                    self.transport.flush().await?;
                    // The client's other streams must not wait for a change.
                    drop(turn);
                    let result = self.follow_state(request).await;
                    // A gateway must get the page immediately, to count its memory.
                    self.transport.queue(ClientResponse { id, result });
                    turn = client.answering().await;
                    continue;
                }
                let mut result = match request {
                    Request::Read(Read::Watch(request)) => {
                        self.transport.flush().await?;
                        // The client's other streams must not wait for a change.
                        drop(turn);
                        let result = self.watch(&request).await;
                        self.transport.queue(ClientResponse { id, result });
                        turn = client.answering().await;
                        continue;
                    }
                    request if self.must_wait(&request, class) => {
                        self.transport.flush().await?;
                        drop(turn);
                        let waited = self.wait_to_read(&request, class, since, wait).await;
                        turn = client.answering().await;
                        match waited {
                            Ok(()) => self.evaluate(request, class, since).await?,
                            Err(refusal) => Err(refusal),
                        }
                    }
                    request => self.evaluate(request, class, since).await?,
                };
                if let Ok(response) = &mut result {
                    self.permissions.current().filter_listing(response);
                }
                self.transport.queue(ClientResponse { id, result });
                drop(permit);
            }
            self.transport.flush().await?;
            drop(turn);
        }
        Ok(())
    }

    /// Sends the pending responses and ends the stream, after the client's last request.
    async fn finish(&mut self) -> Result<(), End> {
        self.service.redis.script_runs.remove_connection(self.number, !self.order.is_empty());
        while !self.order.is_empty() {
            let Some(answers) = self.answers.recv().await else { return self.stop().await };
            self.answered(answers);
            self.send_answers().await?;
        }
        Ok(self.transport.finish().await?)
    }

    /// Ends the stream after the driver has ended. After a panic, a request without a response may have run.
    async fn stop(&mut self) -> Result<(), End> {
        let has_answered_all = self.service.view.has_answered_all.load(Ordering::Acquire);
        self.order.reject_sent(if has_answered_all { &Refusal::Stopping } else { &Refusal::Undecided });
        if let Some(held) = self.held.take() {
            self.reject(held.envelope.id, Refusal::Stopping);
        }
        let stop_timeout = self.transport.stop_timeout();
        let last_answers = async {
            if self.send_answers().await.is_ok() && self.transport.finish().await.is_ok() {
                self.transport.delivered().await;
            }
        };
        // A client that does not read them in time gets no further response.
        let _ = timeout(stop_timeout, last_answers).await;
        Err(End::Stopping)
    }
}

/// How long a request may wait for its session token or for other members.
fn wait_of(envelope: &Envelope) -> Duration {
    Duration::from_millis(u64::from(envelope.wait_ms)).min(WAIT_MAX)
}
